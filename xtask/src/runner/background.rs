//! The cargo commands that run beside the tests: the doctests and, on request, the lints.
//!
//! Doctests compile one crate at a time, and tests in real time leave the CPUs partly idle. Run one
//! after the other, each would waste most of a core.

use std::process::Stdio;
use std::thread::{self, JoinHandle};
use std::time::Instant;

use anyhow::{Context as _, Result, anyhow, ensure};
use xtask::sh;

use crate::ci;

const DOCTESTS: sh::Cargo<'_> =
    sh::Cargo { args: &["test", "--quiet", "--workspace", "--doc"], env: &[] };

/// The largest niceness: such a process gets only the CPU time that the tests do not want.
const NICEST: i32 = 19;

/// A thread that runs the commands in order, until one fails.
#[derive(Debug)]
pub(super) struct Background(JoinHandle<Result<()>>);

impl Background {
    /// Starts the commands. The tests must be built, since cargo locks the target directory.
    pub(super) fn start(doctests: bool, lints: bool) -> Self {
        Self(thread::spawn(move || {
            if doctests {
                run(DOCTESTS)?;
            }
            // On Linux this applies to the calling thread and to the processes that it starts.
            rustix::process::nice(NICEST).context("cannot lower the priority of the lints")?;
            if lints { ci::lint(run) } else { Ok(()) }
        }))
    }

    /// Waits for the commands. The error has the output of the one that failed.
    pub(super) fn finish(self) -> Result<()> {
        if !self.0.is_finished() {
            println!("waiting for the doctests or lints");
        }
        let joined = self.0.join();
        joined.map_err(|_| anyhow!("the background thread panicked"))?
    }
}

/// Runs a command and keeps its output, which would otherwise mix with the tests' results.
fn run(cargo: sh::Cargo<'_>) -> Result<()> {
    let mut command = sh::command(sh::cargo());
    command.args(cargo.args).envs(cargo.env.iter().copied());
    let started = Instant::now();
    let output = command.current_dir(sh::root()).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("cannot run {cargo}"))?;
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    let status = output.status;
    ensure!(status.success(), "{cargo}: {status}\n{stdout}{stderr}");
    println!("ok   {:7.2} s  {cargo}", started.elapsed().as_secs_f64());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_command_is_reported_with_its_output() {
        let cargo = |args| sh::Cargo { args, env: &[] };
        run(cargo(&["--version"])).unwrap();
        let error = run(cargo(&["--no-such-flag"])).unwrap_err().to_string();
        assert!(error.starts_with("cargo --no-such-flag: exit status: 1"));
        assert!(error.contains("unexpected argument"), "{error}");
    }
}
