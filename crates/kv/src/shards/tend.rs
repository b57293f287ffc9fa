//! What the leader of a group does without being asked: hands over slots that others should have, and ends what was
//! left half done, by whomever.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use kv_core::shards::{Shift, ShiftStep};
use kv_core::{Batch, Command, Reply, ReplyError, SLOT_COUNT, SlotSet};
use shard_core::{Ending, Handover, Outcome, hand_over, standing_back};
use stdx::GroupId;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::hand::Hand;
use super::leaders::{Succession, announce};
use super::load::spread_by_load;
use super::members::change_members;
use super::pace::Pace;
use super::parts::end_abandoned;
use super::progress::telling;
use super::restore::Sealed;
use super::router::Patience;
use super::rules::adopt_rules;
use super::{Known, ShardError};
use crate::node::watches::tell_watches;
use crate::node::{ExecuteError, HOME_GROUP, Handle, describe, random};

/// How often a group's leader looks for what was left half done.
pub(super) const PERIOD: Duration = Duration::from_secs(1);

/// About how much data is handed over at once: the less, the shorter nobody serves it.
const HANDOVER_BYTES: u64 = 32 << 20;

/// So few slots may always go together.
const SLOTS_LEAST: u64 = 64;

/// The pause before slots are handed over again that could not be.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// Looks after the groups of a node for as long as it runs.
pub(crate) async fn tend_groups(handle: Handle) {
    // They end when the node does, or when other nodes have the group.
    let mut tended: BTreeMap<GroupId, JoinSet<()>> = BTreeMap::new();
    // Those that the node is leaving. Should one of them come back, it begins when that is done.
    let (mut leaving, mut left) = (BTreeSet::new(), JoinSet::new());
    let mut news = handle.shared.shards.watch();
    loop {
        if let Some(known) = handle.shared.shards.known() {
            let own = handle.shared.identity.node;
            for (id, group) in &known.configuration.groups {
                // Every node belongs to the home group.
                if leaving.contains(id) {
                    continue;
                }
                if *id != HOME_GROUP && !tended.contains_key(id) && handle.has_lost(*id) {
                    let (handle, id) = (handle.clone(), *id);
                    leaving.insert(id);
                    left.spawn(async move {
                        handle.renew(id).await;
                        id
                    });
                    continue;
                }
                if *id != HOME_GROUP && !group.hosts().any(|node| node == own) {
                    tended.remove(id);
                    if handle.of_group(*id).is_some() {
                        let (handle, id) = (handle.clone(), *id);
                        leaving.insert(id);
                        left.spawn(async move {
                            handle.leave(id).await;
                            id
                        });
                    }
                    continue;
                }
                if tended.contains_key(id) {
                    continue;
                }
                match handle.host(*id, group.first_members(own).to_vec()).await {
                    Ok(()) => {
                        let home = handle.clone();
                        if let Some(handle) = handle.of_group(*id) {
                            let tasks = tended.entry(*id).or_default();
                            if *id == HOME_GROUP {
                                tasks.spawn(spread_by_load(handle.clone()));
                            } else {
                                tasks.spawn(tell_watches(handle.clone()));
                            }
                            tasks.spawn(end_abandoned(handle.clone()));
                            tasks.spawn(tend(handle, home));
                        }
                    }
                    Err(error) => {
                        tracing::error!("{own} can't take part in {id}: {}", describe(&error));
                    }
                }
            }
        }
        tokio::select! {
            changed = news.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Some(Ok(group)) = left.join_next() => {
                leaving.remove(&group);
            }
        }
    }
}

