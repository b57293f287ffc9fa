//! Messages, invalidations and wake-ups for waiting clients.
//!
//! A member that is down is skipped. One that does not respond delays a request by at most
//! `leader_wait`, and is skipped until it does.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use kv_core::eviction::{Usage, hash_key};
use kv_core::{Batch, Command, EventFilter, Reply, SystemChange};
use push_core::Outage;
use push_core::wire::{Request, Response};
use stdx::{GroupId, NodeId};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, timeout, timeout_at};

use crate::api::database::Database;
use crate::error::{ExecuteError, ReadError};
use crate::eviction::sizes;
pub use crate::eviction::state::{Eviction, OverLimit};
use crate::ids::HOME_GROUP;
use crate::push::feed;
use crate::push::handle::Bus;
use crate::push::publisher::sum;
pub use crate::push::{Broker, BusTraffic, Invitation, Mailbox, Round, Waiting};
use crate::replica::handle::execute_error;
pub use crate::replica::push::{Notice, PushLimits, PushQueue};
use crate::shards::follow::{FollowError, Places};
pub use push_core::{Awaited, Kind, Message, Wanted};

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
        &self.0.bus.hub.eviction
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
        sizes::local_bytes(&self.0.node)
    }

    /// This node's replicas that are still working off a flush or a swap.
    #[must_use]
    pub fn pending_flushes(self) -> usize {
        let replicas = self.0.node.shared().replicas.all();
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
        let bus = &self.0.bus;
        let all = || bus.node.shared().replicas.all().iter().map(|it| it.group).collect();
        let groups = groups.unwrap_or_else(all);
        let caught_up = async {
            catch_up(bus, groups).await;
            if self.eviction().catch_up(|| self.local_bytes()).await {
                catch_up(bus, all()).await;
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
        feed::sync(&self.0.bus).await.map_err(execute_error)?;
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
            Some(groups) => feed::next_revisions(&self.0.node, groups).await,
            None => self.0.next_revisions().await,
        }
    }

    /// This node's use of the bus to each peer.
    #[must_use]
    pub fn bus_traffic(self) -> BTreeMap<NodeId, BusTraffic> {
        self.0.bus.traffic()
    }

    /// Asks all peers at once. Those that are frozen cost less than `leader_wait` together.
    async fn survey(self, request: &Request) -> Vec<Response> {
        let deadline = Instant::now() + self.0.node.config().leader_wait * 3 / 4;
        let mut responses = Vec::new();
        for response in self.ask_peers(request) {
            responses.extend(timeout_at(deadline, response).await.ok().and_then(Result::ok));
        }
        responses
    }

    fn ask_peers(self, request: &Request) -> Vec<oneshot::Receiver<Response>> {
        self.0.bus.hub.broadcast(request)
    }
}

impl Database {
    /// This node's subscriptions and tracked keys.
    #[must_use]
    pub fn broker(&self) -> &Broker {
        &self.bus.hub.broker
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
        self.bus.publish(piece)
    }

    /// Waits until every publisher finds this node's present subscriptions.
    ///
    /// # Errors
    ///
    /// When most voters of the home group cannot be reached. The subscribers may then miss
    /// messages.
    pub async fn until_subscribed(&self) -> Result<(), ReadError> {
        self.bus.until_subscribed().await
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
        self.bus.subscriber_counts(kind, names).await
    }

    /// The deliveries that a message on this channel would have at the other nodes. Below feature
    /// level 13 they do not count those to patterns.
    pub async fn remote_receivers(&self, kind: Kind, channel: Bytes) -> u64 {
        self.bus.remote_receivers(kind, channel).await
    }

    /// Queues a client behind those that wait for the same keys. Call it before reading the keys:
    /// any later change wakes the client when it is its turn.
    #[must_use]
    pub fn wait_for(&self, wanted: Wanted, keys: Vec<Bytes>) -> Waiting {
        Waiting::new(&self.bus, wanted, keys)
    }

    /// The keyspace events that are published, as far as this node knows.
    #[must_use]
    pub fn event_filter(&self) -> EventFilter {
        *self.bus.hub.events.borrow()
    }

    /// The databases whose clients are told that the server is not a cluster.
    #[must_use]
    pub fn standalone_databases(&self) -> kv_core::database::DatabaseSet {
        *self.bus.hub.standalone.lock()
    }

    /// The next revision of each group. Events of earlier ones precede a new subscription.
    ///
    /// # Errors
    ///
    /// When a group cannot be reached.
    pub(crate) async fn next_revisions(&self) -> Result<Places, FollowError> {
        feed::until_following(&self.bus).await?;
        Ok(feed::begin(&self.node).await?.places())
    }

    /// Waits until this node's change feed covers all groups. The feed runs while a client tracks
    /// keys, or wants keyspace events that are enabled.
    ///
    /// # Errors
    ///
    /// When some group cannot be reached in time.
    pub async fn until_following(&self) -> Result<(), ReadError> {
        feed::until_following(&self.bus).await
    }
}

async fn catch_up(bus: &Bus, groups: BTreeSet<GroupId>) {
    for group in groups {
        if let Some(handle) = bus.node.of_group(group) {
            feed::catch_up(&bus.hub, &handle).await;
        }
    }
}

/// This node's outages, as waiting clients see them.
#[derive(Clone, Copy, Debug)]
pub struct Outages<'a>(pub &'a Database);

impl Outages<'_> {
    /// Follows this node's outage.
    #[must_use]
    pub fn watch(self) -> watch::Receiver<Outage> {
        self.0.bus.hub.outage.subscribe()
    }

    /// Returns once a client that waits for this must leave the node.
    pub async fn until(self, awaited: Awaited) {
        // The sender lives as long as the database.
        drop(self.watch().wait_for(|it| it.ends(awaited)).await);
    }

    /// What a client that is blocked on this key waits for.
    #[must_use]
    pub fn awaited_at(self, key: &[u8]) -> Awaited {
        Awaited::Group(self.0.group_of(key).unwrap_or(HOME_GROUP))
    }
}
