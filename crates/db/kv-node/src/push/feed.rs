//! Follows the changes of all groups, for this node's subscribers and tracking clients.
//!
//! Every node follows for itself, as a watch does, and delivers only to its own clients. So an
//! event fires once per subscriber, whichever node leads, and a replayed log fires none. If
//! the feed misses changes, it flushes the clients' caches and disconnects the subscribers of events.
//!
//! In a large cluster, only the nodes that have such clients run it.

use core::time::Duration;
use std::collections::BTreeSet;

use kv_core::{Event, Revision};
use push_core::{Awaited, Kind, Message};
use stdx::GroupId;
use tokio::time::{Instant, sleep};

use crate::error::ReadError;
use crate::push::handle::Bus;
use crate::push::hub::Hub;
use crate::push::outage::{grace, is_behind};
use crate::replica::handle::ReplicaHandle;
use crate::replica::watches::{Subject, WatchError};
use crate::shards::follow::remote::{self, Question};
use crate::shards::follow::{FollowError, Following, Places, begin_here};
use crate::shards::handle::NodeHandle;

/// The pause before a failed feed starts again.
const RESTART_PAUSE: Duration = Duration::from_millis(100);

/// How often caches are flushed while the feed may miss changes.
const FLUSH_PERIOD: Duration = Duration::from_secs(1);

/// The feed outlives the last subscriber of events by at least this time, so that short
/// subscriptions do not each start it.
const LINGER: Duration = Duration::from_secs(30);

/// Runs the feed whenever enabled events are wanted, or a client tracks keys. Never returns.
pub(crate) async fn run(bus: Bus) {
    let hub = &bus.hub;
    let feed = async {
        loop {
            until_needed(hub, true).await;
            tokio::select! {
                () = until_unused(hub) => {}
                () = follow_forever(&bus) => {}
                () = flush_while_blind(&bus) => {}
            }
        }
    };
    tokio::join!(feed, review_interest(hub));
}

/// Returns when the feed may stop, and marks it as stopped.
///
/// A client first registers and then waits for the mark. Here the order is the reverse, so either
/// the feed sees the client, or the client waits for the next feed.
async fn until_unused(hub: &Hub) {
    loop {
        until_needed(hub, false).await;
        let was_following = hub.is_following.send_replace(false);
        if !is_needed(hub) {
            return;
        }
        hub.is_following.send_replace(was_following);
    }
}

fn delivers_events(hub: &Hub) -> bool {
    let is_on = hub.events.borrow().is_on();
    is_on && (!hub.is_large() || *hub.broker.wants_events.borrow())
}

fn is_needed(hub: &Hub) -> bool {
    delivers_events(hub) || *hub.broker.is_tracking.borrow()
}

async fn review_interest(hub: &Hub) {
    loop {
        sleep(LINGER).await;
        hub.broker.review_interest();
    }
}

/// Applies the latest settings at this node, and waits for the feed if they need it.
pub(crate) async fn sync(bus: &Bus) -> Result<(), ReadError> {
    bus.node.home.read_barrier().await?;
    let hub = &bus.hub;
    hub.settings_applied(&bus.node.home.replica.system_records());
    hub.eviction.fit_table();
    if delivers_events(hub) {
        until_following(bus).await?;
    }
    Ok(())
}

pub(crate) async fn until_following(bus: &Bus) -> Result<(), ReadError> {
    bus.hub.broker.want_events();
    let mut is_following = bus.hub.is_following.subscribe();
    let started = is_following.wait_for(|is_following| *is_following);
    let started = tokio::time::timeout(bus.node.config().read_timeout, started).await;
    started.map(drop).map_err(|_| ReadError::TimedOut)
}

/// Waits until the feed has delivered the acknowledged changes of a local replica, if it can.
pub(crate) async fn catch_up(hub: &Hub, handle: &ReplicaHandle) {
    let group = handle.replica.group;
    let mut undelivered = hub.undelivered.subscribe();
    let is_followed = *hub.is_following.borrow() && undelivered.borrow().contains_key(&group);
    if !is_followed || handle.read_barrier().await.is_err() {
        return;
    }
    let applied = handle.replica.engine.applied();
    loop {
        let next = undelivered.borrow_and_update().get(&group).copied();
        let Some(next) = next.filter(|next| *next <= applied) else { return };
        // Otherwise changes are batched for some milliseconds.
        handle.replica.waiters.deliver_revisions(handle.replica.engine.history());
        // The feed does not see entries that change nothing.
        let rest = handle.read_history(next, 1, Subject::Keys).await;
        let is_done = rest.is_ok_and(|it| it.revisions.first().is_none_or(|it| it.index > applied));
        if is_done || undelivered.changed().await.is_err() {
            return;
        }
    }
}

