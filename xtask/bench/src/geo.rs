//! `cargo xtask bench geo`: latency and failover time of each lease policy across regions.
//!
//! Five nodes, three of them in one region and one in each of two others. The leader's region
//! sets the round trip to the nearest majority: 0.2, 30 or 100 ms. Clients are on the leader's
//! machine, except in `readers.rs`. Real processes run in network namespaces connected by
//! `bench/link`, where the machine allows that. The leaders' policies are also measured in the
//! simulator, which does not model CPU time and needs no root.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use clap::ValueEnum;
use serde::{Deserialize, Serialize};
use xtask::sh;

use crate::BenchArgs;
use crate::report::Table;
use crate::rows::Rows;

mod cluster;
mod readers;
mod table;

use cluster::Cluster;

/// Clients of the mixed load; nine in ten of their operations are reads.
const MIXED_CLIENTS: u32 = 64;

/// How leaders serve reads, by the names that operators use.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Policy {
    /// `ReadIndex`: a quorum round for each batch of reads.
    Off,
    /// A new leader waits for the old lease.
    WaitOut,
    /// Followers promise not to elect another leader.
    Promised,
    /// The log is the lease.
    Log,
    /// The same, and followers hold read leases.
    Everywhere,
}

impl Policy {
    const ALL: [Self; 5] = [Self::Off, Self::WaitOut, Self::Promised, Self::Log, Self::Everywhere];

    const fn name(self) -> &'static str {
        match self {
            Self::Off => "off",
            Self::WaitOut => "wait-out",
            Self::Promised => "promised",
            Self::Log => "log",
            Self::Everywhere => "everywhere",
        }
    }

    /// What it is, for a person who sees the plot.
    const fn title(self) -> &'static str {
        match self {
            Self::Off => "off: ReadIndex",
            Self::WaitOut => "wait-out: a new leader waits for the old lease of 2 s",
            Self::Promised => "promised: followers refuse votes for an election timeout",
            Self::Log => "log: the log is the lease (2 s)",
            Self::Everywhere => "everywhere: as log, and followers hold read leases",
        }
    }
}

/// What was measured with one policy.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Measured {
    policy: String,
    places: Vec<Place>,
    /// Writes a second of [`MIXED_CLIENTS`], with the nearest majority 30 ms away.
    mixed_writes: f64,
    failover: Failover,
}

/// Latencies at a leader whose nearest majority is so far away.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
struct Place {
    round_trip_ms: f64,
    read_p50_ms: f64,
    read_p99_ms: f64,
    write_p50_ms: f64,
    write_p99_ms: f64,
    /// Latencies of a single sequential client. Not measured in the simulator, which has no CPU
    /// contention.
    #[serde(default)]
    single: Option<Single>,
}

/// How long one client waits for a GET: median and 99th percentile in milliseconds.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
struct Single {
    kontiki: [f64; 2],
    /// A Redis beside the leader, asked in turn with it.
    redis: Option<[f64; 2]>,
}

/// What succeeded around a leader's death; times count from there.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct Failover {
    bucket_ms: f64,
    first_ms: f64,
    reads: Vec<u32>,
    writes: Vec<u32>,
    leader_ms: Option<f64>,
    read_ms: Option<f64>,
    write_ms: Option<f64>,
    /// Of the reads in a new leader's first second, the share answered within 10 ms.
    served_at_once: Option<f64>,
}

/// One panel, as the program that draws it reads it.
#[derive(Debug, Serialize)]
struct Panel<'a> {
    name: &'a str,
    #[serde(flatten)]
    failover: &'a Failover,
}

pub(crate) fn run(args: &BenchArgs) -> Result<Vec<Table>> {
    let can_link = cluster::can_link();
    let mut tables = Vec::new();
    if args.wants(Rows::Leases) {
        tables.push(leases(args, can_link)?);
    }
    if args.wants(Rows::Readers) && can_link {
        let policies = [Policy::Everywhere, Policy::Log];
        let measured = measure(&policies, |cluster| cluster.measure_readers(args.quick))?;
        tables.push(readers::table(args, &measured[0], &measured[1])?);
    }
    Ok(tables)
}

