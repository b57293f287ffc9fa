//! Rolling restarts: what clients see, and when it is safe to stop the next node.

use std::net::TcpStream;
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::thread;

use testkit::{DEADLINE, eventually};

use crate::cluster::{Cluster, connect};

#[test]
fn it_is_safe_to_stop_a_node_only_once_the_last_one_has_the_keys_of_all_groups() {
    const KEYS: u32 = 5_000;
    let mut cluster = Cluster::start(3, "", Vec::new());
    cluster.run("shard join 2 --timeout 60").unwrap();
    cluster.run("status --wait 60s").unwrap();
    cluster.nodes[2] = None;
    let pairs = Vec::from_iter((0..KEYS).map(|it| format!("key{it} {it}")));
    cluster.ask::<()>(&format!("MSET {}", pairs.join(" ")));
    cluster.refuses("status --wait 1ms --timeout 1s", "not safe");
    cluster.restart(2);
    let status = cluster.run("status --wait 60s --json").unwrap();
    assert_eq!(status.matches(&format!("\"keys\": {KEYS},")).count(), 3, "{status}");
}

#[test]
fn a_node_that_is_stopped_closes_its_connections_without_an_error_reply() {
    const WRITES_MAX: u32 = 1_000_000;
    let cluster = Cluster::start(3, "--sentinel-name orders", Vec::new());
    cluster.run("status --wait 60s").unwrap();
    let masters: Vec<Vec<String>> = cluster.ask("SENTINEL MASTERS");
    assert!(masters.iter().any(|it| it[..2] == ["name", "orders"]), "{masters:?}");
    let (leader, writes) = (cluster.leader(), AtomicU32::new(0));
    let port = cluster.port + 3 * u16::try_from(leader).unwrap();
    let client = || {
        let mut connection = connect(port, DEADLINE).unwrap();
        let mut replies = (0..WRITES_MAX).map(|_| {
            writes.fetch_add(1, Ordering::Relaxed);
            redis::cmd("INCR").arg("counter").exec(&mut connection)
        });
        let error = replies.find_map(Result::err).unwrap();
        assert!(error.is_io_error() || error.is_connection_dropped(), "{error}");
    };
    thread::scope(|scope| {
        for _ in 0..8 {
            scope.spawn(client);
        }
        eventually("some writes", || writes.load(Ordering::Relaxed) > 200);
        let id = cluster.nodes[leader].as_ref().unwrap().0.id().to_string();
        assert!(Command::new("kill").args(["-TERM", &id]).status().unwrap().success());
    });
}

#[test]
fn redis_clients_that_take_all_file_descriptors_do_not_lock_out_status() {
    const FILES_MAX: usize = 256;
    let cluster = Cluster::start(1, "", Vec::new());
    let id = cluster.nodes[0].as_ref().unwrap().0.id();
    let Some(prlimit) = testkit::peers::program("prlimit") else { return };
    let limit = [format!("--pid={id}"), format!("--nofile={FILES_MAX}")];
    assert!(Command::new(prlimit).args(limit).status().unwrap().success());
    let connect = |_| TcpStream::connect(("127.0.0.1", cluster.port)).unwrap();
    let _idle: Vec<_> = (0..FILES_MAX).map(connect).collect();
    let open = || std::fs::read_dir(format!("/proc/{id}/fd")).unwrap().count();
    eventually("the clients' share is used", || open() >= FILES_MAX - FILES_MAX / 8);
    cluster.run("status --timeout 60").unwrap();
}
