//! A pattern that is parsed once, so that the time of a match depends on the text alone.
//!
//! Stars divide the pattern into *segments*. The first and the last are compared with the ends of
//! the text, and each of the others is searched for, leftmost first.

use super::{STEPS_PER_BYTE_MAX, parse_token};

const WORD_BITS: usize = u64::BITS as usize;

/// The words of a search, for each byte of a key, that one step of a scan may cost.
const SCANNED_WORDS_MAX: usize = 1_024;

/// The bytes that one token matches, a bit for each.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
struct ByteSet([u64; 4]);

/// A compiled pattern, for matching many texts.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Glob {
    tokens: Vec<ByteSet>,
    /// The number of tokens before each run of stars.
    stars: Vec<usize>,
}

impl Glob {
    /// Compiles a pattern for texts of at most `text_bytes_max`, which bounds its memory.
    #[must_use]
    pub fn new(mut pattern: &[u8], text_bytes_max: usize) -> Self {
        let (mut tokens, mut stars) = (Vec::new(), Vec::new());
        while tokens.len() <= text_bytes_max
            && let [first, rest @ ..] = pattern
        {
            if *first == b'*' {
                if stars.last() != Some(&tokens.len()) {
                    stars.push(tokens.len());
                }
                pattern = rest;
                continue;
            }
            let mut set = ByteSet::default();
            let (is_negated, length) = parse_token(pattern, |first, last| set.add(first, last));
            tokens.push(if is_negated { ByteSet(set.0.map(|word| !word)) } else { set });
            pattern = &pattern[length..];
        }
        Self { tokens, stars }
    }

    /// Compiles a pattern for keys or channels.
    #[must_use]
    pub fn for_keys(pattern: &[u8]) -> Self {
        Self::new(pattern, u16::MAX.into())
    }

    /// Whether the whole of `text` matches.
    #[must_use]
    pub fn matches(&self, text: &[u8]) -> bool {
        let (Some(&first), Some(&last)) = (self.stars.first(), self.stars.last()) else {
            return text.len() == self.tokens.len() && starts_with(text, &self.tokens);
        };
        if text.len() < self.tokens.len() {
            return false;
        }
        let (rest, end) = text.split_at(text.len() - (self.tokens.len() - last));
        starts_with(rest, &self.tokens[..first])
            && starts_with(end, &self.tokens[last..])
            && self.inner_segments().try_fold(&rest[first..], after_first_match).is_some()
    }

    /// The most keys that one step of a scan should examine. Only a pattern with more than 64
    /// tokens between two stars has a limit.
    #[must_use]
    pub fn texts_max(&self) -> u64 {
        match self.inner_segments().map(|it| it.len().div_ceil(WORD_BITS)).max() {
            Some(words @ 2..) => (SCANNED_WORDS_MAX / words).max(1) as u64,
            _ => u64::MAX,
        }
    }

    /// None of them is empty.
    fn inner_segments(&self) -> impl Iterator<Item = &[ByteSet]> {
        self.stars.windows(2).map(|stars| &self.tokens[stars[0]..stars[1]])
    }
}

impl ByteSet {
    fn add(&mut self, first: u8, last: u8) {
        for word in first / 64..=last / 64 {
            let (low, high) = (first.max(word * 64) % 64, last.min(word * 64 + 63) % 64);
            self.0[usize::from(word)] |= (u64::MAX >> (63 - high)) & (u64::MAX << low);
        }
    }

    #[inline]
    fn contains(&self, byte: u8) -> bool {
        (self.0[usize::from(byte / 64)] >> (byte % 64)) & 1 == 1
    }
}

/// The number of leading tokens that match.
fn common_length(text: &[u8], tokens: &[ByteSet]) -> usize {
    tokens.iter().zip(text).take_while(|(token, byte)| token.contains(**byte)).count()
}

fn starts_with(text: &[u8], tokens: &[ByteSet]) -> bool {
    common_length(text, tokens) == tokens.len()
}

/// The text after the leftmost match of a segment.
fn after_first_match<'t>(text: &'t [u8], segment: &[ByteSet]) -> Option<&'t [u8]> {
    let mut steps = 0;
    for start in 0..=text.len().checked_sub(segment.len())? {
        let length = common_length(&text[start..], segment);
        if length == segment.len() {
            return Some(&text[start + length..]);
        }
        steps += length;
        if steps / STEPS_PER_BYTE_MAX > start + segment.len() {
            return shift_and(&text[start..], segment);
        }
    }
    None
}

/// The same by the Shift-And algorithm, which compares 64 tokens at a time.
#[cold]
fn shift_and<'t>(text: &'t [u8], segment: &[ByteSet]) -> Option<&'t [u8]> {
    let words = segment.len().div_ceil(WORD_BITS);
    // For each byte that has occurred, the tokens that match it.
    let mut masks = vec![Vec::new(); 256];
    // Bit n: the text so far ends with a match of the first n + 1 tokens.
    let mut state = vec![0_u64; words];
    for (at, &byte) in text.iter().enumerate() {
        let mask = &mut masks[usize::from(byte)];
        if mask.is_empty() {
            let bits = |word: u64, token: &ByteSet| (word << 1) | u64::from(token.contains(byte));
            mask.extend(segment.chunks(WORD_BITS).map(|it| it.iter().rev().fold(0, bits)));
        }
        let mut carry = 1;
        for (word, mask) in state.iter_mut().zip(&*mask) {
            (*word, carry) = (((*word << 1) | carry) & mask, *word >> (WORD_BITS - 1));
        }
        if (state[words - 1] >> ((segment.len() - 1) % WORD_BITS)) & 1 == 1 {
            return Some(&text[at + 1..]);
        }
    }
    None
}
