//! Matching and splitting of typed text.

use unicode_normalization::UnicodeNormalization as _;

/// Stop words, ignored when matching names.
const ARTICLES: [&str; 6] = ["a", "an", "the", "some", "of", "at"];

/// Collapses runs of whitespace, and of letters that render as blanks, into single spaces.
pub(crate) fn collapsed(text: &str) -> String {
    let is_blank = |letter: char| {
        letter.is_whitespace()
            || matches!(letter, '\u{115f}' | '\u{1160}' | '\u{2800}' | '\u{3164}' | '\u{ffa0}')
    };
    let words: Vec<&str> = text.split(is_blank).filter(|it| !it.is_empty()).collect();
    words.join(" ")
}

/// The form in which typed text is compared: collapsed, lower case, NFC.
pub(crate) fn normalized(text: &str) -> String {
    let text = collapsed(text).to_lowercase();
    if text.is_ascii() { text } else { text.nfc().collect() }
}

/// The normalized words of a name, without articles and surrounding punctuation.
pub(crate) fn keywords(name: &str) -> Vec<String> {
    let name = normalized(name);
    let words = name.split([' ', '-']);
    let words = words.map(|word| word.trim_matches(|it: char| it.is_ascii_punctuation()));
    let words = words.filter(|word| !word.is_empty() && !ARTICLES.contains(word));
    words.map(str::to_owned).collect()
}

/// Whether each word of `wanted` is a prefix of a word of `name`.
pub(crate) fn means(name: &str, wanted: &str) -> bool {
    let (name, wanted) = (keywords(name), keywords(wanted));
    let is_prefix = |word: &String| name.iter().any(|part| part.starts_with(word));
    !wanted.is_empty() && wanted.iter().all(is_prefix)
}

/// Whether each word of `wanted` is a whole word of `name`.
pub(crate) fn spells(name: &str, wanted: &str) -> bool {
    let (name, wanted) = (keywords(name), keywords(wanted));
    !wanted.is_empty() && wanted.iter().all(|word| name.contains(word))
}

/// The only item, if there is exactly one.
pub(crate) fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

/// Splits a text at a preposition, as in `give lamp to bob`.
pub(crate) fn around<'a>(text: &'a str, word: &str) -> Option<(&'a str, &'a str)> {
    let at = text.to_ascii_lowercase().find(&format!(" {word} "))?;
    let (before, after) = text.split_at(at);
    Some((before.trim(), after[word.len() + 2..].trim()))
}

/// The object of a phrasal verb, whose particle comes first or last: `up lamp` or `lamp up`.
pub(crate) fn without_particle<'a>(text: &'a str, particle: &str) -> Option<&'a str> {
    let (word, rest) = first(text);
    if word.eq_ignore_ascii_case(particle) {
        return Some(rest);
    }
    let (rest, word) = text.rsplit_once(' ')?;
    word.eq_ignore_ascii_case(particle).then_some(rest)
}

/// Whether a player means all things.
pub(crate) fn is_all(text: &str) -> bool {
    matches!(&keywords(text)[..], [word] if word == "all" || word == "everything")
}

/// The first word and the rest.
pub(crate) fn first(text: &str) -> (&str, &str) {
    let text = text.trim();
    let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
    (word, rest.trim())
}

/// The known word closest to a misspelled one.
pub(crate) fn closest<'a>(word: &str, known: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let word = word.to_lowercase();
    let max = if word.chars().count() < 5 { 1 } else { 2 };
    let near = known.map(|known| (strsim::osa_distance(&word, known), known));
    let (far, known) = near.min()?;
    (far <= max).then_some(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_few_letters_are_enough() {
        assert!(means("a brass lamp", "lamp"));
        assert!(means("a brass lamp", "the br la"));
        assert!(!means("a brass lamp", "the"));
        assert!(!means("a brass lamp", "amp"));
        assert!(!means("a brass lamp", ""));
    }

    #[test]
    fn typing_errors_are_understood() {
        let known = ["inventory", "look", "shop"];
        assert_eq!(closest("lokk", known.into_iter()), Some("look"));
        assert_eq!(closest("inventroy", known.into_iter()), Some("inventory"));
        assert_eq!(closest("dance", known.into_iter()), None);
        // One edit in a short word, two in a longer one.
        for (typed, meant) in [
            ("olok", Some("look")),
            ("lo", None),
            ("lkko", None),
            ("loookk", Some("look")),
            ("loookkk", None),
            ("invnetroy", Some("inventory")),
            ("xnvnetroy", None),
        ] {
            assert_eq!(closest(typed, known.into_iter()), meant, "{typed}");
        }
        assert_eq!(around("lamp TO Bob", "to"), Some(("lamp", "Bob")));
        assert_eq!(first(" tell  bob hi "), ("tell", "bob hi"));
    }
}
