//! `kontiki verify` on real processes. `chaos` also runs it under load.

use std::fs;
use std::io::Read as _;
use std::path::Path;

use engine::{Engine as _, FjallEngine, Options};
use kv_core::hash_slot;

use crate::cluster::{Cluster, run, wait_until};
use crate::line::read_metrics;
use crate::shards::shard;
use crate::tls::{Certificates, flag, said};

const VALUE: &str = "the value that one replica gets wrong";

/// Runs a client command, and returns its exit code and output.
pub(crate) fn command(cluster: &Cluster, words: &[&str]) -> (Option<i32>, String) {
    let output = run(&[words, &["--endpoint", &cluster.endpoints(), "--timeout=60"]].concat());
    (output.status.code(), said(&output))
}

/// Verifies until every replica takes part: one may be starting, or catching up.
pub(crate) fn verify_all(cluster: &Cluster, more: &[&str], expected: i32) -> String {
    let mut last = (None, String::new());
    wait_until("every replica is compared", || {
        last = command(cluster, &[&["verify"], more].concat());
        print!("{}", last.1);
        assert!([Some(2), Some(expected)].contains(&last.0), "{last:?}");
        last.0 == Some(expected) && !last.1.contains("was not compared")
    });
    last.1
}

fn exits_with(cluster: &Cluster, words: &[&str], code: i32, text: &str) {
    let ran = command(cluster, words);
    assert!(ran.0 == Some(code) && ran.1.contains(text), "{words:?}: {ran:?}");
}

/// Changes [`VALUE`] in a stopped node's engine, as a bug would: all checksums are valid.
fn plant_divergence(data_dir: &Path, group: u32) {
    let dir = data_dir.join(format!("groups/{group}/engine"));
    let engine = FjallEngine::open(&dir, Options { group, ..Options::default() }).unwrap();
    let mut snapshot = Vec::new();
    engine.snapshot().unwrap().read_to_end(&mut snapshot).unwrap();
    let at = snapshot.windows(VALUE.len()).position(|it| it == VALUE.as_bytes()).unwrap();
    // Adding the generator polynomial leaves a CRC32C unchanged.
    for (byte, mask) in snapshot[at..].iter_mut().zip(0x1_05ec_76f1_u64.to_le_bytes()) {
        *byte ^= mask;
    }
    engine.install(&mut &snapshot[..]).unwrap();
}

#[test]
fn a_planted_divergence_is_named_and_ends_when_the_node_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    let slot = hash_slot(b"key").to_string();
    shard(&cluster, &["join", "2"]);
    shard(&cluster, &["move", &slot, "2"]);
    exits_with(&cluster, &["put", "key", VALUE], 0, "");
    let text = verify_all(&cluster, &[], 0);
    assert_eq!(text.matches("nodes 1, 2, 3 agree").count(), 3, "{text}");
    exits_with(&cluster, &["verify", "--group=9"], 2, "there is no group 9");

    cluster.interrupt_node(2);
    exits_with(&cluster, &["verify", "--group=2"], 2, "group 2: node 3 was not compared");
    plant_divergence(&cluster.data_dir(2), 2);
    cluster.start_node(2);
    cluster.wait_ready(2);
    let text = verify_all(&cluster, &[], 1);
    let named = Vec::from_iter(text.lines().filter(|it| it.contains(" differs in ")));
    assert_eq!(named, [format!("group 2: node 3 differs in 1 slot: {slot}")]);
    for (at, group, value) in [(0, 2, 0), (1, 2, 0), (2, 2, 1), (2, 1, 0)] {
        let metric = format!("kontiki_replica_diverged{{group=\"{group}\"}} {value}\n");
        assert!(read_metrics(cluster.port(at, 2)).contains(&metric), "{at}: {metric}");
    }
    exits_with(&cluster, &["status"], 0, "node 3 differs from the rest of group 2");

    cluster.interrupt_node(2);
    fs::remove_dir_all(cluster.data_dir(2)).unwrap();
    cluster.start_node(2);
    exits_with(&cluster, &["member", "replace", "3"], 0, "is replaced");
    assert!(verify_all(&cluster, &[], 0).contains("group 2: nodes 1, 2, 3 agree"));
}

#[test]
fn verification_works_over_tls_for_administrators() {
    let directory = tempfile::tempdir().unwrap();
    let certificates = Certificates::new(directory.path(), "ours");
    let (node, tls) = (flag(&certificates.node("node")), flag(&certificates.authority()));
    let cluster = Cluster::start_with(directory.path(), 2, &[&node]);
    assert!(verify_all(&cluster, &[&tls], 0).contains("nodes 1, 2 agree"));

    let file = directory.path().join("password");
    fs::write(&file, "a long enough password\n").unwrap();
    let [new, password] = ["new-", ""].map(|it| format!("--{it}password-file={}", file.display()));
    exits_with(&cluster, &["user", "add", "root", "--admin", &new, &tls], 0, "");
    exits_with(&cluster, &["user", "add", "app", &new, "--user=root", &password, &tls], 0, "");
    assert!(verify_all(&cluster, &["--user=root", &password, &tls], 0).contains("1, 2 agree"));
    exits_with(&cluster, &["verify", "--user=app", &password, &tls], 2, "grants permissions");
}
