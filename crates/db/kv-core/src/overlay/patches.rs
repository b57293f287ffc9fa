//! Changes to parts of a long string, which cost what they change: the commit has only those bytes,
//! and the savepoint keeps an undo log instead of a copy.

use core::ops::Range;

use bytes::{Bytes, BytesMut};

use super::{Entry, FRAMING_BYTES, Overlay, value_bytes};
use crate::edits::Patch;
use crate::value::{Kind, Meta};

/// Shorter strings are copied.
const PATCHED_BYTES_MIN: usize = 16 << 10;

/// A bound on the encoding of a part, besides its bytes.
const PART_BYTES: usize = 16;

/// The parts in which a string differs from its source's.
#[derive(Clone, Debug, Default)]
pub(super) struct Patched {
    pub(super) parts: Vec<Range<usize>>,
    /// A bound on their encoding.
    pub(super) bytes: usize,
}

/// Turns a string back into that of the savepoint, which has given up its own reference.
#[derive(Debug)]
pub(super) struct Undo {
    length: usize,
    parts: Vec<(usize, Vec<u8>)>,
}

/// Applies a patch. Returns false if the whole string must be written instead.
pub(super) fn apply(overlay: &mut Overlay, at: usize, meta: Meta, patch: Patch<'_>) -> bool {
    let entry = &overlay.entries[at];
    let (length, is_dirty) = (value_bytes(entry.record.as_ref()), entry.is_dirty);
    let bytes: usize = patch.parts.iter().map(|(_, part)| part.len() + PART_BYTES).sum();
    let so_far = entry.patched.as_ref().map_or(if is_dirty { length } else { 0 }, |it| it.bytes);
    if !is_long(entry) || so_far + bytes > length / 2 {
        return false;
    }
    overlay.size.bytes += bytes + if is_dirty { 0 } else { entry.key.len() + 2 * FRAMING_BYTES };
    overlay.size.steps += usize::from(!is_dirty);
    overlay.held_bytes += patch.length - length;
    let old = overlay.change(at).record.take().map(|it| it.1).unwrap_or_default();
    let savepoint = &mut overlay.savepoint;
    let undo = savepoint.undo.entry(at).or_insert_with(|| {
        replace_saved(&mut savepoint.entries, at, Bytes::new());
        Undo { length, parts: Vec::new() }
    });
    let (entry, mut value) = (&mut overlay.entries[at], BytesMut::from(old));
    value.resize(patch.length, 0);
    let patched = entry.patched.get_or_insert_default();
    patched.bytes += bytes;
    for range in patch.parts.iter().map(|(offset, part)| *offset..offset + part.len()) {
        undo.parts.push((range.start, value[range.clone()].to_vec()));
        patched.parts.push(range);
    }
    patch.write(&mut value);
    (entry.record, entry.is_dirty) = (Some((meta, value.freeze())), true);
    true
}

/// Returns true for a string that may be patched.
pub(super) fn is_long(entry: &Entry) -> bool {
    let is_long = |it: &(Meta, Bytes)| it.0.kind == Kind::String && it.1.len() >= PATCHED_BYTES_MIN;
    entry.record.as_ref().is_some_and(is_long)
}

/// Treats an entry as a whole record again, before it is replaced or rolled back.
pub(super) fn end(overlay: &mut Overlay, at: usize) {
    if overlay.entries[at].patched.is_none() {
        return;
    }
    let entry = overlay.change(at);
    let value = entry.record.as_ref().map(|it| it.1.clone()).unwrap_or_default();
    let patched = entry.patched.take().map_or(0, |it| it.bytes);
    overlay.size.bytes += value.len() - patched;
    if let Some(Undo { length, parts }) = overlay.savepoint.undo.remove(&at) {
        let parts: Vec<_> = parts.iter().rev().map(|(offset, old)| (*offset, &old[..])).collect();
        let mut old = Patch { length: value.len(), parts: &parts }.applied_to(&value);
        old.truncate(length);
        replace_saved(&mut overlay.savepoint.entries, at, old.into());
    }
}

fn replace_saved(saved: &mut [(usize, Entry)], at: usize, value: Bytes) {
    let record = saved.iter_mut().rfind(|it| it.0 == at).and_then(|it| it.1.record.as_mut());
    // A large overlay does not save its new entries.
    if let Some(record) = record {
        record.1 = value;
    }
}
