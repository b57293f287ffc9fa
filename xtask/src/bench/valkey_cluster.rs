//! Redis Cluster as a peer: how fast it gives slots to an empty node.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use crate::bench::process::{Server, wait_until};
use crate::bench::systems::{clean, free_ports};
use crate::sh;

/// Slots that move. They take long there.
const SLOTS: u64 = 512;
const ALL_SLOTS: u64 = 16_384;

/// Fills one of two nodes and has it give some slots to the other; MB a second. `None` if Redis isn't installed.
pub(crate) fn move_slots(directory: &Path, keys: u64, value_bytes: u64) -> Result<Option<f64>> {
    if !sh::have("redis-server", &["--version"]) || !sh::have("redis-benchmark", &["--version"]) {
        return Ok(None);
    }
    let base = free_ports()?;
    let mut servers = Vec::new();
    for port in [base, base + 1] {
        let dir = directory.join(format!("redis-cluster-{port}"));
        // Else it is a member of the last round's cluster.
        clean(&dir)?;
        std::fs::create_dir_all(&dir)?;
        let mut command = Command::new("redis-server");
        command
            .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--dir"])
            .arg(&dir)
            .args(["--cluster-enabled", "yes", "--save", ""])
            .args(["--cluster-port", &(port + 2).to_string()])
            .args(["--appendonly", "yes", "--appendfsync", "always"]);
        servers.push(Server::start(&mut command, &dir.join("log"))?);
        wait_until("a node of Redis Cluster", || {
            Ok(ask(port, &["ping"]).is_ok_and(|answer| answer == "PONG"))
        })?;
    }
    ask(base, &["cluster", "addslotsrange", "0", "16383"])?;
    let (other, bus) = ((base + 1).to_string(), (base + 3).to_string());
    ask(base, &["cluster", "meet", "127.0.0.1", &other, &bus])?;
    wait_until("Redis Cluster", || {
        let know_all = |port| -> Result<bool> {
            let info = ask(port, &["cluster", "info"])?;
            Ok(info.contains("cluster_state:ok") && info.contains("cluster_known_nodes:2"))
        };
        Ok(know_all(base)? && know_all(base + 1)?)
    })?;
    let (port, count, bytes) = (base.to_string(), keys.to_string(), value_bytes.to_string());
    let several = (3 * keys).to_string();
    let fill = [
        "-p", &port, "-t", "set", "-P", "64", "-q", "-r", &count, "-n", &several, "-d", &bytes,
    ];
    run("redis-benchmark", &fill)?;
    let (from, to) = (
        ask(base, &["cluster", "myid"])?,
        ask(base + 1, &["cluster", "myid"])?,
    );
    let slots = SLOTS.to_string();
    let address = format!("127.0.0.1:{port}");
    let began = Instant::now();
    let words = [
        &["--cluster", "reshard", &address, "--cluster-yes"][..],
        &["--cluster-from", &from, "--cluster-to", &to],
        &["--cluster-slots", &slots, "--cluster-pipeline", "1000"],
    ];
    run("redis-cli", &words.concat())?;
    let seconds = began.elapsed().as_secs_f64();
    let moved: u64 = ask(base + 1, &["dbsize"])?.parse()?;
    let least = keys * SLOTS / ALL_SLOTS / 2;
    ensure!(moved > least, "only {moved} keys came to the other node");
    Ok(Some((moved * (value_bytes + 16)) as f64 / 1e6 / seconds))
}

fn ask(port: u16, words: &[&str]) -> Result<String> {
    run("redis-cli", &[&["-p", &port.to_string()], words].concat())
}

fn run(program: &str, words: &[&str]) -> Result<String> {
    let output = Command::new(program).args(words).output();
    let output = output.with_context(|| format!("cannot run {program}"))?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success(), "{program} {words:?}: {text}");
    Ok(text.trim().to_owned())
}
