//! A seeded pseudo-random generator: the only source of randomness in a core.
//!
//! The algorithm is xoshiro256++ (Blackman and Vigna, 2019), seeded by `SplitMix64` as its authors
//! recommend. It is implemented here because recorded simulation seeds must replay for years,
//! independently of the releases of another crate. It is not cryptographically secure.

use core::ops::Range;
use core::time::Duration;

/// A deterministic generator: the same seed gives the same sequence, for ever.
#[derive(Clone, Debug)]
pub struct Prng {
    state: [u64; 4],
}

impl Prng {
    /// A generator whose whole sequence is determined by `seed`.
    #[must_use]
    pub const fn from_seed(seed: u64) -> Self {
        let mut mix = seed;
        let mut state = [0; 4];
        let mut word = 0;
        while word < state.len() {
            mix = mix.wrapping_add(0x9e37_79b9_7f4a_7c15);
            let mut z = mix;
            z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
            z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
            state[word] = z ^ (z >> 31);
            word += 1;
        }
        Self { state }
    }

    /// An independent generator for one purpose, so that drawing more numbers from it does not
    /// shift the others.
    #[must_use]
    pub const fn split(&mut self) -> Self {
        Self::from_seed(self.next_u64())
    }

    /// The next 64 bits.
    pub const fn next_u64(&mut self) -> u64 {
        let s = &mut self.state;
        let result = s[0].wrapping_add(s[3]).rotate_left(23).wrapping_add(s[0]);
        let t = s[1] << 17;
        s[2] ^= s[0];
        s[3] ^= s[1];
        s[1] ^= s[2];
        s[0] ^= s[3];
        s[2] ^= t;
        s[3] = s[3].rotate_left(45);
        result
    }

    /// A number below `bound`, each equally likely (Lemire 2019; the bias of at most
    /// `bound / 2^64` is accepted).
    ///
    /// # Panics
    ///
    /// When `bound` is zero: there is no number below it.
    pub fn below(&mut self, bound: u64) -> u64 {
        assert!(bound > 0, "a bound of zero leaves nothing to draw");
        let wide = u128::from(self.next_u64()) * u128::from(bound);
        u64::try_from(wide >> 64).expect("the high half of a 128-bit product fits 64 bits")
    }

    /// An index into a collection of `len` elements.
    ///
    /// # Panics
    ///
    /// When `len` is zero.
    pub fn index(&mut self, len: usize) -> usize {
        usize::try_from(self.below(len as u64)).expect("an index below a usize fits a usize")
    }

    /// A number in `range`, each equally likely.
    ///
    /// # Panics
    ///
    /// When the range is empty.
    pub fn range(&mut self, range: Range<u64>) -> u64 {
        assert!(range.start < range.end, "an empty range leaves nothing to draw");
        range.start + self.below(range.end - range.start)
    }

    /// A random duration in `range`, with nanosecond resolution.
    ///
    /// # Panics
    ///
    /// When the range is empty or a bound exceeds 584 years.
    pub fn duration(&mut self, range: Range<Duration>) -> Duration {
        let nanos =
            |span: Duration| u64::try_from(span.as_nanos()).expect("a span below 584 years");
        Duration::from_nanos(self.range(nanos(range.start)..nanos(range.end)))
    }

    /// True with probability `numerator / denominator`.
    ///
    /// # Panics
    ///
    /// When `denominator` is zero.
    pub fn chance(&mut self, numerator: u64, denominator: u64) -> bool {
        self.below(denominator) < numerator
    }

    /// A uniformly random element; `None` if the slice is empty.
    pub fn choose<'a, T>(&mut self, items: &'a [T]) -> Option<&'a T> {
        if items.is_empty() { None } else { items.get(self.index(items.len())) }
    }

    /// Shuffles the elements (Fisher-Yates).
    pub fn shuffle<T>(&mut self, items: &mut [T]) {
        for last in (1..items.len()).rev() {
            items.swap(last, self.index(last + 1));
        }
    }

    /// Fills a buffer with random bytes.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let word = self.next_u64().to_le_bytes();
            chunk.copy_from_slice(&word[..chunk.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sequence_of_a_seed_never_changes() {
        let mut prng = Prng::from_seed(0);
        // First outputs of xoshiro256++ seeded by SplitMix64(0).
        assert_eq!(prng.next_u64(), 0x5317_5d61_490b_23df);
        assert_eq!(prng.next_u64(), 0x61da_6f3d_c380_d507);
        assert_eq!(prng.next_u64(), 0x5c0f_df91_ec9a_7bfc);
        assert_eq!(prng.next_u64(), 0x02ee_bf8c_3bbe_5e1a);
    }

    /// Values derived from the sequence must be reproducible too.
    #[test]
    fn the_draws_of_a_seed_never_change() {
        let prng = || Prng::from_seed(5);
        let mut whole = prng();
        assert_eq!(whole.split().next_u64(), 0x936d_ba24_c4ae_b81e);
        assert_eq!(whole.next_u64(), 0x9c87_4b1e_f6a1_c5e6);
        assert_eq!(prng().below(1_000), 292);
        assert_eq!(prng().range(100..120), 105);
        let span = prng().duration(Duration::from_millis(1)..Duration::from_millis(2));
        assert_eq!(span, Duration::from_nanos(1_292_022));
        assert_eq!(prng().choose(b"abcde"), Some(&b'b'));
        assert_eq!(prng().choose::<u8>(&[]), None);
        let mut items = [0, 1, 2, 3, 4, 5, 6, 7];
        prng().shuffle(&mut items);
        assert_eq!(items, [1, 6, 3, 7, 5, 0, 4, 2]);
        let mut bytes = [0; 11];
        prng().fill(&mut bytes);
        assert_eq!(bytes, [30, 252, 71, 243, 202, 2, 194, 74, 230, 197, 161]);
    }

    #[test]
    fn a_chance_is_as_large_as_it_says() {
        let mut prng = Prng::from_seed(5);
        let mut hits = |numerator| (0..1_000).filter(|_| prng.chance(numerator, 4)).count();
        assert_eq!(hits(0), 0);
        assert_eq!(hits(4), 1_000);
        assert!((200..300).contains(&hits(1)));
    }

    #[test]
    fn below_stays_below_and_reaches_every_value() {
        let mut prng = Prng::from_seed(1);
        let mut seen = [false; 6];
        for _ in 0..1_000 {
            seen[prng.index(6)] = true;
        }
        assert!(seen.iter().all(|&hit| hit));
    }

    #[test]
    fn shuffle_keeps_the_elements() {
        let mut items: Vec<u32> = (0..100).collect();
        Prng::from_seed(2).shuffle(&mut items);
        assert_ne!(items, (0..100).collect::<Vec<_>>());
        items.sort_unstable();
        assert_eq!(items, (0..100).collect::<Vec<_>>());
    }
}
