//! Background maintenance of a node's groups: which replicas it hosts, and the tasks of their
//! leaders.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use kv_core::SLOT_COUNT;
use kv_core::shards::ShiftStep;
use listen::Boxed;
use shard_core::{Configuration, Leader as _, lead};
use stdx::GroupId;
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::ShardError;
use super::leaders::{Succession, announce};
use super::load::spread_by_load;
use super::members::change_members;
use super::parts::end_abandoned;
use super::restore::Sealed;
use super::rules::{adopt_rules, adopt_rules_to_serve};
use crate::error::describe;
use crate::ids::HOME_GROUP;
use crate::replica::handle::ReplicaHandle;
use crate::replica::retired::obey_ban;
use crate::replica::watches::tell_watches;
use crate::shards::backoff::PERIOD;
use crate::shards::controller::Controller;
use crate::shards::controller_sync::sync_controller;
use crate::shards::handle::NodeHandle;
use crate::shards::migration_source::Migrations;
use crate::shards::topology::keep_resp_address;

/// The pause before another attempt to create a replica, such as on a full disk.
const HOSTING_RETRY: Duration = Duration::from_secs(5);

/// Maintains a node's groups for as long as it runs.
pub(crate) async fn maintain_groups(node: NodeHandle) {
    // The tasks end when the node stops, or when their group moves to other nodes.
    let mut maintained: BTreeMap<GroupId, JoinSet<Option<()>>> = BTreeMap::new();
    // Groups that the node is leaving. One that is assigned again starts after the leave completes.
    let (mut leaving, mut left) = (BTreeSet::new(), JoinSet::new());
    let mut news = node.shards.watch();
    let (controller, mut syncing) = (Controller::new(&node), JoinSet::new());
    // The home group can have a staged transaction without any configuration.
    let mut recovery = JoinSet::new();
    recovery.spawn(
        node.supervise("abandoned transactions", end_abandoned(node.clone(), node.home.clone())),
    );
    recovery.spawn(node.supervise("the RESP address", keep_resp_address(node.clone())));
    loop {
        let mut has_failed = false;
        if node.was_sharded() && syncing.is_empty() {
            syncing.spawn(node.supervise("the controller", sync_controller(node.clone())));
        }
        if let Some(known) = node.shards.known() {
            let (own, configuration) = (node.id(), &known.configuration);
            if configuration.banned.contains(&(own, node.shared().identity.store)) {
                return obey_ban(node.shared());
            }
            for (&id, group) in &configuration.groups {
                // The heir has its copy open until its part in the recovery is over.
                let mut recoveries = configuration.recoveries.iter();
                let is_copied =
                    recoveries.any(|(it, of)| of.successor == id && leaving.contains(it));
                if leaving.contains(&id) || is_copied {
                    continue;
                }
                let (controller, is_maintained) =
                    (controller.clone(), maintained.contains_key(&id));
                let ending: Boxed<'_, ()> =
                    match duty(&controller, configuration, id, is_maintained) {
                        Duty::Survive => Box::pin(controller.survive(id)),
                        Duty::Resync => Box::pin(controller.renew(id)),
                        Duty::Leave => Box::pin(controller.leave(id)),
                        Duty::Keep => continue,
                        Duty::Host => {
                            match controller.host(id, group.first_members(own).to_vec()).await {
                                Ok(()) => maintained.extend(tasks_of(&node, id).map(|it| (id, it))),
                                Err(error) => {
                                    let error = describe(&error);
                                    tracing::error!("{own} can't host a replica of {id}: {error}");
                                    has_failed = true;
                                }
                            }
                            continue;
                        }
                    };
                maintained.remove(&id);
                leaving.insert(id);
                left.spawn(node.supervise("the end of a replica", async move {
                    ending.await;
                    id
                }));
            }
        }
        tokio::select! {
            () = sleep(HOSTING_RETRY), if has_failed => {}
            changed = news.changed() => {
                if changed.is_err() {
                    return;
                }
            }
            Some(Ok(Some(group))) = left.join_next() => {
                leaving.remove(&group);
            }
        }
    }
}

/// What a node must do about a group.
enum Duty {
    Keep,
    Host,
    Leave,
    Resync,
    /// It takes part in the group's recovery.
    Survive,
}

fn duty(
    controller: &Controller,
    configuration: &Configuration,
    id: GroupId,
    is_maintained: bool,
) -> Duty {
    let (node, recovery) = (controller.node(), configuration.recoveries.get(&id));
    // Every node belongs to the home group.
    let is_placed = id == HOME_GROUP || configuration.groups[&id].hosts().any(|it| it == node.id());
    let has_stopped = !is_maintained && controller.has_stopped(id);
    if recovery.is_some_and(|it| has_stopped || it.awaits(node.id())) {
        Duty::Survive
    } else if has_stopped || configuration.is_recovering(id) {
        // After a restart, the configuration may be older than the mark.
        Duty::Keep
    } else if id != HOME_GROUP && !is_maintained && controller.has_lost(id) {
        Duty::Resync
    } else if !is_placed && node.of_group(id).is_some() {
        Duty::Leave
    } else if is_placed && !is_maintained {
        Duty::Host
    } else {
        Duty::Keep
    }
}

