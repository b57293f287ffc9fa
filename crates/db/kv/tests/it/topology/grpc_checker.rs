//! The gRPC steps of the checker, sent with the generated stubs so that nothing is retried.

use bytes::Bytes;
use kv_proto::classic::v1::ServeClientArgs;
use kv_proto::classic::v1::classic_client::ClassicClient;
use kv_proto::kv::v1 as pb;
use kv_proto::lock::v1 as lock;
use lock::lock_client::LockClient;
use lock::release_request::Who;
use pb::kv_client::KvClient;
use pb::operation::Operation;
use pb::operation_result::Result as GrpcResult;
use tonic::transport::Channel;
use tonic::{Code, Response, Status};

use super::checker::{Checked, Checker, Interrupted};
use super::grpc_generator::{get, wrapped};
use super::grpc_model::{OPERATIONS_MAX, normalized, weight};
use super::model::{LOCK_NAME_BYTES_MAX, LOCK_TTL_MS, OWNER_BYTES_MAX};
use crate::cluster::within;

/// A call of the service `Lock`.
#[derive(Clone, Debug)]
pub(super) enum LockCall {
    Acquire(lock::AcquireRequest),
    /// Renews the generator's lock with a fencing token.
    Renew(u64),
    Release(u64),
    Inspect,
}

/// The name of the generator's lock.
const LOCK: Bytes = Bytes::from_static(b"lock");

pub(super) const LOCK_HOUR_MS: u64 = 3_600_000;

impl Checker<'_> {
    fn channel(&self, node: usize) -> Channel {
        self.deployment.frontends[node].grpc.clone()
    }

    fn kv(&self, node: usize) -> KvClient<Channel> {
        KvClient::new(self.channel(node)).max_decoding_message_size(usize::MAX)
    }

    pub(super) async fn check_unary(
        &mut self,
        node: usize,
        operation: &Operation,
    ) -> Result<GrpcResult, Interrupted> {
        let mut client = self.kv(node);
        let call = async {
            Ok(match operation.clone() {
                Operation::Put(it) => GrpcResult::Put(client.put(it).await?.into_inner()),
                Operation::Get(it) => GrpcResult::Get(client.get(it).await?.into_inner()),
                Operation::Append(it) => GrpcResult::Append(client.append(it).await?.into_inner()),
                Operation::Delete(it) => GrpcResult::Delete(client.delete(it).await?.into_inner()),
                Operation::CompareAndSet(it) => {
                    GrpcResult::CompareAndSet(client.compare_and_set(it).await?.into_inner())
                }
                Operation::List(it) => GrpcResult::List(client.list(it).await?.into_inner()),
                Operation::Txn(it) => GrpcResult::Txn(client.txn(it).await?.into_inner()),
                // It has no RPC of its own.
                Operation::Increment(_) => {
                    let response = client.batch(batch(std::slice::from_ref(operation))).await?;
                    response.into_inner().results.remove(0).result.unwrap()
                }
            })
        };
        let found = within("a call", call).await.unwrap_or_else(|status: Status| {
            GrpcResult::Failure(pb::Failure {
                code: status.code().into(),
                message: status.message().to_owned(),
            })
        });
        self.compare_results(std::slice::from_ref(operation), vec![found.clone()])?;
        Ok(found)
    }

    pub(super) async fn check_batch(&mut self, node: usize, operations: &[Operation]) -> Checked {
        let response = within("a batch", self.kv(node).batch(batch(operations))).await;
        let refusal = (weight(operations) > OPERATIONS_MAX).then_some(Code::InvalidArgument);
        let found = response.as_ref().err();
        found.map(Status::code).map_or(Ok(()), uninterrupted)?;
        self.compare(&found, &refusal, &found.map(Status::code));
        match response {
            Ok(response) => self.compare_results(operations, results(response.into_inner())),
            Err(_) => Ok(()),
        }
    }

    pub(super) async fn check_stream(
        &mut self,
        node: usize,
        batches: &[Vec<Operation>],
    ) -> Checked {
        let requests: Vec<_> = batches.iter().map(|it| batch(it)).collect();
        let mut client = self.kv(node);
        let call = async {
            let stream = client.pipeline(tokio_stream::iter(requests)).await;
            let (mut stream, mut responses) = (stream?.into_inner(), Vec::new());
            while let Some(response) = stream.message().await? {
                responses.push(results(response));
            }
            Ok::<_, Status>(responses)
        };
        let responses = within("a pipeline", call).await;
        responses.as_ref().map_or_else(|it| uninterrupted(it.code()), |_| Ok(()))?;
        let responses = responses.unwrap();
        let expected: Vec<_> = batches.iter().map(Vec::len).collect();
        let found = responses.iter().map(Vec::len).collect();
        self.compare(&"the lengths of the batches", &expected, &found);
        self.compare_results(&batches.concat(), responses.concat())
    }

    fn compare_results(&mut self, operations: &[Operation], found: Vec<GrpcResult>) -> Checked {
        let mut codes = found.iter().filter_map(|result| match result {
            GrpcResult::Failure(failure) => Some(Code::from(failure.code)),
            _ => None,
        });
        codes.try_for_each(uninterrupted)?;
        self.compare(&"the number of results", &operations.len(), &found.len());
        for (at, (operation, found)) in operations.iter().zip(found).enumerate() {
            let expected = self.model.call(operation, &found);
            let failure = matches!(found, GrpcResult::Failure(_)).then(|| found.clone());
            self.compare(&(at, failure, operation), &expected, &normalized(found));
        }
        Ok(())
    }

    pub(super) async fn check_lock(&mut self, node: usize, call: &LockCall) -> Checked {
        let found = within("a lock call", call_lock(self.channel(node), call)).await;
        let found = found.map_err(|status| status.code());
        found.err().map_or(Ok(()), uninterrupted)?;
        let model = &mut self.model;
        let expected = match call {
            LockCall::Acquire(it) => {
                let is_valid = (1..=LOCK_NAME_BYTES_MAX).contains(&it.name.len())
                    && (1..=OWNER_BYTES_MAX).contains(&it.owner.len())
                    && LOCK_TTL_MS.contains(&it.ttl_ms);
                let acquire = || model.acquire(&it.name, &it.owner, found.unwrap_or(0));
                let token = is_valid.then(acquire).ok_or(Code::InvalidArgument);
                token.map(Option::unwrap_or_default)
            }
            LockCall::Renew(token) if model.is_held(&LOCK, *token) => Ok(0),
            LockCall::Renew(_) => Err(Code::FailedPrecondition),
            LockCall::Release(token) => Ok(model.release(&LOCK, *token).into()),
            LockCall::Inspect => Ok(model.locks.get(&LOCK).map_or(0, |(_, token)| *token)),
        };
        self.compare(call, &expected, &found);
        Ok(())
    }

    /// Releases the generator's lock, whichever owner holds it. Returns whether that is certain.
    pub(super) async fn free_lock(&mut self) -> bool {
        self.model.locks.remove(&LOCK);
        let free = async {
            let token = call_lock(self.channel(0), &LockCall::Inspect).await?;
            call_lock(self.channel(0), &LockCall::Release(token)).await
        };
        within("freeing the lock", free).await.is_ok()
    }

    /// Only the leader serves this service, so every node is asked.
    pub(super) async fn check_classic(
        &mut self,
        key: &'static str,
        value: &'static str,
    ) -> Checked {
        for (request, expected) in
            [(format!("SET {key} {value}"), "SUCCESS"), (format!("GET {key}"), value)]
        {
            let mut found = None;
            for node in 0..self.deployment.frontends.len() {
                let (mut client, request) =
                    (ClassicClient::new(self.channel(node)), request.clone());
                let reply =
                    within("a call", client.serve_client(ServeClientArgs { request })).await;
                reply.as_ref().map_or_else(|it| uninterrupted(it.code()), |_| Ok(()))?;
                let reply = reply.unwrap().into_inner();
                if reply.success {
                    found = Some(reply.data);
                    break;
                }
            }
            self.compare(&request, &expected, &found.ok_or(Interrupted)?.as_str());
        }
        self.model.put(&key.into(), value.into(), None);
        // A `SET` that failed at one node may still have been executed.
        self.model.blur_version(key.as_bytes());
        self.check_unary(0, &Operation::Get(get(key.into()))).await.map(drop)
    }
}

