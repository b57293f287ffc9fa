//! A single-threaded cluster: nodes with disks, a scripted network, and checks after every step.
//!
//! The state machine is a list of the applied strings; a snapshot is that list, one per line.

mod disk;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use raft::{
    Config, Entry, Envelope, Event, Fetched, LogBase, Membership, Message, Payload, Persist, Raft,
    RoleKind, SnapshotId,
};
use stdx::{Fingerprint, Instant, LogIndex, NodeId, Term};

pub(crate) use self::disk::Disk;
use self::disk::{install, snapshot};

/// A process and its disk.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) raft: Option<Raft>,
    pub(crate) disk: Disk,
    /// The in-memory state machine.
    pub(crate) state: Vec<String>,
    /// Added to the cluster's clock.
    pub(crate) offset: Duration,
    /// How much faster its clock runs than the cluster's, in ppm.
    pub(crate) rate_ppm: i64,
    /// Disk writes block until the test releases them.
    pub(crate) disk_held: bool,
    pub(crate) writes: VecDeque<Persist>,
    /// Snapshot installs block until the test releases them.
    pub(crate) install_held: bool,
    pub(crate) installs: Vec<(SnapshotId, LogBase)>,
    pub(crate) config: Config,
    starts: u64,
    snapshots: u64,
}

/// A message in flight.
#[derive(Clone, Debug)]
pub(crate) struct Flight {
    pub(crate) from: NodeId,
    pub(crate) to: NodeId,
    pub(crate) message: Message,
}

/// The nodes and their network.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    pub(crate) now: Instant,
    pub(crate) wire: VecDeque<Flight>,
    /// Directed links that drop all messages.
    pub(crate) cut: BTreeSet<(NodeId, NodeId)>,
    /// Directed links whose messages are held back.
    pub(crate) held: BTreeSet<(NodeId, NodeId)>,
    pub(crate) events: Vec<(NodeId, Event)>,
    config: Config,
    seed: u64,
    /// Every entry that any node ever applied.
    committed: BTreeMap<LogIndex, Entry>,
    pub(crate) leaders: BTreeMap<Term, NodeId>,
    /// A fingerprint of all the nodes' outputs, for golden tests.
    pub(crate) print: Option<Fingerprint>,
}

#[cfg(feature = "planted")]
thread_local! {
    /// The bug planted in every configuration on this thread.
    pub(crate) static PLANTED: std::cell::Cell<Option<raft::PlantedBug>> =
        const { std::cell::Cell::new(None) };
}

/// The default configuration, with the planted bug if one is being tried.
pub(crate) fn config() -> Config {
    Config {
        #[cfg(feature = "planted")]
        planted: PLANTED.get(),
        ..Config::default()
    }
}

pub(crate) fn id(id: u64) -> NodeId {
    NodeId::new(id)
}

impl Cluster {
    pub(crate) fn new(count: u64, config: Config, seed: u64) -> Self {
        let mut cluster = Self {
            nodes: BTreeMap::new(),
            now: Instant::EPOCH.after(Duration::from_secs(1)),
            wire: VecDeque::new(),
            cut: BTreeSet::new(),
            held: BTreeSet::new(),
            events: Vec::new(),
            config,
            seed,
            committed: BTreeMap::new(),
            leaders: BTreeMap::new(),
            print: None,
        };
        let base = LogBase::bootstrap((1..=count).map(id));
        for node in 1..=count {
            cluster.add(id(node), base.clone());
        }
        cluster
    }

    /// Adds a node whose disk holds only this log base.
    pub(crate) fn add(&mut self, node: NodeId, base: LogBase) {
        let disk = Disk { base, ..Disk::default() };
        let config = self.config.clone();
        self.nodes.insert(
            node,
            Node {
                raft: None,
                disk,
                state: Vec::new(),
                offset: Duration::ZERO,
                rate_ppm: 0,
                disk_held: false,
                writes: VecDeque::new(),
                install_held: false,
                installs: Vec::new(),
                config,
                starts: 0,
                snapshots: 0,
            },
        );
        self.start(node);
    }

    pub(crate) fn start(&mut self, id: NodeId) {
        let now = self.clock(id);
        let seed = self.seed;
        let node = self.nodes.get_mut(&id).unwrap();
        assert!(node.raft.is_none(), "{id} runs already");
        node.starts += 1;
        let seed = seed.wrapping_mul(1_000_003) + id.get() * 1_009 + node.starts;
        let config = node.config.clone().validate().unwrap();
        node.disk.repair();
        node.state = node.disk.state.clone();
        node.raft = Some(Raft::new(config, id, node.disk.restored(), now, seed));
        self.poll(id);
    }

