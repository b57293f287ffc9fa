//! Periodic work: tombstone collection, expiry of idempotency records, and trimming of lists.

use core::time::Duration;

use stdx::Instant;

use crate::codec::Record;
use crate::meta::Meta;
use crate::moment::Moment;
use crate::planted::planted;
use crate::region::link::SLOW_LAG_MS;
use crate::region::peer::{Peer, Seed};
use crate::region::tombstones::{Forced, Garbage, Replicas};
use crate::region::{Region, barrier, horizon, members, packets, relay, repair, sessions};
use crate::stamp::Stamp;

/// The interval between rounds.
const PAUSE: Duration = Duration::from_secs(1);

/// An idempotency record is kept this long, unless there are more than [`RECEIPTS_MAX`].
const RECEIPT_LASTS: Duration = Duration::from_hours(24);
const RECEIPTS_MAX: usize = 1_000_000;
/// Idempotency records that expire in one tick.
const EXPIRED_MAX: usize = 20_000;

/// The limit on samples of the feed's position.
const FEED_SAMPLES_MAX: usize = 4_096;

/// At that limit, the older half is thinned to about this many.
const FEED_SAMPLES_THINNED: u32 = 1_024;

impl Region {
    /// The number of changes that a peer has not acknowledged, and the age of the oldest in
    /// milliseconds.
    pub(super) fn behind(&self, name: &str, now: Instant) -> (u64, u64) {
        let Some(peer) = self.peers.get(name) else {
            return (0, 0);
        };
        let count = self.table.count_after(peer.out.confirmed) as u64;
        (count, if count == 0 { 0 } else { self.unacknowledged_ms(peer, now) })
    }

    /// The age of the oldest position in the feed that a peer has not acknowledged.
    pub(super) fn unacknowledged_ms(&self, peer: &Peer, now: Instant) -> u64 {
        let since = self.feed_samples.get(first_unacknowledged(self, peer));
        let age = since.map_or(Duration::ZERO, |(at, _)| now.since(*at));
        u64::try_from(age.as_millis()).unwrap_or(u64::MAX)
    }
}

pub(super) fn run(hub: &mut Region, moment: Moment) {
    let last = hub.table.position();
    if hub.feed_samples.back().is_none_or(|(_, position)| *position != last) {
        if hub.feed_samples.len() == FEED_SAMPLES_MAX {
            thin_feed_samples(hub);
        }
        hub.feed_samples.push_back((moment.now, last));
    }
    packets::accept_forwarded(hub);
    sessions::inquire(hub, moment);
    expire(hub, moment);
    hub.tombstones.drop_superseded(&hub.table);
    let is_due = moment.now.since(hub.maintained_at) >= PAUSE;
    // A backlog is collected at every tick, or fast deletions would outrun the rounds.
    if (is_due || hub.tombstones.has_backlog())
        && (moment.now >= hub.membership.keeps_until || !hub.is_solitary())
    {
        collect(hub, moment);
    }
    if !is_due {
        return;
    }
    hub.maintained_at = moment.now;
    members::inherit(hub, moment);
    repair::suspect(hub, moment);
    watch_links(hub, moment.now);
    if !planted!(hub.config, StableLinksOnly) {
        relay::exchange(hub, moment);
    }
    horizon::advance(hub, moment);
    let peers = &hub.peers;
    hub.hidden.retain(|_, hidden| {
        !peers.values().all(|peer| peer.progress().is_some_and(|it| it.known.dominates(hidden)))
    });
    if hub.log.is_idle() && hub.membership.rejected_at.is_none() {
        // A peer may have forgotten this region during its absence.
        members::register(hub, moment);
    }
}

/// Merges neighbouring samples. The result has the earlier time, so no lag is ever understated.
fn thin_feed_samples(hub: &mut Region) {
    let needed = Vec::from_iter(hub.peers.values().map(|it| first_unacknowledged(hub, it)));
    let newer = hub.feed_samples.split_off(FEED_SAMPLES_MAX / 2);
    let older = core::mem::take(&mut hub.feed_samples);
    let step = newer[0].0.since(older[0].0) / FEED_SAMPLES_THINNED;
    for (index, (at, position)) in older.into_iter().enumerate() {
        match hub.feed_samples.back_mut() {
            // The sample that dates a peer's lag stays exact, however long the partition lasts.
            Some(last) if at.since(last.0) <= step && !needed.contains(&index) => last.1 = position,
            _ => hub.feed_samples.push_back((at, position)),
        }
    }
    hub.feed_samples.extend(newer);
}

/// Notes which links are slower than the writes.
fn watch_links(hub: &mut Region, now: Instant) {
    let lags: Vec<u64> = hub.peers.keys().map(|name| hub.behind(name, now).1).collect();
    for (peer, outbound_ms) in hub.peers.values_mut().zip(lags) {
        let is_connected = peer.is_connected(now);
        peer.link.slow_outbound.observe(now, is_connected && outbound_ms >= SLOW_LAG_MS);
        peer.link.slow_inbound.observe(now, is_connected && peer.lacks.1 >= SLOW_LAG_MS);
    }
}

