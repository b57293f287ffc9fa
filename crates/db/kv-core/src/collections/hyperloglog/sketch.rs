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

use std::borrow::Cow;
use std::collections::BTreeMap;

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
pub(super) const DENSE_BYTES: usize = HEADER_BYTES + REGISTERS * 6 / 8;

/// The size beyond which a sketch becomes dense: Redis's default `hll-sparse-max-bytes`.
const SPARSE_BYTES_MAX: usize = 3_000;
const SPARSE_VALUE_MAX: u8 = 32;
const VALUE_RUN_MAX: usize = 4;
const SHORT_ZERO_RUN_MAX: usize = 64;
/// The runs that are considered for coalescing after a change. The stored bytes depend on it.
const COALESCE_STEPS: usize = 5;
const UNFILTERED_ELEMENTS_MAX: usize = 32;
/// More elements are cheaper to add to a copy than as a patch.
const PATCHED_ELEMENTS_MAX: usize = 64;
/// The bit of the header's last byte that marks the cached cardinality as stale.
const STALE: u8 = 0x80;

/// Why a string is not a usable sketch.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Invalid {
    /// The header or the length is wrong.
    Header,
    /// The sparse runs do not add up to [`REGISTERS`].
    Runs,
}

/// A valid sketch. It is copied when it first changes.
#[derive(Clone, Debug)]
pub(super) struct Sketch<'b>(Cow<'b, [u8]>);

/// The union of sketches, one byte for each register.
#[derive(Clone, Debug)]
pub(super) struct Registers(Vec<u8>);

/// Consecutive registers with one value.
#[derive(Clone, Copy, Debug)]
struct Run {
    value: u8,
    length: usize,
}

impl<'b> Sketch<'b> {
    pub(super) fn empty() -> Self {
        let mut bytes = MAGIC.to_vec();
        bytes.resize(HEADER_BYTES, 0);
        bytes[ENCODING_AT] = SPARSE;
        Run::new(0, REGISTERS).encode(&mut bytes);
        Self(bytes.into())
    }

    pub(super) fn parse(bytes: &'b [u8]) -> Result<Self, Invalid> {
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
        Ok(Self(bytes.into()))
    }

    pub(super) fn is_dense(&self) -> bool {
        self.0[ENCODING_AT] == DENSE
    }

    pub(super) fn into_bytes(self) -> Vec<u8> {
        self.0.into_owned()
    }

