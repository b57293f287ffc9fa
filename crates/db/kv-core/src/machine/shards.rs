//! A group's sharding state: its slots and its prepared transactions. See [`crate::shards`].

mod barrier;
mod last_migrations;
mod lock_set;
mod migration;
mod parts;
mod slot_lock;
mod stage;
mod staged;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::{BufMut, BytesMut};

use self::barrier::Barrier;
use self::last_migrations::LastMigrations;
use self::parts::Participant;
use self::slot_lock::SlotLock;
use self::stage::{Outcome, Stage};
pub use self::staged::{staged_bytes, staged_lock_bytes};
use super::StateMachine;
use crate::codec::transaction::take_transaction;
use crate::command::{Command, Put};
use crate::limits::{BATCH_BYTES_MAX, PART_NAME_BYTES_MAX};
use crate::reply::{Reply, ReplyError};
use crate::shards::{HeldPart, Phase, ShiftStep, Underway, is_staged};
use crate::slot::{SLOT_COUNT, hash_slot};
use crate::slot_set::SlotSet;
use crate::table::Table;
use crate::transaction::{Compare, Transaction};
use crate::versions::Versions;
use crate::wire::{
    DecodeError, put_number, put_string, take_number, take_slot, take_string, take_u8,
};

/// The records dropped per chunk when slots are cleared.
const CLEAR_CHUNK: usize = 4_096;

/// The most keys that are prefetched together: they must stay in the CPU cache until they are used.
const PREFETCHED_MAX: usize = 1_024;

/// The state of a group that lacks some slots or has prepared transactions.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Shards {
    /// The slots that are served.
    pub(super) here: SlotSet,
    /// For each slot, the last migration that moved it into or out of this group.
    pub(super) last: LastMigrations,
    /// Migrations in flight, by number.
    pub(super) in_flight: BTreeMap<u64, Participation>,
    /// Prepared parts, by transaction id.
    parts: BTreeMap<Box<[u8]>, PreparedPart>,
    /// Their key locks. A key in a slot that its own part has locked needs none.
    keys: BTreeSet<Box<[u8]>>,
    /// Those of them that their part only reads or compares.
    read_keys: BTreeSet<Box<[u8]>>,
    /// Their slot locks, by transaction id. No two overlap.
    slot_locks: BTreeMap<Box<[u8]>, SlotLock>,
    /// The further state of the one part whose id [`is_staged`], if there is one.
    stage: Option<Box<Stage>>,
    /// The bytes of the parts.
    bytes: usize,
    /// The latest write barrier, unless it was released.
    barrier: Option<Barrier>,
}

/// Where a command runs.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Access {
    Log,
    /// It only reads, so a transaction that leaves its keys unchanged does not delay it.
    View,
}

/// This group's side of a migration.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Participation {
    pub(super) slots: SlotSet,
    pub(super) phase: Phase,
    /// The latest round of records.
    round: u64,
}

impl Participation {
    const fn new(slots: SlotSet, phase: Phase) -> Self {
        let round = 0;
        Self { slots, phase, round }
    }

    fn is(&self, slots: &SlotSet, phase: Phase) -> bool {
        self.phase == phase && self.slots == *slots
    }
}

#[derive(Clone, Debug, Eq, PartialEq)]
struct PreparedPart {
    decider: u16,
    slot: u16,
    since_ms: u64,
    /// The part, encoded.
    part: Box<[u8]>,
    /// The keys of its comparisons, which [`Shards::keep`] derives from the part.
    compared: BTreeSet<Box<[u8]>>,
}

impl PreparedPart {
    fn transaction(&self) -> Transaction<'_> {
        take_transaction(&mut &*self.part).expect("it was decoded when it was kept")
    }
}

impl Shards {
    fn new(here: SlotSet) -> Self {
        Self {
            here,
            last: LastMigrations::default(),
            in_flight: BTreeMap::new(),
            parts: BTreeMap::new(),
            keys: BTreeSet::new(),
            read_keys: BTreeSet::new(),
            slot_locks: BTreeMap::new(),
            stage: None,
            bytes: 0,
            barrier: None,
        }
    }

    /// Whether no migration is in flight and no transaction is prepared.
    pub(super) fn is_quiet(&self) -> bool {
        self.in_flight.is_empty() && self.parts.is_empty()
    }

    pub(super) fn has_parts(&self) -> bool {
        !self.parts.is_empty()
    }

