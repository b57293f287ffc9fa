//! `FLUSHALL`, `FLUSHDB` and `SWAPDB` on an overlay.
//!
//! Such a command freezes the overlay, and puts a *layer* on it: a further overlay, whose source is
//! the frozen one as the command has left it. The commit has the writes of the lowest overlay, then
//! the command, then those of the layer, and so on. Every read reaches the lowest overlay, so only
//! that has keys to compare, and the cost does not depend on the size of the databases.

use core::iter::successors;

use bytes::Bytes;

use super::{FRAMING_BYTES, Interrupt, OptimisticCommand, Overlay, Size, Source};
use crate::DatabaseCommand;
use crate::command::Command;
use crate::database::{Qualified, SERVICES, qualify, split};
use crate::remap::{LAYERS_MAX, is_movable};
use crate::reply::Reply;
use crate::transaction::{Compare, Transaction};
use crate::value::Kind;

/// A command on whole databases, and the overlay of the commands after it.
#[derive(Debug)]
pub(super) struct Layer {
    change: Change,
    overlay: Overlay,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Change {
    Clear,
    Flush(u8),
    Swap(u8, u8),
}

impl Change {
    pub(super) const fn of(command: &Command<'_>) -> Option<Self> {
        match *command {
            Command::Clear => Some(Self::Clear),
            Command::Database(DatabaseCommand::Flush(database)) => Some(Self::Flush(database)),
            Command::Database(DatabaseCommand::Swap(one, other)) => Some(Self::Swap(one, other)),
            _ => None,
        }
    }

    const fn command(self) -> Command<'static> {
        match self {
            Self::Clear => Command::Clear,
            Self::Flush(database) => Command::Database(DatabaseCommand::Flush(database)),
            Self::Swap(one, other) => Command::Database(DatabaseCommand::Swap(one, other)),
        }
    }

    /// Where the keys of a database were before; `None` if it was emptied.
    const fn origin(self, database: u8) -> Option<u8> {
        match self {
            Self::Clear if database != SERVICES => None,
            Self::Flush(flushed) if flushed == database => None,
            Self::Swap(one, other) if one == database => Some(other),
            Self::Swap(one, other) if other == database => Some(one),
            Self::Clear | Self::Flush(_) | Self::Swap(..) => Some(database),
        }
    }

    /// The name that a key had before. A key that was flushed keeps its name.
    fn earlier_key(self, key: &[u8]) -> Qualified {
        let (database, name) = split(key);
        let origin = self.origin(database).filter(|_| is_movable(key));
        origin.map_or_else(|| key.into(), |origin| qualify(origin, name))
    }
}

/// The source of a layer.
struct Below<'a> {
    overlay: &'a mut Overlay,
    source: &'a mut dyn Source,
    change: Change,
    /// Why a read has failed.
    interrupt: Option<Interrupt>,
}

impl Below<'_> {
    /// Answers the reads that an overlay makes. A flushed key is read too, for its group's clock.
    fn answer(&mut self, command: &Command<'_>) -> Result<Reply, Interrupt> {
        let key = command.first_key().ok_or(Interrupt::Unsupported)?;
        let earlier = self.change.earlier_key(key);
        let mut reply = match command {
            Command::Transaction(read) => return self.answer_page(read),
            Command::Look { with_value, .. } => {
                let look = Command::Look { key: &earlier, with_value: *with_value };
                self.overlay.execute(self.source, &look)?
            }
            Command::Optimistic(OptimisticCommand::Fetch { page: [], .. }) => {
                self.overlay.execute(self.source, &Overlay::fetch(&earlier))?
            }
            _ => return Err(Interrupt::Unsupported),
        };
        if let (Reply::Seen(seen), None) = (&mut reply, self.change.origin(split(key).0)) {
            seen.record = None;
        }
        Ok(reply)
    }

    /// A page has the same name in every database. Its owners cannot change in a frozen overlay,
    /// but they must be named, so that it compares them.
    fn answer_page(&mut self, read: &Transaction<'_>) -> Result<Reply, Interrupt> {
        let [Command::Optimistic(OptimisticCommand::Fetch { key, page })] = read.then[..] else {
            return Err(Interrupt::Unsupported);
        };
        let key = self.change.earlier_key(key);
        let owners: Vec<_> =
            read.compares.iter().map(|it| self.change.earlier_key(it.key)).collect();
        let read = Command::Transaction(Box::new(Transaction {
            compares: owners.iter().map(|owner| Compare::anchor(owner)).collect(),
            then: vec![Command::Optimistic(OptimisticCommand::Fetch { key: &key, page })],
            otherwise: Vec::new(),
        }));
        self.overlay.execute(self.source, &read)
    }
}

impl Source for Below<'_> {
    fn read(&mut self, command: &Command<'_>) -> Option<Reply> {
        self.answer(command).inspect_err(|interrupt| self.interrupt = Some(*interrupt)).ok()
    }
}

