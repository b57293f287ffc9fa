//! How records are keyed, read, batched, migrated and entered in the ledger.

pub(crate) mod batcher;

pub mod journal;
pub(crate) mod key;
pub mod snapshot;
pub(crate) mod transaction;
