//! A user's history of key/value operations, and its check for linearizability.

mod drawing;
mod edn;
mod parse;

use std::collections::BTreeMap;

use bytes::Bytes;
use sim::linear::{Call, Found, Operation, Outcome, search};
use stdx::Instant;

pub(crate) use drawing::{Drawing, Row};
pub(crate) use parse::{Malformed, decode, lines, parse};

use crate::narration::wrap;

/// The largest history file.
pub(crate) const FILE_BYTES_MAX: u64 = 256 << 20;

/// The default limit on search states per key.
pub(crate) const STATES_DEFAULT: u64 = 2_000_000;

/// The work that the search may spend per allowed state. It bounds time and memory where states
/// are expensive: with thousands of concurrent operations, or long appended values.
const WORK_PER_STATE: u64 = 250;

/// The check stops after this many undecided keys, because each costs a full search.
const UNDECIDED_KEYS_MAX: usize = 3;

/// The longest key or process name in a report.
const NAME_CHARS_MAX: usize = 32;

/// The line of the write that stands for a key's initial value.
const INITIAL_LINE: usize = 0;

/// An operation that may have taken effect.
#[derive(Debug)]
struct Record {
    /// The line of the operation, or of its invocation.
    line: usize,
    process: String,
    call: Call,
}

/// The operations of a file, by key.
#[derive(Debug, Default)]
pub(crate) struct History {
    keys: BTreeMap<String, Vec<Record>>,
    /// The number of operations, including those that failed.
    operations: usize,
}

/// The result of a check.
#[derive(Debug)]
pub(crate) enum Verdict {
    Linearizable { operations: usize, keys: usize },
    Violated(Drawing),
    Undecided { key: String, states: u64 },
}

impl History {
    /// Gives a missing key this value: before its first write, and after a delete.
    pub(crate) fn set_initial(&mut self, value: &str) {
        let put = Operation::Put(Bytes::copy_from_slice(value.as_bytes()));
        let (start, later) = (Instant::from_nanos(0), |it: Instant| {
            Instant::from_nanos(it.as_nanos().saturating_add(1))
        });
        for records in self.keys.values_mut() {
            for Record { call, .. } in records.iter_mut() {
                (call.called, call.returned) = (later(call.called), later(call.returned));
                if call.operation == Operation::Delete {
                    call.operation = put.clone();
                }
            }
            let (operation, outcome) = (put.clone(), Outcome::Done);
            let call = Call { client: 0, operation, outcome, called: start, returned: start };
            records.push(Record { line: INITIAL_LINE, process: "--initial".to_owned(), call });
        }
    }

    /// Checks each key separately. A violation on any key takes precedence over undecided ones.
    pub(crate) fn check(mut self, states_max: u64) -> Verdict {
        let mut undecided = Vec::new();
        for (key, records) in &mut self.keys {
            // The search stores its states compactly if calls are in time order.
            records.sort_by_key(|record| record.call.called);
            let calls: Vec<_> = records.iter().map(|it| it.call.clone()).collect();
            let work_max = states_max.saturating_mul(WORK_PER_STATE);
            match search(&calls, states_max, work_max) {
                Found::Linearization => {}
                Found::Counterexample(found) => {
                    return Verdict::Violated(Drawing::new(&printable(key), records, &found));
                }
                Found::Undecided { states } => {
                    let key = printable(key);
                    undecided.push(Verdict::Undecided { key, states });
                }
            }
            if undecided.len() == UNDECIDED_KEYS_MAX {
                break;
            }
        }
        let (operations, keys) = (self.operations, self.keys.len());
        let first = undecided.into_iter().next();
        first.unwrap_or(Verdict::Linearizable { operations, keys })
    }
}

impl Verdict {
    pub(crate) fn headline(&self) -> String {
        match self {
            Self::Linearizable { .. } => "Linearizable".to_owned(),
            Self::Violated(drawing) => format!("Not linearizable: key {}", drawing.key),
            Self::Undecided { key, .. } => format!("Undecided: key {key}"),
        }
    }

    pub(crate) fn explanation(&self) -> String {
        match self {
            Self::Linearizable { operations, keys } => format!(
                "One sequential order explains every reply and respects real time. Operations: \
                 {operations}. Keys: {keys}."
            ),
            Self::Violated(drawing) => drawing.explanation.clone(),
            Self::Undecided { states, .. } => format!(
                "The search reached its limit after {states} states, so the history may or may \
                 not be linearizable. Raise --max-states, or record fewer concurrent or \
                 unanswered writes per key, or shorter values."
            ),
        }
    }

    /// The report for a terminal.
    pub(crate) fn text(&self) -> String {
        let drawing = match self {
            Self::Violated(drawing) => format!("\n{}\n", drawing.text()),
            Self::Linearizable { .. } | Self::Undecided { .. } => String::new(),
        };
        let (headline, explanation) = (self.headline(), wrap(&self.explanation()));
        format!("{headline}.\n{drawing}{explanation}\n")
    }
}

/// A name from the file, shortened and without control characters.
fn printable(name: &str) -> String {
    let shown: String = name.chars().take(NAME_CHARS_MAX).collect();
    let rest = if shown.len() < name.len() { "..." } else { "" };
    format!("{}{rest}", shown.escape_debug())
}
