//! The service `Kv`.

use core::ops::RangeInclusive;
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use engine::{EngineError, ReadView};
use kv_core::limits::{BATCH_BYTES_MAX, BATCH_REPLY_BYTES_MAX};
use kv_core::{Batch, Reply, ReplyError};
use kv_node::api::accounts::scope_tokens;
use kv_node::api::push::{Cluster, Eviction};
use kv_node::api::visitors::Frontend;
use kv_node::api::{Freshness, Handle, Scope};
use kv_proto::kv::v1 as pb;
use kv_proto::reason::SLOTS_KEY;
use pb::operation::Operation;
use pb::operation_result::Result as OperationResult;
use prost::Message as _;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::deadline::{read_within, within};
use super::operations::{
    check_key, check_range, decode, encode, failure, listing, query, value, weight,
};
use super::stats::{GrpcStats, Method};
use super::{guard, hidden, pipeline, status, txn, watch};

/// The most operations of one batch or transaction.
pub(super) const OPERATIONS_MAX: usize = 10_000;

/// Bytes of the operations that run together, unless a single one has more. Half of a log entry,
/// because commands can be longer than the messages that they come from.
const SEGMENT_BYTES_MAX: usize = BATCH_BYTES_MAX / 2;

/// Serves keys and values.
#[derive(Clone, Debug)]
pub(super) struct KvService {
    pub(super) handle: Handle,
    pub(super) stats: Arc<GrpcStats>,
    /// The frontend is shutting down: long-running calls must end.
    pub(super) closing: tokio::sync::watch::Receiver<bool>,
}

type Answer<T> = Result<Response<T>, Status>;

#[grpc_macros::service]
impl pb::kv_server::Kv for KvService {
    async fn put(&self, request: Request<pb::PutRequest>) -> Answer<pb::PutResponse> {
        let (metadata, _, body) = request.into_parts();
        let slots = self.session_slots(body.once.as_ref(), &body.key);
        let answer = within(&metadata, async {
            match self.one(Operation::Put(body)).await? {
                OperationResult::Put(done) => Ok(done),
                other => Err(unexpected(&other)),
            }
        });
        with_slots(self.counted(Method::Put, 1, answer.await), slots)
    }

    async fn get(&self, request: Request<pb::GetRequest>) -> Answer<pb::GetResponse> {
        let (metadata, _, body) = request.into_parts();
        let answer = read_within(&metadata, async {
            check_get(&body)?;
            let scope = Scope::Keys(&[&body.key]);
            let freshness = freshness(body.consistency, body.max_staleness_ms)?;
            guard::allow_read(&self.handle, scope)?;
            if let Some(found) = self.read(freshness, scope, |view| get(view, &body.key)).await? {
                return found;
            }
            match self.one(Operation::Get(body)).await? {
                OperationResult::Get(done) => Ok(done),
                other => Err(unexpected(&other)),
            }
        });
        self.counted(Method::Get, 1, answer.await)
    }

    async fn append(&self, request: Request<pb::AppendRequest>) -> Answer<pb::AppendResponse> {
        let (metadata, _, body) = request.into_parts();
        let slots = self.session_slots(body.once.as_ref(), &body.key);
        let answer = within(&metadata, async {
            match self.one(Operation::Append(body)).await? {
                OperationResult::Append(done) => Ok(done),
                other => Err(unexpected(&other)),
            }
        });
        with_slots(self.counted(Method::Append, 1, answer.await), slots)
    }

    async fn delete(&self, request: Request<pb::DeleteRequest>) -> Answer<pb::DeleteResponse> {
        let (metadata, _, body) = request.into_parts();
        let slots =
            self.session_slots(body.once.as_ref(), body.keys.first().map_or(&[], |key| key));
        let answer = within(&metadata, async {
            match self.one(Operation::Delete(body)).await? {
                OperationResult::Delete(done) => Ok(done),
                other => Err(unexpected(&other)),
            }
        });
        with_slots(self.counted(Method::Delete, 1, answer.await), slots)
    }

