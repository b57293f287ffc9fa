//! Atomic transactions: comparisons, then writes and reads of several keys.

use std::borrow::Cow;

use bytes::Bytes;
use kv_proto::kv::v1 as pb;
use pb::compare::{Relation, With};
use pb::operation::Operation;
use pb::operation_result::Result as Answered;

use crate::store::{Found, Names, StoreError};

/// A transaction under construction.
///
/// ```no_run
/// # use kv::store::{Store, StoreError, Txn};
/// # async fn sell(store: Store) -> Result<bool, StoreError> {
/// let order = Txn::new()
///     .if_version(b"stock/7", 3)
///     .if_absent(b"order/1")
///     .put(b"stock/7", b"4")
///     .put(b"order/1", b"paid")
///     .otherwise()
///     .get(b"stock/7");
/// let done = store.transact(&order).await?;
/// # Ok(done.succeeded) }
/// ```
#[derive(Clone, Debug, Default)]
pub struct Txn {
    pub(super) request: pb::TxnRequest,
    /// Whether further operations go into the branch that runs if a condition fails.
    otherwise: bool,
}

/// The result of a transaction.
#[derive(Clone, Debug, PartialEq)]
pub struct Done {
    /// Whether all conditions held. If not, the operations after [`Txn::otherwise`] ran.
    pub succeeded: bool,
    /// One result for each operation that ran, in order.
    pub answers: Vec<Answer>,
}

/// The result of one operation.
#[derive(Clone, Debug, PartialEq)]
pub enum Answer {
    /// A put: the key's new version.
    Put(u64),
    /// A get: the key's value, if any.
    Got(Option<Found>),
    /// A delete: whether the key existed.
    Deleted(bool),
    /// An append: the value's new length.
    Length(u64),
    /// An increment: the sum.
    Sum(i64),
    /// A list: keys with their values, and whether there are more.
    Listed(Vec<(Bytes, Found)>, bool),
    /// The operation failed, such as an increment of a non-numeric value. The other operations ran.
    Refused(Box<str>),
}

impl Txn {
    /// An empty transaction.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Requires that the lock is held with this fencing token; otherwise the transaction fails with
    /// [`StoreError::Fenced`].
    #[must_use]
    pub fn fenced(mut self, lock: &[u8], token: u64) -> Self {
        let lock = Bytes::copy_from_slice(lock);
        self.request.fence = Some(pb::Fence { lock, token });
        self
    }

    /// Sets the transaction's idempotency key.
    pub(super) fn named(mut self, name: &[u8]) -> Self {
        self.request.once =
            Some(pb::Once { session: Bytes::copy_from_slice(name), ..pb::Once::default() });
        self
    }

    /// Requires that the key has this version.
    #[must_use]
    pub fn if_version(self, key: &[u8], version: u64) -> Self {
        self.compare(key, With::Version(version))
    }

    /// Requires that the key doesn't exist.
    #[must_use]
    pub fn if_absent(self, key: &[u8]) -> Self {
        self.compare(key, With::Exists(false))
    }

    /// Requires that the key exists.
    #[must_use]
    pub fn if_present(self, key: &[u8]) -> Self {
        self.compare(key, With::Exists(true))
    }

    /// Requires that the key holds this value.
    #[must_use]
    pub fn if_value(self, key: &[u8], value: &[u8]) -> Self {
        self.compare(key, With::Value(Bytes::copy_from_slice(value)))
    }

    /// The following operations run if a condition fails.
    #[must_use]
    pub fn otherwise(mut self) -> Self {
        self.otherwise = true;
        self
    }

    /// Writes a key.
    #[must_use]
    pub fn put(self, key: &[u8], value: &[u8]) -> Self {
        self.operation(Operation::Put(pb::PutRequest {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            return_version: true,
            ..pb::PutRequest::default()
        }))
    }

    /// Writes a key with a TTL.
    #[must_use]
    pub fn put_for(self, key: &[u8], value: &[u8], time: core::time::Duration) -> Self {
        let millis = u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        self.operation(Operation::Put(pb::PutRequest {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            expiry: Some(pb::put_request::Expiry::ExpireAfterMs(millis)),
            return_version: true,
            fence: None,
            once: None,
        }))
    }

    /// Reads a key.
    #[must_use]
    pub fn get(self, key: &[u8]) -> Self {
        self.operation(Operation::Get(pb::GetRequest {
            key: Bytes::copy_from_slice(key),
            ..pb::GetRequest::default()
        }))
    }

