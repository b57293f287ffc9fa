//! Simulated latency and availability of each lease policy across regions.
//!
//! Five members are in three regions with fixed distances, and the only fault is the one under
//! study. Clients are local to their leader and processing takes no CPU time, so this measures what
//! the protocol waits for: round trips, disks and old leases.

use core::fmt::Write as _;
use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::Planted;
use raft::{
    Config, Event, Lease, LeaseClock, LeasePolicy, LogBase, Membership, Raft, ReadToken, RoleKind,
};
use sim::{Delay, DiskOptions, NetworkOptions, Recording, Step, World, WorldOptions};
use stdx::{Instant, LogIndex, NodeId, Prng, Term};

use crate::node::{NodeConfig, Outputs, RaftNode};
use crate::options::GROUP;

/// The region of each member, from the first.
const NODE_REGIONS: [usize; 5] = [0, 0, 0, 1, 2];
/// Round trips between regions, in microseconds.
const ROUND_TRIPS_US: [[u64; 3]; 3] =
    [[200, 30_000, 100_000], [30_000, 200, 100_000], [100_000, 100_000, 200]];
/// One member per region, with its round-trip time to the nearest majority: 0.2, 30 and 100 ms.
pub const PLACES: [(NodeId, f64); 3] =
    [(NodeId::new(1), 0.2), (NodeId::new(4), 30.0), (NodeId::new(5), 100.0)];

const ELECTION_TIMEOUT: Duration = Duration::from_millis(500);
const LEASE: Lease = Lease { duration: Duration::from_secs(2), drift_ppm: 500 };
const KEYS: u64 = 10_000;
/// A client's time from one reply to its next request.
const CLIENT_TURN: Duration = Duration::from_micros(200);
/// The width of the buckets in which successes around a leader's crash are counted.
pub const BUCKET: Duration = Duration::from_millis(10);
/// A read that is at most this slow did not wait.
const AT_ONCE: Duration = Duration::from_millis(10);
/// Reads within this time after an election show what a new leader serves at once.
const NEW_LEADER_SPAN: Duration = Duration::from_secs(1);

/// The policies that are compared, with their command-line names.
pub const POLICIES: [(&str, LeasePolicy); 4] = [
    ("off", LeasePolicy::Off),
    ("wait-out", LeasePolicy::WaitOut(LEASE)),
    ("promised", LeasePolicy::Promised),
    ("log", LeasePolicy::Log(LEASE, LeaseClock::Drift)),
];

/// A client's pending operation.
#[derive(Clone, Copy, Debug)]
struct Call {
    client: usize,
    write: bool,
    since: Instant,
    to: NodeId,
}

/// A call that was answered.
#[derive(Clone, Copy, Debug)]
struct Answer {
    call: Call,
    at: Instant,
}

/// Operation latencies.
#[derive(Clone, Debug, Default)]
pub struct Latencies {
    reads: Vec<Duration>,
    writes: Vec<Duration>,
}

impl Latencies {
    /// A quantile of the read latency, in thousandths.
    #[must_use]
    pub fn read(&self, per_mille: usize) -> Duration {
        quantile(&self.reads, per_mille)
    }

    /// The same for writes.
    #[must_use]
    pub fn write(&self, per_mille: usize) -> Duration {
        quantile(&self.writes, per_mille)
    }
}

fn quantile(spans: &[Duration], per_mille: usize) -> Duration {
    let mut sorted = spans.to_vec();
    sorted.sort_unstable();
    let at = (sorted.len() * per_mille).div_ceil(1_000).max(1) - 1;
    sorted.get(at).copied().unwrap_or(Duration::MAX)
}

/// The effects of a leader's crash. Durations count from the crash.
#[derive(Clone, Debug)]
pub struct Failover {
    /// Reads that succeeded in each [`BUCKET`], from one second before.
    pub reads: Vec<u32>,
    /// The same for writes.
    pub writes: Vec<u32>,
    /// The time until another node became leader.
    pub leader: Duration,
    /// The time until another node served a read.
    pub read: Duration,
    /// The time until another node acknowledged a write.
    pub write: Duration,
    /// The share of reads in the new leader's first second that did not wait, per mille.
    pub at_once_per_mille: u32,
}

