//! A cluster of hundreds of nodes, with production's settings.
//!
//! Unlike in the other runs, every group runs `group_core` and `raft`. Nodes choose their
//! neighbours, their voters and the placement with production's cores, and route with
//! [`shard_core::route`]. A message takes one tick, and a disk takes no time. A node that is down
//! is silent, which takes longer to notice than a closed connection. Slots do not move.
//!
//! After an idle period, clients move money between groups while a standby fails, then two voters,
//! and then a zone.

mod clients;
mod network;
mod node;
mod replica;

use core::task::{Context, Waker};
use core::time::Duration;
use std::collections::BTreeSet;

use shard_core::CONTROLLER;
use stdx::NodeId;

use self::network::{Network, Shared, Task, ZONES};
use self::node::HOME;

/// Long enough for all groups to elect a leader and to quiesce.
const SETTLE: Duration = Duration::from_secs(10);

/// The duration of the idle measurement.
const IDLE_SECONDS: u32 = 2;

/// The longest wait for the cluster to get over a fault.
const RECOVERY_MAX: Duration = Duration::from_secs(40);

/// The interval at which a wait checks its condition.
const CHECK_PERIOD: Duration = Duration::from_millis(50);

/// The measurements of a run, in virtual time.
#[derive(Clone, Copy, Debug, Default)]
pub struct LargeCluster {
    /// The most messages per second that an idle standby sends.
    pub standby_messages: u64,
    /// The most links that an idle standby has.
    pub standby_links: usize,
    /// The messages per second that the idle leader of groups 0 and 1 sends.
    pub leader_messages: u64,
    /// The longest time from the failure of one node until other nodes know new leaders for its groups.
    pub failover: Duration,
    /// The time from the failure of two voters until they are replaced.
    pub replacement: Duration,
    /// The transfers that were acknowledged.
    pub transfers: u64,
}

/// Runs a cluster in three zones, with two groups for each node.
///
/// # Errors
///
/// The first violation.
pub fn run_large(seed: u64, nodes: u64) -> Result<LargeCluster, String> {
    let network = Shared::new(Network::new(seed, nodes)?);
    let mut run = Run { network, tasks: Vec::new(), found: LargeCluster::default() };
    run.measure_idle()?;
    run.tasks = clients::start(&run.network);
    run.fail_a_standby()?;
    run.fail_two_voters()?;
    run.fail_a_zone()?;
    run.network.lock().is_calm = true;
    run.until("the clients finish", |it| it.clients == 0)?;
    run.tasks.extend(clients::check_all_groups(&run.network));
    run.until("every group accepts a write", |it| it.clients == 0)?;
    let transfers = run.network.lock().acknowledged.iter().sum::<i64>().unsigned_abs();
    Ok(LargeCluster { transfers, ..run.found })
}

struct Run {
    network: Shared,
    tasks: Vec<Task>,
    found: LargeCluster,
}

impl Run {
    fn measure_idle(&mut self) -> Result<(), String> {
        self.pass(SETTLE)?;
        self.network.lock().nodes.values_mut().for_each(|it| it.sent = 0);
        self.pass(Duration::from_secs(IDLE_SECONDS.into()))?;
        let network = self.network.lock();
        let voters = network.voters(HOME);
        for (id, node) in &network.nodes {
            let (found, rate) = (&mut self.found, node.sent / u64::from(IDLE_SECONDS));
            if voters.contains(id) {
                found.leader_messages = found.leader_messages.max(rate);
            } else {
                found.standby_messages = found.standby_messages.max(rate);
                found.standby_links = found.standby_links.max(node.link_count());
            }
        }
        Ok(())
    }

    fn fail_a_standby(&mut self) -> Result<(), String> {
        self.pass(Duration::from_secs(1))?;
        let victim = {
            let network = self.network.lock();
            let (voters, busy) = (network.voters(HOME), clients::groups(&network));
            let mut leaders = busy.into_iter().filter_map(|it| network.leader(it));
            leaders.find(|it| !voters.contains(it)).ok_or("only voters lead the clients' groups")?
        };
        self.fail_one(victim)?;
        self.restart_all()
    }

