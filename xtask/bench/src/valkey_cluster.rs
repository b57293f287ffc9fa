//! Several Valkey servers as a peer: replicas, shards, and the speed of slot migration.

use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};

use crate::process::{Server, wait_until};
use crate::systems::{self, Programs, System, clean, free_ports};

/// As the loader names keys.
const KEY_BYTES: u64 = 16;

/// The distance from a server's port to that of its cluster bus.
const BUS_OFFSET: u16 = 10;

/// Starts shards of a primary and its replicas. Returns all servers, and the primaries' ports.
pub(crate) fn start_replicated(
    programs: &Programs,
    shards: u16,
    copies: u16,
) -> Result<(Vec<Server>, Vec<u16>)> {
    let base = free_ports()?;
    let ports: Vec<u16> = (base..base + shards * copies).collect();
    let servers = ports.iter().map(|port| start(programs, *port, shards > 1));
    let servers = servers.collect::<Result<Vec<_>>>()?;
    let (primaries, replicas) = ports.split_at(shards.into());
    if shards > 1 {
        let mut create = Command::new("valkey-cli");
        create.args(["--cluster", "create"]).args(ports.iter().map(|it| format!("127.0.0.1:{it}")));
        create.args(["--cluster-yes", "--cluster-replicas", &(copies - 1).to_string()]);
        let output = create.output().context("cannot run valkey-cli")?;
        ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stdout));
        for port in &ports {
            wait_until("Valkey Cluster", || Ok(ask(*port, "cluster info")?.contains("state:ok")))?;
        }
    } else {
        for port in replicas {
            ask(*port, &format!("replicaof 127.0.0.1 {base}"))?;
        }
    }
    wait_until("Valkey's replicas", || Ok(check_replicas(primaries, copies).is_ok()))?;
    Ok((servers, primaries.to_vec()))
}

/// Starts one server with Valkey's default configuration, which keeps no log of its writes.
pub(crate) fn start_default(programs: &Programs) -> Result<(Server, u16)> {
    let port = free_ports()?;
    Ok((start_with(programs, port, &[])?, port))
}

/// Fails unless every primary streams to all of its replicas.
pub(crate) fn check_replicas(primaries: &[u16], copies: u16) -> Result<()> {
    for port in primaries {
        let info = ask(*port, "info replication")?;
        let online = info.matches("state=online").count();
        ensure!(online + 1 == usize::from(copies), "a replica of Valkey is missing: {info}");
    }
    Ok(())
}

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
    let _servers = [start(programs, source, true)?, start(programs, target, true)?];
    ask(source, "cluster addslotsrange 0 16383")?;
    ask(source, &format!("cluster meet 127.0.0.1 {target} {}", target + BUS_OFFSET))?;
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

fn start(programs: &Programs, port: u16, is_cluster: bool) -> Result<Server> {
    let bus_port = (port + BUS_OFFSET).to_string();
    let settings = [
        ["--cluster-enabled", if is_cluster { "yes" } else { "no" }],
        ["--save", ""],
        ["--repl-diskless-sync-delay", "0"],
        ["--cluster-port", &bus_port],
        ["--appendonly", "yes"],
        ["--appendfsync", "always"],
        ["--auto-aof-rewrite-percentage", "0"],
    ];
    start_with(programs, port, settings.as_flattened())
}

fn start_with(programs: &Programs, port: u16, settings: &[&str]) -> Result<Server> {
    let directory = programs.directory.join(format!("valkey-cluster-{port}"));
    // Otherwise it is a member of the last round's cluster.
    clean(&directory)?;
    std::fs::create_dir_all(&directory)?;
    let mut command = Command::new("valkey-server");
    command
        .args(["--port", &port.to_string(), "--bind", "127.0.0.1", "--dir"])
        .arg(&directory)
        .args(settings);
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