const fn uninterrupted(code: Code) -> Checked {
    match code {
        Code::Aborted | Code::Unavailable => Err(Interrupted),
        _ => Ok(()),
    }
}

/// The call's result as a number: a fencing token, or whether the lock was released.
async fn call_lock(channel: Channel, call: &LockCall) -> Result<u64, Status> {
    let (mut client, name) = (LockClient::new(channel), LOCK);
    match call.clone() {
        LockCall::Acquire(request) => Ok(client.acquire(request).await?.into_inner().token),
        LockCall::Renew(token) => {
            let request = lock::RenewRequest { name, token, ttl_ms: LOCK_HOUR_MS };
            client.renew(request).await.map(|_| 0)
        }
        LockCall::Release(token) => {
            let who = Some(Who::Token(token));
            let response = client.release(lock::ReleaseRequest { name, who }).await;
            response.map(|it| it.into_inner().released.into())
        }
        LockCall::Inspect => {
            let response = client.inspect(lock::InspectRequest { name }).await;
            response.map(Response::into_inner).map(|it| it.token)
        }
    }
}

pub(super) const fn acquire(name: Bytes, owner: Bytes, ttl_ms: u64) -> LockCall {
    LockCall::Acquire(lock::AcquireRequest { name, owner, ttl_ms, wait_ms: 0 })
}

fn batch(operations: &[Operation]) -> pb::BatchRequest {
    let operations = wrapped(operations.iter().cloned());
    pb::BatchRequest { operations }
}

fn results(response: pb::BatchResponse) -> Vec<GrpcResult> {
    let results = response.results.into_iter();
    results.map(|it| it.result.unwrap()).collect()
}
