//! The lasting tasks of a node. Each gets the handle of its own layer.

use core::time::Duration;
use std::sync::Arc;

use listen::{Alpn, Boxed, HTTP_REFUSAL, Listener};
use tokio::sync::mpsc;

use crate::config::Cluster;
use crate::diagnosis::observer;
use crate::disk;
use crate::evictor;
use crate::membership::voters::keep_voters;
use crate::membership::zones::declare_home;
use crate::node::enrol::{confirm_copy, enrol, follow_addresses, watch_identity};
use crate::node::heartbeats::tell_time;
use crate::node::promotion::promote_when_ready;
use crate::node::runner::Runner;
use crate::node::states::States;
use crate::node::upgrade::finish_upgrade;
use crate::push::{feed, outage, upkeep};
use crate::replica::proofs::keep_asking;
use crate::replica::watches::tell_watches;
use crate::shards::maintenance::maintain_groups;
use crate::shards::metadata::settle_users;
use crate::transport::{self, GrpcQueues, PeerQueue};

pub(super) fn spawn_tasks(
    runner: &Arc<Runner>,
    states: &States,
    listener: Option<Listener>,
    peers: PeerQueue,
    grpc: mpsc::Sender<tokio::net::TcpStream>,
    (found, founding_delay): (disk::Identity, Duration),
) {
    let (handle, mut tasks) = (&runner.handle, Vec::new());
    let (node, bus) = (handle.node(), &handle.database().bus);
    let mut start = |name, task: Boxed<'static, ()>| {
        tasks.push(tokio::spawn(node.supervise(name, task)).abort_handle());
    };
    if let Some(listener) = listener {
        let policy = handle.admission().entrance(Alpn::Http2, HTTP_REFUSAL);
        let queues = GrpcQueues {
            plain: grpc,
            others: handle.admission().clients.other_grpc.sender.clone(),
        };
        let serving = transport::serve(node.transport().clone(), listener, policy, peers, queues);
        start("the listener", Box::pin(serving));
    }
    let home = node.home.clone();
    start("bounded staleness", Box::pin(async move { keep_asking(&home).await }));
    start("the users", Box::pin(settle_users(node.clone())));
    start("clock reports", Box::pin(tell_time(handle.monitor().clone())));
    start("feature levels", Box::pin(finish_upgrade(node.home.clone())));
    start("watches", Box::pin(tell_watches(node.home.clone())));
    start("shard maintenance", Box::pin(maintain_groups(node.clone())));
    start("the message bus", Box::pin(upkeep::run(bus.clone())));
    start("keyspace events", Box::pin(feed::run(bus.clone())));
    start("eviction", Box::pin(evictor::run(handle.database().clone())));
    start("outages", Box::pin(outage::run(bus.clone())));
    let (recorder, hub) = (Arc::clone(&states.recorder), Arc::clone(&states.hub));
    start("diagnosis", Box::pin(observer::run(recorder, hub, node.clone())));
    if !matches!(node.config().cluster, Cluster::Embedded) {
        start("the choice of voters", Box::pin(keep_voters(node.members.clone())));
        let task = watch_identity(node.home.clone(), found.voters.clone());
        start("the cluster's identity", Box::pin(task));
    }
    if let Cluster::Join { members } = &node.config().cluster {
        start(
            "the cluster's addresses",
            Box::pin(follow_addresses(node.home.clone(), members.clone())),
        );
    }
    let (own, weak) = (node.clone(), Arc::downgrade(runner));
    let become_member = async move {
        let found = enrol(&own.home, &weak, found, founding_delay).await;
        if found.joining {
            promote_when_ready(own, weak, found).await;
        }
    };
    start("enrolment", Box::pin(become_member));
    if node.shared().enrolment.is_copy() {
        start("the copy of a directory", Box::pin(confirm_copy(node.clone())));
    }
    if let Some(zone) = node.config().zone.clone() {
        start("the node's zone", Box::pin(declare_home(node.members.clone(), zone)));
    }
    if let Some(running) = &mut *runner.running.lock() {
        running.tasks.append(&mut tasks);
    }
    let mut stop = node.shared().stop.subscribe();
    let weak = Arc::downgrade(runner);
    tokio::spawn(async move {
        // An error means that the node and all handles are gone. The flag's lock is released before
        // anything else happens.
        let mode = stop.wait_for(Option::is_some).await.ok().and_then(|it| *it);
        if let (Some(runner), Some(mode)) = (weak.upgrade(), mode) {
            runner.shut_down(mode).await;
        }
    });
}
