//! The queue of requests to one peer. [`super::bus`] owns the connection.
//!
//! It is bounded by backpressure: a client waits for its response, and the queue of a peer that
//! does not respond in time is dropped and takes nothing more.

use core::time::Duration;
use std::collections::VecDeque;

use bytes::{BufMut as _, Bytes};
use parking_lot::Mutex;
use push_core::wire::{Request, Response};
use stdx::Instant;
use tokio::sync::{Notify, oneshot};

use crate::clock;
use crate::transport::fragments::Fragments;
use crate::transport::frame::{HEADER_BYTES, ItemBuilder, Kind};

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
    /// One for each item, sent or not, in order, and whether it publishes messages.
    awaited: VecDeque<(oneshot::Sender<Response>, bool)>,
    /// When the peer last responded, or was last given a request while it owed no response.
    progressed: Option<Instant>,
    /// When a message was last dropped, until the peer has been told.
    dropped: Option<Instant>,
    /// The peer has timed out. Requests are dropped until it responds again.
    is_stalled: bool,
}

/// A longer request is sent in fragments. None that is valid below feature level 12 is.
const WHOLE_BYTES_MAX: usize = 18 << 20;

/// The items of a request. The peer answers each, so a long one does not look like a stall.
pub(super) type Items = Vec<Bytes>;

/// Encodes a request once for all peers.
pub(super) fn encode(request: &Request) -> Items {
    let mut item = ItemBuilder::new(Kind::Push);
    request.encode(item.body());
    let item = item.finish();
    if item.len() <= WHOLE_BYTES_MAX {
        return vec![item];
    }
    Fragments::of_body(item.slice(HEADER_BYTES..)).collect()
}

impl Link {
    /// Queues an encoded request. The channel closes if the peer fails or is stalled.
    pub(super) fn send(&self, items: Items) -> oneshot::Receiver<Response> {
        self.queue(items, false)
    }

    /// As [`Self::send`], for a request that may publish messages.
    pub(super) fn queue(&self, items: Items, is_publish: bool) -> oneshot::Receiver<Response> {
        let (sender, receiver) = oneshot::channel();
        let mut state = self.state.lock();
        if !state.is_stalled {
            if state.awaited.is_empty() {
                state.progressed = Some(clock::now());
            }
            state.awaited.extend(items.iter().skip(1).map(|_| (oneshot::channel().0, is_publish)));
            state.unsent.extend(items);
            state.awaited.push_back((sender, is_publish));
            self.writer.notify_one();
            self.reader.notify_one();
        } else if is_publish {
            state.dropped = Some(clock::now());
        }
        receiver
    }

    pub(super) fn take_unsent(&self) -> Vec<Bytes> {
        core::mem::take(&mut self.state.lock().unsent)
    }

    /// Completes the oldest request.
    pub(super) fn respond(&self, response: Response) {
        let oldest = {
            let mut state = self.state.lock();
            state.progressed = Some(clock::now());
            state.awaited.pop_front()
        };
        // Most senders do not wait.
        drop(oldest.map(|(sender, _)| sender.send(response)));
    }

    /// For how long the peer has owed a response without sending any.
    pub(super) fn silence(&self) -> Duration {
        let state = self.state.lock();
        let since = state.progressed.filter(|_| !state.awaited.is_empty());
        since.map_or(Duration::ZERO, |at| clock::now().since(at))
    }

    pub(super) fn is_idle(&self) -> bool {
        let state = self.state.lock();
        state.awaited.is_empty() && !state.is_stalled
    }

    /// Whether the peer has missed a message, and does not know yet.
    pub(super) fn has_dropped(&self) -> bool {
        self.state.lock().dropped.is_some()
    }

    /// Starts a connection, with the notice of dropped messages if the peer understands it.
    pub(super) fn connected(&self, may_tell: bool) {
        let mut state = self.state.lock();
        state.is_stalled = false;
        state.progressed.get_or_insert_with(clock::now);
        if let Some(dropped) = state.dropped.take().filter(|_| may_tell) {
            let age = clock::now().since(dropped).as_millis();
            let mut item = ItemBuilder::new(Kind::Missed);
            item.body().put_u64_le(u64::try_from(age).unwrap_or(u64::MAX));
            state.unsent.insert(0, item.finish());
            // It counts as a message, so that it is repeated if this connection fails too.
            state.awaited.push_front((oneshot::channel().0, true));
        }
    }

    /// Fails all requests.
    pub(super) fn fail(&self, is_stalled: bool) {
        let mut state = self.state.lock();
        let drops = state.awaited.iter().any(|(_, is_publish)| *is_publish);
        let dropped = drops.then(clock::now).or(state.dropped);
        *state = State { dropped, is_stalled, ..State::default() };
    }
}
