//! Prevents elections while the driver applies a long entry.
//!
//! A `SUNIONSTORE` of large sets, or a few dozen smaller ones in one entry, can take longer than
//! the election timeout. An election would gain nothing, because the next leader has to apply the
//! same entry. So another thread repeats the last message to each peer meanwhile. Raft tolerates
//! duplicates, and they extend no lease.

use core::time::Duration;
use std::collections::BTreeMap;

use raft::{Envelope, Message, NodeHeartbeat};
use stdx::{GroupId, NodeId};

use crate::{Group, Host, Publication};

/// No command below the limits takes this long, so the driver is stuck in a loop.
const TURN_MAX: Duration = Duration::from_secs(60);

/// What the driver's thread is doing during a turn.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ThreadState {
    /// It runs, or waits for a CPU.
    Running,
    /// It waits until a long read releases the state machine.
    WaitsForRead,
    /// It waits for a disk or another lock, so another node should lead.
    Blocked,
}

/// The messages that a node repeats while its driver is busy, for all its groups.
#[derive(Clone, Debug, Default)]
pub struct Keepalives {
    /// The last message of each group to each peer.
    messages: BTreeMap<GroupId, BTreeMap<NodeId, Message>>,
    /// The last node heartbeat, which stands for the quiesced groups.
    pub heartbeat: Option<NodeHeartbeat>,
}

impl Keepalives {
    /// Whether to repeat the messages in a turn of this length. Ask once per heartbeat interval.
    #[must_use]
    pub fn are_due(config: &raft::Config, length: Duration, state: ThreadState) -> bool {
        let length_max = match state {
            ThreadState::Running => TURN_MAX,
            // A read can wait for the disk too, so it gets only as long as a write to the log.
            ThreadState::WaitsForRead => TURN_MAX.min(config.disk_stall_timeout),
            ThreadState::Blocked => return false,
        };
        (config.heartbeat_interval..length_max).contains(&length)
    }

    /// Each message with its group and its receiver.
    pub fn messages(&self) -> impl Iterator<Item = (GroupId, NodeId, &Message)> {
        let groups = self.messages.iter();
        groups.flat_map(|(group, sent)| sent.iter().map(|(to, message)| (*group, *to, message)))
    }

    /// Takes a group's next message, in place of [`raft::Raft::poll_transmit`], and records it.
    pub fn poll_transmit<H: Host>(&mut self, group: &mut Group<H>) -> Option<Envelope> {
        let Some(envelope) = group.raft.poll_transmit() else {
            // A follower keeps its last reply: the leader may wake while this node is busy.
            if group.raft.is_quiesced() && group.is_leader() {
                self.forget(group.id);
            }
            return None;
        };
        if let Some(message) = envelope.message.keepalive() {
            self.messages.entry(group.id).or_default().insert(envelope.to, message);
        }
        Some(envelope)
    }

    /// Takes each result of [`Group::publish`]. A change of leadership outdates the messages.
    pub fn on_published(&mut self, group: GroupId, publication: &Publication) {
        if publication.is_news {
            self.forget(group);
        }
    }

    /// The cluster has other members. A message would reopen the link to a removed one.
    pub fn on_members_changed(&mut self) {
        self.messages.clear();
    }

    /// Drops a group's messages, as when this node leaves it.
    pub fn forget(&mut self, group: GroupId) {
        self.messages.remove(&group);
    }
}
