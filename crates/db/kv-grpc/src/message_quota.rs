//! Charges partially received messages to their client's memory quota.

use core::pin::Pin;
use core::task::{Context, Poll};

use bytes::Bytes;
use http_body::{Frame, SizeHint};
use kv_proto::reason::failed;
use listen::Held;
use tonic::body::Body;
use tonic::{Code, Status};

use super::status::rejected;

/// The prefix of each gRPC message: a compression flag and the length.
const HEAD_BYTES: usize = 5;

/// A request body whose partial messages are charged to the client's quota.
pub(super) struct Counted {
    body: Body,
    held: Held,
    message: Message,
}

/// The progress of receiving a message.
#[derive(Debug, Default)]
struct Message {
    head: [u8; HEAD_BYTES],
    head_bytes: usize,
    arrived: usize,
    missing: usize,
}

impl Counted {
    /// Wraps a request body.
    pub(super) fn body(body: Body, held: Held) -> Body {
        let message = Message::default();
        Body::new(Self { body, held, message })
    }
}

impl http_body::Body for Counted {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let polled = Pin::new(&mut self.body).poll_frame(context);
        if let Poll::Ready(Some(Ok(frame))) = &polled
            && let Some(piece) = frame.data_ref()
        {
            let bytes = self.message.take(piece);
            if let Err(error) = self.held.set(bytes) {
                let status = failed(Code::ResourceExhausted, error.to_string(), "OVERLOADED");
                return Poll::Ready(Some(Err(rejected(status))));
            }
        }
        polled
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Message {
    /// Consumes a chunk, and returns the bytes received of the incomplete message, if any.
    fn take(&mut self, mut piece: &[u8]) -> usize {
        while !piece.is_empty() {
            if self.missing == 0 {
                let count = piece.len().min(HEAD_BYTES - self.head_bytes);
                let (head, rest) = piece.split_at(count);
                self.head[self.head_bytes..][..count].copy_from_slice(head);
                (self.head_bytes, piece) = (self.head_bytes + count, rest);
                if self.head_bytes == HEAD_BYTES {
                    let [_, length @ ..] = self.head;
                    self.missing = u32::from_be_bytes(length) as usize;
                    (self.head_bytes, self.arrived) = (0, 0);
                }
            } else {
                let count = piece.len().min(self.missing);
                (self.arrived, self.missing) = (self.arrived + count, self.missing - count);
                piece = &piece[count..];
            }
        }
        if self.missing == 0 { 0 } else { self.arrived }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_is_not_whole_counts_however_it_arrives() {
        let messages =
            [&[0, 0, 0, 0, 3, 1, 2, 3][..], &[0, 0, 0, 0, 0], &[0, 0, 0, 1, 0], &[7; 256]];
        let all = messages.concat();
        for size in 1..all.len() {
            let mut message = Message::default();
            let mut held = 0;
            for piece in all.chunks(size) {
                held = message.take(piece);
            }
            assert_eq!(held, 0, "{size}");
        }
        let mut message = Message::default();
        assert_eq!(message.take(&all[..7]), 2);
        assert_eq!(message.take(&all[7..20]), 2);
        assert_eq!(message.take(&all[20..100]), 82);
    }
}
