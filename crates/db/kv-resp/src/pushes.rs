//! A client's subscriptions, tracking options and blocked state.

use core::ops::RangeInclusive;
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use kv_node::api::push::{Kind, Message};
use kv_node::api::shards::Places;
use tokio::sync::oneshot;

/// The part of a client's state that concerns server pushes.
#[derive(Debug, Default)]
pub(super) struct Pushes {
    /// By [`Kind`], each name with the first revisions whose keyspace events it receives.
    pub(super) subscriptions: [BTreeMap<Bytes, Option<Arc<Places>>>; 3],
    /// The memory charged for them.
    pub(super) subscription_bytes: usize,
    pub(super) tracking: Option<Tracking>,
    pub(super) is_monitor: bool,
    /// Present while the client is blocked.
    pub(super) unblock: Option<oneshot::Sender<Unblock>>,
}

/// The options of `CLIENT TRACKING ON`.
#[derive(Clone, Debug, Default)]
pub(super) struct Tracking {
    pub(super) mode: TrackingMode,
    pub(super) redirect: Option<u64>,
    pub(super) prefixes: Vec<Bytes>,
    pub(super) no_loop: bool,
    /// `CLIENT CACHING` has inverted the mode for the next command or transaction.
    pub(super) is_inverted: bool,
}

/// The keys for which a tracking client gets invalidations.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(super) enum TrackingMode {
    /// All that it reads.
    #[default]
    Reads,
    /// Those that it reads after `CLIENT CACHING YES`.
    OptIn,
    /// Those that it reads, except after `CLIENT CACHING NO`.
    OptOut,
    /// All that have one of its prefixes.
    Broadcast,
}

/// The way in which `CLIENT UNBLOCK` ends a blocking command.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Unblock {
    Timeout,
    Error,
}

/// The rest of a local command that must wait for other nodes.
#[derive(Debug)]
pub(super) enum Job {
    Publish(Message),
    /// Lists the subscribed names that match a pattern.
    Names(Kind, Bytes),
    PatternCount,
    SubscriberCounts(Kind, Vec<Bytes>),
    /// Holds back the confirmation of new subscriptions until all publishers find them, and hides
    /// the events of earlier writes from the named ones. It has no reply.
    Subscribe(Kind, Vec<Bytes>),
    /// Writes the system records of cluster-wide settings.
    Configure(Vec<(&'static [u8], String)>),
    /// Adds the other nodes' lines for this request to those of this node.
    ListClients(Bytes, String),
    /// Sends `CLIENT KILL` to the other nodes.
    KillClients {
        request: Bytes,
        /// The connections that this node has closed.
        killed: u64,
        is_old_form: bool,
    },
    /// Confirms `CLIENT TRACKING ON` once no change can be missed.
    AwaitTracking,
    /// Counts the keys of slots, which must not hold up the connection's thread.
    SlotStats(SlotSelection),
}

/// The slots that `CLUSTER SLOT-STATS` asks for.
#[derive(Debug)]
pub(super) enum SlotSelection {
    Range(RangeInclusive<u16>),
    /// Those with the most keys, or the fewest.
    Ranking {
        limit: usize,
        is_ascending: bool,
    },
}

impl Pushes {
    pub(super) fn is_subscribed(&self) -> bool {
        self.subscriptions.iter().any(|names| !names.is_empty())
    }

    /// The number in a confirmation. Shard channels are counted apart from the other two kinds.
    pub(super) fn subscription_count(&self, kind: Kind) -> usize {
        let [channels, patterns, shards] = self.subscriptions.each_ref().map(BTreeMap::len);
        match kind {
            Kind::Channel | Kind::Pattern => channels + patterns,
            Kind::Shard => shards,
        }
    }
}

impl Tracking {
    /// Whether the keys of the next read are tracked.
    pub(super) const fn tracks_reads(&self) -> bool {
        match self.mode {
            TrackingMode::Reads => true,
            TrackingMode::OptIn => self.is_inverted,
            TrackingMode::OptOut => !self.is_inverted,
            TrackingMode::Broadcast => false,
        }
    }
}
