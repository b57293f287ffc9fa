//! Options and subcommands from Valkey 9 and Redis 8, where they need a node.

use kv_node::node::Feature;

use super::Site;
use crate::cluster::{TestCluster, n};

const NEW: [&str; 5] = [
    "HSETEX h NX FIELDS 1 a b",
    "ZSCAN z 0 NOSCORES",
    "GEOSEARCH z BYPOLYGON 3 0 0 1 0 0 1",
    "GEOSEARCHSTORE y z BYPOLYGON 3 0 0 1 0 0 1",
    "XREADGROUP GROUP g c BLOCK 1 CLAIM 1 STREAMS s >",
];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn new_options_are_refused_on_every_path_until_the_level_is_raised() {
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| config.feature_level_max = Feature::LEVEL_MIN;
    cluster.start(n(1)).await;
    cluster.leader().await;
    let mut site = Site::around(cluster);
    let mut client = site.connect(n(1)).await;
    assert_eq!(client.write("XGROUP CREATE s g 0 MKSTREAM").await, "OK");
    assert_eq!(client.write("HSETEX other FIELDS 1 NX XX").await, "1");
    assert_eq!(client.retry("XREADGROUP GROUP g claim STREAMS s >").await, "nil");
    for line in NEW {
        for prefix in ["", "KONTIKI.ONCE token", "EVAL return(redis.call(unpack(ARGV))) 0"] {
            let reply = client.retry(&format!("{prefix} {line}")).await;
            assert!(reply.contains("needs feature level 13"), "{prefix} {line}: {reply}");
        }
        client.send(&format!("MULTI \n {line} \n EXEC")).await;
        let replies = [client.next().await, client.next().await, client.next().await];
        assert!(replies[1].contains("level 13") && replies[2].starts_with("-EXECABORT"));
    }

    site.kill(n(1));
    site.cluster.tune = |_| {};
    site.cluster.start(n(1)).await;
    site.listen(n(1));
    let mut client = site.connect(n(1)).await;
    client.until("ZSCAN z 0 NOSCORES", "[0 []]").await;
    for (line, reply) in NEW.into_iter().zip(["1", "[0 []]", "[]", "0", "nil"]) {
        assert_eq!(client.retry(line).await, reply, "{line}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_read_claims_an_entry_once_it_is_idle_although_nothing_is_written() {
    let site = Site::sharded().await;
    let [first, _, remote] = site.key_per_group().await;
    let (mut failed, mut rescuer) = (site.connect(n(2)).await, site.connect(n(1)).await);
    failed.until("ZSCAN z 0 NOSCORES", "[0 []]").await;
    rescuer.until("ZSCAN z 0 NOSCORES", "[0 []]").await;
    for key in [&first, &remote] {
        failed.write(&format!("XGROUP CREATE {key} g 0 MKSTREAM")).await;
    }
    let read = format!("XREADGROUP GROUP g b BLOCK 0 CLAIM 300 STREAMS {first} {remote} > >");
    // First an entry that is pending already, and then one that becomes so during the wait.
    for (id, blocks_first) in [("1-0", false), ("2-0", true)] {
        if blocks_first {
            rescuer.send(&read).await;
            failed.until("CLIENT LIST", "flags=b").await;
        }
        let script = "redis.call('xadd',KEYS[1],ARGV[1],'f','v');\
                      return(redis.call('xreadgroup','group','g','a','streams',KEYS[1],'>'))";
        assert!(failed.retry(&format!("EVAL {script} 1 {remote} {id}")).await.contains(id));
        if !blocks_first {
            rescuer.send(&read).await;
        }
        let reply = rescuer.next().await;
        let idle_ms = reply.strip_prefix(&format!("[[{remote} [[{id} [f v] "));
        let idle_ms = idle_ms.and_then(|it| it.strip_suffix(" 1]]]]")?.parse::<u64>().ok());
        assert!(idle_ms >= Some(300), "{reply}");
        assert_eq!(rescuer.write(&format!("XACK {remote} g {id}")).await, "1");
    }
    assert_eq!(rescuer.retry(&read.replace("BLOCK 0", "BLOCK 400")).await, "nil");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_stored_script_is_shown_and_there_are_no_modules() {
    let site = Site::of(1).await;
    let mut client = site.connect(n(1)).await;
    let sha = client.retry("SCRIPT LOAD return(1)").await;
    assert_eq!(client.retry(&format!("SCRIPT SHOW {}", sha.to_uppercase())).await, "return(1)");
    client.retry("SCRIPT FLUSH").await;
    assert_eq!(client.retry(&format!("SCRIPT SHOW {sha}")).await, "-NOSCRIPT No matching script.");
    assert_eq!(client.call("MODULE LIST").await, "[]");
}
