//! Raft messages on the simulated network. They are encoded, so that every run also tests the
//! codec.

use bytes::{Bytes, BytesMut};
use kv_core::ClockReport;
use raft::{AppendOutcome, Message, NodeHeartbeat, ReadLeaseMessage};
use stdx::{LogIndex, NodeId, Term};

/// The label of a node heartbeat, which is not a message of the group.
const HEARTBEAT: &str = "pulse";

/// The label of a message of the read lease protocol.
const READ_LEASE: &str = "read-lease";

/// An encoded message.
#[derive(Clone, Debug)]
pub struct Packet {
    bytes: Bytes,
    label: &'static str,
    is_reply: bool,
    words: [u64; 3],
    /// The sender's clock readings, sent periodically.
    pub(crate) report: Option<ClockReport>,
}

impl Packet {
    /// Encodes a message.
    #[must_use]
    pub fn encode(message: &Message) -> Self {
        let mut buffer = BytesMut::new();
        raft::wire::encode(message, &mut buffer);
        let (label, is_reply, a, b) = describe(message);
        Self {
            bytes: buffer.freeze(),
            label,
            is_reply,
            words: [message.term().get(), a, b],
            report: None,
        }
    }

    pub(crate) fn of_heartbeat(heartbeat: &NodeHeartbeat) -> Self {
        Self {
            bytes: heartbeat.bytes().clone(),
            label: HEARTBEAT,
            is_reply: false,
            words: [0, heartbeat.bytes().len() as u64, 0],
            report: None,
        }
    }

    pub(crate) fn of_read_lease(message: ReadLeaseMessage) -> Self {
        let mut buffer = BytesMut::new();
        raft::wire::encode_read_lease(message, &mut buffer);
        let (kind, term, number) = match message {
            ReadLeaseMessage::Request { term, serial, .. } => (1, term, serial),
            ReadLeaseMessage::Grant { term, serial, .. } => (2, term, serial),
            ReadLeaseMessage::Revoke { term, grant } => (3, term, grant),
            ReadLeaseMessage::Revoked { term, grant } => (4, term, grant),
            _ => (0, Term::ZERO, 0),
        };
        Self {
            bytes: buffer.freeze(),
            label: READ_LEASE,
            is_reply: kind % 2 == 0,
            words: [term.get(), kind, number],
            report: None,
        }
    }

    /// The read lease message, if it is one.
    pub(crate) fn read_lease(&self) -> Option<ReadLeaseMessage> {
        let decode = || raft::wire::decode_read_lease(&mut self.bytes.clone());
        let message = (self.label == READ_LEASE).then(decode)?;
        Some(message.expect("the codec reads what it wrote"))
    }

    /// The node heartbeat, if it is one.
    pub(crate) fn heartbeat(&self) -> Option<NodeHeartbeat> {
        let heartbeat =
            (self.label == HEARTBEAT).then(|| NodeHeartbeat::decode(self.bytes.clone()))?;
        Some(heartbeat.expect("the codec reads what it wrote"))
    }

    /// Decodes it.
    ///
    /// # Panics
    ///
    /// When the codec can't read what it wrote.
    #[must_use]
    pub fn decode(self) -> Message {
        let mut bytes = self.bytes;
        raft::wire::decode(&mut bytes).expect("the codec reads what it wrote")
    }
}

impl sim::Message for Packet {
    fn bytes(&self) -> usize {
        self.bytes.len()
    }

    fn label(&self) -> &'static str {
        self.label
    }

    fn is_reply(&self) -> bool {
        self.is_reply
    }

    fn words(&self) -> [u64; 3] {
        self.words
    }

    fn describe(&self) -> String {
        if self.label == HEARTBEAT {
            return "NodeHeartbeat".to_owned();
        }
        if let Some(message) = self.read_lease() {
            return format!("ReadLease{message:?}");
        }
        in_words(&self.clone().decode())
    }
}

