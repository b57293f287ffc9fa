//! What `xtask` shares with `xtask-bench`. Internal.
#![expect(clippy::print_stderr, reason = "a command line tool owns the terminal")]
#![expect(
    clippy::missing_errors_doc,
    clippy::must_use_candidate,
    reason = "the only callers are these two tools, which print an error and exit"
)]

pub mod compat;
pub mod profiling;
pub mod sh;
