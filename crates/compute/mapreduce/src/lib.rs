//! The compute engine's shell: coordinator, workers, shuffle, client.
//!
//! `mapreduce-core` is the job state machine, `mapreduce-data` executes tasks, and this crate adds
//! processes, sockets and files. [`cli`] is the command line, for the `kontiki` binary and for
//! users' binaries: [`main!`] builds one with jobs in Rust that is coordinator, worker and client
//! at once.
//!
//! ```text
//! mapreduce::main!(mapreduce::Registry::new().with("my-job", my_job));
//! ```
//!
//! `examples/mr_jobs.rs` is such a binary.

mod checkpoint;
pub mod cli;
pub mod client;
mod concatenation;
mod coordinator;
mod dial;
mod error;
mod file_lists;
mod formats;
#[doc(hidden)]
pub mod fuzz;
mod http;
mod limits;
mod marks;
mod side_files;
mod skipped;
mod spec;
mod timeline;
mod transfer;
mod verify;
mod widening;
mod wire;
mod worker;

pub use error::Error;
pub use listen::Tls;
pub use mapreduce_core as core;
pub use mapreduce_data as data;
pub use mapreduce_data::Registry;
pub use spec::{JobRequest, State, Status, Summary, TaskOptions};

/// The main function of a binary with jobs in Rust: coordinator, worker and client at once.
///
/// The argument is a [`Registry`]. Try `./your-binary --help`.
#[macro_export]
macro_rules! main {
    ($registry:expr) => {
        fn main() -> ::std::process::ExitCode {
            $crate::cli::main($registry)
        }
    };
}
