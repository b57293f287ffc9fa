//! The cardinalities of the dense sketches that a thread has counted recently.
//!
//! Redis stores the result of `PFCOUNT` in the sketch, but here it is a read. Hashing a sketch
//! takes a small fraction of the time that counting it does.

use core::cell::RefCell;

use xxhash_rust::xxh3::xxh3_128;

const SLOTS: usize = 1_024;

thread_local! {
    /// The hash of a sketch and its cardinality, at the position that the hash selects.
    static RECENT: RefCell<Vec<Option<(u128, i64)>>> = RefCell::new(vec![None; SLOTS]);
}

/// The result of `count`, which must depend only on these bytes.
pub(super) fn cardinality(sketch: &[u8], count: impl FnOnce() -> i64) -> i64 {
    let hash = xxh3_128(sketch);
    RECENT.with_borrow_mut(|recent| {
        let slot = &mut recent[(hash % SLOTS as u128) as usize];
        slot.take_if(|(other, _)| *other != hash);
        slot.get_or_insert_with(|| (hash, count())).1
    })
}
