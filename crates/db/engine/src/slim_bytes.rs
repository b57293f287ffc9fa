//! A boxed byte slice whose handle takes 12 bytes instead of 16.
//!
//! The hash tables have up to 2.3 buckets per record, so this saves up to 9 bytes per key. A
//! pointer alone would save more, but the length would then be behind a cache miss, and the lines
//! of a record could not be requested together.

#![expect(unsafe_code, reason = "a `Box` always has a length of 64 bits")]

use core::mem::ManuallyDrop;
use core::ops::{Deref, DerefMut};
use core::ptr::NonNull;

/// The parts of a `Box<[u8]>`, which this value owns.
#[repr(C, packed(4))]
pub(crate) struct SlimBytes {
    start: NonNull<u8>,
    len: u32,
}

// SAFETY: it is a `Box<[u8]>` in another layout.
unsafe impl Send for SlimBytes {}
// SAFETY: as above.
unsafe impl Sync for SlimBytes {}

impl SlimBytes {
    /// Edits the bytes as a vector without spare capacity.
    #[inline]
    pub(crate) fn edit(&mut self, edit: impl FnOnce(&mut Vec<u8>)) {
        let old = ManuallyDrop::new(core::mem::replace(self, Vec::new().into()));
        // SAFETY: these are the parts of a box, and `old` is neither used again nor dropped.
        let mut bytes = unsafe { Box::from_raw(old.slice().as_ptr()) }.into_vec();
        edit(&mut bytes);
        *self = bytes.into();
    }

    #[inline]
    const fn slice(&self) -> NonNull<[u8]> {
        NonNull::slice_from_raw_parts(self.start, self.len as usize)
    }
}

impl From<Vec<u8>> for SlimBytes {
    #[inline]
    fn from(bytes: Vec<u8>) -> Self {
        let len = u32::try_from(bytes.len()).expect("the limits are far below 4 GiB");
        let start = NonNull::from(Box::leak(bytes.into_boxed_slice())).cast();
        Self { start, len }
    }
}

impl Drop for SlimBytes {
    #[inline]
    fn drop(&mut self) {
        // SAFETY: these are the parts of a box that nothing else owns.
        drop(unsafe { Box::from_raw(self.slice().as_ptr()) });
    }
}

impl Deref for SlimBytes {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        // SAFETY: the box lives as long as `self`, which is borrowed.
        unsafe { self.slice().as_ref() }
    }
}

impl DerefMut for SlimBytes {
    #[inline]
    fn deref_mut(&mut self) -> &mut [u8] {
        // SAFETY: the box lives as long as `self`, which is borrowed exclusively.
        unsafe { self.slice().as_mut() }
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
        assert_eq!(size_of::<SlimBytes>(), size_of::<usize>() + 4);
        let mut bytes = SlimBytes::from(b"abc".to_vec());
        let copy = bytes.clone();
        bytes[0] = b'x';
        bytes.edit(|it| it.extend_from_slice(b"de"));
        assert_eq!((&*bytes, &*copy), (&b"xbcde"[..], &b"abc"[..]));
        bytes.edit(Vec::clear);
        assert!(bytes.clone().is_empty());
    }
}
