//! Node configuration and its validation.
//!
//! [`Config::validate`] returns a [`Valid`] configuration, which is the only way to create a node.
//! All nodes of a group should use the same timeouts, but the lease does not rely on it, because
//! followers report the duration of their promise.

use core::ops::Deref;
use core::time::Duration;

use stdx::Prng;

use crate::limits::{DRIFT_PPM_MAX, ENTRY_BYTES_LIMIT, SNAPSHOT_CHUNK_BYTES_LIMIT};
#[cfg(feature = "planted")]
use crate::planted::PlantedBug;

/// The configuration of a Raft member.
#[derive(Clone, Debug, PartialEq)]
pub struct Config {
    /// The minimum election timeout, which is also how long a follower refuses votes after hearing
    /// from its leader.
    ///
    /// Default 1 s, which tolerates ten lost heartbeats. Below a few network round trips, elections
    /// start spuriously; at many seconds, every leader crash is an outage of that length.
    pub election_timeout_min: Duration,
    /// The maximum election timeout; each timeout is random between the two, so that candidates
    /// don't collide. Also the check-quorum interval, and the timeout of a leadership transfer.
    ///
    /// Default 2 s. Too close to the minimum, it causes repeated split votes.
    pub election_timeout_max: Duration,
    /// The interval between a leader's heartbeats.
    ///
    /// Default 100 ms. Must be at most a third of `election_timeout_min`. Shorter
    /// costs messages when idle; longer costs false alarms when messages are lost.
    pub heartbeat_interval: Duration,
    /// The time for which a leader waits to piggyback its commit index on further entries, before
    /// it sends a separate message. Follower reads do not wait for it.
    ///
    /// Default zero: no delay, at the cost of one extra message per follower and entry.
    pub commit_notice_delay: Duration,
    /// Lets the leader serve reads locally while a quorum has promised not to elect another.
    /// `None`: every read costs a round of heartbeats.
    pub lease: Option<Lease>,
    /// The duration of a disk write after which the node counts its disk as stalled, transfers
    /// leadership and stops campaigning.
    ///
    /// Default 4 s. A leader that can't write is worse than none: it keeps others from being
    /// elected (trap 17 in `TRAPS.md`).
    pub disk_stall_timeout: Duration,
    /// The idle time after which a leader rewrites its vote, to check that its disk still responds.
    /// `None`: a dead disk is noticed at the next proposal.
    ///
    /// Default 10 s, which costs an idle group one small write in that time. The write is subject
    /// to `disk_stall_timeout`.
    pub disk_probe_interval: Option<Duration>,
    /// The limit on appends in flight to one follower.
    ///
    /// Default 256. One means stop-and-wait; more than the bandwidth-delay product only adds
    /// latency on a slow link.
    pub inflight_messages_max: usize,
    /// The limit on bytes of entries in flight to one follower. One message is always allowed,
    /// whatever its size.
    ///
    /// Default 16 MiB: what 1 Gbit/s carries in 130 ms. Less than the bandwidth-delay product
    /// leaves the link idle; more queues a slow follower's backlog in the network.
    pub inflight_bytes_max: usize,
    /// The limit on bytes of entries in one message. A larger entry is sent alone.
    ///
    /// Default 1 MiB. Small values cost messages; large ones delay the first entries until the last
    /// has arrived.
    pub append_bytes_max: usize,
    /// The limit on bytes of entries in one [`crate::Committed`]. A larger entry is returned alone.
    ///
    /// Default 4 MiB. Small values cost calls; with large ones a node that is catching up is
    /// unresponsive for long periods.
    pub apply_bytes_max: usize,
    /// The largest payload [`crate::Raft::propose`] accepts.
    ///
    /// Default 32 MiB: twice the largest value of the store, for the rest of its batch. One
    /// entry is one message, so it must fit what the transport carries.
    pub entry_bytes_max: usize,
    /// The limit on bytes of uncommitted entries. Further proposals fail with
    /// [`crate::ProposeError::Overloaded`]. At least one entry is always accepted.
    ///
    /// Default 64 MiB: without a quorum a leader's memory must not grow without bound.
    pub uncommitted_bytes_max: usize,
    /// The size of the entry cache for slightly lagging followers; older entries are fetched from
    /// disk. Entries that are not yet both durable and committed stay in memory regardless.
    ///
    /// Default 64 MiB per group. At zero, any lag of a follower costs the leader a disk read.
    pub log_cache_bytes: usize,
    /// The size of a snapshot chunk.
    ///
    /// Default 1 MiB. One chunk is in flight to a follower at a time.
    pub snapshot_chunk_bytes: usize,
    /// The largest lag, in entries, at which a learner may be promoted.
    ///
    /// Default 1,000. A lagging voter delays commits as soon as another fails.
    pub promote_lag_max: u64,
    /// A planted bug, in builds that test the checkers.
    #[cfg(feature = "planted")]
    pub planted: Option<PlantedBug>,
}

