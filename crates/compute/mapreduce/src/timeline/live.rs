//! The timeline as JSON, for the coordinator's console.

use std::collections::BTreeSet;

use mapreduce_core::How;
use serde_json::{Value, json};

use crate::coordinator::history::Entry;
use crate::spec::wall_ms;
use crate::timeline::picture::{Kind, names, sorted_rows, words};
use crate::timeline::{Bar, axis, bars};

/// The rows and bars of a history, with times in milliseconds since its start. Errors
/// quote commands and data, so they are left out unless `shows_errors`.
#[expect(clippy::cast_precision_loss, reason = "pixels")]
pub(crate) fn to_json(entries: &[Entry], is_running: bool, shows_errors: bool) -> Value {
    let start = entries.first().map_or(0, |entry| entry.at);
    let end = match entries.last() {
        Some(_) if is_running => wall_ms(),
        last => last.map_or(0, |entry| entry.at),
    };
    let end = end.max(start + 1);
    let (bars, names) = (bars(entries, end), names(entries));
    let is_open = |bar: &Bar| is_running && bar.how.is_none();
    let kind = |bar: &Bar| match is_open(bar) {
        true => Kind::of_purpose(bar),
        false => Kind::of(bar),
    };
    let describe = |bar: &Bar| {
        json!({
            "start": bar.start.saturating_sub(start),
            "end": bar.end.saturating_sub(start),
            "task": bar.task.to_string(),
            "colour": kind(bar).colour(),
            "is_running": is_open(bar),
            "text": match bar.how {
                Some(How::Failed(_)) if !shows_errors => format!("{} {}: failed", bar.task, bar.attempt),
                _ => words(bar, if is_running { "running" } else { "unfinished" }),
            },
        })
    };
    let rows = sorted_rows(&bars, &names).into_iter().map(|(worker, row)| {
        let name = names.get(&worker);
        json!({
            "worker": name.map_or_else(|| worker.to_string(), |name| (*name).to_owned()),
            "bars": Value::from_iter(row.iter().map(|at| describe(&bars[*at]))),
        })
    });
    let kinds: BTreeSet<_> = bars.iter().map(kind).collect();
    json!({
        "millis": end - start,
        "marks": axis::marks((end - start) as f64),
        "legend": Vec::from_iter(kinds.iter().map(|it| (it.colour(), it.words()))),
        "rows": Value::from_iter(rows),
    })
}
