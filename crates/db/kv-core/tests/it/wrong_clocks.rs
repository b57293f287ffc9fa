//! A simulation of nodes whose wall clocks are set arbitrarily, across elections and restarts:
//! every deadline expires on time, by the true clock.
//!
//! Raft is abstracted: entries commit in order, every node applies them a little later, and a
//! leader has been connected to a majority before it leads. The timekeeping, timestamps and tables
//! are production code.

use std::collections::BTreeMap;
use std::collections::BTreeSet;
use std::time::Duration;

use bytes::BytesMut;
use kv_core::batch::begin_payload_with_calendar;
use kv_core::timekeeper::CALENDAR_ERROR_MS;
use kv_core::{
    Batch, ClockReport, Command, Deadline, Expiry, Put, StateMachine, Timekeeper, begin_payload,
};
use stdx::{Instant, NodeId, Prng};

use crate::table::MapTable;

const STEP_MS: u64 = 50;
const DELAY_MS_MAX: u64 = 40;
const DRIFT_PPM_MAX: u64 = 200;
const HOUR_MS: i64 = 3_600_000;
/// The date at which each simulation starts.
const BEGINNING_MS: u64 = 1_750_000_000_000;
/// How late an expiry may be per leader change, in addition to the time without a leader.
const ELECTION_MS: u64 = 2 * DELAY_MS_MAX;
/// The allowance for drift, rounding and simulation steps.
const SLACK_MS: u64 = 4 * STEP_MS;

#[derive(Debug)]
struct Node {
    id: NodeId,
    /// The initial reading of its monotonic clock, and the clock's rate.
    started_ms: u64,
    drift_ppm: u64,
    /// How far its wall clock is ahead.
    error_ms: i64,
    /// Volatile state; `None` while the node is down.
    timekeeper: Option<Timekeeper>,
    /// Durable state.
    machine: StateMachine,
    table: MapTable,
    applied: usize,
}

#[derive(Clone, Copy, Debug)]
struct Promise {
    set_ms: u64,
    span_ms: u64,
    /// The number of elections and the leaderless time when the key was set.
    elections: u64,
    leaderless_ms: u64,
    stops: u64,
}

#[derive(Debug)]
pub(crate) struct World {
    prng: Prng,
    /// True time since the start.
    pub(crate) now_ms: u64,
    nodes: Vec<Node>,
    voters: BTreeSet<NodeId>,
    pub(crate) log: Vec<BytesMut>,
    leader: Option<usize>,
    reports: Vec<(u64, usize, NodeId, ClockReport)>,
    promises: BTreeMap<Vec<u8>, Promise>,
    elections: u64,
    leaderless_ms: u64,
    /// The number of restarts of the whole cluster.
    stops: u64,
}

impl Node {
    fn clock(&self, now_ms: u64) -> Instant {
        let drifted = now_ms + now_ms * self.drift_ppm / 1_000_000;
        Instant::from_nanos((self.started_ms + drifted) * 1_000_000)
    }

    fn date_ms(&self, now_ms: u64) -> u64 {
        (BEGINNING_MS + now_ms).saturating_add_signed(self.error_ms)
    }

    fn apply(&mut self, now_ms: u64, log: &[BytesMut]) {
        for payload in &log[self.applied..] {
            self.machine.apply_entry(&mut self.table, payload, None).unwrap();
        }
        self.applied = log.len();
        let now = self.clock(now_ms);
        if let Some(timekeeper) = &mut self.timekeeper {
            timekeeper.applied(now, self.machine.time());
        }
    }
}

impl World {
    pub(crate) fn new(seed: u64, size: u64) -> Self {
        let mut prng = Prng::from_seed(seed);
        let nodes = (1..=size).map(|id| Node {
            id: NodeId::new(id),
            started_ms: prng.below(1 << 40),
            drift_ppm: prng.below(DRIFT_PPM_MAX),
            error_ms: 0,
            timekeeper: None,
            machine: StateMachine::default(),
            table: MapTable::default(),
            applied: 0,
        });
        let nodes: Vec<_> = nodes.collect();
        let mut world = Self {
            voters: nodes.iter().map(|node| node.id).collect(),
            nodes,
            prng,
            now_ms: 0,
            log: Vec::new(),
            leader: None,
            reports: Vec::new(),
            promises: BTreeMap::new(),
            elections: 0,
            leaderless_ms: 0,
            stops: 0,
        };
        (0..world.nodes.len()).for_each(|at| world.start(at));
        world
    }

