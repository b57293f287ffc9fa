//! The binary form of commands and replies.
//!
//! | what | bytes |
//! | --- | --- |
//! | number | LEB128, at most 10 bytes |
//! | signed number | 8 bytes, little-endian |
//! | string | number (its length), then the bytes |
//! | command | opcode byte, then the fields in the order of its row in [`crate::types`] |
//! | reply | tag byte, then the field |
//!
//! Every container of commands or replies (a log entry, a forwarded batch, its response) begins
//! with a format version; see [`crate::batch`]. Opcodes and tags are never reused.
//!
//! Decoding never panics and never allocates more than a small multiple of its input.

mod command;
mod composite;
pub(crate) mod fence;
pub(crate) mod once;
mod read;
mod reply;
mod restore;
pub(crate) mod shards;
pub(crate) mod transaction;

pub use self::restore::check_records;
pub use crate::types::strings::encode_put;
pub use crate::wire::DecodeError;
