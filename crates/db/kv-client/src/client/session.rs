//! Sessions, so that a write whose outcome is unknown can be sent again.
//!
//! A server session accepts one write at a time, so a client has one session per write in flight.
//! Each write takes an idle session or starts one, and returns it when its outcome is known.
//!
//! A write discards the session's previous reply only if that is in the same group. So a
//! sharded cluster names the range of slots around each reply, and the session stays within it.

use core::sync::atomic::{AtomicU32, Ordering};
use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::{BufMut, Bytes, BytesMut};
use kv_core::{SLOT_COUNT, hash_slot};
use kv_proto::kv::v1 as pb;
use kv_proto::reason::SLOTS_KEY;
use parking_lot::Mutex;
use tonic::metadata::MetadataMap;

/// The most idle sessions that are kept for one range. Further ones are left to expire.
const FREE_MAX: usize = 1_024;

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
    /// The idle sessions of each range that has some. Ranges overlap after a migration.
    free: Mutex<BTreeMap<Slots, Vec<Session>>>,
}

/// Adjacent slots of one group.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Slots {
    first: u16,
    last: u16,
}

impl Slots {
    const ALL: Self = Self { first: 0, last: SLOT_COUNT - 1 };

    /// The slots that the answer to a write names. An unsharded cluster names none.
    pub(super) fn named_in(metadata: &MetadataMap) -> Self {
        let parse = || {
            let (first, last) = metadata.get(SLOTS_KEY)?.to_str().ok()?.split_once('-')?;
            let (first, last) = (first.parse().ok()?, last.parse().ok()?);
            Some(Self { first, last })
        };
        parse().unwrap_or(Self::ALL)
    }
}

/// One session, with the idempotency key of its next write and the slots that this may go to.
#[derive(Debug)]
pub(super) struct Session(pb::Once, Slots);

impl Sessions {
    pub(super) fn new() -> Self {
        Self(Arc::new(Inner { id: unique_id(), begun: AtomicU32::new(0), free: Mutex::default() }))
    }

    /// Takes an idle session for a write to `key`, or starts one.
    pub(super) fn take(&self, key: &[u8]) -> Session {
        if let Some(session) = self.take_idle(hash_slot(key)) {
            return session;
        }
        let mut name = BytesMut::from(&*self.0.id);
        name.put_u32_le(self.0.begun.fetch_add(1, Ordering::Relaxed));
        let once = pb::Once { session: name.freeze(), sequence: 1, previous_key: Bytes::new() };
        Session(once, Slots::ALL)
    }

    fn take_idle(&self, slot: u16) -> Option<Session> {
        let mut ranges = self.0.free.lock();
        let (first, last) = (slot, u16::MAX);
        let mut before = ranges.range_mut(..=Slots { first, last });
        let (&slots, free) = before.rfind(|(slots, _)| slots.last >= slot)?;
        let session = free.pop();
        if free.is_empty() {
            ranges.remove(&slots);
        }
        session
    }

    /// Returns a session to the pool. Its write, to `key`, was sent once and has a known outcome.
    /// `slots` is `None` if it failed.
    pub(super) fn give_back(&self, mut session: Session, key: Bytes, slots: Option<Slots>) {
        session.0.sequence += 1;
        session.0.previous_key = key;
        session.1 = slots.unwrap_or(session.1);
        let mut ranges = self.0.free.lock();
        let free = ranges.entry(session.1).or_default();
        if free.len() < FREE_MAX {
            free.push(session);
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
    let mut id = BytesMut::new();
    id.put_u64_le(stdx::random_id());
    id.put_u64_le(stdx::random_id());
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

    /// Writes `count` keys at a time to groups of `width` slots. Returns the sessions begun.
    fn write_concurrently(count: u32, width: u16) -> u32 {
        let sessions = Sessions::new();
        let group = |key: &[u8]| hash_slot(key) / width;
        for round in 0..100 {
            let keys = (0..count).map(|nth| Bytes::from(format!("{round}:{nth}")));
            let taken: Vec<_> = keys.map(|key| (sessions.take(&key), key)).collect();
            for (session, key) in taken {
                let once = session.name();
                assert!(once.sequence == 1 || group(&once.previous_key) == group(&key));
                let mut metadata = MetadataMap::new();
                if width < SLOT_COUNT {
                    let first = group(&key) * width;
                    let slots = format!("{first}-{}", first + width - 1);
                    metadata.insert(SLOTS_KEY, slots.parse().unwrap());
                }
                sessions.give_back(session, key, Some(Slots::named_in(&metadata)));
            }
        }
        sessions.0.begun.load(Ordering::Relaxed)
    }

    #[test]
    fn a_session_stays_in_its_group_and_one_group_needs_no_extra_sessions() {
        assert_eq!(write_concurrently(1, SLOT_COUNT), 1);
        assert_eq!(write_concurrently(100, SLOT_COUNT), 100);
        assert_eq!(write_concurrently(1, SLOT_COUNT / 4), 4);
        assert!(write_concurrently(100, SLOT_COUNT / 4) < 200);
    }
}