    pub(super) fn into_owned(self) -> Sketch<'static> {
        Sketch(self.into_bytes().into())
    }

    /// The bytes that [`Self::add`] and, if that changes any, [`Self::invalidate_cache`] would
    /// write. `None` if the sketch is sparse or the elements are many.
    pub(super) fn patch(&self, elements: &[&[u8]]) -> Option<BTreeMap<usize, u8>> {
        if !self.is_dense() || elements.len() > PATCHED_ELEMENTS_MAX {
            return None;
        }
        let mut patch = BTreeMap::new();
        for (index, value) in elements.iter().map(|element| register_of(element)) {
            let offsets = [0, 1, 2].map(|nth| HEADER_BYTES + index / 4 * 3 + nth);
            let mut group = unpack(offsets.map(|at| *patch.get(&at).unwrap_or(&self.0[at])));
            if group[index % 4] < value {
                group[index % 4] = value;
                patch.extend(offsets.into_iter().zip(pack(group)));
                patch.insert(HEADER_BYTES - 1, self.0[HEADER_BYTES - 1] | STALE);
            }
        }
        Some(patch)
    }

    /// Adds elements. Returns true if a register changed.
    pub(super) fn add(&mut self, elements: &[&[u8]]) -> bool {
        // A sparse lookup is linear, so a long list is filtered through a copy of the registers.
        let is_long = elements.len() > UNFILTERED_ELEMENTS_MAX && !self.is_dense();
        let mut filter = is_long.then(|| Registers::of(self));
        let mut has_changed = false;
        for element in elements {
            let (index, value) = register_of(element);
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
        if self.is_dense() {
            let mut registers = union.clone();
            registers.merge(self);
            return self.set_dense(&registers);
        }
        // A sparse lookup is linear, so it is done only for the registers that change.
        let known = Registers::of(self);
        for (index, (&value, known)) in union.0.iter().zip(known.0).enumerate() {
            if value > known {
                self.raise(index, value);
            }
        }
    }

    /// Marks the cached cardinality as stale. Required after registers have changed.
    pub(super) fn invalidate_cache(&mut self) {
        self.0.to_mut()[HEADER_BYTES - 1] |= STALE;
    }

    pub(super) fn cardinality(&self) -> i64 {
        let cache = self.0[CACHE_AT..].first_chunk().expect("it has a header");
        if let cached @ 0.. = i64::from_le_bytes(*cache) {
            return cached;
        }
        if self.is_dense() {
            let count = || estimate(&histogram_of(dense_groups(&self.0)));
            return super::memo::cardinality(&self.0, count);
        }
        let mut histogram = [0; 64];
        for (_, run, _) in sparse_runs(&self.0) {
            histogram[usize::from(run.value)] += run.length;
        }
        estimate(&histogram)
    }

    pub(super) fn make_dense(&mut self) {
        if !self.is_dense() {
            self.set_dense(&Registers::of(self));
        }
    }

    fn set_dense(&mut self, registers: &Registers) {
        let bytes = self.0.to_mut();
        bytes[ENCODING_AT] = DENSE;
        bytes.resize(DENSE_BYTES, 0);
        let groups = bytes[HEADER_BYTES..].as_chunks_mut().0;
        for (packed, group) in groups.iter_mut().zip(registers.0.as_chunks().0) {
            *packed = pack(*group);
        }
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

    fn raise(&mut self, index: usize, value: u8) -> bool {
        if !self.is_dense()
            && let Some(changed) = self.raise_sparse(index, value)
        {
            return changed;
        }
        self.make_dense();
        let mut group = unpack(self.0[HEADER_BYTES..].as_chunks().0[index / 4]);
        let changed = group[index % 4] < value;
        if changed {
            group[index % 4] = value;
            self.0.to_mut()[HEADER_BYTES..].as_chunks_mut().0[index / 4] = pack(group);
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
        let bytes = self.0.to_mut();
        bytes.splice(at..at + size, split);
        coalesce(bytes, previous);
        Some(true)
    }
}

impl Registers {
    pub(super) fn new() -> Self {
        Self(vec![0; REGISTERS])
    }

    pub(super) fn of(sketch: &Sketch<'_>) -> Self {
        let mut registers = Self::new();
        registers.merge(sketch);
        registers
    }

    pub(super) fn merge(&mut self, sketch: &Sketch<'_>) {
        if sketch.is_dense() {
            // Unpacking first lets the compiler vectorize the comparison.
            let groups: Vec<_> = dense_groups(&sketch.0).collect();
            for (register, value) in self.0.iter_mut().zip(groups.as_flattened()) {
                *register = u8::max(*register, *value);
            }
            return;
        }
        let mut first = 0;
        for (_, run, _) in sparse_runs(&sketch.0) {
            if run.value != 0 {
                for register in &mut self.0[first..first + run.length] {
                    *register = run.value.max(*register);
                }
            }
            first += run.length;
        }
    }

    pub(super) fn values(&self) -> &[u8] {
        &self.0
    }

    pub(super) fn cardinality(&self) -> i64 {
        estimate(&histogram_of(self.0.as_chunks().0.iter().copied()))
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

/// The register that an element raises, and the value that it raises it to.
fn register_of(element: &[u8]) -> (usize, u8) {
    let hash = murmur64a(element);
    let index = usize::try_from(hash % (1 << INDEX_BITS)).expect("an index has 14 bits");
    let zeros = (hash >> INDEX_BITS | 1 << (64 - INDEX_BITS)).trailing_zeros();
    (index, u8::try_from(zeros + 1).expect("a hash has 64 bits"))
}

/// The registers of a dense sketch, four for every three bytes.
fn dense_groups(bytes: &[u8]) -> impl Iterator<Item = [u8; 4]> {
    bytes[HEADER_BYTES..].as_chunks().0.iter().copied().map(unpack)
}

const fn unpack([low, middle, high]: [u8; 3]) -> [u8; 4] {
    let bits = u32::from_le_bytes([low, middle, high, 0]);
    let pairs = bits & 0xfff | bits << 4 & 0x0fff_0000;
    (pairs & 0x003f_003f | pairs << 2 & 0x3f00_3f00).to_le_bytes()
}

const fn pack(group: [u8; 4]) -> [u8; 3] {
    let bits = u32::from_le_bytes(group);
    let pairs = bits & 0x003f_003f | bits >> 2 & 0x0fc0_0fc0;
    let [packed @ .., _] = (pairs & 0xfff | pairs >> 4 & 0x00ff_f000).to_le_bytes();
    packed
}

/// The number of registers with each value.
fn histogram_of(groups: impl Iterator<Item = [u8; 4]>) -> [usize; 64] {
    // Neighbors often have one value, and increments of one counter would wait for each other.
    let mut counts = [[0_u32; 64]; 4];
    for group in groups {
        for (counts, value) in counts.iter_mut().zip(group) {
            let count = &mut counts[usize::from(value & 0x3f)];
            *count = count.wrapping_add(1);
        }
    }
    core::array::from_fn(|value| counts.iter().map(|it| it[value] as usize).sum())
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
            assert!(Sketch::parse(&intact[..at]).is_err());
            for byte in 0..=u8::MAX {
                let mut damaged = intact.clone();
                damaged[at] = byte;
                if let Ok(mut sketch) = Sketch::parse(&damaged) {
                    sketch.add(&[b"one more"]);
                    assert!(sketch.cardinality() >= 0);
                    assert!(Sketch::parse(&sketch.0).is_ok());
                }
            }
        }
    }

    #[test]
    fn a_patch_has_the_bytes_that_adding_writes() {
        let mut sketch = Sketch::empty();
        sketch.make_dense();
        for round in 0..2_000_usize {
            let numbers = (0..round % PATCHED_ELEMENTS_MAX).map(|it| round * 20 + it);
            let elements: Vec<_> = numbers.map(usize::to_le_bytes).collect();
            let elements: Vec<_> = elements.iter().map(|it| &it[..]).collect();
            let (patch, mut bytes) = (sketch.patch(&elements).unwrap(), sketch.0.to_vec());
            assert_eq!(sketch.add(&elements), !patch.is_empty());
            for (at, byte) in patch {
                sketch.invalidate_cache();
                bytes[at] = byte;
            }
            assert!(*sketch.0 == bytes, "round {round}");
        }
    }

    #[test]
    fn registers_are_packed_least_significant_bit_first() {
        for bit in 0..24 {
            let ([packed @ .., _], mut group) = ((1_u32 << bit).to_le_bytes(), [0; 4]);
            group[bit / 6] = 1 << (bit % 6);
            assert_eq!((unpack(packed), pack(group)), (group, packed));
        }
    }
}
