//! LZF decompression. The crate `lzf` is deprecated, and the format has only two instructions.

/// Expands input to exactly `length` bytes; `None` if it is malformed.
pub(crate) fn decompress(mut input: &[u8], length: usize) -> Option<Vec<u8>> {
    // It grows with the actual output, so a false length allocates nothing.
    let mut output = Vec::with_capacity(length.min(input.len().saturating_mul(4)));
    while let Some(&control) = input.split_off_first() {
        let (mut run, low) = (usize::from(control >> 5), usize::from(control & 31));
        if run == 0 {
            output.extend_from_slice(input.split_off(..=low)?);
        } else {
            if run == 7 {
                run += usize::from(*input.split_off_first()?);
            }
            let distance = (low << 8 | usize::from(*input.split_off_first()?)) + 1;
            let (start, end) = (output.len().checked_sub(distance)?, output.len() + run + 2);
            // A match may overlap its own output, and then repeats.
            while output.len() < end {
                let count = (output.len() - start).min(end - output.len());
                output.extend_from_within(start..start + count);
            }
        }
        if output.len() > length {
            return None;
        }
    }
    (output.len() == length).then_some(output)
}
