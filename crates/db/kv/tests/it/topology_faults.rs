//! What a sharded cluster promises beyond equal replies: atomic reads that write nothing, accurate
//! errors when a group is down, idempotency tokens scoped by user, and complete scans.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;

use kv_core::{Batch, Command, ListQuery, Reply, Transaction, hash_slot};
use kv_node::api::shards::{Configuration, Order};
use kv_node::node::Handle;
use kv_resp::Options;
use resp::Value;

use crate::cluster::{TestCluster, n, within};
use crate::frontends::{Client, show};
use crate::shards::{change, group, run, set, settled};
use crate::topology::{listen, three_groups};

/// A key with a prefix in each of the three groups.
fn spread(configuration: &Configuration, prefix: &str) -> [String; 3] {
    [1, 2, 3].map(|id| {
        let mut keys = (0..).map(|nth| format!("{prefix}{nth}"));
        let is_there = |key: &String| configuration.holder(hash_slot(key.as_bytes())) == group(id);
        keys.find(is_there).unwrap()
    })
}

fn talk(client: &mut Client, script: &str) {
    for line in script.lines().map(str::trim).filter(|it| !it.is_empty()) {
        let (command, expected) = line.split_once(" -> ").unwrap();
        assert_eq!(client.line(command), expected, "{command}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn uncontended_cross_shard_reads_write_no_log_entries() {
    const ROUNDS: u64 = 40;
    let cluster = three_groups(&[2, 3]).await;
    let handle = cluster.handle(n(1));
    let [a, b, c] = spread(&settled(&handle).await, "k");
    let server = listen(handle.clone(), Options::default());
    let mut client = Client::connect(server.local_addr());
    talk(&mut client, &format!("MSET {a} 1 {b} 2 {c} 3 -> +OK"));
    let before = handle.database().view().applied().get();
    for _ in 0..ROUNDS {
        let script = format!(
            "MGET {a} {b} {c} none -> *4 $1 1 $1 2 $1 3 $-1
            DBSIZE -> :3
            MULTI -> +OK
            GET {a} -> +QUEUED
            EXISTS {b} {c} -> +QUEUED
            EXEC -> *2 $1 1 :2"
        );
        talk(&mut client, &script.replace("$-1", "_"));
    }
    // Elections and the node's own records add a few entries; each logged read would add two.
    let entries = handle.database().view().applied().get() - before;
    assert!(entries < ROUNDS, "{entries} entries");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn commands_that_need_a_dead_group_change_nothing_and_leave_nothing_locked() {
    let mut cluster = three_groups(&[3]).await;
    let handle = cluster.handle(n(1));
    let [a, b, c] = spread(&settled(&handle).await, "k");
    for key in [&a, &b, &c] {
        set(&handle, key, "old").await;
    }
    cluster.shut_down(n(3)).await;
    let server = listen(handle.clone(), Options::default());
    let address = server.local_addr();
    let lines = [format!("MGET {a} {c}"), format!("MSET {c} new {b} new"), "FLUSHALL".to_owned()];
    let clients = lines.map(|line| {
        thread::spawn(move || {
            let mut client = Client::connect(address);
            client.stream.set_read_timeout(None).unwrap();
            (client.line(&line), line)
        })
    });
    for client in clients {
        let (reply, line) = client.join().unwrap();
        let is_not_run = reply.starts_with("-CLUSTERDOWN") || reply.starts_with("-TRYAGAIN");
        assert!(is_not_run, "{line}: {reply}");
    }
    let script = format!("MGET {a} {b} -> *2 $3 old $3 old\nMSET {a} x {b} y -> +OK");
    talk(&mut Client::connect(address), &script);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_flush_keeps_newer_data_and_a_lock_is_released_inside_multi() {
    let cluster = three_groups(&[1, 2, 3]).await;
    let handle = cluster.handle(n(2));
    let [a, b, c] = spread(&settled(&handle).await, "k");
    let server = listen(handle, Options::default());
    let mut client = Client::connect(server.local_addr());
    let token = client.line("KONTIKI.LOCK job me 3600000").split_off(1);
    let script = format!(
        "MSET {a} 1 {b} 2 {c} 3 -> +OK
        KONTIKI.ONCE flush FLUSHALL -> +OK
        DBSIZE -> :0
        MSET {a} 1 {b} 2 {c} 3 -> +OK
        KONTIKI.ONCE flush FLUSHALL -> +OK
        DBSIZE -> :3
        MULTI -> +OK
        INCR {c} -> +QUEUED
        KONTIKI.UNLOCK job {token} -> +QUEUED
        EXEC -> *2 :4 :1
        KONTIKI.UNLOCK job {token} -> :0"
    );
    talk(&mut client, &script);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_belongs_to_its_user_and_outlives_the_watch() {
    let cluster = TestCluster::started(1).await;
    let server = listen(cluster.handle(n(1)), Options::default());
    let connect = |script: &str| talk(&mut Client::connect(server.local_addr()), script);
    connect("ACL SETUSER ann on >a ~* +@all -> +OK\nACL SETUSER ben on >b ~* +@all -> +OK");
    let order = "MULTI -> +OK\nINCR orders -> +QUEUED\nDECR stock -> +QUEUED\nKONTIKI.ONCE t EXEC";
    connect(&format!("AUTH ann a -> +OK\nWATCH stock -> +OK\n{order} -> *2 :1 :-1"));
    connect(&format!("AUTH ann a -> +OK\n{order} -> *2 :1 :-1"));
    connect(&format!("AUTH ben b -> +OK\n{order} -> *2 :2 :-2"));
    connect(&format!("{order} -> *2 :3 :-3"));
    connect(&format!("AUTH ben b -> +OK\n{order} -> *2 :2 :-2"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_may_have_more_commands_than_a_log_entry() {
    let cluster = TestCluster::started(1).await;
    let server = listen(cluster.handle(n(1)), Options::default());
    let mut client = Client::connect(server.local_addr());
    for (count, reply) in [(65_535, "*2 +OK :65535"), (65_536, "*2 +OK :65536")] {
        talk(&mut client, "MULTI -> +OK\nSET k v -> +QUEUED");
        client.call(&[vec!["EXISTS"], vec!["k"; count]].concat());
        let found = client.line("EXEC");
        assert!(found.starts_with(reply), "{count}: {found}");
    }
}

fn sum(reply: &Reply) -> i64 {
    match reply {
        Reply::Listing(page) => {
            let values = page.items.iter().map(|it| str::from_utf8(&it.value).unwrap());
            values.map(|it| it.parse::<i64>().unwrap()).sum()
        }
        Reply::Transaction(done) => done.replies.iter().map(sum).sum(),
        other => panic!("{other:?}"),
    }
}

async fn transfer(handle: Handle, keys: [String; 2], stop: Arc<AtomicBool>) {
    while !stop.load(Ordering::Relaxed) {
        let then = keys.iter().zip([1, -1]).map(|(key, by)| {
            let key = key.as_bytes();
            Command::Increment { key, by }
        });
        let transfer = Command::Transaction(Box::new(Transaction {
            then: then.collect(),
            ..Transaction::default()
        }));
        run(&handle, &transfer).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_listing_never_shows_half_of_a_transfer() {
    let cluster = three_groups(&[2, 3]).await;
    let handle = cluster.handle(n(1));
    let [a, b, c] = spread(&settled(&handle).await, "account-");
    let stop = Arc::new(AtomicBool::new(false));
    let tellers = [[a, b.clone()], [b, c]]
        .map(|keys| tokio::spawn(transfer(cluster.handle(n(2)), keys, Arc::clone(&stop))));
    let list = Command::List(ListQuery::new(b"account-", None, 10));
    let beside_a_write = Command::Transaction(Box::new(Transaction {
        then: vec![list.clone()],
        otherwise: vec![Command::Persist { key: b"absent" }],
        ..Transaction::default()
    }));
    for _ in 0..25 {
        assert_eq!(sum(&run(&handle, &list).await), 0);
        assert_eq!(sum(&run(&handle, &beside_a_write).await), 0);
    }
    stop.store(true, Ordering::Relaxed);
    for teller in tellers {
        teller.await.unwrap();
    }
}

/// A writer sets three keys in three groups to the same rising number. In strict order no snapshot
/// shows a later key ahead of an earlier one.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn strict_order_holds_across_groups() {
    let cluster = three_groups(&[1, 2, 3]).await;
    let (writer, reader) = (cluster.handle(n(1)), cluster.handle(n(2)));
    let mut keys = spread(&settled(&writer).await, "k");
    keys.reverse();
    let written = keys.clone();
    let writing = tokio::spawn(async move {
        for round in 0..60 {
            let mut batch = Batch::new();
            let value = format!("{round:03}");
            written.iter().for_each(|key| batch.put(key.as_bytes(), value.as_bytes()));
            let replies =
                within("a write", writer.database().execute_ordered(batch, Order::Strict)).await;
            assert_eq!(replies.unwrap(), [Reply::Ok, Reply::Ok, Reply::Ok]);
        }
    });
    let reads = keys.iter().map(|key| Command::Get { key: key.as_bytes() });
    let snapshot = Command::Transaction(Box::new(Transaction {
        then: reads.collect(),
        ..Transaction::default()
    }));
    while !writing.is_finished() {
        let Reply::Transaction(done) = run(&reader, &snapshot).await else {
            panic!("the snapshot was refused");
        };
        let values = done.replies.iter().rev().map(|reply| match reply {
            Reply::Value(value) => value.clone(),
            other => panic!("{other:?}"),
        });
        assert!(values.is_sorted(), "{done:?}");
    }
    writing.await.unwrap();
}

/// Runs one step of a scan, and returns the next cursor.
fn scan(client: &mut Client, cursor: &str, found: &mut BTreeSet<String>) -> String {
    let last = |value: &Value| show(value).split(' ').next_back().unwrap().to_owned();
    let reply = client.call(&["SCAN", cursor, "COUNT", "20"]);
    let Value::Array(page) = &reply else {
        panic!("{reply:?}");
    };
    let Value::Array(keys) = &page[1] else {
        panic!("{reply:?}");
    };
    found.extend(keys.iter().map(last));
    last(&page[0])
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_scan_of_every_node_misses_no_key_when_slots_move_behind_its_cursors() {
    const KEYS: usize = 400;
    let cluster = three_groups(&[3]).await;
    let handle = cluster.handle(n(1));
    let mut batch = Batch::new();
    (0..KEYS).for_each(|nth| batch.put(format!("k{nth}").as_bytes(), b"v"));
    within("the writes", handle.database().execute(batch)).await.unwrap();
    let options = Options { shows_leaders: true, ..Options::default() };
    let servers = [1, 2, 3].map(|id| listen(cluster.handle(n(id)), options.clone()));
    let mut clients = servers.each_ref().map(|it| Client::connect(it.local_addr()));
    let mut found = BTreeSet::new();
    // As redis-py does: start on all nodes, then follow each cursor.
    let cursors = clients.each_mut().map(|it| scan(it, "0", &mut found));
    for (nth, (client, mut cursor)) in clients.iter_mut().zip(cursors).enumerate() {
        if nth == 2 {
            change(&handle, |it| it.leave(group(3))).await;
        }
        while cursor != "0" {
            cursor = scan(client, &cursor, &mut found);
        }
    }
    assert_eq!(found.len(), KEYS);
}
