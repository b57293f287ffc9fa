//! The first item of a link, with which a node introduces itself.

use bytes::{BufMut as _, Bytes};
use passwords::Proofs;
use stdx::NodeId;

use super::Transport;
use crate::transport::Identity;
use crate::transport::frame::{
    FrameError, ItemBuilder, Kind, put_clocks, put_levels, put_proofs, take_u64,
};
use crate::transport::standing::{describe_ban, peek_cluster_id};

impl Transport {
    /// The first item on a connection to `to`.
    pub(crate) fn hello(&self, to: NodeId) -> Bytes {
        let mut item = ItemBuilder::new(Kind::Hello);
        let body = item.body();
        body.put_u64_le(self.inner.identity.cluster);
        body.put_u64_le(self.inner.identity.node.get());
        body.put_u64_le(to.get());
        body.put_u64_le(self.inner.identity.store);
        self.book().encode(body);
        put_clocks(body, self.owner().clocks());
        put_levels(body, self.owner().features().advertisement());
        self.identities().put_cluster_id(body);
        if self.is_private(to) {
            put_proofs(body, &Proofs::shared().all());
        }
        item.finish()
    }

    /// Checks the first item of a connection. Returns the peer's identity.
    pub(crate) fn check_hello(
        &self,
        kind: Kind,
        mut body: Bytes,
        expected: Option<NodeId>,
    ) -> Result<NodeId, FrameError> {
        match kind {
            Kind::Hello => {}
            Kind::Refusal => {
                return Err(FrameError::Refused(String::from_utf8_lossy(&body).into()));
            }
            _ => {
                return Err(FrameError::Malformed { what: "the first item" });
            }
        }
        let cluster = take_u64(&mut body)?;
        let from = NodeId::new(take_u64(&mut body)?);
        let to = NodeId::new(take_u64(&mut body)?);
        let store = take_u64(&mut body)?;
        let Identity { cluster: own_cluster, node: own, store: _ } = self.inner.identity;
        let claim = || {
            if to == own && expected.is_none() && from != own {
                self.owner().on_claim(from, cluster == own_cluster);
            }
        };
        let refusal = if cluster != own_cluster {
            claim();
            Some(format!(
                "wrong cluster: {from} belongs to cluster {cluster:016x}, {own} to {own_cluster:016x}"
            ))
        } else if to != own {
            Some(format!("wrong node: {from} wants to talk to {to}, but this is {own}"))
        } else if expected.is_some_and(|expected| expected != from) || from == own {
            Some(format!("wrong node: expected {}, but {from} answered", expected.unwrap_or(own)))
        } else if self.owner().is_banned(from, store) {
            Some(describe_ban(from, store))
        } else {
            let id = peek_cluster_id(body.clone())?;
            // A peer with data may refuse this node's reply, unless it has sent one itself.
            let is_tentative = id.is_some() && expected.is_none();
            self.identities()
                .refuse_foreign(Identity { cluster, node: from, store }, id)
                .inspect(|_| claim())
                .or_else(|| self.identities().meet(from, store, is_tentative))
        };
        if let Some(refusal) = refusal {
            return Err(FrameError::Refused(refusal.into()));
        }
        self.take_book(from, &mut body)?;
        Ok(from)
    }
}
