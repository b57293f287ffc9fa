//! One node: the loop of a real node's Raft thread, and its periodic tasks.

use core::mem;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use group_core::neighbours::{HEARTBEAT_PERIOD, LINK_IDLE_MAX, Liveness, Neighbours};
use group_core::voters::{Candidates, towards};
use group_core::{ExecuteError, Outcome};
use kv_core::shards::HeldPart;
use kv_core::{Batch, Command, SystemChange};
use raft::{Event, HardState, Message, NodeHeartbeat, NodeHeartbeats};
use shard_core::{CONTROLLER, HELD_MAX};
use stdx::{GroupId, Instant, NodeId, Prng, Term};

use super::replica::{Group, Store, use_disk};

pub(super) const HOME: GroupId = GroupId::new(1);

/// The interval at which a leader looks for work: voters, announcements and abandoned transactions.
const MAINTENANCE_PERIOD: Duration = Duration::from_millis(250);

/// The number of a request whose reply is not awaited.
const UNAWAITED: u64 = 0;

/// What one node sends to another.
pub(super) enum Packet {
    Raft(GroupId, Message),
    NodeHeartbeat(NodeHeartbeat),
    /// The heartbeat of a link, with a voter's silent members.
    Heartbeat(Option<BTreeSet<NodeId>>),
    Request(u64, GroupId, Batch),
    Reply(u64, Outcome),
}

/// A prepared transaction that a group's leader must resolve.
pub(super) type Abandoned = (NodeId, GroupId, HeldPart);

pub(super) struct Node {
    id: NodeId,
    pub(super) is_up: bool,
    /// Its incarnation. The requests of earlier ones have ended.
    pub(super) starts: u32,
    pub(super) groups: BTreeMap<GroupId, Group>,
    /// The groups that have input, and the timers of all.
    awake: BTreeSet<GroupId>,
    timers: BTreeMap<GroupId, Option<Instant>>,
    heartbeats: NodeHeartbeats,
    neighbours: Neighbours,
    pub(super) liveness: Liveness,
    /// When each link to another node than a neighbour was last used.
    other_links: BTreeMap<NodeId, Instant>,
    heartbeat_due: Instant,
    maintenance_due: Instant,
    due: Instant,
    pub(super) inbox: Vec<(NodeId, Packet)>,
    pub(super) outbox: Vec<(NodeId, Packet)>,
    /// The replies to this node's requests, or `None` while they are awaited.
    pub(super) replies: BTreeMap<u64, Option<Outcome>>,
    /// The messages that it has sent. All Raft messages of a turn to one peer are one message.
    pub(super) sent: u64,
}

impl Node {
    pub(super) fn start(
        id: NodeId,
        disks: Vec<(GroupId, Store, HardState)>,
        now: Instant,
        prng: &mut Prng,
    ) -> Self {
        let groups = disks.into_iter().map(|(group, store, hard_state)| {
            (group, store.start((id, group), hard_state, now, prng.next_u64()))
        });
        let groups = BTreeMap::from_iter(groups);
        let mut node = Self {
            id,
            is_up: true,
            starts: 0,
            awake: groups.keys().copied().collect(),
            groups,
            timers: BTreeMap::new(),
            heartbeats: NodeHeartbeats::new(&raft::Config::default(), now, prng.next_u64()),
            neighbours: Neighbours::default(),
            liveness: Liveness::default(),
            other_links: BTreeMap::new(),
            heartbeat_due: now,
            maintenance_due: now,
            due: now,
            inbox: Vec::new(),
            outbox: Vec::new(),
            replies: BTreeMap::new(),
            sent: 0,
        };
        node.choose_neighbours();
        node
    }

    pub(super) fn restart(&mut self, now: Instant, prng: &mut Prng) {
        let disks = mem::take(&mut self.groups).into_iter().map(|(id, group)| {
            let hard_state = HardState { term: group.raft.term(), vote: group.raft.vote() };
            (id, group.host, hard_state)
        });
        *self =
            Self { starts: self.starts + 1, ..Self::start(self.id, disks.collect(), now, prng) };
    }

    pub(super) fn link_count(&self) -> usize {
        let others = self.other_links.keys().filter(|it| !self.neighbours.all.contains(it));
        self.neighbours.all.len() + others.count()
    }

