//! Redis glob patterns, for `KEYS` and `SCAN MATCH`.
//!
//! `*` matches any bytes, `?` one byte, and `[abc]`, `[a-z]`, `[^a]` one byte of a class; `\`
//! escapes the next byte. Every token but `*` matches exactly one byte, so on a mismatch it is
//! enough to backtrack to the *last* `*`. That needs no preparation, but can take pattern length
//! times text length, so [`glob_match`] falls back on a compiled [`Glob`] when it takes long.

mod compiled;

pub use self::compiled::Glob;

/// The steps of a plain search for each byte of its input, after which a faster one is prepared.
const STEPS_PER_BYTE_MAX: usize = 16;

/// Whether the whole of `text` matches `pattern`.
#[must_use]
pub fn glob_match(pattern: &[u8], text: &[u8]) -> bool {
    let steps_max = (pattern.len() + text.len()).saturating_mul(STEPS_PER_BYTE_MAX);
    backtrack(pattern, text, steps_max)
        .unwrap_or_else(|| Glob::new(pattern, text.len()).matches(text))
}

/// `None` if the match takes more steps.
fn backtrack(pattern: &[u8], text: &[u8], mut steps_left: usize) -> Option<bool> {
    let (mut at_pattern, mut at_text) = (0, 0);
    // The pattern position after the last star, and the current end of that star's match.
    let mut star: Option<(usize, usize)> = None;
    while at_text < text.len() {
        if pattern.get(at_pattern) == Some(&b'*') {
            at_pattern += 1;
            if at_pattern == pattern.len() {
                return Some(true);
            }
            star = Some((at_pattern, at_text));
            continue;
        }
        let (byte, mut is_listed) = (text[at_text], false);
        let (is_negated, length) = parse_token(&pattern[at_pattern..], |first, last| {
            is_listed |= (first..=last).contains(&byte);
        });
        steps_left = steps_left.checked_sub(length)?;
        if is_listed != is_negated {
            at_pattern += length;
            at_text += 1;
        } else if let Some((behind, end)) = &mut star {
            *end += 1;
            (at_pattern, at_text) = (*behind, *end);
        } else {
            return Some(false);
        }
    }
    Some(pattern[at_pattern..].iter().all(|&byte| byte == b'*'))
}

/// Passes the ranges of bytes that the pattern's first token lists. Returns whether it matches the
/// other bytes instead, and its length. An unterminated class ends with the pattern.
#[inline]
fn parse_token(pattern: &[u8], mut list: impl FnMut(u8, u8)) -> (bool, usize) {
    let (literal, length) = match pattern {
        [] => return (false, 0),
        [b'?', ..] => return (true, 1),
        [b'[', ..] => return parse_class(pattern, list),
        [b'\\', literal, ..] => (*literal, 2),
        [literal, ..] => (*literal, 1),
    };
    list(literal, literal);
    (false, length)
}

