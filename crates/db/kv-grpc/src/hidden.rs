//! Removes from listings the databases that the caller may not see.
//!
//! A prefix is compared with the stored keys, so a short one spans all databases.

use bytes::Bytes;
use kv_core::database::{end_of, split};
use kv_node::api::Handle;
use kv_proto::kv::v1 as pb;
use pb::operation::Operation;
use pb::operation_result::Result as OperationResult;
use tonic::Status;

use super::guard;

pub(super) fn in_listing(
    handle: &Handle,
    request: &pb::ListRequest,
    page: &mut pb::ListResponse,
) -> Result<(), Status> {
    let shown = guard::shown(handle, &request.prefix, request.keys_only)?;
    // The saved reply of an idempotency key can be that of another prefix.
    let is_shown = |key: &[u8]| shown.has(key) && key.starts_with(&request.prefix);
    page.entries.retain(|entry| is_shown(&entry.key));
    if let (database @ 1.., _) = split(&page.next)
        && !is_shown(&page.next)
    {
        page.next = Bytes::copy_from_slice(&end_of(database));
    }
    Ok(())
}

pub(super) fn in_transaction(
    handle: &Handle,
    request: &pb::TxnRequest,
    response: &mut pb::TxnResponse,
) -> Result<(), Status> {
    let operations = if response.succeeded { &request.success } else { &request.failure };
    for (operation, result) in operations.iter().zip(&mut response.results) {
        if let (Some(operation), Some(result)) = (&operation.operation, &mut result.result) {
            in_result(handle, operation, result)?;
        }
    }
    Ok(())
}

pub(super) fn in_result(
    handle: &Handle,
    operation: &Operation,
    result: &mut OperationResult,
) -> Result<(), Status> {
    match (operation, result) {
        (Operation::List(list), OperationResult::List(page)) => in_listing(handle, list, page),
        (Operation::Txn(txn), OperationResult::Txn(done)) => in_transaction(handle, txn, done),
        _ => Ok(()),
    }
}