/// A message's name, whether it is a reply, and its two most informative numbers.
fn describe(message: &Message) -> (&'static str, bool, u64, u64) {
    match message {
        Message::RequestPreVote(m) => ("prevote?", false, m.last_index.get(), m.last_term.get()),
        Message::RequestPreVoteReply(m) => ("prevote", true, u64::from(m.granted), 0),
        Message::RequestVote(m) => ("vote?", false, m.last_index.get(), m.last_term.get()),
        Message::RequestVoteReply(m) => ("vote", true, u64::from(m.granted), 0),
        Message::AppendEntries(m) => {
            let count = m.entries.len() as u64;
            ("append?", false, m.prev_index.get(), count)
        }
        Message::AppendEntriesReply(m) => match m.outcome {
            AppendOutcome::Accepted { matched, received } => {
                ("append", true, matched.get(), received.get())
            }
            AppendOutcome::Rejected { prev_index, hint_index, .. } => {
                ("refused", true, prev_index.get(), hint_index.get())
            }
        },
        Message::InstallSnapshot(m) => ("snap?", false, m.base.index.get(), m.offset),
        Message::InstallSnapshotReply(m) => match m.outcome {
            raft::SnapshotOutcome::Received { offset } => ("snap", true, 0, offset),
            raft::SnapshotOutcome::Installed { index } => ("snapped", true, index.get(), 0),
        },
        Message::TimeoutNow(m) => ("timeout!", false, u64::from(m.number), 0),
        Message::ReadIndex(m) => ("read?", false, m.batch, 0),
        Message::SnapshotOffer(m) => ("offer", false, m.source.get(), m.floor.get()),
        Message::PullSnapshot(m) => ("pull?", false, m.offset, m.floor.get()),
        Message::SnapshotPiece(m) => ("pull", true, m.base.index.get(), m.offset),
        Message::ReadIndexReply(m) => ("read", true, m.batch, m.index.map_or(0, LogIndex::get)),
    }
}

/// A message's type and main fields, named as in the Raft paper.
fn in_words(message: &Message) -> String {
    let last = |index: LogIndex, term: Term| {
        format!("lastLogIndex {}, lastLogTerm {}", index.get(), term.get())
    };
    let vote = |granted| (if granted { "granted" } else { "denied" }).to_owned();
    let (name, fields) = match message {
        Message::RequestPreVote(m) => ("PreVote", last(m.last_index, m.last_term)),
        Message::RequestPreVoteReply(m) => ("PreVoteReply", vote(m.granted)),
        Message::RequestVote(m) => ("RequestVote", last(m.last_index, m.last_term)),
        Message::RequestVoteReply(m) => ("VoteReply", vote(m.granted)),
        Message::AppendEntries(m) => {
            let (previous, commit) = (m.prev_index.get(), m.commit.get());
            let fields = format!("prevLogIndex {previous}, leaderCommit {commit}");
            match m.entries.len() {
                0 => ("Heartbeat", fields),
                count => ("AppendEntries", format!("{fields}, entries {count}")),
            }
        }
        Message::AppendEntriesReply(m) => match m.outcome {
            AppendOutcome::Accepted { matched, .. } => {
                ("Ack", format!("matchIndex {}", matched.get()))
            }
            AppendOutcome::Rejected { prev_index, .. } => {
                ("Reject", format!("no match at {}", prev_index.get()))
            }
        },
        Message::InstallSnapshot(m) => ("InstallSnapshot", format!("offset {}", m.offset)),
        Message::InstallSnapshotReply(_) => ("SnapshotReply", String::new()),
        Message::TimeoutNow(_) => ("TimeoutNow", String::new()),
        Message::ReadIndex(_) => ("ReadIndex", String::new()),
        Message::ReadIndexReply(_) => ("ReadIndexReply", String::new()),
        Message::SnapshotOffer(m) => ("SnapshotOffer", format!("source {}", m.source)),
        Message::PullSnapshot(m) => ("PullSnapshot", format!("offset {}", m.offset)),
        Message::SnapshotPiece(m) => ("SnapshotChunk", format!("offset {}", m.offset)),
    };
    let separator = if fields.is_empty() { "" } else { ", " };
    format!("{name} (term {}{separator}{fields})", message.term().get())
}

/// The candidate to which a message grants a vote, if any.
pub(crate) fn granted_vote(to: NodeId, message: &Message) -> Option<(Term, NodeId)> {
    match message {
        Message::RequestVoteReply(reply) if reply.granted => Some((reply.term, to)),
        _ => None,
    }
}