/// Five members in three regions.
#[derive(Debug)]
struct Regions {
    world: World<RaftNode, usize>,
    prng: Prng,
    next_token: u64,
    reads: BTreeMap<u64, Call>,
    writes: BTreeMap<(LogIndex, Term), Call>,
    answers: Vec<Answer>,
}

impl Regions {
    fn new(policy: LeasePolicy, leader: NodeId) -> Self {
        let options = WorldOptions {
            network: NetworkOptions {
                delay: Delay::Uniform { min: Duration::ZERO, max: Duration::from_micros(20) },
                ..NetworkOptions::RELIABLE
            },
            disk: DiskOptions::QUICK,
            drift_ppm_max: 50,
            recording: Recording::Off,
        };
        let mut world = World::new(1, options);
        let ids = || (1..=NODE_REGIONS.len() as u64).map(NodeId::new);
        let base = LogBase {
            membership: Arc::new(Membership::of_voters(ids()).with_lease(policy)),
            ..LogBase::default()
        };
        for id in ids() {
            let config = NodeConfig {
                raft: config(),
                group: GROUP,
                bootstrap: base.clone(),
                snapshot_every: None,
                lag_max: Duration::ZERO,
                has_apply_pool: false,
                true_time: None,
                watched_drift_ppm: 500,
                planted: Planted::default(),
                planted_in_group: group_core::Planted::default(),
                heartbeats_to: Vec::new(),
                rollout: kv_core::rollout::Rollout::NEWEST,
            };
            world.add_host(id, config);
        }
        for (one, from) in ids().zip(NODE_REGIONS) {
            for (other, to) in ids().zip(NODE_REGIONS).filter(|(other, _)| *other != one) {
                let one_way = Duration::from_micros(ROUND_TRIPS_US[from][to]) / 2;
                world.network_mut().set_distance(one, other, one_way);
            }
        }
        for id in ids() {
            world.start(id).expect("an empty disk is a fine one");
        }
        let mut regions = Self {
            world,
            prng: Prng::from_seed(2),
            next_token: 0,
            reads: BTreeMap::new(),
            writes: BTreeMap::new(),
            answers: Vec::new(),
        };
        regions.lead(leader);
        regions
    }

    /// Waits for a leader, transfers leadership to `wanted`, and lets old leases expire.
    fn lead(&mut self, wanted: NodeId) {
        for _ in 0..10 {
            self.run_for(LEASE.duration * 2);
            match self.leader() {
                Some(leader) if leader == wanted => return,
                Some(leader) => {
                    self.act(leader, |raft, now| {
                        // A refused transfer is retried.
                        let _refused = raft.transfer_leadership(now, Some(wanted));
                    });
                }
                None => {}
            }
        }
        panic!("{wanted} never led");
    }

    fn leader(&self) -> Option<NodeId> {
        let leads = |(_, node): &(NodeId, &RaftNode)| node.raft().role() == RoleKind::Leader;
        let leaders = self.world.processes().filter(leads);
        leaders.max_by_key(|(_, node)| node.raft().term()).map(|(id, _)| id)
    }

    fn act<R>(&mut self, id: NodeId, action: impl FnOnce(&mut Raft, Instant) -> R) -> Option<R> {
        let result = self.world.act(id, |node, context| node.input(context, action));
        self.hear(id);
        result
    }

    /// Collects a node's replies.
    fn hear(&mut self, id: NodeId) {
        let outputs = self.world.act(id, |node, _| node.take_outputs());
        let Outputs { applied, events, .. } = outputs.unwrap_or_default();
        let at = self.world.now();
        let mut answered = Vec::new();
        for entry in applied.into_iter().map(|applied| applied.entry) {
            let key = (entry.index, entry.term);
            // Only the node that accepted the write replies.
            if self.writes.get(&key).is_some_and(|call| call.to == id) {
                answered.extend(self.writes.remove(&key));
            }
        }
        for event in events {
            if let Event::ReadReady { token, .. } = event {
                answered.extend(self.reads.remove(&token.0));
            }
        }
        for call in answered {
            self.answer(call, at);
        }
    }

