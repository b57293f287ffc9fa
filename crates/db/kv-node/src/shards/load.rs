//! Load-based rebalancing of slots, and automatic sizing of the cluster's groups.
//!
//! Each node periodically writes its request counts to a record of group 0, and the home group's
//! leader sums them. It migrates slots when that is worthwhile ([`Configuration::relieve`]), and
//! adds or removes groups if that is enabled ([`Configuration::resize`]).

use std::collections::BTreeMap;

use bytes::BytesMut;
use kv_core::{SLOT_COUNT, SystemChange};
use shard_core::{Autoscaler, CONTROLLER, Configuration, Loads, Relief};
use tokio::time::sleep;

use super::ShardError;
use super::members::ready;
use crate::shards::client::GroupClient;
use crate::shards::controller::Controller;
use crate::shards::handle::NodeHandle;
use crate::shards::state::RECORD;

/// Reported loads are evaluated after this many report periods: a shorter load is not worth a move.
const PERIODS: u32 = 3;

/// Counts and reports load, and rebalances by it, for as long as the node runs.
pub(super) async fn spread_by_load(node: NodeHandle) {
    let mut requests = vec![0; usize::from(SLOT_COUNT)];
    let mut watch = Watch::default();
    for round in 1_u32.. {
        sleep(node.config().load_period).await;
        // An exponential moving average with weight 1/2, to reduce noise.
        let counted = node.shards.requests.take();
        for (before, now) in requests.iter_mut().zip(counted) {
            *before = u64::midpoint(*before, now);
        }
        let known = node.shards.known();
        if !known.is_some_and(|known| known.configuration.by_load) {
            continue;
        }
        let done = async {
            report(&node, &requests).await?;
            if !node.home.replica.published.is_leading() {
                watch.autoscaler = Autoscaler::default();
            } else if round.is_multiple_of(PERIODS) {
                watch.tick(&node).await?;
            }
            Ok::<_, ShardError>(())
        };
        if let Err(error) = done.await {
            tracing::debug!("skipping load balancing: {error}");
        }
    }
}

fn record_of(node: &str) -> Vec<u8> {
    [RECORD, b"/load/", node.as_bytes()].concat()
}

/// Reports this node's request counts, and the sizes of the groups that it leads.
async fn report(node: &NodeHandle, requests: &[u64]) -> Result<(), ShardError> {
    let led = node.led_groups().into_iter();
    let led = led.filter_map(|group| node.shared().replicas.get(group));
    let bytes = led.map(|it| (it.group, it.engine.stats().data_bytes));
    let (window, period) = (Loads::SPAN, node.config().load_period);
    let per_window = |count: u64| u128::from(count) * window.as_nanos() / period.as_nanos();
    let requests = requests.iter().map(|count| per_window(*count).try_into());
    let requests: Vec<_> = requests.map(|count| count.unwrap_or(u64::MAX)).collect();
    let mut loads = BytesMut::new();
    let nodes = node.home.replica.published.snapshot().membership.members().len();
    Loads::of_one_among(nodes, &requests, bytes.collect()).encode(&mut loads);
    let name = record_of(&node.id().get().to_string());
    let change = SystemChange { expected: Vec::new(), writes: vec![(&name, Some(&loads))] };
    GroupClient::new(node).change_records(CONTROLLER, change).await?;
    Ok(())
}

/// The state that the home group's leader keeps between checks.
#[derive(Debug, Default)]
struct Watch {
    /// The version of each node's last report. A node without a newer one counts as gone.
    versions: BTreeMap<Vec<u8>, u64>,
    autoscaler: Autoscaler,
    relief: Relief,
}

impl Watch {
    /// Adds or removes a group, or else migrates slots away from overloaded groups.
    async fn tick(&mut self, node: &NodeHandle) -> Result<(), ShardError> {
        let loads = self.add_up(node);
        let controller = Controller::new(node);
        let present = controller.shards(None).await?;
        let (zones, ready) = (controller.node_zones(), ready(node));
        let resized = self.autoscaler.look(&present, &loads, &zones, &ready);
        if let Some(next) = &resized {
            announce(&present, next);
        }
        let Some(next) = resized.or_else(|| {
            let next = self.relief.look(&present, &loads)?;
            let count = next.unsettled().len();
            tracing::info!("migrating {count} slots: the load of the groups is unbalanced");
            Some(next)
        }) else {
            return Ok(());
        };
        // If an administrator changed the configuration first, the next round reconsiders.
        let change = |it: &Configuration| Ok(if *it == present { &next } else { it }.clone());
        controller.change_shards(change).await?;
        Ok(())
    }

    fn add_up(&mut self, node: &NodeHandle) -> Loads {
        let mut loads = Loads::default();
        let system = node.controller_records();
        for (name, record) in system.list(&record_of("")) {
            let before = self.versions.insert(name.to_vec(), record.version);
            if before != Some(record.version)
                && let Ok(reported) = Loads::decode(&record.value)
            {
                loads.add(&reported);
            }
        }
        loads
    }
}

fn announce(present: &Configuration, next: &Configuration) {
    let takes_part = |it: &Configuration, id| it.groups.get(id).is_some_and(|it| it.takes_part);
    for (id, group) in &next.groups {
        match (takes_part(present, id), group.takes_part) {
            (false, true) => tracing::info!("autoscaling adds {id} on {:?}", group.nodes),
            (true, false) => {
                tracing::info!("autoscaling removes {id}: the other groups have spare capacity");
            }
            _ => {}
        }
    }
}
