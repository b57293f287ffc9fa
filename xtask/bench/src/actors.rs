//! The actors' runtime beside kameo, ractor and a bare tokio channel, in one run.

use std::process::Command;

use anyhow::{Context as _, Result, ensure};

use crate::report::{Row, Table, median};
use crate::{BenchArgs, build_peer};

const LOCAL: &str = "messages from one sender to one actor";
const REMOTE: &str = "messages between two nodes, on loopback";
const CHANNEL: &str = "a bare channel";

/// What is measured, and how many messages that takes for about a second.
const RUNTIMES: [(&str, u64); 5] = [
    ("kontiki", 20_000_000),
    ("tokio", 20_000_000),
    ("kameo", 5_000_000),
    ("ractor", 5_000_000),
    ("kontiki-remote", 3_000_000),
];

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    let program = build_peer("actors-bench")?;
    let mut results: [Vec<f64>; 5] = Default::default();
    for _ in 0..args.rounds {
        for ((runtime, messages), results) in RUNTIMES.iter().zip(&mut results) {
            let is_needed = match *runtime {
                "kontiki" => args.needs(LOCAL),
                "kontiki-remote" => args.needs(REMOTE),
                "tokio" => args.needs_peer(CHANNEL),
                peer => args.needs_peer(peer),
            };
            if !is_needed {
                continue;
            }
            let messages = if args.quick { messages / 5 } else { *messages };
            let mut command = Command::new(&program);
            command.args(["--runtime", runtime, "--messages", &messages.to_string()]);
            let speed = measure(&mut command, "per_second")?;
            eprintln!("  {runtime}: {speed:.0}/s");
            results.push(speed);
        }
    }
    let [ours, bare, kameo, ractor, remote] = results.map(median);
    let mut first = Row::at_least(LOCAL, (ours, bare), CHANNEL, 0.5);
    ">= 10 M, and 0.5 x".clone_into(&mut first.aim);
    first.met = first.met.zip(ours).map(|(met, ours)| met && ours >= 1e7);
    let mut far = Row::at_least(REMOTE, (remote, None), "", 1.0);
    ">= 1 M".clone_into(&mut far.aim);
    far.met = remote.map(|remote| remote >= 1e6);
    Ok(Table {
        name: "actors",
        title: "Actors",
        method: "\
                 One task sends integers to one actor as fast as possible, on two threads. The\n\
                 time ends when the last message is handled. Mailboxes hold 16,384 messages;\n\
                 ractor's are unbounded."
            .to_owned(),
        rows: vec![
            first,
            Row::at_least(LOCAL, (ours, kameo), "kameo", 1.0),
            Row::at_least(LOCAL, (ours, ractor), "ractor", 1.0),
            far,
        ],
        command: format!("cargo xtask bench actors --rounds {}", args.rounds),
    })
}

/// Runs a program that prints JSON, and takes a number out of it.
pub(super) fn measure(command: &mut Command, field: &str) -> Result<f64> {
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let said = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{command:?}: {said}");
    let json: serde_json::Value = serde_json::from_str(text.trim())?;
    json.get(field).and_then(serde_json::Value::as_f64).context(text)
}
