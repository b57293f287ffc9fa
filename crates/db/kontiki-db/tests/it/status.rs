//! `kontiki status --wait` in a rolling restart.

use crate::cluster::Cluster;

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
