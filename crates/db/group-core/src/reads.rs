//! Decides how a replica serves a read. Real and simulated nodes take the same steps:
//!
//! 1. [`Basis::choose`], after the request has arrived.
//! 2. Take a view of the applied state.
//! 3. [`Basis::covers`], for each read of that view.
//! 4. [`Basis::confirm`], before any reply is sent.
//!
//! If a step fails, the read waits for a read barrier ([`crate::Group::read`]). Any later view then
//! serves it.

use core::ops::Deref;
use core::time::Duration;
use std::sync::Arc;

use kv_core::collections::alarm_date_ms;
use kv_core::opcode::Found;
use kv_core::{Batch, ClusterTime, Command};

use crate::in_flight::InFlight;
use crate::limbo::Inheritance;

/// The staleness that a read accepts.
#[derive(Clone, Copy, Debug, Default, Eq, Ord, PartialEq, PartialOrd)]
pub enum Freshness {
    /// It shows every write that was acknowledged before the read began.
    #[default]
    Linearizable,
    /// It shows every write that was acknowledged longer ago than this.
    Within(Duration),
    /// The node's local state, however stale.
    Any,
}

/// What a replica knows about the age of its applied state, as of each call. These are methods
/// rather than fields, so that a read pays only for the locks and clock readings that it needs.
pub trait Evidence {
    /// The epoch of the leader's lease, if that is valid and all that followers may have exposed is
    /// applied.
    fn leader_lease(&self) -> Option<u64>;

    /// Whether the leader's lease is valid, and still has this epoch.
    fn keeps_leader_lease(&self, epoch: u64) -> bool;

    /// The inherited lease, if it is valid.
    fn inherited_lease(&self) -> Option<Arc<Inheritance>>;

    /// The entries in flight, if the read lease is valid.
    fn read_lease(&self) -> Option<impl Deref<Target = InFlight>>;

    /// The entries in flight, even if the read lease has expired.
    fn in_flight(&self) -> impl Deref<Target = InFlight>;

    /// Whether the applied state is provably at most this old.
    fn is_within(&self, bound: Duration) -> bool;
}

/// Why a replica may serve reads without asking another node.
#[derive(Clone, Debug)]
pub enum Basis {
    /// The leader's lease, with its epoch.
    LeaderLease(u64),
    /// A new leader's inherited lease, for the keys that are not in limbo.
    InheritedLease(Arc<Inheritance>),
    /// A follower's read lease, for the keys that no entry in flight affects.
    ReadLease {
        /// No write was in flight.
        is_clear: bool,
    },
    /// A proof that the staleness is within this bound.
    StalenessProof(Duration),
    /// The reader has completed a read barrier, or accepts any staleness.
    Applied,
}

impl Basis {
    /// The basis for the reads that have arrived; `None` if they must wait.
    #[inline]
    pub fn choose(evidence: &impl Evidence, freshness: Freshness) -> Option<Self> {
        if freshness == Freshness::Any {
            return Some(Self::Applied);
        }
        if let Some(epoch) = evidence.leader_lease() {
            return Some(Self::LeaderLease(epoch));
        }
        if let Freshness::Within(bound) = freshness
            && evidence.is_within(bound)
        {
            return Some(Self::StalenessProof(bound));
        }
        if let Some(in_flight) = evidence.read_lease() {
            return Some(Self::ReadLease { is_clear: in_flight.is_clear() });
        }
        evidence.inherited_lease().map(Self::InheritedLease)
    }

    /// Whether [`Self::covers`] is true for every read.
    #[inline]
    #[must_use]
    pub const fn covers_everything(&self) -> bool {
        !matches!(self, Self::InheritedLease(_) | Self::ReadLease { is_clear: false })
    }

