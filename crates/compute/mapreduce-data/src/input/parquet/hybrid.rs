//! Parquet's hybrid of run-length encoding and bit packing, for levels and dictionary indexes.

use bytes::Bytes;
use parquet::errors::Result;

use crate::input::parquet::pages::{damaged, truncated};

/// Eight values of up to 32 bits, and room for a 64-bit load at each.
const WINDOW_BYTES: usize = 40;

/// Decodes the integers of one page.
#[derive(Default)]
pub(super) struct Hybrid {
    bytes: Bytes,
    width: usize,
    /// The offset of the next run.
    next: usize,
    /// The values left in the current run.
    left: usize,
    /// The run's value, unless it is bit-packed.
    repeated: Option<u32>,
    /// The next bit of a bit-packed run.
    bit: usize,
}

impl Hybrid {
    pub(super) fn new(bytes: Bytes, width: u8) -> Result<Self> {
        if width > 32 {
            return Err(damaged("an index has more than 32 bits"));
        }
        Ok(Self { bytes, width: width.into(), ..Self::default() })
    }

    /// Skips the next `count` values if one run repeats `value` that often.
    pub(super) fn skip_run(&mut self, value: u32, count: usize) -> Result<bool> {
        if self.left == 0 {
            self.next_run()?;
        }
        let is_run = self.repeated == Some(value) && self.left >= count;
        if is_run {
            self.left -= count;
        }
        Ok(is_run)
    }

    /// Appends the next `count` values.
    pub(super) fn read(&mut self, count: usize, out: &mut Vec<u32>) -> Result<()> {
        let end = out.len() + count;
        while out.len() < end {
            if self.left == 0 {
                self.next_run()?;
            }
            let (first, run) = (out.len(), self.left.min(end - out.len()));
            self.left -= run;
            out.resize(first + run, self.repeated.unwrap_or(0));
            if self.repeated.is_none() {
                let start = self.bit;
                self.bit += run * self.width;
                if self.bit > self.bytes.len() * 8 {
                    return Err(truncated());
                }
                unpack(&self.bytes, start, self.width, &mut out[first..]);
            }
        }
        Ok(())
    }

    fn next_run(&mut self) -> Result<()> {
        // A header takes at most five bytes.
        let end = self.bytes.len().min(self.next + 5);
        let input = self.bytes.get(self.next..end).ok_or_else(truncated)?;
        let (header, rest) = stdx::leb128::split(input).map_err(|_| match input.len() {
            5 => damaged("a run header has more than five bytes"),
            _ => truncated(),
        })?;
        let header = usize::try_from(header).map_err(|_| truncated())?;
        self.next = end - rest.len();
        self.bit = self.next * 8;
        if header & 1 == 1 {
            (self.left, self.repeated) = (header / 2 * 8, None);
            self.next += header / 2 * self.width;
            return Ok(());
        }
        self.next += self.width.div_ceil(8);
        if self.next > self.bytes.len() {
            return Err(truncated());
        }
        self.left = header / 2;
        self.repeated = Some(bits(&self.bytes, self.bit, self.width));
        Ok(())
    }
}

/// Fills `out` with values of `width` bits, from bit `start` on.
fn unpack(bytes: &[u8], start: usize, width: usize, out: &mut [u32]) {
    // Eight values take `width` whole bytes, so every group of eight has the same offsets.
    let offsets: [usize; 8] = core::array::from_fn(|at| start % 8 + at * width);
    let (mask, mut done) = ((1_u64 << width) - 1, 0);
    let mut rest = &bytes[start / 8..];
    for group in out.as_chunks_mut::<8>().0 {
        let Some(window) = rest.first_chunk::<WINDOW_BYTES>() else {
            break;
        };
        for (value, bit) in group.iter_mut().zip(offsets) {
            let word = window[bit / 8 % 32..].first_chunk().expect("it has room");
            *value = ((u64::from_le_bytes(*word) >> (bit % 8)) & mask & 0xffff_ffff) as u32;
        }
        (rest, done) = (&rest[width..], done + 8);
    }
    for (at, value) in out.iter_mut().enumerate().skip(done) {
        *value = bits(bytes, start + at * width, width);
    }
}

/// The `width` bits from bit `start` on, least significant first.
#[inline]
fn bits(bytes: &[u8], start: usize, width: usize) -> u32 {
    let rest = &bytes[start / 8..];
    let word = match rest.first_chunk() {
        Some(word) => u64::from_le_bytes(*word),
        None => rest.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte)),
    };
    ((word >> (start % 8)) & ((1 << width) - 1) & 0xffff_ffff) as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packed_values_of_every_width_read_back_in_any_pieces() {
        let mut prng = stdx::Prng::from_seed(1);
        for width in 0..=32_u8 {
            let value = |_| u32::try_from(prng.next_u64() >> 32 >> (32 - width)).unwrap();
            let values: Vec<u32> = (0..8 * 63).map(value).collect();
            let mut bytes = vec![0; 1 + 63 * usize::from(width)];
            bytes[0] = 63 << 1 | 1;
            let all = values.iter().flat_map(|value| (0..width).map(move |at| value >> at & 1));
            for (at, bit) in all.enumerate() {
                bytes[1 + at / 8] |= u8::from(bit == 1) << (at % 8);
            }
            let (mut hybrid, mut found) = (Hybrid::new(bytes.into(), width).unwrap(), Vec::new());
            while found.len() < values.len() {
                let count = prng.index(70).min(values.len() - found.len());
                hybrid.read(count, &mut found).unwrap();
            }
            assert_eq!(found, values, "{width}");
            assert!(hybrid.read(1, &mut found).is_err());
        }
    }

    #[test]
    fn an_overlong_run_header_is_not_reported_as_truncation() {
        for (length, cause) in [(4, "ends too early"), (5, "five bytes"), (20, "five bytes")] {
            let mut hybrid = Hybrid::new(vec![0x80; length].into(), 1).unwrap();
            let error = hybrid.read(1, &mut Vec::new()).unwrap_err().to_string();
            assert!(error.contains(cause), "{length}: {error}");
        }
    }
}