/// The lease within which a leader serves reads locally.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Lease {
    /// Counted from the moment a round of heartbeats was *sent*.
    ///
    /// Default 900 ms. Must be shorter than `election_timeout_min` by the drift on
    /// both sides, so that it ends before any voter's promise.
    pub duration: Duration,
    /// The maximum clock drift, in parts per million. Default 500, ten times that of a bad quartz.
    /// Clocks need not agree on the time of day, but must not stop while the process runs.
    pub drift_ppm: u32,
}

impl Default for Lease {
    fn default() -> Self {
        Self { duration: Duration::from_millis(900), drift_ppm: 500 }
    }
}

impl Lease {
    /// A duration that, allowing for drift, elapses on this clock before `span` does on any other.
    #[must_use]
    pub fn shortened(self, span: Duration) -> Duration {
        // Two clocks, one fast and one slow: twice the drift.
        let kept = 1_000_000 - u128::from(2 * self.drift_ppm).min(1_000_000);
        let nanos = span.as_nanos() * kept / 1_000_000;
        Duration::from_nanos(u64::try_from(nanos).unwrap_or(u64::MAX))
    }
}

impl Default for Config {
    fn default() -> Self {
        Self {
            election_timeout_min: Duration::from_secs(1),
            election_timeout_max: Duration::from_secs(2),
            heartbeat_interval: Duration::from_millis(100),
            commit_notice_delay: Duration::ZERO,
            lease: Some(Lease::default()),
            disk_stall_timeout: Duration::from_secs(4),
            disk_probe_interval: Some(Duration::from_secs(10)),
            inflight_messages_max: 256,
            inflight_bytes_max: 16 << 20,
            append_bytes_max: 1 << 20,
            apply_bytes_max: 4 << 20,
            entry_bytes_max: 32 << 20,
            uncommitted_bytes_max: 64 << 20,
            log_cache_bytes: 64 << 20,
            snapshot_chunk_bytes: 1 << 20,
            promote_lag_max: 1_000,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}

impl Config {
    /// Checks the constraints between the fields.
    ///
    /// # Errors
    ///
    /// The constraint that is violated.
    pub fn validate(self) -> Result<Valid<Self>, ConfigError> {
        let third = self.election_timeout_min / 3;
        if self.heartbeat_interval.is_zero() || self.heartbeat_interval > third {
            return Err(ConfigError::HeartbeatInterval);
        }
        if self.election_timeout_max <= self.election_timeout_min {
            return Err(ConfigError::ElectionTimeout);
        }
        if self.disk_stall_timeout.is_zero() {
            return Err(ConfigError::Zero { field: "disk_stall_timeout" });
        }
        if let Some(lease) = self.lease {
            if lease.drift_ppm > DRIFT_PPM_MAX {
                return Err(ConfigError::Drift);
            }
            if lease.duration > lease.shortened(self.election_timeout_min) {
                return Err(ConfigError::LeaseTooLong);
            }
        }
        let counts = [
            ("inflight_messages_max", self.inflight_messages_max),
            ("inflight_bytes_max", self.inflight_bytes_max),
            ("append_bytes_max", self.append_bytes_max),
            ("apply_bytes_max", self.apply_bytes_max),
            ("entry_bytes_max", self.entry_bytes_max),
            ("uncommitted_bytes_max", self.uncommitted_bytes_max),
            ("snapshot_chunk_bytes", self.snapshot_chunk_bytes),
        ];
        for (field, value) in counts {
            if value == 0 {
                return Err(ConfigError::Zero { field });
            }
        }
        if self.entry_bytes_max > ENTRY_BYTES_LIMIT || self.append_bytes_max > ENTRY_BYTES_LIMIT {
            return Err(ConfigError::EntryTooLarge);
        }
        if self.snapshot_chunk_bytes > SNAPSHOT_CHUNK_BYTES_LIMIT {
            return Err(ConfigError::ChunkTooLarge);
        }
        Ok(Valid(self))
    }

    /// Sets the election timeout, and scales the dependent timeouts in the proportions of the
    /// defaults.
    #[must_use]
    pub fn with_election_timeout(self, timeout: Duration) -> Self {
        let lease =
            self.lease.map(|lease| Lease { duration: timeout.saturating_mul(9) / 10, ..lease });
        Self {
            election_timeout_min: timeout,
            election_timeout_max: timeout.saturating_mul(2),
            // Less frequent heartbeats gain nothing, however long elections take.
            heartbeat_interval: self.heartbeat_interval.min(timeout / 5),
            disk_stall_timeout: self.disk_stall_timeout.max(timeout.saturating_mul(4)),
            lease,
            ..self
        }
    }

    /// Draws a legal configuration, extremes included, for simulations.
    pub fn swarm(prng: &mut Prng) -> Self {
        let min = prng.duration(Duration::from_millis(150)..Duration::from_secs(2));
        let max = min + prng.duration(min / 10..min * 2);
        let drift_ppm = u32::try_from(prng.below(20_000)).unwrap_or(0);
        let mut lease = Lease { duration: min, drift_ppm };
        let longest = lease.shortened(min);
        lease.duration = prng.duration(longest / 10..longest);
        let small = |prng: &mut Prng, large: usize| {
            if prng.chance(1, 3) { 1 + prng.index(200) } else { large }
        };
        Self {
            election_timeout_min: min,
            election_timeout_max: max,
            heartbeat_interval: prng.duration(min / 30..min / 3),
            // In half of the runs. No new random draw, which would change every seeded run.
            commit_notice_delay: if drift_ppm % 2 == 0 { Duration::ZERO } else { min / 100 },
            lease: prng.chance(3, 4).then_some(lease),
            disk_stall_timeout: max * 2,
            disk_probe_interval: None,
            inflight_messages_max: if prng.chance(1, 3) { 1 + prng.index(4) } else { 256 },
            inflight_bytes_max: small(prng, 16 << 20),
            append_bytes_max: small(prng, 1 << 20),
            apply_bytes_max: small(prng, 4 << 20),
            entry_bytes_max: 32 << 20,
            uncommitted_bytes_max: if prng.chance(1, 4) { 4 << 10 } else { 64 << 20 },
            log_cache_bytes: if prng.chance(1, 3) { prng.index(500) } else { 64 << 20 },
            snapshot_chunk_bytes: 1 + small(prng, 64 << 10),
            promote_lag_max: 1 + prng.below(1_000),
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}

/// A validated value, created by its type's `validate`.
#[derive(Clone, Debug, PartialEq)]
pub struct Valid<T>(T);

impl<T> Valid<T> {
    /// The value itself.
    #[must_use]
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Valid<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// A violated constraint between the fields of a [`Config`].
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum ConfigError {
    /// See [`Config::heartbeat_interval`].
    #[error("heartbeat_interval must be above zero and at most a third of election_timeout_min")]
    HeartbeatInterval,
    /// See [`Config::election_timeout_max`].
    #[error("election_timeout_max must be longer than election_timeout_min")]
    ElectionTimeout,
    /// See [`Lease::duration`].
    #[error("lease.duration must end before election_timeout_min, less the drift of two clocks")]
    LeaseTooLong,
    /// See [`Lease::drift_ppm`].
    #[error("lease.drift_ppm must be at most {DRIFT_PPM_MAX}")]
    Drift,
    /// A limit is zero, which would prevent all progress.
    #[error("{field} must be above zero")]
    Zero {
        /// Which field.
        field: &'static str,
    },
    /// See [`Config::entry_bytes_max`].
    #[error("entry_bytes_max and append_bytes_max must be at most {ENTRY_BYTES_LIMIT}")]
    EntryTooLarge,
    /// See [`Config::snapshot_chunk_bytes`].
    #[error("snapshot_chunk_bytes must be at most {SNAPSHOT_CHUNK_BYTES_LIMIT}")]
    ChunkTooLarge,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_and_every_swarm_draw_are_legal() {
        Config::default().validate().unwrap();
        let mut prng = Prng::from_seed(1);
        for _ in 0..1_000 {
            let config = Config::swarm(&mut prng);
            assert!(config.clone().validate().is_ok(), "{config:?}");
        }
    }

    type Change = fn(&mut Config);

    fn outcome(change: Change) -> Result<(), ConfigError> {
        let mut config = Config::default();
        change(&mut config);
        config.validate().map(drop)
    }

    /// The boundary value of each limit is accepted, and the next is rejected for the right reason.
    #[test]
    fn limits_hold_to_the_last_value() {
        const TICK: Duration = Duration::from_nanos(1);
        let cases: [(Change, Change, ConfigError); 5] = [
            (
                |it| it.heartbeat_interval = it.election_timeout_min / 3,
                |it| it.heartbeat_interval = it.election_timeout_min / 3 + TICK,
                ConfigError::HeartbeatInterval,
            ),
            (
                |it| it.election_timeout_max = it.election_timeout_min + TICK,
                |it| it.election_timeout_max = it.election_timeout_min,
                ConfigError::ElectionTimeout,
            ),
            (
                |it| it.entry_bytes_max = ENTRY_BYTES_LIMIT,
                |it| it.entry_bytes_max = ENTRY_BYTES_LIMIT + 1,
                ConfigError::EntryTooLarge,
            ),
            (
                |it| it.append_bytes_max = ENTRY_BYTES_LIMIT,
                |it| it.append_bytes_max = ENTRY_BYTES_LIMIT + 1,
                ConfigError::EntryTooLarge,
            ),
            (
                |it| it.snapshot_chunk_bytes = SNAPSHOT_CHUNK_BYTES_LIMIT,
                |it| it.snapshot_chunk_bytes = SNAPSHOT_CHUNK_BYTES_LIMIT + 1,
                ConfigError::ChunkTooLarge,
            ),
        ];
        for (last, next, error) in cases {
            assert_eq!(outcome(last), Ok(()), "{error}");
            assert_eq!(outcome(next), Err(error));
        }
    }

    #[test]
    fn what_lets_nothing_through_is_refused() {
        let zero = |field| ConfigError::Zero { field };
        let cases: [(Change, ConfigError); 5] = [
            (|it| it.heartbeat_interval = Duration::ZERO, ConfigError::HeartbeatInterval),
            (|it| it.disk_stall_timeout = Duration::ZERO, zero("disk_stall_timeout")),
            (|it| it.inflight_messages_max = 0, zero("inflight_messages_max")),
            (|it| it.append_bytes_max = 0, zero("append_bytes_max")),
            (|it| it.apply_bytes_max = 0, zero("apply_bytes_max")),
        ];
        for (change, error) in cases {
            assert_eq!(outcome(change), Err(error));
        }
    }

    #[test]
    fn a_lease_ends_before_the_promise_whichever_clock_is_fast() {
        // With 500 ppm of drift each, 1 s on one clock is at least 999 ms on the other.
        assert_eq!(Lease::default().shortened(Duration::from_secs(1)), Duration::from_millis(999));
        for (millis, drift_ppm, expected) in [
            (999, 500, Ok(())),
            (1_000, 500, Err(ConfigError::LeaseTooLong)),
            (100, DRIFT_PPM_MAX, Ok(())),
            (100, DRIFT_PPM_MAX + 1, Err(ConfigError::Drift)),
        ] {
            let duration = Duration::from_millis(millis);
            let config = Config { lease: Some(Lease { duration, drift_ppm }), ..Config::default() };
            assert_eq!(config.validate().map(drop), expected, "{duration:?}");
        }
    }
}
