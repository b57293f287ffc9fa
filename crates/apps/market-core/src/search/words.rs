//! Word normalization (case and accents) and typo matching.

use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;

/// Words are truncated to this many characters.
const WORD_CHARS_MAX: usize = 32;

/// Tokenizes a text, removing case and accents. Each kana or Han character is a word.
pub(super) fn words(text: &str) -> Vec<String> {
    if text.is_ascii() {
        let words = text.split(|c: char| !c.is_ascii_alphanumeric());
        let words = words.filter(|word| !word.is_empty());
        return words
            .map(|word| word[..word.len().min(WORD_CHARS_MAX)].to_ascii_lowercase())
            .collect();
    }
    let mut words = Vec::new();
    let mut word = String::new();
    let mut length = 0;
    for c in folded(text) {
        let stands_alone = matches!(c, '\u{3040}'..='\u{30ff}' | '\u{3400}'..='\u{9fff}');
        if !c.is_alphanumeric() || stands_alone {
            if !word.is_empty() {
                words.push(core::mem::take(&mut word));
            }
            length = 0;
            if stands_alone {
                words.push(c.to_string());
            }
        } else if length < WORD_CHARS_MAX {
            word.push(c);
            length += 1;
        }
    }
    if !word.is_empty() {
        words.push(word);
    }
    words
}

/// Returns a text's letters and digits, without case and accents.
pub(crate) fn squeezed(text: &str) -> String {
    folded(text).filter(|c| c.is_alphanumeric()).collect()
}

fn folded(text: &str) -> impl Iterator<Item = char> {
    let plain = text.nfkd().filter(|c| !is_combining_mark(*c));
    plain.flat_map(char::to_lowercase).flat_map(base_letters)
}

/// Folds the lower-case letters that Unicode does not decompose into a base letter and an accent.
fn base_letters(c: char) -> impl Iterator<Item = char> {
    let (first, second) = match c {
        '\u{df}' => ('s', Some('s')),
        '\u{e6}' => ('a', Some('e')),
        '\u{153}' => ('o', Some('e')),
        '\u{fe}' => ('t', Some('h')),
        '\u{f0}' | '\u{111}' => ('d', None),
        '\u{f8}' => ('o', None),
        '\u{127}' => ('h', None),
        '\u{131}' => ('i', None),
        '\u{142}' => ('l', None),
        // The final sigma, whose capital lower-cases to the other sigma.
        '\u{3c2}' => ('\u{3c3}', None),
        c => (c, None),
    };
    core::iter::once(first).chain(second)
}

/// Whether two words are within `errors_max` insertions, deletions, substitutions or transpositions
/// (the optimal string alignment distance).
pub(super) fn is_like(wanted: &[char], word: &str, errors_max: usize) -> bool {
    let mut before = [0_usize; WORD_CHARS_MAX + 1];
    let mut last = before;
    let mut row = before;
    for (at, distance) in last.iter_mut().enumerate() {
        *distance = at;
    }
    let mut previous = '\0';
    for (line, c) in word.chars().enumerate() {
        row[0] = line + 1;
        for (at, &letter) in wanted.iter().enumerate() {
            let mut distance =
                (last[at] + usize::from(letter != c)).min(last[at + 1] + 1).min(row[at] + 1);
            if at > 0 && letter == previous && wanted[at - 1] == c {
                distance = distance.min(before[at - 1] + 1);
            }
            row[at + 1] = distance;
        }
        if row[..=wanted.len()].iter().min() > Some(&errors_max) {
            return false;
        }
        (before, last) = (last, row);
        previous = c;
    }
    last[wanted.len()] <= errors_max
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_without_a_decomposition_are_folded() {
        for (text, plain) in [
            ("Fu\u{df} FU\u{1e9e} \u{d8}l \u{141}\u{f3}d\u{17a}", "fuss fuss ol lodz"),
            ("\u{110}ak I\u{15f}\u{131}k \u{152}uf \u{c6}ble", "dak isik oeuf aeble"),
            ("\u{3c9}\u{3c2}", "\u{3a9}\u{3a3}"),
            (&*"\u{df}".repeat(40), &*"s".repeat(80)),
        ] {
            assert_eq!(words(text), words(plain), "{text}");
        }
    }

    #[test]
    fn plain_texts_have_the_same_words_as_others() {
        for text in ["Desk lamp, 65 W (2x)", "", " - ", &"long".repeat(20)] {
            // Makes the text non-ASCII. The extra word is removed below.
            let other = format!("{text} \u{e9}");
            let mut found = words(&other);
            assert_eq!(found.pop().as_deref(), Some("e"));
            assert_eq!(words(text), found, "{text}");
        }
    }
}
