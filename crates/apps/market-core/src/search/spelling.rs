//! The vocabulary of all items, for typo correction.
//!
//! A misspelled query word is compared with every word. Length and letter set rule out most of
//! them, and both are stored contiguously so that the scan is cheap.

use std::sync::Arc;

use super::words::is_like;

/// A bit set of a word's letters.
#[derive(Clone, Copy, Debug)]
struct Letters(u64);

impl Letters {
    fn of(word: impl Iterator<Item = char>) -> Self {
        Self(word.fold(0, |all, letter| all | (1 << (u32::from(letter) % 64))))
    }

    /// Whether two words can be within `errors_max` edits. One edit changes at most two bits.
    const fn may_be(self, other: Self, errors_max: usize) -> bool {
        (self.0 ^ other.0).count_ones() as usize <= 2 * errors_max
    }
}

/// Words of one length.
#[derive(Debug, Default)]
struct Words {
    letters: Vec<Letters>,
    texts: Vec<Arc<str>>,
}

/// The set of all words.
#[derive(Debug, Default)]
pub(super) struct Spelling {
    by_length: Vec<Words>,
}

impl Spelling {
    /// Adds a new word, and returns its position among the words of its length.
    pub(super) fn insert(&mut self, word: &Arc<str>) -> usize {
        let length = word.chars().count();
        if length >= self.by_length.len() {
            self.by_length.resize_with(length + 1, Words::default);
        }
        let words = &mut self.by_length[length];
        words.letters.push(Letters::of(word.chars()));
        words.texts.push(Arc::clone(word));
        words.texts.len() - 1
    }

    /// Removes the word at a position. Returns the word that was swapped into its place.
    pub(super) fn remove(&mut self, word: &str, at: usize) -> Option<&Arc<str>> {
        let words = &mut self.by_length[word.chars().count()];
        words.letters.swap_remove(at);
        words.texts.swap_remove(at);
        words.texts.get(at)
    }

    /// The words within `errors_max` edits of `wanted`.
    pub(super) fn alike(&self, wanted: &[char], errors_max: usize) -> impl Iterator<Item = &str> {
        let letters = Letters::of(wanted.iter().copied());
        let shortest = wanted.len().saturating_sub(errors_max);
        let lengths = self.by_length.iter().skip(shortest);
        let near = lengths.take(wanted.len() + errors_max + 1 - shortest);
        let all = near.flat_map(|words| words.letters.iter().zip(&words.texts));
        let alike = all.filter(move |(other, text)| {
            letters.may_be(**other, errors_max) && is_like(wanted, text, errors_max)
        });
        alike.map(|(_, text)| &**text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_glance_rules_out_no_typing_error() {
        let wanted: Vec<char> = "lampshade".chars().collect();
        let typed = [
            ("lampshade", 0),
            ("lmapshade", 1),
            ("lampshad", 1),
            ("lampxshade", 1),
            ("lumpshade", 1),
            ("lumpshaed", 2),
            ("lampxxshade", 2),
            ("zebra", 9),
        ];
        let mut spelling = Spelling::default();
        for (word, _) in typed {
            spelling.insert(&word.into());
        }
        for errors_max in 0..=2 {
            let mut alike: Vec<&str> = spelling.alike(&wanted, errors_max).collect();
            alike.sort_unstable();
            let within = typed.iter().filter(|(_, errors)| *errors <= errors_max);
            let mut expected: Vec<&str> = within.map(|(word, _)| *word).collect();
            expected.sort_unstable();
            assert_eq!(alike, expected, "{errors_max} errors");
        }
    }

    #[test]
    fn the_last_word_takes_the_place_of_one_that_goes() {
        let mut spelling = Spelling::default();
        for (at, word) in ["oak", "elm", "ash"].into_iter().enumerate() {
            assert_eq!(spelling.insert(&word.into()), at);
        }
        assert_eq!(spelling.remove("oak", 0).map(|word| &**word), Some("ash"));
        assert_eq!(spelling.remove("elm", 1), None);
        let left: Vec<&str> = spelling.alike(&['a', 's', 'k'], 1).collect();
        assert_eq!(left, ["ash"]);
    }
}
