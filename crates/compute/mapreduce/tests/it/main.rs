//! The engine as real processes: coordinators and workers that are killed, stopped, started late
//! and given false data.
//!
//! The result must always match a sequential run, and failures must be reported clearly. The
//! processes are the example `mr_jobs`. Faults consume tokens (files), so that each test knows that
//! its fault happened.
#![expect(clippy::unwrap_used, reason = "tests: helpers are not recognised as such")]

mod b1;
mod cluster;
mod defaults;
mod errors;
mod faults;
mod lab;
mod objects;
mod pipelines;
mod receipts;
mod resuming;
mod small_files;
mod stopping;
mod tables;
