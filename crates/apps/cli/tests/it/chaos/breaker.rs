//! Injects the faults of a simulator plan into real nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::time::Duration;

use kv::client::{Client, Outcome};
use kv_proto::shard::v1::change_request::Change;
use kv_proto::shard::v1::{Drain, Spread};
use rustix::process::Signal;
use sim::{Fault, FaultTarget, Plan, PlanStep, Weights};
use testkit::clock::eventually;
use tokio::time::{Instant, sleep, sleep_until};

use super::frontends;
use super::machines::Machines;
use crate::cluster::{Cluster, DEADLINE};

/// The fault that removes a member and adds it again with an empty disk.
const REPLACE: &str = "replace";
/// The second and third of the faults that the simulator does not know.
const POWER_LOSS: &str = "power-loss";
const CUT_LINK: &str = "cut-link";
/// Free space on a full disk: below a node's minimum (128 MiB), but enough to start one.
const LEFT_MEGABYTES: u32 = 64;
/// Seconds of clock jump per second of fault duration, which gives jumps of up to hours.
const LEAP: u32 = 1_200;
/// How long a member's removal is retried before the next fault.
const REMOVAL_MAX: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// The faults that this environment supports, and their relative frequencies.
pub(crate) fn weights(machines: Option<&Machines>) -> Weights {
    let weights = Weights::none(&[REPLACE, POWER_LOSS, CUT_LINK])
        .with("crash", 6)
        .with("crash-all", 1)
        .with("pause", 4)
        .with(REPLACE, 1);
    if machines.is_none() {
        return weights;
    }
    let weights = weights
        .with("isolate", 4)
        .with("mute", 2)
        .with("deafen", 2)
        .with("split", 2)
        .with("bridge", 2)
        .with(CUT_LINK, 2)
        .with(POWER_LOSS, 2)
        .with("disk-stall", 2)
        .with("disk-full", 2);
    if Machines::have_clocks() { weights.with("clock-jump", 3) } else { weights }
}

/// The action that ends a fault.
#[derive(Clone, Copy, Debug)]
enum End {
    Start(usize),
    StartAll,
    Resume(usize),
    Heal,
    Room(usize),
    FastDisk(usize),
    RightClock(usize),
}

/// The cluster and its active faults.
pub(crate) struct Breaker {
    pub(super) cluster: Cluster,
    admin: Client,
    pub(super) groups: u64,
    ends: Vec<(Instant, End)>,
    paused: BTreeSet<usize>,
    /// Removed, but not yet members again.
    removed: BTreeSet<usize>,
    /// Possibly removed: the request got no reply.
    doubtful: BTreeSet<usize>,
    done: BTreeMap<&'static str, u32>,
}

impl Breaker {
    pub(crate) fn new(cluster: Cluster, groups: u64) -> Self {
        let addresses: Vec<String> = (0..cluster.len()).map(|at| cluster.grpc(at)).collect();
        Self {
            cluster,
            admin: frontends::grpc(&addresses),
            groups,
            ends: Vec::new(),
            paused: BTreeSet::new(),
            removed: BTreeSet::new(),
            doubtful: BTreeSet::new(),
            done: BTreeMap::new(),
        }
    }

    /// Executes the plan, then heals all faults.
    pub(crate) async fn run(&mut self, plan: &Plan) {
        let began = Instant::now();
        for step in &plan.steps {
            self.end_until(began + step.at).await;
            println!("{step}");
            if let Some((name, end)) = self.begin(step).await {
                *self.done.entry(name).or_default() += 1;
                if let Some(end) = end {
                    self.ends.push((Instant::now() + step.lasts, end));
                }
            }
        }
        self.mend().await;
    }

