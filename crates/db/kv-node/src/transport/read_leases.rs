//! Framing of read lease messages.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use raft::ReadLeaseMessage;
use raft::wire::{decode_read_lease, encode_read_lease};
use stdx::{GroupId, NodeId};

use super::frame::{FrameError, ItemBuilder, Kind, put_chunk, take_chunk, take_u64};

/// Collects the read lease messages of all groups into one item per recipient.
#[derive(Debug, Default)]
pub(crate) struct ReadLeaseItems(BTreeMap<NodeId, ItemBuilder>);

impl ReadLeaseItems {
    pub(crate) fn push(&mut self, to: NodeId, group: GroupId, message: ReadLeaseMessage) {
        let mut bytes = BytesMut::new();
        encode_read_lease(message, &mut bytes);
        let new = || ItemBuilder::new(Kind::ReadLeases);
        let body = self.0.entry(to).or_insert_with(new).body();
        body.put_u64_le(group.get());
        put_chunk(body, &bytes);
    }

    pub(crate) fn finish(self) -> impl Iterator<Item = (NodeId, Bytes)> {
        self.0.into_iter().map(|(to, item)| (to, item.finish()))
    }
}

pub(crate) fn decode_read_leases(
    mut body: Bytes,
) -> Result<Vec<(GroupId, ReadLeaseMessage)>, FrameError> {
    let mut messages = Vec::new();
    while body.has_remaining() {
        let group = GroupId::new(take_u64(&mut body)?);
        let message = decode_read_lease(&mut take_chunk(&mut body)?);
        let what = "a read lease message";
        messages.push((group, message.map_err(|_| FrameError::Malformed { what })?));
    }
    Ok(messages)
}
