//! Encodes the transactions of an overlay into one buffer, without an allocation for each.

use core::ops::Range;
use std::collections::BTreeSet;

use bytes::{Bytes, BytesMut};

use super::history::Turn;
use super::{Commit, Entry, OptimisticCommand, Overlay, Stored};
use crate::batch::Batch;
use crate::command::Command;
use crate::delta;
use crate::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX, KEY_BYTES_MAX};
use crate::staging::StagingLimits;
use crate::transaction::Compare;
use crate::types::optimistic::{encode_edit, encode_store};
use crate::value::{Kind, Meta};

/// The initial capacity of the buffer for one transaction's commands.
const COMMANDS_BYTES: usize = 256;

/// A shorter record is stored whole.
const EDITED_BYTES_MIN: usize = 64;

/// The transactions of all units of an overlay. They may run in any order.
#[derive(Debug, Default)]
pub struct EncodedCommits<'o> {
    transactions: Batch,
    units: Vec<usize>,
    keys: Vec<&'o Bytes>,
    spans: Vec<Span>,
}

/// One transaction's share of [`EncodedCommits`].
#[derive(Debug)]
struct Span {
    bytes: Range<usize>,
    units: Range<usize>,
    keys: Range<usize>,
    writes: bool,
    is_checked: bool,
}

/// A [`Commit`] that borrows from [`EncodedCommits`].
#[derive(Clone, Copy, Debug)]
pub struct EncodedCommit<'c> {
    /// See [`Commit::units`].
    pub units: &'c [usize],
    /// See [`Commit::keys`].
    pub keys: &'c [&'c Bytes],
    /// Whether it does more than compare.
    pub writes: bool,
    bytes: &'c [u8],
    is_checked: bool,
}

/// An item of a transaction. Their order is that of the encoding.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Step {
    Unit(usize),
    /// Compares the entry at this position.
    Compare(usize),
    /// Compares a key of the overlay's `absent`.
    Absent(usize),
    /// A change of a record, in the order of the requests.
    Write(Turn, Write),
    /// Emits one of the overlay's `events`.
    Notify(usize),
    /// The flushes and swaps, and the writes after them.
    Layers,
}

#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
enum Write {
    /// Releases the reservation of the entry at this position.
    Release(usize),
    /// Stores one of the overlay's `superseded`.
    Superseded(usize),
    Store(usize),
    /// Writes the second entry as a delta, in one command with the others of its owner, the first.
    Edit(usize, usize),
}

/// Builds one transaction after the other, in the same buffers.
struct Encoder<'o, 'a> {
    overlay: &'o Overlay,
    absent: &'a [(usize, Vec<u8>)],
    commits: EncodedCommits<'o>,
    compares: Vec<Compare<'a>>,
    commands: Batch,
    /// The buffers of [`Self::edit`].
    deltas: [BytesMut; 3],
    /// Whether the commands so far keep the limits of the decoder, and list no keys.
    is_checked: bool,
}

