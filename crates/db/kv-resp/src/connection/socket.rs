//! A client's socket: its memory quota, the size of its reads, and backpressure on its writes.

use core::future::Future as _;
use core::pin::Pin;
use core::task::{Context, Poll, Waker, ready};
use std::io;

use kv_node::api::accounts::UNAUTHENTICATED_REQUEST_BYTES_MAX;
use listen::{Held, QuotaExceeded, Stream};
use resp::Decoder;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tokio::io::AsyncWrite as _;
use tokio::time::{Sleep, sleep};

use super::backlog::Backlog;
use super::output::Output;
use crate::clients::Client;
use crate::limits;

/// A client's socket, with its flow control.
pub(super) struct Socket {
    /// `None` while a keepalive borrows it.
    pub(super) stream: Option<Stream>,
    /// The client's use of its memory quota, if there is one.
    held: Option<Held>,
    pub(super) backlog: Backlog,
    /// The size of the next read.
    pub(super) read_bytes: usize,
}

impl Socket {
    pub(super) fn new(stream: Stream, held: Option<Held>) -> Self {
        Self {
            stream: Some(stream),
            held,
            backlog: Backlog::default(),
            read_bytes: limits::READ_BYTES,
        }
    }

    #[inline]
    pub(super) fn stream(&mut self) -> &mut Stream {
        self.stream.as_mut().expect("no keepalive is running")
    }

    /// Whether more input has arrived. Tokio's readiness may be stale, so this asks the kernel.
    pub(super) fn has_input(&mut self) -> bool {
        let mut context = Context::from_waker(Waker::noop());
        self.backlog.bytes() > 0
            || rustix::io::ioctl_fionread(self.stream().socket()).is_ok_and(|bytes| bytes > 0)
            || self.stream().is_encrypted()
                && self.stream().poll_read_ready(&mut context).is_ready()
    }

    /// Whether the client has closed its sending side, even if its last requests are unread. Tokio
    /// would notice only at its next turn, which a pause of this process can put far behind.
    pub(super) fn has_hung_up(&mut self) -> bool {
        let mut sockets = [PollFd::new(self.stream().socket(), PollFlags::RDHUP)];
        poll(&mut sockets, Some(&Timespec::default())).is_ok_and(|ready| ready > 0)
    }

    /// Charges the backlog and these buffered bytes to the client's quota.
    pub(super) fn hold(&mut self, bytes: usize) -> Result<(), QuotaExceeded> {
        self.held.as_mut().map_or(Ok(()), |held| held.set(self.backlog.bytes() + bytes))
    }

    /// Reads requests into the backlog, beside the bytes that are `buffered` elsewhere. Ready, with
    /// the reason, once they exceed a limit.
    pub(super) fn poll_backlog(
        &mut self,
        context: &mut Context<'_>,
        buffered: usize,
    ) -> Poll<String> {
        loop {
            let stream = self.stream.as_mut().expect("no keepalive is running");
            ready!(self.backlog.poll_read(context, stream));
            if self.backlog.bytes() > limits::BACKLOG_BYTES_MAX {
                let mebibytes = limits::BACKLOG_BYTES_MAX >> 20;
                return Poll::Ready(format!("more than {mebibytes} MiB are waiting"));
            }
            if let Err(error) = self.hold(buffered) {
                return Poll::Ready(error.to_string());
            }
        }
    }

    /// Bytes that the next read asks for; `None` if the pending request needs authentication first.
    pub(super) fn read_size(
        &self,
        is_authenticated: bool,
        decoder: &Decoder,
        input: &[u8],
    ) -> Option<usize> {
        let missing = decoder.bytes_missing(input);
        if is_authenticated {
            return Some(missing.clamp(self.read_bytes, limits::READ_AHEAD_BYTES_MAX));
        }
        let is_small = input.len() + missing <= UNAUTHENTICATED_REQUEST_BYTES_MAX;
        is_small.then_some(limits::UNAUTHENTICATED_READ_BYTES)
    }
}

/// One flush of the output.
pub(super) struct Sender<'a> {
    pub(super) socket: &'a mut Socket,
    pub(super) output: &'a mut Output,
    pub(super) client: &'a Client,
    pub(super) is_authenticated: bool,
    pub(super) request_bytes: usize,
    /// The timer that runs while the socket takes nothing.
    pub(super) stall: Option<Pin<Box<Sleep>>>,
}

impl Sender<'_> {
    /// Writes the output, up to its first slot that is not ready.
    #[inline]
    pub(super) fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let bytes @ [_, ..] = self.output.sendable() {
            match Pin::new(self.socket.stream()).poll_write(context, bytes)? {
                Poll::Ready(0) => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                Poll::Ready(sent) => self.output.advance(sent),
                Poll::Pending => return self.poll_stalled(context).map(Err),
            }
            self.stall = None;
        }
        if self.socket.stream().is_encrypted()
            && Pin::new(self.socket.stream()).poll_flush(context)?.is_pending()
        {
            return self.poll_stalled(context).map(Err);
        }
        Poll::Ready(Ok(()))
    }

    /// Reads requests into the backlog while the socket is full. Ready if the connection must close.
    #[cold]
    fn poll_stalled(&mut self, context: &mut Context<'_>) -> Poll<io::Error> {
        if self.client.poll_stopped(context.waker()).is_ready() {
            return Poll::Ready(io::ErrorKind::WriteZero.into());
        }
        if !self.is_authenticated {
            return Poll::Pending;
        }
        let timer = self.stall.get_or_insert_with(|| Box::pin(sleep(limits::BACKLOG_DELAY)));
        ready!(timer.as_mut().poll(context));
        let buffered = self.request_bytes + self.output.bytes();
        let reason = ready!(self.socket.poll_backlog(context, buffered));
        // An error reply would not be read, and could fall into the middle of another.
        let peer = self.client.peer;
        tracing::warn!(
            "closing Redis client {peer}, which sends requests but reads no replies: {reason}"
        );
        Poll::Ready(io::Error::other(reason))
    }
}
