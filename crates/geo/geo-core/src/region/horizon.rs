//! Horizons: the points in the past up to which expired keys may be reclaimed.
//!
//! Every write that the regions made before a horizon has arrived, and every later one is stamped
//! after it. There are three ways to establish that:
//!
//! * The [`Window`] samples the clocks once a second. A sample becomes the horizon when replication
//!   with the same present regions has been healthy for 15 s after it. If regions are absent, the
//!   horizon is *partial*: it applies only to what they cannot have.
//! * [`Rounds`] need no healthy link, only progress. They pass barriers with all regions, however
//!   long that takes, and a sample becomes the horizon two barriers later. While regions have long
//!   been absent, further rounds among the others give a partial horizon: see `absences`.
//! * On a slow link, [`Delivery`] gives a horizon for the keys that have reached every region.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use stdx::Instant;

use crate::change::Space;
use crate::meta::Meta;
use crate::moment::Moment;
use crate::planted::planted;
use crate::region::absences::Absences;
use crate::region::barrier::Barrier;
use crate::region::delivery::Delivery;
use crate::region::link::{Lasting, closed_group};
use crate::region::overwrites::Overwrites;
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
    absences: Absences,
    partial_rounds: Rounds,
    delivery: Delivery,
    pub(super) overwrites: Overwrites,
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
    /// The peers that take no part.
    excluded: Vec<Box<str>>,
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
        (self.horizons.rounds, self.horizons.partial_rounds) = Default::default();
        self.horizons.delivery = Delivery::default();
    }
}

impl Horizons {
    /// The horizon that applies to the most keys, the window's partial one, and that of a slow link.
    pub(super) fn all(&self) -> [Option<Horizon>; 3] {
        let rounds = self.rounds.horizon().or_else(|| self.partial_rounds.horizon());
        let partial = self.window.current.as_ref().filter(|it| it.absent.is_some());
        let delivery = self.delivery.horizon();
        let mut all = [self.window.whole().or(rounds), partial, delivery].map(Option::<&_>::cloned);
        for absence in all.iter_mut().filter_map(|it| it.as_mut()?.absent.as_mut()) {
            absence.overwritten = self.overwrites.all();
            absence.delivered = delivery.and_then(|it| Some((it.time_ms, it.everywhere.clone()?)));
        }
        all
    }

    /// The writes that the absent regions may have, if there is a partial horizon.
    pub(super) fn shared_with_absent(&self, now: Instant, peers: &Peers) -> Option<&Vector> {
        let of_rounds = self.partial_rounds.horizon().and_then(|it| it.absent.as_ref());
        let of_rounds = of_rounds.filter(|absence| {
            // The last one is this region.
            let others = absence.present.split_last().map(|(_, others)| others);
            closed_group(peers, now).as_deref() == others
        });
        Some(&of_rounds.or_else(|| self.window.current.as_ref()?.absent.as_ref())?.shared)
    }

    /// An operator has confirmed this region's clock.
    pub(super) const fn on_clock_confirmed(&mut self) {
        self.reading = None;
    }