fn parse_class(pattern: &[u8], mut list: impl FnMut(u8, u8)) -> (bool, usize) {
    let is_negated = pattern.get(1) == Some(&b'^');
    let mut at = 1 + usize::from(is_negated);
    loop {
        let (first, last, length) = match &pattern[at..] {
            [] => return (is_negated, at),
            [b'\\', literal, ..] => (literal, literal, 2),
            [b']', ..] => return (is_negated, at + 1),
            [first, b'-', last, ..] => (first.min(last), first.max(last), 3),
            [literal, ..] => (literal, literal, 1),
        };
        list(*first, *last);
        at += length;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, text, matches) in [
            ("*", "", true),
            ("*", "anything", true),
            ("", "", true),
            ("", "a", false),
            ("a", "", false),
            ("h?llo", "hello", true),
            ("h?llo", "hllo", false),
            ("h*llo", "hllo", true),
            ("h*llo", "heeeello", true),
            ("h[ae]llo", "hallo", true),
            ("h[ae]llo", "hillo", false),
            ("h[^e]llo", "hallo", true),
            ("h[^e]llo", "hello", false),
            ("h[a-c]llo", "hbllo", true),
            ("h[c-a]llo", "hbllo", true),
            ("h[a-c]llo", "hdllo", false),
            (r"h\*llo", "h*llo", true),
            (r"h\*llo", "hello", false),
            (r"[\]]", "]", true),
            (r"a\", r"a\", true),
            ("[", "[", false),
            ("[a", "a", true),
            ("[^a", "b", true),
            ("[]", "]", false),
            ("[^]", "x", true),
            ("[a-]", "-", false),
            ("[aa]", "a", true),
            (r"[\a\a]", "a", true),
            ("[a-cb-d]", "b", true),
            ("[^a-c]", "b", false),
            ("[^a-c]", "d", true),
            (r"[^\^]", "^", false),
            ("x[ab]y", "xby", true),
            ("a*b*c", "a-b-b-c", true),
            ("a*b*c", "a-b-b-d", false),
            ("**a**", "bab", true),
            ("user:*:name", "user:17:name", true),
            ("user:*:name", "user:17:names", false),
        ] {
            assert_eq!(
                glob_match(pattern.as_bytes(), text.as_bytes()),
                matches,
                "{pattern} {text}"
            );
            let compiled = Glob::new(pattern.as_bytes(), usize::MAX);
            assert_eq!(compiled.matches(text.as_bytes()), matches, "{pattern} {text}");
        }
    }

    #[test]
    fn many_stars_take_no_exponential_time() {
        let pattern = "a*".repeat(200) + "b";
        let text = "a".repeat(4_000);
        assert!(!glob_match(pattern.as_bytes(), text.as_bytes()));
    }

    /// Up to `count_max` of some pieces, the first of which is the most frequent.
    fn draw(
        prng: &mut crate::Prng,
        pieces: &[&str],
        count_max: u64,
        others_one_in: u64,
    ) -> Vec<u8> {
        let pieces = (0..prng.below(count_max)).map(|_| match prng.below(others_one_in) {
            0 => pieces[usize::try_from(prng.below(pieces.len() as u64)).unwrap()],
            _ => pieces[0],
        });
        pieces.collect::<String>().into_bytes()
    }

    #[test]
    fn a_compiled_pattern_matches_as_backtracking_does() {
        let syntax = ["a", "b", "*", "*", "?", "[", "]", "^", "-", "\\", "\u{e9}"];
        let repetitive = ["a", "b", "?", "*", "[ab]", "[^b]"];
        let (mut prng, mut matched) = (crate::Prng::from_seed(1), [0; 2]);
        for round in 0..24_000 {
            let is_long = round % 8 == 0;
            let (pattern, text) = if is_long {
                let inner = draw(&mut prng, &repetitive, 200, 40);
                ([b"*", &inner[..], b"b*"].concat(), draw(&mut prng, &["a", "b"], 900, 100))
            } else {
                (draw(&mut prng, &syntax, 8, 1), draw(&mut prng, &syntax, 6, 2))
            };
            let expected = backtrack(&pattern, &text, usize::MAX).unwrap();
            let found = [glob_match(&pattern, &text), Glob::new(&pattern, 900).matches(&text)];
            assert_eq!(found, [expected; 2], "{} {}", pattern.escape_ascii(), text.escape_ascii());
            matched[usize::from(is_long)] += usize::from(expected);
        }
        assert!(matched.iter().all(|count| *count > 300), "{matched:?}");
    }

    /// Backtracking alone would take minutes.
    #[test]
    fn huge_patterns_take_little_time() {
        let (run, text) = ("a".repeat(25_000), "a".repeat(1 << 20));
        for pattern in [format!("*{run}b"), format!("*[b{}]*", "c".repeat(25_000))] {
            assert!(!glob_match(pattern.as_bytes(), text.as_bytes()));
        }
        let inner = format!("*{run}?b*");
        assert!(!glob_match(inner.as_bytes(), &text.as_bytes()[..60_000]));
        assert!(Glob::new(inner.as_bytes(), 60_000).texts_max() < 4);
        let stars = Glob::new(format!("{}b", "*".repeat(1 << 20)).as_bytes(), 60_000);
        assert!((0..1 << 20).all(|_| !stars.matches(b"key")));
    }
}
