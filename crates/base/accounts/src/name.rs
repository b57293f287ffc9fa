//! Account names: normalized for comparison, displayed as entered.

use thiserror::Error;
use unicode_normalization::UnicodeNormalization as _;

/// The longest name, in characters.
pub const NAME_CHARS_MAX: usize = 64;

/// An invalid name.
#[derive(Clone, Copy, Debug, Eq, Error, PartialEq)]
pub enum NameError {
    /// It is empty or too long.
    #[error("a name must have 1 to {NAME_CHARS_MAX} characters")]
    Length,
    /// The name has leading or trailing whitespace.
    #[error("a name must not begin or end with a space")]
    Space,
    /// The name contains a control character or a bidirectional formatting character.
    #[error("a name must not contain control characters")]
    Control,
}

/// The canonical form of a name: independent of case, Unicode normalization, character width and
/// invisible characters.
///
/// # Errors
///
/// When the text can't be a name.
///
/// ```
/// use accounts::name::fold;
///
/// assert_eq!(fold("Jos\u{e9}"), fold("JOSE\u{301}"));
/// assert_eq!(fold("Stra\u{df}e"), fold("STRASSE"));
/// assert_ne!(fold("Anna"), fold("Anne"));
/// ```
pub fn fold(name: &str) -> Result<String, NameError> {
    if name.chars().count() > NAME_CHARS_MAX {
        return Err(NameError::Length);
    }
    if name.trim() != name {
        return Err(NameError::Space);
    }
    if name.chars().any(|it| it.is_control() || turns(it)) {
        return Err(NameError::Control);
    }
    // Fold twice: composing the first result can produce a cased letter again.
    let folded = fold_once(&fold_once(name));
    if folded.trim().is_empty() {
        return Err(NameError::Length);
    }
    Ok(folded)
}

fn fold_once(text: &str) -> String {
    text.nfkc()
        .filter(|&it| !is_invisible(it))
        .flat_map(char::to_uppercase)
        .flat_map(char::to_lowercase)
        .nfkc()
        .collect()
}

/// Whether a character changes the direction of the text around it.
const fn turns(character: char) -> bool {
    matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

const fn is_invisible(character: char) -> bool {
    matches!(
        character,
        '\u{ad}' | '\u{34f}' | '\u{180e}' | '\u{200b}'..='\u{200f}' | '\u{2060}'..='\u{2064}'
            | '\u{fe00}'..='\u{fe0f}' | '\u{feff}'
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ways_to_write_a_name_are_one_name() {
        for (one, other) in [
            ("\u{410}\u{43b}\u{438}\u{441}\u{430}", "\u{430}\u{43b}\u{438}\u{441}\u{430}"),
            (
                "\u{3a3}\u{38a}\u{3a3}\u{3a5}\u{3a6}\u{39f}\u{3a3}",
                "\u{3c3}\u{3af}\u{3c3}\u{3c5}\u{3c6}\u{3bf}\u{3c2}",
            ),
            ("\u{ff21}\u{ff4e}\u{ff4e}\u{ff41}", "anna"),
            ("an\u{200b}na", "anna"),
            ("\u{c5}", "a\u{30a}"),
            ("\u{fb01}n", "FIN"),
        ] {
            assert_eq!(fold(one).unwrap(), fold(other).unwrap(), "{one} {other}");
        }
        let long = "\u{df}".repeat(NAME_CHARS_MAX);
        assert_eq!(fold(&long).unwrap(), "s".repeat(2 * NAME_CHARS_MAX));
    }

    #[test]
    fn folding_twice_changes_nothing() {
        let mut text = String::new();
        for character in (' '..char::MAX).filter(|it| !it.is_control() && !turns(*it)) {
            text.clear();
            text.extend(['a', character, 'b']);
            let Ok(folded) = fold(&text) else { continue };
            assert_eq!(fold_once(&folded), folded, "{:x}", u32::from(character));
        }
    }

    #[test]
    fn an_unreadable_name_is_refused() {
        for (text, error) in [
            ("", NameError::Length),
            ("\u{200b}", NameError::Length),
            (" anna", NameError::Space),
            ("a\nb", NameError::Control),
            ("a\u{202e}b", NameError::Control),
        ] {
            assert_eq!(fold(text), Err(error), "{text:?}");
        }
        assert_eq!(fold(&"x".repeat(65)), Err(NameError::Length));
    }
}
