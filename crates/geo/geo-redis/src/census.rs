//! Counts the keys for `DBSIZE` and `INFO`.
//!
//! The first actor keeps a census, which its writes update, so a count reads no key. It scans
//! only after it has taken its region's whole table. That scan reads a copy of the keys in bounded
//! steps, so that it does not stall the actor.

use std::collections::BTreeSet;

use geo_core::{
    CensusRules, Lifespan, Lifespans, Replica, Row, Space, key_of, split_name, split_text,
};

use crate::hash::split_field_name;
use crate::keyspace::Keyspace;
use crate::lifetime::FOREVER;
use crate::scan::{Cursors, Position};
use crate::tally::Collection;
use crate::view::{Cell, Counter, View};

/// Names that one step examines.
const STEP_NAMES: usize = 1_024;

/// The elements that are read to find the end of a collection's life, if no tally can tell it.
const LIFESPAN_ELEMENTS: usize = 16;

const RULES: CensusRules = CensusRules { lifespan, keeps_lifespan };

/// The numbers of keys, and of those that have an expiry.
type Counts = (usize, usize);

/// The progress of a count of the keys.
#[derive(Debug, Default)]
pub struct KeyCount(Option<Box<Scan>>);

/// A count of the keys as they were when it began.
#[derive(Debug)]
struct Scan {
    census: u64,
    copy: Replica,
    now_ms: i64,
    position: Position,
    lifespans: Lifespans,
    /// See [`View::staged_counts`].
    staged: [Counts; 2],
}

/// The count in the background, if one is running, and the result of the last.
#[derive(Debug, Default)]
pub(crate) struct RecentCount {
    running: Option<KeyCount>,
    last: Counts,
}

impl Cursors {
    /// Whether a count of the keys is running.
    #[must_use]
    pub const fn is_counting(&self) -> bool {
        self.recent_count.running.is_some()
    }
}

impl Keyspace<'_> {
    /// Takes one step of a count. The last returns the number of keys, and of those that have an
    /// expiry.
    pub fn count_more(&mut self, count: &mut KeyCount) -> Option<(usize, usize)> {
        if let Some(counts) = self.current_counts() {
            count.0 = None;
            return Some(counts);
        }
        let Some(mut scan) = count.0.take().or_else(|| self.begin_scan()) else {
            return self.current_counts();
        };
        let Scan { copy, position, lifespans, .. } = &mut *scan;
        let mut keys = Vec::new();
        let visit = |key: &[u8], _| keys.push(key.to_vec());
        let next = View::at(copy, 0).scan(core::mem::take(position), STEP_NAMES, visit);
        keys.iter().for_each(|key| lifespans.add(key, lifespan(copy, key)));
        if let Some(next) = next {
            scan.position = next;
            count.0 = Some(scan);
            return None;
        }
        let Scan { census, copy, now_ms, mut lifespans, staged, .. } = *scan;
        lifespans.set_time(now_ms);
        let counts = View::at(&copy, now_ms).total(&lifespans, staged);
        self.replica.end_census(census, lifespans);
        Some(counts)
    }

    /// As [`count_more`](Self::count_more) if that needs one step. Otherwise it returns the result
    /// of the last count or, if larger, of the running one so far.
    pub fn recent_key_counts(&mut self) -> (usize, usize) {
        self.continue_count();
        let RecentCount { running, last } = &self.cursors.recent_count;
        let scan = running.as_ref().and_then(|it| it.0.as_ref());
        scan.map_or(*last, |it| (*last).max(it.lifespans.counts()))
    }

    /// Takes the next step of the count in the background, which gives the replica its census.
    /// Returns true if more steps remain.
    pub fn continue_count(&mut self) -> bool {
        let mut count = self.cursors.recent_count.running.take().unwrap_or_default();
        match self.count_more(&mut count) {
            Some(counts) => self.cursors.recent_count.last = counts,
            None => self.cursors.recent_count.running = Some(count),
        }
        self.cursors.is_counting()
    }

    /// Begins a census, and returns its scan if it needs one.
    fn begin_scan(&mut self) -> Option<Box<Scan>> {
        let (census, copy) = self.replica.begin_census(RULES)?;
        let (now_ms, staged) = (self.now_ms(), self.view().staged_counts());
        let (position, lifespans) = Default::default();
        Some(Box::new(Scan { census, copy, now_ms, position, lifespans, staged }))
    }

    /// The counts, if they need no scan.
    fn current_counts(&mut self) -> Option<Counts> {
        let now_ms = self.now_ms();
        self.replica.update_census(now_ms);
        let view = self.view();
        Some(View::at(view.replica, now_ms).total(view.replica.census()?, view.staged_counts()))
    }
}

