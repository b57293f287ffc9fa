//! Transfers the leadership of a node's groups before it stops.

use core::time::Duration;

use raft::PeerProgress;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::replica::handle::ReplicaHandle;
use crate::replica::status::Role;

/// Transfers the leadership of every group that this node leads.
pub(crate) async fn transfer_leaderships(home: &ReplicaHandle) {
    let config = &home.node().config;
    // A transfer that takes longer than an election gains nothing.
    let limit = config.raft.election_timeout_max.min(config.shutdown_timeout / 2);
    let replicas = home.node().replicas.all().into_iter();
    let groups =
        replicas.map(|replica| ReplicaHandle { replica, transport: home.transport.clone() });
    groups.map(|group| transfer_leadership(group, limit)).collect::<JoinSet<()>>().join_all().await;
}

/// Transfers a group's leadership, if this node leads and another voter is reachable.
async fn transfer_leadership(handle: ReplicaHandle, limit: Duration) {
    let (group, snapshot) = (handle.replica.group, handle.replica.published.snapshot());
    // Raft still counts on a voter that stopped a moment ago, and would wait for it.
    let live = handle.transport.live_nodes();
    let voters = snapshot.progress.iter().filter(|peer| peer.voter);
    let (up, down): (Vec<&PeerProgress>, Vec<_>) = voters.partition(|peer| live.contains(&peer.id));
    let best = up.iter().max_by_key(|peer| (!peer.unfit, peer.matched));
    let Some(best) = best.filter(|_| snapshot.role == Role::Leader) else {
        return;
    };
    let to = (!down.is_empty()).then_some(best.id);
    match timeout(limit, handle.transfer(to)).await {
        Ok(Ok(leader)) => tracing::info!("transferred leadership to {leader}"),
        Ok(Err(error)) => tracing::warn!("could not transfer the leadership of {group}: {error}"),
        Err(_) => tracing::warn!("could not transfer the leadership of {group} in time"),
    }
}