/// Latency at the leader, and failover.
fn leases(args: &BenchArgs, can_link: bool) -> Result<Table> {
    let chosen = |policy: &Policy| match args.policy.is_empty() {
        // That policy is reported in its own section.
        true => *policy != Policy::Everywhere,
        false => args.policy.contains(policy),
    };
    let policies: Vec<Policy> = Policy::ALL.into_iter().filter(chosen).collect();
    let simulated = simulate()?;
    let mut measured = match can_link {
        true => measure(&policies, |cluster| cluster.measure(args.quick))?,
        false => Vec::new(),
    };
    let directory = crate::directory()?;
    if args.resume {
        keep_earlier(&directory.join("geo-real.json"), &mut measured)?;
    }
    for (name, results) in [("geo-real", &measured), ("geo-simulated", &simulated)] {
        let path = directory.join(format!("{name}.json"));
        fs::write(&path, serde_json::to_string(results)? + "\n")?;
        if !results.is_empty() {
            draw(results, &crate::plot::images(args.dry)?, name)?;
        }
    }
    Ok(table::table(args, &measured, &simulated))
}

/// Adds what an earlier run has measured with other policies.
fn keep_earlier(path: &Path, measured: &mut Vec<Measured>) -> Result<()> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let earlier: Vec<Measured> = serde_json::from_str(&text)?;
    for result in earlier {
        if measured.iter().all(|it| it.policy != result.policy) {
            measured.push(result);
        }
    }
    measured.sort_by_key(|it| Policy::ALL.iter().position(|of| of.name() == it.policy));
    Ok(())
}

/// The same in the simulated world.
fn simulate() -> Result<Vec<Measured>> {
    let clients = MIXED_CLIENTS.to_string();
    let words = ["run", "--quiet", "--profile", "sim", "--package", "raft-sim"];
    let built_by_cargo = || {
        let mut command = Command::new(sh::cargo());
        command.args(words).arg("--");
        command
    };
    let output = crate::prebuilt("raft-sim")
        .map_or_else(built_by_cargo, Command::new)
        .args(["--regions", &clients])
        .current_dir(sh::root())
        .stderr(Stdio::inherit())
        .output()
        .context("cannot run the simulator")?;
    ensure!(output.status.success(), "the simulation: {}", output.status);
    let text = String::from_utf8(output.stdout)?;
    let lines = text.lines();
    lines.map(|line| serde_json::from_str(line).with_context(|| line.to_owned())).collect()
}

/// Starts a cluster with each policy in turn, and measures it.
fn measure<T>(policies: &[Policy], of: impl Fn(&mut Cluster<'_>) -> Result<T>) -> Result<Vec<T>> {
    let link = crate::build_peer("link")?;
    let loader = crate::build_peer("loader")?;
    let kontiki = crate::build_kontiki()?;
    let regions = cluster::Regions::join(&link)?;
    let mut measured = Vec::new();
    for policy in policies {
        eprintln!("{}", policy.name());
        let mut cluster = Cluster::start(&regions, &kontiki, &loader, *policy)
            .with_context(|| format!("a cluster with leases: {}", policy.name()))?;
        measured.push(of(&mut cluster).context(policy.name())?);
    }
    regions.part()?;
    Ok(measured)
}

/// Draws the series of all policies below each other.
fn draw(results: &[Measured], images: &Path, name: &str) -> Result<PathBuf> {
    let panel = |policy: Policy| {
        let found = results.iter().find(|it| it.policy == policy.name())?;
        Some(Panel { name: policy.title(), failover: &found.failover })
    };
    let panels: Vec<Panel<'_>> = Policy::ALL.into_iter().filter_map(panel).collect();
    let path = images.join(format!("{name}.svg"));
    crate::plot::draw("failover", &panels, &path)?;
    Ok(path)
}