impl View<'_> {
    /// Completes the counts of the durable keys.
    fn total(self, lifespans: &Lifespans, [replaced, staged]: [Counts; 2]) -> Counts {
        let (known, unknown) = (lifespans.counts(), self.count_among(lifespans.unknown()));
        let expiring = (known.1 + unknown.1 + staged.1).saturating_sub(replaced.1);
        (known.0 + unknown.0 + staged.0 - replaced.0, expiring)
    }

    /// The counts among the keys that have staged writes: without those, and with them.
    fn staged_counts(self) -> [Counts; 2] {
        let keys = self.staged.latest().filter_map(|row| key_of(row.space, row.name));
        let keys = BTreeSet::from_iter(keys);
        [View::at(self.replica, self.now_ms), self].map(|it| it.count_among(keys.iter().copied()))
    }

    fn count_among<'k>(self, keys: impl Iterator<Item = &'k [u8]>) -> Counts {
        keys.filter(|key| self.exists(key)).fold((0, 0), |(all, expiring), key| {
            (all + 1, expiring + usize::from(self.deadline(key).is_some()))
        })
    }
}

/// The latest deadline among a key's contents of all types, whether or not it has passed.
fn lifespan(replica: &mut Replica, key: &[u8]) -> Lifespan {
    let view = View::at(replica, 0);
    let generations = view.generations(key);
    if generations.live_string().is_some_and(|it| it.deadline_ms == FOREVER) {
        return Lifespan::Unlimited;
    }
    let parts = view.visible_parts(&Counter::of(key), &generations).into_iter();
    let string = parts.map(|it| it.generation).chain(generations.live_string());
    let mut latest_ms = string.map(|it| it.deadline_ms).max();
    if generations.depend_on_times() {
        for (count, (_, generation)) in view.visible_elements(key, None).enumerate() {
            latest_ms = latest_ms.max(Some(generation.deadline_ms));
            match latest_ms {
                Some(FOREVER) => break,
                _ if count == LIFESPAN_ELEMENTS => return Lifespan::Unknown,
                _ => {}
            }
        }
    } else {
        for collection in Collection::ALL {
            if latest_ms != Some(FOREVER) {
                latest_ms = latest_ms.max(collection.latest_deadline(replica, key, &generations));
            }
        }
    }
    match latest_ms {
        None => Lifespan::Missing,
        Some(FOREVER) => Lifespan::Unlimited,
        Some(deadline_ms) => Lifespan::Until(deadline_ms),
    }
}

/// Recognizes the usual `SET`, `INCR`, `HSET` and `SADD` with few lookups: the row replaces a
/// register of its own generation, and nothing makes the time of either matter.
fn keeps_lifespan(replica: &Replica, row: &Row<'_>) -> bool {
    let view = View::at(replica, 0);
    let split = match row.space {
        Space::Value => {
            let is_plain =
                |value: Option<&[u8]>| value.is_some_and(|it| split_text(it).1.is_none());
            return is_plain(row.value)
                && view.get(Space::Value, row.name).is_some_and(|it| is_plain(it.value))
                && !view.has_deadlines(row.name)
                && view.renewal(row.name).is_none();
        }
        Space::Count => split_name(row.name),
        Space::Member => split_name(row.name).map(|(key, _)| (key, &[][..])),
        Space::Wish => split_field_name(row.name).map(|(key, _, suffix)| (key, suffix)),
        _ => None,
    };
    let Some((key, suffix)) = split else {
        return false;
    };
    // A reset and a register of old data have none.
    let stored = |cell: Cell<'_>| {
        let generation = match row.space {
            Space::Count => cell.total_generation(),
            Space::Member => cell.value.map(|_| cell.member_generation()),
            _ => cell.field_generation(),
        };
        generation.filter(|it| !it.is_zero())
    };
    let Some(generation) = stored(Cell { name: suffix, ..Cell::of(*row) }) else {
        return false;
    };
    let replaced = if row.space == Space::Member {
        view.get(row.space, row.name)
    } else {
        let cells = view.family(row.space, &row.name[..row.name.len() - suffix.len()]);
        let replaced = cells.iter().copied().find(|it| it.name == suffix);
        replaced.filter(|_| cells.iter().all(|it| stored(*it).is_some()))
    };
    let is_adopted = || view.generation_claims(key).iter().any(|it| it.terms.adopts);
    replaced.and_then(stored) == Some(generation) && (row.space == Space::Count || !is_adopted())
}
