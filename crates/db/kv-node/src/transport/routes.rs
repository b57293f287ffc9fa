//! The route to each peer, and what else the probes have found.

use core::sync::atomic::AtomicBool;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use shard_core::LinkTable;
use stdx::{Instant, NodeId};
use tokio::sync::watch;

/// Follows the relay for one peer; `None` stands for the direct link.
pub(crate) type Route = watch::Receiver<Option<NodeId>>;

/// Shares a [`LinkTable`], and publishes its decisions.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    table: Mutex<LinkTable>,
    relays: Mutex<BTreeMap<NodeId, watch::Sender<Option<NodeId>>>>,
    /// The address at which Redis clients reach this node.
    pub(crate) resp_address: OnceLock<Arc<str>>,
    /// It was configured, and is not the address of the listener.
    pub(crate) is_resp_mapped: AtomicBool,
    /// Those of the peers.
    pub(crate) resp_addresses: Mutex<BTreeMap<NodeId, Arc<str>>>,
    /// The port of this node's listener for Sentinel clients, and those of the peers.
    pub(crate) sentinel_port: OnceLock<u16>,
    pub(crate) sentinel_ports: Mutex<BTreeMap<NodeId, Option<u16>>>,
    /// The peers whose first probe has ended, with or without an answer.
    pub(crate) probed: watch::Sender<BTreeSet<NodeId>>,
}

impl Routes {
    pub(crate) fn watch(&self, peer: NodeId) -> Route {
        self.relays.lock().entry(peer).or_default().subscribe()
    }

    /// The peers whose links are broken, and their relays.
    pub(crate) fn relayed(&self) -> Vec<(NodeId, NodeId)> {
        let relays = self.relays.lock();
        relays.iter().filter_map(|(peer, relay)| Some((*peer, (*relay.borrow())?))).collect()
    }

    /// See [`LinkTable::doubtful`].
    pub(super) fn doubtful(&self, now: Instant) -> Vec<NodeId> {
        self.table.lock().doubtful(now)
    }

    /// The [`LinkTable::ages`] that a probe asks for. An empty one asks for all.
    pub(super) fn ages(&self, now: Instant, probe: &[u8]) -> Vec<(NodeId, Duration)> {
        let table = self.table.lock();
        let Some(named) = probe.get(1..) else { return table.ages(now) };
        let named = named.as_chunks().0.iter().map(|it| NodeId::new(u64::from_le_bytes(*it)));
        named.filter_map(|node| Some((node, table.age(now, node)?))).collect()
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut LinkTable) -> T) -> T {
        let mut table = self.table.lock();
        let (result, relays) = (change(&mut table), self.relays.lock());
        for (peer, published) in relays.iter() {
            let relay = table.relay(*peer);
            if published.send_if_modified(|it| core::mem::replace(it, relay) != relay) {
                if let Some(relay) = relay {
                    tracing::warn!("the link to {peer} is down: {relay} relays");
                } else {
                    tracing::info!("the traffic to {peer} is no longer relayed");
                }
            }
        }
        result
    }
}
