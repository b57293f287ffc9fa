//! The replies that a connection has yet to stream.

use bytes::{Bytes, BytesMut};
use kv_core::Operand;

use crate::limits::OUTPUT_BYTES_MAX;

/// Watched keys, each with the state that it had.
pub(super) type States = Vec<(Vec<u8>, Operand<'static>)>;

/// A reply that is due before the connection's next request.
pub(super) enum Owed {
    /// To one encoded read.
    Read(Bytes),
    /// To one encoded write, which has had no effect yet.
    Write(Bytes),
    /// To the encoded reads of a transaction.
    Transaction(Bytes, States),
    /// It only waits for its turn.
    Encoded(BytesMut),
}

impl Owed {
    /// The bytes of replies that it holds.
    pub(super) fn bytes(&self) -> usize {
        if let Self::Encoded(replies) = self { replies.len() } else { 0 }
    }
}

/// Puts a reply behind the output and all that is owed. A large one is moved, and never grows.
pub(super) fn append(output: &mut BytesMut, owed: &mut Vec<Owed>, reply: BytesMut) {
    let last = match owed.last_mut() {
        None => Some(output),
        Some(Owed::Encoded(replies)) => Some(replies),
        Some(_) => None,
    };
    match last.filter(|it| it.len() + reply.len() <= OUTPUT_BYTES_MAX) {
        Some(last) => last.extend_from_slice(&reply),
        None => owed.push(Owed::Encoded(reply)),
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;

    use super::{OUTPUT_BYTES_MAX, Owed, append};

    #[test]
    fn a_large_reply_keeps_its_buffer_and_its_position() {
        let (mut output, mut owed) = (BytesMut::new(), Vec::new());
        let large = BytesMut::zeroed(OUTPUT_BYTES_MAX);
        let address = large.as_ptr();
        for reply in [BytesMut::from("a"), large, BytesMut::from("b"), BytesMut::from("c")] {
            append(&mut output, &mut owed, reply);
        }
        let [Owed::Encoded(moved), Owed::Encoded(rest)] = &owed[..] else {
            panic!("{} buffers are owed", owed.len());
        };
        assert_eq!((&output[..], moved.as_ptr(), &rest[..]), (&b"a"[..], address, &b"bc"[..]));
    }
}
