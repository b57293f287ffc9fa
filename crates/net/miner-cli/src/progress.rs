//! Progress, hash rate and time left on stderr: a bar, or lines without a terminal.

use std::collections::VecDeque;
use std::io::IsTerminal as _;
use std::time::{Duration, Instant};

use cli_base::note;
use indicatif::{ProgressBar, ProgressStyle};
use miner::client::{Job, News};
use miner_core::Progress;

/// The sliding window for the hash rate, which changes as workers join and leave.
const WINDOW: Duration = Duration::from_secs(10);

/// After this long without progress, the pool probably has no worker.
const STALLED: Duration = Duration::from_secs(5);

/// The same for a job of which nothing is done yet: a worker's first range is short.
const NOT_STARTED: Duration = Duration::from_secs(2);

/// A progress bar.
#[derive(Debug)]
pub(super) struct Bar {
    bar: ProgressBar,
    pace: Pace,
}

impl Bar {
    pub(super) fn new() -> Self {
        Self { bar: ProgressBar::new(0), pace: Pace::default() }
    }

    /// Shows that `done` of `total` nonces are done.
    pub(super) fn show(&mut self, done: u64, total: u64) {
        self.pace.note(Instant::now(), done);
        let message = self.pace.message(total.saturating_sub(done));
        if !std::io::stderr().is_terminal() {
            note!("{done} of {total}, {message}");
            return;
        }
        let style = ProgressStyle::with_template("{bar:40} {percent:>3}% {msg}");
        if let Ok(style) = style {
            self.bar.set_style(style);
        }
        self.bar.set_length(total);
        self.bar.set_position(done);
        self.bar.set_message(message);
    }

    pub(super) fn end(self) {
        self.bar.finish_and_clear();
    }
}

/// The progress history, for estimating the rate.
#[derive(Debug, Default)]
struct Pace {
    /// The recent progress reports.
    reports: VecDeque<(Instant, u64)>,
    /// The time of the last progress.
    moved: Option<Instant>,
}

impl Pace {
    fn note(&mut self, now: Instant, done: u64) {
        // Progress may go backwards if another server has resumed the job.
        let before = self.reports.back().map(|(_, done)| *done);
        if before.is_some_and(|before| before != done) {
            self.moved = Some(now);
        }
        self.reports.push_back((now, done));
        while self.reports.len() > 2 && now.duration_since(self.reports[0].0) > WINDOW {
            self.reports.pop_front();
        }
    }

    fn message(&self, left: u64) -> String {
        let waiting = String::from("waiting for workers");
        let ends = (self.reports.front(), self.reports.back(), self.moved);
        let (Some((start, before)), Some((now, done)), Some(moved)) = ends else {
            return waiting;
        };
        let still = now.duration_since(moved);
        if still >= STALLED {
            return format!("no progress for {} s: {waiting}", still.as_secs());
        }
        let seconds = now.duration_since(*start).as_secs_f64();
        #[expect(clippy::cast_precision_loss, reason = "shown with three digits")]
        let (new, left) = (done.saturating_sub(*before) as f64, left as f64);
        if new <= 0.0 || seconds <= 0.0 {
            return waiting;
        }
        let rate = new / seconds;
        format!("{:.1} million/s, {:.0} s left", rate / 1e6, left / rate)
    }
}

/// Detects a job that stands still, once for each such period.
#[derive(Debug, Default)]
struct Stall {
    /// The latest count of finished nonces, and the time of its first report.
    latest: Option<(u64, Instant)>,
    is_reported: bool,
}

impl Stall {
    /// Records a progress report. Returns true if it reveals a new stall.
    fn begins(&mut self, now: Instant, done: u64) -> bool {
        let Some((_, since)) = self.latest.filter(|(before, _)| *before == done) else {
            *self = Self { latest: Some((done, now)), is_reported: false };
            return false;
        };
        let limit = if done == 0 { NOT_STARTED } else { STALLED };
        now.duration_since(since) >= limit && !std::mem::replace(&mut self.is_reported, true)
    }
}

/// Progress messages of a pool's client.
#[derive(Debug)]
pub(super) struct Watch<'a> {
    bar: Option<Bar>,
    stall: Stall,
    server: &'a str,
    reconnect_for: Duration,
}

impl<'a> Watch<'a> {
    pub(super) fn new(job: &Job, server: &'a str) -> Self {
        Self {
            bar: (job.progress == Progress::Wanted).then(Bar::new),
            stall: Stall::default(),
            server,
            reconnect_for: job.reconnect_for,
        }
    }

    pub(super) fn on_news(&mut self, news: News) {
        let (server, seconds) = (self.server, self.reconnect_for.as_secs_f64());
        match news {
            News::Progress(done) => {
                if let Some(bar) = &mut self.bar {
                    bar.show(done.done, done.total);
                } else if self.stall.begins(Instant::now(), done.done) {
                    note!("waiting for workers: start one with `kontiki miner worker {server}`");
                }
            }
            News::Lost => {
                self.say(&format!("no connection to {server}: trying again for {seconds} s"));
            }
            News::Back => self.say(&format!("connected to {server} again")),
        }
    }

    /// Prints a line above the bar.
    fn say(&self, line: &str) {
        match &self.bar {
            Some(bar) => bar.bar.suspend(|| note!("{line}")),
            None => note!("{line}"),
        }
    }

    pub(super) fn end(self) {
        if let Some(bar) = self.bar {
            bar.end();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_stall_is_reported_once() {
        let (start, mut stall) = (Instant::now(), Stall::default());
        let reports = [(0, 0), (1, 0), (2, 0), (3, 0), (4, 10), (8, 10), (9, 10), (20, 10)];
        let stalls = reports
            .into_iter()
            .filter(|(second, done)| stall.begins(start + Duration::from_secs(*second), *done));
        assert_eq!(Vec::from_iter(stalls), [(2, 0), (9, 10)]);
    }

    #[test]
    fn the_rate_is_that_of_now() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut pace = Pace::default();
        let mut show = |seconds, done| {
            pace.note(at(seconds), done);
            pace.message(50_000_000 - done)
        };
        assert_eq!(show(0, 0), "waiting for workers");
        assert_eq!(show(1, 2_000_000), "2.0 million/s, 24 s left");
        for second in 2..12 {
            show(second, second * 2_000_000);
        }
        // The only worker leaves.
        assert_eq!(show(13, 22_000_000), "1.6 million/s, 18 s left");
        assert_eq!(show(16, 22_000_000), "no progress for 5 s: waiting for workers");
        assert_eq!(show(100, 22_000_000), "no progress for 89 s: waiting for workers");
        // A faster worker joins.
        show(101, 32_000_000);
        assert_eq!(show(102, 42_000_000), "10.0 million/s, 1 s left");
    }
}
