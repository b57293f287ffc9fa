//! What a node does about zones: it tells its own, and says when writes wait for one.

use raft::{ChangeError, MembershipChange, Zone, ZoneChange};
use stdx::NodeId;
use tokio::time::sleep;

use crate::node::clock;
use crate::node::error::AdminError;
use crate::node::handle::Handle;
use crate::node::publish::Snapshot;
use crate::node::start::JOIN_PAUSE;
use crate::node::status::Role;
use crate::transport::{self, Joined};

impl Handle {
    /// Why a leader can't commit anything, if that is for want of zones.
    pub(crate) fn missing_zones(&self, snapshot: &Snapshot) -> Option<Box<str>> {
        let members = &snapshot.membership;
        let commit = members.zones.commit;
        if snapshot.role != Role::Leader || commit <= 1 {
            return None;
        }
        let (now, silence) = (clock::now(), self.shared.config.raft.election_timeout_max);
        let heard = |peer: &&raft::PeerProgress| now.since(peer.last_heard) <= silence;
        let others = snapshot.progress.iter().filter(heard).map(|peer| peer.id);
        let there = others.chain([self.shared.identity.node]);
        let found = members
            .zones
            .span(there.filter(|id| members.voters.contains(id)));
        let text =
            format!("writes wait: a commit must span {commit} zones, and voters in {found} answer");
        (found < usize::from(commit)).then(|| text.into())
    }

    /// Says in which zones leaders should be, and how many a commit must span; what is `None`
    /// stays as it is.
    ///
    /// # Errors
    ///
    /// See [`AdminError`]; only the leader can do it.
    pub async fn change_zones(
        &self,
        preferred: Option<Vec<Zone>>,
        commit: Option<u8>,
    ) -> Result<(), AdminError> {
        let changes = [
            preferred.map(ZoneChange::Prefer),
            commit.map(ZoneChange::Commit),
        ];
        for change in changes.into_iter().flatten() {
            self.change_zone(change).await?;
        }
        Ok(())
    }

    /// Says in which zone a member is.
    pub(crate) async fn set_home(&self, id: NodeId, zone: Zone) -> Result<(), AdminError> {
        self.change_zone(ZoneChange::Home { id, zone }).await
    }

    async fn change_zone(&self, change: ZoneChange) -> Result<(), AdminError> {
        // To ask for what is already so is no mistake.
        let members = self.shared.published.snapshot().membership;
        if self.shared.published.is_leading()
            && members.with_zone_change(&change) == Err(ChangeError::Unchanged)
        {
            return Ok(());
        }
        self.change(MembershipChange::Zones(change)).await
    }
}

/// Tells the cluster in which zone this node is, until it knows.
pub(crate) async fn declare_home(handle: Handle, zone: Zone) {
    let identity = handle.shared.identity;
    let own = identity.node;
    let mut told = false;
    loop {
        let members = handle.shared.published.snapshot().membership;
        if members.zones.home(own) == Some(&zone) {
            return;
        }
        let refused = match handle.leader() {
            _ if !members.contains(own) => None,
            Some((leader, _)) if leader == own => {
                let set = handle.set_home(own, zone.clone()).await;
                set.err().map(|error| error.to_string())
            }
            Some((_, Some(leader))) => {
                let tls = handle.shared.config.tls.as_ref();
                match transport::declare_home(tls, &leader, identity.cluster, own, &zone).await {
                    Ok(Joined::Refused { reason }) => Some(reason),
                    Ok(Joined::Done { .. } | Joined::NotLeader { .. }) => None,
                    Err(error) => Some(error.to_string()),
                }
            }
            _ => None,
        };
        if let Some(reason) = refused.filter(|_| !told) {
            tracing::warn!(
                "the cluster does not take {own} to be in zone {zone}: {reason}; trying again"
            );
            told = true;
        }
        sleep(JOIN_PAUSE).await;
    }
}
