//! Valkey Cluster as a peer: how fast it migrates slots to an empty node.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use crate::process::{Server, wait_until};
use crate::systems::{self, Programs, System, clean, free_ports};

/// As the loader names keys.
const KEY_BYTES: u64 = 16;

/// Fills one of two nodes and migrates a range of slots, such as `0-99`, to the other.
///
/// Returns MB per second, or `None` if Valkey is not installed. It uses the atomic slot migration
/// of Valkey 9, which is much faster than the key-by-key `--cluster reshard`.
pub(crate) fn migrate(
    programs: &Programs,
    keys: u64,
    value_bytes: u64,
    slots: &str,
) -> Result<Option<f64>> {
    if !System::Valkey.is_available() {
        return Ok(None);
    }
    let source = free_ports()?;
    let target = source + 1;
    let _servers = [start(programs, source)?, start(programs, target)?];
    ask(source, "cluster addslotsrange 0 16383")?;
    ask(source, &format!("cluster meet 127.0.0.1 {target} {}", target + 2))?;
    wait_until("Valkey Cluster", || {
        let knows_all = |port| -> Result<bool> {
            let info = ask(port, "cluster info")?;
            Ok(info.contains("cluster_state:ok") && info.contains("cluster_known_nodes:2"))
        };
        Ok(knows_all(source)? && knows_all(target)?)
    })?;
    let words = format!(
        "--system resp --endpoint 127.0.0.1:{source} --keys {keys} --value-bytes {value_bytes}"
    );
    programs.fill(&words.split(' ').collect::<Vec<_>>())?;
    let (slots, node) = (slots.replace('-', " "), ask(target, "cluster myid")?);
    let began = Instant::now();
    ask(source, &format!("cluster migrateslots slotsrange {slots} node {node}"))?;
    wait_until("Valkey's migration", || {
        let jobs = ask(source, "cluster getslotmigrations")?;
        ensure!(!jobs.contains("state\nfailed"), "Valkey's migration: {jobs}");
        Ok(jobs.contains("state\nsuccess"))
    })?;
    let seconds = began.elapsed().as_secs_f64();
    let moved: u64 = ask(target, "dbsize")?.parse()?;
    ensure!(moved > 0, "no keys came to the other node");
    Ok(Some((moved * (value_bytes + KEY_BYTES)) as f64 / 1e6 / seconds))
}

/// Starts a node, whose cluster bus is two ports higher.
fn start(programs: &Programs, port: u16) -> Result<Server> {
    let directory = programs.directory.join(format!("valkey-cluster-{port}"));
    // Otherwise it is a member of the last round's cluster.
    clean(&directory)?;
    std::fs::create_dir_all(&directory)?;
    let mut command = Command::new("valkey-server");
    command
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--dir"])
        .arg(&directory)
        .args(["--cluster-enabled", "yes", "--save", ""])
        .args(["--cluster-port", &(port + 2).to_string()])
        .args(["--appendonly", "yes", "--appendfsync", "always"])
        .args(["--auto-aof-rewrite-percentage", "0"]);
    let server = Server::start(&mut command, &directory.join("log"))?;
    wait_until("a node of Valkey Cluster", || {
        Ok(ask(port, "ping").is_ok_and(|answer| answer == "PONG"))
    })?;
    Ok(server)
}

fn ask(port: u16, line: &str) -> Result<String> {
    let words: Vec<&str> = line.split(' ').collect();
    systems::ask(port, &words).with_context(|| line.to_owned())
}
