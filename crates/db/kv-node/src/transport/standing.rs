//! The parts of the peer protocol that tell clusters apart: the unique id that a node with data
//! sends after its levels, and the answer to a question about a peer's [`Standing`].
//!
//! ```text
//! cluster id   nothing, or 64 u8 | id u64
//! standing     nothing, or 65 u8 | node u64 | store u64 | state u8 | led term u64
//! ```

use bytes::{Buf, BufMut, Bytes, BytesMut};
use parking_lot::Mutex;
use stdx::NodeId;

use crate::bootstrap::cluster_id::merge;
use crate::bootstrap::{Admission, Holder, Standing};
use crate::error::describe;
use crate::transport::frame::{FrameError, take_clocks, take_levels, take_u8, take_u64};
use crate::transport::peers::Owner;
use crate::transport::stores::{StoreError, Stores};
use crate::transport::{Book, Identity};

/// Follows a node's name in the refusal of its data directory.  The refused node looks for these
/// words.
pub(super) const LOST_DATA: &str = "has lost its data";

const CLUSTER_ID: u8 = 64;
const STANDING: u8 = 65;

/// The states of a peer with data, numbered from 1. Zero is an empty log.
const ADMISSIONS: [Admission; 4] =
    [Admission::Member, Admission::LostData, Admission::Invited, Admission::NotMember];

pub(crate) fn take_cluster_id(body: &mut Bytes) -> Result<Option<u64>, FrameError> {
    if body.first() != Some(&CLUSTER_ID) {
        return Ok(None);
    }
    body.advance(1);
    take_u64(body).map(Some)
}

/// The unique id in a hello, which is read up to its address book.
pub(super) fn peek_cluster_id(mut body: Bytes) -> Result<Option<u64>, FrameError> {
    Book::decode(&mut body)?;
    take_clocks(&mut body)?;
    take_levels(&mut body)?;
    take_cluster_id(&mut body)
}

/// The rest of an answer after its levels: the standing of `peer`.
pub(super) fn take_standing(body: &mut Bytes, peer: NodeId) -> Result<Standing, FrameError> {
    let id = take_cluster_id(body)?;
    if body.first() != Some(&STANDING) {
        return Ok(Standing::Silent);
    }
    body.advance(1);
    let (node, store) = (NodeId::new(take_u64(body)?), take_u64(body)?);
    let (state, term) = (usize::from(take_u8(body)?), take_u64(body)?);
    Ok(match state.checked_sub(1).map(|at| ADMISSIONS.get(at)) {
        _ if node != peer => Standing::Silent,
        None => Standing::Empty { store },
        Some(Some(&asker)) => {
            Standing::Data(Holder { id, asker, led_term: (term != 0).then_some(term) })
        }
        Some(None) => return Err(FrameError::Malformed { what: "a peer's standing" }),
    })
}

/// Why a fenced member is refused.
pub(super) fn describe_fence(node: NodeId) -> String {
    format!(
        "{node} {LOST_DATA}: it lacks writes that it acknowledged, as after a start from an earlier \
         copy of its directory; stop it, move the directory aside, start it, and run \
         `kontiki member replace {}`",
        node.get()
    )
}

/// Why a banned directory is refused. Its node looks for this text.
pub(super) fn describe_ban(node: NodeId, store: u64) -> String {
    format!("`kontiki recover` has declared the directory {store:016x} of {node} lost")
}

/// The ids by which a node recognizes its cluster and its peers' data directories.
pub(super) struct Identities<'a> {
    pub(super) identity: Identity,
    pub(super) owner: &'a dyn Owner,
    pub(super) stores: &'a Mutex<Stores>,
}

