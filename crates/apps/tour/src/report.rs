//! The tour's output: steps, commands, checks and the summary.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fmt::Display;
use std::process::ExitCode;
use std::time::Instant;

use cli_base::counted::counted;
use cli_base::say;

/// How much is printed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum Detail {
    /// Steps and checks.
    Steps,
    /// Also the commands.
    Commands,
}

/// Prints events as they happen, and counts the checks.
#[derive(Debug)]
pub(crate) struct Report {
    detail: Detail,
    started: Instant,
    passed: Cell<u64>,
    failed: Cell<u64>,
    /// The queries since the last step, each of which is shown once.
    shown: RefCell<BTreeSet<String>>,
}

impl Report {
    pub(crate) fn new(detail: Detail) -> Self {
        Self {
            detail,
            started: Instant::now(),
            passed: Cell::new(0),
            failed: Cell::new(0),
            shown: RefCell::default(),
        }
    }

    pub(crate) fn heading(&self, title: &str, name: &str) {
        let gap = if self.checks() == 0 { "" } else { "\n" };
        say!("{gap}{title} (kontiki demo {name})");
    }

    /// Says what has happened.
    pub(crate) fn step(&self, text: impl Display) {
        self.shown.borrow_mut().clear();
        say!("  {text}");
    }

    /// Says what `--plant-fault` has done.
    pub(crate) fn planted(&self, text: &str) {
        self.step(format!("Planted fault: {text}"));
    }

    /// Shows a line that a user would type, with its prompt.
    pub(crate) fn command(&self, line: impl Display) {
        if self.detail == Detail::Commands {
            say!("    {line}");
        }
    }

    /// As [`Self::command`], for a line that may be repeated until its answer changes.
    pub(crate) fn query(&self, line: String) {
        if !self.shown.borrow().contains(&line) {
            self.command(&line);
            self.shown.borrow_mut().insert(line);
        }
    }

    /// Records a check. The text states what was found, so it is true in either case.
    pub(crate) fn check(&self, holds: bool, finding: impl Display) {
        let (count, verdict) = if holds { (&self.passed, "ok") } else { (&self.failed, "FAILED") };
        count.set(count.get() + 1);
        self.step(format!("{verdict}: {finding}"));
    }

    /// Prints the summary, and returns the exit code.
    pub(crate) fn finish(&self) -> ExitCode {
        let checks = counted(self.checks(), "check");
        if self.failed.get() > 0 {
            say!("\n{} of {checks} failed.", self.failed.get());
            return ExitCode::from(1);
        }
        say!("\n{checks} passed in {:.0} s.", self.started.elapsed().as_secs_f64());
        ExitCode::SUCCESS
    }

    const fn checks(&self) -> u64 {
        self.passed.get() + self.failed.get()
    }
}
