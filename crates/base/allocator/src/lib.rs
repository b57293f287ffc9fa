//! The binary's allocator: many small values come and go on several threads.
//!
//! In a crate of its own, because every allocation passes through the code made here, and the binary's own code is
//! compiled without optimisation.

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

#[expect(
    unsafe_code,
    reason = "the `mimalloc` crate does not wrap this function"
)]
// SAFETY: this is its signature in mimalloc.h, and any thread may call it at any time.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
}

/// Returns memory that has been free for a second to the system. mimalloc does that only in the
/// course of allocating, so a process that goes idle after a burst keeps its peak size.
pub fn release_free_memory() {
    mi_collect(false);
}
