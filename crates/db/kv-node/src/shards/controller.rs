//! The controller, group 0, which stores the configurations: its bootstrap, and reads of its
//! records.
//!
//! A cluster with one group has no controller. The first configuration change writes its initial
//! voters into the home group (group 1), and every node that applies this record joins group 0:
//!
//! ```text
//! shards/controller    kontiki-controller 1 | a line per founder: its id and its directory id
//! ```
//!
//! A node that returns with another directory has lost its Raft state, so it is not a founder,
//! whatever its id.

use std::sync::Arc;

use kv_core::{SystemChange, SystemRecords};
use listen::Boxed;
use shard_core::{CONTROLLER, Configuration, Known};
use stdx::NodeId;
use tokio::time::{sleep, timeout};

use super::ShardError;
use crate::error::{ExecuteError, ReadError, describe};
use crate::ids::HOME_GROUP;
use crate::replica::handle::ReplicaHandle;
use crate::shards::backoff::PERIOD;
use crate::shards::client::GroupClient;
use crate::shards::handle::NodeHandle;
use crate::shards::state::{RECORD, read};

pub(super) const INITIAL_VOTERS: &[u8] = b"shards/controller";

const FIRST_LINE: &str = "kontiki-controller 1";

/// The directory id of a founder that was never contacted, and so has no Raft state to lose.
const ANY_STORE: u64 = 0;

/// The initial voters of group 0, each with its directory id.
#[derive(Debug, Eq, PartialEq)]
struct InitialVoters(Vec<(NodeId, u64)>);

impl InitialVoters {
    fn to_text(&self) -> String {
        let lines = self.0.iter();
        let lines = lines.map(|(node, store)| format!("{} {store:016x}\n", node.get()));
        format!("{FIRST_LINE}\n{}", lines.collect::<String>())
    }

    fn parse(record: &[u8]) -> Option<Self> {
        let mut lines = str::from_utf8(record).ok()?.lines();
        lines.next().filter(|line| *line == FIRST_LINE)?;
        let founders = lines.map(|line| {
            let (node, store) = line.split_once(' ')?;
            let node = NodeId::new(node.parse().ok()?);
            Some((node, u64::from_str_radix(store, 16).ok()?))
        });
        founders.collect::<Option<_>>().map(Self)
    }

    /// The initial members for a node without state of the group. Empty for a non-founder, which
    /// learns them from the leader.
    fn first_members(&self, node: NodeId, store: u64) -> Vec<NodeId> {
        let is_founder = self.0.contains(&(node, store)) || self.0.contains(&(node, ANY_STORE));
        let founders = self.0.iter().filter(|_| is_founder);
        founders.map(|(node, _)| *node).collect()
    }
}

/// Joins group 0, retrying indefinitely.
pub(super) async fn take_part(node: &NodeHandle) -> ReplicaHandle {
    loop {
        match begin(node).await {
            Ok(controller) => return controller,
            Err(why) => tracing::warn!("{CONTROLLER} can't start on this node yet: {why}"),
        }
        sleep(PERIOD).await;
    }
}

async fn begin(node: &NodeHandle) -> Result<ReplicaHandle, String> {
    let initial_voters = || node.home.replica.system_records().get(INITIAL_VOTERS).cloned();
    if initial_voters().is_none() {
        node.home.wait_ready().await;
        let founded = Controller::new(node).found_controller().await;
        founded.map_err(|error| describe(&error))?;
    }
    let initial_voters = initial_voters().and_then(|record| InitialVoters::parse(&record.value));
    let initial_voters =
        initial_voters.ok_or("cannot decode its list of founding members: use a newer release")?;
    let own = node.shared().identity;
    let voters = initial_voters.first_members(own.node, own.store);
    let hosted = Controller::new(node).host(CONTROLLER, voters).await;
    hosted.map_err(|error| describe(&error))?;
    node.shards.news.send_replace(());
    let controller = node.of_group(CONTROLLER);
    controller.ok_or_else(|| ReadError::ShuttingDown.to_string())
}

impl NodeHandle {
    /// Group 0's locally applied records; empty if this node has no replica of it.
    pub(super) fn controller_records(&self) -> SystemRecords {
        let controller = self.shared().replicas.get(CONTROLLER);
        controller.map_or_else(SystemRecords::default, |it| it.system_records())
    }
}

/// Reads and changes the shard configuration, and places this node's replicas as it demands.
#[derive(Clone, Debug)]
pub(crate) struct Controller {
    pub(crate) groups: GroupClient,
}

impl Controller {
    pub(crate) fn new(node: &NodeHandle) -> Self {
        Self { groups: GroupClient::new(node) }
    }

