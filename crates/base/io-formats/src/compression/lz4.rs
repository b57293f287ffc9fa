//! Concatenated LZ4 frames. The library reads only one frame, and mistakes truncation between two
//! blocks for the end of the frame.

use std::io::{self, Read};

use lz4_flex::frame::FrameDecoder;

use super::skippable;

/// The magic number of legacy frames, which have no end mark.
const LEGACY: [u8; 4] = [0x02, 0x21, 0x4c, 0x18];

pub(super) struct Frames<R: Read> {
    decoder: FrameDecoder<Watched<R>>,
    state: State,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum State {
    Between,
    Within,
    /// In a legacy frame, which extends to the end of the file.
    Legacy,
}

impl<R: Read> Frames<R> {
    pub(super) fn new(compressed: R) -> Self {
        Self {
            decoder: FrameDecoder::new(Watched { compressed, ahead: Vec::new(), ended: false }),
            state: State::Between,
        }
    }

    /// Finds the next frame; false if there is none.
    fn start(&mut self) -> io::Result<bool> {
        let compressed = self.decoder.get_mut();
        loop {
            compressed.look(8)?;
            if compressed.ahead.is_empty() {
                return Ok(false);
            }
            let Some(length) = skippable(&compressed.ahead) else {
                break;
            };
            compressed.skip(length)?;
        }
        self.state =
            if compressed.ahead.starts_with(&LEGACY) { State::Legacy } else { State::Within };
        Ok(true)
    }
}

impl<R: Read> Read for Frames<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if into.is_empty() {
            return Ok(0);
        }
        loop {
            if self.state == State::Between && !self.start()? {
                return Ok(0);
            }
            let count = self.decoder.read(into)?;
            if count > 0 {
                return Ok(count);
            }
            if self.state == State::Within && self.decoder.get_ref().ended {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            self.state = State::Between;
        }
    }
}

/// Records whether a read went past the end.
struct Watched<R> {
    compressed: R,
    /// Bytes that were peeked but not yet consumed.
    ahead: Vec<u8>,
    ended: bool,
}

impl<R: Read> Watched<R> {
    /// Peeks at up to `count` bytes.
    fn look(&mut self, count: usize) -> io::Result<()> {
        let missing = count.saturating_sub(self.ahead.len()) as u64;
        self.compressed.by_ref().take(missing).read_to_end(&mut self.ahead)?;
        Ok(())
    }

    fn skip(&mut self, count: usize) -> io::Result<()> {
        let mut frame = Read::take(&mut *self, count as u64);
        let skipped = io::copy(&mut frame, &mut io::sink())?;
        if skipped < count as u64 {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(())
    }
}

impl<R: Read> Read for Watched<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if !self.ahead.is_empty() {
            let count = self.ahead.len().min(into.len());
            into[..count].copy_from_slice(&self.ahead[..count]);
            self.ahead.drain(..count);
            return Ok(count);
        }
        let count = self.compressed.read(into)?;
        self.ended |= count == 0 && !into.is_empty();
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use lz4_flex::frame::{BlockMode, BlockSize, FrameEncoder, FrameInfo};

    use super::*;

    fn frame(text: &[u8]) -> Vec<u8> {
        let info =
            FrameInfo::new().block_size(BlockSize::Max64KB).block_mode(BlockMode::Independent);
        let mut encoder = FrameEncoder::with_frame_info(info, Vec::new());
        encoder.write_all(text).unwrap();
        encoder.finish().unwrap()
    }

    fn read(compressed: &[u8]) -> io::Result<Vec<u8>> {
        let mut text = Vec::new();
        Frames::new(compressed).read_to_end(&mut text).map(|_| text)
    }

    #[test]
    fn every_frame_is_read_and_every_cut_is_noticed() {
        let text: Vec<u8> = (0..200_000_u32)
            .map(|n| (n.wrapping_mul(n.wrapping_add(n >> 5)) >> 9).to_le_bytes()[0])
            .collect();
        let skip = b"\x5a\x2a\x4d\x18\x03\0\0\0abc";
        let first = frame(&text);
        let compressed = [&first, &skip[..], &frame(b""), &frame(b"more")].concat();
        assert_eq!(read(&compressed).unwrap(), [&text, &b"more"[..]].concat());
        assert_eq!(read(b"").unwrap(), b"");
        // Also truncate at block boundaries: each block is a length and 64 KiB of incompressible
        // data.
        let blocks = (0..4).map(|block| 7 + block * (4 + (64 << 10)));
        for cut in blocks.chain((1..first.len()).step_by(997)) {
            let error = read(&first[..cut]).unwrap_err();
            assert_eq!(error.kind(), io::ErrorKind::UnexpectedEof, "{cut}: {error}");
        }
        assert!(read(&compressed[..first.len() + 5]).is_err());
    }
}
