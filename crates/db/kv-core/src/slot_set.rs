//! Sets of hash slots.

use core::fmt;

use bytes::{Buf, BufMut, BytesMut};

use crate::slot::SLOT_COUNT;
use crate::wire::{DecodeError, put_number, take_number};

const WORDS: usize = SLOT_COUNT as usize / 64;

/// A set of hash slots.
#[derive(Clone, Eq, Hash, Ord, PartialEq, PartialOrd)]
pub struct SlotSet(Box<[u64; WORDS]>);

impl Default for SlotSet {
    fn default() -> Self {
        Self(Box::new([0; WORDS]))
    }
}

impl SlotSet {
    /// All slots.
    #[must_use]
    pub fn all() -> Self {
        Self(Box::new([u64::MAX; WORDS]))
    }

    /// Whether the set contains a slot.
    #[inline]
    #[must_use]
    pub fn contains(&self, slot: u16) -> bool {
        let word = self.0.get(usize::from(slot / 64));
        word.is_some_and(|word| word >> (slot % 64) & 1 == 1)
    }

    /// Adds a slot, which must be below [`SLOT_COUNT`].
    pub fn insert(&mut self, slot: u16) {
        self.0[usize::from(slot / 64)] |= 1 << (slot % 64);
    }

    /// Removes a slot.
    pub fn forget(&mut self, slot: u16) {
        self.0[usize::from(slot / 64)] &= !(1 << (slot % 64));
    }

    /// The number of slots.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Whether the set is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.iter().all(|word| *word == 0)
    }

    /// Whether no slot is in both.
    #[must_use]
    pub fn is_disjoint(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0.iter()).all(|(a, b)| a & b == 0)
    }

    /// Whether all slots of this set are in the other one.
    #[must_use]
    pub fn is_subset(&self, other: &Self) -> bool {
        self.0.iter().zip(other.0.iter()).all(|(a, b)| a & !b == 0)
    }

    /// Adds all slots of another set.
    pub fn add(&mut self, other: &Self) {
        for (word, other) in self.0.iter_mut().zip(other.0.iter()) {
            *word |= other;
        }
    }

    /// Removes all slots of another set.
    pub fn remove(&mut self, other: &Self) {
        for (word, other) in self.0.iter_mut().zip(other.0.iter()) {
            *word &= !other;
        }
    }

    /// The slots in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u16> {
        let mut next = 0;
        core::iter::from_fn(move || {
            let slot = self.seek(next, true)?;
            next = slot + 1;
            Some(slot)
        })
    }

    /// The first and the last slot of every run.
    #[must_use]
    pub fn ranges(&self) -> Vec<(u16, u16)> {
        let mut ranges = Vec::new();
        let mut end = 0;
        while let Some(first) = self.seek(end, true) {
            end = self.seek(first, false).unwrap_or(SLOT_COUNT);
            ranges.push((first, end - 1));
        }
        ranges
    }

    /// The first slot from `from` on whose membership equals `is_here`.
    fn seek(&self, from: u16, is_here: bool) -> Option<u16> {
        let others = if is_here { 0 } else { u64::MAX };
        let mut wanted = u64::MAX << (from % 64);
        for at in from / 64..SLOT_COUNT / 64 {
            let found = (self.0[usize::from(at)] ^ others) & wanted;
            if found != 0 {
                let bit = u16::try_from(found.trailing_zeros()).expect("a word has 64 bits");
                return Some(at * 64 + bit);
            }
            wanted = u64::MAX;
        }
        None
    }

    /// Adds the slots from `first` to `last`, both included.
    pub fn insert_run(&mut self, first: u16, last: u16) {
        for at in first / 64..=last / 64 {
            let (mut from, mut to) = (u64::MAX, u64::MAX);
            if at == first / 64 {
                from <<= first % 64;
            }
            if at == last / 64 {
                to >>= 63 - last % 64;
            }
            self.0[usize::from(at)] |= from & to;
        }
    }

    /// Appends the binary form: the number of runs, then first and last slot of each as u16.
    pub fn encode(&self, buf: &mut BytesMut) {
        Self::encode_ranges(&self.ranges(), buf);
    }

    /// Appends the binary form of the set that has these [`Self::ranges`].
    pub fn encode_ranges(ranges: &[(u16, u16)], buf: &mut BytesMut) {
        put_number(buf, ranges.len() as u64);
        for &(first, last) in ranges {
            buf.put_u16_le(first);
            buf.put_u16_le(last);
        }
    }

    /// Reads what [`Self::encode`] wrote.
    ///
    /// # Errors
    ///
    /// When the bytes are something else.
    pub fn decode(input: &mut &[u8]) -> Result<Self, DecodeError> {
        let mut slots = Self::default();
        for _ in 0..take_number(input, "runs of slots")? {
            if input.len() < 4 {
                return Err(DecodeError::Truncated { what: "slots" });
            }
            let (first, last) = (input.get_u16_le(), input.get_u16_le());
            if last >= SLOT_COUNT {
                let (what, value) = ("slot", u64::from(last));
                return Err(DecodeError::Unknown { what, value });
            }
            slots.insert_run(first, last);
        }
        Ok(slots)
    }
}