    fn answer(&mut self, call: Call, at: Instant) {
        self.answers.push(Answer { call, at });
        self.world.schedule(CLIENT_TURN, call.client);
    }

    /// Runs all events within a duration, including the clients' next requests.
    fn run_for(&mut self, span: Duration) {
        self.run(span, |_, _| {});
    }

    fn run(&mut self, span: Duration, mut turn: impl FnMut(&mut Self, usize)) {
        let until = self.world.now().after(span);
        while let Some(step) = self.world.step(until) {
            match step {
                Step::Node(id) => self.hear(id),
                Step::Task(client) => turn(self, client),
                Step::Stopped(id, reason) => panic!("{id} stopped: {reason}"),
                Step::Nothing => {}
            }
        }
    }

    /// Reads or writes a random key at a node. Returns whether the request was accepted.
    fn call(&mut self, client: usize, write: bool, to: NodeId) -> bool {
        let key = self.prng.below(KEYS).to_le_bytes();
        let since = self.world.now();
        let call = Call { client, write, since, to };
        if write {
            let data = Bytes::copy_from_slice(&key);
            let proposed = self.act(to, |raft, now| raft.propose(now, data));
            let Some(Ok(proposed)) = proposed else {
                return false;
            };
            self.writes.insert((proposed.index, proposed.term), call);
            return true;
        }
        if self.act(to, |raft, now| serves(raft, now, &key)) == Some(true) {
            self.answer(call, since);
            return true;
        }
        self.next_token += 1;
        let token = self.next_token;
        self.reads.insert(token, call);
        let asked = self.act(to, |raft, now| raft.read_index(now, ReadToken(token)));
        if !matches!(asked, Some(Ok(()))) {
            self.reads.remove(&token);
            return false;
        }
        true
    }
}

fn config() -> Config {
    Config {
        election_timeout_min: ELECTION_TIMEOUT,
        election_timeout_max: ELECTION_TIMEOUT * 2,
        lease: Some(Lease { duration: ELECTION_TIMEOUT * 9 / 10, ..Lease::default() }),
        ..Config::default()
    }
}

/// Whether a node may answer a read by itself now.
fn serves(raft: &Raft, now: Instant, key: &[u8]) -> bool {
    let clear = |inherited| {
        let limbo = raft.limbo_index(inherited, |data, limbo| limbo.add_key(data.clone()));
        !limbo.holds_key(key)
    };
    raft.readable_now(now) || raft.inherited_now(now).is_some_and(clear)
}

/// Latencies at a leader, under a light load.
///
/// # Panics
///
/// When the cluster does not reach the required state.
#[must_use]
pub fn latencies(policy: LeasePolicy, leader: NodeId) -> Latencies {
    let mut regions = Regions::new(policy, leader);
    for turn in 0..400 {
        regions.call(usize::MAX, turn % 5 == 0, leader);
        regions.run_for(Duration::from_millis(7));
    }
    regions.run_for(Duration::from_secs(1));
    let took = |write| {
        let answers = regions.answers.iter().filter(move |it| it.call.write == write);
        answers.map(|it| it.at.since(it.call.since)).collect()
    };
    Latencies { reads: took(false), writes: took(true) }
}

/// The writes per second of closed-loop `clients`, nine in ten of whose operations are reads.
///
/// # Panics
///
/// When the cluster does not reach the required state.
#[must_use]
pub fn mixed_writes(policy: LeasePolicy, leader: NodeId, clients: usize) -> u64 {
    const SECONDS: u64 = 5;
    let mut regions = Regions::new(policy, leader);
    for client in 0..clients {
        regions.world.schedule(CLIENT_TURN, client);
    }
    let began = regions.world.now();
    regions.run(Duration::from_secs(SECONDS), |regions, client| {
        let write = regions.prng.chance(1, 10);
        assert!(regions.call(client, write, leader), "a leader takes it");
    });
    let writes = regions.answers.iter().filter(|it| it.call.write);
    writes.filter(|it| it.at > began).count() as u64 / SECONDS
}

