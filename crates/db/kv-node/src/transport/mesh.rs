//! The nodes that this node stays linked to, and the nodes that it counts as live.
//!
//! In a large cluster, each voter adds a *roll call* to its heartbeat, for the nodes that have no
//! link to most members. It names the silent members, and sometimes all data directories.
//!
//! ```text
//! roll call   6 u8 | count u64 | silent node u64 .. | count u64 | (node u64 | directory u64) ..
//! ```

use std::collections::BTreeSet;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use group_core::neighbours::{Liveness, Neighbours};
use group_core::voters::is_large;
use raft::Membership;
use stdx::{Instant, NodeId};

use crate::transport::frame::{FrameError, take_u64};

const ROLL_CALL: u8 = 6;

/// In a large cluster, only one heartbeat in this many has all addresses and data directories. Each
/// change of an address is sent at once.
const FULL_HEARTBEAT_EVERY: u64 = 30;

/// The state behind [`Liveness`] and [`Neighbours`].
#[derive(Debug, Default)]
pub(super) struct Mesh {
    pub(super) liveness: Liveness,
    /// See [`Neighbours::of_quiescing`].
    pub(super) of_quiescing: BTreeSet<NodeId>,
    pub(super) members: BTreeSet<NodeId>,
    pub(super) is_large: bool,
    is_voter: bool,
    heartbeats: u64,
}

/// What the next heartbeat has.
#[derive(Debug)]
pub(super) struct Heartbeat {
    pub(super) is_full: bool,
    /// The silent members, if it has a roll call.
    pub(super) silent: Option<BTreeSet<NodeId>>,
}

impl Mesh {
    pub(super) fn set_members(&mut self, own: NodeId, cluster: &Membership) {
        (self.members, self.is_large) = (cluster.members(), is_large(cluster));
        self.is_voter = cluster.is_voter(own);
    }

    /// A group may still name a node that has left the cluster.
    pub(super) fn set_neighbours(&mut self, neighbours: Neighbours) {
        self.liveness.set_neighbours(&neighbours.all & &self.members);
        self.of_quiescing = neighbours.of_quiescing;
    }

    pub(super) fn next_heartbeat(&mut self, now: Instant) -> Heartbeat {
        self.liveness.expire(now);
        self.heartbeats += 1;
        Heartbeat {
            is_full: !self.is_large || self.heartbeats.is_multiple_of(FULL_HEARTBEAT_EVERY),
            silent: (self.is_large && self.is_voter).then(|| self.liveness.silent(now)),
        }
    }
}

/// A voter's report on all members.
#[derive(Debug, Eq, PartialEq)]
pub(super) struct RollCall {
    pub(super) silent: BTreeSet<NodeId>,
    /// The ids of the data directories that the voter has met.
    pub(super) stores: Vec<(NodeId, u64)>,
}

impl RollCall {
    pub(super) fn put(&self, body: &mut BytesMut) {
        body.put_u8(ROLL_CALL);
        body.put_u64_le(self.silent.len() as u64);
        self.silent.iter().for_each(|node| body.put_u64_le(node.get()));
        body.put_u64_le(self.stores.len() as u64);
        for (node, store) in &self.stores {
            body.put_u64_le(node.get());
            body.put_u64_le(*store);
        }
    }

    pub(super) fn take(body: &mut Bytes) -> Result<Option<Self>, FrameError> {
        if body.first() != Some(&ROLL_CALL) {
            return Ok(None);
        }
        body.advance(1);
        let node = |body: &mut Bytes| take_u64(body).map(NodeId::new);
        let silent = (0..take_u64(body)?).map(|_| node(body)).collect::<Result<_, _>>()?;
        let stores = (0..take_u64(body)?).map(|_| Ok((node(body)?, take_u64(body)?)));
        Ok(Some(Self { silent, stores: stores.collect::<Result<_, FrameError>>()? }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_roll_call_is_read_back_and_a_truncated_one_is_refused() {
        let [one, two] = [1, 2].map(NodeId::new);
        let (roll_call, mut body) =
            (RollCall { silent: [two].into(), stores: vec![(one, 7), (two, 8)] }, BytesMut::new());
        roll_call.put(&mut body);
        let body = body.freeze();
        assert_eq!(RollCall::take(&mut body.clone()).unwrap(), Some(roll_call));
        assert!((1..body.len()).all(|end| RollCall::take(&mut body.slice(..end)).is_err()));
    }
}
