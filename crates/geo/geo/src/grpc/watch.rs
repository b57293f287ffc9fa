//! `Query.Watch`: the current keys, followed by their changes.

use std::sync::Arc;

use actors::{ActorRef, Reply};
use bytes::Bytes;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tonic::Status;

use crate::actors::{Answer, Batch, Event, Operation, QueryMessage};
use crate::proto as pb;
use crate::users::Caller;

/// The limit on changes queued for one client. A slower client loses its watch, and must restart
/// it.
const EVENTS_MAX: usize = 1 << 16;

/// The same in bytes of keys and values.
const EVENT_BYTES_MAX: usize = 256 << 20;

/// Marks the end of the listing among the changes. An actor's events are all news.
const CAUGHT_UP: Event = Event { key: Bytes::new(), value: None, is_own: false, is_news: false };

type Response = Result<pb::WatchResponse, Status>;

/// Starts the event stream.
pub(super) fn start(
    actor: ActorRef<QueryMessage>,
    caller: Caller,
    request: pb::WatchRequest,
) -> mpsc::Receiver<Response> {
    let (responses, events) = mpsc::channel(64);
    tokio::spawn(async move {
        let prefix = request.prefix.clone();
        let outcome = tokio::select! {
            biased;
            denial = caller.revoked(|it| it.allow_prefix("get", &prefix)) => Err(denial.into()),
            outcome = tell(&actor, request, &responses) => outcome,
        };
        if let Err(status) = outcome {
            // Report the error to the client if it is still connected.
            let _gone = responses.send(Err(status)).await.is_err();
        }
    });
    events
}

async fn tell(
    actor: &ActorRef<QueryMessage>,
    request: pb::WatchRequest,
    to: &mpsc::Sender<Response>,
) -> Result<(), Status> {
    let stopping = |_| Status::unavailable("the region is stopping");
    // Subscribes first, so that changes made during the listing follow it.
    let (watcher, unmeasured) = mpsc::channel::<Event>(EVENTS_MAX);
    let (measured, mut changes) = mpsc::channel(EVENTS_MAX);
    tokio::spawn(limit_bytes(unmeasured, measured));
    // Weak, because the actor ends a slow watch by dropping its sender.
    let queue = watcher.downgrade();
    let watch = QueryMessage::WatchStrings(request.prefix.clone(), watcher);
    actor.send(watch).await.map_err(stopping)?;
    if !request.only_changes {
        let mut after = None;
        while let Some(last) = list(actor, &request.prefix, after.take(), to).await? {
            after = Some(last);
        }
        // Queued changes may be older than the pages, so they must precede `caught_up`.
        let queue = queue.upgrade().ok_or_else(too_slow)?;
        queue.try_send(CAUGHT_UP).map_err(|_| too_slow())?;
    }
    loop {
        let event = tokio::select! {
            event = changes.recv() => event,
            () = to.closed() => return Ok(()),
        };
        let (event, _charge) = event.ok_or_else(too_slow)?;
        let response = pb::WatchResponse {
            key: event.key,
            deleted: event.is_news && event.value.is_none(),
            value: event.value.unwrap_or_default(),
            caught_up: !event.is_news,
        };
        if to.send(Ok(response)).await.is_err() {
            return Ok(());
        }
    }
}

fn too_slow() -> Status {
    Status::resource_exhausted("the watcher fell too far behind: start a new watch")
}

/// Forwards events, until those that wait exceed a limit or either side ends.
async fn limit_bytes(
    mut from: mpsc::Receiver<Event>,
    to: mpsc::Sender<(Event, OwnedSemaphorePermit)>,
) -> Option<()> {
    let room = Arc::new(Semaphore::new(EVENT_BYTES_MAX));
    loop {
        let event = tokio::select! {
            event = from.recv() => event?,
            () = to.closed() => return None,
        };
        let bytes = event.key.len() + event.value.as_ref().map_or(0, Bytes::len);
        let charge = Arc::clone(&room).try_acquire_many_owned(u32::try_from(bytes).ok()?);
        to.try_send((event, charge.ok()?)).ok()?;
    }
}

/// Sends a page, and returns where the next one begins.
async fn list(
    actor: &ActorRef<QueryMessage>,
    prefix: &Bytes,
    after: Option<Bytes>,
    to: &mpsc::Sender<Response>,
) -> Result<Option<Bytes>, Status> {
    let (reply, answer) = Reply::channel();
    let batch = Batch {
        session: geo_core::Session::default(),
        operations: vec![Operation::ListStrings(prefix.clone(), after, usize::MAX)],
        reply,
    };
    let stopping = || Status::unavailable("the region is stopping");
    actor.send(QueryMessage::Serve(batch, None)).await.map_err(|_| stopping())?;
    let answers = answer.await.map_err(|_| stopping())?;
    let (answers, _) = answers.map_err(|refusal| super::status_of(&refusal))?;
    let Some(Answer::Entries(entries, more)) = answers.into_iter().next() else {
        return Err(super::unexpected_reply());
    };
    let last = entries.last().map(|(key, _)| key.clone()).filter(|_| more);
    for (key, value) in entries {
        let response = pb::WatchResponse { key, value, ..pb::WatchResponse::default() };
        if to.send(Ok(response)).await.is_err() {
            return Ok(None);
        }
    }
    Ok(last)
}
