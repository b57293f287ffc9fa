//! Relays, on a model of nodes that probe each other in virtual time.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use shard_core::LinkTable;
use stdx::{Instant, NodeId, Prng};

const STEP: Duration = Duration::from_millis(50);
const SEEDS: u64 = 40;

type Link = (NodeId, NodeId);

struct Network {
    now: Instant,
    prng: Prng,
    tables: BTreeMap<NodeId, LinkTable>,
    /// When each node next probes each peer.
    due: BTreeMap<Link, Instant>,
    /// Probes on these links fail.
    broken: BTreeSet<Link>,
    refusing: BTreeSet<Link>,
    paused: BTreeSet<NodeId>,
}

impl Network {
    /// Three to five nodes, and the first three in random order.
    fn new(seed: u64) -> (Self, [NodeId; 3]) {
        let (mut prng, now) = (Prng::from_seed(seed), Instant::from_nanos(1 << 40));
        let nodes = (1..=3 + prng.below(3)).map(NodeId::new);
        let links = nodes.clone().flat_map(|from| nodes.clone().map(move |to| (from, to)));
        let phase = |link| (link, now.after(prng.duration(STEP..LinkTable::PROBE_PERIOD)));
        let due = links.filter(|(from, to)| from != to).map(phase).collect();
        let (first, step) = (prng.below(3), 1 + prng.below(2));
        let mut network = Self {
            now,
            prng,
            tables: nodes.map(|id| (id, LinkTable::default())).collect(),
            due,
            broken: BTreeSet::new(),
            refusing: BTreeSet::new(),
            paused: BTreeSet::new(),
        };
        assert!(network.run(Duration::from_secs(seed % 5)).is_empty());
        (network, [0, 1, 2].map(|nth| NodeId::new((first + nth * step) % 3 + 1)))
    }

    /// Returns the links that were relayed at any time.
    fn run(&mut self, duration: Duration) -> BTreeSet<Link> {
        let (end, mut relayed) = (self.now.after(duration), BTreeSet::new());
        while self.now < end {
            self.now = self.now.after(STEP);
            let due = self.due.iter().filter(|(_, at)| **at <= self.now).map(|(link, _)| *link);
            due.collect::<Vec<_>>().into_iter().for_each(|link| self.probe(link));
            relayed.extend(self.relays().into_keys());
        }
        relayed
    }

    fn probe(&mut self, link @ (from, to): Link) {
        if self.paused.contains(&from) {
            return;
        }
        let ages = self.tables[&to].ages(self.now);
        let (table, mut pause) = (self.tables.get_mut(&from).unwrap(), LinkTable::PROBE_PERIOD);
        table.probing(self.now, to);
        if self.refusing.contains(&link) {
            table.refused(to);
        } else if self.broken.contains(&link) || self.paused.contains(&to) {
            // TCP repeats a lost SYN after a second.
            pause = self.prng.duration(pause..Duration::from_secs(1));
        } else {
            table.answered(self.now, to, &ages);
        }
        self.due.insert(link, self.now.after(pause));
    }

    fn relays(&self) -> BTreeMap<Link, NodeId> {
        let relay = |link: &Link| Some((*link, self.tables[&link.0].relay(link.1)?));
        self.due.keys().filter_map(relay).collect()
    }

    fn assert_relays_work(&self, seed: u64) {
        let relays = self.relays();
        assert!(relays.keys().eq(&self.broken), "seed {seed}: {relays:?}");
        for ((from, to), relay) in relays {
            let works = |hop| !self.broken.contains(&hop) && !self.paused.contains(&relay);
            assert!(works((from, relay)) && works((relay, to)), "seed {seed}");
        }
    }
}

#[test]
fn a_broken_link_is_relayed_within_five_seconds_until_it_works_again() {
    for seed in 0..SEEDS {
        let (mut network, [a, b, _]) = Network::new(seed);
        network.broken.insert((a, b));
        network.broken.extend((seed % 2 == 0).then_some((b, a)));
        network.run(Duration::from_secs(5));
        network.assert_relays_work(seed);
        let chosen = network.relays();
        for _ in 0..20 {
            network.run(LinkTable::PROBE_PERIOD);
            assert_eq!(network.relays(), chosen, "seed {seed}");
        }
        network.broken.clear();
        network.run(Duration::from_secs(2));
        assert_eq!(network.relays(), chosen, "seed {seed}: the link may be flapping");
        network.run(Duration::from_secs(3));
        assert!(network.run(Duration::from_secs(5)).is_empty(), "seed {seed}");
    }
}

#[test]
fn a_relay_that_fails_is_replaced_or_given_up() {
    for seed in 0..SEEDS {
        let (mut network, [a, b, _]) = Network::new(seed);
        network.broken.insert((a, b));
        network.run(Duration::from_secs(5));
        network.paused.insert(network.relays()[&(a, b)]);
        if network.tables.len() > 3 {
            network.run(Duration::from_secs(4));
            network.assert_relays_work(seed);
        } else {
            network.run(Duration::from_secs(6));
            assert!(network.relays().is_empty(), "seed {seed}");
        }
    }
}

#[test]
fn no_pause_of_a_node_and_no_refusal_counts_as_a_broken_link() {
    for seed in 0..SEEDS {
        let (mut network, [a, b, c]) = Network::new(seed);
        network.refusing.insert((a, b));
        for node in [a, b, c] {
            network.paused.insert(node);
            let pause = network.prng.duration(STEP..Duration::from_secs(8));
            assert!(network.run(pause).is_empty(), "seed {seed}");
            network.paused.clear();
            assert!(network.run(Duration::from_secs(4)).is_empty(), "seed {seed}");
        }
    }
}

#[test]
fn a_peer_that_is_no_longer_probed_gets_no_relay() {
    let ([closed, witness], mut table) = ([2, 3].map(NodeId::new), LinkTable::default());
    for probe in 0..30 {
        let now = Instant::EPOCH.after(LinkTable::PROBE_PERIOD * probe);
        if probe < 10 {
            table.probing(now, closed);
            table.answered(now, closed, &[]);
        }
        table.probing(now, witness);
        table.answered(now, witness, &[(closed, Duration::ZERO)]);
        assert_eq!(table.relay(closed), None);
    }
}
