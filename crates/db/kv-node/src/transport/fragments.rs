//! Long outcomes and long published messages, which are sent in fragments.
//!
//! Other items pass between the fragments, but not those of another outcome.
//!
//! ```text
//! fragment    bytes in later fragments u64 | the next bytes of the body
//! ```

use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes, BytesMut};
use kv_core::Reply;
use kv_core::batch::encode_replies_shared;

use crate::transport::frame::{FrameError, ItemBuilder, Kind, begin_success, take_u64};

/// The longest outcome: all values that a log entry returns, and their framing. It also bounds
/// those that wait for one connection.
pub(super) const OUTCOME_BYTES_MAX: usize = 2_304 << 20;

/// The Raft thread copies and checksums one fragment at a time.
const FRAGMENT_BYTES: usize = 256 << 10;

/// The items of an outcome, which are made as the connection takes them.
#[derive(Debug)]
pub(crate) struct Fragments {
    segments: VecDeque<Bytes>,
    /// The bytes of all segments.
    left: usize,
}

impl Fragments {
    pub(crate) fn new(id: u64, replies: &[Reply]) -> Self {
        let mut header = BytesMut::new();
        begin_success(&mut header, id);
        let segments = encode_replies_shared(header, replies);
        Self { left: segments.iter().map(Bytes::len).sum(), segments: segments.into() }
    }

    pub(crate) fn of_body(body: Bytes) -> Self {
        Self { left: body.len(), segments: [body].into() }
    }

    pub(super) const fn bytes_left(&self) -> usize {
        self.left
    }
}

impl Iterator for Fragments {
    type Item = Bytes;

    fn next(&mut self) -> Option<Bytes> {
        let mut room = self.left.min(FRAGMENT_BYTES);
        let mut item = (room > 0).then(|| ItemBuilder::new(Kind::Fragment))?;
        self.left -= room;
        item.body().put_u64_le(self.left as u64);
        item.body().reserve(room);
        while room > 0 {
            let mut segment = self.segments.pop_front()?;
            if segment.len() > room {
                self.segments.push_front(segment.split_off(room));
            }
            item.body().put_slice(&segment);
            room -= segment.len();
        }
        Some(item.finish())
    }
}

/// Adds a fragment to those `received`. After the last one, it returns the outcome's body.
pub(crate) fn reassemble(
    received: &mut BytesMut,
    mut fragment: Bytes,
    bytes_max: usize,
) -> Result<Option<Bytes>, FrameError> {
    let left = usize::try_from(take_u64(&mut fragment)?).unwrap_or(usize::MAX);
    let length = left.saturating_add(received.len() + fragment.len());
    if length > bytes_max {
        return Err(FrameError::TooLong { length });
    }
    received.reserve(fragment.len() + left);
    received.put_slice(&fragment);
    Ok((left == 0).then(|| core::mem::take(received).freeze()))
}

#[cfg(test)]
mod tests {
    use kv_core::TransactionReply;

    use super::*;
    use crate::transport::frame::{HEADER_BYTES, encode_outcome};

    #[test]
    fn fragments_add_up_to_the_outcome_and_respect_the_limit() {
        let mut received = BytesMut::new();
        for length in (FRAGMENT_BYTES - 48..FRAGMENT_BYTES - 24).chain([0, 300]) {
            let value = Bytes::from(vec![7; length]);
            let replies = vec![Reply::Output(value.clone()), Reply::Integer(3)];
            let done = Reply::Transaction(Box::new(TransactionReply { succeeded: true, replies }));
            let replies = vec![done, Reply::Value(Some(value))];
            let bodies = || Fragments::new(5, &replies).map(|it| it.slice(HEADER_BYTES..));
            let whole = encode_outcome(5, &Ok(replies.clone())).slice(HEADER_BYTES..);
            assert!(reassemble(&mut received, bodies().next().unwrap(), whole.len() - 1).is_err());
            let outcomes =
                bodies().filter_map(|it| reassemble(&mut received, it, whole.len()).unwrap());
            assert!(outcomes.eq([whole.clone()]), "{length}");
        }
    }
}
