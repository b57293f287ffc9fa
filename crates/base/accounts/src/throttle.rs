//! Rate limiting of password guesses, with exponential backoff per sender.
//!
//! The decision to wait never depends on whether the password is right: otherwise a prompt answer
//! would confirm a guess. A guess is charged when it is admitted, not when it has failed, so
//! sending many at once or disconnecting early gains nothing. Repeating a guess is not charged
//! again, so a client that retries an outdated password does not lock out others on its host.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

/// The backoff after the first wrong password. It doubles with each further one.
pub const BACKOFF_MIN: Duration = Duration::from_millis(100);
/// The longest backoff.
pub const BACKOFF_MAX: Duration = Duration::from_secs(5);

/// A sender is forgotten this long after its last charged guess.
const MEMORY: Duration = Duration::from_secs(60);
/// The maximum number of tracked senders.
const SENDERS_MAX: usize = 65_536;
/// Guesses remembered per sender.
const GUESSES_MAX: usize = 4;

/// A keyed digest of a sender (address and account name) or of a guess.
pub type Tag = [u8; 16];

/// One password sent by one sender.
#[derive(Clone, Copy, Debug)]
pub struct Guess {
    /// The client's address together with the account name.
    pub sender: Tag,
    /// The password together with the hashes it is compared with.
    pub password: Tag,
}

/// The treatment of a login attempt.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Verdict {
    /// The password is already known to be right.
    Accept,
    /// The sender has already tried this password: reject it after this delay.
    Reject(Duration),
    /// Ask again after this delay.
    Wait(Duration),
    /// Verify the password and report the result to [`Throttle::settle`].
    Verify {
        /// The sender has other recent guesses that were not right.
        has_failed: bool,
    },
}

/// Recent guesses of all senders. Times are durations since any fixed instant.
#[derive(Debug, Default)]
pub struct Throttle {
    senders: BTreeMap<Tag, Sender>,
}

#[derive(Debug, Default)]
struct Sender {
    /// Guesses that failed or are being verified.
    charged: u32,
    charged_at: Duration,
    /// No new guess is considered before this time.
    next: Duration,
    /// The latest charged guesses, and whether each has failed yet.
    guesses: VecDeque<(Tag, bool)>,
}

impl Throttle {
    /// Decides about a guess. `is_cached`: the password is known to be right without hashing.
    pub fn admit(&mut self, now: Duration, guess: Guess, is_cached: bool) -> Verdict {
        let known = self.senders.get(&guess.sender);
        if let Some(sender) = known.filter(|sender| sender.is_recent(now)) {
            match sender.guesses.iter().find(|it| it.0 == guess.password) {
                Some((_, true)) => return Verdict::Reject(sender.backoff()),
                Some((_, false)) => {
                    let has_failed = sender.charged > 1;
                    return Verdict::Verify { has_failed };
                }
                None if now < sender.next => return Verdict::Wait(sender.next - now),
                None => {}
            }
        } else {
            self.senders.remove(&guess.sender);
        }
        if is_cached {
            return Verdict::Accept;
        }
        self.make_room(now);
        let sender = self.senders.entry(guess.sender).or_default();
        let has_failed = sender.charged > 0;
        (sender.charged, sender.charged_at) = (sender.charged.saturating_add(1), now);
        sender.next = now + sender.backoff();
        if sender.guesses.len() == GUESSES_MAX {
            sender.guesses.pop_front();
        }
        sender.guesses.push_back((guess.password, false));
        Verdict::Verify { has_failed }
    }

    /// Records the result of a verification. A right password refunds its own charge only, so
    /// legitimate logins from the same address do not reset the backoff of a guessing client.
    pub fn settle(&mut self, now: Duration, guess: Guess, is_right: bool) {
        let Some(sender) = self.senders.get_mut(&guess.sender) else {
            return;
        };
        let pending = (guess.password, false);
        let Some(at) = sender.guesses.iter().position(|it| *it == pending) else {
            return;
        };
        if !is_right {
            sender.guesses[at].1 = true;
            sender.next = sender.next.max(now + sender.backoff());
            return;
        }
        sender.guesses.remove(at);
        sender.charged -= 1;
        if sender.charged == 0 {
            self.senders.remove(&guess.sender);
        } else if at == sender.guesses.len() {
            sender.next = now;
        }
    }