    /// Whether this state means the same as none: the group has always had all slots.
    fn is_initial(&self) -> bool {
        self.is_quiet()
            && self.here.len() == usize::from(SLOT_COUNT)
            && *self == Self::new(SlotSet::all())
    }

    #[inline]
    fn is_staged_key(&self, key: &[u8]) -> bool {
        self.stage.as_ref().is_some_and(|it| it.locks.contains(key))
    }

    fn is_staging_in(&self, slots: &SlotSet) -> bool {
        self.stage.as_ref().is_some_and(|it| !it.slots.is_disjoint(slots))
    }

    /// Whether a later chunk may store the children of a page, which must not be freed before.
    pub(super) fn may_stage_below(&self, page: &[u8]) -> bool {
        self.stage.as_ref().is_some_and(|it| {
            matches!(it.outcome, Outcome::Committed(_)) && it.slots.contains(hash_slot(page))
        })
    }

    /// Whether a prepared transaction depends on a comparison of this key. A staged one depends on
    /// all of its keys, which must not expire between two chunks.
    pub(super) fn is_compared(&self, key: &[u8]) -> bool {
        self.is_staged_key(key)
            || self.refusal_of(key) == Some(ReplyError::Held)
                && self.parts.values().any(|it| it.compared.contains(key))
    }