impl Identities<'_> {
    /// An empty node sends no id: its own is provisional.
    pub(super) fn put_cluster_id(&self, body: &mut BytesMut) {
        let owner = self.owner;
        if let Some(id) = owner.enrolment().id.get().filter(|_| !owner.has_empty_log()) {
            body.put_u8(CLUSTER_ID);
            body.put_u64_le(id);
        }
    }

    /// Tells a node with this data directory what it is to this cluster. `has_data` was read
    /// before the cluster id was written, so that a peer with data never seems to lack its id.
    pub(super) fn put_standing(
        &self,
        body: &mut BytesMut,
        has_data: bool,
        (asker, asker_store): (NodeId, u64),
    ) {
        let is_recovered = self.owner.enrolment().id.is_recovered();
        let admission = {
            let stores = self.stores.lock();
            match (stores.is_member(asker), stores.of(asker)) {
                (true, Some(known)) if known != asker_store => Admission::LostData,
                (true, _) => Admission::Member,
                // A node that was removed does not add itself again.
                (false, _) if is_recovered && !stores.was_removed(asker) => Admission::Invited,
                (false, _) => Admission::NotMember,
            }
        };
        let state = (1..).zip(ADMISSIONS).find(|(_, it)| has_data && *it == admission);
        body.put_u8(STANDING);
        body.put_u64_le(self.identity.node.get());
        body.put_u64_le(self.identity.store);
        body.put_u8(state.map_or(0, |(state, _)| state));
        body.put_u64_le(self.owner.led_term().unwrap_or(0));
    }

    /// The reason to refuse a peer of another cluster with the same name, if it is one.
    pub(super) fn refuse_foreign(&self, peer: Identity, theirs: Option<u64>) -> Option<String> {
        let (owner, own, from) = (self.owner, self.identity.node, peer.node);
        let id = &owner.enrolment().id;
        let ours = id.get().filter(|_| !owner.has_empty_log())?;
        let stores = self.stores.lock();
        match theirs {
            _ if stores.of(from) == Some(peer.store) => None,
            Some(theirs) if theirs != ours => Some(format!(
                "wrong cluster: {from} belongs to cluster {theirs:016x}, {own} to {ours:016x}"
            )),
            // It may belong to the lost cluster, which had no unique id.
            None if id.is_recovered() && !stores.is_member(from) => Some(format!(
                "{from} has not joined cluster {ours:016x}, which was recovered on {own}; it does \
                 so by itself if its data directory is empty"
            )),
            _ => None,
        }
    }

    /// Checks a peer's data directory id. Returns the reason to refuse the peer, if any.
    ///
    /// A blank node has nothing to protect, and refuses no directory: it may have met a cluster
    /// whose other nodes were about to be wiped too.
    pub(super) fn meet(&self, from: NodeId, store: u64, is_tentative: bool) -> Option<String> {
        let is_blank = self.owner.is_blank();
        if is_blank && is_tentative {
            return None;
        }
        let mut stores = self.stores.lock();
        if is_blank && stores.of(from) != Some(store) {
            stores.forget(from);
        }
        let (met, is_fenced) = (stores.meet(from, store), stores.is_fenced(from));
        drop(stores);
        match met {
            Ok(()) => None,
            Err(StoreError::Replaced) if is_fenced => Some(describe_fence(from)),
            Err(StoreError::Replaced) => Some(format!(
                "{from} {LOST_DATA}: it had another directory when it first connected to {}; run \
                 `kontiki member replace {}`",
                self.identity.node,
                from.get()
            )),
            Err(StoreError::Unsaved(error)) => Some(format!(
                "{} can't persist the data directory id of {from}: {error}",
                self.identity.node
            )),
        }
    }

    /// Learns the cluster's unique id from a member whose data directory is known.
    pub(super) fn on_cluster_id(&self, from: NodeId, theirs: Option<u64>) {
        let owner = self.owner;
        let id = &owner.enrolment().id;
        let is_known = || self.stores.lock().of(from).is_some();
        let Some(theirs) = theirs.filter(|it| Some(*it) != id.get() && is_known()) else {
            return;
        };
        let adopt = |own: Option<u64>| Some(merge(own.filter(|_| !owner.has_empty_log()), theirs));
        // The next heartbeat retries.
        if let Err(error) = id.update(adopt) {
            tracing::warn!("cannot store the cluster's id: {}", describe(&error));
        }
    }
}
