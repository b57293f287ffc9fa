//! The listings of scripts and transactions are isolated from other clients.

use std::collections::BTreeSet;

use tokio::task::JoinSet;

use super::Site;
use crate::cluster::n;

/// The bodies of Lua functions that count the keys.
const COUNTS: [&str; 4] = [
    "return(redis.call('dbsize'))",
    "return(#redis.call('keys','*'))",
    "local n,c=0,'0';repeat local p=redis.call('scan',c);n,c=n+#p[2],p[1] \
     until(c=='0');return(n)",
    "local n,c=0,'0';repeat local p=redis.call('scan',c,'type','string');\
     n,c=n+#p[2],p[1] until(c=='0');return(n)",
];

/// Each script counts the keys and adds its own, so no two may get the same count.
async fn count_and_add(site: &Site) {
    const ROUNDS: usize = 3;
    site.connect(n(1)).await.write("FLUSHALL").await;
    let mut clients = JoinSet::new();
    for (nth, count) in (0..).zip(COUNTS.repeat(2)) {
        let mut client = site.connect(n(1 + nth % 3)).await;
        let script = format!("local n=(function() {count} end)() redis.call('set',KEYS[1],n)");
        clients.spawn(async move {
            let mut counts = Vec::new();
            for key in (0..ROUNDS).map(|round| format!("{nth}:{round}")) {
                while client.retry(&format!("EXISTS {key}")).await == "0" {
                    client.send_words(&["EVAL", &script, "1", &key]).await;
                    let reply = client.next().await;
                    assert!(reply == "nil" || !reply.starts_with("-ERR"), "{reply}");
                }
                counts.push(client.retry(&format!("GET {key}")).await.parse::<usize>().unwrap());
            }
            counts
        });
    }
    let counts = BTreeSet::from_iter(clients.join_all().await.concat());
    assert_eq!(counts, (0..2 * COUNTS.len() * ROUNDS).collect());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_that_list_and_write_are_serializable() {
    count_and_add(&Site::of(3).await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn scripts_that_list_and_write_are_serializable_across_groups() {
    count_and_add(&Site::sharded().await).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_script_that_only_reads_lists_the_keys_of_one_instant() {
    const ITEMS: usize = 60;
    let site = Site::sharded().await;
    let (mut writer, mut reader) = (site.connect(n(1)).await, site.connect(n(2)).await);
    let writing = tokio::spawn(async move {
        for count in 1..=ITEMS {
            writer.write(&format!("MSET item:{count} v count {count}")).await;
        }
    });
    let script = "return{#redis.call('keys','item:*'),redis.call('get','count')or'0'}";
    let mut count = 0;
    while count < ITEMS {
        let reply = reader.retry(&format!("EVAL_RO {script} 0")).await;
        let (listed, stored) = reply.trim_matches(['[', ']']).split_once(' ').unwrap();
        assert_eq!(listed, stored);
        count = stored.parse().unwrap();
    }
    writing.await.unwrap();
}
