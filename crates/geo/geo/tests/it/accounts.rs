//! Counters, sets and accounts under concurrent changes in partitioned regions.

use std::time::Duration;

use geo::proto as pb;
use tonic::Code;

use crate::durable::reopen;
use crate::regions::{REMOTE, Region, eventually, regions};

async fn add(region: &Region, amount: i64) -> i64 {
    let request = pb::AddRequest { counter: "visits".into(), amount };
    region.client(0).stub().unwrap().add(request).await.unwrap().into_inner().total
}

async fn count(region: &Region, actor: usize) -> i64 {
    let request = pb::CountRequest { counter: "visits".into() };
    region.client(actor).stub().unwrap().count(request).await.unwrap().into_inner().total
}

fn cut(regions: &[Region], is_cut: bool) {
    for region in regions {
        region.relay.block(is_cut);
    }
}

#[tokio::test]
async fn increments_on_both_sides_of_a_partition_add_up() {
    let regions = regions(2, 2).await;
    assert_eq!(add(&regions[0], 5).await, 5);
    cut(&regions, true);
    assert_eq!(add(&regions[0], 10).await, 15);
    for _ in 0..3 {
        add(&regions[1], 1).await;
    }
    cut(&regions, false);
    eventually(REMOTE * 4, "the counter is 18 everywhere", async || {
        let mut counts = Vec::new();
        for region in &regions {
            counts.extend([count(region, 0).await, count(region, 1).await]);
        }
        counts == [18; 4]
    })
    .await;
}

async fn change(region: &Region, add: &[&str], remove: &[&str]) {
    let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned().into()).collect();
    let request = pb::ChangeSetRequest {
        set: "online".into(),
        add: names(add),
        remove: names(remove),
        ..pb::ChangeSetRequest::default()
    };
    region.client(0).stub().unwrap().change_set(request).await.unwrap();
}

async fn members(region: &Region) -> Vec<Vec<u8>> {
    let request = pb::MembersRequest { set: "online".into(), ..pb::MembersRequest::default() };
    let response = region.client(0).stub().unwrap().members(request).await.unwrap();
    response.into_inner().members.iter().map(|member| member.to_vec()).collect()
}

#[tokio::test]
async fn sets_have_the_members_of_both_sides() {
    let regions = regions(2, 1).await;
    change(&regions[0], &["ann", "bob"], &[]).await;
    eventually(REMOTE, "two members", async || members(&regions[1]).await.len() == 2).await;
    cut(&regions, true);
    change(&regions[0], &["cid"], &["ann"]).await;
    change(&regions[1], &["dan"], &[]).await;
    cut(&regions, false);
    for region in &regions {
        eventually(REMOTE * 4, "both changes", async || {
            members(region).await == [b"bob", b"cid", b"dan"]
        })
        .await;
    }
}

async fn pay(
    region: &Region,
    actor: usize,
    amount: u64,
) -> Result<pb::AccountResponse, tonic::Status> {
    let request = pb::SpendRequest { account: "ann".into(), amount };
    let response = region.client(actor).stub().unwrap().spend(request).await;
    response.map(tonic::Response::into_inner)
}

async fn balance(region: &Region) -> pb::AccountResponse {
    let request = pb::BalanceRequest { account: "ann".into() };
    region.client(0).stub().unwrap().balance(request).await.unwrap().into_inner()
}

#[tokio::test]
async fn coins_are_spent_in_two_regions_at_once_and_none_twice() {
    let regions = regions(2, 2).await;
    let deposit = pb::DepositRequest { account: "ann".into(), amount: 100 };
    eventually(REMOTE * 2, "the regions confirm each other", async || {
        let mut stub = regions[0].client(1).stub().unwrap();
        stub.deposit(deposit.clone()).await.is_ok()
    })
    .await;
    eventually(REMOTE, "the coins are known", async || balance(&regions[1]).await.total == 100)
        .await;
    // The first region holds all coins: the second obtains some on demand.
    assert_eq!(pay(&regions[1], 1, 30).await.unwrap().total, 70);
    // In a partition, each spends only its own share.
    cut(&regions, true);
    let mut spent = 30;
    for region in &regions {
        while pay(region, 0, 7).await.is_ok() {
            spent += 7;
        }
    }
    assert!(spent <= 100, "{spent} coins of 100 were spent");
    assert!(spent >= 70, "{spent}: most could be spent");
    cut(&regions, false);
    for region in &regions {
        eventually(REMOTE * 4, "the rest is agreed on", async || {
            balance(region).await.total == 100 - spent
        })
        .await;
    }
    let refused = pay(&regions[0], 0, 101).await.unwrap_err();
    assert_eq!(refused.code(), Code::FailedPrecondition, "{refused}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_does_not_answer_an_old_request_for_coins_again() {
    let dir = tempfile::tempdir().unwrap();
    let eu = Region::start_in("eu", 1, &[], Some(dir.path())).await;
    let deposit = pb::DepositRequest { account: "ann".into(), amount: 1_000 };
    eu.client(0).stub().unwrap().deposit(deposit).await.unwrap();
    let us = Region::start("us", 1, &[&eu]).await;
    let pays = async || pay(&us, 0, 100).await.is_ok();
    eventually(testkit::DEADLINE, "it obtains coins", pays).await;
    let knows = async || balance(&eu).await.total == 900;
    eventually(testkit::DEADLINE, "the payment is known", knows).await;
    let share = pay(&eu, 0, 1).await.unwrap().here;
    drop((eu, us));
    let eu = reopen("eu", 1, &[], dir.path()).await;
    assert_eq!(pay(&eu, 0, 1).await.unwrap().here, share - 1);
}

#[tokio::test]
async fn a_transfer_moves_what_is_there_in_one_step() {
    let region = Region::start("a", 2, &[]).await;
    let mut stub = region.client(1).stub().unwrap();
    let deposit = pb::DepositRequest { account: "ann".into(), amount: 10 };
    stub.deposit(deposit).await.unwrap();
    let transfer =
        |amount| pb::TransferRequest { source: "ann".into(), target: "bob".into(), amount };
    let left = stub.transfer(transfer(4)).await.unwrap().into_inner();
    assert_eq!((left.total, left.here), (6, 6));
    assert_eq!(stub.transfer(transfer(7)).await.unwrap_err().code(), Code::FailedPrecondition);
    let request = pb::BalanceRequest { account: "bob".into() };
    assert_eq!(stub.balance(request).await.unwrap().into_inner().total, 4);
    tokio::time::sleep(Duration::from_millis(1)).await;
}
