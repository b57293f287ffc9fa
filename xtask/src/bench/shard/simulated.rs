//! More and more groups on real nodes, and more and more simulated nodes.

use std::process::Command;
use std::thread;
use std::time::Duration;

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};

use super::Cluster;
use crate::bench::process::resident_bytes;
use crate::bench::systems::Programs;
use crate::bench::{directory, plot};
use crate::sh;

const GROUPS: [u64; 6] = [1, 10, 30, 100, 300, 1_000];
/// With three nodes each.
const SIMULATED_GROUPS: [u64; 5] = [1, 3, 10, 30, 100];
/// For so long nothing is asked before groups count as idle, and for so long they are measured then.
const IDLE: Duration = Duration::from_secs(10);

/// What three nodes take together while nobody asks them anything.
#[derive(Debug)]
pub(super) struct Idle {
    pub(super) groups: f64,
    pub(super) percent: f64,
    pub(super) megabytes: f64,
}

/// What `shard-sim --groups` says.
#[derive(Debug, Deserialize)]
pub(super) struct Simulated {
    pub(super) nodes: f64,
    pub(super) writes: f64,
    pub(super) transfers: f64,
    pub(super) rebalance: f64,
}

#[derive(Debug)]
pub(super) struct Growth {
    pub(super) idle: Vec<Idle>,
    pub(super) simulated: Vec<Simulated>,
}

impl Growth {
    pub(super) fn measure(programs: &Programs, quick: bool) -> Result<Self> {
        let count = if quick { 2 } else { usize::MAX };
        let real = GROUPS.iter().take(count).map(|it| idle(programs, *it));
        let simulated = SIMULATED_GROUPS.into_iter().take(count).map(simulate);
        Ok(Self {
            idle: real.collect::<Result<_>>()?,
            simulated: simulated.collect::<Result<_>>()?,
        })
    }

    pub(super) fn draw(&self, dry: bool) -> Result<()> {
        let idle: Vec<_> = self.idle.iter().map(|it| [it.groups, it.percent]).collect();
        let line = |name: &str, value: fn(&Simulated) -> f64| {
            let points: Vec<_> = self
                .simulated
                .iter()
                .map(|it| [it.nodes, value(it)])
                .collect();
            json!([name, points])
        };
        let chart = |title: &str, x: &str, y: &str, lines: &[Value]| json!({ "title": title, "x": x, "y": y, "lines": lines });
        let rates = [
            line("writes to one key", |it| it.writes),
            line("transactions on two", |it| it.transfers),
        ];
        let charts = [
            chart(
                "Three real nodes, idle",
                "groups",
                "% of a core",
                &[json!(["", idle])],
            ),
            chart("Simulated: throughput", "nodes", "a second", &rates),
            chart(
                "Simulated: one more group joins",
                "nodes",
                "seconds",
                &[line("", |it| it.rebalance)],
            ),
        ];
        let images = if dry {
            directory()?
        } else {
            sh::root().join("docs/images")
        };
        plot::draw("growth", &charts, &images.join("groups.svg"))
    }
}

fn idle(programs: &Programs, groups: u64) -> Result<Idle> {
    let cluster = Cluster::start(programs)?;
    if groups > 1 {
        cluster.shard(&["join", "2", "--count", &(groups - 1).to_string()])?;
    }
    thread::sleep(IDLE);
    let idle = Idle {
        groups: groups as f64,
        percent: cluster.usage(IDLE),
        megabytes: resident_bytes(&cluster.running.pids()) as f64 / 1e6,
    };
    eprintln!("  {idle:?}");
    Ok(idle)
}

fn simulate(groups: u64) -> Result<Simulated> {
    let output = Command::new(sh::cargo())
        .args(["run", "--quiet", "--release", "--package", "shard-sim"])
        .args(["--", "--groups", &groups.to_string()])
        .current_dir(sh::root())
        .output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(
        output.status.success(),
        "{groups} simulated groups: {error}"
    );
    let simulated = serde_json::from_slice(&output.stdout)?;
    eprintln!("  {simulated:?}");
    Ok(simulated)
}
