//! How the protocols scale with more and more simulated nodes.

use std::process::Command;

use anyhow::{Result, ensure};
use serde::Deserialize;
use serde_json::{Value, json};
use xtask::sh;

use crate::report::{Row, Table};
use crate::rows::Rows;
use crate::{BenchArgs, plot, prebuilt};

/// With three nodes each.
const GROUPS: [u64; 5] = [1, 3, 10, 30, 100];

/// The output of `shard-sim --groups`.
#[derive(Debug, Deserialize)]
struct Simulated {
    nodes: f64,
    writes: f64,
    transfers: f64,
    rebalance: f64,
}

pub(super) fn run(args: &BenchArgs) -> Result<Table> {
    let groups = &GROUPS[..if args.quick { 2 } else { GROUPS.len() }];
    let runs = groups.iter().copied().map(simulate);
    let runs = runs.collect::<Result<Vec<_>>>()?;
    draw(&runs, args.dry)?;
    let (small, large) = (&runs[0], &runs[runs.len() - 1]);
    let row = |what, of: fn(&Simulated) -> f64, unit| {
        let what = format!("{} simulated nodes: {what}", large.nodes);
        Row::at_most(&what, (Some(of(large)), Some(of(small))), "3 nodes", unit).reported()
    };
    Ok(Table {
        name: "shard-simulated",
        title: "Many simulated nodes",
        method: "Simulated nodes run the real migration and transaction code. Each group has\n\
            three nodes of its own, 200 keys and eight clients, and serves 250 requests\n\
            per second. This shows how the protocol scales, not hardware performance.\n\
            \n\
            ![Throughput and rebalancing time by nodes](../images/groups.svg)"
            .to_owned(),
        rows: vec![
            row("writes", |it| it.writes, "1/s"),
            row("two-key transactions", |it| it.transfers, "1/s"),
            row("rebalancing after adding a group", |it| it.rebalance, "s"),
        ],
        command: args.command_once(&[Rows::Simulated]),
    })
}

fn draw(runs: &[Simulated], dry: bool) -> Result<()> {
    let line = |name: &str, value: fn(&Simulated) -> f64| {
        let points: Vec<_> = runs.iter().map(|it| [it.nodes, value(it)]).collect();
        json!([name, points])
    };
    let chart = |title: &str, y: &str, lines: &[Value]| json!({ "title": title, "x": "nodes", "y": y, "lines": lines });
    let rates = [
        line("single-key writes", |it| it.writes),
        line("two-key transactions", |it| it.transfers),
    ];
    let charts = [
        chart("Throughput", "per second", &rates),
        chart("Rebalancing after adding a group", "seconds", &[line("", |it| it.rebalance)]),
    ];
    plot::draw("growth", &charts, &plot::images(dry)?.join("groups.svg"))
}

fn simulate(groups: u64) -> Result<Simulated> {
    let built_by_cargo = || {
        let mut command = Command::new(sh::cargo());
        command.args(["run", "--quiet", "--release", "--package", "shard-sim", "--"]);
        command
    };
    let output = prebuilt("shard-sim")
        .map_or_else(built_by_cargo, Command::new)
        .args(["--groups", &groups.to_string()])
        .current_dir(sh::root())
        .output()?;
    let error = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{groups} simulated groups: {error}");
    let simulated = serde_json::from_slice(&output.stdout)?;
    eprintln!("  {simulated:?}");
    Ok(simulated)
}
