//! Wait queues that only the replicas of their keys mirror, with delayed messages, wrong clocks,
//! restarts, and keys that move to other replicas.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use push_core::wire::Request;
use push_core::{Announcements, Rivals, Ticket, WaitQueues, Waiter, Wanted};
use stdx::{NodeId, Prng};

const KEYS: [&str; 3] = ["a", "b", "c"];
const NODES: u64 = 9;

struct Key {
    length: u64,
    replicas: BTreeSet<NodeId>,
}

struct World {
    prng: Prng,
    nodes: BTreeMap<NodeId, (WaitQueues, Announcements)>,
    links: BTreeMap<(NodeId, NodeId), VecDeque<Request>>,
    keys: BTreeMap<Bytes, Key>,
    /// In arrival order.
    blocked: Vec<Waiter>,
    woken: BTreeSet<Ticket>,
    served: usize,
}

impl World {
    fn any_node(&mut self) -> NodeId {
        NodeId::new(self.prng.below(NODES))
    }

    fn any_key(&mut self) -> Bytes {
        Bytes::from(*self.prng.choose(&KEYS).unwrap())
    }

    fn node(&mut self, id: NodeId) -> &mut (WaitQueues, Announcements) {
        self.nodes.get_mut(&id).unwrap()
    }

    fn send(&mut self, from: NodeId, to: NodeId, request: Request) {
        self.links.entry((from, to)).or_default().push_back(request);
    }

    fn wake(&mut self, at: NodeId, tickets: BTreeSet<Ticket>) {
        tickets.into_iter().for_each(|it| self.send(at, it.node, Request::Wake(it)));
    }

    fn deliver(&mut self, link: (NodeId, NodeId)) -> bool {
        match self.links.entry(link).or_default().pop_front() {
            Some(Request::Join(waiter)) => self.node(link.1).0.join(waiter),
            Some(Request::Leave(ticket)) => {
                let woken = self.node(link.1).0.leave(ticket);
                self.wake(link.1, woken);
            }
            Some(Request::Wake(ticket)) => drop(self.woken.insert(ticket)),
            _ => return false,
        }
        true
    }

    /// Asks a random replica of each key that the waiter's node does not mirror.
    fn survey(&mut self, waiter: &Waiter, limit: u64) -> Rivals {
        let mut rivals = Rivals::default();
        for key in &waiter.keys {
            let replicas = Vec::from_iter(self.keys[key].replicas.clone());
            if !replicas.contains(&waiter.ticket.node) {
                let mirror = &self.nodes[self.prng.choose(&replicas).unwrap()].0;
                let asked = Waiter { keys: vec![key.clone()], ..waiter.clone() };
                rivals.add(&asked.keys, &mirror.rivals(limit, &asked));
            }
        }
        rivals
    }

    /// Tells the replicas of a waiter's keys of it, waits for them, and then checks the keys again.
    fn announce(&mut self, waiter: &Waiter) {
        let Waiter { ticket, keys, .. } = waiter;
        let peers = keys.iter().flat_map(|key| self.keys[key].replicas.clone());
        let peers = peers.filter(|it| *it != ticket.node).collect();
        let placement = self.node(ticket.node).1.place(*ticket, peers);
        if placement.has_changed() {
            self.woken.insert(*ticket);
        }
        placement.left.iter().for_each(|it| self.send(ticket.node, *it, Request::Leave(*ticket)));
        for peer in placement.joined {
            self.send(ticket.node, peer, Request::Join(waiter.clone()));
            while self.deliver((ticket.node, peer)) {}
        }
    }

    fn block(&mut self) {
        let (node, keys) = (self.any_node(), vec![self.any_key(), self.any_key()]);
        let wrong_clock = self.prng.below(1_000);
        let ticket = self.node(node).0.arrive(wrong_clock, Wanted::List, keys.clone());
        let last = Waiter { ticket: Ticket { stamp: u64::MAX, node }, wanted: Wanted::List, keys };
        let rivals = self.survey(&last, 0);
        let (ticket, woken) = self.node(node).0.requeue(ticket, &rivals);
        self.wake(node, woken);
        let waiter = Waiter { ticket, ..last };
        self.announce(&waiter);
        self.blocked.push(waiter);
    }

    fn add(&mut self, key: &Bytes, count: i64) {
        let state = self.keys.get_mut(key).unwrap();
        state.length = state.length.checked_add_signed(count).unwrap();
        for replica in state.replicas.clone() {
            let woken = self.nodes[&replica].0.changed(key).collect();
            self.wake(replica, woken);
        }
    }