    /// A group's leader: by the local replica, or else by the record in group 0.
    pub(super) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        match self.groups.get(&group) {
            Some(replica) => replica.raft.leader(),
            None => self.announced(group).map(|(_, _, leader)| leader),
        }
    }

    /// The version of a group's record in group 0, and the term and the leader that it names.
    fn announced(&self, group: GroupId) -> Option<(u64, Term, NodeId)> {
        let records = self.groups[&CONTROLLER].host.data.machine.system();
        let record = records.get(&group.get().to_be_bytes())?;
        let &[term, leader] = record.value.as_chunks().0 else { return None };
        let [term, leader] = [term, leader].map(u64::from_be_bytes);
        Some((record.version, Term::new(term), NodeId::new(leader)))
    }

    /// Runs one turn, if it has input or a timer is due.
    pub(super) fn turn(&mut self, now: Instant, abandoned: &mut Vec<Abandoned>) {
        if self.inbox.is_empty() && now < self.due {
            return;
        }
        for (from, packet) in mem::take(&mut self.inbox) {
            self.receive(now, from, packet);
        }
        self.send_heartbeats(now);
        if now >= self.maintenance_due {
            self.maintenance_due = now.after(MAINTENANCE_PERIOD);
            self.maintain_voters(now);
            self.maintain_groups(now, abandoned);
        }
        let is_due = |(_, due): &(_, &Option<Instant>)| due.is_some_and(|it| it <= now);
        self.awake.extend(self.timers.iter().filter(is_due).map(|(id, _)| *id));
        let mut recipients = BTreeSet::new();
        for id in mem::take(&mut self.awake) {
            self.step(now, id, &mut recipients);
        }
        self.sent += recipients.len() as u64;
        let timers = [self.heartbeats.poll_timeout(), self.heartbeat_due, self.maintenance_due];
        self.due = self.timers.values().flatten().copied().chain(timers).min().unwrap_or(now);
    }

    fn wake(&mut self, now: Instant, id: GroupId) -> Option<&mut Group> {
        let group = self.groups.get_mut(&id)?;
        self.awake.insert(id);
        group.host.now = now;
        Some(group)
    }

    fn receive(&mut self, now: Instant, from: NodeId, packet: Packet) {
        match packet {
            Packet::Raft(id, message) => {
                if let Some(group) = self.wake(now, id) {
                    group.raft.on_message(now, from, message);
                }
            }
            Packet::NodeHeartbeat(heartbeat) => self.heartbeats.on_heartbeat(now, from, &heartbeat),
            Packet::Heartbeat(silent) => {
                self.liveness.heard(now, from);
                silent.into_iter().for_each(|it| self.liveness.reported(now, from, it));
            }
            Packet::Request(number, id, batch) => match self.wake(now, id) {
                Some(group) if batch.is_read_only() => group.read(now, [((from, number), batch)]),
                Some(group) => group.propose(now, [((from, number), batch)]),
                None => {
                    let refusal = Err(ExecuteError::NoLeader { leader: None });
                    self.outbox.push((from, Packet::Reply(number, refusal)));
                }
            },
            Packet::Reply(number, outcome) => {
                self.replies.entry(number).and_modify(|it| *it = Some(outcome));
            }
        }
    }

    /// Sends a request, on a new link if necessary.
    pub(super) fn request(&mut self, now: Instant, to: NodeId, request: Packet) {
        if to != self.id && !self.neighbours.all.contains(&to) {
            self.other_links.insert(to, now);
        }
        self.sent += 1;
        self.outbox.push((to, request));
    }

    fn send_heartbeats(&mut self, now: Instant) {
        let before = self.outbox.len();
        if let Some(heartbeat) = self.heartbeats.on_timeout(now) {
            let peers = self.neighbours.of_quiescing.iter();
            self.outbox.extend(peers.map(|it| (*it, Packet::NodeHeartbeat(heartbeat.clone()))));
        }
        while let Some((id, event)) = self.heartbeats.poll_event() {
            if let Some(group) = self.wake(now, id) {
                group.raft.on_liveness_event(now, event);
            }
        }
        if now >= self.heartbeat_due {
            self.heartbeat_due = now.after(HEARTBEAT_PERIOD);
            self.liveness.expire(now);
            self.other_links.retain(|_, used| now.since(*used) < LINK_IDLE_MAX);
            let is_voter = self.groups[&HOME].raft.membership().is_voter(self.id);
            let silent = is_voter.then(|| self.liveness.silent(now));
            let peers = self.neighbours.all.iter().chain(self.other_links.keys());
            self.outbox.extend(peers.map(|it| (*it, Packet::Heartbeat(silent.clone()))));
        }
        self.sent += (self.outbox.len() - before) as u64;
    }

    /// Changes the voters of the home group, and lets group 0 follow it.
    fn maintain_voters(&mut self, now: Instant) {
        let (home, controller) = (&self.groups[&HOME], &self.groups[&CONTROLLER]);
        let (leader, cluster) = (home.raft.leader(), home.raft.membership());
        let of_home = home.is_leader().then(|| {
            let followers = home.raft.progress();
            Candidates::of(&home.raft, &followers, now).next_change(&cluster.learners)
        });
        let of_controller = controller.is_leader().then(|| {
            let followers = controller.raft.progress();
            let candidates = Candidates::of(&controller.raft, &followers, now);
            let is_fit = |node| node == self.id || candidates.is_fit(node);
            towards(cluster, controller.raft.membership(), is_fit)
        });
        let successor = leader.filter(|it| *it != self.id && controller.is_leader());
        let successor = successor.filter(|it| controller.raft.membership().is_voter(*it));
        for (id, change) in [(HOME, of_home.flatten()), (CONTROLLER, of_controller.flatten())] {
            let Some(group) = self.groups.get_mut(&id) else { continue };
            match (successor.filter(|_| id == CONTROLLER), change) {
                (Some(successor), _) => group.transfer(now, Some(successor), None),
                (None, Some(change)) => group.change(now, &change, ()),
                (None, None) => continue,
            }
            self.awake.insert(id);
        }
    }

    /// Announces this node's leaderships, and finds abandoned transactions.
    fn maintain_groups(&mut self, now: Instant, abandoned: &mut Vec<Abandoned>) {
        let led = self.groups.values().filter(|it| is_data(it.id) && it.is_leader());
        let held_ms = u64::try_from(HELD_MAX.as_millis()).expect("it is short");
        let since_ms = (now.as_nanos() / 1_000_000).saturating_sub(held_ms);
        let mut announcements = Batch::new();
        for group in led {
            let parts = group.host.data.machine.parts_since(since_ms);
            abandoned.extend(parts.into_iter().map(|part| (self.id, group.id, part)));
            let (term, announced) = (group.raft.term(), self.announced(group.id));
            if announced.is_none_or(|(_, announced, _)| announced < term) {
                let name = group.id.get().to_be_bytes();
                let value = [term.get(), self.id.get()].map(u64::to_be_bytes).concat();
                announcements.push(&Command::System(Box::new(SystemChange {
                    expected: vec![(&name, announced.map_or(0, |(version, ..)| version))],
                    writes: vec![(&name, Some(&value))],
                })));
            }
        }
        if let Some(leader) = self.leader_of(CONTROLLER).filter(|_| !announcements.is_empty()) {
            self.request(now, leader, Packet::Request(UNAWAITED, CONTROLLER, announcements));
        }
    }

    /// One iteration of a group, in the order that `group_core` prescribes.
    fn step(&mut self, now: Instant, id: GroupId, recipients: &mut BTreeSet<NodeId>) {
        let Some(group) = self.groups.get_mut(&id) else { return };
        let (mut busy, mut has_other_members) = (true, false);
        group.host.now = now;
        group.on_time(now);
        group.flush(now);
        while mem::take(&mut busy) {
            busy = use_disk(group, now);
            while let Some(committed) = group.poll_committed() {
                let Ok(()) = group.apply(committed, || now);
                busy = true;
            }
            busy |= group.settle(now, is_data(id).then_some(&mut self.heartbeats));
            group.publish();
            while let Some(envelope) = group.raft.poll_transmit() {
                recipients.insert(envelope.to);
                self.outbox.push((envelope.to, Packet::Raft(id, envelope.message)));
            }
            busy |= use_disk(group, now);
            while let Some(event) = group.poll_event() {
                has_other_members |= matches!(event, Event::MembershipChanged { .. });
                busy = true;
            }
        }
        let replies = group.host.replies.drain(..);
        self.outbox.extend(replies.map(|((to, number), it)| (to, Packet::Reply(number, it))));
        self.timers.insert(id, group.next_look(now));
        if has_other_members {
            self.choose_neighbours();
        }
    }

    fn choose_neighbours(&mut self) {
        let groups = self.groups.values().map(|it| (&**it.raft.membership(), is_data(it.id)));
        self.neighbours = Neighbours::of(self.id, groups);
        self.liveness.set_neighbours(self.neighbours.all.clone());
    }
}

pub(super) fn is_data(group: GroupId) -> bool {
    group != HOME && group != CONTROLLER
}
