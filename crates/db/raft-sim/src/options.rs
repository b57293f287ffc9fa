//! The options of a run, drawn from its seed.

use core::fmt;
use core::time::Duration;

use kv_core::Planted;
use raft::{Config, Lease, LeaseClock, LeasePolicy, Zones};
use sim::{Delay, DiskOptions, LongReorder, NetworkOptions, Weights};
use stdx::Prng;

use crate::cluster::node_id;

/// The Raft-specific faults and operations; see [`crate::operations`].
pub const SYSTEM_KINDS: [&str; 10] = [
    "transfer", "learner", "promote", "demote", "remove", "replace", "snapshot", "wipe", LEASE,
    ZONE,
];

/// Changes the group's lease policy.
const LEASE: &str = "lease";

/// Changes zones or the zone policy.
const ZONE: &str = "zone";

/// The zones of drawn runs.
pub(crate) const ZONES: [&str; 3] = ["a", "b", "c"];

/// The default group settings: those of a real node, except that no log is retained behind a
/// snapshot.
pub(crate) const GROUP: group_core::Config = group_core::Config {
    entry_target: 1 << 20,
    entry_delay: Duration::from_millis(1),
    submissions_max: 65_536,
    submissions_bytes_max: 64 << 20,
    leader_wait: Duration::from_secs(2),
    execute_timeout: Duration::from_secs(5),
    preference_patience: Duration::from_secs(10),
    log_keep: 0,
    mark_bytes: 0,
    unapplied_bytes_max: 256 << 20,
};

/// All parameters of a run besides its seed. They are drawn from it; targeted tests override them.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is chosen by itself")]
pub struct Options {
    /// Voters at the start.
    pub voters: u64,
    /// Spare nodes that may be added as members.
    pub spares: u64,
    /// The Raft core's settings.
    pub raft: Config,
    /// The group's settings. Its zone preference delay follows the election timeout.
    pub group: group_core::Config,
    /// The network.
    pub network: NetworkOptions,
    /// The disks.
    pub disk: DiskOptions,
    /// The initial lease policy.
    pub lease_policy: LeasePolicy,
    /// The zones of the initial voters, and the zone policy.
    pub zones: Zones,
    /// The error bound of the system's clock; `None` if it reports none.
    pub true_time: Option<Duration>,
    /// The largest clock drift. It must be within what the lease allows for.
    pub drift_ppm_max: u32,
    /// Concurrent clients.
    pub clients: u64,
    /// Additional read-only clients, with a short timeout.
    pub readers: u64,
    /// The number of keys that they use.
    pub keys: u8,
    /// The percentage of operations that are reads.
    pub read_percent: u64,
    /// The number of database clients of each kind: sessions, lock holders and watches.
    pub users: u64,
    /// A planted bug in the database.
    pub planted: Planted,
    /// A planted bug in the group.
    pub planted_in_group: group_core::Planted,
    /// A client's longest think time after an operation.
    pub think_max: Duration,
    /// A client's timeout.
    pub patience: Duration,
    /// Entries between snapshots; `None`: never.
    pub snapshot_every: Option<u64>,
    /// The longest delay of applying entries and of reading them back.
    pub lag_max: Duration,
    /// Whether most entries are applied on another thread.
    pub has_apply_pool: bool,
    /// The relative frequency of each fault.
    pub weights: Weights,
    /// Mean time between faults.
    pub fault_gap: Duration,
    /// The duration of the fault phase.
    pub safety: Duration,
    /// How long the healed cluster may take to converge and serve.
    pub liveness: Duration,
    /// Whether a minority stays down when the rest is healed.
    pub heal_quorum_only: bool,
    /// Whether the core's invariant check counts as a checker.
    pub core_checks: bool,
    /// Whether nodes send node heartbeats, so that the group may quiesce.
    pub quiesces: bool,
    /// Stop after this many steps of the world.
    pub steps_max: Option<u64>,
}