/// Looks after one group while this node leads it.
async fn tend(handle: Handle, home: Handle) {
    let group = handle.shared.group;
    let mut news = handle.shared.shards.watch();
    let mut rules = home.shared.published.watch_members();
    let mut leadership = handle.shared.published.watch_leadership();
    let mut succession = Succession::default();
    let mut sealed = Sealed::default();
    loop {
        let role = *leadership.borrow_and_update();
        // Nothing is left half done in a group that doesn't wake up first.
        let mut looks_again = true;
        if role.serves {
            if let Err(error) = sealed.look(&handle).await {
                tracing::debug!("{group}: {}", describe(&error));
            }
            match lead_once(&handle, &home).await {
                Ok(true) => continue,
                Ok(false) => {
                    let is_waiting = succession.look(&handle).await;
                    looks_again = is_waiting || !role.dozes || !is_at_rest(&handle);
                }
                Err(error) => tracing::debug!("{group}: {}", describe(&error)),
            }
        }
        if group == HOME_GROUP {
            handle.shared.shards.come_together(&handle.view());
            if handle.is_sharded()
                && let Err(error) = handle.declare_door().await
            {
                tracing::debug!("others don't know this node's door: {error}");
            }
        }
        let cares = role.serves || group == HOME_GROUP;
        tokio::select! {
            _ = leadership.changed() => {}
            _ = news.changed(), if cares => {}
            _ = rules.changed(), if cares => {}
            () = sleep(PERIOD), if cares && looks_again => {}
        }
        if role.serves && !handle.shared.published.leadership().serves {
            // The next leader counts them.
            count_slots(group, 0);
            succession = Succession::default();
        }
    }
}

/// Does what is next; whether there may be more.
async fn lead_once(handle: &Handle, home: &Handle) -> Result<bool, ShardError> {
    // Nothing else depends on these two.
    let (adopted, announced) = tokio::join!(adopt_rules(handle, home), announce(handle, home));
    if change_members(handle).await? || handle.is_sharded() && tend_once(handle).await? {
        return Ok(true);
    }
    Ok(adopted? || announced?)
}

/// Whether nothing waits for time to pass.
fn is_at_rest(handle: &Handle) -> bool {
    let is_placed = handle.shared.shards.known().is_none_or(|known| {
        let group = known.configuration.groups.get(&handle.shared.group);
        group.is_none_or(|it| it.before.is_empty())
    });
    is_placed && handle.view().sealed_restore().is_none()
}

/// Does what is next about slots; whether there may be more.
async fn tend_once(handle: &Handle) -> Result<bool, ShardError> {
    let group = handle.shared.group;
    let Some(known) = handle.shared.shards.known() else {
        return Ok(false);
    };
    if group != HOME_GROUP && handle.view().slots().is_none() {
        shift(handle, group, 0, ShiftStep::Found).await?;
    }
    if group == HOME_GROUP && handle.view().slots().is_none() && !known.givers.is_empty() {
        told_everybody(handle).await;
    }
    let (shifts, mut gone) = (handle.view().shifts(), Vec::new());
    // Those that nobody drives any more end as the configuration says.
    for underway in shifts {
        match known.configuration.ending(group, &underway) {
            None => {}
            Some(Ending::Take) => drop(shift(handle, group, underway.id, ShiftStep::Take).await?),
            Some(Ending::Thaw) => drop(shift(handle, group, underway.id, ShiftStep::Thaw).await?),
            Some(Ending::Drop) => gone.push(underway.id),
        }
    }
    let slots = handle.view().slots().map(SlotSet::len);
    count_slots(group, slots.unwrap_or_else(|| SLOT_COUNT.into()));
    let (dropped, given) = tokio::join!(drop_slots(handle, &gone), give_slots(handle, &known));
    dropped.and(given)
}

/// Hands over some slots that others should have; whether there may be more.
async fn give_slots(handle: &Handle, known: &Known) -> Result<bool, ShardError> {
    let group = handle.shared.group;
    if !known.givers.contains(&group) {
        return Ok(false);
    }
    // Something may have happened since; what is written over an older one is refused.
    let turn = handle.shared.shards.turn.lock().await;
    let certain = handle.certain_shards().await?;
    if let Some(handover) = certain.configuration.passing(group) {
        drop(turn);
        move_slots(handle, handover).await?;
        return Ok(true);
    }
    let slots = certain.configuration.held_by(group).len() as u64;
    let bytes_each = handle.shared.engine.stats().data_bytes / slots.max(1) + 1;
    let slots_max = usize::try_from((HANDOVER_BYTES / bytes_each).max(SLOTS_LEAST));
    let slots_max = slots_max.unwrap_or(usize::MAX);
    let Some((next, handover)) = certain.configuration.begin_handover(group, slots_max) else {
        return Ok(false);
    };
    let began = Instant::now();
    let is_begun = handle.write_shards(&certain, &next).await?;
    drop(turn);
    if is_begun {
        move_slots(handle, &handover).await?;
    } else {
        sleep(standing_back(
            certain.givers.len(),
            began.elapsed(),
            random(),
        ))
        .await;
    }
    Ok(true)
}

