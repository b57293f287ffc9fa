//! The model of the gRPC service `Kv`, after the comments in `kv.proto`.
//!
//! The matches are exhaustive, so a new operation cannot be left out.

use std::cmp::Ordering;
use std::ops::Bound;

use bytes::Bytes;
use kv_proto::kv::v1 as pb;
use pb::compare::{Relation, With};
use pb::compare_and_set_request::Expected;
use pb::operation::Operation;
use pb::operation_result::Result as GrpcResult;
use pb::put_request::Expiry;
use tonic::Code;

use super::model::{
    KEY_BYTES_MAX, LOCK_NAME_BYTES_MAX, MIB, Model, SLACK_MS, TOKEN_BYTES_MAX, VALUE_BYTES_MAX,
    now_ms,
};

pub(super) const OPERATIONS_MAX: usize = 10_000;
pub(super) const PAGE_ENTRIES_MAX: usize = 1_000;

impl Model {
    /// Runs an operation. `found` supplies first versions, exact deadlines and page sizes.
    pub(super) fn call(&mut self, operation: &Operation, found: &GrpcResult) -> GrpcResult {
        if !is_valid(operation) {
            return failure(Code::InvalidArgument);
        }
        let (once, fence) = guards(operation);
        let once = once.filter(|_| !is_read_only(operation));
        if let Some(once) = once
            && let Some((sequence, saved)) = self.saved_results.get(&once.session)
        {
            match once.sequence.cmp(sequence) {
                Ordering::Less => return failure(Code::AlreadyExists),
                // A session's cross-shard reply is saved in the background, after it was sent.
                Ordering::Equal if self.is_sharded && once.sequence > 0 && is_unsaved(found) => {
                    return failure(Code::AlreadyExists);
                }
                Ordering::Equal => return saved.clone(),
                Ordering::Greater => {}
            }
        }
        if fence.is_some_and(|it| !self.is_held(&it.lock, it.token)) {
            return failure(Code::FailedPrecondition);
        }
        let result = self.apply(operation, found);
        if let Some(once) = once {
            let saved = match value_bytes(&result) {
                ..=MIB => result.clone(),
                _ => failure(Code::AlreadyExists),
            };
            self.saved_results.insert(once.session.clone(), (once.sequence, saved));
        }
        result
    }

    fn apply(&mut self, operation: &Operation, found: &GrpcResult) -> GrpcResult {
        let shown = match found {
            GrpcResult::Put(it) => it.version,
            GrpcResult::CompareAndSet(it) => it.version,
            _ => 0,
        };
        match operation {
            Operation::Put(put) => {
                let deadline_ms = match put.expiry {
                    Some(Expiry::ExpireAfterMs(ms)) => Some(now_ms() + i64::try_from(ms).unwrap()),
                    Some(Expiry::KeepExpiry(true)) => self.deadline_ms(&put.key),
                    Some(Expiry::KeepExpiry(false)) | None => None,
                };
                self.put(&put.key, put.value.clone(), deadline_ms);
                let version = put.return_version.then(|| self.observe_version(&put.key, shown));
                let version = version.unwrap_or(0);
                GrpcResult::Put(pb::PutResponse { version })
            }
            Operation::Get(get) => {
                let shown = match found {
                    GrpcResult::Get(it) => it.value.as_ref(),
                    _ => None,
                };
                let value = self.observe(&get.key, shown);
                GrpcResult::Get(pb::GetResponse { value })
            }
            Operation::Append(append) => match self.append(&append.key, &append.value) {
                Some(length) => GrpcResult::Append(pb::AppendResponse { length: length as u64 }),
                None => failure(Code::InvalidArgument),
            },
            Operation::Delete(delete) => {
                let deleted = delete.keys.iter().filter(|key| self.delete(key)).count() as u64;
                GrpcResult::Delete(pb::DeleteResponse { deleted })
            }
            Operation::CompareAndSet(set) => {
                let stored = match &set.expected {
                    None => self.version(&set.key) == 0,
                    Some(Expected::Version(version)) => self.version(&set.key) == *version,
                    Some(Expected::ExpectedValue(it)) => self.value(&set.key).as_ref() == Some(it),
                };
                if stored {
                    self.put(&set.key, set.value.clone(), None);
                }
                let version = self.observe_version(&set.key, shown);
                GrpcResult::CompareAndSet(pb::CompareAndSetResponse { stored, version })
            }
            Operation::Increment(increment) => match self.increment(&increment.key, increment.by) {
                Ok(value) => GrpcResult::Increment(pb::IncrementResponse { value }),
                Err(_) => failure(Code::FailedPrecondition),
            },
            Operation::List(list) => GrpcResult::List(self.list(list, found)),
            Operation::Txn(txn) => GrpcResult::Txn(self.transact(txn, found)),
        }
    }

