//! Scripts and renames whose keys are in several groups.

use super::Site;
use crate::cluster::n;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_rename_between_groups_keeps_the_deadline() {
    const DEADLINE: &str = "99999999999999";
    let site = Site::sharded().await;
    let [a, b, c] = site.key_per_group().await;
    let mut client = site.connect(n(2)).await;
    client.write(&format!("SET {a} v PXAT {DEADLINE}")).await;
    for round in 0..5 {
        assert_eq!(client.write(&format!("RENAME {a} {b}")).await, "OK");
        let renames = format!("MULTI\nRENAME {b} {c}\nRENAME {c} {a}");
        let commits = async || {
            client.send(&renames).await;
            client.expect(&["OK", "QUEUED", "QUEUED"]).await;
            client.call(&format!("KONTIKI.ONCE r{round} EXEC")).await == "[OK OK]"
        };
        testkit::clock::eventually(testkit::DEADLINE, "the commit", commits).await;
    }
    assert_eq!(client.retry(&format!("PEXPIRETIME {a}")).await, DEADLINE);
}

/// Each node reads undeclared keys and pages from its own replicas, most of which are followers.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_sees_the_latest_pages_of_every_group() {
    let site = Site::sharded().await;
    let keys = site.key_per_group().await;
    let counts = (keys.each_ref()).map(|key| format!("#redis.call('smembers','{key}')"));
    let script = format!("EVAL return{{{}}} 0", counts.join(","));
    let mut writer = site.connect(n(1)).await;
    for round in 1..=6 {
        let members: Vec<_> = (0..200).map(|it| format!("member-{round}-{it}")).collect();
        let mut reader = site.connect(n(round % 3 + 1)).await;
        for key in &keys {
            let add = format!("SADD {key} {}", members.join(" "));
            assert_eq!(writer.write(&add).await, "200");
        }
        let count = 200 * round;
        let expected = format!("[{count} {count} {count}]");
        assert_eq!(reader.retry(&script).await, expected);
    }
}
