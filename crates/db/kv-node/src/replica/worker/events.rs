//! Logs and counts the events of the cores.

use group_core::voters::is_large;
use raft::{Event, Misbehaviour, RoleKind};

use super::Worker;
use crate::ids::HOME_GROUP;
use crate::replica::group::Group;
use crate::trace::Record;

impl Worker {
    pub(super) fn events(&mut self, group: &mut Group) -> bool {
        let mut busy = false;
        let mut records = Vec::new();
        while let Some(event) = group.poll_event() {
            busy = true;
            if self.shared.trace.is_some() {
                records.extend(Record::of_event(&event));
            }
            self.event(group, event);
        }
        if let Some(trace) = &self.shared.trace {
            // The events come first: they caused this round's sends and applies.
            records.append(&mut group.host.notes);
            trace.tell(records);
        }
        busy
    }

    fn event(&mut self, group: &Group, event: Event) {
        let metrics = &self.shared.metrics;
        let own = self.shared.identity.node;
        let of = || match group.id {
            HOME_GROUP => String::new(),
            id => format!(" of {id}"),
        };
        match event {
            Event::ReadReady { .. }
            | Event::ReadFailed { .. }
            | Event::LeaseChanged { .. }
            | Event::LeaseWait { .. }
            | Event::Truncated { .. } => return,
            Event::RoleChanged { from, to, term, reason } => {
                tracing::info!("{own} {term}{}: {from:?} -> {to:?} ({reason:?})", of());
                if to == RoleKind::PreCandidate
                    || (to == RoleKind::Candidate && from == RoleKind::Follower)
                {
                    metrics.elections.increment(1);
                }
            }
            Event::LeaderChanged { leader, term } => {
                metrics.leader_changes.increment(1);
                if let Some(leader) = leader {
                    tracing::info!("{leader} leads {term}{}", of());
                } else {
                    tracing::info!("no leader is known in {term}{}", of());
                }
            }
            Event::MembershipCommitted { membership, .. } if group.id == HOME_GROUP => {
                self.transport.commit_members(&membership.members());
            }
            Event::TermChanged { .. } | Event::MembershipCommitted { .. } => {}
            Event::MembershipChanged { index, membership } => {
                if is_large(&membership) {
                    let (count, voters) = (membership.members().len(), &membership.voters);
                    tracing::info!(
                        "{} has {count} members at {index}; voters: {voters:?}",
                        group.id
                    );
                } else {
                    tracing::info!("members of {} at {index}: {membership:?}", group.id);
                }
                if group.id == HOME_GROUP {
                    // A node may be removed and added again within one batch of entries.
                    self.transport.forget_others(&membership.members());
                }
                self.tell_members(group);
                self.has_other_neighbours = true;
            }
            Event::TransferEnded { to, outcome } => {
                tracing::info!("leadership transfer{} to {to}: {outcome:?}", of());
            }
            Event::SnapshotStarted { .. }
            | Event::SnapshotSent { .. }
            | Event::SnapshotInstalled { .. } => self.snapshot_event(&event),
            Event::DiskStalled { .. } => {
                tracing::warn!("the disk is stalled; another node should lead");
            }
            Event::Misbehaved { peer, what: Misbehaviour::AcknowledgedTooMuch } => {
                self.transport.fence(peer);
            }
            Event::Misbehaved { peer, what } => {
                tracing::error!(
                    "{peer} violated the Raft protocol ({what:?}); the message was ignored"
                );
            }
        }
        self.noteworthy = true;
    }

    fn snapshot_event(&self, event: &Event) {
        let metrics = &self.shared.metrics;
        match event {
            Event::SnapshotStarted { to } => tracing::info!("sending a snapshot to {to}"),
            Event::SnapshotSent { to, index } => {
                metrics.snapshots_sent.increment(1);
                tracing::info!("{to} has installed the snapshot at {index}");
            }
            Event::SnapshotInstalled { index } => {
                metrics.snapshots_installed.increment(1);
                tracing::info!("installed a snapshot at {index}");
            }
            _ => {}
        }
    }
}