    /// Crashes a node. Unfinished writes are lost.
    pub(crate) fn crash(&mut self, id: NodeId) {
        let node = self.nodes.get_mut(&id).unwrap();
        node.raft = None;
        node.writes.clear();
        node.installs.clear();
        node.disk.received.clear();
    }

    pub(crate) fn clock(&self, id: NodeId) -> Instant {
        self.now.after(self.nodes.get(&id).map_or(Duration::ZERO, |node| node.offset))
    }

    pub(crate) fn raft(&self, id: NodeId) -> &Raft {
        self.nodes[&id].raft.as_ref().unwrap_or_else(|| panic!("{id} runs"))
    }

    /// Gives a node an input and takes its outputs.
    pub(crate) fn input<T>(
        &mut self,
        id: NodeId,
        input: impl FnOnce(&mut Raft, Instant) -> T,
    ) -> T {
        let now = self.clock(id);
        let raft = self.nodes.get_mut(&id).unwrap().raft.as_mut();
        let result = input(raft.unwrap_or_else(|| panic!("{id} runs")), now);
        self.poll(id);
        result
    }

    /// Drains all of a node's outputs.
    pub(crate) fn poll(&mut self, id: NodeId) {
        while self.persist(id)
            | self.transmit(id)
            | self.apply(id)
            | self.fetch(id)
            | self.move_snapshots(id)
            | self.hear_events(id)
        {}
    }

    /// A running node, its disk and its clock, after checking its invariants.
    fn running(&mut self, id: NodeId) -> Option<(&mut Raft, &mut Disk, Instant)> {
        let now = self.clock(id);
        let node = self.nodes.get_mut(&id)?;
        let raft = node.raft.as_mut()?;
        raft.check_invariants();
        assert_eq!(raft.id(), id);
        Some((raft, &mut node.disk, now))
    }

    fn note(&mut self, id: NodeId, said: &dyn fmt::Debug) {
        if let Some(print) = &mut self.print {
            print.add(format!("{id} {said:?}\n").as_bytes());
        }
    }

    /// Adds each node's next timeout to the fingerprint.
    pub(crate) fn note_timeouts(&mut self) {
        let rafts = self.nodes.values().map(|node| node.raft.as_ref());
        let timeouts: Vec<_> = rafts.map(|raft| raft?.poll_timeout()).collect();
        self.note(NodeId::new(0), &timeouts);
    }

    /// Adds each node's view of leases, disks and peers to the fingerprint.
    pub(crate) fn note_views(&mut self) {
        let view = |(&id, node): (&NodeId, &Node)| {
            let (raft, now) = (node.raft.as_ref()?, self.clock(id));
            let leases = (
                raft.lease_until(),
                raft.readable_now(now),
                raft.inherited_now(now),
                raft.commits_from(),
            );
            Some((id, leases, raft.better_disk(), raft.progress()))
        };
        let views: Vec<_> = self.nodes.iter().map(view).collect();
        self.note(NodeId::new(0), &views);
    }

    fn persist(&mut self, id: NodeId) -> bool {
        let mut busy = false;
        while let Some((raft, _, _)) = self.running(id)
            && let Some(persist) = raft.poll_persist()
        {
            busy = true;
            self.note(id, &persist);
            let node = self.nodes.get_mut(&id).unwrap();
            node.writes.push_back(persist);
            if !node.disk_held {
                self.write_oldest(id);
            }
        }
        busy
    }

    fn write_oldest(&mut self, id: NodeId) -> bool {
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(persist) = node.writes.pop_front() else {
            return false;
        };
        let (raft, disk, now) = self.running(id).expect("a crash forgets writes");
        disk.write(&persist);
        raft.on_persisted(now, persist.into_durable());
        true
    }

    fn transmit(&mut self, id: NodeId) -> bool {
        let mut busy = false;
        while let Some((raft, _, _)) = self.running(id)
            && let Some(Envelope { to, message }) = raft.poll_transmit()
        {
            busy = true;
            let mut buffer = bytes::BytesMut::new();
            raft::wire::encode(&message, &mut buffer);
            let message = raft::wire::decode(&mut buffer.freeze()).unwrap();
            self.note(id, &(to, &message));
            if !self.cut.contains(&(id, to)) {
                self.wire.push_back(Flight { from: id, to, message });
            }
        }
        busy
    }

