//! Format definitions shared by the reader and the writer.

/// The magic prefix of every backup; the version and a line feed follow.
pub(crate) const MAGIC: &[u8] = b"kontiki backup ";
/// The version of the format.
pub(crate) const VERSION: u32 = 1;
/// The maximum number of digits in a version.
pub(crate) const VERSION_DIGITS_MAX: usize = 9;

/// The maximum uncompressed size of a block.
pub(crate) const BLOCK_BYTES_MAX: usize = 1 << 20;
/// The size of a block header.
pub(crate) const HEADER_BYTES: usize = 16;

pub(crate) const ABOUT: u8 = 1;
pub(crate) const PLAIN: u8 = 2;
pub(crate) const LZ4: u8 = 3;
pub(crate) const END: u8 = 4;

/// A block header, without its checksum.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct Header {
    pub(crate) kind: u8,
    pub(crate) stored: u32,
    pub(crate) plain: u32,
}

impl Header {
    pub(crate) fn encode(self) -> [u8; HEADER_BYTES - 4] {
        let mut bytes = [0; HEADER_BYTES - 4];
        bytes[0] = self.kind;
        bytes[4..8].copy_from_slice(&self.stored.to_le_bytes());
        bytes[8..].copy_from_slice(&self.plain.to_le_bytes());
        bytes
    }

    /// The block's checksum, seeded with the previous one.
    pub(crate) fn checksum(self, before: u32, stored: &[u8]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c_append(before, &self.encode()), stored)
    }
}
