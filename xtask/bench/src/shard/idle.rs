//! What idle groups cost three real nodes.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use crate::BenchArgs;
use crate::process::{cpu_percent, resident_bytes, threads, wait_until, wait_until_idle};
use crate::report::{Row, Table, number};
use crate::rows::Rows;
use crate::systems::{Programs, Running, System, ask};

const GROUPS: u64 = 1_000;
/// The number of threads is compared with this many groups, which give every node some to lead.
const FEW_GROUPS: u64 = 10;
/// Time for groups to quiesce, and then the duration of the measurement.
const IDLE: Duration = Duration::from_secs(10);

/// Totals over the three nodes.
#[derive(Debug)]
struct Idle {
    cpu_percent: f64,
    megabytes: f64,
    threads: f64,
    restart_seconds: f64,
}

pub(super) fn run(programs: &Programs, args: &BenchArgs) -> Result<Table> {
    let groups = if args.quick { GROUPS / 10 } else { GROUPS };
    let (few, many) = (measure(programs, FEW_GROUPS)?, measure(programs, groups)?);
    let row = |what, of: fn(&Idle) -> f64, unit| {
        let what = format!("{} idle groups: {what}", number(Some(groups as f64)));
        let both = (Some(of(&many)), Some(of(&few)));
        Row::at_most(&what, both, &format!("{FEW_GROUPS} groups"), unit)
    };
    Ok(Table {
        name: "shard-idle",
        title: "Idle groups",
        method: format!(
            "Three nodes with a replica of every group, no keys and no clients. The groups get {seconds} s to\n\
             quiesce, and CPU time is measured for the next {seconds} s. Figures are totals over the nodes.\n\
             A *restart* follows a SIGKILL of all nodes, and ends when every group has served a read.",
            seconds = IDLE.as_secs()
        ),
        rows: vec![
            row("CPU time", |it| it.cpu_percent, "% of a core").with_at_most(5.0),
            row("memory", |it| it.megabytes, "MB").with_at_most(600.0),
            row("threads", |it| it.threads, "").with_ratio_at_most(1.0),
            row("restart", |it| it.restart_seconds, "s").reported(),
        ],
        command: args.command_once(&[Rows::Idle]),
    })
}

fn measure(programs: &Programs, groups: u64) -> Result<Idle> {
    let mut running = programs.start(System::Kontiki3)?;
    let count = (groups - 1).to_string();
    programs.client(&running, &["shard", "join", "2", "--count", &count])?;
    let pids = running.pids();
    wait_until_idle(&pids);
    thread::sleep(IDLE);
    let idle = Idle {
        cpu_percent: cpu_percent(&pids, IDLE),
        megabytes: resident_bytes(&pids) as f64 / 1e6,
        threads: threads(&pids) as f64,
        restart_seconds: restart(programs, &mut running)?,
    };
    eprintln!("  {groups} groups: {idle:?}");
    Ok(idle)
}

fn restart(programs: &Programs, running: &mut Running) -> Result<f64> {
    running.kill()?;
    let began = Instant::now();
    programs.start_again(running)?;
    let port = running.resp_port.context("Kontiki speaks RESP")?;
    wait_until(
        "a read of all groups",
        || Ok(ask(port, &["DBSIZE"]).is_ok_and(|size| size == "0")),
    )?;
    Ok(began.elapsed().as_secs_f64())
}
