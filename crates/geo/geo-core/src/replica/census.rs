//! The number of keys by the end of their lives, which writes keep current at the cost of one
//! evaluation for each key that they touch between two counts.
//!
//! A replica keeps a census only after a count has asked for it, and only while counts follow.

use std::collections::{BTreeMap, BTreeSet};

use crate::change::Space;
use crate::replica::Replica;
use crate::table::Row;

/// The limits on the keys that change between two counts. Beyond them, the census is dropped, so
/// that writes do not pay for counts that no client wants.
const TOUCHED_MAX: usize = 1 << 14;
const TOUCHED_BYTES_MAX: usize = 4 << 20;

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
    /// The key that a register belongs to.
    pub key_of: fn(Space, &[u8]) -> Option<&[u8]>,
    /// It must depend on nothing but the key's registers.
    pub lifespan: fn(&Replica, &[u8]) -> Lifespan,
}

/// Keys by their lifespan.
#[derive(Debug, Default)]
pub struct Lifespans {
    unlimited: usize,
    /// The number of keys for each deadline after `passed_ms`, and their sum.
    deadlines: BTreeMap<i64, usize>,
    expiring: usize,
    passed_ms: Option<i64>,
    unknown: BTreeSet<Box<[u8]>>,
}

#[derive(Debug)]
pub(super) struct Census {
    rules: CensusRules,
    /// `None` until the first count has ended.
    lifespans: Option<Lifespans>,
    /// The keys that have changed, each with the lifespan under which it is counted.
    touched: BTreeMap<Box<[u8]>, Lifespan>,
    touched_bytes: usize,
}

impl Lifespans {
    /// Counts a key.
    pub fn add(&mut self, key: &[u8], lifespan: Lifespan) {
        match lifespan {
            Lifespan::Until(deadline_ms) if Some(deadline_ms) > self.passed_ms => {
                *self.deadlines.entry(deadline_ms).or_default() += 1;
                self.expiring += 1;
            }
            Lifespan::Unlimited => self.unlimited += 1,
            Lifespan::Unknown => drop(self.unknown.insert(key.into())),
            Lifespan::Missing | Lifespan::Until(_) => {}
        }
    }

    /// Stops counting the keys that have expired. Returns false if some that it has stopped
    /// counting exist again, because the clock was set back.
    pub fn expire(&mut self, now_ms: i64) -> bool {
        while let Some(first) = self.deadlines.first_entry().filter(|it| *it.key() < now_ms) {
            let (deadline_ms, count) = first.remove_entry();
            self.expiring -= count;
            self.passed_ms = Some(deadline_ms);
        }
        self.passed_ms < Some(now_ms)
    }

    /// The number of keys whose lifespan is known, and of those among them that expire.
    #[must_use]
    pub const fn counts(&self) -> (usize, usize) {
        (self.unlimited + self.expiring, self.expiring)
    }

    /// The keys whose lifespan is unknown.
    pub fn unknown(&self) -> impl Iterator<Item = &[u8]> {
        self.unknown.iter().map(|key| &**key)
    }

    fn remove(&mut self, key: &[u8], lifespan: Lifespan) {
        match lifespan {
            Lifespan::Until(deadline_ms) if Some(deadline_ms) > self.passed_ms => {
                let count = self.deadlines.get_mut(&deadline_ms).expect("the key was counted");
                *count -= 1;
                if *count == 0 {
                    self.deadlines.remove(&deadline_ms);
                }
                self.expiring -= 1;
            }
            Lifespan::Unlimited => self.unlimited -= 1,
            Lifespan::Unknown => drop(self.unknown.remove(key)),
            Lifespan::Missing | Lifespan::Until(_) => {}
        }
    }
}

impl Replica {
    /// Begins a census. Returns its number, and a copy of the keys for the caller to count.
    pub fn begin_census(&mut self, rules: CensusRules) -> (u64, Self) {
        self.censuses += 1;
        let (touched, touched_bytes) = (BTreeMap::new(), 0);
        self.census = Some(Box::new(Census { rules, lifespans: None, touched, touched_bytes }));
        (self.censuses, Self { table: self.table.share(), ..self.blank() })
    }

    /// Takes the count of that copy, unless its census has been dropped or replaced.
    pub fn end_census(&mut self, number: u64, lifespans: Lifespans) {
        if let Some(census) = self.census.as_mut().filter(|_| number == self.censuses) {
            census.lifespans = Some(lifespans);
        }
    }

    /// Brings the census up to date, if there is one: see [`census`](Self::census()).
    pub fn update_census(&mut self, now_ms: i64) {
        let Some(mut census) = self.census.take() else {
            return;
        };
        if let Some(lifespans) = &mut census.lifespans {
            census.touched_bytes = 0;
            for (key, before) in core::mem::take(&mut census.touched) {
                lifespans.remove(&key, before);
                lifespans.add(&key, (census.rules.lifespan)(self, &key));
            }
            if !lifespans.expire(now_ms) {
                return;
            }
        }
        self.census = Some(census);
    }

    /// The keys at the last [update](Self::update_census).
    #[must_use]
    pub fn census(&self) -> Option<&Lifespans> {
        self.census.as_ref()?.lifespans.as_ref()
    }

    /// Notes that a register is about to be merged.
    #[inline]
    pub(super) fn touch(&mut self, row: &Row<'_>) {
        if self.census.is_some() {
            self.touch_counted(row);
        }
    }

    fn touch_counted(&mut self, row: &Row<'_>) {
        let Some(mut census) = self.census.take() else {
            return;
        };
        let key = (census.rules.key_of)(row.space, row.name);
        if let Some(key) = key.filter(|key| !census.touched.contains_key(*key)) {
            census.touched_bytes += key.len();
            if census.touched.len() == TOUCHED_MAX || census.touched_bytes > TOUCHED_BYTES_MAX {
                return;
            }
            census.touched.insert(key.into(), (census.rules.lifespan)(self, key));
        }
        self.census = Some(census);
    }
}
