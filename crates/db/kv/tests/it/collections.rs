//! Large collections through restarts, eviction, snapshots, backups and slot migrations.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv::client::{RestoreOutcome, RestoreStep};
use kv_core::collections::{Call, Op, Token, tokens};
use kv_core::{Batch, Command, ListQuery, Reply, SlotSet, hash_slot};
use kv_node::config::Config;
use kv_node::node::Handle;
use stdx::ByteSize;

use crate::cluster::{TestCluster, n, within};
use crate::shard_backups::{Served, back_up, step};
use crate::shards::{change, group, run, set};

const KEY: &[u8] = b"large";

/// Enough for a tree of three levels.
const FIELDS: usize = 2_000;

fn field(number: usize) -> [Vec<u8>; 2] {
    // Not in ascending order.
    let name = format!("{:04x}-{number}", number * 40_503 % 65_536);
    [name.into(), format!("{number:0100}").into()]
}

fn call<'a>(name: &str, arguments: impl IntoIterator<Item = &'a [u8]>) -> Command<'a> {
    Command::Call(Call::new(Op::named(name), [KEY].into_iter().chain(arguments), 0))
}

/// Repeats an idempotent batch until no election interrupts it.
async fn execute(handle: &Handle, batch: &Batch) -> Vec<Reply> {
    within("a batch", async {
        loop {
            if let Ok(replies) = handle.database().execute(batch.clone()).await {
                return replies;
            }
        }
    })
    .await
}

async fn fill(handle: &Handle, numbers: std::ops::Range<usize>) {
    let fields: Vec<_> = numbers.flat_map(field).collect();
    for chunk in fields.chunks(400) {
        let mut batch = Batch::new();
        batch.push(&call("hset", chunk.iter().map(|it| &it[..])));
        let replies = execute(handle, &batch).await;
        assert!(matches!(replies[..], [Reply::Integer(_)]), "{replies:?}");
    }
}

fn assert_value(reply: &Reply, number: usize) {
    let Reply::Output(output) = reply else {
        panic!("{number}: {reply:?}");
    };
    assert_eq!(tokens(output).next(), Some(Token::Bulk(&field(number)[1])));
}

async fn assert_fields(handle: &Handle, count: usize) {
    let mut batch = Batch::new();
    for number in 0..count {
        batch.push(&call("hget", [&field(number)[0][..]]));
    }
    for (number, reply) in execute(handle, &batch).await.iter().enumerate() {
        assert_value(reply, number);
    }
}

/// Reads this node's own replica.
fn assert_replica(handle: &Handle) {
    let view = handle.database().view();
    for number in 0..FIELDS {
        let reply = view.answer(&call("hget", [&field(number)[0][..]]));
        assert_value(&reply.unwrap().unwrap(), number);
    }
    let page = view.list(&ListQuery::new(b"", None, 10)).unwrap();
    let listed: Vec<_> = page.items.iter().map(|it| (&it.key[..], it.value.len())).collect();
    assert_eq!(listed, [(KEY, 0)]);
    assert_eq!(view.scan(0, 1 << 20, &|_| true).unwrap().keys, [KEY]);
    assert_eq!(view.len(), 1);
}

pub(crate) fn keep_little(config: &mut Config) {
    config.engine_memory = ByteSize::kib(64);
    config.checkpoint_dirty = ByteSize::kib(64);
    config.checkpoint_log = ByteSize::kib(256);
    config.log_keep = ByteSize::kib(256);
    config.raft.log_cache_bytes = 64 << 10;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collection_larger_than_memory_survives_a_snapshot_and_a_restart_and_is_then_freed() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = keep_little;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    cluster.leader().await;
    let handle = cluster.handle(n(1));
    fill(&handle, 0..1).await;
    cluster.assert_agreement().await;
    let stands = cluster.handle(n(3)).monitor().status().last_index;
    cluster.kill(n(3));
    let is_behind = |id| cluster.handle(n(id)).monitor().status().first_index > stands.next();
    within("the compaction of the log", async {
        while !(is_behind(1) && is_behind(2)) {
            fill(&handle, 0..FIELDS).await;
        }
    })
    .await;
    fill(&handle, 0..FIELDS).await;
    for _ in 0..2 {
        cluster.start(n(3)).await;
        cluster.assert_agreement().await;
        assert_replica(&cluster.handle(n(3)));
        cluster.kill(n(3));
    }
    let mut batch = Batch::new();
    batch.put(KEY, b"string");
    execute(&handle, &batch).await;
    // The leader's own ticks free the pages.
    let is_freed = |_: &[_]| {
        let view = handle.database().view();
        let exported = view.export(&SlotSet::all(), &engine::Bookmark::default(), 1 << 20);
        exported.unwrap().data_bytes < 100
    };
    cluster.until("the removal of the pages", is_freed).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_collection_migrates_while_it_is_written_and_is_restored_from_a_backup() {
    let old = Served::start(1, 1).await;
    let handle = old.handle();
    fill(&handle, 0..FIELDS).await;
    change(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let stop = Arc::new(AtomicBool::new(false));
    let (writer, is_stopped) = (handle.clone(), Arc::clone(&stop));
    let writer = tokio::spawn(async move {
        let mut count = FIELDS;
        while !is_stopped.load(Ordering::Relaxed) {
            fill(&writer, count..count + 1).await;
            count += 1;
        }
        count
    });
    let slots: SlotSet = [hash_slot(KEY)].into_iter().collect();
    for target in [1, 2, 1, 2] {
        change(&handle, |it| it.assign(&slots, group(target))).await;
    }
    stop.store(true, Ordering::Relaxed);
    let count = writer.await.unwrap();
    assert_fields(&handle, count).await;
    set(&handle, "small", "string").await;
    assert_eq!(run(&handle, &Command::Count).await, Reply::Integer(2));

    let (backup, new) = (back_up(&old.client).await, Served::start(1, 1).await);
    backup.begin(&new.client, 1).await;
    let end = RestoreStep::End(backup.count);
    assert_eq!(step(&new.client, 1, end).await, (RestoreOutcome::Done, 0));
    assert_fields(&new.handle(), count).await;
    assert_eq!(run(&new.handle(), &Command::Count).await, Reply::Integer(2));
    assert_eq!(run(&new.handle(), &Command::Clear).await, Reply::Ok);
    // No page is left. The restore's outcome is a saved reply, which a flush keeps.
    assert_eq!(back_up(&new.client).await.count, 1);
}
