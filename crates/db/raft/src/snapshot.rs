//! Snapshot transfer to followers that need compacted entries.
//!
//! The snapshot is opaque to the core, which asks the sender's driver for each chunk and the
//! receiver's driver to store it. The sender gives each snapshot an id, and the receiver reports
//! how many bytes of that id it holds, so transfers resume. Each chunk has a CRC32C.

mod roles;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use stdx::{Instant, LogIndex, NodeId};

use crate::config::Config;
use crate::entry::LogBase;
use crate::event::Event;
use crate::log::Memberships;
use crate::message::{InstallSnapshotReply, Round, Session, SnapshotId, SnapshotOutcome};
use crate::nearest::{Pulled, Pulling};
use crate::node::Node;
use crate::persist::Refusal;
use crate::planted::planted;
use crate::progress::{Flow, Sending};

/// A snapshot action for the driver.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum SnapshotAction {
    /// At the sender: read a chunk and answer with [`crate::Raft::on_snapshot_chunk_read`] or
    /// `on_snapshot_failed`.
    ReadChunk {
        /// The follower it is for.
        to: NodeId,
        /// Which snapshot; `None`: take one (or choose a recent one) at an applied index not before
        /// [`crate::Raft::base`], and return its id.
        snapshot: Option<SnapshotId>,
        /// The chunk's offset.
        offset: u64,
        /// The chunk's maximum size.
        bytes_max: usize,
        /// The minimum index of a usable snapshot.
        floor: LogIndex,
    },
    /// At the sender: this follower no longer needs that snapshot.
    Release {
        /// The follower.
        to: NodeId,
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// At the receiver: write the chunk at its offset (offset 0 begins a new file), and answer with
    /// [`crate::Raft::on_snapshot_chunk_stored`] or `on_snapshot_failed`.
    StoreChunk {
        /// The sender.
        from: NodeId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The chunk's offset.
        offset: u64,
        /// The chunk.
        data: Bytes,
    },
    /// At the receiver: all chunks are stored. Replace the state machine's state, durably and
    /// atomically, and keep `base` with it; then call [`crate::Raft::on_snapshot_installed`] or
    /// `on_snapshot_failed`. Until then no committed entries are handed out.
    Install {
        /// The snapshot.
        snapshot: SnapshotId,
        /// The snapshot's log position and membership.
        base: LogBase,
    },
    /// At the receiver: discard the stored chunks.
    Discard {
        /// The snapshot.
        snapshot: SnapshotId,
    },
}

/// The answer to [`SnapshotAction::ReadChunk`].
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct ChunkRead {
    /// The follower, as in the request.
    pub to: NodeId,
    /// The snapshot, as asked or chosen. Ids of one node never repeat, not even after
    /// a restart, unless the bytes are the same.
    pub snapshot: SnapshotId,
    /// The applied index the snapshot was taken at.
    pub index: LogIndex,
    /// The offset, as in the request.
    pub offset: u64,
    /// The chunk.
    pub data: Bytes,
    /// Whether it is the last one.
    pub done: bool,
}

/// A snapshot action that failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SnapshotFailure {
    /// Reading for this follower; the transfer starts over later.
    Read {
        /// The follower.
        to: NodeId,
    },
    /// Storing or installing; all received chunks are discarded.
    Receive {
        /// The snapshot.
        snapshot: SnapshotId,
    },
}

/// A member's snapshot transfers, except those that it sends as leader ([`Sending`]).
#[derive(Clone, Debug, Default)]
pub(crate) struct Snapshots {
    pub(crate) actions: VecDeque<SnapshotAction>,
    pub(crate) receiving: Option<Receiving>,
    /// The snapshot that this node pulls from a member other than the leader.
    pub(crate) pulling: Option<Pulling>,
    /// The snapshots that other members pull from this node.
    pub(crate) pulled: Vec<Pulled>,
}

/// A snapshot being received.
#[derive(Clone, Debug)]
pub(crate) struct Receiving {
    reply_to: ReplyTo,
    pub(crate) snapshot: SnapshotId,
    pub(crate) base: LogBase,
    /// The number of bytes stored.
    pub(crate) held: u64,
    /// The driver is storing a chunk; whether it is the last one.
    storing: Option<bool>,
    installing: bool,
}

/// The leader that receives a snapshot's progress reports, and the request fields that they echo.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReplyTo {
    pub(crate) leader: NodeId,
    pub(crate) session: Session,
    pub(crate) round: Round,
}

impl Receiving {
    /// Whether further chunks must wait for the driver.
    pub(crate) const fn is_busy(&self) -> bool {
        self.installing || self.storing.is_some()
    }
}

/// A snapshot chunk from any sender, with a verified checksum.
#[derive(Clone, Debug)]
pub(crate) struct Chunk {
    pub(crate) base: LogBase,
    pub(crate) snapshot: SnapshotId,
    pub(crate) offset: u64,
    pub(crate) done: bool,
    pub(crate) data: Bytes,
}

impl Sending {
    /// The action that reads the follower's next chunk.
    pub(crate) fn next_chunk(
        &mut self,
        to: NodeId,
        floor: LogIndex,
        now: Instant,
        config: &Config,
    ) -> SnapshotAction {
        self.reading = true;
        self.since = now;
        SnapshotAction::ReadChunk {
            to,
            snapshot: self.snapshot.as_ref().map(|(snapshot, _)| *snapshot),
            offset: self.offset,
            bytes_max: config.snapshot_chunk_bytes,
            floor,
        }
    }
}

