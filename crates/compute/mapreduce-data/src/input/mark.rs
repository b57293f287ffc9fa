//! A cheap checksum by which a job notices that an input was replaced or rewritten.

use std::fs::File;
use std::io::{self, Read as _, Seek as _, SeekFrom};

use crate::digest::StreamDigest;
use crate::error::InputError;
use crate::input::plan::is_url;

const BLOCK_BYTES: u64 = 4 << 10;
/// One block is sampled from each MiB, up to this many, besides the first block.
const BLOCKS_MAX: u64 = 15;

/// A checksum of an object's version, or of samples from the first `len` bytes of a file. `None` if
/// there is no such input.
///
/// Appending to a file does not change it. Times and inodes would differ between machines that each
/// have a copy. The samples include both ends, so they show any edit that moves the bytes after it.
///
/// # Errors
///
/// When the input can't be read.
pub fn input_mark(location: &str, len: u64) -> Result<Option<u32>, InputError> {
    if is_url(location) {
        return object_mark(location);
    }
    match File::open(location).and_then(|file| sample(file, len)) {
        Ok(mark) => Ok(Some(mark)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(InputError::io(location, error)),
    }
}

fn sample(mut file: File, len: u64) -> io::Result<u32> {
    let (size, mut digest) = (len.min(BLOCK_BYTES), StreamDigest::new());
    let gaps = if len == size { 0 } else { (len >> 20).clamp(1, BLOCKS_MAX) };
    let mut block = Vec::with_capacity(4 << 10);
    for at in 0..=gaps {
        file.seek(SeekFrom::Start((len - size).saturating_mul(at) / gaps.max(1)))?;
        block.clear();
        (&file).take(size).read_to_end(&mut block)?;
        digest.update(&block);
    }
    Ok(digest.finish().mark())
}

#[cfg(feature = "objects")]
fn object_mark(location: &str) -> Result<Option<u32>, InputError> {
    let version = super::objects::version(location)?;
    Ok(version.map(|version| crate::Digest::of(version.as_bytes(), b"").mark()))
}

#[cfg(not(feature = "objects"))]
fn object_mark(location: &str) -> Result<Option<u32>, InputError> {
    Err(super::source::no_objects(location))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appending_keeps_the_mark_and_moving_any_bytes_changes_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a").display().to_string();
        for len in [2, 4_096, 4_097, 3 << 20] {
            let bytes: Vec<u8> = (0..251).cycle().take(len).collect();
            let mark = |bytes: &[u8]| {
                std::fs::write(&path, bytes).unwrap();
                input_mark(&path, len as u64).unwrap().unwrap()
            };
            let before = mark(&bytes);
            assert_eq!(mark(&[&bytes[..], b"more"].concat()), before);
            assert_ne!(mark(&bytes[..len - 1]), before);
            let (head, tail) = bytes.split_at(len * 2 / 3);
            assert_ne!(mark(&[head, &[255][..], tail].concat()), before);
        }
        assert_eq!(input_mark(&format!("{path}-gone"), 1).unwrap(), None);
    }
}
