//! Renders the timeline as SVG.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{Arguments, Write as _};

use mapreduce_core::{How, Purpose, Stage, WorkerId};

use crate::coordinator::history::{Entry, EntryContent};
use crate::timeline::{Bar, axis, bars, rows};

const WIDTH: f64 = 1_200.0;
/// The x coordinate of the time origin, to the right of the workers' names.
const LEFT: f64 = 150.0;
const RIGHT: f64 = 40.0;
const ROW: f64 = 24.0;
const TOP: f64 = 112.0;
/// The gap between two workers.
const GAP: f64 = 8.0;
/// The approximate width of a character.
const LETTER: f64 = 6.2;

/// A bar's category, which determines its colour and legend entry.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Kind {
    Map,
    Reduce,
    Backup,
    Audit,
    Unneeded,
    Failed,
}

impl Kind {
    pub(super) const fn of(bar: &Bar) -> Self {
        match &bar.how {
            Some(How::Failed(_) | How::Audited { same: false }) => Self::Failed,
            None | Some(How::Beaten) => Self::Unneeded,
            Some(_) => Self::of_purpose(bar),
        }
    }

    /// The kind of an attempt that has succeeded or still runs.
    pub(super) const fn of_purpose(bar: &Bar) -> Self {
        match (bar.purpose, bar.task.stage) {
            (Purpose::Audit, _) => Self::Audit,
            (Purpose::Backup, _) => Self::Backup,
            (_, Stage::Map) => Self::Map,
            (_, Stage::Reduce) => Self::Reduce,
        }
    }

    /// Its colour, distinguishable with red-green colour blindness.
    pub(super) const fn colour(self) -> &'static str {
        match self {
            Self::Map => "#0072b2",
            Self::Reduce => "#009e73",
            Self::Backup => "#e69f00",
            Self::Audit => "#8f6bb3",
            Self::Unneeded => "#b8bec6",
            Self::Failed => "#c8321e",
        }
    }

    pub(super) const fn words(self) -> &'static str {
        match self {
            Self::Map => "map",
            Self::Reduce => "reduce",
            Self::Backup => "speculative execution",
            Self::Audit => "determinism audit",
            Self::Unneeded => "superseded",
            Self::Failed => "failed",
        }
    }
}

struct Picture {
    svg: String,
    /// The start time, and the scale in pixels per millisecond.
    start: u64,
    scale: f64,
}

#[expect(clippy::cast_precision_loss, reason = "pixels")]
pub(super) fn render(entries: &[Entry]) -> String {
    let start = entries.first().map_or(0, |entry| entry.at);
    let end = entries.last().map_or(start, |entry| entry.at);
    let end = end.max(start + 1);
    let millis = (end - start) as f64;
    let bars = bars(entries, end);
    let names = names(entries);
    let rows = sorted_rows(&bars, &names);
    let workers: BTreeSet<WorkerId> = rows.iter().map(|(worker, _)| *worker).collect();
    let height = TOP + ROW * rows.len() as f64 + GAP * workers.len() as f64 + 16.0;
    let mut picture = Picture {
        svg: format!(
            "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 {WIDTH} {height}\" \
             width=\"{WIDTH}\" style=\"max-width:100%;height:auto\" \
             font-family=\"system-ui,sans-serif\" font-size=\"12\" fill=\"#1f2933\">\n\
             <rect width=\"100%\" height=\"100%\" fill=\"#ffffff\"/>\n"
        ),
        start,
        scale: (WIDTH - LEFT - RIGHT) / millis,
    };
    picture.title(entries, &bars, workers.len(), millis);
    picture.legend(&bars);
    picture.axis(millis, height);
    picture.rows(&names, &bars, &rows);
    picture.svg.push_str("</svg>\n");
    picture.svg
}

impl Picture {
    fn put(&mut self, text: Arguments<'_>) {
        // Writing to a string can't fail.
        let _infallible = self.svg.write_fmt(text);
        self.svg.push('\n');
    }

    fn title(&mut self, entries: &[Entry], bars: &[Bar], workers: usize, millis: f64) {
        let ended = entries.iter().rev().find_map(|entry| match &entry.what {
            EntryContent::Ended(words) => Some(words.as_str()),
            _ => None,
        });
        // The failure reason may span several lines, and is in the history.
        let how = ended.unwrap_or("runs").split(':').next().unwrap_or_default();
        let took = axis::duration(millis);
        self.put(format_args!(
            "<text x=\"16\" y=\"28\" font-size=\"18\" font-weight=\"600\">The job {} after {took}</text>",
            escape(how)
        ));
        let tasks = |stage| {
            let tasks = bars.iter().map(|bar| bar.task);
            let tasks: BTreeSet<_> = tasks.filter(|task| task.stage == stage).collect();
            tasks.len()
        };
        let failed = bars.iter().filter(|bar| Kind::of(bar) == Kind::Failed);
        self.put(format_args!(
            "<text x=\"16\" y=\"48\" fill=\"#52606d\">{}, {}, {}; {}</text>",
            counted(tasks(Stage::Map), "map"),
            counted(tasks(Stage::Reduce), "reduce"),
            counted(workers, "worker"),
            counted(failed.count(), "failure"),
        ));
    }