    /// When the table is full, drops the half with the fewest guesses. Clearing it instead would
    /// let a client erase its backoff by trying many names once.
    fn make_room(&mut self, now: Duration) {
        if self.senders.len() < SENDERS_MAX {
            return;
        }
        let rank = |(tag, it): (&Tag, &Sender)| (it.is_recent(now), it.charged, *tag);
        let mut ranked: Vec<_> = self.senders.iter().map(rank).collect();
        let (lower, ..) = ranked.select_nth_unstable(SENDERS_MAX / 2);
        for (.., tag) in lower {
            self.senders.remove(tag);
        }
    }
}

impl Sender {
    fn is_recent(&self, now: Duration) -> bool {
        now < self.charged_at + MEMORY
    }

    fn backoff(&self) -> Duration {
        let factor = 1 << self.charged.saturating_sub(1).min(16);
        BACKOFF_MIN.saturating_mul(factor).min(BACKOFF_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const FIRST: Verdict = Verdict::Verify { has_failed: false };
    const START: Duration = Duration::ZERO;

    fn guess(sender: u128, password: u128) -> Guess {
        let (sender, password) = (sender.to_le_bytes(), password.to_le_bytes());
        Guess { sender, password }
    }

    /// Sends wrong passwords as fast as allowed; returns the time of the last one.
    fn fail(throttle: &mut Throttle, count: u128) -> Duration {
        let mut now = START;
        for password in 1..=count {
            while let Verdict::Wait(wait) = throttle.admit(now, guess(0, password), false) {
                now += wait;
            }
            throttle.settle(now, guess(0, password), false);
        }
        now
    }

    #[test]
    fn the_backoff_doubles_up_to_its_limit_and_is_forgotten() {
        let mut throttle = Throttle::default();
        let now = fail(&mut throttle, 9);
        let millis = 100 + 200 + 400 + 800 + 1_600 + 3_200 + 5_000 + 5_000;
        assert_eq!(now, Duration::from_millis(millis));
        assert_eq!(throttle.admit(now, guess(1, 1), false), FIRST);
        assert_eq!(throttle.admit(now + MEMORY, guess(0, 9), false), FIRST);
    }

    #[test]
    fn a_right_password_waits_as_long_as_a_wrong_one() {
        let mut throttle = Throttle::default();
        let now = fail(&mut throttle, 8);
        for is_right in [false, true] {
            let verdict = throttle.admit(now, guess(0, 99), is_right);
            assert_eq!(verdict, Verdict::Wait(BACKOFF_MAX));
        }
        let now = now + BACKOFF_MAX;
        for _ in 0..3 {
            assert_eq!(throttle.admit(now, guess(0, 99), true), Verdict::Accept);
        }
        throttle.admit(now, guess(0, 100), false);
        let verdict = throttle.admit(now, guess(0, 101), false);
        assert_eq!(verdict, Verdict::Wait(BACKOFF_MAX), "no reset by a login");
    }

    #[test]
    fn a_guess_counts_before_it_is_verified() {
        let mut throttle = Throttle::default();
        assert_eq!(throttle.admit(START, guess(0, 1), false), FIRST);
        let verdict = throttle.admit(START, guess(0, 2), true);
        assert_eq!(verdict, Verdict::Wait(BACKOFF_MIN));
    }

    #[test]
    fn a_pool_that_connects_with_one_password_does_not_wait() {
        let mut throttle = Throttle::default();
        for _ in 0..100 {
            assert_eq!(throttle.admit(START, guess(0, 1), false), FIRST);
        }
        for _ in 0..100 {
            throttle.settle(START, guess(0, 1), true);
        }
        assert!(throttle.senders.is_empty());
    }

    #[test]
    fn retrying_an_outdated_password_delays_no_other_client() {
        let mut throttle = Throttle::default();
        let now = fail(&mut throttle, 1) + BACKOFF_MIN;
        for _ in 0..100 {
            let verdict = throttle.admit(now, guess(0, 1), false);
            assert_eq!(verdict, Verdict::Reject(BACKOFF_MIN));
            assert_eq!(throttle.admit(now, guess(0, 2), true), Verdict::Accept);
        }
    }

    #[test]
    fn a_flood_of_names_does_not_erase_a_backoff() {
        let mut throttle = Throttle::default();
        let now = fail(&mut throttle, 8);
        for sender in 1..=SENDERS_MAX as u128 + 1 {
            throttle.admit(now, guess(sender, 1), false);
            assert!(throttle.senders.len() <= SENDERS_MAX);
        }
        let verdict = throttle.admit(now, guess(0, 99), true);
        assert_eq!(verdict, Verdict::Wait(BACKOFF_MAX));
    }
}
