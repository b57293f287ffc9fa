//! Watches: every change in order, from any node.

use std::time::Duration;

use bytes::Bytes;
use kv::client::{
    Change, Client, Consistency, Expiry, Listing, Options, Outcome, UserScope, Watch, change,
};
use kv_grpc::GrpcMetrics;
use kv_node::node::Node;
use kv_proto::kv::v1 as pb;
use kv_proto::kv::v1::kv_client::KvClient;
use stdx::ByteSize;
use tokio::task::JoinSet;
use tonic::Code;
use tonic::transport::Channel;

use crate::cluster::{TestCluster, n, within};
use crate::frontends::Frontends;

/// The next `count` changes.
async fn next(watch: &mut Watch, count: usize) -> Vec<Change> {
    let mut changes = Vec::new();
    while changes.len() < count {
        let answer = within("changes", watch.next()).await.unwrap();
        assert!(answer.changes.iter().all(|it| it.revision <= answer.revision));
        changes.extend(answer.changes);
    }
    changes
}

fn summarize(changes: &[Change]) -> Vec<(change::Type, &str, &str)> {
    let text = |bytes| str::from_utf8(bytes).unwrap();
    changes.iter().map(|it| (it.r#type(), text(&it.key), text(&it.value))).collect()
}

async fn begun(client: &Client, prefix: &'static str, from: Option<u64>) -> Watch {
    let mut watch = client.watch(prefix, from);
    let answer = within("the begin", watch.next()).await.unwrap();
    assert!(answer.changes.is_empty());
    watch
}

pub(crate) fn done<T>(outcome: Outcome<T>) -> T {
    outcome.committed().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn every_change_is_told_in_order() {
    use change::Type::{Clear, Delete, Expire, Put};
    let frontends = Frontends::open().await;
    let client = Client::new(&Options::new([frontends.grpc.to_string()])).unwrap();
    done(client.put("a/0", "before", Expiry::Never).await);
    let mut watch = begun(&client, "a/", None).await;
    let mut all = begun(&client, "", None).await;

    done(client.put("a/1", "x", Expiry::Never).await);
    done(client.put("b/1", "x", Expiry::Never).await);
    done(client.append("a/1", "y").await);
    done(client.delete(vec!["a/1".into(), "a/none".into(), "a/0".into()]).await);
    let soon = Expiry::After(Duration::from_millis(20));
    done(client.put("a/2", "z", soon).await);
    let changes = next(&mut watch, 6).await;
    assert_eq!(
        summarize(&changes),
        [
            (Put, "a/1", "x"),
            (Put, "a/1", "xy"),
            (Delete, "a/1", ""),
            (Delete, "a/0", ""),
            (Put, "a/2", "z"),
            (Expire, "a/2", ""),
        ]
    );
    let revisions: Vec<u64> = changes.iter().map(|it| it.revision).collect();
    assert!(revisions.is_sorted());
    assert_eq!(revisions[2], revisions[3], "one write, one revision");
    assert_eq!(next(&mut all, 7).await.len(), 7);

    let mut resp = frontends.connect();
    assert_eq!(resp.line("FLUSHALL"), "+OK");
    assert_eq!(summarize(&next(&mut watch, 1).await), [(Clear, "", "")]);

    // Resume from a revision (inclusive), and from the revision of a listing.
    let mut again = client.watch("a/", Some(revisions[1]));
    assert_eq!(next(&mut again, 6).await[..5], changes[1..]);
    let listing = Listing::default();
    let page = client.list(&listing).await.unwrap();
    done(client.put("a/3", "new", Expiry::Never).await);
    let mut after = client.watch("a/", Some(page.revision + 1));
    assert_eq!(summarize(&next(&mut after, 1).await), [(Put, "a/3", "new")]);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_gone_or_yet_to_come_is_said() {
    let mut cluster = TestCluster::new(1);
    cluster.tune = |config| config.watch_history = ByteSize::kib(1);
    cluster.start(n(1)).await;
    let _frontends = open(cluster.nodes.get_mut(&n(1)).unwrap());
    let address = cluster.address(n(1)).to_owned();
    let client = Client::new(&Options::new([address.clone()])).unwrap();
    done(client.put("first", "x", Expiry::Never).await);
    let revision = client.list(&Listing::default()).await.unwrap().revision;
    for _ in 0..20 {
        done(client.put("k", vec![b'x'; 100], Expiry::Never).await);
    }
    let gone = client.watch("", Some(revision)).next().await.unwrap_err();
    assert_eq!(gone.code, Code::OutOfRange, "{gone}");
    assert!(gone.to_string().contains("has been compacted"), "{gone}");
    let future = client.watch("", Some(1 << 40)).next().await.unwrap_err();
    assert_eq!(future.code, Code::InvalidArgument, "{future}");

    let endpoint = Channel::from_shared(format!("http://{address}")).unwrap();
    let mut raw = KvClient::new(endpoint.connect().await.unwrap());
    let request =
        pb::WatchRequest { prefix: vec![b'x'; 64 << 10].into(), ..pb::WatchRequest::default() };
    let refused = raw.watch(request).await.unwrap_err();
    assert_eq!(refused.code(), Code::InvalidArgument, "{refused}");
}

/// Runs a node's gRPC frontend until the result is dropped.
pub(crate) fn open(node: &mut Node) -> JoinSet<()> {
    let (handle, incoming) = (node.handle(), node.grpc_incoming().unwrap());
    let mut frontend = JoinSet::new();
    frontend.spawn(async move {
        let served =
            kv_grpc::serve(handle, incoming, GrpcMetrics::default(), std::future::pending());
        served.await.unwrap();
    });
    frontend
}

#[tokio::test(flavor = "multi_thread")]
async fn another_node_goes_on_without_a_gap_or_a_repetition() {
    const COUNT: usize = 400;
    let mut cluster = TestCluster::started(3).await;
    let mut frontends: Vec<_> =
        (1..=3).map(|id| Some(open(cluster.nodes.get_mut(&n(id)).unwrap()))).collect();
    let addresses = [n(1), n(2), n(3)].map(|id| cluster.address(id).to_owned());
    let client = Client::new(&Options::new(addresses)).unwrap();
    let leader = cluster.leader().await;
    let mut watch = begun(&client, "n", None).await;
    let writer = client.clone();
    let (half, is_half) = tokio::sync::oneshot::channel();
    let writing = tokio::spawn(async move {
        let mut half = Some(half);
        for number in 0..COUNT {
            done(writer.put("n", number.to_string(), Expiry::Never).await);
            if number == COUNT / 2 {
                half.take().unwrap().send(()).unwrap();
            }
        }
    });
    let mut changes = next(&mut watch, COUNT / 4).await;
    within("half of the writes", is_half).await.unwrap();
    frontends[usize::try_from(leader.get()).unwrap() - 1] = None;
    cluster.kill(leader);
    changes.extend(next(&mut watch, COUNT - changes.len()).await);
    within("the writes", writing).await.unwrap();
    let values: Vec<Bytes> = changes.into_iter().map(|it| it.value).collect();
    let expected: Vec<Bytes> = (0..COUNT).map(|it| it.to_string().into()).collect();
    assert_eq!(values, expected);
    let last = client.get("n", Consistency::Linearizable).await.unwrap();
    assert_eq!(last.unwrap().value, expected[COUNT - 1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_leader_ends_a_watch_and_the_client_outlasts_the_outage() {
    outlast_an_outage(false, "NO_LEADER").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_watch_outlasts_an_outage_of_a_cluster_with_users() {
    outlast_an_outage(true, "BEHIND").await;
}

async fn outlast_an_outage(has_users: bool, reason: &str) {
    let mut cluster = TestCluster::new(3);
    cluster.tune = |config| {
        (config.read_timeout, config.leader_wait) =
            (Duration::from_secs(1), Duration::from_secs(2));
    };
    for id in [1, 2, 3].map(n) {
        cluster.start(id).await;
    }
    cluster.leader().await;
    let _frontend = open(cluster.nodes.get_mut(&n(1)).unwrap());
    let address = cluster.address(n(1)).to_owned();
    let mut options = Options::new([address.clone()]);
    let client = Client::new(&options).unwrap();
    if has_users {
        done(client.set_user("ann", vec!["on".into()], UserScope::New).await);
    }
    options.timeout /= 2;
    let mut watch = begun(&Client::new(&options).unwrap(), "", None).await;
    let watching = tokio::spawn(async move { next(&mut watch, 1).await });
    let channel = Channel::from_shared(format!("http://{address}")).unwrap();
    let mut plain = KvClient::new(channel.connect_lazy());
    let stream = within("a watch", plain.watch(pb::WatchRequest::default())).await;
    let mut stream = stream.unwrap().into_inner();
    cluster.kill(n(2));
    cluster.kill(n(3));
    let ended = within("the end of the call", async {
        loop {
            if let Err(status) = stream.message().await {
                return status;
            }
        }
    });
    let ended = ended.await;
    let found = kv_proto::reason::of_status(&ended);
    assert!(found == reason || found == "NO_LEADER", "{ended}");
    // This takes longer than the timeout of the watch's client.
    assert!(client.list(&Listing::default()).await.is_err());
    cluster.start(n(2)).await;
    cluster.leader().await;
    done(client.put("k", "v", Expiry::Never).await);
    assert_eq!(watching.await.unwrap()[0].value, "v");
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_and_listings_tell_other_types_from_an_empty_string() {
    use pb::ValueType::{Hash, LargeString, List, Set, SortedSet, Stream, String};
    let frontends = Frontends::open().await;
    let client = Client::new(&Options::new([frontends.grpc.to_string()])).unwrap();
    let mut watch = begun(&client, "", None).await;
    let mut redis = testkit::AsyncClient::connect(frontends.resp.local_addr()).await;
    let writes: [(&[&str], _); 7] = [
        (&["SET", "a", ""], String),
        (&["SETRANGE", "b", "20000000", "x"], LargeString),
        (&["HSET", "c", "f", "v"], Hash),
        (&["RPUSH", "d", "x"], List),
        (&["SADD", "e", "x"], Set),
        (&["ZADD", "f", "1", "x"], SortedSet),
        (&["XADD", "g", "*", "f", "v"], Stream),
    ];
    for (words, kind) in writes {
        redis.send_words(words).await;
        redis.next().await.unwrap();
        let change = next(&mut watch, 1).await.remove(0);
        assert_eq!((change.key.as_ref(), change.value_type()), (words[1].as_bytes(), kind));
    }
    let page = client.list(&Listing::default()).await.unwrap();
    let listed = page.entries.iter().map(|(_, value)| value.as_ref().unwrap().value_type());
    assert_eq!(Vec::from_iter(listed), writes.map(|it| it.1));
}