    async fn compare_and_set(
        &self,
        request: Request<pb::CompareAndSetRequest>,
    ) -> Answer<pb::CompareAndSetResponse> {
        let (metadata, _, body) = request.into_parts();
        let slots = self.session_slots(body.once.as_ref(), &body.key);
        let answer = within(&metadata, async {
            match self.one(Operation::CompareAndSet(body)).await? {
                OperationResult::CompareAndSet(done) => Ok(done),
                other => Err(unexpected(&other)),
            }
        });
        with_slots(self.counted(Method::CompareAndSet, 1, answer.await), slots)
    }

    async fn list(&self, request: Request<pb::ListRequest>) -> Answer<pb::ListResponse> {
        let (metadata, _, mut body) = request.into_parts();
        let answer = read_within(&metadata, async {
            check_list(&body)?;
            guard::allow_list(&self.handle, &body.prefix, body.keys_only)?;
            loop {
                let mut page = self.page(&body).await?;
                hidden::in_listing(&self.handle, &body, &mut page)?;
                if !page.entries.is_empty() || page.next.is_empty() {
                    return Ok(page);
                }
                body.after = page.next;
            }
        });
        self.counted(Method::List, 1, answer.await)
    }

    async fn txn(&self, request: Request<pb::TxnRequest>) -> Answer<pb::TxnResponse> {
        let (metadata, _, body) = request.into_parts();
        let count = (body.success.len() + body.failure.len()) as u64;
        let mut slots = None;
        let answer = within(&metadata, async {
            let mut batch = Batch::new();
            txn::encode(&body, &mut batch)?;
            if self.handle.database().is_sharded() {
                let key = batch.each().find_map(|(command, _)| command.first_key());
                slots = self.session_slots(body.once.as_ref(), key.unwrap_or_default());
            }
            let replies = self.execute(batch).await?;
            let mut response = txn::decode(&body, replies)?;
            hidden::in_transaction(&self.handle, &body, &mut response).map(|()| response)
        });
        let answer = answer.await;
        with_slots(self.counted(Method::Txn, count, answer), slots)
    }

    async fn batch(&self, request: Request<pb::BatchRequest>) -> Answer<pb::BatchResponse> {
        let (metadata, _, body) = request.into_parts();
        let count = body.operations.len() as u64;
        let answer = within(&metadata, self.run(body)).await;
        self.counted(Method::Batch, count, answer)
    }

    type PipelineStream = ReceiverStream<Result<pb::BatchResponse, Status>>;

    async fn pipeline(
        &self,
        request: Request<Streaming<pb::BatchRequest>>,
    ) -> Answer<Self::PipelineStream> {
        let (answers, stream) = mpsc::channel(pipeline::ANSWERS_MAX);
        let serving = pipeline::serve(self.clone(), request.into_inner(), answers);
        tokio::spawn(guard::for_caller(serving));
        self.counted(Method::Pipeline, 0, Ok(Response::new(ReceiverStream::new(stream))))
    }

    type WatchStream = ReceiverStream<Result<pb::WatchResponse, Status>>;

    async fn watch(&self, request: Request<pb::WatchRequest>) -> Answer<Self::WatchStream> {
        let begun = watch::begin(self, request.into_inner()).await;
        let answer = begun.map(|watch| {
            let (answers, stream) = mpsc::channel(watch::ANSWERS_MAX);
            let serving = watch.serve(self.handle.clone(), self.closing.clone(), answers);
            tokio::spawn(guard::for_caller(serving));
            Response::new(ReceiverStream::new(stream))
        });
        self.counted(Method::Watch, 0, answer)
    }
}

impl KvService {
    fn counted<T>(&self, method: Method, operations: u64, mut answer: Answer<T>) -> Answer<T> {
        self.stats.record(method, operations, answer.is_err());
        if let Err(status) = &answer {
            self.count_error(status);
        }
        if let Ok(response) = &mut answer
            && !self.handle.database().takes_read_leases()
        {
            // So that clients go to the leader next time, unless this node serves their reads.
            status::name_leader(response.metadata_mut(), &self.handle);
        }
        answer
    }

