//! A node's state and events in words, for a replay.

use core::ops::RangeInclusive;
use std::collections::{BTreeMap, BTreeSet};

use kv_core::Command;
use raft::{Entry, Event, Membership, Payload, Raft, RoleKind, RoleReason};
use sim::Disk;
use sim::replay::{Cell, Topic, View};
use stdx::{LogIndex, NodeId};

use crate::database;
use crate::storage::LogStore;

/// The number of entries shown at the end of a log.
const ENTRIES_SHOWN: u64 = 12;

/// The bytes shown of a value in an entry.
const VALUE_BYTES_SHOWN: usize = 12;

/// The commands of the entries that a view shows, by index and term.
#[derive(Debug, Default)]
pub(super) struct Labels(BTreeMap<(u64, u64), String>);

impl Labels {
    /// Labels the last entries. After a restart they are only on disk.
    pub(super) fn update(&mut self, raft: &Raft, store: &LogStore, disk: &Disk) {
        let shown = shown_indexes(raft);
        self.0.retain(|(index, _), _| shown.contains(index));
        for index in shown.map(LogIndex::new) {
            let Some(term) = raft.term_at(index) else {
                continue;
            };
            if !self.0.contains_key(&(index.get(), term.get())) {
                // An entry that a fault has damaged gets no label.
                let stored = || store.fetch(disk, (index, index), usize::MAX).ok()??.pop();
                let entry = raft.cached_entry(index).cloned().or_else(stored);
                self.0.extend(entry.map(|it| ((it.index.get(), it.term.get()), label(&it))));
            }
        }
    }
}

fn shown_indexes(raft: &Raft) -> RangeInclusive<u64> {
    let last = raft.last_index().get();
    raft.base().index.get().max(last.saturating_sub(ENTRIES_SHOWN)) + 1..=last
}

/// An entry's first command, as its client wrote it.
fn label(entry: &Entry) -> String {
    let payload = match &entry.payload {
        Payload::Noop => return "no-op".to_owned(),
        Payload::Membership(it) if it.is_joint() => return "joint config".to_owned(),
        Payload::Membership(_) => return "config".to_owned(),
        Payload::Data(payload) => payload,
    };
    let text = |it: &[u8]| it[..it.len().min(VALUE_BYTES_SHOWN)].escape_ascii().to_string();
    let name = |key: &[u8]| if let [number] = key { format!("k{number}") } else { text(key) };
    match Command::decode(&mut database::commands(payload).unwrap_or_default()) {
        Ok(Command::Put(put)) => format!("put {} {}", name(put.key), text(put.value)),
        Ok(Command::Append { key, value, .. }) => format!("append {} {}", name(key), text(value)),
        Ok(Command::Delete { keys }) if keys.len() == 1 => format!("delete {}", name(keys[0])),
        Ok(Command::Get { key }) => format!("get {}", name(key)),
        Ok(Command::Once(_)) => "txn".to_owned(),
        Ok(Command::Lock(_)) => "lock".to_owned(),
        Ok(Command::Fenced(_)) => "fenced put".to_owned(),
        Ok(_) | Err(_) => "other".to_owned(),
    }
}

pub(super) fn view(raft: &Raft, labels: &Labels) -> View {
    let members = raft.membership();
    let role = match raft.role() {
        RoleKind::Leader => "leader",
        RoleKind::Candidate => "candidate",
        RoleKind::PreCandidate => "pre-candidate",
        RoleKind::Follower if members.is_voter(raft.id()) => "follower",
        RoleKind::Follower if members.contains(raft.id()) => "learner",
        RoleKind::Follower => "not a member",
    };
    let mut facts =
        vec![format!("term {}", raft.term().get()), format!("commit {}", raft.committed().get())];
    facts.extend(raft.vote().map(|vote| format!("voted for {vote}")));
    let cells = shown_indexes(raft).filter_map(|index| {
        let term = raft.term_at(LogIndex::new(index))?.get();
        Some(Cell {
            index: Some(index),
            shade: term,
            text: labels.0.get(&(index, term)).cloned().unwrap_or_default(),
            is_final: index <= raft.committed().get(),
        })
    });
    View { role, facts, lease_until: raft.lease_until(), cells: cells.collect() }
}

/// The predicate of a sentence about an event, unless it is too frequent to be narrated.
pub(super) fn describe(raft: &Raft, event: &Event) -> Option<(Topic, String)> {
    let notable = |text| Some((Topic::Protocol, text));
    let routine = |text| Some((Topic::Detail, text));
    match event {
        Event::RoleChanged { from, to, term, reason } => match (from, to, term.get()) {
            (_, RoleKind::Leader, term) => notable(format!("becomes the leader of term {term}")),
            (_, RoleKind::Candidate, term) => {
                notable(format!("becomes a candidate in term {term}"))
            }
            (_, RoleKind::PreCandidate, _) => {
                routine("reaches its election timeout and starts a pre-vote".to_owned())
            }
            (RoleKind::Leader, ..) => notable(format!("steps down: {}", cause(*reason))),
            _ => routine(format!("becomes a follower: {}", cause(*reason))),
        },
        Event::LeaseChanged { until: Some(_) } => {
            routine("acquires a lease, and can serve reads locally".to_owned())
        }
        Event::LeaseChanged { until: None } => routine("gives up its lease".to_owned()),
        Event::LeaseWait { .. } => {
            notable("delays commits until the previous leader's lease has expired".to_owned())
        }
        Event::MembershipCommitted { membership, .. } if raft.role() == RoleKind::Leader => {
            notable(format!("commits {}", configuration(membership)))
        }
        Event::Truncated { from } => notable(format!(
            "truncates its log from index {}: it conflicts with the leader's",
            from.get()
        )),
        Event::SnapshotStarted { to } => routine(format!("starts sending a snapshot to {to}")),
        Event::SnapshotInstalled { index } => {
            routine(format!("installs a snapshot up to index {}", index.get()))
        }
        Event::DiskStalled { .. } => notable("detects that its disk has stalled".to_owned()),
        _ => None,
    }
}

const fn cause(reason: RoleReason) -> &'static str {
    match reason {
        RoleReason::ElectionTimeout => "its election timed out",
        RoleReason::PreVoteWon | RoleReason::Elected => "a quorum voted for it",
        RoleReason::Refused => "it cannot win this election",
        RoleReason::NewerTerm => "it has seen a higher term",
        RoleReason::LeaderFound => "it has heard from a leader",
        RoleReason::TransferReceived => "leadership is being transferred",
        RoleReason::QuorumLost => "it has lost contact with a quorum",
        RoleReason::LeaseLost => "its lease was not renewed",
        RoleReason::Removed => "it is no longer a voter",
        RoleReason::DiskStalled => "its disk has stalled",
    }
}

fn configuration(membership: &Membership) -> String {
    let set = |nodes: &BTreeSet<NodeId>| {
        let names: Vec<_> = nodes.iter().map(NodeId::to_string).collect();
        format!("{{{}}}", names.join(", "))
    };
    let voters = set(&membership.voters);
    if membership.is_joint() {
        let old = set(&membership.outgoing);
        format!("the joint configuration of {old} and {voters}")
    } else if membership.learners.is_empty() {
        format!("a configuration with voters {voters}")
    } else {
        let learners = set(&membership.learners);
        format!("a configuration with voters {voters} and learners {learners}")
    }
}
