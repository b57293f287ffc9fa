//! All nodes, the messages between them, and what the run checks of them.

use core::mem;
use core::pin::Pin;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use raft::{HardState, Membership, Zones};
use shard_core::{CONTROLLER, Configuration, Known, NodeZones};
use stdx::{GroupId, Instant, NodeId, Prng};

use super::node::{Abandoned, HOME, Node, is_data};
use super::replica::Store;

/// A node's zone is its id modulo this.
pub(super) const ZONES: u64 = 3;

/// The latency of a message.
const TICK: Duration = Duration::from_millis(2);

const VOTERS: usize = 5;

/// The nodes whose view is checked. Checking all would take longer than the run.
const OBSERVERS: usize = 8;

/// The network, shared by all tasks.
#[derive(Clone)]
pub(super) struct Shared(Arc<Mutex<Network>>);

impl Shared {
    pub(super) fn new(network: Network) -> Self {
        Self(Arc::new(Mutex::new(network)))
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Network> {
        self.0.lock().expect("no task panics")
    }
}

pub(super) type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

pub(super) struct Network {
    pub(super) now: Instant,
    pub(super) prng: Prng,
    pub(super) nodes: BTreeMap<NodeId, Node>,
    pub(super) known: Arc<Known>,
    pub(super) last_request: u64,
    /// Tasks that the run has yet to adopt.
    pub(super) spawned: Vec<Task>,
    /// The abandoned transactions that are being resolved.
    pub(super) ending: BTreeSet<(GroupId, Box<[u8]>)>,
    /// The clients that are running, and whether they should finish.
    pub(super) clients: usize,
    pub(super) is_calm: bool,
    /// The acknowledged transfers of each client.
    pub(super) acknowledged: Vec<i64>,
    pub(super) violation: Option<String>,
}

impl Network {
    pub(super) fn new(seed: u64, count: u64) -> Result<Self, String> {
        let (now, mut prng) = (Instant::EPOCH.after(TICK), Prng::from_seed(seed));
        let ids = Vec::from_iter((1..=count).map(NodeId::new));
        let zones =
            NodeZones::from_iter(ids.iter().map(|it| (*it, (it.get() % ZONES).to_string())));
        let groups = u32::try_from(2 * count).map_err(|error| error.to_string())?;
        let join = |it: &Configuration, group| it.join_anywhere(group, &zones, None);
        let joined = Configuration::first(ids.clone()).join_several(GroupId::new(2), groups, join);
        let mut placement = joined.map_err(|error| error.to_string())?;
        while let Some((next, migration)) = placement.begin_handover(HOME, usize::MAX) {
            placement = next.end_handover(migration.id).ok_or("a migration is lost")?;
        }
        let homes = zones.iter().filter_map(|(id, zone)| Some((*id, zone.parse().ok()?)));
        let cluster = Arc::new(Membership {
            learners: ids.iter().copied().skip(VOTERS).collect(),
            zones: Zones { homes: homes.collect(), ..Zones::default() },
            ..Membership::of_voters(ids.iter().copied().take(VOTERS))
        });
        let mut disks = BTreeMap::<NodeId, Vec<_>>::new();
        let mut slots = placement.wanted_of_each();
        for id in placement.groups.keys().copied().chain([CONTROLLER]) {
            let members = match is_data(id) {
                true => Arc::new(Membership::of_voters(placement.groups[&id].nodes.clone())),
                false => Arc::clone(&cluster),
            };
            let slots = slots.remove(&id);
            for node in members.members() {
                let store = Store::new(Arc::clone(&members), slots.clone());
                disks.entry(node).or_default().push((id, store, HardState::default()));
            }
        }
        let nodes = disks.into_iter().map(|(id, it)| (id, Node::start(id, it, now, &mut prng)));
        Ok(Self {
            now,
            nodes: nodes.collect(),
            prng,
            known: Arc::new(Known::new(1, placement)),
            last_request: 0,
            spawned: Vec::new(),
            ending: BTreeSet::new(),
            clients: 0,
            is_calm: false,
            acknowledged: Vec::new(),
            violation: None,
        })
    }

    pub(super) fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("no node leaves")
    }

    /// Advances the time, runs the nodes that are up, and delivers their messages. Returns the
    /// abandoned transactions that no task resolves yet.
    pub(super) fn tick(&mut self) -> Vec<Abandoned> {
        self.now = self.now.after(TICK);
        let (mut abandoned, mut sent) = (Vec::new(), Vec::new());
        for (id, node) in self.nodes.iter_mut().filter(|(_, it)| it.is_up) {
            node.turn(self.now, &mut abandoned);
            if !node.outbox.is_empty() {
                sent.push((*id, mem::take(&mut node.outbox)));
            }
        }
        for (from, packets) in sent {
            for (to, packet) in packets {
                let node = self.node(to);
                node.inbox.extend(node.is_up.then_some((from, packet)));
            }
        }
        abandoned.retain(|(_, group, part)| self.ending.insert((*group, part.id.clone())));
        abandoned
    }

    pub(super) fn restart_all(&mut self) {
        for node in self.nodes.values_mut().filter(|it| !it.is_up) {
            node.restart(self.now, &mut self.prng);
        }
    }

    /// The live node that leads a group in the newest term.
    pub(super) fn leader(&self, group: GroupId) -> Option<NodeId> {
        let hosts =
            &self.known.configuration.groups[if is_data(group) { &group } else { &HOME }].nodes;
        let live = hosts.iter().filter(|it| self.nodes[it].is_up);
        let replicas = live.map(|it| &self.nodes[it].groups[&group]);
        let leaders = replicas.filter(|it| it.raft.read_floor().is_some());
        leaders.max_by_key(|it| it.raft.term()).map(|it| it.raft.id())
    }

    /// A group's voters, old and new, by its leader.
    pub(super) fn voters(&self, group: GroupId) -> BTreeSet<NodeId> {
        let members = self.leader(group).map(|it| self.nodes[&it].groups[&group].raft.membership());
        members.map_or_else(BTreeSet::new, |it| &it.voters | &it.outgoing)
    }

    /// Whether groups 0 and 1 have the same five voters, all of which are up.
    pub(super) fn has_live_voters(&self) -> bool {
        let voters = self.voters(HOME);
        voters.len() == VOTERS
            && voters == self.voters(CONTROLLER)
            && voters.iter().all(|it| self.nodes[it].is_up)
    }

    /// Whether every group has a leader, and the observers know it.
    pub(super) fn has_known_leaders(&self) -> bool {
        let observers = Vec::from_iter(self.observers().map(|(_, node)| node));
        self.known.configuration.groups.keys().all(|group| {
            let leader = self.leader(*group);
            leader.is_some() && observers.iter().all(|it| it.leader_of(*group) == leader)
        })
    }

    /// Whether the observers count exactly the nodes that are up as live.
    pub(super) fn agrees_on_liveness(&self) -> bool {
        let members = BTreeSet::from_iter(self.nodes.keys().copied());
        self.observers().all(|(own, node)| {
            let live = node.liveness.live(self.now, &members);
            self.nodes.iter().all(|(id, it)| id == own || it.is_up == live.contains(id))
        })
    }

    fn observers(&self) -> impl Iterator<Item = (&NodeId, &Node)> {
        self.nodes.iter().rev().filter(|(_, it)| it.is_up).take(OBSERVERS)
    }
}
