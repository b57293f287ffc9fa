//! A node's state and events in words, for a replay.

use std::collections::BTreeSet;

use raft::{Event, Membership, Raft, RoleKind, RoleReason};
use sim::replay::{Cell, Topic, View};
use stdx::{LogIndex, NodeId};

/// The number of entries shown at the end of a log.
const ENTRIES_SHOWN: u64 = 12;

pub(super) fn view(raft: &Raft) -> View {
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
    let last = raft.last_index().get();
    let first = raft.base().index.get().max(last.saturating_sub(ENTRIES_SHOWN)) + 1;
    let cells = (first..=last).filter_map(|index| {
        let term = raft.term_at(LogIndex::new(index))?.get();
        Some(Cell {
            index: Some(index),
            shade: term,
            text: String::new(),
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
