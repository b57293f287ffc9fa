//! Store time: the time by which a region stamps writes and expires keys.
//!
//! It starts at the wall clock and then advances with the monotonic clock, so a step of the wall
//! clock does not move it. Packets carry both times and an echo, which yield each peer's offsets.
//! Three rules adjust it, and a joining region has no vote in any of them:
//!
//! 1. Regions whose store times differ [elect](Clocks::elect) one.
//! 2. It [steps](Clocks::step) to a majority of wall clocks that has been far from it for 30 s,
//!    or to a wall clock that an operator [confirms](Clocks::confirm).
//! 3. It [follows](Clocks::follow) the fastest wall clock within 10 s, and only slews backwards.

use core::time::Duration;
use std::collections::{BTreeMap, VecDeque};

use stdx::Instant;

use crate::marks::{Stage, StoreTime};
use crate::moment::{AHEAD_MAX_MS, Correction, Moment, STEP_MS, base_of, millis, signed};
use crate::region::peer::Peer;
use crate::stamp::Time;

/// A smaller offset is not worth following.
const TOLERANCE_MS: i64 = 250;

/// The number of samples kept. The one with the shortest round trip counts.
const SAMPLES: usize = 8;

/// A sample with a longer round trip is too inexact for a vote.
const TRIP_MS_MAX: u64 = 4_000;

/// How long a majority of wall clocks must disagree with store time before it steps.
const STEP_DELAY: Duration = Duration::from_secs(30);

/// Store time that is ahead loses one part in this many. Stepping back would revive expired keys.
const SLEW_DIVISOR: u32 = 20;

/// A region's store time.
#[derive(Debug)]
pub(super) struct Clocks {
    correction_ms: i64,
    /// The wall clock less the monotonic clock at the last tick, and when that last stepped.
    base_ms: i64,
    set_at: Instant,
    ticked_at: Instant,
    /// A majority of the regions has had this store time, so it is more than one clock's reading.
    is_confirmed: bool,
    /// It is confirmed, or at least one peer or an operator has agreed with it.
    pub(super) is_verified: bool,
    /// See [`StoreTime::epoch`]. It spreads with the time, so the latest confirmation wins.
    epoch: u16,
    /// Since when a majority of wall clocks has been far from store time.
    outvoted_at: Option<Instant>,
    /// The latest stamp of the data.
    latest: Time,
}

/// A region's wall clock and store time, as offsets from this region's wall clock. For a peer they
/// are lower bounds, so that network delay never moves store time forward.
#[derive(Clone, Copy, Debug)]
struct Vote {
    wall_ms: i64,
    time_ms: i64,
    is_confirmed: bool,
    epoch: u16,
}

/// Measurements of a peer's clocks.
#[derive(Debug, Default)]
pub(super) struct OffsetSamples {
    samples: VecDeque<Sample>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    trip_ms: u64,
    /// How far its wall clock is ahead.
    ahead_ms: i64,
    time: StoreTime,
}

const fn are_near(one_ms: i64, other_ms: i64) -> bool {
    one_ms.abs_diff(other_ms) <= AHEAD_MAX_MS
}

/// The lower median.
fn median(mut offsets: Vec<i64>) -> Option<i64> {
    offsets.sort_unstable();
    offsets.get(offsets.len().checked_sub(1)? / 2).copied()
}

fn walls_near(votes: &[Vote], time_ms: i64) -> usize {
    votes.iter().filter(|it| are_near(it.wall_ms, time_ms)).count()
}

/// The time of a majority of wall clocks, unless one agrees with `time_ms`.
fn majority_against(votes: &[Vote], members: usize, time_ms: i64) -> Option<i64> {
    let has_majority = |time_ms: &i64| 2 * walls_near(votes, *time_ms) > members;
    let agreed = votes.iter().map(|it| it.wall_ms).filter(has_majority).min();
    agreed.filter(|_| !has_majority(&time_ms))
}

impl Clocks {
    pub(super) fn new(moment: Moment) -> Self {
        Self {
            correction_ms: 0,
            base_ms: base_of(moment),
            set_at: Instant::EPOCH,
            ticked_at: moment.now,
            is_confirmed: false,
            is_verified: false,
            epoch: 0,
            outvoted_at: None,
            latest: Time::ZERO,
        }
    }

    pub(super) fn see(&mut self, time: Time) {
        self.latest = self.latest.max(time);
    }

    pub(super) const fn latest(&self) -> Time {
        self.latest
    }

    /// Whether a time is far behind the data's stamps.
    pub(super) const fn is_behind(&self, time_ms: u64) -> bool {
        self.latest.millis() > time_ms.saturating_add(AHEAD_MAX_MS + STEP_MS.unsigned_abs())
    }

    /// Whether a wall clock with this offset from ours is far from store time.
    pub(super) const fn is_wrong(&self, ahead_ms: i64) -> bool {
        !are_near(ahead_ms, self.correction_ms)
    }

