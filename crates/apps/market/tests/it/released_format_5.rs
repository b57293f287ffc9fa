//! The shop that commit a777df59 wrote, in format 5, opens and goes on.
//!
//! `shop.expected.json` describes the archive's made-up data, and what Stripe knows of it.

use std::path::Path;
use std::sync::Arc;

use kv::store::{Location, Store, Txn};
use market_core::Entity as _;
use market_core::coupon::Coupon;
use market_proto::v1::LedgerRequest;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::import::exported;
use crate::ownership::buy;
use crate::pages::{assert_shows, link};
use crate::stripe::{NO_PENDING_REFUND, send_event, with_stripe};
use crate::stripe_api::Account;
use crate::world::Running;

const ARCHIVE: &[u8] = include_bytes!("../released/a777df59/shop.tar.zst");
const EXPECTED: &str = include_str!("../released/a777df59/shop.expected.json");

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn list(value: &Value) -> Vec<Value> {
    value.as_array().unwrap().clone()
}

/// Has the next start migrate the shop, as after a crash before the migration's last write. The
/// coupon loses its end, so that the test does not depend on the date.
async fn set_back(shop: &Path) {
    let store = Store::open(&Location::Directory(shop.to_owned())).await.unwrap();
    let key = Coupon::key("WELCOME");
    let key = key.as_str().as_bytes();
    let coupon = serde_json::from_slice(&store.get(key).await.unwrap().unwrap().value).unwrap();
    let coupon = serde_json::to_vec(&Coupon { until: None, ..coupon }).unwrap();
    let txn = Txn::new().put(key, &coupon).put(b"market/format", b"5");
    assert!(store.transact(&txn).await.unwrap().succeeded);
    store.close().await.unwrap();
}

async fn sign_in(market: &Running, expected: &Value, name: &str) -> Browser {
    let mut browser = Browser::new(&market.web);
    let fields = [("name", name), ("password", text(&expected["passwords"][name]))];
    assert_eq!(browser.post("/sign-in", &fields).await.to, "/", "{name}");
    browser
}

async fn ledger(market: &Running) -> Vec<String> {
    let mut stream =
        market.office().await.ledger(LedgerRequest::default()).await.unwrap().into_inner();
    let mut lines = Vec::new();
    while let Some(line) = stream.message().await.unwrap() {
        lines.push(line.text);
    }
    lines
}

