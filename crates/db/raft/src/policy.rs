//! The lease policy: replicated state that defines how leaders serve linearizable reads locally.
//!
//! A lease binds a leader and its successors, so it must not depend on a node's local settings: a
//! successor that waits for a shorter lease, or none, breaks it. Mode, length and clock are
//! therefore part of the replicated [`crate::Membership`], and are changed with
//! [`crate::MembershipChange::Lease`].
//!
//! While a change is uncommitted, a successor may know either policy. A leader then serves only
//! what is safe under both, and a successor waits for the longer lease.

use core::time::Duration;

use crate::config::Lease;
use crate::limits::{DRIFT_PPM_MAX, LEASE_MAX, LEASE_MIN};

/// The policy by which a leader serves linearizable reads without a round trip, and by which its
/// successor waits.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LeasePolicy {
    /// Followers promise not to elect another leader for their configured time
    /// ([`crate::Config::lease`]), and report that time (Raft thesis, section 6.4.1). Elections
    /// wait.
    #[default]
    Promised,
    /// No lease: each batch of reads costs a round of heartbeats. Needs no clock.
    Off,
    /// Heartbeats carry the lease. Voters report old leases to candidates, and a new leader serves
    /// neither reads nor writes until they expire.
    WaitOut(Lease),
    /// The log is the lease: it runs from when the leader appended its newest committed entry. A
    /// new leader accepts writes immediately and commits them when the old lease expires. Until
    /// then it serves reads of keys that no possibly uncommitted entry of an earlier term touches.
    Log(Lease, LeaseClock),
}

/// The clock that measures a lease in the log.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LeaseClock {
    /// Each node's local clock, with bounded drift.
    #[default]
    Drift,
    /// In addition, the true time within known bounds ([`crate::Raft::on_true_time`]): a successor
    /// waits only for the lease's true remainder. Without bounds there is no lease.
    Interval,
}

impl LeasePolicy {
    /// Checks length and drift.
    ///
    /// # Errors
    ///
    /// If either is out of range.
    pub fn validate(self) -> Result<(), LeasePolicyError> {
        let Some(lease) = self.lease() else {
            return Ok(());
        };
        if lease.drift_ppm > DRIFT_PPM_MAX {
            return Err(LeasePolicyError::Drift);
        }
        if !(LEASE_MIN..=LEASE_MAX).contains(&lease.duration) {
            return Err(LeasePolicyError::Duration);
        }
        Ok(())
    }

    /// The lease length and drift, if the policy has them.
    #[must_use]
    pub const fn lease(self) -> Option<Lease> {
        match self {
            Self::Promised | Self::Off => None,
            Self::WaitOut(lease) | Self::Log(lease, _) => Some(lease),
        }
    }

    /// How long a successor may have to wait for a leader under this policy.
    pub(crate) const fn longest(self) -> Duration {
        match self.lease() {
            Some(lease) => lease.duration,
            None => Duration::ZERO,
        }
    }

    /// The policy that is safe to serve by while a successor may know either of two.
    pub(crate) fn both(self, other: Self) -> Self {
        match (self, other) {
            (one, other) if one == other => one,
            (Self::Log(one, clock), Self::Log(other, other_clock)) => {
                let lease = Lease {
                    duration: one.duration.min(other.duration),
                    drift_ppm: one.drift_ppm.max(other.drift_ppm),
                };
                let both = clock == other_clock;
                let clock = if both { clock } else { LeaseClock::Interval };
                Self::Log(lease, clock)
            }
            _ => Self::Off,
        }
    }
}

/// Why a lease policy is invalid.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum LeasePolicyError {
    /// See [`LEASE_MIN`] and [`LEASE_MAX`].
    #[error("a lease lasts from {LEASE_MIN:?} to {LEASE_MAX:?}")]
    Duration,
    /// See [`Lease::drift_ppm`].
    #[error("drift must be at most {DRIFT_PPM_MAX} ppm")]
    Drift,
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn lease(millis: u64, drift_ppm: u32) -> Lease {
        Lease { duration: Duration::from_millis(millis), drift_ppm }
    }

    #[test]
    fn lengths_and_drifts_hold_to_the_last_value() {
        const TICK: Duration = Duration::from_nanos(1);
        for (duration, drift_ppm, expected) in [
            (LEASE_MIN, 0, Ok(())),
            (LEASE_MIN - TICK, 0, Err(LeasePolicyError::Duration)),
            (LEASE_MAX, DRIFT_PPM_MAX, Ok(())),
            (LEASE_MAX + TICK, 0, Err(LeasePolicyError::Duration)),
            (LEASE_MIN, DRIFT_PPM_MAX + 1, Err(LeasePolicyError::Drift)),
        ] {
            let lease = Lease { duration, drift_ppm };
            for policy in [LeasePolicy::WaitOut(lease), LeasePolicy::Log(lease, LeaseClock::Drift)]
            {
                assert_eq!(policy.validate(), expected, "{policy:?}");
            }
        }
        assert_eq!(LeasePolicy::Off.validate(), Ok(()));
    }

    #[test]
    fn of_two_policies_only_what_is_safe_under_both_counts() {
        use LeaseClock::{Drift, Interval};
        use LeasePolicy::{Log, Off, Promised, WaitOut};
        let (one, other) = (lease(3_000, 10), lease(1_000, 500));
        for (first, second, both) in [
            (Promised, Promised, Promised),
            (WaitOut(one), WaitOut(one), WaitOut(one)),
            (WaitOut(one), WaitOut(other), Off),
            (Promised, Log(one, Drift), Off),
            (Log(one, Drift), Log(other, Drift), Log(other, Drift)),
            (Log(one, Interval), Log(other, Interval), Log(other, Interval)),
            (Log(one, Interval), Log(one, Drift), Log(one, Interval)),
        ] {
            assert_eq!(first.both(second), both);
            assert_eq!(second.both(first), both);
        }
    }
}
