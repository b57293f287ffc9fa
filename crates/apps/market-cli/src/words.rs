//! Splits interactive command lines into words.

/// Splits a line at whitespace, except within quotes.
pub(super) fn split(line: &str) -> Result<Vec<String>, &'static str> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    for c in line.trim().chars() {
        match quote {
            Some(end) if c == end => quote = None,
            Some(_) => word.get_or_insert_default().push(c),
            // Inside a word it is an apostrophe.
            None if c == '"' || (c == '\'' && word.is_none()) => {
                word.get_or_insert_default();
                quote = Some(c);
            }
            None if c.is_whitespace() => words.extend(word.take()),
            None => word.get_or_insert_default().push(c),
        }
    }
    if quote.is_some() {
        return Err("missing closing quote");
    }
    words.extend(word);
    Ok(words)
}

/// Returns a command's flags and the prompt for each.
pub(super) fn ask<'a>(
    command: &str,
    questions: &'a [(&str, &[(&'a str, &'a str)])],
) -> &'a [(&'a str, &'a str)] {
    let found = questions.iter().find(|(name, _)| *name == command);
    found.map_or(&[], |(_, questions)| *questions)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_keep_words_together() {
        let cases: [(&str, &[&str]); 5] = [
            ("", &[]),
            ("buy 1  --quantity 2", &["buy", "1", "--quantity", "2"]),
            ("search \"old phone\"", &["search", "old phone"]),
            ("search 'a b' \"\"", &["search", "a b", ""]),
            ("search kid's", &["search", "kid's"]),
        ];
        for (line, words) in cases {
            assert_eq!(split(line).unwrap(), words, "{line}");
        }
        split("search \"old").unwrap_err();
    }
}
