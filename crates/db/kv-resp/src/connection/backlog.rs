//! Input that is read while replies cannot be sent, or while a command blocks.
//!
//! Many clients write a whole pipeline before they read. If the node stopped reading until its
//! replies were taken, both sides would wait for ever. It buffers the requests rather than their
//! replies, because a few bytes can ask for megabytes.

use core::future::Future as _;
use core::pin::pin;
use core::task::{Context, Poll, ready};
use std::collections::VecDeque;

use bytes::BytesMut;
use listen::Stream;
use tokio::io::AsyncReadExt as _;

use crate::limits::READ_BYTES_MAX;

/// Requests that wait for the connection, in chunks of the size of a socket read.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    chunks: VecDeque<BytesMut>,
    bytes: usize,
    /// The client has closed its side, or reading has failed.
    has_ended: bool,
}

impl Backlog {
    pub(super) const fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) const fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Returns true if the next input must come from the socket.
    #[inline]
    pub(super) const fn is_idle(&self) -> bool {
        self.bytes == 0 && !self.has_ended
    }

    /// Reads once. After the end of the input it stays pending.
    pub(super) fn poll_read(&mut self, context: &mut Context<'_>, stream: &mut Stream) -> Poll<()> {
        if self.has_ended {
            return Poll::Pending;
        }
        let read = match ready!(stream.poll_read_ready(context)) {
            Ok(()) => ready!(pin!(stream.read_buf(self.last_chunk())).poll(context)),
            Err(error) => Err(error),
        };
        match read {
            Ok(bytes @ 1..) => self.bytes += bytes,
            // The requests so far are still answered. A broken connection also fails the write.
            Ok(0) | Err(_) => self.has_ended = true,
        }
        Poll::Ready(())
    }

    /// Moves the oldest chunk to the input, and returns its length; 0 at the end of the input.
    pub(super) fn take(&mut self, input: &mut BytesMut) -> usize {
        let chunk = self.chunks.pop_front().unwrap_or_default();
        input.extend_from_slice(&chunk);
        self.bytes -= chunk.len();
        if self.bytes == 0 {
            self.chunks = VecDeque::new();
        }
        chunk.len()
    }

    /// A chunk with spare capacity. Only the last chunk can be empty.
    fn last_chunk(&mut self) -> &mut BytesMut {
        if self.chunks.back().is_none_or(|it| it.len() == it.capacity()) {
            self.chunks.push_back(BytesMut::with_capacity(READ_BYTES_MAX));
        }
        self.chunks.back_mut().expect("one was just added")
    }
}