async fn check_order(market: &Running, admin: &mut Browser, order: &Value) {
    let export = admin.get(&format!("/admin/orders?csv=yes&q={}", text(&order["id"]))).await.text;
    // Only names and addresses are quoted, and their commas precede a space.
    let export = export.replace(", ", "; ").replace('"', "");
    let mut lines = export.lines().map(|line| Vec::from_iter(line.split(',')));
    let (head, rows) = (lines.next().unwrap(), Vec::from_iter(lines));
    let column = |name: &str| head.iter().position(|it| *it == name).unwrap();
    for field in ["email", "street", "status", "payment_status"]
        .into_iter()
        .filter(|it| !order[it].is_null())
    {
        assert!(rows.iter().all(|row| order[field] == row[column(field)]), "{field}: {export}");
    }
    for (field, name) in [("revenue", "amount"), ("discount", "discount")] {
        let cents =
            rows.iter().map(|row| row[column(name)].replace('.', "").parse().unwrap_or(0_i64));
        assert_eq!(cents.sum::<i64>(), 100 * order[field].as_i64().unwrap(), "{field}: {export}");
    }
    let items = rows.iter().filter(|row| row[column("type")] == "item");
    let items = items.map(|row| {
        (row[column("name")].replace("; ", ", "), row[column("quantity")].parse().unwrap())
    });
    assert_eq!(Value::Object(items.collect()), order["items"]);

    let mut guest = Browser::new(&market.web);
    match order["link"].as_str() {
        Some(link) => assert_shows(&guest.open_link(link).await, text(&order["street"])),
        None => assert_eq!(guest.get(text(&order["old_link"])).await.status, 404),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_of_a777df59_keeps_its_goods_orders_links_and_coupon() {
    let dir = tempfile::tempdir().unwrap();
    tar::Archive::new(zstd::Decoder::new(ARCHIVE).unwrap()).unpack(dir.path()).unwrap();
    let (shop, expected) = (dir.path().join("shop"), EXPECTED.parse::<Value>().unwrap());
    let market = Running::start(&shop).await;
    let migrated = ledger(&market).await;
    market.stop().await;
    set_back(&shop).await;
    let market = Running::start(&shop).await;
    assert_eq!(ledger(&market).await, migrated, "the migration can be repeated");
    market.assert_sound().await;

    let goods = exported(&market, true).await;
    assert_eq!(goods.lines().count(), list(&expected["goods"]).len());
    for (line, item) in goods.lines().zip(list(&expected["goods"])) {
        let found: Value = line.parse().unwrap();
        assert!(["name", "seller", "quantity"].iter().all(|it| found[it] == item[it]), "{line}");
        assert_eq!(found["price"], format!("{}.00", item["price"]));
    }
    let mut admin = sign_in(&market, &expected, "marit").await;
    let orders = &expected["orders"];
    for order in orders.as_object().unwrap().values() {
        check_order(&market, &mut admin, order).await;
    }
    for (order, money, booked) in [
        ("refund owed", "\u{20ac}80 paid, \u{20ac}80 refund pending.", "\u{20ac}80 not refunded"),
        ("refund failed", "\u{20ac}30 paid, \u{20ac}12 refund pending.", "\u{20ac}12 not refunded"),
        (
            "cancelled and refunded",
            "\u{20ac}100 paid, \u{20ac}100 refunded.",
            "refunded   \u{20ac}100",
        ),
        (
            "paid directly by a guest who then signed up",
            "Payment: \u{20ac}30 paid.",
            "paid       \u{20ac}30",
        ),
    ] {
        let order = &orders[order];
        assert_shows(&Browser::new(&market.web).open_link(text(&order["link"])).await, money);
        assert!(
            migrated.iter().any(|it| it.contains(booked) && it.ends_with(text(&order["id"]))),
            "{booked}"
        );
    }

    let moved = text(&orders["paid directly by a guest who then signed up"]["id"]);
    let mut solveig = sign_in(&market, &expected, "solveig").await;
    assert_shows(&solveig.get("/orders").await, moved);
    solveig.post(&format!("/orders/{moved}/cancel"), &[]).await;
    assert_shows(&solveig.get("/news").await, moved);

    let redeem = async |email: &str| {
        buy(&mut Browser::new(&market.web), &[("email", email), ("coupon", "WELCOME")]).await
    };
    for email in list(&expected["coupon"]["used_by"]) {
        assert_shows(&redeem(text(&email)).await, "you have used it");
    }
    assert_eq!(redeem("new@example.org").await.status, 303);
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_of_a777df59_pays_what_it_owes_once() {
    let dir = tempfile::tempdir().unwrap();
    tar::Archive::new(zstd::Decoder::new(ARCHIVE).unwrap()).unpack(dir.path()).unwrap();
    let expected: Value = EXPECTED.parse().unwrap();
    let [sessions, refunds, events] =
        ["sessions", "refunds", "events"].map(|it| list(&expected["stripe"][it]));
    let (stripe, known) = (Arc::new(Mutex::new(Account::default())), refunds.len());
    (stripe.lock().sessions, stripe.lock().refunds) = (sessions, refunds);
    stripe.lock().events.clone_from(&events);
    let market =
        Running::start_integrated(&dir.path().join("shop"), None, with_stripe(&stripe).await).await;
    let (mut admin, orders) = (sign_in(&market, &expected, "marit").await, &expected["orders"]);
    admin.wait_for("/admin/queues", NO_PENDING_REFUND).await;
    let before = ledger(&market).await;
    for event in &events {
        send_event(&market, event).await;
    }
    assert_eq!(ledger(&market).await, before);

    assert_eq!(admin.get("/admin/queues").await.text.matches("name=\"settled\"").count(), 1);
    let failed = &orders["refund failed"];
    let repeated = stripe.lock().refund_payment(text(&failed["payment_intent"]), 1_200);
    send_event(&market, &json!({"type": "refund.created", "data": {"object": repeated}})).await;
    assert!(!admin.get("/admin/queues").await.text.contains("name=\"settled\""));
    check_order(&market, &mut admin, failed).await;

    let (two, mut guest) =
        (&orders["two sellers, partly refunded at Stripe"], Browser::new(&market.web));
    guest.open_link(text(&two["link"])).await;
    guest.post(&format!("/orders/{}/cancel", text(&two["id"])), &[]).await;
    admin.wait_for("/admin/queues", NO_PENDING_REFUND).await;
    let first = &orders["refunded in the shop and at Stripe"];
    let number = text(&first["id"]);
    let managed = link(&admin.get(&format!("/admin/orders?q={number}")).await, number).unwrap();
    let form = admin.get(&managed).await;
    assert_eq!(admin.submit(&form, "/desk/orders", &[("do", "refund")]).await.status, 303);
    admin.wait_for("/admin/queues", NO_PENDING_REFUND).await;

    let made =
        Vec::from_iter(stripe.lock().refunds[known..].iter().map(|it| it["amount"].as_i64()));
    let owed =
        [&orders["refund owed"]["owed"], &failed["failed"], &two["revenue"], &first["revenue"]];
    assert_eq!(made, owed.map(|it| it.as_i64().map(|euros| 100 * euros)));
    market.assert_sound().await;
    market.stop().await;
}
