//! Frees the memory of expired generations and of counter parts that were reset.
//!
//! It acts up to a *horizon*, before which this region has every reachable region's writes.
//! Generations are evicted: see `evict`. Generation zero has rules of its own: see `old_data`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use geo_core::{CounterPart, Horizon, Incarnation, Kind, Space, Time, split_name, split_text};

use crate::counter::records_in;
use crate::evict::{Evicted, Limit, created, evict, evict_all, is_key_covered};
use crate::generation::Generation;
use crate::hash::{HASH_PREFIX, field_counter, split_field_name};
use crate::keyspace::Keyspace;
use crate::lifetime::{CLAIM_PREFIX, Claim, claimed_key};
use crate::name::Name;
use crate::old_data::{Backdater, evict_zero};
use crate::view::{Cell, Counter, EXPIRY_PREFIX, View};

/// Registers of each kind that one step examines.
pub(crate) const STEP_KEYS: usize = 1_024;

/// Values that one step passes in search of those that store a deadline.
const STEP_VALUES: usize = 16 * STEP_KEYS;

/// A step that evicts this many bytes has found much.
const EVICTED_BYTES_MUCH: usize = 1 << 20;

/// The length of an owned part's ID. Such a part is never deleted.
const OWNED_ID_BYTES: usize = 8;

/// An incremental sweep over the registers that may have expired or were reset.
#[derive(Clone, Debug)]
pub struct Reclaimer {
    backdater: Backdater,
    after_value: Option<Bytes>,
    after_expiry: Option<Bytes>,
    after_claim: Option<Bytes>,
    after_counter: Option<Bytes>,
    after_field: Option<Bytes>,
    after_member: Option<Bytes>,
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
pub(crate) struct Pages {
    /// Keys with an expiry record, and with claims on generation zero.
    pub(crate) expiring: Vec<Bytes>,
    pub(crate) claimed: BTreeSet<Bytes>,
    /// Keys whose other generations have claims, or may have expired; with the IDs of the latter.
    evictable: BTreeMap<Bytes, BTreeSet<Time>>,
    counters: Vec<Counter>,
}

/// A register to delete.
pub(crate) type Victim = (Space, Name);

impl Reclaimer {
    /// The sweep of an actor that has restarted so many times, with origins of its own.
    #[must_use]
    pub fn new(incarnation: Incarnation, restarts: u64) -> Self {
        Self {
            backdater: Backdater::new(incarnation, restarts),
            after_value: None,
            after_expiry: None,
            after_claim: None,
            after_counter: None,
            after_field: None,
            after_member: None,
        }
    }

    /// Examines the next keys, and reclaims up to a region's horizon.
    pub fn step(&mut self, keys: &mut Keyspace<'_>, horizon: &Horizon) -> Progress {
        let limit = Limit {
            // The local clock may have stepped back since.
            time_ms: horizon.time_ms.cast_signed().min(keys.now_ms()),
            stamps: Time::of_millis(horizon.stamps_ms),
            absent: horizon.absent.as_ref(),
        };
        let mut pages = self.next_pages(keys.view(), limit);
        if let Some(everywhere) = &horizon.everywhere {
            let mut evictable = pages.evictable;
            evictable.retain(|key, _| is_key_covered(keys.view(), key, everywhere));
            pages = Pages { evictable, ..Pages::default() };
        }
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
        if limit.absent.is_none() && horizon.everywhere.is_none() {
            total.registers += self.backdater.delete_zero(keys, &pages, limit, &mut progress);
        }
        for counter in &pages.counters {
            let victims = spent_parts(keys.view(), counter, limit);
            total.registers += match limit.absent {
                None => self.backdater.delete(keys, victims, limit.stamps.millis()),
                Some(_) => evict_all(keys, &victims).registers,
            };
        }
        progress.is_behind =
            total.registers >= STEP_KEYS / 4 || total.bytes >= EVICTED_BYTES_MUCH || keys.is_full();
        progress
    }

    fn next_pages(&mut self, view: View<'_>, limit: Limit<'_>) -> Pages {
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
            if let Some(stored) =
                stored.filter(|it| it.deadline_ms < limit.time_ms && limit.is_unshared(it.id))
            {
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
}

/// The live registers of the next page. The position wraps around at the end.
pub(crate) fn page<'a>(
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
    if !victims.is_empty() && limit.is_in_use(view, &[(counter.space, &counter.prefix)]) {
        victims.clear();
    }
    victims
}
