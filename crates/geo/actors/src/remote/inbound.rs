//! The receiving side: delivers messages from other nodes to local mailboxes.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::{Mutex as AsyncMutex, mpsc};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use super::proto::remote_server::Remote;
use super::proto::{Frame, Letter, Receipt};
use super::{Delivered, Names, Target, VERSION};

/// The limit on remembered senders. The most recent ones are kept.
const SENDERS_MAX: usize = 4_096;

/// The interval between empty receipts. It is well below the sender's keepalive interval.
const HEARTBEAT: Duration = Duration::from_secs(2);

/// Receives messages from other nodes.
#[derive(Clone)]
pub struct Inbound {
    names: Arc<Names>,
    senders: Arc<Mutex<Senders>>,
}

#[derive(Default)]
struct Senders {
    inboxes: BTreeMap<u64, (u64, Arc<AsyncMutex<Inbox>>)>,
    streams: u64,
}

/// The state kept for one sender.
#[derive(Default)]
struct Inbox {
    /// Messages up to this number have been delivered.
    through: u64,
    /// The latest stream. Messages from older ones are ignored.
    stream: u64,
}

impl Inbound {
    pub(super) fn new(names: Arc<Names>) -> Self {
        Self { names, senders: Arc::default() }
    }

    /// A sender's state, and the number of its new stream.
    fn inbox(&self, sender: u64) -> (u64, Arc<AsyncMutex<Inbox>>) {
        let mut senders = self.senders.lock();
        senders.streams += 1;
        let stream = senders.streams;
        let inbox = senders.inboxes.entry(sender).or_default();
        inbox.0 = stream;
        let inbox = Arc::clone(&inbox.1);
        if senders.inboxes.len() > SENDERS_MAX {
            let oldest = senders.inboxes.iter().min_by_key(|(_, (stream, _))| *stream);
            if let Some(oldest) = oldest.map(|(&sender, _)| sender) {
                senders.inboxes.remove(&oldest);
            }
        }
        (stream, inbox)
    }

    async fn take(
        self,
        mut frames: Streaming<Frame>,
        receipts: mpsc::Sender<Result<Receipt, Status>>,
    ) -> Result<(), Status> {
        let Some(mut frame) = frames.message().await? else {
            return Ok(());
        };
        if frame.version != VERSION {
            let text = format!(
                "this node speaks version {VERSION} of the actor protocol, not {}",
                frame.version
            );
            return Err(Status::failed_precondition(text));
        }
        let (stream, inbox) = self.inbox(frame.sender);
        {
            let mut inbox = inbox.lock().await;
            inbox.stream = stream;
            // Earlier messages were delivered here, or to an earlier process.
            inbox.through = inbox.through.max(frame.first.saturating_sub(1));
        }
        loop {
            let through = {
                let mut inbox = inbox.lock().await;
                if inbox.stream != stream {
                    return Err(Status::aborted("a newer connection of this sender took over"));
                }
                self.dispatch(frame, &mut inbox).await?;
                inbox.through
            };
            // Acknowledgements are cumulative, so one that finds no room can be dropped.
            match receipts.try_send(Ok(Receipt { through })) {
                Err(mpsc::error::TrySendError::Closed(_)) => return Ok(()),
                Err(mpsc::error::TrySendError::Full(receipt)) => {
                    if receipts.send(receipt).await.is_err() {
                        return Ok(());
                    }
                }
                Ok(()) => {}
            }
            frame = match frames.message().await? {
                Some(frame) => frame,
                None => return Ok(()),
            };
        }
    }

    async fn dispatch(&self, frame: Frame, inbox: &mut Inbox) -> Result<(), Status> {
        if frame.first > inbox.through + 1 {
            let text = format!("messages {} to {} are missing", inbox.through + 1, frame.first);
            return Err(Status::out_of_range(text));
        }
        let mut target: Option<(String, Option<Arc<dyn Target>>)> = None;
        for (number, Letter { to, body }) in (frame.first..).zip(frame.letters) {
            if !to.is_empty() || target.is_none() {
                let found = self.names.lock().get(to.as_str()).cloned();
                if found.is_none() {
                    tracing::warn!("dropping messages for unknown actor {to:?}");
                }
                target = Some((to, found));
            }
            if number <= inbox.through {
                continue;
            }
            if let Some((name, Some(target))) = &target {
                loop {
                    match target.deliver(body.clone()) {
                        Delivered::Yes => break,
                        Delivered::Full => target.room().await,
                        Delivered::Lost(why) => {
                            tracing::warn!("dropped a message for {name}: {why}");
                            break;
                        }
                    }
                }
            }
            inbox.through = number;
        }
        Ok(())
    }
}

#[tonic::async_trait]
impl Remote for Inbound {
    type DeliverStream = ReceiverStream<Result<Receipt, Status>>;

    async fn deliver(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::DeliverStream>, Status> {
        let (receipts, stream) = mpsc::channel(4);
        let inbound = self.clone();
        tokio::spawn(async move {
            let taken = tokio::select! {
                taken = inbound.take(request.into_inner(), receipts.clone()) => taken,
                () = send_heartbeats(&receipts) => Ok(()),
            };
            if let Err(status) = taken {
                // Report the error to the sender if it is still connected.
                let _gone = receipts.send(Err(status)).await.is_err();
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

impl core::fmt::Debug for Inbound {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "inbound for {} names", self.names.lock().len())
    }
}

/// Sends empty receipts until the sender has gone, so that it needs no keepalive ping. On a slow link,
/// a ping would time out behind a long message, and every new connection would start that again.
async fn send_heartbeats(receipts: &mpsc::Sender<Result<Receipt, Status>>) {
    loop {
        sleep(HEARTBEAT).await;
        if receipts.send(Ok(Receipt { through: 0 })).await.is_err() {
            return;
        }
    }
}