    /// The slots in which the next write of a session frees the reply to its write of `key`.
    fn session_slots(&self, once: Option<&pb::Once>, key: &[u8]) -> Option<RangeInclusive<u16>> {
        let database = self.handle.database();
        let is_wanted = database.is_sharded() && once.is_some_and(|once| once.sequence > 0);
        is_wanted.then(|| database.slots_around(key))?
    }

    #[cold]
    fn count_error(&self, status: &Status) {
        let code = format!("{:?}", status.code());
        self.handle.monitor().recorder().count_error(Frontend::Grpc, code.as_bytes());
    }

    fn eviction(&self) -> &Eviction {
        Cluster(self.handle.database()).eviction()
    }

    /// Counts operations of a pipeline, which is one call however long it lasts.
    pub(super) fn count_pipelined(&self, operations: usize) {
        self.stats.add_operations(operations as u64);
    }

    /// One page of a listing, with the keys of all databases.
    async fn page(&self, request: &pb::ListRequest) -> Result<pb::ListResponse, Status> {
        let freshness = freshness(request.consistency, request.max_staleness_ms)?;
        let prepared = self.handle.database().prepare_listing(&query(request)).await;
        let _prepared = prepared.map_err(|error| status::of_engine(&error))?;
        let scope = Scope::Prefix(&request.prefix);
        if let Some(found) = self.read(freshness, scope, |view| list(view, request)).await? {
            return Ok(found);
        }
        match self.one(Operation::List(request.clone())).await? {
            OperationResult::List(done) => Ok(done),
            other => Err(unexpected(&other)),
        }
    }

    /// Runs one write.
    async fn one(&self, operation: Operation) -> Result<OperationResult, Status> {
        let mut batch = Batch::new();
        encode(&operation, &mut batch)?;
        let replies = self.execute(batch).await?;
        let reply = replies.first().ok_or_else(|| Status::internal("a reply is missing"))?;
        decode(&operation, reply)
    }

    async fn execute(&self, batch: Batch) -> Result<Vec<Reply>, Status> {
        guard::allow_batch(&self.handle, &batch)?;
        self.eviction().admit(&batch).await.map_err(status::of_limit)?;
        self.handle.monitor().recorder().sample_batch(&batch);
        let user = guard::caller(&self.handle)?;
        let batch = scope_tokens(self.handle.database(), user.as_deref(), batch);
        let replies = if self.handle.database().is_sharded() {
            // A cancelled call must not abandon a two-phase commit with its locks.
            let handle = self.handle.clone();
            let task = tokio::spawn(async move { handle.database().execute(batch).await });
            task.await.unwrap_or(Err(kv_node::api::ExecuteError::Unknown))
        } else {
            self.handle.database().execute(batch).await
        };
        replies.map_err(|error| status::of_execute(error, &self.handle))
    }

