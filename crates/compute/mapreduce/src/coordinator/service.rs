//! The gRPC services, which decode requests into inputs of the event loop.

use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use mapreduce_core::{Epoch, Event, FromWorker, WorkerId};
use mapreduce_data::storage;
use tokio::sync::{mpsc, oneshot, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::coordinator::driver::Input;
use crate::coordinator::history;
use crate::error::Error;
use crate::spec::{JobRequest, State};
use crate::wire::v1::coordinator_server::Coordinator;
use crate::wire::v1::{
    CoordinatorMessage, Hello, KillReply, KillRequest, ListReply, ListRequest, LogLine,
    LogsRequest, StatusReply, SubmitReply, SubmitRequest, WatchRequest, WorkerMessage,
    worker_message,
};
use crate::wire::{decode, encode};
use crate::{formats, limits};

/// The services of a coordinator.
#[derive(Debug)]
pub(crate) struct Service {
    /// The event loop, while this coordinator leads.
    leading: watch::Receiver<Option<mpsc::Sender<Input>>>,
    /// How long to wait for it: an embedded store opens soon, but another coordinator may keep
    /// leading.
    leader_timeout: Duration,
    /// The error after that time.
    not_leading: &'static str,
    /// The directory for histories before they are uploaded to an object store.
    scratch: PathBuf,
    connections: AtomicU64,
}

impl Service {
    pub(crate) const fn new(
        leading: watch::Receiver<Option<mpsc::Sender<Input>>>,
        (leader_timeout, not_leading): (Duration, &'static str),
        scratch: PathBuf,
    ) -> Self {
        Self { leading, leader_timeout, not_leading, scratch, connections: AtomicU64::new(1) }
    }

    /// Returns the event loop, waiting briefly for the store to open. A standby returns an error.
    async fn leading(&self) -> Result<mpsc::Sender<Input>, Status> {
        let mut leading = self.leading.clone();
        let wait = async {
            let found = leading.wait_for(Option::is_some).await;
            found.map(|inputs| inputs.clone())
        };
        match tokio::time::timeout(self.leader_timeout, wait).await {
            Ok(Ok(Some(inputs))) => Ok(inputs),
            Ok(_) => Err(Status::unavailable("the coordinator is stopping")),
            Err(_) => Err(Status::unavailable(self.not_leading)),
        }
    }

    async fn ask<T>(&self, input: Input, reply: oneshot::Receiver<T>) -> Result<T, Status> {
        let gone = |()| Status::unavailable("the coordinator is stopping, or was just replaced");
        let inputs = self.leading().await?;
        inputs.send(input).await.map_err(|_| gone(()))?;
        reply.await.map_err(|_| gone(()))
    }

    async fn watch(&self, job: String) -> Result<watch::Receiver<crate::spec::Status>, Status> {
        let (reply, answer) = oneshot::channel();
        let input = Input::Watch { job: job.clone(), reply };
        let found = self.ask(input, answer).await?;
        found.ok_or_else(|| Status::not_found(format!("there is no job {job}")))
    }
}

fn status_of(error: &Error) -> Status {
    let mut status = Status::failed_precondition(error.line());
    // The hint is sent separately from the message.
    if let Some(hint) = error.advice()
        && let Ok(value) = hint.parse()
    {
        status.metadata_mut().insert("hint", value);
    }
    status
}

#[grpc_macros::service]
impl Coordinator for Service {
    type WorkStream = ReceiverStream<Result<CoordinatorMessage, Status>>;
    type WatchStream = ReceiverStream<Result<StatusReply, Status>>;
    type LogsStream = ReceiverStream<Result<LogLine, Status>>;

    async fn work(
        &self,
        request: Request<Streaming<WorkerMessage>>,
    ) -> Result<Response<Self::WorkStream>, Status> {
        let inputs = self.leading().await?;
        let mut messages = request.into_inner();
        let first = messages.message().await?.and_then(|message| message.kind);
        let Some(worker_message::Kind::Hello(hello)) = first else {
            return Err(Status::invalid_argument("the first message is not a hello"));
        };
        if hello.format != formats::JOB {
            return Err(Status::invalid_argument(format!(
                "the worker uses format {}, and this coordinator {}: run the same version",
                hello.format,
                formats::JOB
            )));
        }
        let connection = self.connections.fetch_add(1, Ordering::Relaxed);
        let (sender, receiver) = mpsc::channel(limits::TO_WORKER_MAX);
        let held = decode(&hello.held).map_err(|e| Status::invalid_argument(e.line()))?;
        let worker = WorkerId(hello.worker);
        let input = Input::Connected {
            connection,
            hello: Hello { held: bytes::Bytes::new(), ..hello },
            held,
            sender,
        };
        let gone = |_| Status::unavailable("the coordinator is stopping");
        inputs.send(input).await.map_err(gone)?;
        tokio::spawn(listen(inputs, messages, connection, worker));
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn submit(
        &self,
        request: Request<SubmitRequest>,
    ) -> Result<Response<SubmitReply>, Status> {
        let request = request.into_inner();
        if request.format != formats::JOB {
            return Err(Status::invalid_argument("unknown format: run the same version"));
        }
        let job: JobRequest =
            decode(&request.request).map_err(|e| Status::invalid_argument(e.line()))?;
        let (reply, answer) = oneshot::channel();
        let (files, request) = (request.files, Box::new(job));
        let result = self.ask(Input::Submit { request, files, reply }, answer).await?;
        let job = result.map_err(|error| status_of(&error))?;
        Ok(Response::new(SubmitReply { job }))
    }

    async fn list(&self, _: Request<ListRequest>) -> Result<Response<ListReply>, Status> {
        let (reply, answer) = oneshot::channel();
        let jobs = self.ask(Input::List(reply), answer).await?;
        let jobs: Result<Vec<_>, Error> = jobs.iter().map(encode).collect();
        let jobs = jobs.map_err(|error| status_of(&error))?;
        Ok(Response::new(ListReply { jobs }))
    }

    async fn watch(
        &self,
        request: Request<WatchRequest>,
    ) -> Result<Response<Self::WatchStream>, Status> {
        let WatchRequest { job, once } = request.into_inner();
        let mut statuses = Self::watch(self, job).await?;
        let (sender, receiver) = mpsc::channel(1);
        tokio::spawn(async move {
            loop {
                let status = statuses.borrow_and_update().clone();
                let last = once || matches!(status.summary.state, State::Ended(_));
                let reply = encode(&status)
                    .map(|status| StatusReply { status })
                    .map_err(|error| status_of(&error));
                if sender.send(reply).await.is_err() || last || statuses.changed().await.is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }

    async fn kill(&self, request: Request<KillRequest>) -> Result<Response<KillReply>, Status> {
        let KillRequest { job, reason } = request.into_inner();
        let statuses = match Self::watch(self, job.clone()).await {
            Err(status) if status.code() != tonic::Code::NotFound => return Err(status),
            // The kill has the better error for an unknown job.
            found => found,
        };
        // It may have been replaced by a rerun.
        let job = statuses.as_ref().map_or(job, |it| it.borrow().summary.id.clone());
        let (reply, answer) = oneshot::channel();
        let input = Input::Kill { job, reason, reply };
        let result = self.ask(input, answer).await?;
        result.map_err(|error| status_of(&error))?;
        let mut statuses = statuses?;
        // The next leader knows of the kill only once the job's end is stored.
        let ended = statuses.wait_for(|it| matches!(it.summary.state, State::Ended(_)));
        if ended.await.is_err() {
            let error = Error::new("the coordinator stopped leading, and the job may continue");
            return Err(status_of(
                &error.hint("check with `kontiki mr status`, and kill it again"),
            ));
        }
        Ok(Response::new(KillReply {}))
    }

    async fn logs(
        &self,
        request: Request<LogsRequest>,
    ) -> Result<Response<Self::LogsStream>, Status> {
        let statuses = Self::watch(self, request.into_inner().job).await?;
        let own = statuses.borrow().summary.clone();
        let (reply, answer) = oneshot::channel();
        let all = self.ask(Input::List(reply), answer).await?;
        let (job, output) = (own.id, own.output);
        let mut sharing = all.into_iter().filter(|it| it.output == output);
        let later = sharing.find(|it| it.submitted_ms > own.submitted_ms);
        let scratch = self.scratch.join(&job);
        let (sender, receiver) = mpsc::channel(limits::CHUNKS_MAX);
        tokio::task::spawn_blocking(move || {
            let storage = storage::open(&output).map_err(Error::from);
            let found = storage.and_then(|storage| match later {
                Some(later) => history::find_earlier(&*storage, &job, &later.id),
                None => history::find(&*storage, &scratch),
            });
            let entries = match found {
                Ok(entries) => entries,
                Err(error) => {
                    let _gone = sender.blocking_send(Err(status_of(&error)));
                    return;
                }
            };
            let start = entries.first().map_or(0, |entry| entry.at);
            // `Reported` is only for the timeline: the attempt's end follows immediately.
            let is_reported = |entry: &history::Entry| {
                !matches!(entry.what, history::EntryContent::Event(Event::Reported { .. }))
            };
            for entry in entries.into_iter().filter(is_reported) {
                let text = entry.line(start);
                if sender.blocking_send(Ok(LogLine { text })).is_err() {
                    return;
                }
            }
        });
        Ok(Response::new(ReceiverStream::new(receiver)))
    }
}

/// Forwards a worker's messages until its connection closes.
async fn listen(
    inputs: mpsc::Sender<Input>,
    mut messages: Streaming<WorkerMessage>,
    connection: u64,
    worker: WorkerId,
) {
    loop {
        let envelope = match messages.message().await {
            Ok(Some(message)) => match message.kind {
                Some(worker_message::Kind::Envelope(envelope)) => envelope,
                _ => continue,
            },
            Ok(None) => break,
            Err(status) => {
                tracing::debug!(%worker, %status, "a worker's connection broke");
                break;
            }
        };
        let message: FromWorker = match decode(&envelope.body) {
            Ok(message) => message,
            Err(error) => {
                tracing::warn!(%worker, "disconnecting a worker: {}", error.line());
                break;
            }
        };
        let input = Input::Said {
            connection,
            worker,
            job: envelope.job,
            epoch: Epoch(envelope.epoch),
            message,
        };
        if inputs.send(input).await.is_err() {
            return;
        }
    }
    let _gone = inputs.send(Input::Disconnected { connection, worker }).await;
}
