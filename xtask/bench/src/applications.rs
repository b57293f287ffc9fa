//! Real client libraries and job queues with default settings, beside one synced Valkey.

use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use xtask::compat::{self, Application};
use xtask::sh;

use crate::BenchArgs;
use crate::process::cpu_time;
use crate::report::{Row, Table, median};
use crate::systems::{Programs, Running, System};

/// The measured time of one run. A second of warm-up precedes it.
const SECONDS: u64 = 3;

/// The peer, and then Kontiki with one group and with three.
const SYSTEMS: [System; 3] = [System::Valkey, System::Kontiki3, System::Sharded];

/// A driver in `applications/` with its argument.
struct Program {
    name: &'static str,
    driver: &'static str,
    argument: &'static str,
    /// The least ratios on one group and on three.
    aims: [f64; 2],
}

#[rustfmt::skip]
const PROGRAMS: [Program; 6] = [
    Program { name: "ioredis, web requests", driver: "ioredis.js", argument: "web", aims: [0.5, 0.25] },
    Program { name: "ioredis, transactions", driver: "ioredis.js", argument: "transactions", aims: [0.5, 0.25] },
    Program { name: "ioredis, scripts among plain commands", driver: "ioredis.js", argument: "scripts", aims: [0.35, 0.15] },
    Program { name: "BullMQ jobs", driver: "bullmq.js", argument: "50", aims: [0.5, 0.25] },
    Program { name: "Sidekiq jobs, 25 busy workers", driver: "sidekiq.rb", argument: "25,200", aims: [0.5, 0.25] },
    Program { name: "Sidekiq jobs, 500 mostly idle workers", driver: "sidekiq.rb", argument: "500,20", aims: [0.5, 0.25] },
];

struct Sample {
    per_second: f64,
    p99_ms: f64,
    /// The servers' CPU time for one operation.
    cpu_us: f64,
}

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    ensure!(System::Valkey.is_available(), "the applications need their peer");
    [Application::Bullmq, Application::Sidekiq].into_iter().try_for_each(compat::install)?;
    let (programs, seconds) = (Programs::build()?, args.seconds_or(SECONDS));
    let wanted = PROGRAMS.iter().filter(|it| args.wants_shape(it.name) && args.needs(it.name));
    let mut all = Vec::from_iter(wanted.map(|it| (it, SYSTEMS.map(|_| Vec::new()))));
    for round in 1..=args.rounds {
        eprintln!("round {round} of {}", args.rounds);
        let running = SYSTEMS.iter().map(|it| programs.start(*it)).collect::<Result<Vec<_>>>()?;
        for (program, samples) in &mut all {
            for (running, samples) in running.iter().zip(samples) {
                samples.push(program.measure(running, seconds).context(program.name)?);
            }
        }
    }
    Ok(Table {
        name: "applications",
        title: "Applications",
        method: method(seconds),
        rows: all.iter().flat_map(|(program, samples)| program.rows(samples)).collect(),
        command: args.command(&[]),
    })
}

fn method(seconds: u64) -> String {
    format!(
        "One client process with default settings connects to one of three nodes, or to one process of\n\
         {} with `appendfsync always`. It is measured for {seconds} s after 1 s of warm-up.\n\
         \n\
         ioredis has 200 operations in flight on its one connection. A *web request* reads a session, counts the\n\
         request in a transaction, and reads three cached pages with `MGET`; every tenth also stores a page and\n\
         publishes that. A *transaction* is `INCR` and `EXPIRE`. The third load sends `GET`, a rate limiter's\n\
         script and `SET` in turn.\n\
         \n\
         The job queues run chains of empty jobs, each of which enqueues its successor. BullMQ runs 50 jobs\n\
         of 200 chains at once. Sidekiq has 25 threads for 200 chains, or 500 threads for 20. The latency of a\n\
         job runs from its submission to its start. The last column shows Kontiki / peer.",
        System::Valkey.version()
    )
}

impl Program {
    /// Runs the driver on an empty database. Its last line has the operations per second, their p99,
    /// and the number of all operations.
    fn measure(&self, running: &Running, seconds: u64) -> Result<Sample> {
        let (port, pids) = (running.resp_port.context("no RESP listener")?, running.pids());
        crate::systems::ask(port, &["FLUSHALL"])?;
        let driver = sh::root().join("xtask/bench/src/applications").join(self.driver);
        let interpreter =
            if driver.extension().is_some_and(|it| it == "rb") { "ruby" } else { "node" };
        let before = cpu_time(&pids);
        let output = Command::new(interpreter)
            .arg(driver)
            .args([&format!("redis://127.0.0.1:{port}"), &seconds.to_string(), self.argument])
            .env("NODE_PATH", compat::node_modules())
            .stderr(Stdio::inherit())
            .output()
            .with_context(|| format!("cannot run {interpreter}"))?;
        ensure!(output.status.success(), "{}: {}", self.driver, output.status);
        let cpu = cpu_time(&pids).saturating_sub(before);
        let text = String::from_utf8_lossy(&output.stdout);
        let figures = text.lines().last().unwrap_or_default().split(' ').map(str::parse);
        let figures =
            figures.collect::<Result<Vec<f64>, _>>().ok().and_then(|it| it.try_into().ok());
        let [per_second, p99_ms, count]: [f64; 3] =
            figures.with_context(|| format!("{} printed {text:?}", self.driver))?;
        eprintln!(
            "  {}, {}: {per_second:.0}/s, p99 {p99_ms:.1} ms",
            self.name,
            running.system.name()
        );
        Ok(Sample { per_second, p99_ms, cpu_us: cpu.as_secs_f64() * 1e6 / count })
    }

    /// The rate and the p99 on one group, and on three.
    fn rows(&self, [peer, one, three]: &[Vec<Sample>; 3]) -> Vec<Row> {
        let mut rows = Vec::new();
        for ((topology, ours), aim) in
            [("1 group", one), ("3 groups", three)].into_iter().zip(self.aims)
        {
            let medians = |of: fn(&Sample) -> f64| {
                [ours, peer].map(|side| median(side.iter().map(of).collect())).into()
            };
            let what = format!("{}, {topology}", self.name);
            let rate = Row::at_least(&what, medians(|it| it.per_second), "Valkey", aim);
            let p99 =
                Row::at_most(&format!("{what}: p99"), medians(|it| it.p99_ms), "Valkey", "ms");
            let cpu = medians(|it| it.cpu_us);
            rows.extend([rate, p99.reported()].map(|it| it.with_column("CPU, us/op", cpu)));
        }
        rows
    }
}
