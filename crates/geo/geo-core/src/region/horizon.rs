//! Horizons: the points in the past up to which expired keys may be reclaimed.
//!
//! Every write that the regions made before a horizon has arrived, and every later one is stamped
//! after it. There are two ways to establish that:
//!
//! * The [`Window`] samples the clocks once a second. A sample becomes the horizon when replication
//!   with the same present regions has been healthy for 15 s after it. If regions are absent, the
//!   horizon is *partial*: it applies only to what they cannot have.
//! * [`Rounds`] need no healthy link, only progress. They pass barriers with all regions, however
//!   long that takes, and a sample becomes the horizon two barriers later.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use stdx::Instant;

use crate::change::Space;
use crate::moment::Moment;
use crate::planted::planted;
use crate::region::barrier::Barrier;
use crate::region::link::{Lasting, closed_group};
use crate::region::peer::Peer;
use crate::region::{Access, Region, Warning, barrier};
use crate::share::{Absence, Horizon};
use crate::stamp::Incarnation;
use crate::table::Kind;
use crate::vector::Vector;

/// Exceeds the time in which a silent region is noticed, plus [`LAG_MS_MAX`].
const DELAY: Duration = Duration::from_secs(15);

/// Replication is healthy if no change has been unacknowledged for longer, in either direction.
const LAG_MS_MAX: u64 = 5_000;

const SAMPLES_MAX: usize = 64;

/// Rounds begin when the window has had no whole horizon for this long. Each costs a write.
const ROUNDS_AFTER: Duration = Duration::from_secs(20);

/// The pause before each barrier. Two of them exceed [`DELAY`].
const ROUND_PAUSE: Duration = Duration::from_secs(8);

/// The first barrier after a sample shows that the peers have it. The second brings the writes that
/// their actors had not reported by then.
const ROUNDS_PER_SAMPLE: usize = 2;

/// A round's horizon is withdrawn after this long, because a clock may have been set back since.
const ROUND_LASTS: Duration = Duration::from_mins(2);

#[derive(Debug, Default)]
pub(super) struct Horizons {
    window: Window,
    rounds: Rounds,
    /// The slowest clock when a peer was last reachable, or else this region's first reading.
    reading: Option<(Instant, u64)>,
}

#[derive(Debug, Default)]
struct Window {
    current: Option<Horizon>,
    samples: VecDeque<(Instant, Horizon, Vector)>,
    /// The present incarnations, and the writes that any had when they became the only ones.
    group: Option<(Vec<Incarnation>, Vector)>,
}

#[derive(Debug, Default)]
struct Rounds {
    /// The window has no whole horizon.
    needed: Lasting,
    current: Option<(Instant, Horizon)>,
    /// One for each of the last barriers, and when the last was passed.
    samples: VecDeque<Horizon>,
    passed_at: Instant,
    barrier: Option<Barrier>,
}

type Peers = BTreeMap<Box<str>, Peer>;

impl Region {
    /// Restarts the wait for the horizons, because writes are held up that replication does not
    /// know of.
    pub fn reset_horizon(&mut self) {
        self.horizons.window.reset();
        self.horizons.rounds = Rounds::default();
    }
}

impl Horizons {
    /// The horizon that applies to all keys, and the partial one.
    pub(super) fn both(&self) -> [Option<Horizon>; 2] {
        let rounds = self.rounds.current.as_ref().map(|(_, horizon)| horizon);
        let partial = self.window.current.as_ref().filter(|it| it.absent.is_some());
        [self.window.whole().or(rounds).cloned(), partial.cloned()]
    }

    /// The writes that the absent regions may have, if there is a partial horizon.
    pub(super) fn shared_with_absent(&self) -> Option<&Vector> {
        Some(&self.window.current.as_ref()?.absent.as_ref()?.shared)
    }

    /// An operator has confirmed this region's clock.
    pub(super) const fn on_clock_confirmed(&mut self) {
        self.reading = None;
    }

    /// A key is reclaimed only once it has expired by every clock, so a fast one destroys nothing.
    fn slowest_clock_ms(&mut self, moment: Moment, peers: &Peers) -> u64 {
        let reachable = peers.values().filter(|peer| peer.is_reachable(moment.now));
        let slowest_ms = reachable.filter_map(|peer| Some(peer.echo?.0)).min();
        if let (None, Some((at, then_ms)), false) = (slowest_ms, self.reading, peers.is_empty()) {
            let elapsed_ms = u64::try_from(moment.now.since(at).as_millis()).unwrap_or(u64::MAX);
            return moment.wall_ms.min(then_ms.saturating_add(elapsed_ms));
        }
        let time_ms = moment.wall_ms.min(slowest_ms.unwrap_or(u64::MAX));
        self.reading = Some((moment.now, time_ms));
        time_ms
    }
}

impl Window {
    fn whole(&self) -> Option<&Horizon> {
        self.current.as_ref().filter(|it| it.absent.is_none())
    }

    fn reset(&mut self) {
        (self.samples, self.current) = Default::default();
    }

    /// Starts over if the present regions have changed. Returns them, with what the others may
    /// have.
    fn regroup(&mut self, now: Instant, peers: &Peers, known: &Vector) -> Option<Absence> {
        let before = self.group.take();
        let present = closed_group(peers, now)?;
        let shared = before.filter(|(before, _)| *before == present).map(|(_, shared)| shared);
        let shared = shared.unwrap_or_else(|| {
            self.reset();
            let vectors = peers.values().filter(|it| it.is_present(now)).map(|it| &it.known);
            vectors.chain([known]).flat_map(Vector::iter).collect()
        });
        self.group = Some((present.clone(), shared.clone()));
        Some(Absence { shared, present })
    }

