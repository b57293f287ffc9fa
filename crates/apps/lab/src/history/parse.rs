//! Reads a history of operations or of Jepsen's events, from JSON Lines, EDN or Jepsen's log.

use std::borrow::Cow;
use std::collections::BTreeMap;

use bytes::Bytes;
use serde_json::{Map, Value};
use sim::linear::{Call, Operation, Outcome};
use stdx::Instant;

use super::edn::{self, EVENT_BYTES_MAX};
use super::{History, Record, printable};

/// The key of Jepsen events that name none.
const REGISTER: &str = "register";

/// Larger floating-point numbers cannot tell neighbouring integers apart.
const EXACT_FLOAT_MAX: f64 = 9_007_199_254_740_992.0;

/// The reason why a file is not a history, or not a script.
#[derive(Debug, Eq, PartialEq, thiserror::Error)]
#[error("line {line}: {reason}")]
pub(crate) struct Malformed {
    pub(crate) line: usize,
    pub(crate) reason: String,
}

/// Parses a file in UTF-8, or in UTF-16 with a byte order mark.
pub(crate) fn parse(bytes: &[u8]) -> Result<History, Malformed> {
    let text = decode(bytes)?;
    let mut parser = Parser::default();
    if edn::is_edn(&text) {
        parser.add_edn(&text)?;
    } else {
        parser.add_lines(&text)?;
    }
    for invocation in core::mem::take(&mut parser.open).into_values() {
        parser.push(invocation.key, invocation.record, true);
    }
    if parser.history.operations == 0 {
        let reason = "the file contains no operations".to_owned();
        return Err(Malformed { line: 1, reason });
    }
    Ok(parser.history)
}

/// Lines that end with LF, CRLF or CR.
pub(crate) fn lines(text: &str) -> impl Iterator<Item = &str> {
    text.split('\n').flat_map(|line| line.trim_end_matches('\r').split('\r'))
}

pub(crate) fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, Malformed> {
    let fail = |valid: &str, reason: &str| Malformed {
        line: lines(valid).count(),
        reason: reason.to_owned(),
    };
    let unit: fn([u8; 2]) -> u16 = match bytes {
        [0xff, 0xfe, ..] => u16::from_le_bytes,
        [0xfe, 0xff, ..] => u16::from_be_bytes,
        [0x1f, 0x8b, ..] | [0x28, 0xb5, 0x2f, 0xfd, ..] | [b'P', b'K', 3, 4, ..] => {
            return Err(fail("", "the file is compressed: decompress it first"));
        }
        [_, 0, ..] | [0, _, ..] => {
            return Err(fail("", "the file contains zero bytes: save it as UTF-8"));
        }
        _ => {
            return str::from_utf8(bytes).map(Cow::Borrowed).map_err(|error| {
                let valid = String::from_utf8_lossy(&bytes[..error.valid_up_to()]);
                fail(&valid, "invalid UTF-8: save the file as UTF-8")
            });
        }
    };
    let (units, rest) = bytes.as_chunks::<2>();
    let mut text = String::new();
    for letter in char::decode_utf16(units.iter().copied().map(unit)) {
        let letter = letter.map_err(|_| fail(&text, "invalid UTF-16: save the file as UTF-8"))?;
        text.push(letter);
    }
    if !rest.is_empty() {
        return Err(fail(&text, "the file ends in the middle of a character"));
    }
    Ok(Cow::Owned(text))
}

fn object(text: &str) -> Result<Fields, String> {
    const EXPECTED: &str = "expected one JSON object per line";
    if text.starts_with('[') {
        return Err(format!("{EXPECTED}, found an array: convert it with jq -c '.[]'"));
    }
    if text.starts_with("{:") {
        return Err(format!("{EXPECTED}, found EDN: a file has one format"));
    }
    if text.len() > EVENT_BYTES_MAX {
        return Err(format!("the line exceeds {EVENT_BYTES_MAX} bytes"));
    }
    match serde_json::from_str(text) {
        Ok(Value::Object(fields)) => Ok(Fields(fields)),
        Ok(_) => Err(EXPECTED.to_owned()),
        Err(error) if error.is_eof() => {
            Err(format!("{EXPECTED}, but this one is incomplete: join its lines with jq -c"))
        }
        Err(error) => {
            let error = error.to_string().replace(" at line 1 column", " at column");
            Err(format!("{EXPECTED}: {error}"))
        }
    }
}

/// The fields of one line. Unknown ones are ignored.
struct Fields(Map<String, Value>);

impl Fields {
    fn find(&self, name: &str) -> Option<&Value> {
        let is_it = |(found, _): &(&String, _)| found.trim().eq_ignore_ascii_case(name);
        self.0.get(name).or_else(|| self.0.iter().find(is_it).map(|(_, value)| value))
    }

