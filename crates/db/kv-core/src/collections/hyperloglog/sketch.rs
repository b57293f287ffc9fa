//! `HyperLogLog` sketches in Redis's string format, so that a value can move between the two.
//!
//! A sketch is a 16-byte header (`HYLL`, the encoding, three unused bytes, a cached cardinality)
//! and 16,384 registers. The dense encoding packs them into six bits each, least significant bit
//! first. The sparse encoding is a list of runs:
//!
//! | Bits | Run |
//! | --- | --- |
//! | `00llllll` | 1 to 64 zeros |
//! | `01llllll llllllll` | 1 to 16,384 zeros |
//! | `1vvvvvll` | 1 to 4 registers with a value of 1 to 32 |
//!
//! The estimator is Otmar Ertl's improved raw estimator, as in Redis.

const REGISTERS: usize = 1 << INDEX_BITS;
const INDEX_BITS: u32 = 14;
/// The largest value that an element can give a register.
const RANK_MAX: usize = 64 - INDEX_BITS as usize + 1;

const MAGIC: &[u8] = b"HYLL";
const ENCODING_AT: usize = 4;
const DENSE: u8 = 0;
const SPARSE: u8 = 1;
const CACHE_AT: usize = 8;
const HEADER_BYTES: usize = 16;
const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;

/// The size beyond which a sketch becomes dense: Redis's default `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3_000;
const SPARSE_VALUE_MAX: u8 = 32;
const VALUE_RUN_MAX: usize = 4;
const SHORT_ZERO_RUN_MAX: usize = 64;
/// The runs that are considered for coalescing after a change. The stored bytes depend on it.
const COALESCE_STEPS: usize = 5;
const UNFILTERED_ELEMENTS_MAX: usize = 32;

/// Why a string is not a usable sketch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Invalid {
    /// The header or the length is wrong.
    Header,
    /// The sparse runs do not add up to [`REGISTERS`].
    Runs,
}

/// A valid sketch.
#[derive(Clone, Debug)]
pub(super) struct Sketch(Vec<u8>);

/// The union of sketches, one byte for each register.
#[derive(Debug)]
pub(super) struct Registers(Vec<u8>);

/// Consecutive registers with one value.
#[derive(Clone, Copy, Debug)]
struct Run {
    value: u8,
    length: usize,
}

impl Sketch {
    pub(super) fn empty() -> Self {
        let mut bytes = MAGIC.to_vec();
        bytes.resize(HEADER_BYTES, 0);
        bytes[ENCODING_AT] = SPARSE;
        Run::new(0, REGISTERS).encode(&mut bytes);
        Self(bytes)
    }

    pub(super) fn parse(bytes: Vec<u8>) -> Result<Self, Invalid> {
        if bytes.len() < HEADER_BYTES || !bytes.starts_with(MAGIC) {
            return Err(Invalid::Header);
        }
        match bytes[ENCODING_AT] {
            DENSE if bytes.len() == DENSE_BYTES => {}
            SPARSE => {
                let (mut at, mut registers) = (HEADER_BYTES, 0);
                while registers < REGISTERS {
                    let (run, size) = Run::decode(&bytes[at..]).ok_or(Invalid::Runs)?;
                    (at, registers) = (at + size, registers + run.length);
                }
                if (at, registers) != (bytes.len(), REGISTERS) {
                    return Err(Invalid::Runs);
                }
            }
            _ => return Err(Invalid::Header),
        }
        Ok(Self(bytes))
    }

    pub(super) fn is_dense(&self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0
    }

