//! Acts on the rules of [`crate::bootstrap`]: brings a node with an empty log into its cluster, and
//! later notices if it was removed, or if its cluster was founded by mistake.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Weak;

use stdx::{LogIndex, NodeId};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep, sleep_until};

use crate::bootstrap::{Admission, Decision, Holder, Knowledge, Standing, decide};
use crate::config::Cluster;
use crate::disk::{self, origin};
use crate::error::{StartError, describe};
use crate::membership::join::ask_in_turn;
use crate::node::runner::Runner;
use crate::replica::handle::ReplicaHandle;
use crate::replica::retired::{MISTAKE, retire};
use crate::replica::shared::Shared;
use crate::shards::handle::NodeHandle;
use crate::transport::enrolment::describe_lost_data;
use crate::transport::{self, Transport};

/// The pause between two questions to a peer. It grows with the time that the node has waited.
const PAUSE_MIN: Duration = Duration::from_millis(50);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Nodes rarely start at the same moment, so a shorter wait is not worth a warning.
const QUIET_PERIOD: Duration = Duration::from_secs(3);

/// A node that other machines can reach founds no cluster for this long after its start. If it was
/// emptied, its former peers dial it within that time.
pub(super) const FOUNDING_DELAY: Duration = Duration::from_secs(2);

/// Asks the peers and follows the decisions, until the log has an entry. Returns the node's
/// identity, which has changed if it joined.
pub(super) async fn enrol(
    home: &ReplicaHandle,
    runner: &Weak<Runner>,
    mut found: disk::Identity,
    founding_delay: Duration,
) -> disk::Identity {
    let (node, began) = (home.node(), Instant::now());
    let founders = node.config.cluster.peers().into_keys().collect();
    let mut known = Knowledge::new(found.node, found.store, founders);
    let (mut questions, mut asked) = (JoinSet::new(), BTreeSet::new());
    let (mut next_round, mut logged) = (began, None);
    while node.enrolment.is_pending() && has_empty_log(home) {
        // Each peer has its own pace, so that one that hangs does not delay the others' answers.
        let answered = tokio::select! {
            () = sleep_until(next_round) => {
                for peer in peers(home).into_iter().filter(|peer| asked.insert(*peer)) {
                    questions.spawn(ask(home.transport.clone(), peer));
                }
                next_round = Instant::now() + (began.elapsed() / 20).clamp(PAUSE_MIN, PAUSE_MAX);
                continue;
            }
            Some(Ok((peer, standing))) = questions.join_next() => {
                asked.remove(&peer);
                known.record(peer, standing);
                peer
            }
        };
        let is_overdue = node.config.bootstrap_timeout.is_some_and(|it| began.elapsed() >= it);
        let decision = decide(&known, is_overdue);
        // An earlier invitation may have been accepted since.
        let is_stale = matches!(decision, Decision::Join { peer } if peer != answered);
        if is_stale
            || matches!(decision, Decision::Found { .. }) && began.elapsed() < founding_delay
        {
            continue;
        }
        let trouble = match act(home, runner, &mut found, decision).await {
            Ok(()) => explain(home, decision),
            Err(error) => Some(format!("node {}: {}", found.node.get(), describe(&error))),
        };
        node.enrolment.set_trouble(trouble.as_deref());
        if let Some(text) = trouble.filter(|it| logged.as_ref() != Some(it))
            && began.elapsed() >= QUIET_PERIOD
        {
            tracing::warn!("{text}");
            logged = Some(text);
        }
    }
    if node.enrolment.is_pending() {
        node.enrolment.set_trouble(None);
        node.enrolment.complete();
    }
    found
}

fn has_empty_log(home: &ReplicaHandle) -> bool {
    home.replica.published.snapshot().last_index == LogIndex::ZERO
}

/// All other nodes whose addresses are known. One that joined later is known once it has connected.
fn peers(home: &ReplicaHandle) -> Vec<NodeId> {
    let own = home.node().identity.node;
    home.transport.book().nodes().filter(|node| *node != own).collect()
}

async fn ask(transport: Transport, peer: NodeId) -> (NodeId, Standing) {
    (peer, transport.standing_of(peer).await)
}

/// Makes a decision's consequences durable, and only then lets Raft messages in.
async fn act(
    home: &ReplicaHandle,
    runner: &Weak<Runner>,
    found: &mut disk::Identity,
    decision: Decision,
) -> Result<(), StartError> {
    let node = home.node();
    let id = match decision {
        // It has asked to join a cluster, whose data may now be on a silent node.
        Decision::Found { .. } if found.joining => {
            node.enrolment.decided(Decision::Follow { id: None });
            return Ok(());
        }
        Decision::Found { id } => {
            node.enrolment.note_founding();
            Some(id)
        }
        Decision::Follow { id } => id,
        Decision::Join { peer } => {
            node.enrolment.decided(decision);
            return join(home, runner, found, peer).await;
        }
        Decision::Wait { .. } | Decision::Refuse { .. } => {
            node.enrolment.decided(decision);
            return Ok(());
        }
    };
    if id.is_some() && id != node.enrolment.id.get() {
        store_id(home, move |home, own| if has_empty_log(home) { id } else { own }).await?;
    }
    node.enrolment.decided(decision);
    Ok(())
}