    fn leave(&mut self, position: usize) {
        let ticket = self.blocked.remove(position).ticket;
        let (queues, announcements) = self.node(ticket.node);
        let (woken, peers) = (queues.leave(ticket), announcements.remove(ticket));
        peers.into_iter().for_each(|it| self.send(ticket.node, it, Request::Leave(ticket)));
        self.wake(ticket.node, woken);
    }

    fn attempt(&mut self, ticket: Ticket) {
        self.woken.remove(&ticket);
        let Some(position) = self.blocked.iter().position(|it| it.ticket == ticket) else {
            return;
        };
        let waiter = self.blocked[position].clone();
        let available = Vec::from_iter(waiter.keys.iter().map(|key| self.keys[key].length));
        let rivals = self.survey(&waiter, available.iter().sum());
        let queues = &self.nodes[&ticket.node].0;
        if let Some(nth) = queues.choose_among(ticket, &available, false, &rivals) {
            let mut earlier = self.blocked[..position].iter();
            assert!(earlier.all(|it| !it.keys.contains(&waiter.keys[nth])), "overtaken");
            self.add(&waiter.keys[nth], -1);
            self.leave(position);
            self.served += 1;
        }
    }

    fn move_key(&mut self, key: Bytes) {
        let first = self.prng.below(NODES);
        let replicas = (first..first + 3).map(|it| NodeId::new(it % NODES)).collect();
        let length = self.keys.get(&key).map_or(0, |it| it.length);
        self.keys.insert(key, Key { length, replicas });
        self.blocked.clone().iter().for_each(|it| self.announce(it));
    }

    /// A node restarts. Its peers notice, and announce their waiters to it again.
    fn restart(&mut self, id: NodeId) {
        self.blocked.retain(|it| it.ticket.node != id);
        self.links.retain(|link, _| link.0 != id && link.1 != id);
        self.nodes.insert(id, (WaitQueues::new(id), Announcements::default()));
        for other in Vec::from_iter(self.nodes.keys().copied().filter(|it| *it != id)) {
            let woken = self.node(other).0.forget(id);
            self.wake(other, woken);
            for ticket in Vec::from_iter(self.nodes[&other].1.at(id)) {
                let waiter = self.nodes[&other].0.get(ticket).unwrap().clone();
                self.node(id).0.join(waiter);
                self.woken.insert(ticket);
            }
        }
    }

    fn step(&mut self) {
        self.links.retain(|_, link| !link.is_empty());
        if let Some(&link) = self.prng.choose(&Vec::from_iter(self.links.keys().copied())) {
            self.deliver(link);
        }
        if let Some(&ticket) = self.prng.choose(&Vec::from_iter(self.woken.clone())) {
            self.attempt(ticket);
        }
    }
}

#[test]
fn waiters_that_only_the_replicas_know_are_served_in_order_and_none_sleeps_beside_an_element() {
    let mut served = 0;
    for seed in 0..200 {
        let mut world = World {
            prng: Prng::from_seed(seed),
            nodes: BTreeMap::new(),
            links: BTreeMap::new(),
            keys: BTreeMap::new(),
            blocked: Vec::new(),
            woken: BTreeSet::new(),
            served: 0,
        };
        (0..NODES).for_each(|id| world.restart(NodeId::new(id)));
        KEYS.into_iter().for_each(|key| world.move_key(key.into()));
        for _ in 0..300 {
            let (node, key) = (world.any_node(), world.any_key());
            match world.prng.index(100) {
                0..15 => world.block(),
                15..21 => world.add(&key, 2),
                roll @ 21..24 if !world.blocked.is_empty() => {
                    world.leave(roll % world.blocked.len());
                }
                24 => world.restart(node),
                25 => world.move_key(key),
                _ => world.step(),
            }
        }
        while !world.woken.is_empty() || !world.links.is_empty() {
            world.step();
        }
        let mut awaited = world.blocked.iter().flat_map(|it| &it.keys);
        assert!(awaited.all(|key| world.keys[key].length == 0), "seed {seed}");
        for (id, (queues, _)) in &world.nodes {
            let is_needed = |it: &Waiter| {
                it.ticket.node == *id
                    || it.keys.iter().any(|it| world.keys[it].replicas.contains(id))
            };
            let mirrored = queues.nodes().into_iter().flat_map(|it| queues.of_node(it)).count();
            assert_eq!(mirrored, world.blocked.iter().filter(|it| is_needed(it)).count());
        }
        served += world.served;
    }
    assert!(served > 3_000, "{served}");
}
