//! The kernels: many nonces at once. The only module with `unsafe` code.
//!
//! What `unsafe` is for here: calling a function compiled for instructions that the
//! CPU must have ([`Kernel`](crate::Kernel) exists only where it does), and loads and
//! stores of vectors through pointers made from arrays of the same size.
//!
//! Inner loops use plain ranges and indexes: iterator adapters and `array::map` are inlined only
//! with some codegen-unit and LTO settings, and a call forces the state out of its registers.
#![expect(
    clippy::needless_range_loop,
    reason = "iterator adapters are not inlined in every profile"
)]
#![expect(
    unsafe_code,
    reason = "instructions beyond the baseline are unsafe to call and vectors are loaded by pointer"
)]

use crate::bitcoin::PreparedHeader;
use crate::cmu::{Best, Run};

#[macro_use]
mod lanes;
#[cfg(target_arch = "x86_64")]
mod avx2;
#[cfg(target_arch = "x86_64")]
mod avx512;
mod portable;
#[cfg(target_arch = "x86_64")]
mod sha_ni;

/// An instruction set for hashing.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) enum Instructions {
    Portable,
    Avx2,
    Avx512,
    ShaNi,
}

impl Instructions {
    /// Whether this CPU supports them.
    #[cfg(target_arch = "x86_64")]
    pub(crate) fn are_here(self) -> bool {
        match self {
            Self::Portable => true,
            Self::Avx2 => is_x86_feature_detected!("avx2"),
            Self::Avx512 => {
                is_x86_feature_detected!("avx512f") && is_x86_feature_detected!("avx512bw")
            }
            Self::ShaNi => is_x86_feature_detected!("sha") && is_x86_feature_detected!("avx"),
        }
    }

    /// Whether this CPU supports them.
    #[cfg(not(target_arch = "x86_64"))]
    pub(crate) fn are_here(self) -> bool {
        self == Self::Portable
    }
}

/// The smallest hash of a run, if it is below `best` or there is none yet.
///
/// # Panics
///
/// When this CPU lacks the instructions.
pub(crate) fn minimum(instructions: Instructions, run: &Run, best: Option<Best>) -> Option<Best> {
    assert!(instructions.are_here(), "a kernel is made only where it can run");
    match instructions {
        Instructions::Portable => portable::minimum(run, best),
        // SAFETY: the CPU has the instructions, as was just checked.
        #[cfg(target_arch = "x86_64")]
        Instructions::Avx2 => unsafe { avx2::minimum(run, best) },
        // SAFETY: as above.
        #[cfg(target_arch = "x86_64")]
        Instructions::Avx512 => unsafe { avx512::minimum(run, best) },
        // SAFETY: as above.
        #[cfg(target_arch = "x86_64")]
        Instructions::ShaNi => unsafe { sha_ni::minimum(run, best) },
        #[cfg(not(target_arch = "x86_64"))]
        _ => unreachable!("only the portable kernel exists here"),
    }
}

/// The first nonce of `first..=last` whose hash may meet the target.
///
/// # Panics
///
/// When this CPU lacks the instructions.
pub(crate) fn find_nonce(
    instructions: Instructions,
    prepared: &PreparedHeader,
    first: u32,
    last: u32,
) -> Option<u32> {
    assert!(instructions.are_here(), "a kernel is made only where it can run");
    match instructions {
        Instructions::Portable => portable::find_nonce(prepared, first, last),
        // SAFETY: the CPU has the instructions, as was just checked.
        #[cfg(target_arch = "x86_64")]
        Instructions::Avx2 => unsafe { avx2::find_nonce(prepared, first, last) },
        // SAFETY: as above.
        #[cfg(target_arch = "x86_64")]
        Instructions::Avx512 => unsafe { avx512::find_nonce(prepared, first, last) },
        // SAFETY: as above.
        #[cfg(target_arch = "x86_64")]
        Instructions::ShaNi => unsafe { sha_ni::find_nonce(prepared, first, last) },
        #[cfg(not(target_arch = "x86_64"))]
        _ => unreachable!("only the portable kernel exists here"),
    }
}
