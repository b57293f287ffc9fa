//! Notifications to clients that hang, disconnect or cannot be called back.

use std::net::TcpListener;
use std::sync::mpsc;

use market_proto::classic::v1 as pb;
use tokio::task::spawn_blocking;
use tokio::time::{self, Instant};

use crate::world::{End, LONG, OK, Running, seller_with_item};

async fn update(market: &Running, seller: &str, item_id: u64, quantity: i64) {
    let asked = pb::UpdateItemRequest {
        item_id,
        price_cents: 100,
        quantity,
        seller_address: seller.to_owned(),
        uuid: "u-1".to_owned(),
    };
    let reply = market.client().update_item(asked).await.unwrap().into_inner();
    assert_eq!(reply.status, OK, "{}", reply.reason);
}

async fn wish(market: &Running, item_id: u64, buyer: &str) {
    let asked = pb::AddToWishListRequest { item_id, buyer_address: buyer.to_owned() };
    let reply = market.client().add_to_wish_list(asked).await.unwrap().into_inner();
    assert_eq!(reply.status, OK, "{}", reply.reason);
}

/// Runs a future while tokio's clock is paused, so that it fails if it waits for any timeout.
async fn without_timeouts(future: impl Future<Output = ()>) {
    time::pause();
    let paused_at = Instant::now();
    // A paused clock does not advance while a blocking task runs.
    let (_running, ended) = mpsc::sync_channel::<()>(0);
    let deadline = spawn_blocking(move || ended.recv_timeout(LONG));
    tokio::select! {
        () = future => assert_eq!(Instant::now(), paused_at),
        _ = deadline => panic!("still waiting after {LONG:?} of real time"),
    }
    time::resume();
}

#[tokio::test]
async fn add_to_wish_list_tells_of_every_update() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let item_id = seller_with_item(&mut market.client(), "127.0.0.1:6001", 5).await;
    let (mut anna, mut ben) = (End::listen("127.0.0.1:0"), End::listen("127.0.0.1:0"));
    // One client accepts and never replies, and one is not listening.
    let hanging = TcpListener::bind("127.0.0.1:0").unwrap();
    let hanging_address = hanging.local_addr().unwrap().to_string();
    for buyer in [&hanging_address, "127.0.0.1:1", &anna.address, &ben.address] {
        wish(&market, item_id, buyer).await;
    }
    // The others do not wait for the silent client.
    without_timeouts(async {
        for quantity in [9, 0] {
            update(&market, "127.0.0.1:6001", item_id, quantity).await;
            for buyer in [&mut anna, &mut ben] {
                let item = buyer.next().await;
                assert_eq!((item.quantity, item.price_cents), (quantity, 100));
            }
        }
    })
    .await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notify_client_catches_up_with_who_was_away_over_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let item_id = seller_with_item(&mut market.client(), "127.0.0.1:6001", 5).await;
    let mut buyer = End::listen(&testkit::free_address());
    wish(&market, item_id, &buyer.address).await;
    update(&market, "127.0.0.1:6001", item_id, 1).await;
    assert_eq!(buyer.next().await.quantity, 1);
    let address = buyer.leave().await;
    for quantity in [2, 3] {
        update(&market, "127.0.0.1:6001", item_id, quantity).await;
    }
    market.stop().await;
    let market = Running::start(dir.path()).await;
    let mut buyer = End::listen(&address);
    assert_eq!(buyer.next().await.quantity, 2);
    assert_eq!(buyer.next().await.quantity, 3);
    update(&market, "127.0.0.1:6001", item_id, 4).await;
    assert_eq!(buyer.next().await.quantity, 4);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn notifications_are_streamed_from_any_number_on() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    let seller = "127.0.0.1:6001";
    let item_id = seller_with_item(&mut client, seller, 5).await;
    let buy =
        pb::BuyItemRequest { item_id, quantity: 1, buyer_address: "127.0.0.1:7001".to_owned() };
    for _ in 0..3 {
        client.buy_item(buy.clone()).await.unwrap();
    }
    let listen = |uuid: &str, after| pb::NotificationsRequest {
        address: seller.to_owned(),
        uuid: uuid.to_owned(),
        after,
    };
    let wrong_token = client.notifications(listen("guess", 0)).await.unwrap_err();
    assert_eq!(wrong_token.code(), tonic::Code::PermissionDenied);
    let mut news = client.notifications(listen("u-1", 1)).await.unwrap().into_inner();
    let mut next = async || {
        let news = time::timeout(LONG, news.message()).await.unwrap();
        let news = news.unwrap().unwrap();
        (news.number, news.item.unwrap().quantity)
    };
    assert_eq!(next().await, (2, 3));
    assert_eq!(next().await, (3, 2));
    client.buy_item(buy).await.unwrap();
    assert_eq!(next().await, (4, 1));
    market.assert_sound().await;
    market.stop().await;
}
