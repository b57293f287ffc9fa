//! Adapts the bus to the members and the shard configuration, and checks the nodes that have
//! waiters.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use push_core::View;
use push_core::wire::Request;
use stdx::NodeId;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{MissedTickBehavior, interval};

use crate::push::bus::{Dialer, PROBE_PERIOD};
use crate::push::handle::Bus;
use crate::push::layout::Layout;
use crate::push::link::Links;
use crate::push::{publisher, registration};
use crate::transport::frame::Kind;

/// For how long a node is pinged after one of its clients was woken.
const WOKEN_PROBE_TIME: Duration = Duration::from_secs(5);

/// The tasks of the bus, which end with it.
struct Upkeep {
    bus: Bus,
    tasks: JoinSet<Option<()>>,
    /// Of each peer.
    dialers: BTreeMap<NodeId, AbortHandle>,
    /// Of each directory.
    registrations: BTreeMap<NodeId, AbortHandle>,
}

/// Never returns.
///
/// The first links exist when this returns its future, so that no early message misses a peer.
pub(crate) fn run(bus: Bus) -> impl Future<Output = ()> {
    let (mut members, mut shards) =
        (bus.node.home.replica.published.watch_members(), bus.node.shards.watch());
    let mut tasks = JoinSet::new();
    tasks.spawn(bus.node.supervise("publishing", publisher::run(bus.clone())));
    let mut upkeep =
        Upkeep { bus, tasks, dialers: BTreeMap::new(), registrations: BTreeMap::new() };
    upkeep.update();
    async move {
        let mut ticks = interval(PROBE_PERIOD);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            tokio::select! {
                Ok(()) = members.changed() => upkeep.update(),
                Ok(()) = shards.changed() => upkeep.update(),
                _ = ticks.tick() => upkeep.probe_waiters(),
            }
            while upkeep.tasks.try_join_next().is_some() {}
        }
    }
}

impl Upkeep {
    fn update(&mut self) {
        let (hub, shards) = (Arc::clone(&self.bus.hub), self.bus.node.shards.known());
        let membership = self.bus.node.home.replica.published.snapshot().membership;
        let voters = [membership.voters.clone(), membership.outgoing.clone()];
        let view = View::new(membership.members(), voters);
        let may_move_waiters = view.is_large() || view != hub.layout().view;
        self.update_links(view.members());
        hub.directory.lock().set_view(&view);
        hub.broker.registrations.set_view(&view);
        self.update_registrations(&view);
        *hub.layout.write() = Arc::new(Layout { view, shards });
        // Whether the feed is needed also depends on the cluster's size.
        hub.broker.wants_events.send_modify(|_| {});
        if may_move_waiters {
            self.move_waiters();
        }
    }

    fn update_links(&mut self, members: &BTreeSet<NodeId>) {
        let hub = &self.bus.hub;
        for (peer, task) in self.dialers.extract_if(.., |peer, _| !members.contains(peer)) {
            task.abort();
            hub.links.write().remove(&peer);
            hub.forget(peer, None);
        }
        for &peer in members.iter().filter(|it| **it != hub.node) {
            self.dialers.entry(peer).or_insert_with(|| {
                let links = Links::default();
                let main = Dialer::new(&self.bus, peer, Kind::Push, &links.main);
                let control = Dialer::new(&self.bus, peer, Kind::Control, &links.control);
                hub.links.write().insert(peer, links);
                self.tasks.spawn(self.bus.node.supervise("a link of the message bus", async move {
                    tokio::join!(main.run(), control.run());
                }))
            });
        }
    }

    fn update_registrations(&mut self, view: &View) {
        let directories =
            if view.has_registrations() { view.directories() } else { BTreeSet::new() };
        let former = self.registrations.extract_if(.., |it, _| !directories.contains(it));
        former.for_each(|(_, task)| task.abort());
        for directory in directories {
            let start = || {
                let task = registration::run(self.bus.clone(), directory);
                self.tasks.spawn(self.bus.node.supervise("subscriptions", task))
            };
            self.registrations.entry(directory).or_insert_with(start);
        }
    }

    /// Announces the waiters to their new mirrors. It takes the lock for one at a time, because
    /// apply needs it too.
    fn move_waiters(&mut self) {
        let hub = &self.bus.hub;
        let tickets = Vec::from_iter(hub.blocked.lock().announced.all());
        let mut joined = BTreeMap::<_, Vec<_>>::new();
        for ticket in tickets {
            let Some((placement, _)) = hub.announce(ticket) else { continue };
            placement.joined.iter().for_each(|it| joined.entry(*it).or_default().push(ticket));
            if placement.has_changed() && placement.joined.is_empty() {
                hub.wake_each([ticket]);
            }
        }
        for (peer, tickets) in joined {
            let (hub, acknowledged) = (Arc::clone(hub), hub.send(peer, &Request::Ping));
            self.tasks.spawn(self.bus.node.supervise("blocked clients", async move {
                // If the peer fails, the next connection to it wakes them again.
                drop(acknowledged.await);
                hub.wake_each(tickets);
            }));
        }
    }

    /// A waiter of a frozen node must not hold up its queue, so a peer that fails a ping loses its
    /// waiters. A large cluster pings only those that seem down, or whose turn has just come.
    fn probe_waiters(&self) {
        let hub = &self.bus.hub;
        if !hub.has_waiters() {
            return;
        }
        let (mut peers, live) =
            (hub.blocked.lock().queues.nodes(), self.bus.node.transport().live_nodes());
        let is_large = hub.is_large();
        peers.retain(|peer| {
            hub.links.read().get(peer).is_some_and(|Links { main, .. }| {
                let is_due = !is_large
                    || !live.contains(peer)
                    || main.has_failed()
                    || main.has_woken_within(WOKEN_PROBE_TIME);
                is_due && main.is_idle()
            })
        });
        drop(hub.multicast(&peers, &Request::Ping));
    }
}