    pub(super) const fn correction(&self) -> Correction {
        Correction { ms: self.correction_ms, base_ms: Some(self.base_ms) }
    }

    pub(super) fn store_time(&self, moment: Moment) -> StoreTime {
        StoreTime {
            correction_ms: self.correction().at(moment),
            is_confirmed: self.is_confirmed,
            epoch: self.epoch,
        }
    }

    /// Store time, in milliseconds since 1970.
    pub(super) fn reference_ms(&self, moment: Moment) -> u64 {
        moment.wall_ms.saturating_add_signed(self.correction().at(moment))
    }

    /// Whether the wall clock has run without a step since it showed `wall_ms`.
    pub(super) fn is_continuous(&self, moment: Moment, wall_ms: u64) -> bool {
        let since_step = moment.now.since(self.set_at).as_millis();
        let elapsed = moment.wall_ms.saturating_sub(wall_ms);
        (base_of(moment) - self.base_ms).abs() <= STEP_MS && u128::from(elapsed) <= since_step
    }

    pub(super) fn on_tick(
        &mut self,
        moment: Moment,
        stage: Stage,
        peers: &mut BTreeMap<Box<str>, Peer>,
    ) {
        let elapsed = moment.now.since(core::mem::replace(&mut self.ticked_at, moment.now));
        self.correction_ms = self.correction().at(moment);
        let before = core::mem::replace(&mut self.base_ms, base_of(moment));
        if (self.base_ms - before).abs() > STEP_MS {
            // All measurements are void. Nothing is decided in this tick either: a delay between
            // the two clock readings looks like a step, and the next tick undoes it.
            (self.set_at, self.outvoted_at) = (moment.now, None);
            return peers.values_mut().for_each(|peer| peer.offsets = OffsetSamples::default());
        }
        let has_vote = stage == Stage::Established;
        self.is_confirmed &= has_vote;
        let (votes, members) = self.votes(moment.now, has_vote, peers);
        self.elect(moment, &votes, members);
        if has_vote {
            let others = votes[..votes.len() - 1].iter();
            let agreeing = others.filter(|it| are_near(it.time_ms, self.correction_ms)).count();
            self.is_confirmed |= 2 * (agreeing + 1) > members;
            self.is_verified |= self.is_confirmed || agreeing > 0;
            // Unconfirmed time is one reading of a wall clock, which that clock may take back.
            self.step(moment.now, &votes, if self.is_confirmed { members } else { votes.len() });
        }
        let slew = if 2 * votes.len() > members { elapsed / SLEW_DIVISOR } else { Duration::ZERO };
        self.follow(&votes, millis(slew));
    }

