//! Zones: registers this node's zone, and changes the zone settings.

use kv_core::system::PENDING_SPAN;
use raft::{ChangeError, Membership, MembershipChange, Zone, ZoneChange};
use stdx::NodeId;
use tokio::time::sleep;

use crate::error::AdminError;
use crate::membership::Members;
use crate::membership::join::JOIN_PAUSE;
use crate::transport::{self, Joined, Recipient};

impl Members {
    /// Sets a member's zone.
    pub(crate) async fn set_home(&self, id: NodeId, zone: Zone) -> Result<(), AdminError> {
        self.change_zone(ZoneChange::Home { id, zone }).await
    }

    pub(crate) async fn change_zone(&self, change: ZoneChange) -> Result<(), AdminError> {
        // A change that is already in effect succeeds.
        let members = self.home.replica.published.snapshot().membership;
        if self.home.replica.published.is_leading()
            && members.with_zone_change(&change) == Err(ChangeError::Unchanged)
        {
            return Ok(());
        }
        self.home.change(MembershipChange::Zones(change)).await
    }

    /// The zones that a commit had to span before `kontiki recover`, until it does so again.
    fn pending_span(&self) -> Option<u8> {
        self.home.replica.system_records().list(PENDING_SPAN).next()?.1.value.first().copied()
    }

    /// Sets the zones that a commit must span, which replaces a pending number.
    pub(crate) async fn set_span(&self, zones: u8) -> Result<(), AdminError> {
        self.change_zone(ZoneChange::Commit(zones)).await?;
        match self.pending_span() {
            Some(_) => self.set_record(PENDING_SPAN, None).await,
            None => Ok(()),
        }
    }

    /// Restores a pending number, once the voters are in enough zones.
    pub(super) async fn resume_span(&self) -> Result<(), AdminError> {
        let members = self.home.replica.published.snapshot().membership;
        let reach = members.zones.span(members.voters.iter().copied());
        match self.pending_span().filter(|zones| usize::from(*zones) <= reach) {
            Some(zones) => self.set_span(zones).await,
            None => Ok(()),
        }
    }
}

/// Registers this node's zone with the cluster, retrying until it is recorded.
pub(crate) async fn declare_home(cluster: Members, zone: Zone) {
    let handle = &cluster.home;
    let identity = handle.node().identity;
    let own = identity.node;
    let mut has_warned = false;
    loop {
        let is_recorded = |members: &Membership| members.zones.home(own) == Some(&zone);
        if cluster.membership_is(is_recorded).await {
            return;
        }
        let members = handle.replica.published.snapshot().membership;
        let leader = handle.leader().map(|(it, _)| (it, Recipient::leader(&handle.transport, it)));
        let refused = match leader {
            _ if !members.contains(own) || is_recorded(&members) => None,
            Some((leader, _)) if leader == own => {
                let set = cluster.set_home(own, zone.clone()).await;
                set.err().map(|error| error.to_string())
            }
            Some((_, Some(leader))) => {
                let tls = handle.node().config.tls.as_ref();
                match transport::declare_home(tls, &leader, identity.cluster, own, &zone).await {
                    Ok(Joined::Refused { reason }) => Some(reason),
                    Ok(Joined::Done(_) | Joined::NotLeader { .. }) => None,
                    Err(error) => Some(error.to_string()),
                }
            }
            _ => None,
        };
        if let Some(reason) = refused.filter(|_| !has_warned) {
            tracing::warn!("cannot register {own} in zone {zone}: {reason}; trying again");
            has_warned = true;
        }
        sleep(JOIN_PAUSE).await;
    }
}
