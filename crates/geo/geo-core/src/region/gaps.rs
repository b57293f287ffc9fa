//! Gaps in store time that only this region's wall clock vouches for.
//!
//! A region that restarts in isolation cannot tell its downtime from a fast clock. Such a gap
//! therefore does not count towards the deadlines set before it, until a peer or an operator
//! verifies the time. Gaps are logged, because the next restart would trust the stamps after them.

use crate::change::Space;
use crate::codec::{Reader, Writer};
use crate::meta::{EXPIRY_PREFIX, Meta};
use crate::moment::{AHEAD_MAX_MS, Moment, STEP_MS, signed};
use crate::region::Region;
use crate::share::Gap;
use crate::stamp::Time;

/// Beyond this many, the oldest two are merged.
const GAPS_MAX: usize = 64;

/// A logged lead may be too large by this much, which only delays expiry.
const LEAD_EXCESS_MS_MAX: u64 = 60_000;

/// Restores the logged gaps, and adds the time since the last write.
pub(super) fn resume(hub: &mut Region, moment: Moment) {
    if let Some(stored) = Meta::Gaps.get(&hub.table, &hub.config.region) {
        let mut reader = Reader::plain(stored);
        hub.gaps.time_ms = reader.number("a time").unwrap_or(0);
        hub.gaps.lead_ms = reader.number("a lead").unwrap_or(0);
        while let (Ok(after), Ok(ms)) = (reader.fixed("a gap"), reader.signed("a gap")) {
            hub.gaps.unverified.push(Gap { after: Time::from_raw(after), ms });
        }
    }
    if !hub.peers.is_empty() {
        let written_ms = hub.clocks.latest().millis().saturating_sub(hub.gaps.lead_ms);
        add_gap(hub, written_ms.max(hub.gaps.time_ms), moment.wall_ms);
    }
}

/// Follows a tick of the clocks, before which store time was `before_ms`.
pub(super) fn track(hub: &mut Region, moment: Moment, before_ms: u64) {
    let time_ms = hub.clocks.reference_ms(moment);
    if hub.clocks.is_verified {
        hub.gaps.is_dirty |= !core::mem::take(&mut hub.gaps.unverified).is_empty();
    } else {
        add_gap(hub, before_ms, time_ms);
    }
    let lead_ms = hub.clocks.latest().millis().saturating_sub(time_ms);
    let is_stale = hub.gaps.time_ms.saturating_sub(time_ms) > AHEAD_MAX_MS
        || lead_ms.saturating_sub(hub.gaps.lead_ms) > AHEAD_MAX_MS
        || hub.gaps.lead_ms.saturating_sub(lead_ms) > LEAD_EXCESS_MS_MAX;
    if core::mem::take(&mut hub.gaps.is_dirty) || is_stale && has_expiries(hub) {
        (hub.gaps.time_ms, hub.gaps.lead_ms) = (time_ms, lead_ms);
        let mut writer = Writer::default();
        writer.number(time_ms);
        writer.number(lead_ms);
        for gap in &hub.gaps.unverified {
            writer.fixed(gap.after.raw());
            writer.signed(gap.ms);
        }
        // The time in doubt must not advance the hub's clock.
        let key = Meta::Gaps.key(&hub.config.region);
        let change = hub.write_at(0, key, Some(writer.into_bytes()));
        hub.log_changes(vec![change], None);
        hub.ask_actors();
    }
}

fn add_gap(hub: &mut Region, from_ms: u64, to_ms: u64) {
    if from_ms.abs_diff(to_ms) <= AHEAD_MAX_MS || !has_expiries(hub) {
        return;
    }
    // Actors use the former time until their next update.
    let last = Time::of_millis(from_ms.min(to_ms).saturating_add_signed(STEP_MS));
    let gaps = &mut hub.gaps.unverified;
    gaps.push(Gap { after: last.max(hub.clocks.latest()), ms: signed(to_ms) - signed(from_ms) });
    if gaps.len() > GAPS_MAX {
        let oldest = gaps.remove(0);
        gaps[0].ms = gaps[0].ms.saturating_add(oldest.ms);
    }
    hub.gaps.is_dirty = true;
}

fn has_expiries(hub: &Region) -> bool {
    hub.table.rows(Space::Wish, EXPIRY_PREFIX, None).next().is_some()
}