    /// Splits the `[key value]` that Jepsen's independent registers have as their value.
    fn split_tuple(&mut self) {
        let is_event = self.find("op").is_none() && self.find("key").is_none();
        let is_cas = self.word("f").is_ok_and(|it| it == "cas" || it == "compare-and-set");
        if is_event
            && let Some([key, value]) =
                self.find("value").and_then(Value::as_array).map(Vec::as_slice)
            && value.is_array() == is_cas
        {
            let fields = [("key".to_owned(), key.clone()), ("value".to_owned(), value.clone())];
            self.0.extend(fields);
        }
    }

    fn get(&self, name: &str) -> Result<&Value, String> {
        self.find(name).ok_or_else(|| format!("the field \"{name}\" is missing"))
    }

    /// A value that may be null.
    fn optional(&self, name: &str) -> Result<Option<String>, String> {
        scalar(self.get(name)?).map_err(|reason| format!("\"{name}\" {reason}"))
    }

    fn text(&self, name: &str) -> Result<String, String> {
        self.optional(name)?.ok_or_else(|| format!("\"{name}\" must not be null"))
    }

    /// One of a fixed set of words, in lower case and without a keyword's colon.
    fn word(&self, name: &str) -> Result<String, String> {
        let text = self.text(name)?;
        Ok(text.trim().trim_start_matches(':').to_ascii_lowercase())
    }

    fn time(&self, name: &str) -> Result<Instant, String> {
        let text = self.text(name)?;
        let nanos = text.trim().parse().map_err(|_| {
            let found = printable(&text);
            format!("\"{name}\" must be a whole number of nanoseconds from 0, not {found}")
        })?;
        Ok(Instant::from_nanos(nanos))
    }

    /// The operation that the field `name` names.
    fn operation(&self, name: &str) -> Result<Operation, String> {
        let value = || self.text("value").map(Bytes::from);
        Ok(match &*self.word(name)? {
            "get" | "read" => Operation::Get,
            "put" | "write" | "set" => Operation::Put(value()?),
            "append" => Operation::Append(value()?),
            "delete" | "del" => Operation::Delete,
            "compare-and-set" | "cas" => {
                let (expected, value) = self.compare_and_set(name == "f")?;
                let (expected, value) = (expected.map(Bytes::from), value.into());
                Operation::CompareAndSet { expected, value }
            }
            other => {
                return Err(format!(
                    "unknown operation \"{}\": use get, put, append, delete or compare-and-set",
                    printable(other)
                ));
            }
        })
    }

    fn compare_and_set(&self, is_pair: bool) -> Result<(Option<String>, String), String> {
        if !is_pair {
            let expected = self.find("expected").map(|_| self.optional("expected"));
            return Ok((expected.transpose()?.flatten(), self.text("value")?));
        }
        if let Some([expected, value]) = self.get("value")?.as_array().map(Vec::as_slice)
            && let (Ok(expected), Ok(Some(value))) = (scalar(expected), scalar(value))
        {
            return Ok((expected, value));
        }
        Err("the \"value\" of a cas must be [expected, new]".to_owned())
    }

    /// The outcome of an operation that succeeded.
    fn success(&self, operation: &Operation) -> Result<Outcome, String> {
        Ok(match operation {
            Operation::Get => Outcome::Found(self.optional("value")?.map(Bytes::from)),
            _ => Outcome::Done,
        })
    }
}

/// A JSON value as text, so that 1, 1.0 and "1" are equal.
fn scalar(value: &Value) -> Result<Option<String>, &'static str> {
    Ok(Some(match value {
        Value::Null => return Ok(None),
        Value::String(text) => text.clone(),
        Value::Bool(flag) => flag.to_string(),
        Value::Number(number) => match number.as_f64().filter(|_| number.is_f64()) {
            None => number.to_string(),
            Some(float) if float.abs() < EXACT_FLOAT_MAX => float.to_string(),
            Some(_) => return Err("is too large to be exact: write its digits as a string"),
        },
        Value::Array(_) | Value::Object(_) => {
            return Err("must be a string, a number or null; a key belongs in \"key\"");
        }
    }))
}

/// A Jepsen operation that has not completed.
struct Invocation {
    key: String,
    function: String,
    record: Record,
}

/// The shape of a file's lines.
#[derive(Clone, Copy, Eq, PartialEq)]
enum Format {
    Operations,
    KeyedEvents,
    RegisterEvents,
}

#[derive(Default)]
struct Parser {
    history: History,
    format: Option<Format>,
    open: BTreeMap<String, Invocation>,
    /// The number of events so far, which serves as their time.
    events: u64,
}

impl Parser {
    fn add_edn(&mut self, text: &str) -> Result<(), Malformed> {
        let mut reader = edn::Reader::new(text);
        while let Some((line, event)) =
            reader.event().map_err(|reason| Malformed { line: reader.line, reason })?
        {
            self.add(line, Fields(event)).map_err(|reason| Malformed { line, reason })?;
        }
        Ok(())
    }