    /// Adds elements. Returns true if a register changed.
    pub(super) fn add(&mut self, elements: &[&[u8]]) -> bool {
        // A sparse lookup is linear, so a long list is filtered through a copy of the registers.
        let is_long = elements.len() > UNFILTERED_ELEMENTS_MAX && !self.is_dense();
        let mut filter = is_long.then(|| Registers::of(self));
        let mut has_changed = false;
        for element in elements {
            let hash = murmur64a(element);
            let index = usize::try_from(hash % (1 << INDEX_BITS)).expect("an index has 14 bits");
            let zeros = (hash >> INDEX_BITS | 1 << (64 - INDEX_BITS)).trailing_zeros();
            let value = u8::try_from(zeros + 1).expect("a hash has 64 bits");
            if let Some(Registers(known)) = &mut filter {
                if known[index] >= value {
                    continue;
                }
                known[index] = value;
            }
            has_changed |= self.raise(index, value);
        }
        has_changed
    }

    /// Raises each register to its value in `union`.
    pub(super) fn absorb(&mut self, union: &Registers) {
        for (index, &value) in union.0.iter().enumerate() {
            if value != 0 {
                self.raise(index, value);
            }
        }
    }

    /// Marks the cached cardinality as stale. Required after registers have changed.
    pub(super) fn invalidate_cache(&mut self) {
        self.0[HEADER_BYTES - 1] |= 0x80;
    }

    pub(super) fn cardinality(&self) -> i64 {
        let cache = self.0[CACHE_AT..].first_chunk().expect("it has a header");
        if let cached @ 0.. = i64::from_le_bytes(*cache) {
            return cached;
        }
        let mut histogram = [0; 64];
        self.for_each_run(|_, run| histogram[usize::from(run.value)] += run.length);
        estimate(&histogram)
    }

    pub(super) fn make_dense(&mut self) {
        if self.is_dense() {
            return;
        }
        let mut dense = self.0[..HEADER_BYTES].to_vec();
        dense[ENCODING_AT] = DENSE;
        dense.resize(DENSE_BYTES, 0);
        self.for_each_run(|first, run| {
            (first..first + run.length).for_each(|index| set_dense(&mut dense, index, run.value));
        });
        self.0 = dense;
    }

    /// The runs of a sparse sketch in the notation of `PFDEBUG DECODE`.
    pub(super) fn describe_runs(&self) -> String {
        let runs = sparse_runs(&self.0).map(|(_, Run { value, length }, size)| match size {
            2 => format!("Z:{length}"),
            _ if value == 0 => format!("z:{length}"),
            _ => format!("v:{value},{length}"),
        });
        runs.collect::<Vec<_>>().join(" ")
    }

    /// Calls back with each run and the index of its first register.
    fn for_each_run(&self, mut see: impl FnMut(usize, Run)) {
        if self.is_dense() {
            (0..REGISTERS).for_each(|index| see(index, Run::new(get_dense(&self.0, index), 1)));
            return;
        }
        let mut first = 0;
        for (_, run, _) in sparse_runs(&self.0) {
            see(first, run);
            first += run.length;
        }
    }

    fn raise(&mut self, index: usize, value: u8) -> bool {
        if !self.is_dense()
            && let Some(changed) = self.raise_sparse(index, value)
        {
            return changed;
        }
        self.make_dense();
        let changed = get_dense(&self.0, index) < value;
        if changed {
            set_dense(&mut self.0, index, value);
        }
        changed
    }

    /// Splits the run that contains a register. `None` if the result needs the dense encoding.
    fn raise_sparse(&mut self, index: usize, value: u8) -> Option<bool> {
        if value > SPARSE_VALUE_MAX {
            return None;
        }
        let (mut before, mut previous) = (index, HEADER_BYTES);
        let containing = sparse_runs(&self.0).find(|&(at, run, _)| {
            let is_earlier = run.length <= before;
            if is_earlier {
                (before, previous) = (before - run.length, at);
            }
            !is_earlier
        });
        let (at, run, size) = containing.expect("the runs cover all registers");
        if run.value >= value {
            return Some(false);
        }
        let mut split = Vec::with_capacity(5);
        Run::new(run.value, before).encode(&mut split);
        Run::new(value, 1).encode(&mut split);
        Run::new(run.value, run.length - before - 1).encode(&mut split);
        if split.len() > size && self.0.len() + split.len() - size > SPARSE_BYTES_MAX {
            return None;
        }
        let bytes = &mut self.0;
        bytes.splice(at..at + size, split);
        coalesce(bytes, previous);
        Some(true)
    }
}

