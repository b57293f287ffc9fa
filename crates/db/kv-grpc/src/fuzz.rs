//! The body of a fuzz target, which the ordinary tests run too.

use bytes::{Bytes, BytesMut};
use kv_core::Batch;
use kv_proto::kv::v1 as pb;
use pb::operation::Operation;
use prost::Message as _;

use super::operations::encode;
use super::txn;

/// Fuzzes gRPC requests; the first byte selects the call. Whatever is accepted must become exactly
/// one command, which every replica can decode.
///
/// # Panics
///
/// If the check fails, which the fuzzer reports.
pub fn fuzz_requests(data: &[u8]) {
    let Some((&kind, body)) = data.split_first() else {
        return;
    };
    let operation = match kind % 8 {
        0 => pb::PutRequest::decode(body).map(Operation::Put),
        1 => pb::AppendRequest::decode(body).map(Operation::Append),
        2 => pb::DeleteRequest::decode(body).map(Operation::Delete),
        3 => pb::CompareAndSetRequest::decode(body).map(Operation::CompareAndSet),
        5 => pb::IncrementRequest::decode(body).map(Operation::Increment),
        6 => pb::ListRequest::decode(body).map(Operation::List),
        7 => {
            if let Ok(request) = pb::TxnRequest::decode(body) {
                let mut batch = Batch::new();
                let accepted = txn::encode(&request, &mut batch).is_ok();
                check_batch(&batch, accepted, &request);
            }
            return;
        }
        _ => {
            if let Ok(batch) = pb::BatchRequest::decode(body) {
                let operations = batch.operations.into_iter();
                operations.filter_map(|operation| operation.operation).for_each(|it| check(&it));
            }
            return;
        }
    };
    if let Ok(operation) = operation {
        check(&operation);
    }
}

fn check(operation: &Operation) {
    let mut batch = Batch::new();
    let accepted = encode(operation, &mut batch).is_ok();
    check_batch(&batch, accepted, operation);
}

fn check_batch(batch: &Batch, accepted: bool, request: &impl core::fmt::Debug) {
    assert_eq!(batch.len(), usize::from(accepted), "{request:?}");
    let mut encoded = BytesMut::new();
    batch.encode(&mut encoded);
    let decoded = Batch::decode(Bytes::from(encoded));
    assert_eq!(decoded.as_ref(), Ok(batch), "{request:?}");
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    /// A random operation, with every kind of unusual field.
    fn operation(prng: &mut Prng) -> Operation {
        let mut bytes = |most: u64| {
            let mut bytes = vec![0; usize::try_from(prng.below(most)).unwrap()];
            prng.fill(&mut bytes);
            Bytes::from(bytes)
        };
        let (key, value, other) = (bytes(4), bytes(20), bytes(4));
        let number = prng.below(u64::MAX) >> prng.below(64);
        match prng.below(6) {
            4 => Operation::Increment(pb::IncrementRequest {
                key,
                by: number.cast_signed(),
                fence: None,
                once: None,
            }),
            5 => Operation::List(pb::ListRequest {
                prefix: key,
                after: other,
                limit: 7,
                ..pb::ListRequest::default()
            }),
            0 => Operation::Put(pb::PutRequest {
                key,
                value,
                expiry: match prng.below(3) {
                    0 => None,
                    1 => Some(pb::put_request::Expiry::KeepExpiry(prng.chance(1, 2))),
                    _ => Some(pb::put_request::Expiry::ExpireAfterMs(number)),
                },
                return_version: prng.chance(1, 2),
                fence: prng.chance(1, 3).then(|| pb::Fence { lock: other.clone(), token: number }),
                once: prng.chance(1, 3).then(|| pb::Once {
                    session: other,
                    sequence: number,
                    previous_key: Bytes::new(),
                }),
            }),
            1 => Operation::Append(pb::AppendRequest { key, value, fence: None, once: None }),
            2 => Operation::Delete(pb::DeleteRequest {
                keys: vec![key, other],
                fence: None,
                once: None,
            }),
            _ => Operation::CompareAndSet(pb::CompareAndSetRequest {
                key,
                value,
                expected: match prng.below(3) {
                    0 => None,
                    1 => Some(pb::compare_and_set_request::Expected::Version(number)),
                    _ => Some(pb::compare_and_set_request::Expected::ExpectedValue(other)),
                },
                fence: None,
                once: None,
            }),
        }
    }

    #[test]
    fn every_request_becomes_one_command_or_none() {
        let mut prng = Prng::from_seed(0x00f0_0d04);
        for _ in 0..50_000 {
            let (mut kind, mut body) = match operation(&mut prng) {
                Operation::Put(put) => (0, put.encode_to_vec()),
                Operation::Append(append) => (1, append.encode_to_vec()),
                Operation::Delete(delete) => (2, delete.encode_to_vec()),
                Operation::CompareAndSet(set) => (3, set.encode_to_vec()),
                Operation::Increment(increment) => (5, increment.encode_to_vec()),
                Operation::List(list) => (6, list.encode_to_vec()),
                other @ (Operation::Get(_) | Operation::Txn(_)) => {
                    let operations = vec![pb::Operation { operation: Some(other) }];
                    (4, pb::BatchRequest { operations }.encode_to_vec())
                }
            };
            if prng.chance(1, 4) {
                let operation = Some(operation(&mut prng));
                let request = pb::TxnRequest {
                    success: vec![pb::Operation { operation }],
                    ..pb::TxnRequest::default()
                };
                (kind, body) = if prng.chance(1, 2) {
                    (7, request.encode_to_vec())
                } else {
                    let operation = Some(Operation::Txn(request));
                    let operations = vec![pb::Operation { operation }];
                    (4, pb::BatchRequest { operations }.encode_to_vec())
                };
            }
            body.insert(0, kind);
            for _ in 0..prng.below(3) {
                let at = prng.index(body.len());
                body[at] ^= 1 << prng.below(8);
            }
            fuzz_requests(&body);
        }
    }
}