impl Options {
    /// Draws the options of a seed (swarm testing).
    ///
    /// # Panics
    ///
    /// Never: the drawn options are valid.
    #[must_use]
    pub fn draw(seed: u64) -> Self {
        let mut prng = Prng::from_seed(seed ^ 0x0b71_0415);
        let raft = Config::swarm(&mut prng);
        let (old_kinds, _) = SYSTEM_KINDS.split_last_chunk::<2>().expect("there are more");
        let mut weights = Weights::swarm(&mut prng, old_kinds).and(LEASE, 0).and(ZONE, 0);
        let changes_members = prng.chance(1, 2);
        if !changes_members {
            weights = same_members(weights);
        }
        // A node must not rejoin under its old id without its data.
        weights = weights.with("wipe", 0);
        // A corrupted log loses a node permanently, so it is not combined with membership changes.
        if changes_members || prng.chance(1, 2) {
            weights = weights.with("bit-flip", 0);
        }
        // These leases assume bounded drift and no clock jumps.
        let drift_ppm_max = match raft.lease {
            Some(lease) => {
                weights = weights.with("clock-jump", 0);
                lease.drift_ppm
            }
            None => u32::try_from(prng.below(100_000)).expect("below 2^32"),
        };
        let sizes = [1, 2, 3, 3, 3, 4, 5, 5, 5, 7];
        let timeout = raft.election_timeout_max;
        let mut options = Self {
            voters: *prng.choose(&sizes).expect("not empty"),
            spares: if changes_members { 1 + prng.below(3) } else { 0 },
            group: draw_group(seed),
            network: draw_network(&mut prng),
            disk: draw_disk(&mut prng),
            lease_policy: LeasePolicy::Promised,
            zones: Zones::default(),
            true_time: None,
            drift_ppm_max,
            clients: 1 + prng.below(6),
            readers: 0,
            keys: 1 + u8::try_from(prng.below(5)).expect("below 5"),
            read_percent: prng.range(10..80),
            users: 0,
            planted: Planted::default(),
            planted_in_group: group_core::Planted::default(),
            think_max: prng.duration(Duration::from_millis(5)..Duration::from_millis(300)),
            patience: prng.duration(timeout..timeout * 4),
            snapshot_every: prng.chance(2, 3).then(|| prng.range(3..120)),
            lag_max: if prng.chance(1, 2) {
                prng.duration(Duration::from_millis(1)..Duration::from_millis(40))
            } else {
                Duration::ZERO
            },
            weights,
            fault_gap: prng.duration(timeout / 8..timeout * 3),
            safety: Duration::from_secs(20),
            liveness: timeout * 20 + Duration::from_secs(20),
            heal_quorum_only: !changes_members && prng.chance(1, 2),
            core_checks: true,
            quiesces: false,
            has_apply_pool: false,
            steps_max: None,
            raft,
        };
        match prng.below(8) {
            0 => options.divide(&mut prng),
            1 => options.lease_to_the_limit(&mut prng),
            2 if changes_members => options.change_all_the_time(&mut prng),
            _ => {}
        }
        options
    }

