//! `maxmemory`: which keys are evicted, and when writes wait or are refused.
//!
//! Only the [`Limit`] and the deletions are replicated. Reads are not in the log, so each node has
//! an [`AccessTable`] of its own clients' accesses, and the evicting node merges their [`Usage`].

mod access;

use core::time::Duration;

use bytes::Bytes;

pub use self::access::{AccessTable, Usage, hash_key};
use crate::machine::StateMachine;
use crate::system::{MAXMEMORY, SystemRecords};

/// The bytes that a key counts for besides its name and value.
pub const RECORD_BYTES: u64 = 56;

/// At most one in this many sampled keys is evicted.
pub const SAMPLES_PER_VICTIM: usize = 5;

/// Writes wait once the data exceeds the limit by one part in this many.
const SLACK_PART: u64 = 10;

/// Waiting writes are refused once no key could be evicted for this long.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The order in which keys are evicted.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Order {
    Never,
    Recency,
    Frequency,
    Random,
    Deadline,
}

/// A value of `maxmemory-policy`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Policy(&'static str, Order);

/// The cluster's settings.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Limit {
    /// The size of the data of all groups; 0 for no limit.
    pub bytes: u64,
    /// What happens beyond it.
    pub policy: Policy,
    /// Rises with every change.
    pub version: u64,
}

/// A position in a group's expiry index: a deadline and a key.
pub type ExpiryCursor = (u64, Bytes);

/// A page of a group's expiry index, without hidden records. It may be slightly out of date.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct ExpiringKeys {
    /// The keys, in the order of their deadlines.
    pub keys: Vec<Bytes>,
    /// Where the next page begins.
    pub next: Option<ExpiryCursor>,
}

/// What happens to a command that adds data.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Pressure {
    /// It runs.
    #[default]
    Admit = 0,
    /// It waits for eviction to catch up.
    Wait = 1,
    /// It gets `-OOM`.
    Refuse = 2,
}

impl Policy {
    const NO_EVICTION: Self = Self("noeviction", Order::Never);

    /// All policies, in the order in which Redis lists them.
    pub const ALL: [Self; 8] = [
        Self("volatile-lru", Order::Recency),
        Self("volatile-lfu", Order::Frequency),
        Self("volatile-random", Order::Random),
        Self("volatile-ttl", Order::Deadline),
        Self("allkeys-lru", Order::Recency),
        Self("allkeys-lfu", Order::Frequency),
        Self("allkeys-random", Order::Random),
        Self::NO_EVICTION,
    ];

    /// The policy with this name, in any case.
    #[must_use]
    pub fn parse(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|it| name.eq_ignore_ascii_case(it.0.as_bytes()))
    }

    /// Its name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        self.0
    }

    /// Whether it ranks keys by the frequency of accesses.
    #[must_use]
    pub const fn is_lfu(self) -> bool {
        matches!(self.1, Order::Frequency)
    }

    /// How many of some keys may be evicted, given how many of them have a deadline.
    #[must_use]
    pub fn eligible(self, keys: u64, expiring: u64) -> u64 {
        match self.1 {
            Order::Never => 0,
            _ if self.0.starts_with("volatile-") => expiring,
            _ => keys,
        }
    }

    /// The key with the highest rank is evicted first. The caller breaks ties at random.
    #[must_use]
    pub const fn rank(self, usage: Usage, expiry_date_ms: u64) -> [u64; 2] {
        match self.1 {
            Order::Recency => [usage.idle_ms, 0],
            Order::Frequency => [u64::MAX - usage.count, usage.idle_ms],
            Order::Deadline => [u64::MAX - expiry_date_ms, 0],
            Order::Never | Order::Random => [0, 0],
        }
    }
}

impl Default for Policy {
    fn default() -> Self {
        Self::NO_EVICTION
    }
}

impl Limit {
    /// Reads the settings from the home group's records.
    #[must_use]
    pub fn of(records: &SystemRecords) -> Self {
        let [bytes, policy] = MAXMEMORY.map(|name| records.get(name));
        Self {
            bytes: bytes.and_then(|it| str::from_utf8(&it.value).ok()?.parse().ok()).unwrap_or(0),
            policy: policy.and_then(|it| Policy::parse(&it.value)).unwrap_or_default(),
            version: bytes.into_iter().chain(policy).map(|it| it.version).max().unwrap_or(0),
        }
    }

    /// Whether nodes record accesses.
    #[must_use]
    pub const fn needs_usage(self) -> bool {
        matches!(self.policy.1, Order::Recency | Order::Frequency)
    }

    /// The bytes that must be freed.
    #[must_use]
    pub const fn excess(self, used_bytes: u64) -> u64 {
        if self.bytes == 0 { 0 } else { used_bytes.saturating_sub(self.bytes) }
    }

    /// Whether the data has outrun eviction.
    #[must_use]
    pub const fn is_overrun(self, used_bytes: u64) -> bool {
        self.excess(used_bytes) > self.bytes / SLACK_PART
    }

    /// Decides on writes. `stalled` is the time for which attempts to evict have failed.
    #[must_use]
    pub fn pressure(self, used_bytes: u64, eligible_keys: u64, stalled: Duration) -> Pressure {
        match self.excess(used_bytes) {
            0 => Pressure::Admit,
            _ if eligible_keys == 0 => Pressure::Refuse,
            _ if !self.is_overrun(used_bytes) => Pressure::Admit,
            _ if stalled < STALL_MAX => Pressure::Wait,
            _ => Pressure::Refuse,
        }
    }
}

impl Pressure {
    /// The inverse of a cast to a number.
    #[inline]
    #[must_use]
    pub const fn from_number(number: u64) -> Self {
        match number {
            1 => Self::Wait,
            2 => Self::Refuse,
            _ => Self::Admit,
        }
    }
}

/// The size of a group that counts towards the limit, from its stored bytes and served keys.
#[must_use]
pub fn counted_bytes(machine: &StateMachine, stored_bytes: u64, keys: u64) -> u64 {
    // A large flush or staged change holds records that are about to go, and must evict nothing.
    // So does a migration: two groups store its records, and bytes are not counted by slot.
    let is_in_flux =
        machine.remap().is_some() || machine.is_staging() || !machine.shifts().is_empty();
    keys * RECORD_BYTES + if is_in_flux { 0 } else { stored_bytes }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_wait_beyond_the_slack_and_are_refused_if_nothing_can_be_evicted() {
        let limit = Limit { bytes: 1_000, ..Limit::default() };
        for (used, eligible, stalled, expected) in [
            (1_000, 0, STALL_MAX, Pressure::Admit),
            (1_001, 0, Duration::ZERO, Pressure::Refuse),
            (1_100, 1, STALL_MAX, Pressure::Admit),
            (1_101, 1, Duration::ZERO, Pressure::Wait),
            (1_101, 1, STALL_MAX, Pressure::Refuse),
        ] {
            assert_eq!(limit.pressure(used, eligible, stalled), expected, "{used} {eligible}");
            assert_eq!(Limit::default().pressure(used, eligible, stalled), Pressure::Admit);
            assert_eq!(Pressure::from_number(expected as u64), expected);
        }
    }
}
