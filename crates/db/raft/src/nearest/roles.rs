//! How a leader offers a nearby source, and how members answer offers and pulls.

use stdx::NodeId;

use super::{Pulled, Pulling, source_for};
use crate::event::Misbehaviour;
use crate::message::{PullSnapshot, Round, SnapshotId, SnapshotOffer, SnapshotPiece};
use crate::node::Node;
use crate::progress::{Flow, Peer, Sending};
use crate::replication::Leader;
use crate::role::Role;
use crate::snapshot::{Chunk, ReplyTo};

impl Role {
    /// Handles the leader's choice of a source. If the snapshot is no longer needed, acknowledges
    /// it immediately.
    pub(crate) fn on_snapshot_offer(&self, node: &mut Node, from: NodeId, offer: SnapshotOffer) {
        if offer.term != node.hard_state.term || self.leader(node) != Some(from) || self.is_leader()
        {
            return;
        }
        // Round 0 never extends a lease: these are not replies to a round.
        let reply_to = ReplyTo { leader: from, session: offer.session, round: Round(0) };
        if offer.floor <= node.commit {
            // The current leader's log contains every entry that is committed here.
            node.acknowledge_installed(reply_to, SnapshotId(0), node.commit);
            return;
        }
        node.snapshots.pulling =
            Some(Pulling { reply_to, source: offer.source, floor: offer.floor });
        node.pull_next();
    }

    /// Handles a follower's request for a chunk.
    pub(crate) fn on_pull_snapshot(&self, node: &mut Node, from: NodeId, question: PullSnapshot) {
        let member = node.memberships.current().contains(from);
        let busy = node.snapshots.is_installing();
        if self.is_leader() || !member || busy || node.applied < question.floor {
            return;
        }
        let mut pulled = Pulled {
            by: from,
            snapshot: question.snapshot,
            base: None,
            offset: question.offset,
            floor: question.floor,
            reading: true,
            since: node.now,
        };
        if let Some(at) = node.snapshots.pulled.iter().position(|known| known.by == from) {
            if node.snapshots.pulled[at].reading {
                return;
            }
            let known = node.snapshots.pulled.remove(at);
            // A repeated or delayed request must not take another snapshot: the follower would start
            // over with it, and two requests in flight would restart each other forever.
            let is_usable = known.base.as_ref().is_some_and(|it| it.index >= question.floor);
            if is_usable && known.snapshot != question.snapshot {
                (pulled.snapshot, pulled.offset) = (known.snapshot, 0);
            }
            pulled.base = known.base;
        }
        let read = pulled.next_chunk(&node.config);
        node.snapshots.actions.push_back(read);
        node.snapshots.pulled.push(pulled);
    }

    /// Handles a chunk from the source.
    pub(crate) fn on_snapshot_chunk(&self, node: &mut Node, from: NodeId, chunk: SnapshotPiece) {
        let Some(pulling) = node.snapshots.pulling.filter(|it| it.source == from) else {
            return;
        };
        // A new leader makes its own offer, if one is needed.
        if self.leader(node) != Some(pulling.reply_to.leader) || chunk.base.index < pulling.floor {
            return;
        }
        if chunk.base.term > node.hard_state.term {
            node.misbehaved(from, Misbehaviour::EntriesOutOfOrder);
            return;
        }
        if node.is_needless(&chunk.base) {
            node.acknowledge_base(pulling.reply_to, chunk.snapshot, &chunk.base);
            return;
        }
        if crc32c::crc32c(&chunk.data) != chunk.crc {
            node.misbehaved(from, Misbehaviour::ChunkChecksum);
            return;
        }
        let chunk = Chunk {
            base: chunk.base,
            snapshot: chunk.snapshot,
            offset: chunk.offset,
            done: chunk.done,
            data: chunk.data,
        };
        node.take_chunk(pulling.reply_to, chunk);
    }
}

impl Leader {
    /// Starts the pending snapshot transfers, each from the nearest member.
    pub(crate) fn begin_snapshots(&mut self, node: &mut Node) {
        let floor = node.log.base().index;
        let (now, timeout) = (node.now, node.config.election_timeout_min);
        let fit = |peer: &Peer| {
            matches!(peer.flow, Flow::Replicate(_))
                && peer.commit_sent >= floor
                && now.since(peer.last_contact) < timeout
        };
        let members = node.memberships.current();
        let waits = |peer: &Peer| matches!(&peer.flow, Flow::Snapshot(it) if it.undecided);
        while let Some(at) = self.peers.iter().position(waits) {
            let to = self.peers[at].id;
            let source = source_for(to, node.id, members, &self.peers, fit);
            let peer = &mut self.peers[at];
            let mut sending =
                Sending { source, since: node.now, moved: node.now, ..Sending::default() };
            if source.is_none() {
                let action = sending.next_chunk(to, floor, now, &node.config);
                node.snapshots.actions.push_back(action);
            }
            let offer = sending.offer(node.hard_state.term, peer.session, floor);
            peer.flow = Flow::Snapshot(sending);
            if let Some(offer) = offer {
                node.outbox.send(to, offer);
            }
        }
    }

    /// Supervises snapshot transfers: resends what seems lost, and sends this node's own snapshot
    /// if a source does not deliver.
    pub(crate) fn supervise_snapshots(&mut self, node: &mut Node) {
        let floor = node.log.base().index;
        let timeout = node.config.election_timeout_min;
        for peer in &mut self.peers {
            let Flow::Snapshot(sending) = &mut peer.flow else {
                continue;
            };
            let is_live = node.now.since(peer.last_contact) <= timeout;
            let waited = node.now.since(sending.since.max(peer.overtaken_at)) >= timeout;
            if sending.reading || !waited || !is_live {
                continue;
            }
            let stuck = node.now.since(sending.moved) >= node.config.election_timeout_max * 2;
            if sending.source.is_some() && stuck {
                *sending = Sending::default();
            }
            sending.since = node.now;
            if let Some(offer) = sending.offer(node.hard_state.term, peer.session, floor) {
                node.outbox.send(peer.id, offer);
            } else {
                let action = sending.next_chunk(peer.id, floor, node.now, &node.config);
                node.snapshots.actions.push_back(action);
            }
        }
    }
}