    /// A key is reclaimed only once it has expired by every clock, so a fast one destroys nothing.
    fn slowest_clock_ms(&mut self, moment: Moment, peers: &Peers) -> u64 {
        let reachable = peers.values().filter(|peer| peer.is_reachable(moment.now));
        let slowest_ms = reachable.filter_map(|peer| Some(peer.clock?.0)).min();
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
        Some(Absence { shared, present, ..Absence::default() })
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
    fn horizon(&self) -> Option<&Horizon> {
        self.current.as_ref().map(|(_, horizon)| horizon)
    }

    /// Takes a sample if the barrier has been passed. `absent` is what the excluded peers may have.
    fn poll(
        &mut self,
        moment: Moment,
        (peers, absent): (&Peers, Option<Absence>),
        known: &Vector,
        latest_ms: u64,
    ) {
        self.needed.observe(moment.now, true);
        self.current.take_if(|(at, _)| moment.now.since(*at) >= ROUND_LASTS);
        let peers = peers.iter().filter(|(name, _)| !self.excluded.contains(name));
        let peers = peers.map(|(name, peer)| (&**name, peer));
        if self.barrier.take_if(|it| it.is_passed_by_any_route(peers.clone(), known)).is_none() {
            return;
        }
        let clocks = peers.filter_map(|(_, peer)| peer.progress()).map(|it| it.wall_ms);
        let time_ms = clocks.fold(moment.wall_ms, u64::min);
        // A clock has been set back.
        self.samples.retain(|it| it.time_ms <= time_ms);
        self.samples.push_back(Horizon {
            time_ms,
            stamps_ms: time_ms.max(latest_ms + 1),
            ..Horizon::default()
        });
        self.passed_at = moment.now;
        if self.samples.len() > ROUNDS_PER_SAMPLE {
            // The barriers have brought the record of every contact from before the sample.
            self.current =
                self.samples.pop_front().map(|it| (moment.now, Horizon { absent, ..it }));
        }
    }

    fn wants_barrier(&self, now: Instant) -> bool {
        self.barrier.is_none()
            && self.needed.has_lasted(now, ROUNDS_AFTER)
            && now.since(self.passed_at) >= ROUND_PAUSE
    }
}

pub(super) fn advance(hub: &mut Region, moment: Moment) {
    let (before, now) = (hub.horizons.all(), moment.now);
    let may_reclaim = hub.table.has(Kind::Timed)
        || [Space::Wish, Space::Count, Space::Member].iter().any(|it| hub.table.live(*it) > 0);
    let warnings = hub.warnings(moment);
    let knows_all = !warnings.iter().any(hides_writes);
    let time_ms = hub.horizons.slowest_clock_ms(moment, &hub.peers);
    let latest_ms = hub.clocks.latest().millis();
    let absence = hub.horizons.window.regroup(now, &hub.peers, &hub.known);
    if let Some(mut absence) = absence.filter(|_| is_healthy(hub, now)) {
        absence.present.push(hub.config.life);
        let is_whole = knows_all && hub.peers.values().all(|it| it.is_present(now));
        let (stamps_ms, absent) = (time_ms.max(latest_ms + 1), (!is_whole).then_some(absence));
        hub.horizons.window.push(
            now,
            Horizon { time_ms, stamps_ms, absent, everywhere: None },
            &hub.peers,
            &hub.known,
        );
    } else {
        hub.horizons.window.reset();
    }

    let needs_rounds = hub.horizons.window.whole().is_none()
        && hub.access() == Access::Full
        && !planted!(hub.config, StableLinksOnly);
    if needs_rounds && knows_all {
        hub.horizons.rounds.poll(moment, (&hub.peers, None), &hub.known, latest_ms);
        hub.horizons.delivery.poll((now, time_ms), &hub.peers, &hub.transfers, &hub.known);
    } else {
        (hub.horizons.rounds, hub.horizons.delivery) = Default::default();
    }
    hub.horizons.overwrites.observe(now, &hub.peers, &hub.known);
    record_absences(hub, moment);
    // A member that has not answered since the start is absent like any other.
    let is_member = |warning: &Warning| {
        let is_at = |address| hub.peers.values().any(|it| it.address.as_ref() == Some(address));
        matches!(warning, Warning::Silent(address) if is_at(address))
    };
    if needs_rounds && warnings.iter().all(|it| !hides_writes(it) || is_member(it)) {
        poll_partial_rounds(hub, moment, latest_ms);
    } else {
        hub.horizons.partial_rounds = Rounds::default();
    }
    if may_reclaim && hub.horizons.rounds.wants_barrier(now) {
        hub.horizons.rounds.barrier = Some(barrier::begin(hub, moment).after(&hub.known));
    }
    if may_reclaim && hub.horizons.partial_rounds.wants_barrier(now) {
        hub.horizons.partial_rounds.barrier = Some(barrier::begin(hub, moment).after(&hub.known));
    }
    if let Some(first) = hub.actors.first_mut() {
        first.asked |= may_reclaim && hub.horizons.all() != before;
    }
}

fn record_absences(hub: &mut Region, moment: Moment) {
    // The vector does not cover the rows of an unfinished transfer, but the latest time does.
    let vectors = hub.peers.values().map(|it| &it.known).chain([&hub.known]);
    let held = vectors.flat_map(Vector::iter).chain([(hub.origin, hub.clocks.latest())]).collect();
    if let Some(record) = hub.horizons.absences.observe(moment.now, &hub.peers, &held) {
        let change = hub.write(moment, Meta::Absences.key(&hub.config.region), Some(record));
        hub.log_changes(vec![change], None);
    }
}

fn poll_partial_rounds(hub: &mut Region, moment: Moment, latest_ms: u64) {
    let Horizons { absences, partial_rounds: rounds, .. } = &mut hub.horizons;
    let excluded = absences.longest(moment.now);
    match absences.of(&excluded, &hub.peers, &hub.table) {
        Some(mut absence) if excluded == rounds.excluded => {
            absence.present.push(hub.config.life);
            rounds.poll(moment, (&hub.peers, Some(absence)), &hub.known, latest_ms);
        }
        _ => *rounds = Rounds { excluded, ..Rounds::default() },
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
