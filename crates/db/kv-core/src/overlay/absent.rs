//! The absent keys of a large overlay, with front coding: a job queue deletes about six for each
//! job, and they differ only in their last bytes.

use bytes::BytesMut;

use crate::wire::{put_number, put_string, take_key, take_number};

/// A list of keys, each with the unit that used it.
#[derive(Debug, Default)]
pub(super) struct AbsentKeys {
    /// For each: the unit, the length of the prefix that it shares with the one before, and the rest.
    encoded: BytesMut,
    /// The last key, or nothing.
    last: Vec<u8>,
}

impl AbsentKeys {
    pub(super) fn push(&mut self, unit: usize, key: &[u8]) {
        let shared = self.last.iter().zip(key).take_while(|(a, b)| a == b).count();
        put_number(&mut self.encoded, unit as u64);
        put_number(&mut self.encoded, shared as u64);
        put_string(&mut self.encoded, &key[shared..]);
        key.clone_into(&mut self.last);
    }

    pub(super) fn bytes(&self) -> usize {
        self.encoded.len()
    }

    /// Removes the keys that were added since it had this size.
    pub(super) fn truncate(&mut self, bytes: usize) {
        self.encoded.truncate(bytes);
        self.last.clear();
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (usize, Vec<u8>)> {
        let (mut rest, mut key) = (&self.encoded[..], Vec::new());
        core::iter::from_fn(move || {
            let mut number = |what| usize::try_from(take_number(&mut rest, what).ok()?).ok();
            let (unit, shared) = (number("a unit")?, number("a prefix")?);
            key.truncate(shared);
            key.extend_from_slice(take_key(&mut rest).expect("opened keys have a valid length"));
            Some((unit, key.clone()))
        })
    }
}

#[cfg(test)]
mod tests {
    use stdx::Prng;

    use super::*;

    #[test]
    fn keys_survive_shared_prefixes_and_rollbacks() {
        let (mut random, mut keys) = (Prng::from_seed(1), AbsentKeys::default());
        let mut model = Vec::new();
        for unit in 0..500 {
            let key: Vec<_> = (0..random.below(5)).map(|_| u8::from(random.chance(1, 4))).collect();
            let before = keys.bytes();
            keys.push(unit, &key);
            match random.chance(1, 4) {
                true => keys.truncate(before),
                false => model.push((unit, key)),
            }
        }
        assert_eq!(keys.iter().collect::<Vec<_>>(), model);
    }
}
