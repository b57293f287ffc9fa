//! The slow part of listings and `KEYS`, which runs before they take their view: building the key
//! index, merging its backlog, and reading evicted records.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};

use bytes::Bytes;
use kv_core::layout::split_value;
use kv_core::limits::{ANSWER_BYTES_MAX, LIST_BYTES_AIM};
use kv_core::{Command, ListQuery};
use parking_lot::{Mutex, RwLock};

use crate::disk_keys::DiskKeys;
use crate::error::EngineError;
use crate::key_index::{IndexOptions, SharedIndex};
use crate::prefetch::{Prefetched, Records};
use crate::slots::Located;
use crate::state::State;
use crate::store::Store;
use crate::yielder::Yielder;

/// Builds that may be lost to a `FLUSHALL`, a snapshot or a backlog overflow before the read falls
/// back on a scan.
const BUILDS_MAX: usize = 3;

/// Merges before a listing accepts the backlog that arrived during the last one.
const MERGES_MAX: usize = 4;

/// Held during a step of any engine's build. A listing starts a build in every group at once, and
/// with more builds than cores, writers wait for builds that were preempted under a read lock.
static BUILD_TURN: Mutex<()> = Mutex::new(());

/// Work that lets some reads hold their view only briefly. See [`crate::ReadView::prepare`].
///
/// Run it on a thread that may block, without holding a view, and keep it until the reads are done.
#[derive(Debug)]
pub struct Preparation {
    state: Weak<RwLock<State>>,
    options: IndexOptions,
    /// The listings whose records are not prefetched yet.
    pages: Vec<OwnedQuery>,
    /// The index that is being built, and how many were begun.
    building: Weak<SharedIndex>,
    builds: usize,
    merges: usize,
    yielder: Yielder,
    prefetched: Vec<Arc<Prefetched>>,
    prefetched_bytes: usize,
}

#[derive(Debug)]
struct OwnedQuery {
    prefix: Vec<u8>,
    after: Option<Vec<u8>>,
    limit: usize,
    keys_only: bool,
}

