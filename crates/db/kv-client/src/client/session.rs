//! Sessions, so that a write whose outcome is unknown can be sent again.
//!
//! A server session accepts one write at a time, so a client has one session per write in flight.
//! Each write takes an idle session or starts one, and returns it when its outcome is known.
//!
//! A write discards the session's previous reply only if that is in the same group. Groups own
//! ranges of slots, so a client with many sessions keeps each within one range.

use core::sync::atomic::{AtomicU32, Ordering};
use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::Arc;
use std::time::SystemTime;

use bytes::{BufMut, Bytes, BytesMut};
use kv_core::{SLOT_COUNT, hash_slot};
use kv_proto::kv::v1 as pb;
use parking_lot::Mutex;

/// The most idle sessions that are kept for one range. Further ones are left to expire.
const FREE_MAX: usize = 1_024;

/// The number of ranges of slots.
const RANGES: u16 = 64;

/// A client with no more sessions uses them for any range, so that it has few saved replies.
const SHARED_MAX: u32 = 16;

/// A request that can carry an idempotency key.
pub(super) trait Write: Clone {
    /// Its idempotency key.
    fn once(&mut self) -> &mut Option<pb::Once>;
    /// The lock that must be held.
    fn fence(&mut self) -> &mut Option<pb::Fence>;
    /// Its first key, which determines the slot of the saved reply.
    fn first_key(&self) -> Bytes;
}

/// The sessions of a client. Clones share them.
#[derive(Clone, Debug)]
pub(super) struct Sessions(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    /// The prefix of all its session ids, unique to this client.
    id: Bytes,
    begun: AtomicU32,
    /// The idle sessions of each range.
    free: Mutex<BTreeMap<u16, Vec<Session>>>,
}

/// One session, with the idempotency key of its next write.
#[derive(Debug)]
pub(super) struct Session(pb::Once);

impl Sessions {
    pub(super) fn new() -> Self {
        Self(Arc::new(Inner {
            id: unique_id(),
            begun: AtomicU32::new(0),
            free: Mutex::default(),
        }))
    }

    /// Takes an idle session for a write to `key`, or starts one.
    pub(super) fn take(&self, key: &[u8]) -> Session {
        let free = self
            .0
            .free
            .lock()
            .get_mut(&self.range_of(key))
            .and_then(Vec::pop);
        if let Some(session) = free {
            return session;
        }
        let mut name = BytesMut::from(&*self.0.id);
        name.put_u32_le(self.0.begun.fetch_add(1, Ordering::Relaxed));
        Session(pb::Once {
            session: name.freeze(),
            sequence: 1,
            previous_key: Bytes::new(),
        })
    }

    /// Returns a session to the pool. Its write, to `key`, was sent once and has a known outcome.
    pub(super) fn give_back(&self, mut session: Session, key: Bytes) {
        session.0.sequence += 1;
        let range = self.range_of(&key);
        session.0.previous_key = key;
        let mut ranges = self.0.free.lock();
        let free = ranges.entry(range).or_default();
        if free.len() < FREE_MAX {
            free.push(session);
        }
    }

    fn range_of(&self, key: &[u8]) -> u16 {
        match self.0.begun.load(Ordering::Relaxed) > SHARED_MAX {
            true => hash_slot(key) / (SLOT_COUNT / RANGES),
            false => 0,
        }
    }
}

impl Session {
    /// The idempotency key of the session's next write.
    pub(super) fn name(&self) -> pb::Once {
        self.0.clone()
    }
}

/// Sixteen random bytes.
pub(crate) fn unique_id() -> Bytes {
    // The standard library seeds hashers from the OS's randomness; the time distinguishes ids from
    // the same thread.
    let now = SystemTime::now();
    let mut id = BytesMut::new();
    for part in 0..2_u8 {
        id.put_u64_le(RandomState::new().hash_one((part, now, std::process::id())));
    }
    id.freeze()
}

/// Implements [`Write`] for requests with a field `once`.
macro_rules! named {
    ($($request:ident: $key:expr,)*) => {$(
        impl Write for pb::$request {
            fn once(&mut self) -> &mut Option<pb::Once> {
                &mut self.once
            }

            fn fence(&mut self) -> &mut Option<pb::Fence> {
                &mut self.fence
            }

            fn first_key(&self) -> Bytes {
                let key: fn(&Self) -> Option<Bytes> = $key;
                key(self).unwrap_or_default()
            }
        }
    )*};
}

named! {
    PutRequest: |it| Some(it.key.clone()),
    AppendRequest: |it| Some(it.key.clone()),
    DeleteRequest: |it| it.keys.first().cloned(),
    CompareAndSetRequest: |it| Some(it.key.clone()),
    TxnRequest: first_key_of_txn,
}

/// Matches the state machine: the key of the first comparison, else of the first operation with
/// one.
fn first_key_of_txn(request: &pb::TxnRequest) -> Option<Bytes> {
    use pb::operation::Operation;
    let key = |operation: &pb::Operation| match operation.operation.as_ref()? {
        Operation::Put(it) => Some(it.key.clone()),
        Operation::Get(it) => Some(it.key.clone()),
        Operation::Append(it) => Some(it.key.clone()),
        Operation::Delete(it) => it.keys.first().cloned(),
        Operation::CompareAndSet(it) => Some(it.key.clone()),
        Operation::Increment(it) => Some(it.key.clone()),
        Operation::List(_) | Operation::Txn(_) => None,
    };
    let compared = request.compare.first().map(|compare| compare.key.clone());
    let operations = request.success.iter().chain(&request.failure);
    compared.or_else(|| operations.into_iter().find_map(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Writes `count` keys at a time. Returns the sessions begun, and the writes that changed range.
    fn write_concurrently(count: u32) -> (u32, usize) {
        let (sessions, mut changes) = (Sessions::new(), 0);
        let range = |key: &[u8]| hash_slot(key) / (SLOT_COUNT / RANGES);
        for round in 0..100 {
            let keys = (0..count).map(|nth| Bytes::from(format!("{round}:{nth}")));
            let taken: Vec<_> = keys.map(|key| (sessions.take(&key), key)).collect();
            for (session, key) in taken {
                let once = session.name();
                changes +=
                    usize::from(once.sequence > 1 && range(&once.previous_key) != range(&key));
                sessions.give_back(session, key);
            }
        }
        (sessions.0.begun.load(Ordering::Relaxed), changes)
    }

    #[test]
    fn only_a_busy_client_keeps_its_sessions_within_ranges_of_slots() {
        assert_eq!(write_concurrently(SHARED_MAX).0, SHARED_MAX);
        let (begun, changes) = write_concurrently(100);
        assert!(begun < 1_000 && changes == 0, "{begun} {changes}");
    }
}
