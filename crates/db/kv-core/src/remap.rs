//! A `FLUSHDB` or `SWAPDB` that has taken effect, while its records are still where they were.
//!
//! The command only notes a *fence*, the highest version so far, and where each database goes. A
//! record of these databases with a version up to the fence is *old*: it is deleted, or belongs to
//! another key. Reads are redirected ([`Remap::locate`]). A write first *settles* its key: it moves
//! or removes the old records of that name in all databases. Every tick settles some more.
//!
//! A further command adds a *layer* with its own fence. A record passes through all layers whose
//! fences it is below, so no command has to wait for the records of an earlier one.

use bytes::{BufMut as _, BytesMut};

use crate::database::{Counts, DATABASES, MAGIC, Qualified, SERVICES, qualify, split};
use crate::limits::KEY_BYTES_MAX;
use crate::slot::hash_slot;
use crate::slot_set::SlotSet;
use crate::value::Meta;
use crate::wire::{
    DecodeError, put_bool, put_number, put_string, take_bool, take_count_up_to, take_key,
    take_number, take_u8, unknown,
};

/// The most layers. Every access to a key visits all of them.
pub(crate) const LAYERS_MAX: usize = 64;

/// The state of the databases that still have old records.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Remap {
    /// The commands, the oldest first.
    layers: Vec<Layer>,
    /// The slots that may have old records.
    pub(crate) slots: SlotSet,
    /// The last key that the sweep has settled in the first of them.
    pub(crate) after: Option<Box<[u8]>>,
}

/// One flush or swap.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Layer {
    fence: u64,
    /// The swapped databases, or twice the flushed one.
    databases: [u8; 2],
    /// The number of records in each for which this is the first layer.
    old: [u64; 2],
    /// The slots that have been here since the command.
    slots: SlotSet,
}

impl Layer {
    /// Hidden records have version 0.
    fn follows(&self, slot: u16, meta: Meta) -> bool {
        (1..=self.fence).contains(&meta.version) && self.slots.contains(slot)
    }

    fn side_of(&self, database: u8) -> Option<usize> {
        self.databases.iter().position(|it| *it == database)
    }

    /// Where the keys of a database go; `None` if they are deleted.
    fn target_of(&self, database: u8) -> Option<u8> {
        let Some(side) = self.side_of(database) else { return Some(database) };
        Some(self.databases[1 - side]).filter(|it| *it != database)
    }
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
    /// Flushes `first`, or swaps it with `second`. `stored` counts the records in `slots`.
    pub(crate) fn push(
        &mut self,
        (first, second): (u8, Option<u8>),
        (stored, slots): (Counts, SlotSet),
        fence: u64,
    ) {
        let finished = self.layers.iter().take_while(|it| it.old == [0, 0]).count();
        self.layers.drain(..finished);
        let earlier = self.old();
        let new = |at: u8| stored[usize::from(at)].saturating_sub(earlier[usize::from(at)]);
        let old = [new(first), second.map_or(0, new)];
        self.slots.add(&slots);
        self.after = None;
        self.layers.push(Layer { fence, databases: [first, second.unwrap_or(first)], old, slots });
    }

    /// The version of every key that has got its value from another database.
    #[must_use]
    pub fn version(&self) -> u64 {
        self.layers.last().map_or(0, |it| it.fence).saturating_add(1)
    }

    /// The number of commands, from the first that still has old records.
    #[must_use]
    pub fn depth(&self) -> usize {
        self.layers.iter().skip_while(|it| it.old == [0, 0]).count()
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
        if !self.covers(key) || stored(key)?.is_some_and(|it| self.first_layer(key, it).is_none()) {
            return Ok(Location::Settled);
        }
        for source in self.namesakes(key) {
            let owner = stored(&source)?.and_then(|meta| self.owner_of(&source, meta));
            if owner.is_some_and(|it| *it == *key) {
                return Ok(Location::Old(source));
            }
        }
        Ok(Location::Absent)
    }

    /// The key that a stored record belongs to, unless it is deleted.
    #[must_use]
    pub fn owner_of(&self, key: &[u8], meta: Meta) -> Option<Qualified> {
        let ((database, name), slot) = (split(key), hash_slot(key));
        let mut layers = self.layers.iter().filter(|it| it.follows(slot, meta));
        if !is_movable(key) {
            return layers.all(|it| it.target_of(database).is_some()).then(|| key.into());
        }
        layers.try_fold(database, |at, layer| layer.target_of(at)).map(|it| qualify(it, name))
    }

    /// The number of keys in each database, given that of the stored records.
    #[must_use]
    pub fn counts(&self, stored: Counts) -> Counts {
        let (old, kept) = (self.old(), self.kept());
        core::array::from_fn(|at| stored[at].saturating_sub(old[at]) + kept[at])
    }

    /// The number of stored records whose keys are deleted.
    #[must_use]
    pub fn dropped(&self) -> u64 {
        self.old().iter().sum::<u64>() - self.kept().iter().sum::<u64>()
    }

