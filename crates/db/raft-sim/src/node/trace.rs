//! A node's events for the checkers and the trace.

use raft::{Event, Persist};
use stdx::{LogIndex, Term};

use super::{Appended, NodeContext, RaftNode};
use crate::machine::payload_hash;

impl RaftNode {
    pub(super) fn note_appended(&mut self, persist: &Persist) {
        let mut previous: Option<(LogIndex, Term)> = None;
        for entry in persist.entries() {
            let before = entry.index.previous();
            let previous_term = match previous {
                Some((index, term)) if index == before => Some(term),
                _ if persist.base().is_some_and(|base| base.index == before) => {
                    persist.base().map(|base| base.term)
                }
                _ => self.store.term_at(before),
            };
            previous = Some((entry.index, entry.term));
            self.group.host.outputs.appended.push(Appended {
                previous_term,
                index: entry.index,
                term: entry.term,
                hash: payload_hash(&entry.payload),
            });
        }
    }

    pub(super) fn trace_event(&self, context: &mut NodeContext<'_>, event: &Event) {
        let code = match event {
            Event::RoleChanged { .. } => "role",
            Event::LeaderChanged { .. } => "leader",
            Event::TermChanged { .. } => "term",
            Event::ReadReady { .. } | Event::ReadFailed { .. } => "read",
            Event::LeaseChanged { .. } => "lease",
            Event::MembershipChanged { .. } | Event::MembershipCommitted { .. } => "members",
            Event::TransferEnded { .. } => "transfer",
            Event::Truncated { .. } => "truncate",
            Event::SnapshotStarted { .. }
            | Event::SnapshotSent { .. }
            | Event::SnapshotInstalled { .. } => "snapshot",
            Event::LeaseWait { .. } => "lease-wait",
            Event::DiskStalled { .. } => "stalled",
            Event::Misbehaved { .. } => "misbehave",
        };
        let words = [self.group.raft.term().get(), self.group.raft.last_index().get()];
        context.trace(code, &words, || format!("{event:?}"));
        if context.is_recorded()
            && let Some((topic, text)) = super::narration::describe(self.raft(), event)
        {
            context.narrate(topic, || text);
        }
    }
}