    fn observe(&mut self, key: &[u8], shown: Option<&pb::Value>) -> Option<pb::Value> {
        let (version, date_ms) = shown.map_or((0, 0), |it| (it.version, it.expires_at_ms));
        let expires_at_ms = match self.deadline_ms(key).map(i64::unsigned_abs) {
            Some(it) if it.abs_diff(date_ms) <= SLACK_MS.unsigned_abs() => date_ms,
            other => other.unwrap_or(0),
        };
        Some(pb::Value {
            value: self.value(key)?,
            version: self.observe_version(key, version),
            expires_at_ms,
            value_type: shown.map_or(0, |it| it.value_type),
        })
    }

    fn list(&mut self, request: &pb::ListRequest, found: &GrpcResult) -> pb::ListResponse {
        let shown = match found {
            GrpcResult::List(page) => &page.entries[..],
            _ => &[],
        };
        let limit = match request.limit as usize {
            limit @ 1..=PAGE_ENTRIES_MAX => limit,
            _ => PAGE_ENTRIES_MAX,
        };
        let after = (Bound::Excluded(&request.after), Bound::Unbounded);
        let keys = self.records.range::<Bytes, _>(after).map(|(key, _)| key);
        let keys = keys.filter(|key| key.starts_with(&request.prefix));
        let keys: Vec<_> = keys.take(limit + 1).cloned().collect();
        let (mut page, mut key_bytes, mut value_bytes) = (pb::ListResponse::default(), 0, 0);
        for (at, key) in keys.iter().enumerate() {
            // "About 1 MiB": keys may count towards it or not.
            let may_end = key_bytes + value_bytes >= MIB && at == shown.len();
            if at == limit || value_bytes >= MIB || may_end {
                page.next = keys[at - 1].clone();
                break;
            }
            let shown = shown.get(at).and_then(|it| it.value.as_ref());
            let value = (!request.keys_only).then(|| self.observe(key, shown).unwrap());
            key_bytes += key.len();
            value_bytes += value.as_ref().map_or(0, |it| it.value.len());
            let key = key.clone();
            page.entries.push(pb::Entry { key, value });
        }
        page
    }

    fn transact(&mut self, request: &pb::TxnRequest, found: &GrpcResult) -> pb::TxnResponse {
        let shown = match found {
            GrpcResult::Txn(it) => &it.results[..],
            _ => &[],
        };
        let succeeded = request.compare.iter().all(|it| self.holds(it));
        let branch = match succeeded {
            true => &request.success,
            false => &request.failure,
        };
        let missing = failure(Code::Unknown);
        let results = unwrapped(branch).enumerate().map(|(at, operation)| {
            let found = shown.get(at).and_then(|it| it.result.as_ref());
            let result = Some(self.apply(operation, found.unwrap_or(&missing)));
            pb::OperationResult { result }
        });
        let results = results.collect();
        pb::TxnResponse { succeeded, results }
    }

    fn holds(&self, compare: &pb::Compare) -> bool {
        let stored = self.value(&compare.key);
        let order = match &compare.with {
            None => return stored.is_some(),
            Some(With::Exists(exists)) => return stored.is_some() == *exists,
            Some(With::Version(version)) => Some(self.version(&compare.key).cmp(version)),
            Some(With::Value(value)) => stored.map(|it| it.cmp(value)),
        };
        order.is_some_and(|order| match compare.relation() {
            Relation::Unspecified | Relation::Equal => order.is_eq(),
            Relation::NotEqual => order.is_ne(),
            Relation::Less => order.is_lt(),
            Relation::Greater => order.is_gt(),
        })
    }
}

pub(super) fn failure(code: Code) -> GrpcResult {
    GrpcResult::Failure(pb::Failure { code: code.into(), message: String::new() })
}

