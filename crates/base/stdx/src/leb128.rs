//! Unsigned LEB128: seven bits per byte, least significant first, with the high bit set on every
//! byte but the last.

/// Why the input does not start with a 64-bit number.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Malformed {
    /// The input ends inside the number.
    Truncated,
    /// The number has more than 64 bits. These are its lowest 63.
    Overflow(u64),
}

/// Encodes a number, passing each byte to `put`.
#[inline]
pub fn write(mut number: u64, mut put: impl FnMut(u8)) {
    while number >= 0x80 {
        put(number.to_le_bytes()[0] | 0x80);
        number >>= 7;
    }
    put(number.to_le_bytes()[0]);
}

/// Decodes the number at the start of `input`, and returns it with the remaining bytes.
///
/// # Errors
///
/// See [`Malformed`]. An encoding that is padded with zero bits is accepted.
#[inline]
pub fn split(input: &[u8]) -> Result<(u64, &[u8]), Malformed> {
    let mut number = 0;
    for position in 0..10 {
        let byte = *input.get(position).ok_or(Malformed::Truncated)?;
        if position == 9 && byte > 1 {
            break;
        }
        number |= u64::from(byte & 0x7f) << (7 * position);
        if byte < 0x80 {
            return Ok((number, &input[position + 1..]));
        }
    }
    Err(Malformed::Overflow(number))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encoded(number: u64) -> Vec<u8> {
        let mut bytes = Vec::new();
        write(number, |byte| bytes.push(byte));
        bytes
    }

    #[test]
    fn numbers_of_every_width_round_trip_and_their_prefixes_are_truncated() {
        assert_eq!(encoded(300), [0xac, 0x02]);
        let edges = (0..64).flat_map(|bit| [1 << bit, u64::MAX >> bit]);
        for number in edges.chain([0]) {
            let mut bytes = encoded(number);
            for length in 0..bytes.len() {
                assert_eq!(split(&bytes[..length]), Err(Malformed::Truncated));
            }
            bytes.push(0xff);
            assert_eq!(split(&bytes), Ok((number, &[0xff][..])));
        }
    }

    #[test]
    fn padding_is_accepted_only_within_64_bits() {
        let mut bytes = [0x80; 11];
        for tenth in 0..=u8::MAX {
            bytes[9] = tenth;
            let expected = match tenth {
                0 | 1 => Ok(u64::from(tenth) << 63),
                _ => Err(Malformed::Overflow(0)),
            };
            assert_eq!(split(&bytes).map(|(number, _)| number), expected);
        }
    }
}
