//! Reads Jepsen's events as it saves them: EDN, or the lines of its log.
//!
//! Values become JSON values. Keywords and symbols become strings, lists and sets become arrays, and
//! tags are dropped.

use serde_json::{Map, Number, Value};

/// The deepest nesting. Jepsen's exceptions and stack traces need about ten levels.
const DEPTH_MAX: usize = 64;

/// The longest event.
pub(super) const EVENT_BYTES_MAX: usize = 1 << 20;

pub(super) type Event = Map<String, Value>;

/// Returns true if the text starts like EDN and unlike JSON.
pub(super) fn is_edn(text: &str) -> bool {
    let text = text.trim_start_matches(|it| is_space(it) || it == '[' || it == '(');
    let after = |first| text.strip_prefix(first).map(|rest| rest.trim_start_matches(is_space));
    text.starts_with(';')
        || after('{').is_some_and(|rest| rest.starts_with(':'))
        || text.strip_prefix('#').is_some_and(|rest| rest.starts_with(char::is_alphabetic))
}

/// The event on a line of Jepsen's log or `history.txt`: a process, a type, a function and a value,
/// after any prefix. Other lines have none, and neither have those of the nemesis.
pub(super) fn logged_event(line: &str) -> Option<Result<Event, String>> {
    let mut words = line.split_whitespace();
    let mut process = words.next()?;
    let kind = loop {
        let word = words.next()?;
        if [":invoke", ":ok", ":fail", ":info"].contains(&word) {
            break word;
        }
        process = word;
    };
    process.parse::<u64>().ok()?;
    let function = words.next().filter(|it| it.starts_with(':'))?;
    let (_, value) = line.split_once(kind)?.1.split_once(function)?;
    let fields = [("process", process), ("type", kind), ("f", function)];
    let fields = fields.into_iter().map(|(name, text)| (name.to_owned(), text.into()));
    let value = Reader::new(value).value(0);
    Some(value.map(|value| fields.chain([("value".to_owned(), value)]).collect()))
}

const fn is_space(letter: char) -> bool {
    letter.is_whitespace() || matches!(letter, ',' | '\u{feff}' | '\x1a')
}

/// A position in EDN text.
pub(super) struct Reader<'t> {
    rest: &'t str,
    /// The line of `rest`, from 1.
    pub(super) line: usize,
    /// The length of `rest` at the start of the current event.
    event_start: usize,
    /// The brackets around the events that are still open.
    open: usize,
}

impl<'t> Reader<'t> {
    pub(super) const fn new(text: &'t str) -> Self {
        Self { rest: text, line: 1, event_start: text.len(), open: 0 }
    }

    /// The next event and the line on which it starts. Events may be in a vector or list.
    pub(super) fn event(&mut self) -> Result<Option<(usize, Event)>, String> {
        loop {
            match self.peek() {
                None if self.open > 0 => return Err(INCOMPLETE.to_owned()),
                None => return Ok(None),
                Some('[' | '(') => self.open += 1,
                Some(']' | ')') if self.open > 0 => self.open -= 1,
                Some(_) => {
                    self.event_start = self.rest.len();
                    if self.skip_discarded(0)? {
                        continue;
                    }
                    let line = self.line;
                    return match self.value(0)? {
                        Value::Object(event) => Ok(Some((line, event))),
                        _ => Err("expected an event such as {:process 0, :type :ok ..}".to_owned()),
                    };
                }
            }
            self.take(1);
        }
    }

    fn value(&mut self, depth: usize) -> Result<Value, String> {
        if depth > DEPTH_MAX {
            return Err(format!("values are nested more than {DEPTH_MAX} levels deep"));
        }
        if self.event_start - self.rest.len() > EVENT_BYTES_MAX {
            return Err(format!("the event exceeds {EVENT_BYTES_MAX} bytes"));
        }
        while self.skip_discarded(depth)? {}
        match self.peek().ok_or(INCOMPLETE)? {
            '[' => self.items("]", depth).map(Value::Array),
            '(' => self.items(")", depth).map(Value::Array),
            '{' => map(self.items("}", depth)?),
            '"' => self.string().map(Value::String),
            letter @ (']' | ')' | '}') => Err(format!("unexpected {letter}")),
            '#' if self.rest.starts_with("#{") => {
                self.take(1);
                self.items("}", depth).map(Value::Array)
            }
            // A tag, unless it is `##Inf` or Clojure's `#'var`.
            '#' if !self.rest[1..].starts_with(['#', '\'']) => {
                self.token();
                self.value(depth + 1)
            }
            _ => Ok(scalar(self.token())),
        }
    }

