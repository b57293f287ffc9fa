//! `cjson.decode`. Its errors name tokens as the original library does: scripts pass them on.

use mlua::{Error, Result, Value};

use super::Settings;
use crate::budget::DEPTH_MAX;
use crate::native::Args;

pub(super) fn decode(args: &Args<'_>, text: &[u8], settings: Settings) -> Result<Value> {
    if text.len() >= 2 && text[..2].contains(&0) {
        let why = "JSON parser does not support UTF-16 or UTF-32";
        return Err(Error::runtime(why));
    }
    let mut parser = Parser { args, text, settings, at: 0, start: 0 };
    let value = args.budget.decode(args.lua, text.len(), || {
        let first = parser.next()?;
        parser.value(first, 0)
    })?;
    match parser.next()? {
        Token::End => Ok(value),
        other => Err(parser.expected("the end", &other)),
    }
}

enum Token {
    Punctuation(u8),
    Scalar(Value),
    End,
    Invalid(&'static str),
}

struct Parser<'a> {
    args: &'a Args<'a>,
    text: &'a [u8],
    settings: Settings,
    at: usize,
    /// The position of the last token, or of the fault in it.
    start: usize,
}

impl Parser<'_> {
    fn expected(&self, wanted: &str, token: &Token) -> Error {
        let found = match token {
            Token::Punctuation(b'{') => "T_OBJ_BEGIN",
            Token::Punctuation(b'}') => "T_OBJ_END",
            Token::Punctuation(b'[') => "T_ARR_BEGIN",
            Token::Punctuation(b']') => "T_ARR_END",
            Token::Punctuation(b':') => "T_COLON",
            Token::Punctuation(_) => "T_COMMA",
            Token::Scalar(Value::String(_)) => "T_STRING",
            Token::Scalar(Value::Number(_)) => "T_NUMBER",
            Token::Scalar(Value::Boolean(_)) => "T_BOOLEAN",
            Token::Scalar(_) => "T_NULL",
            Token::End => "T_END",
            Token::Invalid(why) => why,
        };
        let at = self.start + 1;
        Error::runtime(format!("Expected {wanted} but found {found} at character {at}"))
    }

    fn value(&mut self, token: Token, depth: usize) -> Result<Value> {
        let close = match token {
            Token::Scalar(value) => return Ok(value),
            Token::Punctuation(b'{') => b'}',
            Token::Punctuation(b'[') => b']',
            other => return Err(self.expected("value", &other)),
        };
        let depth = depth + 1;
        if depth > self.settings.decode_depth_max.min(DEPTH_MAX) {
            return Err(Error::runtime(format!(
                "Found too many nested data structures ({depth}) at character {}",
                self.at
            )));
        }
        let table = self.args.lua.create_table()?;
        let mut token = self.next()?;
        if matches!(token, Token::Punctuation(it) if it == close) {
            return Ok(Value::Table(table));
        }
        for nth in 1.. {
            let mut key = Value::Integer(nth);
            if close == b'}' {
                key = self.key(token)?;
                token = self.next()?;
            }
            table.raw_set(key, self.value(token, depth)?)?;
            token = match self.next()? {
                Token::Punctuation(b',') => self.next()?,
                Token::Punctuation(it) if it == close => break,
                other if close == b'}' => return Err(self.expected("comma or object end", &other)),
                other => return Err(self.expected("comma or array end", &other)),
            };
        }
        Ok(Value::Table(table))
    }

    fn key(&mut self, token: Token) -> Result<Value> {
        let Token::Scalar(key @ Value::String(_)) = token else {
            return Err(self.expected("object key string", &token));
        };
        match self.next()? {
            Token::Punctuation(b':') => Ok(key),
            other => Err(self.expected("colon", &other)),
        }
    }

    fn next(&mut self) -> Result<Token> {
        self.args.budget.spend(16)?;
        while matches!(self.text.get(self.at), Some(b' ' | b'\t' | b'\n' | b'\r')) {
            self.at += 1;
        }
        self.start = self.at;
        let rest = &self.text[self.at..];
        let (length, token) = match rest {
            [] | [0, ..] => (0, Token::End),
            [b'"', ..] => return self.string(),
            [byte @ (b'{' | b'}' | b'[' | b']' | b':' | b','), ..] => {
                (1, Token::Punctuation(*byte))
            }
            _ if rest.starts_with(b"true") => (4, Token::Scalar(Value::Boolean(true))),
            _ if rest.starts_with(b"false") => (5, Token::Scalar(Value::Boolean(false))),
            _ if rest.starts_with(b"null") => (4, Token::Scalar(Value::NULL)),
            _ => match number(rest).filter(|it| it.2 || self.settings.decodes_invalid == 1) {
                Some((length, number, _)) => (length, Token::Scalar(Value::Number(number))),
                None if matches!(rest[0], b'+' | b'-' | b'0'..=b'9') => {
                    (0, Token::Invalid("invalid number"))
                }
                None => (0, Token::Invalid("invalid token")),
            },
        };
        self.at += length;
        Ok(token)
    }

    fn string(&mut self) -> Result<Token> {
        let mut out = Vec::new();
        self.at += 1;
        let why = loop {
            let (length, byte) = match self.text[self.at..] {
                [] | [0, ..] => break "unexpected end of string",
                [b'"', ..] => {
                    self.at += 1;
                    let text = self.args.lua.create_string(out)?;
                    return Ok(Token::Scalar(Value::String(text)));
                }
                [b'\\', b'u', ..] => {
                    let Some((length, character)) = unicode(&self.text[self.at..]) else {
                        break "invalid unicode escape code";
                    };
                    out.extend(character.encode_utf8(&mut [0; 4]).bytes());
                    self.at += length;
                    continue;
                }
                [b'\\', byte @ (b'"' | b'\\' | b'/'), ..] => (2, byte),
                [b'\\', b'b', ..] => (2, 8),
                [b'\\', b't', ..] => (2, b'\t'),
                [b'\\', b'n', ..] => (2, b'\n'),
                [b'\\', b'f', ..] => (2, 12),
                [b'\\', b'r', ..] => (2, b'\r'),
                [b'\\', ..] => break "invalid escape code",
                [byte, ..] => (1, byte),
            };
            out.push(byte);
            self.at += length;
        };
        self.start = self.at;
        Ok(Token::Invalid(why))
    }
}

