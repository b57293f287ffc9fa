//! A rolling upgrade from a binary of the previous release, named by `KONTIKI_OLD_BINARY`.
//! `docs/internals/formats.md` says how to build one.

use std::ffi::OsString;
use std::path::Path;
use std::process::{Command, Output};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::thread;

use kv_node::node::Feature;
use rustix::process::Signal;

use crate::cluster::{DEADLINE, Process, free_ports, kontiki, log_of, run, wait_until};

const OLD_BINARY: &str = "KONTIKI_OLD_BINARY";
const NODES: u16 = 3;

/// Rounds of requests that every client completes before and after each restart.
const ROUNDS_MIN: i64 = 20;

/// The directories and ports of three members, and of a fourth node that tries to join.
struct Layout<'a> {
    directory: &'a Path,
    first_port: u16,
    old_binary: OsString,
}

impl Layout<'_> {
    fn old(&self) -> Command {
        let mut command = Command::new(&self.old_binary);
        command.env_clear();
        command
    }

    /// Listener 0 is RESP, 1 is gRPC and 2 is HTTP.
    fn address(&self, node: u16, listener: u16) -> String {
        format!("127.0.0.1:{}", self.first_port + 3 * (node - 1) + listener)
    }

    fn serve_args(&self, node: u16) -> Vec<String> {
        let peers = (1..=NODES).map(|peer| format!("{peer}={}", self.address(peer, 1)));
        let membership = match node {
            ..=NODES => format!("--peers={}", peers.collect::<Vec<_>>().join(",")),
            _ => format!("--join={}", self.address(1, 1)),
        };
        vec![
            "serve".to_owned(),
            format!("--node-id={node}"),
            format!("--data-dir={}/node-{node}", self.directory.display()),
            format!("--resp-listen={}", self.address(node, 0)),
            format!("--grpc-listen={}", self.address(node, 1)),
            format!("--http-listen={}", self.address(node, 2)),
            "--log-level=info".to_owned(),
            membership,
        ]
    }

    fn start(&self, binary: Command, node: u16) -> Process {
        let log = self.directory.join(format!("node-{node}.log"));
        Process::spawn(binary, &self.serve_args(node), &log)
    }

    fn wait_ready(&self, process: &mut Process, node: u16) {
        let ready = process.wait_for_line("ready");
        assert!(ready.is_some(), "{}", log_of(self.directory, usize::from(node - 1)));
    }

    /// Runs an old node that must refuse to start, and returns its error.
    fn refusal(&self, node: u16) -> String {
        let mut process = self.start(self.old(), node);
        assert_eq!(process.wait(), Some(2));
        log_of(self.directory, usize::from(node - 1))
    }

    fn command(&self, args: &[&str]) -> Output {
        run(&[args, &["--endpoint", &self.address(1, 1), "--timeout", "60"]].concat())
    }

    fn status(&self) -> String {
        String::from_utf8(self.command(&["status"]).stdout).unwrap()
    }

    /// Writes and reads keys of every group through one node, and retries nothing.
    fn load(&self, node: u16, rounds: &AtomicI64, stop: &AtomicBool) {
        let client = redis::Client::open(format!("redis://{}/", self.address(node, 0))).unwrap();
        let mut connection = client.get_connection().unwrap();
        connection.set_read_timeout(Some(DEADLINE)).unwrap();
        let keys = ["a", "b", "c"].map(|tag| format!("{{{tag}}}{node}"));
        while !stop.load(Ordering::Relaxed) {
            let round = rounds.load(Ordering::Relaxed) + 1;
            for key in &keys {
                let count: i64 = redis::cmd("INCR").arg(key).query(&mut connection).unwrap();
                assert_eq!(count, round, "{key}");
            }
            let counts = redis::cmd("MGET").arg(&keys).query::<Vec<i64>>(&mut connection);
            assert_eq!(counts.unwrap(), [round; 3]);
            rounds.store(round, Ordering::Relaxed);
        }
    }
}