    /// Skips `#_` and the value after it. Returns false if they are not next.
    fn skip_discarded(&mut self, depth: usize) -> Result<bool, String> {
        let is_next = self.peek().is_some() && self.rest.starts_with("#_");
        if is_next {
            self.take(2);
            self.value(depth + 1)?;
        }
        Ok(is_next)
    }

    /// The values between the next bracket and `close`.
    fn items(&mut self, close: &str, depth: usize) -> Result<Vec<Value>, String> {
        self.take(1);
        let mut items = Vec::new();
        loop {
            while self.skip_discarded(depth)? {}
            if self.rest.starts_with(close) {
                self.take(1);
                return Ok(items);
            }
            items.push(self.value(depth + 1)?);
        }
    }

    fn string(&mut self) -> Result<String, String> {
        let mut is_escaped = false;
        let end = self.rest[1..].find(|letter| {
            let is_end = letter == '"' && !is_escaped;
            is_escaped = letter == '\\' && !is_escaped;
            is_end
        });
        let quoted = self.take(end.ok_or(INCOMPLETE)? + 2);
        // EDN has JSON's escapes, but allows raw line breaks and tabs. A regular expression has
        // other escapes, and is kept as written.
        let json = quoted.replace('\n', "\\n").replace('\r', "\\r").replace('\t', "\\t");
        Ok(serde_json::from_str(&json).unwrap_or_else(|_| quoted[1..quoted.len() - 1].to_owned()))
    }

    /// A number, symbol, keyword, character or tag.
    fn token(&mut self) -> &'t str {
        // The character after a backslash may be a delimiter.
        let mut letters =
            self.rest.char_indices().skip(1 + usize::from(self.rest.starts_with('\\')));
        let end = letters.find(|(_, it)| is_space(*it) || "()[]{}\";".contains(*it));
        self.take(end.map_or(self.rest.len(), |(at, _)| at))
    }

    /// Skips spaces and comments, and returns the character after them.
    fn peek(&mut self) -> Option<char> {
        loop {
            self.take(self.rest.len() - self.rest.trim_start_matches(is_space).len());
            if !self.rest.starts_with(';') {
                return self.rest.chars().next();
            }
            self.take(self.rest.find(['\n', '\r']).unwrap_or(self.rest.len()));
        }
    }

    fn take(&mut self, bytes: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.line += taken.matches(['\n', '\r']).count() - taken.matches("\r\n").count();
        self.rest = rest;
        taken
    }
}

const INCOMPLETE: &str = "the text ends inside a value: is the file complete?";

fn map(items: Vec<Value>) -> Result<Value, String> {
    let (mut items, mut map) = (items.into_iter(), Map::new());
    while let Some(key) = items.next() {
        let key = key.as_str().map_or_else(|| key.to_string(), |it| it.replacen(':', "", 1));
        map.insert(key, items.next().ok_or("a map has a key without a value")?);
    }
    Ok(Value::Object(map))
}

fn scalar(token: &str) -> Value {
    let digits = token.trim_start_matches('+').trim_end_matches(['N', 'M']);
    let is_integer = digits.trim_start_matches('-').bytes().all(|it| it.is_ascii_digit());
    match (token, digits.parse::<Number>()) {
        ("nil", _) => Value::Null,
        // As text, an integer of any size is exact, and equals the same number in any other form.
        (_, Ok(_)) if is_integer => digits.into(),
        (_, Ok(number)) => Value::Number(number),
        (_, Err(_)) => token.into(),
    }
}
