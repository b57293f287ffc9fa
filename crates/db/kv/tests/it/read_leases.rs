//! The lease policy `everywhere` on real nodes: followers serve linearizable reads by themselves.

use std::net::SocketAddr;
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use kv::client::{Client, Consistency, LeaseMode};
use kv_core::{Batch, Command, Deadline, Expiry, Put, Reply};
use kv_node::config::Config;
use kv_node::node::{AdminError, Handle, NodeStatus, Scope};
use raft::{Lease, LeaseClock, LeasePolicy};
use stdx::NodeId;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tokio::task::JoinSet;

use crate::cluster::{TestCluster, n, put, read, within, write};
use crate::frontends::open_line;
use crate::shards::{change, group, run};
use crate::switch::Switch;
use crate::topology::listen;

/// Read leases of half this length outlast every test.
const LONG: Lease = lease(60);

const fn lease(seconds: u64) -> Lease {
    Lease { duration: Duration::from_secs(seconds), drift_ppm: 500 }
}

/// After the first election only the first node campaigns, so that load does not replace the
/// leader. Each node has a zone.
fn stable(config: &mut Config) {
    config.zone = Some(format!("z{}", config.node_id.get()).parse().unwrap());
    if config.node_id != n(1) {
        config.raft.election_timeout_max = Duration::from_secs(1_000_000);
    }
}

async fn stable_cluster() -> TestCluster {
    let mut cluster = TestCluster::new(3);
    cluster.tune = stable;
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    until_zoned(&cluster).await;
    cluster
}

/// Makes the first node lead, and waits for the last membership change, which would end all read
/// leases.
async fn until_zoned(cluster: &TestCluster) {
    within("the first node's election", async {
        loop {
            let leader = cluster.leader().await;
            if leader == n(1) {
                break;
            }
            // The next status shows whether it worked.
            let handle = cluster.handle(leader);
            let _outcome = handle.admin().transfer(Some(n(1))).await;
        }
    })
    .await;
    cluster
        .until("every zone is committed", |statuses| {
            statuses.iter().all(|it| {
                it.applied == it.last_index && it.members.iter().all(|it| it.zone.is_some())
            })
        })
        .await;
}

async fn choose(cluster: &TestCluster, lease: Lease, zones: &[&str]) -> Result<(), AdminError> {
    within("the policy", async {
        loop {
            let zones = zones.iter().map(|name| name.parse().unwrap()).collect();
            let leader = cluster.handle(cluster.leader().await);
            let result = leader.admin().set_lease_everywhere(lease, zones).await;
            if matches!(result, Ok(()) | Err(AdminError::Refused { .. })) {
                return result;
            }
        }
    })
    .await
}

