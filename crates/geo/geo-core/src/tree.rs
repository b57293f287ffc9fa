//! Merkle trees, with which two replicas find their differences.

use crate::change::Space;
use crate::stamp::Stamp;

/// The number of leaves. A key's hash modulo this number selects its leaf.
pub(crate) const LEAVES: usize = 1 << 10;

/// A root and its leaves. A leaf is the XOR of its live entries' hashes, so it is updated
/// incrementally.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    leaves: Vec<u64>,
    root: u64,
}

impl Tree {
    pub(crate) fn new() -> Self {
        Self { leaves: vec![0; LEAVES], root: 0 }
    }

    /// Adds or removes a key's entry.
    pub(crate) fn toggle(&mut self, key: u64, stamp: Stamp) {
        let sum = mix(key ^ mix(stamp.time.raw() ^ mix(stamp.origin.raw())));
        self.leaves[leaf_of(key)] ^= sum;
        self.root ^= sum;
    }

    pub(crate) const fn root(&self) -> u64 {
        self.root
    }

    pub(crate) fn leaves(&self) -> &[u64] {
        &self.leaves
    }
}

/// The leaf that a key's hash is under.
#[expect(clippy::cast_possible_truncation, reason = "the remainder fits every pointer")]
pub(crate) const fn leaf_of(hash: u64) -> usize {
    (hash % LEAVES as u64) as usize
}

/// A key's hash, stable across versions: FNV-1a, with a finalizer that mixes all bits.
pub(crate) fn hash_of(space: Space, name: &[u8]) -> u64 {
    let mut hash = 0xcbf2_9ce4_8422_2325 ^ space.number() as u64;
    for &byte in name {
        hash = (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    }
    mix(hash)
}

/// The `SplitMix64` finalizer.
const fn mix(mut word: u64) -> u64 {
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stamp::{Incarnation, Origin, Time};

    #[test]
    fn regions_of_every_version_have_the_same_tree() {
        // Computed by another program from the definition.
        let keys = [
            (Space::Value, "k", 5, 7, 1, 0x8b51_faab_f145_2e60, 608),
            (Space::Member, "member", 9, 8, 2, 0x8dc8_ad96_cc3a_d89e, 158),
        ];
        let mut tree = Tree::new();
        let toggle = |tree: &mut Tree| {
            for (space, name, ms, incarnation, writer, hash, leaf) in keys {
                assert_eq!(hash_of(space, name.as_bytes()), hash);
                assert_eq!(leaf_of(hash), leaf);
                let origin = Origin::new(Incarnation::new(incarnation), writer);
                // The second one's time has a counter.
                let time = Time::from_raw(Time::of_millis(ms).raw() + u64::from(writer == 2) * 3);
                tree.toggle(hash, Stamp { time, origin });
            }
        };
        toggle(&mut tree);
        assert_eq!(tree.leaves()[608], 0x8995_4115_36b8_dd59);
        assert_eq!(tree.leaves()[158], 0x66a6_b52b_ad5c_b8e5);
        assert_eq!(tree.root(), 0xef33_f43e_9be4_65bc);
        toggle(&mut tree);
        assert_eq!(tree.root(), 0);
        assert!(tree.leaves().iter().all(|leaf| *leaf == 0));
    }
}