impl Overlay {
    /// As [`Self::commits`], in a form that costs less for many units.
    #[must_use]
    pub fn encode_commits(&self, reserved: &mut BTreeSet<Bytes>) -> EncodedCommits<'_> {
        let absent = Vec::from_iter(self.absent.iter());
        let commits = EncodedCommits {
            transactions: Batch::with_capacity(self.size.bytes.min(BATCH_BYTES_MAX)),
            units: Vec::with_capacity(self.units),
            keys: Vec::with_capacity(self.units),
            spans: Vec::with_capacity(self.units),
        };
        let mut encoder = Encoder {
            overlay: self,
            absent: &absent,
            commits,
            compares: Vec::new(),
            commands: Batch::with_capacity(COMMANDS_BYTES),
            deltas: Default::default(),
            is_checked: true,
        };
        for steps in self.steps(&absent, reserved).chunk_by(|a, b| a.0 == b.0) {
            encoder.transaction(steps);
        }
        encoder.commits
    }

    /// The steps of all transactions in order, each with the first unit of its transaction.
    fn steps(
        &self,
        absent: &[(usize, Vec<u8>)],
        reserved: &mut BTreeSet<Bytes>,
    ) -> Vec<(usize, Step)> {
        // A staged transaction needs commands that each fit an entry.
        let (roots, may_edit) = (self.roots(), !self.exceeds(&StagingLimits::DEFAULT));
        let mut steps = Vec::with_capacity(self.units + self.size.steps);
        steps.extend(roots.iter().enumerate().map(|(unit, root)| (*root, Step::Unit(unit))));
        for (at, entry) in self.entries.iter().enumerate() {
            let Some(root) = self.owner(entry).unit.map(|unit| roots[unit]) else {
                continue;
            };
            if entry.anchor.is_none() {
                steps.push((root, Step::Compare(at)));
                if reserved.remove(&entry.key) {
                    steps.push((root, Step::Write(Turn::default(), Write::Release(at))));
                }
            }
            let turn = self.owner(entry).written_in;
            if may_edit && !entry.base.is_empty() && entry.record.as_ref().is_some_and(is_editable)
            {
                steps.push((root, Step::Write(turn, Write::Edit(entry.anchor.unwrap_or(at), at))));
            } else if entry.is_dirty {
                steps.push((root, Step::Write(turn, Write::Store(at))));
            }
        }
        for (nth, it) in self.superseded.iter().enumerate() {
            let step = Step::Write(it.state.written_in, Write::Superseded(nth));
            steps.extend(self.entries[it.at].unit.map(|unit| (roots[unit], step)));
        }
        steps.extend(absent.iter().enumerate().map(|(nth, it)| (roots[it.0], Step::Absent(nth))));
        for (nth, (at, ..)) in self.events.iter().enumerate() {
            steps.extend(self.entries[*at].unit.map(|unit| (roots[unit], Step::Notify(nth))));
        }
        // Only the last unit can have flushed or swapped.
        steps.extend(roots.last().filter(|_| self.has_layers()).map(|root| (*root, Step::Layers)));
        steps.sort_unstable();
        steps
    }

    /// The entry of the user's key that an entry is, or that routes it.
    pub(super) fn owner<'a>(&'a self, entry: &'a Entry) -> &'a Entry {
        entry.anchor.map_or(entry, |at| &self.entries[at])
    }
}

