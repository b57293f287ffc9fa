//! The values of large strings after `APPEND`, `SETBIT`, `SETRANGE` and `EXPIRE`, as deltas.
//!
//! A watch gets the whole value after every write, but copying it would make a write of one bit
//! cost as much as the string is long. So a recording keeps one copy of the string and a chain of
//! patches, and the values are built only when a watch reads them.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::edits::Patch;

/// Shorter strings are copied.
pub(crate) const PATCHED_BYTES_MIN: usize = 4 << 10;

/// The weight of a patch besides its bytes. A chain ends when its patches outweigh its copy, which
/// bounds both the copying per write and the time to build a value.
const LINK_BYTES: usize = 256;

/// With fewer keys than this, those whose chains have ended are not removed.
const PRUNED_KEYS_MIN: usize = 1_024;

/// One version of a string.
pub(crate) struct Patched {
    /// The copy with which the chain begins.
    base: Arc<[u8]>,
    previous: Option<Arc<Self>>,
    parts: Vec<(usize, Box<[u8]>)>,
    version: u64,
    length: usize,
    /// The weight of all patches up to this one.
    patch_bytes: usize,
}

/// The latest version of recently patched strings. A chain ends with the last change that has it.
#[derive(Debug, Default)]
pub(crate) struct Chains {
    latest: BTreeMap<Box<[u8]>, Weak<Patched>>,
    /// The number of keys after the last removal of ended chains.
    live: usize,
}

/// A value that is missing from some encoded changes.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Deferred {
    /// The offset of its length, a `u32`.
    pub(crate) length_at: usize,
    /// The offset at which it belongs.
    pub(crate) value_at: usize,
    pub(crate) value: Arc<Patched>,
}

impl Deferred {
    pub(crate) fn key<'c>(&self, changes: &'c [u8]) -> &'c [u8] {
        &changes[self.length_at + size_of::<u32>()..self.value_at]
    }
}

impl Patched {
    pub(crate) const fn length(&self) -> usize {
        self.length
    }

    /// Identifies its chain, for as long as that exists.
    pub(crate) fn chain(&self) -> usize {
        self.base.as_ptr().addr()
    }

    /// The memory of its chain, up to this version.
    pub(crate) fn chain_bytes(&self) -> u64 {
        (self.base.len() + self.patch_bytes) as u64
    }

    fn append_to(&self, bytes: &mut Vec<u8>) {
        let start = bytes.len();
        bytes.extend_from_slice(&self.base);
        bytes.resize(start + self.length, 0);
        let links = core::iter::successors(Some(self), |link| link.previous.as_deref());
        let links: Vec<_> = links.collect();
        for (offset, part) in links.iter().rev().flat_map(|link| &link.parts) {
            bytes[start + offset..][..part.len()].copy_from_slice(part);
        }
    }
}

impl PartialEq for Patched {
    fn eq(&self, other: &Self) -> bool {
        let (mut left, mut right) = (Vec::new(), Vec::new());
        self.append_to(&mut left);
        other.append_to(&mut right);
        left == right
    }
}

impl Eq for Patched {}

impl core::fmt::Debug for Patched {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        let mut fields = f.debug_struct("Patched");
        fields.field("length", &self.length).finish_non_exhaustive()
    }
}

impl Drop for Patched {
    /// A chain is too long to be dropped recursively.
    fn drop(&mut self) {
        let mut next = self.previous.take();
        while let Some(mut link) = next.and_then(Arc::into_inner) {
            next = link.previous.take();
        }
    }
}

impl Chains {
    /// The version of a key that `patch` has turned into `value`.
    pub(crate) fn extend(
        &mut self,
        (key, version): (&[u8], u64),
        patch: Patch<'_>,
        value: &[u8],
    ) -> Arc<Patched> {
        let parts = patch.parts.iter();
        let weight = parts.map(|(_, part)| part.len() + LINK_BYTES / 4);
        let weight = LINK_BYTES + weight.sum::<usize>();
        let previous = self.latest.get(key).and_then(Weak::upgrade);
        // Any other write raises the version, too.
        let previous = previous
            .filter(|it| it.version + 1 == version && it.patch_bytes + weight <= value.len());
        let length = value.len();
        let patched = Arc::new(match previous {
            Some(previous) => Patched {
                base: Arc::clone(&previous.base),
                patch_bytes: previous.patch_bytes + weight,
                previous: Some(previous),
                parts: (patch.parts.iter().map(|(at, part)| (*at, (*part).into()))).collect(),
                version,
                length,
            },
            None => Patched {
                base: value.into(),
                patch_bytes: LINK_BYTES,
                previous: None,
                parts: Vec::new(),
                version,
                length,
            },
        });
        if let Some(latest) = self.latest.get_mut(key) {
            *latest = Arc::downgrade(&patched);
        } else {
            if self.latest.len() >= PRUNED_KEYS_MIN.max(2 * self.live) {
                self.latest.retain(|_, chain| chain.strong_count() > 0);
                self.live = self.latest.len();
            }
            self.latest.insert(key.into(), Arc::downgrade(&patched));
        }
        patched
    }

    /// Must be called when a key is removed: in old logs its versions start again.
    #[inline]
    pub(crate) fn forget(&mut self, key: &[u8]) {
        if !self.latest.is_empty() {
            self.latest.remove(key);
        }
    }

    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The length of some changes with their deferred values.
pub(crate) fn resolved_len(changes: &[u8], deferred: &[Deferred]) -> usize {
    let values = deferred.iter().map(|it| it.value.length());
    changes.len() + values.sum::<usize>()
}

/// Inserts the deferred values into encoded changes.
pub(crate) fn resolve(changes: Bytes, deferred: &[Deferred]) -> Bytes {
    if deferred.is_empty() {
        return changes;
    }
    let (mut bytes, mut done) = (Vec::with_capacity(resolved_len(&changes, deferred)), 0);
    for it in deferred {
        let length = u32::try_from(it.value.length()).expect("the limits are far below 4 GiB");
        bytes.extend_from_slice(&changes[done..it.length_at]);
        bytes.extend_from_slice(&length.to_le_bytes());
        bytes.extend_from_slice(it.key(&changes));
        it.value.append_to(&mut bytes);
        done = it.value_at;
    }
    bytes.extend_from_slice(&changes[done..]);
    bytes.into()
}
