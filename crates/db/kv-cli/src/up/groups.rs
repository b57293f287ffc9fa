//! `kontiki up --groups`: shards a new cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, bail};
use cli_base::note;
use kv::client::Client;
use kv_proto::shard::v1::change_request::Change;
use kv_proto::shard::v1::{Configuration, Join};
use tokio::time::{Instant, sleep};

use crate::client::committed;
use crate::error::Hint;
use crate::shard;
use crate::up::plan::Plan;

/// Up to this many nodes, each has a replica of every group.
const EVERYWHERE_NODES_MAX: u16 = 9;
/// The replicas of a group in a cluster with more nodes.
const REPLICAS: u32 = 3;
/// The longest wait for nodes that have just joined to become eligible for replicas.
const ELIGIBLE_WAIT_MAX: Duration = Duration::from_secs(30);
const ATTEMPTS: u32 = 5;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Creates the requested groups in a new cluster, and waits until their slots have migrated.
pub(super) async fn begin(plan: &Plan) -> Result<()> {
    let Some(groups) = plan.groups else { return Ok(()) };
    let client = Client::new(&plan.client()?)?;
    if plan.count() <= EVERYWHERE_NODES_MAX {
        return shard::begin_with(&client, groups).await;
    }
    let mut attempt = 1;
    loop {
        // So many processes can overload one machine. An attempt continues where the last stopped.
        match spread(&client, plan, groups).await {
            Err(error) if attempt < ATTEMPTS => note!("--groups: {error:#}; trying again"),
            Err(error) => return Err(error),
            Ok(has) if has == groups => return Ok(()),
            Ok(has) => bail!(Hint::new(
                format!("the cluster has {has} groups already, not {groups}"),
                "`kontiki shard join` and `leave` change that"
            )),
        }
        attempt += 1;
    }
}

/// Gives a cluster that has never been sharded its groups, each on a few nodes. Returns the number
/// of groups that the cluster has.
async fn spread(client: &Client, plan: &Plan, groups: u64) -> Result<u64> {
    let mut present = committed(client.shards(None).await)?;
    if present.sizing.is_some() {
        // Groups are added and removed automatically.
        return Ok(groups);
    }
    // Group 1 of a large cluster gives its slots to the others, so it does not count.
    let first_counted = if plan.is_large() && groups > 1 { 2 } else { 1 };
    if present.number <= 1 && groups > 1 {
        present = add(client, plan.count(), u32::try_from(groups + first_counted - 2)?).await?;
    }
    let has = present.groups.iter().filter(|it| it.takes_part && it.id >= first_counted).count();
    let is_vacating = |it: &Configuration| {
        it.groups.iter().any(|group| group.id < first_counted && group.takes_part)
    };
    while has as u64 == groups && (present.unsettled > 0 || is_vacating(&present)) {
        sleep(POLL_INTERVAL).await;
        present = committed(client.shards(None).await)?;
    }
    Ok(has as u64)
}

/// Adds groups, once their replicas would be spread over all nodes.
async fn add(client: &Client, nodes: u16, count: u32) -> Result<Configuration> {
    let join = Change::Join(Join { group: 2, nodes: Vec::new(), replicas: REPLICAS, count });
    let wanted = usize::try_from(count * REPLICAS)?.min(nodes.into());
    let deadline = Instant::now() + ELIGIBLE_WAIT_MAX;
    while Instant::now() < deadline {
        let planned = committed(client.change_shards(join.clone(), true).await)?;
        let added = planned.groups.iter().filter(|it| it.id > 1);
        if BTreeSet::from_iter(added.flat_map(|it| &it.nodes)).len() >= wanted {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    committed(client.change_shards(join, false).await)
}
