//! A Raft group in which a user acts.

use core::ops::RangeInclusive;
use core::time::Duration;

use bytes::Bytes;
use raft::{Lease, LeaseClock, LeasePolicy, MembershipChange, Zone, Zones};
use sim::linear::Operation;
use sim::replay::{Replay, Topic};
use sim::sandbox::{Control, Interactive, NETWORK, Sandbox};
use sim::{Recording, Violation};
use stdx::{Instant, NodeId};

use crate::checkers::check_history;
use crate::clients::Clients;
use crate::cluster::{Cluster, node_id};
use crate::operations::propose_change;
use crate::options::{Options, ZONES};
use crate::scenario::Scenario;
use crate::swarm::Swarm;

/// The highest number of a node that can be added.
const NODES_MAX: u64 = 12;

struct Group {
    cluster: Cluster,
    /// What sets this group apart, in a sentence.
    variant: &'static str,
    confirms_reads: bool,
}

impl Interactive for Swarm {
    fn sizes(&self) -> (RangeInclusive<u32>, &'static str) {
        (if matches!(self, Self::Zones | Self::Quiescence) { 3..=9 } else { 1..=9 }, "voters")
    }

    fn requests(&self) -> &'static [&'static str] {
        &[
            "put k1 a",
            "get k1",
            "append k1 b",
            "delete k1",
            "transfer n2",
            "add n4",
            "promote n4",
            "remove n3",
        ]
    }

    fn record_sized(&self, seed: u64, size: u32) -> sim::Run {
        let mut options = Options { voters: size.into(), ..self.draw(seed).1 };
        let zones: Vec<_> = options.zones.homes.values().cloned().collect();
        place(&mut options, &zones);
        self.record_with(seed, &options)
    }

    fn open(&self, seed: u64, size: u32) -> Box<dyn Sandbox> {
        let mut options = quiet(size);
        let variant = match self {
            Self::Raft => "The leader reads under a lease of 800 ms.",
            Self::Leases | Self::Everywhere => {
                let lease = Lease { duration: Duration::from_secs(4), drift_ppm: 500 };
                options.lease_policy = LeasePolicy::Log(lease, LeaseClock::Drift);
                "A lease lasts 4 s, so it outlives an election."
            }
            Self::Zones => {
                let zones = [ZONES[0], ZONES[1]].map(|it| it.parse::<Zone>().expect("it is valid"));
                options.zones =
                    Zones { preferred: zones[..1].to_vec(), commit: 2, ..Zones::default() };
                place(&mut options, &zones);
                "Odd nodes are in the preferred zone a, even ones in b. A commit needs both zones."
            }
            Self::Quiescence => {
                options.quiesces = true;
                "An idle group stops its heartbeats."
            }
            Self::Database => {
                options.users = 2;
                "Two sessions, lock holders and watches keep running."
            }
        };
        Box::new(Group::new(seed, &options, variant))
    }
}

/// A group whose leader answers reads with neither a lease nor a round to a quorum.
#[must_use]
pub fn with_unconfirmed_reads(seed: u64, size: u32) -> Box<dyn Sandbox> {
    let options = Options { lease_policy: LeasePolicy::Off, ..quiet(size) };
    let variant = "A leader answers reads from its own state, without a lease.";
    Box::new(Group { confirms_reads: false, ..Group::new(seed, &options, variant) })
}

fn quiet(size: u32) -> Options {
    let mut options = Scenario::options(size.into(), NETWORK);
    options.raft.election_timeout_min = Duration::from_secs(1);
    options.raft.election_timeout_max = Duration::from_secs(2);
    options.raft.heartbeat_interval = Duration::from_millis(250);
    options.raft.lease = Some(Lease { duration: Duration::from_millis(800), drift_ppm: 500 });
    Options { patience: Duration::from_secs(3), think_max: Duration::from_millis(300), ..options }
}

/// Assigns the voters to these zones in turn.
fn place(options: &mut Options, zones: &[Zone]) {
    let voters = (0..options.voters).map(node_id);
    options.zones.homes = voters.zip(zones.iter().cloned().cycle()).collect();
}

impl Group {
    fn new(seed: u64, options: &Options, variant: &'static str) -> Self {
        let mut cluster = Cluster::new(seed, options, Recording::Off);
        cluster.world.record();
        cluster.users.expect_any_action();
        cluster.users.begin(&mut cluster.world);
        Self { cluster, variant, confirms_reads: true }
    }

    /// Asks `node` for a membership change. Adding a node that does not exist starts it first.
    fn change_members(&mut self, node: NodeId, verb: &str, target: &str) -> Option<()> {
        let cluster = &mut self.cluster;
        let target = (0..NODES_MAX).map(node_id).find(|it| it.to_string() == target)?;
        let (change, what) = match verb {
            "add" => (MembershipChange::AddLearner(target), format!("add {target} as a learner")),
            "promote" => (MembershipChange::Promote(target), format!("make {target} a voter")),
            _ => (MembershipChange::Remove(target), format!("remove {target}")),
        };
        if verb == "add" && cluster.world.hosts().all(|it| it != target) {
            cluster.add_spare(target);
        }
        cluster.world.narrate(Topic::Protocol, Some(node), || format!("is asked to {what}"));
        // The node narrates a refusal.
        propose_change(cluster, node, &change);
        Some(())
    }
}

impl Sandbox for Group {
    fn setup(&self) -> String {
        let (voters, variant) = (self.cluster.options().voters, self.variant);
        format!(
            "Voters: {voters}. Election timeout: 1 to 2 s. Keys: k0 to k255. Only a leader \
             accepts writes. {variant}"
        )
    }

    fn run_until(&mut self, until: Instant) -> Result<(), Violation> {
        self.cluster.verdict()?;
        self.cluster.run_for(until.since(self.cluster.world.now()))
    }

    fn inject(&mut self, control: Control) -> Result<(), String> {
        self.cluster.world.inject(control)?;
        if let Control::Crash(node) | Control::Start(node) | Control::Resume(node) = control {
            self.cluster.observe(node);
        }
        Ok(())
    }

    fn request(&mut self, node: NodeId, words: &[&str]) -> Option<()> {
        let cluster = &mut self.cluster;
        let bytes = |value: &str| Bytes::from(value.to_owned());
        let (key, operation) = match *words {
            ["get", key] => (key, Operation::Get),
            ["put", key, value] => (key, Operation::Put(bytes(value))),
            ["append", key, value] => (key, Operation::Append(bytes(value))),
            ["delete", key] => (key, Operation::Delete),
            [verb @ ("add" | "promote" | "remove"), target] => {
                return self.change_members(node, verb, target);
            }
            ["transfer", target] => {
                let target = cluster.world.hosts().find(|it| it.to_string() == target)?;
                let is_taken =
                    cluster.act(node, |it, context| it.transfer(context, Some(target)))?;
                let verb = if is_taken { "starts" } else { "does not start" };
                let text = || format!("{verb} a leadership transfer to {target}");
                cluster.world.narrate(Topic::Protocol, Some(node), text);
                return Some(());
            }
            _ => return None,
        };
        let request = (key.strip_prefix('k')?.parse().ok()?, operation);
        if let Err(violation) = Clients::send(cluster, node, request, self.confirms_reads) {
            cluster.fail(violation);
        }
        Some(())
    }

    fn finish(&mut self) -> Result<String, Violation> {
        check_history(self.cluster.clients.end(&mut self.cluster.world))?;
        Ok("Raft's safety properties held after every step, and the history is linearizable."
            .into())
    }

    fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay)) {
        self.cluster.world.with_replay(visit);
    }
}
