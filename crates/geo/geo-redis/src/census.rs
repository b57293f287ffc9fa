//! Counts the keys for `DBSIZE` and `INFO`.
//!
//! The first count reads a copy of the keys in bounded steps, so that it does not stall a large
//! store's actor. The replica then keeps a census, and later counts read only the keys that have
//! changed.

use std::collections::BTreeSet;

use geo_core::{CensusRules, Lifespan, Lifespans, RENEWAL_PREFIX, Replica, Space, split_name};

use crate::hash::HASH_PREFIX;
use crate::keyspace::Keyspace;
use crate::lifetime::{CLAIM_PREFIX, FOREVER};
use crate::scan::{Cursors, Position};
use crate::view::{Counter, EXPIRY_PREFIX, View, has_only_values};

/// Names that one step examines.
const STEP_NAMES: usize = 1_024;

/// The elements that are read to find the end of a collection's life.
const LIFESPAN_ELEMENTS: usize = 128;

const RULES: CensusRules = CensusRules { key_of, lifespan };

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

/// The count for a plain `INFO`, if one is running, and the result of the last.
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
        let mut scan = count.0.take().unwrap_or_else(|| {
            let (now_ms, staged) = (self.now_ms(), self.view().staged_counts());
            let (census, copy) = self.replica.begin_census(RULES);
            let (position, lifespans) = Default::default();
            Box::new(Scan { census, copy, now_ms, position, lifespans, staged })
        });
        let Scan { copy, position, lifespans, .. } = &mut *scan;
        let add = |key, _| lifespans.add(key, lifespan(copy, key));
        if let Some(next) = View::at(copy, 0).scan(core::mem::take(position), STEP_NAMES, add) {
            scan.position = next;
            count.0 = Some(scan);
            return None;
        }
        let Scan { census, copy, now_ms, mut lifespans, staged, .. } = *scan;
        lifespans.expire(now_ms);
        let counts = View::at(&copy, now_ms).total(&lifespans, staged);
        self.replica.end_census(census, lifespans);
        Some(counts)
    }

    /// As [`count_more`](Self::count_more) if one step can count the store. Otherwise it starts a
    /// count, and returns the result of the last or, if larger, of this one so far.
    pub fn recent_key_counts(&mut self) -> (usize, usize) {
        if self.cursors.recent_count.running.is_none() || has_only_values(self.view()) {
            self.cursors.recent_count.running = Some(KeyCount::default());
            self.continue_count();
        }
        let RecentCount { running, last } = &self.cursors.recent_count;
        let scan = running.as_ref().and_then(|it| it.0.as_ref());
        scan.map_or(*last, |it| (*last).max(it.lifespans.counts()))
    }

    /// Takes the next step of a running count.
    pub fn continue_count(&mut self) {
        let Some(mut count) = self.cursors.recent_count.running.take() else {
            return;
        };
        match self.count_more(&mut count) {
            Some(counts) => self.cursors.recent_count.last = counts,
            None => self.cursors.recent_count.running = Some(count),
        }
    }

    /// The counts, if they need no scan.
    fn current_counts(&mut self) -> Option<Counts> {
        if has_only_values(self.view()) {
            return Some((self.view().value_count(), 0));
        }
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

fn key_of(space: Space, name: &[u8]) -> Option<&[u8]> {
    let sized = |name| Some(split_name(name)?.0);
    match (space, name.split_at_checked(HASH_PREFIX.len())) {
        (Space::Value, _) => Some(name),
        (Space::Count | Space::Member, _) => sized(name),
        (Space::Wish, Some((HASH_PREFIX | CLAIM_PREFIX | RENEWAL_PREFIX, rest))) => sized(rest),
        (Space::Wish, Some((EXPIRY_PREFIX, key))) => Some(key),
        _ => None,
    }
}

/// The latest deadline among a key's contents of all types, whether or not it has passed.
fn lifespan(replica: &Replica, key: &[u8]) -> Lifespan {
    let view = View::at(replica, 0);
    let generations = view.generations(key);
    let parts = view.visible_parts(&Counter::of(key), &generations);
    let string = generations.live_string().into_iter().chain(parts.iter().map(|it| it.generation));
    let elements = view.visible_elements(key, None).map(|(_, generation)| generation);
    let mut latest_ms = None;
    for (count, generation) in string.chain(elements).enumerate() {
        match generation.deadline_ms {
            FOREVER => return Lifespan::Unlimited,
            _ if count == LIFESPAN_ELEMENTS => return Lifespan::Unknown,
            deadline_ms => latest_ms = latest_ms.max(Some(deadline_ms)),
        }
    }
    latest_ms.map_or(Lifespan::Missing, Lifespan::Until)
}
