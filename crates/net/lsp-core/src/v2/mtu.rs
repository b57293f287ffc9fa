//! Path MTU discovery (RFC 8899).
//!
//! Every path must carry 1,200 bytes. Larger sizes are probed with packets of a ping and padding:
//! first the maximum that both ends allow, because most paths carry it, then by binary search. A
//! size that failed three times is too large. A *black hole* shows as large packets being lost
//! while small ones arrive; the size then returns to 1,200. A loss is ignored if a large packet
//! that was sent later arrived, because a full queue drops many in a row.

use core::time::Duration;

use stdx::Instant;

use crate::limits::DATAGRAM_BYTES_BASE;

/// A size is too large after this many lost probes.
const TRIES_MAX: u32 = 3;
/// The search ends when the remaining gain is this small.
const STEP_BYTES: usize = 16;
/// The delay before searching again: after a completed search, and after a black hole.
const AGAIN: Duration = Duration::from_secs(600);
const AGAIN_AFTER_HOLE: Duration = Duration::from_secs(60);
/// The consecutive losses of large packets that indicate a black hole: if a small packet arrives,
/// and if none does.
const LARGE_LOST_MAX: u32 = 3;
const LARGE_LOST_ALONE_MAX: u32 = 8;

/// The state of path MTU discovery.
#[derive(Clone, Debug)]
pub(crate) struct MtuSearch {
    /// The largest confirmed size.
    current: usize,
    /// The upper bound of the search.
    upper: usize,
    /// The largest size that is ever probed.
    ceiling: usize,
    /// The size of the probe that is in flight.
    probing: Option<usize>,
    tries: u32,
    /// The time of the next probe, if any.
    next_at: Option<Instant>,
    /// Consecutive losses of large packets, and the send time of the latest one that arrived.
    large_lost: u32,
    large_arrived: Option<Instant>,
}

impl MtuSearch {
    pub(crate) fn new(now: Instant, ceiling: usize) -> Self {
        Self {
            current: DATAGRAM_BYTES_BASE,
            upper: ceiling,
            ceiling,
            probing: None,
            tries: 0,
            next_at: (ceiling > DATAGRAM_BYTES_BASE).then_some(now),
            large_lost: 0,
            large_arrived: None,
        }
    }

    /// The current datagram size limit.
    pub(crate) const fn current(&self) -> usize {
        self.current
    }

    /// The size of a probe to send now.
    // spec: LSP2-9.2
    pub(crate) fn probe(&self, now: Instant) -> Option<usize> {
        let due = self.next_at.is_some_and(|at| at <= now);
        (due && self.probing.is_none()).then(|| {
            if self.upper == self.ceiling {
                self.upper
            } else {
                usize::midpoint(self.current, self.upper + 1)
            }
        })
    }

    /// When a probe is due.
    pub(crate) const fn next_at(&self) -> Option<Instant> {
        match self.probing {
            Some(_) => None,
            None => self.next_at,
        }
    }

    pub(crate) const fn on_probe_sent(&mut self, bytes: usize) {
        self.probing = Some(bytes);
    }

    pub(crate) fn on_probe_acked(&mut self, now: Instant, sent_at: Instant, bytes: usize) {
        self.probing = None;
        self.tries = 0;
        self.on_large_arrived(sent_at);
        self.current = self.current.max(bytes);
        self.schedule(now);
    }

    pub(crate) fn on_probe_lost(&mut self, now: Instant, bytes: usize) {
        self.probing = None;
        self.tries += 1;
        if self.tries >= TRIES_MAX {
            self.tries = 0;
            self.upper = self.upper.min(bytes - 1);
        }
        self.schedule(now);
    }

    fn schedule(&mut self, now: Instant) {
        if self.upper >= self.current + STEP_BYTES {
            self.next_at = Some(now);
        } else if self.current + STEP_BYTES <= self.ceiling {
            self.upper = self.ceiling;
            self.next_at = Some(now.after(AGAIN));
        } else {
            self.next_at = None;
        }
    }

    fn on_large_arrived(&mut self, sent_at: Instant) {
        self.large_lost = 0;
        self.large_arrived = self.large_arrived.max(Some(sent_at));
    }

