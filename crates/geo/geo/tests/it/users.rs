//! Users on both protocols: permissions, revocation, partitions, and unauthenticated clients.

use geo::proto::store_time_client::StoreTimeClient;
use geo::{Client, Signature, proto as pb};
use resp::Value;
use testkit::clock::within;
use tokio::io::AsyncWriteExt as _;
use tonic::{Code, Status};

use crate::redis::{Redis, pair, partition, start};
use crate::regions::Region;

const SETUP: &str = "ACL SETUSER ann on >a ~* &* +@all; \
    ACL SETUSER bob on >b ~bob:* %R~news:* +@read +@write; ACL SETUSER default off; AUTH ann a";

fn signed(region: &Region, user: &str, password: &str) -> Client {
    region.client(1).with_credentials(Signature::new(user, password))
}

fn code<T>(outcome: Result<T, Status>) -> Code {
    outcome.map_or_else(|status| status.code(), |_| Code::Ok)
}

#[tokio::test]
async fn permissions_apply_to_redis_clients() {
    let region = start("eu", &[], None).await;
    let mut ann = Redis::of(&region).await;
    assert_eq!(ann.ask(SETUP).await, "OK; OK; OK; OK");
    ann.ask("MSET secret 1 news:1 1; SADD hidden a").await;
    let mut bob = Redis::of(&region).await;
    for (commands, expected) in [
        ("GET bob:1; PING; INFO; HELLO 3", "NOAUTH; NOAUTH; NOAUTH; NOAUTH"),
        ("AUTH bob a; AUTH default b; AUTH bob b", "WRONGPASS; WRONGPASS; OK"),
        ("SET bob:1 v; GET news:1; SET news:1 v", "OK; 1; NOPERM"),
        ("MGET bob:1 secret; MSET bob:1 v secret v", "NOPERM; NOPERM"),
        ("KEYS *; SCAN 0 COUNT 99", "[bob:1 news:1]; [0 [bob:1 news:1]]"),
        ("ACL SETUSER bob +@all; RESET; GET bob:1", "NOPERM; RESET; NOAUTH"),
    ] {
        assert_eq!(bob.ask(commands).await, expected, "{commands}");
    }
    let hello = bob.replies("HELLO 3 AUTH bob b").await;
    assert!(matches!(hello[..], [Value::Map(_)]), "{hello:?}");
    let changes = "ACL DELUSER ann; ACL SETUSER bob -get; ACL SETUSER ann resetpass >new; PING";
    assert_eq!(ann.ask(changes).await, "ERR; OK; OK; PONG");
    assert_eq!(bob.ask("GET bob:1").await, "NOPERM");
    assert_eq!(ann.ask("ACL DELUSER bob nobody").await, "1");
    assert_eq!(bob.next().await, None);
}

async fn account_calls(client: &Client, name: &'static str) -> [Code; 4] {
    let (account, amount) = (|| bytes::Bytes::from(name), 1);
    let (source, target) = ("bob:1".into(), account());
    let mut stub = client.signed_stub().unwrap();
    [
        code(stub.deposit(pb::DepositRequest { account: account(), amount: 9 }).await),
        code(stub.spend(pb::SpendRequest { account: account(), amount }).await),
        code(stub.transfer(pb::TransferRequest { source, target, amount }).await),
        code(stub.balance(pb::BalanceRequest { account: account() }).await),
    ]
}

#[tokio::test]
async fn permissions_apply_to_every_native_call() {
    let region = start("eu", &[], None).await;
    signed(&region, "early", "x").put("k", "v").await.unwrap();
    let mut ann = Redis::of(&region).await;
    ann.ask(SETUP).await;
    assert_eq!(code(region.client(0).get("k").await), Code::Unauthenticated);
    assert_eq!(code(signed(&region, "eve", "b").get("k").await), Code::Unauthenticated);
    let bob = signed(&region, "bob", "b");
    let mut stub = bob.signed_stub().unwrap();
    for (name, expected) in [("bob:1", Code::Ok), ("other", Code::PermissionDenied)] {
        let key = || bytes::Bytes::from(name);
        let (counter, set) = (key, key);
        let operation = Some(pb::operation::Operation::Delete(key()));
        let operations = vec![pb::Operation { operation }];
        let batch = tokio_stream::iter([pb::PipelineRequest { operations, ..Default::default() }]);
        let codes = [
            code(bob.put(name, "v").await),
            code(bob.get(name).await),
            code(bob.delete(name).await),
            code(bob.list(name, bytes::Bytes::new()).await),
            code(stub.add(pb::AddRequest { counter: counter(), amount: 1 }).await),
            code(stub.count(pb::CountRequest { counter: counter() }).await),
            code(
                stub.change_set(pb::ChangeSetRequest {
                    set: set(),
                    add: vec![key()],
                    ..Default::default()
                })
                .await,
            ),
            code(stub.members(pb::MembersRequest { set: set(), ..Default::default() }).await),
            code(stub.pipeline(batch).await.unwrap().into_inner().message().await),
        ];
        assert_eq!(codes, [expected; 9], "{name}");
        assert_eq!(account_calls(&bob, name).await, [expected; 4], "{name}");
    }
}