/// Kills the first member, which leads, under a steady load on the current leader.
///
/// # Panics
///
/// When the cluster does not reach the required state.
#[must_use]
pub fn failover(policy: LeasePolicy) -> Failover {
    const BEFORE: Duration = Duration::from_secs(1);
    const TICKS: u64 = 5_000;
    let old = PLACES[0].0;
    let mut regions = Regions::new(policy, old);
    regions.answers.clear();
    let began = regions.world.now();
    let killed = began.after(BEFORE);
    let mut found = None;
    for tick in 0..TICKS {
        if regions.world.now() >= killed {
            regions.world.crash(old);
            let leader = regions.leader();
            found = found.or_else(|| Some((regions.world.now(), leader?)));
        }
        if let Some(leader) = regions.leader() {
            regions.call(usize::MAX, false, leader);
            if tick % 5 == 0 {
                regions.call(usize::MAX, true, leader);
            }
        }
        regions.run_for(Duration::from_millis(1));
    }
    let (since, leader) = found.expect("another node leads after a while");
    let buckets = usize::try_from(TICKS).expect("a few seconds") / 10;
    let series = |write: bool| {
        let mut series = vec![0; buckets];
        for answer in regions.answers.iter().filter(|it| it.call.write == write) {
            let bucket = answer.at.since(began).as_nanos() / BUCKET.as_nanos();
            if let Some(count) = usize::try_from(bucket).ok().and_then(|at| series.get_mut(at)) {
                *count += 1;
            }
        }
        series
    };
    let first = |write: bool| {
        let others = regions.answers.iter().filter(|it| it.call.to != old);
        let mut others = others.filter(|it| it.call.write == write).map(|it| it.at);
        others.next().map_or(Duration::MAX, |at| at.since(killed))
    };
    let early =
        |call: &Call| !call.write && call.to == leader && call.since < since.after(NEW_LEADER_SPAN);
    let answers = regions.answers.iter().filter(|it| early(&it.call));
    let quick = answers.filter(|it| it.at.since(it.call.since) <= AT_ONCE);
    let quick = u32::try_from(quick.count()).expect("a second's reads");
    let asked = u32::try_from(NEW_LEADER_SPAN.as_millis()).expect("a second");
    Failover {
        reads: series(false),
        writes: series(true),
        leader: since.since(killed),
        read: first(false),
        write: first(true),
        // One read fell due each millisecond.
        at_once_per_mille: quick * 1_000 / asked,
    }
}

/// All measurements, as one line of JSON per policy.
#[must_use]
pub fn report(clients: usize) -> String {
    let mut text = String::new();
    let ms = |span: Duration| span.as_secs_f64() * 1_000.0;
    for (name, policy) in POLICIES {
        let places = PLACES.map(|(leader, round_trip)| {
            let seen = latencies(policy, leader);
            format!(
                "{{\"round_trip_ms\":{round_trip},\"read_p50_ms\":{},\"read_p99_ms\":{},\
                 \"write_p50_ms\":{},\"write_p99_ms\":{}}}",
                ms(seen.read(500)),
                ms(seen.read(990)),
                ms(seen.write(500)),
                ms(seen.write(990)),
            )
        });
        let writes = mixed_writes(policy, PLACES[1].0, clients);
        let seen = failover(policy);
        let at_once = f64::from(seen.at_once_per_mille) / 1_000.0;
        writeln!(
            text,
            "{{\"policy\":\"{name}\",\"places\":[{}],\"mixed_writes\":{writes},\"failover\":{{\
             \"bucket_ms\":10,\"first_ms\":-1000,\"reads\":{:?},\"writes\":{:?},\
             \"leader_ms\":{},\"read_ms\":{},\"write_ms\":{},\"served_at_once\":{at_once}}}}}",
            places.join(","),
            seen.reads,
            seen.writes,
            ms(seen.leader),
            ms(seen.read),
            ms(seen.write),
        )
        .expect("writing to a string cannot fail");
    }
    text
}