    /// Reads from a view; `None` if the read must be routed. The caller has checked the permissions.
    async fn read<T>(
        &self,
        freshness: Freshness,
        scope: Scope<'_>,
        read: impl FnOnce(&ReadView<'_>) -> Result<T, EngineError>,
    ) -> Result<Option<T>, Status> {
        let view = self.handle.database().reads(freshness).view(|| scope.into()).await;
        let view = view.map_err(|error| status::of_read(error, &self.handle))?;
        if let (Some(_), Scope::Keys(keys)) = (&view, scope) {
            self.eviction().touch(keys.iter().copied());
            self.handle.monitor().recorder().sample(keys.iter().copied());
        }
        view.map(|view| read(&view)).transpose().map_err(|error| status::of_engine(&error))
    }

    /// Runs a batch: adjacent writes together, each read after the writes that precede it.
    pub(super) async fn run(&self, request: pb::BatchRequest) -> Result<pb::BatchResponse, Status> {
        let operations = request.operations;
        let count = weight(&operations);
        if count > OPERATIONS_MAX {
            return Err(Status::invalid_argument(format!(
                "{count} operations exceed the limit of {OPERATIONS_MAX}"
            )));
        }
        let mut results = Vec::with_capacity(operations.len());
        let (mut rest, mut returned) = (operations.as_slice(), 0);
        while !rest.is_empty() {
            let reads = self.is_allowed_get(&rest[0]);
            let mut bytes = 0;
            let ends = |next: &pb::Operation| {
                bytes += next.encoded_len();
                self.is_allowed_get(next) != reads || bytes > SEGMENT_BYTES_MAX
            };
            let end = rest.iter().position(ends).unwrap_or(rest.len()).max(1);
            let (segment, tail) = rest.split_at(end);
            let start = results.len();
            if reads && returned > BATCH_REPLY_BYTES_MAX {
                results.extend(segment.iter().map(|_| Err(too_much_read())));
            } else if reads {
                self.run_reads(segment, &mut results).await;
            } else {
                self.run_writes(segment, &mut results).await;
            }
            returned += (results[start..].iter().flatten())
                .map(OperationResult::encoded_len)
                .sum::<usize>();
            rest = tail;
        }
        results.iter().filter_map(|it| it.as_ref().err()).for_each(|it| self.count_error(it));
        let results = results
            .into_iter()
            .map(|result| pb::OperationResult {
                result: Some(result.unwrap_or_else(|status| failure(&status))),
            })
            .collect();
        Ok(pb::BatchResponse { results })
    }

    fn is_allowed_get(&self, operation: &pb::Operation) -> bool {
        let Some(Operation::Get(get)) = &operation.operation else {
            return false;
        };
        check_get(get).is_ok() && guard::allow_read(&self.handle, Scope::Keys(&[&get.key])).is_ok()
    }

    /// Adds an operation to a batch if it may run, so that a refusal fails no other one.
    fn encode_allowed(&self, operation: &Operation, batch: &mut Batch) -> Result<(), Status> {
        check_read(operation)?;
        let is_unrestricted = guard::caller(&self.handle)?.is_none_or(|it| it.is_unrestricted());
        if is_unrestricted && !self.eviction().is_refusing() {
            return encode(operation, batch);
        }
        let mut one = Batch::new();
        encode(operation, &mut one)?;
        guard::allow_batch(&self.handle, &one)?;
        self.eviction().check(&one).map_err(status::of_limit)?;
        batch.append(&one);
        Ok(())
    }

    async fn run_reads(
        &self,
        segment: &[pb::Operation],
        results: &mut Vec<Result<OperationResult, Status>>,
    ) {
        let requests: Vec<&pb::GetRequest> = segment
            .iter()
            .filter_map(|operation| match &operation.operation {
                Some(Operation::Get(get)) => Some(get),
                _ => None,
            })
            .collect();
        // All reads of the segment use the strictest consistency that any of them requests.
        // `is_allowed_get` has refused the invalid ones.
        let requested = requests.iter().map(|get| freshness(get.consistency, get.max_staleness_ms));
        let freshness = requested.map(Result::unwrap_or_default).min().unwrap_or_default();
        let keys: Vec<&[u8]> = requests.iter().map(|request| &*request.key).collect();
        let read = |view: &ReadView<'_>| {
            view.warm(&keys);
            let mut bytes = 0;
            let within_limit = |key: &&[u8]| {
                if bytes > BATCH_REPLY_BYTES_MAX {
                    return Ok(Err(too_much_read()));
                }
                let found = get(view, key)?;
                bytes += found.as_ref().map_or(0, pb::GetResponse::encoded_len);
                Ok(found)
            };
            keys.iter().map(within_limit).collect::<Result<Vec<_>, EngineError>>()
        };
        match self.read(freshness, Scope::Keys(&keys), read).await {
            Ok(Some(found)) => {
                results.extend(found.into_iter().map(|get| get.map(OperationResult::Get)));
            }
            Ok(None) => self.run_writes(segment, results).await,
            Err(status) => results.extend(segment.iter().map(|_| Err(status.clone()))),
        }
    }

