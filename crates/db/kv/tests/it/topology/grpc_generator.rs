//! The seeded choice of gRPC operations.

use bytes::Bytes;
use kv_proto::kv::v1 as pb;
use pb::compare::With;
use pb::compare_and_set_request::Expected;
use pb::operation::Operation;
use pb::put_request::Expiry;

use super::generator::Generator;
use super::grpc_model::is_read_only;
use super::model::Model;

/// The number of operations that `Generator::operation` chooses from; the last is `Txn`.
const KINDS: u64 = 8;

impl Generator {
    /// An operation for a call or a batch: maybe fenced, idempotent, or the retry of one in `sent`.
    pub(super) fn guarded_operation(
        &mut self,
        model: &Model,
        sent: &mut Vec<Operation>,
    ) -> Operation {
        if !sent.is_empty() && self.prng.chance(1, 6) {
            let mut retry = self.prng.choose(sent).unwrap().clone();
            // A session that advances makes later retries outdated.
            if let Some((Some(once), None)) = guards_of(&mut retry)
                && once.sequence > 0
            {
                once.sequence += self.prng.below(2);
            }
            return retry;
        }
        let kind = self.prng.below(KINDS + 2);
        let mut operation = self.operation(kind, model);
        if let Some((once, fence)) = guards_of(&mut operation) {
            *fence = self
                .prng
                .chance(1, 4)
                .then(|| pb::Fence { lock: "lock".into(), token: self.fencing_token(model) });
            *once = self.prng.chance(1, 3).then(|| pb::Once {
                session: self.unique_name(),
                sequence: self.prng.below(2),
                previous_key: Bytes::new(),
            });
            // The retry of a read may return the first result or a new one.
            if once.is_some() && !is_read_only(&operation) {
                sent.push(operation.clone());
            }
        }
        operation
    }

    fn operation(&mut self, kind: u64, model: &Model) -> Operation {
        let (key, value) = (self.key(), self.value());
        match kind {
            0 => Operation::Put(pb::PutRequest {
                expiry: match self.prng.below(3) {
                    0 => Some(Expiry::ExpireAfterMs(self.ttl_ms().unsigned_abs())),
                    1 => Some(Expiry::KeepExpiry(true)),
                    _ => None,
                },
                return_version: self.prng.chance(1, 2),
                ..put(key, value)
            }),
            1 => Operation::Get(get(key)),
            2 => Operation::Append(append(key, value)),
            3 => Operation::Delete(pb::DeleteRequest {
                keys: match self.prng.below(8) {
                    0 => self.many_keys(),
                    1 => Vec::new(),
                    _ => vec![key, self.key()],
                },
                ..Default::default()
            }),
            4 => Operation::CompareAndSet(pb::CompareAndSetRequest {
                expected: match self.prng.below(4) {
                    0 => None,
                    1 => Some(Expected::ExpectedValue(self.probable_value(&key, model))),
                    _ => Some(Expected::Version(self.probable_version(&key, model))),
                },
                key,
                value,
                ..Default::default()
            }),
            5 => Operation::Increment(pb::IncrementRequest {
                key,
                by: *self.prng.choose(&[1, -3, i64::MAX]).unwrap(),
                ..Default::default()
            }),
            6 => Operation::List(pb::ListRequest {
                prefix: (*self.prng.choose(&["", "{a}", "{", "k1"]).unwrap()).into(),
                after: Some(key).filter(|_| self.prng.chance(1, 3)).unwrap_or_default(),
                limit: *self.prng.choose(&[0, 1, 3]).unwrap(),
                keys_only: self.prng.chance(1, 3),
                ..Default::default()
            }),
            _ => Operation::Txn(self.txn(model)),
        }
    }

    fn txn(&mut self, model: &Model) -> pb::TxnRequest {
        let is_read_only = self.prng.chance(1, 4);
        let [success, failure] = [5, 3].map(|count_max| {
            let operations = (0..self.prng.below(count_max)).map(|_| {
                let kind = match is_read_only {
                    true => *self.prng.choose(&[1, 1, 6]).unwrap(),
                    false => self.prng.below(KINDS - 1),
                };
                self.operation(kind, model)
            });
            wrapped(operations)
        });
        let compares = (0..self.prng.below(3)).map(|_| {
            let key = self.key();
            let stated = i32::try_from(self.prng.below(5)).unwrap();
            let (relation, with) = match self.prng.below(6) {
                0 => (0, None),
                1 => (0, Some(With::Exists(self.prng.chance(1, 2)))),
                2 | 3 => (stated, Some(With::Value(self.probable_value(&key, model)))),
                _ => (stated, Some(With::Version(self.probable_version(&key, model)))),
            };
            pb::Compare { key, relation, with }
        });
        pb::TxnRequest { compare: compares.collect(), success, failure, ..Default::default() }
    }

    fn probable_value(&mut self, key: &[u8], model: &Model) -> Bytes {
        let stored = model.value(key).filter(|_| self.prng.chance(2, 3));
        stored.unwrap_or_else(|| self.value())
    }

    /// The key's version if the model knows it, or a lower one. The model can then decide every
    /// comparison with it, now and later, because versions only grow.
    fn probable_version(&mut self, key: &[u8], model: &Model) -> u64 {
        let is_exact = model.records.get(key).is_some_and(|it| it.is_version_exact);
        let is_current = is_exact && self.prng.chance(3, 4);
        model.version(key).saturating_sub((!is_current).into())
    }
}

pub(super) fn put(key: Bytes, value: Bytes) -> pb::PutRequest {
    pb::PutRequest { key, value, ..Default::default() }
}

pub(super) fn get(key: Bytes) -> pb::GetRequest {
    pb::GetRequest { key, ..Default::default() }
}

pub(super) fn append(key: Bytes, value: Bytes) -> pb::AppendRequest {
    pb::AppendRequest { key, value, ..Default::default() }
}

pub(super) fn wrapped(operations: impl IntoIterator<Item = Operation>) -> Vec<pb::Operation> {
    let operations = operations.into_iter().map(Some);
    operations.map(|operation| pb::Operation { operation }).collect()
}

const fn guards_of(
    operation: &mut Operation,
) -> Option<(&mut Option<pb::Once>, &mut Option<pb::Fence>)> {
    Some(match operation {
        Operation::Put(it) => (&mut it.once, &mut it.fence),
        Operation::Append(it) => (&mut it.once, &mut it.fence),
        Operation::Delete(it) => (&mut it.once, &mut it.fence),
        Operation::CompareAndSet(it) => (&mut it.once, &mut it.fence),
        Operation::Increment(it) => (&mut it.once, &mut it.fence),
        Operation::Txn(it) => (&mut it.once, &mut it.fence),
        Operation::Get(_) | Operation::List(_) => return None,
    })
}
