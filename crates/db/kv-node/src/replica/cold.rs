//! Fetches evicted records on the I/O pool, so that no other thread waits for the disk.
//!
//! A read waits for its records before it takes a view. A write waits before it is proposed, because
//! in the log it would delay all later writes of its group. A follower fetches an entry's records
//! while it replicates the entry.

use core::sync::atomic::{AtomicUsize, Ordering};
use core::time::Duration;
use std::sync::Arc;

use engine::{ColdRecords, Fetch};
use kv_core::batch::{SweptKeys, take_payload_header};
use listen::Boxed;
use tokio::sync::oneshot;
use tokio::time::timeout;

use crate::replica::state::Replica;

/// A request waits at most this long for its records, and then reads the rest itself.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Fetches in progress. Dropping this cancels those that have not begun.
#[derive(Debug)]
pub(crate) struct Fetching(oneshot::Receiver<()>);

/// The fetches of one request, which several threads share.
struct Work {
    replica: Arc<Replica>,
    fetches: Vec<Fetch>,
    next: AtomicUsize,
    /// Never used to send: it closes when the last thread is done.
    done: oneshot::Sender<()>,
}

impl Fetching {
    /// Starts to fetch the records of some encoded commands; `None` if there is nothing to wait for.
    #[inline]
    pub(crate) fn of_commands(replica: &Arc<Replica>, commands: &[u8]) -> Option<Self> {
        Self::start(replica, cold_records(replica)?.plan(commands))
    }

    /// The same for the commands and the swept keys of an entry.
    pub(super) fn of_entry(replica: &Arc<Replica>, payload: &[u8]) -> Option<Self> {
        let (records, mut commands) = (cold_records(replica)?, payload);
        take_payload_header(&mut commands).ok()?;
        let mut fetches = records.plan(commands);
        fetches.extend(
            records.plan_removals(SweptKeys::of(payload).into_iter().flat_map(SweptKeys::keys)),
        );
        Self::start(replica, fetches)
    }

    /// The same for some keys.
    pub(crate) fn of_keys(replica: &Arc<Replica>, keys: &[&[u8]]) -> Option<Self> {
        Self::start(replica, cold_records(replica)?.plan_keys(keys))
    }

    fn start(replica: &Arc<Replica>, fetches: Vec<Fetch>) -> Option<Self> {
        if fetches.is_empty() {
            return None;
        }
        // One large request leaves threads for the others.
        let threads = fetches.len().min(replica.node.config.threads.io.div_ceil(2));
        let ((done, is_done), next) = (oneshot::channel(), AtomicUsize::new(0));
        let work = Arc::new(Work { replica: Arc::clone(replica), fetches, next, done });
        for work in core::iter::repeat_n(work, threads) {
            if replica.node.io_pool.submit(Box::new(move || work.run())).is_err() {
                break;
            }
        }
        Some(Self(is_done))
    }

    /// Waits for all fetches.
    pub(super) async fn done(self) {
        let _closed = self.0.await;
    }

    /// Waits for them as long as a request may. Boxed, so that it does not enlarge every request.
    pub(crate) fn wait(self) -> Boxed<'static, ()> {
        Box::pin(async move {
            if timeout(FETCH_TIMEOUT, self.done()).await.is_err() {
                tracing::debug!("a request continues before all of its records are fetched");
            }
        })
    }
}

impl Work {
    fn run(&self) {
        while !self.done.is_closed()
            && let Some(fetch) = self.fetches.get(self.next.fetch_add(1, Ordering::Relaxed))
            && let Some(records) = self.replica.engine.cold_records()
        {
            // The command meets the same error, and reports it.
            if let Err(error) = records.fetch(fetch) {
                return tracing::debug!("cannot fetch a record: {error}");
            }
        }
    }
}

/// Whether a replica has records that should be fetched ahead of their commands.
#[inline]
pub(crate) fn is_cold(replica: &Replica) -> bool {
    cold_records(replica).is_some()
}

#[inline]
pub(super) fn cold_records(replica: &Replica) -> Option<ColdRecords<'_>> {
    let threads = &replica.node.config.threads;
    let pays = (engine::is_disk_slow() || threads.offloads_everything) && threads.io > 0;
    pays.then(|| replica.engine.cold_records())?
}
