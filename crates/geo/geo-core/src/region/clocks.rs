//! Clock offset estimation and correction.
//!
//! Packets carry the sender's time and an echo, which yield each peer's offset. A region follows
//! the clock that is furthest ahead among those at most ten seconds ahead of the median. Of two
//! clocks the slower is the median, because a timestamp in the future does harm and one in the past
//! does not.
//!
//! A clock that is far behind its own region's timestamps is suspect: it has stepped back. It gets
//! no vote as long as there is a clock that is not suspect.
//!
//! While no peer is reachable the last correction is held over, until the wall clock steps.

use std::collections::{BTreeMap, VecDeque};

use stdx::Instant;

use crate::region::peer::Peer;
use crate::region::{AHEAD_MAX_MS, Moment};
use crate::stamp::Time;

/// Timestamps that are further ahead are corrected.
pub(super) const WRONG_MS: u64 = AHEAD_MAX_MS + 1_000;

/// A smaller offset may be network asymmetry.
const TOLERANCE_MS: i64 = 250;

/// The number of samples kept. The one with the shortest round trip counts.
const SAMPLES: usize = 8;

/// A larger change of the wall clock is a step.
const STEP_MS: i64 = 1_000;

/// The offset that turns the wall clock into the region's reference time.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Correction {
    pub(crate) ms: i64,
    /// The wall clock's [base](base_of) when the offset was measured, if known.
    pub(crate) base_ms: Option<i64>,
}

impl Correction {
    /// The offset that applies at a moment. A slow clock that has been set forward since the
    /// measurement has made up that much; adding it again would yield timestamps in the future.
    pub(crate) fn at(self, moment: Moment) -> i64 {
        match self.base_ms.map(|base| base_of(moment) - base) {
            Some(step) if step > STEP_MS && self.ms > 0 => (self.ms - step).max(0),
            _ => self.ms,
        }
    }
}

/// The state of this region's clock relative to its peers'.
#[derive(Debug)]
pub(super) struct Clocks {
    correction_ms: i64,
    /// A peer's clock was compared with ours.
    is_compared: bool,
    /// The wall clock less the monotonic clock, and when that last stepped.
    base_ms: i64,
    set_at: Instant,
    /// How far this region's time was ahead before it stepped back.
    stepped_back_ms: i64,
    /// The size of a large forward jump: from the latest stamp before it to the first one after it.
    jump_ms: Option<i64>,
    /// The latest stamp that was not in the future at the last tick.
    limit: Time,
    /// The latest stamp of another process that is within the limit.
    foreign: Time,
    /// The least distance from `foreign` to a later own write in the future. A hybrid logical clock
    /// stands still while it is ahead of the reference, so such a write is less far ahead than the
    /// clock was. Moving it further would put it behind writes that its client has seen.
    headroom_ms: Option<i64>,
    /// The last tick, and the latest stamp at that time.
    ticked: (Instant, Time),
    /// The latest stamp of all.
    latest: Time,
    /// The latest stamp at startup. Until a member has introduced itself, it may hold any of these.
    loaded: Time,
}

/// Measurements of a peer's clock offset.
#[derive(Debug, Default)]
pub(super) struct OffsetSamples {
    /// The round-trip time, and how far its clock is ahead.
    samples: VecDeque<(u64, i64)>,
}

/// The wall clock less the monotonic clock. It changes when the wall clock steps.
fn base_of(moment: Moment) -> i64 {
    let passed = moment.now.since(Instant::EPOCH).as_millis();
    signed(moment.wall_ms) - i64::try_from(passed).unwrap_or(i64::MAX)
}

fn signed(millis: u64) -> i64 {
    i64::try_from(millis).unwrap_or(i64::MAX)
}

impl Clocks {
    pub(super) fn new(moment: Moment) -> Self {
        Self {
            correction_ms: 0,
            is_compared: false,
            base_ms: base_of(moment),
            set_at: Instant::EPOCH,
            stepped_back_ms: 0,
            jump_ms: None,
            limit: Time::of_millis(moment.wall_ms.saturating_add(AHEAD_MAX_MS)),
            foreign: Time::ZERO,
            headroom_ms: None,
            ticked: (moment.now, Time::ZERO),
            latest: Time::ZERO,
            loaded: Time::ZERO,
        }
    }