    fn apply(&mut self, id: NodeId) -> bool {
        let mut busy = false;
        while let Some((raft, _, _)) = self.running(id)
            && let Some(committed) = raft.poll_committed()
        {
            busy = true;
            let durable = raft.durable();
            for entry in &committed.entries {
                assert!(entry.index <= durable, "only durable entries are applied");
                let index = entry.index;
                let known = self.committed.entry(index).or_insert_with(|| entry.clone());
                assert_eq!(*known, *entry, "state machine safety: {id} applies the same");
                let node = self.nodes.get_mut(&id).unwrap();
                if let Payload::Data(data) = &entry.payload {
                    node.state.push(String::from_utf8_lossy(data).into_owned());
                }
                node.raft.as_mut().unwrap().on_applied(index);
            }
        }
        busy
    }

    fn fetch(&mut self, id: NodeId) -> bool {
        let mut busy = false;
        while let Some((raft, disk, now)) = self.running(id)
            && let Some(fetch) = raft.poll_fetch()
        {
            busy = true;
            let wanted = fetch.from..=fetch.to;
            let entries = disk.entries.iter().filter(|entry| wanted.contains(&entry.index));
            let mut bytes = 0;
            let entries: Vec<_> = entries
                .take_while(|entry| {
                    let first = bytes == 0;
                    bytes += entry.encoded_len();
                    first || bytes <= fetch.bytes_max
                })
                .cloned()
                .collect();
            let complete = entries.first().is_some_and(|entry| entry.index == fetch.from);
            let entries = complete.then_some(entries);
            raft.on_entries_fetched(now, Fetched { id: fetch.id, entries });
        }
        busy
    }

    fn move_snapshots(&mut self, id: NodeId) -> bool {
        let now = self.clock(id);
        let node = self.nodes.get_mut(&id).unwrap();
        let Some(raft) = &mut node.raft else {
            return false;
        };
        let mut busy = false;
        while let Some(action) = raft.poll_snapshot() {
            busy = true;
            let state = &node.state;
            let install =
                snapshot(id, now, raft, &mut node.disk, state, &mut node.snapshots, action);
            node.installs.extend(install);
        }
        if !node.install_held
            && let Some((snapshot, base)) = node.installs.pop()
        {
            busy = true;
            install(now, raft, &mut node.disk, &mut node.state, snapshot, &base);
        }
        busy
    }

    fn hear_events(&mut self, id: NodeId) -> bool {
        let mut busy = false;
        while let Some((raft, _, _)) = self.running(id)
            && let Some(event) = raft.poll_event()
        {
            busy = true;
            self.note(id, &event);
            if let Event::RoleChanged { to: RoleKind::Leader, term, .. } = event {
                let leader = *self.leaders.entry(term).or_insert(id);
                assert_eq!(leader, id, "election safety: one leader in {term}");
            }
            self.events.push((id, event));
        }
        busy
    }

    /// Lets a slow disk finish its oldest write.
    pub(crate) fn finish_write(&mut self, id: NodeId) -> bool {
        let wrote = self.write_oldest(id);
        self.poll(id);
        wrote
    }

    pub(crate) fn release_disk(&mut self, id: NodeId) {
        while self.finish_write(id) {}
        self.nodes.get_mut(&id).unwrap().disk_held = false;
        self.poll(id);
    }

    /// Compacts a node's log through its applied index.
    pub(crate) fn compact(&mut self, id: NodeId) -> Option<LogBase> {
        let node = self.nodes.get_mut(&id).unwrap();
        let raft = node.raft.as_mut()?;
        let applied = raft.applied();
        let base = raft.compact(applied)?;
        node.disk.state = node.state.clone();
        node.disk.applied = applied;
        node.disk.compact(&base);
        self.poll(id);
        Some(base)
    }

    pub(crate) fn cut_all(&mut self, one: &[NodeId], other: &[NodeId]) {
        for &a in one {
            for &b in other {
                self.cut.insert((a, b));
                self.cut.insert((b, a));
            }
        }
        let cut = &self.cut;
        self.wire.retain(|flight| !cut.contains(&(flight.from, flight.to)));
    }

    pub(crate) fn heal(&mut self) {
        self.cut.clear();
    }

