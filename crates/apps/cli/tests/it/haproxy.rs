//! A plain Redis client behind `HAProxy`, configured as in `docs/database/failover.md`.

use std::fs;
use std::process::Command;

use redis::Commands as _;
use rustix::process::Signal;

use crate::cluster::{Cluster, DEADLINE, wait_until};

const PAGE: &str = include_str!("../../../../../docs/database/failover.md");

/// The page's configuration, with the addresses of this cluster.
fn configuration(cluster: &Cluster, front: &str) -> String {
    let block = PAGE.split_once("```haproxy\n").unwrap().1.split_once("```").unwrap().0;
    (0..3).fold(block.replace("127.0.0.1:6379", front), |text, at| {
        let own = format!("{} check port {}", cluster.address(at, 0), cluster.port(at, 2));
        text.replace(&format!("db{}:6379 check port 8379", at + 1), &own)
    })
}

#[test]
fn a_client_without_a_timeout_leaves_a_frozen_node_and_then_a_killed_one() {
    let Some(program) = testkit::peers::program("haproxy") else { return };
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    let (front, path) = (testkit::free_address(), directory.path().join("haproxy.cfg"));
    fs::write(&path, configuration(&cluster, &front)).unwrap();
    let _proxy = testkit::Process(Command::new(program).arg("-f").arg(&path).spawn().unwrap());
    let client = redis::Client::open(format!("redis://{front}/")).unwrap();
    let write = |value: &str| {
        let mut written = None;
        wait_until("a write through the proxy succeeds", || {
            written = client.get_connection().ok();
            written.as_mut().is_some_and(|it| it.set::<_, _, ()>("key", value).is_ok())
        });
        written.unwrap()
    };
    // The balancer prefers the node with the fewest connections.
    let mut connections = ["a", "b", "c"].map(write);
    cluster.signal(0, Signal::STOP);
    let mut closed = 0;
    for connection in &mut connections {
        connection.set_read_timeout(Some(DEADLINE)).unwrap();
        let outcome = redis::cmd("PING").exec(connection);
        assert!(!outcome.as_ref().is_err_and(redis::RedisError::is_timeout), "{outcome:?}");
        closed += usize::from(outcome.is_err());
    }
    assert!(closed < 3, "the other nodes keep their clients");
    drop(write("frozen"));
    cluster.signal(0, Signal::CONT);
    cluster.kill_node(1);
    assert_eq!(write("killed").get::<_, String>("key").unwrap(), "killed");
}
