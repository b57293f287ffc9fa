//! The horizon: the point in the past up to which expired keys may be reclaimed.
//!
//! Once a second the hub samples the slowest reachable clock and its version vector. A sample becomes the horizon
//! when replication with the reachable regions has been healthy for 15 s after it, and all their
//! vectors cover it. Every write that they made before it has then arrived, and every later one
//! is stamped after it.

use core::time::Duration;
use std::collections::VecDeque;

use stdx::Instant;

use crate::change::Space;
use crate::moment::Moment;
use crate::region::peer::Peer;
use crate::region::{Access, Region, Warning};
use crate::share::Horizon;
use crate::stamp::Incarnation;
use crate::table::Kind;
use crate::vector::Vector;

/// Exceeds the time in which a silent region is noticed, plus [`LAG_MS_MAX`].
const DELAY: Duration = Duration::from_secs(15);

/// Replication is healthy if no change has been unacknowledged for longer, in either direction.
const LAG_MS_MAX: u64 = 5_000;

const SAMPLES_MAX: usize = 64;

#[derive(Debug, Default)]
pub(super) struct Horizons {
    pub(super) current: Option<Horizon>,
    samples: VecDeque<(Instant, Horizon, Vector)>,
    /// The reachable incarnations, and the writes that any had when they became the only ones.
    group: Option<(Vec<Incarnation>, Vector)>,
    /// The slowest clock when a peer was last reachable, or else this region's first reading.
    pub(super) reading: Option<(Instant, u64)>,
}

impl Region {
    /// Restarts the wait for the horizon, because writes are held up that replication does not
    /// know of.
    pub fn reset_horizon(&mut self) {
        self.horizons.samples.clear();
        self.horizons.current = None;
    }
}

pub(super) fn advance(hub: &mut Region, moment: Moment) {
    let before = hub.horizons.current.clone();
    let time_ms = slowest_clock_ms(hub, moment);
    if sample_horizon(hub, moment, time_ms).is_none() {
        hub.reset_horizon();
    }
    let may_reclaim = hub.table.has(Kind::Timed)
        || [Space::Wish, Space::Count, Space::Member].iter().any(|it| hub.table.live(*it) > 0);
    if let Some(first) = hub.actors.first_mut() {
        first.asked |= may_reclaim && hub.horizons.current != before;
    }
}

/// A key is reclaimed only once it has expired by every clock, so a fast one destroys nothing.
fn slowest_clock_ms(hub: &mut Region, moment: Moment) -> u64 {
    let reachable = hub.peers.values().filter(|peer| peer.is_reachable(moment.now));
    let slowest_ms = reachable.filter_map(|peer| Some(peer.echo?.0)).min();
    if let (None, Some((at, then_ms)), false) =
        (slowest_ms, hub.horizons.reading, hub.peers.is_empty())
    {
        let elapsed_ms = u64::try_from(moment.now.since(at).as_millis()).unwrap_or(u64::MAX);
        return moment.wall_ms.min(then_ms.saturating_add(elapsed_ms));
    }
    let time_ms = moment.wall_ms.min(slowest_ms.unwrap_or(u64::MAX));
    hub.horizons.reading = Some((moment.now, time_ms));
    time_ms
}

/// Returns `None` if replication is not healthy.
fn sample_horizon(hub: &mut Region, moment: Moment, time_ms: u64) -> Option<()> {
    let reachable = || hub.peers.iter().filter(|(_, peer)| peer.is_reachable(moment.now));
    let incarnations: Vec<Incarnation> =
        reachable().filter_map(|(_, peer)| peer.incarnation).collect();
    let group = hub.horizons.group.take();
    // A region that only a peer hears would get writes without this one knowing.
    let is_closed =
        |peer: &Peer| peer.hears.iter().all(|incarnation| incarnations.contains(incarnation));
    reachable().all(|(_, peer)| is_closed(peer)).then_some(())?;
    let shared = group.filter(|(before, _)| *before == incarnations).map(|(_, shared)| shared);
    let shared = shared.unwrap_or_else(|| {
        (hub.horizons.samples, hub.horizons.current) = Default::default();
        let vectors = reachable().map(|(_, peer)| &peer.known).chain([&hub.known]);
        vectors.flat_map(Vector::iter).collect()
    });
    hub.horizons.group = Some((incarnations, shared.clone()));

    let lags = reachable().map(|(name, peer)| peer.lacks.1.max(hub.behind(name, moment.now).1));
    (hub.access() == Access::Full && lags.max() <= Some(LAG_MS_MAX)).then_some(())?;
    // These changes are acknowledged, but have not taken effect.
    let mut held = reachable().filter_map(|(name, _)| hub.transfers.held_since(name));
    held.all(|at| moment.now.since(at) <= Duration::from_millis(LAG_MS_MAX)).then_some(())?;
    // Any other warning is about a region whose writes may be missing.
    let is_harmless = |it: &Warning| {
        matches!(it, Warning::OtherStore(_) | Warning::Outdated(_) | Warning::ClockOff(_))
    };
    let is_whole = hub.warnings(moment).iter().all(is_harmless);
    let sample = Horizon {
        time_ms,
        stamps_ms: time_ms.max(hub.clocks.latest().millis() + 1),
        absent: (!is_whole).then_some(shared),
    };
    let samples = &mut hub.horizons.samples;
    let is_continued = |last: &Horizon| {
        last.time_ms <= time_ms.saturating_add(LAG_MS_MAX) && last.absent.is_none() == is_whole
    };
    let is_valid = samples.back().is_none_or(|(_, last, _)| is_continued(last));
    (is_valid && samples.len() < SAMPLES_MAX).then_some(())?;
    samples.push_back((moment.now, sample, hub.known.clone()));
    while let Some((_, horizon, _)) = samples.pop_front_if(|(at, _, known)| {
        moment.now.since(*at) >= DELAY && reachable().all(|(_, it)| it.known.dominates(known))
    }) {
        hub.horizons.current = Some(horizon);
    }
    Some(())
}
