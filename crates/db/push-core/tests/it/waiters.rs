//! Wait queues: examples, and three mirrors whose messages are delayed at random.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use push_core::wire::Request;
use push_core::{Ticket, WaitQueues, Wanted};
use stdx::{NodeId, Prng};

const KEYS: [&str; 3] = ["a", "b", "c"];
const NODES: usize = 3;

fn keys(names: &[&'static str]) -> Vec<Bytes> {
    names.iter().map(|name| Bytes::from(*name)).collect()
}

#[test]
fn a_new_client_takes_only_a_surplus_and_a_blocked_one_waits_for_its_turn() {
    let mut queues = WaitQueues::new(NodeId::new(1));
    let first = queues.arrive(9, Wanted::List, keys(&["a"]));
    // The clock has stepped back.
    let second = queues.arrive(1, Wanted::List, keys(&["a", "b", "a"]));
    assert_eq!(queues.choose(first, &[0], true), None);
    assert_eq!(queues.choose(second, &[1, 0, 1], true), None);
    assert_eq!(queues.choose(second, &[2, 1, 2], true), Some(0));
    assert_eq!(queues.choose(second, &[2, 1, 2], false), Some(1));
    assert!(queues.is_behind(second) && !queues.is_behind(first));
    assert_eq!(queues.leave(first), [second].into());
    assert!(!queues.is_behind(second));
    assert_eq!(queues.choose(second, &[1, 1, 1], false), Some(0));
    assert_eq!(queues.leave(second), [].into());
    assert!(queues.is_empty());
}

#[test]
fn only_the_head_of_a_queue_has_successors() {
    let mut queues = WaitQueues::new(NodeId::new(1));
    let first = queues.arrive(0, Wanted::List, keys(&["a"]));
    queues.arrive(0, Wanted::SortedSet, keys(&["a"]));
    let [second, third] = [(); 2].map(|()| queues.arrive(0, Wanted::List, keys(&["b", "a"])));
    let successors = |ticket, nth| Vec::from_iter(queues.successors(ticket, nth));
    assert_eq!(successors(first, 0), [second, third]);
    assert_eq!(successors(second, 0), [third]);
    assert_eq!(successors(second, 1), []);
    assert_eq!(queues.choose(third, &[1, 2], true), None);
}

#[test]
fn a_change_wakes_one_client_per_type_and_group_and_every_reader() {
    let mut queues = WaitQueues::new(NodeId::new(1));
    let groups = ["g", "h"].map(|name| Wanted::Group(name.into()));
    let mut expected = BTreeSet::new();
    for wanted in [Wanted::List, Wanted::SortedSet, Wanted::Entries].iter().chain(&groups) {
        let [first, second] = [(); 2].map(|()| queues.arrive(0, wanted.clone(), keys(&["a"])));
        assert_eq!(queues.is_behind(second), wanted.is_counted());
        expected.insert(first);
        expected.extend((*wanted == Wanted::Entries).then_some(second));
    }
    assert_eq!(queues.changed(b"a").collect::<BTreeSet<_>>(), expected);
    assert_eq!(queues.all_changed().collect::<BTreeSet<_>>(), expected);
    assert_eq!(queues.changed(b"b").count(), 0);
}

/// Node 0 has the only replica, so the others depend on its `Wake`.
struct World {
    prng: Prng,
    mirrors: Vec<WaitQueues>,
    links: BTreeMap<(usize, usize), VecDeque<Request>>,
    lengths: BTreeMap<Bytes, u64>,
    /// In arrival order.
    blocked: Vec<(Ticket, Vec<Bytes>)>,
    woken: BTreeSet<Ticket>,
    served: usize,
}

fn index_of(ticket: Ticket) -> usize {
    usize::try_from(ticket.node.get()).unwrap()
}

impl World {
    fn wake(&mut self, at: usize, tickets: BTreeSet<Ticket>) {
        for ticket in tickets {
            if index_of(ticket) == at {
                self.woken.insert(ticket);
            } else {
                let link = self.links.entry((at, index_of(ticket))).or_default();
                link.push_back(Request::Wake(ticket));
            }
        }
    }

    fn broadcast(&mut self, from: usize, request: &Request) {
        for to in (0..NODES).filter(|to| *to != from) {
            let link = self.links.entry((from, to)).or_default();
            link.push_back(request.clone());
        }
    }

    fn deliver(&mut self, link: (usize, usize)) -> bool {
        match self.links.entry(link).or_default().pop_front() {
            Some(Request::Join(waiter)) => self.mirrors[link.1].join(waiter),
            Some(Request::Leave(ticket)) => {
                let woken = self.mirrors[link.1].leave(ticket);
                self.wake(link.1, woken);
            }
            Some(Request::Wake(ticket)) => self.wake(link.1, [ticket].into()),
            _ => return false,
        }
        true
    }

    /// A client blocks: its node waits for the acknowledgements, and then checks again.
    fn block(&mut self) {
        let node = self.prng.index(NODES);
        let names = [(); 2].map(|()| *self.prng.choose(&KEYS).unwrap());
        let wrong_clock = self.prng.below(1_000);
        let ticket = self.mirrors[node].arrive(wrong_clock, Wanted::List, keys(&names));
        let waiter = self.mirrors[node].get(ticket).unwrap().clone();
        self.broadcast(node, &Request::Join(waiter));
        (0..NODES).for_each(|to| while self.deliver((node, to)) {});
        self.blocked.push((ticket, keys(&names)));
        self.woken.insert(ticket);
    }

    fn add(&mut self, key: &Bytes, count: i64) {
        let length = self.lengths.get_mut(key).unwrap();
        *length = length.checked_add_signed(count).unwrap();
        let woken = self.mirrors[0].changed(key).collect();
        self.wake(0, woken);
    }

    fn leave(&mut self, position: usize) {
        let (ticket, _) = self.blocked.remove(position);
        let node = index_of(ticket);
        let woken = self.mirrors[node].leave(ticket);
        self.broadcast(node, &Request::Leave(ticket));
        self.wake(node, woken);
    }

    fn attempt(&mut self, ticket: Ticket) {
        self.woken.remove(&ticket);
        let Some(position) = self.blocked.iter().position(|it| it.0 == ticket) else {
            return;
        };
        let keys = self.blocked[position].1.clone();
        let available: Vec<_> = keys.iter().map(|key| self.lengths[key]).collect();
        if let Some(nth) = self.mirrors[index_of(ticket)].choose(ticket, &available, false) {
            let mut earlier = self.blocked[..position].iter();
            assert!(earlier.all(|it| !it.1.contains(&keys[nth])), "overtaken");
            self.add(&keys[nth], -1);
            self.leave(position);
            self.served += 1;
        }
    }

    /// A node restarts. Its peers notice, and announce their waiters to it again.
    fn crash(&mut self, node: usize) {
        let id = NodeId::new(node as u64);
        self.blocked.retain(|(ticket, _)| ticket.node != id);
        self.links.retain(|link, _| link.0 != node && link.1 != node);
        self.mirrors[node] = WaitQueues::new(id);
        for other in (0..NODES).filter(|other| *other != node) {
            let woken = self.mirrors[other].forget(id);
            self.wake(other, woken);
            let own = self.mirrors[other].of_node(NodeId::new(other as u64));
            for waiter in own.cloned().collect::<Vec<_>>() {
                self.woken.insert(waiter.ticket);
                self.mirrors[node].join(waiter);
            }
        }
    }

    fn step(&mut self) {
        let link = (self.prng.index(NODES), self.prng.index(NODES));
        self.deliver(link);
        let woken: Vec<_> = self.woken.iter().copied().collect();
        if let Some(&ticket) = self.prng.choose(&woken) {
            self.attempt(ticket);
        }
    }
}

#[test]
fn waiters_of_all_nodes_are_served_in_arrival_order_and_none_sleeps_beside_an_element() {
    let mut served = 0;
    for seed in 0..200 {
        let mut world = World {
            prng: Prng::from_seed(seed),
            mirrors: (0..NODES as u64).map(NodeId::new).map(WaitQueues::new).collect(),
            links: BTreeMap::new(),
            lengths: keys(&KEYS).into_iter().map(|key| (key, 0)).collect(),
            blocked: Vec::new(),
            woken: BTreeSet::new(),
            served: 0,
        };
        for _ in 0..150 {
            let key = Bytes::from(*world.prng.choose(&KEYS).unwrap());
            match world.prng.index(100) {
                0..25 => world.block(),
                25..35 => world.add(&key, 2),
                roll @ 35..39 if !world.blocked.is_empty() => {
                    world.leave(roll % world.blocked.len());
                }
                39 => world.crash(usize::from(key[0]) % NODES),
                _ => world.step(),
            }
        }
        while !world.woken.is_empty() || world.links.values().any(|link| !link.is_empty()) {
            world.step();
        }
        let mut awaited = world.blocked.iter().flat_map(|(_, keys)| keys);
        assert!(awaited.all(|key| world.lengths[key] == 0), "seed {seed}");
        served += world.served;
    }
    assert!(served > 2_000, "{served}");
}
