//! Consistent cuts: each group's log position at one instant.
//!
//! Positions that two rounds of linearizable reads agree on were current together (a double
//! collect). Under load they differ, so the leaders pause their proposals between two more rounds.
//! Safety does not depend on that pause. Transactions may be in any phase, because a restore
//! resolves them: see [`kv_core::offline`].
//!
//! There is no cut while a group has no reachable majority. Its last position cannot stand in: the
//! unreachable replicas may have acknowledged later writes, on which those of other groups depend.

use core::time::Duration;

use stdx::GroupId;
use tokio::time::Instant;

use crate::archive::client::{Client, States};
use crate::archive::request::{ArchiveError, Cut, GroupState, Request};
use crate::ids::HOME_GROUP;
use crate::shards::controller::Controller;
use crate::shards::state::with_data;

pub(super) async fn groups(client: &Client) -> Result<Vec<GroupId>, ArchiveError> {
    if !has(&client.states(&[HOME_GROUP], Request::States).await?, GroupState::LACKS_SLOTS) {
        return Ok(vec![HOME_GROUP]);
    }
    configured(client).await
}

pub(super) async fn take(client: &Client, groups: &[GroupId]) -> Result<Cut, ArchiveError> {
    // These reads come first also so that healthy groups do not pause for a failed one.
    let mut states = client.states(groups, Request::States).await?;
    let mut blocked = Duration::ZERO;
    if groups.len() > 1
        && !has(&states, GroupState::RESTORING)
        && !agree(&states, &client.states(groups, Request::States).await?)
    {
        let began = Instant::now();
        let paused = client.states(groups, Request::Pause).await;
        // Even after a failure, because writes may be waiting.
        states = client.states(groups, Request::Resume).await?;
        refuse(!agree(&paused?, &states), "the groups did not pause at the same time")?;
        blocked = began.elapsed();
    }
    refuse(has(&states, GroupState::RESTORING), "a backup is being restored")?;
    // Rounded up, so that a time before the instant never selects it.
    let date_ms = client.archive.node.home.replica.date_ms() + 1;
    let is_incomplete = match groups {
        [_] => has(&states, GroupState::LACKS_SLOTS),
        _ => configured(client).await?.iter().any(|group| !states.contains_key(group)),
    };
    refuse(is_incomplete, "slots have moved to a new group")?;
    Ok(Cut { date_ms, groups: states, blocked })
}

async fn configured(client: &Client) -> Result<Vec<GroupId>, ArchiveError> {
    Ok(with_data(&Controller::new(&client.archive.node).certain_shards().await?.configuration))
}

fn agree(first: &States, second: &States) -> bool {
    first.values().zip(second.values()).all(|(old, new)| old.index == new.index)
}

fn has(states: &States, flags: u64) -> bool {
    states.values().any(|state| state.flags & flags != 0)
}

fn refuse(is_refused: bool, reason: &str) -> Result<(), ArchiveError> {
    if is_refused { Err(ArchiveError::new(reason)) } else { Ok(()) }
}
