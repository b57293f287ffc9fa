//! Corrects timestamps from a clock that was far ahead, in the region and in all its actors.
//!
//! A clock that was ahead looks the same as one that has stepped back wrongly, so a correction must
//! be harmless in both cases. It moves only timestamps that no other region holds, keeps their
//! order, and leaves them after every replicated write that they may have replaced: it closes a gap
//! such as a forward jump leaves. Without a gap, the timestamps stay until the clocks catch up.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::change::Space;
use crate::codec::Record;
use crate::region::clocks::WRONG_MS;
use crate::region::spans::Span;
use crate::region::{AHEAD_MAX_MS, Local, Moment, PendingRecord, Region};
use crate::shift::Shift;
use crate::stamp::{Clock, Origin, Stamp, Time};
use crate::tree::hash_of;
use crate::vector::Vector;

/// Replicated timestamps that are further ahead of every clock in the store are moved after all,
/// by each region separately: waiting for them would stall replication for too long.
const WAIT_MAX_MS: u64 = 5 * 60_000;

/// An attempt scans the table, so the pause after a futile one grows by 1 s for this many keys.
const KEYS_PER_PAUSE: u64 = 100_000;

/// A planned correction.
struct Plan {
    from: Time,
    by_ms: u64,
    writers: BTreeSet<Origin>,
}

impl Region {
    /// Whether its timestamps may yet be corrected. A copy would keep the wrong ones, which then
    /// beat the corrected writes and later ones when it is restored among the other regions.
    #[must_use]
    pub fn may_correct_stamps(&self, moment: Moment) -> bool {
        let clocks = &self.clocks;
        !self.peers.is_empty() && (clocks.has_jumped() || clocks.is_future(moment, clocks.latest()))
    }

    /// Corrects timestamps that are in the future.
    pub(super) fn correct_stamps(&mut self, moment: Moment) {
        // Even a region that knows no peer may have served a session that comes from one, or sent
        // its writes to a `--join` address before a restart.
        let mut peers = self.peers.values();
        let needs_peer = peers.len() > 0
            || self.clocks.is_future(moment, self.followed)
            || self.seeds.iter().any(|seed| self.awaits(seed));
        if needs_peer && peers.all(|peer| peer.offset_ms(moment).is_none()) {
            return;
        }
        // One correction at a time: all actors must have applied the previous one.
        let is_busy =
            !self.pending_records.is_empty() || !self.actors.iter().all(Local::is_settled);
        if is_busy || moment.now < self.correction_at {
            return;
        }
        let Some(by_ms) = self.clocks.ahead_ms(moment) else {
            return;
        };
        let Some(Plan { from, by_ms, mut writers }) = self.plan(moment, by_ms) else {
            let pause = Duration::from_secs(1 + self.table.len() as u64 / KEYS_PER_PAUSE);
            self.correction_at = moment.now.after(pause);
            return;
        };
        let joined = self.actors.iter().filter(|actor| actor.has_joined);
        // An actor whose clock has not passed the gap may have unreported writes in it.
        if joined.clone().any(|actor| actor.clear < from) {
            return;
        }
        let reference = self.clocks.reference_ms(moment);
        writers.extend(joined.map(|actor| actor.origin));
        writers.insert(self.origin);
        let shift = Shift {
            from,
            by_ms,
            resume: Time::of_millis(reference),
            writers: writers.into_iter().map(|old| (old, self.new_writer())).collect(),
        };
        // Sessions will name the new writers. Even if this process crashes before it writes, the
        // vector must show that they belong to this store.
        let known = Vector::from_iter([(shift.writers[&self.origin], Time::ZERO.next())]);
        self.tickets += 1;
        let record =
            Record { known: known.clone(), shifts: vec![shift.clone()], ..Record::default() };
        self.records.push_back((self.tickets, record));
        self.pending_records.push_back(PendingRecord {
            ticket: self.tickets,
            changes: Vec::new(),
            repairs: Vec::new(),
            known,
            packet: None,
            shift: Some(shift),
        });
    }

    /// Chooses the timestamps to move back, by up to `by_ms`.
    fn plan(&self, moment: Moment, by_ms: u64) -> Option<Plan> {
        let reference = self.clocks.reference_ms(moment);
        let wrong = Time::of_millis(reference.saturating_add(WRONG_MS + 1));
        let mut shared = Vector::default();
        // A session that had seen a later timestamp than `wrong` saw one of this region's.
        let mut floor = self.followed.min(wrong);
        for peer in self.peers.values() {
            shared.join(&peer.known);
            // If our clock has stepped back, it may be one that a peer holds, too.
            let held = peer.known.iter().map(|(_, time)| time).max();
            floor = floor.max(self.followed.min(held.unwrap_or_default()));
            floor = floor.max(peer.offered);
            if peer.life.is_none() {
                floor = floor.max(self.clocks.loaded());
            }
        }
        let exposed = self.exposed.iter();
        let exposed = exposed.map(|(origin, time)| time.min(shared.time(origin)));
        let stamps = self.table.all().map(|row| row.stamp);
        let (pinned, mut stamps): (Vec<Stamp>, Vec<Stamp>) =
            stamps.partition(|stamp| shared.covers(*stamp));
        let pinned_wrong = pinned.iter().map(|it| it.time).filter(|it| *it >= wrong);
        let floor = exposed.chain(pinned_wrong).fold(floor, Time::max);
        let (from, by_ms) = if self.is_beyond_all_clocks(moment, floor) {
            stamps.extend(pinned);
            (wrong, self.bound_after_restart(wrong, by_ms))
        } else {
            let unshared = self.table.all().filter(|row| !shared.covers(row.stamp));
            let times = unshared.flat_map(|row| [row.stamp.time, row.seen]);
            let spans = times.map(|time| (time, time)).chain(self.stamped.iter());
            let mut spans: Vec<Span> = spans.filter(|(_, last)| *last > floor).collect();
            spans.sort_unstable();
            find_gap(floor, &spans, wrong, by_ms)?
        };
        let moved = stamps.iter().filter(|stamp| stamp.time >= from);
        let writers = moved.map(|stamp| stamp.origin).collect();
        Some(Plan { from, by_ms, writers })
    }