    /// Draws options for group-wide lease policies: elections are faster than leases and clocks
    /// jump, besides all other faults.
    ///
    /// # Panics
    ///
    /// Never: the drawn options are valid.
    #[must_use]
    pub fn draw_leases(seed: u64) -> Self {
        let mut options = Self::draw(seed);
        let mut prng = Prng::from_seed(seed ^ 0x001e_a5e5);
        let min = prng.duration(Duration::from_millis(100)..Duration::from_millis(500));
        options.set_timeouts(min, min * 3 / 2 + Duration::from_millis(20));
        let drift_ppm = u32::try_from(prng.below(20_000)).expect("below 2^32");
        options.drift_ppm_max = drift_ppm;
        let promise = Lease { duration: min, drift_ppm };
        options.raft.lease =
            prng.chance(1, 2).then(|| Lease { duration: promise.shortened(min), drift_ppm });
        options.lease_policy = draw_policy(prng.next_u64(), min, drift_ppm);
        options.true_time =
            prng.chance(1, 3).then(|| prng.duration(Duration::ZERO..Duration::from_millis(30)));
        options.voters = *prng.choose(&[1, 2, 3, 3, 3, 3, 4, 5, 5]).expect("not empty");
        options.clients = 2 + prng.below(5);
        options.readers = 1 + prng.below(3);
        options.keys = 1 + u8::try_from(prng.below(5)).expect("below 5");
        options.read_percent = prng.range(20..90);
        options.think_max = prng.duration(Duration::from_millis(2)..Duration::from_millis(60));
        options.fault_gap = prng.duration(min / 4..min * 3);
        options.safety = Duration::from_secs(8);
        options.liveness += Duration::from_secs(40);
        let mut weights = options.weights.clone().with("bit-flip", 0);
        for (kind, of) in [("transfer", 2), ("isolate", 2), ("crash", 3), ("pause", 3)] {
            if prng.chance(1, of) {
                weights = weights.with(kind, 1 << prng.below(4));
            }
        }
        let sometimes = |prng: &mut Prng, of| {
            if prng.chance(1, of) { 1 << prng.below(3) } else { 0 }
        };
        weights = weights.with("clock-jump", sometimes(&mut prng, 3));
        options.weights = weights.with(LEASE, sometimes(&mut prng, 3));
        options
    }

    /// Draws options for zone-aware groups: logs are compacted early, so that a returning node
    /// needs a snapshot, besides all other faults.
    ///
    /// # Panics
    ///
    /// Never: the drawn options are valid.
    #[must_use]
    pub(crate) fn draw_zones(seed: u64) -> Self {
        let mut options = Self::draw(seed);
        let mut prng = Prng::from_seed(seed ^ 0x0020_4e55);
        options.voters = prng.range(3..6);
        options.snapshot_every = Some(prng.range(3..30));
        options.think_max = prng.duration(Duration::from_millis(2)..Duration::from_millis(100));
        // A commit may need a zone that is a minority.
        options.heal_quorum_only = false;
        options.safety = Duration::from_secs(10);
        options.liveness += Duration::from_secs(40);
        let weights = options.weights.clone().with("bit-flip", 0);
        options.weights =
            weights.with("crash", 4).with("isolate", 1 << prng.below(3)).with(ZONE, prng.below(3));
        let names = &ZONES[..usize::try_from(prng.range(2..4)).expect("two or three")];
        let home = |number: u64| names[usize::try_from(number).expect("few") % names.len()];
        let zone = |name: &str| name.parse().expect("the name of a zone");
        options.zones = Zones {
            homes: (0..options.voters)
                .map(|number| (node_id(number), zone(home(number))))
                .collect(),
            preferred: if prng.chance(1, 2) { vec![zone(names[0])] } else { Vec::new() },
            commit: if prng.chance(1, 2) { 2 } else { 0 },
        };
        options
    }

    /// Draws options for the database's guarantees: nodes crash often, and recover mostly from
    /// snapshots.
    ///
    /// # Panics
    ///
    /// Never: the drawn options are valid.
    #[must_use]
    pub fn draw_database(seed: u64) -> Self {
        let mut options = Self::draw(seed);
        let mut prng = Prng::from_seed(seed ^ 0x00da_7aba);
        let min = prng.duration(Duration::from_millis(100)..Duration::from_millis(500));
        options.raft.lease = None;
        options.set_timeouts(min, min * 2);
        options.clients = 0;
        options.users = prng.range(2..6);
        options.think_max = prng.duration(Duration::from_millis(2)..Duration::from_millis(30));
        options.snapshot_every = Some(prng.range(3..60));
        options.fault_gap = prng.duration(min * 2..min * 12);
        options.patience = min;
        options.safety = Duration::from_secs(10);
        let weights = options.weights.clone().with("bit-flip", 0);
        options.weights =
            weights.with("crash", 1 << prng.below(4)).with("crash-all", prng.below(3));
        options
    }

