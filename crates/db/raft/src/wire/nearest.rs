//! Encoding of the messages for snapshot delegation.

use bytes::{BufMut, BytesMut};
use stdx::{NodeId, Term};

use super::input::Input;
use super::{DecodeError, decode_base, encode_base, length};
use crate::message::{PullSnapshot, Session, SnapshotId, SnapshotOffer, SnapshotPiece};

pub(super) fn encode_offer(offer: &SnapshotOffer, buffer: &mut BytesMut) {
    buffer.put_u64_le(offer.session.0);
    buffer.put_u64_le(offer.source.get());
    buffer.put_u64_le(offer.floor.get());
}

pub(super) fn decode_offer(
    term: Term,
    input: &mut Input<'_>,
) -> Result<SnapshotOffer, DecodeError> {
    Ok(SnapshotOffer {
        term,
        session: Session(input.u64()?),
        source: NodeId::new(input.u64()?),
        floor: input.index()?,
    })
}

pub(super) fn encode_pull(question: &PullSnapshot, buffer: &mut BytesMut) {
    buffer.put_u8(question.snapshot.is_some().into());
    if let Some(snapshot) = question.snapshot {
        buffer.put_u64_le(snapshot.0);
    }
    buffer.put_u64_le(question.offset);
    buffer.put_u64_le(question.floor.get());
}

pub(super) fn decode_pull(term: Term, input: &mut Input<'_>) -> Result<PullSnapshot, DecodeError> {
    let snapshot = if input.flag()? { Some(SnapshotId(input.u64()?)) } else { None };
    Ok(PullSnapshot { term, snapshot, offset: input.u64()?, floor: input.index()? })
}

pub(super) fn encode_chunk(chunk: &SnapshotPiece, buffer: &mut BytesMut) {
    buffer.reserve(128 + chunk.data.len());
    encode_base(&chunk.base, buffer);
    buffer.put_u64_le(chunk.snapshot.0);
    buffer.put_u64_le(chunk.offset);
    buffer.put_u32_le(chunk.crc);
    buffer.put_u8(chunk.done.into());
    buffer.put_u32_le(length(chunk.data.len()));
    buffer.put_slice(&chunk.data);
}

pub(super) fn decode_chunk(
    term: Term,
    input: &mut Input<'_>,
) -> Result<SnapshotPiece, DecodeError> {
    Ok(SnapshotPiece {
        term,
        base: decode_base(input)?,
        snapshot: SnapshotId(input.u64()?),
        offset: input.u64()?,
        crc: input.u32()?,
        done: input.flag()?,
        data: input.byte_string()?,
    })
}
