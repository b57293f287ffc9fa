//! A connection's socket reads and writes.

use core::future::{Future as _, poll_fn};
use core::pin::{Pin, pin};
use core::sync::atomic::Ordering;
use core::task::{Context, Poll, ready};
use std::io;
use std::time::Instant;

use bytes::{Buf as _, BytesMut};
use kv_node::api::accounts::UNAUTHENTICATED_REQUEST_BYTES_MAX;
use listen::QuotaExceeded;
use resp::Encoder;
use tokio::io::{AsyncReadExt as _, AsyncWrite as _};
use tokio::time::{Sleep, sleep};

use super::Connection;
use super::backlog::Backlog;
use super::observe::Marks;
use crate::limits;

impl Connection {
    /// Sends the output.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        if self.mode.deferred > 0 {
            self.complete_deferred().await;
        }
        self.mute.cut(&mut self.output);
        if self.output.is_empty() {
            return Ok(());
        }
        let refused = self.hold(self.input.len() - self.done + self.output.len());
        if let Err(error) = &refused {
            // Replace the pending output with a final error.
            self.output.clear();
            Encoder::new(&mut self.output, self.protocol).error(&format!("ERR {error}"));
        }
        let bytes = self.output.len();
        let mut stall = None;
        poll_fn(|context| self.poll_send(context, &mut stall)).await?;
        self.frontend.stats.thread(self.thread).bytes_out.add(bytes as u64);
        if self.output.capacity() > limits::OUTPUT_BYTES_KEPT {
            self.output = BytesMut::new();
        } else {
            self.output.clear();
        }
        refused.map_err(io::Error::other)
    }

    /// Charges the backlog, any open transaction and these buffered bytes to the client's quota.
    fn hold(&mut self, bytes: usize) -> Result<(), QuotaExceeded> {
        let queued = self.transaction.as_ref().map_or(0, |it| it.bytes);
        self.held.as_mut().map_or(Ok(()), |held| held.set(self.backlog.bytes() + queued + bytes))
    }

    /// Writes the output. `stall` is the timer that runs while the socket takes nothing.
    #[inline]
    fn poll_send(
        &mut self,
        context: &mut Context<'_>,
        stall: &mut Option<Pin<Box<Sleep>>>,
    ) -> Poll<io::Result<()>> {
        while !self.output.is_empty() {
            match Pin::new(&mut self.stream).poll_write(context, &self.output)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(sent) => {
                    self.output.advance(sent);
                    self.mute.keep(self.output.len());
                }
                Poll::Pending => return self.poll_stalled(context, stall).map(Err),
            }
            *stall = None;
        }
        if self.stream.is_encrypted()
            && Pin::new(&mut self.stream).poll_flush(context)?.is_pending()
        {
            return self.poll_stalled(context, stall).map(Err);
        }
        Poll::Ready(Ok(()))
    }

    /// Reads requests into the backlog while the socket is full. Ready if the connection must close.
    #[cold]
    fn poll_stalled(
        &mut self,
        context: &mut Context<'_>,
        stall: &mut Option<Pin<Box<Sleep>>>,
    ) -> Poll<io::Error> {
        if self.client.poll_stopped(context.waker()).is_ready() {
            return Poll::Ready(io::ErrorKind::WriteZero.into());
        }
        if self.auth.user().is_none() {
            return Poll::Pending;
        }
        let timer = stall.get_or_insert_with(|| Box::pin(sleep(limits::BACKLOG_DELAY)));
        ready!(timer.as_mut().poll(context));
        let reason = loop {
            ready!(self.backlog.poll_read(context, &mut self.stream));
            if self.backlog.bytes() > limits::BACKLOG_BYTES_MAX {
                break format!("more than {} MiB are waiting", limits::BACKLOG_BYTES_MAX >> 20);
            }
            if let Err(error) = self.hold(self.input.len() - self.done + self.output.len()) {
                break error.to_string();
            }
        };
        // An error reply would not be read, and could fall into the middle of another.
        let peer = self.client.peer;
        tracing::warn!(
            "closing Redis client {peer}, which sends requests but reads no replies: {reason}"
        );
        Poll::Ready(io::Error::other(reason))
    }

    /// Waits for input; 0 at its end. It also returns, with 1, if the client gets a mailbox.
    pub(super) async fn fill(&mut self, has_mailbox: bool) -> io::Result<usize> {
        self.mark();
        self.input.advance(self.done);
        if self.done > limits::LARGE_INPUT_BYTES {
            // The next request would keep the whole buffer alive.
            self.input = BytesMut::from(&self.input[..]);
        }
        self.qualified = self.qualified.saturating_sub(self.done);
        (self.done, self.prefetched, self.marks) = (0, 0, Marks::default());
        // Release the quota of the requests that have been answered.
        let _less = self.hold(self.input.len());
        if self.client.is_stopped() {
            return Ok(0);
        }
        if self.input.is_empty() && self.backlog.is_idle() {
            // An idle connection needs no buffer, and allocating one is cheap.
            self.input = BytesMut::new();
            self.decoder.shrink();
            self.pending.shrink_to(limits::READS_PER_VIEW_MAX);
            let Self { stream, client, .. } = &mut *self;
            let interrupted = poll_fn(|context| {
                if client.poll_stopped(context.waker()).is_ready() {
                    return Poll::Ready(Ok(Some(0)));
                }
                if !has_mailbox && client.mailbox.get().is_some() {
                    return Poll::Ready(Ok(Some(1)));
                }
                Poll::Ready(ready!(stream.poll_read_ready(context)).map(|()| None))
            })
            .await?;
            if let Some(result) = interrupted {
                return Ok(result);
            }
        }
        let Some(ahead) = self.read_size() else {
            let error = "NOAUTH Authentication required before a request this large.";
            return self.hang_up(error).await;
        };
        if !self.backlog.is_idle() {
            let bytes = self.backlog.take(&mut self.input);
            return self.note_input(bytes).await;
        }
        reserve(&mut self.input, ahead);
        let room = self.input.capacity() - self.input.len();
        let Self { stream, input, client, .. } = &mut *self;
        let mut read = pin!(stream.read_buf(input));
        let bytes = poll_fn(|context| {
            let bytes = read.as_mut().poll(context);
            if bytes.is_pending() && client.poll_stopped(context.waker()).is_ready() {
                return Poll::Ready(Ok(0));
            }
            bytes
        })
        .await?;
        self.read_bytes = if bytes == room {
            (self.read_bytes * 2).min(limits::READ_BYTES_MAX)
        } else {
            bytes.clamp(limits::READ_BYTES, self.read_bytes)
        };
        self.note_input(bytes).await
    }

    /// Accounts for bytes that were added to the input, and returns their number.
    async fn note_input(&mut self, bytes: usize) -> io::Result<usize> {
        self.arrived = Instant::now();
        self.auth.arrived();
        let last_request = self.arrived.duration_since(self.client.since).as_millis();
        self.client
            .last_request_ms
            .store(u64::try_from(last_request).unwrap_or(u64::MAX), Ordering::Relaxed);
        self.frontend.stats.thread(self.thread).bytes_in.add(bytes as u64);
        if let Err(error) = self.hold(self.input.len()) {
            return self.hang_up(&format!("ERR {error}")).await;
        }
        Ok(bytes)
    }

    /// Bytes that the next read asks for; `None` if the pending request needs authentication first.
    fn read_size(&self) -> Option<usize> {
        let missing = self.decoder.bytes_missing(&self.input);
        if self.auth.user().is_some() {
            return Some(missing.clamp(self.read_bytes, limits::READ_AHEAD_BYTES_MAX));
        }
        let is_small = self.input.len() + missing <= UNAUTHENTICATED_REQUEST_BYTES_MAX;
        is_small.then_some(limits::UNAUTHENTICATED_READ_BYTES)
    }

    /// Discards the input, sends a last error, and reports the end of input.
    async fn hang_up(&mut self, error: &str) -> io::Result<usize> {
        (self.input, self.backlog) = (BytesMut::new(), Backlog::default());
        // The caller may be cancelled during the flush, and must not continue reading.
        self.client.stop();
        Encoder::new(&mut self.output, self.protocol).error(error);
        self.flush().await?;
        Ok(0)
    }
}

/// Makes room for the next read. A large input gets room for any request at once, which takes only
/// address space. Doubling would copy hundreds of megabytes.
#[inline]
fn reserve(input: &mut BytesMut, bytes: usize) {
    if input.len() > limits::LARGE_INPUT_BYTES && input.capacity() - input.len() < bytes {
        input.reserve(limits::REQUEST.request_bytes_max);
    }
    input.reserve(bytes);
}
