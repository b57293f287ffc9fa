//! The directory of subscriptions, in a cluster whose requests are delayed, reordered and lost,
//! whose nodes restart, and whose members and voters change.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use push_core::wire::{Response, Update};
use push_core::{
    Directory, Kind, Lookup, Message, Name, Registrar, Registration, Subscriptions, View,
};
use stdx::{Instant, NodeId, Prng};

const NODES: u64 = 19;
const NAMES: [(Kind, &str); 8] = [
    (Kind::Channel, "a"),
    (Kind::Channel, "ab"),
    (Kind::Channel, "b"),
    (Kind::Shard, "a"),
    (Kind::Pattern, "a*"),
    (Kind::Pattern, "a?"),
    (Kind::Pattern, "*b"),
    (Kind::Pattern, "b"),
];

fn ids(ids: impl IntoIterator<Item = u64>) -> BTreeSet<NodeId> {
    ids.into_iter().map(NodeId::new).collect()
}

fn channels() -> Vec<Name> {
    NAMES[..4].iter().map(|(kind, name)| (*kind, Bytes::from(*name))).collect()
}

struct Node {
    /// Its position in [`World::log`], which survives restarts.
    view: usize,
    /// The address of a subscription is its generation.
    subscriptions: Subscriptions<u64>,
    registrar: Registrar,
    directory: Directory,
    in_flight: BTreeMap<NodeId, Registration>,
}

struct World {
    prng: Prng,
    now_ms: u64,
    /// The memberships in the home group's log, each with its voters.
    log: Vec<(View, [BTreeSet<NodeId>; 2])>,
    nodes: BTreeMap<NodeId, Node>,
    /// Updates that their senders have given up, and that may still arrive.
    delayed: Vec<(NodeId, NodeId, Update)>,
    /// The receivers that lookups had to find, and the nodes that they ruled out.
    found: usize,
    skipped: usize,
}