impl<'o: 'a, 'a> Encoder<'o, 'a> {
    fn transaction(&mut self, steps: &[(usize, Step)]) {
        let commits = &self.commits;
        let (bytes, units, keys) =
            (commits.transactions.bytes().len(), commits.units.len(), commits.keys.len());
        let edited = |step: Step| match step {
            Step::Write(_, Write::Edit(owner, _)) => Some(owner),
            _ => None,
        };
        for run in steps.chunk_by(|a, b| edited(a.1).is_some() && edited(a.1) == edited(b.1)) {
            self.command(run);
        }
        let Self { commits, compares, commands, .. } = self;
        if !compares.is_empty() || !commands.is_empty() {
            commits.transactions.push_transaction(compares, commands, &Batch::new());
        }
        let bytes = bytes..commits.transactions.bytes().len();
        let is_checked = core::mem::replace(&mut self.is_checked, true)
            && bytes.len() <= BATCH_BYTES_MAX
            && compares.len().max(commands.len()) <= BATCH_COMMANDS_MAX
            && compares.iter().all(|it| it.key.len() <= KEY_BYTES_MAX);
        let (units, keys) = (units..commits.units.len(), keys..commits.keys.len());
        commits.spans.push(Span { bytes, units, keys, writes: !commands.is_empty(), is_checked });
        compares.clear();
        commands.clear();
    }

    /// Encodes one step, or the edits of one owner.
    fn command(&mut self, steps: &[(usize, Step)]) {
        let (overlay, entries) = (self.overlay, &self.overlay.entries);
        match steps[0].1 {
            Step::Unit(unit) => self.commits.units.push(unit),
            Step::Compare(at) => {
                self.commits.keys.push(&entries[at].key);
                self.compares.push(entries[at].compare());
            }
            Step::Absent(nth) => self.compares.push(Compare::version(&self.absent[nth].1, 0)),
            Step::Write(_, Write::Release(at)) => {
                let key = &entries[at].key;
                self.push(&Command::Optimistic(OptimisticCommand::Release { key }));
            }
            Step::Write(_, Write::Superseded(nth)) => self.store(&overlay.superseded[nth].state),
            Step::Write(_, Write::Store(at)) => self.store(&entries[at]),
            Step::Write(_, Write::Edit(owner, _)) => self.edit(&entries[owner].key, steps),
            Step::Notify(nth) => {
                let (at, class, name) = &overlay.events[nth];
                let (key, class) = (&entries[*at].key, *class);
                self.push(&Command::Optimistic(OptimisticCommand::Notify { key, class, name }));
            }
            Step::Layers => overlay.layered_writes().for_each(|it| self.push(&it)),
        }
    }

    /// The owner's key is checked where it is compared, and the value as part of the whole.
    fn store(&mut self, entry: &Entry) {
        let key = &self.overlay.owner(entry).key;
        if entry.patched.is_some() {
            return self.push(&self.overlay.store(key, entry));
        }
        let record = self.overlay.stored(entry);
        self.is_checked &= entry.key.len() <= KEY_BYTES_MAX;
        self.commands.push_with(|buf| encode_store(buf, key, entry.page(), record.as_ref()));
    }

    /// A record that has changed too much for a delta is stored whole.
    fn edit(&mut self, key: &[u8], steps: &[(usize, Step)]) {
        let (overlay, mut own, mut previous) = (self.overlay, None, &[][..]);
        let [mut own_delta, mut page_delta, mut pages] = core::mem::take(&mut self.deltas);
        for (_, step) in steps {
            let Step::Write(_, Write::Edit(_, at)) = step else { continue };
            let entry = &overlay.entries[*at];
            let delta = if entry.anchor.is_some() { &mut page_delta } else { &mut own_delta };
            delta.clear();
            let stored = overlay.stored(entry);
            if !stored.is_some_and(|it| delta::encode(&entry.base, it.value, delta)) {
                self.store(entry);
            } else if entry.anchor.is_some() {
                delta::put_page(&mut pages, previous, &entry.key, delta);
                previous = &entry.key;
            } else {
                own = stored;
            }
        }
        if own.is_some() || !pages.is_empty() {
            let record = own.map(|it| Stored { value: &own_delta, ..it });
            self.commands.push_with(|buf| encode_edit(buf, key, record.as_ref(), &pages));
        }
        pages.clear();
        self.deltas = [own_delta, page_delta, pages];
    }

    /// Adds any other command, which the decoder itself checks.
    fn push(&mut self, command: &Command<'_>) {
        let start = self.commands.bytes().len();
        self.commands.push(command);
        self.is_checked &= Command::decode(&mut &self.commands.bytes()[start..]).is_ok();
    }
}

impl EncodedCommits<'_> {
    /// The transactions, in the order of their first units.
    pub fn iter(&self) -> impl Iterator<Item = EncodedCommit<'_>> {
        self.spans.iter().map(|span| EncodedCommit {
            units: &self.units[span.units.clone()],
            keys: &self.keys[span.keys.clone()],
            writes: span.writes,
            bytes: &self.transactions.bytes()[span.bytes.clone()],
            is_checked: span.is_checked,
        })
    }
}

impl EncodedCommit<'_> {
    /// The length of its encoding; 0 if it has nothing to do.
    #[must_use]
    pub const fn encoded_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether it is certain that a replica can decode it as one log entry.
    #[must_use]
    pub const fn is_checked(&self) -> bool {
        self.is_checked
    }

    /// Adds the transaction to a batch, unless it has nothing to do.
    pub fn append_to(&self, batch: &mut Batch) {
        match self.bytes {
            [] => {}
            bytes if self.is_checked => batch.push_checked(bytes),
            bytes => batch.push_encoded(bytes),
        }
    }

    /// A copy of its keys.
    #[must_use]
    pub fn owned_keys(&self) -> Vec<Bytes> {
        self.keys.iter().copied().cloned().collect()
    }

    /// A copy of it.
    #[must_use]
    pub fn to_commit(&self) -> Commit {
        let mut batch = Batch::with_capacity(self.bytes.len());
        self.append_to(&mut batch);
        Commit { units: self.units.to_vec(), keys: self.owned_keys(), batch }
    }
}

/// Whether a delta may lead from or to a record. A page with a deadline is an alarm or garbage, and
/// changes without its key.
pub(super) fn is_editable((meta, value): &(Meta, Bytes)) -> bool {
    let is_live_page = meta.kind == Kind::Page && meta.expires_ms == 0;
    (is_live_page || meta.kind.is_collection()) && value.len() >= EDITED_BYTES_MIN
}
