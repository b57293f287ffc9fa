//! Detecting compression and binary formats by magic number, and multi-frame decompression.

mod lz4;

use std::io::{self, BufReader, Read};

use serde::{Deserialize, Serialize};

use crate::storage::StorageError;

/// A compression format.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Compression {
    /// Uncompressed.
    #[default]
    None,
    /// `.gz`
    Gzip,
    /// `.zst`
    Zstd,
    /// `.lz4`, the frame format.
    Lz4,
    /// `.bz2`
    Bzip2,
}

/// The read buffer size of decompressors.
const COMPRESSED_BYTES: usize = 256 << 10;

/// Unambiguous magic numbers.
const MARKS: [(&[u8], Compression); 6] = [
    (b"\x1f\x8b\x08", Compression::Gzip),
    (b"\x28\xb5\x2f\xfd", Compression::Zstd),
    (b"\x04\x22\x4d\x18", Compression::Lz4),
    (b"\x02\x21\x4c\x18", Compression::Lz4),
    (b"1AY&SY", Compression::Bzip2),
    (b"\x17\x72\x45\x38\x50\x90", Compression::Bzip2),
];

/// The magic numbers of unsupported formats, each with advice.
const OTHERS: [(&[u8], &str); 14] = [
    (b"\xfd7zXZ\0", "it is compressed with xz: decompress it first (xz -dk)"),
    (b"7z\xbc\xaf\x27\x1c", "it is a 7z archive: extract it first"),
    (b"\x1f\x9d", "it is compressed with compress: decompress it first (uncompress)"),
    (
        b"PK\x03\x04",
        "it is a zip archive or a spreadsheet's workbook: extract it, or save the sheet as CSV",
    ),
    (
        b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1",
        "it is an old spreadsheet's workbook: save the sheet as CSV",
    ),
    (b"PAR1", "it is Parquet: give it a name that ends with .parquet"),
    (
        b"\x93NUMPY",
        "it is a NumPy matrix: give it a name that ends with .npy for k-means, or save text",
    ),
    (b"ARROW1\0", FEATHER),
    (b"Obj\x01", "it is Avro: convert it to Parquet or CSV"),
    (b"SEQ\x06", "it is a Hadoop SequenceFile: convert it to text"),
    (b"SQLite format 3\0", "it is an SQLite database: export a table as CSV"),
    (b"\x89HDF\r\n", "it is HDF5: convert it to Parquet or CSV"),
    (b"\xff\x06\0\0sNaPpY", SNAPPY),
    (b"\x82SNAPPY\0", SNAPPY),
];

/// Formats without a distinctive magic number, by extension. They count only for binary data.
const EXTENSIONS: [(&str, &str); 11] = [
    ("arrow", FEATHER),
    ("arrows", FEATHER),
    ("feather", FEATHER),
    ("snappy", SNAPPY),
    ("sz", SNAPPY),
    ("deflate", ZLIB),
    ("zz", ZLIB),
    ("br", "it is compressed with Brotli: decompress it first"),
    ("lzma", "it is compressed with LZMA: decompress it first"),
    ("lzo", "it is compressed with LZO: decompress it first"),
    ("lz", "it is compressed with lzip: decompress it first"),
];

const FEATHER: &str = "it is Arrow IPC (Feather): convert it to Parquet or CSV";
const SNAPPY: &str = "it is compressed with Snappy: decompress it, or use gzip, zstd, lz4 or bzip2";
const ZLIB: &str =
    "it is compressed with zlib (deflate): decompress it, or use gzip, zstd, lz4 or bzip2";
/// The position of the magic number in a tar header.
const TAR_MAGIC_AT: usize = 257;

/// Why decompressed data that starts with `head` is not text, if it is a known binary format.
#[must_use]
pub fn unsupported(head: &[u8], location: &str) -> Option<&'static str> {
    if let Some((_, what)) = OTHERS.iter().find(|(mark, _)| head.starts_with(mark)) {
        return Some(what);
    }
    // The remaining magic numbers could also be the start of a text file.
    let has_controls = head.iter().any(|byte| *byte < b'\t');
    let extension = location.rsplit_once('.').map_or("", |(_, end)| end);
    let by_name = EXTENSIONS.iter().find(|(known, _)| extension.eq_ignore_ascii_case(known));
    let is_utf8 = core::str::from_utf8(head).err().is_none_or(|e| e.error_len().is_none());
    if let Some((_, what)) = by_name.filter(|_| has_controls || !is_utf8) {
        return Some(what);
    }
    if !has_controls {
        return None;
    }
    if head.get(TAR_MAGIC_AT..).is_some_and(|rest| rest.starts_with(b"ustar")) {
        return Some("it is a tar archive: extract it first (tar -xf)");
    }
    match head {
        [b'O', b'R', b'C', ..] => Some("it is ORC: convert it to Parquet or CSV"),
        [b'F', b'E', b'A', b'1', ..] => Some(FEATHER),
        [0x78, 0x01 | 0x5e | 0x9c | 0xda, ..] if !is_utf8 => Some(ZLIB),
        _ if MARKS.iter().any(|(mark, _)| head.starts_with(mark)) => {
            Some("it is compressed twice: decompress it first")
        }
        _ => None,
    }
}

