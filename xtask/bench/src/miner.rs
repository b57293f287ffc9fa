//! The miner: its kernels against the `sha2` crate, and a pool against plain hashing threads.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use xtask::sh;

use crate::BenchArgs;
use crate::report::{Row, Table, median};

/// Million hashes per second on one core that are aimed for: problem, its name, the plain
/// code that it is compared with, the aim.
const PROBLEMS: [(&str, &str, [&str; 2], f64); 2] = [
    (
        "cmu",
        "SHA-256 message hashes, one core",
        ["sha2, digits in place", "format! and sha2"],
        60.0,
    ),
    ("bitcoin", "headers, one core", ["sha2 twice", ""], 30.0),
];
const KERNELS: [&str; 4] = ["sha-ni", "avx512", "avx2", "portable"];
/// What a pool should make of its workers.
const EFFICIENCY: f64 = 0.97;
const RUNS_PER_ROUND: usize = 10;

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    let (span, seconds) = if args.quick { ("200", "3") } else { ("1500", "10") };
    let mut rows = kernel_rows(&lines(&build("miner-kernels", "speeds")?, &[span])?)?;
    let rounds = args.rounds.to_string();
    let pool = build("miner", "pool")?;
    rows.extend(pool_rows(&lines(&pool, &[seconds, &rounds])?)?);
    let method = "\
                  *Kernels*: one thread, best of five rounds, for every kernel that the CPU\n\
                  supports and for plain code using the `sha2` crate (which uses the SHA\n\
                  instructions), all in one process. Rows with a target show the fastest kernel,\n\
                  which is the one that the miner selects.\n\
                  \n\
                  *Pool*: two single-threaded workers run a job of several seconds over LSP,\n\
                  each through an in-process relay with a 50 ms round trip and no loss. The\n\
                  baseline is two bare threads hashing the same nonces, before and after. The\n\
                  server and its verification share the same two cores. Figures are medians. A\n\
                  *small job* is 0.2 s of work for both workers, timed including a local\n\
                  connect. The *20 jobs* come from one client over one connection, each as large\n\
                  as the other client's single job.\n\
                  \n\
                  *Killed*: server and workers are separate processes without the relay, and\n\
                  time out a peer after one second (`--epoch-ms 200`). SIGKILL comes halfway\n\
                  through a job. A new server starts at once on the same data directory, and new\n\
                  workers start when the old ones have exited. The baseline is the job's time\n\
                  with ideal recovery, which loses no work."
        .to_owned();
    Ok(Table {
        name: "miner",
        title: "The miner",
        method,
        rows,
        command: format!("cargo xtask bench miner --rounds {}", args.rounds),
    })
}

/// The rows of the summary: the kernels.
///
/// A shared core changes its speed from second to second, so kernels and peers alternate in many
/// short runs, and the best rate of each counts.
pub(crate) fn headlines(args: &BenchArgs) -> Result<Vec<Row>> {
    let program = build("miner-kernels", "speeds")?;
    let runs = (0..RUNS_PER_ROUND * args.rounds).map(|_| lines(&program, &["100"]));
    kernel_rows(&runs.collect::<Result<Vec<_>>>()?.concat())
}

/// Builds an example, and returns its path.
fn build(package: &str, example: &str) -> Result<PathBuf> {
    let build = ["build", "--quiet", "--release", "--package", package, "--example", example];
    sh::run_cargo(&build, &[])?;
    Ok(sh::root().join("target/release/examples").join(example))
}

/// The JSON that a program prints.
fn lines(program: &Path, args: &[&str]) -> Result<Vec<Value>> {
    let output = Command::new(program).args(args).output();
    let output = output.with_context(|| program.display().to_string())?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let trouble = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: {trouble}", program.display());
    eprint!("{text}");
    let values = text.lines().map(serde_json::from_str);
    Ok(values.collect::<Result<_, _>>()?)
}

fn kernel_rows(lines: &[Value]) -> Result<Vec<Row>> {
    let speed = |problem: &str, name: &str| {
        lines
            .iter()
            .filter(|line| line["problem"] == problem && line["name"] == name)
            .filter_map(|line| line["per_second"].as_f64())
            .max_by(f64::total_cmp)
            .map(|speed| speed / 1e6)
    };
    let mut rows = Vec::new();
    for (problem, what, peers, aim) in PROBLEMS {
        let speeds = KERNELS.map(|kernel| speed(problem, kernel));
        let best = speeds.into_iter().flatten().max_by(f64::total_cmp);
        let best = best.with_context(|| format!("no kernel result for {problem}"))?;
        for (number, peer) in peers.into_iter().enumerate().filter(|(_, peer)| !peer.is_empty()) {
            let pair = (Some(best), speed(problem, peer));
            let mut row = Row::at_least(what, pair, peer, 1.0).reported();
            row.unit = "M/s".to_owned();
            if number == 0 {
                row.aim = format!(">= {aim:.0} M/s");
                row.met = Some(best >= aim);
            }
            rows.push(row);
        }
        for (kernel, speed) in KERNELS.into_iter().zip(speeds).filter(|(_, s)| s.is_some()) {
            let what = format!("{what}, {kernel}");
            let mut row = Row::at_least(&what, (speed, None), "", 1.0).reported();
            row.unit = "M/s".to_owned();
            rows.push(row);
        }
    }
    Ok(rows)
}

fn pool_rows(lines: &[Value]) -> Result<Vec<Row>> {
    let of = |what: &str| {
        let found = lines.iter().find(|line| line["what"] == what);
        found.with_context(|| format!("the pool benchmark reported no {what}"))
    };
    let (latency, fairness) = (of("latency")?, of("fairness")?);
    let (worker, server) = (of("killed worker")?, of("killed server")?);
    let seconds = |what: &str, kontiki: &Value, peer: &Value, name: &str| {
        let pair = (kontiki.as_f64(), peer.as_f64());
        let mut row = Row::at_most(what, pair, name, "s").reported();
        row.unit = "s".to_owned();
        row
    };
    let (bare, free) = ("two bare threads", "ideal recovery");
    Ok(vec![
        efficiency_row(lines),
        seconds("a small job, the pool idle", &latency["alone"], &latency["raw"], bare),
        seconds("a small job, behind a huge one", &latency["behind"], &latency["raw"], bare),
        seconds(
            "a job beside 20 of another client",
            &fairness["beside"],
            &fairness["alone"],
            "the pool idle",
        ),
        seconds(
            "a job, one of two workers killed halfway",
            &worker["took"],
            &worker["ideal"],
            free,
        ),
        seconds("a job, the server killed halfway", &server["took"], &server["ideal"], free),
    ])
}

fn efficiency_row(lines: &[Value]) -> Row {
    let rate = |what: &str| {
        let rates = lines
            .iter()
            .filter(|line| line["what"] == "efficiency")
            .filter_map(|line| Some(line["nonces"].as_f64()? / line[what].as_f64()? / 1e6));
        median(rates.collect())
    };
    let pair = (rate("pool"), rate("raw"));
    let mut row = Row::at_least("a pool of two workers, 50 ms away", pair, "two bare threads", 1.0);
    row.unit = "M/s".to_owned();
    row.aim = format!(">= {EFFICIENCY} x");
    row.met = row.ratio.map(|ratio| ratio >= EFFICIENCY);
    row
}