    /// The prepared part of a transaction.
    pub(super) fn prepared(&self, id: &[u8]) -> Option<Transaction<'_>> {
        self.parts.get(id).map(PreparedPart::transaction)
    }

    /// The error for a command that cannot run here, if any.
    fn refusal(&self, command: &Command<'_>, access: Access) -> Option<ReplyError> {
        if let Command::Put(Put { key, .. }) | Command::Get { key } = command {
            return self.refusal_in(hash_slot(key), key, access);
        }
        if (self.has_slot_locks() || self.stage.is_some()) && command.is_keyspace_wide() {
            return Some(ReplyError::Held);
        }
        if matches!(command, Command::List(_) | Command::Count | Command::Database(_)) {
            // These would see the records of migrating slots.
            return (!self.in_flight.is_empty()).then_some(ReplyError::Elsewhere);
        }
        if command.reads_unnamed_keys() && self.here.len() < usize::from(SLOT_COUNT) {
            return Some(ReplyError::AcrossGroups);
        }
        if self.stage.is_some() && command.reads_unnamed_keys() {
            return Some(ReplyError::Held);
        }
        let mut refusal = None;
        command.for_each_key(&mut |key| {
            refusal = refusal.or_else(|| self.refusal_in(hash_slot(key), key, access));
        });
        refusal
    }

    pub(super) fn refusal_of(&self, key: &[u8]) -> Option<ReplyError> {
        self.refusal_in(hash_slot(key), key, Access::Log)
    }

    #[inline]
    fn refusal_in(&self, slot: u16, key: &[u8], access: Access) -> Option<ReplyError> {
        let is_key_locked =
            || self.keys.contains(key) && (access == Access::Log || !self.read_keys.contains(key));
        if !self.here.contains(slot) {
            Some(ReplyError::Elsewhere)
        } else if is_key_locked() || self.is_locked(slot) || self.is_staged_key(key) {
            Some(ReplyError::Held)
        } else {
            None
        }
    }

    /// Whether a migration is newer than the last one of each of these slots.
    fn is_due(&self, id: u64, slots: &SlotSet) -> bool {
        slots.iter().all(|slot| self.last.of(slot) < id)
    }

    fn end(&mut self, id: u64, slots: &SlotSet) {
        self.last.set(slots, id);
        self.in_flight.remove(&id);
    }

    /// Opens an incoming migration, idempotently. Returns false if it is stale or conflicts.
    fn open(&mut self, id: u64, slots: &SlotSet) -> bool {
        if let Some(known) = self.in_flight.get(&id) {
            return known.is(slots, Phase::Coming);
        }
        let mut others = self.in_flight.values().map(|other| &other.slots);
        let is_free = self.here.is_disjoint(slots)
            && others.all(|other| other.is_disjoint(slots))
            && self.is_due(id, slots);
        if is_free {
            let participation = Participation::new(slots.clone(), Phase::Coming);
            self.in_flight.insert(id, participation);
        }
        is_free
    }

    fn freeze(&mut self, id: u64, slots: &SlotSet) -> Reply {
        if let Some(known) = self.in_flight.get(&id) {
            return done(known.is(slots, Phase::Frozen));
        }
        if !slots.is_subset(&self.here) || !self.is_due(id, slots) {
            return Reply::Nil;
        }
        if self.has_key_lock(slots, b"") || self.is_any_locked(slots) || self.is_staging_in(slots) {
            return Reply::Integer(0);
        }
        self.here.remove(slots);
        let participation = Participation::new(slots.clone(), Phase::Frozen);
        self.in_flight.insert(id, participation);
        Reply::Ok
    }

    /// Ends a migration that is in `phase`, and starts serving its slots.
    fn serve(&mut self, id: u64, phase: Phase) -> bool {
        let participation = self.in_flight.get(&id).filter(|it| it.phase == phase);
        let Some(slots) = participation.map(|it| it.slots.clone()) else {
            return false;
        };
        self.here.add(&slots);
        self.end(id, &slots);
        true
    }

    pub(super) fn encode(&self, buf: &mut BytesMut) {
        self.here.encode(buf);
        self.last.encode(buf);
        put_number(buf, self.in_flight.len() as u64);
        for (id, participation) in &self.in_flight {
            put_number(buf, *id);
            participation.slots.encode(buf);
            buf.put_u8(participation.phase as u8);
            put_number(buf, participation.round);
        }
        put_number(buf, self.parts.len() as u64);
        for (id, held) in &self.parts {
            put_string(buf, id);
            buf.put_u16_le(held.decider);
            buf.put_u16_le(held.slot);
            put_number(buf, held.since_ms);
            put_string(buf, &held.part);
            if let Some(stage) = self.stage.as_ref().filter(|it| it.id == *id) {
                stage.encode(buf);
            }
        }
    }

    pub(super) fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut shards = Self::new(SlotSet::decode(input)?);
        shards.last = LastMigrations::decode(input)?;
        for _ in 0..take_number(input, "migrations")? {
            let id = take_number(input, "a migration")?;
            let slots = SlotSet::decode(input)?;
            let phase = match take_u8(input, "a phase")? {
                1 => Phase::Coming,
                2 => Phase::Sealed,
                3 => Phase::Frozen,
                4 => Phase::Going,
                value => return Err(unknown("phase", u64::from(value))),
            };
            let round = take_number(input, "a round")?;
            let participation = Participation { slots, phase, round };
            shards.in_flight.insert(id, participation);
        }
        for _ in 0..take_number(input, "parts")? {
            let id = take_string(input, "the name of a command", PART_NAME_BYTES_MAX)?;
            let (decider, slot) = (take_slot(input)?, take_slot(input)?);
            let since_ms = take_number(input, "a time")?;
            let part = take_string(input, "a part", BATCH_BYTES_MAX)?;
            let held = PreparedPart {
                decider,
                slot,
                since_ms,
                part: part.into(),
                compared: BTreeSet::new(),
            };
            let decoded = take_transaction(&mut &*part)?;
            shards.keep(id, held, &decoded, None);
            if is_staged(id) {
                shards.stage = Some(Box::new(Stage::decode(id, input)?));
            }
        }
        Ok(shards)
    }

    fn keep(
        &mut self,
        id: &[u8],
        mut held: PreparedPart,
        part: &Transaction<'_>,
        lock: Option<SlotLock>,
    ) {
        let compares = part.compares.iter();
        let compares = compares.filter(|it| **it != Compare::anchor(it.key));
        held.compared = compares.map(|it| it.key.into()).collect();
        for_each_unlocked_key(part, lock.as_ref(), |key| {
            self.keys.insert(key.into());
        });
        let read = unchanged_keys(part).into_iter().filter(|_| lock.is_none());
        self.read_keys.extend(read.map(Box::from));
        self.bytes += id.len() + held.part.len();
        self.parts.insert(id.into(), held);
        self.slot_locks.extend(lock.map(|lock| (id.into(), lock)));
    }

    pub(super) fn check_invariants(&self) {
        let (mut keys, mut bytes) = (BTreeSet::new(), 0);
        for (id, held) in &self.parts {
            bytes += id.len() + held.part.len();
            for_each_unlocked_key(&held.transaction(), self.slot_locks.get(id), |key| {
                keys.insert(Box::from(key));
            });
        }
        assert_eq!(self.keys, keys, "exactly the keys of prepared transactions are locked");
        assert!(self.read_keys.is_subset(&self.keys), "a key that is locked for reading is locked");
        assert_eq!(self.bytes, bytes, "the prepared transactions are charged their size");
        let is_owned = |id| self.parts.contains_key(id);
        assert!(
            self.slot_locks.keys().all(is_owned),
            "a prepared transaction holds each slot lock"
        );
        for migration in self.in_flight.values() {
            assert!(migration.slots.is_disjoint(&self.here), "a migrating slot is not served");
        }
    }

    fn let_go(&mut self, id: &[u8]) -> Option<(PreparedPart, Option<SlotLock>)> {
        let held = self.parts.remove(id)?;
        let lock = self.slot_locks.remove(id);
        self.bytes -= id.len() + held.part.len();
        for_each_unlocked_key(&held.transaction(), lock.as_ref(), |key| {
            self.keys.remove(key);
            self.read_keys.remove(key);
        });
        Some((held, lock))
    }

    /// Clears the served slots when records of other slots are present. Records of an incoming
    /// migration are kept.
    fn clear_here<T: Table>(
        &self,
        table: &mut T,
        versions: Option<&mut Versions>,
    ) -> Result<Option<Reply>, T::Error> {
        if self.has_locks() {
            return Ok(Some(Reply::Error(ReplyError::Held)));
        }
        if self.in_flight.is_empty() {
            return Ok(None);
        }
        if let Some(versions) = versions {
            versions.before_clear(table, Some(&self.here), false)?;
            versions.cleared_slots(&self.here);
        }
        while table.remove_slots(&self.here, CLEAR_CHUNK)? == CLEAR_CHUNK {}
        Ok(Some(Reply::Ok))
    }
}

