//! The condition of the link to a peer, between up and down.
//!
//! A peer is *present* while it gets this region's writes as they happen. It is *absent* if it is
//! unreachable, does not hear this region, or has for a while been busy with a snapshot or with
//! earlier packets. An absent peer receives nothing new, so what is created and expires meanwhile
//! can be freed without it.

use core::time::Duration;
use std::collections::BTreeMap;

use stdx::Instant;

use crate::region::peer::Peer;
use crate::stamp::{Incarnation, Stamp};
use crate::vector::Vector;

/// The minimum interval between messages from one actor or region to another, which keeps them
/// below ten a second.
pub const GAP: Duration = Duration::from_millis(110);

/// Without a new report for this long, a region counts as absent again.
const REPORT_LASTS: Duration = Duration::from_secs(30);

/// A condition counts once it has lasted this long. That exceeds the time in which a silent region
/// is noticed, so every peer learns of a presence, however short.
pub(super) const SETTLE: Duration = Duration::from_secs(5);

/// With this lag a link is slower than the writes, and transfers get a fixed end.
pub(super) const SLOW_LAG_MS: u64 = 15_000;

/// A condition, and since when it has held.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lasting(Option<Instant>);

/// What is wrong with a link on which packets arrive.
#[derive(Debug, Default)]
pub(super) struct Link {
    /// The peer does not hear this region.
    pub(super) one_way: Lasting,
    pub(super) slow_outbound: Lasting,
    pub(super) slow_inbound: Lasting,
    /// The peer has said that one of its own inbound links is slow.
    pub(super) has_slow_source: bool,
    /// The last time at which the peer may have learned of a new key from this region.
    pub(super) exposed_at: Instant,
}

/// What a region had, and what its clock showed.
#[derive(Clone, Copy, Debug)]
pub(super) struct Progress<'a> {
    pub(super) incarnation: Incarnation,
    pub(super) known: &'a Vector,
    pub(super) wall_ms: u64,
}

/// A peer's [`Progress`], read from the store: see `relay`.
#[derive(Debug)]
pub(super) struct Report {
    pub(super) stamp: Stamp,
    pub(super) received_at: Instant,
    pub(super) known: Vector,
    pub(super) wall_ms: u64,
}

impl Lasting {
    pub(super) fn observe(&mut self, now: Instant, holds: bool) {
        self.0 = holds.then(|| self.0.unwrap_or(now));
    }

    pub(super) fn has_lasted(self, now: Instant, duration: Duration) -> bool {
        self.0.is_some_and(|since| now.since(since) >= duration)
    }

    pub(super) fn has_settled(self, now: Instant) -> bool {
        self.has_lasted(now, SETTLE)
    }
}

impl Peer {
    /// Its latest progress, by whichever way that has arrived.
    pub(super) fn progress(&self) -> Option<Progress<'_>> {
        Some(match &self.report {
            Some(Report { stamp, known, wall_ms, .. }) => {
                Progress { incarnation: stamp.origin.life(), known, wall_ms: *wall_ms }
            }
            None => Progress {
                incarnation: self.incarnation?,
                known: &self.known,
                wall_ms: self.clock?.0,
            },
        })
    }

    /// Whether it takes part in replication through other regions.
    pub(super) fn is_relayed(&self, now: Instant) -> bool {
        self.report.as_ref().is_some_and(|it| now.since(it.received_at) < REPORT_LASTS)
    }

    /// Whether packets pass in both directions.
    pub(super) fn is_connected(&self, now: Instant) -> bool {
        self.is_reachable(now) && !self.link.one_way.has_settled(now)
    }

    pub(super) fn is_present(&self, now: Instant) -> bool {
        // Before a new session, nothing is sent until the snapshot's last packets have arrived.
        let gets_nothing_new =
            self.out.snapshot.is_some() || self.out.needs_session || self.is_congested(now);
        let is_backlogged = gets_nothing_new && now.since(self.link.exposed_at) >= SETTLE;
        self.is_connected(now) && !is_backlogged
    }

    /// Whether a packet for `receiver` says that this region hears the peer. The receiver forwards
    /// the writes of any other, and assumes that this region sends them nothing new.
    pub(super) fn is_declared_to(&self, receiver: &Self, now: Instant) -> bool {
        if self.incarnation == receiver.incarnation {
            return self.is_reachable(now);
        }
        let has_better_link = self.link.slow_inbound.has_settled(now)
            && !receiver.link.has_slow_source
            && self.incarnation.is_some_and(|it| receiver.hears.contains(&it));
        self.is_present(now) && !has_better_link
    }
}

/// The incarnations of the present peers, unless one of them hears a further region. That region
/// would get writes without this one knowing.
pub(super) fn closed_group(
    peers: &BTreeMap<Box<str>, Peer>,
    now: Instant,
) -> Option<Vec<Incarnation>> {
    let present = || peers.values().filter(|peer| peer.is_present(now));
    let group: Vec<_> = present().filter_map(|peer| peer.incarnation).collect();
    present().flat_map(|peer| &peer.hears).all(|it| group.contains(it)).then_some(group)
}
