//! The queue of requests to one peer. [`super::bus`] owns the connection.
//!
//! It is bounded by backpressure: a client waits for its response, and the queue of a peer that
//! does not respond in time is dropped and takes nothing more.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{BufMut as _, Bytes};
use parking_lot::Mutex;
use push_core::Ticket;
use push_core::wire::{Request, Response};
use stdx::Instant;
use tokio::sync::{Notify, oneshot};

use crate::clock;
use crate::transport::fragments::Fragments;
use crate::transport::frame::{HEADER_BYTES, ItemBuilder, Kind};

/// A peer that owes a response for this long is slow, so another one is asked if possible.
pub(super) const SLOW_RESPONSE: Duration = Duration::from_millis(50);

/// The two queues to one peer, each with its own connection.
#[derive(Debug, Default)]
pub(super) struct Links {
    /// For the requests that the peer answers from memory.
    pub(super) main: Arc<Link>,
    /// See [`Request::is_control`].
    pub(super) control: Arc<Link>,
}

/// This node's use of the bus to one peer.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct BusTraffic {
    /// The requests that it has queued.
    pub requests: u64,
    /// Whether it has a connection open.
    pub is_connected: bool,
}

impl Links {
    pub(super) const fn select(&self, is_control: bool) -> &Arc<Link> {
        if is_control { &self.control } else { &self.main }
    }

    pub(super) fn traffic(&self) -> BusTraffic {
        let (main, control) = (self.main.state.lock(), self.control.state.lock());
        BusTraffic {
            requests: main.requests + control.requests,
            is_connected: [main.phase, control.phase].contains(&Phase::Connected),
        }
    }
}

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
    /// When a client of the peer was last woken.
    woken: Option<Instant>,
    requests: u64,
    phase: Phase,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
enum Phase {
    /// No connection was needed yet, or the last one was closed in order.
    #[default]
    Closed,
    Connected,
    /// The last connection has broken, or was refused.
    Failed,
    /// The peer has timed out. Requests are dropped until it responds again.
    Stalled,
}

/// A longer request is sent in fragments.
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
        state.requests += 1;
        if state.phase != Phase::Stalled {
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

    /// Wakes a client of the peer.
    pub(super) fn wake(&self, ticket: Ticket) {
        self.state.lock().woken = Some(clock::now());
        drop(self.send(encode(&Request::Wake(ticket))));
    }

    pub(super) fn has_woken_within(&self, period: Duration) -> bool {
        self.state.lock().woken.is_some_and(|at| clock::now().since(at) <= period)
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
        state.awaited.is_empty() && state.phase != Phase::Stalled
    }

    /// For how long the link has been idle.
    pub(super) fn idle_time(&self) -> Duration {
        let state = self.state.lock();
        let since = state.progressed.filter(|_| state.awaited.is_empty());
        since.map_or(Duration::ZERO, |at| clock::now().since(at))
    }

    /// Whether requests may have been lost since the last connection began.
    pub(super) fn has_failed(&self) -> bool {
        matches!(self.state.lock().phase, Phase::Failed | Phase::Stalled)
    }

    /// Whether a request would probably fail, or be slow.
    pub(super) fn is_suspect(&self) -> bool {
        self.has_failed() || self.silence() >= SLOW_RESPONSE
    }

    /// Whether the peer has missed a message, and does not know yet.
    pub(super) fn has_dropped(&self) -> bool {
        self.state.lock().dropped.is_some()
    }

    /// Starts a connection, with the notice of dropped messages .
    pub(super) fn connected(&self) {
        let mut state = self.state.lock();
        state.phase = Phase::Connected;
        state.progressed.get_or_insert_with(clock::now);
        if let Some(dropped) = state.dropped.take() {
            let age = clock::now().since(dropped).as_millis();
            let mut item = ItemBuilder::new(Kind::Missed);
            item.body().put_u64_le(u64::try_from(age).unwrap_or(u64::MAX));
            state.unsent.insert(0, item.finish());
            // It counts as a message, so that it is repeated if this connection fails too.
            state.awaited.push_front((oneshot::channel().0, true));
        }
    }

    /// Ends a connection on which no request is in flight.
    pub(super) fn close(&self) {
        self.state.lock().phase = Phase::Closed;
    }

    /// Fails all requests.
    pub(super) fn fail(&self, is_stalled: bool) {
        let mut state = self.state.lock();
        let drops = state.awaited.iter().any(|(_, is_publish)| *is_publish);
        let dropped = drops.then(clock::now).or(state.dropped);
        let phase = if is_stalled { Phase::Stalled } else { Phase::Failed };
        *state = State { dropped, phase, requests: state.requests, ..State::default() };
    }
}
