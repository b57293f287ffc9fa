//! `maxmemory`: which keys are evicted, and when writes wait or are refused.
//!
//! Only the [`Limit`] and the deletions are replicated. Reads are not in the log, so each node has
//! an [`AccessTable`] of its own clients' accesses, and the evicting node merges their [`Usage`].

mod access;
mod size;

use core::time::Duration;

use bytes::Bytes;

pub use self::access::{AccessTable, Usage, hash_key};
pub use self::size::{DataSize, FlushGuard};
use crate::command::Command;
use crate::database::{DatabaseSet, SERVICES, split};
use crate::system::{MAXMEMORY, SystemRecords};

/// The bytes that a key counts for besides its name and value.
pub const RECORD_BYTES: u64 = 56;

/// At most one in this many sampled keys is evicted.
pub const SAMPLES_PER_VICTIM: usize = 5;

/// Writes wait once the data exceeds the limit by one part in this many.
const SLACK_PART: u64 = 10;

/// Waiting writes are refused once no key could be evicted for this long.
const STALL_MAX: Duration = Duration::from_secs(5);

/// Where Kontiki's own services have their state until they move it to [`SERVICES`]: the shop, the
/// coordinator of `kontiki mr`, the mining pool, and the accounts of the shop and the game.
const SERVICE_PREFIXES: [&[u8]; 5] =
    [b"market/", b"mr/", b"miner/", b"accounts/market/", b"accounts/mud/"];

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
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limit {
    /// The size of the data of all groups; 0 for no limit.
    pub bytes: u64,
    /// What happens beyond it.
    pub policy: Policy,
    /// The databases that the policy evicts from.
    pub databases: DatabaseSet,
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

impl Default for Limit {
    fn default() -> Self {
        Self { bytes: 0, policy: Policy::default(), databases: DatabaseSet::ALL, version: 0 }
    }
}

impl Limit {
    /// Whether a stored key may be evicted.
    #[must_use]
    pub fn may_evict(&self, key: &[u8]) -> bool {
        !is_service_key(key) && self.databases.has(split(key).0)
    }

    /// Reads the settings from the home group's records.
    #[must_use]
    pub fn of(records: &SystemRecords) -> Self {
        let all @ [bytes, policy, databases] = MAXMEMORY.map(|name| records.get(name));
        Self {
            bytes: bytes.and_then(|it| str::from_utf8(&it.value).ok()?.parse().ok()).unwrap_or(0),
            policy: policy.and_then(|it| Policy::parse(&it.value)).unwrap_or_default(),
            databases: databases
                .and_then(|it| DatabaseSet::parse(&it.value))
                .unwrap_or(DatabaseSet::ALL),
            version: all.into_iter().flatten().map(|it| it.version).max().unwrap_or(0),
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

    /// Whether the data exceeds the limit by more than the slack.
    #[must_use]
    pub const fn is_overrun(self, used_bytes: u64) -> bool {
        self.excess(used_bytes) > self.bytes / SLACK_PART
    }

    /// The bytes that a node may write before it needs a newer decision.
    #[must_use]
    pub fn credit(self, used_bytes: u64) -> Option<u64> {
        let slack = self.bytes / SLACK_PART;
        let room = self.bytes.saturating_add(slack).saturating_sub(used_bytes);
        (self.bytes > 0).then(|| room.max(slack / 2))
    }

    /// Decides on writes. `stalled` is the time for which attempts to evict have failed.
    #[must_use]
    pub fn pressure(
        self,
        used_bytes: u64,
        backlog: Backlog,
        eligible_keys: u64,
        stalled: Duration,
    ) -> Pressure {
        match self.excess(used_bytes) {
            0 => Pressure::Admit,
            _ if eligible_keys == 0 => Pressure::Refuse,
            _ if !self.is_overrun(used_bytes) => Pressure::Admit,
            _ if stalled >= STALL_MAX => Pressure::Refuse,
            _ if self.is_overrun(used_bytes.saturating_sub(backlog.0)) => Pressure::Wait,
            _ => Pressure::Admit,
        }
    }
}

/// The excess that an evictor found when it began, as after `maxmemory` was lowered. Writes do not
/// wait until it is gone, which can take minutes. They may use half of what eviction frees.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Backlog(u64);

impl Backlog {
    /// The backlog of an evictor that first measures this size.
    #[must_use]
    pub const fn new(limit: Limit, used_bytes: u64) -> Self {
        Self(limit.excess(used_bytes))
    }

    /// Notes a later measurement, and the bytes that were evicted before it.
    pub const fn update(&mut self, limit: Limit, used_bytes: u64, freed_bytes: u64) {
        let is_gone = limit.excess(used_bytes) == 0;
        self.0 = if is_gone { 0 } else { self.0.saturating_sub(freed_bytes / 2) };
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

/// Whether a key is the state of one of Kontiki's own services, which no policy evicts.
#[must_use]
pub fn is_service_key(key: &[u8]) -> bool {
    split(key).0 == SERVICES || SERVICE_PREFIXES.iter().any(|prefix| key.starts_with(prefix))
}

/// Whether [`Pressure`] applies to a command. A service must keep working beside a full cache.
#[must_use]
pub fn is_limited(command: &Command<'_>) -> bool {
    let mut has_other_key = false;
    command.for_each_key(&mut |key| has_other_key |= !is_service_key(key));
    has_other_key && !command.adds_nothing()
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
            let pressure =
                |limit: Limit| limit.pressure(used, Backlog::default(), eligible, stalled);
            assert_eq!(pressure(limit), expected, "{used} {eligible}");
            assert_eq!(pressure(Limit::default()), Pressure::Admit);
            assert_eq!(Pressure::from_number(expected as u64), expected);
        }
    }

    #[test]
    fn after_the_limit_is_lowered_writes_go_on_and_the_data_still_shrinks() {
        const FREED: u64 = 100;
        let (limit, mut used) = (Limit { bytes: 1_000, ..Limit::default() }, 10_000);
        let (mut backlog, mut waits, mut rounds) = (Backlog::new(limit, used), 0, 0);
        assert_eq!(limit.pressure(used, backlog, 1, STALL_MAX), Pressure::Refuse);
        while limit.is_overrun(used) {
            // The clients write as fast as eviction frees.
            match limit.pressure(used, backlog, 1, Duration::ZERO) {
                Pressure::Admit => (used, waits) = (used + FREED, 0),
                _ => waits += 1,
            }
            (used, rounds) = (used - FREED, rounds + 1);
            backlog.update(limit, used, FREED);
            assert!(waits <= 1 && rounds <= 200, "{waits} waits in round {rounds}");
        }
    }

    #[test]
    fn only_commands_that_add_data_outside_the_services_are_limited() {
        let put = |key: &'static str| Command::Put(crate::Put::new(key.as_bytes(), b"v"));
        assert!(is_limited(&put("page/1")) && is_limited(&put("accounts/7")));
        assert!(!is_limited(&put("market/{order.01}/7")) && !is_limited(&put("mr/job/1")));
        assert!(!is_limited(&Command::Delete { keys: vec![b"page/1"] }));
    }
}
