//! The market's rules on an in-memory database: their effects and refusals, several servers that
//! sell the same goods while transactions are lost and retried, and the audit.
#![expect(clippy::unwrap_used, reason = "tests: helpers are not recognised as such")]

mod audit;
mod bounds;
mod classic;
mod database;
mod desk;
mod drawn;
mod forms;
mod guests;
mod import;
mod import_shops;
mod orders;
mod outbox;
mod payment_lifecycle;
mod payment_world;
mod search;
mod shop;
mod simulated;
mod storefront;
mod storefront_rules;
mod uncounted;
