//! Leader election among coordinators that share a store.
//!
//! The leader renews one key with compare-and-set. A standby that sees the key unchanged for long
//! enough takes it. This provides liveness only: a deposed leader is fenced by the epochs in the
//! journals.
//!
//! [`Leadership`] does no I/O. It issues one [`Ask`] to the store at a time and consumes the
//! [`Answer`].

use core::time::Duration;

use serde::{Deserialize, Serialize};
use stdx::Instant;

use crate::config::Config;

/// The value of the leader key.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Term {
    /// A random id of the candidate process.
    pub owner: u64,
    /// Its address, for display.
    pub address: String,
    /// The number of renewals by this owner.
    pub renewed: u64,
}

/// The renewal interval and the timeout of the leader's lease.
#[derive(Clone, Debug)]
pub struct LeaderTimes {
    /// How often the key is written.
    pub renew: Duration,
    /// A leader that has not renewed for this long is replaced, and steps down.
    pub patience: Duration,
    /// A planted bug, for the simulator.
    #[cfg(feature = "planted")]
    pub planted: Option<crate::planted::PlantedBug>,
}

impl LeaderTimes {
    /// Creates it from the renewal interval and the timeout.
    #[must_use]
    pub const fn new(renew: Duration, patience: Duration) -> Self {
        Self {
            renew,
            patience,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }

    /// Copies the planted bug from a job's configuration. It has no effect outside the simulator.
    #[must_use]
    pub fn planted_like(self, config: &Config) -> Self {
        #[cfg(feature = "planted")]
        let planted = Self { planted: config.planted, ..self };
        #[cfg(not(feature = "planted"))]
        let planted = {
            let _: &Config = config;
            self
        };
        planted
    }
}

/// A request to the store.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Ask {
    /// Read the key.
    Read,
    /// Write the key if it has this version or, without a version, if it is absent.
    Write {
        /// The new value.
        term: Term,
        /// The expected version.
        expected: Option<u64>,
    },
}

/// The store's reply.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Answer {
    /// The result of a read: the key's version and value.
    Found(Option<(u64, Term)>),
    /// The write succeeded, with the key's new version.
    Written(u64),
    /// The condition didn't hold.
    Conflict,
    /// The outcome is unknown.
    Failed,
}

/// A coordinator's role in the leader election.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Standing {
    /// Another coordinator leads, or none does yet.
    Waiting,
    /// This one leads.
    Leads,
    /// This one has lost leadership. It can start again as another owner.
    Deposed,
}

/// The expected version for acquiring the key; `None` if it must be absent.
#[derive(Clone, Copy, Debug)]
struct Condition(Option<u64>);

#[derive(Clone, Debug)]
enum State {
    /// Standby: the last version seen and since when, and the condition for acquiring the key.
    Waiting {
        seen: Option<(u64, Instant)>,
        take: Option<Condition>,
    },
    Leading {
        version: u64,
        renewed: u64,
        /// When the last successful write was sent.
        confirmed: Instant,
        /// The key was written, possibly by an earlier try of this coordinator.
        doubt: bool,
    },
    Deposed,
}

/// One candidate's state in the leader election.
#[derive(Clone, Debug)]
pub struct Leadership {
    owner: u64,
    address: String,
    times: LeaderTimes,
    state: State,
    /// When the request in flight was sent.
    asked: Option<Instant>,
    ask_at: Instant,
}

impl Leadership {
    /// Creates a candidate in standby.
    #[must_use]
    pub const fn new(owner: u64, address: String, times: LeaderTimes, now: Instant) -> Self {
        Self {
            owner,
            address,
            times,
            state: State::Waiting { seen: None, take: None },
            asked: None,
            ask_at: now,
        }
    }

    /// The next request to the store; `None` while one is in flight.
    pub fn poll_ask(&mut self, now: Instant) -> Option<Ask> {
        if let State::Leading { confirmed, .. } = self.state
            && now >= confirmed.after(self.times.patience)
        {
            // Another coordinator may have taken over by now.
            self.resign();
        }
        if self.asked.is_some() || now < self.ask_at {
            return None;
        }
        let ask = match self.state {
            State::Waiting { take: None, .. } | State::Leading { doubt: true, .. } => Ask::Read,
            State::Waiting { take: Some(Condition(expected)), .. } => {
                Ask::Write { term: self.term(0), expected }
            }
            State::Leading { version, renewed, .. } => {
                Ask::Write { term: self.term(renewed + 1), expected: Some(version) }
            }
            State::Deposed => return None,
        };
        self.asked = Some(now);
        Some(ask)
    }

