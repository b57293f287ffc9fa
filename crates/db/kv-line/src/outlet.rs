//! Sends replies to a client.
//!
//! Replies that the client does not read at once wait in a [`Queue`], and are sent whenever the
//! connection waits for something else. When the queue is full the connection applies backpressure,
//! so a slow reader loses nothing. A client whose socket takes nothing for [`STALL_TIMEOUT`], and
//! that is not writing a long pipeline, counts as not reading: its requests keep running, and their
//! replies are dropped until it reads again.

use core::future::{Future, poll_fn};
use core::pin::{Pin, pin};
use core::task::{Context, Poll, ready};
use core::time::Duration;
use std::net::SocketAddr;
use std::time::Instant;

use kv_node::api::Handle;
use listen::WriteHalf;
use tokio::io::AsyncWrite as _;
use tokio::sync::watch;
use tokio::time::sleep;

use super::limits::{ANSWERS_MAX, STALL_TIMEOUT};
use super::queue::Queue;

/// Sends answers to one client.
pub(super) struct Outlet {
    pipe: Pipe,
    client: SocketAddr,
    handle: Handle,
    stopping: watch::Receiver<bool>,
    /// Whether answers were dropped before.
    has_dropped: bool,
}

/// The reply queue and its socket.
struct Pipe {
    writer: WriteHalf,
    queue: Queue,
    /// The time since which the queue is full, and the client has read nothing.
    stuck_since: Option<Instant>,
    /// Sending has failed. Requests already received still run, and the read side reports how the
    /// connection ended.
    is_broken: bool,
}

impl Pipe {
    /// Sends some queued bytes. Returns whether there were any to send.
    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<bool> {
        let text = self.queue.front();
        if text.is_empty() {
            return Poll::Ready(false);
        }
        match Pin::new(&mut self.writer).poll_write(context, text) {
            Poll::Ready(Ok(bytes)) if bytes > 0 => {
                self.stuck_since = None;
                self.queue.sent(bytes);
            }
            Poll::Ready(_) => {
                self.is_broken = true;
                self.queue = Queue::default();
            }
            Poll::Pending => return Poll::Pending,
        }
        Poll::Ready(true)
    }

    /// Sends all queued replies.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<()> {
        while ready!(self.poll_send(context)) {}
        // TLS may have buffered encrypted data. A write error is detected by the next read.
        Pin::new(&mut self.writer).poll_flush(context).map(drop)
    }
}

impl Outlet {
    pub(super) fn new(
        writer: WriteHalf,
        client: SocketAddr,
        handle: Handle,
        stopping: watch::Receiver<bool>,
    ) -> Self {
        Self {
            pipe: Pipe { writer, queue: Queue::default(), stuck_since: None, is_broken: false },
            client,
            handle,
            stopping,
            has_dropped: false,
        }
    }

    /// Queues a reply line made of `parts`. If the queue is full, waits or drops the reply.
    pub(super) async fn answer(&mut self, parts: &[&[u8]]) {
        let bytes = parts.iter().map(|part| part.len()).sum::<usize>() + 1;
        if self.make_room(bytes).await {
            if !self.pipe.is_broken {
                self.pipe.queue.push(parts);
            }
            return;
        }
        self.pipe.queue.skip();
        self.handle.admission().line_counters().answers_dropped += 1;
        if !self.has_dropped {
            self.has_dropped = true;
            tracing::warn!(
                "line client {} is not reading: {ANSWERS_MAX} answers are queued, further ones are \
                 dropped",
                self.client
            );
        }
    }

    /// Restarts the [`STALL_TIMEOUT`].
    pub(super) const fn extend_timeout(&mut self) {
        self.pipe.stuck_since = None;
    }

    /// Waits for room in the queue. Returns false if the client stalls or the frontend stops first.
    async fn make_room(&mut self, bytes: usize) -> bool {
        let Self { pipe, stopping, .. } = self;
        while !pipe.queue.has_room(bytes) {
            let stuck = pipe.stuck_since.get_or_insert_with(Instant::now).elapsed();
            let time_left = STALL_TIMEOUT.saturating_sub(stuck);
            let sending = poll_fn(|context| match pipe.poll_send(context) {
                Poll::Pending if time_left == Duration::ZERO => Poll::Ready(false),
                sending => sending,
            });
            tokio::select! {
                biased;
                has_sent = sending => if !has_sent { return false },
                () = sleep(time_left) => return false,
                () = stopped(stopping) => return false,
            }
        }
        true
    }

    /// Awaits `work`, and sends queued replies meanwhile.
    pub(super) async fn meanwhile<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        poll_fn(|context| {
            // Only `work` decides when this returns, whether or not the queue has drained.
            let _drained = self.pipe.poll_drain(context);
            work.as_mut().poll(context)
        })
        .await
    }

    /// Flushes the queue and closes. During shutdown, sends only what the socket accepts at once.
    pub(super) async fn finish(&mut self) {
        let Self { pipe, stopping, .. } = self;
        tokio::select! {
            biased;
            () = poll_fn(|context| pipe.poll_drain(context)) => {}
            () = stopped(stopping) => {}
        }
        pipe.writer.close().await;
    }
}

/// Returns when the frontend shuts down.
pub(super) async fn stopped(stopping: &mut watch::Receiver<bool>) {
    // An error means that the server was dropped, which also means stop.
    drop(stopping.wait_for(|stop| *stop).await);
}
