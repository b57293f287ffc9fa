//! `kontiki up`: readiness, restarts with data, clean shutdown, and no orphaned processes.

use std::collections::BTreeSet;
use std::net::TcpStream;
use std::path::Path;
use std::process::Output;

use rustix::process::{Signal, kill_process, test_kill_process};

use crate::cluster::{Process, free_ports, run, wait_until};

/// The command line for a cluster with its data below `directory`, on nine ports.
pub(crate) fn command(directory: &Path, port: u16, more: &[&str]) -> Vec<String> {
    let args = [
        "up".to_owned(),
        format!("--data-dir={}", directory.join("data").display()),
        format!("--resp-port={port}"),
        format!("--grpc-port={}", port + 3),
        format!("--http-port={}", port + 6),
    ];
    let more = more.iter().map(|&arg| arg.to_owned());
    args.into_iter().chain(more).collect()
}

/// Starts a cluster that must fail, and returns its output.
fn refusal(args: &[String]) -> Output {
    let args: Vec<_> = args.iter().map(String::as_str).collect();
    let output = run(&args);
    assert_eq!(output.status.code(), Some(2), "{output:?}");
    output
}

pub(crate) struct Up {
    process: Process,
    /// The line that announces readiness.
    ready: String,
    resp: u16,
    grpc: u16,
}

impl Up {
    pub(crate) fn start(directory: &Path, port: u16, nodes: &str) -> Self {
        Self::start_with(directory, port, nodes, &[])
    }

    /// Like `start`, with arguments for every node.
    fn start_with(directory: &Path, port: u16, nodes: &str, more: &[&str]) -> Self {
        let more = [&["--nodes", nodes, "--"], more].concat();
        let args = command(directory, port, &more);
        let mut process = Process::start(&args, &directory.join("log"));
        let ready = process.wait_for_line("ready");
        let log = std::fs::read_to_string(directory.join("log")).unwrap_or_default();
        let ready = ready.unwrap_or_else(|| panic!("it gets ready: {log}"));
        assert!(ready.contains(&format!("{nodes} of {nodes} nodes serve")), "{ready}");
        Self { process, ready, resp: port, grpc: port + 3 }
    }

    pub(crate) fn redis(&self, node: u16) -> redis::Connection {
        let url = format!("redis://127.0.0.1:{}/", self.resp + node);
        redis::Client::open(url).unwrap().get_connection().unwrap()
    }

    /// Stops it with SIGINT, as Ctrl-C does.
    pub(crate) fn stop(mut self) {
        self.process.signal(Signal::INT);
        assert_eq!(self.process.wait(), Some(0));
    }
}

#[test]
fn a_cluster_keeps_its_data_over_a_restart_and_stops_in_order() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_ports(9);
    let mut up = Up::start(directory.path(), port, "3");
    assert!(up.ready.contains("node 1 leads"), "{}", up.ready);
    let pids = up.process.children();
    assert_eq!(pids.len(), 3);
    // Written at one node, read at each of them, over both protocols.
    redis::cmd("SET").arg("a").arg("1").exec(&mut up.redis(0)).unwrap();
    for node in 0..3 {
        let value: String = redis::cmd("GET").arg("a").query(&mut up.redis(node)).unwrap();
        assert_eq!(value, "1", "node {}", node + 1);
        let endpoint = format!("127.0.0.1:{}", up.grpc + node);
        assert_eq!(run(&["get", "a", "--endpoint", &endpoint]).stdout, b"1\n");
    }
    up.process.signal(Signal::INT);
    assert_eq!(up.process.wait(), Some(0));
    let log = std::fs::read_to_string(directory.path().join("log")).unwrap();
    assert!(!log.contains("unreachable"), "all of them end: {log}");
    for pid in pids {
        assert!(test_kill_process(pid).is_err(), "no child is left");
    }

    let up = Up::start(directory.path(), port, "3");
    let value: String = redis::cmd("GET").arg("a").query(&mut up.redis(2)).unwrap();
    assert_eq!(value, "1");
    let data = directory.path().join("data").display().to_string();
    let other = run(&["up", "--nodes", "5", "--data-dir", &data]);
    let text = String::from_utf8_lossy(&other.stderr).into_owned();
    assert!(text.contains("holds a cluster of 3 nodes"), "{text}");
}

#[test]
fn a_node_that_dies_is_reported_and_the_others_serve_on() {
    let directory = tempfile::tempdir().unwrap();
    let mut up = Up::start(directory.path(), free_ports(9), "3");
    redis::cmd("SET").arg("a").arg("1").exec(&mut up.redis(0)).unwrap();
    let pids = up.process.children();
    kill_process(pids[0], Signal::KILL).unwrap();
    let log = directory.path().join("log");
    wait_until("the death is reported", || {
        let text = std::fs::read_to_string(&log).unwrap();
        text.contains("node 1 has exited: killed by SIGKILL; the others keep serving")
    });
    wait_until("a new leader serves", || {
        let set = redis::cmd("SET").arg("a").arg("2").exec(&mut up.redis(1));
        set.is_ok()
    });
    let value: String = redis::cmd("GET").arg("a").query(&mut up.redis(2)).unwrap();
    assert_eq!(value, "2");
    kill_process(pids[1], Signal::KILL).unwrap();
    wait_until("there is no majority", || {
        let text = std::fs::read_to_string(&log).unwrap();
        text.contains("1 of 3 nodes are not a majority")
    });
    up.process.signal(Signal::INT);
    let stopped = up.process.wait_for_line("stopped").unwrap();
    assert!(stopped.contains("1 of 3 nodes shut down cleanly"), "{stopped}");
    assert_eq!(up.process.wait(), Some(0));
}

