//! Internal: decides which client is sent a message, woken, or told to invalidate a key.
//!
//! | Type | Decides |
//! | --- | --- |
//! | [`Subscriptions`] | the receivers of a published message at one node |
//! | [`Directory`], [`Lookup`] | the nodes that a message is sent to |
//! | [`Registrar`] | when a subscription may be confirmed |
//! | [`Announcements`] | the peers that are told of a blocked client |
//! | [`WaitQueues`] | the order in which blocked clients of all nodes are served |
//! | [`BlockingCommand`] | the reads and pops that a blocking command consists of |
//! | [`Overtime`] | when a client whose timeout has passed gets its null reply |
//! | [`PopSession`] | the idempotency keys of those pops |
//! | [`Tracking`] | the clients that may have cached a key |
//! | `OutageDetector` | when waiting clients must leave a node that cannot serve |
//!
//! [`wire`] is the protocol between nodes. None of this state is in the Raft log: it describes
//! connections, and ends with them. `docs/internals/push.md` has the design.

mod announcements;
mod blocking;
mod directory;
mod outage;
mod overtime;
mod own_writes;
mod registrar;
mod resets;
mod session;
mod subscriptions;
mod tracking;
mod view;
mod waiters;
pub mod wire;

pub use announcements::{Announcements, Placement};
pub use blocking::BlockingCommand;
pub use directory::{Directory, Lookup};
pub use outage::{Awaited, Fault, Outage, OutageDetector};
pub use overtime::{OVERTIME_MAX, Overtime};
pub use own_writes::OwnWrites;
pub use registrar::{Registrar, Registration};
pub use resets::Resets;
pub use session::{PopSession, cancellation, is_cancelled};
pub use subscriptions::{Kind, Message, Name, Subscriptions};
pub use tracking::Tracking;
pub use view::View;
pub use waiters::{Rivals, Ticket, WaitQueues, Waiter, Wanted};
