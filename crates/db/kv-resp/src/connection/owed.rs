//! The replies that a connection has yet to stream.

use bytes::{Bytes, BytesMut};
use kv_core::Operand;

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
