//! Transactions: one command of the log each.

use kv_core::limits::ANSWER_BYTES_MAX;
use kv_core::{Batch, Compare, Operand, Relation, Reply, ReplyError, TransactionReply};
use kv_proto::kv::v1 as pb;
use pb::compare::{Relation as PbRelation, With};
use pb::operation::Operation;
use tonic::Status;

use super::kv_service::OPERATIONS_MAX;
use super::operations::{self, Terms, check_key, check_value, failure, push_on_terms};
use super::status;

/// Adds a transaction to a batch, or nothing if it is invalid.
///
/// # Errors
///
/// The status that a gRPC client would get.
pub fn encode(request: &pb::TxnRequest, batch: &mut Batch) -> Result<(), Status> {
    let terms = Terms { once: request.once.as_ref(), fence: request.fence.as_ref() };
    if terms.is_none() {
        return encode_plain(request, batch);
    }
    let mut transaction = Batch::new();
    encode_plain(request, &mut transaction)?;
    push_on_terms(terms, &transaction, batch)
}

/// As `encode`, without the idempotency key and fence.
pub(super) fn encode_plain(request: &pb::TxnRequest, batch: &mut Batch) -> Result<(), Status> {
    let operations = request.success.len() + request.failure.len();
    for (count, what) in [(operations, "operations"), (request.compare.len(), "comparisons")] {
        if count > OPERATIONS_MAX {
            return Err(Status::invalid_argument(format!(
                "{count} {what} exceed the limit of {OPERATIONS_MAX} in a transaction"
            )));
        }
    }
    let compares = request.compare.iter().map(compare);
    let compares = compares.collect::<Result<Vec<_>, _>>()?;
    let list = |name, list: &[pb::Operation]| {
        let mut commands = Batch::new();
        for (at, operation) in list.iter().enumerate() {
            let encoded = match &operation.operation {
                Some(Operation::Txn(_)) => {
                    Err(Status::invalid_argument("transactions cannot be nested"))
                }
                Some(operation) if !operations::terms(operation).is_none() => {
                    Err(Status::invalid_argument(
                        "`once` and `fence` are allowed only on the transaction itself",
                    ))
                }
                Some(operation) => operations::encode(operation, &mut commands),
                None => Err(Status::invalid_argument("it is empty")),
            };
            // The error names the operation, which is hard to find among thousands.
            encoded.map_err(|error| {
                Status::new(
                    error.code(),
                    format!("{name} operation {}: {}", at + 1, error.message()),
                )
            })?;
        }
        Ok::<_, Status>(commands)
    };
    let (then, otherwise) =
        (list("success", &request.success)?, list("failure", &request.failure)?);
    batch.push_transaction(&compares, &then, &otherwise);
    Ok(())
}

fn compare(compare: &pb::Compare) -> Result<Compare<'_>, Status> {
    check_key(&compare.key)?;
    let key = &*compare.key;
    let stated = PbRelation::try_from(compare.relation)
        .map_err(|_| Status::invalid_argument(format!("unknown relation {}", compare.relation)))?;
    let relation = match stated {
        PbRelation::Unspecified | PbRelation::Equal => Relation::Equal,
        PbRelation::NotEqual => Relation::NotEqual,
        PbRelation::Less => Relation::Less,
        PbRelation::Greater => Relation::Greater,
    };
    let with = match &compare.with {
        Some(With::Version(version)) => Operand::Version(*version),
        Some(With::Value(value)) => {
            check_value(value)?;
            Operand::Value(value)
        }
        None | Some(With::Exists(_)) if stated != PbRelation::Unspecified => {
            return Err(Status::invalid_argument(
                "a relation needs a version or a value to compare with",
            ));
        }
        None | Some(With::Exists(true)) => return Ok(Compare::exists(key)),
        Some(With::Exists(false)) => return Ok(Compare::version(key, 0)),
    };
    Ok(Compare { key, relation, with })
}

/// Decodes the response from the state machine's reply.
///
/// # Errors
///
/// The status that a gRPC client would get.
pub fn decode(request: &pb::TxnRequest, replies: Vec<Reply>) -> Result<pb::TxnResponse, Status> {
    match replies.into_iter().next() {
        Some(Reply::Transaction(done)) => Ok(answer(request, &done)),
        Some(Reply::Error(error)) => Err(status::of_reply(error)),
        Some(_) if request.once.is_some() => Err(operations::key_reused()),
        _ => Err(Status::internal("a transaction's reply is missing")),
    }
}

/// The response for a transaction's result.
pub(super) fn answer(request: &pb::TxnRequest, done: &TransactionReply) -> pb::TxnResponse {
    let operations = if done.succeeded { &request.success } else { &request.failure };
    let results = operations.iter().zip(&done.replies);
    // Clients accept no longer message.
    let (mut bytes, too_large) = (0, Reply::Error(ReplyError::AnswerTooLarge));
    let results = results.filter_map(|(operation, reply)| {
        bytes += reply.payload_bytes();
        let fits = bytes <= ANSWER_BYTES_MAX || reply.payload_bytes() == 0;
        let reply = if fits { reply } else { &too_large };
        let result = operations::decode(operation.operation.as_ref()?, reply);
        Some(pb::OperationResult { result: Some(result.unwrap_or_else(|status| failure(&status))) })
    });
    pb::TxnResponse { succeeded: done.succeeded, results: results.collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_beyond_the_longest_message_become_failures() {
        let get = pb::Operation { operation: Some(Operation::Get(pb::GetRequest::default())) };
        let request = pb::TxnRequest { success: vec![get; 5], ..pb::TxnRequest::default() };
        let meta = kv_core::Meta { kind: kv_core::Kind::String, version: 1, expires_ms: 0 };
        let record = Some((meta, vec![0; ANSWER_BYTES_MAX / 4].into()));
        let seen = kv_core::Seen { time: kv_core::ClusterTime::default(), record };
        let replies = vec![Reply::Seen(Box::new(seen)); 5];
        let results = answer(&request, &TransactionReply { succeeded: true, replies }).results;
        let is_value = |it: &pb::OperationResult| {
            matches!(it.result, Some(pb::operation_result::Result::Get(_)))
        };
        assert!(results.iter().map(is_value).eq([true, true, true, true, false]));
    }

    #[test]
    fn a_saved_reply_of_another_kind_is_the_clients_mistake() {
        let request =
            pb::TxnRequest { once: Some(pb::Once::default()), ..pb::TxnRequest::default() };
        let refused = decode(&request, vec![Reply::Version(1)]).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
        let operation = Operation::Txn(request);
        let refused = operations::decode(&operation, &Reply::Version(1)).unwrap_err();
        assert_eq!(refused.code(), tonic::Code::InvalidArgument);
    }
}
