//! Clusters below feature level 12 that were killed in the middle of their work.
//!
//! `a777df59` wrote them with `--max-feature-level`. Each has three nodes and three groups. Node 3
//! was killed first, and lacks many entries. Then node 2 was frozen while clients ran cross-shard
//! transfers, so node 1 has uncommitted entries, and the groups have prepared transactions. At
//! level 11, a `FLUSHDB` was acknowledged just before, and is unfinished.

use std::fs;

use kv_node::node::Feature;
use testkit::{DEADLINE, eventually};

use super::expected::Reader;
use super::{expected, unpack};
use crate::cluster::{Cluster, connect};

fn open(level: u32) -> Cluster {
    let cluster = Cluster::stopped(3, "", Vec::new());
    unpack(&format!("interrupted/level-{level}.tar.zst"), cluster.dir.path());
    cluster
}

/// Checks the stored data through a node, and that no key of a transfer is still locked.
fn check(cluster: &Cluster, level: u32, node: u16) {
    let expected = expected(&format!("interrupted/level-{level}.expected.json"));
    let connect = || connect(cluster.port + 3 * node, DEADLINE);
    let rewrite = |connection: &mut redis::Connection| {
        let mut transaction = redis::pipe();
        for key in expected["accounts"].as_array().unwrap() {
            transaction.atomic().incr(key.as_str().unwrap(), 0);
        }
        transaction.exec(connection)
    };
    eventually("a write to all accounts", || connect().and_then(|mut it| rewrite(&mut it)).is_ok());
    let mut reader = Reader { connection: connect().unwrap() };
    reader.check_all(&expected["checks"]);
    reader.check_load(&expected["load"]);
}

fn until_upgraded(cluster: &Cluster) {
    let level = format!("features  level {}\n", Feature::LEVEL_MAX);
    eventually(&level, || cluster.run("status --strict").is_ok_and(|it| it.contains(&level)));
    cluster.run("verify --timeout 60").unwrap();
}

fn upgrade_with_a_full_stop(level: u32) {
    let mut cluster = open(level);
    (0..3).for_each(|node| cluster.restart(node));
    (0..3).for_each(|node| check(&cluster, level, node));
    until_upgraded(&cluster);
}

/// The node that returns has the uncommitted entries, or lacks committed ones. Meanwhile the others
/// write under the newest rules, and draw the cluster's id.
fn upgrade_with_a_late_member(level: u32, late: u16) {
    let mut cluster = open(level);
    let others = Vec::from_iter((0..3).filter(|node| *node != late));
    others.iter().for_each(|node| cluster.restart((*node).into()));
    check(&cluster, level, others[0]);
    let id = cluster.dir.path().join(format!("data-{}/CLUSTER", others[0] + 1));
    eventually("the cluster's id", || id.exists());
    cluster.restart(late.into());
    check(&cluster, level, late);
    until_upgraded(&cluster);
}

macro_rules! at_levels {
    ($($module:ident = $level:literal),*) => {$(
        mod $module {
            #[test]
            fn a_full_stop_loses_nothing() {
                super::upgrade_with_a_full_stop($level);
            }

            #[test]
            fn nothing_is_lost_if_the_member_with_uncommitted_entries_returns_late() {
                super::upgrade_with_a_late_member($level, 0);
            }

            #[test]
            fn nothing_is_lost_if_the_lagging_member_returns_late() {
                super::upgrade_with_a_late_member($level, 2);
            }
        }
    )*};
}

at_levels!(level_1 = 1, level_6 = 6, level_11 = 11);

#[test]
fn a_recovery_from_one_old_directory_loses_nothing() {
    for level in [1, 6, 11] {
        let source = open(level);
        let (survivor, mut cluster) =
            (source.dir.path().join("data-1"), Cluster::stopped(1, "", Vec::new()));
        fs::rename(survivor, cluster.dir.path().join("data-1")).unwrap();
        cluster.run("recover data-1 --in-place --lost 2,3").unwrap();
        cluster.restart(0);
        check(&cluster, level, 0);
    }
}

#[test]
fn a_node_that_is_held_below_level_12_names_the_steps_and_changes_nothing() {
    let cluster = open(11);
    let identity = || fs::read(cluster.dir.path().join("data-1/IDENTITY")).unwrap();
    let before = identity();
    cluster.refuses("serve --data-dir data-1 --max-feature-level 11", "stop all nodes");
    assert_eq!(identity(), before);
}
