//! The few operations that show why a history is not linearizable.

use std::collections::BTreeSet;

use bytes::Bytes;
use sim::linear::{Call, Counterexample, Operation, Outcome, quote};

use super::{INITIAL_LINE, Record, printable};

/// The most operations shown from the end of the legal order, and the most concurrent ones.
const ORDERED_MAX: usize = 4;
const CONCURRENT_MAX: usize = 6;

/// The width of one step of time in a terminal.
const STEP_COLUMNS: usize = 2;

/// A counterexample, ready to be drawn. Time is reduced to the order of calls and returns.
#[derive(Debug)]
pub(crate) struct Drawing {
    pub(crate) key: String,
    pub(crate) rows: Vec<Row>,
    /// The number of steps on the time axis.
    pub(crate) steps: usize,
    pub(crate) explanation: String,
}

/// One operation of a drawing.
#[derive(Debug)]
pub(crate) struct Row {
    pub(crate) line: usize,
    pub(crate) process: String,
    pub(crate) text: String,
    /// The step of its call.
    pub(crate) called: usize,
    /// The step of its return, unless it never returned.
    pub(crate) returned: Option<usize>,
    /// Its place in the legal order, from 1.
    pub(crate) position: Option<usize>,
    pub(crate) is_culprit: bool,
}

impl Drawing {
    pub(super) fn new(key: &str, records: &[Record], found: &Counterexample) -> Self {
        let shown = choose(records, found);
        let returned = |call: &Call| (call.outcome != Outcome::Unknown).then_some(call.returned);
        // At one instant, calls come before returns: such operations overlap.
        let ends = shown.iter().flat_map(|at| {
            let call = &records[*at].call;
            [Some((call.called, false)), returned(call).zip(Some(true))]
        });
        let ends: BTreeSet<_> = ends.flatten().collect();
        let step = |end| ends.range(..end).count();
        let rows = shown.iter().map(|at| {
            let Record { line, process, call } = &records[*at];
            Row {
                line: *line,
                process: printable(process),
                text: describe(key, call),
                called: step((call.called, false)),
                returned: returned(call).map(|time| step((time, true))),
                position: found.order.iter().position(|it| it == at).map(|it| it + 1),
                is_culprit: *at == found.culprit,
            }
        });
        Self {
            key: key.to_owned(),
            rows: rows.collect(),
            steps: ends.len(),
            explanation: explain(key, records, found),
        }
    }

    /// A table with a bar per operation.
    pub(super) fn text(&self) -> String {
        let width = |cell: fn(&Row) -> &String, title: &str| {
            let widths = self.rows.iter().map(|row| cell(row).chars().count());
            widths.fold(title.len(), usize::max)
        };
        let process_width = width(|row| &row.process, "process");
        let text_width = width(|row| &row.text, "operation");
        let axis_width = (self.steps * STEP_COLUMNS + 1).max("time ->".len());
        let format = |[line, process, text, bar, note]: [&str; 5]| {
            let row = format!(
                "{line:>7}  {process:<process_width$}  {text:<text_width$}  {bar:<axis_width$}  {note}"
            );
            format!("{}\n", row.trim_end())
        };
        let mut table = format(["line", "process", "operation", "time ->", "order"]);
        for row in &self.rows {
            let steps = row.returned.unwrap_or(self.steps) - row.called;
            let (fill, end) = match row.returned {
                None => (".", ">"),
                Some(_) if row.is_culprit => ("=", "]"),
                Some(_) => ("-", "]"),
            };
            let indent = " ".repeat(row.called * STEP_COLUMNS);
            let bar = format!("{indent}[{}{end}", fill.repeat(steps * STEP_COLUMNS - 1));
            let line = row.line.to_string();
            table += &format([&line, &row.process, &row.text, &bar, &row.note()]);
        }
        table
    }
}

impl Row {
    /// Its place in the order, as text.
    pub(crate) fn note(&self) -> String {
        match self.position {
            _ if self.is_culprit => "impossible".to_owned(),
            Some(position) => format!("#{position}"),
            None => String::new(),
        }
    }
}

