//! Sets the lease policy, and the roster of the zones whose nodes ask for read leases.

use std::collections::BTreeSet;

use kv_core::{Batch, Command, Reply, SystemChange};
use raft::{LeasePolicy, Membership, MembershipChange, Zone};

use crate::error::{AdminError, ExecuteError};
use crate::membership::Members;
use crate::replica::roster::encode;

impl Members {
    /// The roster, if the policy is `everywhere`.
    pub(crate) fn roster(&self) -> Option<Vec<Zone>> {
        let policy = self.home.replica.published.snapshot().membership.lease;
        let zones = matches!(policy, LeasePolicy::Log(..)).then(|| self.applied_roster())??;
        Some(zones.into_iter().collect())
    }

    /// Reads the record, because the replicas' copy is updated only after its writer has the reply.
    fn applied_roster(&self) -> Option<BTreeSet<Zone>> {
        self.home.node().roster_in(&self.home.replica.system_records())
    }

    /// Sets the leaders' policy, then the roster. Each step is safe without the other.
    pub(crate) async fn set_lease(
        &self,
        policy: LeasePolicy,
        roster: Option<BTreeSet<Zone>>,
    ) -> Result<(), AdminError> {
        let published = &self.home.replica.published;
        if !published.is_leading() {
            // Fails and names the leader, unless this node has just been elected.
            self.home.change(MembershipChange::Lease(policy)).await?;
        }
        let members = published.snapshot().membership;
        if let Some(zones) = &roster {
            Self::validate_roster(zones, &members)?;
        }
        if members.lease != policy {
            self.home.change(MembershipChange::Lease(policy)).await?;
        }
        if self.applied_roster() == roster {
            return Ok(());
        }
        // The record is never deleted: a restore tells by it that no users were ever stored.
        let (name, value) = (self.home.node().roster_name(), encode(roster.as_ref()));
        let mut batch = Batch::new();
        batch.push(&Command::System(Box::new(SystemChange {
            expected: Vec::new(),
            writes: vec![(&name, Some(value.as_bytes()))],
        })));
        match self.home.execute_in_group(batch).await.as_deref() {
            Ok([Reply::Version(_)]) => Ok(()),
            Err(ExecuteError::Unknown) => Err(AdminError::Unknown),
            Err(error) => Err(refused(format!("cannot store the lease zones: {error}"))),
            Ok(other) => Err(refused(format!("cannot store the lease zones: {other:?}"))),
        }
    }

    fn validate_roster(zones: &BTreeSet<Zone>, members: &Membership) -> Result<(), AdminError> {
        let is_empty = |zone: &&Zone| members.zones.homes.values().all(|home| home != *zone);
        zones.iter().find(is_empty).map_or(Ok(()), |zone| {
            let reason = format!("no node is in zone {zone}: start nodes with --zone");
            Err(refused(reason))
        })
    }
}

fn refused(reason: String) -> AdminError {
    let reason = reason.into();
    AdminError::Refused { reason }
}