    /// See [`Region::confirm_clock`](crate::Region::confirm_clock).
    pub(super) fn confirm(
        &mut self,
        moment: Moment,
        stage: Stage,
        peers: &mut BTreeMap<Box<str>, Peer>,
    ) -> Result<i64, &'static str> {
        if stage != Stage::Established {
            return Err("this region is still joining the store, so its clock has no vote");
        }
        self.on_tick(moment, stage, peers);
        if !self.is_wrong(0) {
            self.is_verified = true;
            return Ok(0);
        }
        if peers.values().any(|it| it.is_reachable(moment.now) && it.vote(moment.now).is_none()) {
            return Err("the regions are still comparing their clocks: try again in a few seconds");
        }
        let (votes, members) = self.votes(moment.now, true, peers);
        // They would undo the step, but not the expiry of keys in between.
        if majority_against(&votes, members, 0).is_some() {
            return Err(
                "a majority of the regions' clocks agrees on another time: set those first",
            );
        }
        (self.epoch, self.is_confirmed) = (self.epoch.saturating_add(1), true);
        Ok(core::mem::take(&mut self.correction_ms).saturating_neg())
    }

    /// The votes of the reachable regions, this one's last, and the number of regions with a vote.
    fn votes(
        &self,
        now: Instant,
        has_vote: bool,
        peers: &BTreeMap<Box<str>, Peer>,
    ) -> (Vec<Vote>, usize) {
        let voters =
            peers.values().filter(|it| it.incarnation.is_none() || it.stage == Stage::Established);
        let members = voters.clone().count() + usize::from(has_vote);
        let mut votes: Vec<Vote> = voters.filter_map(|peer| peer.vote(now)).collect();
        let own = Vote {
            wall_ms: 0,
            time_ms: self.correction_ms,
            is_confirmed: self.is_confirmed,
            epoch: self.epoch,
        };
        votes.extend(has_vote.then_some(own));
        (votes, members)
    }

    /// Adopts the best supported store time if that is far from this region's, and otherwise the
    /// median of those near it. A clock may have led only some regions forward.
    fn elect(&mut self, moment: Moment, votes: &[Vote], members: usize) {
        let rank = |vote: &&Vote| {
            let walls = walls_near(votes, vote.time_ms);
            let confirms = |it: &&Vote| it.is_confirmed && are_near(it.time_ms, vote.time_ms);
            let is_behind = self.is_behind(moment.wall_ms.saturating_add_signed(vote.time_ms));
            // A monotonic clock can lose time, in a suspended machine, but cannot gain any. Of two
            // wall clocks the slower one expires nothing early.
            let order = if vote.is_confirmed { vote.time_ms } else { !vote.time_ms };
            let confirmed = votes.iter().filter(confirms).count();
            (
                2 * walls > members,
                vote.epoch,
                confirmed,
                walls,
                !is_behind,
                vote.is_confirmed,
                order,
            )
        };
        let Some(best) = votes.iter().max_by_key(rank) else {
            return;
        };
        let near = votes.iter().filter(|it| it.is_confirmed && !self.is_wrong(it.time_ms));
        let median = median(near.map(|it| it.time_ms).collect());
        let differs = |it: &i64| it.abs_diff(self.correction_ms) > STEP_MS.unsigned_abs();
        if self.is_wrong(best.time_ms) {
            self.correction_ms = best.time_ms;
        } else if let Some(median) = median.filter(differs) {
            self.correction_ms = median;
        }
        self.epoch = self.epoch.max(best.epoch);
    }

    /// Steps to the time of a majority of wall clocks, once they have insisted on it.
    fn step(&mut self, now: Instant, votes: &[Vote], members: usize) {
        let Some(agreed) = majority_against(votes, members, self.correction_ms) else {
            self.outvoted_at = None;
            return;
        };
        if now.since(*self.outvoted_at.get_or_insert(now)) >= STEP_DELAY {
            (self.correction_ms, self.outvoted_at) = (agreed, None);
        }
    }

    /// Follows the fastest wall clock that is near store time. The median keeps one clock from
    /// leading it away in many small steps.
    fn follow(&mut self, votes: &[Vote], slew_ms: i64) {
        let walls = votes.iter().map(|it| it.wall_ms).filter(|it| !self.is_wrong(*it));
        let Some((fastest, median)) = walls.clone().max().zip(median(walls.clone().collect()))
        else {
            return;
        };
        let leader = walls.filter(|it| are_near(*it, median)).max().unwrap_or(median);
        let rounded =
            |ms: i64| if ms.unsigned_abs() < TOLERANCE_MS.unsigned_abs() { 0 } else { ms };
        let slowed = self.correction_ms.saturating_sub(slew_ms).max(rounded(fastest));
        self.correction_ms = self.correction_ms.min(slowed).max(rounded(leader));
    }
}

impl Peer {
    fn vote(&self, now: Instant) -> Option<Vote> {
        let best =
            self.offsets.best().filter(|it| self.is_reachable(now) && it.trip_ms <= TRIP_MS_MAX)?;
        let wall_ms = best.ahead_ms.saturating_sub(signed(best.trip_ms / 2));
        Some(Vote {
            wall_ms,
            time_ms: wall_ms.saturating_add(best.time.correction_ms),
            is_confirmed: self.offsets.samples.back()?.time.is_confirmed,
            epoch: best.time.epoch,
        })
    }
}

impl OffsetSamples {
    /// Adds a sample. `theirs` is the peer's wall clock when it sent the packet. `echo` is ours in
    /// the last packet that it had received, and the time since then.
    pub(super) fn measure(
        &mut self,
        moment: Moment,
        (theirs, time): (u64, StoreTime),
        (left, lay): (u64, u64),
    ) {
        let trip = moment.wall_ms.checked_sub(left).and_then(|all| all.checked_sub(lay));
        // The clock was set in between.
        let Some(trip_ms) = trip.filter(|trip| *trip < 60_000) else {
            self.samples.clear();
            return;
        };
        let ahead_ms = signed(theirs).saturating_add(signed(trip_ms / 2)) - signed(moment.wall_ms);
        if self.samples.len() == SAMPLES {
            self.samples.pop_front();
        }
        // A step of either of its clocks invalidates the earlier samples.
        let step_ms = STEP_MS.unsigned_abs();
        let has_stepped = |before: &Sample| {
            before.ahead_ms.abs_diff(ahead_ms) > step_ms + trip_ms
                || before.time.correction_ms.abs_diff(time.correction_ms) > step_ms
        };
        if self.samples.back().is_some_and(has_stepped) {
            self.samples.clear();
        }
        self.samples.push_back(Sample { trip_ms, ahead_ms, time });
    }

    /// How far the peer's wall clock is ahead.
    pub(super) fn ahead_ms(&self) -> Option<i64> {
        self.best().map(|it| it.ahead_ms)
    }

    fn best(&self) -> Option<&Sample> {
        self.samples.iter().min_by_key(|it| (it.trip_ms, it.ahead_ms))
    }
}