/// The length and the character of a `\u` escape, or of a surrogate pair.
fn unicode(text: &[u8]) -> Option<(usize, char)> {
    let unit = |at: usize| {
        let digits = text.get(at..at + 6)?.strip_prefix(b"\\u")?.iter();
        let mut digits = digits.map(|it| char::from(*it).to_digit(16));
        u16::try_from(digits.try_fold(0, |unit, digit| Some(unit * 16 + digit?))?).ok()
    };
    let units = [Some(unit(0)?), unit(6)].into_iter().flatten();
    let character = char::decode_utf16(units).next()?.ok()?;
    Some((6 * character.len_utf16(), character))
}

/// The longest prefix that C's `strtod` accepts: its length, its value, and whether JSON allows it.
fn number(text: &[u8]) -> Option<(usize, f64, bool)> {
    let is_any = |at: usize, set: &[u8]| text.get(at).is_some_and(|it| set.contains(it));
    let run = |from: usize, test: fn(&u8) -> bool| {
        from + text[from..].iter().take_while(|it| test(it)).count()
    };
    let parse = |end: usize| str::from_utf8(&text[..end]).ok()?.parse::<f64>().ok();
    let start = usize::from(is_any(0, b"+-"));
    if is_any(start, b"iInN") {
        let ends = [start + 8, start + 3].into_iter();
        let mut ends = ends.filter(|end| *end <= text.len());
        return ends.find_map(|end| Some((end, parse(end)?, false)));
    }
    if is_any(start, b"0") && is_any(start + 1, b"xX") {
        let end = run(start + 2, u8::is_ascii_hexdigit);
        let size = u64::from_str_radix(str::from_utf8(&text[start + 2..end]).ok()?, 16).ok()?;
        let sign = if text[0] == b'-' { -1.0 } else { 1.0 };
        return Some((end, sign * size as f64, false));
    }
    let mut end = run(start, u8::is_ascii_digit);
    let is_strict = text[0] != b'+' && !(is_any(start, b"0") && end > start + 1);
    if end > 0 && is_any(end, b".") {
        end = run(end + 1, u8::is_ascii_digit);
    }
    if is_any(end, b"eE") {
        let digits = end + 1 + usize::from(is_any(end + 1, b"+-"));
        end = Some(run(digits, u8::is_ascii_digit)).filter(|it| *it > digits).unwrap_or(end);
    }
    Some((end, parse(end)?, is_strict))
}
