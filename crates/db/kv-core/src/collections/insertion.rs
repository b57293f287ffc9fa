//! Insertions into a large collection that edit its stored pages directly.
//!
//! A command's writes are usually buffered, because it may fail. One that inserts a single element
//! cannot fail once its pages have been searched, so it needs no buffer. The records, replies and
//! effects are exactly those of the buffered command, and anything unusual is left to that, so
//! replicas need not agree on which commands are applied here.

mod descent;
#[cfg(test)]
mod tests;
mod top;

use smallvec::SmallVec;

use self::descent::Descents;
use self::top::Top;
use super::Op;
use super::head::Head;
use super::insertable::{ARGUMENTS_MAX, Entries, IfPresent, Insertion, MAPS_MAX};
use super::lookahead::ROOT_LEVEL_MIN;
use super::node::Node;
use super::pages::{PageKey, page_key};
use crate::changes::Change;
use crate::command::Command;
use crate::database::{qualify, split};
use crate::effects::Effect;
use crate::execution::Execution;
use crate::limits::PEEKED_PAGES_MAX;
use crate::reply::Reply;
use crate::table::{Record, Table};
use crate::value::Meta;

/// The first batch is small, because its searches are wasted if the commands do not insert.
const FIRST_BATCH: usize = 2;

/// A collection whose pages are ahead of its stored head.
struct Inserter<'r> {
    insertion: &'static Insertion,
    head: Head,
    tops: Vec<Top>,
    /// Scratch space for the page keys of a batch's descents, and of as many repeated ones.
    keys: Vec<PageKey>,
    entries: [Entries; MAPS_MAX],
    replies: Option<&'r mut Vec<Reply>>,
    /// The number of commands that changed it.
    writes: u64,
    /// The number of those that added an element.
    added: u64,
}

impl<T: Table> Execution<'_, T> {
    /// Applies the leading commands of a run while they insert single elements. Returns how many.
    #[inline(never)]
    pub(super) fn insert_directly(
        &mut self,
        commands: &[Command<'_>],
        replies: Option<&mut Vec<Reply>>,
    ) -> Result<usize, T::Error> {
        let Some(Command::Call(first)) = commands.first() else {
            return Ok(0);
        };
        let (op, is_enabled) = (first.op(), self.allowance.rules.inserts_directly());
        let (Some(insertion), [key], true) = (op.insertion, first.keys(), is_enabled) else {
            return Ok(0);
        };
        // A buffered command qualifies its key again, which changes one with a forged prefix.
        let (database, bare) = split(key);
        if first.args().len() > ARGUMENTS_MAX || *qualify(database, bare) != **key {
            return Ok(0);
        }
        let key = self.table.key(key);
        let Some(record @ Record { meta, .. }) = self.table.get(key)? else {
            return Ok(0);
        };
        let Some(mut inserter) = Inserter::open(insertion, record, replies) else {
            return Ok(0);
        };
        let (first, rest) = commands.split_at(FIRST_BATCH.min(commands.len()));
        let mut done = 0;
        for batch in [first].into_iter().chain(rest.chunks(PEEKED_PAGES_MAX)) {
            let encoded = inserter.encode(op, batch);
            let count = inserter.insert(self.table, encoded)?;
            done += count;
            if count < batch.len() {
                break;
            }
        }
        inserter.store_tops(self.table)?;
        // Watches see every write, although only the last head is stored.
        let (kind, last) = (inserter.head.stored_kind(), meta.version + inserter.writes);
        for version in meta.version + 1..=last {
            if version == last {
                let meta = Meta { kind, version, ..meta };
                self.put_record(key, meta, &inserter.head.encode())?;
            } else {
                self.table.emit(Effect::Changed(Change::Put {
                    key: T::bytes(key),
                    value: &[],
                    kind,
                    version,
                }));
            }
            self.notify(insertion.class, op.name, key);
        }
        Ok(done)
    }
}

impl<'r> Inserter<'r> {
    /// Returns `None` unless the record is a large collection that suits the insertion.
    fn open(
        insertion: &'static Insertion,
        Record { meta, value }: Record<'_>,
        replies: Option<&'r mut Vec<Reply>>,
    ) -> Option<Self> {
        if meta.kind.data_type() != insertion.kind || !Head::may_have_pages(value) {
            return None;
        }
        let head = Head::decode(meta.kind, value)?;
        let (written, others) = head.maps.split_at_checked(insertion.maps)?;
        let mut levels = 0;
        for (len, root) in written {
            let root = root.view();
            if *len == 0 || root.level() < ROOT_LEVEL_MIN || root.count() < 2 || root.is_overfull()
            {
                return None;
            }
            levels += usize::from(root.level());
        }
        if others.iter().any(|(len, _)| *len > 0) {
            return None;
        }
        let id = head.id?;
        Some(Self {
            insertion,
            keys: vec![page_key(&id, 0); 2 * PEEKED_PAGES_MAX * levels],
            tops: (written.iter().map(|it| Top::new(id, it.1.view()))).collect(),
            head,
            entries: Default::default(),
            replies,
            writes: 0,
            added: 0,
        })
    }

    /// Encodes the entries of a batch's leading insertions, and returns their number.
    fn encode(&mut self, op: &Op, batch: &[Command<'_>]) -> usize {
        let (entries, encode) = (&mut self.entries, self.insertion.entries);
        (entries[..self.insertion.maps].iter_mut()).for_each(Entries::clear);
        let inserts = |command: &&Command<'_>| {
            matches!(command, Command::Call(call)
                if call.op() == op && encode(&self.head.header, call.args(), entries).is_some())
        };
        batch.iter().take_while(inserts).count()
    }

    /// Stores the roots' children, and updates the roots in the head.
    fn store_tops<T: Table>(&mut self, table: &mut T) -> Result<(), T::Error> {
        if self.added == 0 {
            return Ok(());
        }
        for (top, (len, root)) in self.tops.iter().zip(&mut self.head.maps) {
            top.store(table)?;
            (*len, *root) = (len.saturating_add(self.added), Node::copy_of(top.root().node));
        }
        Ok(())
    }

    /// Applies up to `count` encoded commands, and returns how many.
    #[inline(never)]
    fn insert<T: Table>(&mut self, table: &mut T, count: usize) -> Result<usize, T::Error> {
        let (mut scratch, head) = (&mut self.keys[..], &mut self.head);
        let mut maps = SmallVec::<[_; MAPS_MAX]>::new();
        for (top, entries) in self.tops.iter_mut().zip(&self.entries) {
            maps.push(Descents::new(table, top, entries.iter().take(count), &mut scratch));
        }
        let (maps, if_present) = (&mut maps[..], self.insertion.if_present);
        for nth in 0..count {
            // All maps are checked before any is written.
            let (mut next_page, mut is_new) = (head.next_page, true);
            for descents in &mut *maps {
                let Some(exists) = descents.find(table, nth, &mut scratch) else {
                    return Ok(nth);
                };
                is_new &= !exists;
                let is_ready = match (exists, if_present) {
                    (true, IfPresent::Keep) => true,
                    (true, IfPresent::RunBuffered) => false,
                    _ => descents.prepare(table, nth, &mut next_page),
                };
                if !is_ready {
                    return Ok(nth);
                }
            }
            if is_new || if_present == IfPresent::Replace {
                for descents in &mut *maps {
                    descents.write(table, nth)?;
                }
                (head.next_page, self.writes) = (next_page, self.writes + 1);
                self.added += u64::from(is_new);
            }
            if let Some(replies) = &mut self.replies {
                replies.push(Reply::Integer(is_new.into()));
            }
        }
        Ok(count)
    }
}