    /// Waits for the nodes to converge and stops them gracefully. Returns the count of each fault.
    pub(crate) async fn stop(self) -> BTreeMap<&'static str, u32> {
        self.cluster.settle().await;
        self.cluster.stop();
        self.done
    }

    /// Ends each fault due before `until` at its scheduled time, and sleeps until `until`.
    async fn end_until(&mut self, until: Instant) {
        loop {
            self.ends.sort_by_key(|(due, _)| *due);
            match self.ends.first().copied() {
                Some((due, end)) if due <= until => {
                    sleep_until(due).await;
                    self.ends.remove(0);
                    self.end(end);
                }
                _ => break,
            }
        }
        sleep_until(until).await;
    }

    /// Injects a fault. Returns `None` if no node is eligible for it.
    async fn begin(&mut self, step: &PlanStep) -> Option<(&'static str, Option<End>)> {
        Some(match step.fault {
            Fault::Crash(who) => {
                let at = self.find(who).await;
                self.cluster.kill_node(at);
                self.paused.remove(&at);
                ("killed", Some(End::Start(at)))
            }
            Fault::CrashAll => {
                self.kill_all();
                ("all killed", Some(End::StartAll))
            }
            Fault::Pause(who) => {
                let at = self.find(who).await;
                if !self.runs(at) {
                    return None;
                }
                self.cluster.signal(at, Signal::STOP);
                self.paused.insert(at);
                ("paused", Some(End::Resume(at)))
            }
            Fault::System(0, _) => {
                let at = self.find(FaultTarget::Nth(step.at.as_secs())).await;
                self.replace(at).await.then_some(("replaced", None))?
            }
            Fault::System(1, _) => {
                self.lose_power();
                ("power lost", Some(End::StartAll))
            }
            _ => return self.begin_on_machines(step).await,
        })
    }

    fn kill_all(&mut self) {
        // All are signalled before any is awaited, so that none outlives the others.
        for at in 0..self.cluster.len() {
            if self.runs(at) {
                self.cluster.signal(at, Signal::KILL);
            }
        }
        (0..self.cluster.len()).for_each(|at| self.cluster.kill_node(at));
        self.paused.clear();
    }

    /// Stops all nodes at once, and discards what they have not synced.
    pub(super) fn lose_power(&mut self) {
        self.kill_all();
        self.cluster.machines().expect("only emulated machines lose power").lose_power();
    }

    /// Injects a fault of the network, a disk or a clock.
    async fn begin_on_machines(&self, step: &PlanStep) -> Option<(&'static str, Option<End>)> {
        let machines = self.cluster.machines()?;
        Some(match step.fault {
            Fault::Isolate(who) => {
                self.cut_off(who, [true, true]).await?;
                ("isolated", Some(End::Heal))
            }
            Fault::Mute(who) => {
                self.cut_off(who, [true, false]).await?;
                ("outbound traffic dropped", Some(End::Heal))
            }
            Fault::Deafen(who) => {
                self.cut_off(who, [false, true]).await?;
                ("inbound traffic dropped", Some(End::Heal))
            }
            Fault::Split(sides) => {
                cut_sides(machines, self.cluster.len(), sides, None);
                ("partitioned", Some(End::Heal))
            }
            Fault::Bridge { bridge, sides } => {
                let at = self.find(bridge).await;
                cut_sides(machines, self.cluster.len(), sides, Some(at));
                ("partitioned with a bridge", Some(End::Heal))
            }
            Fault::DiskFull(who) => {
                let at = self.find(who).await;
                machines.fill_disk(at, LEFT_MEGABYTES);
                ("disk full", Some(End::Room(at)))
            }
            Fault::ClockJump(who) => {
                let at = self.find(who).await;
                machines.set_clock(at, leap(step));
                ("clock jump", Some(End::RightClock(at)))
            }
            Fault::DiskStall(who) => {
                let at = self.find(who).await;
                machines.delay_syncs(at, step.lasts / 4);
                ("disk stalled", Some(End::FastDisk(at)))
            }
            Fault::System(_, number) => {
                let from = self.find(FaultTarget::Nth(number)).await;
                let to = self.find(FaultTarget::Nth(number >> 32)).await;
                (from != to).then(|| machines.cut(from, to))?;
                ("one link cut one way", Some(End::Heal))
            }
            other => unreachable!("{other:?} has weight zero"),
        })
    }

    /// Partitions a node from the others: outbound (`says`), inbound (`hears`) or both.
    async fn cut_off(&self, who: FaultTarget, [says, hears]: [bool; 2]) -> Option<()> {
        let at = self.find(who).await;
        let machines = self.cluster.machines()?;
        for other in (0..self.cluster.len()).filter(|&other| other != at) {
            if says {
                machines.cut(at, other);
            }
            if hears {
                machines.cut(other, at);
            }
        }
        Some(())
    }

    fn end(&mut self, end: End) {
        let machines = self.cluster.machines();
        match (end, machines) {
            (End::Start(at), _) => self.start(at),
            (End::StartAll, _) => (0..self.cluster.len()).for_each(|at| self.start(at)),
            (End::Resume(at), _) => {
                if self.paused.remove(&at) {
                    self.cluster.signal(at, Signal::CONT);
                }
            }
            (End::Heal, Some(machines)) => machines.heal(),
            (End::Room(at), Some(machines)) => machines.free_disk(at),
            (End::RightClock(at), Some(machines)) => machines.set_clock(at, 0),
            (End::FastDisk(at), Some(machines)) => machines.delay_syncs(at, Duration::ZERO),
            (End::Heal | End::Room(_) | End::FastDisk(_) | End::RightClock(_), None) => {}
        }
    }

    /// Starts a node unless it is running. A node exits by itself when its disk is full.
    fn start(&mut self, at: usize) {
        if self.cluster.has_ended(at) {
            *self.done.entry("exited by itself").or_default() += 1;
            self.cluster.kill_node(at);
        }
        if !self.cluster.runs(at) {
            self.cluster.start_node(at);
        }
    }

    fn runs(&mut self, at: usize) -> bool {
        self.cluster.runs(at) && !self.cluster.has_ended(at)
    }

    async fn find(&self, who: FaultTarget) -> usize {
        let nth = |number: u64| {
            let count = u64::try_from(self.cluster.len()).expect("a few nodes");
            usize::try_from(number % count).expect("a few nodes")
        };
        match who {
            FaultTarget::Nth(number) => nth(number),
            FaultTarget::Leader => {
                let statuses = self.admin.status_of_all().await;
                let known = statuses.into_iter().filter_map(|(_, status)| status.ok());
                let newest = known.max_by_key(|status| (status.term, status.leader));
                newest.map_or(0, |status| nth(status.leader.saturating_sub(1)))
            }
        }
    }

    /// Removes a node from the cluster, wipes its disk, and adds it as a new member.
    async fn replace(&mut self, at: usize) -> bool {
        // One at a time: a drain is refused if it would leave fewer nodes than replicas.
        if !self.doubtful.is_empty() || !self.removed.is_empty() {
            return false;
        }
        if !self.remove(at, REMOVAL_MAX).await {
            // The removal may still have taken effect.
            self.doubtful.insert(at);
            return false;
        }
        self.renew(at);
        // On failure, this is retried at the end of the run.
        let _later = self.add(at, REMOVAL_MAX).await;
        true
    }

    /// Removes a node from the cluster. Returns false if that is not confirmed in time.
    async fn remove(&self, at: usize, within: Duration) -> bool {
        let until = Instant::now() + within;
        let drain = Drain { node: at as u64 + 1, replicas: self.replicas().min(self.nodes() - 1) };
        let mut is_draining = false;
        while Instant::now() < until {
            is_draining = is_draining || self.place(Change::Drain(drain)).await;
            let removed = self.admin.remove_member(at as u64 + 1).await;
            if took_effect(removed, "is not a member").is_ok() {
                return true;
            }
            // Its replicas may still be moving.
            sleep(RETRY_PAUSE).await;
        }
        false
    }

    fn nodes(&self) -> u32 {
        u32::try_from(self.cluster.len()).expect("a few nodes")
    }

    /// The replicas per group when all nodes are members.
    fn replicas(&self) -> u32 {
        self.nodes().min(3)
    }

    /// Changes the replica placement, if there are several groups. Returns false unless accepted.
    async fn place(&self, change: Change) -> bool {
        self.groups == 1
            || matches!(self.admin.change_shards(change, false).await, Outcome::Committed(_))
    }

    /// Starts a removed node with an empty disk.
    fn renew(&mut self, at: usize) {
        self.removed.insert(at);
        self.cluster.kill_node(at);
        self.paused.remove(&at);
        let data = self.cluster.data_dir(at);
        fs::remove_dir_all(&data).expect("the data of a node that has ended");
        self.cluster.start_node(at);
    }

    /// Makes a node a voter again. Returns the last error on timeout.
    async fn add(&mut self, at: usize, within: Duration) -> Result<(), String> {
        let (id, address) = (at as u64 + 1, self.cluster.grpc(at));
        let until = Instant::now() + within;
        let mut is_member = false;
        loop {
            let (step, done) = if is_member {
                (self.admin.promote(id).await, "is not a learner")
            } else {
                let added = self.admin.add_member(id, &address).await;
                (added, "is a member already")
            };
            match took_effect(step, done) {
                Ok(()) if is_member => {
                    self.removed.remove(&at);
                    let replicas = self.replicas();
                    // If this fails, the groups continue with fewer replicas.
                    let _is_taken = self.place(Change::Spread(Spread { replicas })).await;
                    return Ok(());
                }
                Ok(()) => is_member = true,
                Err(error) if Instant::now() > until => return Err(error),
                // It must catch up before it can become a voter.
                Err(_) => sleep(RETRY_PAUSE).await,
            }
        }
    }

    /// Waits until every group has all its voters again, so that one node is a minority of each.
    pub(super) async fn await_replicas(&self) {
        let replicas = self.replicas();
        let is_replicated = async || {
            let Outcome::Committed(shards) = self.admin.shards(None).await else { return false };
            if shards.groups.iter().any(|it| it.nodes.len() < replicas as usize) {
                let _retried = self.place(Change::Spread(Spread { replicas })).await;
                return false;
            }
            shards.groups.iter().all(|it| it.before.is_empty())
        };
        if self.groups > 1 {
            eventually(DEADLINE, "every group has all its replicas", is_replicated).await;
        }
    }

    /// Ends every fault.
    pub(super) async fn mend(&mut self) {
        self.ends.clear();
        if let Some(machines) = self.cluster.machines() {
            machines.heal();
            for at in 0..self.cluster.len() {
                machines.free_disk(at);
                machines.delay_syncs(at, Duration::ZERO);
                machines.set_clock(at, 0);
            }
        }
        for at in core::mem::take(&mut self.paused) {
            self.cluster.signal(at, Signal::CONT);
        }
        for at in 0..self.cluster.len() {
            self.start(at);
        }
        for at in core::mem::take(&mut self.doubtful) {
            assert!(self.remove(at, DEADLINE).await, "{} stays", at + 1);
            self.renew(at);
        }
        for at in self.removed.clone() {
            let added = self.add(at, DEADLINE).await;
            added.unwrap_or_else(|error| panic!("{} is no member again: {error}", at + 1));
        }
    }
}

/// Checks that a membership change took effect. If an earlier, unanswered attempt did it, this one
/// is refused with the reason `done`.
fn took_effect(outcome: Outcome<()>, done: &str) -> Result<(), String> {
    match outcome {
        Outcome::Committed(()) => Ok(()),
        Outcome::Rejected(failed) if failed.message.contains(done) => Ok(()),
        Outcome::Rejected(failed) | Outcome::Unknown(failed) => Err(failed.message.into()),
    }
}

/// The clock jump in seconds, backwards or forwards with equal probability.
fn leap(step: &PlanStep) -> i64 {
    let leap = i64::try_from((step.lasts * LEAP).as_secs()).expect("some days");
    if step.at.subsec_nanos().is_multiple_of(2) { leap } else { -leap }
}

/// Partitions the nodes into two sides, except for a bridge node that both can reach.
fn cut_sides(machines: &Machines, count: usize, sides: u64, bridge: Option<usize>) {
    let left = |at: usize| sides >> at & 1 == 0;
    for from in (0..count).filter(|&at| Some(at) != bridge) {
        for to in (0..count).filter(|&at| Some(at) != bridge) {
            if left(from) != left(to) {
                machines.cut(from, to);
            }
        }
    }
}