impl World {
    fn new(seed: u64) -> Self {
        let voters = [ids(1..=5), BTreeSet::new()];
        let mut world = Self {
            prng: Prng::from_seed(seed),
            now_ms: 0,
            log: vec![(View::new(ids(1..=16 + seed % 4), voters.clone()), voters)],
            nodes: BTreeMap::new(),
            delayed: Vec::new(),
            found: 0,
            skipped: 0,
        };
        ids(1..=NODES).into_iter().for_each(|id| world.restart(id));
        world
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).unwrap()
    }

    fn view_of(&self, id: NodeId) -> View {
        self.log[self.nodes[&id].view].0.clone()
    }

    fn restart(&mut self, id: NodeId) {
        let node = Node {
            view: self.nodes.get(&id).map_or(0, |it| it.view),
            subscriptions: Subscriptions::default(),
            registrar: Registrar::new(self.now_ms * 1_000),
            directory: Directory::default(),
            in_flight: BTreeMap::new(),
        };
        self.nodes.insert(id, node);
        self.delayed.retain(|(_, to, _)| *to != id);
        self.learn(id, 0);
    }

    fn learn(&mut self, id: NodeId, entries: usize) {
        self.node(id).view = (self.nodes[&id].view + entries).min(self.log.len() - 1);
        let view = self.view_of(id);
        self.node(id).registrar.set_view(&view);
        self.node(id).directory.set_view(&view);
    }

    /// Appends a membership change, as Raft does: only once the previous one is committed.
    fn change_members(&mut self, id: NodeId) {
        let (view, [mut voters, outgoing]) = self.log.last().unwrap().clone();
        if !view.is_quorum(|it| self.nodes[&it].view == self.log.len() - 1) {
            return;
        }
        let (mut members, mut next_outgoing) = (view.members().clone(), BTreeSet::new());
        if !outgoing.is_empty() {
            // The change leaves the joint configuration.
        } else if voters.len() > 5 {
            let first = voters.iter().copied().take(5).collect();
            next_outgoing = core::mem::replace(&mut voters, first);
        } else if !members.insert(id) && !voters.contains(&id) {
            match self.prng.index(4) {
                0 => drop(members.remove(&id)),
                1 => next_outgoing = core::mem::replace(&mut voters, members.clone()),
                2 => drop(voters.insert(id)),
                _ => {
                    next_outgoing = voters.clone();
                    voters.remove(self.prng.choose(&Vec::from_iter(voters.clone())).unwrap());
                    voters.insert(id);
                }
            }
        }
        let voters = [voters, next_outgoing];
        self.log.push((View::new(members, voters.clone()), voters));
    }

    fn toggle_subscription(&mut self, id: NodeId) {
        let (kind, name) = *self.prng.choose(&NAMES).unwrap();
        let node = self.node(id);
        if node.subscriptions.count(kind, name.as_bytes()) > 0 {
            node.subscriptions.remove(kind, name.as_bytes(), 0);
        } else {
            node.subscriptions.add(kind, name.into(), 0, node.registrar.generation() + 1);
        }
        node.registrar.changed(kind, name.as_bytes());
    }

    /// Begins a registration, or completes the one in flight.
    fn register(&mut self, id: NodeId, directory: NodeId, may_fail: bool) {
        let node = self.node(id);
        let Some(registration) = node.in_flight.remove(&directory) else {
            let begun = node.registrar.begin(directory, &node.subscriptions);
            return node.in_flight.extend(begun.map(|it| (directory, it)));
        };
        let [update] = &registration.updates[..] else { unreachable!("the names are short") };
        let mut response = None;
        if may_fail && self.prng.chance(1, 5) {
            self.delayed.push((id, directory, update.clone()));
        } else {
            response = Some(self.node(directory).directory.update(id, update.clone()));
            response.take_if(|_| may_fail && self.prng.chance(1, 10));
        }
        self.node(id).registrar.finish(directory, &registration, response.as_ref());
    }

    fn ask(&mut self, directory: NodeId, view: &View) -> Response {
        let now = Instant::from_nanos(self.now_ms * 1_000_000);
        for id in self.node(directory).directory.take_due(now, || ids(1..=NODES)) {
            self.node(id).registrar.reload(directory);
        }
        self.nodes[&directory].directory.answer(view.id(), &channels())
    }

    /// The members with a confirmed subscription that matches a channel.
    fn subscribers(&self, view: &View, (kind, channel): &Name) -> BTreeSet<NodeId> {
        let message = Message::new(*kind, channel, b"");
        let is_subscribed = |id: &NodeId| {
            let Node { subscriptions, registrar, .. } = &self.nodes[id];
            subscriptions.receivers(&message).any(|it| *it.0 <= registrar.registered())
        };
        view.members().iter().copied().filter(is_subscribed).collect()
    }

    /// Checks a lookup that only some directories answer.
    fn publish(&mut self, id: NodeId, seed: u64) {
        let view = self.view_of(id);
        if !view.has_lookups() {
            return;
        }
        let mut lookup = Lookup::new(&view, channels().len());
        for directory in view.directories() {
            if self.prng.chance(3, 4) {
                lookup.add(directory, &self.ask(directory, &view));
            }
        }
        for (nth, channel) in channels().iter().enumerate() {
            let (needed, receivers) = (self.subscribers(&view, channel), lookup.receivers(nth));
            assert!(needed.is_subset(&receivers), "seed {seed}: {needed:?}, {receivers:?}");
            self.found += needed.len();
            self.skipped += view.members().len() - receivers.len();
        }
    }

    fn step(&mut self, seed: u64) {
        self.now_ms += 5;
        let id = NodeId::new(self.prng.range(1..NODES + 1));
        match self.prng.index(1_000) {
            0..3 => self.restart(id),
            3..6 => self.change_members(id),
            6..80 => self.learn(id, 1),
            80..180 => self.toggle_subscription(id),
            180..330 => self.publish(id, seed),
            330..350 if !self.delayed.is_empty() => {
                let (from, to, update) = self.delayed.remove(self.prng.index(self.delayed.len()));
                self.node(to).directory.update(from, update);
            }
            _ => {
                let directories = ids(1..=NODES).into_iter().filter(|_| self.prng.chance(2, 3));
                Vec::from_iter(directories).into_iter().for_each(|it| self.register(id, it, true));
            }
        }
    }

    /// Ends the faults, except that two directories stay down. Returns the others.
    fn heal(&mut self) -> Vec<NodeId> {
        let voters = [ids(1..=5), BTreeSet::new()];
        let view = View::new(ids(1..=NODES), voters.clone());
        self.log.push((view.clone(), voters));
        let live = Vec::from_iter(view.directories().into_iter().skip(2));
        ids(1..=NODES).into_iter().for_each(|id| self.learn(id, usize::from(u16::MAX)));
        for _ in 0..8 {
            self.now_ms += 1_000;
            for directory in &live {
                self.ask(*directory, &view);
                for id in ids(1..=NODES) {
                    (0..2).for_each(|_| self.register(id, *directory, false));
                }
            }
        }
        live
    }
}

