//! Locks over every frontend: mutual exclusion despite network faults, failovers and dying clients.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use bytes::Bytes;
use kv::client::{Client, Consistency, Expiry, Options};
use kv::lock::LockOptions;
use kv::store::{Location, Store, StoreError, Txn};
use kv_core::Fence;
use kv_proto::lock::v1 as pb;
use kv_proto::lock::v1::lock_client::LockClient;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tonic::transport::Channel;
use tonic::{Code, Request};

use crate::cluster::{TestCluster, n, within};
use crate::frontends::{Frontends, show};
use crate::lossy::Lossy;
use crate::store::start_grpc;

fn client(address: SocketAddr) -> Client {
    Client::new(&Options::new([address.to_string()])).unwrap()
}

/// As the course's clients: the holder finds the key empty, writes its own name, and reads it back
/// 10 ms later.
async fn take_turns(client: Client, id: usize, until: Instant, turns: Arc<AtomicU64>) {
    let name = id.to_string();
    loop {
        let lock = client.lock("l", &LockOptions::default()).await.unwrap();
        let lock = lock.expect("30 s are enough for every client's turn");
        let writer = client.fenced("l", lock.token());
        let read = async || {
            let found = client.get("l0", Consistency::Linearizable).await.unwrap();
            found.map(|found| found.value).unwrap_or_default()
        };
        assert_eq!(read().await, "", "{id} is not alone");
        let written = writer.put("l0", name.clone(), Expiry::Never).await;
        written.committed().unwrap();
        sleep(Duration::from_millis(10)).await;
        assert_eq!(read().await, name, "{id} is not alone");
        let written = writer.put("l0", "", Expiry::Never).await;
        written.committed().unwrap();
        lock.release().await.unwrap();
        turns.fetch_add(1, Ordering::Relaxed);
        if Instant::now() >= until {
            return;
        }
    }
}

