//! Fingerprints, for comparing long texts without storing them.

use core::fmt;

/// A short hash (FNV-1a) for comparing two runs. Not for hash tables, and not collision-resistant.
///
/// ```
/// let mut one = stdx::Fingerprint::default();
/// one.add(b"a");
/// one.add(b"b");
/// assert_eq!(one, stdx::Fingerprint::of(b"ab"));
/// assert_eq!(one.to_string(), "089c4407b545986a");
/// ```
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// The fingerprint of these bytes.
    #[must_use]
    pub fn of(bytes: &[u8]) -> Self {
        let mut print = Self::default();
        print.add(bytes);
        print
    }

    /// Appends bytes to the input.
    pub fn add(&mut self, bytes: &[u8]) {
        self.0 = bytes.iter().fold(self.0, |print, &byte| {
            (print ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
        });
    }

    /// The fingerprint as a number.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl Default for Fingerprint {
    fn default() -> Self {
        Self(0xcbf2_9ce4_8422_2325)
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}