    fn fail_two_voters(&mut self) -> Result<(), String> {
        let (leader, voters, began) = {
            let network = self.network.lock();
            (
                network.leader(HOME).ok_or("group 1 has no leader")?,
                network.voters(HOME),
                network.now,
            )
        };
        self.fail_one(leader)?;
        // The same zone, or some group could lose its majority.
        let mut others = voters.iter().copied().filter(|it| *it != leader);
        let second = others.clone().find(|it| it.get() % ZONES == leader.get() % ZONES);
        if let Some(second) = second.or_else(|| others.find(|it| self.is_spare(*it))) {
            self.fail_one(second)?;
        }
        self.until("the failed voters are replaced", Network::has_live_voters)?;
        self.found.replacement = self.network.lock().now.since(began);
        self.restart_all()
    }

    /// Whether every group would keep a majority without a node.
    fn is_spare(&self, node: NodeId) -> bool {
        let network = self.network.lock();
        let mut groups = network.known.configuration.groups.iter().filter(|(id, _)| **id != HOME);
        let is_up = |it: &NodeId| network.nodes[it].is_up;
        groups.all(|(_, it)| !it.nodes.contains(&node) || it.nodes.iter().all(is_up))
    }

    fn fail_a_zone(&mut self) -> Result<(), String> {
        self.until("the voters span all zones", has_voters_in_all_zones)?;
        let mut network = self.network.lock();
        let zone = network.leader(HOME).ok_or("group 1 has no leader")?.get() % ZONES;
        let victims = network.nodes.iter_mut().filter(|(id, _)| id.get() % ZONES == zone);
        victims.for_each(|(_, node)| node.is_up = false);
        drop(network);
        self.until("all groups have a leader without the zone", Network::has_known_leaders)?;
        self.until("the zone's voters are replaced", Network::has_live_voters)?;
        self.until("all nodes know which are down", Network::agrees_on_liveness)?;
        self.restart_all()?;
        self.until("the voters span all zones again", has_voters_in_all_zones)
    }

    fn fail_one(&mut self, victim: NodeId) -> Result<(), String> {
        let began = self.network.lock().now;
        self.network.lock().node(victim).is_up = false;
        self.until("the node's groups have new leaders", Network::has_known_leaders)?;
        self.found.failover = self.found.failover.max(self.network.lock().now.since(began));
        Ok(())
    }

    fn restart_all(&mut self) -> Result<(), String> {
        self.network.lock().restart_all();
        self.until("all nodes know that all are up", Network::agrees_on_liveness)?;
        self.pass(Duration::from_secs(1))
    }

    fn until(&mut self, what: &str, is_so: impl Fn(&Network) -> bool) -> Result<(), String> {
        let deadline = self.network.lock().now.after(RECOVERY_MAX);
        while !is_so(&self.network.lock()) {
            if self.network.lock().now >= deadline {
                return Err(format!("not within {RECOVERY_MAX:?}: {what}"));
            }
            self.pass(CHECK_PERIOD)?;
        }
        Ok(())
    }

    fn pass(&mut self, duration: Duration) -> Result<(), String> {
        let mut context = Context::from_waker(Waker::noop());
        let until = self.network.lock().now.after(duration);
        while self.network.lock().now < until {
            let abandoned = self.network.lock().tick();
            let ending = abandoned.into_iter().map(|it| clients::end_abandoned(&self.network, it));
            self.tasks.extend(ending);
            self.tasks.append(&mut self.network.lock().spawned);
            self.tasks.retain_mut(|task| task.as_mut().poll(&mut context).is_pending());
        }
        self.network.lock().violation.take().map_or(Ok(()), Err)
    }
}

fn has_voters_in_all_zones(network: &Network) -> bool {
    let voters = network.voters(CONTROLLER);
    let count = |zone| voters.iter().filter(|it| it.get() % ZONES == zone).count();
    network.has_live_voters() && BTreeSet::from_iter((0..ZONES).map(count)) == [1, 2].into()
}
