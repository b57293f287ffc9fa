//! Formats the events of the consensus core as lines of the trace.

use std::borrow::Cow;
use std::fmt::{self, Write as _};

use bytes::Bytes;
use raft::{AppendOutcome, Entries, Event, Message, Payload, RoleKind, RoleReason, Round};
use stdx::{NodeId, Term};

use crate::log_lines::{NOOP, operations};

/// The maximum length shown of one operation.
const OPERATION_CHARS_MAX: usize = 200;

/// An event that may produce a line. Created on the Raft thread, so it copies no data.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Record {
    Role {
        from: RoleKind,
        to: RoleKind,
        term: Term,
        reason: RoleReason,
    },
    /// A new leader waits for an earlier one's lease.
    LeaseWait,
    /// A message to a follower, perhaps one of several of the same round.
    Round {
        term: Term,
        round: Round,
        /// Whether it asserts that the sender has a lease.
        grants: bool,
    },
    /// An answer to a leader's message.
    Answered {
        leader: NodeId,
        accepted: bool,
    },
    /// An answer to a candidate.
    Voted {
        candidate: NodeId,
        term: Term,
        granted: bool,
    },
    /// A node can't be reached.
    Unreachable(NodeId),
    /// Operations were received, as the payload of an entry.
    Received(Bytes),
    /// A read was received.
    Read(Bytes),
    /// Entries were applied.
    Applied {
        leading: bool,
        entries: Entries,
    },
}

impl Record {
    /// The record for an event, if any.
    pub(crate) const fn of_event(event: &Event) -> Option<Self> {
        match *event {
            Event::RoleChanged { from, to, term, reason } => {
                Some(Self::Role { from, to, term, reason })
            }
            Event::LeaseWait { .. } => Some(Self::LeaseWait),
            _ => None,
        }
    }

    /// The record for an outgoing message, if any.
    pub(crate) fn of_message(to: NodeId, message: &Message) -> Option<Self> {
        match message {
            Message::AppendEntries(append) => Some(Self::Round {
                term: append.term,
                round: append.round,
                grants: !append.lease.duration.is_zero(),
            }),
            Message::AppendEntriesReply(reply) => Some(Self::Answered {
                leader: to,
                accepted: matches!(reply.outcome, AppendOutcome::Accepted { .. }),
            }),
            Message::RequestVoteReply(reply) => {
                Some(Self::Voted { candidate: to, term: reply.term, granted: reply.granted })
            }
            _ => None,
        }
    }

    /// The memory that it retains.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Received(payload) | Self::Read(payload) => payload.len(),
            Self::Applied { entries, .. } => entries.encoded_len(),
            _ => 0,
        }
    }
}

/// Formats a node's records in sequence.
#[derive(Clone, Debug)]
pub(crate) struct Narrator {
    node: NodeId,
    /// The newest round that was traced.
    round: (Term, Round),
    /// This node leads and has no lease yet.
    waits: bool,
}

impl Narrator {
    pub(crate) fn new(node: NodeId) -> Self {
        Self { node, round: (Term::ZERO, Round(0)), waits: false }
    }

    /// Appends the lines of a record, if it has any.
    pub(crate) fn tell(&mut self, record: &Record, out: &mut String) {
        // Writing to a string can't fail.
        let _ = self.write(record, out);
    }

    fn write(&mut self, record: &Record, out: &mut String) -> fmt::Result {
        let node = self.node.get();
        match record {
            Record::Role { from, to, term, reason } => {
                self.waits = false;
                role(out, node, (*from, *to), *term, *reason)
            }
            Record::LeaseWait => {
                self.waits = true;
                writeln!(out, "New Leader waiting for Old Leader Lease to timeout.")
            }
            Record::Round { term, round, grants } => {
                self.waits &= !grants;
                if self.waits || (*term, *round) <= self.round {
                    return Ok(());
                }
                self.round = (*term, *round);
                writeln!(out, "Leader {node} sending heartbeat & Renewing Lease")
            }
            other => dealing(out, node, other),
        }
    }
}

