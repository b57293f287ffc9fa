//! Internal: SIMD kernels for proof-of-work hashing.
//!
//! There are two problems. [`Message::minimum`] is the CMU course's: it finds the nonce in a range
//! that gives the smallest hash together with a message. [`Header::search`] is Bitcoin's: it finds
//! a nonce with which a block header's double hash meets the target. A [`Puzzle`] is either of
//! them, in the form that a pool distributes.
//!
//! ```
//! use miner_kernels::{Best, Kernel, Message, Problem};
//!
//! let message = Message::new(b"msg");
//! let best = message.minimum(Kernel::fastest(Problem::Cmu), 0..=2);
//! assert_eq!(best, Some(Best { hash: 4754799531757243342, nonce: 1 }));
//! ```
//!
//! # Kernels
//!
//! A [`Kernel`] is an implementation for one instruction set: SHA-NI with four interleaved nonces,
//! AVX-512 with sixteen lanes, AVX2 with eight, or portable Rust with one nonce at a time. The CPU
//! model does not predict which is fastest, so [`Kernel::measure`] benchmarks them all briefly.
//!
//! All kernels share the work that is precomputed for many nonces: the midstate before the first
//! block that varies, the rounds before the first word that varies, and the terms of the message
//! schedule without a varying word.
//!
//! # Trade-offs
//!
//! The kernels are unrolled: about 12 KB of code for each of four positions of the nonce in
//! its block, and of sixteen in the AVX-512 kernel. A second block for each nonce (a message
//! whose length is 56 to 63 beyond a multiple of 64) costs the rounds of a whole compression
//! more, though not its schedule. Nonces below 1,000 are hashed one at a time.
//!
//! The only `unsafe` code is in the module `simd`.

mod bitcoin;
mod cmu;
mod kernel;
mod plan;
mod puzzle;
mod sha256;
mod simd;
mod suffix;

pub use bitcoin::{
    BadTarget, BlockHash, HEADER_BYTES, Header, ParseHeaderError, Target, double_sha256,
};
pub use cmu::{Best, Message};
pub use kernel::{Kernel, KernelError, Problem, Speed};
pub use puzzle::Puzzle;
