//! `Kv.Pipeline`: a stream of batches in one call.
//!
//! All requests that have arrived when the previous batch is answered run as one batch. So a
//! pipelining client pays for one log entry, and one response on the wire may carry the results of
//! many requests. Memory is bounded by the stream's flow-control window for requests, and by
//! [`ANSWERS_MAX`] for responses: a client that reads no responses gets backpressure.

use core::future::poll_fn;
use core::pin::Pin;
use core::task::Poll;

use kv_proto::kv::v1 as pb;
use tokio::sync::mpsc;
use tokio_stream::Stream as _;
use tonic::{Status, Streaming};

use super::guard::require_current_users;
use super::kv_service::{KvService, OPERATIONS_MAX};
use super::operations::weight;
use super::status::rejected;

/// The most responses queued for the client.
pub(super) const ANSWERS_MAX: usize = 64;

type Next = Option<Result<pb::BatchRequest, Status>>;

/// Requests that run together.
#[derive(Debug, Default)]
struct Batched {
    operations: Vec<pb::Operation>,
    /// Their weight against the limit of a batch.
    weight: usize,
    /// How many of them belong to each request.
    counts: Vec<usize>,
    /// The stream's next item, if it cannot join this batch.
    then: Option<Next>,
}

impl Batched {
    /// Adds a request, or defers it to the next batch.
    fn take(&mut self, request: pb::BatchRequest) {
        let weight = weight(&request.operations);
        if self.counts.is_empty() || self.weight + weight <= OPERATIONS_MAX {
            self.weight += weight;
            self.counts.push(request.operations.len());
            self.operations.extend(request.operations);
        } else {
            self.then = Some(Some(Ok(request)));
        }
    }
}

/// Runs until the client ends its stream, disconnects or breaks the protocol, or the frontend shuts
/// down.
pub(super) async fn serve(
    service: KvService,
    mut requests: Streaming<pb::BatchRequest>,
    answers: mpsc::Sender<Result<pb::BatchResponse, Status>>,
) {
    let mut closing = service.closing.clone();
    let mut pending: Option<Next> = None;
    loop {
        let next = if let Some(next) = pending.take() {
            next
        } else {
            tokio::select! {
                next = poll_fn(|context| Pin::new(&mut requests).poll_next(context)) => next,
                _ = closing.wait_for(|closing| *closing) => Some(Err(Status::unavailable(
                    "the node is shutting down; unanswered batches were not executed",
                ))),
                () = answers.closed() => None,
            }
        };
        let first = match next {
            Some(Ok(first)) => first,
            Some(Err(status)) => {
                // The client may be gone, which is fine.
                drop(answers.send(Err(status)).await);
                return;
            }
            None => return,
        };
        let mut batched = Batched::default();
        batched.take(first);
        fill_batch(&mut requests, &mut batched).await;
        pending = batched.then.take();
        if answer(&service, batched, &answers).await.is_err() {
            return;
        }
    }
}

/// Adds the requests that have already arrived.
async fn fill_batch(requests: &mut Streaming<pb::BatchRequest>, batched: &mut Batched) {
    poll_fn(|context| {
        while batched.then.is_none() && batched.counts.len() < ANSWERS_MAX {
            match Pin::new(&mut *requests).poll_next(context) {
                Poll::Pending => break,
                Poll::Ready(Some(Ok(request))) => batched.take(request),
                Poll::Ready(end) => batched.then = Some(end),
            }
        }
        Poll::Ready(())
    })
    .await;
}

/// Runs the batched requests and answers each, unless the client has disconnected.
async fn answer(
    service: &KvService,
    batched: Batched,
    answers: &mpsc::Sender<Result<pb::BatchResponse, Status>>,
) -> Result<(), mpsc::error::SendError<Result<pb::BatchResponse, Status>>> {
    if let Err(status) = require_current_users(&service.handle).await {
        return answers.send(Err(rejected(status))).await;
    }
    let operations = batched.operations;
    service.count_pipelined(operations.len());
    let mut results = match service.run(pb::BatchRequest { operations }).await {
        Ok(response) => response.results.into_iter(),
        Err(status) => return answers.send(Err(status)).await,
    };
    for count in batched.counts {
        let results = results.by_ref().take(count).collect();
        answers.send(Ok(pb::BatchResponse { results })).await?;
    }
    Ok(())
}
