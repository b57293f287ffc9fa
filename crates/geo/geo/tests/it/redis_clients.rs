//! redis-py, ioredis and Django in two regions through a partition.

use std::ffi::OsStr;
use std::path::Path;
use std::process::Command;
use std::sync::atomic::Ordering;

use testkit::peers;

use crate::redis::{Redis, pair, pair_with, partition};
use crate::regions::Region;

/// Runs one phase of a script in `tests/clients` against both regions.
async fn run_phase(interpreter: &OsStr, script: &str, name: &str, regions: &[Region]) {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(script);
    let mut command = Command::new(interpreter);
    let ports = regions.iter().map(|it| it.server.resp_address().unwrap().port());
    command.arg(&script).arg(name).args(ports.map(|it| it.to_string()));
    let output = tokio::task::spawn_blocking(move || command.output());
    let output = output.await.unwrap().unwrap();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{name}: {errors}");
}

async fn through_a_partition(interpreter: &OsStr, script: &str) {
    let regions = pair().await;
    let mut redis = [Redis::of(&regions[0]).await, Redis::of(&regions[1]).await];
    let phase = async |name| run_phase(interpreter, script, name, &regions).await;
    let setup = "ACL SETUSER app on >secret ~* +@all; SET doomed v; SADD online ann";
    assert_eq!(redis[0].ask(setup).await, "OK; OK; 1");
    redis[1].await_replies("DBSIZE; ACL USERS", "2; [app default]").await;
    partition(&regions, true);
    // Makes the writes in `us` the later ones, even if the measured clock offset is off.
    regions[1].clock_ms.store(5_000, Ordering::Relaxed);
    phase("partitioned").await;
    partition(&regions, false);
    for redis in &mut redis {
        let state = "MGET visits color doomed; SMEMBERS online; DBSIZE";
        redis.await_replies(state, "[195 us nil]; [eu us]; 5").await;
    }
    phase("healed").await;
}

#[tokio::test]
async fn redis_py_works_through_a_partition() {
    if let Some(python) = peers::python(&["redis"]) {
        through_a_partition(python.as_os_str(), "partition.py").await;
    }
}

#[tokio::test]
async fn ioredis_works_through_a_partition() {
    let Some(node) = peers::program("node") else {
        return;
    };
    let resolve = Command::new(&node).args(["-e", "require.resolve('ioredis')"]).output();
    if !resolve.unwrap().status.success() {
        return peers::missing("ioredis is not in NODE_PATH");
    }
    through_a_partition(node.as_os_str(), "partition.js").await;
}

#[tokio::test]
async fn django_works_through_a_partition() {
    let Some(python) = peers::python(&["django", "django_redis"]) else {
        return;
    };
    let regions = pair_with(true).await;
    partition(&regions, true);
    run_phase(python.as_os_str(), "django_regions.py", "partitioned", &regions).await;
    partition(&regions, false);
    for region in &regions {
        // For each backend: two sessions, their names, and two shared keys.
        let state = "MGET django:1:hits django-redis:1:hits; DBSIZE";
        Redis::of(region).await.await_replies(state, "[6 6]; 12").await;
    }
    run_phase(python.as_os_str(), "django_regions.py", "healed", &regions).await;
}

#[test]
fn the_python_client_type_checks() {
    let Some(python) = peers::python(&["mypy", "redis"]) else {
        return;
    };
    let (cache, mut mypy) = (tempfile::tempdir().unwrap(), Command::new(python));
    mypy.args(["-m", "mypy", "--disallow-untyped-defs", "--cache-dir"]);
    mypy.arg(cache.path()).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = mypy.arg("tests/clients/partition.py").output().unwrap();
    let report = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success(), "{report}");
}
