//! The CPU time of every family of Redis commands, in one region and in one Valkey.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::Result;

use super::loads::{FILL, LOADS, MEAN_RATIO_MAX};
use super::system::{System, valkey_version};
use crate::process::{Server, wait_until_idle};
use crate::report::Table;
use crate::rows::Rows;
use crate::sweep::client::{call, connect};
use crate::sweep::{CONNECTIONS, LARGE_VALUE_BYTES, PIPELINE, Subject, Sweep, VALUE_BYTES, mean};
use crate::systems::{clean, free_ports};
use crate::{BenchArgs, build_kontiki};

/// The hub merges writes after their replies.
const TAIL: Duration = Duration::from_millis(350);

/// Without Valkey, its column is empty.
pub(super) fn run(args: &BenchArgs, directory: &Path) -> Result<Table> {
    let (kontiki, systems) = (build_kontiki()?, System::installed());
    let (directory, mut sweep) = (directory.join("sweep"), Sweep::new(&LOADS, args, TAIL));
    for round in 1..=args.rounds {
        eprintln!("round {round} of the commands");
        clean(&directory)?;
        let started = systems.iter().map(|system| start(*system, &kontiki, &directory));
        let (_servers, mut subjects): (Vec<_>, Vec<_>) = started.collect::<Result<_>>()?;
        sweep.round(&mut subjects)?;
    }
    clean(&directory)?;
    let rows = sweep.rows("Valkey");
    let mean = mean("all commands, geometric mean", &rows);
    let rows = rows.into_iter().map(|(load, row)| match load.ratio_max {
        Some(ratio_max) => row.with_ratio_at_most(ratio_max),
        None => row,
    });
    Ok(Table {
        name: "geo-store-commands",
        title: "The geo store's commands beside Valkey",
        method: format!(
            "One region and one Valkey {} sync every write before they acknowledge it. Each has\n\
             100,000 strings, small hashes and small sets, and one hash and one set of 100,000\n\
             elements. A small value has {VALUE_BYTES} B, and a large one {} KiB. Each load runs for\n\
             {:?} on {CONNECTIONS} connections with pipelines of {PIPELINE}. Whole large collections are read\n\
             one at a time, and removals and new members are sent once for each key. The figures\n\
             are the server's CPU time per operation.",
            valkey_version(),
            LARGE_VALUE_BYTES >> 10,
            sweep.duration,
        ),
        rows: [mean.with_ratio_at_most(MEAN_RATIO_MAX)].into_iter().chain(rows).collect(),
        command: args.command(&[Rows::Commands]),
    })
}

fn start(system: System, kontiki: &Path, directory: &Path) -> Result<(Server, Subject)> {
    let directory = directory.join(if system == System::Valkey { "valkey" } else { "kontiki" });
    fs::create_dir_all(&directory)?;
    let port = free_ports()?;
    let is_ready = || call(&mut connect(port)?, &["EXISTS", "large"]).map(drop);
    let server = system.start(kontiki, (&directory, port), true, is_ready)?;
    let subject = Subject::new(server.pids(), port, &FILL)?;
    wait_until_idle(&subject.pids);
    Ok((server, subject))
}