    pub(crate) fn node(&self) -> &NodeHandle {
        &self.groups.node
    }

    /// The current configuration, read linearizably.
    pub(crate) fn certain_shards(&self) -> Boxed<'_, Result<Arc<Known>, ExecuteError>> {
        Box::pin(async move {
            let no_leader = ExecuteError::NoLeader { leader: None };
            let system = self.certain_records().await;
            let system = system.map_err(|_| no_leader)?;
            let version = system.get(RECORD).map(|record| record.version);
            let known = self.node().shards.known();
            match known.filter(|known| Some(known.version) == version) {
                Some(known) => Ok(known),
                None => read(&system).map(Arc::new).ok_or(no_leader),
            }
        })
    }

    /// Waits until this node knows a configuration, which a new node may not.
    pub(super) async fn wait_for_configuration(&self) -> Result<(), ExecuteError> {
        if !self.node().shards.has_configuration() {
            self.certain_shards().await?;
        }
        Ok(())
    }

    /// Writes the initial voters, unless they exist. This node has applied the record on return.
    pub(super) async fn found_controller(&self) -> Result<(), ShardError> {
        let home = self.groups.home()?;
        home.read_barrier().await?;
        let own = self.node().shared().identity;
        let store_of = |node| match node == own.node {
            true => own.store,
            false => self.groups.node.transport().store_of(node).unwrap_or(ANY_STORE),
        };
        let members = home.replica.published.snapshot().membership;
        let founders = members.voters.iter().map(|node| (*node, store_of(*node)));
        let initial_voters = InitialVoters(founders.collect()).to_text();
        let change = SystemChange {
            expected: vec![(INITIAL_VOTERS, 0)],
            writes: vec![(INITIAL_VOTERS, Some(initial_voters.as_bytes()))],
        };
        self.groups.change_records(HOME_GROUP, change).await?;
        Ok(home.read_barrier().await?)
    }

    /// Reads group 0's records, including the latest configuration, linearizably. The group must
    /// exist or be starting.
    pub(super) fn certain_records(&self) -> Boxed<'_, Result<SystemRecords, ShardError>> {
        Box::pin(async move {
            let controller = self.wait_for_controller().await?;
            controller.read_barrier().await?;
            if controller.replica.system_records().get(RECORD).is_none() {
                self.write_first_records().await?;
                controller.read_barrier().await?;
            }
            Ok(controller.replica.system_records())
        })
    }

    /// Waits for this node's replica of group 0, which may be starting.
    pub(super) async fn wait_for_controller(&self) -> Result<ReplicaHandle, ReadError> {
        let mut news = self.node().shards.watch();
        let begun = async {
            loop {
                if let Some(controller) = self.groups.node.of_group(CONTROLLER) {
                    return Ok(controller);
                }
                news.changed().await.map_err(|_| ReadError::ShuttingDown)?;
            }
        };
        let begun = timeout(self.node().config().leader_wait, begun).await;
        begun.unwrap_or(Err(ReadError::NoLeader { leader: None }))
    }

    /// Writes group 0's initial records, unless another node has done so.
    async fn write_first_records(&self) -> Result<(), ShardError> {
        let mut first = bytes::BytesMut::new();
        Configuration::first(self.groups.members()?).encode(&mut first);
        let writes = vec![(RECORD, Some(&first[..]))];
        let expected = vec![(RECORD, 0)];
        self.groups.change_records(CONTROLLER, SystemChange { expected, writes }).await?;
        Ok(())
    }

    /// The voters of group 0, as far as this node knows; empty while the cluster has no such group.
    pub(crate) fn controller_nodes(&self) -> Vec<NodeId> {
        let controller = self.node().shared().replicas.get(CONTROLLER);
        let members = controller.map(|it| it.published.snapshot().membership);
        members.map_or_else(Vec::new, |it| it.voters.iter().copied().collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_who_still_has_its_directory_is_a_founder() {
        let all = [1, 2, 3].map(NodeId::new);
        let initial_voters = InitialVoters(all.into_iter().zip([0xa, 0xb, ANY_STORE]).collect());
        let initial_voters = InitialVoters::parse(initial_voters.to_text().as_bytes()).unwrap();
        for (node, store, is_founder) in
            [(1, 0xa, true), (1, 0xb, false), (3, 0xc, true), (4, 0xa, false)]
        {
            let members = initial_voters.first_members(NodeId::new(node), store);
            assert_eq!(members, if is_founder { &all[..] } else { &[] });
        }
        for other in ["", "kontiki-controller 2\n", "kontiki-controller 1\n1\n"] {
            assert_eq!(InitialVoters::parse(other.as_bytes()), None, "{other}");
        }
    }
}
