//! Watches of several groups deliver every change of a key once and in order, across migrations and
//! node failures.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use kv::client::{Change, Client, Options, Watch, change};
use kv_core::{Batch, Command, Deadline, Expiry, Once, Put, Reply, ReplyError, RequestName};
use kv_node::api::shards::{FollowError, Following};
use kv_node::node::{ExecuteError, Handle};
use kv_proto::kv::v1 as pb;
use kv_proto::kv::v1::kv_client::KvClient;
use shard_core::Configuration;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::Channel;

use crate::cluster::{TestCluster, n, within};
use crate::shards::{change as change_groups, group, place, run, set};
use crate::watch::open;

/// Increments some keys in turn until `stop` is set, and returns their final values.
fn count(handle: Handle, client: usize, stop: Arc<AtomicBool>) -> JoinSet<BTreeMap<String, u64>> {
    let mut counting = JoinSet::new();
    counting.spawn(async move {
        let mut sums = BTreeMap::new();
        for number in 0.. {
            if stop.load(Ordering::Relaxed) {
                break;
            }
            let name = format!("count-{client}-{}", number % 12);
            let key = name.as_bytes();
            // The leader may die before it answers: a retry takes effect once.
            let token = format!("{client}.{number}");
            let name_of_request = RequestName {
                bytes: token.as_bytes(),
                sequence: 0,
                previous: None,
                keep_ms: 60_000,
            };
            let once = Command::Once(Box::new(Once {
                name: name_of_request,
                command: Command::Increment { key, by: 1 },
            }));
            let mut batch = Batch::new();
            batch.push(&once);
            let reply = loop {
                match within("a write", handle.database().execute(batch.clone())).await {
                    Ok(replies) if replies == [Reply::Error(ReplyError::Undecided)] => {}
                    Ok(mut replies) => break replies.pop().unwrap(),
                    Err(error) => assert_eq!(error, ExecuteError::Unknown),
                }
            };
            let sum = sums.entry(name).or_insert(0);
            *sum += 1;
            assert_eq!(reply, Reply::Integer(i64::try_from(*sum).unwrap()));
        }
        sums
    });
    counting
}

/// Consumes changes until every key has its wanted value. Each must follow the previous one.
async fn follow(
    watch: &mut Watch,
    known: &mut BTreeMap<String, u64>,
    wanted: &BTreeMap<String, u64>,
) {
    while known != wanted {
        let answer = within("changes", watch.next()).await.unwrap();
        learn(&answer.changes, known);
    }
}

