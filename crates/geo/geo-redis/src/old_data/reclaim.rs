//! Frees what has expired of generation zero.
//!
//! Its registers store no deadline, so their tombstones must also beat older values that have not
//! arrived. They are stamped at the horizon, and lose against any later write. They have an origin of
//! their own, because the timestamps of one origin must increase. While a region is unreachable,
//! there are none of these, and only what it cannot have received is evicted.

use std::collections::BTreeMap;

use bytes::Bytes;
use geo_core::{
    Change, Clock, Entry, Incarnation, Key, Origin, RENEWAL_PREFIX, Row, Space, Stamp, Time,
};

use crate::evict::{Evicted, Limit, durable, elements, stage, tombstone};
use crate::generation::Generation;
use crate::keyspace::Keyspace;
use crate::lifetime::claim_name;
use crate::name::{Name, member_name};
use crate::old_data::expiry_name;
use crate::old_data::renewal::{marked_key, zero_fields, zero_members};
use crate::reclaim::{Pages, Progress, STEP_KEYS, Victim, page};
use crate::view::{Cell, Counter, View};

/// Members of one set that one step deletes.
const STEP_MEMBERS: usize = 4_096;

/// Origins that are set aside for each start of an actor.
const WRITERS_PER_START: u16 = 16;

/// Writes the tombstones that are stamped at the horizon.
#[derive(Clone, Debug)]
pub(crate) struct Backdater {
    incarnation: Incarnation,
    /// Counts down from the top; the actors use the lower half.
    writer: u16,
    clock: Clock,
    after_renewal: Option<Bytes>,
    positions: Positions,
}

/// The last member that a step has deleted from each large set, by the set's expiry record or
/// renewal marker. The next step starts there, and does not pass the tombstones again.
#[derive(Clone, Debug, Default)]
struct Positions(BTreeMap<Bytes, Bytes>);

impl Positions {
    /// Records where a step has stopped, unless it has reached the end of the set.
    fn record(&mut self, record: &[u8], members: &[Cell<'_>]) {
        if let Some(last) = members.get(STEP_MEMBERS - 1) {
            // A set that is deleted meanwhile leaves its position behind.
            if self.0.len() >= STEP_KEYS {
                self.0.clear();
            }
            self.0.insert(Bytes::copy_from_slice(record), Bytes::copy_from_slice(last.name));
        }
    }
}

impl Backdater {
    /// That of an actor that has restarted so many times, with origins of its own.
    pub(crate) fn new(incarnation: Incarnation, restarts: u64) -> Self {
        let skipped = u16::try_from(restarts % 1_024).unwrap_or(0) * WRITERS_PER_START;
        Self {
            incarnation,
            writer: u16::MAX - skipped,
            clock: Clock::default(),
            after_renewal: None,
            positions: Positions::default(),
        }
    }

    /// Deletes what has expired of generation zero. Returns the number of registers.
    pub(crate) fn delete_zero(
        &mut self,
        keys: &mut Keyspace<'_>,
        pages: &Pages,
        Limit { time_ms, stamps: horizon, .. }: Limit<'_>,
        progress: &mut Progress,
    ) -> usize {
        let horizon_ms = horizon.millis();
        if self.clock.last().millis() > horizon_ms + 1_000 {
            // The clock was set back.
            (self.writer, self.clock) = (self.writer - 1, Clock::default());
        }
        let mut deleted = 0;
        for key in &pages.expiring {
            if keys.is_full() {
                break;
            }
            let (victims, is_expired) =
                expired(keys.view(), key, (time_ms, horizon), &mut self.positions);
            if is_expired {
                keys.reset_zero(key, &Counter::of(key));
                keys.reset_zero_fields(key);
                progress.expired += 1;
            }
            deleted += self.delete(keys, victims, horizon_ms);
        }
        for key in &pages.claimed {
            let victims = settled_claims(keys.view(), key, horizon);
            deleted += self.delete(keys, victims, horizon_ms);
        }
        let markers = page(keys.view(), Space::Wish, RENEWAL_PREFIX, &mut self.after_renewal);
        for marker in markers.iter().map(|it| Bytes::copy_from_slice(it.name)).collect::<Vec<_>>() {
            if !keys.is_full() {
                let victims = renewed(keys.view(), &marker, horizon, &mut self.positions);
                deleted += self.delete(keys, victims, horizon_ms);
            }
        }
        deleted
    }

