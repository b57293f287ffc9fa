//! k-means as a MapReduce job: input, seeding, worker processes and plots.
//!
//! A job has a master, mappers and reducers, each a process. The master splits the input into
//! ranges and broadcasts centroids. Mappers read their ranges, keep the points in memory and assign
//! them with `kmeans-kernels`. Reducers fetch the partial sums of their centroids from all mappers
//! and add them up. [`remote::run`] runs a job with processes, [`local::fit`] without.
//!
//! The result does not depend on the number of mappers, reducers or threads, on the instruction
//! set, or on worker failures: sums are integers, randomness is counter-based, and ties go to the
//! lowest index. `docs/internals/kmeans.md` has the argument.
//!
//! ```no_run
//! # fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use kmeans::{Dataset, Isa, Options};
//!
//! let dataset = Dataset::inspect(&["points.csv".to_owned()])?;
//! let options = Options { k: 3, ..Options::default() };
//! let (outcome, labels) = kmeans::local::fit(&dataset, &options, Isa::detect(), &mut |_| {})?;
//! println!("{} points, inertia {}", labels.len(), outcome.inertia);
//! # Ok(())
//! # }
//! ```

mod chance;
#[doc(hidden)]
pub mod fuzz;
mod input;
mod job;
mod limits;
pub mod local;
mod model;
mod options;
pub mod output;
mod part;
mod predict;
pub mod remote;
mod rereading;
#[doc(hidden)]
pub mod sparse;
mod threads;

pub use kmeans_kernels::Isa;
pub use mapreduce_data::sniff::Totals;

pub use input::{
    Dataset, Decimal, Distance, Header, InputError, Missing, Preprocessing, Reading, Scaling,
    read_named, read_small,
};
pub use job::{Checkpoint, Event, Iteration, JobError, Outcome};
pub use model::Model;
pub use options::{Init, Options};
pub use predict::{Prediction, predict};

/// The assignment of a row that [`Missing::Skip`] left out. Files show it as -1.
pub const SKIPPED: u32 = u32::MAX;
