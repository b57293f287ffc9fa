//! Splits command lines into words as a shell does, with quotes and backslashes but no expansion.

use crate::error::SpecError;

/// The words of a command line; at least one.
///
/// # Errors
///
/// When it is empty, or a quote is not closed.
pub fn split(command: &str) -> Result<Vec<String>, SpecError> {
    let error = |reason: &str| SpecError::CommandLine {
        command: command.to_owned(),
        reason: reason.to_owned(),
    };
    if command.contains('\0') {
        return Err(error("contains a NUL byte"));
    }
    // A `#` is part of a word here, but would begin a comment for `shlex`.
    let words = shlex::split(&command.replace('#', "\0"));
    let words =
        words.ok_or_else(|| error("has an unclosed quotation mark, or ends with a backslash"))?;
    let words = Vec::from_iter(words.iter().map(|word| word.replace('\0', "#")));
    if words.first().is_none_or(String::is_empty) {
        return Err(error("names no program"));
    }
    Ok(words)
}

/// A command line that [`split`] turns into these words.
pub(super) fn join(words: &[String]) -> String {
    shlex::try_join(words.iter().map(String::as_str)).expect("a split line has no NUL byte")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn words_are_split_like_a_shell_does() {
        let cases: &[(&str, &[&str])] = &[
            ("python3 m.py", &["python3", "m.py"]),
            ("grep -v #draft", &["grep", "-v", "#draft"]),
            ("  a\t'b c'  \"d \\\" e\" ", &["a", "b c", "d \" e"]),
            ("a '' b\\ c", &["a", "", "b c"]),
            ("sh -c 'cut -f1 | tr a-z A-Z'", &["sh", "-c", "cut -f1 | tr a-z A-Z"]),
            ("a\"b\"'c'", &["abc"]),
            ("a \"it's\"", &["a", "it's"]),
            ("a \"\\n\" '\\'", &["a", "\\n", "\\"]),
        ];
        for (command, expected) in cases {
            assert_eq!(split(command).unwrap(), *expected, "{command}");
            let joined = join(&split(command).unwrap());
            assert_eq!(split(&joined).unwrap(), *expected, "{joined}");
        }
        for command in ["", "  ", "'a", "\"a", "a\\", "'' a", "a \0"] {
            assert!(split(command).is_err(), "{command:?}");
        }
    }
}