/// Visits the keys of a part that its slot lock does not cover.
fn for_each_unlocked_key<'a>(
    part: &Transaction<'a>,
    lock: Option<&SlotLock>,
    mut see: impl FnMut(&'a [u8]),
) {
    for_each_key(part, |key| {
        if lock.is_none_or(|lock| !lock.slots.contains(hash_slot(key))) {
            see(key);
        }
    });
}

fn for_each_key<'a>(part: &Transaction<'a>, mut see: impl FnMut(&'a [u8])) {
    let compares = part.compares.iter();
    compares.for_each(|compare| see(compare.key));
    let commands = part.then.iter().chain(&part.otherwise);
    commands.for_each(|command| command.for_each_key(&mut see));
}

/// The keys that a part only reads or compares.
fn unchanged_keys<'a>(part: &Transaction<'a>) -> BTreeSet<&'a [u8]> {
    let mut keys: BTreeSet<_> = part.compares.iter().map(|it| it.key).collect();
    for read in part.commands().filter(|it| it.is_read()) {
        read.for_each_key(&mut |key| _ = keys.insert(key));
    }
    if !keys.is_empty() {
        for write in part.commands().filter(|it| !it.is_read()) {
            write.for_each_key(&mut |key| _ = keys.remove(key));
        }
    }
    keys
}

const fn done(is_done: bool) -> Reply {
    if is_done { Reply::Ok } else { Reply::Nil }
}

const fn unknown(what: &'static str, value: u64) -> DecodeError {
    DecodeError::Unknown { what, value }
}

impl StateMachine {
    /// The slots that the group serves; `None`: all.
    #[must_use]
    pub fn slots(&self) -> Option<&SlotSet> {
        self.shards.as_ref().map(|shards| &shards.here)
    }

    /// Why a view cannot answer a read-only command here, if it cannot.
    #[must_use]
    pub fn refusal(&self, command: &Command<'_>) -> Option<ReplyError> {
        self.refusal_for(command, Access::View)
    }

    fn refusal_for(&self, command: &Command<'_>, access: Access) -> Option<ReplyError> {
        if self.sealed_restore().is_some() {
            return Some(ReplyError::Elsewhere);
        }
        self.shards.as_ref()?.refusal(command, access)
    }

    /// Whether a read of one key, which is in this slot, has no [`Self::refusal`].
    #[inline]
    #[must_use]
    pub fn serves(&self, slot: u16, key: &[u8]) -> bool {
        self.admits(slot, key, Access::View)
    }

    #[inline]
    fn admits(&self, slot: u16, key: &[u8], access: Access) -> bool {
        let shards = self.shards.as_ref();
        self.sealed_restore().is_none()
            && shards.is_none_or(|it| it.refusal_in(slot, key, access).is_none())
    }

