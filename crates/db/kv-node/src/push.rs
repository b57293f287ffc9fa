//! Pub/sub, blocked clients, keyspace notifications and client-side caching: the drivers of
//! `push_core`. The API is on [`crate::api::Database`].
//!
//! | Module | Job |
//! | --- | --- |
//! | [`mailbox`] | one connection's bounded queue of notices |
//! | [`broker`] | this node's subscriptions and invalidation table |
//! | [`hub`] | the state that all of these share, and waking blocked clients |
//! | [`link`], [`bus`] | requests to peers, outside the log |
//! | [`waiting`] | one blocked client |
//! | [`feed`] | follows all groups, for keyspace events and invalidations |
//! | [`outage`] | disconnects waiting clients while the node cannot serve them |
//!
//! Nothing here connects to a peer until a client uses it. `docs/internals/push.md` has the design.

mod api;
mod broker;
pub(crate) mod bus;
pub(crate) mod feed;
pub(crate) mod hub;
mod link;
pub(crate) mod mailbox;
pub(crate) mod outage;
mod waiting;

pub use crate::node::push::Notice;
#[doc(hidden)]
pub use api::Cluster;
pub use broker::Broker;
pub use mailbox::Mailbox;
#[doc(hidden)]
pub use outage::Outages;
#[doc(hidden)]
pub use push_core::Awaited;
pub use push_core::{Kind, Message, Wanted};
pub use waiting::Waiting;
