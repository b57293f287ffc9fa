//! Translates gRPC operations into state machine commands, and replies into results.

use bytes::Bytes;
use kv_core::limits::{
    COMMAND_KEYS_MAX, KEY_BYTES_MAX, LIST_BYTES_AIM, LIST_ITEMS_MAX, REQUEST_NAME_BYTES_MAX,
    VALUE_BYTES_MAX,
};
use kv_core::once::is_fingerprint;
use kv_core::{
    AppendReturning, Batch, ClusterTime, Command, Condition, Deadline, Expiry, Fence, Kind,
    ListPage, ListQuery, Meta, Put, Reply, ReplyError, RequestName, Returning, hash_slot,
};
use kv_node::api::{ANSWER_KEPT, locks};
use kv_proto::kv::v1 as pb;
use pb::operation::Operation;
use pb::operation_result::Result as OperationResult;
use tonic::Status;

use super::{status, txn};

/// The cursor after the empty key, which Redis clients can write. An empty cursor would end the
/// listing, so this is a reserved name, which no key has.
const AFTER_EMPTY_KEY: &[u8] = b"\0\xff\xc1\x9e\x5d\xf8\x13\xa7\xe4\0";

pub(super) fn failure(status: &Status) -> OperationResult {
    OperationResult::Failure(pb::Failure {
        code: status.code() as i32,
        message: status.message().to_owned(),
    })
}

pub(super) fn check_key(key: &[u8]) -> Result<(), Status> {
    match key.len() {
        0 => Err(Status::invalid_argument("the key is empty")),
        1..=KEY_BYTES_MAX => Ok(()),
        bytes => Err(Status::invalid_argument(format!(
            "the key of {bytes} bytes exceeds the limit of {KEY_BYTES_MAX}"
        ))),
    }
}

/// The prefix and the cursor of a listing may be empty, but not longer than a key.
pub(super) fn check_range(list: &pb::ListRequest) -> Result<(), Status> {
    let keys = [&list.prefix, &list.after].into_iter();
    keys.filter(|key| !key.is_empty()).try_for_each(|key| check_key(key))
}

pub(super) fn check_value(value: &[u8]) -> Result<(), Status> {
    if value.len() <= VALUE_BYTES_MAX {
        return Ok(());
    }
    Err(Status::invalid_argument(format!(
        "the value of {} bytes exceeds the limit of {VALUE_BYTES_MAX}",
        value.len()
    )))
}

