//! The node as a whole, for code that acts on the cluster and not on one group.

use core::ops::Deref;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};

use stdx::{GroupId, NodeId};

use crate::accounts::permissions::Permissions;
use crate::config::Config;
use crate::membership::Members;
use crate::replica::handle::ReplicaHandle;
use crate::replica::shared::Shared;
use crate::shards::state::Shards;
use crate::transport::Transport;

/// A cloneable handle to this node's replicas, and to what it knows of the cluster.
#[derive(Clone, Debug)]
pub(crate) struct NodeHandle(Arc<NodeParts>);

/// What a [`NodeHandle`] refers to.
#[derive(Debug)]
pub(crate) struct NodeParts {
    pub(crate) shards: Arc<Shards>,
    pub(crate) permissions: Arc<Permissions>,
    /// The address of the RESP listener, if there is one.
    pub(crate) resp_address: OnceLock<SocketAddr>,
    pub(crate) members: Members,
    /// The replica of the home group. Must be the last field: see [`Shared::alive`].
    pub(crate) home: ReplicaHandle,
}

impl Deref for NodeHandle {
    type Target = NodeParts;

    #[inline]
    fn deref(&self) -> &NodeParts {
        &self.0
    }
}

impl NodeHandle {
    pub(crate) fn new(
        home: ReplicaHandle,
        shards: Arc<Shards>,
        permissions: Arc<Permissions>,
    ) -> Self {
        let (members, resp_address) = (Members::new(home.clone()), OnceLock::new());
        Self(Arc::new(NodeParts { shards, permissions, resp_address, members, home }))
    }

    /// The state that this node's replicas share.
    #[inline]
    pub(crate) fn shared(&self) -> &Shared {
        self.home.node()
    }

    pub(crate) fn id(&self) -> NodeId {
        self.shared().identity.node
    }

    #[inline]
    pub(crate) fn config(&self) -> &Config {
        &self.shared().config
    }

    pub(crate) fn transport(&self) -> &Transport {
        &self.home.transport
    }

    /// This node's replica of a group, if it has one.
    pub(crate) fn of_group(&self, group: GroupId) -> Option<ReplicaHandle> {
        let replica = self.shared().replicas.get(group)?;
        Some(ReplicaHandle { replica, transport: self.transport().clone() })
    }

    /// This node's replica of a group, if it is usable. During a membership change it may be
    /// leaving, and no longer hear from a leader.
    pub(crate) fn near(&self, group: GroupId) -> Option<ReplicaHandle> {
        let (handle, known) = (self.of_group(group)?, self.shards.known());
        let placed = known.as_ref().and_then(|it| it.configuration.groups.get(&group));
        let is_changing = placed.is_some_and(|it| !it.before.is_empty());
        (!is_changing || handle.replica.published.leadership().leader.is_some()).then_some(handle)
    }

    /// Whether there were ever several groups. The home group's state may then be incomplete.
    pub(crate) fn was_sharded(&self) -> bool {
        self.shards.was_sharded()
    }

    /// Whether keys are in several groups. Then the home group has only some of them.
    #[inline]
    pub(crate) fn is_sharded(&self) -> bool {
        self.shards.is_sharded()
    }

    /// See [`ReplicaHandle::supervise`].
    pub(crate) fn supervise<F: Future>(
        &self,
        name: &'static str,
        task: F,
    ) -> impl Future<Output = Option<F::Output>> + use<F> {
        self.home.supervise(name, task)
    }
}