    /// Returns true if any record belongs to another key, or has another version.
    #[must_use]
    pub fn has_moves(&self) -> bool {
        self.kept() != Counts::default()
    }

    /// Returns true if a key with this prefix may be affected.
    #[must_use]
    pub fn overlaps(&self, prefix: &[u8]) -> bool {
        split(prefix).0 != SERVICES
            && (self.affects(0) || prefix.iter().zip(MAGIC).all(|(a, b)| a == b))
    }

    /// Returns true if a key of these slots may be affected.
    #[must_use]
    pub fn overlaps_slots(&self, slots: &SlotSet) -> bool {
        !self.slots.is_disjoint(slots)
    }

    /// Returns true if a key, or a record that is stored under it, may be affected.
    #[must_use]
    pub fn covers(&self, key: &[u8]) -> bool {
        self.affects(split(key).0) && self.slots.contains(hash_slot(key))
    }

    /// The number of old records that are stored in each database.
    #[must_use]
    pub fn old(&self) -> Counts {
        let mut counts = Counts::default();
        for (database, old) in
            self.layers.iter().flat_map(|it| it.databases.into_iter().zip(it.old))
        {
            counts[usize::from(database)] += old;
        }
        counts
    }

    /// Returns true if a stored record has yet to be settled.
    #[must_use]
    pub fn is_old(&self, key: &[u8], meta: Meta) -> bool {
        self.first_layer(key, meta).is_some()
    }

    /// Counts a record as settled. Returns false if it is not old.
    pub(crate) fn take(&mut self, key: &[u8], meta: Meta) -> bool {
        let Some((layer, side)) = self.first_layer(key, meta) else { return false };
        let old = &mut self.layers[layer].old[side];
        *old = old.saturating_sub(1);
        true
    }

    /// Exempts incoming slots, whose versions say nothing about this group's fences.
    pub(crate) fn exempt(&mut self, slots: &SlotSet) {
        self.slots.remove(slots);
        self.layers.iter_mut().for_each(|it| it.slots.remove(slots));
    }

    /// The keys that are settled together with this one, itself included.
    #[must_use]
    pub fn namesakes(&self, key: &[u8]) -> Vec<Qualified> {
        let databases = (0..DATABASES).filter(|it| self.affects(*it));
        match is_movable(key) {
            true => databases.map(|it| qualify(it, split(key).1)).collect(),
            false => vec![key.into()],
        }
    }

    /// The number of old records that belong to each database.
    fn kept(&self) -> Counts {
        let mut counts = Counts::default();
        for layer in &self.layers {
            let [first, second] = layer.databases.map(usize::from);
            (counts[second], counts[first]) = match first == second {
                true => (0, 0),
                false => (counts[first] + layer.old[0], counts[second] + layer.old[1]),
            };
        }
        counts
    }

    /// The layer, and its side, that count a record if it is old.
    fn first_layer(&self, key: &[u8], meta: Meta) -> Option<(usize, usize)> {
        let (database, slot) = (split(key).0, hash_slot(key));
        let mut layers = self.layers.iter().enumerate().filter(|it| it.1.follows(slot, meta));
        layers.find_map(|(at, layer)| Some((at, layer.side_of(database)?)))
    }

    fn affects(&self, database: u8) -> bool {
        self.layers.iter().any(|it| it.databases.contains(&database))
    }

    pub(crate) fn encode(&self, buf: &mut BytesMut) {
        put_number(buf, self.layers.len() as u64);
        for layer in &self.layers {
            put_number(buf, layer.fence);
            buf.put_slice(&layer.databases);
            layer.old.iter().for_each(|count| put_number(buf, *count));
            layer.slots.encode(buf);
        }
        self.slots.encode(buf);
        put_bool(buf, self.after.is_some());
        self.after.iter().for_each(|key| put_string(buf, key));
    }

    pub(crate) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let layers = (0..take_count_up_to(input, "flushes and swaps", LAYERS_MAX)?).map(|_| {
            Ok(Layer {
                fence: take_number(input, "a version")?,
                databases: [take_database(input)?, take_database(input)?],
                old: [take_number(input, "a count")?, take_number(input, "a count")?],
                slots: SlotSet::decode(input)?,
            })
        });
        let layers = layers.collect::<Result<_, DecodeError>>()?;
        let slots = SlotSet::decode(input)?;
        let after = if take_bool(input)? { Some(take_key(input)?.into()) } else { None };
        Ok(Self { layers, slots, after })
    }
}

pub(crate) fn take_database(input: &mut &[u8]) -> Result<u8, DecodeError> {
    match take_u8(input, "a database")? {
        database @ ..DATABASES => Ok(database),
        other => Err(unknown("database", other)),
    }
}

/// Returns false for a name that some database cannot hold: one that is too long, or that a client
/// has given a reserved prefix. A swap leaves such a key in its database.
pub(crate) fn is_movable(key: &[u8]) -> bool {
    let (database, name) = split(key);
    !name.starts_with(MAGIC)
        && name.len() + MAGIC.len() + b"d{tt}".len() <= KEY_BYTES_MAX
        && (database == 0 || *qualify(database, name) == *key)
}