fn count_slots(group: GroupId, slots: usize) {
    let slots = u32::try_from(slots).expect("there are few slots");
    metrics::gauge!("kontiki_group_slots", "group" => group.get().to_string()).set(slots);
}

/// Waits until all nodes have heard that there are groups, as far as they hear anything: who hasn't asks this group
/// for everything.
async fn told_everybody(handle: &Handle) {
    let index = handle.view().applied();
    let mut patience = Patience::new(PERIOD);
    let is_told = || {
        let progress = handle.shared.published.snapshot().progress;
        progress.iter().all(|peer| peer.matched >= index)
    };
    while !is_told() && patience.wait().await {}
}

/// Removes the records of some shifts, a few at a time, so that others get their turn.
async fn drop_slots(handle: &Handle, shifts: &[u64]) -> Result<(), ShardError> {
    for id in shifts {
        let mut pace = Pace::new(handle);
        loop {
            let (began, count_max) = (Instant::now(), pace.stride().dropped);
            match shift(
                handle,
                handle.shared.group,
                *id,
                ShiftStep::Drop { count_max },
            )
            .await?
            {
                Reply::Integer(_) => pace.rest(Some(began.elapsed())).await,
                _ => break,
            }
        }
    }
    Ok(())
}

/// Has a group do a step, which may be repeated.
async fn shift(
    handle: &Handle,
    group: GroupId,
    id: u64,
    step: ShiftStep<'_>,
) -> Result<Reply, ExecuteError> {
    let mut batch = Batch::new();
    batch.push(&Command::Shift(Box::new(Shift { id, step })));
    let mut replies = ask_patiently(handle, group, batch).await?;
    replies.pop().ok_or(ExecuteError::Unknown)
}

/// Has a group run commands that may be repeated, until it answers.
pub(super) async fn ask_patiently(
    handle: &Handle,
    group: GroupId,
    batch: Batch,
) -> Result<Vec<Reply>, ExecuteError> {
    let mut patience = Patience::new(handle.shared.config.leader_wait);
    loop {
        match handle.ask(group, batch.clone()).await {
            // All groups stand still.
            Ok(replies)
                if replies.contains(&Reply::Error(ReplyError::Held)) && patience.wait().await => {}
            Err(_) if patience.wait().await => {}
            outcome => return outcome,
        }
    }
}

/// Hands slots over to another group, while they serve, or ends what somebody else began.
async fn move_slots(handle: &Handle, handover: &Handover) -> Result<(), ShardError> {
    let Handover {
        slots, from, to, ..
    } = handover;
    let hand = Hand::new(handle);
    let outcome = telling(handle, handover, hand_over(&hand, handover)).await;
    handle.shared.engine.track(SlotSet::default());
    match outcome? {
        Outcome::Moved => {
            let waited = hand.pause().map_or_else(String::new, |pause| {
                format!("; writes to them waited {} ms", pause.as_millis())
            });
            tracing::info!("slots {slots} went from {from} to {to}{waited}");
            return Ok(());
        }
        // It is tried again at once, so nobody has to do anything.
        Outcome::Stayed(Some(error)) => {
            tracing::info!("slots {slots} stay in {from} for now: {}", describe(&error));
        }
        Outcome::Stayed(None) => tracing::info!("slots {slots} stay in {from} for now"),
        Outcome::Open => tracing::info!("{to} can't say yet whether it has the slots {slots}"),
    }
    // The other group may still have to clean up, or has no leader.
    sleep(RETRY_PAUSE).await;
    Ok(())
}