async fn mutual_exclusion(clients: usize, reliable: bool) {
    let frontends = Frontends::open().await;
    let lossy = Lossy::before(frontends.grpc, clients as u64).await;
    let address = if reliable { frontends.grpc } else { lossy.address };
    let until = Instant::now() + Duration::from_secs(2);
    let turns = Arc::<AtomicU64>::default();
    let mut tasks = JoinSet::new();
    for id in 0..clients {
        tasks.spawn(take_turns(client(address), id, until, Arc::clone(&turns)));
    }
    while let Some(ended) = within("all turns", tasks.join_next()).await {
        ended.unwrap();
    }
    let turns = turns.load(Ordering::Relaxed);
    assert!(turns >= clients as u64, "{turns} turns of {clients} clients");
    drop(lossy);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_one_client_reliable() {
    mutual_exclusion(1, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_many_clients_reliable() {
    mutual_exclusion(10, true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_one_client_unreliable() {
    mutual_exclusion(1, false).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_many_clients_unreliable() {
    mutual_exclusion(10, false).await;
}

/// Several independent locks, and nested locks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn test_reliable_nested() {
    let frontends = Frontends::open().await;
    let client = client(frontends.grpc);
    let now = LockOptions { wait: Duration::ZERO, ..LockOptions::default() };
    let take = async |name: &'static str| client.lock(name, &now).await.unwrap();
    let outer = take("a").await.unwrap();
    let inner = take("b").await.unwrap();
    assert!(take("a").await.is_none() && take("b").await.is_none());
    outer.release().await.unwrap();
    assert!(take("a").await.is_some() && take("b").await.is_none());
    inner.release().await.unwrap();
    assert!(take("b").await.is_some());
    frontends.close().await;
}

fn wanted(owner: &'static str, ttl_ms: u64, wait_ms: u64) -> pb::AcquireRequest {
    pb::AcquireRequest { name: "l".into(), owner: owner.into(), ttl_ms, wait_ms }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_at_any_node_has_the_lock_as_soon_as_it_is_free() {
    let mut cluster = TestCluster::started(3).await;
    let leader = cluster.leader().await;
    let follower = n(leader.get() % 3 + 1);
    let (leading, following) = (cluster.handle(leader), cluster.handle(follower));
    let (ttl, wait) = (Duration::from_secs(60), Duration::from_secs(30));
    let first = leading.database().acquire_lock(b"l", b"a", ttl, wait).await.unwrap();
    let first = first.unwrap();
    let waiter = following.clone();
    let waiting = tokio::spawn(async move {
        let taken = waiter.database().acquire_lock(b"l", b"b", ttl, wait).await;
        (taken.unwrap().unwrap(), Instant::now())
    });
    let is_queued = |lock: &kv_core::HeldLock| lock.waiting == 1;
    while !leading.database().view().lock(b"l").as_ref().is_some_and(is_queued) {
        sleep(Duration::from_millis(5)).await;
    }
    let freed = Instant::now();
    let who = kv_core::Claimant::Token(first);
    assert!(following.database().release_lock(b"l", who).await.unwrap());
    let (second, taken) = within("the next one's turn", waiting).await.unwrap();
    assert!(second > first);
    // The waiter was notified, and did not wait for its next poll.
    let after = taken.saturating_duration_since(freed);
    assert!(after < Duration::from_secs(2), "after {after:?}");

    // The lock survives leader changes and a restart of all nodes.
    drop(leading);
    cluster.kill(leader);
    let name = b"l";
    let fence = |token| Fence { name, token };
    within("a renewal", following.database().renew_lock(fence(second), ttl)).await.unwrap();
    assert!(following.database().renew_lock(fence(first), ttl).await.is_err());
    drop(following);
    cluster.start(leader).await;
    cluster.leader().await;
    for id in 1..=3 {
        cluster.shut_down(n(id)).await;
    }
    for id in 1..=3 {
        cluster.start(n(id)).await;
    }
    cluster.leader().await;
    let (lock, left) = cluster.handle(n(1)).database().look_at_lock(name).await.unwrap().unwrap();
    assert_eq!((lock.token, &*lock.owner), (second, &b"b"[..]));
    assert!(left > Duration::from_secs(30), "{left:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn renewed_locks_live_on_while_the_leader_is_lost() {
    let mut cluster = TestCluster::started(3).await;
    let _frontends = start_grpc(&mut cluster);
    let leader = cluster.leader().await;
    let others = (1..=3).map(n).filter(|id| *id != leader);
    let options = Options::new(others.map(|id| cluster.address(id).to_owned()));
    let client = Client::new(&options).unwrap();
    let mut held = Vec::new();
    for at in 0..20 {
        let name = format!("job/{at}");
        let options = LockOptions { ttl: Duration::from_secs(5), ..LockOptions::default() };
        held.push(client.lock(name, &options).await.unwrap().unwrap());
    }
    cluster.kill(leader);
    // Longer than any of the locks lasts without renewal.
    sleep(Duration::from_secs(7)).await;
    for lock in held {
        let found = client.inspect_lock(lock.name().clone()).await.unwrap();
        assert_eq!(found.map(|found| found.token), Some(lock.token()));
        lock.release().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_cannot_be_is_refused_and_the_limit_is_named() {
    let frontends = Frontends::open().await;
    let endpoint = Channel::from_shared(format!("http://{}", frontends.grpc)).unwrap();
    let mut raw = LockClient::new(endpoint.connect().await.unwrap());
    let long = Bytes::from(vec![b'n'; 64 << 10]);
    let named = |name: Bytes| pb::AcquireRequest { name, ..wanted("a", 1_000, 0) };
    for (request, what) in [
        (named(long), "the name of a lock has 1 to 1024 bytes, not 65536"),
        (named(Bytes::new()), "the name of a lock has 1 to 1024 bytes, not 0"),
        (wanted("", 1_000, 0), "the owner of a lock has 1 to 256 bytes"),
        (wanted("a", 0, 0), "between 100 ms and 24 hours"),
        (wanted("a", 365 * 86_400_000, 0), "between 100 ms and 24 hours"),
    ] {
        let status = raw.acquire(request).await.unwrap_err();
        assert_eq!(status.code(), Code::InvalidArgument, "{status:?}");
        assert!(status.message().contains(what), "{status:?}");
    }
    let mut short_deadline = Request::new(wanted("a", 1_000, 60_000));
    short_deadline.set_timeout(Duration::from_secs(5));
    let status = raw.acquire(short_deadline).await.unwrap_err();
    assert!(status.message().contains("exceeds the call's deadline"), "{status:?}");
    let renew = pb::RenewRequest { name: "never".into(), token: 7, ttl_ms: 1_000 };
    let status = raw.renew(renew).await.unwrap_err();
    assert_eq!(status.code(), Code::FailedPrecondition);
    assert!(status.message().contains("no lock was ever held"), "{status:?}");

    // A waiter that has disconnected does not block the others for long.
    let held = raw.acquire(wanted("a", 60_000, 0)).await.unwrap();
    let token = held.into_inner().token;
    let mut gone = raw.clone();
    let waiting = tokio::spawn(async move { gone.acquire(wanted("b", 60_000, 3_600_000)).await });
    while frontends.handle().database().view().lock(b"l").is_none_or(|lock| lock.waiting == 0) {
        sleep(Duration::from_millis(5)).await;
    }
    waiting.abort();
    sleep(Duration::from_secs(11)).await;
    let who = Some(pb::release_request::Who::Token(token));
    let name = "l".into();
    raw.release(pb::ReleaseRequest { name, who }).await.unwrap();
    let next = raw.acquire(wanted("c", 1_000, 0)).await.unwrap();
    assert_ne!(next.into_inner().token, 0);
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn redis_clients_have_locks_and_fences() {
    let frontends = Frontends::open().await;
    let (mut one, mut other) = (frontends.connect(), frontends.connect());
    let token = one.line("KONTIKI.LOCK l one 60000");
    let token = token.strip_prefix(':').unwrap().to_owned();
    assert_eq!(other.line("KONTIKI.LOCK l other 60000"), "_");
    assert_eq!(other.line("KONTIKI.LOCK l other 60000 50"), "_");
    assert_eq!(one.line(&format!("KONTIKI.FENCE l {token} SET k 1")), "+OK");
    let once = format!("KONTIKI.ONCE t KONTIKI.FENCE l {token} INCR k");
    assert_eq!([one.line(&once), other.line(&once)], [":2", ":2"]);
    let exec = format!("KONTIKI.FENCE l {token} EXEC");
    let whole = |client: &mut crate::frontends::Client| {
        ["MULTI", "GET k", "INCR k", &exec].map(|line| client.line(line))
    };
    assert_eq!(whole(&mut one)[3], "*2 $1 2 :3");
    assert_eq!(one.line(&format!("KONTIKI.EXTEND l {token} 60000")), "+OK");

    other.send(b"KONTIKI.LOCK l other 60000 30000\r\n");
    while frontends.handle().database().view().lock(b"l").is_none_or(|lock| lock.waiting == 0) {
        sleep(Duration::from_millis(5)).await;
    }
    assert_eq!(one.line(&format!("KONTIKI.UNLOCK l {token}")), ":1");
    let next = show(&other.receive());
    let next = next.strip_prefix(':').unwrap().to_owned();
    let refused = format!("-FENCED stale fencing token: the lock is now held with token {next}");
    assert_eq!(one.line(&format!("KONTIKI.FENCE l {token} SET k 9")), refused);
    assert_eq!(whole(&mut one)[3], refused);
    assert_eq!(one.line(&format!("KONTIKI.EXTEND l {token} 60000")), refused);
    assert_eq!(one.line(&format!("KONTIKI.UNLOCK l {token}")), ":0");
    assert_eq!([one.line(&once), one.line("GET k")], [":2", "$1 3"]);

    for (line, why) in [
        (
            "KONTIKI.LOCK l me 0",
            "-ERR the time to live of a lock must be between 100 ms and 24 hours",
        ),
        ("KONTIKI.LOCK l me x", "-ERR value is not an integer or out of range"),
        ("KONTIKI.FENCE l 7 GET k", "-ERR only commands that write need a token"),
        (
            "KONTIKI.FENCE l 99999999999999 SET k 1",
            "-FENCED no lock was ever held under this token",
        ),
        ("KONTIKI.FENCE l x SET k 1", "-ERR value is not an integer or out of range"),
    ] {
        assert_eq!(one.line(line), why, "{line}");
    }
    // Locks are not keys, and survive `FLUSHALL`.
    assert_eq!([one.line("DBSIZE"), one.line("FLUSHALL")], [":1", "+OK"]);
    assert_eq!(other.line(&format!("KONTIKI.FENCE l {next} SET k 1")), "+OK");
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn services_hold_locks_of_their_store() {
    let frontends = Frontends::open().await;
    let dir = tempfile::tempdir().unwrap();
    let check = async |location: Location| {
        let store = Store::open(&location).await.unwrap();
        // Long enough that a renewal is in time on an overloaded machine.
        let options = LockOptions { ttl: Duration::from_secs(4), ..LockOptions::default() };
        let lock = store.lock(b"job", &options).await.unwrap().unwrap();
        let holder = store.fenced(b"job", lock.token());
        // Longer than the lock lasts without renewal.
        sleep(options.ttl + Duration::from_secs(1)).await;
        assert_eq!(holder.put(b"state", b"1").await.unwrap(), 1);
        let count = Txn::new().increment(b"runs", 1);
        for store in [&holder, &holder] {
            let done = store.transact_once(b"run 1", &count).await.unwrap();
            assert_eq!(done.answers, [kv::store::Answer::Sum(1)]);
        }
        lock.release().await.unwrap();
        for refused in [
            holder.put(b"state", b"2").await.map(drop),
            holder.transact(&count).await.map(drop),
            holder.delete(b"state").await.map(drop),
        ] {
            assert!(matches!(refused, Err(StoreError::Fenced { .. })), "{refused:?}");
        }
        // Unfenced writes still succeed, and a reused idempotency key returns its saved reply.
        store.put(b"state", b"3").await.unwrap();
        holder.transact_once(b"run 1", &count).await.unwrap();
        let kept = store.lock(b"job", &options).await.unwrap().unwrap();
        within("a store's end", store.close()).await.unwrap();
        drop(kept);
    };
    tokio::join!(
        check(Location::Directory(dir.path().join("state"))),
        check(Location::Cluster(vec![frontends.grpc.to_string()])),
    );
    frontends.close().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiter_that_hangs_up_is_not_granted_the_lock() {
    let frontends = Frontends::open().await;
    let (mut holder, mut waiter) = (frontends.connect(), frontends.connect());
    let token = holder.line("KONTIKI.LOCK l holder 600000");
    let until_waiting = async |count| {
        let waiting = || frontends.handle().database().view().lock(b"l").unwrap().waiting;
        testkit::clock::eventually(testkit::DEADLINE, "the queue", async || waiting() == count)
            .await;
    };
    waiter.send(b"KONTIKI.LOCK l redis 600000 600000\r\n");
    let channel = Channel::from_shared(format!("http://{}", frontends.grpc)).unwrap();
    let mut grpc = LockClient::new(channel.connect().await.unwrap());
    let call = tokio::spawn(async move { grpc.acquire(wanted("grpc", 600_000, 600_000)).await });
    until_waiting(2).await;
    // An expired place would still be counted, until the lock is next requested.
    drop(waiter);
    until_waiting(1).await;
    call.abort();
    until_waiting(0).await;
    assert_eq!(holder.line(&format!("KONTIKI.UNLOCK l {}", &token[1..])), ":1");
    assert_eq!(frontends.handle().database().view().lock(b"l"), None);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_that_times_out_leaves_the_queue_but_never_releases_the_lock() {
    let cluster = TestCluster::started(1).await;
    let handle = cluster.handle(cluster.leader().await);
    let (database, ttl) = (handle.database(), Duration::from_secs(600));
    let acquire = async |owner: &[u8], wait| database.acquire_lock(b"l", owner, ttl, wait).await;
    let token = acquire(b"a", Duration::from_secs(30)).await.unwrap().unwrap();
    // An earlier call of the holder, whose wait ended while its node was paused.
    let late = acquire(b"a", Duration::from_nanos(1)).await;
    assert_eq!(late, Ok(Some(token)));
    assert_eq!(acquire(b"b", Duration::from_millis(20)).await, Ok(None));
    let held = database.view().lock(b"l").unwrap();
    assert_eq!((held.token, held.waiting), (token, 0));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_longest_timeouts_and_waits_are_usable() {
    let frontends = Frontends::open().await;
    let mut options = Options::new([frontends.grpc.to_string()]);
    (options.timeout, options.attempt_timeout) = (Duration::MAX, Duration::MAX);
    let forever = LockOptions { wait: Duration::MAX, ..LockOptions::default() };
    for client in
        [Client::new(&options).unwrap(), client(frontends.grpc).with_timeout(Duration::MAX)]
    {
        let lock = within("the lock", client.lock("l", &forever)).await;
        let lock = lock.unwrap().unwrap();
        let token = lock.token().to_string();
        let written = within("a write", client.put("k", token.clone(), Expiry::Never)).await;
        written.committed().unwrap();
        let found = within("a read", client.get("k", Consistency::Linearizable)).await;
        assert_eq!(found.unwrap().unwrap().value, token);
        within("the release", lock.release()).await.unwrap();
    }
}
