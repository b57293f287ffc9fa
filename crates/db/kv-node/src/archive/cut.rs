//! Consistent cuts: each group's log position at an instant without a prepared transaction.
//!
//! The cheapest method that succeeds is used:
//!
//! 1. One read, if the home group has all slots.
//! 2. A double collect: positions that two rounds of reads agree on were current together.
//! 3. A read under a write barrier.
//!
//! The reads come first also because a barrier would make healthy groups wait for a failed one.

use core::time::Duration;
use std::collections::BTreeMap;

use stdx::GroupId;
use tokio::time::{Instant, timeout};

use crate::archive::client::{Client, States};
use crate::archive::request::{ArchiveError, GroupState};
use crate::ids::HOME_GROUP;
use crate::shards::client::GroupClient;
use crate::shards::controller::Controller;
use crate::shards::state::with_data;

/// The state of the cluster at one instant. Internal.
#[derive(Debug)]
pub struct Cut {
    /// The cluster's date just after that instant.
    pub date_ms: u64,
    /// Every group with data.
    pub groups: BTreeMap<GroupId, GroupState>,
    /// How long some writes may have waited for it.
    pub blocked: Duration,
}

pub(super) async fn groups(client: &Client) -> Result<Vec<GroupId>, ArchiveError> {
    if !has(&client.states(&[HOME_GROUP]).await?, GroupState::LACKS_SLOTS) {
        return Ok(vec![HOME_GROUP]);
    }
    configured(client).await
}

pub(super) async fn take(client: &Client, groups: &[GroupId]) -> Result<Cut, ArchiveError> {
    let mut states = client.states(groups).await?;
    let mut is_stable = groups.len() == 1;
    if !is_stable {
        let again = client.states(groups).await?;
        is_stable = again.values().zip(states.values()).all(|(new, old)| new.index == old.index);
    }
    refuse(has(&states, GroupState::RESTORING), "a backup is being restored")?;
    // Only routed writes wait for a barrier, and those of a single group are not routed.
    let unfinished = if groups.len() == 1 { GroupState::PREPARED } else { GroupState::STUCK };
    refuse(has(&states, unfinished), "a large or cross-shard transaction is unfinished")?;
    let (began, is_prepared) = (Instant::now(), has(&states, GroupState::PREPARED));
    if is_prepared || !is_stable {
        let mut held = under_barrier(client, groups, is_prepared).await?;
        if held.is_none() && !is_prepared {
            held = under_barrier(client, groups, true).await?;
        }
        states = held.ok_or_else(|| ArchiveError::new("the write barrier did not hold"))?;
    }
    // Rounded up, so that a time before the instant never selects it.
    let (date_ms, blocked) = (client.home.replica.date_ms() + 1, began.elapsed());
    let is_incomplete = match groups {
        [_] => has(&states, GroupState::LACKS_SLOTS),
        _ => configured(client).await?.iter().any(|group| !states.contains_key(group)),
    };
    refuse(is_incomplete, "slots have moved to a new group")?;
    Ok(Cut { date_ms, groups: states, blocked })
}

/// Reads the states while no group writes. `None` if the barrier did not hold. Unless it `drains`
/// the prepared transactions group by group, it takes one round, and fails if there is one.
async fn under_barrier(
    client: &Client,
    groups: &[GroupId],
    drains: bool,
) -> Result<Option<States>, ArchiveError> {
    let (cluster, id) = (GroupClient::new(&client.home), stdx::random_id().to_le_bytes());
    // If this node fails, the barrier expires before a blocked write gives up.
    let limit = cluster.node.config.leader_wait / 2;
    let read = async {
        if drains {
            cluster.settle_for(&id, groups, limit).await?;
        }
        if !cluster.block_writes(&id, groups, limit).await? {
            return Ok(None);
        }
        client.states(groups).await.map(Some)
    };
    let states = timeout(limit, read).await;
    // Even after a failure, because writes may be waiting.
    let has_held = cluster.resume(&id, groups).await?;
    let states = states.unwrap_or(Ok(None))?;
    Ok(states.filter(|it| has_held && !has(it, GroupState::PREPARED | GroupState::RESTORING)))
}

async fn configured(client: &Client) -> Result<Vec<GroupId>, ArchiveError> {
    Ok(with_data(&Controller::new(&client.home).certain_shards().await?.configuration))
}

fn has(states: &States, flags: u64) -> bool {
    states.values().any(|state| state.flags & flags != 0)
}

fn refuse(is_refused: bool, reason: &str) -> Result<(), ArchiveError> {
    if is_refused { Err(ArchiveError::new(reason)) } else { Ok(()) }
}
