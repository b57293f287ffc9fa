//! Drives [`shard_core::eviction`]. Nothing here runs unless `maxmemory` is set.
//!
//! The leader of the home group asks all leaders for their groups' [`sizes`], and tells every node
//! whether to admit writes ([`state`]). Above the limit it samples keys, ranks them by the accesses
//! at all nodes, and deletes the coldest through the log ([`evictor`]).

pub(crate) mod evictor;
pub(crate) mod expiring;
pub(crate) mod sizes;
pub(crate) mod state;