    /// Adds a sample of healthy replication, and promotes those that are old enough.
    fn push(&mut self, now: Instant, sample: Horizon, peers: &Peers, known: &Vector) {
        let is_continued = |last: &Horizon| {
            last.time_ms <= sample.time_ms.saturating_add(LAG_MS_MAX)
                && last.absent.is_none() == sample.absent.is_none()
        };
        let is_valid = self.samples.back().is_none_or(|(_, last, _)| is_continued(last));
        if !is_valid || self.samples.len() == SAMPLES_MAX {
            return self.reset();
        }
        self.samples.push_back((now, sample, known.clone()));
        while let Some((_, horizon, _)) = self.samples.pop_front_if(|(at, _, known)| {
            let mut present = peers.values().filter(|it| it.is_present(now));
            now.since(*at) >= DELAY && present.all(|it| it.known.dominates(known))
        }) {
            self.current = Some(horizon);
        }
    }
}

impl Rounds {
    /// Takes a sample if the barrier has been passed.
    fn poll(&mut self, moment: Moment, peers: &Peers, known: &Vector, latest_ms: u64) {
        self.current.take_if(|(at, _)| moment.now.since(*at) >= ROUND_LASTS);
        if self.barrier.take_if(|it| it.is_passed_by_any_route(peers, known)).is_none() {
            return;
        }
        let clocks = peers.values().filter_map(Peer::progress).map(|it| it.wall_ms);
        let time_ms = clocks.fold(moment.wall_ms, u64::min);
        // A clock has been set back.
        self.samples.retain(|it| it.time_ms <= time_ms);
        self.samples.push_back(Horizon {
            time_ms,
            stamps_ms: time_ms.max(latest_ms + 1),
            absent: None,
        });
        self.passed_at = moment.now;
        if self.samples.len() > ROUNDS_PER_SAMPLE {
            self.current = self.samples.pop_front().map(|it| (moment.now, it));
        }
    }

    fn wants_barrier(&self, now: Instant) -> bool {
        self.barrier.is_none()
            && self.needed.has_lasted(now, ROUNDS_AFTER)
            && now.since(self.passed_at) >= ROUND_PAUSE
    }
}

pub(super) fn advance(hub: &mut Region, moment: Moment) {
    let (before, now) = (hub.horizons.both(), moment.now);
    let may_reclaim = hub.table.has(Kind::Timed)
        || [Space::Wish, Space::Count, Space::Member].iter().any(|it| hub.table.live(*it) > 0);
    let knows_all = !hub.warnings(moment).iter().any(hides_writes);
    let time_ms = hub.horizons.slowest_clock_ms(moment, &hub.peers);
    let latest_ms = hub.clocks.latest().millis();
    let absence = hub.horizons.window.regroup(now, &hub.peers, &hub.known);
    if let Some(mut absence) = absence.filter(|_| is_healthy(hub, now)) {
        absence.present.push(hub.config.life);
        let is_whole = knows_all && hub.peers.values().all(|it| it.is_present(now));
        let (stamps_ms, absent) = (time_ms.max(latest_ms + 1), (!is_whole).then_some(absence));
        hub.horizons.window.push(
            now,
            Horizon { time_ms, stamps_ms, absent },
            &hub.peers,
            &hub.known,
        );
    } else {
        hub.horizons.window.reset();
    }

    let is_possible =
        knows_all && hub.access() == Access::Full && !planted!(hub.config, StableLinksOnly);
    let Horizons { window, rounds, .. } = &mut hub.horizons;
    if window.whole().is_some() || !is_possible {
        *rounds = Rounds::default();
    } else {
        rounds.needed.observe(now, true);
        rounds.poll(moment, &hub.peers, &hub.known, latest_ms);
    }
    if may_reclaim && rounds.wants_barrier(now) {
        hub.horizons.rounds.barrier = Some(barrier::begin(hub, moment).after(&hub.known));
    }
    if let Some(first) = hub.actors.first_mut() {
        first.asked |= may_reclaim && hub.horizons.both() != before;
    }
}

/// Whether replication with the present regions is prompt.
fn is_healthy(hub: &Region, now: Instant) -> bool {
    let is_prompt = |(name, peer): (&str, &Peer)| {
        // These changes are acknowledged, but have not taken effect.
        let held = hub.transfers.held_since(name).map(|at| now.since(at));
        peer.lacks.1.max(hub.behind(name, now).1) <= LAG_MS_MAX
            && held <= Some(Duration::from_millis(LAG_MS_MAX))
    };
    let present = hub.peers.iter().filter(|(_, peer)| peer.is_present(now));
    hub.access() == Access::Full && present.map(|(name, peer)| (&**name, peer)).all(is_prompt)
}

/// Whether a warning is about writes that no member's progress accounts for.
const fn hides_writes(warning: &Warning) -> bool {
    matches!(
        warning,
        Warning::Loading
            | Warning::Unconfirmed
            | Warning::NameTaken
            | Warning::Namesake(_)
            | Warning::Unintroduced(_)
            | Warning::Silent(_)
    )
}
