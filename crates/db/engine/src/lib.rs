//! Internal: the storage engines of the replicated key/value state machine.
//!
//! [`Engine`] is the interface: one thread applies committed log entries, and many threads read
//! through views. [`FjallEngine`] is the production engine: it keeps records in hash tables in
//! memory, up to a limit, and periodically writes a *checkpoint* of the changes and the applied
//! index to an LSM on disk. [`MemoryEngine`] is the reference model that it is tested against.
//!
//! A node uses an engine as follows:
//!
//! ```text
//! engine = open(dir)                       state of the last checkpoint
//! apply(index, term, payload, replies)     entries after engine.applied(), in order
//! view().get(key) ...                      from any thread, short
//! checkpoint() / persist()                 from a background thread, by volume
//! log.compact(through what persist() returned)
//! snapshot() -> stream, install(stream)    for replicas that are far behind
//! ```
//!
//! # Trade-offs
//!
//! * Memory first: a write costs one hash table update. After a restart, reads go to the disk until
//!   the records are loaded (about a million a second).
//! * One lock: the single applier holds it for microseconds at a time, but a long-lived view blocks
//!   the applier.
//! * Checkpoints are durable and atomic by themselves, so nothing depends on the LSM's journal;
//!   small ones are relatively expensive.
//!
//! # Non-goals
//!
//! * Journaling: entries applied since the last checkpoint are replayed from the log.
//! * MVCC: a snapshot is always of the latest state.
//!
//! `docs/internals/storage.md` has the formats, the safety argument, and figures.

mod admissions;
mod backlog;
mod cache;
mod checkpoint;
mod cold;
mod cold_scan;
mod compaction;
mod compactor;
mod copies;
mod cursor;
mod damage;
mod deadlines;
mod deferred;
mod digest;
mod disk;
mod disk_keys;
mod disk_snapshot;
mod engine;
mod entry;
mod error;
mod excerpt;
mod export;
mod fetched;
mod fjall_engine;
mod fjall_view;
mod found;
mod history;
mod key_counts;
mod key_index;
mod listing;
mod load;
mod long_reads;
mod lsm;
mod marker;
mod memory;
mod memory_snapshot;
mod options;
mod paced_sync;
mod pending;
mod per_slot;
mod pin;
mod pinned_view;
mod pool;
mod prefetch;
mod preparation;
mod pruner;
mod read_latency;
mod recent_replies;
mod rendezvous;
mod reply_limit;
mod scan_request;
mod slim_bytes;
mod slot_bytes;
mod slot_removal;
mod slots;
mod snapshot;
mod snapshot_images;
mod spill;
mod state;
mod store;
mod store_pins;
mod summary;
mod sweep_cursor;
mod table_filter;
mod table_set;
mod unclaimed;
mod union;
mod view;
mod warm_up;
mod yielder;

pub use cold::{ColdRecords, Fetch};
pub use damage::DIVERGED;
pub use deferred::DeferredReplies;
pub use digest::{Digest, Divergence};
pub use disk::manifest::fuzz::{fuzz_manifest, fuzz_manifest_samples};
pub use engine::{Engine, EngineStats};
pub use error::EngineError;
pub use excerpt::Excerpt;
pub use export::{Bookmark, Exported};
pub use fjall_engine::FjallEngine;
pub use found::{Found, ScanPage};
pub use history::{History, HistoryFile, Subscriber};
pub use kv_core::{ListItem, ListPage};
pub use long_reads::ViewTimer;
pub use marker::marker;
pub use memory::MemoryEngine;
pub use options::{Budget, Options};
pub use pin::PinError;
pub use pinned_view::PinnedView;
pub use preparation::Preparation;
pub use read_latency::is_disk_slow;
pub use rendezvous::Waiting;
pub use slots::KeyHash;
pub use snapshot::{SnapshotReader, SnapshotSource};
pub use sweep_cursor::SweepCursor;
pub use unclaimed::UnclaimedReplies;
pub use union::Union;
pub use view::{ReadView, cursor_of_slot, slot_of_cursor};
pub use warm_up::is_warming_up;
pub use yielder::Yielder;

pub use snapshot::compress_snapshot;
