//! `BullMQ` and Sidekiq on three nodes, beside Valkey with `appendfsync always`.

use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

use xtask::compat::{self, Application};

use crate::process::{Server, cpu_time, wait_until};
use crate::report::{Row, Table, median};
use crate::systems::{Programs, System, clean, free_ports};
use crate::{BenchArgs, version_of};

const RATIO_MIN: f64 = 0.5;
const PEER: &str = "Valkey, appendfsync always";

/// The measured time of one run. A second of warm-up precedes it.
const SECONDS: u32 = 3;

/// Each framework with its name, its interpreter and its driver in `queues/`.
const FRAMEWORKS: [(Application, &str, &str, &str); 2] = [
    (Application::Bullmq, "BullMQ", "node", "bullmq.js"),
    (Application::Sidekiq, "Sidekiq", "ruby", "sidekiq.rb"),
];

struct Sample {
    per_second: f64,
    /// The server's CPU time for one job.
    cpu_us: f64,
}

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    ensure!(
        sh::have("valkey-server", &["--version"]),
        "valkey-server is not on PATH: conda-forge has it"
    );
    let programs = Programs::build()?;
    let seconds = if args.quick { 1 } else { SECONDS };
    let mut rows = Vec::new();
    for (application, name, interpreter, driver) in FRAMEWORKS {
        compat::install(application)?;
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for round in 1..=args.rounds {
            eprintln!("{name}, round {round}");
            let measure = |port, pids: &[u32]| measure((interpreter, driver), port, pids, seconds);
            let (valkey, port) = start_valkey(&programs)?;
            theirs.push(measure(port, &valkey.pids())?);
            drop(valkey);
            let kontiki = programs.start(System::Kontiki3)?;
            let port = kontiki.resp_port.context("no RESP listener")?;
            ours.push(measure(port, &kontiki.pids())?);
        }
        let medians = |of: fn(&Sample) -> f64| {
            let median = |samples: &[Sample]| median(samples.iter().map(of).collect());
            (median(&ours), median(&theirs))
        };
        let (what, rates) = (format!("{name} jobs, 3 nodes"), medians(|it| it.per_second));
        rows.push(Row::at_least(&what, rates, PEER, RATIO_MIN));
        let (what, cpu) = (format!("server CPU time: {name}"), medians(|it| it.cpu_us));
        rows.push(Row::at_most(&what, cpu, PEER, "us/job").reported());
    }
    let quick = if args.quick { " --quick" } else { "" };
    Ok(Table {
        name: "queues",
        title: "Job queues",
        method: method(seconds),
        rows,
        command: format!("cargo xtask bench queues --rounds {}{quick}", args.rounds),
    })
}

fn method(seconds: u32) -> String {
    let version = version_of("valkey-server", &["--version"]);
    let version = version.split(' ').find_map(|it| it.strip_prefix("v="));
    format!(
        "One worker process runs 200 chains of empty jobs: each job enqueues its successor, so\n\
         it costs one submission, one fetch and its completion. BullMQ runs 50 jobs at once,\n\
         and Sidekiq 25 threads. The worker connects to the leader, and jobs are counted for\n\
         {seconds} s after 1 s of warm-up. The peer is one process of Valkey {}. CPU time covers\n\
         all three nodes.",
        version.unwrap_or("of an unknown version")
    )
}

fn start_valkey(programs: &Programs) -> Result<(Server, u16)> {
    let (directory, port) = (programs.directory.join("valkey"), free_ports()?);
    clean(&directory)?;
    fs::create_dir_all(&directory)?;
    let mut command = Command::new("valkey-server");
    command
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1"])
        .args(["--appendonly", "yes", "--appendfsync", "always"])
        .args(["--save", "", "--auto-aof-rewrite-percentage", "0", "--dir"])
        .arg(&directory);
    let mut server = Server::start(&mut command, &directory.join("log"))?;
    wait_until("valkey-server", || {
        ensure!(!server.has_ended()?, "valkey-server ended: see its log");
        let words = ["-p", &port.to_string(), "ping"];
        let ping = Command::new("redis-cli").args(words).output()?;
        Ok(ping.stdout.starts_with(b"PONG"))
    })?;
    Ok((server, port))
}

/// Runs a driver. Its last line has the measured jobs per second, and the number of all jobs.
fn measure(
    (interpreter, driver): (&str, &str),
    port: u16,
    pids: &[u32],
    seconds: u32,
) -> Result<Sample> {
    let before = cpu_time(pids);
    let output = Command::new(interpreter)
        .arg(sh::root().join("xtask/bench/src/queues").join(driver))
        .args([format!("redis://127.0.0.1:{port}"), seconds.to_string()])
        .env("NODE_PATH", compat::node_modules())
        .stderr(Stdio::inherit())
        .output()
        .with_context(|| format!("cannot run {interpreter}"))?;
    ensure!(output.status.success(), "{driver}: {}", output.status);
    let cpu = cpu_time(pids).saturating_sub(before);
    let text = String::from_utf8_lossy(&output.stdout);
    let figures = text.lines().last().and_then(|line| line.split_once(' '));
    let (per_second, jobs) = figures.with_context(|| format!("{driver} printed {text:?}"))?;
    Ok(Sample {
        per_second: per_second.parse()?,
        cpu_us: cpu.as_secs_f64() * 1e6 / jobs.parse::<f64>()?,
    })
}
