//! A follower whose syncs take seconds.

use std::fs;
use std::process::Command;

use testkit::{DEADLINE, eventually};

use crate::cluster::{Cluster, connect};

const SLOW_SYNC: &str =
    concat!(env!("CARGO_MANIFEST_DIR"), "/../../apps/cli/tests/it/chaos/slow_sync.c");

/// The entries that a node's `/readyz` says it lacks.
fn backlog(cluster: &Cluster, node: usize) -> Option<u64> {
    let page = cluster.page(node, "/readyz").filter(|it| it.starts_with("HTTP/1.1 503"))?;
    page.split_once("has yet to apply ")?.1.split(' ').next()?.parse().ok()
}

#[test]
fn a_follower_that_cannot_store_its_log_in_time_is_not_ready() {
    let mut cluster = Cluster::start(3, "--checkpoint-log 4MiB --log-keep 2MiB", Vec::new());
    let (library, delay) = (cluster.dir.path().join("slow.so"), cluster.dir.path().join("delay"));
    let mut compile = Command::new("cc");
    compile.args(["-shared", "-fPIC", SLOW_SYNC, "-o"]).arg(&library);
    assert!(compile.status().unwrap().success());
    let slow = (cluster.leader() + 1) % 3;
    cluster.environment = vec![
        ("LD_PRELOAD", library.display().to_string()),
        ("SLOW_SYNC_FILE", delay.display().to_string()),
    ];
    cluster.restart(slow);
    cluster.environment.clear();
    cluster.run("status --wait 60s").unwrap();

    fs::write(&delay, [0; 3_000]).unwrap();
    let port = cluster.port + 3 * u16::try_from((slow + 1) % 3).unwrap();
    let (mut connection, value) = (connect(port, DEADLINE).unwrap(), vec![0_u8; 64 << 10]);
    // The follower's log has room for only 64 of these entries.
    eventually("a backlog beyond its log", || {
        (0..20).all(|key| redis::Cmd::set(key, &value).exec(&mut connection).is_ok())
            && backlog(&cluster, slow).is_some_and(|entries| entries > 500)
    });
    cluster.refuses("status --wait 1s", &format!("node {} has yet to apply", slow + 1));

    fs::remove_file(delay).unwrap();
    cluster.run("status --wait 60s").unwrap();
    eventually("a ready node", || {
        cluster.page(slow, "/readyz").is_some_and(|it| it.starts_with("HTTP/1.1 200"))
    });
}
