//! CPU cache prefetching.
//!
//! Ordinary loads are a poor substitute: they hold up retirement, so only a few misses overlap.
//! They are the fallback on CPUs other than x86-64.

use core::hint::black_box;

const CACHE_LINE_BYTES: usize = 64;

/// Prefetches the cache line at an address, which need not be valid. Only on x86-64.
#[inline]
pub(crate) fn prefetch<T>(address: *const T) {
    #[cfg(target_arch = "x86_64")]
    #[expect(unsafe_code, reason = "the instruction is only reachable through an intrinsic")]
    // SAFETY: every x86-64 CPU has SSE, and a prefetch never faults, whatever its address.
    unsafe {
        use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        _mm_prefetch::<_MM_HINT_T0>(address.cast());
    }
    #[cfg(not(target_arch = "x86_64"))]
    let _ = address;
}

/// Prefetches an item of a slice, or of its spare capacity.
#[inline]
pub(super) fn prefetch_item<T: Copy>(items: &[T], at: usize) {
    if cfg!(target_arch = "x86_64") {
        prefetch(items.as_ptr().wrapping_add(at));
    } else {
        black_box(items.get(at).copied());
    }
}

/// Prefetches three cache lines, the size of a typical record, starting at an offset.
#[inline]
pub(super) fn prefetch_record(records: &[u8], offset: usize) {
    for line in 0..3 {
        prefetch_item(records, offset.wrapping_add(line * CACHE_LINE_BYTES));
    }
}
