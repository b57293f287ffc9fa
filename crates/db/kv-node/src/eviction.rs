//! What each node contributes to eviction: its groups' [`sizes`] and [`expiring`] keys, the accesses
//! of its clients, and whether it admits writes ([`state`]). The `evictor` decides.

pub(crate) mod expiring;
pub(crate) mod sizes;
pub(crate) mod state;