impl Registers {
    pub(super) fn new() -> Self {
        Self(vec![0; REGISTERS])
    }

    pub(super) fn of(sketch: &Sketch) -> Self {
        let mut registers = Self::new();
        registers.merge(sketch);
        registers
    }

    pub(super) fn merge(&mut self, sketch: &Sketch) {
        sketch.for_each_run(|first, run| {
            for register in &mut self.0[first..first + run.length] {
                *register = run.value.max(*register);
            }
        });
    }

    pub(super) fn values(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn cardinality(&self) -> i64 {
        let mut histogram = [0; 64];
        for &value in &self.0 {
            histogram[usize::from(value)] += 1;
        }
        estimate(&histogram)
    }
}

impl Run {
    const fn new(value: u8, length: usize) -> Self {
        Self { value, length }
    }

    /// The first run of `bytes`, and its size.
    fn decode(bytes: &[u8]) -> Option<(Self, usize)> {
        let first = *bytes.first()?;
        let low = usize::from(first & 0x3f);
        Some(match first >> 6 {
            0 => (Self::new(0, low + 1), 1),
            1 => {
                let length = (low << 8 | usize::from(*bytes.get(1)?)) + 1;
                (Self::new(0, length), 2)
            }
            _ => (Self::new((first >> 2 & 0x1f) + 1, (low & 3) + 1), 1),
        })
    }

    /// Appends the run, unless it is empty.
    fn encode(self, bytes: &mut Vec<u8>) {
        let Some(stored) = self.length.checked_sub(1) else {
            return;
        };
        let [low, high, ..] = stored.to_le_bytes();
        match self.value {
            0 if self.length <= SHORT_ZERO_RUN_MAX => bytes.push(low),
            0 => bytes.extend([0x40 | high, low]),
            value => bytes.push(0x80 | (value - 1) << 2 | low),
        }
    }
}

/// The offset, content and size of each run of a sparse sketch.
fn sparse_runs(bytes: &[u8]) -> impl Iterator<Item = (usize, Run, usize)> {
    let mut at = HEADER_BYTES;
    std::iter::from_fn(move || {
        let (run, size) = Run::decode(&bytes[at..])?;
        at += size;
        Some((at - size, run, size))
    })
}

/// Joins neighboring runs of one value, beginning with the run at `at`.
fn coalesce(bytes: &mut Vec<u8>, mut at: usize) {
    for _ in 0..COALESCE_STEPS {
        let Some((run, size)) = Run::decode(&bytes[at..]) else {
            return;
        };
        match Run::decode(&bytes[at + size..]) {
            Some((next, _))
                if run.value != 0
                    && next.value == run.value
                    && run.length + next.length <= VALUE_RUN_MAX =>
            {
                // The two low bits of each byte hold its length less one.
                let removed = bytes.remove(at + 1);
                bytes[at] += (removed & 3) + 1;
            }
            _ => at += size,
        }
    }
}

fn get_dense(bytes: &[u8], index: usize) -> u8 {
    let (at, shift) = (HEADER_BYTES + index * 6 / 8, index * 6 % 8);
    let pair = u16::from_le_bytes([bytes[at], bytes.get(at + 1).copied().unwrap_or(0)]);
    (pair >> shift).to_le_bytes()[0] & 0x3f
}

fn set_dense(bytes: &mut [u8], index: usize, value: u8) {
    let (at, shift) = (HEADER_BYTES + index * 6 / 8, index * 6 % 8);
    let flipped = (u16::from(get_dense(bytes, index) ^ value) << shift).to_le_bytes();
    for (byte, flip) in bytes[at..].iter_mut().zip(flipped) {
        *byte ^= flip;
    }
}

/// Estimates a cardinality from the number of registers with each value. Only IEEE 754 basic
/// operations are used, so every machine gets the same result.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn estimate(histogram: &[usize; 64]) -> i64 {
    let registers = REGISTERS as f64;
    let share = |value: usize| histogram[value] as f64 / registers;
    let middle = histogram[1..RANK_MAX].iter().rev();
    let saturated = registers * tau(1.0 - share(RANK_MAX));
    let sum = middle.fold(saturated, |sum, &count| (sum + count as f64) * 0.5);
    let alpha = 0.5 / std::f64::consts::LN_2;
    (alpha * registers * registers / (sum + registers * sigma(share(0)))).round() as i64
}