    pub(super) fn see(&mut self, time: Time) {
        self.latest = self.latest.max(time);
    }

    /// As [`see`](Self::see), for a write that arrives while this process runs.
    pub(super) fn see_write(&mut self, time: Time, is_own: bool) {
        self.see(time);
        if time <= self.limit {
            if !is_own {
                self.foreign = self.foreign.max(time);
            }
        } else if is_own {
            let headroom = signed(time.millis()) - signed(self.foreign.millis()) - 1;
            self.headroom_ms = Some(self.headroom_ms.map_or(headroom, |it| it.min(headroom)));
        }
    }

    pub(super) const fn latest(&self) -> Time {
        self.latest
    }

    pub(super) const fn note_loaded(&mut self) {
        self.loaded = self.latest;
    }

    pub(super) const fn loaded(&self) -> Time {
        self.loaded
    }

    /// Whether the wall clock has jumped forward, and no other clock has confirmed the new time.
    pub(super) const fn has_jumped(&self) -> bool {
        self.jump_ms.is_some()
    }

    /// Whether the wall clock is far behind this region's timestamps.
    pub(super) const fn is_suspect(&self, moment: Moment) -> bool {
        self.latest.millis() > moment.wall_ms.saturating_add(WRONG_MS)
    }

    pub(super) const fn correction_ms(&self) -> i64 {
        self.correction_ms
    }

    pub(super) const fn correction(&self) -> Correction {
        Correction { ms: self.correction_ms, base_ms: Some(self.base_ms) }
    }

    /// The corrected wall clock.
    pub(super) fn reference_ms(&self, moment: Moment) -> u64 {
        moment.wall_ms.saturating_add_signed(self.correction().at(moment))
    }

    /// Whether a timestamp is too far in the future.
    pub(super) fn is_future(&self, moment: Moment, time: Time) -> bool {
        time.millis() > self.reference_ms(moment).saturating_add(AHEAD_MAX_MS)
    }

    /// Whether the wall clock has run without a step since it showed `wall_ms`.
    pub(super) fn is_continuous(&self, moment: Moment, wall_ms: u64) -> bool {
        let since_step = moment.now.since(self.set_at).as_millis();
        let elapsed = moment.wall_ms.saturating_sub(wall_ms);
        (base_of(moment) - self.base_ms).abs() <= STEP_MS && u128::from(elapsed) <= since_step
    }

    pub(super) fn on_tick(&mut self, moment: Moment, peers: &mut BTreeMap<Box<str>, Peer>) {
        let (base, before) = (base_of(moment), self.base_ms + self.correction_ms);
        let (ticked_at, latest) = core::mem::replace(&mut self.ticked, (moment.now, self.latest));
        if (base - self.base_ms).min(base - before) > signed(AHEAD_MAX_MS) {
            // The jump happened since the last tick, and writes may have been stamped on either
            // side.
            let since = i64::try_from(moment.now.since(ticked_at).as_millis()).unwrap_or(i64::MAX);
            let first = signed(moment.wall_ms) - since;
            let jump = first - signed(latest.millis()) - since;
            // A slow clock that catches up with the timestamps leaves no gap, and must not limit a
            // later correction.
            if jump > signed(AHEAD_MAX_MS) {
                self.jump_ms = Some(jump);
            }
        }
        if (base - self.base_ms).abs() > STEP_MS {
            // A step invalidates all measurements.
            (self.set_at, self.correction_ms) = (moment.now, 0);
            for peer in peers.values_mut() {
                peer.offsets = OffsetSamples::default();
            }
        }
        self.base_ms = base;
        let vote = |peer: &Peer| Some((peer.offset_ms(moment)?, peer.is_clock_suspect));
        let mut votes: Vec<(i64, bool)> = peers.values().filter_map(vote).collect();
        self.is_compared |= !votes.is_empty();
        let is_holdover = votes.is_empty() && !peers.is_empty();
        let agrees = |(ms, _): &(i64, bool)| ms.abs() <= signed(AHEAD_MAX_MS);
        if !votes.is_empty() && votes.iter().all(agrees) && !self.is_suspect(moment) {
            self.jump_ms = None;
        }
        votes.push((0, self.is_suspect(moment)));
        if votes.iter().any(|(_, is_suspect)| !is_suspect) {
            votes.retain(|(_, is_suspect)| !is_suspect);
        }
        let mut ahead: Vec<i64> = votes.into_iter().map(|(ms, _)| ms).collect();
        ahead.sort_unstable();
        let middle = ahead[(ahead.len() - 1) / 2];
        let plausible = |ahead: &&i64| **ahead <= middle + signed(AHEAD_MAX_MS);
        let furthest = ahead.iter().rev().find(plausible).copied().unwrap_or(0);
        self.correction_ms = match furthest {
            _ if is_holdover => self.correction_ms,
            ms if ms.abs() < TOLERANCE_MS => 0,
            ms => ms,
        };
        let back = before - (self.base_ms + self.correction_ms);
        if back > signed(AHEAD_MAX_MS) {
            // In whole seconds, so that regions which were wrong together move back together.
            // Rounded down: the last write must stay after everything that its writer had seen.
            self.stepped_back_ms = (back + TOLERANCE_MS) / STEP_MS * STEP_MS;
        }
        self.limit = Time::of_millis(self.reference_ms(moment).saturating_add(AHEAD_MAX_MS));
        if self.foreign > self.limit {
            self.foreign = Time::ZERO;
        }
        if !self.is_future(moment, self.latest) {
            (self.stepped_back_ms, self.headroom_ms) = (0, None);
        }
    }