/// Formats messages and operations, which needs no state.
fn dealing(out: &mut String, node: u64, record: &Record) -> fmt::Result {
    match record {
        Record::Role { .. } | Record::LeaseWait | Record::Round { .. } => Ok(()),
        Record::Answered { leader, accepted } => {
            let answer = if *accepted { "accepted" } else { "rejected" };
            let leader = leader.get();
            writeln!(out, "Node {node} {answer} AppendEntries RPC from {leader}.")
        }
        Record::Voted { candidate, term, granted } => {
            let answer = if *granted { "granted" } else { "denied" };
            let (candidate, term) = (candidate.get(), term.get());
            writeln!(out, "Vote {answer} for Node {candidate} in term {term}.")
        }
        Record::Unreachable(peer) => {
            let peer = peer.get();
            writeln!(out, "Error occurred while sending RPC to Node {peer}.")
        }
        Record::Received(payload) => {
            for operation in operations(payload).unwrap_or_default() {
                received(out, node, &operation)?;
            }
            Ok(())
        }
        Record::Read(key) => received(out, node, &format!("GET {}", wal::escape(key))),
        Record::Applied { leading, entries } => {
            let part = if *leading { "leader" } else { "follower" };
            let operations = entries.iter().flat_map(|entry| match &entry.payload {
                Payload::Noop => vec![NOOP.to_owned()],
                Payload::Membership(_) => Vec::new(),
                Payload::Data(payload) => operations(payload).unwrap_or_default(),
            });
            for operation in operations {
                let entry = shortened(&operation);
                writeln!(
                    out,
                    "Node {node} ({part}) committed the entry {entry} to the state machine."
                )?;
            }
            Ok(())
        }
    }
}

fn received(out: &mut String, node: u64, operation: &str) -> fmt::Result {
    let operation = shortened(operation);
    writeln!(out, "Node {node} (leader) received an {operation} request.")
}

/// Formats a change of role.
fn role(
    out: &mut String,
    node: u64,
    (from, to): (RoleKind, RoleKind),
    term: Term,
    reason: RoleReason,
) -> fmt::Result {
    match (from, to) {
        (_, RoleKind::Leader) => {
            let term = term.get();
            writeln!(out, "Node {node} became the leader for term {term}.")
        }
        (RoleKind::Leader, _) => {
            if matches!(reason, RoleReason::LeaseLost | RoleReason::QuorumLost) {
                writeln!(out, "Leader {node} lease renewal failed. Stepping Down.")?;
            }
            writeln!(out, "{node} Stepping down")
        }
        (RoleKind::Candidate, RoleKind::Follower) => writeln!(out, "{node} Stepping down"),
        (_, RoleKind::PreCandidate | RoleKind::Candidate)
            if reason == RoleReason::ElectionTimeout =>
        {
            writeln!(out, "Node {node} election timer timed out, Starting election.")
        }
        _ => Ok(()),
    }
}

