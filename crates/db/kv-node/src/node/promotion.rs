//! Makes a node that has joined as a learner a voter.

use tokio::time::sleep;

use crate::disk;
use crate::error::describe;
use crate::membership::join::JOIN_PAUSE;
use crate::node::repair;
use crate::node::runner::Runner;
use crate::shards::handle::NodeHandle;
use crate::shards::resync;
use crate::transport::{self, Joined, Recipient};

/// Requests promotion for a node that joined, as soon as it has caught up, unless it is to stay a
/// learner. Then deletes the files of a repair.
pub(super) async fn promote_when_ready(
    node: NodeHandle,
    runner: std::sync::Weak<Runner>,
    found: disk::Identity,
) {
    let (own, stays_learner) = (node.id(), node.config().learner);
    let has_joined = |it: &raft::Membership| {
        let is_placed = stays_learner || node.members.standbys().contains(&own);
        it.voters.contains(&own) || is_placed && it.contains(own)
    };
    loop {
        sleep(JOIN_PAUSE).await;
        if node.members.membership_is(has_joined).await {
            break;
        }
        let Some((leader, _)) = node.home.leader() else { continue };
        let Some(recipient) = Recipient::leader(node.transport(), leader) else { continue };
        if stays_learner || !node.home.is_learner() {
            continue;
        }
        let tls = node.config().tls.as_ref();
        match transport::promote(tls, &recipient, found.cluster, own).await {
            Ok(Joined::Done(_)) => tracing::info!("{own} was promoted to voter or standby"),
            Ok(Joined::Refused { reason }) => tracing::debug!("not promoted yet: {reason}"),
            Ok(Joined::NotLeader { .. }) => {}
            Err(error) => tracing::debug!("could not request promotion from {leader}: {error}"),
        }
    }
    // The node counts as joining until then, so that a restart resumes here.
    resync::all_renewed(&node.config().data_dir).await;
    let Some(runner) = runner.upgrade() else {
        return;
    };
    let running = runner.running.lock();
    let Some(running) = &*running else { return };
    if let Err(error) =
        running.data.set_identity(&disk::Identity { joining: stays_learner, ..found })
    {
        return tracing::warn!("{}", describe(&error));
    }
    repair::forget(&running.data);
}
