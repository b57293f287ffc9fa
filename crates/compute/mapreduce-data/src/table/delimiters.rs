//! Finding the fields of a CSV record without allocating, 16 bytes at a time.
#![cfg_attr(
    target_arch = "x86_64",
    expect(unsafe_code, reason = "SSE2 is only reachable through intrinsics")
)]

use crate::fields::field_len;

const WIDTH: usize = 16;

/// Appends to `starts` the offset of each field, then the record's length plus one. Returns
/// false if the last field has a quote that is never closed, or a record with tabs has several lines.
#[inline]
pub(super) fn find(record: &[u8], delimiter: u8, starts: &mut Vec<usize>) -> bool {
    starts.push(0);
    let first = starts.len();
    let Some(last) = record.len().checked_sub(WIDTH) else {
        return find_quoted(record, delimiter, starts);
    };
    let mut base = 0;
    while base < record.len() {
        // One loop over the bits of 64 bytes mispredicts less than four loops over 16.
        let (mut bits, mut quotes, mut offset) = (0_u64, 0, 0);
        while offset < 64 && base + offset < record.len() {
            // The last window overlaps the one before it.
            let at = last.min(base + offset);
            let window = record[at..].first_chunk().expect("it starts early enough");
            let found = matches(window, delimiter) >> (base + offset - at);
            bits |= u64::from(found) << offset;
            quotes |= matches(window, b'"');
            offset += WIDTH;
        }
        if quotes != 0 {
            starts.truncate(first);
            return find_quoted(record, delimiter, starts);
        }
        while bits != 0 {
            starts.push(base + bits.trailing_zeros() as usize + 1);
            bits &= bits - 1;
        }
        base += 64;
    }
    starts.push(record.len() + 1);
    true
}

fn find_quoted(record: &[u8], delimiter: u8, starts: &mut Vec<usize>) -> bool {
    let (mut start, mut last) = (0, record);
    while start <= record.len() {
        last = &record[start..];
        start += field_len(last, delimiter) + 1;
        starts.push(start);
    }
    let is_closed =
        last.first() != Some(&b'"') || memchr::memchr_iter(b'"', last).count().is_multiple_of(2);
    is_closed && (delimiter != b'\t' || memchr::memchr(b'\n', record).is_none())
}

/// One bit for each byte that is `wanted`.
#[cfg(target_arch = "x86_64")]
#[inline]
fn matches(window: &[u8; WIDTH], wanted: u8) -> u32 {
    use core::arch::x86_64::{_mm_cmpeq_epi8, _mm_loadu_si128, _mm_movemask_epi8, _mm_set1_epi8};
    // SAFETY: every x86-64 CPU has SSE2, and the load covers exactly the window.
    unsafe {
        let bytes = _mm_loadu_si128(window.as_ptr().cast());
        let equal = _mm_cmpeq_epi8(bytes, _mm_set1_epi8(wanted.cast_signed()));
        _mm_movemask_epi8(equal).cast_unsigned()
    }
}

#[cfg(not(target_arch = "x86_64"))]
#[inline]
fn matches(window: &[u8; WIDTH], wanted: u8) -> u32 {
    (0..WIDTH).fold(0, |bits, at| bits | u32::from(window[at] == wanted) << at)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::sample::split_fields;

    #[test]
    fn fields_are_those_of_the_general_splitter() {
        let (mut prng, mut starts) = (stdx::Prng::from_seed(1), Vec::new());
        for round in 0..5_000 {
            let alphabet = &b"abc,\""[..4 + round % 2];
            let record: Vec<u8> =
                (0..prng.index(200)).map(|_| alphabet[prng.index(alphabet.len())]).collect();
            starts.clear();
            let is_closed = find(&record, b',', &mut starts);
            assert!(is_closed || record.contains(&b'"'));
            if is_closed {
                let found = starts.windows(2).map(|pair| &record[pair[0]..pair[1] - 1]);
                assert!(found.eq(split_fields(&record, b',')));
            }
        }
    }
}
