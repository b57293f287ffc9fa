//! Internal: `kontiki demo`, a tour that runs each system as real processes, breaks something, and
//! checks the result against an independent computation.
//!
//! The tour is a user of the product: it starts the running binary with public commands, and links
//! only the database's client. Each of its `parts` gets a `Shell` with a new temporary directory.
//! A part is a future that owns its processes, so dropping it, as a signal does, ends them.

mod cluster;
mod load;
mod parts;
mod ports;
mod process;
mod relay;
mod report;
mod shell;
mod wait;

use std::process::ExitCode;

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum as _};
use cli_base::note;
use cli_base::process::{Signals, runtime};
use rustix::process::Signal;

use crate::parts::{Part, Tour};
use crate::report::{Detail, Report};
use crate::shell::Shell;

/// Run every system, break something in each, and check the result
///
/// Each part starts real processes of this program in a temporary directory, on free loopback
/// ports, and removes them when it ends. The exit code is 1 if a check fails.
#[derive(Args, Debug)]
pub struct DemoArgs {
    /// Run only this part, and show the commands that it runs
    #[arg(value_enum, value_name = "NAME")]
    part: Option<Part>,
    /// Also tamper with each part's data, to show that its checks can fail
    #[arg(long)]
    plant_fault: bool,
}

/// Runs `kontiki demo` on a runtime of its own.
///
/// # Errors
///
/// If a part cannot be run to its end. A failed check is not an error, but exit code 1.
pub fn run(args: &DemoArgs) -> Result<ExitCode> {
    process::adopt_orphans()?;
    runtime()?.block_on(run_parts(args))
}

async fn run_parts(args: &DemoArgs) -> Result<ExitCode> {
    let mut signals = Signals::new()?;
    let (parts, detail) = match &args.part {
        Some(part) => (std::slice::from_ref(part), Detail::Commands),
        None => (Part::value_variants(), Detail::Steps),
    };
    let report = Report::new(detail);
    for part in parts {
        report.heading(part.title(), &part.name());
        let shell = Shell::new(&report)?;
        let tour = Tour { shell: &shell, report: &report, plants_fault: args.plant_fault };
        let interruption = tokio::select! {
            ended = part.run(tour) => {
                ended.with_context(|| format!("cannot finish the part `{}`", part.name()))?;
                None
            }
            signal = signals.next() => Some(signal),
            () = cli_base::output::closed() => Some(Signal::PIPE),
        };
        shell.close()?;
        if let Some(signal) = interruption {
            note!("interrupted: the tour's processes and files are removed");
            return Ok(ExitCode::from(u8::try_from(128 + signal.as_raw())?));
        }
    }
    Ok(report.finish())
}