    pub(crate) fn pick(&mut self) -> usize {
        self.prng.index(self.nodes.len())
    }

    pub(crate) fn up(&self) -> usize {
        self.nodes.iter().filter(|node| node.timekeeper.is_some()).count()
    }

    fn has_majority(&self) -> bool {
        self.up() > self.nodes.len() / 2
    }

    pub(crate) fn is_up(&self, at: usize) -> bool {
        self.nodes[at].timekeeper.is_some()
    }

    pub(crate) fn leap_clock(&mut self, at: usize) {
        let leap_ms = self.leap();
        self.nodes[at].error_ms = leap_ms;
    }

    /// Installs the most advanced node's state on a lagging node.
    pub(crate) fn install_snapshot(&mut self, at: usize) {
        let from = self.nodes.iter().max_by_key(|node| node.applied).unwrap();
        let (applied, table) = (from.applied, from.table.clone());
        let mut state = BytesMut::new();
        from.machine.encode(&mut state);
        let node = &mut self.nodes[at];
        if node.applied < applied {
            node.machine = StateMachine::decode(&state).unwrap();
            (node.applied, node.table) = (applied, table);
        }
    }

    /// A replica that applies the whole log has the same state.
    pub(crate) fn assert_agreement(&mut self, machine: &StateMachine, table: &MapTable) {
        for node in &mut self.nodes {
            node.apply(self.now_ms, &self.log);
            assert_eq!((&node.machine, &node.table), (machine, table));
        }
    }

    /// Starts a node; connections begin with a report in both directions.
    pub(crate) fn start(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        let now = node.clock(self.now_ms);
        node.timekeeper = Some(Timekeeper::new(node.id, now, node.machine.time()));
        for other in 0..self.nodes.len() {
            self.tell(other, at, 0);
            self.tell(at, other, 0);
        }
    }

    pub(crate) fn stop(&mut self, at: usize) {
        self.nodes[at].timekeeper = None;
        self.reports.retain(|(_, to, ..)| *to != at);
        if self.leader == Some(at) {
            self.leader = None;
        }
    }

    fn tell(&mut self, from: usize, to: usize, delay_ms: u64) {
        let sender = &self.nodes[from];
        if from == to || self.nodes[to].timekeeper.is_none() {
            return;
        }
        let Some(timekeeper) = &sender.timekeeper else {
            return;
        };
        let report = timekeeper.report(sender.clock(self.now_ms), sender.date_ms(self.now_ms));
        let arrival = self.now_ms + delay_ms;
        self.reports.push((arrival, to, sender.id, report));
        if delay_ms == 0 {
            self.deliver();
        }
    }

    fn deliver(&mut self) {
        let now_ms = self.now_ms;
        for (_, to, from, report) in self.reports.extract_if(.., |(arrival, ..)| *arrival <= now_ms)
        {
            let node = &mut self.nodes[to];
            let now = node.clock(now_ms);
            if let Some(timekeeper) = &mut node.timekeeper {
                timekeeper.heard(now, from, report);
            }
        }
    }

    pub(crate) fn elect(&mut self) {
        if let Some(old) = self.leader.take()
            && let Some(timekeeper) = &mut self.nodes[old].timekeeper
        {
            timekeeper.follow();
        }
        let at = self.pick();
        if !self.has_majority() || self.nodes[at].timekeeper.is_none() {
            return;
        }
        let node = &mut self.nodes[at];
        let (now, date_ms) = (node.clock(self.now_ms), node.date_ms(self.now_ms));
        let is_in_step = node.timekeeper.as_ref().unwrap().is_in_step();
        if !is_in_step || self.prng.chance(1, 2) {
            node.apply(self.now_ms, &self.log);
        }
        let applied = node.machine.time();
        let timekeeper = node.timekeeper.as_mut().unwrap();
        timekeeper.lead(now, date_ms, &self.voters, applied);
        self.leader = Some(at);
        self.elections += 1;
    }