/// A thread that builds the index, and is stopped when this is dropped.
#[derive(Debug)]
pub(crate) struct BackgroundBuild {
    is_cancelled: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl Preparation {
    /// Only builds the index.
    pub(crate) fn new(state: &Arc<RwLock<State>>, options: IndexOptions) -> Self {
        Self {
            state: Arc::downgrade(state),
            options,
            pages: Vec::new(),
            building: Weak::new(),
            builds: 0,
            merges: 0,
            yielder: Yielder::default(),
            prefetched: Vec::new(),
            prefetched_bytes: 0,
        }
    }

    /// Whether a `List` or `Keys` command is slow without preparation.
    pub(crate) fn is_needed(store: &Store, read: &Command<'_>) -> bool {
        match read {
            Command::List(query) => {
                store.needs_index(query.slot()) && !(store.complete && store.index.is_current())
            }
            _ => store.needs_index(None) && !store.index.is_built(),
        }
    }

    pub(crate) fn add_page(&mut self, query: &ListQuery<'_>) {
        self.pages.push(OwnedQuery {
            prefix: query.prefix.to_vec(),
            after: query.after.map(<[u8]>::to_vec),
            limit: query.limit,
            keys_only: query.keys_only,
        });
    }

    /// Does part of the work, and returns whether all is done. The progress of a build is shared
    /// with other preparations, and kept if this one is dropped.
    ///
    /// # Errors
    ///
    /// When storage cannot be read.
    pub fn step(&mut self) -> Result<bool, EngineError> {
        let Some(state) = self.state.upgrade() else {
            return Ok(true);
        };
        let index = state.read().store.index.activate(&self.options);
        if !index.is_built() {
            if self.building.as_ptr() != Arc::as_ptr(&index) {
                (self.building, self.builds) = (Arc::downgrade(&index), self.builds + 1);
            }
            build_step(&state, &index)?;
            self.yielder.yield_if_due();
            return Ok(self.builds > BUILDS_MAX);
        }
        // Only a page searches the backlog under the lock.
        if self.merges < MERGES_MAX && !self.pages.is_empty() && !index.is_current() {
            self.merges += 1;
            let _one_listing_at_a_time = index.build.lock();
            if !index.is_current() {
                index.merge()?;
            }
            return Ok(false);
        }
        if let Some(page) = self.pages.pop() {
            self.prefetch(&state, &page)?;
        }
        Ok(self.pages.is_empty() || self.prefetched_bytes > ANSWER_BYTES_MAX)
    }

    fn prefetch(&mut self, state: &RwLock<State>, page: &OwnedQuery) -> Result<(), EngineError> {
        let (snapshot, machine) = {
            let state = state.read();
            ((!state.store.complete).then(|| state.store.index.snapshot()), state.hiding_machine())
        };
        let Some(snapshot) = snapshot.flatten() else {
            return Ok(());
        };
        let query = ListQuery::new(&page.prefix, page.after.as_deref(), page.limit);
        let mut keys = snapshot.first_keys(&query, machine.as_deref())?;
        keys.truncate(page.limit);
        let (disk, prefetched) = {
            let store = &state.read().store;
            keys.retain(|key| store.slots.find(Located::new(key)).is_none());
            (Arc::clone(&store.disk), store.prefetches.begin())
        };
        let (mut records, mut value_bytes) = (Records::new(), 0);
        for key in keys {
            if value_bytes >= LIST_BYTES_AIM {
                break;
            }
            let Some(stored) = disk.get(kv_core::hash_slot(&key), &key)? else {
                continue;
            };
            let (meta, value) =
                split_value(&stored).ok_or_else(|| disk.corrupt("a record's header"))?;
            let value = (!page.keys_only).then(|| Bytes::copy_from_slice(value));
            value_bytes += value.as_ref().map_or(0, Bytes::len);
            self.prefetched_bytes += key.len();
            records.insert(key, (meta, value));
        }
        self.prefetched_bytes += value_bytes;
        prefetched.get_or_init(|| records);
        self.prefetched.push(prefetched);
        Ok(())
    }
}

fn build_step(state: &RwLock<State>, index: &SharedIndex) -> Result<(), EngineError> {
    let _turn = BUILD_TURN.lock();
    let mut build = index.build.lock();
    if index.is_built() {
        return Ok(());
    }
    if build.is_on_disk() {
        let (disk, ended) = {
            let store = &state.read().store;
            (DiskKeys::new(&store.disk)?, store.checkpoints_ended)
        };
        let stored = build.read_disk(&disk)?;
        let store = &state.read().store;
        if store.checkpoints_ended == ended {
            build.add_stored(stored, &store.slots);
        }
    } else {
        let store = &state.read().store;
        build.scan_memory(&store.slots, &store.counts, store.complete);
    }
    index.advance(&mut build)
}

impl BackgroundBuild {
    pub(crate) fn start(mut preparation: Preparation) -> Self {
        let is_cancelled = Arc::<AtomicBool>::default();
        let cancelled = Arc::clone(&is_cancelled);
        let build = move || {
            while !cancelled.load(Ordering::Relaxed) {
                match preparation.step() {
                    Ok(false) => {}
                    Ok(true) => return,
                    Err(error) => return tracing::warn!("could not build the key index: {error}"),
                }
            }
        };
        let thread = thread::Builder::new().name("key-index-build".to_owned());
        let thread = thread.spawn(build).inspect_err(|error| {
            tracing::warn!("no thread to build the key index: {error}");
        });
        Self { is_cancelled, thread: thread.ok() }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.thread.as_ref().is_none_or(JoinHandle::is_finished)
    }
}

impl Drop for BackgroundBuild {
    /// Waits for the current step, which keeps the engine's directory open.
    fn drop(&mut self) {
        self.is_cancelled.store(true, Ordering::Relaxed);
        if self.thread.take().is_some_and(|it| it.join().is_err()) {
            tracing::error!("the thread that builds the key index panicked");
        }
    }
}
