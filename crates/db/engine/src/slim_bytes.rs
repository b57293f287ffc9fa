//! A boxed byte slice whose handle takes 8 bytes instead of 16.
//!
//! The hash tables have up to 2.3 buckets per record, so this saves up to 18 bytes per key. The
//! length shares a word with the address. In the allocation it would be behind a cache miss, and the
//! lines of a record could not be requested together.

#![expect(unsafe_code, reason = "a `Box` always has a length of 64 bits")]

use core::mem::ManuallyDrop;
use core::num::NonZeroU64;
use core::ops::{Deref, DerefMut};
use core::ptr::{slice_from_raw_parts_mut, with_exposed_provenance_mut};

/// The low bits of a direct handle: the length, and a set bit.
const LOW_BITS: u32 = 16;
const DIRECT_LEN_MAX: usize = (1 << (LOW_BITS - 1)) - 1;

/// Owns a `Box<[u8]>`.
///
/// An odd value is *direct*: it holds the box's address and length. If those do not fit, the value
/// is the address of a `Box<Box<[u8]>>`, which is even.
pub(crate) struct SlimBytes(NonZeroU64);

impl SlimBytes {
    /// Edits the bytes as a vector without spare capacity.
    #[inline]
    pub(crate) fn edit(&mut self, edit: impl FnOnce(&mut Vec<u8>)) {
        let old = ManuallyDrop::new(core::mem::replace(self, Vec::new().into()));
        // SAFETY: `old` is neither used again nor dropped.
        let mut bytes = unsafe { old.take() }.into_vec();
        edit(&mut bytes);
        *self = bytes.into();
    }

    /// The slice of a direct handle, or the box that holds the slice.
    #[inline]
    #[expect(clippy::cast_possible_truncation, reason = "each part was a `usize`")]
    fn parts(&self) -> Result<*mut [u8], *mut Box<[u8]>> {
        let word = self.0.get();
        if word & 1 == 0 {
            return Err(with_exposed_provenance_mut(word as usize));
        }
        let start = with_exposed_provenance_mut((word >> LOW_BITS) as usize);
        let len = (word >> 1) as usize & DIRECT_LEN_MAX;
        Ok(slice_from_raw_parts_mut(start, len))
    }

    /// # Safety
    ///
    /// `self` must not be used or dropped afterwards.
    #[inline]
    unsafe fn take(&self) -> Box<[u8]> {
        match self.parts() {
            // SAFETY: it came from `Box::into_raw`, and the caller gives up the only owner.
            Ok(slice) => unsafe { Box::from_raw(slice) },
            // SAFETY: as above.
            Err(holder) => *unsafe { Box::from_raw(holder) },
        }
    }
}

impl From<Vec<u8>> for SlimBytes {
    #[inline]
    fn from(bytes: Vec<u8>) -> Self {
        let bytes = bytes.into_boxed_slice();
        let (address, len) = (bytes.as_ptr().addr() as u64, bytes.len());
        let word = if len <= DIRECT_LEN_MAX && address.leading_zeros() >= LOW_BITS {
            (Box::into_raw(bytes).expose_provenance() as u64) << LOW_BITS | (len as u64) << 1 | 1
        } else {
            Box::into_raw(Box::new(bytes)).expose_provenance() as u64
        };
        Self(NonZeroU64::new(word).expect("a box is not at address zero"))
    }
}

impl Drop for SlimBytes {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: this is the last use.
        drop(unsafe { self.take() });
    }
}

impl Deref for SlimBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self.parts() {
            // SAFETY: the box lives as long as `self`, which is borrowed.
            Ok(slice) => unsafe { &*slice },
            // SAFETY: as above.
            Err(holder) => unsafe { &*holder },
        }
    }
}

impl DerefMut for SlimBytes {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        match self.parts() {
            // SAFETY: the box lives as long as `self`, which is borrowed exclusively.
            Ok(slice) => unsafe { &mut *slice },
            // SAFETY: as above.
            Err(holder) => unsafe { &mut *holder },
        }
    }
}

impl Clone for SlimBytes {
    fn clone(&self) -> Self {
        self.to_vec().into()
    }
}

impl core::fmt::Debug for SlimBytes {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_small_and_a_clone_has_its_own_bytes() {
        assert_eq!(size_of::<Option<SlimBytes>>(), 8);
        let mut bytes = SlimBytes::from(b"abc".to_vec());
        let copy = bytes.clone();
        bytes[0] = b'x';
        bytes.edit(|it| it.extend_from_slice(b"de"));
        assert_eq!((&*bytes, &*copy), (&b"xbcde"[..], &b"abc"[..]));
        bytes.edit(Vec::clear);
        assert!(bytes.clone().is_empty());
    }

    #[test]
    fn bytes_survive_every_change_of_representation() {
        let (mut bytes, mut model) = (SlimBytes::from(Vec::new()), Vec::new());
        let edge = DIRECT_LEN_MAX;
        for (fill, len) in (1..).zip([edge, edge + 1, 3 * edge, edge + 1, edge, 1, 2 * edge]) {
            bytes.edit(|it| it.resize(len, fill));
            model.resize(len, fill);
            (bytes[len - 1], model[len - 1]) = (0, 0);
            assert!(*bytes == *model && *bytes.clone() == *model);
            assert!(len <= edge || bytes.parts().is_err());
        }
    }
}
