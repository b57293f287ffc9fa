//! The driver of a node's replicas: the Raft thread, the log thread, checkpoints, snapshots and reads.
//!
//! It knows nothing of the layers above it, and tells them of applied entries through an
//! [`observer::Observer`]. See `docs/internals/node.md` for the threads, the loop and what is durable
//! when.

pub(crate) mod blocking_permits;
pub(crate) mod budget;
pub(crate) mod checkpointer;
pub(crate) mod clocks;
pub(crate) mod cold;
pub(crate) mod disk_watch;
pub(crate) mod failure;
pub(crate) mod fetcher;
pub(crate) mod full_disk;
pub(crate) mod group;
pub(crate) mod groups;
pub(crate) mod handle;
pub(crate) mod hosting;
pub(crate) mod inbox;
pub(crate) mod inheritance;
pub(crate) mod left;
pub(crate) mod listings;
pub(crate) mod log_keep;
pub(crate) mod log_writer;
pub(crate) mod lost;
pub(crate) mod observer;
pub(crate) mod offload;
pub(crate) mod pool;
pub(crate) mod proofs;
pub(crate) mod publish;
pub(crate) mod push;
pub(crate) mod read_lease;
pub(crate) mod reads;
pub(crate) mod reclaim;
pub(crate) mod recovery;
pub(crate) mod retired;
pub(crate) mod roster;
pub(crate) mod shared;
pub(crate) mod show;
pub(crate) mod snapshot;
pub(crate) mod staged_throttle;
pub(crate) mod staleness;
pub(crate) mod state;
pub(crate) mod status;
pub(crate) mod stopped;
pub(crate) mod summary;
pub(crate) mod sweeper;
pub(crate) mod telemetry;
pub(crate) mod timekeeping;
pub(crate) mod transfer;
pub(crate) mod verification;
pub(crate) mod views;
pub(crate) mod waiters;
pub(crate) mod watches;
pub(crate) mod worker;
pub(crate) mod working_memory;
