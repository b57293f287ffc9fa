//! Lua 5.1's patterns, matched by backtracking under a time limit.

use core::ops::Range;

use mlua::{Error, Result};

use crate::budget::Budget;

const CAPTURES_MAX: usize = 32;

/// Nested repetitions and captures in one match.
const RECURSION_MAX: usize = 2_000;

/// The result of a capture group.
#[derive(Clone, Debug)]
pub(crate) enum Capture {
    Open(usize),
    Text(Range<usize>),
    /// `()`.
    Position(usize),
}

pub(crate) struct Matcher<'a> {
    subject: &'a [u8],
    pattern: &'a [u8],
    budget: &'a Budget,
    pub(crate) captures: Vec<Capture>,
}

/// The end of a match.
type Matched = Result<Option<usize>>;

impl<'a> Matcher<'a> {
    pub(crate) fn new(subject: &'a [u8], pattern: &'a [u8], budget: &'a Budget) -> Self {
        // In Lua 5.1 a zero byte ends the pattern.
        let pattern = pattern.split(|it| *it == 0).next().unwrap_or_default();
        Self { subject, pattern, budget, captures: Vec::new() }
    }

    /// Matches the pattern at exactly one position.
    pub(crate) fn match_at(&mut self, at: usize) -> Matched {
        self.captures.clear();
        self.rest(at, 0, 0)
    }

    /// The first match at or after a position.
    pub(crate) fn search(&mut self, from: usize) -> Result<Option<Range<usize>>> {
        for start in from..=self.subject.len() {
            if let Some(end) = self.match_at(start)? {
                return Ok(Some(start..end));
            }
        }
        Ok(None)
    }

    /// Matches the pattern from `item` against the subject from `at`.
    fn rest(&mut self, mut at: usize, mut item: usize, depth: usize) -> Matched {
        if depth > RECURSION_MAX {
            return Err(Error::runtime("pattern too complex"));
        }
        loop {
            self.budget.spend(1)?;
            let step = match self.pattern[item..] {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', ..] => return self.open(Capture::Position(at), at, item + 2, depth),
                [b'(', ..] => return self.open(Capture::Open(at), at, item + 1, depth),
                [b')', ..] => return self.close(at, item + 1, depth),
                [b'%', b'b', open, close, ..] => {
                    self.balanced(at, open, close)?.zip(Some(item + 4))
                }
                [b'%', b'b', ..] => return Err(Error::runtime("unbalanced pattern")),
                [b'%', b'f', ..] => self.frontier(at, item + 2)?.map(|next| (at, next)),
                [b'%', digit @ b'0'..=b'9', ..] => self.repeated(at, digit)?.zip(Some(item + 2)),
                _ => {
                    let class = self.class(item)?;
                    let next = item + class.len();
                    if matches!(self.pattern.get(next), Some(b'?' | b'*' | b'+' | b'-')) {
                        return self.repetition(at, class, next, depth + 1);
                    }
                    self.accepts(class, at)?.then_some((at + 1, next))
                }
            };
            let Some(next) = step else {
                return Ok(None);
            };
            (at, item) = next;
        }
    }