fn describe(key: &str, call: &Call) -> String {
    let (request, reply) = (call.operation.describe(key), call.outcome.describe());
    format!("{request} -> {reply}")
}

/// The culprit, the end of the legal order with its last write, the operations concurrent with the
/// culprit, and the write of the value that it saw.
fn choose(records: &[Record], found: &Counterexample) -> BTreeSet<usize> {
    let culprit = &records[found.culprit].call;
    let mut shown = BTreeSet::from([found.culprit]);
    shown.extend(found.order.iter().rev().take(ORDERED_MAX));
    let writes = |at: &&usize| {
        let call = &records[**at].call;
        call.operation != Operation::Get && call.outcome != Outcome::Refused
    };
    shown.extend(found.order.iter().rfind(writes));
    let overlaps = |at: &&usize| records[**at].call.called <= culprit.returned;
    let concurrent = found.unplaced.iter().filter(overlaps);
    shown.extend(concurrent.rev().take(CONCURRENT_MAX));
    shown.extend(observed(culprit).and_then(|value| writer(records, value, culprit)));
    shown
}

/// The value that a call needs to find.
const fn observed(call: &Call) -> Option<&Bytes> {
    match (&call.operation, &call.outcome) {
        (_, Outcome::Found(value)) => value.as_ref(),
        (Operation::CompareAndSet { expected, .. }, Outcome::Done) => expected.as_ref(),
        _ => None,
    }
}

/// The last write of a value that began before the reader returned, or else the first.
fn writer(records: &[Record], value: &Bytes, reader: &Call) -> Option<usize> {
    let writes = |record: &Record| match &record.call.operation {
        Operation::Put(written) | Operation::CompareAndSet { value: written, .. } => {
            written == value
                && record.call.outcome != Outcome::Refused
                && !core::ptr::eq(&raw const record.call, reader)
        }
        _ => false,
    };
    let in_time = |it: &Record| writes(it) && it.call.called <= reader.returned;
    let last = records.iter().rposition(in_time);
    last.or_else(|| records.iter().position(writes))
}

fn explain(key: &str, records: &[Record], found: &Counterexample) -> String {
    let Record { line, call, .. } = &records[found.culprit];
    let mut text =
        format!("No order of the operations explains line {line}: {}. ", describe(key, call));
    let value = quote(found.value.as_ref());
    text += &if found.order.is_empty() {
        "No operation returned before it, and every key starts as nil.".to_owned()
    } else {
        format!(
            "The numbers show a legal order of everything that returned before it, after which \
             {key} is {value}. Every other order fails here or earlier."
        )
    };
    if let (Some(seen), Some(held)) = (observed(call), &found.value)
        && seen != held
        && quote(Some(seen)) == value
    {
        // Long values are abbreviated in the middle.
        let at = seen.iter().zip(held).take_while(|(a, b)| a == b).count();
        let [seen, held] = [seen, held].map(|it| quote(Some(&it.slice(at..it.len().min(at + 24)))));
        text += &format!(" From byte {at}, it saw {seen} instead of {held}.");
    }
    if found.value.is_none() && observed(call).is_some_and(Bytes::is_empty) {
        text += " If a missing key reads as empty, use --initial \"\".";
    }
    let has_appends = records.iter().any(|it| matches!(it.call.operation, Operation::Append(_)));
    if let Some(seen) = observed(call).filter(|_| !has_appends) {
        let seen_text = quote(Some(seen));
        match writer(records, seen, call).map(|at| &records[at]) {
            None => text += &format!(" No operation that may have succeeded writes {seen_text}."),
            Some(write) if write.line == INITIAL_LINE => {
                text += &format!(" The initial value is {seen_text}.");
            }
            Some(write) if write.call.called > call.returned => {
                text += &format!(" Only later, at line {}, is {seen_text} written.", write.line);
            }
            Some(write) if write.call.outcome == Outcome::Unknown => {
                text += &format!(" Line {} may have written {seen_text}.", write.line);
            }
            Some(write) => text += &format!(" Line {} wrote {seen_text}.", write.line),
        }
    }
    text
}
