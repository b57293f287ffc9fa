//! Sends published messages to the peers that have subscribers of them.
//!
//! One task looks up the channels of all waiting messages together, and then sends them in the
//! order of their arrival. A small cluster needs no lookup, so its messages bypass that task.

use std::collections::{BTreeMap, BTreeSet};

use push_core::wire::{Request, Response};
use push_core::{Message, Name};
use stdx::NodeId;
use tokio::sync::oneshot;

use crate::push::directory;
use crate::push::handle::Bus;
use crate::push::outbox::{Parts, State};

/// The peers' part in publishing one piece.
#[derive(Debug)]
pub(super) enum Sent {
    Broadcast(Vec<oneshot::Receiver<Response>>),
    Queued(oneshot::Receiver<Parts>),
}

/// Sends a piece to the peers, after all earlier ones.
pub(super) fn send(bus: &Bus, piece: Vec<Message>) -> Sent {
    let hub = &bus.hub;
    let has_lookups = hub.layout.read().view.has_lookups();
    let mut state = hub.outbox.state.lock();
    if state.is_closed || !has_lookups && !state.is_busy {
        drop(state);
        return Sent::Broadcast(hub.broadcast(&Request::Publish(piece)));
    }
    let (sender, receiver) = oneshot::channel();
    state.pieces.push((piece, sender));
    state.is_busy = true;
    hub.outbox.ready.notify_one();
    Sent::Queued(receiver)
}

impl Sent {
    /// Adds the receivers at the peers that respond to those of each message at this node.
    pub(super) async fn count(self, mut totals: Vec<u64>) -> Vec<u64> {
        let parts = match self {
            Self::Broadcast(responses) => return sum(totals, responses).await,
            Self::Queued(parts) => parts.await.unwrap_or_default(),
        };
        for (positions, responses) in parts {
            let counts = sum(vec![0; positions.len()], responses).await;
            for (position, count) in positions.into_iter().zip(counts) {
                totals[position] = totals[position].saturating_add(count);
            }
        }
        totals
    }
}

/// Adds the counts of the peers that respond.
pub(crate) async fn sum(
    mut totals: Vec<u64>,
    responses: Vec<oneshot::Receiver<Response>>,
) -> Vec<u64> {
    for response in responses {
        let counts = response.await.unwrap_or_default().counts;
        for (total, count) in totals.iter_mut().zip(counts) {
            *total = total.saturating_add(count);
        }
    }
    totals
}

/// Closes the outbox when the node stops, so that no client waits for it.
struct Running(Bus);

impl Drop for Running {
    fn drop(&mut self) {
        *self.0.hub.outbox.state.lock() = State { is_closed: true, ..State::default() };
    }
}

/// Never returns.
pub(super) fn run(bus: Bus) -> impl Future<Output = ()> {
    let running = Running(bus);
    async move {
        // The whole guard moves into the task, not only its field.
        let running = running;
        let outbox = &running.0.hub.outbox;
        loop {
            let pieces = {
                let mut state = outbox.state.lock();
                state.is_busy = !state.pieces.is_empty();
                core::mem::take(&mut state.pieces)
            };
            match pieces.is_empty() {
                true => outbox.ready.notified().await,
                false => route(&running.0, pieces).await,
            }
        }
    }
}

async fn route(bus: &Bus, pieces: Vec<(Vec<Message>, oneshot::Sender<Parts>)>) {
    let name = |it: &Message| -> Name { (it.kind, it.channel.clone()) };
    let channels: BTreeSet<_> = pieces.iter().flat_map(|it| &it.0).map(name).collect();
    let channels = Vec::from_iter(channels);
    let receivers = directory::receivers(bus, &channels).await;
    let receivers: BTreeMap<_, _> = channels.into_iter().zip(receivers).collect();
    for (piece, sender) in pieces {
        let mut positions = BTreeMap::<NodeId, Vec<usize>>::new();
        for (position, message) in piece.iter().enumerate() {
            for node in &receivers[&name(message)] {
                positions.entry(*node).or_default().push(position);
            }
        }
        // Nodes that get the same messages share their encoding.
        let mut parts = BTreeMap::<_, BTreeSet<_>>::new();
        for (node, positions) in positions {
            parts.entry(positions).or_default().insert(node);
        }
        let parts = parts.into_iter().map(|(positions, nodes)| {
            let request = Request::Publish(positions.iter().map(|it| piece[*it].clone()).collect());
            (positions, bus.hub.multicast(&nodes, &request))
        });
        // The publisher may have disconnected.
        drop(sender.send(parts.collect()));
    }
}
