//! The horizon of a region whose links are slower than the writes.
//!
//! Barriers then take several whole transfers, which grow with everything that is not reclaimed
//! meanwhile. This horizon needs no barrier, because it applies only to the keys of which every
//! region had every register. Such a key expires everywhere at once, so it is final when the writes
//! that the peers made until then have arrived. Each packet says how far they have.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use stdx::Instant;

use crate::region::peer::Peer;
use crate::region::transfer::Transfers;
use crate::share::Horizon;
use crate::stamp::Incarnation;
use crate::vector::Vector;

/// Exceeds the time that a write takes to reach its hub, unless that region falls silent.
const MARGIN: Duration = Duration::from_secs(15);

/// The limit on samples, and the number of evenly spaced ones that stay when it is reached.
const SAMPLES_MAX: usize = 256;
const SAMPLES_KEPT: u32 = 128;

#[derive(Debug, Default)]
pub(super) struct Delivery {
    current: Option<Horizon>,
    samples: VecDeque<(Instant, Horizon)>,
    incarnations: Vec<Option<Incarnation>>,
}

impl Delivery {
    pub(super) const fn horizon(&self) -> Option<&Horizon> {
        self.current.as_ref()
    }

    /// Samples the slowest clock, and promotes the samples up to which all writes have arrived.
    pub(super) fn poll(
        &mut self,
        (now, time_ms): (Instant, u64),
        peers: &BTreeMap<Box<str>, Peer>,
        transfers: &Transfers,
        known: &Vector,
    ) {
        let incarnations = Vec::from_iter(peers.values().map(|it| it.incarnation));
        if incarnations != self.incarnations || !peers.values().all(|it| it.is_connected(now)) {
            *self = Self { incarnations, ..Self::default() };
            return;
        }
        // A clock has been set back.
        self.samples.retain(|(_, it)| it.time_ms <= time_ms);
        self.current.take_if(|it| it.time_ms > time_ms);
        if self.samples.len() == SAMPLES_MAX {
            let mut next = self.samples[0].0;
            let step = now.since(next) / SAMPLES_KEPT;
            self.samples.retain(|(at, _)| {
                let is_kept = *at >= next;
                next = if is_kept { at.after(step) } else { next };
                is_kept
            });
        }
        let least = |(origin, time)| {
            (origin, peers.values().map(|it| it.known.time(origin)).fold(time, Ord::min))
        };
        let everywhere = Some(known.iter().map(least).collect());
        self.samples
            .push_back((now, Horizon { time_ms, stamps_ms: time_ms, absent: None, everywhere }));
        while let Some((_, horizon)) = self.samples.pop_front_if(|(at, sample)| {
            // The changes of an unfinished transfer are acknowledged, but have not taken effect.
            let is_applied = |name: &str| transfers.held_since(name).is_none();
            peers
                .iter()
                .all(|(name, it)| is_applied(name) && has_delivered(it, *at, sample.time_ms))
        }) {
            self.current = Some(horizon);
        }
    }
}

/// Whether a peer's writes up to a moment have arrived. It checks both clocks, because the peer's
/// may have stepped, and its last packet may have been delayed.
fn has_delivered(peer: &Peer, at: Instant, time_ms: u64) -> bool {
    let lag = Duration::from_millis(peer.lacks.1);
    peer.clock.is_some_and(|(sent_ms, arrived)| {
        let elapsed = Duration::from_millis(sent_ms.saturating_sub(time_ms));
        peer.bounds_lag && arrived >= at && elapsed.min(arrived.since(at)) >= lag + MARGIN
    })
}