/// Stops the clients, also when the test fails.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Runs a step while clients use all nodes but one.
fn under_load(layout: &Layout<'_>, rounds: &[AtomicI64; 3], without: u16, step: impl FnOnce()) {
    let stop = &AtomicBool::new(false);
    thread::scope(|scope| {
        let _stop = StopOnDrop(stop);
        let loaded = (1..).zip(rounds).filter(|(node, _)| *node != without);
        let clients: Vec<_> = loaded
            .map(|(node, rounds)| (scope.spawn(move || layout.load(node, rounds, stop)), rounds))
            .collect();
        let progress = || {
            for (client, rounds) in &clients {
                let goal = rounds.load(Ordering::Relaxed) + ROUNDS_MIN;
                wait_until("the clients make progress", || {
                    assert!(!client.is_finished(), "a request failed");
                    rounds.load(Ordering::Relaxed) >= goal
                });
            }
        };
        progress();
        step();
        progress();
    });
}

pub(crate) fn old_binary() -> Option<OsString> {
    let binary = std::env::var_os(OLD_BINARY);
    if binary.is_none() {
        testkit::peers::skip(&format!(
            "{OLD_BINARY} does not name a binary of the previous release"
        ));
    }
    binary
}

#[test]
fn a_node_that_is_upgraded_alone_below_the_lowest_level_says_what_to_do_and_nothing_is_lost() {
    let Some(old_binary) = old_binary() else { return };
    let directory = tempfile::tempdir().unwrap();
    let layout =
        Layout { directory: directory.path(), first_port: free_ports(3 * NODES), old_binary };
    let mut nodes = [1, 2, 3].map(|node| {
        let mut held = layout.old();
        held.env("KONTIKI_MAX_FEATURE_LEVEL", (Feature::LEVEL_MIN - 1).to_string());
        layout.start(held, node)
    });
    (1..).zip(&mut nodes).for_each(|(node, process)| layout.wait_ready(process, node));
    let rounds = <[AtomicI64; 3]>::default();
    under_load(&layout, &rounds, 0, || {});
    under_load(&layout, &rounds, 1, || {
        nodes[0].signal(Signal::TERM);
        assert_eq!(nodes[0].wait(), Some(0));
        nodes[0] = layout.start(kontiki(), 1);
        let says = |at, text| log_of(directory.path(), at).contains(text);
        wait_until("the advice", || says(0, "upgrade n2") && says(1, "stop all nodes"));
    });
    drop(nodes);
    let mut nodes = [1, 2, 3].map(|node| layout.start(kontiki(), node));
    (1..).zip(&mut nodes).for_each(|(node, process)| layout.wait_ready(process, node));
    let enabled = format!("features  level {}\n", Feature::LEVEL_MAX);
    wait_until("the new level", || layout.status().contains(&enabled));
    // Each client finds its counters where it left them.
    under_load(&layout, &rounds, 0, || {});
}

#[test]
fn a_sharded_cluster_of_the_previous_release_is_upgraded_with_no_failed_request() {
    let Some(old_binary) = old_binary() else { return };
    let directory = tempfile::tempdir().unwrap();
    let layout =
        Layout { directory: directory.path(), first_port: free_ports(3 * (NODES + 1)), old_binary };
    let mut nodes = [1, 2, 3].map(|node| layout.start(layout.old(), node));
    (1..).zip(&mut nodes).for_each(|(node, process)| layout.wait_ready(process, node));
    let joined = layout.command(&["shard", "join", "2", "--nodes", "1,2,3", "--count", "2"]);
    assert!(joined.status.success(), "{joined:?}");
    let rounds = <[AtomicI64; 3]>::default();
    let mut restart = |node: u16, binary: Command| {
        under_load(&layout, &rounds, node, || {
            let process = &mut nodes[usize::from(node - 1)];
            process.signal(Signal::TERM);
            assert_eq!(process.wait(), Some(0));
            *process = layout.start(binary, node);
            layout.wait_ready(process, node);
        });
    };
    restart(1, kontiki());
    restart(2, kontiki());
    let status = layout.status();
    assert!(status.contains("waits for the upgrade of node 3\n"), "{status}");
    // Until the last node is upgraded, any node can be rolled back.
    restart(2, layout.old());
    restart(3, kontiki());
    restart(2, kontiki());
    under_load(&layout, &rounds, 0, || {
        let enabled = format!("features  level {}\n", Feature::LEVEL_MAX);
        wait_until("the new level", || layout.status().contains(&enabled));
    });
    let refusal = layout.refusal(4);
    assert!(refusal.contains("n4 is too old for this cluster"), "{refusal}");
    drop(nodes);
    let refusal = layout.refusal(1);
    assert!(refusal.contains("requires feature level"), "{refusal}");
}
