//! Pub/sub, blocked clients, keyspace notifications and client-side caching: the drivers of
//! `push_core`. Its tasks share a [`handle::Bus`].
//!
//! | Module | Job |
//! | --- | --- |
//! | [`mailbox`] | one connection's bounded queue of notices |
//! | [`broker`] | this node's subscriptions and invalidation table |
//! | [`hub`] | the state that all of these share |
//! | [`link`], [`bus`] | requests to peers, outside the log |
//! | [`layout`], [`upkeep`] | which nodes need a request, and following the changes of that |
//! | [`registry`], [`registration`] | this node's entries in the directories |
//! | [`directory`] | lookups in them |
//! | [`outbox`], [`publisher`] | sends messages to the nodes that have subscribers, in order |
//! | [`blocked`], [`waiting`] | the wait queues, and one blocked client |
//! | [`round`] | serves many blocked clients with one log entry |
//! | [`feed`] | follows all groups, for keyspace events and invalidations |
//! | [`outage`] | disconnects waiting clients while the node cannot serve them |
//!
//! Nothing here connects to a peer until a client uses it. `docs/internals/push.md` has the design.

mod blocked;
pub(crate) mod broker;
pub(crate) mod bus;
pub(crate) mod directory;
pub(crate) mod feed;
pub(crate) mod handle;
pub(crate) mod hub;
pub(crate) mod invitation;
mod layout;
pub(crate) mod link;
pub(crate) mod mailbox;
pub(crate) mod outage;
mod outbox;
pub(crate) mod publisher;
mod registration;
mod registry;
pub(crate) mod round;
mod subscribers;
pub(crate) mod upkeep;
pub(crate) mod waiting;

pub use broker::Broker;
pub use invitation::Invitation;
pub use link::BusTraffic;
pub use mailbox::Mailbox;
pub use round::Round;
pub use waiting::Waiting;
