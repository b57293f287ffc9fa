//! Commands, and access to the parts of replies.

use std::fmt::Display;

use bytes::Bytes;
use resp::Value;

/// The bytes of a key or value that a message shows.
const QUOTED_BYTES_MAX: usize = 200;

/// The commands whose first argument does not identify what they change.
const SECOND_MATTERS: [&str; 4] = ["BITOP", "MSETEX", "SWAPDB", "XGROUP"];

/// A command's name and arguments. It is never empty.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Request(pub(crate) Vec<Bytes>);

impl Request {
    /// A request that begins with these words.
    pub(crate) fn of(words: &'static str) -> Self {
        Self(words.split(' ').map(Bytes::from).collect())
    }

    pub(crate) fn arg(mut self, argument: impl Into<Bytes>) -> Self {
        self.0.push(argument.into());
        self
    }

    pub(crate) fn key(self, key: &Bytes) -> Self {
        self.arg(key.clone())
    }

    pub(crate) fn number(self, number: impl Display) -> Self {
        self.arg(number.to_string())
    }

    pub(crate) fn args(mut self, arguments: &[Bytes]) -> Self {
        self.0.extend_from_slice(arguments);
        self
    }

    /// `HPEXPIRETIME` for these fields.
    pub(crate) fn field_deadlines(key: &Bytes, fields: &[Bytes]) -> Self {
        let request = Self::of("HPEXPIRETIME").key(key).arg("FIELDS");
        request.number(fields.len()).args(fields)
    }

    /// Returns true if the argument at this position is one of these words, in any case.
    pub(crate) fn has(&self, at: usize, words: &[&str]) -> bool {
        let is = |it: &Bytes, word: &str| it.eq_ignore_ascii_case(word.as_bytes());
        self.0.get(at).is_some_and(|it| words.iter().any(|word| is(it, word)))
    }

    /// An upper bound of its encoded size.
    pub(crate) fn bytes(&self) -> usize {
        self.0.iter().map(|it| it.len() + 16).sum()
    }

    /// Its name and its arguments up to the first key, or a library's first line, for a message.
    pub(crate) fn summary(&self) -> String {
        let name = &self.0[0][..self.0[0].len().min(QUOTED_BYTES_MAX)];
        let count = 1 + usize::from(self.has(0, &SECOND_MATTERS));
        let mut shown: Vec<_> = self.0[1..].iter().take(count).map(|it| quoted(it)).collect();
        if self.has(0, &["FUNCTION"]) && self.has(1, &["LOAD"]) {
            let code = self.0[2..].last();
            shown.extend(code.and_then(|it| it.split(|byte| *byte == b'\n').next().map(quoted)));
        }
        shown.insert(0, name.escape_ascii().to_string());
        shown.join(" ")
    }
}

/// Any bytes as one line of text, in quotes.
pub(crate) fn quoted(bytes: &[u8]) -> String {
    let shown = &bytes[..bytes.len().min(QUOTED_BYTES_MAX)];
    let more = if shown.len() < bytes.len() { ".." } else { "" };
    match str::from_utf8(shown) {
        Ok(text) => format!("{text:?}{more}"),
        Err(_) => format!("\"{}\"{more}", shown.escape_ascii()),
    }
}

/// The text of an error reply.
pub(crate) fn error_of(reply: &Value) -> Option<String> {
    match reply {
        Value::Error(text) => Some(String::from_utf8_lossy(text).replace(char::is_control, " ")),
        _ => None,
    }
}

/// Returns true for Kontiki's error about a reply above its limit. A write has run nevertheless.
pub(crate) fn is_too_large(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(b"ERR the answers exceed"))
}

/// The elements of an array; none for any other reply.
pub(crate) fn items(reply: &Value) -> &[Value] {
    match reply {
        Value::Array(items) => items,
        _ => &[],
    }
}

/// The content of a string; empty for any other reply.
pub(crate) fn string(reply: &Value) -> Bytes {
    match reply {
        Value::Bulk(bytes) | Value::Simple(bytes) => bytes.clone(),
        _ => Bytes::new(),
    }
}

/// An integer that is not negative.
pub(crate) fn unsigned(reply: &Value) -> Option<u64> {
    match reply {
        Value::Integer(number) => u64::try_from(*number).ok(),
        _ => None,
    }
}

/// The value of a line `name:value` in a reply of `INFO`.
pub(crate) fn info(reply: &Value, name: &str) -> Option<String> {
    let text = string(reply);
    let text = String::from_utf8_lossy(&text);
    let mut values = text.lines().filter_map(|it| it.split_once(':'));
    values.find(|it| it.0 == name).map(|it| it.1.to_owned())
}

/// The next cursor, if there is one, and the elements in a reply of the `SCAN` family.
pub(crate) fn page(reply: &Value) -> (Option<Bytes>, Vec<Bytes>) {
    let [cursor, elements] = items(reply) else {
        return (None, Vec::new());
    };
    let cursor = Some(string(cursor)).filter(|it| it != "0");
    (cursor, items(elements).iter().map(string).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_summary_names_the_key_or_the_library() {
        let load = Request::of("FUNCTION LOAD REPLACE").arg("#!lua name=lib\nreturn");
        assert_eq!(load.summary(), r##"FUNCTION "LOAD" "#!lua name=lib""##);
        assert_eq!(Request::of("bitop one k a").summary(), r#"bitop "one" "k""#);
        assert_eq!(Request::of("SET k secret").summary(), r#"SET "k""#);
        assert_eq!(Request::of("FLUSHALL").summary(), "FLUSHALL");
    }
}
