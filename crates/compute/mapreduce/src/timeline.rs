//! A job's timeline: a row for each worker slot, a bar for each attempt.

use std::collections::BTreeMap;
use std::path::Path;

use mapreduce_core::{AttemptId, Event, How, Purpose, TaskId, WorkerId};

use crate::coordinator::history::{self, Entry, EntryContent};
use crate::error::{Context as _, Error};

mod axis;
mod live;
mod picture;

pub(crate) use live::to_json;

/// The limit on bars, beyond which the picture would be too large to open.
const BARS_MAX: usize = 20_000;

struct Bar {
    task: TaskId,
    attempt: AttemptId,
    worker: WorkerId,
    purpose: Purpose,
    start: u64,
    /// When its slot became free, which is before its result was durable.
    end: u64,
    reported: bool,
    how: Option<How>,
}

/// Draws a history.
pub(crate) fn draw(history: &Path, picture: &Path) -> Result<(), Error> {
    let entries = history::read(history).context(format!("cannot read {}", history.display()))?;
    let svg = picture::render(&entries);
    std::fs::write(picture, svg).context(format!("cannot write {}", picture.display()))
}

fn bars(entries: &[Entry], end: u64) -> Vec<Bar> {
    let mut bars: Vec<Bar> = Vec::new();
    let mut open: BTreeMap<AttemptId, usize> = BTreeMap::new();
    for entry in entries {
        match &entry.what {
            EntryContent::Event(Event::Started {
                attempt,
                task,
                worker,
                purpose,
                // After a failover, the new coordinator logs the running attempts again.
            }) if bars.len() < BARS_MAX && !open.contains_key(attempt) => {
                open.insert(*attempt, bars.len());
                bars.push(Bar {
                    task: *task,
                    attempt: *attempt,
                    worker: *worker,
                    purpose: *purpose,
                    start: entry.at,
                    end,
                    reported: false,
                    how: None,
                });
            }
            EntryContent::Event(Event::Reported { attempt }) => {
                if let Some(bar) = open.get(attempt).and_then(|at| bars.get_mut(*at)) {
                    bar.end = entry.at;
                    bar.reported = true;
                }
            }
            EntryContent::Event(Event::Done { attempt, how, .. }) => {
                if let Some(bar) = open.get(attempt).and_then(|at| bars.get_mut(*at))
                    && bar.how.is_none()
                {
                    if !bar.reported {
                        bar.end = entry.at;
                    }
                    bar.how = Some(how.clone());
                }
            }
            _ => {}
        }
    }
    bars
}

/// Packs each worker's bars into as few rows as possible without overlap.
fn rows(bars: &[Bar]) -> Vec<(WorkerId, Vec<usize>)> {
    let mut by_worker: BTreeMap<WorkerId, Vec<(u64, Vec<usize>)>> = BTreeMap::new();
    for (at, bar) in bars.iter().enumerate() {
        let rows = by_worker.entry(bar.worker).or_default();
        match rows.iter_mut().find(|(end, _)| *end <= bar.start) {
            Some((end, row)) => {
                *end = bar.end;
                row.push(at);
            }
            None => rows.push((bar.end, vec![at])),
        }
    }
    let flat = by_worker
        .into_iter()
        .flat_map(|(worker, rows)| rows.into_iter().map(move |(_, row)| (worker, row)));
    flat.collect()
}

#[cfg(test)]
mod tests {
    use mapreduce_core::Epoch;

    use super::*;

    #[test]
    fn a_slot_is_one_row_however_long_commits_take() {
        let id = |number| AttemptId { epoch: Epoch(1), number };
        let started = |number: u32| Event::Started {
            attempt: id(number.into()),
            task: TaskId::map(number),
            worker: WorkerId(7),
            purpose: Purpose::Regular,
        };
        let done = |number: u32| Event::Done {
            attempt: id(number.into()),
            task: TaskId::map(number),
            worker: WorkerId(7),
            how: How::Won,
        };
        let reported = |number| Event::Reported { attempt: id(number) };
        let events = [
            (0, started(1)),
            (10, reported(1)),
            (10, started(2)),
            (20, reported(2)),
            (50, done(1)),
            (50, done(2)),
        ];
        let entries = events.map(|(at, event)| Entry { at, what: EntryContent::Event(event) });
        let bars = bars(&entries, 60);
        let times: Vec<_> = bars.iter().map(|bar| (bar.start, bar.end)).collect();
        assert_eq!(times, [(0, 10), (10, 20)]);
        assert!(bars.iter().all(|bar| bar.how == Some(How::Won)));
        assert_eq!(rows(&bars).len(), 1);
    }
}