/// The compression of a file that starts with `head`. `named` is the one that its name suggests.
///
/// # Errors
///
/// Describes the file, if it has a known binary format or does not match its name.
pub fn recognise(head: &[u8], named: Compression) -> Result<Compression, String> {
    let marked = match head {
        // The level digit comes between the magic number and the first block.
        [b'B', b'Z', b'h', b'1'..=b'9', block @ ..] => block,
        _ => head,
    };
    let is_bzip2 = marked.len() < head.len();
    let found = MARKS.iter().find(|(mark, compression)| {
        marked.starts_with(mark) && is_bzip2 == (*compression == Compression::Bzip2)
    });
    if let Some((_, compression)) = found {
        return Ok(*compression);
    }
    if let Some(skipped) = skippable(head) {
        // Both zstd and LZ4 allow leading skippable frames.
        return match (named, head.get(skipped..)) {
            (Compression::Zstd | Compression::Lz4, _) => Ok(named),
            (_, Some(next)) if !next.is_empty() => recognise(next, Compression::Zstd),
            _ => Ok(Compression::Zstd),
        };
    }
    if let Some((_, what)) = OTHERS.iter().find(|(mark, _)| head.starts_with(mark)) {
        return Err((*what).to_owned());
    }
    // Browsers decompress downloads but keep the file name.
    let is_text = !head.iter().any(|byte| *byte < b'\t');
    if named == Compression::None || head.is_empty() || is_text {
        return Ok(Compression::None);
    }
    Err(format!(
        "its name says that it is compressed with {}, but it is not: is it damaged?",
        name(named)
    ))
}

/// The length of the skippable frame at the start, if there is one.
fn skippable(head: &[u8]) -> Option<usize> {
    let [0x50..=0x5f, 0x2a, 0x4d, 0x18, length @ ..] = head else {
        return None;
    };
    let length = u32::from_le_bytes(*length.first_chunk()?);
    usize::try_from(length).ok()?.checked_add(8)
}

const fn name(compression: Compression) -> &'static str {
    match compression {
        Compression::None => "nothing",
        Compression::Gzip => "gzip",
        Compression::Zstd => "zstd",
        Compression::Lz4 => "lz4",
        Compression::Bzip2 => "bzip2",
    }
}

/// Decompresses every frame of a stream. Reading fails if the stream ends inside a frame.
///
/// # Errors
///
/// If the decoder cannot read the start of the stream.
pub fn unpack(compression: Compression, compressed: Box<dyn Read>) -> io::Result<Box<dyn Read>> {
    let compressed = BufReader::with_capacity(COMPRESSED_BYTES, compressed);
    let decompressed: Box<dyn Read> = match compression {
        Compression::None => return Ok(compressed.into_inner()),
        Compression::Gzip => Box::new(flate2::bufread::MultiGzDecoder::new(compressed)),
        Compression::Lz4 => Box::new(lz4::Frames::new(compressed)),
        Compression::Bzip2 => Box::new(bzip2::bufread::MultiBzDecoder::new(compressed)),
        Compression::Zstd => decompress_zstd(compressed)?,
    };
    Ok(Box::new(Decompressed { decompressed, compression }))
}

/// Handles empty input, which the library mistakes for a truncated frame.
fn decompress_zstd(mut compressed: BufReader<Box<dyn Read>>) -> io::Result<Box<dyn Read>> {
    if io::BufRead::fill_buf(&mut compressed)?.is_empty() {
        return Ok(Box::new(io::empty()));
    }
    let mut decoder = zstd::Decoder::with_buffer(compressed)?;
    // The largest window that `zstd --long` writes.
    decoder.window_log_max(31)?;
    Ok(Box::new(decoder))
}

/// A decompressing reader that adds context to its errors.
struct Decompressed {
    decompressed: Box<dyn Read>,
    compression: Compression,
}

impl Read for Decompressed {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        self.decompressed.read(into).map_err(|error| {
            let format = name(self.compression);
            match error.kind() {
                io::ErrorKind::Interrupted => error,
                // The source failed, so a retry may succeed.
                _ if error.raw_os_error().is_some() => error,
                _ if matches!(error.get_ref(), Some(it) if it.is::<StorageError>()) => error,
                io::ErrorKind::UnexpectedEof => {
                    let text = format!("it is truncated: the {format} stream ends early");
                    io::Error::new(io::ErrorKind::UnexpectedEof, text)
                }
                kind => io::Error::new(kind, format!("{format} cannot decompress it: {error}")),
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_error_of_the_source_is_not_taken_for_corruption() {
        for format in [Compression::Gzip, Compression::Lz4, Compression::Bzip2] {
            let directory = Box::new(std::fs::File::open("/").unwrap());
            let error = unpack(format, directory).unwrap().read(&mut [0]).unwrap_err();
            assert!(error.raw_os_error().is_some(), "{format:?}: {error}");
        }
    }

    #[test]
    fn formats_are_recognised_by_their_magic_numbers() {
        let check = |head: &[u8], named, expected| {
            assert_eq!(recognise(head, named).ok(), expected, "{head:?}");
        };
        let none = Compression::None;
        check(b"BZh91AY&SY\x01", none, Some(Compression::Bzip2));
        check(b"BZh9 is a text", none, Some(none));
        check(b"1AY&SY is a text", none, Some(none));
        check(b"\x1f\x8b\x08\0", none, Some(Compression::Gzip));
        check(b"plain text", Compression::Gzip, Some(none));
        check(b"\x1f\0\x01", Compression::Gzip, None);
        check(b"PK\x03\x04..", none, None);
        let skip = b"\x52\x2a\x4d\x18\x02\0\0\0..";
        let then = |mark: &[u8]| [skip, mark].concat();
        check(&then(b"\x04\x22\x4d\x18"), none, Some(Compression::Lz4));
        check(&then(b""), none, Some(Compression::Zstd));
        check(skip, Compression::Lz4, Some(Compression::Lz4));
    }
}