    /// Returns the number of registers.
    pub(crate) fn delete(
        &mut self,
        keys: &mut Keyspace<'_>,
        victims: Vec<Victim>,
        horizon_ms: u64,
    ) -> usize {
        let count = victims.len();
        for (space, name) in victims {
            let stamp = Stamp {
                time: self.clock.tick(horizon_ms),
                origin: Origin::new(self.incarnation, self.writer),
            };
            let seen = keys.view().get(space, &name);
            let entry =
                Entry { stamp, seen: seen.map_or(Time::ZERO, |cell| cell.time), value: None };
            keys.stage(Change::new(Key { space, name: Bytes::copy_from_slice(&name) }, entry));
        }
        count
    }
}

/// Evicts what no unreachable region has of a key's generation zero, if that has expired.
pub(crate) fn evict_zero(keys: &mut Keyspace<'_>, key: &[u8], limit: Limit<'_>) -> Evicted {
    let view = View { now_ms: limit.time_ms, ..keys.view() };
    let Some(absent) =
        limit.absent.filter(|_| view.is_expired(key) && !limit.is_key_in_use(view, key))
    else {
        return Evicted::default();
    };
    let unshared =
        |row: &Row<'_>| !absent.shared.covers(row.stamp) && !absent.has_written(row.stamp);
    let generations = view.generations(key);
    let contents = elements(view, key, &generations).filter(|it| it.generation.is_zero());
    let contents =
        contents.map(|element| element.rows(view).filter(|_| limit.is_unshared(element.since)));
    let contents: Option<Vec<_>> = contents.collect();
    let is_zero = generations.string().is_none_or(Generation::is_zero);
    let value = durable(view, Space::Value, key).filter(|_| is_zero);
    // The record of a string's later `EXPIRE` stays: its tombstone could beat the record of an
    // absent region's `SET` although its value does not. So does one that a renewal may need.
    let is_own = |record: &Row<'_>| {
        let is_with = |it: Row<'_>| record.stamp.time.millis() <= it.stamp.time.millis() + 1;
        unshared(record) && value.is_none_or(|it| unshared(&it) && is_with(it))
    };
    let is_whole = contents.is_some();
    let record = durable(view, Space::Wish, &expiry_name(key)).filter(|it| is_whole && is_own(it));
    let claims = record.map(|_| view.claims(key)).unwrap_or_default();
    let claims =
        claims.iter().filter_map(|it| durable(view, Space::Wish, &claim_name(key, it.cell.name)));
    let value = value.filter(unshared);
    let rows = contents.into_iter().flatten().flatten().chain(value).chain(record);
    let tombstones = rows.chain(claims.filter(unshared)).map(tombstone).collect();
    Evicted { is_key: record.is_some(), ..stage(keys, tombstones) }
}

/// A key's claims once nothing can be concurrent with them, unless they extend its expiry record.
/// That record goes too if they cancel it, or if nothing has survived the key's deletion.
fn settled_claims(view: View<'_>, key: &[u8], horizon: Time) -> Vec<Victim> {
    let (mut claims, head) = (view.claims(key), view.head(key));
    let cells = claims.iter().map(|it| it.cell).chain(head.expiry);
    if claims.is_empty() || cells.map(|it| it.time).any(|time| time >= horizon) {
        return Vec::new();
    }
    let mut victims = Vec::new();
    if let Some(recorded) = head.recorded_deadline() {
        let is_empty = || !View { now_ms: i64::MIN, ..view }.exists(key);
        let deadline = view.extend(key, recorded);
        if deadline.is_none() || claims.iter().any(|it| it.is_deletion) && is_empty() {
            victims.push((Space::Wish, expiry_name(key)));
        } else if deadline != Some(recorded) {
            return victims;
        }
    }
    // No replica may see a superseded claim without the one that supersedes it.
    claims.sort_by_key(|it| it.cell.time);
    victims.extend(claims.iter().map(|it| (Space::Wish, claim_name(key, it.cell.name))));
    victims
}