    /// Draws options for groups that quiesce: requests and faults are rare enough to arrive while
    /// the group is quiesced.
    #[must_use]
    pub fn draw_quiescing(seed: u64) -> Self {
        let draws = [Self::draw, Self::draw_leases, Self::draw_zones];
        let mut prng = Prng::from_seed(seed ^ 0xd02e);
        let options = draws[prng.index(draws.len())](seed);
        let timeout = options.raft.election_timeout_max;
        Self {
            quiesces: true,
            clients: prng.range(1..3),
            readers: 0,
            think_max: timeout * 20,
            fault_gap: prng.duration(timeout * 2..timeout * 8),
            safety: timeout * 100,
            ..options
        }
    }

    /// Frequent leader changes, so that logs diverge.
    fn divide(&mut self, prng: &mut Prng) {
        let min = prng.duration(Duration::from_millis(100)..Duration::from_millis(300));
        self.raft.lease = None;
        self.set_timeouts(min, min * 2);
        self.voters = prng.range(3..6);
        self.read_percent = prng.below(30);
        self.fault_gap = min * 2;
        let weights = self.weights.clone();
        self.weights = weights.with("isolate", 8).with("split", 4).with("crash", 4);
    }

    /// The longest allowed lease and few writes, so that reads depend on it.
    fn lease_to_the_limit(&mut self, prng: &mut Prng) {
        let min = prng.duration(Duration::from_millis(200)..Duration::from_secs(1));
        let mut lease = Lease {
            duration: min,
            drift_ppm: u32::try_from(prng.below(5_000)).expect("below 2^32"),
        };
        lease.duration = lease.shortened(min);
        self.raft.lease = Some(lease);
        self.drift_ppm_max = lease.drift_ppm;
        self.set_timeouts(min, min * 5 / 4);
        self.voters = prng.range(3..6);
        self.read_percent = prng.range(80..100);
        self.fault_gap = min / 2;
        let weights = self.weights.clone().with("clock-jump", 0);
        self.weights =
            weights.with("transfer", 4).with("deafen", 4).with("bridge", 2).with("crash", 2);
    }

    /// Membership changes as fast as possible, with frequent leader changes.
    fn change_all_the_time(&mut self, prng: &mut Prng) {
        self.fault_gap = prng.duration(Duration::from_millis(50)..Duration::from_millis(400));
        self.spares = prng.range(2..4);
        self.weights = Weights::none(&SYSTEM_KINDS)
            .with("learner", 4)
            .with("promote", 4)
            .with("demote", 2)
            .with("remove", 4)
            .with("replace", 4)
            .with("transfer", prng.below(4))
            .with("crash", prng.below(4))
            .with("isolate", prng.below(4))
            .with("snapshot", prng.below(4));
    }

    fn set_timeouts(&mut self, min: Duration, max: Duration) {
        self.raft.election_timeout_min = min;
        self.raft.election_timeout_max = max;
        self.raft.heartbeat_interval = min / 4;
        self.raft.disk_stall_timeout = max * 2;
        self.patience = max * 2;
        self.liveness = max * 20 + Duration::from_secs(20);
    }
}

/// No membership changes.
fn same_members(weights: Weights) -> Weights {
    let kinds = ["learner", "promote", "demote", "remove", "replace"];
    kinds.iter().fold(weights, |weights, kind| weights.with(kind, 0))
}

