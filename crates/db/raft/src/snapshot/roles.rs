//! How a leader sends a snapshot, and how a follower accepts one.

use core::mem;

use stdx::{Instant, LogIndex, NodeId};

use super::{Chunk, ChunkRead, Receiving, ReplyTo, SnapshotAction, SnapshotFailure};
use crate::entry::LogBase;
use crate::event::{Event, Misbehaviour};
use crate::message::{InstallSnapshot, InstallSnapshotReply, SnapshotId, SnapshotOutcome};
use crate::node::Node;
use crate::planted::planted;
use crate::progress::{Flow, Peer, Sending};
use crate::raft::Raft;
use crate::replication::Leader;
use crate::role::Role;

impl Raft {
    /// The answer to [`SnapshotAction::ReadChunk`].
    pub fn on_snapshot_chunk_read(&mut self, now: Instant, chunk: ChunkRead) {
        self.node.advance_clock(now);
        let (to, snapshot) = (chunk.to, chunk.snapshot);
        if let Role::Leader(leader) = &mut self.role {
            leader.send_chunk(&mut self.node, chunk);
        } else {
            self.node.answer_pull(chunk);
        }
        // The transfer may have ended before the driver chose a snapshot for it.
        if self.role.snapshot_for(&self.node, to) != Some(snapshot) {
            let release = SnapshotAction::Release { to, snapshot };
            self.node.snapshots.actions.push_back(release);
        }
    }

    /// The answer to [`SnapshotAction::StoreChunk`]: the first `bytes` are held.
    pub fn on_snapshot_chunk_stored(&mut self, now: Instant, snapshot: SnapshotId, bytes: u64) {
        self.node.advance_clock(now);
        let Some(receiving) = &mut self.node.snapshots.receiving else {
            return;
        };
        let Some(done) = receiving.storing.filter(|_| receiving.snapshot == snapshot) else {
            return;
        };
        receiving.storing = None;
        receiving.held = bytes;
        let to = receiving.reply_to;
        let base = receiving.base.clone();
        if !done {
            let outcome = SnapshotOutcome::Received { offset: bytes };
            self.node.reply_to_chunk(to, snapshot, outcome);
            self.node.pull_next();
        } else if self.node.is_needless(&base) {
            self.node.acknowledge_base(to, snapshot, &base);
        } else if let Some(receiving) = &mut self.node.snapshots.receiving {
            receiving.installing = true;
            self.node.snapshots.actions.push_back(SnapshotAction::Install { snapshot, base });
        }
    }

    /// The answer to [`SnapshotAction::Install`]: the state machine is now at the snapshot's base.
    pub fn on_snapshot_installed(&mut self, now: Instant, snapshot: SnapshotId) {
        let Self { role, node } = self;
        node.advance_clock(now);
        let this =
            |receiving: &mut Receiving| receiving.installing && receiving.snapshot == snapshot;
        let Some(receiving) = node.snapshots.receiving.take_if(this) else {
            return;
        };
        node.snapshots.pulling = None;
        let base = receiving.base;
        if base.index > node.commit || planted!(node.config, SnapshotOverNewer) {
            if !node.log.matches(base.index, base.term) || planted!(node.config, SnapshotOverNewer)
            {
                node.replace_log(&base);
            }
            node.commit = node.commit.max(base.index);
        }
        node.handed = node.handed.max(base.index);
        node.applied = node.applied.max(base.index);
        node.fetches.forget_applying();
        node.emit(Event::SnapshotInstalled { index: base.index });
        node.readers.on_applied(node.applied, &mut node.events);
        if let Role::Follower(follower) = role {
            follower.verified = follower.verified.max(node.commit);
            if follower.leader == Some(receiving.reply_to.leader) {
                node.acknowledge_base(receiving.reply_to, snapshot, &base);
            }
        }
    }

    /// Reports that a [`SnapshotAction`] failed.
    pub fn on_snapshot_failed(&mut self, now: Instant, failure: SnapshotFailure) {
        self.node.advance_clock(now);
        match failure {
            SnapshotFailure::Read { to } if !self.role.is_leader() => {
                self.node.snapshots.pull_failed(to, &self.node.config);
            }
            SnapshotFailure::Read { to } => {
                let now = self.node.now;
                if let Role::Leader(leader) = &mut self.role
                    && let Some(Peer { flow: Flow::Snapshot(sending), .. }) = leader.peer_mut(to)
                {
                    // Restart with a new snapshot, after a pause.
                    *sending = Sending { since: now, ..Sending::default() };
                }
            }
            SnapshotFailure::Receive { snapshot } => {
                self.node.snapshots.receiving.take_if(|receiving| receiving.snapshot == snapshot);
            }
        }
    }

    /// Compacts the log through `through`, which the state machine holds durably.
    ///
    /// Returns the log's new base, to be given to storage; `None` if there is nothing to compact.
    /// Followers that still need those entries will get a snapshot: see [`Self::progress`] before
    /// compacting.
    ///
    /// # Panics
    ///
    /// When `through` isn't applied.
    pub fn compact(&mut self, through: LogIndex) -> Option<LogBase> {
        assert!(through <= self.node.applied, "only what was applied can be compacted");
        if through <= self.node.log.base().index || through > self.node.persister.durable() {
            return None;
        }
        let base = self.node.base_at(through)?;
        self.node.log.compact(base.clone());
        self.node.memberships.compact(through);
        Some(base)
    }
}

