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
    Lines { last: Instant, text: String, maps: Meter },
}

/// A stage's progress bar.
#[derive(Debug)]
pub(crate) struct Bar {
    bar: ProgressBar,
    meter: Meter,
}

/// Estimates a stage's rate and the time left.
///
/// It measures over the last half to three quarters of the stage's time. That leaves out loading a
/// model, and the tasks that a resumed job reuses at its start.
#[derive(Debug, Default)]
pub(crate) struct Meter {
    /// When its first task was assigned.
    began: Duration,
    /// The start of the measurement, and its next start.
    window: [Sample; 2],
    /// The maximum so far: a task that has just finished is briefly missing from the counts.
    records: u64,
}

#[derive(Clone, Copy, Debug, Default)]
struct Sample {
    at: Duration,
    records: u64,
    tasks: f64,
}

impl Display {
    pub(crate) fn new() -> Self {
        if !std::io::stderr().is_terminal() {
            return Self::Lines {
                last: Instant::now(),
                text: String::new(),
                maps: Meter::default(),
            };
        }
        let all = MultiProgress::new();
        let bar = |name: &'static str| {
            // A message too long for the line is truncated.
            let template = "{prefix:>6} {bar:16} {percent:>3}% {wide_msg}";
            let style = ProgressStyle::with_template(template)
                .unwrap_or_else(|_| ProgressStyle::default_bar());
            Bar {
                bar: all.add(ProgressBar::new(0).with_style(style).with_prefix(name)),
                meter: Meter::default(),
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
                maps.show(&view.maps, status.elapsed);
                reduces.show(&view.reduces, status.elapsed);
            }
            Self::Lines { last, text, maps } => {
                let now = line(status, view, &maps.words(&view.maps, status.elapsed));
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
    fn show(&mut self, view: &StageView, at: Duration) {
        self.bar.set_length(u64::from(view.total) * PARTS as u64);
        self.bar.set_position((view.progress * PARTS) as u64);
        let (pace, bytes) = (self.meter.words(view, at), HumanBytes(view.bytes));
        self.bar.set_message(format!("{}/{} tasks, {pace}, {bytes}", view.done, view.total));
    }
}

impl Meter {
    /// The stage's rows and, while it runs, their rate and the time left. `at` is the job's age.
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_precision_loss,
        clippy::cast_sign_loss,
        reason = "for people"
    )]
    fn words(&mut self, view: &StageView, at: Duration) -> String {
        self.records = self.records.max(view.records);
        let now = Sample { at, records: self.records, tasks: view.progress };
        let next = self.window[1];
        // A coordinator that takes over counts the age from its own start.
        if (view.running == 0 && view.done == 0) || at < next.at {
            (self.began, self.window) = (at, [now; 2]);
        } else if now.tasks > next.tasks && at + self.began >= 2 * next.at {
            self.window = [next, now];
        }
        let (start, rows) = (self.window[0], HumanCount(self.records));
        let seconds = at.saturating_sub(start.at).as_secs_f64();
        if view.done == view.total || now.tasks <= start.tasks || seconds <= 0.0 {
            return format!("{rows} rows");
        }
        let rate = match (now.records - start.records) as f64 / seconds {
            slow @ ..10.0 => format!("{slow:.2}"),
            rate => HumanCount(rate as u64).to_string(),
        };
        let left = seconds * (f64::from(view.total) - now.tasks) / (now.tasks - start.tasks);
        let left = Duration::try_from_secs_f64(left).unwrap_or_default();
        format!("{rows} rows, {rate} rows/s, {:#} left", HumanDuration(left))
    }
}

fn line(status: &Status, view: &View, pace: &str) -> String {
    let workers = view.workers.iter().filter(|w| w.state != "lost").count();
    format!(
        "{}: map {}/{}, {} read, {pace}; reduce {}/{}, {} written; {} attempts running on {workers} \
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The words for 100 tasks of 1,000 rows, when so many hundredths of a task are done.
    fn words(meter: &mut Meter, second: u64, hundredths: u32) -> String {
        let view = StageView {
            total: 100,
            done: hundredths / 100,
            running: 2,
            progress: f64::from(hundredths) / 100.0,
            records: u64::from(hundredths) * 10,
            bytes: 0,
        };
        meter.words(&view, Duration::from_secs(second))
    }

    #[test]
    fn rows_have_a_rate_and_a_time_left_before_any_task_has_finished() {
        let mut meter = Meter::default();
        assert_eq!(words(&mut meter, 1, 0), "0 rows");
        assert_eq!(words(&mut meter, 25, 1), "10 rows, 0.40 rows/s, 3d left");
        assert_eq!(words(&mut meter, 30, 50), "500 rows, 16 rows/s, 2h left");
        assert_eq!(words(&mut meter, 6_000, 10_000), "100,000 rows");
    }

    #[test]
    fn reused_tasks_and_the_wait_for_workers_do_not_distort_the_estimate() {
        let mut meter = Meter::default();
        meter.words(&StageView { total: 100, ..StageView::default() }, Duration::from_secs(600));
        // It reuses 75 tasks in a second, and then maps 100 rows in each.
        let shown = (0..10).map(|n| words(&mut meter, 601 + u64::from(n), 7_500 + 10 * n));
        assert_eq!(shown.collect::<Vec<_>>()[9], "75,900 rows, 100 rows/s, 4m left");
    }
}
