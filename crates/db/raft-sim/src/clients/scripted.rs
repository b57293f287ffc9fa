//! Clients whose requests a user chooses.

use raft::RoleKind;
use sim::Violation;
use sim::linear::{Operation, Outcome, quote};
use stdx::NodeId;

use super::{Clients, Pending};
use crate::cluster::Cluster;

impl Clients {
    /// Has an idle client, or a new one, send a request. Unless `confirms_reads`, a node that takes
    /// itself for the leader answers a read from its own state.
    pub(crate) fn send(
        cluster: &mut Cluster,
        target: NodeId,
        (key, operation): (u8, Operation),
        confirms_reads: bool,
    ) -> Result<(), Violation> {
        let Cluster { world, clients, .. } = cluster;
        let client = clients.pending.iter().position(Option::is_none).unwrap_or_else(|| {
            clients.pending.push(None);
            clients.pending.len() - 1
        });
        (clients.is_scripted, clients.writers) = (true, clients.pending.len());
        let (floor, key_floor) = (clients.reads.floor(), clients.reads.key_floor(key));
        let (number, called) = (clients.next_number, world.now());
        clients.next_number += 1;
        let pending = Pending { number, target, key, operation, called, floor, key_floor };
        if pending.operation != Operation::Get {
            Self::write(cluster, client, target, pending);
            return Ok(());
        }
        let leader = world.process(target).filter(|it| it.raft().role() == RoleKind::Leader);
        let Some(leader) = leader.filter(|_| !confirms_reads) else {
            return Self::read(cluster, client, target, pending);
        };
        let (value, applied) = (leader.machine().read(key), leader.machine().base.index);
        let shown = quote(value.as_ref());
        clients.record(world, client, pending, Outcome::Found(value));
        if applied < key_floor {
            let detail = format!("{target} returned {shown} after a later write was acknowledged");
            return Err(Violation::new("no stale reads", detail));
        }
        Ok(())
    }
}