    /// Delivers the oldest message that is not held back.
    pub(crate) fn deliver_one(&mut self) -> Option<Flight> {
        let at =
            self.wire.iter().position(|flight| !self.held.contains(&(flight.from, flight.to)))?;
        let flight = self.wire.remove(at).expect("it was just found");
        self.deliver(flight.clone());
        Some(flight)
    }

    pub(crate) fn deliver(&mut self, flight: Flight) {
        let runs = self.nodes.get(&flight.to).is_some_and(|node| node.raft.is_some());
        if runs {
            self.input(flight.to, |raft, now| {
                raft.on_message(now, flight.from, flight.message);
            });
        }
    }

    /// Delivers messages until none is deliverable.
    pub(crate) fn settle(&mut self) {
        let mut steps = 0;
        while self.deliver_one().is_some() {
            steps += 1;
            assert!(steps < 100_000, "the cluster never gets quiet");
        }
    }

    /// Advances time, with every timer firing on time and messages arriving at once.
    pub(crate) fn advance(&mut self, span: Duration) {
        let end = self.now.after(span);
        loop {
            self.settle();
            let next = self.next_timeout();
            let Some((wait, id)) = next.filter(|&(wait, _)| self.now.after(wait) <= end) else {
                break;
            };
            self.now = self.now.after(wait);
            self.input(id, Raft::on_timeout);
        }
        self.now = end;
        self.settle();
    }

    fn next_timeout(&self) -> Option<(Duration, NodeId)> {
        let timers = self.nodes.iter().filter_map(|(&id, node)| {
            let timeout = node.raft.as_ref()?.poll_timeout()?;
            Some((timeout.since(self.clock(id)), id))
        });
        timers.min()
    }

    /// Advances every node's clock without firing a timer.
    pub(crate) fn skip(&mut self, span: Duration) {
        self.now = self.now.after(span);
        for node in self.nodes.values_mut() {
            let parts = span / 1_000_000;
            let drift = parts * u32::try_from(node.rate_ppm.unsigned_abs()).unwrap();
            if node.rate_ppm >= 0 {
                node.offset += drift;
            } else {
                node.offset = node.offset.saturating_sub(drift);
            }
        }
    }

    /// Makes a node campaign, once all promises have expired, by moving its clock to its deadline.
    pub(crate) fn elect(&mut self, id: NodeId) {
        let promise = self.config.election_timeout_min;
        if self.leaders.is_empty() {
            self.skip(Duration::from_nanos(1));
        } else {
            self.skip(promise);
        }
        self.campaign(id);
        self.settle();
    }

    /// Moves a node's clock to its deadline.
    pub(crate) fn campaign(&mut self, id: NodeId) {
        let deadline = self.raft(id).poll_timeout().unwrap();
        let ahead = deadline.since(self.clock(id));
        self.nodes.get_mut(&id).unwrap().offset += ahead;
        self.input(id, Raft::on_timeout);
    }

    /// The leader of the newest term.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let running = self.nodes.iter().filter_map(|(&id, node)| Some((id, node.raft.as_ref()?)));
        let leaders = running.filter(|(_, raft)| raft.role() == RoleKind::Leader);
        leaders.max_by_key(|(_, raft)| raft.term()).map(|(id, _)| id)
    }

    pub(crate) fn propose(
        &mut self,
        id: NodeId,
        text: &str,
    ) -> Result<raft::Proposed, raft::ProposeError> {
        let data = Bytes::copy_from_slice(text.as_bytes());
        self.input(id, |raft, now| raft.propose(now, data))
    }

    /// One line per node, for failure messages.
    pub(crate) fn describe(&self) -> String {
        let line = |(id, node): (&NodeId, &Node)| match &node.raft {
            None => format!("{id} down\n"),
            Some(raft) => format!(
                "{id} {:?} {} leader {:?} last {} committed {} applied {} durable {} {:?} {:?}\n",
                raft.role(),
                raft.term(),
                raft.leader(),
                raft.last_index(),
                raft.committed(),
                raft.applied(),
                raft.durable(),
                raft.membership(),
                raft.progress(),
            ),
        };
        self.nodes.iter().map(line).collect()
    }

    pub(crate) fn take_events(&mut self) -> Vec<(NodeId, Event)> {
        std::mem::take(&mut self.events)
    }

    pub(crate) fn members(&self, id: NodeId) -> Membership {
        (**self.raft(id).membership()).clone()
    }
}