fn learn(changes: &[Change], known: &mut BTreeMap<String, u64>) {
    for change in changes {
        assert_eq!(change.r#type(), change::Type::Put);
        let text = |bytes: &[u8]| String::from_utf8(bytes.to_vec()).unwrap();
        let (key, value) = (text(&change.key), text(&change.value));
        let last = known.entry(key.clone()).or_insert(0);
        assert_eq!(value, (*last + 1).to_string(), "{key} was {last}");
        *last += 1;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_key_that_expires_during_a_cut_over_is_reported_once() {
    let mut cluster = TestCluster::started(1).await;
    let _frontends: Vec<_> = cluster.nodes.values_mut().map(open).collect();
    let client = Client::new(&Options::new([cluster.address(n(1)).to_owned()])).unwrap();
    let handle = cluster.handle(n(1));
    change_groups(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let mut watch = client.watch("", None);
    within("the begin", watch.next()).await.unwrap();
    let stop = AtomicBool::new(false);
    let writing = async {
        let mut written = 0;
        while !stop.load(Ordering::Relaxed) {
            let mut batch = Batch::new();
            // A key expires in every millisecond of a cut-over, and many were never copied.
            for millis in 1..=40 {
                written += 1;
                batch.push(&Command::Put(Put {
                    expiry: Expiry::Set(Deadline::After(millis)),
                    ..Put::new(format!("{{foo}}{written}").as_bytes(), b"value")
                }));
            }
            let replies = within("a write", handle.database().execute(batch)).await;
            assert_eq!(replies.unwrap(), vec![Reply::Ok; 40]);
        }
        written
    };
    let moving = async {
        let slots = [kv_core::hash_slot(b"foo")].into_iter().collect();
        for to in [1, 2].repeat(5) {
            change_groups(&handle, |it| it.assign(&slots, group(to))).await;
        }
        stop.store(true, Ordering::Relaxed);
    };
    let (written, ()) = tokio::join!(writing, moving);
    let (mut alive, mut expired) = (BTreeSet::new(), 0);
    let deadline = tokio::time::Instant::now() + testkit::DEADLINE;
    while expired < written {
        let answer = tokio::time::timeout_at(deadline, watch.next()).await;
        let answer = answer.unwrap_or_else(|_| panic!("never reported as expired: {alive:?}"));
        for change in answer.unwrap().changes {
            if change.r#type() == change::Type::Put {
                assert_eq!(change.value, "value");
                assert!(alive.insert(change.key));
            } else {
                assert_eq!(change.r#type(), change::Type::Expire);
                assert!(alive.remove(&change.key), "{change:?}");
                expired += 1;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_change_of_a_key_is_told_once_while_slots_move_and_nodes_die() {
    let mut cluster = TestCluster::started(3).await;
    cluster.leader().await;
    let mut frontends: Vec<_> = cluster.nodes.values_mut().map(|node| Some(open(node))).collect();
    let addresses = [1, 2, 3].map(|id| cluster.address(n(id)).to_owned());
    let client = Client::new(&Options::new(addresses)).unwrap();
    let handle = cluster.handle(n(1));
    let mut watch = client.watch("count-", None);
    // There is still only one group, so the first changes carry its own revisions.
    let begun = within("the begin", watch.next()).await.unwrap();
    assert_eq!((begun.group, begun.places.len()), (0, 0));
    let stop = Arc::<AtomicBool>::default();
    let counting = [1, 3].map(|id| {
        let at = usize::try_from(id).unwrap();
        count(cluster.handle(n(id)), at, Arc::clone(&stop))
    });
    let (counted, mut all_counted) = tokio::sync::oneshot::channel();
    let watching = tokio::spawn(async move {
        let mut known = BTreeMap::new();
        loop {
            tokio::select! {
                answer = watch.next() => learn(&answer.unwrap().changes, &mut known),
                wanted = &mut all_counted => {
                    follow(&mut watch, &mut known, &wanted.unwrap()).await;
                    return (watch, known);
                }
            }
        }
    });
    change_groups(&handle, |it| it.join(group(2), vec![n(1), n(2), n(3)])).await;
    change_groups(&handle, |it| it.join(group(3), vec![n(3)])).await;
    for to in [1, 3, 2] {
        let slots = "0-8000".parse().unwrap();
        change_groups(&handle, |it| it.assign(&slots, group(to))).await;
    }
    // The node that serves the watch may lose its replica.
    place(&handle, group(2), &[n(3)]).await;
    place(&handle, group(2), &[n(1), n(2), n(3)]).await;
    // Or it may be the node that is killed here.
    frontends[1] = None;
    cluster.kill(n(2));
    change_groups(&handle, |it| Ok(it.balance())).await;
    stop.store(true, Ordering::Relaxed);
    let mut wanted = BTreeMap::new();
    for counting in counting {
        let sums = counting.join_all().await;
        wanted.extend(sums.into_iter().flatten());
    }
    counted.send(wanted.clone()).unwrap();
    let (watch, mut known) = within("the watch", watching).await.unwrap();
    assert!(wanted.values().sum::<u64>() > 100);

    // Another client resumes from this position.
    let places = watch.places();
    assert_eq!(places.len(), 3, "{places:?}");
    run(&handle, &Command::Increment { key: b"count-1-0", by: 1 }).await;
    *wanted.get_mut("count-1-0").unwrap() += 1;
    let mut again = client.watch_groups("count-", places);
    follow(&mut again, &mut known, &wanted).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn who_knows_of_one_group_only_is_refused_and_clearing_everything_ends_a_watch() {
    let mut cluster = TestCluster::started(1).await;
    let _frontends = open(cluster.nodes.get_mut(&n(1)).unwrap());
    let handle = cluster.handle(n(1));
    let address = cluster.address(n(1)).to_owned();
    let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
    let mut raw = KvClient::new(endpoint.connect().await.unwrap());
    let mut old = raw.watch(pb::WatchRequest::default()).await.unwrap().into_inner();
    within("the begin", old.message()).await.unwrap();
    change_groups(&handle, |it| it.join(group(2), vec![n(1)])).await;
    let ended = loop {
        match within("the end", old.message()).await {
            Ok(answer) => assert!(answer.is_some()),
            Err(status) => break status,
        }
    };
    assert_eq!(ended.code(), Code::Unavailable, "{ended}");
    let refused = raw.watch(pb::WatchRequest::default()).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");

    let client = Client::new(&Options::new([address])).unwrap();
    let mut watch = client.watch("", None);
    let begun = within("the begin", watch.next()).await.unwrap();
    assert_eq!(begun.places.len(), 2);
    for number in 0..20 {
        set(&handle, &format!("key-{number}"), "x").await;
    }
    let mut count = 0;
    while count < 20 {
        count += within("changes", watch.next()).await.unwrap().changes.len();
    }
    assert_eq!(run(&handle, &Command::Clear).await, Reply::Ok);
    let gone = loop {
        match within("the end", watch.next()).await {
            Ok(answer) => assert!(answer.changes.is_empty(), "{answer:?}"),
            Err(failed) => break failed,
        }
    };
    assert_eq!(gone.code, Code::OutOfRange, "{gone}");
}

/// Watches that have not been polled while group 2 joined, got a write of `foo`, and left again.
async fn stalled_watches(handle: &Handle) -> Vec<Following> {
    let mut watches = Vec::new();
    // Each picks at random between the new configuration and the first changes.
    for _ in 0..64 {
        let watch = within("a watch", handle.database().watch_all("".into(), None)).await;
        watches.push(watch.unwrap());
    }
    change_groups(handle, |it| it.join(group(2), vec![n(2)])).await;
    let slots = [kv_core::hash_slot(b"foo")].into_iter().collect();
    change_groups(handle, |it| it.assign(&slots, group(2))).await;
    set(handle, "foo", "old").await;
    change_groups(handle, |it| it.leave(group(2))).await;
    set(handle, "foo", "new").await;
    watches
}

async fn next_value(watch: &mut Following) -> Result<Vec<u8>, FollowError> {
    loop {
        let (_, piece) = within("changes", watch.next()).await?;
        let revisions = piece.revisions.iter();
        for change in revisions.flat_map(|it| kv_core::Change::all(&it.changes)) {
            if let kv_core::Change::Put { value, .. } = change {
                return Ok(value.to_vec());
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_watch_does_not_overlook_a_group_that_joins_and_leaves() {
    let cluster = TestCluster::started(3).await;
    let mut watches = stalled_watches(&cluster.handle(n(1))).await;
    let mut late = watches.split_off(32);
    for watch in &mut watches {
        assert_eq!(next_value(watch).await.unwrap(), b"old");
        assert_eq!(next_value(watch).await.unwrap(), b"new");
    }
    let without = |it: &Configuration| Ok(it.without(n(2))?.unwrap_or_else(|| it.clone()));
    change_groups(&cluster.handle(n(1)), without).await;
    for watch in &mut late {
        let error = next_value(watch).await.unwrap_err();
        assert!(matches!(error, FollowError::Ended(_)), "{error}");
    }
}
