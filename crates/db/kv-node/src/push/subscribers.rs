//! Reaches and counts the subscribers of all nodes.

use std::collections::BTreeMap;

use bytes::Bytes;
use push_core::wire::Request;
use push_core::{Kind, Message};
use stdx::NodeId;
use tokio::time::timeout;

use crate::error::ReadError;
use crate::levels::Feature;
use crate::push::directory;
use crate::push::handle::Bus;
use crate::push::link::BusTraffic;
use crate::push::outage::grace;
use crate::push::publisher::{self, sum};

impl Bus {
    /// Delivers messages to the subscribers of all nodes, and counts those of each.
    pub(crate) fn publish(&self, piece: Vec<Message>) -> impl Future<Output = Vec<u64>> + use<> {
        let sent = publisher::send(self, piece.clone());
        let local = piece.into_iter().map(|it| self.hub.broker.deliver(it, None));
        sent.count(local.collect())
    }

    /// Waits until the directories have this node's subscriptions.
    pub(crate) async fn until_subscribed(&self) -> Result<(), ReadError> {
        let registered = self.hub.broker.registrations.until_registered();
        let limit = grace(self.node.config());
        timeout(limit, registered).await.map_err(|_| ReadError::TimedOut)
    }

    /// The subscribers of each name at all nodes.
    pub(crate) async fn subscriber_counts(&self, kind: Kind, names: Vec<Bytes>) -> Vec<u64> {
        let (hub, local) = (&self.hub, self.hub.broker.counts(kind, &names));
        if kind == Kind::Pattern || !hub.layout().view.has_lookups() {
            return sum(local, hub.broadcast(&Request::Count(kind, names))).await;
        }
        let channels = Vec::from_iter(names.iter().map(|it| (kind, it.clone())));
        let nodes = directory::receivers(self, &channels).await.into_iter().flatten();
        sum(local, hub.multicast(&nodes.collect(), &Request::Count(kind, names))).await
    }

    /// The clients of other nodes that a message to this channel would reach.
    pub(crate) async fn remote_receivers(&self, kind: Kind, channel: Bytes) -> u64 {
        let hub = &self.hub;
        let request = match self.node.shared().features.supports(Feature::Level13) {
            true => Request::Receivers(kind, channel.clone()),
            false => Request::Count(kind, vec![channel.clone()]),
        };
        let responses = if hub.layout().view.has_lookups() {
            let nodes = directory::receivers(self, &[(kind, channel)]).await;
            hub.multicast(&nodes.into_iter().flatten().collect(), &request)
        } else {
            hub.broadcast(&request)
        };
        sum(vec![0], responses).await[0]
    }

    /// The traffic with each peer.
    pub(crate) fn traffic(&self) -> BTreeMap<NodeId, BusTraffic> {
        let links = self.hub.links.read();
        links.iter().map(|(peer, links)| (*peer, links.traffic())).collect()
    }
}