    /// Limits a move of all timestamps from `wrong` on, if some are from before a restart. Their
    /// headroom is lost, so they stay after every valid timestamp, unless that stalls replication
    /// for too long.
    fn bound_after_restart(&self, wrong: Time, by_ms: u64) -> u64 {
        if self.clocks.loaded() < wrong {
            return by_ms;
        }
        let times = || self.table.all().flat_map(|row| [row.stamp.time, row.seen]);
        let known = times().chain(self.exposed.iter().map(|(_, time)| time));
        let valid = known.filter(|time| *time < wrong).max().unwrap_or_default();
        let first = times().filter(|time| *time >= wrong).min().unwrap_or(wrong);
        match first.millis().saturating_sub(valid.millis() + 1) {
            width if width > 0 && width + WAIT_MAX_MS >= by_ms => by_ms.min(width),
            _ => by_ms,
        }
    }

    /// Whether every member is present, and all their clocks are far behind a timestamp.
    fn is_beyond_all_clocks(&self, moment: Moment, time: Time) -> bool {
        let is_behind = |offset| {
            let clock = moment.wall_ms.saturating_add_signed(offset);
            clock.saturating_add(WAIT_MAX_MS) < time.millis()
        };
        let mut offsets = self.peers.values().map(|peer| peer.offset_ms(moment));
        is_behind(0) && offsets.all(|offset| offset.is_some_and(is_behind))
    }

    /// Applies a durable correction. Peers get the corrected writes as new ones.
    pub(super) fn shift(&mut self, shift: Shift) {
        let (moved, latest) = self.table.shift(&shift);
        self.corrected += moved.len() as u64;
        for (change, before) in moved {
            let stamp = change.entry.stamp;
            self.moved.raise(stamp.origin, stamp.time);
            self.table.republish(&change);
            if change.entry.value.is_some() {
                let hash = hash_of(change.key.space, &change.key.name);
                self.tree.toggle(hash, before);
                self.tree.toggle(hash, stamp);
            } else if change.key.space != Space::Region {
                self.tombstones.push_back(change);
            }
        }
        self.clocks.settle(latest);
        self.stamped.shift(&shift);
        self.followed = self.followed.min(latest);
        let exposed = self.exposed.iter().map(|(origin, time)| shift.stamp(Stamp { time, origin }));
        self.exposed = exposed.map(|it| (it.origin, it.time.min(latest))).collect();
        for peer in self.peers.values_mut() {
            peer.offered = peer.offered.min(latest);
        }
        self.clock = Clock::after(latest.max(shift.resume));
        if let Some(&origin) = shift.writers.get(&self.origin) {
            self.origin = origin;
        }
        let shift = Arc::new(shift);
        for actor in &mut self.actors {
            actor.clear = Time::ZERO;
            actor.shift = actor.has_joined.then(|| Arc::clone(&shift));
        }
        self.shifts.push(shift);
    }

    /// Marks what was moved to new writers as known. Most of them write nothing more, so no later
    /// write would advance their entry, and their tombstones could never be collected.
    ///
    /// All of it is here once every actor has reported the writes that were in flight to disk
    /// meanwhile.
    pub(super) fn settle(&mut self) {
        let Some(latest) = self.moved.iter().map(|(_, time)| time).max() else {
            return;
        };
        // A second correction may have moved these timestamps again, and the actors' clocks too.
        let latest = latest.min(self.clocks.latest());
        if self.actors.iter().all(|actor| actor.clear >= latest) {
            let known = core::mem::take(&mut self.moved);
            self.log_changes(Vec::new(), Some(known));
        }
    }

    fn new_writer(&mut self) -> Origin {
        self.writers = self
            .writers
            .checked_add(1)
            .expect("a process makes fewer than thousands of corrections");
        Origin::new(self.config.life, self.writers)
    }
}

/// Finds the gap to close between `floor` and sorted `spans`: the time from which timestamps move,
/// and by how much.
///
/// The best gap is the last one before `wrong` that is about `by_ms` wide. Otherwise the widest one
/// is closed, if that gains anything.
fn find_gap(floor: Time, spans: &[Span], wrong: Time, by_ms: u64) -> Option<(Time, u64)> {
    let gaps = spans.iter().scan(floor, |covered, &(first, last)| {
        let before = core::mem::replace(covered, last.max(*covered));
        Some((first.millis().saturating_sub(before.millis() + 1), before, first))
    });
    let gaps = gaps.filter(|(width, ..)| *width > 0);
    let fits =
        |(width, before, _): &(u64, Time, Time)| *before < wrong && width + AHEAD_MAX_MS >= by_ms;
    let fitting = gaps.clone().filter(fits).last();
    let widest = || gaps.max().filter(|(width, ..)| *width >= AHEAD_MAX_MS);
    let (width, before, after) = fitting.or_else(widest)?;
    let by_ms = by_ms.min(width);
    // Writes that are still in flight must land after `before`, too.
    let from = Time::of_millis(before.millis() + by_ms + 1);
    Some((from.max(wrong.min(after)), by_ms))
}

impl Local {
    /// Whether it has applied every message that it was sent.
    const fn is_settled(&self) -> bool {
        !self.has_joined || self.shift.is_none() && self.taken == self.number
    }
}
