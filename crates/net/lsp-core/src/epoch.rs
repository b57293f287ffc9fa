//! The epoch timer: heartbeats and failure detection.
//!
//! At the end of each epoch, a connection checks whether it has received anything during that
//! epoch, and whether it has sent anything. Consecutive epochs without a datagram from the peer are
//! counted, and at the limit the peer is declared lost. Therefore a peer
//! is lost after at least `limit` epochs of silence, and at most `limit + 1`: the epoch in
//! which it was last heard doesn't count, because part of it wasn't silent.
//!
//! Missed epochs count as one. After a pause of our own process, the socket holds what the peer
//! sent meanwhile, and the peer must not be declared lost for that.

use core::time::Duration;

use stdx::Instant;

/// The epoch timer of one connection.
#[derive(Clone, Debug)]
pub(crate) struct EpochClock {
    /// When the current epoch ends.
    next: Instant,
    /// Consecutive whole epochs in which nothing was received.
    silent: u32,
    /// Whether anything was received in the current epoch.
    has_received: bool,
    /// Whether a Data message was sent for the first time in the current epoch.
    has_sent: bool,
}

/// A summary of the epoch that just ended.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Tick {
    /// Consecutive whole epochs, including this one, in which nothing was received.
    pub(crate) silent: u32,
    /// Whether new data was sent in this one.
    pub(crate) has_sent: bool,
}

impl EpochClock {
    /// A clock whose first epoch begins now.
    pub(crate) fn start(now: Instant, epoch: Duration) -> Self {
        Self { next: now.after(epoch), silent: 0, has_received: false, has_sent: false }
    }

    /// Records a message from the peer.
    pub(crate) const fn hear(&mut self) {
        self.has_received = true;
        self.silent = 0;
    }

    /// Records that new data was sent.
    pub(crate) const fn speak(&mut self) {
        self.has_sent = true;
    }

    /// Ends the current epoch if it is over, and begins the next.
    // spec: LSP-6.1
    pub(crate) fn tick(&mut self, now: Instant, epoch: Duration) -> Option<Tick> {
        if now < self.next {
            return None;
        }
        if !self.has_received {
            self.silent += 1;
        }
        let tick = Tick { silent: self.silent, has_sent: self.has_sent };
        self.has_received = false;
        self.has_sent = false;
        self.next = self.next.after(epoch);
        if self.next <= now {
            self.next = now.after(epoch);
        }
        Some(tick)
    }

    /// When the current epoch ends.
    pub(crate) const fn next(&self) -> Instant {
        self.next
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: Duration = Duration::from_secs(2);

    fn at(seconds: u64) -> Instant {
        Instant::EPOCH.after(Duration::from_secs(seconds))
    }

    #[test]
    fn the_epoch_in_which_something_was_heard_is_not_silent() {
        let mut clock = EpochClock::start(at(0), EPOCH);
        clock.hear();
        assert_eq!(clock.tick(at(1), EPOCH), None);
        assert_eq!(clock.tick(at(2), EPOCH).unwrap().silent, 0);
        assert_eq!(clock.tick(at(4), EPOCH).unwrap().silent, 1);
        assert_eq!(clock.tick(at(6), EPOCH).unwrap().silent, 2);
        clock.hear();
        assert_eq!(clock.tick(at(8), EPOCH).unwrap().silent, 0);
    }

    // spec: LSP-6.1
    #[test]
    fn a_pause_of_the_process_is_one_epoch() {
        let mut clock = EpochClock::start(at(0), EPOCH);
        assert_eq!(clock.tick(at(1_000), EPOCH).unwrap().silent, 1);
        assert_eq!(clock.tick(at(1_000), EPOCH), None);
        assert_eq!(clock.next(), at(1_002));
    }
}