    async fn run_writes(
        &self,
        segment: &[pb::Operation],
        results: &mut Vec<Result<OperationResult, Status>>,
    ) {
        let mut batch = Batch::new();
        let encoded: Vec<Result<(), Status>> = segment
            .iter()
            .map(|operation| match &operation.operation {
                Some(operation) => self.encode_allowed(operation, &mut batch),
                None => Err(Status::invalid_argument("an operation is missing")),
            })
            .collect();
        let outcome = if batch.is_empty() { Ok(Vec::new()) } else { self.execute(batch).await };
        let mut replies = outcome.as_ref().map(|replies| replies.iter());
        for (operation, encoded) in segment.iter().zip(encoded) {
            let result = match (encoded, &mut replies, &operation.operation) {
                (Err(refused), _, _) => Err(refused),
                (Ok(()), Err(status), _) => Err(Status::clone(status)),
                (Ok(()), Ok(replies), Some(operation)) => match replies.next() {
                    Some(reply) => decode(operation, reply).and_then(|mut result| {
                        hidden::in_result(&self.handle, operation, &mut result).map(|()| result)
                    }),
                    None => Err(Status::internal("a reply is missing")),
                },
                (Ok(()), Ok(_), None) => Err(Status::internal("an operation is missing")),
            };
            results.push(result);
        }
    }
}

fn with_slots<T>(mut answer: Answer<T>, slots: Option<RangeInclusive<u16>>) -> Answer<T> {
    if let (Ok(response), Some(slots)) = (&mut answer, slots) {
        let value = format!("{}-{}", slots.start(), slots.end()).parse();
        let value = value.expect("digits are valid metadata");
        response.metadata_mut().insert(SLOTS_KEY, value);
    }
    answer
}

/// Validates a read before its path is chosen, so that every topology refuses the same ones.
fn check_read(operation: &Operation) -> Result<(), Status> {
    match operation {
        Operation::Get(get) => check_get(get),
        Operation::List(list) => check_list(list),
        _ => Ok(()),
    }
}

fn check_get(request: &pb::GetRequest) -> Result<(), Status> {
    check_key(&request.key)?;
    freshness(request.consistency, request.max_staleness_ms).map(drop)
}

fn check_list(request: &pb::ListRequest) -> Result<(), Status> {
    check_range(request)?;
    freshness(request.consistency, request.max_staleness_ms).map(drop)
}

fn too_much_read() -> Status {
    status::of_reply(ReplyError::AnswerTooLarge)
}

fn unexpected(result: &OperationResult) -> Status {
    Status::internal(format!("the reply has the wrong kind: {result:?}"))
}

fn freshness(consistency: i32, max_staleness_ms: u64) -> Result<Freshness, Status> {
    let consistency = pb::Consistency::try_from(consistency)
        .map_err(|_| Status::invalid_argument(format!("unknown consistency {consistency}")))?;
    Ok(match (consistency, max_staleness_ms) {
        (pb::Consistency::Unspecified | pb::Consistency::Linearizable, _) => {
            Freshness::Linearizable
        }
        (pb::Consistency::Stale, _) => Freshness::Any,
        (pb::Consistency::BoundedStale, 0) => {
            return Err(Status::invalid_argument(
                "a bounded read needs a staleness bound: max_staleness_ms is missing",
            ));
        }
        (pb::Consistency::BoundedStale, millis) => Freshness::Within(Duration::from_millis(millis)),
    })
}

fn get(view: &ReadView<'_>, key: &[u8]) -> Result<Result<pb::GetResponse, Status>, EngineError> {
    let found = view.get(key)?;
    if found.as_ref().is_some_and(|it| it.meta.kind.is_collection()) {
        return Ok(Err(status::of_reply(ReplyError::WrongType)));
    }
    Ok(Ok(pb::GetResponse {
        value: found
            .map(|found| value(view.time(), Bytes::copy_from_slice(&found.value), found.meta)),
    }))
}

fn list(view: &ReadView<'_>, request: &pb::ListRequest) -> Result<pb::ListResponse, EngineError> {
    let page = listing(view.list(&query(request))?, request.keys_only);
    let revision = view.applied().get();
    Ok(pb::ListResponse { revision, ..page })
}
