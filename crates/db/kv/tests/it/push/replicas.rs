//! Replicas after scripts that are not deterministic.

use kv_core::SlotSet;
use kv_core::layout::take_record;

use super::Site;
use crate::cluster::{TestCluster, n, within};
use crate::collections::keep_little;

/// Writes values that depend on the order of `HGETALL` and `pairs`, on randomness, and on the time.
const SCRIPT: &str = "local unordered = {}
    for i = 1, 40 do redis.call('hset', 'hash', math.random(300), redis.call('time')[2]) end
    for _, word in ipairs(redis.call('hgetall', 'hash')) do unordered[{}] = word end
    local words = {}
    for _, word in pairs(unordered) do words[#words + 1] = word end
    redis.call('rpush', 'list', unpack(words))
    redis.call('set', 'text', table.concat(words):rep(100))
    return 'done'";

/// All records of a node's replica, pages included.
fn records(cluster: &TestCluster, id: u64) -> Vec<(Vec<u8>, Vec<u8>)> {
    let handle = cluster.handle(n(id));
    let view = handle.database().view();
    let exported = view.export(&SlotSet::all(), &engine::Bookmark::default(), 1 << 30);
    let exported = exported.unwrap();
    assert!(exported.next.is_none());
    let mut rest = &exported.records[..];
    let records = core::iter::from_fn(|| take_record(&mut rest));
    let mut records: Vec<_> = records.map(|it| (it.0.to_vec(), it.1.to_vec())).collect();
    records.sort_unstable();
    records
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_hold_the_same_bytes_also_after_a_snapshot() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = keep_little;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    cluster.leader().await;
    let mut site = Site::around(cluster);
    let mut client = site.connect(n(1)).await;
    let mut run_script = async || loop {
        client.send_words(&["EVAL", SCRIPT, "0"]).await;
        let reply = client.next().await;
        assert!(!reply.starts_with("-ERR"), "{reply}");
        if reply == "done" {
            break;
        }
    };
    within("a script", run_script()).await;
    site.cluster.assert_agreement().await;
    let missed = site.cluster.handle(n(3)).monitor().status().last_index.next();
    site.kill(n(3));
    let is_compacted = |id| site.cluster.handle(n(id)).monitor().status().first_index > missed;
    within("the compaction of the log", async {
        while !(is_compacted(1) && is_compacted(2)) {
            run_script().await;
        }
    })
    .await;
    site.cluster.start(n(3)).await;
    within("a script", run_script()).await;
    let cluster = &site.cluster;
    cluster.assert_agreement().await;
    // The freeing of discarded pages may still be in progress.
    let agree = |_: &[_]| [2, 3].iter().all(|id| records(cluster, *id) == records(cluster, 1));
    cluster.until("equal replicas", agree).await;
    assert!(records(cluster, 3).len() > 10);
}
