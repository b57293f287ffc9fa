//! A minimal node around the Raft core with planted bugs: one register, and a log with checksums.
//!
//! Its election timer fires only when the script allows it, so the script decides who leads.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;

use bytes::{Bytes, BytesMut};
use raft_planted::{
    Entry, Event, Fetched, HardState, LogBase, Message, Payload, Persist, Raft, Restored, RoleKind,
    wire,
};
use raft_sim::Packet;
use sim::linear::Outcome;
use sim::replay::{Cell, Topic, View};
use sim::{Context, DiskError, Process, SyncId};
use stdx::{Instant, LogIndex, NodeId};

/// A node's configuration and its disk, which outlive a crash.
#[derive(Debug)]
pub(super) struct Machine {
    pub(super) config: raft_planted::Config,
    pub(super) base: LogBase,
    pub(super) verifies_checksums: bool,
    pub(super) disk: Rc<RefCell<Log>>,
}

/// The durable state of a node.
#[derive(Debug, Default)]
pub(super) struct Log {
    hard_state: HardState,
    /// The entries from index 1, each with the checksum that was written for it.
    records: Vec<(Entry, u32)>,
}

impl Log {
    fn write(&mut self, persist: &Persist) {
        self.hard_state = persist.hard_state().unwrap_or(self.hard_state);
        for entry in persist.entries() {
            self.records.retain(|(it, _)| it.index < entry.index);
            self.records.push((entry.clone(), checksum(entry)));
        }
    }

    fn entries(&self) -> impl DoubleEndedIterator<Item = &Entry> {
        self.records.iter().map(|(entry, _)| entry)
    }

    fn restore(&self, base: &LogBase) -> Restored {
        let mut terms: Vec<_> = self.entries().map(|it| (it.index, it.term)).collect();
        terms.dedup_by_key(|(_, term)| *term);
        let memberships = self.entries().filter_map(|entry| match &entry.payload {
            Payload::Membership(members) => Some((entry.index, std::sync::Arc::clone(members))),
            Payload::Noop | Payload::Data(_) => None,
        });
        Restored {
            hard_state: self.hard_state,
            base: base.clone(),
            last_index: LogIndex::new(self.records.len() as u64),
            terms,
            memberships: memberships.collect(),
            applied: LogIndex::ZERO,
            committed: LogIndex::ZERO,
        }
    }
}

/// A running node.
#[derive(Debug)]
pub(super) struct Replica {
    pub(super) raft: Raft,
    pub(super) may_campaign: bool,
    /// The register.
    pub(super) value: Option<Bytes>,
    /// The entries applied since the start.
    pub(super) applied: Vec<Entry>,
    /// The reads that have ended, by token: what each found, or `None` if it was refused.
    pub(super) reads: BTreeMap<u64, Option<Outcome>>,
    /// Writes whose fsync has not completed.
    pub(super) syncing: VecDeque<Persist>,
    disk: Rc<RefCell<Log>>,
}

impl Replica {
    /// Carries out all outputs of the core.
    pub(super) fn settle(&mut self, context: &mut Context<'_, Packet>) {
        let mut is_busy = true;
        while core::mem::take(&mut is_busy) {
            while let Some(persist) = self.raft.poll_persist() {
                self.syncing.push_back(persist);
                context.sync();
            }
            while let Some(event) = self.raft.poll_event() {
                self.on_event(context, &event);
            }
            while let Some(committed) = self.raft.poll_committed() {
                committed.entries.iter().for_each(|entry| self.apply(context, entry));
                is_busy = true;
            }
            while let Some(envelope) = self.raft.poll_transmit() {
                context.send(envelope.to, to_packet(&envelope.message));
            }
            while let Some(fetch) = self.raft.poll_fetch() {
                let log = self.disk.borrow();
                let entry = log.entries().find(|entry| entry.index == fetch.from);
                let (id, entries) = (fetch.id, entry.map(|entry| vec![entry.clone()]));
                self.raft.on_entries_fetched(context.now, Fetched { id, entries });
                is_busy = true;
            }
        }
    }

    /// Lets the pending writes reach the disk, except for the second half of the last value.
    pub(super) fn tear(&self) {
        let mut log = self.disk.borrow_mut();
        self.syncing.iter().for_each(|persist| log.write(persist));
        if let Some((entry, _)) = log.records.last_mut()
            && let Payload::Data(value) = &mut entry.payload
        {
            let mut torn = value.to_vec();
            torn[value.len() / 2..].fill(b'0');
            *value = torn.into();
        }
    }

    fn apply(&mut self, context: &mut Context<'_, Packet>, entry: &Entry) {
        if let Payload::Data(value) = &entry.payload {
            self.value = Some(value.clone());
        }
        if self.raft.role() == RoleKind::Leader {
            context.narrate(Topic::Protocol, || {
                format!("commits index {}: {}", entry.index.get(), describe(entry))
            });
        }
        self.applied.push(entry.clone());
        self.raft.on_applied(entry.index);
    }

