//! Internal: the binary's allocator, chosen for many small allocations on several threads.
//!
//! It is a separate crate because every allocation runs the code generated here, and the binary's
//! own code is compiled without optimisation in the dev profile.

use core::ffi::{c_int, c_long};
use std::sync::LazyLock;

use mimalloc::MiMalloc;

#[global_allocator]
static ALLOCATOR: MiMalloc = MiMalloc;

/// `mi_option_purge_delay`. mimalloc never renumbers its options.
const PURGE_DELAY: c_int = 15;

#[expect(unsafe_code, reason = "the `mimalloc` crate does not wrap these functions")]
// SAFETY: these are their signatures in mimalloc.h, and they accept any argument. An option is one
// aligned word, so a thread that allocates meanwhile reads its old or its new value.
unsafe extern "C" {
    safe fn mi_collect(force: bool);
    safe fn mi_option_get(option: c_int) -> c_long;
    safe fn mi_option_set(option: c_int, value: c_long);
}

/// Returns memory that has been free for a second to the system. mimalloc does that only in the
/// course of allocating, so a process that goes idle after a burst keeps its peak size.
pub fn release_free_memory() {
    mi_collect(false);
}

/// Selects whether freed memory returns to the system immediately or after the usual delay.
///
/// Immediate release is slow, but a large buffer is then not reused for pages that stay mostly
/// empty.
pub fn release_without_delay(is_immediate: bool) {
    static USUAL_MS: LazyLock<c_long> = LazyLock::new(|| mi_option_get(PURGE_DELAY));
    let usual_ms = *USUAL_MS;
    mi_option_set(PURGE_DELAY, if is_immediate { 0 } else { usual_ms });
}

/// Allows or forbids new transparent huge pages in this process, unless it was started with them
/// forbidden.
///
/// Linux builds them in the background from memory that is mostly free, which undoes
/// [`release_free_memory`]. On other systems this does nothing.
pub fn allow_huge_pages(is_allowed: bool) {
    #[cfg(target_os = "linux")]
    linux::allow_huge_pages(is_allowed);
    #[cfg(not(target_os = "linux"))]
    let _ = is_allowed;
}

#[cfg(target_os = "linux")]
#[expect(unsafe_code, reason = "the standard library does not wrap `prctl`")]
mod linux {
    use core::ffi::{c_int, c_ulong};
    use std::sync::LazyLock;

    const PR_SET_THP_DISABLE: c_int = 41;
    const PR_GET_THP_DISABLE: c_int = 42;

    // SAFETY: this is its signature in sys/prctl.h.
    unsafe extern "C" {
        fn prctl(option: c_int, ...) -> c_int;
    }

    pub(super) fn allow_huge_pages(is_allowed: bool) {
        static WERE_ALLOWED: LazyLock<bool> = LazyLock::new(|| call(PR_GET_THP_DISABLE, 0) == 0);
        if *WERE_ALLOWED {
            // If a sandbox refuses the call, the process only uses more memory.
            let _was_refused = call(PR_SET_THP_DISABLE, (!is_allowed).into()) != 0;
        }
    }

    fn call(option: c_int, argument: c_ulong) -> c_int {
        let unused: c_ulong = 0;
        // SAFETY: both options take four integers and access no memory.
        unsafe { prctl(option, argument, unused, unused, unused) }
    }
}