impl Overlay {
    /// Whether a database was flushed or swapped. No savepoint or unit may follow.
    #[must_use]
    pub const fn has_layers(&self) -> bool {
        self.layer.is_some()
    }

    /// The uncommitted changes to the keys that are now in a database.
    #[must_use]
    pub fn changes_of(&self, database: u8) -> DatabaseChanges<'_> {
        let mut changes =
            DatabaseChanges { origin: database, is_flushed: false, stack: Vec::new() };
        for layer in Vec::from_iter(self.layers()).into_iter().rev() {
            changes.stack.push((&layer.overlay, changes.origin));
            let Some(origin) = layer.change.origin(changes.origin) else {
                return DatabaseChanges { is_flushed: true, ..changes };
            };
            changes.origin = origin;
        }
        changes.stack.push((self, changes.origin));
        changes
    }

    /// Flushes or swaps databases. The overlay must have no layer yet.
    pub(super) fn add_layer(&mut self, change: Change) -> Result<Reply, Interrupt> {
        if self.depth == LAYERS_MAX {
            return Err(Interrupt::TooLarge);
        }
        self.wrote(&change.command());
        let mut overlay = Self {
            depth: self.depth + 1,
            sends_clocks: self.sends_clocks,
            filter: self.filter,
            size: Size { bytes: FRAMING_BYTES, steps: 1 },
            size_max: self.size_max,
            held_bytes_max: self.held_bytes_max,
            ..Self::new(self.date_ms, self.prng.next_u64())
        };
        overlay.begin_unit();
        self.layer = Some(Box::new(Layer { change, overlay }));
        Ok(Reply::Ok)
    }

    /// Runs a command in this overlay's layer, which the caller has taken from it.
    pub(super) fn execute_in(
        &mut self,
        mut layer: Box<Layer>,
        source: &mut dyn Source,
        command: &Command<'_>,
    ) -> Result<Reply, Interrupt> {
        layer.overlay.awaits_first_write = self.awaits_first_write;
        let mut below = Below { overlay: self, source, change: layer.change, interrupt: None };
        let reply = layer.overlay.execute(&mut below, command);
        let reply = reply.map_err(|interrupt| below.interrupt.unwrap_or(interrupt));
        if !layer.overlay.awaits_first_write {
            self.wrote(command);
        }
        self.layer = Some(layer);
        self.check_size().and(reply)
    }

    /// The commands of the commit that follow this overlay's own writes.
    pub(super) fn layered_writes(&self) -> impl Iterator<Item = Command<'_>> {
        self.layers().flat_map(|it| [it.change.command()].into_iter().chain(it.overlay.writes()))
    }

    /// This overlay, and those of its layers.
    pub(super) fn stack(&self) -> impl Iterator<Item = &Self> {
        [self].into_iter().chain(self.layers().map(|it| &it.overlay))
    }

    fn layers(&self) -> impl Iterator<Item = &Layer> {
        successors(self.layer.as_deref(), |it| it.overlay.layer.as_deref())
    }
}

/// What a listing must add to the committed keys. All keys are named as in `origin`.
#[derive(Debug)]
pub struct DatabaseChanges<'o> {
    /// The committed database whose keys must be listed.
    pub origin: u8,
    /// Whether all committed keys are gone.
    pub is_flushed: bool,
    /// The overlays that matter, the latest first, each with its number for the database.
    stack: Vec<(&'o Overlay, u8)>,
}

impl DatabaseChanges<'_> {
    /// As [`Overlay::written_key`].
    #[must_use]
    pub fn written_key(&self, key: &[u8]) -> Option<(Option<Kind>, bool)> {
        let mut writes = writes_of(&self.stack, key);
        let (kind, existed) = writes.next()?;
        Some((kind, writes.last().map_or(existed, |(_, existed)| existed)))
    }

    /// As [`Overlay::written_keys`].
    pub fn written_keys(&self) -> impl Iterator<Item = (Bytes, Option<Kind>, bool)> {
        self.stack.iter().enumerate().flat_map(move |(at, &(overlay, database))| {
            let keys = overlay.written_keys().filter(move |it| split(it.0).0 == database);
            let last = keys.filter(move |it| writes_of(&self.stack[..at], it.0).next().is_none());
            last.map(move |(key, kind, existed)| {
                let first = writes_of(&self.stack[at + 1..], key).last();
                let key = match database == self.origin {
                    true => key.clone(),
                    false => Bytes::copy_from_slice(&qualify(self.origin, split(key).1)),
                };
                (key, kind, first.map_or(existed, |(_, existed)| existed))
            })
        })
    }
}

/// What each of some overlays has written under the name of a key.
fn writes_of(stack: &[(&Overlay, u8)], key: &[u8]) -> impl Iterator<Item = (Option<Kind>, bool)> {
    let name = split(key).1;
    stack
        .iter()
        .filter_map(move |(overlay, database)| overlay.written_key(&qualify(*database, name)))
}
