//! Internal: the marketplace's rules, as pure functions over records.
//!
//! Items added after `cbb5205` may change in any release.
//!
//! ```text
//! request -> rule(txn) -> cached records -> one transaction per batch -> replies
//! ```
//!
//! * [`goods`], [`edit`], [`order`], [`delivery`], [`cart`], [`coupon`], [`payment`], [`wish`],
//!   [`reserved`], [`member`], [`seller`] and [`classic`] are the rules. Each reads and writes
//!   through a [`Transaction`], and either applies all its changes or refuses.
//! * [`Batcher`] batches requests, runs their rules in order, and commits them together.
//! * [`listing`], [`category`], [`checkout`], [`address`], [`shipping`], [`refund`], [`words`] and
//!   [`settings`] add what only the web shop has.
//! * [`journal`] is the ledger. [`audit`](audit::Audit) recomputes the market from it, using a
//!   [`snapshot`].
//! * [`notice`] numbers notifications, and [`sale`] indexes orders by seller.
//! * [`mail`] is the e-mail outbox, [`picture`] lists the pictures of items, and [`stripe`] has the
//!   rules for Stripe Checkout.
//! * [`search`] is the in-memory full-text index, and [`import`] reads and writes tables of items.
//! * [`report`] filters and exports orders.
//!
//! The crate does no I/O and reads no clock, so the servers and the simulation run the same code.
//!
//! # Trade-offs
//!
//! One thread runs all of a server's requests, with one transaction in flight. A hot item is
//! therefore as fast as any other. Two servers that sell the same items conflict and retry, so a
//! second server adds availability rather than throughput.

pub mod address;
pub mod audit;
mod batcher;
pub mod cart;
pub mod category;
pub mod checkout;
pub mod classic;
mod compat;
pub mod coupon;
pub mod delivery;
pub mod edit;
pub mod format;
pub mod goods;
#[doc(hidden)]
pub mod guest;
pub mod import;
pub mod journal;
mod key;
pub mod limits;
pub mod listing;
pub mod mail;
pub mod member;
mod moment;
mod money;
pub mod notice;
pub mod order;
mod party;
pub mod payment;
pub mod picture;
pub mod refund;
mod refusal;
pub mod report;
pub mod reserved;
#[doc(hidden)]
pub mod reversal;
pub mod sale;
pub mod search;
pub mod seller;
pub mod settings;
pub mod shipping;
pub mod snapshot;
#[doc(hidden)]
pub mod stock;
pub mod stripe;
mod text;
mod transaction;
pub mod wish;
pub mod words;

pub use batcher::{Action, Batcher, Commit, Decided, Request, request};
#[expect(deprecated, reason = "former names")]
#[doc(hidden)]
pub use compat::{Desk, Draft};
pub use key::Key;
pub use moment::Moment;
pub use money::{Currency, Money};
pub use party::Party;
pub use refusal::Refusal;
pub use transaction::{Entity, Halt, Loaded, Transaction, decode, read_lines};
