//! Internal: Redis's RDB format: dump files of Redis 5 to 8 and Valkey 7 to 9, and `DUMP` payloads.
//!
//! [`read_file`] and [`read_payload`] turn every encoding into the same [`Event`]s, one element at
//! a time. They hold one string or one packed node in memory, never a whole collection. The
//! exception is the pending entries of one consumer group, which the format stores apart from
//! their owners. No count in the input is trusted, and no input causes a panic.
//!
//! A [`Writer`] turns elements into a payload, and a `FileWriter` into a dump file.
//!
//! `RESTORE` runs [`read_payload`] in the replicated log, so the set of payloads that it accepts is
//! part of the log's format. Accepting more of them needs a feature level.

pub mod fuzz;

mod codes;
mod error;
mod event;
mod file;
mod input;
mod lzf;
mod packed;
mod parser;
mod payload;
mod stream;
mod value;
mod writer;

pub use error::{Error, FileError};
pub use event::{Element, Event, Id, Pending, StreamState, Unsupported, Visit};
pub use file::read_file;
pub use payload::{read_functions, read_payload, write_functions};
pub use writer::Writer;
pub use writer::encoding::ListpackLayout;
pub use writer::file::{FileWriter, Shape};
