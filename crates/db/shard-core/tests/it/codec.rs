//! Unused fields are not written, so that older releases can read the rest.

use bytes::{BufMut, BytesMut};
use kv_core::SLOT_COUNT;
use shard_core::{Configuration, NodeZones, Sizing};
use stdx::NodeId;

use super::controller::group;

fn encoded(configuration: &Configuration) -> BytesMut {
    let mut bytes = BytesMut::new();
    configuration.encode(&mut bytes);
    bytes
}

/// The layout of version 1, field by field.
#[test]
fn what_the_first_release_wrote_is_read_and_written_as_ever() {
    let mut bytes = BytesMut::new();
    bytes.put_u8(1);
    bytes.put_u64_le(1);
    bytes.put_u64_le(0);
    bytes.put_u32_le(1);
    bytes.put_u64_le(1);
    bytes.put_u8(1);
    bytes.put_u32_le(2);
    bytes.put_u64_le(5);
    bytes.put_u64_le(7);
    bytes.put_u32_le(1);
    bytes.put_u64_le(1);
    for _ in 0..2 {
        bytes.put_u8(1);
        bytes.put_u16_le(0);
        bytes.put_u16_le(SLOT_COUNT - 1);
    }
    bytes.put_u32_le(0);
    let first = Configuration::first(vec![NodeId::new(7), NodeId::new(5)]);
    assert_eq!(Configuration::decode(&bytes).as_ref(), Ok(&first));
    assert_eq!(encoded(&first), bytes);
}

#[test]
fn every_addition_has_its_bit_and_damage_is_no_disaster() {
    let nodes = |ids: &[u64]| ids.iter().copied().map(NodeId::new).collect::<Vec<_>>();
    let sizing = Sizing::new(2, 9, Some(5_000), Some(1 << 30)).unwrap();
    for bits in 0..64_u8 {
        let mut configuration = Configuration::first(nodes(&[1, 2, 3]));
        configuration = configuration.join(group(2), nodes(&[1, 2])).unwrap();
        if bits & 32 != 0 {
            // A group that lacks a replica, without setting any other format bit.
            configuration = configuration.join(group(3), nodes(&[1, 2, 3])).unwrap();
            configuration = configuration.evacuate(NodeId::new(3), &NodeZones::new()).unwrap();
            configuration.drained.clear();
            let reduced = configuration.groups.get_mut(&group(3)).unwrap();
            (reduced.founders, reduced.before) = (reduced.nodes.clone(), Vec::new());
        }
        if bits & 1 != 0 {
            let (begun, handover) = configuration.begin_handover(group(1), 100).unwrap();
            configuration = begun.pass_handover(handover.id).unwrap();
        }
        if bits & 2 != 0 {
            configuration = configuration.place(group(2), nodes(&[2, 3])).unwrap();
        }
        configuration.by_load = bits & 4 != 0;
        configuration.sizing = Some(sizing).filter(|_| bits & 8 != 0);
        if bits & 16 != 0 {
            let (new, drained): (&[u64], &[u64]) = match bits % 3 {
                0 => (&[4, 5], &[]),
                1 => (&[4], &[5]),
                _ => (&[], &[4]),
            };
            configuration.newcomers.extend(nodes(new));
            configuration.drained.extend(nodes(drained));
        }
        let mut bytes = encoded(&configuration);
        assert_eq!(bytes[0], 1 + bits);
        assert_eq!(Configuration::decode(&bytes), Ok(configuration));
        for end in 0..bytes.len() {
            assert!(Configuration::decode(&bytes[..end]).is_err());
        }
        // Flip bits only with all optional fields present. Accepted input may be nonsense, but must
        // not panic.
        for at in 0..bytes.len() * usize::from(bits / 63) {
            for flipped in [1, 0x80] {
                bytes[at] ^= flipped;
                let read = Configuration::decode(&bytes);
                assert!(read.is_err() || at > 0, "{flipped:#x} makes another version");
                bytes[at] ^= flipped;
            }
        }
    }
    // An invalid range: at least 9 groups and at most 2.
    let sized = Configuration::first(nodes(&[1])).size_by_load(sizing);
    let mut bytes = encoded(&sized);
    let at = bytes.len() - 24;
    bytes[at..at + 8].rotate_left(4);
    let refused = Configuration::decode(&bytes).unwrap_err().to_string();
    assert_eq!(refused, "unknown bounds of the number of groups, up to 2");
}