    fn on_event(&mut self, context: &mut Context<'_, Packet>, event: &Event) {
        let text = match *event {
            Event::ReadReady { token, .. } | Event::ReadFailed { token, .. } => {
                let is_ready = matches!(event, Event::ReadReady { .. });
                self.reads.insert(token.0, is_ready.then(|| Outcome::Found(self.value.clone())));
                return;
            }
            Event::RoleChanged { from, to, term, .. } => match (from, to, term.get()) {
                (_, RoleKind::Leader, term) => format!("becomes the leader of term {term}"),
                (_, RoleKind::Candidate, term) => format!("becomes a candidate in term {term}"),
                (RoleKind::Leader, ..) => "steps down".to_owned(),
                _ => return,
            },
            Event::LeaseChanged { until: Some(_) } => "acquires a lease".to_owned(),
            Event::LeaseChanged { until: None } => "gives up its lease".to_owned(),
            Event::Truncated { from } => format!("truncates its log from index {}", from.get()),
            _ => return,
        };
        context.narrate(Topic::Protocol, || text);
    }
}

impl Process for Replica {
    type Config = Machine;
    type Message = Packet;

    fn boot(machine: &Machine, context: &mut Context<'_, Packet>) -> Result<Self, String> {
        let mut log = machine.disk.borrow_mut();
        let is_torn = |(entry, written): &mut (Entry, u32)| checksum(entry) != *written;
        if machine.verifies_checksums && log.records.pop_if(is_torn).is_some() {
            let text = "finds a wrong checksum in its last record, and discards it";
            context.narrate(Topic::Protocol, || text.to_owned());
        }
        let config = machine.config.clone().validate();
        let config = config.map_err(|error| error.to_string())?;
        let (restored, seed) = (log.restore(&machine.base), context.prng.next_u64());
        Ok(Self {
            raft: Raft::new(config, context.id, restored, context.now, seed),
            may_campaign: false,
            value: None,
            applied: Vec::new(),
            reads: BTreeMap::new(),
            syncing: VecDeque::new(),
            disk: Rc::clone(&machine.disk),
        })
    }

    fn on_message(&mut self, context: &mut Context<'_, Packet>, from: NodeId, packet: Packet) {
        self.raft.on_message(context.now, from, to_message(packet));
        self.settle(context);
    }

    fn on_timeout(&mut self, context: &mut Context<'_, Packet>) {
        self.raft.on_timeout(context.now);
        self.settle(context);
    }

    fn on_synced(
        &mut self,
        context: &mut Context<'_, Packet>,
        _: SyncId,
        result: Result<(), DiskError>,
    ) {
        result.expect("no script fails a sync");
        let persist = self.syncing.pop_front().expect("each sync has its write");
        self.disk.borrow_mut().write(&persist);
        self.raft.on_persisted(context.now, persist.into_durable());
        self.settle(context);
    }

    fn timeout(&self) -> Option<Instant> {
        let is_running = self.may_campaign || self.raft.role() == RoleKind::Leader;
        self.raft.poll_timeout().filter(|_| is_running)
    }

    fn view(&self) -> View {
        let (raft, log) = (&self.raft, self.disk.borrow());
        let cells = (1..=raft.last_index().get()).filter_map(|number| {
            let index = LogIndex::new(number);
            let stored = || log.entries().find(|entry| entry.index == index);
            let entry = raft.cached_entry(index).or_else(stored)?;
            Some(Cell {
                index: Some(number),
                shade: entry.term.get(),
                text: contents(entry),
                is_final: index <= raft.committed(),
            })
        });
        let mut facts = vec![format!("term {}", raft.term().get())];
        facts.extend(raft.vote().map(|vote| format!("voted for {vote}")));
        facts.extend(self.value.iter().map(|value| format!("x={}", value.escape_ascii())));
        facts.extend((!self.syncing.is_empty()).then(|| "fsync pending".to_owned()));
        View {
            role: match raft.role() {
                RoleKind::Leader => "leader",
                RoleKind::Candidate => "candidate",
                RoleKind::PreCandidate => "pre-candidate",
                RoleKind::Follower if raft.membership().contains(raft.id()) => "follower",
                RoleKind::Follower => "not a member",
            },
            facts,
            lease_until: raft.lease_until(),
            cells: cells.collect(),
        }
    }
}

/// An entry's contents and term.
pub(super) fn describe(entry: &Entry) -> String {
    format!("{} (term {})", contents(entry), entry.term.get())
}

fn contents(entry: &Entry) -> String {
    match &entry.payload {
        Payload::Noop => "no-op".to_owned(),
        Payload::Data(value) => format!("x={}", value.escape_ascii()),
        Payload::Membership(members) => {
            let voters = members.voters.iter().map(|id| id.get().to_string());
            format!("voters {}", voters.collect::<Vec<_>>().join(","))
        }
    }
}

fn checksum(entry: &Entry) -> u32 {
    crc32c::crc32c(&wire::payload_bytes(&entry.payload))
}

// The two compilations of the core have distinct types and one wire format.
fn to_packet(message: &Message) -> Packet {
    let mut bytes = BytesMut::new();
    wire::encode(message, &mut bytes);
    Packet::encode(&raft::wire::decode(&mut bytes.freeze()).expect("it was just encoded"))
}

fn to_message(packet: Packet) -> Message {
    let mut bytes = BytesMut::new();
    raft::wire::encode(&packet.decode(), &mut bytes);
    wire::decode(&mut bytes.freeze()).expect("it was just encoded")
}
