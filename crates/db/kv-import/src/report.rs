//! Progress and results: stages on standard output, progress and problems on standard error.

use std::io::{IsTerminal as _, Write, stderr, stdout};
use std::sync::Arc;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, ProgressBar};
use parking_lot::{Mutex, MutexGuard};

use crate::plan::Plan;

/// The interval of progress on a terminal, and in a log.
const REDRAW_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// The most lines of one kind, except for losses. One refused `SWAPDB` can make every key differ.
const LINES_MAX: u64 = 1_000;

#[derive(Clone)]
pub(crate) struct Report {
    progress: Arc<Mutex<Progress>>,
    /// Hidden unless standard error is a terminal.
    line: ProgressBar,
}

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) enum Stage {
    #[default]
    Connecting,
    Receiving,
    Verifying,
    Loading,
    Scanning,
    Following,
    Releasing,
    Comparing,
    Ready,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Progress {
    stage: Stage,
    /// The target has been changed.
    pub(crate) has_written: bool,
    /// Writes are being followed beside the stage, and whether that is by copying whole keys.
    pub(crate) is_following: bool,
    pub(crate) is_scanning: bool,
    /// The bytes or keys of this stage so far.
    pub(crate) done: u64,
    pub(crate) dump_bytes: u64,
    /// The commands that were replayed, or the changed keys that were copied.
    pub(crate) commands: u64,
    /// Bytes of the replication streams.
    pub(crate) received: u64,
    pub(crate) applied: u64,
    pub(crate) keys: u64,
    pub(crate) expired: u64,
    pub(crate) losses: u64,
    pub(crate) differences: u64,
    /// Replicated commands that failed at the target, and whose keys the comparison repairs.
    pub(crate) refusals: u64,
    pub(crate) copied_again: u64,
    unverified: u64,
}

impl Report {
    pub(crate) fn new() -> Self {
        Self { progress: Arc::default(), line: ProgressBar::new_spinner() }
    }

    pub(crate) fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock()
    }

    pub(crate) fn begin(&self, stage: Stage) {
        let mut progress = self.progress();
        (progress.stage, progress.done) = (stage, 0);
    }

    /// Counts the keys of a plan, and names its losses.
    pub(crate) fn count(&self, plan: &Plan) {
        plan.losses.iter().for_each(|loss| self.lose(loss));
        let mut progress = self.progress();
        progress.keys += plan.keys;
        progress.expired += plan.expired;
    }

    pub(crate) fn lose(&self, text: &str) {
        self.progress().losses += 1;
        self.warn(&format!("not imported: {text}"));
    }

    pub(crate) fn differ(&self, text: &str) {
        self.list("differs", text, |it| &mut it.differences);
    }

    pub(crate) fn refuse(&self, text: &str) {
        let text = format!("{text}; its keys will be copied again");
        self.list("refused", &text, |it| &mut it.refusals);
    }

    pub(crate) fn copy_again(&self, text: &str) {
        self.list("copied again", text, |it| &mut it.copied_again);
    }

    pub(crate) fn leave_unverified(&self, key: &str) {
        self.list("unverified", &format!("key {key}"), |it| &mut it.unverified);
    }

    /// Counts a line, and prints it unless there have been too many.
    fn list(&self, label: &str, text: &str, counter: fn(&mut Progress) -> &mut u64) {
        let mut progress = self.progress();
        let count = counter(&mut progress);
        let before = *count;
        *count += 1;
        drop(progress);
        match before {
            ..LINES_MAX => self.warn(&format!("{label}: {text}")),
            LINES_MAX => self.warn(&format!("further `{label}` lines are only counted")),
            _ => {}
        }
    }

    pub(crate) fn say(&self, text: &str) {
        self.print(&mut stdout(), text);
    }

    pub(crate) fn warn(&self, text: &str) {
        self.print(&mut stderr(), text);
    }

    /// Shows progress until it is dropped.
    pub(crate) async fn show(&self) -> std::convert::Infallible {
        let is_terminal = stderr().is_terminal();
        loop {
            tokio::time::sleep(if is_terminal { REDRAW_INTERVAL } else { LOG_INTERVAL }).await;
            let text = self.progress().describe();
            if is_terminal {
                self.line.set_message(text);
            } else {
                self.warn(&text);
            }
        }
    }

    pub(crate) fn clear(&self) {
        self.line.finish_and_clear();
    }

    fn print(&self, out: &mut dyn Write, text: &str) {
        // Ctrl-C also ends the reader of a pipe, and the cut-over must finish regardless.
        drop(self.line.suspend(|| writeln!(out, "{text}")));
    }
}

impl Progress {
    fn describe(&self) -> String {
        let (bytes, total) = (HumanBytes(self.done), HumanBytes(self.dump_bytes));
        // Writes since the dump have changed the total.
        let scanned = || {
            let total = counted(self.keys.max(self.done), "key");
            format!("{} of about {total}", HumanCount(self.done))
        };
        let stage = match self.stage {
            Stage::Connecting => "waiting for the servers".to_owned(),
            Stage::Receiving => format!("receiving the dump: {bytes}"),
            Stage::Verifying => format!("verifying the dump: {bytes} of {total}"),
            Stage::Loading => format!("loading: {bytes} of {total}, {}", counted(self.keys, "key")),
            Stage::Scanning => format!("scanning: {}", counted(self.keys, "key")),
            Stage::Following => "following".to_owned(),
            Stage::Ready => "ready".to_owned(),
            Stage::Releasing => format!("enabling expiry: {}", scanned()),
            Stage::Comparing => format!("comparing: {}", scanned()),
        };
        let behind = HumanBytes(self.received.saturating_sub(self.applied));
        match (self.is_following, self.is_scanning) {
            (false, _) => stage,
            (true, true) => format!("copied {}", counted(self.commands, "changed key")),
            (true, false) => {
                format!("applied {}, {behind} behind; {stage}", counted(self.commands, "command"))
            }
        }
    }
}

/// A number and a noun with a regular plural.
pub(crate) fn counted(count: u64, noun: &str) -> String {
    let ending = if count == 1 { "" } else { "s" };
    format!("{} {noun}{ending}", HumanCount(count))
}