impl Node {
    /// The log base of a snapshot taken at an applied index.
    pub(crate) fn base_at(&self, index: LogIndex) -> Option<LogBase> {
        if index > self.applied {
            return None;
        }
        let term = self.log.term_at(index)?;
        let membership = Arc::clone(self.memberships.at(index));
        Some(LogBase { index, term, membership })
    }

    /// Stores the next chunk.
    pub(crate) fn take_chunk(&mut self, to: ReplyTo, chunk: Chunk) {
        let known = self.snapshots.receiving.as_ref().is_some_and(|receiving| {
            receiving.snapshot == chunk.snapshot && receiving.base == chunk.base
        });
        if !known {
            if self.snapshots.is_installing() {
                return;
            }
            self.snapshots.discard_received();
            self.snapshots.receiving = Some(Receiving {
                reply_to: to,
                snapshot: chunk.snapshot,
                base: chunk.base,
                held: 0,
                storing: None,
                installing: false,
            });
        }
        let receiving = self.snapshots.receiving.as_mut().expect("there is one by now");
        receiving.reply_to = to;
        if receiving.is_busy() {
            return;
        }
        if chunk.offset != receiving.held {
            // A pulling follower asks again when the leader repeats its offer. Asking after every
            // duplicate chunk would duplicate all later chunks.
            if self.snapshots.pulling.is_none() {
                let outcome = SnapshotOutcome::Received { offset: receiving.held };
                self.reply_to_chunk(to, chunk.snapshot, outcome);
            }
            return;
        }
        receiving.storing = Some(chunk.done);
        self.snapshots.actions.push_back(SnapshotAction::StoreChunk {
            from: to.leader,
            snapshot: chunk.snapshot,
            offset: chunk.offset,
            data: chunk.data,
        });
    }

    /// Whether everything that a snapshot covers is committed here. If the log contains the
    /// snapshot's last entry, it matches the leader's committed log, so the commit index advances
    /// to that entry.
    pub(crate) fn is_needless(&mut self, base: &LogBase) -> bool {
        if planted!(self.config, SnapshotOverNewer) {
            return false;
        }
        if base.index > self.commit && self.log.matches(base.index, base.term) {
            self.commit_to(base.index);
        }
        base.index <= self.commit
    }

    pub(crate) fn acknowledge_base(&mut self, to: ReplyTo, snapshot: SnapshotId, base: &LogBase) {
        let same = |receiving: &Receiving| receiving.snapshot == snapshot && !receiving.installing;
        if self.snapshots.receiving.as_ref().is_some_and(same) {
            self.snapshots.discard_received();
        }
        self.acknowledge_installed(to, snapshot, base.index);
    }

    /// Acknowledges everything through an index to the leader, once it is durable.
    pub(crate) fn acknowledge_installed(
        &mut self,
        to: ReplyTo,
        snapshot: SnapshotId,
        index: LogIndex,
    ) {
        let outcome = SnapshotOutcome::Installed { index };
        let ReplyTo { leader, session, round } = to;
        let (term, promise) = (self.hard_state.term, self.promise_span());
        let reply = InstallSnapshotReply { term, session, round, promise, snapshot, outcome };
        let after = self.persister.after_entry(index);
        self.outbox.promise(&self.persister, after, leader, reply);
    }

    fn reply_to_chunk(&mut self, to: ReplyTo, snapshot: SnapshotId, outcome: SnapshotOutcome) {
        let ReplyTo { leader, session, round } = to;
        let (term, promise) = (self.hard_state.term, self.promise_span());
        let reply = InstallSnapshotReply { term, session, round, promise, snapshot, outcome };
        self.outbox.send(leader, Refusal::snapshot(reply));
    }

    fn replace_log(&mut self, base: &LogBase) {
        let from = self.log.base().index.next();
        if self.log.last_index() >= from {
            self.emit(Event::Truncated { from });
        }
        self.log.reset(base);
        self.persister.reset(base.clone());
        self.memberships = Memberships::new(base, Vec::new());
        self.note_appended(0);
        self.read_leases.release();
        let membership = Arc::clone(&base.membership);
        self.emit(Event::MembershipChanged { index: base.index, membership });
        if planted!(self.config, SnapshotOverNewer) {
            self.commit = base.index;
            self.handed = base.index;
            self.applied = base.index;
        }
    }
}

impl Snapshots {
    pub(crate) fn is_installing(&self) -> bool {
        self.receiving.as_ref().is_some_and(|receiving| receiving.installing)
    }

    pub(crate) fn release(&mut self, to: NodeId, flow: &Flow) {
        if let Flow::Snapshot(sending) = flow
            && let Some((snapshot, _)) = &sending.snapshot
        {
            let snapshot = *snapshot;
            self.actions.push_back(SnapshotAction::Release { to, snapshot });
        }
    }

    fn discard_received(&mut self) {
        if let Some(receiving) = self.receiving.take() {
            let snapshot = receiving.snapshot;
            self.actions.push_back(SnapshotAction::Discard { snapshot });
        }
    }
}