    /// Draws the legend for the kinds that occur.
    #[expect(clippy::cast_precision_loss, reason = "pixels")]
    fn legend(&mut self, bars: &[Bar]) {
        let kinds: BTreeSet<Kind> = bars.iter().map(Kind::of).collect();
        let mut x = 16.0;
        for kind in kinds {
            let (colour, words) = (kind.colour(), kind.words());
            self.put(format_args!(
                "<rect x=\"{x:.1}\" y=\"60\" width=\"12\" height=\"12\" rx=\"2\" fill=\"{colour}\"/>\
                 <text x=\"{:.1}\" y=\"70\">{words}</text>",
                x + 17.0
            ));
            x += 17.0 + words.len() as f64 * LETTER + 20.0;
        }
    }

    fn axis(&mut self, millis: f64, height: f64) {
        for (at, text) in axis::marks(millis) {
            let x = LEFT + at * self.scale;
            self.put(format_args!(
                "<path d=\"M{x:.1} {} V{}\" stroke=\"#e4e7eb\"/>\
                 <text x=\"{x:.1}\" y=\"{}\" fill=\"#52606d\" text-anchor=\"middle\">{text}</text>",
                TOP - 8.0,
                height - 12.0,
                TOP - 14.0
            ));
        }
    }

    fn rows(
        &mut self,
        names: &BTreeMap<WorkerId, &str>,
        bars: &[Bar],
        rows: &[(WorkerId, Vec<usize>)],
    ) {
        let mut y = TOP;
        let mut last = None;
        for (worker, row) in rows {
            if last != Some(*worker) {
                // Label a worker's first slot with its name.
                let id = worker.to_string();
                let name = names.get(worker).copied().unwrap_or(&id);
                if last.is_some() {
                    y += GAP;
                }
                self.put(format_args!(
                    "<text x=\"16\" y=\"{:.1}\">{}</text>",
                    y + 16.0,
                    escape(&shortened(name))
                ));
                last = Some(*worker);
            }
            for bar in row.iter().filter_map(|at| bars.get(*at)) {
                self.bar(bar, y);
            }
            y += ROW;
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "pixels")]
    fn bar(&mut self, bar: &Bar, y: f64) {
        let x = LEFT + bar.start.saturating_sub(self.start) as f64 * self.scale;
        let width = bar.end.saturating_sub(bar.start) as f64 * self.scale;
        // Leave a gap between adjacent bars, but keep each bar visible.
        let width = (width - 1.0).max(1.0);
        let colour = Kind::of(bar).colour();
        self.put(format_args!(
            "<g><title>{}</title><rect x=\"{x:.1}\" y=\"{:.1}\" width=\"{width:.1}\" height=\"{:.1}\" \
             rx=\"2\" fill=\"{colour}\"/>",
            escape(&words(bar, "unfinished")),
            y + 2.0,
            ROW - 4.0
        ));
        let name = bar.task.to_string();
        if width > name.len() as f64 * LETTER + 8.0 {
            self.put(format_args!(
                "<text x=\"{:.1}\" y=\"{:.1}\" font-size=\"11\" fill=\"#ffffff\">{name}</text>",
                x + 5.0,
                y + 16.0
            ));
        }
        self.put(format_args!("</g>"));
    }
}

/// The rows by the names of their workers, with `worker 10` after `worker 9`.
pub(super) fn sorted_rows(
    bars: &[Bar],
    names: &BTreeMap<WorkerId, &str>,
) -> Vec<(WorkerId, Vec<usize>)> {
    let mut rows = rows(bars);
    rows.sort_by_key(|(worker, _)| {
        let name = names.get(worker);
        (name.map(|name| (name.len(), *name)), *worker)
    });
    rows
}

pub(super) fn names(entries: &[Entry]) -> BTreeMap<WorkerId, &str> {
    let named = entries.iter().filter_map(|entry| match &entry.what {
        EntryContent::Named(worker, name) => Some((worker, name)),
        _ => None,
    });
    let number = |id: &str| u64::from_str_radix(id.strip_prefix('w')?, 16).ok();
    named.filter_map(|(id, name)| Some((WorkerId(number(id)?), name.as_str()))).collect()
}

/// A bar's tooltip. `unfinished` describes an attempt without an outcome.
pub(super) fn words(bar: &Bar, unfinished: &str) -> String {
    let how = match &bar.how {
        None => unfinished.to_owned(),
        Some(How::Won) => "done".to_owned(),
        Some(How::Beaten) => "superseded".to_owned(),
        Some(How::Audited { same: true }) => "audited, the same".to_owned(),
        Some(How::Audited { same: false }) => "audited, different".to_owned(),
        Some(How::Failed(failure)) => format!("failed: {failure}"),
    };
    let purpose = match bar.purpose {
        Purpose::Regular => "",
        Purpose::Backup => ", backup",
        Purpose::Audit => ", audit",
    };
    let millis = bar.end.saturating_sub(bar.start);
    format!("{} {}{purpose}, {millis} ms: {how}", bar.task, bar.attempt)
}

fn counted(count: usize, what: &str) -> String {
    match count {
        0 => format!("no {what}s"),
        1 => format!("1 {what}"),
        _ => format!("{count} {what}s"),
    }
}

/// Truncates a name to fit before the bars.
fn shortened(name: &str) -> String {
    const LETTERS_MAX: usize = 20;
    if name.chars().count() <= LETTERS_MAX {
        return name.to_owned();
    }
    name.chars().take(LETTERS_MAX - 1).chain(['\u{2026}']).collect()
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .chars()
        .filter(|c| !c.is_control() || *c == '\n')
        .collect()
}
