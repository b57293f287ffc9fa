//! Frees the memory of expired generations and of counter parts that were reset.
//!
//! It acts up to a *horizon*, before which this region has every reachable region's writes. Most
//! generations are evicted: see `evict`. The registers of generation zero store no deadline, so the
//! tombstones for those must also beat older values that have not arrived. They are stamped at the
//! horizon, and lose against any later write. They have an origin of their own, because the
//! timestamps of one origin must increase. While a region is unreachable, there are none of these.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use geo_core::{
    Change, Clock, CounterPart, Entry, Horizon, Incarnation, Key, Kind, Origin, RENEWAL_PREFIX,
    Space, Stamp, Time, split_name, split_text,
};

use crate::counter::records_in;
use crate::evict::{Evicted, Limit, created, evict, evict_all, evict_zero};
use crate::generation::Generation;
use crate::hash::{HASH_PREFIX, field_counter, split_field_name};
use crate::keyspace::Keyspace;
use crate::lifetime::{CLAIM_PREFIX, Claim, claim_name, claimed_key};
use crate::name::{Name, member_name};
use crate::renewal::{marked_key, zero_fields, zero_members};
use crate::view::{Cell, Counter, EXPIRY_PREFIX, View, expiry_name};

/// Registers of each kind that one step examines.
const STEP_KEYS: usize = 1_024;

/// Values that one step passes in search of those that store a deadline.
const STEP_VALUES: usize = 16 * STEP_KEYS;

/// Members of one set that one step deletes.
const STEP_MEMBERS: usize = 4_096;

/// A step that evicts this many bytes has found much.
const EVICTED_BYTES_MUCH: usize = 1 << 20;

/// Origins that are set aside for each start of an actor.
const WRITERS_PER_START: u16 = 16;

/// The length of an owned part's ID. Such a part is never deleted.
const OWNED_ID_BYTES: usize = 8;

/// An incremental sweep over the registers that may have expired or were reset.
#[derive(Clone, Debug)]
pub struct Reclaimer {
    incarnation: Incarnation,
    /// Counts down from the top; the actors use the lower half.
    writer: u16,
    clock: Clock,
    after_value: Option<Bytes>,
    after_expiry: Option<Bytes>,
    after_renewal: Option<Bytes>,
    after_claim: Option<Bytes>,
    after_counter: Option<Bytes>,
    after_field: Option<Bytes>,
    after_member: Option<Bytes>,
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

/// The result of one step.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Progress {
    /// Expired keys that were reclaimed.
    pub expired: usize,
    /// The step found much to delete, so the next one should follow at once.
    pub is_behind: bool,
}

/// What one step examines.
#[derive(Debug, Default)]
struct Pages {
    /// Keys with an expiry record, and with claims on generation zero.
    expiring: Vec<Bytes>,
    claimed: BTreeSet<Bytes>,
    /// Keys whose other generations have claims, or may have expired; with the IDs of the latter.
    evictable: BTreeMap<Bytes, BTreeSet<Time>>,
    counters: Vec<Counter>,
}

/// A register to delete.
type Victim = (Space, Name);

impl Reclaimer {
    /// The sweep of one incarnation of a region.
    #[must_use]
    pub fn new(incarnation: Incarnation) -> Self {
        Self {
            incarnation,
            writer: u16::MAX,
            clock: Clock::default(),
            after_value: None,
            after_expiry: None,
            after_renewal: None,
            after_claim: None,
            after_counter: None,
            after_field: None,
            after_member: None,
            positions: Positions::default(),
        }
    }

    /// The sweep of an actor that has restarted so many times, with origins of its own. Internal.
    #[doc(hidden)]
    #[must_use]
    pub fn after_restarts(incarnation: Incarnation, restarts: u64) -> Self {
        let skipped = u16::try_from(restarts % 1_024).unwrap_or(0) * WRITERS_PER_START;
        Self { writer: u16::MAX - skipped, ..Self::new(incarnation) }
    }

    /// Examines the next keys. The caller guarantees that all writes that any region has stamped,
    /// or will stamp, up to `horizon_ms` are in the keyspace.
    pub fn step(&mut self, keys: &mut Keyspace<'_>, horizon_ms: u64) -> Progress {
        self.step_to(keys, &Horizon { time_ms: horizon_ms, stamps_ms: horizon_ms, absent: None })
    }

    /// As [`step`](Self::step), up to a region's horizon. Internal.
    #[doc(hidden)]
    pub fn step_to(&mut self, keys: &mut Keyspace<'_>, horizon: &Horizon) -> Progress {
        let limit = Limit {
            // The local clock may have stepped back since.
            time_ms: horizon.time_ms.cast_signed().min(keys.now_ms()),
            stamps: Time::of_millis(horizon.stamps_ms),
            absent: horizon.absent.as_ref(),
        };
        let pages = self.next_pages(keys.view(), limit.time_ms);
        let (mut progress, mut total) = (Progress::default(), Evicted::default());
        let zero = pages.expiring.iter().filter(|_| limit.absent.is_some()).map(|key| (key, None));
        for (key, passed) in zero.chain(pages.evictable.iter().map(|(key, it)| (key, Some(it)))) {
            if keys.is_full() {
                break;
            }
            let evicted = match passed {
                Some(passed) => evict(keys, key, passed, limit),
                None => evict_zero(keys, key, limit),
            };
            progress.expired += usize::from(evicted.is_key);
            total.registers += evicted.registers;
            total.bytes += evicted.bytes;
        }
        if limit.absent.is_none() {
            total.registers += self.delete_zero(keys, &pages, limit, &mut progress);
        } else {
            for counter in &pages.counters {
                let victims = spent_parts(keys.view(), counter, limit);
                total.registers += evict_all(keys, &victims).registers;
            }
        }
        progress.is_behind =
            total.registers >= STEP_KEYS / 4 || total.bytes >= EVICTED_BYTES_MUCH || keys.is_full();
        progress
    }