/// Deletes old idempotency records. Their age is measured on the monotonic clock, so a wrong
/// wall clock expires none early.
fn expire(hub: &mut Region, moment: Moment) {
    let mut deletions = Vec::new();
    while deletions.len() < EXPIRED_MAX
        && let Some((since, _)) = hub.receipts.front()
        && (hub.receipts.len() > RECEIPTS_MAX || moment.now.since(*since) >= RECEIPT_LASTS)
        && let Some((_, record)) = hub.receipts.pop_front()
    {
        let row = hub.table.row(record.key.space, &record.key.name);
        if row.is_some_and(|row| row.value == record.entry.value.as_deref()) {
            deletions.push(hub.write(moment, record.key.clone(), None));
        }
    }
    if !deletions.is_empty() {
        hub.log_changes(deletions, None);
    }
}

/// Drops the tombstones that are no longer needed, here and at the actors.
fn collect(hub: &mut Region, moment: Moment) {
    // Records that are not yet durable have arrived but are not merged.
    if !hub.log.is_idle() {
        return;
    }
    // A region that was never contacted may have older writes, so it counts as unreachable.
    let knows_all = hub.seeds.iter().all(|seed| is_tracked(hub, seed));
    let (now, fence) = (moment.now, fence(hub));
    let Region { config, table, known, hidden, peers, actors, tombstones, horizons, .. } = hub;
    let replicas = Replicas { now, knows_all, config, table, known, hidden, peers, actors, fence };
    let absent = horizons.shared_with_absent(now, peers);
    let Forced { garbage: forced, fence, wants_fence, .. } =
        absent.map(|it| tombstones.take_despite(it, replicas)).unwrap_or_default();
    let (mut garbage, orphans) =
        if knows_all { tombstones.take_acknowledged(replicas) } else { Default::default() };
    if !forced.is_empty() {
        peers
            .values_mut()
            .filter(|it| !it.is_present(now))
            .for_each(|it| it.on_collected_without(now));
    }
    for (key, _) in &forced {
        hidden.remove(key);
    }
    sessions::adopt_orphans(hub, &orphans);
    garbage.extend(forced);
    if !garbage.is_empty() {
        drop_garbage(hub, &garbage, fence);
    }
    if wants_fence {
        barrier::write(hub, moment);
    }
}

/// The write of this process's latest barrier, which also serves as the fence of evictions.
fn fence(hub: &Region) -> Option<(Stamp, u64)> {
    let key = Meta::Barrier.key(&hub.config.region);
    let row = hub.table.row(key.space, &key.name).filter(|it| it.stamp.origin == hub.origin)?;
    Some((row.stamp, hub.table.position_of(&key)?))
}

fn drop_garbage(hub: &mut Region, garbage: &Garbage, fence: Option<Stamp>) {
    for (key, stamp) in garbage {
        hub.table.drop_deleted(key, *stamp);
        hub.transfers.on_collected(key, *stamp);
    }
    for actor in &mut hub.actors {
        actor.drops.extend(garbage.iter().cloned());
    }
    let collected = hub.tombstones.on_dropped(garbage, fence);
    hub.log.push_applied(Record { collected, ..Record::default() });
}

/// Whether collection already waits for the region at a `--join` address.
fn is_tracked(hub: &Region, seed: &Seed) -> bool {
    let address = Some(&seed.address);
    !hub.awaits(seed) || hub.peers.values().any(|peer| peer.address.as_ref() == address)
}

/// The index of the first sample of the feed that a peer has not acknowledged.
fn first_unacknowledged(hub: &Region, peer: &Peer) -> usize {
    hub.feed_samples.partition_point(|(_, position)| *position <= peer.out.confirmed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::change::{Key, Space};
    use crate::region::{Config, GAP};
    use crate::{Incarnation, State};

    #[test]
    fn thinned_samples_understate_no_lag_and_overstate_it_little() {
        let moment = |tick| Moment { now: Instant::EPOCH.after(GAP * tick), wall_ms: 1 << 40 };
        let config = Config::new("eu", "eu", Incarnation::new(1));
        let mut region = Region::new(config, State::new(0), moment(0));
        let (ticks, mut positions) = (20_000, Vec::new());
        for tick in 0..ticks {
            positions.push(region.table.position());
            let key = Key { space: Space::Value, name: "k".into() };
            let change = region.write(moment(tick), key, Some("v".into()));
            region.apply_change(&change);
            run(&mut region, moment(tick));
            assert!(region.feed_samples.len() <= FEED_SAMPLES_MAX);
        }
        for (tick, confirmed) in (0..).zip(positions) {
            let mut peer = Peer::default();
            peer.out.confirmed = confirmed;
            let lag = Duration::from_millis(region.unacknowledged_ms(&peer, moment(ticks).now));
            let exact = GAP * (ticks - tick);
            assert!(exact <= lag && lag <= exact + GAP * ticks / 100, "{tick}: {lag:?}");
        }
    }

    #[test]
    fn deleting_one_key_again_and_again_takes_bounded_memory_while_a_region_is_silent() {
        let mut config = Config::new("eu", "eu", Incarnation::new(1));
        config.joins = vec!["us".into()];
        let moment = Moment { now: Instant::EPOCH, wall_ms: 1_800_000_000_000 };
        let mut region = Region::new(config, State::new(0), moment);
        for name in core::iter::once("once").chain(["hot"; 10_000]) {
            let (space, name) = (Space::Value, name.into());
            let change = region.write(moment, Key { space, name }, None);
            region.apply_change(&change);
        }
        assert_eq!(region.tombstones.deletions().len(), 10_001);
        run(&mut region, moment);
        let names: Vec<_> = region.tombstones.deletions().iter().map(|it| &it.key.name).collect();
        assert_eq!(names, ["once", "hot"]);
    }
}
