//! The part of [`Database`] that publishes, counts subscribers and queues blocked clients.
//!
//! A member that is down is skipped. One that does not respond delays a request by at most
//! `leader_wait`, and is skipped until it does.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use kv_core::eviction::{Usage, hash_key};
use kv_core::system::KEYSPACE_EVENTS;
use kv_core::{Batch, Command, EventFilter, Reply, SystemChange};
use push_core::wire::{Request, Response};
use push_core::{Kind, Message, Wanted};
use stdx::{GroupId, NodeId};
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::database::Database;
use crate::error::{ExecuteError, ReadError};
use crate::eviction::sizes;
use crate::eviction::state::Eviction;
use crate::features::level::Feature;
use crate::node::handle::{ReplicaHandle, execute_error};
use crate::push::broker::Broker;
use crate::push::link::BusTraffic;
use crate::push::outage::grace;
use crate::push::publisher::{self, sum};
use crate::push::waiting::Waiting;
use crate::push::{directory, feed};
use crate::shards::follow::{FollowError, Places};

/// Messages are sent to a peer in pieces of about this size.
const PUBLISH_BYTES_AIM: usize = 1 << 20;

/// The longest time for which invalidations delay the reply to a write.
const INVALIDATION_WAIT_MAX: Duration = Duration::from_secs(1);

/// The state that Redis has once per server, and that all nodes therefore share.
#[derive(Clone, Copy, Debug)]
pub struct Cluster<'a>(pub &'a Database);