    /// How far the latest timestamps are in the future, if the clock can be trusted again.
    pub(super) fn ahead_ms(&self, moment: Moment) -> Option<u64> {
        // Timestamps that are barely too far ahead soon become valid.
        let limit = self.reference_ms(moment).saturating_add(WRONG_MS);
        if self.latest.millis() <= limit {
            return None;
        }
        let by = if self.stepped_back_ms > 0 {
            self.stepped_back_ms
        } else if self.is_compared {
            signed(self.latest.millis()) - signed(self.reference_ms(moment))
        } else {
            return None;
        };
        // Nothing may move before a timestamp from before the jump, or one that it followed.
        let bounds = [self.jump_ms, self.headroom_ms].into_iter().flatten();
        let by = bounds.fold(by, i64::min);
        u64::try_from(by).ok().filter(|by| *by > 0)
    }

    /// Records a correction, after which `latest` is the latest timestamp.
    pub(super) fn settle(&mut self, latest: Time) {
        self.latest = latest;
        self.loaded = self.loaded.min(latest);
        self.stepped_back_ms = 0;
        (self.jump_ms, self.headroom_ms) = (None, None);
    }
}

impl Peer {
    /// How far the peer's clock is ahead of the wall clock, if the peer is reachable.
    pub(super) fn offset_ms(&self, moment: Moment) -> Option<i64> {
        self.offsets.ahead_ms().filter(|_| self.is_heard(moment.now))
    }
}

impl OffsetSamples {
    /// Adds a sample. `theirs` is the peer's clock when it sent the packet. `echo` is our clock in
    /// the last packet that it had received, and the time since then.
    pub(super) fn measure(&mut self, moment: Moment, theirs: u64, echo: Option<(u64, u64)>) {
        let Some((left, lay)) = echo else {
            return;
        };
        let trip = moment.wall_ms.checked_sub(left).and_then(|all| all.checked_sub(lay));
        // The clock was set in between.
        let Some(trip) = trip.filter(|trip| *trip < 60_000) else {
            self.samples.clear();
            return;
        };
        let ahead = signed(theirs) + signed(trip / 2) - signed(moment.wall_ms);
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        // A step of either clock invalidates the earlier samples.
        let is_new = |(_, before): &(u64, i64)| (before - ahead).abs() > STEP_MS + signed(trip);
        if self.samples.back().is_some_and(is_new) {
            self.samples.clear();
        }
        self.samples.push_back((trip, ahead));
    }

    pub(super) fn ahead_ms(&self) -> Option<i64> {
        self.samples.iter().min().map(|(_, ahead)| *ahead)
    }
}