#[test]
fn a_lookup_never_misses_a_confirmed_subscription_and_is_exact_once_the_faults_end() {
    let (mut found, mut skipped) = (0, 0);
    for seed in 0..60 {
        let mut world = World::new(seed);
        (0..5_000).for_each(|_| world.step(seed));
        let (live, view) = (world.heal(), world.view_of(NodeId::new(1)));
        let mut lookup = Lookup::new(&view, channels().len());
        for directory in live {
            assert!(!lookup.is_settled(), "seed {seed}");
            assert!(lookup.add(directory, &world.ask(directory, &view)), "seed {seed}");
        }
        assert!(lookup.is_settled(), "seed {seed}");
        for (nth, channel) in channels().iter().enumerate() {
            assert_eq!(lookup.receivers(nth), world.subscribers(&view, channel), "seed {seed}");
        }
        let is_confirmed = |it: &Node| it.registrar.registered() == it.registrar.generation();
        assert!(world.nodes.values().all(is_confirmed), "seed {seed}");
        (found, skipped) = (found + world.found, skipped + world.skipped);
    }
    assert!(found > 100_000 && skipped > 20_000, "{found}, {skipped}");
}

/// A view whose only directory is node 1.
fn single_directory() -> (View, Directory) {
    let view = View::new(ids(1..=17), [ids([1]), BTreeSet::new()]);
    let mut directory = Directory::default();
    directory.set_view(&view);
    (view, directory)
}

#[test]
fn a_node_stays_a_receiver_of_everything_until_the_last_part_of_a_long_load() {
    let ((view, mut directory), [first, own]) = (single_directory(), [1, 2].map(NodeId::new));
    let (mut registrar, mut subscriptions) = (Registrar::new(0), Subscriptions::default());
    registrar.set_view(&view);
    for number in 0..50 {
        let name = Bytes::from(format!("{number:060000}*"));
        subscriptions.add(Kind::Pattern, name.clone(), 0, ());
        registrar.changed(Kind::Pattern, &name);
    }
    let channels = [49, 50].map(|it| (Kind::Channel, Bytes::from(format!("{it:060000}x"))));
    let is_receiver = |directory: &Directory| {
        let mut lookup = Lookup::new(&view, 2);
        lookup.add(first, &directory.answer(view.id(), &channels));
        [0, 1].map(|nth| lookup.receivers(nth).contains(&own))
    };
    let registration = registrar.begin(first, &subscriptions).unwrap();
    assert_eq!(registration.updates.len(), 3);
    for update in registration.updates.clone() {
        assert_eq!(is_receiver(&directory), [true, true]);
        directory.update(own, update);
    }
    assert_eq!(is_receiver(&directory), [true, false]);
}

#[test]
fn a_node_whose_clock_has_stepped_back_across_a_restart_registers_at_its_second_attempt() {
    let ((view, mut directory), [first, own]) = (single_directory(), [1, 2].map(NodeId::new));
    for (now_us, outcomes) in [(1_000, &[true][..]), (5, &[false, true])] {
        let mut registrar = Registrar::new(now_us);
        registrar.set_view(&view);
        registrar.changed(Kind::Channel, b"a");
        for is_accepted in outcomes {
            let registration = registrar.begin(first, &Subscriptions::<()>::default()).unwrap();
            let response = directory.update(own, registration.updates[0].clone());
            assert_eq!(registrar.finish(first, &registration, Some(&response)), *is_accepted);
            assert_eq!(registrar.registered(), u64::from(*is_accepted));
        }
    }
}

#[test]
fn a_small_or_mixed_cluster_confirms_at_once_and_registers_nothing() {
    for (size, voters) in [(15, 3), (16, 16)] {
        let view = View::new(ids(1..=size), [ids(1..=voters), BTreeSet::new()]);
        let mut registrar = Registrar::new(0);
        registrar.set_view(&view);
        assert!(!registrar.changed(Kind::Channel, b"a") && !view.has_lookups());
        assert_eq!(registrar.registered(), registrar.generation());
    }
}
