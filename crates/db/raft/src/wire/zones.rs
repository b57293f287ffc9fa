//! Encoding of zones.

use std::collections::BTreeMap;

use bytes::{BufMut, BytesMut};
use stdx::NodeId;

use super::input::Input;
use super::{DecodeError, length};
use crate::limits::{MEMBERS_MAX, NODES_MAX};
use crate::zones::{Zone, Zones};

pub(super) fn encoded_len(zones: &Zones) -> usize {
    let names = |zone: &Zone| 1 + zone.name().len();
    let members: usize = zones.homes.values().map(|zone| 8 + names(zone)).sum();
    let preferred: usize = zones.preferred.iter().map(names).sum();
    4 + members + 4 + preferred + 1
}

pub(super) fn encode(zones: &Zones, buffer: &mut BytesMut) {
    buffer.put_u32_le(length(zones.homes.len()));
    for (id, zone) in &zones.homes {
        buffer.put_u64_le(id.get());
        encode_name(zone, buffer);
    }
    buffer.put_u32_le(length(zones.preferred.len()));
    for zone in &zones.preferred {
        encode_name(zone, buffer);
    }
    buffer.put_u8(zones.commit);
}

fn encode_name(zone: &Zone, buffer: &mut BytesMut) {
    let name = zone.name();
    buffer.put_u8(u8::try_from(name.len()).expect("limits.rs keeps names short"));
    buffer.put_slice(name.as_bytes());
}

pub(super) fn decode(input: &mut Input<'_>) -> Result<Zones, DecodeError> {
    // A joint configuration also has the zones of the voters that leave.
    let count = input.count("zones", 8 + 2, NODES_MAX + MEMBERS_MAX)?;
    let mut by_node = BTreeMap::new();
    for _ in 0..count {
        let id = NodeId::new(input.u64()?);
        // Each map has one canonical encoding: sorted, without duplicates.
        if by_node.last_key_value().is_some_and(|(&last, _)| last >= id) {
            return Err(unknown("order of zones"));
        }
        by_node.insert(id, decode_name(input)?);
    }
    let count = input.count("order of preferred zones", 2, MEMBERS_MAX)?;
    let mut preferred = Vec::with_capacity(count);
    for _ in 0..count {
        preferred.push(decode_name(input)?);
    }
    let commit = input.u8()?;
    if commit == 1 {
        // Not canonical: one zone is encoded as zero.
        return Err(unknown("number of zones"));
    }
    Ok(Zones { homes: by_node, preferred, commit })
}

fn decode_name(input: &mut Input<'_>) -> Result<Zone, DecodeError> {
    let length = usize::from(input.u8()?);
    let name = input.bytes(length)?;
    let name = str::from_utf8(&name).map_err(|_| unknown("zone"))?;
    name.parse().map_err(|_| unknown("zone"))
}

const fn unknown(what: &'static str) -> DecodeError {
    DecodeError::Unknown { what, found: 0 }
}
