//! The marketplace's rules, as pure functions over records.
//!
//! ```text
//! request -> rule(draft) -> records in memory -> one transaction for many requests -> answers
//! ```
//!
//! * [`goods`], [`order`], [`delivery`], [`cart`], [`coupon`], [`payment`], [`wish`], [`member`] and [`seller`] are the rules: each
//!   reads and writes through a [`Draft`] and either changes all it should or refuses.
//! * [`Desk`] collects requests, decides them one after the other, and has them written together.
//! * [`words`] is what buyers and sellers tell each other.
//! * [`journal`] is the ledger that stock and money are sums of, and [`audit`](audit::Audit) sums it up.
//! * [`notice`] numbers what people are told, and [`sale`] lists what sellers have to send.
//! * [`search`] finds items by words, in memory.
//!
//! Nothing here does input or output, or reads a clock: the same code runs in the market's servers and in
//! a simulated world with several of them.
//!
//! # Trade-offs
//!
//! All requests of a server are decided by one thread, and written by one transaction at a time. That is
//! what makes a hot item as quick as any other. Two servers that sell the same items make each other
//! decide again, so a second one adds safety rather than speed.

pub mod audit;
pub mod cart;
pub mod classic;
pub mod coupon;
pub mod delivery;
mod desk;
mod draft;
pub mod edit;
pub mod format;
pub mod goods;
pub mod import;
pub mod journal;
mod key;
pub mod limits;
pub mod member;
mod moment;
mod money;
pub mod notice;
pub mod order;
mod party;
pub mod payment;
mod refusal;
pub mod reserved;
pub mod sale;
pub mod search;
pub mod seller;
pub mod settings;
pub mod snapshot;
pub mod wish;
pub mod words;

pub use desk::{Action, Commit, Decided, Desk, Request, request};
pub use draft::{Draft, Entity, Halt, Loaded, decode, read_lines};
pub use key::Key;
pub use moment::Moment;
pub use money::{Currency, Money};
pub use party::Party;
pub use refusal::Refusal;