impl FromIterator<u16> for SlotSet {
    fn from_iter<I: IntoIterator<Item = u16>>(slots: I) -> Self {
        let mut set = Self::default();
        slots.into_iter().for_each(|slot| set.insert(slot));
        set
    }
}

/// Formats the set as ranges: `0-8191,9000`.
impl fmt::Display for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (nth, (first, last)) in self.ranges().into_iter().enumerate() {
            f.write_str(if nth == 0 { "" } else { "," })?;
            if first == last {
                write!(f, "{first}")?;
            } else {
                write!(f, "{first}-{last}")?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for SlotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{self}}}")
    }
}

/// The error for text that is not a list of slots.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error(
    "`{0}` is not a slot range: write `12182`, `0-8191` or several separated by commas; the last \
     slot is 16383"
)]
pub struct NotSlots(Box<str>);

impl core::str::FromStr for SlotSet {
    type Err = NotSlots;

    fn from_str(text: &str) -> Result<Self, NotSlots> {
        let mut slots = Self::default();
        for part in text.split(',') {
            let part = part.trim();
            let (first, last) = part.split_once('-').unwrap_or((part, part));
            let number = |text: &str| text.trim().parse::<u16>().ok();
            let (first, last) = number(first)
                .zip(number(last))
                .filter(|(first, last)| first <= last && *last < SLOT_COUNT)
                .ok_or_else(|| NotSlots(part.into()))?;
            slots.insert_run(first, last);
        }
        Ok(slots)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_are_written_as_people_write_them_and_as_bytes() {
        for text in ["0-16383", "7", "0,2-4,16383", "63-64,127"] {
            let slots: SlotSet = text.parse().unwrap();
            assert_eq!(slots.to_string(), text);
            assert_eq!(format!("{slots:?}"), format!("{{{text}}}"));
            let mut bytes = BytesMut::new();
            slots.encode(&mut bytes);
            let mut input = &bytes[..];
            assert_eq!(SlotSet::decode(&mut input), Ok(slots));
            assert!(input.is_empty());
        }
        assert_eq!(
            "3-1".parse::<SlotSet>().unwrap_err().to_string(),
            "`3-1` is not a slot range: write `12182`, `0-8191` or several separated by commas; \
             the last slot is 16383"
        );
        for wrong in ["", "16384", "1,,2", "a", "1-"] {
            assert!(wrong.parse::<SlotSet>().is_err(), "{wrong}");
        }
        assert!(SlotSet::decode(&mut &[1, 0, 0, 0, 0x40][..]).is_err());
    }

    #[test]
    fn runs_are_the_slots_that_were_added() {
        let mut prng = stdx::Prng::from_seed(1);
        for _ in 0..100 {
            let mut slots = SlotSet::default();
            let mut expected = std::collections::BTreeSet::new();
            for _ in 0..prng.below(9) {
                let first = u16::try_from(prng.below(u64::from(SLOT_COUNT))).unwrap();
                let length = u16::try_from(prng.below(200)).unwrap();
                let last = (first + length).min(SLOT_COUNT - 1);
                slots.insert_run(first, last);
                expected.extend(first..=last);
            }
            assert!(slots.iter().eq(expected.iter().copied()));
            assert_eq!(expected.into_iter().collect::<SlotSet>(), slots);
            let mut end = None;
            for (first, last) in slots.ranges() {
                assert!(first <= last && end.is_none_or(|end| first > end + 1));
                assert!((first..=last).all(|slot| slots.contains(slot)));
                end = Some(last);
            }
        }
    }

    #[test]
    fn what_is_in_one_set_and_not_in_another() {
        let set = |text: &str| text.parse::<SlotSet>().unwrap();
        let mut slots = SlotSet::all();
        assert_eq!(slots.len(), 16_384);
        slots.remove(&set("1-16383"));
        assert_eq!(slots, set("0"));
        slots.add(&set("5-6"));
        assert_eq!(slots.iter().collect::<Vec<_>>(), [0, 5, 6]);
        assert!(slots.contains(5) && !slots.contains(4) && !slots.contains(u16::MAX));
        slots.insert(4);
        slots.forget(4);
        slots.forget(3);
        assert_eq!(slots, set("0,5-6"));
        assert!(set("5").is_subset(&slots) && !set("4-5").is_subset(&slots));
        assert!(set("1-4").is_disjoint(&slots) && !set("4-5").is_disjoint(&slots));
        assert!(SlotSet::default().is_empty() && !slots.is_empty());
    }
}
