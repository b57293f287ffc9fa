//! The results of recent fetches, so that their commands do not repeat the look-ups.
//!
//! A result belongs to one list of tables, which never changes, so it cannot become wrong. All
//! engines of a process share the buckets, and a result simply replaces the one before it.

use lsm_tree::Slice;
use parking_lot::Mutex;

use crate::table_filter::Probe;

/// Together they bound the memory at 16 MiB. Longer records are found in the block cache.
const BUCKETS: usize = 1 << 13;
const RECORD_BYTES_MAX: usize = 2 << 10;

static RESULTS: [Mutex<Option<Fetched>>; BUCKETS] = [const { Mutex::new(None) }; BUCKETS];

/// The outcome of one look-up.
#[derive(Clone)]
pub(crate) struct Fetched {
    /// The number of the list of tables.
    list: u64,
    key: Slice,
    pub(crate) stored: Option<Slice>,
}

pub(crate) fn find(list: u64, probe: &Probe<'_>) -> Option<Fetched> {
    bucket_of(probe).lock().as_ref().filter(|it| it.list == list && *it.key == *probe.key).cloned()
}

pub(crate) fn keep(list: u64, probe: &Probe<'_>, stored: Option<&[u8]>) {
    if probe.key.len() + stored.map_or(0, <[u8]>::len) <= RECORD_BYTES_MAX {
        // A copy, because a value keeps its whole block in memory.
        let fetched = Fetched { list, key: probe.key.into(), stored: stored.map(Slice::from) };
        let _replaced = bucket_of(probe).lock().replace(fetched);
    }
}

fn bucket_of(probe: &Probe<'_>) -> &'static Mutex<Option<Fetched>> {
    &RESULTS[usize::try_from(probe.hash).expect("usize has 64 bits") % BUCKETS]
}