/// A result without what the model does not predict: error messages and revisions.
pub(super) fn normalized(mut result: GrpcResult) -> GrpcResult {
    match &mut result {
        GrpcResult::Failure(failure) => failure.message.clear(),
        GrpcResult::List(page) => page.revision = 0,
        GrpcResult::Txn(txn) => {
            for it in &mut txn.results {
                it.result = it.result.take().map(normalized);
            }
        }
        _ => {}
    }
    result
}

/// The weight of operations towards the batch limit.
pub(super) fn weight(operations: &[Operation]) -> usize {
    let weights = operations.iter().map(|operation| match operation {
        Operation::Txn(it) => (it.compare.len() + it.success.len() + it.failure.len()).max(1),
        _ => 1,
    });
    weights.sum()
}

fn unwrapped(operations: &[pb::Operation]) -> impl Iterator<Item = &Operation> {
    operations.iter().map(|it| it.operation.as_ref().unwrap())
}

const fn guards(operation: &Operation) -> (Option<&pb::Once>, Option<&pb::Fence>) {
    match operation {
        Operation::Put(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Append(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Delete(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::CompareAndSet(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Increment(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Txn(it) => (it.once.as_ref(), it.fence.as_ref()),
        Operation::Get(_) | Operation::List(_) => (None, None),
    }
}

fn is_unsaved(result: &GrpcResult) -> bool {
    matches!(result, GrpcResult::Failure(it) if it.code == i32::from(Code::AlreadyExists))
}

pub(super) fn is_read_only(operation: &Operation) -> bool {
    match operation {
        Operation::Txn(it) => {
            (unwrapped(&it.success).chain(unwrapped(&it.failure))).all(is_read_only)
        }
        other => matches!(other, Operation::Get(_) | Operation::List(_)),
    }
}

fn is_valid(operation: &Operation) -> bool {
    let is_key = |key: &Bytes| (1..=KEY_BYTES_MAX).contains(&key.len());
    let is_pair = |key, value: &Bytes| is_key(key) && value.len() <= VALUE_BYTES_MAX;
    let are_arguments_valid = match operation {
        Operation::Put(it) => {
            is_pair(&it.key, &it.value) && it.expiry != Some(Expiry::ExpireAfterMs(0))
        }
        Operation::Append(it) => is_pair(&it.key, &it.value),
        Operation::CompareAndSet(it) => is_pair(&it.key, &it.value),
        Operation::Get(it) => {
            is_key(&it.key) && is_consistency(it.consistency, it.max_staleness_ms)
        }
        Operation::Increment(it) => is_key(&it.key),
        Operation::Delete(it) => it.keys.iter().all(is_key),
        Operation::List(it) => {
            it.prefix.len().max(it.after.len()) <= KEY_BYTES_MAX
                && is_consistency(it.consistency, it.max_staleness_ms)
        }
        Operation::Txn(it) => {
            let mut operations = unwrapped(&it.success).chain(unwrapped(&it.failure));
            let is_plain = |it| guards(it) == (None, None) && !matches!(it, Operation::Txn(_));
            (it.success.len() + it.failure.len()).max(it.compare.len()) <= OPERATIONS_MAX
                && it.compare.iter().all(|compare| is_key(&compare.key))
                && operations.all(|it| is_plain(it) && is_valid(it))
        }
    };
    let (once, fence) = guards(operation);
    are_arguments_valid
        && once.is_none_or(|it| (1..=TOKEN_BYTES_MAX).contains(&it.session.len()))
        && fence.is_none_or(|it| (1..=LOCK_NAME_BYTES_MAX).contains(&it.lock.len()))
}

fn is_consistency(level: i32, max_staleness_ms: u64) -> bool {
    let level = pb::Consistency::try_from(level);
    level.is_ok_and(|it| it != pb::Consistency::BoundedStale || max_staleness_ms > 0)
}

fn value_bytes(result: &GrpcResult) -> usize {
    match result {
        GrpcResult::Get(get) => get.value.as_ref().map_or(0, |it| it.value.len()),
        GrpcResult::Txn(txn) => {
            let results = txn.results.iter().filter_map(|it| it.result.as_ref());
            results.map(value_bytes).sum()
        }
        _ => 0,
    }
}