/// An operation, or its beginning if it is long.
fn shortened(operation: &str) -> Cow<'_, str> {
    match operation.char_indices().nth(OPERATION_CHARS_MAX) {
        Some((end, _)) => format!("{}..", &operation[..end]).into(),
        None => operation.into(),
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use bytes::BytesMut;
    use kv_core::{Batch, begin_payload};
    use raft::{AppendEntries, AppendEntriesReply, Entry, LeaseGrant, RequestVoteReply, Session};
    use stdx::{Instant, LogIndex};

    use super::*;

    const fn n(id: u64) -> NodeId {
        NodeId::new(id)
    }

    fn narrated(records: impl IntoIterator<Item = Record>) -> Vec<String> {
        let mut narrator = Narrator::new(n(1));
        let mut out = String::new();
        for record in records {
            narrator.tell(&record, &mut out);
        }
        out.lines().map(ToOwned::to_owned).collect()
    }

    fn turned(from: RoleKind, to: RoleKind, reason: RoleReason) -> Record {
        let event = Event::RoleChanged { from, to, term: Term::new(4), reason };
        Record::of_event(&event).unwrap()
    }

    fn heartbeat(round: u64, lease: Duration) -> Record {
        let message = AppendEntries {
            term: Term::new(4),
            session: Session(0),
            prev_index: LogIndex::ZERO,
            prev_term: Term::ZERO,
            commit: LogIndex::ZERO,
            round: Round(round),
            revoked: 0,
            lease: LeaseGrant { duration: lease, appended_by: 0 },
            entries: Entries::default(),
        };
        Record::of_message(n(2), &message.into()).unwrap()
    }

    fn set(key: &str, value: &str) -> Bytes {
        let mut batch = Batch::new();
        batch.put(key.as_bytes(), value.as_bytes());
        let mut payload = BytesMut::new();
        begin_payload(&mut payload, 1);
        payload.extend_from_slice(batch.bytes());
        payload.freeze()
    }

    #[test]
    fn an_election_is_narrated() {
        let lines = narrated([
            turned(RoleKind::Follower, RoleKind::PreCandidate, RoleReason::ElectionTimeout),
            turned(RoleKind::PreCandidate, RoleKind::Candidate, RoleReason::PreVoteWon),
            turned(RoleKind::Candidate, RoleKind::Leader, RoleReason::Elected),
            Record::of_event(&Event::LeaseWait { until: Instant::EPOCH }).unwrap(),
        ]);
        assert_eq!(
            lines,
            [
                "Node 1 election timer timed out, Starting election.",
                "Node 1 became the leader for term 4.",
                "New Leader waiting for Old Leader Lease to timeout.",
            ]
        );
    }

    #[test]
    fn a_round_of_heartbeats_is_one_line_and_none_while_there_is_no_lease() {
        let lease = Duration::from_secs(2);
        let renewed = "Leader 1 sending heartbeat & Renewing Lease";
        let lines = narrated([heartbeat(1, lease), heartbeat(1, lease), heartbeat(2, lease)]);
        assert_eq!(lines, [renewed, renewed]);
        let waiting = [Record::LeaseWait, heartbeat(1, Duration::ZERO)];
        assert_eq!(narrated(waiting.clone()).len(), 1);
        let over = [heartbeat(2, lease), heartbeat(3, lease)];
        assert_eq!(narrated(waiting.into_iter().chain(over)).len(), 3);
    }

    #[test]
    fn the_end_of_a_leader_is_narrated() {
        let lost = "Leader 1 lease renewal failed. Stepping Down.";
        let down = "1 Stepping down";
        for (reason, expected) in
            [(RoleReason::LeaseLost, vec![lost, down]), (RoleReason::NewerTerm, vec![down])]
        {
            let record = turned(RoleKind::Leader, RoleKind::Follower, reason);
            assert_eq!(narrated([record]), expected);
        }
        let record = turned(RoleKind::PreCandidate, RoleKind::Follower, RoleReason::LeaderFound);
        assert!(narrated([record]).is_empty());
    }

    #[test]
    fn answers_to_others_are_narrated() {
        let vote =
            |granted| RequestVoteReply { term: Term::new(3), granted, old_lease: Duration::ZERO };
        let append = |outcome| AppendEntriesReply {
            term: Term::new(3),
            session: Session(0),
            round: Round(1),
            promise: Duration::ZERO,
            unfit: false,
            outcome,
        };
        let accepted =
            AppendOutcome::Accepted { matched: LogIndex::ZERO, received: LogIndex::ZERO };
        let rejected = AppendOutcome::Rejected {
            prev_index: LogIndex::ZERO,
            hint_index: LogIndex::ZERO,
            hint_term: Term::ZERO,
        };
        let messages: [Message; 4] = [
            vote(true).into(),
            vote(false).into(),
            append(accepted).into(),
            append(rejected).into(),
        ];
        let records = messages.map(|message| Record::of_message(n(5), &message).unwrap());
        let lines = narrated(records.into_iter().chain([Record::Unreachable(n(2))]));
        assert_eq!(
            lines,
            [
                "Vote granted for Node 5 in term 3.",
                "Vote denied for Node 5 in term 3.",
                "Node 1 accepted AppendEntries RPC from 5.",
                "Node 1 rejected AppendEntries RPC from 5.",
                "Error occurred while sending RPC to Node 2.",
            ]
        );
    }

    #[test]
    fn operations_are_narrated_when_they_come_and_when_they_are_committed() {
        let payloads = [Payload::Noop, Payload::Data(set("x", "6"))];
        let entries: Entries = payloads
            .into_iter()
            .zip(1..)
            .map(|(payload, index)| Entry {
                index: LogIndex::new(index),
                term: Term::new(1),
                payload,
            })
            .collect();
        let applied = |leading| Record::Applied { leading, entries: entries.clone() };
        let lines = narrated([
            Record::Received(set("x", "6")),
            Record::Read("x".into()),
            applied(true),
            applied(false),
        ]);
        assert_eq!(
            lines,
            [
                "Node 1 (leader) received an SET x 6 request.",
                "Node 1 (leader) received an GET x request.",
                "Node 1 (leader) committed the entry NO-OP to the state machine.",
                "Node 1 (leader) committed the entry SET x 6 to the state machine.",
                "Node 1 (follower) committed the entry NO-OP to the state machine.",
                "Node 1 (follower) committed the entry SET x 6 to the state machine.",
            ]
        );
        let long = narrated([Record::Received(set("x", &"v".repeat(1_000)))]);
        assert!(long[0].len() < 260 && long[0].ends_with("vv.. request."), "{long:?}");
    }
}
