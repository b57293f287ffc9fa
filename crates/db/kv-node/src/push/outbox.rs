//! The published messages that wait for a lookup. [`super::publisher`] sends them.

use parking_lot::Mutex;
use push_core::Message;
use push_core::wire::Response;
use tokio::sync::{Notify, oneshot};

/// The requests of one piece: the positions of some messages, and the responses of their receivers.
pub(super) type Parts = Vec<(Vec<usize>, Vec<oneshot::Receiver<Response>>)>;

/// The pieces that wait for a lookup. It is bounded by backpressure: each publisher waits for its
/// own.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    pub(super) state: Mutex<State>,
    pub(super) ready: Notify,
}

#[derive(Debug, Default)]
pub(super) struct State {
    pub(super) pieces: Vec<(Vec<Message>, oneshot::Sender<Parts>)>,
    /// Some piece has not been sent yet, so no other may bypass the task.
    pub(super) is_busy: bool,
    pub(super) is_closed: bool,
}
