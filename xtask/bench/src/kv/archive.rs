//! The cost of continuous archiving to the write throughput.

use std::process::Command;

use anyhow::{Result, ensure};

use crate::BenchArgs;
use crate::kv::resp::{Route, Test};
use crate::kv::{KEYS, VALUE_BYTES};
use crate::measure::Tools;
use crate::process::wait_until_idle;
use crate::report::{Row, Table, median};
use crate::rows::Rows;
use crate::systems::{Programs, System, clean};

/// Long enough for several restore points.
const SECONDS: u64 = 10;

pub(super) fn run(programs: &Programs, args: &BenchArgs) -> Result<Table> {
    let mut rows = Vec::new();
    for (what, groups) in [("1 group", 1), ("3 groups", 3)] {
        let mut rates = [Vec::new(), Vec::new()];
        // Neither always runs first.
        for archives in (0..args.rounds).flat_map(|round| [round % 2 != 1, round % 2 == 1]) {
            rates[usize::from(archives)].push(rate(programs, args, groups, archives)?);
        }
        let [without, with] = rates.map(median);
        let what = format!("SET with an archive, pipeline 16, {what}");
        rows.push(Row::at_least(&what, (with, without), "without", 0.9));
    }
    Ok(Table {
        name: "kv-archive",
        title: "Continuous archiving",
        method: "Three nodes archive to a directory on their disk, with the default settings."
            .to_owned(),
        rows,
        command: args.command(&[Rows::Archive]),
    })
}

fn rate(programs: &Programs, args: &BenchArgs, groups: u32, archives: bool) -> Result<f64> {
    let directory = programs.directory.join("archive");
    clean(&directory)?;
    let location = directory.display().to_string();
    let flags = if archives { vec!["--archive", &location] } else { Vec::new() };
    let system = if groups == 1 { System::Kontiki3 } else { System::Sharded };
    let running = programs.start_groups(system, &flags, groups)?;
    programs.fill_random(&running, KEYS, VALUE_BYTES)?;
    wait_until_idle(&running.pids());
    let (tools, seconds) = (Tools::new(programs.loader.clone()), args.seconds_or(SECONDS));
    let sample = Test::SetPipelined.measure(&tools, &running, Route::Leader, seconds)?;
    if archives {
        let listed =
            Command::new(&programs.kontiki).args(["backup", "list", &location]).output()?;
        let text = String::from_utf8_lossy(&listed.stdout);
        ensure!(
            listed.status.success() && !text.contains("\ngap"),
            "the archive has a gap: {text}"
        );
    }
    Ok(sample.per_second)
}