/// The correction for empty registers: `x + sum of x^(2^k) 2^(k-1)`.
fn sigma(share: f64) -> f64 {
    if share == 1.0 {
        return f64::INFINITY;
    }
    let (mut sum, mut power, mut weight) = (share, share * share, 1.0);
    while sum + power * weight != sum {
        (sum, power, weight) = (sum + power * weight, power * power, weight * 2.0);
    }
    sum
}

/// The correction for saturated registers: `(1 - x - sum of (1 - x^(2^-k))^2 2^-k) / 3`.
fn tau(share: f64) -> f64 {
    if share == 0.0 {
        return 0.0;
    }
    let (mut sum, mut root, mut weight) = (1.0 - share, share.sqrt(), 0.5);
    loop {
        let next = sum - (1.0 - root) * (1.0 - root) * weight;
        if next == sum {
            return sum / 3.0;
        }
        (sum, root, weight) = (next, root.sqrt(), weight * 0.5);
    }
}

/// Austin Appleby's `MurmurHash64A`, with Redis's seed.
fn murmur64a(bytes: &[u8]) -> u64 {
    const SEED: u64 = 0xadc8_3b19;
    const FACTOR: u64 = 0xc6a4_a793_5bd1_e995;
    let fold = |word: u64| word ^ word >> 47;
    let (words, tail) = bytes.as_chunks::<8>();
    let mut hash = SEED ^ (bytes.len() as u64).wrapping_mul(FACTOR);
    for word in words {
        let mixed = fold(u64::from_le_bytes(*word).wrapping_mul(FACTOR)).wrapping_mul(FACTOR);
        hash = (hash ^ mixed).wrapping_mul(FACTOR);
    }
    if !tail.is_empty() {
        let mut word = [0; 8];
        word[..tail.len()].copy_from_slice(tail);
        hash = (hash ^ u64::from_le_bytes(word)).wrapping_mul(FACTOR);
    }
    fold(fold(hash).wrapping_mul(FACTOR))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_encodings_give_one_estimate_within_three_standard_errors() {
        let (mut sparse, mut dense) = (Sketch::empty(), Sketch::empty());
        dense.make_dense();
        sparse.invalidate_cache();
        dense.invalidate_cache();
        for count in 1..=100_000_i64 {
            let element = count.to_le_bytes();
            assert_eq!(sparse.add(&[&element]), dense.add(&[&element]));
            if [1, 10, 100, 1_000, 10_000, 100_000].contains(&count) {
                assert_eq!(sparse.is_dense(), count > 1_000);
                assert_eq!(sparse.cardinality(), dense.cardinality());
                assert!((dense.cardinality() - count).abs() <= count / 41);
            }
        }
        assert_eq!(sparse.into_bytes(), dense.into_bytes());
    }

    #[test]
    fn a_damaged_sketch_is_refused_or_usable() {
        let mut sketch = Sketch::empty();
        for element in 0..40_u8 {
            sketch.add(&[&[element]]);
        }
        let intact = sketch.into_bytes();
        for at in 0..intact.len() {
            assert!(Sketch::parse(intact[..at].to_vec()).is_err());
            for byte in 0..=u8::MAX {
                let mut damaged = intact.clone();
                damaged[at] = byte;
                if let Ok(mut sketch) = Sketch::parse(damaged) {
                    sketch.add(&[b"one more"]);
                    assert!(sketch.cardinality() >= 0);
                    assert!(Sketch::parse(sketch.0).is_ok());
                }
            }
        }
    }
}
