//! The cluster layout shown to clients, as in `CLUSTER SLOTS`.
//!
//! Nodes learn each other's RESP addresses from their probes. Once there are several groups or
//! standbys, each node also records its own in the log.

use core::sync::atomic::Ordering;
use std::collections::BTreeMap;
use std::net::IpAddr;

use bytes::Bytes;
use kv_core::{Batch, Command, SystemChange, SystemRecord};
use listen::host_of;
use stdx::{GroupId, NodeId};
use tokio::time::timeout;

use super::ShardError;
use crate::ids::HOME_GROUP;
use crate::shards::backoff::PERIOD;
use crate::shards::client::GroupClient;
use crate::shards::handle::NodeHandle;

/// The name prefix of these records; the node's number follows.
pub(crate) const PREFIX: &[u8] = b"doors/resp/";

/// A node's address for Redis clients.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Place {
    /// The node.
    pub node: NodeId,
    /// Its host name or IP address.
    pub host: String,
    /// Its RESP port.
    pub port: u16,
}

impl Place {
    pub(crate) fn read((name, record): (&Bytes, &SystemRecord)) -> Option<Self> {
        let node = core::str::from_utf8(name.strip_prefix(PREFIX)?).ok()?;
        Self::parse(NodeId::new(node.parse().ok()?), core::str::from_utf8(&record.value).ok()?)
    }

    pub(crate) fn parse(node: NodeId, address: &str) -> Option<Self> {
        let (_, port) = address.rsplit_once(':')?;
        Some(Self {
            node,
            // Redis clients expect IPv6 addresses without brackets.
            host: host_of(address).to_owned(),
            port: port.parse().ok()?,
        })
    }
}

/// The slots and nodes of each group.
#[derive(Clone, Debug)]
pub struct Topology {
    /// The number of the configuration.
    pub number: u64,
    /// All nodes whose RESP address is known.
    pub places: Vec<Place>,
    /// Each group's nodes with a known RESP address, its leader first.
    pub groups: BTreeMap<GroupId, Vec<NodeId>>,
    /// Slot ranges and their owners.
    pub runs: Vec<(u16, u16, GroupId)>,
}

impl Topology {
    /// A node's RESP address, if it is known.
    #[must_use]
    pub fn place(&self, node: NodeId) -> Option<&Place> {
        self.places.iter().find(|place| place.node == node)
    }

    /// The slot ranges of a group.
    pub(crate) fn runs_of(&self, group: GroupId) -> impl Iterator<Item = (u16, u16)> {
        let runs = self.runs.iter();
        runs.filter(move |(.., of)| *of == group).map(|(first, last, _)| (*first, *last))
    }

    /// The groups that a node leads.
    pub fn led_by(&self, node: NodeId) -> impl Iterator<Item = GroupId> {
        let led = move |nodes: &Vec<NodeId>| nodes.first() == Some(&node);
        let groups = self.groups.iter();
        groups.filter(move |(_, it)| led(it)).map(|(id, _)| *id)
    }
}

/// The host that cluster clients should dial to reach a listener of this node at `local`. With
/// TLS, that is one which the certificate is valid for.
pub(crate) fn client_host(node: &NodeHandle, local: IpAddr) -> String {
    let advertised = node.transport().address(node.id());
    let advertised = advertised.as_deref().map(host_of);
    let ip = local.to_canonical().to_string();
    // A wildcard listener is reached at the same host as other nodes use.
    let host = advertised.filter(|_| local.is_unspecified()).unwrap_or(&ip);
    let tls = node.config().tls.as_ref();
    let certified = tls.and_then(|tls| tls.certified_host(&[host, advertised.unwrap_or(host)]));
    certified.unwrap_or_else(|| host.to_owned())
}

/// Keeps this node's RESP address recorded while the cluster has several groups, or standbys.
pub(super) async fn keep_resp_address(node: NodeHandle) {
    let mut news = node.shards.watch();
    loop {
        let is_needed = node.is_sharded() || node.transport().is_large();
        if is_needed && let Err(error) = declare_resp_address(&node).await {
            tracing::debug!("cannot record this node's RESP address: {error}");
        }
        // The listener may start later, and a failed write must be repeated.
        drop(timeout(PERIOD, news.changed()).await);
    }
}

/// Records this node's RESP address, unless it is recorded already.
async fn declare_resp_address(node: &NodeHandle) -> Result<(), ShardError> {
    let own = node.id();
    let Some(listener) = node.resp_address.get() else {
        return Ok(());
    };
    let (host, port) = match mapped_place(node) {
        Some(mapped) => (mapped.host, mapped.port),
        None => (client_host(node, listener.ip()), listener.port()),
    };
    let (name, address) = (name_of(own), format!("{host}:{port}"));
    let known = node.home.replica.system_records().get(&name).cloned();
    if known.is_some_and(|known| known.value == address.as_bytes()) {
        return Ok(());
    }
    let mut batch = Batch::new();
    batch.push(&Command::System(Box::new(SystemChange {
        expected: Vec::new(),
        writes: vec![(&name, Some(address.as_bytes()))],
    })));
    GroupClient::new(node).ask(HOME_GROUP, batch).await?;
    Ok(())
}

/// The name of a node's record.
pub(crate) fn name_of(node: NodeId) -> Vec<u8> {
    [PREFIX, node.get().to_string().as_bytes()].concat()
}

/// This node's RESP address, if it is behind a port mapping.
pub(crate) fn mapped_place(node: &NodeHandle) -> Option<Place> {
    let routes = node.transport().routes();
    let address = routes.resp_address.get();
    Place::parse(node.id(), address.filter(|_| routes.is_resp_mapped.load(Ordering::Relaxed))?)
}
