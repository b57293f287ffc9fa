//! Progress display: bars on a terminal, occasional lines otherwise.

use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use indicatif::{HumanBytes, HumanCount, HumanDuration, MultiProgress, ProgressBar, ProgressStyle};
use mapreduce_core::{StageView, View};

use crate::spec::Status;

/// The interval between progress lines without a terminal.
const LINE_EVERY: Duration = Duration::from_secs(2);
/// A bar's resolution, in steps per task.
const PARTS: f64 = 1000.0;

/// Where progress is shown.
#[derive(Debug)]
pub(crate) enum Display {
    Bars { maps: Bar, reduces: Bar, _all: MultiProgress },
    Lines { last: Instant, text: String },
}

/// A stage's progress bar.
#[derive(Debug)]
pub(crate) struct Bar {
    bar: ProgressBar,
    /// When its first task was assigned.
    began: Option<Instant>,
    /// How long it has run.
    took: Duration,
    /// The maximum so far: a task that has just finished is briefly missing from the counts.
    records: u64,
    bytes: u64,
}

impl Display {
    pub(crate) fn new() -> Self {
        if !std::io::stderr().is_terminal() {
            return Self::Lines { last: Instant::now(), text: String::new() };
        }
        let all = MultiProgress::new();
        let bar = |name: &'static str| {
            // A message too long for the line is truncated.
            let template = "{prefix:>6} {bar:16} {percent:>3}% {wide_msg}";
            let style = ProgressStyle::with_template(template)
                .unwrap_or_else(|_| ProgressStyle::default_bar());
            Bar {
                bar: all.add(ProgressBar::new(0).with_style(style).with_prefix(name)),
                began: None,
                took: Duration::ZERO,
                records: 0,
                bytes: 0,
            }
        };
        let (maps, reduces) = (bar("map"), bar("reduce"));
        Self::Bars { maps, reduces, _all: all }
    }

    pub(crate) fn show(&mut self, status: &Status) {
        let Some(view) = &status.view else {
            return;
        };
        match self {
            Self::Bars { maps, reduces, .. } => {
                maps.show(&view.maps);
                reduces.show(&view.reduces);
            }
            Self::Lines { last, text } => {
                let now = line(status, view);
                if last.elapsed() >= LINE_EVERY && now != *text {
                    note!("{now}");
                    *last = Instant::now();
                    *text = now;
                }
            }
        }
    }

    pub(crate) fn finish(&self) {
        if let Self::Bars { maps, reduces, .. } = self {
            maps.bar.finish_and_clear();
            reduces.bar.finish_and_clear();
        }
    }
}

impl Bar {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a position on a bar"
    )]
    fn show(&mut self, view: &StageView) {
        if view.running > 0 {
            self.began.get_or_insert_with(Instant::now);
        }
        if let Some(began) = self.began
            && view.done < view.total
        {
            self.took = began.elapsed();
        }
        self.records = self.records.max(view.records);
        self.bytes = self.bytes.max(view.bytes);
        self.bar.set_length(u64::from(view.total) * PARTS as u64);
        self.bar.set_position((view.progress * PARTS) as u64);
        self.bar.set_message(self.words(view));
    }

    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        clippy::cast_sign_loss,
        reason = "for people"
    )]
    fn words(&self, view: &StageView) -> String {
        let mut words = format!("{}/{} tasks", view.done, view.total);
        let seconds = self.took.as_secs_f64();
        if view.progress > 0.0 && view.done < view.total {
            let left = seconds * (f64::from(view.total) / view.progress - 1.0);
            let left = Duration::try_from_secs_f64(left).unwrap_or(Duration::MAX);
            words += &format!(", {:#} left", HumanDuration(left));
        }
        if self.bytes > 0 && seconds > 0.0 {
            let rate = HumanBytes((self.bytes as f64 / seconds) as u64);
            let (bytes, records) = (HumanBytes(self.bytes), HumanCount(self.records));
            words += &format!(", {bytes}, {rate}/s, {records} records");
        }
        words
    }
}

/// The rows that a running map stage has read, their rate, and the time left.
fn pace(maps: &StageView, elapsed: Duration) -> String {
    let mut words = format!(", {} rows", HumanCount(maps.records));
    if maps.done == maps.total || elapsed.is_zero() {
        return words;
    }
    let rate = u128::from(maps.records) * 1_000 / elapsed.as_millis().max(1);
    words += &format!(", {}/s", HumanCount(u64::try_from(rate).unwrap_or(u64::MAX)));
    let left = elapsed.as_secs_f64() * (f64::from(maps.total) / maps.progress - 1.0);
    if let Ok(left) = Duration::try_from_secs_f64(left) {
        words += &format!(", {:#} left", HumanDuration(left));
    }
    words
}

fn line(status: &Status, view: &View) -> String {
    let workers = view.workers.iter().filter(|w| w.state != "lost").count();
    let pace = pace(&view.maps, status.elapsed);
    format!(
        "{}: map {}/{}, {} read{pace}; reduce {}/{}, {} written; {} attempts running on {workers} \
         workers, {} failed, {:.1} s",
        status.summary.id,
        view.maps.done,
        view.maps.total,
        HumanBytes(view.maps.bytes),
        view.reduces.done,
        view.reduces.total,
        HumanBytes(view.reduces.bytes),
        view.attempts.len(),
        view.failures,
        status.elapsed.as_secs_f64()
    )
}