    /// Adds JSON Lines, or the events of a log.
    fn add_lines(&mut self, text: &str) -> Result<(), Malformed> {
        // Concatenated files have a byte order mark each, and DOS ends a file with Ctrl-Z.
        let is_space = |it: char| it.is_whitespace() || "\u{feff}\x1a".contains(it);
        let is_log = !text.trim_start_matches(is_space).starts_with('{')
            && lines(text).any(|it| edn::logged_event(it).is_some());
        for (line, text) in (1..).zip(lines(text).map(|it| it.trim_matches(is_space))) {
            let fields = match is_log {
                true => edn::logged_event(text).map(|event| event.map(Fields)),
                false => (!text.is_empty()).then(|| object(text)),
            };
            let added = fields.map_or(Ok(()), |fields| self.add(line, fields?));
            added.map_err(|reason| Malformed { line, reason })?;
        }
        Ok(())
    }

    fn add(&mut self, line: usize, mut fields: Fields) -> Result<(), String> {
        fields.split_tuple();
        let fields = &fields;
        let process = fields.text("process")?;
        let format = match (fields.find("op"), fields.find("type"), fields.find("key")) {
            (None, Some(_), _) if process.trim_start_matches(':') == "nemesis" => return Ok(()),
            (None, Some(_), Some(_)) => Format::KeyedEvents,
            (None, Some(_), None) => Format::RegisterEvents,
            _ => Format::Operations,
        };
        let first = *self.format.get_or_insert(format);
        match (first, format) {
            (Format::Operations, _) => self.add_operation(line, process, fields),
            (Format::RegisterEvents, Format::KeyedEvents) => {
                Err("this event has a \"key\", but earlier ones have none".to_owned())
            }
            (Format::RegisterEvents, _) => self.add_event(line, process, REGISTER.into(), fields),
            (Format::KeyedEvents, _) => {
                // A completion may have an error, such as `:timed-out`, in place of the tuple.
                let is_error = fields.word("type").is_ok_and(|it| it == "fail" || it == "info");
                let key = match self.open.get(&process) {
                    Some(open) if is_error && fields.find("key").is_none() => open.key.clone(),
                    _ => fields.text("key")?,
                };
                self.add_event(line, process, key, fields)
            }
        }
    }

    fn add_operation(
        &mut self,
        line: usize,
        process: String,
        fields: &Fields,
    ) -> Result<(), String> {
        let (operation, key) = (fields.operation("op")?, fields.text("key")?);
        let is_conditional = matches!(operation, Operation::CompareAndSet { .. });
        let outcome = match &*fields.word("outcome")? {
            "ok" => Some(fields.success(&operation)?),
            "refused" if is_conditional => Some(Outcome::Refused),
            "refused" | "failed" | "fail" => None,
            "unknown" | "info" => Some(Outcome::Unknown),
            other => {
                return Err(format!(
                    "unknown outcome \"{}\": use ok, refused, failed or unknown",
                    printable(other)
                ));
            }
        };
        let called = fields.time("start_ns")?;
        let returned = match outcome {
            None | Some(Outcome::Unknown) => called,
            Some(_) => fields.time("end_ns")?,
        };
        if returned < called {
            return Err("\"end_ns\" is before \"start_ns\"".to_owned());
        }
        let may_count = outcome.is_some();
        let call = Call {
            client: 0,
            operation,
            outcome: outcome.unwrap_or(Outcome::Unknown),
            called,
            returned,
        };
        let record = Record { line, process, call };
        self.push(key, record, may_count);
        Ok(())
    }

    /// Adds a Jepsen event. The order in the file is the order in real time.
    fn add_event(
        &mut self,
        line: usize,
        process: String,
        key: String,
        fields: &Fields,
    ) -> Result<(), String> {
        let (kind, function) = (fields.word("type")?, fields.word("f")?);
        self.events += 1;
        let (now, name) = (Instant::from_nanos(self.events), printable(&process));
        match (&*kind, self.open.remove(&process)) {
            ("invoke", None) => {
                let call = Call {
                    client: 0,
                    operation: fields.operation("f")?,
                    outcome: Outcome::Unknown,
                    called: now,
                    returned: now,
                };
                let record = Record { line, process: process.clone(), call };
                let invocation = Invocation { key, function, record };
                self.open.insert(process, invocation);
                Ok(())
            }
            ("invoke", Some(open)) => Err(format!(
                "process {name} has not completed its operation from line {}",
                open.record.line
            )),
            ("ok" | "fail" | "info", None) => {
                Err(format!("process {name} has no invocation to complete"))
            }
            ("ok" | "fail" | "info", Some(mut open)) => {
                if (&open.key, &open.function) != (&key, &function) {
                    let line = open.record.line;
                    return Err(format!("\"f\" or \"key\" differs from line {line}"));
                }
                let call = &mut open.record.call;
                if kind == "ok" {
                    (call.outcome, call.returned) = (fields.success(&call.operation)?, now);
                }
                self.push(key, open.record, kind != "fail");
                Ok(())
            }
            (other, _) => {
                Err(format!("unknown type \"{}\": use invoke, ok, fail or info", printable(other)))
            }
        }
    }

    /// Counts an operation, and keeps it unless it certainly had no effect.
    fn push(&mut self, key: String, record: Record, may_count: bool) {
        self.history.operations += 1;
        let records = self.history.keys.entry(key).or_default();
        records.extend(may_count.then_some(record));
    }
}
