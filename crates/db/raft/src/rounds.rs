//! Heartbeat rounds: schedules the next one, and records when recent ones started.

use core::time::Duration;
use std::collections::VecDeque;

use stdx::Instant;

use crate::limits::ROUNDS_REMEMBERED_MAX;
use crate::message::Round;

/// When each round was sent.
#[derive(Clone, Debug)]
pub(crate) struct Rounds {
    sent: VecDeque<(Round, Instant)>,
    current: Round,
}

impl Rounds {
    pub(crate) fn new(now: Instant) -> Self {
        let current = Round(1);
        Self { sent: VecDeque::from([(current, now)]), current }
    }

    pub(crate) fn start_next(&mut self, now: Instant) -> Round {
        self.current = Round(self.current.0 + 1);
        if self.sent.len() == ROUNDS_REMEMBERED_MAX {
            self.sent.pop_front();
        }
        self.sent.push_back((self.current, now));
        self.current
    }

    pub(crate) const fn current(&self) -> Round {
        self.current
    }

    /// When the first message of a round was sent; `None` if the round is no longer tracked.
    pub(crate) fn sent_at(&self, round: Round) -> Option<Instant> {
        let age = usize::try_from(self.current.0.checked_sub(round.0)?).ok()?;
        let at = self.sent.len().checked_sub(age + 1)?;
        self.sent.get(at).map(|&(_, sent)| sent)
    }
}

/// The start of the next heartbeat round. Rounds are aligned across a node's groups, so that the
/// node wakes once for all of them and sends one frame to each peer.
pub(crate) fn next_heartbeat(now: Instant, interval: Duration) -> Instant {
    let interval = u64::try_from(interval.as_nanos()).unwrap_or(u64::MAX);
    let rounds = now.as_nanos() / interval + 1;
    Instant::from_nanos(rounds.saturating_mul(interval))
}
