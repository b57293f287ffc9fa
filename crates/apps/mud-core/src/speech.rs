//! Finds phrases in speech and nouns in descriptions: by whole words, ignoring punctuation.

use core::cell::OnceCell;

use unicode_normalization::char::is_combining_mark;

use crate::words::normalized;

const APOSTROPHES: [char; 2] = ['\'', '\u{2019}'];

/// Words that descriptions are full of, and that name nothing to look at.
const FUNCTION_WORDS: &str = " a an the some of at and or but in on to from for with by as is are \
    was were be has have it its this that here there you your not no so which who ";

/// Whether a letter belongs to a script that is written without spaces: Thai, Lao, Myanmar, Khmer,
/// kana and ideographs. Each such letter counts as a word.
const fn is_unspaced(letter: char) -> bool {
    matches!(
        letter,
        '\u{e00}'..='\u{eff}'
            | '\u{1000}'..='\u{109f}'
            | '\u{1780}'..='\u{17ff}'
            | '\u{3040}'..='\u{9fff}'
            | '\u{20000}'..='\u{3ffff}'
    )
}

/// The words of a normalized text, each with one space before and after it.
fn spaced(letters: impl Iterator<Item = char>) -> String {
    let mut text = " ".to_owned();
    for letter in letters {
        let is_letter = letter.is_alphanumeric() || !letter.is_ascii() && is_combining_mark(letter);
        let stands_alone = !is_letter || is_unspaced(letter);
        if stands_alone && !text.ends_with(' ') {
            text.push(' ');
        }
        if is_letter {
            text.push(letter);
            text.extend(stands_alone.then_some(' '));
        }
    }
    text.extend((!text.ends_with(' ')).then_some(' '));
    text
}

fn without_apostrophes(text: &str) -> impl Iterator<Item = char> {
    text.chars().filter(|letter| !APOSTROPHES.contains(letter))
}

/// The form in which [`Speech::contains`] takes a phrase. One without words, such as `?`, is
/// matched literally.
pub(crate) fn phrase(text: &str) -> String {
    let text = normalized(text);
    let words = spaced(without_apostrophes(&text));
    if words.trim().is_empty() { text } else { words }
}

/// A text that is prepared for matching many phrases.
#[derive(Debug)]
pub(crate) struct Speech {
    text: String,
    /// Prepared on demand, because most speech is in rooms where nothing listens for a phrase.
    words: OnceCell<[String; 2]>,
}

impl Speech {
    pub(crate) fn new(text: &str) -> Self {
        Self { text: normalized(text), words: OnceCell::new() }
    }

    /// Whether it contains the result of [`phrase`].
    pub(crate) fn contains(&self, phrase: &str) -> bool {
        // An apostrophe is inside a word in "don't", and ends one in "Tobias's".
        let prepare = || [spaced(without_apostrophes(&self.text)), spaced(self.text.chars())];
        self.words.get_or_init(prepare).iter().chain([&self.text]).any(|form| form.contains(phrase))
    }
}

/// Whether a text has every word of `wanted`, in the singular or the plural.
pub(crate) fn mentions(text: &str, wanted: &str) -> bool {
    let (text, wanted) = (Speech::new(text), phrase(wanted));
    let words = wanted.split_whitespace();
    let mut words = words.filter(|word| !FUNCTION_WORDS.contains(&format!(" {word} "))).peekable();
    let is_there = |word: &str| {
        let forms = [("", ""), ("", "s"), ("", "es"), ("s", ""), ("y", "ies"), ("f", "ves")];
        let forms = forms.into_iter();
        let mut forms = forms.filter_map(|(old, new)| Some((word.strip_suffix(old)?, new)));
        forms.any(|(stem, ending)| text.contains(&format!(" {stem}{ending} ")))
    };
    words.peek().is_some() && words.all(is_there)
}

/// The sentences of a description that mention a noun.
pub(crate) fn sentences_about(text: &str, wanted: &str) -> Option<String> {
    let text = text.replace('\n', " ");
    let text = [". ", "! ", "? ", "\u{3002}"]
        .into_iter()
        .fold(text, |text, end| text.replace(end, &format!("{end}\n")));
    let sentences: String = text.lines().filter(|it| mentions(it, wanted)).collect();
    (!sentences.is_empty()).then(|| sentences.trim_end().to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn phrases_match_whole_words_in_any_punctuation() {
        for (words, said, is_match) in [
            ("ale", "is it for sale?", false),
            ("ale", "Alex", false),
            ("ale", "\u{201c}ALE\u{201d}\u{2026} please", true),
            ("good night", "Good, night!", true),
            ("Good night!", "good night", true),
            ("good night", "good old night", false),
            ("don't go", "dont go", true),
            ("don't go", "Don\u{2019}t go.", true),
            ("tobias", "Tobias's key", true),
            ("caf\u{e9}", "cafe\u{301}!", true),
            ("caf", "caf\u{e9}", false),
            ("\u{958b}\u{3051}", "\u{6249}\u{3092}\u{958b}\u{3051}\u{3066}", true),
            ("?", "what?", true),
            ("?", "what", false),
        ] {
            assert_eq!(Speech::new(said).contains(&phrase(words)), is_match, "{words} in {said}");
        }
    }

    #[test]
    fn a_noun_selects_its_sentences() {
        let text = "Shelves of 1.5 m line the\nwall. A fire burns! Its light is on the wall.";
        for (wanted, found) in [
            ("the fire", Some("A fire burns!")),
            ("shelf", Some("Shelves of 1.5 m line the wall.")),
            ("Walls", Some("Shelves of 1.5 m line the wall. Its light is on the wall.")),
            ("fir", None),
            ("green fire", None),
            ("is", None),
            ("", None),
        ] {
            assert_eq!(sentences_about(text, wanted).as_deref(), found, "{wanted}");
        }
    }
}
