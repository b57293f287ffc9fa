//! The queue of requests to one peer. [`super::bus`] owns the connection.
//!
//! It is bounded by backpressure: a client waits for its response, and the queue of a peer that
//! does not respond in time is dropped and takes nothing more.

use std::collections::VecDeque;

use bytes::Bytes;
use parking_lot::Mutex;
use push_core::wire::{Request, Response};
use tokio::sync::{Notify, oneshot};

use crate::transport::frame::{ItemBuilder, Kind};

/// The requests to one peer that have no response yet.
#[derive(Debug, Default)]
pub(super) struct Link {
    state: Mutex<State>,
    /// Wakes the task that connects and writes.
    pub(super) writer: Notify,
    /// Wakes the task that times responses.
    pub(super) reader: Notify,
}

#[derive(Debug, Default)]
struct State {
    unsent: Vec<Bytes>,
    /// One for each request, sent or not, in order.
    awaited: VecDeque<oneshot::Sender<Response>>,
    /// The peer has timed out. Requests are dropped until it responds again.
    is_stalled: bool,
}

/// Encodes a request once for all peers.
pub(super) fn encode(request: &Request) -> Bytes {
    let mut item = ItemBuilder::new(Kind::Push);
    request.encode(item.body());
    item.finish()
}

impl Link {
    /// Queues an encoded request. The channel closes if the peer fails or is stalled.
    pub(super) fn send(&self, item: Bytes) -> oneshot::Receiver<Response> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if !state.is_stalled {
            state.unsent.push(item);
            state.awaited.push_back(sender);
            self.writer.notify_one();
            self.reader.notify_one();
        }
        receiver
    }

    pub(super) fn take_unsent(&self) -> Vec<Bytes> {
        core::mem::take(&mut self.state.lock().unsent)
    }

    /// Completes the oldest request.
    pub(super) fn respond(&self, response: Response) {
        let oldest = self.state.lock().awaited.pop_front();
        // Most senders do not wait.
        drop(oldest.map(|sender| sender.send(response)));
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.awaited.is_empty() && !state.is_stalled
    }

    pub(super) fn connected(&self) {
        self.state.lock().is_stalled = false;
    }

    /// Fails all requests.
    pub(super) fn fail(&self, is_stalled: bool) {
        *self.state.lock() = State { is_stalled, ..State::default() };
    }
}
