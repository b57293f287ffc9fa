//! Which group has which slots: the cluster's configurations, numbered from 1, and how one follows on another.
//!
//! A [`Configuration`] says of every slot which group *should* have it and which one *has* it. An administrator
//! changes the first ([`Configuration::join`], `leave`, `assign`, `balance`), each time making the next number. Groups
//! hand over slots until the second is the same, which makes no new number: see [`lead()`] and [`hand_over()`].
//!
//! Which nodes have the replicas of a group is chosen by the administrator, or so that nodes and zones have like shares
//! ([`Configuration::spread_nodes`]); a new node gets its part by itself ([`Configuration::fill`]). Slots may go where less is asked ([`Configuration::relieve`]), and groups come and go with the
//! load ([`Configuration::resize`]).
//!
//! [`route`] runs a client's batch wherever its keys are; [`run_across`] runs a cross-shard command
//! atomically.
//!
//! Everything about configurations is a function of its arguments: two nodes that do the same to the same one get the same.
//! Whoever keeps a configuration writes it only over the one that it was made from, so of two administrators at once
//! the second learns that it must begin again.

mod across;
mod balance;
mod codec;
mod configuration;
mod error;
mod flow;
mod hand_over;
mod join;
mod known;
mod lead;
mod load;
mod places;
mod progress;
mod records;
mod router;
mod sizing;

pub use across::{Coordinator, HELD_MAX, ask_slot, end_part, is_moving, merge, run_across};
pub use configuration::{CONTROLLER, Configuration, Ending, Group, Handover};
pub use error::ChangeError;
pub use hand_over::{DROPPED_MAX, Hands, Outcome, hand_over};
pub use known::Known;
pub use lead::{Configurer, Leader, configure, lead};
pub use load::Loads;
pub use places::Homes;
pub use progress::{Journey, Progress};
pub use router::{Order, Router, route, safe_to_retry};
pub use sizing::{Sizing, Trend};
