//! Fills a connection's input, and flushes its output.

use core::future::{Future as _, poll_fn};
use core::pin::pin;
use core::sync::atomic::Ordering;
use core::task::{Poll, ready};
use std::io;
use std::sync::Arc;
use std::time::Instant;

use bytes::{Buf as _, BytesMut};
use listen::Boxed;
use resp::Protocol;
use tokio::io::AsyncReadExt as _;

use super::backlog::Backlog;
use super::observe::Marks;
use super::socket::Sender;
use super::{Connection, keepalive};
use crate::limits;

impl Connection {
    /// Sends the output, up to its first streamed reply.
    pub(super) async fn flush(&mut self) -> io::Result<()> {
        self.complete_deferred().await;
        if self.output.sendable().is_empty() {
            return Ok(());
        }
        let request_bytes = request_bytes(self);
        let refused = self.socket.hold(request_bytes + self.output.bytes());
        if let Err(error) = &refused {
            // Replace the pending output with a final error.
            self.output.clear();
            self.output.encoder(self.protocol).error(&format!("ERR {error}"));
        }
        let before = self.output.bytes();
        let Self { socket, output, client, auth, .. } = self;
        let is_authenticated = auth.user().is_some();
        let mut sender =
            Sender { socket, output, client, is_authenticated, request_bytes, stall: None };
        poll_fn(move |context| sender.poll_send(context)).await?;
        let sent = before - self.output.bytes();
        self.frontend.stats.thread(self.thread).bytes_out.add(sent as u64);
        self.output.shrink(sent);
        refused.map_err(io::Error::other)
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
        let _less = self.socket.hold(request_bytes(self));
        if self.client.is_stopped() {
            return Ok(0);
        }
        if self.input.is_empty() && self.socket.backlog.is_idle() {
            // An idle connection needs no buffer, and allocating one is cheap.
            self.input = BytesMut::new();
            self.decoder.shrink();
            self.pending.shrink_to(limits::READS_PER_VIEW_MAX);
            let (stream, client) = (self.socket.stream(), &self.client);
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
        let is_authenticated = self.auth.user().is_some();
        let Some(ahead) = self.socket.read_size(is_authenticated, &self.decoder, &self.input)
        else {
            let error = "NOAUTH Authentication required before a request this large.";
            return self.hang_up(error).await;
        };
        if !self.socket.backlog.is_idle() {
            let bytes = self.socket.backlog.take(&mut self.input);
            return self.note_input(bytes).await;
        }
        reserve(&mut self.input, ahead);
        let room = self.input.capacity() - self.input.len();
        let Self { socket, input, client, .. } = &mut *self;
        let mut read = pin!(socket.stream().read_buf(input));
        let bytes = poll_fn(|context| {
            let bytes = read.as_mut().poll(context);
            if bytes.is_pending() && client.poll_stopped(context.waker()).is_ready() {
                return Poll::Ready(Ok(0));
            }
            bytes
        })
        .await?;
        self.socket.read_bytes = if bytes == room {
            (self.socket.read_bytes * 2).min(limits::READ_BYTES_MAX)
        } else {
            bytes.clamp(limits::READ_BYTES, self.socket.read_bytes)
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
        if let Err(error) = self.socket.hold(request_bytes(self)) {
            return self.hang_up(&format!("ERR {error}")).await;
        }
        Ok(bytes)
    }

    /// Discards the input, sends a last error, and reports the end of input.
    async fn hang_up(&mut self, error: &str) -> io::Result<usize> {
        (self.input, self.socket.backlog) = (BytesMut::new(), Backlog::default());
        // The caller may be cancelled during the flush, and must not continue reading.
        self.client.stop();
        self.output.encoder(self.protocol).error(error);
        self.flush().await?;
        Ok(0)
    }
}

/// Whether the open transaction needs a [`keepalive`].
#[inline]
pub(super) fn is_paced(connection: &Connection) -> bool {
    let is_large = connection.transaction.as_ref().is_some_and(|it| {
        it.count > keepalive::UNPACED_COMMANDS_MAX || it.bytes > keepalive::UNPACED_BYTES_MAX
    });
    is_large && connection.output.is_complete()
}

/// Whether the client gets heartbeats while it waits for the node.
#[inline]
pub(super) fn has_heartbeats(connection: &Connection) -> bool {
    connection.protocol == Protocol::Resp3
        && connection.client.accepts_heartbeats.load(Ordering::Relaxed)
        && connection.output.is_complete()
}

/// Whether the client is still sending, and hence does not wait for the output.
pub(super) fn is_receiving(connection: &mut Connection) -> bool {
    connection.output.bytes() > 0
        && (connection.done < connection.input.len() || connection.socket.has_input())
}

/// Sends the output, except for the keepalive's reserve.
pub(super) async fn flush_surplus(connection: &mut Connection) -> io::Result<()> {
    let mut surplus = connection.output.take_all();
    let reserve = surplus.split_off(surplus.len().saturating_sub(keepalive::RESERVE_BYTES));
    connection.output.put_back(surplus);
    connection.flush().await?;
    connection.output.put_back(reserve);
    Ok(())
}

/// Reads input, and sends the reserve only if none comes. Returns false at the end of the input.
pub(super) async fn fill_with_reserve(connection: &mut Connection) -> io::Result<bool> {
    flush_surplus(connection).await?;
    let filled = tokio::time::timeout(keepalive::INPUT_WAIT_MAX, connection.fill(true)).await;
    let bytes = filled.ok().transpose()?;
    if matches!(bytes, None | Some(0)) {
        connection.flush().await?;
    }
    Ok(bytes != Some(0))
}

/// Runs a step that does not use the socket. Meanwhile it sends the earlier output, and then any
/// heartbeats, as a [`keepalive`].
pub(super) async fn with_keepalive(
    connection: &mut Connection,
    step: impl for<'a> FnOnce(&'a mut Connection) -> Boxed<'a, ()> + Send,
) {
    let (has_heartbeats, frontend) = (has_heartbeats(connection), Arc::clone(&connection.frontend));
    let mut stream = connection.socket.stream.take().expect("no other step is running");
    let earlier = connection.output.take_all();
    let (mut unsent, mut heartbeat) = (&earlier[..], &[][..]);
    let running: Boxed<'_, ()> = Box::pin(async {
        step(connection).await;
        connection.complete_deferred().await;
    });
    let pacing = async {
        let mut sent = keepalive::trickle(&mut stream, &mut unsent).await;
        if sent.is_ok() && has_heartbeats {
            // The clients of a partitioned node must time out, and find another.
            let has_leader = || frontend.handle.monitor().leader().is_some();
            sent = keepalive::send_heartbeats(&mut stream, &mut heartbeat, has_leader).await;
        }
        if let Err(error) = sent {
            // As in Redis, a received command runs without its client. The next flush fails too.
            tracing::debug!("lost a Redis client during its command: {error}");
        }
        core::future::pending::<()>().await;
    };
    tokio::select! {
        biased;
        () = running => {}
        () = pacing => {}
    }
    let sent = earlier.len() - unsent.len();
    connection.socket.stream = Some(stream);
    // At most one of the two has a rest.
    connection.output.put_back(unsent.into());
    connection.output.put_back(heartbeat.into());
    connection.frontend.stats.thread(connection.thread).bytes_out.add(sent as u64);
}

/// The bytes of the unanswered input and of any open transaction.
pub(super) fn request_bytes(connection: &Connection) -> usize {
    let Connection { input, done, transaction, .. } = connection;
    input.len() - done + transaction.as_ref().map_or(0, |it| it.bytes)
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