    fn repetition(&mut self, at: usize, class: &[u8], suffix: usize, depth: usize) -> Matched {
        let (kind, mut end) = (self.pattern[suffix], at);
        if kind == b'-' {
            loop {
                let found = self.rest(end, suffix + 1, depth)?;
                if found.is_some() || !self.accepts(class, end)? {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (kind != b'?' || end == at) && self.accepts(class, end)? {
            end += 1;
        }
        for end in (at + usize::from(kind == b'+')..=end).rev() {
            if let Some(found) = self.rest(end, suffix + 1, depth)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    fn open(&mut self, capture: Capture, at: usize, item: usize, depth: usize) -> Matched {
        if self.captures.len() == CAPTURES_MAX {
            return Err(Error::runtime("too many captures"));
        }
        self.captures.push(capture);
        let found = self.rest(at, item, depth + 1)?;
        if found.is_none() {
            self.captures.pop();
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, item: usize, depth: usize) -> Matched {
        let mut captures = self.captures.iter().enumerate().rev();
        let open = captures.find_map(|(nth, capture)| match capture {
            Capture::Open(start) => Some((nth, *start)),
            _ => None,
        });
        let (nth, start) = open.ok_or_else(|| Error::runtime("invalid pattern capture"))?;
        self.captures[nth] = Capture::Text(start..at);
        let found = self.rest(at, item, depth + 1)?;
        if found.is_none() {
            self.captures[nth] = Capture::Open(start);
        }
        Ok(found)
    }

    fn balanced(&self, at: usize, open: u8, close: u8) -> Matched {
        if self.subject.get(at) != Some(&open) {
            return Ok(None);
        }
        let mut unclosed = 1usize;
        for (end, byte) in self.subject.iter().enumerate().skip(at + 1) {
            self.budget.spend(1)?;
            if *byte == close {
                unclosed -= 1;
            } else if *byte == open {
                unclosed += 1;
            }
            if unclosed == 0 {
                return Ok(Some(end + 1));
            }
        }
        Ok(None)
    }

    /// Matches `%f[set]`, and returns the next item.
    fn frontier(&self, at: usize, item: usize) -> Result<Option<usize>> {
        if self.pattern.get(item) != Some(&b'[') {
            return Err(Error::runtime("missing '[' after '%f' in pattern"));
        }
        let set = self.class(item)?;
        let is_in = |at: usize| class_has(set, self.subject.get(at).copied().unwrap_or(0));
        Ok((!is_in(at.wrapping_sub(1)) && is_in(at)).then_some(item + set.len()))
    }

    /// Matches a back-reference.
    fn repeated(&self, at: usize, digit: u8) -> Matched {
        match self.captures.get(usize::from(digit.wrapping_sub(b'1'))) {
            Some(Capture::Text(range)) => {
                self.budget.spend(range.len())?;
                let is_same = self.subject[at..].starts_with(&self.subject[range.clone()]);
                Ok(is_same.then_some(at + range.len()))
            }
            Some(Capture::Position(_)) => Ok(None),
            _ => Err(Error::runtime("invalid capture index")),
        }
    }

    /// The character class that begins at an item.
    fn class(&self, item: usize) -> Result<&'a [u8]> {
        let rest = &self.pattern[item..];
        let length = match rest {
            [b'%'] => return Err(Error::runtime("malformed pattern (ends with '%')")),
            [b'%', ..] => 2,
            [b'[', ..] => {
                // The first member may be a `]`.
                let mut end = 1 + usize::from(rest.get(1) == Some(&b'^'));
                loop {
                    let Some(byte) = rest.get(end) else {
                        return Err(Error::runtime("malformed pattern (missing ']')"));
                    };
                    end += 1 + usize::from(*byte == b'%');
                    if rest.get(end) == Some(&b']') {
                        break end + 1;
                    }
                }
            }
            _ => 1,
        };
        self.budget.spend(length)?;
        Ok(&rest[..length])
    }

    fn accepts(&self, class: &[u8], at: usize) -> Result<bool> {
        self.budget.spend(class.len())?;
        Ok(self.subject.get(at).is_some_and(|it| class_has(class, *it)))
    }
}

fn class_has(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => named_class_has(*letter, byte),
        [b'[', b'^', members @ .., b']'] => !set_has(members, byte),
        [b'[', members @ .., b']'] => set_has(members, byte),
        literal => literal == [byte],
    }
}

fn set_has(mut members: &[u8], byte: u8) -> bool {
    loop {
        let (has, rest) = match members {
            [] => return false,
            [b'%', letter, rest @ ..] => (named_class_has(*letter, byte), rest),
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [member, rest @ ..] => (*member == byte, rest),
        };
        if has {
            return true;
        }
        members = rest;
    }
}

const fn named_class_has(letter: u8, byte: u8) -> bool {
    let has = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => matches!(byte, b' ' | b'\t'..=b'\r'),
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    has == letter.is_ascii_lowercase()
}