    /// Removes a key.
    #[must_use]
    pub fn delete(self, key: &[u8]) -> Self {
        self.operation(Operation::Delete(pb::DeleteRequest {
            keys: vec![Bytes::copy_from_slice(key)],
            fence: None,
            once: None,
        }))
    }

    /// Appends to a value.
    #[must_use]
    pub fn append(self, key: &[u8], value: &[u8]) -> Self {
        self.operation(Operation::Append(pb::AppendRequest {
            key: Bytes::copy_from_slice(key),
            value: Bytes::copy_from_slice(value),
            fence: None,
            once: None,
        }))
    }

    /// Increments an integer.
    #[must_use]
    pub fn increment(self, key: &[u8], by: i64) -> Self {
        self.operation(Operation::Increment(pb::IncrementRequest {
            key: Bytes::copy_from_slice(key),
            by,
            fence: None,
            once: None,
        }))
    }

    /// Lists the first records whose keys begin with a prefix: up to 1,000, about 1 MiB.
    #[must_use]
    pub fn list(self, prefix: &[u8]) -> Self {
        self.operation(Operation::List(pb::ListRequest {
            prefix: Bytes::copy_from_slice(prefix),
            ..pb::ListRequest::default()
        }))
    }

    /// The same transaction on the stored forms of its keys.
    pub(super) fn stored(&self, names: Names) -> Cow<'_, Self> {
        if names == Names::Plain {
            return Cow::Borrowed(self);
        }
        let mut txn = self.clone();
        let pb::TxnRequest { compare, success, failure, .. } = &mut txn.request;
        let operations = success.iter_mut().chain(failure).filter_map(|it| it.operation.as_mut());
        let keys = operations.flat_map(|operation| match operation {
            Operation::Put(pb::PutRequest { key, .. })
            | Operation::Get(pb::GetRequest { key, .. })
            | Operation::Append(pb::AppendRequest { key, .. })
            | Operation::Increment(pb::IncrementRequest { key, .. })
            | Operation::List(pb::ListRequest { prefix: key, .. }) => core::slice::from_mut(key),
            Operation::Delete(delete) => &mut delete.keys[..],
            Operation::CompareAndSet(_) | Operation::Txn(_) => unreachable!("no method adds these"),
        });
        for key in keys.chain(compare.iter_mut().map(|it| &mut it.key)) {
            *key = names.stored(key);
        }
        Cow::Owned(txn)
    }

    fn compare(mut self, key: &[u8], with: With) -> Self {
        self.request.compare.push(pb::Compare {
            key: Bytes::copy_from_slice(key),
            relation: Relation::Unspecified.into(),
            with: Some(with),
        });
        self
    }

    fn operation(mut self, operation: Operation) -> Self {
        let list =
            if self.otherwise { &mut self.request.failure } else { &mut self.request.success };
        let operation = Some(operation);
        list.push(pb::Operation { operation });
        self
    }
}

/// Converts a response into the store's result type.
pub(super) fn done(response: pb::TxnResponse) -> Result<Done, StoreError> {
    let answers = response.results.into_iter().map(|result| {
        Ok(match result.result {
            Some(Answered::Put(put)) => Answer::Put(put.version),
            Some(Answered::Get(get)) => Answer::Got(get.value.map(found)),
            Some(Answered::Delete(delete)) => Answer::Deleted(delete.deleted > 0),
            Some(Answered::Append(append)) => Answer::Length(append.length),
            Some(Answered::Increment(increment)) => Answer::Sum(increment.value),
            Some(Answered::List(page)) => {
                let more = !page.next.is_empty();
                let entries = page.entries.into_iter();
                let entries = entries.map(|it| (it.key, found(it.value.unwrap_or_default())));
                Answer::Listed(entries.collect(), more)
            }
            Some(Answered::Failure(failure)) => Answer::Refused(failure.message.into()),
            other @ (None | Some(Answered::CompareAndSet(_) | Answered::Txn(_))) => {
                let reason = format!("unexpected reply: {other:?}").into();
                return Err(StoreError::Failed { reason });
            }
        })
    });
    Ok(Done { succeeded: response.succeeded, answers: answers.collect::<Result<_, _>>()? })
}

fn found(value: pb::Value) -> Found {
    Found { value: value.value, version: value.version }
}