/// Starts the background tasks of a local group.
fn tasks_of(node: &NodeHandle, group: GroupId) -> Option<JoinSet<Option<()>>> {
    let handle = node.of_group(group)?;
    let mut tasks = JoinSet::new();
    if group == HOME_GROUP {
        tasks.spawn(handle.supervise("balancing", spread_by_load(node.clone())));
    } else {
        tasks.spawn(handle.supervise("watches", tell_watches(handle.clone())));
        tasks.spawn(
            handle.supervise("abandoned transactions", end_abandoned(node.clone(), handle.clone())),
        );
    }
    tasks.spawn(node.supervise("a group's maintenance", maintain_group(node.clone(), handle)));
    Some(tasks)
}

/// Maintains one group while this node leads it.
async fn maintain_group(node: NodeHandle, handle: ReplicaHandle) {
    let group = handle.replica.group;
    let mut news = node.shards.watch();
    let mut rules = node.home.replica.published.watch_members();
    let mut leadership = handle.replica.published.watch_leadership();
    let mut succession = Succession::default();
    let (mut sealed, mut has_served) = (Sealed::default(), false);
    loop {
        let role = *leadership.borrow_and_update();
        if core::mem::replace(&mut has_served, role.serves) && !role.serves {
            // The next leader reports the slot count.
            count_slots(group, 0);
            succession = Succession::default();
        }
        // A quiesced group wakes up before any work can be left unfinished in it.
        let mut looks_again = true;
        let leads = role.leader == Some(handle.node().identity.node);
        if role.serves {
            // Boxed: these futures would take 16 KiB in the task of every idle replica.
            if let Err(error) = Box::pin(sealed.tick(&node, &handle)).await {
                tracing::debug!("{group}: {}", describe(&error));
            }
            match Box::pin(lead_once(&node, &handle)).await {
                Ok(true) => continue,
                Ok(false) => {
                    let is_waiting = Box::pin(succession.tick(&node, &handle)).await;
                    looks_again = is_waiting || !role.is_quiesced || !is_at_rest(&node, &handle);
                }
                Err(error) => tracing::debug!("{group}: {}", describe(&error)),
            }
        } else if leads {
            adopt_rules_to_serve(&node, &handle).await;
        }
        if group == HOME_GROUP {
            node.shards.note_unsharded(&handle.replica.data.view_in_task());
        }
        let cares = role.serves || leads || group == HOME_GROUP;
        tokio::select! {
            _ = leadership.changed() => {}
            _ = news.changed(), if cares => {}
            _ = rules.changed(), if cares => {}
            () = sleep(PERIOD), if cares && looks_again => {}
        }
    }
}

/// Runs the leader's next step. Returns whether there may be more.
async fn lead_once(node: &NodeHandle, handle: &ReplicaHandle) -> Result<bool, ShardError> {
    // Nothing else depends on these two.
    let (adopted, announced) = tokio::join!(adopt_rules(node, handle), announce(node, handle));
    // The last group to leave must still drop its records once the cluster is no longer sharded.
    let migrates = node.is_sharded() || handle.replica.group != HOME_GROUP;
    if change_members(node, handle).await? || migrates && migrate_once(node, handle).await? {
        return Ok(true);
    }
    Ok(adopted? || announced?)
}

/// Whether no pending work needs a timer.
fn is_at_rest(node: &NodeHandle, handle: &ReplicaHandle) -> bool {
    let is_placed = node.shards.known().is_none_or(|known| {
        let group = known.configuration.groups.get(&handle.replica.group);
        group.is_none_or(|it| it.before.is_empty())
    });
    is_placed && !handle.replica.summary().is_restoring
}

/// Runs the next step of slot migration. Returns whether there may be more.
async fn migrate_once(node: &NodeHandle, handle: &ReplicaHandle) -> Result<bool, ShardError> {
    let group = handle.replica.group;
    let Some(known) = node.shards.known() else {
        return Ok(false);
    };
    if group != HOME_GROUP && handle.replica.summary().slot_count.is_none() {
        Migrations::new(node, handle).shift(0, ShiftStep::Found).await?;
    }
    let slots = handle.replica.summary().slot_count;
    count_slots(group, slots.unwrap_or_else(|| SLOT_COUNT.into()));
    // A restore would take the target for one of its groups, and abort.
    let gives = known.givers.contains(&group) && !handle.replica.summary().is_restoring;
    lead(&Migrations::new(node, handle), &known.configuration, gives).await
}

fn count_slots(group: GroupId, slots: usize) {
    let slots = u32::try_from(slots).expect("there are few slots");
    metrics::gauge!("kontiki_group_slots", "group" => group.get().to_string()).set(slots);
}
