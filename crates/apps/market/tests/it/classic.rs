//! Every RPC of `kontiki.market.classic.v1.Market`, and its errors.

use market::client::REQUEST_KEY;
use market_proto::classic::v1 as pb;

use crate::world::{End, FAILED, OK, Running, seller_with_item};

#[tokio::test(flavor = "multi_thread")]
async fn register_seller_once_for_an_address() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    for (address, uuid, status) in [
        ("127.0.0.1:6001", "a", OK),
        ("127.0.0.1:6001", "a", FAILED),
        ("127.0.0.1:6001", "b", FAILED),
        ("127.0.0.1:6002", "a", OK),
        ("nowhere", "a", FAILED),
        ("127.0.0.1:6003", "", FAILED),
    ] {
        let asked =
            pb::RegisterSellerRequest { seller_address: address.to_owned(), uuid: uuid.to_owned() };
        let reply = client.register_seller(asked).await.unwrap().into_inner();
        assert_eq!(reply.status, status, "{address}: {}", reply.reason);
        assert_eq!(reply.reason.is_empty(), status == OK);
    }
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn sell_item_needs_a_registered_seller_and_valid_goods() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    let first = seller_with_item(&mut client, "127.0.0.1:6001", 5).await;
    let good = pb::SellItemRequest {
        product_name: "Shirt".to_owned(),
        category: pb::Category::Fashion.into(),
        quantity: 1,
        description: String::new(),
        seller_address: "127.0.0.1:6001".to_owned(),
        price_cents: 1,
        uuid: "u-1".to_owned(),
    };
    let change = |change: fn(&mut pb::SellItemRequest)| {
        let mut asked = good.clone();
        change(&mut asked);
        asked
    };
    for bad in [
        change(|it| it.uuid = "u-2".to_owned()),
        change(|it| it.seller_address = "127.0.0.1:6002".to_owned()),
        change(|it| it.quantity = 0),
        change(|it| it.quantity = -3),
        change(|it| it.price_cents = 0),
        change(|it| it.price_cents = -1),
        change(|it| it.category = pb::Category::Any.into()),
        change(|it| it.category = 9),
        change(|it| it.product_name = " ".to_owned()),
    ] {
        let reply = client.sell_item(bad.clone()).await.unwrap().into_inner();
        assert_eq!((reply.status, reply.item_id), (FAILED, 0), "{bad:?}");
        assert!(!reply.reason.is_empty());
    }
    let reply = client.sell_item(good).await.unwrap().into_inner();
    assert_eq!((reply.status, reply.item_id), (OK, first + 1));
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn update_and_delete_item_are_the_owner_s() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    let item_id = seller_with_item(&mut client, "127.0.0.1:6001", 5).await;
    seller_with_item(&mut client, "127.0.0.1:6002", 5).await;
    for (id, port, uuid, price_cents, quantity, status) in [
        (item_id, 6001, "wrong", 100, 1, FAILED),
        (item_id, 6002, "u-1", 100, 1, FAILED),
        (item_id, 6001, "u-1", 0, 1, FAILED),
        (item_id, 6001, "u-1", 100, -1, FAILED),
        (99, 6001, "u-1", 100, 1, FAILED),
        (item_id, 6001, "u-1", 100, 0, OK),
        (item_id, 6001, "u-1", 700, 3, OK),
    ] {
        let asked = pb::UpdateItemRequest {
            item_id: id,
            price_cents,
            quantity,
            seller_address: format!("127.0.0.1:{port}"),
            uuid: uuid.to_owned(),
        };
        let reply = client.update_item(asked).await.unwrap().into_inner();
        assert_eq!(reply.status, status, "{port} {uuid} {price_cents} {quantity}");
    }
    for (port, uuid, status) in [(6002, "u-1", FAILED), (6001, "x", FAILED), (6001, "u-1", OK)] {
        let shown = pb::DisplaySellerItemsRequest {
            seller_address: "127.0.0.1:6001".to_owned(),
            uuid: "u-1".to_owned(),
        };
        let shown = client.display_seller_items(shown).await.unwrap().into_inner();
        assert_eq!((shown.status, shown.items.len()), (OK, 1));
        assert_eq!((shown.items[0].price_cents, shown.items[0].quantity), (700, 3));
        let asked = pb::DeleteItemRequest {
            item_id,
            seller_address: format!("127.0.0.1:{port}"),
            uuid: uuid.to_owned(),
        };
        let reply = client.delete_item(asked).await.unwrap().into_inner();
        assert_eq!(reply.status, status, "{port} {uuid}: {}", reply.reason);
    }
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn display_seller_items_shows_all_of_one_seller() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    let item_id = seller_with_item(&mut client, "127.0.0.1:6001", 5).await;
    seller_with_item(&mut client, "127.0.0.1:6002", 7).await;
    for (port, uuid, count) in
        [(6001, "", Some(1)), (6001, "u-1", Some(1)), (6001, "x", None), (6003, "", None)]
    {
        let asked = pb::DisplaySellerItemsRequest {
            seller_address: format!("127.0.0.1:{port}"),
            uuid: uuid.to_owned(),
        };
        let reply = client.display_seller_items(asked).await.unwrap().into_inner();
        assert_eq!(reply.status == OK, count.is_some());
        assert_eq!(reply.items.len(), count.unwrap_or(0));
        if let Some(item) = reply.items.first() {
            let expected = pb::Item {
                item_id,
                product_name: "iPhone".to_owned(),
                category: pb::Category::Electronics.into(),
                description: "This is iPhone 15.".to_owned(),
                quantity: 5,
                price_cents: 50_000,
                seller_address: "127.0.0.1:6001".to_owned(),
                rating: 0.0,
                ratings: 0,
                currency: "USD".to_owned(),
            };
            assert_eq!(*item, expected);
        }
    }
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn search_item_by_name_and_category() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    seller_with_item(&mut client, "127.0.0.1:6001", 5).await;
    for (name, category, count) in [
        ("", 0, Some(1)),
        ("  ", 1, Some(1)),
        ("PHONE", 0, Some(1)),
        ("phone", 2, Some(0)),
        ("pear", 0, Some(0)),
        ("", 9, None),
    ] {
        let asked = pb::SearchItemRequest { item_name: name.to_owned(), category };
        let reply = client.search_item(asked).await.unwrap().into_inner();
        assert_eq!(reply.status == OK, count.is_some(), "{name} {category}");
        assert_eq!(reply.items.len(), count.unwrap_or(0), "{name} {category}");
    }
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn buy_item_never_oversells() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    let mut seller = End::listen("127.0.0.1:0");
    let item_id = seller_with_item(&mut client, &seller.address, 21).await;
    let buy = |item_id, quantity, port| pb::BuyItemRequest {
        item_id,
        quantity,
        buyer_address: format!("127.0.0.1:{port}"),
    };
    for (id, quantity) in [(item_id, 0), (item_id, -1), (item_id, 22), (99, 1)] {
        let reply = client.buy_item(buy(id, quantity, 7000)).await.unwrap().into_inner();
        assert_eq!(reply.status, FAILED, "{id} {quantity}");
    }
    let reply = client.buy_item(buy(item_id, 20, 7000)).await.unwrap().into_inner();
    assert_eq!(reply.status, OK, "{}", reply.reason);
    assert_eq!(seller.next().await.quantity, 1);
    let mut last = tokio::task::JoinSet::new();
    for port in 7001..7021 {
        let mut client = client.clone();
        last.spawn(async move {
            let reply = client.buy_item(buy(item_id, 1, port)).await;
            reply.unwrap().into_inner().status
        });
    }
    let statuses = last.join_all().await;
    assert_eq!(statuses.iter().filter(|status| **status == OK).count(), 1);
    assert_eq!(seller.next().await.quantity, 0);
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn buy_item_with_the_same_key_buys_once() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    let item_id = seller_with_item(&mut client, "127.0.0.1:6001", 5).await;
    for (quantity, status) in [(2, OK), (2, OK), (3, FAILED)] {
        let mut asked = tonic::Request::new(pb::BuyItemRequest {
            item_id,
            quantity,
            buyer_address: "127.0.0.1:7001".to_owned(),
        });
        let key = "a-1".parse().unwrap();
        asked.metadata_mut().insert(REQUEST_KEY, key);
        let reply = client.buy_item(asked).await.unwrap().into_inner();
        assert_eq!(reply.status, status, "{quantity}: {}", reply.reason);
    }
    let found = client.search_item(pb::SearchItemRequest::default()).await;
    assert_eq!(found.unwrap().into_inner().items[0].quantity, 3);
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rate_item_once_with_one_to_five_stars() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut client = market.client();
    let item_id = seller_with_item(&mut client, "127.0.0.1:6001", 5).await;
    for (port, stars, status) in [
        (7001, 0, FAILED),
        (7001, 6, FAILED),
        (7001, 5, OK),
        (7001, 5, FAILED),
        (7002, 4, OK),
        (7003, 4, OK),
    ] {
        let asked =
            pb::RateItemRequest { item_id, buyer_address: format!("127.0.0.1:{port}"), stars };
        let reply = client.rate_item(asked).await.unwrap().into_inner();
        assert_eq!(reply.status, status, "{port} {stars}: {}", reply.reason);
    }
    let found = client.search_item(pb::SearchItemRequest::default()).await;
    let item = found.unwrap().into_inner().items.remove(0);
    assert_eq!((item.ratings, format!("{:.4}", item.rating)), (3, "4.3333".to_owned()));
    market.stop().await;
}
