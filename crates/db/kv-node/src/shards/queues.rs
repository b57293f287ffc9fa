//! The batching queues: cross-shard writes, and deletions of decision records.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use foldhash::{HashMap, HashSet};
use kv_core::{Batch, Reply};
use parking_lot::Mutex;
use stdx::GroupId;
use tokio::sync::{RwLock, oneshot};
use tokio::time::Instant;

use super::conflicts::Conflicts;
use crate::error::ExecuteError;

/// A shared transaction takes no further request once it has this many bytes or keys. A larger one
/// saves nothing more, and conflicts more often.
pub(super) const SHARED_BYTES_AIM: usize = 256 << 10;
pub(super) const SHARED_KEYS_AIM: usize = 16_384;

/// The longest wait for another shared transaction on the same keys, which may have a failed group.
const KEY_WAIT_MAX: Duration = Duration::from_secs(1);

/// `None` if the batch did not run.
pub(super) type Outcome = Option<Result<Vec<Reply>, ExecuteError>>;

#[derive(Debug, Default)]
pub(super) struct Queues {
    /// A task drains this queue for as long as it exists.
    pub(super) transactions: Mutex<Option<Queue>>,
    /// The groups whose last shared transaction committed quickly.
    pub(super) responsive: Mutex<BTreeSet<GroupId>>,
    /// The keys of the shared transactions in flight.
    pub(super) busy: Mutex<HashSet<u64>>,
    pub(super) conflicts: Mutex<Conflicts>,
    /// Deletions, each with its slot. A task will send them unless there are none.
    pub(super) cleanup: Mutex<Vec<(u16, Batch)>>,
    /// Shared by the deletions in flight, so that a shutdown can wait for them.
    pub(super) cleanup_in_flight: RwLock<()>,
    /// The same for the writes that this node coordinates for its peers.
    pub(super) forwarded_in_flight: RwLock<()>,
}

/// The requests that wait for a shared transaction.
#[derive(Debug, Default)]
pub(super) struct Queue {
    pub(super) requests: Vec<Request>,
    pub(super) bytes: usize,
    /// The open batch window: the number of requests that closes it, by dropping the sender.
    pub(super) window: Option<(usize, oneshot::Sender<()>)>,
}

/// One client's writes.
#[derive(Debug)]
pub(super) struct Request {
    pub(super) batch: Batch,
    /// The groups of its keys, in order.
    pub(super) groups: Vec<GroupId>,
    /// The hashes of its keys.
    pub(super) keys: Vec<u64>,
    pub(super) since: Instant,
    pub(super) caller: oneshot::Sender<Outcome>,
}

impl Queue {
    /// Removes the requests that start now. One that would find a key locked by this node stays, and
    /// so do the later ones on its keys.
    pub(super) fn take_ready(&mut self, busy: &HashSet<u64>, now: Instant) -> Vec<Request> {
        let (mut wanted, mut bytes, mut keys) = (HashSet::<u64>::default(), 0, 0);
        let ready = self.requests.extract_if(.., |request| {
            if bytes >= SHARED_BYTES_AIM || keys >= SHARED_KEYS_AIM {
                return false;
            }
            let is_taken = |key: &u64| busy.contains(key) || wanted.contains(key);
            if request.keys.iter().any(is_taken) && now < request.since + KEY_WAIT_MAX {
                wanted.extend(&request.keys);
                return false;
            }
            bytes += request.batch.bytes().len();
            keys += request.keys.len();
            true
        });
        let ready = ready.collect();
        self.bytes -= bytes;
        self.window = None;
        ready
    }
}

/// Divides requests into concurrent transactions by their groups. Those transactions that would
/// contend for a key become one.
pub(super) fn by_groups(requests: Vec<Request>) -> impl Iterator<Item = Vec<Request>> {
    let (mut users, mut contending) = (HashMap::default(), BTreeSet::new());
    for request in &requests {
        for key in &request.keys {
            let first = *users.entry(*key).or_insert(&request.groups);
            if *first != request.groups {
                contending.extend([first.clone(), request.groups.clone()]);
            }
        }
    }
    let mut transactions = BTreeMap::<_, Vec<_>>::new();
    for request in requests {
        let groups = (!contending.contains(&request.groups)).then(|| request.groups.clone());
        transactions.entry(groups).or_default().push(request);
    }
    transactions.into_values()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The tens of a key are its group.
    fn requests(keys: &[[u64; 2]], since: Instant) -> Vec<Request> {
        let request = |keys: &[u64; 2]| Request {
            batch: Batch::new(),
            groups: keys.map(|key| GroupId::new(key / 10)).into(),
            keys: keys.to_vec(),
            since,
            caller: oneshot::channel().0,
        };
        keys.iter().map(request).collect()
    }

    fn keys(requests: Vec<Request>) -> Vec<u64> {
        requests.into_iter().flat_map(|it| it.keys).collect()
    }

    #[test]
    fn requests_wait_in_order_and_for_a_bounded_time_for_keys_in_flight() {
        let (now, busy) = (Instant::now(), HashSet::from_iter([10]));
        let requests = requests(&[[10, 20], [11, 20], [12, 22]], now);
        let mut queue = Queue { requests, ..Queue::default() };
        assert_eq!(keys(queue.take_ready(&busy, now)), [12, 22]);
        assert_eq!(keys(queue.take_ready(&busy, now + KEY_WAIT_MAX)), [10, 20, 11, 20]);
    }

    #[test]
    fn concurrent_transactions_share_no_key() {
        let requests = requests(&[[10, 20], [21, 31], [10, 30], [11, 22]], Instant::now());
        let transactions: Vec<_> = by_groups(requests).map(keys).collect();
        assert_eq!(transactions, [vec![10, 20, 10, 30, 11, 22], vec![21, 31]]);
    }
}
