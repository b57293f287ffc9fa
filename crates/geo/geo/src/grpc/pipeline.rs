//! `Query.Pipeline`: a stream of batches in one call.

use actors::{ActorRef, Reply};
use bytes::Bytes;
use tokio::sync::{mpsc, oneshot, watch};
use tonic::{Status, Streaming};

use crate::actors::{Answer, Answers, Batch, Operation, QueryMessage};
use crate::grpc::{key, session_of, status_of, value};
use crate::proto as pb;
use crate::proto::operation::Operation as Wanted;
use crate::users::Caller;

/// The limit on one client's batches in flight. No more are read until it reads replies.
const BATCHES_MAX: usize = 64;

type Response = Result<pb::PipelineResponse, Status>;

/// A batch's reply, and the session token that it came with.
type Asked = (oneshot::Receiver<Answers>, Bytes);

/// Starts the response stream.
pub(super) fn start(
    actor: ActorRef<QueryMessage>,
    caller: Caller,
    requests: Streaming<pb::PipelineRequest>,
) -> mpsc::Receiver<Response> {
    let (responses, answers) = mpsc::channel(BATCHES_MAX);
    let (asked, mut waiting) = mpsc::channel(BATCHES_MAX);
    let answered = watch::Sender::new(0);
    tokio::spawn(ask(actor, caller, requests, asked, answered.subscribe()));
    tokio::spawn(async move {
        while let Some(answer) = waiting.recv().await {
            let (response, is_last) = match answer {
                Ok(answer) => (response(answer).await, false),
                Err(status) => (Err(status), true),
            };
            answered.send_modify(|count| *count += 1);
            if responses.send(response).await.is_err() || is_last {
                return;
            }
        }
    });
    answers
}

/// Passes requests to the actor, and their pending replies to the response stream.
async fn ask(
    actor: ActorRef<QueryMessage>,
    caller: Caller,
    mut requests: Streaming<pb::PipelineRequest>,
    asked: mpsc::Sender<Result<Asked, Status>>,
    mut answered: watch::Receiver<u64>,
) {
    let mut last_write = 0;
    for number in 1.. {
        let batch = match requests.message().await {
            Ok(Some(request)) => batch_of(&caller, request),
            Ok(None) => return,
            Err(status) => Err(status),
        };
        if let Ok((batch, _)) = &batch {
            // A batch without writes would not wait behind those that are being logged.
            if batch.operations.iter().any(Operation::writes) {
                last_write = number;
            } else if answered.wait_for(|it| *it >= last_write).await.is_err() {
                return;
            }
        }
        let answer = match batch {
            Ok((batch, answer)) => match actor.send(QueryMessage::Serve(batch, None)).await {
                Ok(()) => Ok(answer),
                Err(_) => Err(Status::unavailable("the region is stopping")),
            },
            Err(status) => Err(status),
        };
        let is_last = answer.is_err();
        if asked.send(answer).await.is_err() || is_last {
            return;
        }
    }
}

fn batch_of(caller: &Caller, request: pb::PipelineRequest) -> Result<(Batch, Asked), Status> {
    let session = session_of(&request.session)?;
    let account = caller.account()?;
    let operation = |operation: pb::Operation| {
        let allowed = match &operation.operation {
            Some(Wanted::Get(key)) => account.allow("get", &[key]),
            Some(Wanted::Put(put)) => account.allow("set", &[&put.key]),
            Some(Wanted::Delete(key)) => account.allow("del", &[key]),
            None => Ok(()),
        };
        allowed.map_err(Status::permission_denied)?;
        Ok(match operation.operation {
            Some(Wanted::Get(key)) => Operation::Get(key),
            Some(Wanted::Put(put)) => Operation::Put(key(put.key)?, Some(value(&put.value)?)),
            Some(Wanted::Delete(name)) => Operation::Put(key(name)?, None),
            None => return Err(Status::invalid_argument("an operation is empty")),
        })
    };
    let operations = request.operations.into_iter().map(operation);
    let operations = operations.collect::<Result<_, Status>>()?;
    let (reply, answer) = Reply::channel();
    let batch = Batch { session, operations, reply };
    Ok((batch, (answer, request.session)))
}

/// The most bytes of values in one response.
const RESPONSE_BYTES_MAX: usize = 256 << 20;

async fn response((answer, session): Asked) -> Response {
    let outcome = answer.await;
    let outcome =
        outcome.map_err(|_| Status::aborted("the outcome is unknown: the actor failed"))?;
    Ok(match outcome {
        Ok((answers, session)) => {
            let mut results: Vec<_> = answers.into_iter().map(result).collect();
            let mut error = String::new();
            if results.iter().map(|it| it.value.len()).sum::<usize>() > RESPONSE_BYTES_MAX {
                results.clear();
                error += "the values exceed 256 MiB: read fewer at once; any writes were executed";
            }
            pb::PipelineResponse { results, error, session: session.encode() }
        }
        Err(refusal) => pb::PipelineResponse {
            error: status_of(&refusal).message().to_owned(),
            // An empty token would end the client's session.
            session,
            results: Vec::new(),
        },
    })
}

fn result(answer: Answer) -> pb::Result {
    match answer {
        Answer::Value(Some(value)) => pb::Result { found: true, value },
        _ => pb::Result::default(),
    }
}
