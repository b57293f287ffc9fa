//! Online backups are consistent, and a restored region neither double-spends nor undeletes.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::atomic::Ordering;

use geo::backup::{BackupError, restore, save};
use geo::proto as pb;
use tonic::Code;

use crate::redis::{Redis, start};
use crate::regions::{REMOTE, Region, all_see, eventually};

async fn back_up(region: &Region, file: &Path) {
    let mut stub = region.client(0).stub().unwrap();
    let stream = stub.backup(pb::BackupRequest {}).await.unwrap().into_inner();
    save(stream, file).await.unwrap();
}

async fn deposit(region: &Region, amount: u64) {
    let request = pb::DepositRequest { account: "ann".into(), amount };
    let mut stub = region.client(0).stub().unwrap();
    stub.deposit(request).await.unwrap();
}

async fn spend(region: &Region, amount: u64) -> Result<u64, Code> {
    let request = pb::SpendRequest { account: "ann".into(), amount };
    let spent = region.client(0).stub().unwrap().spend(request).await;
    spent.map(|it| it.into_inner().total).map_err(|it| it.code())
}

async fn balance(region: &Region, account: &'static str) -> u64 {
    let request = pb::BalanceRequest { account: account.into() };
    let balance = region.client(0).stub().unwrap().balance(request).await;
    balance.unwrap().into_inner().total
}

#[tokio::test]
async fn no_backup_is_written_into_a_data_directory() {
    let dir = tempfile::tempdir().unwrap();
    let eu = start("eu", &[], Some(dir.path())).await;
    let mut stub = eu.client(0).stub().unwrap();
    let stream = stub.backup(pb::BackupRequest {}).await.unwrap().into_inner();
    let saved = save(stream, &dir.path().join("state")).await;
    assert!(matches!(saved, Err(BackupError::InDataDir)), "{saved:?}");
}

#[tokio::test]
async fn a_backup_under_load_has_every_acknowledged_write_and_whole_transfers() {
    let root = tempfile::tempdir().unwrap();
    let (file, dir) = (root.path().join("backup"), root.path().join("restored"));
    let eu = start("eu", &[], None).await;
    deposit(&eu, 1_000_000).await;
    let pairs: Vec<_> = (0..5_000).map(|it| format!("k{it} {it:0100}")).collect();
    let writes = format!(
        "MSET {}; SET t v PXAT 4000000000000; INCRBY n 4; SADD s a; ACL SETUSER bob",
        pairs.join(" ")
    );
    Redis::of(&eu).await.ask(&writes).await;
    let mut stub = eu.client(0).stub().unwrap();
    let transfers = tokio::spawn(async move {
        for _ in 0..2_000 {
            let (source, target, amount) = ("ann".into(), "bob".into(), 1);
            stub.transfer(pb::TransferRequest { source, target, amount }).await.unwrap();
        }
    });
    eu.client(1).put("last", "v").await.unwrap();
    back_up(&eu, &file).await;
    transfers.abort();
    drop(eu);
    assert_eq!(fs::metadata(&file).unwrap().permissions().mode() & 0o777, 0o600);

    let (whole, cut) = (fs::read(&file).unwrap(), root.path().join("cut"));
    fs::write(&cut, &whole[..whole.len() - 5]).unwrap();
    assert!(matches!(restore(&cut, &dir), Err(BackupError::Damaged(_))));
    assert_eq!(restore(&file, &dir).unwrap().keys, 5_002);
    assert!(matches!(restore(&file, &dir), Err(BackupError::NotEmpty(_))));
    let eu = start("eu", &[], Some(&dir)).await;
    let state = "DBSIZE; GET last; PEXPIRETIME t; INCR n; SMEMBERS s; ACL USERS";
    let state = Redis::of(&eu).await.ask(state).await;
    assert_eq!(state, "5004; v; 4000000000000; 5; [a]; [bob default]");
    assert_eq!(balance(&eu, "ann").await + balance(&eu, "bob").await, 1_000_000);
}

#[tokio::test]
async fn a_restored_region_does_not_spend_twice_or_bring_deleted_keys_back() {
    let root = tempfile::tempdir().unwrap();
    let (file, dir) = (root.path().join("backup"), root.path().join("restored"));
    let eu = start("eu", &[], None).await;
    deposit(&eu, 100).await;
    let us = start("us", &[&eu], None).await;
    let (mut at_eu, mut at_us) = (Redis::of(&eu).await, Redis::of(&us).await);
    at_eu.ask("SET doomed v; INCRBY n 5; ACL SETUSER bob").await;
    at_us.await_replies("GET doomed", "v").await;
    back_up(&eu, &file).await;
    at_eu.ask("DEL doomed; INCR n; ACL DELUSER bob").await;
    assert_eq!(spend(&eu, 70).await, Ok(30));
    eventually(10 * REMOTE, "the tombstone is collected", async || {
        balance(&us, "ann").await == 30 && us.status().await.deleted == 0
    })
    .await;
    drop(eu);

    restore(&file, &dir).unwrap();
    us.relay.block(true);
    let eu = start("eu", &[&us], Some(&dir)).await;
    let mut at_eu = Redis::of(&eu).await;
    assert_eq!(at_eu.ask("GET doomed; INCR n").await, "v; 6");
    let early = vec![geo::actors::Operation::Spend("ann".into(), 100, false)];
    eu.server.local().run(early).await.unwrap_err();
    us.relay.block(false);
    for redis in [&mut at_eu, &mut at_us] {
        redis.await_replies("GET doomed; GET n; ACL USERS", "nil; 7; [default]").await;
    }
    let spends = async || spend(&eu, 30).await == Ok(0);
    eventually(10 * REMOTE, "it spends the rest", spends).await;
    assert_eq!(spend(&eu, 1).await, Err(Code::FailedPrecondition));
}

#[tokio::test]
async fn a_region_whose_clock_has_jumped_is_backed_up() {
    testkit::clock::go_virtual();
    let eu = start("eu", &[], None).await;
    let us = start("us", &[&eu], None).await;
    us.meet(1).await;
    eventually(REMOTE, "the store is loaded", async || !us.status().await.loading).await;
    eu.relay.block(true);
    us.relay.block(true);
    us.clock_ms.store(3_600_000, Ordering::Relaxed);
    deposit(&us, 100).await;
    us.client(0).put("k", "earlier").await.unwrap();
    let root = tempfile::tempdir().unwrap();
    let (file, dir) = (root.path().join("backup"), root.path().join("restored"));
    back_up(&us, &file).await;
    us.server.stop().await;

    eu.relay.block(false);
    restore(&file, &dir).unwrap();
    let us = start("us", &[&eu], Some(&dir)).await;
    all_see(&eu.clients(), "k", "earlier", 10 * REMOTE).await;
    // A write that has seen a stamp from the future replaces it.
    eu.client(0).put("k", "later").await.unwrap();
    all_see(&us.clients(), "k", "later", 10 * REMOTE).await;
    assert_eq!(balance(&us, "ann").await, 100);
}
