//! Internal: the backup file format: a cluster snapshot in compressed, checksummed blocks.
//!
//! ```text
//! file     "kontiki backup 1\n" | about | block .. | end
//! block    kind u8 | 0 0 0 | stored bytes u32 | plain bytes u32 | checksum u32 | stored bytes
//! about    kind 1: lines of a name and a value
//! block    kind 2: uncompressed; kind 3: LZ4
//! end      kind 4: plain bytes of all blocks u64
//! ```
//!
//! Integers are little-endian. The concatenated blocks form the stream that
//! [`engine::SnapshotReader`] reads, so a backup holds everything that a snapshot does. Each
//! checksum is the CRC32C of the block's first twelve bytes and its stored bytes, seeded with the
//! previous checksum (for the first block, that of the first line). A block that is corrupt,
//! missing, reordered or from another backup is thus detected at its position.
//!
//! Reading and writing need memory for one or two blocks, regardless of the backup's size.

mod about;
pub mod archive;
mod contents;
mod copy;
mod error;
pub mod export;
mod format;
pub mod fuzz;
mod reader;
mod writer;

pub use about::About;
pub use contents::Contents;
pub use copy::{Copied, CopyError, copy};
pub use error::BackupError;
pub use reader::Reader;
pub use writer::Writer;