/// Starts following all groups, after everything that has been acknowledged.
pub(crate) async fn begin(node: &NodeHandle) -> Result<Following, FollowError> {
    Following::begin(node.clone(), Subject::Keys, None).await
}

/// The next revision of each of these groups.
pub(crate) async fn next_revisions(
    node: &NodeHandle,
    groups: BTreeSet<GroupId>,
) -> Result<Places, FollowError> {
    let (question, mut places) =
        (Question::Follow { from: None, subject: Subject::Keys }, Places::new());
    for group in groups {
        let next = match node.of_group(group) {
            Some(here) => begin_here(here, Subject::Keys, None).await?.place(),
            None => remote::ask(node, group, &question).await?.0,
        };
        places.insert(group, next);
    }
    Ok(places)
}

async fn until_needed(hub: &Hub, wanted: bool) {
    let (mut events, mut tracking) = (hub.events.subscribe(), hub.broker.is_tracking.subscribe());
    let mut interest = hub.broker.wants_events.subscribe();
    while is_needed(hub) != wanted {
        // The hub owns all senders, so none fails.
        tokio::select! {
            _ = events.changed() => {}
            _ = tracking.changed() => {}
            _ = interest.changed() => {}
        }
    }
}

/// Clients can still read, and so cache, while a group without a leader holds up the feed, or while
/// the leader answers for a replica that applies nothing.
async fn flush_while_blind(bus: &Bus) {
    let hub = &bus.hub;
    loop {
        sleep(FLUSH_PERIOD).await;
        let is_following = *hub.is_following.borrow();
        let is_held_up = hub.outage.borrow().ends(Awaited::Changes);
        if !is_following || is_held_up || is_behind(&bus.node) {
            hub.broker.invalidate_all();
        }
    }
}

async fn follow_forever(bus: &Bus) {
    let hub = &bus.hub;
    // Whether clients may have cached keys while no feed ran.
    let mut has_gap = false;
    let mut has_warned = false;
    loop {
        let begun = begin(&bus.node).await;
        let is_full = matches!(begun, Err(FollowError::Watch(WatchError::TooMany)));
        if !core::mem::replace(&mut has_warned, is_full) && is_full {
            let error = WatchError::TooMany;
            tracing::warn!("keyspace notifications and client tracking need a watch: {error}");
        }
        if let Ok(mut following) = begun {
            loop {
                if core::mem::replace(&mut has_gap, true) {
                    hub.broker.invalidate_all();
                }
                hub.undelivered.send_replace(following.places());
                hub.is_following.send_replace(true);
                let error = follow(bus, &mut following).await;
                tracing::warn!(
                    "caches are flushed, and subscribers of keyspace events disconnected: {error}"
                );
                // First, so that a new subscriber is either disconnected or waits for the feed.
                hub.is_following.send_replace(false);
                hub.broker.invalidate_all();
                hub.close_event_subscribers();
                if !following.skip_gap().await {
                    break;
                }
            }
        } else {
            hub.close_event_subscribers();
        }
        sleep(RESTART_PAUSE).await;
    }
}

/// Delivers changes until some are lost, or a group has been unreachable for too long.
async fn follow(bus: &Bus, following: &mut Following) -> FollowError {
    let (hub, mut failing_since) = (&bus.hub, None);
    loop {
        match following.next().await {
            Ok((group, piece)) => {
                failing_since = None;
                piece.revisions.iter().for_each(|it| deliver(hub, group, it));
                hub.undelivered.send_modify(|next| {
                    next.insert(group, piece.through.next());
                });
            }
            Err(error) => {
                let since = *failing_since.get_or_insert_with(Instant::now);
                if !error.is_transient() || since.elapsed() > grace(bus.node.config()) / 2 {
                    return error;
                }
                hub.broker.invalidate_all();
                sleep(RESTART_PAUSE).await;
            }
        }
    }
}

fn deliver(hub: &Hub, group: GroupId, revision: &Revision) {
    hub.broker.invalidate(&revision.changes);
    for (channel, payload) in Event::all(&revision.changes).flat_map(Event::messages) {
        let message = Message { kind: Kind::Channel, channel, payload };
        hub.broker.deliver(message, Some((group, revision.index)));
    }
}
