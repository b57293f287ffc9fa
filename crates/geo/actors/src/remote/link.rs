//! The sending side: a queue for one remote node, and the task that drains it.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;
use stdx::Backoff;
use stdx::error::describe;
use tokio::sync::{Notify, mpsc};
use tokio::time::sleep;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Request, Status};

use super::proto::remote_client::RemoteClient;
use super::proto::{Frame, Letter as WireLetter};
use super::{
    Connect, FRAME_BYTES, LETTER_BYTES_MAX, QUEUE_BYTES_MAX, QUEUE_LETTERS_MAX, RemoteError, Sign,
    VERSION,
};

/// The bounds of the reconnect backoff.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// A node that does not answer within this time is dialled again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);
const KEEPALIVE: Duration = Duration::from_secs(5);

/// Frames buffered ahead of the connection.
const FRAMES_AHEAD: usize = 2;

/// The overhead counted for each message.
const LETTER_BYTES: usize = 64;

/// One message in flight.
#[derive(Clone, Debug)]
pub(crate) struct Letter {
    pub(crate) to: Arc<str>,
    pub(crate) body: Bytes,
}

impl Letter {
    fn bytes(&self) -> usize {
        self.body.len() + LETTER_BYTES
    }
}

/// The outgoing queue for one remote node.
pub(crate) struct Link {
    incarnation: u64,
    address: Box<str>,
    queue: Mutex<Queue>,
    wake: Notify,
}

struct Queue {
    /// Unacknowledged messages, numbered consecutively.
    letters: VecDeque<Letter>,
    bytes: usize,
    /// The sequence number of the first of them, or of the next message if there are none.
    first: u64,
    /// How many of them were sent on the current connection.
    sent: usize,
    /// The task is waiting for messages.
    idle: bool,
}

impl Link {
    pub(crate) fn new(incarnation: u64, address: &str) -> Self {
        Self {
            incarnation,
            address: address.into(),
            queue: Mutex::new(Queue {
                letters: VecDeque::new(),
                bytes: 0,
                first: 1,
                sent: 0,
                idle: false,
            }),
            wake: Notify::new(),
        }
    }

    pub(crate) fn push(&self, letter: Letter) -> Result<(), RemoteError> {
        if letter.body.len() > LETTER_BYTES_MAX {
            return Err(RemoteError::TooLong);
        }
        let mut queue = self.queue.lock();
        let bytes = queue.bytes + letter.bytes();
        let is_full = bytes > QUEUE_BYTES_MAX || queue.letters.len() >= QUEUE_LETTERS_MAX;
        if is_full && !queue.letters.is_empty() {
            return Err(RemoteError::Full);
        }
        queue.bytes = bytes;
        queue.letters.push_back(letter);
        if core::mem::take(&mut queue.idle) {
            drop(queue);
            self.wake.notify_one();
        }
        Ok(())
    }

    pub(crate) fn waiting(&self) -> usize {
        self.queue.lock().letters.len()
    }

    pub(crate) fn address(&self) -> &str {
        &self.address
    }

    /// Waits until the queue has more than `from` messages.
    async fn letters_after(&self, from: impl Fn(&Queue) -> usize) {
        loop {
            {
                let mut queue = self.queue.lock();
                if queue.letters.len() > from(&queue) {
                    return;
                }
                queue.idle = true;
            }
            self.wake.notified().await;
        }
    }

    /// The messages not yet sent on the current connection that fit a frame.
    fn next_frame(&self) -> Frame {
        let mut queue = self.queue.lock();
        let first = queue.first + queue.sent as u64;
        let (mut letters, mut bytes) = (Vec::new(), 0);
        let mut last: Option<&Arc<str>> = None;
        for letter in queue.letters.range(queue.sent..) {
            if bytes > 0 && bytes + letter.bytes() > FRAME_BYTES {
                break;
            }
            bytes += letter.bytes();
            let same = last.is_some_and(|last| Arc::ptr_eq(last, &letter.to) || *last == letter.to);
            letters.push(WireLetter {
                to: if same { String::new() } else { letter.to.as_ref().to_owned() },
                body: letter.body.clone(),
            });
            last = Some(&letter.to);
        }
        queue.sent += letters.len();
        Frame { first, letters, ..Frame::default() }
    }

    fn on_receipt(&self, through: u64) {
        let mut queue = self.queue.lock();
        while queue.first <= through
            && let Some(letter) = queue.letters.pop_front()
        {
            queue.bytes -= letter.bytes();
            queue.first += 1;
            queue.sent = queue.sent.saturating_sub(1);
        }
    }
}

/// Keeps a connection open while there are messages to send.
pub(crate) async fn run(link: Arc<Link>, connect: Connect, sign: Sign) {
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    let mut complained = false;
    loop {
        link.letters_after(|_| 0).await;
        let before = link.queue.lock().first;
        let failure = match run_connection(&link, &connect, &sign).await {
            Ok(()) => "it closed the connection".to_owned(),
            Err(error) => error,
        };
        if link.queue.lock().first > before {
            backoff.reset();
            complained = false;
        }
        if !complained {
            tracing::info!("no connection to {}: {failure}; retrying", link.address);
            complained = true;
        }
        sleep(backoff.advance()).await;
    }
}

/// Runs one connection until it ends.
async fn run_connection(link: &Link, connect: &Connect, sign: &Sign) -> Result<(), String> {
    let endpoint = listen::grpc::endpoint(&link.address)
        .map_err(|error| error.to_string())?
        .connect_timeout(CONNECT_TIMEOUT)
        .http2_keep_alive_interval(KEEPALIVE)
        .keep_alive_timeout(KEEPALIVE)
        .keep_alive_while_idle(true)
        .tcp_nodelay(true);
    let channel = connect(endpoint, &link.address).await.map_err(|error| describe(&error))?;
    link.queue.lock().sent = 0;
    let (frames, stream) = mpsc::channel(FRAMES_AHEAD);
    let mut request = Request::new(ReceiverStream::new(stream));
    *request.metadata_mut() = sign(&link.address);
    tokio::select! {
        ended = take_receipts(link, channel, request) => ended.map_err(|status| describe(&status)),
        () = send_frames(link, frames) => Ok(()),
    }
}

async fn send_frames(link: &Link, frames: mpsc::Sender<Frame>) {
    let mut greets = true;
    while let Ok(place) = frames.reserve().await {
        link.letters_after(|queue| queue.sent).await;
        let mut frame = link.next_frame();
        if core::mem::take(&mut greets) {
            (frame.version, frame.sender) = (VERSION, link.incarnation);
        }
        place.send(frame);
    }
}

async fn take_receipts(
    link: &Link,
    channel: Channel,
    frames: Request<ReceiverStream<Frame>>,
) -> Result<(), Status> {
    let mut client = RemoteClient::new(channel);
    let receipts = client.deliver(frames).await?;
    let mut receipts = receipts.into_inner();
    while let Some(receipt) = receipts.message().await? {
        link.on_receipt(receipt.through);
    }
    Ok(())
}