    fn next_pages(&mut self, view: View<'_>, time_ms: i64) -> Pages {
        let mut pages = Pages::default();
        for cell in page(view, Space::Wish, EXPIRY_PREFIX, &mut self.after_expiry) {
            pages.expiring.push(Bytes::copy_from_slice(&cell.name[EXPIRY_PREFIX.len()..]));
        }
        for cell in page(view, Space::Wish, CLAIM_PREFIX, &mut self.after_claim) {
            if let Some((key, claim)) = claimed_key(cell.name).zip(Claim::decode(cell)) {
                let key = Bytes::copy_from_slice(key);
                if claim.generation == Time::ZERO {
                    pages.claimed.insert(key);
                } else {
                    pages.evictable.entry(key).or_default();
                }
            }
        }
        let mut check = |key: &[u8], stored: Option<Generation>| {
            if let Some(stored) = stored.filter(|it| it.deadline_ms < time_ms) {
                pages.evictable.entry(Bytes::copy_from_slice(key)).or_default().insert(stored.id);
            }
        };
        for cell in timed_page(view, &mut self.after_value) {
            let stored_ms = cell.value.and_then(|it| split_text(it).1);
            check(
                cell.name,
                stored_ms.map(|deadline_ms| Generation { deadline_ms, id: cell.time }),
            );
        }
        for cell in page(view, Space::Member, b"", &mut self.after_member) {
            if let Some((key, _)) = split_name(cell.name) {
                check(key, Some(cell.member_generation()));
            }
        }
        for cell in page(view, Space::Count, b"", &mut self.after_counter) {
            if let Some((key, _)) = split_name(cell.name) {
                check(key, cell.total_generation());
                pages.counters.push(Counter::of(key));
            }
        }
        for cell in page(view, Space::Wish, HASH_PREFIX, &mut self.after_field) {
            if let Some((key, field, name)) = split_field_name(cell.name) {
                let cell = Cell { name, ..cell };
                check(key, cell.field_generation());
                pages
                    .counters
                    .extend(cell.field_text().is_none().then(|| field_counter(key, field)));
            }
        }
        pages.counters.dedup();
        pages
    }

    /// Deletes what has expired of generation zero, and spent parts. Returns their registers.
    fn delete_zero(
        &mut self,
        keys: &mut Keyspace<'_>,
        pages: &Pages,
        limit @ Limit { time_ms, stamps: horizon, .. }: Limit<'_>,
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
        for counter in &pages.counters {
            let victims = spent_parts(keys.view(), counter, limit);
            deleted += self.delete(keys, victims, horizon_ms);
        }
        deleted
    }

    fn delete(&mut self, keys: &mut Keyspace<'_>, victims: Vec<Victim>, horizon_ms: u64) -> usize {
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

/// The live registers of the next page. The position wraps around at the end.
fn page<'a>(
    view: View<'a>,
    space: Space,
    prefix: &'static [u8],
    after: &mut Option<Bytes>,
) -> Vec<Cell<'a>> {
    let cells = view.range(space, prefix, after.take().as_deref());
    let mut cells: Vec<_> = cells.take(STEP_KEYS).collect();
    *after = cells.get(STEP_KEYS - 1).map(|last| Bytes::copy_from_slice(last.name));
    cells.retain(|cell| cell.value.is_some());
    cells
}

/// As [`page`], for the values that store a deadline.
fn timed_page<'a>(view: View<'a>, after: &mut Option<Bytes>) -> Vec<Cell<'a>> {
    let (start, mut cells) = (after.take(), Vec::new());
    let values = view.has(Kind::Timed).then(|| view.range(Space::Value, b"", start.as_deref()));
    for (cell, passed) in values.into_iter().flatten().zip(1..) {
        cells.extend(cell.value.and_then(|it| split_text(it).1).map(|_| cell));
        if cells.len() == STEP_KEYS || passed == STEP_VALUES {
            *after = Some(Bytes::copy_from_slice(cell.name));
            break;
        }
    }
    cells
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

/// The registers of parts whose increments were all reset before the horizon. A part comes before
/// its reset records, so no replica sees it without them. An unreachable region may have added to
/// or reset the parts that it has, so those stay.
fn spent_parts(view: View<'_>, counter: &Counter, limit: Limit<'_>) -> Vec<Victim> {
    let (mut victims, all) = (Vec::new(), view.cells_of(counter));
    for part in records_in(&all) {
        let is_unshared = || limit.is_unshared(created(part.id).unwrap_or(Time::ZERO));
        if part.amount().is_some() || part.id.len() == OWNED_ID_BYTES || !is_unshared() {
            continue;
        }
        let cells = all.iter().filter(|cell| {
            let decoded = CounterPart::decode(cell.name, cell.time, cell.value.unwrap_or_default());
            decoded.is_some_and(|it| it.id == part.id)
        });
        let cells: Vec<_> = cells.collect();
        if cells.iter().all(|cell| cell.time < limit.stamps) {
            victims.extend(cells.iter().map(|cell| (counter.space, counter.name(cell.name))));
        }
    }
    victims
}
