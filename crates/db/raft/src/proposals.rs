//! Tracks pending proposals and determines their outcomes.
//!
//! "Not executed" allows a client to retry a write, so it must be definite. It is reported only
//! when a different entry has committed in the proposal's place. An entry that was merely truncated
//! locally may survive on another node and still commit.

use std::collections::VecDeque;

use stdx::LogIndex;

use crate::entry::Entry;
use crate::raft::Proposed;

/// The outcome of a proposal whose index is about to be applied, with its waiter.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Fate<W> {
    /// The proposal was committed.
    Committed(W),
    /// Another entry was committed at its index, so it will never be executed.
    Displaced(W),
}

/// One member's unapplied proposals, each with its waiter.
#[derive(Clone, Debug)]
pub struct Proposals<W> {
    /// Ordered by index.
    waiting: VecDeque<(Proposed, W)>,
    unknown: VecDeque<W>,
}

impl<W> Default for Proposals<W> {
    fn default() -> Self {
        Self { waiting: VecDeque::new(), unknown: VecDeque::new() }
    }
}

impl<W> Proposals<W> {
    /// Records a proposal. Earlier terms' proposals at or after its index are no longer in this
    /// log.
    pub fn push(&mut self, proposed: Proposed, waiter: W) {
        self.give_up_from(proposed.index);
        self.waiting.push_back((proposed, waiter));
    }

    /// A committed entry is about to be applied.
    pub fn on_committed(&mut self, entry: &Entry) -> Option<Fate<W>> {
        // Earlier entries that were not applied individually were covered by a snapshot.
        self.on_installed(entry.index.previous());
        let is_there = |(proposed, _): &mut (Proposed, W)| proposed.index == entry.index;
        let (proposed, waiter) = self.waiting.pop_front_if(is_there)?;
        Some(if proposed.term == entry.term {
            Fate::Committed(waiter)
        } else {
            Fate::Displaced(waiter)
        })
    }

    /// See [`crate::Event::Truncated`]. The outcome at `from` is known once that index is applied;
    /// later indexes may stay empty for long.
    pub fn on_truncated(&mut self, from: LogIndex) {
        self.give_up_from(from.next());
    }

    /// A snapshot has replaced everything through `index`.
    pub fn on_installed(&mut self, index: LogIndex) {
        while let Some((_, waiter)) = self.waiting.pop_front_if(|(it, _)| it.index <= index) {
            self.unknown.push_back(waiter);
        }
    }

    /// Abandons the oldest proposals while `is_over` holds for them.
    pub fn give_up_while(&mut self, is_over: impl Fn(&W) -> bool) {
        while let Some((_, waiter)) = self.waiting.pop_front_if(|(_, waiter)| is_over(waiter)) {
            self.unknown.push_back(waiter);
        }
    }

    /// The next waiter whose outcome is unknown.
    pub fn poll_unknown(&mut self) -> Option<W> {
        self.unknown.pop_front()
    }

    /// The oldest waiter, if any.
    #[must_use]
    pub fn oldest(&self) -> Option<&W> {
        self.waiting.front().map(|(_, waiter)| waiter)
    }

    fn give_up_from(&mut self, index: LogIndex) {
        while let Some((_, waiter)) = self.waiting.pop_back_if(|(it, _)| it.index >= index) {
            self.unknown.push_back(waiter);
        }
    }
}

#[cfg(test)]
mod tests {
    use stdx::Term;

    use super::*;
    use crate::entry::Payload;

    fn place(index: u64, term: u64) -> Proposed {
        Proposed { index: LogIndex::new(index), term: Term::new(term) }
    }

    fn commit(
        proposals: &mut Proposals<u64>,
        Proposed { term, index }: Proposed,
    ) -> Option<Fate<u64>> {
        proposals.on_committed(&Entry { index, term, payload: Payload::Noop })
    }

    #[test]
    fn only_an_entry_committed_in_its_place_tells_what_became_of_a_proposal() {
        let mut proposals = Proposals::default();
        (2..=9).for_each(|index| proposals.push(place(index, 1), index));
        assert_eq!(commit(&mut proposals, place(1, 1)), None);
        proposals.give_up_while(|waiter| *waiter == 2);
        assert_eq!(proposals.oldest(), Some(&3));
        assert_eq!(commit(&mut proposals, place(4, 1)), Some(Fate::Committed(4)));
        proposals.on_truncated(LogIndex::new(8));
        assert_eq!(commit(&mut proposals, place(5, 2)), Some(Fate::Displaced(5)));
        proposals.on_installed(LogIndex::new(6));
        proposals.push(place(8, 3), 80);
        let unknown: Vec<_> = core::iter::from_fn(|| proposals.poll_unknown()).collect();
        assert_eq!(unknown, [2, 3, 9, 6, 8]);
        assert_eq!(proposals.oldest(), Some(&7));
    }
}
