//! The test runner behind `cargo xtask test`. It needs nothing but cargo and `sh`.
//!
//! Every test runs in its own process, with its own temporary directory and a timeout. Tests that
//! only compute run first, one per core. Tests that use real time follow, as many at once as the
//! machine has spare CPU for.

mod attempt;
mod background;
mod discover;
mod load;
mod policy;
mod report;

use std::collections::VecDeque;
use std::num::NonZeroUsize;
use std::time::{Duration, Instant};
use std::{env, thread};

use anyhow::{Result, ensure};
use clap::Args;

use crate::reference;
use crate::runner::attempt::{Attempt, Scratch};
use crate::runner::background::Background;
use crate::runner::discover::Test;
use crate::runner::load::Load;
use crate::runner::report::Report;

/// The maximum number of real-time tests per core. They mostly wait.
const WAITING_PER_CORE: usize = 4;
/// This many more may run for each core, in place of tests that are older than [`LONG_RUNNING`].
/// Those mostly wait out a timeout, and would leave the CPUs idle once they fill every slot.
const LONG_RUNNING_PER_CORE: usize = 2;
const LONG_RUNNING: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(5);
/// Most tests that only compute take a few milliseconds, and their core idles until the next poll.
const COMPUTING_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Arguments of `cargo xtask test`.
#[derive(Args, Debug, Default)]
pub(crate) struct TestArgs {
    /// Run only the tests whose name contains one of these.
    filters: Vec<String>,
    /// Test only this package; may be repeated.
    #[arg(short, long, value_name = "NAME")]
    package: Vec<String>,
    /// Run exactly this many tests at once, whatever the machine's load.
    #[arg(short, long, value_name = "COUNT")]
    jobs: Option<NonZeroUsize>,
    /// Run every test this many times, to find a flaky one.
    #[arg(long, value_name = "COUNT")]
    repeat: Option<NonZeroUsize>,
    /// Kill a test after this many seconds instead of 300.
    #[arg(long, value_name = "SECONDS")]
    timeout: Option<u64>,
    /// Also run clippy and build the API documentation, in the CPU time that the tests leave idle.
    #[arg(long, conflicts_with = "list")]
    lint: bool,
    /// List the tests and how each is run, without running them.
    #[arg(long)]
    list: bool,
}

/// Builds and runs the selected tests. The whole suite also runs the doctests, and checks that
/// `docs/reference/` is current.
pub(crate) fn run(args: &TestArgs) -> Result<()> {
    let mut tests = discover::tests(&args.package)?;
    tests.retain(|test| {
        let matches = |filter: &String| test.name.contains(filter);
        args.filters.is_empty() || args.filters.iter().any(matches)
    });
    ensure!(!tests.is_empty(), "no test matches {:?}", args.filters);
    tests.sort_by_key(policy::order);
    if args.list {
        for test in &tests {
            println!("{test} ({})", policy::describe(test));
        }
        return Ok(());
    }

    let started = Instant::now();
    let mut runner = Runner {
        scratch: Scratch::new()?,
        timeout: Duration::from_secs(args.timeout.unwrap_or(300)),
        report: Report::default(),
    };
    let is_everything = args.package.is_empty() && args.filters.is_empty();
    let background = Background::start(is_everything, args.lint);
    let cores = thread::available_parallelism().map_or(1, NonZeroUsize::get);
    let jobs = args.jobs.map(NonZeroUsize::get);
    let all = (0..args.repeat.map_or(1, NonZeroUsize::get)).flat_map(|_| &tests);
    let (waiting, computing) = all.partition(|test| policy::uses_real_time(test));
    let mut failed = runner.run(computing, Width::Fixed(jobs.unwrap_or(cores)))?;
    let adaptive = || Width::Adaptive { cores, load: Load::new(cores) };
    failed.extend(runner.run(waiting, jobs.map_or_else(adaptive, Width::Fixed))?);

    let is_ci = env::var("CI").is_ok_and(|value| value == "true");
    for test in failed {
        if is_ci && policy::may_retry(test) {
            println!("retrying {test}");
            if runner.run([test].into(), Width::Fixed(1))?.is_empty() {
                runner.report.flaky(test);
                continue;
            }
        }
        runner.report.failed(test);
    }
    let background = background.finish();
    let tests = runner.report.summarize(started.elapsed());
    background.and(tests)?;
    if is_everything {
        reference::generate(true)?;
    }
    Ok(())
}

/// How many tests run at once.
enum Width {
    Fixed(usize),
    /// One, and more up to a limit for each core while the CPUs are not busy.
    Adaptive {
        cores: usize,
        load: Load,
    },
}

impl Width {
    fn admits(&mut self, running: &[(&Test, Attempt)]) -> bool {
        match self {
            Self::Fixed(width) => running.len() < *width,
            Self::Adaptive { cores, load } => {
                let long = running.iter().filter(|(_, it)| it.elapsed() > LONG_RUNNING).count();
                let max = *cores * WAITING_PER_CORE + long.min(*cores * LONG_RUNNING_PER_CORE);
                (load.has_room() && running.len() < max) || running.is_empty()
            }
        }
    }

    fn poll_interval(&self) -> Duration {
        match self {
            Self::Fixed(_) => COMPUTING_POLL_INTERVAL,
            Self::Adaptive { .. } => POLL_INTERVAL,
        }
    }

    fn test_ended(&mut self, took: Duration) {
        if let Self::Adaptive { load, .. } = self {
            load.test_ended(took);
        }
    }
}

struct Runner {
    scratch: Scratch,
    timeout: Duration,
    report: Report,
}

impl Runner {
    /// Runs each test once, and returns those that failed.
    fn run<'a>(
        &mut self,
        mut queue: VecDeque<&'a Test>,
        mut width: Width,
    ) -> Result<Vec<&'a Test>> {
        let (mut running, mut failed) = (Vec::new(), Vec::new());
        while !(queue.is_empty() && running.is_empty()) {
            while width.admits(&running)
                && let Some(test) = queue.pop_front()
            {
                running.push((test, Attempt::start(test, &mut self.scratch)?));
            }
            thread::sleep(width.poll_interval());
            for (test, mut attempt) in std::mem::take(&mut running) {
                let Some(outcome) = attempt.poll(self.timeout)? else {
                    running.push((test, attempt));
                    continue;
                };
                width.test_ended(outcome.took);
                self.report.attempt(test, &outcome);
                if outcome.failure.is_some() {
                    failed.push(test);
                }
            }
        }
        Ok(failed)
    }
}