    /// Records a delivery. Returns whether it reveals a black hole.
    // spec: LSP2-9.3
    pub(crate) fn on_acked(&mut self, now: Instant, sent_at: Instant, bytes: usize) -> bool {
        if bytes > DATAGRAM_BYTES_BASE {
            self.on_large_arrived(sent_at);
            return false;
        }
        self.large_lost >= LARGE_LOST_MAX && self.fall(now)
    }

    /// Records a loss. Returns whether it reveals a black hole.
    // spec: LSP2-9.3
    pub(crate) fn on_lost(&mut self, now: Instant, sent_at: Instant, bytes: usize) -> bool {
        let overtaken = self.large_arrived.is_some_and(|other| other >= sent_at);
        if bytes <= DATAGRAM_BYTES_BASE || overtaken {
            return false;
        }
        self.large_lost += 1;
        self.large_lost >= LARGE_LOST_ALONE_MAX && self.fall(now)
    }

    /// Falls back to the base size.
    fn fall(&mut self, now: Instant) -> bool {
        self.large_lost = 0;
        let fell = self.current > DATAGRAM_BYTES_BASE;
        self.current = DATAGRAM_BYTES_BASE;
        self.upper = self.ceiling;
        self.next_at = (self.ceiling > DATAGRAM_BYTES_BASE).then(|| now.after(AGAIN_AFTER_HOLE));
        fell
    }

    /// Restarts the search for a new path.
    pub(crate) fn restart(&mut self, now: Instant) {
        *self = Self::new(now, self.ceiling);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Searches a path whose MTU is `path`. Returns the result and the number of probes.
    fn search(ceiling: usize, path: usize) -> (usize, u32) {
        let now = Instant::EPOCH;
        let mut mtu = MtuSearch::new(now, ceiling);
        let mut probes = 0;
        while let Some(size) = mtu.probe(now) {
            assert!(size <= ceiling && size > mtu.current(), "{size} {mtu:?}");
            assert_eq!(mtu.next_at(), Some(now));
            mtu.on_probe_sent(size);
            assert_eq!((mtu.probe(now), mtu.next_at()), (None, None), "one at a time");
            probes += 1;
            if size <= path {
                mtu.on_probe_acked(now, now, size);
            } else {
                mtu.on_probe_lost(now, size);
            }
            assert!(probes < 100, "{mtu:?}");
        }
        let asks_again = mtu.next_at().is_some();
        assert_eq!(asks_again, mtu.current() + STEP_BYTES <= ceiling);
        (mtu.current(), probes)
    }

    // spec: LSP2-9.1 LSP2-9.2
    #[test]
    fn the_search_finds_what_the_path_carries() {
        assert_eq!(search(1_472, 1_472), (1_472, 1));
        assert_eq!(search(1_200, 9_000), (1_200, 0));
        for path in (1_200..9_000).step_by(77) {
            let (found, probes) = search(8_972, path);
            assert!(found <= path && found + STEP_BYTES > path.min(8_972), "{found} of {path}");
            assert!(probes <= 33, "{probes} for {path}");
        }
    }

    // spec: LSP2-9.3
    #[test]
    fn a_black_hole_is_noticed_and_forgotten_after_a_minute() {
        let now = Instant::EPOCH;
        let mut mtu = MtuSearch::new(now, 1_472);
        mtu.on_probe_sent(1_472);
        mtu.on_probe_acked(now, now, 1_472);
        let [sent_at, later] = [1, 2].map(|millis| now.after(Duration::from_millis(millis)));
        for _ in 0..3 {
            assert!(!mtu.on_lost(now, sent_at, 1_472));
        }
        assert!(!mtu.on_acked(now, sent_at, 1_400), "large ones still arrive");
        for _ in 0..100 {
            assert!(!mtu.on_lost(now, sent_at, 1_472), "a later one arrived");
        }
        assert!(!mtu.on_acked(now, later, 100));
        for _ in 0..3 {
            assert!(!mtu.on_lost(now, later, 1_472));
        }
        assert!(mtu.on_acked(now, later, 100));
        assert_eq!(mtu.current(), 1_200);
        for _ in 0..3 {
            assert!(!mtu.on_lost(now, later, 1_472));
        }
        assert!(!mtu.on_acked(now, later, 100), "that is known already");
        assert_eq!(mtu.next_at(), Some(now.after(Duration::from_secs(60))));
        assert_eq!(mtu.probe(now.after(Duration::from_secs(59))), None);
        assert_eq!(mtu.probe(now.after(Duration::from_secs(60))), Some(1_472));
    }
}
