//! Player names, validated and compared according to UTS 39 (Unicode Security Mechanisms).

use thiserror::Error;
use unicode_normalization::UnicodeNormalization as _;
use unicode_normalization::char::is_combining_mark;
use unicode_security::{RestrictionLevel, RestrictionLevelDetection as _, skeleton};

const LETTERS_MAX: usize = 16;

/// Reserved names.
const TAKEN: [&str; 9] =
    ["me", "all", "everybody", "nobody", "somebody", "here", "you", "new", "quit"];

/// The reason a name is refused.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum NameError {
    /// Too short, too long, or not made of ordinary letters of one writing system.
    #[error("a name has 2 to 16 ordinary letters of one alphabet, and nothing else")]
    Letters,
    /// The name is reserved.
    #[error("this word means something else here")]
    Means,
}

/// Validates a new name and returns its lower-case NFC form: `Ann` and `ann` are the same.
///
/// # Errors
///
/// When the name is reserved, or fails the "highly restrictive" level of UTS 39.
pub fn folded(name: &str) -> Result<String, NameError> {
    let name: String = name.trim().nfc().collect();
    if !(2..=LETTERS_MAX).contains(&name.chars().count()) || !is_well_formed(&name) {
        return Err(NameError::Letters);
    }
    let folded: String = name.to_lowercase().nfc().collect();
    if TAKEN.contains(&folded.as_str()) {
        return Err(NameError::Means);
    }
    Ok(folded)
}

fn is_well_formed(name: &str) -> bool {
    // The vowel AM of Thai and Lao is everyday spelling, but the profile lists only its NFKC form.
    let name = name.replace('\u{e33}', "\u{e4d}\u{e32}").replace('\u{eb3}', "\u{ecd}\u{eb2}");
    let letters: Vec<char> = name.nfd().collect();
    // A repeated mark is drawn on top of itself.
    let hides = |pair: &[char]| pair[0] == pair[1] && is_combining_mark(pair[0]);
    !name.starts_with(is_combining_mark)
        && name.chars().all(|it| it.is_alphabetic() || is_combining_mark(it))
        && !letters.windows(2).any(hides)
        && name.as_str().check_restriction_level(RestrictionLevel::HighlyRestrictive)
}

/// Skeletons of a folded name as it is typed and as it is shown. Names that share one are
/// confusable.
pub(crate) fn skeletons(name: &str) -> [String; 2] {
    // Through upper case, as the account store folds names: sharp s equals ss.
    let typed = name.to_uppercase().to_lowercase();
    [typed, shown(name)].map(|form| skeleton(&form).collect())
}

/// The display form of a name: capitalized.
pub(crate) fn shown(name: &str) -> String {
    let mut letters = name.trim().chars();
    let first = letters.next().map(char::to_uppercase);
    first.into_iter().flatten().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_letters_of_any_script() {
        assert_eq!(folded(" Ann ").as_deref(), Ok("ann"));
        assert_eq!(folded("\u{416}\u{435}\u{43d}\u{44f}").unwrap(), "\u{436}\u{435}\u{43d}\u{44f}");
        for bad in ["", "a", "an n", "ann/bob", "ann1", "abcdefghijklmnopq"] {
            assert_eq!(folded(bad), Err(NameError::Letters), "{bad:?}");
        }
        assert_eq!(folded("Me"), Err(NameError::Means));
        assert_eq!(shown("ann"), "Ann");
    }
}