    /// Whether a read has the same result whether or not the undecided entries commit. They change
    /// keys by their commands, and by their timestamps, at which keys and hash fields expire.
    ///
    /// `time` and `record` are those of the view. It must block apply, so that the entries in flight
    /// include all that it lacks.
    ///
    /// # Errors
    ///
    /// The error of `record`.
    pub fn covers<'v, E>(
        &self,
        evidence: &impl Evidence,
        reads: &ReadSet<'_>,
        time: ClusterTime,
        record: impl Fn(&[u8]) -> Result<Option<Found<'v>>, E>,
    ) -> Result<bool, E> {
        let keys = match (reads, self) {
            _ if self.covers_everything() => return Ok(true),
            (ReadSet::Key(key), _) => core::slice::from_ref(key),
            (ReadSet::Keys(keys), _) => keys,
            (ReadSet::Prefix(prefix), Self::InheritedLease(limbo)) => {
                return Ok(!limbo.affects_prefix(prefix));
            }
            (ReadSet::Prefix(prefix), _) => {
                let in_flight = evidence.in_flight();
                return Ok(!in_flight.touches_prefix(prefix) && !in_flight.expires_any_key());
            }
            (ReadSet::Everything, _) => return Ok(false),
        };
        let (is_touched, latest_ms) = if let Self::InheritedLease(limbo) = self {
            (keys.iter().any(|key| limbo.touches_key(key)), limbo.latest_ms())
        } else {
            // Released before records are read, which may wait for the disk.
            let in_flight = evidence.in_flight();
            (keys.iter().any(|key| in_flight.touches_key(key)), in_flight.latest_ms())
        };
        if is_touched {
            return Ok(false);
        }
        for key in keys {
            if let Some((meta, value)) = record(key)?
                && ((1..=latest_ms).contains(&meta.expires_ms)
                    || alarm_date_ms(meta.kind, &value)
                        .is_some_and(|date_ms| date_ms <= time.date_of(latest_ms)))
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Whether the basis has lasted until the views were taken: the process may have been paused.
    #[inline]
    pub fn confirm(&self, evidence: &impl Evidence) -> bool {
        match self {
            Self::LeaderLease(epoch) => evidence.keeps_leader_lease(*epoch),
            Self::InheritedLease(began) => {
                evidence.inherited_lease().is_some_and(|current| Arc::ptr_eq(&current, began))
            }
            Self::StalenessProof(bound) => evidence.is_within(*bound),
            // Every write that the reads must see was in this node's log when the basis was chosen.
            Self::ReadLease { .. } | Self::Applied => true,
        }
    }
}

/// The state on which the result of a read depends.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum ReadSet<'a> {
    /// One key.
    Key(&'a [u8]),
    /// Several keys.
    Keys(Vec<&'a [u8]>),
    /// Every key with this prefix.
    Prefix(&'a [u8]),
    /// Any key, lock or system record.
    Everything,
}

impl<'a> ReadSet<'a> {
    /// The read set of read-only commands.
    #[must_use]
    pub fn of(batch: &'a Batch) -> Self {
        let mut keys = Vec::new();
        for (command, _) in batch.each() {
            if !names_its_keys(&command) {
                return Self::Everything;
            }
            command.for_each_key(&mut |key| keys.push(key));
        }
        keys.into_iter().collect()
    }
}

impl<'a> FromIterator<&'a [u8]> for ReadSet<'a> {
    #[inline]
    fn from_iter<I: IntoIterator<Item = &'a [u8]>>(keys: I) -> Self {
        let mut keys = keys.into_iter();
        // A read that names no key may depend on any.
        let Some(first) = keys.next() else { return Self::Everything };
        match keys.next() {
            None => Self::Key(first),
            Some(second) => Self::Keys([first, second].into_iter().chain(keys).collect()),
        }
    }
}

fn names_its_keys(read: &Command<'_>) -> bool {
    match read {
        Command::Transaction(transaction) => transaction.commands().all(names_its_keys),
        _ => read.first_key().is_some() && !read.is_keyspace_wide() && !read.reads_unnamed_keys(),
    }
}

#[cfg(test)]
mod tests;