/// An operation's idempotency key and fence.
pub(super) const fn terms(operation: &Operation) -> Terms<'_> {
    let (once, fence) = match operation {
        Operation::Put(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Append(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Delete(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::CompareAndSet(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Increment(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Txn(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Get(_) | Operation::List(_) => (None, None),
    };
    Terms { once, fence }
}

/// The number of operations as counted against the limit of a batch.
pub(super) fn weight(operations: &[pb::Operation]) -> usize {
    let weight = |operation: &pb::Operation| match &operation.operation {
        Some(Operation::Txn(it)) => (it.compare.len() + it.success.len() + it.failure.len()).max(1),
        _ => 1,
    };
    operations.iter().map(weight).sum()
}

/// An operation's optional idempotency key and fence.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Terms<'a> {
    /// Its idempotency key, if it may be retried.
    pub(super) once: Option<&'a pb::Once>,
    /// The lock that must be held.
    pub(super) fence: Option<&'a pb::Fence>,
}

impl Terms<'_> {
    pub(super) const fn is_none(self) -> bool {
        self.once.is_none() && self.fence.is_none()
    }
}

/// Adds the only command of `request` to a batch, with its idempotency key and fence, if any. The
/// key is the outer wrapper, so a retry gets the saved reply even if the lock is lost.
pub(super) fn push_on_terms(
    terms: Terms<'_>,
    request: &Batch,
    batch: &mut Batch,
) -> Result<(), Status> {
    let Some(fence) = terms.fence else {
        return push_named(terms.once, request, batch);
    };
    locks::check_name(&fence.lock).map_err(|error| Status::invalid_argument(error.to_string()))?;
    let mut fenced = Batch::new();
    let (name, token) = (&*fence.lock, fence.token);
    fenced.push_fenced(Fence { name, token }, request);
    push_named(terms.once, &fenced, batch)
}

fn push_named(once: Option<&pb::Once>, request: &Batch, batch: &mut Batch) -> Result<(), Status> {
    let Some(once) = once else {
        batch.append(request);
        return Ok(());
    };
    if once.session.is_empty() || once.session.len() > REQUEST_NAME_BYTES_MAX {
        return Err(Status::invalid_argument(format!(
            "a session id must have 1 to {REQUEST_NAME_BYTES_MAX} bytes"
        )));
    }
    if is_fingerprint(once.sequence) {
        return Err(Status::invalid_argument("the sequence number is too large"));
    }
    let previous = Some(&*once.previous_key).filter(|key| !key.is_empty());
    let name = RequestName {
        bytes: &once.session,
        sequence: once.sequence,
        previous: previous.map(hash_slot),
        keep_ms: u64::try_from(ANSWER_KEPT.as_millis()).unwrap_or(u64::MAX),
    };
    batch.push_once(name, request);
    Ok(())
}

/// Adds an operation to a batch as one command, or nothing if it is invalid.
pub(super) fn encode(operation: &Operation, batch: &mut Batch) -> Result<(), Status> {
    let terms = terms(operation);
    if terms.is_none() {
        return encode_plain(operation, batch);
    }
    let mut request = Batch::new();
    encode_plain(operation, &mut request)?;
    push_on_terms(terms, &request, batch)
}

fn encode_plain(operation: &Operation, batch: &mut Batch) -> Result<(), Status> {
    match operation {
        Operation::Get(get) => {
            check_key(&get.key)?;
            batch.push(&Command::Look { key: &get.key, with_value: true });
        }
        Operation::List(list) => {
            check_range(list)?;
            batch.push(&Command::List(query(list)));
        }
        Operation::Increment(increment) => {
            check_key(&increment.key)?;
            batch.push(&Command::Increment { key: &increment.key, by: increment.by });
        }
        Operation::Put(put) => {
            check_key(&put.key)?;
            check_value(&put.value)?;
            let expiry = expiry(put.expiry.as_ref())?;
            let returning = if put.return_version { Returning::Version } else { Returning::Status };
            batch.push(&Command::Put(Put { expiry, returning, ..Put::new(&put.key, &put.value) }));
        }
        Operation::Append(append) => {
            check_key(&append.key)?;
            check_value(&append.value)?;
            batch.push(&Command::Append {
                key: &append.key,
                value: &append.value,
                returning: AppendReturning::NewLength,
            });
        }
        Operation::Delete(delete) => {
            let count = delete.keys.len();
            if count > COMMAND_KEYS_MAX {
                let text = format!("{count} keys exceed the limit of {COMMAND_KEYS_MAX}");
                return Err(Status::invalid_argument(text));
            }
            delete.keys.iter().try_for_each(|key| check_key(key))?;
            batch.push(&Command::Delete { keys: delete.keys.iter().map(|key| &**key).collect() });
        }
        Operation::CompareAndSet(set) => {
            check_key(&set.key)?;
            check_value(&set.value)?;
            let condition = condition(set.expected.as_ref());
            if let Condition::IfValue(expected) = condition {
                check_value(expected)?;
            }
            batch.push(&Command::Put(Put {
                condition,
                returning: Returning::Version,
                ..Put::new(&set.key, &set.value)
            }));
        }
        Operation::Txn(request) => txn::encode_plain(request, batch)?,
    }
    Ok(())
}

fn expiry(requested: Option<&pb::put_request::Expiry>) -> Result<Expiry, Status> {
    Ok(match requested {
        None | Some(pb::put_request::Expiry::KeepExpiry(false)) => Expiry::Clear,
        Some(pb::put_request::Expiry::KeepExpiry(true)) => Expiry::Keep,
        Some(pb::put_request::Expiry::ExpireAfterMs(millis)) => {
            let millis = i64::try_from(*millis).ok().filter(|&millis| millis > 0);
            let millis = millis.ok_or_else(|| {
                Status::invalid_argument("expire_after_ms must be between 1 and 2^63 - 1")
            })?;
            Expiry::Set(Deadline::After(millis))
        }
    })
}

fn condition(expected: Option<&pb::compare_and_set_request::Expected>) -> Condition<'_> {
    match expected {
        None => Condition::IfVersion(0),
        Some(pb::compare_and_set_request::Expected::Version(version)) => {
            Condition::IfVersion(*version)
        }
        Some(pb::compare_and_set_request::Expected::ExpectedValue(value)) => {
            Condition::IfValue(value)
        }
    }
}

/// The answer to an operation from the state machine's reply.
pub(super) fn decode(operation: &Operation, reply: &Reply) -> Result<OperationResult, Status> {
    Ok(match (operation, reply) {
        (Operation::CompareAndSet(_), Reply::Version(version)) => swapped(true, *version),
        (
            Operation::CompareAndSet(_),
            Reply::Error(
                ReplyError::VersionMismatch { current } | ReplyError::ValueMismatch { current },
            ),
        ) => swapped(false, *current),
        (_, Reply::Error(error)) => return Err(status::of_reply(*error)),
        (Operation::Put(_), Reply::Ok) => OperationResult::Put(pb::PutResponse { version: 0 }),
        (Operation::Put(_), Reply::Version(version)) => {
            OperationResult::Put(pb::PutResponse { version: *version })
        }
        (Operation::Append(_), Reply::Integer(length)) => {
            OperationResult::Append(pb::AppendResponse { length: count(*length) })
        }
        (Operation::Delete(_), Reply::Integer(deleted)) => {
            OperationResult::Delete(pb::DeleteResponse { deleted: count(*deleted) })
        }
        (Operation::Increment(_), Reply::Integer(sum)) => {
            OperationResult::Increment(pb::IncrementResponse { value: *sum })
        }
        (Operation::Get(_), Reply::Seen(seen))
            if seen.record.as_ref().is_some_and(|it| it.0.kind.is_collection()) =>
        {
            return Err(status::of_reply(ReplyError::WrongType));
        }
        (Operation::Get(_), Reply::Seen(seen)) => OperationResult::Get(pb::GetResponse {
            value: seen.record.as_ref().map(|(meta, bytes)| value(seen.time, bytes.clone(), *meta)),
        }),
        (Operation::List(list), Reply::Listing(page)) => {
            OperationResult::List(listing(ListPage::clone(page), list.keys_only))
        }
        (Operation::Txn(request), Reply::Transaction(done)) => {
            OperationResult::Txn(txn::answer(request, done))
        }
        _ if terms(operation).once.is_some() => return Err(key_reused()),
        (_, other) => return Err(Status::internal(format!("unexpected reply {other:?}"))),
    })
}

/// The saved reply of an idempotency key is of another kind than the request.
pub(super) fn key_reused() -> Status {
    Status::invalid_argument("this idempotency key was used for a different request")
}

const fn swapped(stored: bool, version: u64) -> OperationResult {
    OperationResult::CompareAndSet(pb::CompareAndSetResponse { stored, version })
}

fn count(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}

pub(super) const fn value(time: ClusterTime, bytes: Bytes, meta: Meta) -> pb::Value {
    pb::Value {
        value: bytes,
        version: meta.version,
        expires_at_ms: time.expiry_date_ms(meta),
        value_type: value_type(meta.kind),
    }
}

pub(super) const fn value_type(kind: Kind) -> i32 {
    (match kind {
        Kind::String | Kind::Answer | Kind::Page => pb::ValueType::String,
        Kind::LargeString => pb::ValueType::LargeString,
        Kind::Hash => pb::ValueType::Hash,
        Kind::List => pb::ValueType::List,
        Kind::Set => pb::ValueType::Set,
        Kind::SortedSet | Kind::LazySortedSet => pb::ValueType::SortedSet,
        Kind::Stream => pb::ValueType::Stream,
    }) as i32
}

pub(super) fn query(request: &pb::ListRequest) -> ListQuery<'_> {
    ListQuery {
        prefix: &request.prefix,
        after: match &*request.after {
            [] => None,
            AFTER_EMPTY_KEY => Some(&[]),
            key => Some(key),
        },
        limit: match usize::try_from(request.limit) {
            Ok(limit @ 1..=LIST_ITEMS_MAX) => limit,
            _ => LIST_ITEMS_MAX,
        },
        keys_only: request.keys_only,
    }
}

/// Converts a page to a response. Pages are cut short so that a message stays far below the 4 MiB
/// that clients accept, unless a single value is that long.
pub(super) fn listing(mut page: ListPage, keys_only: bool) -> pb::ListResponse {
    // The page itself counts only its values.
    let mut bytes = 0;
    let last = page.items.iter().position(|item| {
        bytes += item.key.len();
        bytes >= LIST_BYTES_AIM
    });
    let count = last.map_or(page.items.len(), |last| last + 1);
    page.more |= count < page.items.len();
    page.items.truncate(count);
    let next = match page.items.last() {
        Some(last) if page.more && last.key.is_empty() => Bytes::from_static(AFTER_EMPTY_KEY),
        Some(last) if page.more => last.key.clone(),
        _ => Bytes::new(),
    };
    let time = page.time;
    let entries = page.items.into_iter().map(|item| pb::Entry {
        key: item.key,
        value: (!keys_only).then(|| value(time, item.value, item.meta)),
    });
    pb::ListResponse { entries: entries.collect(), next, revision: 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_long_keys_is_cut_short() {
        let key = |nth: u8| Bytes::from(vec![nth; LIST_BYTES_AIM / 32]);
        let page = ListPage {
            items: (0..100).map(key).map(kv_core::view::key_only).collect(),
            more: false,
            time: ClusterTime::default(),
        };
        let response = listing(page, true);
        assert!(response.entries.len() == 32 && response.next == key(31));
    }
}