    pub(crate) fn propose(&mut self, batch: &Batch) {
        let Some(at) = self.leader else { return };
        let node = &self.nodes[at];
        let timekeeper = node.timekeeper.as_ref().unwrap();
        let mut payload = BytesMut::new();
        begin_payload(&mut payload, timekeeper.now_ms(node.clock(self.now_ms)));
        payload.extend_from_slice(batch.bytes());
        self.log.push(payload);
    }

    /// Sets a key with a random TTL, expressed by `deadline`.
    fn promise(&mut self, deadline: impl Fn(i64) -> Deadline) {
        if self.leader.is_none() || !self.has_majority() {
            return;
        }
        let span_ms = 1_000 + self.prng.below(60_000);
        let key = format!("key{}", self.log.len()).into_bytes();
        let mut batch = Batch::new();
        batch.push(&Command::Put(Put {
            expiry: Expiry::Set(deadline(i64::try_from(span_ms).unwrap())),
            ..Put::new(&key, b"")
        }));
        self.propose(&batch);
        let promise = Promise {
            set_ms: self.now_ms,
            span_ms,
            elections: self.elections,
            leaderless_ms: self.leaderless_ms,
            stops: self.stops,
        };
        self.promises.insert(key, promise);
    }

    fn step(&mut self) {
        self.now_ms += STEP_MS;
        self.deliver();
        if self.leader.is_none() || !self.has_majority() {
            self.leaderless_ms += STEP_MS;
        }
        if !self.has_majority() {
            return;
        }
        if self.leader.is_none() && self.prng.chance(1, 4) {
            self.elect();
        }
        if self.now_ms.is_multiple_of(1_000) {
            let size = self.nodes.len();
            for (from, to) in (0..size).flat_map(|from| (0..size).map(move |to| (from, to))) {
                let delay_ms = 1 + self.prng.below(DELAY_MS_MAX);
                self.tell(from, to, delay_ms);
            }
            self.look_at_calendar();
        }
        // A node proposes a tick when a deadline has passed by its cluster time.
        self.propose(&Batch::new());
        for at in 0..self.nodes.len() {
            if self.leader == Some(at) || self.prng.chance(1, 2) {
                self.nodes[at].apply(self.now_ms, &self.log);
            }
        }
    }

    fn look_at_calendar(&mut self) {
        let Some(at) = self.leader else { return };
        let node = &mut self.nodes[at];
        node.apply(self.now_ms, &self.log);
        let (now, date_ms) = (node.clock(self.now_ms), node.date_ms(self.now_ms));
        let (applied, timekeeper) = (node.machine.time(), node.timekeeper.as_ref().unwrap());
        if let Some(ahead_ms) = timekeeper.correction(now, date_ms, &self.voters, applied) {
            let mut payload = BytesMut::new();
            begin_payload_with_calendar(&mut payload, timekeeper.now_ms(now), ahead_ms);
            self.log.push(payload);
        }
    }

    /// Checks every key's expiry on every node that is up and has applied the whole log.
    fn check(&self) {
        for node in &self.nodes {
            if node.timekeeper.is_none() || node.applied != self.log.len() {
                continue;
            }
            for (key, promise) in &self.promises {
                let passed_ms = self.now_ms - promise.set_ms;
                let survives = node.table.0.contains_key(key);
                // The downtime of the whole cluster is measured by clocks that may differ from the
                // calendar.
                let stops = self.stops - promise.stops;
                let early_ms = SLACK_MS + stops * CALENDAR_ERROR_MS.unsigned_abs();
                let context = || format!("{promise:?} {key:?} at {} of {self:#?}", node.id);
                if passed_ms + early_ms < promise.span_ms {
                    assert!(survives, "died after {passed_ms} ms: {}", context());
                }
                let elections = self.elections - promise.elections;
                let late_ms = SLACK_MS
                    + elections * ELECTION_MS
                    + (self.leaderless_ms - promise.leaderless_ms);
                if passed_ms > promise.span_ms + late_ms {
                    assert!(!survives, "lives after {passed_ms} ms: {}", context());
                }
            }
        }
    }

    fn calendar_error_ms(&self) -> u64 {
        let node = &self.nodes[self.leader.unwrap()];
        let time = node.machine.time();
        time.date_of(time.now_ms()).abs_diff(BEGINNING_MS + self.now_ms)
    }

