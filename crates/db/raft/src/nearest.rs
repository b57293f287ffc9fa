//! Snapshot delegation: a follower pulls its snapshot from a member in its own zone.
//!
//! A leader that must send a snapshot to another zone picks a caught-up member there and tells the
//! follower to *pull* from it. Only progress reports cross zones.
//!
//! **Safety.** Applied entries are committed and identical everywhere, so any member's snapshot
//! represents the same log. The follower installs it by the usual rules, and acknowledges it to the
//! leader under the session named in the leader's offer. The source guarantees nothing. Its replies
//! carry its term, so a follower that learns of a newer term stops acknowledging to the old leader
//! before it could acknowledge entries that this leader lacks.
//!
//! Delegation is best-effort. Without progress the leader repeats its offer, and eventually sends
//! its own snapshot. The source discards abandoned pulls.

mod roles;

use stdx::{Instant, LogIndex, NodeId, Term};

use crate::config::Config;
use crate::entry::LogBase;
use crate::membership::Membership;
use crate::message::{PullSnapshot, Session, SnapshotId, SnapshotOffer, SnapshotPiece};
use crate::node::Node;
use crate::progress::{Peer, Sending};
use crate::snapshot::{ChunkRead, ReplyTo, SnapshotAction, Snapshots};

/// The follower's state of a delegated snapshot transfer.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pulling {
    /// The leader that made the offer.
    reply_to: ReplyTo,
    source: NodeId,
    floor: LogIndex,
}

/// The source's state of a delegated snapshot transfer.
#[derive(Clone, Debug)]
pub(crate) struct Pulled {
    pub(crate) by: NodeId,
    pub(crate) snapshot: Option<SnapshotId>,
    /// The base of the last chunk sent. The log may be compacted past it during the transfer.
    base: Option<LogBase>,
    offset: u64,
    floor: LogIndex,
    /// The driver is reading a chunk.
    reading: bool,
    since: Instant,
}

/// The best source for a follower: the least lagging member in its zone, unless the leader is in
/// that zone.
fn source_for(
    to: NodeId,
    leader: NodeId,
    members: &Membership,
    peers: &[Peer],
    fit: impl Fn(&Peer) -> bool,
) -> Option<NodeId> {
    let zones = &members.zones;
    let home = zones.home(to)?;
    if zones.home(leader) == Some(home) {
        return None;
    }
    let near = |peer: &&Peer| peer.id != to && zones.home(peer.id) == Some(home);
    let sources = peers.iter().filter(near).filter(|peer| fit(peer));
    sources.max_by_key(|peer| (peer.matched, core::cmp::Reverse(peer.id))).map(|peer| peer.id)
}

impl Node {
    /// Requests the next chunk from the source, unless one is being stored.
    pub(crate) fn pull_next(&mut self) {
        let Some(pulling) = self.snapshots.pulling else {
            return;
        };
        let (snapshot, offset) = match &self.snapshots.receiving {
            Some(receiving) if receiving.is_busy() => return,
            // Resume a partial snapshot only if it reaches the floor.
            Some(receiving) if receiving.base.index >= pulling.floor => {
                (Some(receiving.snapshot), receiving.held)
            }
            _ => (None, 0),
        };
        let question =
            PullSnapshot { term: self.hard_state.term, snapshot, offset, floor: pulling.floor };
        self.outbox.send(pulling.source, question);
    }

    /// The driver has read a chunk for a pulling follower.
    pub(crate) fn answer_pull(&mut self, chunk: ChunkRead) {
        let base = self.base_at(chunk.index);
        let term = self.hard_state.term;
        let Some(pulled) = self.snapshots.pulled.iter_mut().find(|it| it.by == chunk.to) else {
            return;
        };
        let awaited = core::mem::take(&mut pulled.reading) && chunk.offset == pulled.offset;
        pulled.snapshot = Some(chunk.snapshot);
        let known = pulled.base.take().filter(|it| it.index == chunk.index);
        pulled.base = known.or(base);
        // Compacted before its first chunk, or too old: the leader will notice the lack of
        // progress.
        let useful = pulled.base.clone().filter(|base| awaited && base.index >= pulled.floor);
        if let Some(base) = useful {
            let reply = SnapshotPiece {
                term,
                base,
                snapshot: chunk.snapshot,
                offset: chunk.offset,
                crc: crc32c::crc32c(&chunk.data),
                done: chunk.done,
                data: chunk.data,
            };
            self.outbox.send(chunk.to, reply);
        }
    }
}

impl Snapshots {
    /// Handles a failed chunk read. The snapshot may have been deleted, so the transfer restarts
    /// with another one.
    pub(crate) fn pull_failed(&mut self, by: NodeId, config: &Config) {
        let Some(at) = self.pulled.iter().position(|it| it.by == by) else {
            return;
        };
        let pulled = &mut self.pulled[at];
        if pulled.snapshot.take().is_none() {
            self.pulled.remove(at);
            return;
        }
        pulled.offset = 0;
        let read = pulled.next_chunk(config);
        self.actions.push_back(read);
    }

    /// Drops abandoned pulls; all pulls if this node leads.
    pub(crate) fn expire_pulls(&mut self, now: Instant, config: &Config, leads: bool) {
        if self.pulled.is_empty() {
            return;
        }
        let timeout = config.election_timeout_max * 4;
        let idle = |it: &mut Pulled| leads || now.since(it.since) >= timeout;
        for pulled in self.pulled.extract_if(.., idle) {
            if let Some(snapshot) = pulled.snapshot {
                let to = pulled.by;
                let release = SnapshotAction::Release { to, snapshot };
                self.actions.push_back(release);
            }
        }
    }
}

impl Pulled {
    /// The action that reads the follower's next chunk.
    const fn next_chunk(&self, config: &Config) -> SnapshotAction {
        SnapshotAction::ReadChunk {
            to: self.by,
            snapshot: self.snapshot,
            offset: self.offset,
            bytes_max: config.snapshot_chunk_bytes,
            floor: self.floor,
        }
    }
}

impl Sending {
    /// The offer for a follower whose snapshot comes from another member.
    fn offer(&self, term: Term, session: Session, floor: LogIndex) -> Option<SnapshotOffer> {
        Some(SnapshotOffer { term, session, source: self.source?, floor })
    }

    /// Records how many bytes a pulling follower has stored. Only a new maximum is progress: a pull
    /// that keeps restarting must fall back to the leader.
    pub(crate) fn pulled(&mut self, now: Instant, offset: u64) {
        if self.offset < offset {
            self.offset = offset;
            (self.since, self.moved) = (now, now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pull_moves_only_when_more_of_it_is_there() {
        let mut sending = Sending::default();
        for (now, offset, moved) in [(1, 5, 1), (2, 5, 1), (3, 6, 3), (4, 2, 3), (5, 7, 5)] {
            sending.pulled(Instant::from_nanos(now), offset);
            assert_eq!(sending.moved.as_nanos(), moved);
        }
    }
}
