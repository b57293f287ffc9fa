//! Internal: the marketplace's rules, as pure functions over records.
//!
//! ```text
//! request -> rule(txn) -> cached records -> one transaction per batch -> replies
//! ```
//!
//! A rule reads and writes through a [`Transaction`], and either applies all its changes or refuses.
//! [`Batcher`] runs the rules of many requests in order, and commits them together.
//!
//! | folder | modules |
//! | --- | --- |
//! | `catalogue` | [`goods`], [`edit`], [`listing`], [`category`], [`picture`], [`reserved`], [`wish`] |
//! | `ordering` | [`cart`], [`checkout`], [`order`], [`coupon`], [`address`], [`shipping`], [`delivery`], [`sale`], [`report`], [`words`], [`classic`] |
//! | `payments` | [`balance`], [`payment`], [`refund`], [`stripe`], and each order's list of refunds and disputes |
//! | `people` | [`member`], [`seller`], guests, numbered [`notice`]s and the [`mail`] outbox |
//! | `storage` | keys, transactions, the [`journal`] (the ledger) and [`snapshot`]s |
//! | `values` | money, times, parties, refusals and [`limits`] |
//!
//! A module's `record.rs` has its stored types, and does not depend on the rules that change them.
//! [`audit`](audit::Audit) recomputes the market from the ledger, [`search`] is the in-memory
//! full-text index, [`import`] reads and writes tables of items, and [`settings`] are the shop's own.
//!
//! The crate does no I/O and reads no clock, so the servers and the simulation run the same code.
//!
//! # Trade-offs
//!
//! One thread runs all of a server's requests, with one transaction in flight. A hot item is
//! therefore as fast as any other. Two servers that sell the same items conflict and retry, so a
//! second server adds availability rather than throughput.

pub mod audit;
mod catalogue;

pub mod import;
mod ordering;
mod payments;
mod people;
pub mod search;
pub mod settings;
mod storage;
pub mod upgrade;
mod values;

pub use batcher::{Action, Batcher, Commit, Decided, Request, request};
pub use catalogue::stock;
pub use catalogue::{category, edit, goods, listing, picture, reserved, wish};

pub use key::Key;
pub use moment::Moment;
pub use money::{Currency, Money};
pub use ordering::{
    address, cart, checkout, classic, coupon, delivery, order, report, sale, shipping, words,
};
pub use party::Party;
pub use payments::{balance, payment, refund, reversal, stripe};
pub use people::guest;
pub use people::{mail, member, notice, seller};
pub use refusal::Refusal;
use storage::{batcher, key, transaction};
pub use storage::{journal, snapshot};
pub use transaction::{Entity, Halt, Loaded, Transaction, decode, read_lines};
pub use values::limits;
use values::{moment, money, party, refusal, text};
