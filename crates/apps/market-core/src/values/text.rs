//! Validation of typed text, and the three-way merge of one form field.

use unicode_normalization::UnicodeNormalization as _;

use crate::Refusal;

/// Normalizes a name as it is stored: NFC, with single spaces between words.
pub(crate) fn normal_name(name: &str) -> String {
    let name: String = name.nfc().collect();
    name.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Normalizes a single line of at most `chars_max` characters. `what` names it in errors.
pub(crate) fn line(text: &str, what: &str, chars_max: usize) -> Result<Box<str>, Refusal> {
    let text = normal_name(text);
    if text.chars().count() > chars_max {
        let why = format!("{what} has at most {chars_max} characters");
        return Err(Refusal::invalid(why));
    }
    if text.contains(char::is_control) {
        let why = format!("{what} contains a control character: remove it");
        return Err(Refusal::invalid(why));
    }
    Ok(text.into())
}

/// As [`line()`], but refuses an empty text.
pub(crate) fn required(text: &str, what: &str, chars_max: usize) -> Result<Box<str>, Refusal> {
    let text = line(text, what, chars_max)?;
    if text.is_empty() {
        return Err(Refusal::invalid(format!("{what} is missing")));
    }
    Ok(text)
}

/// The form in which the names of items, options and categories are matched: in lower case, and
/// with spaces only between letters and digits.
#[must_use]
pub fn name_key(name: &str) -> String {
    let mut key = String::with_capacity(name.len());
    for word in normal_name(name).to_lowercase().split(' ') {
        if key.ends_with(char::is_alphanumeric) && word.starts_with(char::is_alphanumeric) {
            key.push(' ');
        }
        key.push_str(word);
    }
    key
}

/// Compares names, ignoring case, spacing and Unicode normalization.
pub(crate) fn is_same(one: &str, other: &str) -> bool {
    normal_name(one).to_lowercase() == normal_name(other).to_lowercase()
}

/// Returns `typed` if the user changed the field, and else `current`. A field that was also changed
/// elsewhere after the form showed it is a conflict.
pub(crate) fn merge<T: Clone + Eq>(
    what: &str,
    shown: &T,
    typed: &T,
    current: &T,
) -> Result<T, Refusal> {
    if typed == shown {
        return Ok(current.clone());
    }
    if current != shown && current != typed {
        return Err(conflict(what));
    }
    Ok(typed.clone())
}

/// The error for a value that changed while a form was open.
pub(crate) fn conflict(what: &str) -> Refusal {
    let why = format!(
        "not saved: {what} was changed elsewhere while you were editing. Save again to replace it"
    );
    Refusal::State(why.into())
}