/// The reclaimable registers of a key with an expiry record, and whether deleting them completes
/// the removal of an expired key.
fn expired(
    view: View<'_>,
    key: &[u8],
    (time_ms, horizon): (i64, Time),
    positions: &mut Positions,
) -> (Vec<Victim>, bool) {
    let is_old = |time: Time| time < horizon;
    let head = view.head(key);
    if !head.expiry.is_some_and(|it| is_old(it.time)) {
        return (Vec::new(), false);
    }
    let record = (Space::Wish, expiry_name(key));
    if head.recorded_deadline().is_none() {
        // A later value has cancelled it.
        return (vec![record], false);
    }
    if !(View { now_ms: time_ms, ..view }).has_expired(key, head) {
        return (Vec::new(), false);
    }
    let after = positions.0.remove(&record.1[..]);
    let members: Vec<_> = zero_members(view, key, after.as_deref()).take(STEP_MEMBERS).collect();
    positions.record(&record.1, &members);
    let old = members.iter().filter(|cell| is_old(cell.time));
    let mut victims: Vec<Victim> =
        old.map(|cell| (Space::Member, member_name(key, cell.name))).collect();
    let fields: Vec<_> = zero_fields(view, key).take(STEP_MEMBERS).collect();
    let old = fields.iter().filter(|(_, time)| is_old(*time));
    victims.extend(old.map(|(field, _)| (Space::Wish, field.clone())));
    let count = members.len() + fields.len();
    // Only a pass from the start proves that no member is left.
    if after.is_some() || victims.len() < count || count >= STEP_MEMBERS {
        return (victims, false);
    }
    let has_value = match view.generations_at(key, head).string() {
        Some(generation) => generation.is_zero(),
        // Another region may still have a value that was evicted here.
        None => {
            view.plain_value(key).is_some()
                || count == 0 && view.cells_of(&Counter::of(key)).is_empty()
        }
    };
    if has_value {
        victims.push((Space::Value, Name::from_slice(key)));
    }
    victims.push(record);
    (victims, true)
}

/// The reclaimable hidden registers of a renewed key. Its marker and records are deleted last.
fn renewed(view: View<'_>, marker: &[u8], horizon: Time, positions: &mut Positions) -> Vec<Victim> {
    let Some(key) = marked_key(marker) else {
        return Vec::new();
    };
    let mut victims = Vec::new();
    let after = positions.0.remove(marker);
    if let Some(renewal) = view.renewal(key) {
        let can_go = |time: Time, through: Time| time <= through && time < horizon;
        if renewal.members > Time::ZERO {
            let members = zero_members(view, key, after.as_deref());
            let hidden = members.filter(|cell| can_go(cell.time, renewal.members));
            let hidden: Vec<_> = hidden.take(STEP_MEMBERS).collect();
            positions.record(marker, &hidden);
            let names = hidden.iter().map(|cell| member_name(key, cell.name));
            victims.extend(names.map(|name| (Space::Member, name)));
            let fields = zero_fields(view, key).filter(|(_, time)| can_go(*time, renewal.members));
            let names = fields.take(STEP_MEMBERS).map(|(name, _)| name);
            victims.extend(names.map(|name| (Space::Wish, name)));
        }
        let is_hidden = |cell: Cell<'_>| can_go(cell.time, renewal.head);
        if view.plain_value(key).is_some_and(is_hidden) {
            victims.push((Space::Value, Name::from_slice(key)));
        }
        if view.get_expiry(key).is_some_and(is_hidden) {
            victims.push((Space::Wish, expiry_name(key)));
        }
    }
    let records = view.range(Space::Wish, marker, None);
    let records: Vec<_> = records.filter(|cell| cell.value.is_some()).collect();
    let is_complete = after.is_none() && victims.len() < STEP_MEMBERS;
    if is_complete && records.iter().all(|cell| cell.time < horizon) {
        // The sweep finds the records by their marker, so that goes last.
        let names = records.iter().rev().map(|it| Name::from_slice(it.name));
        victims.extend(names.map(|name| (Space::Wish, name)));
    }
    victims
}