#[tokio::test]
async fn administration_needs_permission_and_a_watch_ends_with_its_user() {
    let region = start("eu", &[], None).await;
    let mut ann = Redis::of(&region).await;
    ann.ask(SETUP).await;
    let mut stub = signed(&region, "bob", "b").signed_stub().unwrap();
    let mut time = StoreTimeClient::new(signed(&region, "bob", "b").signed_channel().unwrap());
    let codes = [
        code(time.confirm_clock(pb::ConfirmClockRequest {}).await),
        code(stub.watch(pb::WatchRequest::default()).await),
        code(stub.list_names(pb::ListNamesRequest::default()).await),
        code(stub.conflicts(pb::ConflictsRequest {}).await),
        code(stub.status(pb::StatusRequest {}).await),
        code(stub.backup(pb::BackupRequest {}).await),
        code(stub.forget(pb::ForgetRequest::default()).await),
    ];
    assert_eq!(codes, [Code::PermissionDenied; 7]);
    let request = pb::WatchRequest { prefix: "bob:".into(), only_changes: true };
    let mut watch = stub.watch(request).await.unwrap().into_inner();
    ann.ask("ACL DELUSER bob").await;
    let end = within("the watch ends", watch.message()).await;
    assert_eq!(code(end), Code::Unauthenticated);
}

#[tokio::test]
async fn a_partitioned_region_authenticates_and_a_removal_wins() {
    let regions = pair().await;
    let [eu, us] = &regions;
    let (mut at_eu, mut at_us) = (Redis::of(eu).await, Redis::of(us).await);
    at_eu.ask(SETUP).await;
    at_us.await_replies("PING", "NOAUTH").await;
    at_us.await_replies("AUTH ann a; ACL USERS", "OK; [ann bob default]").await;
    partition(&regions, true);
    assert_eq!(at_eu.ask("ACL DELUSER bob").await, "1");
    assert_eq!(at_us.ask("ACL SETUSER bob +@all").await, "OK");
    let mut bob = Redis::of(us).await;
    assert_eq!(bob.ask("AUTH bob b; SET bob:1 v").await, "OK; OK");
    signed(us, "bob", "b").put("bob:2", "v").await.unwrap();
    partition(&regions, false);
    assert_eq!(bob.next().await, None);
    at_eu.await_replies("DBSIZE", "2").await;
    for redis in [&mut at_eu, &mut at_us] {
        assert_eq!(redis.ask("ACL USERS").await, "[ann default]");
    }
}

#[tokio::test]
async fn users_survive_a_restart_and_unauthenticated_requests_are_small() {
    let dir = tempfile::tempdir().unwrap();
    let region = start("eu", &[], Some(dir.path())).await;
    Redis::of(&region).await.ask(SETUP).await;
    drop(region);
    let region = start("eu", &[], Some(dir.path())).await;
    let mut redis = Redis::of(&region).await;
    assert_eq!(redis.ask("PING").await, "NOAUTH");
    let request = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1000000\r\n{}", "v".repeat(20_000));
    redis.0.stream.write_all(request.as_bytes()).await.unwrap();
    // The close may overtake the error.
    while let Some(reply) = redis.next().await {
        assert!(format!("{reply:?}").contains("too large"), "{reply:?}");
    }
    let commands = format!("AUTH ann a; SET k {}", "v".repeat(100_000));
    assert_eq!(Redis::of(&region).await.ask(&commands).await, "OK; OK");
    let operations = vec![geo::actors::Operation::Put("@game".into(), Some("v".into()))];
    region.server.local().run(operations).await.unwrap();
}