/// Each setting has its production value, or one that has an effect with few clients.
fn draw_group(seed: u64) -> group_core::Config {
    let mut prng = Prng::from_seed(seed ^ 0x0067_7009);
    let millis = Duration::from_millis;
    let mut config = GROUP;
    if prng.chance(1, 2) {
        config.entry_delay = prng.duration(Duration::ZERO..millis(40));
    }
    if prng.chance(1, 4) {
        config.entry_target = 1 + prng.index(100);
    }
    if prng.chance(1, 4) {
        config.submissions_max = 1 + prng.index(3);
    }
    if prng.chance(1, 4) {
        config.leader_wait = prng.duration(millis(10)..millis(500));
    }
    if prng.chance(1, 4) {
        config.execute_timeout = prng.duration(millis(100)..millis(1_000));
    }
    if prng.chance(1, 4) {
        (config.log_keep, config.mark_bytes) = (prng.below(500), prng.below(200));
    }
    config
}

fn draw_network(prng: &mut Prng) -> NetworkOptions {
    let delay = match prng.below(3) {
        0 => NetworkOptions::RELIABLE.delay,
        1 => NetworkOptions::UNRELIABLE.delay,
        _ => Delay::Tail {
            min: Duration::from_micros(100),
            mean: prng.duration(Duration::from_micros(100)..Duration::from_millis(15)),
        },
    };
    let mut maybe = |chance: u64, max: u64| {
        if prng.chance(chance, 10) { 1 + prng.below(max) } else { 0 }
    };
    let loss_per_mille = maybe(5, 120);
    let duplicate_per_mille = maybe(4, 100);
    let long_reorder = prng.chance(1, 8).then_some(LongReorder {
        per_mille: 1 + prng.below(LongReorder::LABRPC.per_mille),
        ..LongReorder::LABRPC
    });
    NetworkOptions {
        delay,
        loss_per_mille,
        duplicate_per_mille,
        long_reorder,
        ordered: prng.chance(1, 2),
        outruns_cuts: prng.chance(1, 2),
    }
}

fn draw_disk(prng: &mut Prng) -> DiskOptions {
    DiskOptions {
        sync_min: prng.duration(Duration::from_micros(10)..Duration::from_millis(2)),
        sync_mean: prng.duration(Duration::from_micros(10)..Duration::from_millis(10)),
        power_loss_per_mille: *prng.choose(&[0, 500, 1_000]).expect("not empty"),
        torn_writes: prng.chance(1, 2),
        capacity_bytes: u64::MAX,
    }
}

/// Draws a lease policy, mostly a group-wide one.
#[must_use]
pub(crate) fn draw_policy(draw: u64, election: Duration, drift_ppm: u32) -> LeasePolicy {
    let mut prng = Prng::from_seed(draw);
    let duration = prng.duration(election / 2..election * 8);
    let duration = duration.max(Duration::from_millis(10));
    let lease = Lease { duration, drift_ppm };
    match prng.below(12) {
        0 => LeasePolicy::Promised,
        1 => LeasePolicy::Off,
        2..5 => LeasePolicy::WaitOut(lease),
        5..7 => LeasePolicy::Log(lease, LeaseClock::Interval),
        _ => LeasePolicy::Log(lease, LeaseClock::Drift),
    }
}

impl fmt::Display for Options {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            voters,
            spares,
            clients,
            users,
            keys,
            read_percent,
            snapshot_every,
            lag_max,
            weights,
            fault_gap,
            ..
        } = self;
        writeln!(
            f,
            "{voters} voters, {spares} spares, {clients} clients, {users} users, {keys} keys, {read_percent} % reads"
        )?;
        writeln!(f, "  faults every {fault_gap:?}: {weights}")?;
        writeln!(f, "  snapshot every {snapshot_every:?}, lag {lag_max:?}")?;
        writeln!(f, "  network {:?}", self.network)?;
        writeln!(f, "  disk {:?}, drift {} ppm", self.disk, self.drift_ppm_max)?;
        writeln!(f, "  {:?}, true time {:?}", self.lease_policy, self.true_time)?;
        writeln!(f, "  {:?}", self.zones)?;
        writeln!(f, "  {:?}", self.group)?;
        write!(f, "  {:?}", self.raft)
    }
}
