//! Copying large files with a digest, progress and cancellation.

use std::io::{self, Read, Write};

use mapreduce_data::{Cancel, Digest, Progress, StreamDigest};

const BLOCK_BYTES: usize = 256 << 10;

/// Copies all bytes, and returns their digest. The status changes meanwhile, so that a long copy is
/// not taken for a stalled task.
pub(crate) fn copy_hashed(
    source: &mut dyn Read,
    target: &mut dyn Write,
    progress: &Progress,
    cancel: &Cancel,
) -> io::Result<Digest> {
    let (mut digest, mut block, mut copied) = (StreamDigest::new(), vec![0; BLOCK_BYTES], 0);
    loop {
        cancel.check().map_err(io::Error::other)?;
        let count = match source.read(&mut block) {
            Ok(0) => return Ok(digest.finish()),
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        digest.update(&block[..count]);
        target.write_all(&block[..count])?;
        copied += count;
        if copied > BLOCK_BYTES {
            progress.set_status(&format!("copied {copied} bytes"));
        }
    }
}

/// The digest of all bytes.
pub(crate) fn digest(source: &mut dyn Read) -> io::Result<Digest> {
    copy_hashed(source, &mut io::sink(), &Progress::new(), &Cancel::new())
}
