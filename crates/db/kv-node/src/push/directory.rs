//! Finds the nodes that have subscribers of a channel, and answers such lookups.

use core::future::poll_fn;
use core::pin::Pin;
use core::sync::atomic::Ordering;
use core::task::Poll;
use core::time::Duration;
use std::collections::BTreeSet;

use push_core::wire::{Request, Response};
use push_core::{Lookup, Name, View};
use stdx::NodeId;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep, timeout_at};

use crate::clock;
use crate::push::handle::Bus;
use crate::push::link::SLOW_RESPONSE;

/// The most channels in one lookup, and about their most bytes.
const LOOKUP_CHANNELS_MAX: usize = 1_024;
const LOOKUP_BYTES_AIM: usize = 1 << 20;

/// The pause before directories that are loading, or have another view, are asked again.
const RETRY_PAUSE: Duration = Duration::from_millis(10);

type Pending = Vec<(NodeId, oneshot::Receiver<Response>)>;

/// Answers a [`Request::Lookup`].
pub(super) fn answer(bus: &Bus, view: u64, channels: &[Name]) -> Response {
    let hub = &bus.hub;
    let (due, response) = {
        let mut directory = hub.directory.lock();
        let due = directory.take_due(clock::now(), || bus.node.transport().live_nodes());
        (due, directory.answer(view, channels))
    };
    drop(hub.multicast(&due, &Request::Reload));
    if due.contains(&hub.node) {
        hub.broker.registrations.reload(hub.node);
    }
    response
}

/// For each channel, the nodes that may have a subscriber. They are all nodes in a small cluster,
/// and while no quorum of directories answers.
pub(super) async fn receivers(bus: &Bus, channels: &[Name]) -> Vec<BTreeSet<NodeId>> {
    let mut receivers = Vec::with_capacity(channels.len());
    while receivers.len() < channels.len() {
        let mut bytes = 0;
        let rest = channels[receivers.len()..].iter().take(LOOKUP_CHANNELS_MAX);
        let fitting = rest.take_while(|(_, name)| {
            let fits = bytes < LOOKUP_BYTES_AIM;
            bytes += name.len();
            fits
        });
        let batch = Vec::from_iter(fitting.cloned());
        receivers.extend(look_up(bus, &batch).await);
    }
    receivers
}

/// Waits a moment for directories that are loading, because all nodes would otherwise connect to
/// all others after each membership change. If that has not helped, later lookups do not wait.
async fn look_up(bus: &Bus, channels: &[Name]) -> Vec<BTreeSet<NodeId>> {
    let hub = &bus.hub;
    let deadline = Instant::now() + bus.node.config().leader_wait / 4;
    let may_wait = !hub.has_lookup_failed.load(Ordering::Relaxed);
    loop {
        let layout = hub.layout();
        let mut lookup = Lookup::new(&layout.view, channels.len());
        let has_quorum = layout.view.has_lookups()
            && timeout_at(deadline, consult(bus, &layout.view, channels, &mut lookup)).await
                == Ok(true);
        let may_retry = has_quorum && may_wait && Instant::now() + 2 * RETRY_PAUSE < deadline;
        if lookup.is_settled() || !may_retry {
            let has_failed = layout.view.has_lookups() && !lookup.is_settled();
            hub.has_lookup_failed.store(has_failed, Ordering::Relaxed);
            return (0..channels.len()).map(|nth| lookup.receivers(nth)).collect();
        }
        sleep(RETRY_PAUSE).await;
    }
}

/// Asks a quorum of directories, and the others too if one of those is slow or cannot tell. Returns
/// whether a quorum has responded at all.
async fn consult(bus: &Bus, view: &View, channels: &[Name], lookup: &mut Lookup<'_>) -> bool {
    let (hub, request) = (&bus.hub, Request::Lookup(view.id(), channels.to_vec()));
    let ask = |directory: NodeId| {
        if directory != hub.node {
            return (directory, hub.send(directory, &request));
        }
        let (sender, receiver) = oneshot::channel();
        // The receiver is still here.
        drop(sender.send(answer(bus, view.id(), channels)));
        (directory, receiver)
    };
    let mut spare = hub.by_preference(Vec::from_iter(view.directories())).into_iter();
    let (mut pending, mut responded) = (Pending::new(), BTreeSet::new());
    while !view.is_quorum(|id| pending.iter().any(|it| it.0 == id))
        && let Some(directory) = spare.next()
    {
        pending.push(ask(directory));
    }
    while !lookup.is_settled() && !pending.is_empty() {
        let is_final = tokio::select! {
            (directory, response) = first(&mut pending) => response.is_some_and(|response| {
                responded.insert(directory);
                lookup.add(directory, &response)
            }),
            () = sleep(SLOW_RESPONSE), if spare.len() > 0 => false,
        };
        if !is_final {
            pending.extend(spare.by_ref().map(&ask));
        }
    }
    view.is_quorum(|it| responded.contains(&it))
}

/// Removes the first request that is answered or has failed. Cancel safe.
async fn first(pending: &mut Pending) -> (NodeId, Option<Response>) {
    poll_fn(|context| {
        for nth in 0..pending.len() {
            if let Poll::Ready(response) = Pin::new(&mut pending[nth].1).poll(context) {
                return Poll::Ready((pending.swap_remove(nth).0, response.ok()));
            }
        }
        Poll::Pending
    })
    .await
}
