//! The requests of a transaction, between `MULTI` and `EXEC`.

use bytes::{Bytes, BytesMut};
use resp::{Decoder, Request, encode_request};

use crate::limits;

/// A larger transaction runs by itself.
const JOINED_BYTES_MAX: usize = 64 << 10;

/// Commands between `MULTI` and `EXEC`.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Encoded requests, as a client would send them. One growing buffer would need up to three
    /// times their size.
    pub(super) segments: Vec<Bytes>,
    /// The requests after those, until `EXEC`.
    open: BytesMut,
    pub(super) bytes: usize,
    pub(super) count: usize,
    /// A command was refused when it was queued: nothing will run.
    pub(super) refused: bool,
    /// The database of the last queued `SELECT`. The client's own changes only when that runs.
    pub(super) selected: Option<u8>,
}

impl Queue {
    /// Calls back for every queued request.
    pub(super) fn for_each(&self, mut visit: impl FnMut(&Request<'_>)) {
        self.segments.iter().for_each(|segment| for_each_in(segment, &mut visit));
    }

    pub(super) fn push(&mut self, request: &Request<'_>, segment_bytes: usize) {
        if !self.open.is_empty() && self.open.len() + request.consumed() > segment_bytes {
            // A small request between two large ones must not keep a whole segment's memory.
            let is_sparse = self.open.len() < self.open.capacity() / 2;
            let next = BytesMut::with_capacity(segment_bytes.max(request.consumed()));
            let full = core::mem::replace(&mut self.open, next);
            self.segments.push(if is_sparse {
                Bytes::copy_from_slice(&full)
            } else {
                full.freeze()
            });
        }
        let (arguments, before) = (request.iter().collect::<Vec<_>>(), self.open.len());
        self.open.reserve(request.consumed());
        encode_request(&mut self.open, &arguments);
        self.bytes += self.open.len() - before;
        self.count += 1;
    }

    /// Its requests, if they are few enough to join a window.
    pub(super) fn if_small(&self) -> Option<&[u8]> {
        (self.segments.is_empty() && self.bytes <= JOINED_BYTES_MAX).then_some(&self.open[..])
    }

    /// Makes the last requests a segment.
    pub(super) fn close(mut self) -> Self {
        self.segments.push(core::mem::take(&mut self.open).freeze());
        self
    }
}

/// Calls back for every request of a segment.
pub(super) fn for_each_in(mut segment: &[u8], mut visit: impl FnMut(&Request<'_>)) {
    let mut decoder = Decoder::new(limits::REQUEST);
    // Decoding fails only at the end of the buffer.
    while let Ok(Some(request)) = decoder.decode(segment) {
        segment = &segment[request.consumed()..];
        visit(&request);
    }
}