    fn leap(&mut self) -> i64 {
        let hours = i64::try_from(self.prng.below(24 * 30)).unwrap();
        let ahead = self.prng.chance(1, 2);
        let leap_ms = hours * HOUR_MS + i64::try_from(self.prng.below(10_000)).unwrap();
        if ahead { leap_ms } else { -leap_ms }
    }

    pub(crate) fn run(&mut self, span: Duration, mut happen: impl FnMut(&mut Self)) {
        let end_ms = self.now_ms + u64::try_from(span.as_millis()).unwrap();
        while self.now_ms < end_ms {
            happen(self);
            self.step();
            self.check();
            // Stop tracking keys that expired long ago.
            let now_ms = self.now_ms;
            self.promises
                .retain(|_, promise| now_ms - promise.set_ms < 2 * promise.span_ms + 20_000);
        }
    }
}

#[test]
fn clocks_that_leap_by_days_end_nothing_early_or_late_while_the_cluster_runs() {
    for seed in 0..25 {
        let mut world = World::new(seed, 3 + 2 * (seed % 2));
        world.run(Duration::from_secs(150), |world| {
            let (at, what) = (world.pick(), world.prng.below(200));
            match what {
                0..4 => world.nodes[at].error_ms = world.leap(),
                4 => {
                    // All clocks jump together, as with a faulty time server.
                    let leap_ms = world.leap();
                    world.nodes.iter_mut().for_each(|node| node.error_ms = leap_ms);
                }
                5..8 => world.elect(),
                8..10 if world.up() == world.nodes.len() => world.stop(at),
                10..30 if world.nodes[at].timekeeper.is_none() => world.start(at),
                30..40 => world.promise(Deadline::After),
                _ => {}
            }
        });
    }
}

#[test]
fn the_calendar_is_right_soon_after_the_clocks_are() {
    for seed in 0..25 {
        let mut world = World::new(seed, 3);
        world.run(Duration::from_secs(40), |world| {
            if world.prng.chance(1, 50) {
                let leap_ms = world.leap();
                let at = world.pick();
                world.nodes[at].error_ms = leap_ms;
            }
        });
        world.nodes.iter_mut().for_each(|node| node.error_ms = 0);
        world.run(Duration::from_secs(10), |_| {});
        let error_ms = world.calendar_error_ms();
        assert!(error_ms <= 600, "{error_ms} ms with seed {seed}");
        // Absolute deadlines are accurate again, to within that error.
        let date_ms = i64::try_from(BEGINNING_MS + world.now_ms).unwrap();
        let mut batch = Batch::new();
        for (key, span_ms) in [(b"gone", 3_000), (b"here", 5_000)] {
            batch.push(&Command::Put(Put {
                expiry: Expiry::Set(Deadline::At(date_ms + span_ms)),
                ..Put::new(key, b"")
            }));
        }
        world.propose(&batch);
        world.run(Duration::from_secs(4), |_| {});
        let leader = world.leader.unwrap();
        let keys: Vec<_> = world.nodes[leader].table.0.keys().collect();
        assert_eq!(keys, [b"here"], "seed {seed}");
    }
}

#[test]
fn a_minority_of_wrong_clocks_changes_nothing_even_after_a_full_restart() {
    for seed in 0..25 {
        let mut world = World::new(seed, 3);
        let wrong = world.pick();
        for _ in 0..6 {
            world.nodes[wrong].error_ms = world.leap();
            world.run(Duration::from_secs(15), |world| match world.prng.below(100) {
                0..2 => world.elect(),
                2 => world.nodes[wrong].error_ms = world.leap(),
                3..13 => world.promise(Deadline::After),
                _ => {}
            });
            let error_ms = world.calendar_error_ms();
            assert!(error_ms <= 600, "{error_ms} ms with seed {seed}");
            (0..3).for_each(|at| world.stop(at));
            world.stops += 1;
            world.nodes[wrong].error_ms = world.leap();
            let pause = Duration::from_millis(world.prng.below(20_000));
            world.run(pause, |_| {});
            (0..3).for_each(|at| world.start(at));
        }
    }
}