/// Changes the cluster's unique id on a blocking thread.
async fn store_id(
    home: &ReplicaHandle,
    change: impl FnOnce(&ReplicaHandle, Option<u64>) -> Option<u64> + Send + 'static,
) -> Result<(), StartError> {
    let home = home.clone();
    let stored = spawn_blocking(move || home.node().enrolment.id.update(|own| change(&home, own)));
    stored.await.map_err(|error| StartError::Join { reason: error.to_string().into() })?
}

/// Asks a recovered node to add this one as a learner.
async fn join(
    home: &ReplicaHandle,
    runner: &Weak<Runner>,
    found: &mut disk::Identity,
    peer: NodeId,
) -> Result<(), StartError> {
    let failed = |reason: &str| StartError::Join { reason: reason.into() };
    // First, so that the node requests its promotion also after a crash.
    if !found.joining {
        let joining = disk::Identity { joining: true, ..found.clone() };
        let runner = runner.upgrade().ok_or_else(|| failed("the node is stopping"))?;
        let running = runner.running.lock();
        let running = running.as_ref().ok_or_else(|| failed("the node is stopping"))?;
        running.data.set_identity(&joining)?;
        *found = joining;
        tracing::info!("{peer} holds a recovered cluster: joining it");
    }
    let (config, own) = (&home.node().config, found.node);
    let addresses = home.transport.address(peer).zip(home.transport.address(own));
    let (member, address) = addresses.ok_or_else(|| failed("an address is not known"))?;
    let (tls, address, level) = (config.tls.as_ref(), &*address, config.feature_level_max);
    let ask = |member| async move { transport::join(tls, &member, own, address, level).await };
    ask_in_turn(&[member.to_string()], 1, ask).await.map(drop).map_err(|reason| failed(&reason))
}

/// Why a node stays out of the cluster, and what its operator can do.
fn explain(home: &ReplicaHandle, decision: Decision) -> Option<String> {
    let own = home.node().identity.node.get();
    Some(match decision {
        Decision::Found { .. } | Decision::Follow { .. } | Decision::Join { .. } => return None,
        Decision::Wait { peer } => {
            let limit = match home.node().config.bootstrap_timeout {
                Some(limit) => format!("after {limit:?}, a majority of them is enough"),
                None => "--bootstrap-timeout lets a majority go ahead".to_owned(),
            };
            format!(
                "node {own} is empty and waits for node {}, which may have data: a new cluster is \
                 founded once all peers answer; {limit}",
                peer.get()
            )
        }
        Decision::Refuse { peer, admission: Admission::LostData } => {
            describe_lost_data(home.node().identity.node, peer)
        }
        Decision::Refuse { peer, .. } => format!(
            "node {own} is empty, and not a member of the cluster of node {}: see `kontiki member \
             add`",
            peer.get()
        ),
    })
}

/// Stops a cluster that this node has just founded, if a member of another one takes the node for its
/// peer: the node was emptied, and would serve no data in that cluster's place. Nothing is deleted.
pub(super) fn give_way(node: &Shared, from: NodeId, has_same_name: bool) {
    let is_former_peer = match &node.config.cluster {
        Cluster::Single => true,
        // A founder with data is waited for, unless the operator has set a timeout.
        Cluster::Static { peers, .. } => has_same_name && !peers.contains_key(&from),
        Cluster::Join { .. } | Cluster::Embedded => false,
    };
    if !is_former_peer || !node.enrolment.is_young() {
        return;
    }
    let (own, dir) = (node.identity.node.get(), &node.config.data_dir);
    let reason = format!(
        "node {own} was empty and has founded a new cluster, but node {} of another cluster has it \
         as a member. To return to that cluster, move {} aside, run `kontiki member replace {own}`, \
         and start this node with --join. To keep the new cluster, stop the nodes of the other one, \
         and delete {}",
        from.get(),
        dir.display(),
        dir.join(MISTAKE).display()
    );
    retire(node, MISTAKE, &reason);
}

/// Makes a copied directory the original, once all of the node's groups have caught up.
pub(super) async fn confirm_copy(node: NodeHandle) {
    let (home, own) = (&node.home, node.id());
    let has_caught_up = || {
        let replicas = node.shared().replicas.all();
        // The node may have voted in a group that it has joined after the copy was made.
        let lacks_a_group = node.shards.known().is_some_and(|known| {
            let mut groups = known.configuration.groups.iter();
            groups.any(|(id, it)| {
                it.nodes.contains(&own) && !replicas.iter().any(|it| it.group == *id)
            })
        });
        !lacks_a_group && replicas.iter().all(|it| !it.published.snapshot().is_forgetful)
    };
    loop {
        sleep(PAUSE_MAX / 4).await;
        if has_caught_up() && home.read_barrier().await.is_ok() && has_caught_up() {
            break;
        }
    }
    let dir = node.config().data_dir.clone();
    match spawn_blocking(move || origin::renew(&dir)).await.unwrap_or_else(|it| Err(it.into())) {
        Ok(()) => tracing::info!("{own} has started from a copy, and has now caught up"),
        Err(error) => tracing::warn!("cannot write {}: {error}", origin::FILE),
    }
    node.shared().enrolment.confirm_copy();
}

