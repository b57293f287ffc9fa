//! The data path as a whole: jobs give the result of a plain computation for any splits, threads
//! and memory; damage and failures are typed errors; streaming programs cannot deadlock.
#![cfg(test)]

mod aggregates;
#[cfg(feature = "parquet")]
mod batches;
mod damage;
#[cfg(feature = "parquet")]
mod decimals;
mod fuzzing;
mod generated;
mod inputs;
mod jobs;
mod joins;
mod mappers;
mod memory;
mod native;
#[cfg(feature = "objects")]
mod objects;
#[cfg(feature = "parquet")]
mod parquet;
#[cfg(feature = "parquet")]
mod parquet_output;
#[cfg(feature = "parquet")]
mod parquet_schemas;
#[cfg(feature = "parquet")]
mod parquet_types;
mod sampling;
mod saved;
mod schemas;
#[cfg(feature = "objects")]
mod stores;
mod streaming;
mod tables;
mod unsupported;
mod world;
