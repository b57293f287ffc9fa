//! A `FLUSHDB` or `SWAPDB` that has taken effect, while its records are still where they were.
//!
//! The command only notes a *fence*, the highest version so far, and where each database goes. A
//! record of these databases with a version up to the fence is *old*: it is deleted, or belongs to
//! another key. Reads are redirected ([`Remap::locate`]). A write first *settles* its key: it moves
//! or removes the old records of that name in all databases. Every log entry settles some more.

use bytes::{BufMut as _, BytesMut};

use crate::database::{Counts, DATABASES, MAGIC, Qualified, qualify, split};
use crate::limits::KEY_BYTES_MAX;
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::value::Meta;
use crate::wire::{
    DecodeError, put_bool, put_number, put_string, take_bool, take_key, take_number, take_u8,
    unknown,
};

/// The target of a database whose keys are deleted, and of one that takes no part.
const DROPPED: u8 = DATABASES;
const UNAFFECTED: u8 = DATABASES + 1;

/// The state of the databases that still have old records.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Remap {
    fence: u64,
    /// Where the old records of each database belong.
    targets: [u8; DATABASES as usize],
    /// The number of old records in each database.
    pub(crate) old: Counts,
    /// The slots that may have any.
    pub(crate) slots: SlotSet,
    /// The last key that the sweep has settled in the first of them.
    pub(crate) after: Option<Box<[u8]>>,
    /// No key of these databases was settled or written yet, so another command can be merged in.
    pub(crate) is_untouched: bool,
}

/// Where the record of a key is.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Location {
    /// Under that key, if it exists.
    Settled,
    /// Under this key. Its version is [`Remap::version`].
    Old(Qualified),
    /// Nowhere, whatever is stored under that key.
    Absent,
}

impl Remap {
    /// Flushes `first`, or swaps it with `second`, after an `earlier` remap that is untouched.
    /// `stored` counts the records in `slots`.
    pub(crate) fn new(
        earlier: Option<&Self>,
        (first, second): (u8, Option<u8>),
        (stored, slots): (Counts, SlotSet),
        fence: u64,
    ) -> Self {
        let mut targets = earlier.map_or([UNAFFECTED; DATABASES as usize], |it| it.targets);
        for (database, target) in (0..).zip(&mut targets) {
            let current = if *target == UNAFFECTED { database } else { *target };
            if current == first {
                *target = second.unwrap_or(DROPPED);
            } else if Some(current) == second {
                *target = first;
            }
        }
        let old = core::array::from_fn(|at| if targets[at] == UNAFFECTED { 0 } else { stored[at] });
        Self { fence, targets, old, slots, after: None, is_untouched: true }
    }

    /// The version of every key that has got its value from another database.
    #[must_use]
    pub const fn version(&self) -> u64 {
        self.fence.saturating_add(1)
    }

    /// Finds the record of a key. `stored` looks up what is stored under a key.
    ///
    /// # Errors
    ///
    /// The error of `stored`.
    pub fn locate<E>(
        &self,
        key: &[u8],
        mut stored: impl FnMut(&[u8]) -> Result<Option<Meta>, E>,
    ) -> Result<Location, E> {
        if !self.covers(key) || stored(key)?.is_some_and(|meta| !self.is_old(meta)) {
            return Ok(Location::Settled);
        }
        let is_source = |it: &Qualified| self.target_of(it).is_some_and(|it| *it == *key);
        Ok(match self.namesakes(key).into_iter().find(is_source) {
            Some(source) if stored(&source)?.is_some_and(|meta| self.is_old(meta)) => {
                Location::Old(source)
            }
            _ => Location::Absent,
        })
    }

    /// The key that a stored record belongs to, unless it is deleted.
    #[must_use]
    pub fn owner_of(&self, key: &[u8], meta: Meta) -> Option<Qualified> {
        match self.is_old(meta) && self.covers(key) {
            true => self.target_of(key),
            false => Some(key.into()),
        }
    }

    /// The number of keys in each database, given that of the stored records.
    #[must_use]
    pub fn counts(&self, stored: Counts) -> Counts {
        let mut counts: Counts = core::array::from_fn(|at| stored[at].saturating_sub(self.old[at]));
        for (target, old) in self.targets.into_iter().zip(self.old) {
            if let Some(count) = counts.get_mut(usize::from(target)) {
                *count += old;
            }
        }
        counts
    }

    /// The number of stored records whose keys are deleted.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        let databases = self.targets.into_iter().zip(self.old);
        databases.filter(|it| it.0 == DROPPED).map(|it| it.1).sum()
    }

    /// Returns true if any record belongs to another key.
    #[must_use]
    pub fn has_moves(&self) -> bool {
        self.dropped() < self.old.iter().sum()
    }

    /// Returns true if a key with this prefix may be affected.
    #[must_use]
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        self.affects(0) || prefix.iter().zip(MAGIC).all(|(a, b)| a == b)
    }

    /// Returns true if a key of these slots may be affected.
    #[must_use]
    pub fn overlaps_slots(&self, slots: &SlotSet) -> bool {
        !self.slots.is_disjoint(slots)
    }

    pub(crate) fn covers(&self, key: &[u8]) -> bool {
        self.affects(split(key).0) && self.slots.contains(hash_slot(key))
    }

    /// For the record of a key that it [covers](Self::covers). Hidden records have version 0.
    pub(crate) fn is_old(&self, meta: Meta) -> bool {
        (1..=self.fence).contains(&meta.version)
    }

    /// The keys that are settled together with this one, itself included.
    pub(crate) fn namesakes(&self, key: &[u8]) -> Vec<Qualified> {
        let databases = (0..DATABASES).filter(|it| self.affects(*it));
        match is_movable(key) {
            true => databases.map(|it| qualify(it, split(key).1)).collect(),
            false => vec![key.into()],
        }
    }

    /// Where an old record goes.
    pub(crate) fn target_of(&self, key: &[u8]) -> Option<Qualified> {
        let (database, name) = split(key);
        match self.targets[usize::from(database)] {
            DROPPED => None,
            target if is_movable(key) => Some(qualify(target, name)),
            _ => Some(key.into()),
        }
    }

    fn affects(&self, database: u8) -> bool {
        self.targets[usize::from(database)] != UNAFFECTED
    }

    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.fence);
        for (target, old) in self.targets.into_iter().zip(self.old) {
            buf.put_u8(target);
            put_number(buf, old);
        }
        self.slots.encode(buf);
        put_bool(buf, self.after.is_some());
        self.after.iter().for_each(|key| put_string(buf, key));
        put_bool(buf, self.is_untouched);
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let fence = take_number(input, "a version")?;
        let (mut targets, mut old) = ([UNAFFECTED; DATABASES as usize], Counts::default());
        for (target, old) in targets.iter_mut().zip(&mut old) {
            (*target, *old) = (take_u8(input, "a database")?, take_number(input, "a count")?);
            if *target > UNAFFECTED {
                return Err(unknown("database", *target));
            }
        }
        let slots = SlotSet::decode(input)?;
        let after = if take_bool(input)? { Some(take_key(input)?.into()) } else { None };
        Ok(Self { fence, targets, old, slots, after, is_untouched: take_bool(input)? })
    }
}

/// Returns false for a name that some database cannot hold: one that is too long, or that a client
/// has given a reserved prefix. A swap leaves such a key in its database.
fn is_movable(key: &[u8]) -> bool {
    let (database, name) = split(key);
    !name.starts_with(MAGIC)
        && name.len() + MAGIC.len() + b"d{tt}".len() <= KEY_BYTES_MAX
        && (database == 0 || *qualify(database, name) == *key)
}
