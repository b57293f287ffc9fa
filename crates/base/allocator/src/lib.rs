//! The binary's allocator: many small values come and go on several threads.
//!
//! In a crate of its own, because every allocation passes through the code made here, and the binary's own code is
//! compiled without optimisation.

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;