/// Watches over the identity of a node that has data.
pub(super) async fn watch_identity(home: ReplicaHandle, founders: Vec<NodeId>) {
    let node = home.node();
    loop {
        sleep(PAUSE_MAX).await;
        if node.enrolment.is_pending() {
            continue;
        }
        draw_id(&home).await;
        let removal = find_removal(&home).await;
        node.enrolment.set_removed(removal.is_some());
        let trouble = match removal {
            Some(text) => Some(text),
            None => find_earlier_cluster(&home, &founders).await,
        };
        if let Some(text) = &trouble
            && node.enrolment.trouble().as_deref() != Some(text)
        {
            tracing::warn!("{text}");
        }
        node.enrolment.set_trouble(trouble.as_deref());
    }
}

/// Asks the members of `--join` for the cluster's addresses, whenever this node hears no leader. All
/// addresses that it has stored may have changed.
pub(super) async fn follow_addresses(home: ReplicaHandle, members: Vec<String>) {
    loop {
        let leader = home.replica.published.leadership().leader;
        if !leader.is_some_and(|it| home.transport.live_nodes().contains(&it)) {
            let questions = members.iter().cloned().map(|member| {
                let transport = home.transport.clone();
                async move {
                    if let Err(error) = transport.fetch_book(&member).await {
                        tracing::debug!(
                            "cannot get the cluster's addresses from {member}: {error}"
                        );
                    }
                }
            });
            questions.collect::<JoinSet<_>>().join_all().await;
        }
        sleep(PAUSE_MAX).await;
    }
}

/// Gives a unique id to a cluster whose directories have none, as those below feature level 11.
async fn draw_id(home: &ReplicaHandle) {
    let node = home.node();
    let is_named = matches!(node.config.cluster, Cluster::Static { .. });
    let is_due = is_named && node.enrolment.id.get().is_none();
    if is_due && home.replica.published.is_leading() {
        match store_id(home, |_, own| own.or_else(|| Some(stdx::random_id()))).await {
            Ok(()) => home.transport.announce(&home.transport.book()),
            Err(error) => tracing::warn!("cannot store the cluster's id: {}", describe(&error)),
        }
    }
}

/// The answers of those of these peers that have data.
async fn holders(home: &ReplicaHandle, peers: Vec<NodeId>) -> Vec<(NodeId, Holder)> {
    let questions = peers.into_iter().map(|peer| ask(home.transport.clone(), peer));
    let answers = questions.collect::<JoinSet<_>>().join_all().await.into_iter();
    let holders = answers.filter_map(|(peer, standing)| match standing {
        Standing::Data(holder) => Some((peer, holder)),
        _ => None,
    });
    holders.collect()
}

/// A leader stops replicating to a node as it removes it, so the node has to ask.
async fn find_removal(home: &ReplicaHandle) -> Option<String> {
    let (node, snapshot) = (home.node(), home.replica.published.snapshot());
    let own = node.identity.node;
    let leader = home.replica.published.leadership().leader;
    let is_led = leader.is_some_and(|it| home.transport.live_nodes().contains(&it));
    if is_led && snapshot.membership.contains(own) {
        return None;
    }
    let (id, term) = (node.enrolment.id.get(), snapshot.term.get());
    let holders = holders(home, peers(home)).await;
    let is_member = holders.iter().any(|(_, it)| it.asker == Admission::Member);
    let is_removed = holders.iter().any(|(_, it)| it.has_removed(id, term));
    (is_removed || node.enrolment.is_removed() && !is_member).then(|| {
        format!(
            "node {} was removed from the cluster: stop it, and delete its data directory before \
             it joins again",
            own.get()
        )
    })
}

/// Asks the founders that this cluster has never met. If one has data of an earlier cluster, this
/// one was founded by mistake, after a bootstrap timeout.
async fn find_earlier_cluster(home: &ReplicaHandle, founders: &[NodeId]) -> Option<String> {
    let (own, members) = (home.node().identity.node, home.replica.published.snapshot().membership);
    let is_unmet = |it: &NodeId| *it != own && !home.transport.knows_store(*it);
    let unmet = founders.iter().copied().filter(|it| members.contains(*it) && is_unmet(it));
    let holders = holders(home, unmet.collect()).await;
    let id = home.node().enrolment.id.get();
    let peer =
        holders.iter().filter(|(_, it)| it.predates(id)).map(|(peer, _)| peer.get()).min()?;
    Some(format!(
        "node {peer} has the data of an earlier cluster, and node {} founded a new one while it \
         was down: stop the nodes of the cluster that is not wanted, and empty their directories",
        own.get()
    ))
}