    /// Handles the reply to the request in flight. Replies to earlier requests must not be passed.
    pub fn on_answer(&mut self, now: Instant, answer: Answer) {
        let Some(asked) = self.asked.take() else {
            return;
        };
        self.ask_at = now;
        match self.state {
            State::Waiting { seen, take } => self.while_waiting(now, asked, answer, seen, take),
            State::Leading { .. } => self.while_leading(now, asked, answer),
            State::Deposed => {}
        }
    }

    fn while_waiting(
        &mut self,
        now: Instant,
        asked: Instant,
        answer: Answer,
        seen: Option<(u64, Instant)>,
        take: Option<Condition>,
    ) {
        let again = now.after(self.times.renew / 2);
        let mut wait = |seen, take| self.state = State::Waiting { seen, take };
        match (answer, take) {
            (Answer::Written(version), Some(_)) => self.lead(version, 0, asked),
            // An earlier write succeeded after all.
            (Answer::Found(Some((version, term))), _) if term.owner == self.owner => {
                self.lead(version, term.renewed, asked);
            }
            (Answer::Found(None), _) => wait(None, Some(Condition(None))),
            (Answer::Found(Some((version, _))), _) => {
                let since = seen.filter(|(known, _)| *known == version);
                let since = since.map_or(now, |(_, since)| since);
                let due = now >= since.after(self.times.patience) || self.takes_over_early();
                self.state = State::Waiting {
                    seen: Some((version, since)),
                    take: due.then_some(Condition(Some(version))),
                };
                if !due {
                    self.ask_at = again;
                }
            }
            (Answer::Conflict, _) => wait(None, None),
            (Answer::Written(_) | Answer::Failed, _) => {
                wait(seen, None);
                self.ask_at = again;
            }
        }
    }

    fn while_leading(&mut self, now: Instant, asked: Instant, answer: Answer) {
        let owner = self.owner;
        let State::Leading { version, renewed, confirmed, doubt } = &mut self.state else {
            return;
        };
        match answer {
            Answer::Written(new) => {
                *version = new;
                *renewed += 1;
                *confirmed = asked;
                self.ask_at = asked.after(self.times.renew);
            }
            Answer::Found(Some((new, term))) if term.owner == owner => {
                *version = new;
                *doubt = false;
            }
            Answer::Found(_) => self.resign(),
            Answer::Conflict => *doubt = true,
            Answer::Failed => self.ask_at = now.after(self.times.renew / 4),
        }
    }

    fn lead(&mut self, version: u64, renewed: u64, asked: Instant) {
        self.state = State::Leading { version, renewed, confirmed: asked, doubt: false };
        self.ask_at = asked.after(self.times.renew);
    }

    /// Steps down, because another coordinator wrote to the journal or renewals failed for too
    /// long.
    pub fn resign(&mut self) {
        self.state = State::Deposed;
    }

    /// The current role.
    #[must_use]
    pub const fn standing(&self) -> Standing {
        match self.state {
            State::Waiting { .. } => Standing::Waiting,
            State::Leading { .. } => Standing::Leads,
            State::Deposed => Standing::Deposed,
        }
    }

    /// When to call [`Leadership::poll_ask`] if no reply arrives first.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        match self.state {
            State::Waiting { .. } => self.asked.is_none().then_some(self.ask_at),
            State::Leading { confirmed, .. } => {
                let gives_up = confirmed.after(self.times.patience);
                Some(if self.asked.is_some() { gives_up } else { gives_up.min(self.ask_at) })
            }
            State::Deposed => None,
        }
    }

    fn term(&self, renewed: u64) -> Term {
        Term { owner: self.owner, address: self.address.clone(), renewed }
    }

    #[cfg(feature = "planted")]
    fn takes_over_early(&self) -> bool {
        self.times.planted == Some(crate::planted::PlantedBug::ImpatientStandby)
    }

    #[cfg(not(feature = "planted"))]
    #[expect(clippy::unused_self, reason = "the planted bug asks")]
    const fn takes_over_early(&self) -> bool {
        false
    }
}