impl Role {
    /// The snapshot that is being sent to a node.
    fn snapshot_for(&self, node: &Node, to: NodeId) -> Option<SnapshotId> {
        let Self::Leader(leader) = self else {
            return node.snapshots.pulled.iter().find(|it| it.by == to)?.snapshot;
        };
        match &leader.peer(to)?.flow {
            Flow::Snapshot(sending) => sending.snapshot.as_ref().map(|(id, _)| *id),
            _ => None,
        }
    }

    pub(crate) fn on_install_snapshot_reply(
        &mut self,
        node: &mut Node,
        from: NodeId,
        reply: InstallSnapshotReply,
    ) {
        let Self::Leader(leader) = self else {
            return;
        };
        if !leader.on_contact(node, from, reply.term, reply.session, reply.round, reply.promise) {
            return;
        }
        let (floor, last) = (node.log.base().index, node.log.last_index());
        let Some(peer) = leader.peer_mut(from) else {
            return;
        };
        match reply.outcome {
            SnapshotOutcome::Received { offset } => {
                let Flow::Snapshot(sending) = &mut peer.flow else {
                    return;
                };
                if sending.source.is_some() {
                    sending.pulled(node.now, offset);
                    return;
                }
                let same = sending.snapshot.as_ref().is_some_and(|(id, _)| *id == reply.snapshot);
                if !same || sending.reading {
                    return;
                }
                // Only progress triggers a chunk; the timer retransmits. A chunk in reply to a
                // duplicate acknowledgement would duplicate every later chunk too.
                if mem::replace(&mut sending.offset, offset) < offset {
                    let action = sending.next_chunk(from, floor, node.now, &node.config);
                    node.snapshots.actions.push_back(action);
                }
            }
            SnapshotOutcome::Installed { index } => {
                if index > last {
                    node.misbehaved(from, Misbehaviour::AcknowledgedTooMuch);
                    return;
                }
                peer.matched = peer.matched.max(index);
                peer.next = peer.next.max(peer.matched.next());
                if matches!(peer.flow, Flow::Snapshot(_)) {
                    let flow = mem::replace(&mut peer.flow, Flow::Probe { waiting: false });
                    peer.replicate_after(index);
                    node.snapshots.release(from, &flow);
                    node.emit(Event::SnapshotSent { to: from, index });
                }
                self.advance_commit(node);
                if let Self::Leader(leader) = self {
                    leader.continue_transfer(node, from);
                }
            }
        }
    }

    pub(crate) fn on_install_snapshot(
        &mut self,
        node: &mut Node,
        from: NodeId,
        chunk: InstallSnapshot,
    ) {
        let to = ReplyTo { leader: from, session: chunk.session, round: chunk.round };
        if !self.on_leader_contact(node, from, chunk.term, chunk.revoked, chunk.lease) {
            if chunk.term < node.hard_state.term {
                let outcome = SnapshotOutcome::Received { offset: 0 };
                node.reply_to_chunk(to, chunk.snapshot, outcome);
            }
            return;
        }
        if chunk.base.term > chunk.term {
            node.misbehaved(from, Misbehaviour::EntriesOutOfOrder);
            return;
        }
        if node.is_needless(&chunk.base) {
            node.acknowledge_base(to, chunk.snapshot, &chunk.base);
            return;
        }
        if crc32c::crc32c(&chunk.data) != chunk.crc {
            node.misbehaved(from, Misbehaviour::ChunkChecksum);
            return;
        }
        // The leader now sends the snapshot itself.
        node.snapshots.pulling = None;
        let chunk = Chunk {
            base: chunk.base,
            snapshot: chunk.snapshot,
            offset: chunk.offset,
            done: chunk.done,
            data: chunk.data,
        };
        node.take_chunk(to, chunk);
    }
}

impl Leader {
    fn send_chunk(&mut self, node: &mut Node, chunk: ChunkRead) {
        let base = node.base_at(chunk.index);
        let term = node.hard_state.term;
        self.refresh_grants(node);
        let lease = self.lease_grant(node);
        let (round, revoked) = (self.rounds.current(), self.tickets_revoked());
        let Some(peer) = self.peer_mut(chunk.to) else {
            return;
        };
        let session = peer.session;
        let Flow::Snapshot(sending) = &mut peer.flow else {
            return;
        };
        if !sending.reading || chunk.offset != sending.offset {
            return;
        }
        sending.reading = false;
        sending.since = node.now;
        let base = match &sending.snapshot {
            Some((snapshot, base)) if *snapshot == chunk.snapshot => base.clone(),
            Some(_) => return,
            None => {
                let Some(base) = base else {
                    // Compacted meanwhile: the next attempt takes a newer snapshot.
                    return;
                };
                sending.snapshot = Some((chunk.snapshot, base.clone()));
                base
            }
        };
        let message = InstallSnapshot {
            term,
            session,
            round,
            revoked,
            lease,
            base,
            snapshot: chunk.snapshot,
            offset: chunk.offset,
            crc: crc32c::crc32c(&chunk.data),
            done: chunk.done,
            data: chunk.data,
        };
        node.outbox.send(chunk.to, message);
    }
}