/// Gives every node read leases, whichever node leads.
pub(crate) async fn enable(cluster: &TestCluster) {
    within("the policy", async {
        loop {
            let leader = cluster.handle(cluster.leader().await);
            let admin = leader.admin();
            if admin.set_lease_everywhere(lease(2), vec![]).await.is_ok() {
                break;
            }
            // An election or a feature level has no event to wait for.
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    })
    .await;
    let all_hold = |statuses: &[NodeStatus]| statuses.iter().all(|it| it.has_lease);
    cluster.until("read leases", all_hold).await;
}

async fn until_holders(cluster: &TestCluster, wanted: &[u64]) {
    cluster
        .until("the wanted holders", |statuses| {
            let holders = statuses.iter().filter(|it| it.has_lease);
            holders.map(|it| it.node_id.get()).eq(wanted.iter().copied())
        })
        .await;
}

/// A key's value, if a node can read it without waiting.
#[expect(clippy::option_option, reason = "not served, or served and absent")]
fn read_now(handle: &Handle, key: &str) -> Option<Option<String>> {
    let found = handle.database().read_now(Scope::Keys(&[key.as_bytes()]), |view| {
        let found = view.get(key.as_bytes())?;
        Ok(found.map(|it| String::from_utf8_lossy(&it.value).into_owned()))
    });
    found.unwrap()
}

pub(crate) async fn assert_reply(address: SocketAddr, request: &str, expected: &str) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    let mut reply = vec![0; expected.len()];
    within(request, stream.read_exact(&mut reply)).await.unwrap();
    assert_eq!(String::from_utf8_lossy(&reply), expected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_holder_serves_every_frontend_without_any_other_node() {
    let mut cluster = stable_cluster().await;
    let holder = cluster.handle(n(3));
    let resp = listen(holder.clone(), kv_resp::Options::default());
    let line = open_line(&holder);
    let _grpc = crate::watch::open(cluster.nodes.get_mut(&n(3)).unwrap());
    let options = kv::client::Options::new([cluster.address(n(3)).to_owned()]);
    let client = Client::new(&options).unwrap();
    choose(&cluster, LONG, &[]).await.unwrap();
    let writes = "SET k v\r\nHSET h f w\r\nSELECT 1\r\nSET k other\r\n";
    assert_reply(resp.local_addr(), writes, "+OK\r\n:1\r\n+OK\r\n+OK\r\n").await;
    assert_reply(line.local_addr(), "Put:l:x\nGet:l\n", "l:x\n").await;
    until_holders(&cluster, &[1, 2, 3]).await;
    cluster.assert_agreement().await;
    cluster.kill(n(1));
    cluster.kill(n(2));

    let reads = "GET k\r\nHGET h f\r\nDBSIZE\r\nSELECT 1\r\nGET k\r\n";
    let replies = "$1\r\nv\r\n$1\r\nw\r\n:3\r\n+OK\r\n$5\r\nother\r\n";
    assert_reply(resp.local_addr(), reads, replies).await;
    assert_reply(line.local_addr(), "Get:l\n", "l:x\n").await;
    // The second read shows that the first did not send the client to the leader.
    for _ in 0..2 {
        let found = within("a read", client.get("k", Consistency::Linearizable)).await;
        assert_eq!(found.unwrap().unwrap().value, "v");
    }
    let (_, status) = client.status_of_all().await.pop().unwrap();
    let policy = status.unwrap().lease_policy.unwrap();
    assert_eq!(policy.mode(), LeaseMode::Everywhere);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_reads_that_an_entry_in_flight_affects_wait() {
    let mut cluster = stable_cluster().await;
    let (leader, holder) = (cluster.handle(n(1)), cluster.handle(n(2)));
    choose(&cluster, LONG, &[]).await.unwrap();
    write(&leader, "a/key", "old").await;
    write(&leader, "b/key", "quiet").await;
    until_holders(&cluster, &[1, 2, 3]).await;
    let resp = listen(leader.clone(), kv_resp::Options::default());
    let fields = "HSET hash f v\r\nHPEXPIRE hash 500 FIELDS 1 f\r\n";
    assert_reply(resp.local_addr(), fields, ":1\r\n*1\r\n:1\r\n").await;
    let brief = Put { expiry: Expiry::Set(Deadline::After(500)), ..Put::new(b"brief", b"1") };
    run(&leader, &Command::Put(brief)).await;
    read(&holder, "brief").await;
    // From now on every entry stays in flight: it waits for this holder.
    cluster.kill(n(3));
    let mut writes = JoinSet::new();
    let mut submit = |batch| {
        let leader = leader.clone();
        writes.spawn(async move { leader.database().execute(batch).await });
    };
    let lists = |prefix: &str| {
        let scope = Scope::Prefix(prefix.as_bytes());
        let served = holder.database().read_now(scope, |_| Ok(()));
        served.unwrap().is_some()
    };
    let is_quiet = || read_now(&holder, "b/key") == Some(Some("quiet".to_owned()));

    submit(put("a/key", "new"));
    let waits = |_: &[_]| read_now(&holder, "a/key").is_none() && is_quiet();
    cluster.until("a write in flight", waits).await;
    assert!(!lists("a/") && !lists(""));
    // The leader still knows that the write is not committed.
    assert_eq!(read(&holder, "a/key").await.as_deref(), Some("old"));

    let expires = |_: &[_]| {
        // Each entry carries a later time.
        submit(put("a/key", "new"));
        let is_served = |key| read_now(&holder, key).flatten().is_some();
        !is_served("brief") && !is_served("hash") && is_quiet()
    };
    cluster.until("expiries in flight", expires).await;

    let mut clear = Batch::new();
    clear.push(&Command::Clear);
    submit(clear);
    let all_wait = |_: &[_]| read_now(&holder, "b/key").is_none();
    cluster.until("a flush in flight", all_wait).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_partitioned_holder_serves_nothing_stale_and_returns() {
    let mut cluster = TestCluster::new(3);
    cluster.tune = stable;
    let switch = Switch::start(&mut cluster).await;
    until_zoned(&cluster).await;
    choose(&cluster, lease(1), &[]).await.unwrap();
    let (leader, holder) = (cluster.handle(n(1)), cluster.handle(n(3)));
    let count = async |numbers: std::ops::Range<u32>| {
        for next in numbers {
            // The leader may step down under load, and this write is idempotent.
            within("a write", async {
                let database = leader.database();
                while database.execute(put("k", &next.to_string())).await.is_err() {}
            })
            .await;
            if let Some(found) = read_now(&holder, "k") {
                assert_eq!(found, Some(next.to_string()));
            }
        }
    };
    until_holders(&cluster, &[1, 2, 3]).await;
    count(0..20).await;
    until_holders(&cluster, &[1, 2, 3]).await;
    switch.cut(Some([n(1), n(3)]));
    count(20..41).await;
    assert_eq!(read_now(&holder, "k"), None);
    switch.cut(None);
    let returns = |_: &[_]| read_now(&holder, "k").is_some();
    cluster.until("a new lease", returns).await;
    assert_eq!(read(&holder, "k").await.as_deref(), Some("40"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn holders_are_chosen_by_zone_and_stay_so_after_a_restart() {
    let mut cluster = stable_cluster().await;
    let unknown = choose(&cluster, lease(2), &["z9"]).await.unwrap_err();
    assert!(unknown.to_string().starts_with("no node is in zone z9"));
    choose(&cluster, lease(2), &[]).await.unwrap();
    until_holders(&cluster, &[1, 2, 3]).await;
    choose(&cluster, lease(2), &["z3"]).await.unwrap();
    until_holders(&cluster, &[1, 3]).await;
    cluster.kill(n(3));
    cluster.start(n(3)).await;
    until_holders(&cluster, &[1, 3]).await;
    let (leader, holder) = (cluster.handle(n(1)), cluster.handle(n(3)));
    assert_eq!(holder.monitor().lease_policy_name(), "everywhere");
    let log = LeasePolicy::Log(lease(2), LeaseClock::Drift);
    let changed = within("the policy", leader.admin().set_lease(log)).await;
    changed.unwrap();
    let is_log = |_: &[_]| holder.monitor().lease_policy_name() == "log";
    cluster.until("the new policy", is_log).await;
    until_holders(&cluster, &[1]).await;
}

/// A key's value, if a routed read completes without waiting for anything.
fn get_at_once(handle: &Handle, key: &str) -> Option<Vec<Reply>> {
    let mut batch = Batch::new();
    let key = key.as_bytes();
    batch.push(&Command::Get { key });
    let read = pin!(handle.database().execute(batch));
    match read.poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(replies) => replies.ok(),
        Poll::Pending => None,
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn with_three_groups_every_node_reads_every_key_at_once() {
    let cluster = TestCluster::started(3).await;
    let all: Vec<NodeId> = [1, 2, 3].map(n).into();
    let first = cluster.handle(cluster.leader().await);
    for id in [2, 3] {
        change(&first, |it| it.join(group(id), all.clone())).await;
    }
    let keys: Vec<String> = (0..12).map(|number| format!("key-{number}")).collect();
    for key in &keys {
        write(&first, key, key).await;
    }
    enable(&cluster).await;
    let is_local = |id: &NodeId| {
        let found = keys.iter().filter_map(|key| {
            let replies = get_at_once(&cluster.handle(*id), key)?;
            assert_eq!(replies, [Reply::Value(Some(key.clone().into()))]);
            Some(())
        });
        found.count() == keys.len()
    };
    let are_local = |_: &[_]| all.iter().filter(|id| is_local(id)).count() == all.len();
    cluster.until("local reads of all groups", are_local).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_barrier_at_a_holder_reaches_every_revision_that_a_client_may_know() {
    let cluster = stable_cluster().await;
    let (leader, holder) = (cluster.handle(n(1)), cluster.handle(n(2)));
    // The leader renews this lease often, with entries that change no key.
    let short = Lease { duration: Duration::from_millis(600), ..LONG };
    choose(&cluster, short, &[]).await.unwrap();
    until_holders(&cluster, &[1, 2, 3]).await;
    let revision = |handle: &Handle| handle.database().view().applied();
    within("five renewals", async {
        for _ in 0..5 {
            let before = revision(&leader);
            while revision(&leader) == before {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            let known = revision(&leader);
            while holder.database().read_barrier().await.is_err() {}
            assert!(revision(&holder) >= known);
        }
    })
    .await;
}