impl<'a> Cluster<'a> {
    /// This node's part in eviction.
    #[inline]
    #[must_use]
    pub fn eviction(self) -> &'a Eviction {
        &self.0.home.node().push.eviction
    }

    /// The accesses to a key at all nodes. Clients delete idle keys, so the idle time is never too
    /// long: it is 0 if some node cannot tell.
    pub async fn usage(self, key: &[u8]) -> Usage {
        const UNKNOWN: Usage = Usage { idle_ms: 0, count: 0 };
        let hash = hash_key(key);
        let mut usage = self.eviction().inspect(hash);
        for response in self.ask_peers(&Request::Inspect(hash)) {
            usage.add(match response.await.unwrap_or_default().counts[..] {
                [idle_ms, count] => Usage { idle_ms, count },
                _ => UNKNOWN,
            });
        }
        usage
    }

    /// The size of this node's replicas, as `maxmemory` counts it.
    #[must_use]
    pub fn local_bytes(self) -> u64 {
        sizes::local_bytes(self.0.home.node())
    }

    /// This node's replicas that are still working off a flush or a swap.
    #[must_use]
    pub fn pending_flushes(self) -> usize {
        let replicas = self.0.home.node().replicas.all();
        replicas.iter().filter(|it| it.summary().is_remapping).count()
    }

    /// Drops the caches of this node's clients after a flush, unless the feed has done so: groups
    /// that were empty report nothing.
    pub fn invalidate_flushed(self) {
        if self.0.is_sharded() && self.0.broker().tracking_counts().1 > 0 {
            self.0.broker().invalidate_all();
        }
    }

    /// Runs an encoded `CLIENT LIST` or `CLIENT KILL` at the other nodes. Returns the number of
    /// closed connections, and the listed lines.
    pub async fn select_clients(self, request: Bytes) -> (u64, Vec<u8>) {
        let (mut count, mut lines) = (0, Vec::new());
        for response in self.survey(&Request::Clients(request)).await {
            count += response.counts.iter().sum::<u64>();
            lines.extend(response.names.concat());
        }
        (count, lines)
    }

    /// Waits until this node's clients have been sent the invalidations of the acknowledged writes
    /// to some groups, or to all, and of the evictions that they force. Those of remote or slow
    /// groups follow later.
    pub async fn until_invalidated(self, groups: Option<BTreeSet<GroupId>>) {
        let home = &self.0.home;
        let all = || home.node().replicas.all().iter().map(|it| it.group).collect();
        let groups = groups.unwrap_or_else(all);
        let caught_up = async {
            catch_up(home, groups).await;
            if self.eviction().catch_up(|| self.local_bytes()).await {
                catch_up(home, all()).await;
            }
        };
        if timeout(INVALIDATION_WAIT_MAX, caught_up).await.is_err() {
            tracing::debug!("a write is acknowledged before its invalidations are sent");
        }
    }

    /// Writes the system records of settings, and waits until the nodes have applied them.
    ///
    /// # Errors
    ///
    /// As [`Database::execute`].
    pub async fn configure(self, records: &[(&'static [u8], String)]) -> Result<(), ExecuteError> {
        let mut batch = Batch::new();
        batch.push(&Command::System(Box::new(SystemChange {
            expected: Vec::new(),
            writes: records.iter().map(|(name, text)| (*name, Some(text.as_bytes()))).collect(),
        })));
        let Some(Reply::Version(_)) = self.0.execute(batch).await?.pop() else {
            return Err(ExecuteError::Overloaded);
        };
        let responses = self.ask_peers(&Request::Sync);
        feed::sync(&self.0.home).await.map_err(execute_error)?;
        sum(Vec::new(), responses).await;
        Ok(())
    }

    /// The next revisions of the groups whose keyspace events these subscriptions can receive.
    ///
    /// # Errors
    ///
    /// When such a group cannot be reached.
    pub async fn next_revisions_for(
        self,
        kind: Kind,
        names: &[Bytes],
    ) -> Result<Places, FollowError> {
        let groups = names.iter().map(|name| self.0.group_of(kind.event_key(name)?));
        let groups: Option<_> = groups.collect();
        match groups {
            Some(groups) => feed::next_revisions(&self.0.home, groups).await,
            None => self.0.next_revisions().await,
        }
    }

    /// This node's use of the bus to each peer.
    #[must_use]
    pub fn bus_traffic(self) -> BTreeMap<NodeId, BusTraffic> {
        let links = self.0.home.node().push.links.read();
        links.iter().map(|(peer, links)| (*peer, links.traffic())).collect()
    }

    /// Asks all peers at once. Those that are frozen cost less than `leader_wait` together.
    async fn survey(self, request: &Request) -> Vec<Response> {
        let deadline = Instant::now() + self.0.home.node().config.leader_wait * 3 / 4;
        let mut responses = Vec::new();
        for response in self.ask_peers(request) {
            responses.extend(timeout_at(deadline, response).await.ok().and_then(Result::ok));
        }
        responses
    }

    fn ask_peers(self, request: &Request) -> Vec<oneshot::Receiver<Response>> {
        self.0.home.node().push.broadcast(request)
    }
}

impl Database {
    /// This node's subscriptions and tracked keys.
    #[must_use]
    pub fn broker(&self) -> &Broker {
        &self.home.node().push.broker
    }

    /// Publishes messages in order, without the log. Returns the number of receivers of each, on
    /// all nodes, once it is queued for them.
    pub async fn publish(&self, messages: Vec<Message>) -> Vec<u64> {
        let mut counts = Vec::with_capacity(messages.len());
        let mut messages = messages.into_iter().peekable();
        while messages.peek().is_some() {
            let (mut piece, mut bytes) = (Vec::new(), 0);
            while let Some(message) = messages.next_if(|_| bytes < PUBLISH_BYTES_AIM) {
                bytes += size_of::<Message>() + message.channel.len() + message.payload.len();
                piece.push(message);
            }
            counts.extend(self.publish_now(piece).await);
        }
        counts
    }

    /// As [`Self::publish`] for at most about a megabyte, whose place among this node's messages is
    /// fixed before this returns.
    pub fn publish_now(&self, piece: Vec<Message>) -> impl Future<Output = Vec<u64>> + use<> {
        let sent = publisher::send(&self.home, piece.clone());
        let local = piece.into_iter().map(|it| self.broker().deliver(it, None));
        sent.count(local.collect())
    }

    /// Waits until every publisher finds this node's present subscriptions.
    ///
    /// # Errors
    ///
    /// When most voters of the home group cannot be reached. The subscribers may then miss
    /// messages.
    pub async fn until_subscribed(&self) -> Result<(), ReadError> {
        let registered = self.broker().registrations.until_registered();
        let limit = grace(&self.home.node().config);
        timeout(limit, registered).await.map_err(|_| ReadError::TimedOut)
    }

    /// The channels or patterns that match a pattern and have a subscriber on any node.
    pub async fn subscribed_names(&self, kind: Kind, pattern: Bytes) -> BTreeSet<Bytes> {
        let mut names = BTreeSet::from_iter(self.broker().names(kind, &pattern));
        for response in Cluster(self).survey(&Request::Names(kind, pattern)).await {
            names.extend(response.names);
        }
        names
    }

    /// The subscribers of each name, on all nodes. The names must fit a batch.
    pub async fn subscriber_counts(&self, kind: Kind, names: Vec<Bytes>) -> Vec<u64> {
        let (hub, local) = (&self.home.node().push, self.broker().counts(kind, &names));
        if kind == Kind::Pattern || !hub.layout().view.has_lookups() {
            return sum(local, Cluster(self).ask_peers(&Request::Count(kind, names))).await;
        }
        let channels = Vec::from_iter(names.iter().map(|it| (kind, it.clone())));
        let nodes = directory::receivers(&self.home, &channels).await.into_iter().flatten();
        sum(local, hub.multicast(&nodes.collect(), &Request::Count(kind, names))).await
    }

    /// The deliveries that a message on this channel would have at the other nodes. Below feature
    /// level 13 they do not count those to patterns.
    pub async fn remote_receivers(&self, kind: Kind, channel: Bytes) -> u64 {
        let hub = &self.home.node().push;
        let request = match self.supports(Feature::Level13) {
            true => Request::Receivers(kind, channel.clone()),
            false => Request::Count(kind, vec![channel.clone()]),
        };
        let responses = if hub.layout().view.has_lookups() {
            let nodes = directory::receivers(&self.home, &[(kind, channel)]).await;
            hub.multicast(&nodes.into_iter().flatten().collect(), &request)
        } else {
            hub.broadcast(&request)
        };
        sum(vec![0], responses).await[0]
    }

    /// Queues a client behind those that wait for the same keys. Call it before reading the keys:
    /// any later change wakes the client when it is its turn.
    #[must_use]
    pub fn wait_for(&self, wanted: Wanted, keys: Vec<Bytes>) -> Waiting {
        let node = self.home.node();
        Waiting::new(Arc::clone(&node.push), wanted, keys, node.config.leader_wait / 8)
    }

    /// The keyspace events that are published, as far as this node knows.
    #[must_use]
    pub fn event_filter(&self) -> EventFilter {
        *self.home.node().push.events.borrow()
    }

    /// Selects the keyspace events of the whole cluster, durably.
    ///
    /// # Errors
    ///
    /// As [`Self::execute`].
    pub async fn set_event_filter(&self, filter: EventFilter) -> Result<(), ExecuteError> {
        Cluster(self).configure(&[(KEYSPACE_EVENTS, filter.to_string())]).await
    }

    /// The next revision of each group. Events of earlier ones precede a new subscription.
    ///
    /// # Errors
    ///
    /// When a group cannot be reached.
    pub async fn next_revisions(&self) -> Result<Places, FollowError> {
        feed::until_following(&self.home).await?;
        Ok(feed::begin(&self.home).await?.places())
    }

    /// Waits until this node's change feed covers all groups. The feed runs while a client tracks
    /// keys, or wants keyspace events that are enabled.
    ///
    /// # Errors
    ///
    /// When some group cannot be reached in time.
    pub async fn until_following(&self) -> Result<(), ReadError> {
        feed::until_following(&self.home).await
    }
}

async fn catch_up(home: &ReplicaHandle, groups: BTreeSet<GroupId>) {
    for group in groups {
        if let Some(handle) = home.of_group(group) {
            feed::catch_up(&handle).await;
        }
    }
}