    /// Whether a command is a put that [`Self::execute_sharded`] would admit. The caller knows the
    /// slot of its key, which saves hashing it again.
    #[inline]
    pub(super) fn admits_put(&self, command: &Command<'_>, slot: u16) -> bool {
        matches!(command, Command::Put(put)
            if self.halt().is_none() && self.admits(slot, put.key, Access::Log))
    }

    /// Whether some slots are unavailable until a migration or a restore proceeds.
    #[must_use]
    pub fn is_handing_over(&self) -> bool {
        let shards = self.shards.iter();
        let mut migrations = shards.flat_map(|shards| shards.in_flight.values());
        self.sealed_restore().is_some()
            || migrations.any(|it| matches!(it.phase, Phase::Frozen | Phase::Sealed))
    }

    /// Whether a staged transaction is in progress. The records may then hold half of it.
    #[must_use]
    pub fn is_staging(&self) -> bool {
        self.shards.as_ref().is_some_and(|it| it.stage.is_some())
    }

    /// The migrations that are in flight in this group.
    #[must_use]
    pub fn shifts(&self) -> Vec<Underway> {
        let migrations = self.shards.iter().flat_map(|shards| &shards.in_flight);
        let migrations = migrations.map(|(id, participation)| Underway {
            id: *id,
            slots: participation.slots.clone(),
            phase: participation.phase,
        });
        migrations.collect()
    }

    /// The prepared parts that have held their locks since `until_ms` or earlier.
    #[must_use]
    pub fn parts_since(&self, until_ms: u64) -> Vec<HeldPart> {
        let parts = self.shards.iter().flat_map(|shards| &shards.parts);
        let old = parts.filter(|(_, held)| held.since_ms <= until_ms);
        let old = old.map(|(id, held)| HeldPart {
            id: id.clone(),
            decider: held.decider,
            slot: held.slot,
            since_ms: held.since_ms,
        });
        old.collect()
    }

    /// The version floors of those of the slots that have one.
    #[must_use]
    pub fn versions_of(&self, slots: &SlotSet) -> Vec<(u16, u64)> {
        let Some(versions) = &self.versions else {
            return Vec::new();
        };
        let floors = slots.iter().map(|slot| (slot, versions.floor(slot)));
        floors.filter(|(_, version)| *version > 0).collect()
    }

    /// The step that ends the migration of some slots from this group. A group remembers removals
    /// only once every node supports that, so the target can decode it.
    #[must_use]
    pub fn sealing(&self, slots: &SlotSet) -> ShiftStep<'static> {
        let versions = self.versions_of(slots);
        match self.versions.as_ref().and_then(|it| it.removals_in(slots)) {
            Some(removals) => ShiftStep::SealWithRemovals { versions, removals },
            None => ShiftStep::Seal { versions },
        }
    }

    pub(super) fn shards_mut(&mut self) -> &mut Shards {
        let shards = self.shards.get_or_insert_with(|| Arc::new(Shards::new(SlotSet::all())));
        Arc::make_mut(shards)
    }

    /// Runs a sharding step, or refuses a command that this group cannot serve now. `None` if the
    /// command runs normally.
    pub(super) fn execute_sharded<T: Table>(
        &mut self,
        table: &mut T,
        command: &Command<'_>,
    ) -> Result<Option<Reply>, T::Error> {
        if self.halt().is_some() && barrier::waits(command) {
            return Ok(Some(Reply::Error(ReplyError::Held)));
        }
        match command {
            Command::Shift(migration) => {
                self.migrate(table, migration.id, &migration.step).map(Some)
            }
            Command::Part(part) => {
                let reply = Participant { machine: self, table, id: part.id }.step(&part.step)?;
                if self.allowance.rules.drops_initial_shard_state() {
                    // An unsharded cluster gets its fast paths back.
                    self.shards.take_if(|it| it.is_initial());
                }
                Ok(Some(reply))
            }
            Command::Clear => match &self.shards {
                Some(shards) if self.clears_under_lock(shards) => {
                    self.clear_under_lock(table, shards.here.clone()).map(Some)
                }
                Some(shards) => shards.clear_here(table, self.versions.as_mut()),
                None => Ok(None),
            },
            _ => Ok(self.refusal_for(command, Access::Log).map(Reply::Error)),
        }
    }
}
