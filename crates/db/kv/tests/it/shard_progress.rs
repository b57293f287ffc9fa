//! Every node reports the progress of a slot migration.

use std::time::Duration;

use kv_core::hash_slot;
use kv_node::node::Handle;
use kv_resp::{Options, RespServer};
use redis::aio::MultiplexedConnection;
use stdx::GroupId;
use tokio::time::sleep;

use crate::cluster::{TestCluster, n, within};
use crate::shards::{change, group, set, settled};

async fn ask(connection: &mut MultiplexedConnection, words: &str) -> String {
    let mut words = words.split(' ');
    let mut command = redis::cmd(words.next().unwrap());
    words.for_each(|word| {
        command.arg(word);
    });
    let answer = within("an answer", command.query_async(connection)).await;
    let answer: redis::Value = answer.unwrap();
    format!("{answer:?}")
}

/// Waits until a node's report on the migration out of group 1 satisfies `is_it`.
async fn wait_for_progress(
    handle: &Handle,
    is_it: impl Fn(&kv_node::api::shards::Departure) -> bool,
) {
    within("what is told of the move", async {
        loop {
            if let Ok(configuration) = handle.admin().shards(None).await
                && let Some(departure) =
                    handle.monitor().departures(&configuration).get(&GroupId::new(1))
                && is_it(departure)
            {
                return;
            }
            sleep(Duration::from_millis(20)).await;
        }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_node_tells_how_far_slots_are_and_what_went() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    change(&handle, |it| it.join(group(2), vec![n(3)])).await;
    let slots = "0-2047".parse::<kv_core::SlotSet>().unwrap();
    let mut bytes = 0;
    for number in 0..400 {
        let key = format!("key-{number}");
        set(&handle, &key, &"v".repeat(1_000)).await;
        if slots.contains(hash_slot(key.as_bytes())) {
            bytes += key.len() as u64 + 1_000;
        }
    }
    assert!(bytes > 0);
    cluster.kill(n(3));
    cluster.leader().await;
    let begun =
        within("a change", handle.admin().change_shards(|it| it.assign(&slots, group(2)))).await;
    let number = begun.unwrap().number;
    // The target group is down: all slots have yet to migrate, and every node knows their size.
    for id in [1, 2] {
        let handle = cluster.handle(n(id));
        wait_for_progress(&handle, |it| {
            let progress = it.progress;
            progress.number == number && it.slots_left == 2_048 && progress.left > 0
        })
        .await;
    }
    let options = Options { listen: "127.0.0.1:0".to_owned(), ..Options::default() };
    let frontend = RespServer::start(handle.clone(), &options).unwrap();
    let client = redis::Client::open(format!("redis://{}/", frontend.local_addr())).unwrap();
    let mut connection = client.get_multiplexed_async_connection().await.unwrap();
    let valkey = ask(&mut connection, "CLUSTER GETSLOTMIGRATIONS").await;
    for word in ["'\"0-2047\"'", "last_ack_time", "remaining_repl_size"] {
        assert!(valkey.contains(word), "{valkey}");
    }
    assert!(!valkey.contains("int(0), bulk-string('\"last_update_time"), "{valkey}");
    cluster.start(n(3)).await;
    settled(&handle).await;
    wait_for_progress(&handle, |it| {
        let progress = it.progress;
        it.slots_left == 0
            && (progress.slots, progress.bytes, progress.left) == (2_048, bytes, 0)
            && progress.waited_us > 0
    })
    .await;
    within("the end of the task", async {
        let mut status = String::new();
        while !(status.contains("completed") && status.contains("write_pause_ms")) {
            sleep(Duration::from_millis(10)).await;
            status = ask(&mut connection, &format!("CLUSTER MIGRATION STATUS ID {number:x}")).await;
        }
    })
    .await;
}
