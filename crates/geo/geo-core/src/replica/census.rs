//! The number of keys by the end of their lives, which every merge keeps current.
//!
//! A write moves its key from the lifespan that it had to the one that it gets. The counts are
//! signed sums of such moves, so the first count can read a copy of the keys while writes go on. A
//! table that has only strings without an expiry knows their number, so its writes pay nothing.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use crate::change::Space;
use crate::redis_key::key_of;
use crate::replica::Replica;
use crate::table::{Kind, Row};

/// The end of a key's life, by its durable registers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Lifespan {
    /// It has no contents.
    Missing,
    /// It exists through this Unix time, in milliseconds.
    Until(i64),
    /// It does not expire.
    Unlimited,
    /// Finding out would take too long, so each count asks whether it exists.
    Unknown,
}

/// How registers make up keys.
#[derive(Clone, Copy, Debug)]
pub struct CensusRules {
    /// It must depend on nothing but the key's live registers.
    pub lifespan: fn(&mut Replica, &[u8]) -> Lifespan,
    /// True only if merging a row leaves the lifespan of its key as it is.
    pub keeps_lifespan: fn(&Replica, &Row<'_>) -> bool,
}

/// Keys by their lifespan.
#[derive(Debug, Default)]
pub struct Lifespans {
    unlimited: isize,
    /// Passed deadlines stay until their keys are reclaimed, because the clock may be set back.
    deadlines: BTreeMap<i64, isize>,
    now_ms: i64,
    /// The sum of `deadlines` from `now_ms` on.
    expiring: isize,
    unknown: BTreeMap<Box<[u8]>, isize>,
}

#[derive(Debug)]
pub(super) struct Census {
    rules: CensusRules,
    /// Until the first count has ended, these are only the changes since it began.
    lifespans: Lifespans,
    is_complete: bool,
    /// The key of the last rows, and the lifespan under which it is still counted. A command's
    /// rows follow each other, so they share one move.
    key: Vec<u8>,
    before: Option<Lifespan>,
}

impl Lifespans {
    /// Counts a key.
    pub fn add(&mut self, key: &[u8], lifespan: Lifespan) {
        self.change(key, lifespan, 1);
    }

    /// Sets the time at which [`counts`](Self::counts) applies.
    pub fn set_time(&mut self, now_ms: i64) {
        let between = self.deadlines.range(now_ms.min(self.now_ms)..now_ms.max(self.now_ms));
        let count: isize = between.map(|(_, count)| count).sum();
        self.expiring += if now_ms < self.now_ms { count } else { -count };
        self.now_ms = now_ms;
    }

    /// The number of keys whose lifespan is known, and of those among them that expire.
    #[must_use]
    pub const fn counts(&self) -> (usize, usize) {
        ((self.unlimited + self.expiring).unsigned_abs(), self.expiring.unsigned_abs())
    }

    /// The keys whose lifespan is unknown.
    pub fn unknown(&self) -> impl Iterator<Item = &[u8]> {
        self.unknown.keys().map(|key| &**key)
    }

    fn change(&mut self, key: &[u8], lifespan: Lifespan, by: isize) {
        match lifespan {
            Lifespan::Missing => {}
            Lifespan::Until(deadline_ms) => {
                add_to(self.deadlines.entry(deadline_ms), by);
                self.expiring += if deadline_ms >= self.now_ms { by } else { 0 };
            }
            Lifespan::Unlimited => self.unlimited += by,
            Lifespan::Unknown => add_to(self.unknown.entry(key.into()), by),
        }
    }

    fn join(&mut self, other: Self) {
        self.unlimited += other.unlimited;
        for (deadline_ms, count) in other.deadlines {
            self.change(b"", Lifespan::Until(deadline_ms), count);
        }
        for (key, count) in other.unknown {
            add_to(self.unknown.entry(key), count);
        }
    }
}

impl Replica {
    /// Begins a census. Returns its number and a copy of the keys for the caller to count, unless
    /// the table knows their number.
    pub fn begin_census(&mut self, rules: CensusRules) -> Option<(u64, Self)> {
        self.censuses += 1;
        let (lifespans, key) = Default::default();
        let mut census = Census { rules, lifespans, is_complete: false, key, before: None };
        census.follow_plain_table(self);
        let is_complete = self.census.insert(Box::new(census)).is_complete;
        (!is_complete).then(|| (self.censuses, Self { table: self.table.share(), ..self.blank() }))
    }

    /// Takes the count of that copy, unless its census has been dropped or replaced.
    pub fn end_census(&mut self, number: u64, mut lifespans: Lifespans) {
        let census = self.census.as_mut().filter(|it| number == self.censuses && !it.is_complete);
        if let Some(census) = census {
            lifespans.join(core::mem::take(&mut census.lifespans));
            (census.lifespans, census.is_complete) = (lifespans, true);
        }
    }

    /// Brings the census up to date, if there is one: see [`census`](Self::census()).
    pub fn update_census(&mut self, now_ms: i64) {
        if let Some(mut census) = self.census.take() {
            census.follow_plain_table(self);
            census.settle(self);
            census.lifespans.set_time(now_ms);
            self.census = Some(census);
        }
    }

    /// The keys at the last [update](Self::update_census).
    #[must_use]
    pub fn census(&self) -> Option<&Lifespans> {
        self.census.as_ref().filter(|it| it.is_complete).map(|it| &it.lifespans)
    }

    /// Notes that a register is about to be merged.
    #[inline]
    pub(super) fn touch(&mut self, row: &Row<'_>) {
        let is_plain = || row.space == Space::Value && Kind::of(row).is_none();
        if self.census.is_some() && !(self.table.is_plain() && is_plain()) {
            self.touch_counted(row);
        }
    }

    fn touch_counted(&mut self, row: &Row<'_>) {
        let Some(key) = key_of(row.space, row.name) else {
            return;
        };
        let mut census = self.census.take().expect("the caller has checked it");
        census.follow_plain_table(self);
        let is_open = census.before.is_some() && census.key == key;
        if !is_open && !(census.rules.keeps_lifespan)(self, row) {
            census.settle(self);
            key.clone_into(&mut census.key);
            census.before = Some((census.rules.lifespan)(self, key));
        }
        self.census = Some(census);
    }
}

impl Census {
    /// Takes the count from a table whose writes have bypassed the census.
    fn follow_plain_table(&mut self, replica: &Replica) {
        if replica.table.is_plain() {
            let unlimited = replica.table.live(Space::Value).cast_signed();
            self.lifespans = Lifespans { unlimited, ..Lifespans::default() };
            (self.is_complete, self.before) = (true, None);
        }
    }

    /// Moves the last key to its current lifespan.
    fn settle(&mut self, replica: &mut Replica) {
        if let Some(before) = self.before.take() {
            let after = (self.rules.lifespan)(replica, &self.key);
            if after != before {
                self.lifespans.change(&self.key, before, -1);
                self.lifespans.change(&self.key, after, 1);
            }
        }
    }
}

/// Changes a count, and keeps none that is zero.
fn add_to<K: Ord>(entry: Entry<'_, K, isize>, by: isize) {
    match entry {
        Entry::Occupied(count) if *count.get() == -by => drop(count.remove()),
        entry => *entry.or_default() += by,
    }
}