#[test]
fn children_stop_when_their_parent_is_killed() {
    let directory = tempfile::tempdir().unwrap();
    let up = Up::start(directory.path(), free_ports(9), "3");
    let (pids, resp) = (up.process.children(), up.resp);
    drop(up);
    for pid in pids {
        wait_until("the orphan stops", || test_kill_process(pid).is_err());
    }
    assert!(TcpStream::connect(("127.0.0.1", resp)).is_err(), "the port is free");
}

#[test]
fn a_directory_has_one_cluster_at_a_time() {
    let directory = tempfile::tempdir().unwrap();
    let (port, other) = (free_ports(9), free_ports(9));
    let up = Up::start(directory.path(), port, "3");
    redis::cmd("SET").arg("a").arg("1").exec(&mut up.redis(0)).unwrap();
    for port in [port, other] {
        let output = refusal(&command(directory.path(), port, &[]));
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(
            text.starts_with("error: another `kontiki up` is running the cluster in"),
            "{text}"
        );
        assert_eq!(text.lines().count(), 2, "an error and a hint: {text}");
        assert!(output.stdout.is_empty(), "no greeting");
    }

    // After a kill, its nodes are still shutting down when the next `up` starts.
    drop(up);
    let up = Up::start(directory.path(), port, "3");
    let value: String = redis::cmd("GET").arg("a").query(&mut up.redis(1)).unwrap();
    assert_eq!(value, "1");
}

#[test]
fn a_directory_keeps_the_format_of_its_log() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_ports(9);
    let text = ["--log-format", "text"];
    let mut up = Up::start_with(directory.path(), port, "3", &text);
    redis::cmd("SET").arg("a").arg("1").exec(&mut up.redis(0)).unwrap();
    up.process.signal(Signal::INT);
    assert_eq!(up.process.wait(), Some(0));

    let mut up = Up::start(directory.path(), port, "3");
    let value: String = redis::cmd("GET").arg("a").query(&mut up.redis(1)).unwrap();
    assert_eq!(value, "1");
    redis::cmd("SET").arg("b").arg("2").exec(&mut up.redis(0)).unwrap();
    up.process.signal(Signal::INT);
    assert_eq!(up.process.wait(), Some(0));
    let log = std::fs::read_to_string(directory.path().join("data/node-1/logs.txt")).unwrap();
    assert!(log.contains("SET a 1") && log.contains("SET b 2"), "{log}");

    let binary = ["--", "--log-format", "binary"];
    let output = refusal(&command(directory.path(), port, &binary));
    let text = String::from_utf8_lossy(&output.stderr).into_owned();
    assert!(text.contains("is in the text format"), "{text}");
}

#[test]
fn nodes_beyond_the_founders_join_and_get_groups() {
    const NODES: u16 = 17;
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(3 * NODES));
    let [grpc, http] = [port + NODES, port + 2 * NODES];
    let data = directory.path().join("data");
    let line = format!(
        "up --nodes={NODES} --groups=6 --data-dir={} --resp-port={port} --grpc-port={grpc} \
         --http-port={http}",
        data.display()
    );
    let args = Vec::from_iter(line.split(' ').map(str::to_owned));
    let ask = |words: &str| {
        let line = format!("{words} --endpoint=127.0.0.1:{} --timeout=60", grpc + NODES - 1);
        let output = run(&Vec::from_iter(line.split(' ')));
        assert!(output.status.success(), "{words}: {output:?}");
        String::from_utf8(output.stdout).unwrap()
    };
    let replies = ["put key kept", "get key"].map(|request| {
        let mut process = Process::start(&args, &directory.path().join("log"));
        let ready = process.wait_for_line("ready").expect("it gets ready");
        assert!(ready.contains("17 of 17 nodes serve"), "{ready}");
        let (reply, shards) = (ask(request), ask("shard query"));
        // The columns are the group, its nodes, its leader and the number of its slots.
        let rows = shards.lines().map(|it| Vec::from_iter(it.split_whitespace()));
        let rows = Vec::from_iter(rows.filter(|it| matches!(it.get(3), Some(&("2730" | "2731")))));
        let hosts = Vec::from_iter(rows.iter().flat_map(|it| it[1].split(',')));
        assert_eq!((rows.len(), hosts.len()), (6, 18), "{shards}");
        assert_eq!(BTreeSet::from_iter(hosts).len(), usize::from(NODES), "{shards}");
        process.signal(Signal::INT);
        assert_eq!(process.wait(), Some(0));
        reply
    });
    assert_eq!(replies[1].trim(), "kept");
}
