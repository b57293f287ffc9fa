//! Internal: file formats and storage: text encodings, compression, CSV fields, and output to a
//! directory or an object store.
//!
//! MapReduce, k-means, the market and the database's command line share this crate. The features
//! `compression` and `objects` add the decompressors and the object store client, which take long
//! to compile.

#[cfg(feature = "compression")]
pub mod compression;
pub mod encoding;
pub mod limits;
#[cfg(feature = "objects")]
pub mod objects;
pub mod progress;
pub mod storage;

pub use delimited::{fields, sniff};
