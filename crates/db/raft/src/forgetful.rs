//! A node that has started from a copy of its disk, and so may have forgotten votes and entries.
//!
//! If it voted by its own log, it could elect a candidate that lacks an entry which only this node
//! and a third one had stored. So it takes no part in elections until one of two things happens:
//!
//! * It has an entry of a leader's own term on its disk. Its log then has all that was committed
//!   before that term, and the leader notices if it lacks a later entry that it had acknowledged.
//! * Every other voter has asked it for a pre-vote, which names the voter's term and the end of its
//!   log. It then votes only in later terms, and only for a log that is as complete as all of those.
//!
//! It asks for pre-votes itself, so a group in which every node has started from a copy still elects
//! a leader.

use std::collections::BTreeSet;

use stdx::{LogIndex, NodeId, Term};

use crate::message::RequestPreVote;
use crate::node::Node;

/// What a forgetful node has learnt since its start.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recollection {
    heard: BTreeSet<NodeId>,
    /// The highest term of those nodes, and the most advanced end of their logs.
    term: Term,
    end: (Term, LogIndex),
    /// The first entry of a leader's own term that this node has accepted.
    caught_up_at: Option<(Term, LogIndex)>,
}

impl Node {
    pub(crate) fn recollect_candidate(&mut self, from: NodeId, request: RequestPreVote) {
        if let Some(known) = &mut self.recollection {
            known.heard.insert(from);
            // The request names the term that its sender would begin.
            known.term = known.term.max(Term::new(request.term.get().saturating_sub(1)));
            known.end = known.end.max((request.last_term, request.last_index));
        }
    }

    /// Notes that the log matches the leader's through an index.
    pub(crate) fn recollect_leader(&mut self, through: LogIndex) {
        let term = self.hard_state.term;
        if let Some(known) = &mut self.recollection
            && self.log.term_at(through) == Some(term)
            && known.caught_up_at.is_none_or(|it| it.0 < term)
        {
            known.caught_up_at = Some((term, through));
        }
        self.end_recollection();
    }

    /// Ends the forgetfulness once that entry is durable.
    pub(crate) fn end_recollection(&mut self) {
        let durable = self.persister.durable().max(self.log.base().index);
        let is_stored = |(term, index)| term == self.hard_state.term && index <= durable;
        self.recollection.take_if(|it| it.caught_up_at.is_some_and(is_stored));
    }

    /// Whether nothing that this node may have forgotten speaks against a candidate, which may be
    /// itself, in a term.
    pub(crate) fn may_elect(&self, term: Term, end: (Term, LogIndex)) -> bool {
        self.recollection.as_ref().is_none_or(|known| {
            let has_heard_all = self.other_voters().iter().all(|it| known.heard.contains(it));
            has_heard_all && term > known.term && end >= known.end
        })
    }
}
