//! The memory of each data type, on one node beside one Valkey.

use std::time::Duration;

use anyhow::{Context as _, Result};

use crate::BenchArgs;
use crate::process::{resident_bytes, wait_until_idle_for};
use crate::report::{Row, Table};
use crate::sweep::{Load, Pace, Subject, load};
use crate::systems::{Programs, System};

const RATIO_MAX: f64 = 2.0;

/// Within this time after a load, a node compresses its watch history and releases free memory.
const REST: Duration = Duration::from_secs(5);

const DATA: [Load; 3] = [
    data(
        "2,000,000 entries of one stream",
        "XADD log * user # action login;XADD log * user # action pay",
    ),
    data("4,000,000 integers in one set", "SADD ids 1# 2# 3# 4#"),
    load(
        "100,000 sets of 20 integers",
        "SADD ids:# 1# 2# 3# 4# 5# 6# 7# 8# 9# 10# 11# 12# 13# 14# 15# 16# 17# 18# 19# 20#",
    )
    .paced(Pace::Once),
];

const fn data(name: &'static str, line: &'static str) -> Load {
    load(name, line).paced(Pace::Once).among(1_000_000)
}

/// Measures once, because memory hardly varies.
pub(super) fn run(programs: &Programs, args: &BenchArgs) -> Result<Table> {
    let mut rows = Vec::new();
    for data in DATA {
        eprintln!("memory of {}", data.name);
        let both = [programs.start(System::Kontiki1)?, programs.start(System::Valkey)?];
        let pids = both.each_ref().map(crate::systems::Running::pids);
        let empty = pids.each_ref().map(|pids| resident_bytes(pids));
        for running in &both {
            Subject::new(Vec::new(), running.resp_port.context("no RESP listener")?, &[data])?;
        }
        wait_until_idle_for(&pids.concat(), REST);
        let growth = |side: usize| {
            Some(resident_bytes(&pids[side]).saturating_sub(empty[side]) as f64 / 1e6)
        };
        let row = Row::at_most(data.name, (growth(0), growth(1)), "Valkey", "MB");
        rows.push(row.with_ratio_at_most(RATIO_MAX));
    }
    Ok(Table {
        name: "wide-memory",
        title: "Memory of streams and of sets of integers",
        method: format!(
            "The growth of one server's resident memory, once it has been idle for {} s after the load.\n\
             Kontiki's includes its watch history. Version: {}.",
            REST.as_secs(),
            System::Valkey.version()
        ),
        rows,
        command: args.command(&[]),
    })
}
