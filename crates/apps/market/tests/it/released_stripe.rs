//! The shops that commits cbb5205 and 76200ece wrote, with Stripe payments in every state, open
//! and go on.
//!
//! `shop.expected.json` describes the archive's made-up data, and what Stripe knows of it.

use std::sync::Arc;

use kv::store::{Location, Store, Txn};
use market_core::Entity as _;
use market_core::coupon::Coupon;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::browser::{Answer, Browser};
use crate::pages::assert_shows;
use crate::stripe::{NO_PENDING_REFUND, send_event, with_stripe};
use crate::stripe_api::Account;
use crate::web::put;
use crate::world::Running;

const ARCHIVE: &[u8] = include_bytes!("../released/cbb5205/shop.tar.zst");
const EXPECTED: &str = include_str!("../released/cbb5205/shop.expected.json");

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn assert_rows(export: &Answer, expected: &Value) {
    let rows = expected["order_rows"].as_array().unwrap();
    let columns: Vec<&str> =
        export.text.trim_start_matches('\u{feff}').split(',').take(26).collect();
    assert_eq!(export.text.lines().count(), 1 + rows.len());
    for row in rows {
        let quoted =
            |cell: &str| if cell.contains(',') { format!("\"{cell}\"") } else { cell.to_owned() };
        let cells: Vec<String> = columns.iter().map(|column| quoted(text(&row[*column]))).collect();
        assert_shows(export, &cells.join(","));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_of_cbb5205_keeps_its_orders_and_reconciles_its_sessions_and_refunds() {
    let dir = tempfile::tempdir().unwrap();
    tar::Archive::new(zstd::Decoder::new(ARCHIVE).unwrap()).unpack(dir.path()).unwrap();
    let expected: Value = serde_json::from_str(EXPECTED).unwrap();
    let list = |name: &str| expected["stripe"][name].as_array().unwrap().clone();
    let stripe = Arc::new(Mutex::new(Account::default()));
    stripe.lock().sessions = list("sessions");
    stripe.lock().refunds = list("refunds");
    for session in stripe.lock().sessions.iter_mut().filter(|it| it["status"] == "open") {
        session["url"] = json!("https://pay.example/open");
    }
    // The event names only the payment, which format 3 did not index.
    let dispute = json!({"id": "dp_1", "amount": 3_870, "currency": "eur", "payment_intent": "pi_1", "status": "won"});
    stripe
        .lock()
        .events
        .push(json!({"type": "charge.dispute.closed", "data": {"object": dispute}}));
    let integrations = with_stripe(&stripe).await;
    let market = Running::start_integrated(&dir.path().join("shop"), None, integrations).await;
    let sign_in = async |name: &str| {
        let mut browser = Browser::new(&market.web);
        let fields = [("name", name), ("password", "a long password")];
        assert_eq!(browser.post("/sign-in", &fields).await.to, "/", "{name}");
        browser
    };
    let page = |state: &str| format!("/orders/{}", text(&expected["orders"][state]["id"]));
    let mut zoe = sign_in("second@example.org").await;
    zoe.wait_for(&page("bank debit under way"), "being processed").await;
    let pay = sign_in("jonas").await.get(&format!("{}/pay", page("unpaid"))).await;
    assert_eq!(pay.to, "https://pay.example/open");

    let mut owner = sign_in("marta").await;
    owner.wait_for("/desk", "the dispute is won").await;
    owner.wait_for("/admin/queues", "yet to accept</h2><p class=\"quiet\">None.").await;
    let made = stripe.lock().refunds[list("refunds").len()..].to_vec();
    let made = made
        .iter()
        .map(|it| json!({"payment_intent": it["payment_intent"], "amount": it["amount"]}));
    assert_eq!(Vec::from_iter(made), list("refunds_to_make"));
    let export = owner.get("/admin/orders?csv=yes").await;
    assert_rows(&export, &expected);
    assert_shows(&export, ",first@example.org,paid\r\n");
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_shop_of_76200ece_keeps_its_books_and_pays_what_it_held_back() {
    let dir = tempfile::tempdir().unwrap();
    let archive: &[u8] = include_bytes!("../released/76200ece/shop.tar.zst");
    tar::Archive::new(zstd::Decoder::new(archive).unwrap()).unpack(dir.path()).unwrap();
    let expected = include_str!("../released/76200ece/shop.expected.json");
    let expected: Value = serde_json::from_str(expected).unwrap();
    let list = |name: &str| expected["stripe"][name].as_array().unwrap().clone();
    let stripe = Arc::new(Mutex::new(Account::default()));
    stripe.lock().sessions = list("sessions");
    stripe.lock().refunds = list("refunds");
    let integrations = with_stripe(&stripe).await;
    let market = Running::start_integrated(&dir.path().join("shop"), None, integrations).await;
    let mut owner = Browser::new(&market.web);
    owner.post("/sign-in", &[("name", "ilse"), ("password", "a long password")]).await;
    for event in list("events") {
        send_event(&market, &event).await;
    }
    assert_rows(&owner.get("/admin/orders?csv=yes").await, &expected);
    let queues = owner.get("/admin/queues").await;
    assert_shows(&queues, NO_PENDING_REFUND);
    assert_eq!(queues.text.matches("name=\"settled\"").count(), 1);
    assert_eq!(stripe.lock().refunds, list("refunds"));

    let order = |state: &str| &expected["orders"][state];
    let mut guest = Browser::new(&market.web);
    for order in expected["orders"].as_object().unwrap().values() {
        assert_shows(&guest.open_link(text(&order["link"])).await, text(&order["id"]));
    }
    let failed = text(&order("refund failed")["link"]);
    assert_shows(&guest.open_link(failed).await, "failed at the payment provider");
    owner.post("/admin/queues", &[("settled", &queues.field("settled"))]).await;
    assert!(!guest.open_link(failed).await.text.contains("failed at the payment provider"));

    let (mut won, disputed) = (list("disputes")[1].clone(), order("disputed and cancelled"));
    won["status"] = json!("won");
    let created = expected["written_at"].clone();
    let won = json!({"type": "charge.dispute.closed", "created": created, "data": {"object": won}});
    send_event(&market, &won).await;
    owner.wait_for("/admin/queues", NO_PENDING_REFUND).await;
    let mut orders = expected["orders"].as_object().unwrap().values();
    let partly = orders.find(|it| !it["a_cancellation_refunds"].is_null()).unwrap();
    guest.open_link(text(&partly["link"])).await;
    guest.post(&format!("/orders/{}/cancel", text(&partly["id"])), &[]).await;
    owner.wait_for("/admin/queues", NO_PENDING_REFUND).await;
    let made = stripe.lock().refunds[list("refunds").len()..].to_vec();
    assert_eq!(
        Vec::from_iter(made.iter().map(|it| &it["amount"])),
        [&disputed["a_won_dispute_refunds"], &partly["a_cancellation_refunds"]]
    );
    market.assert_sound().await;
    market.stop().await;
}

/// Orders a mug from the shop of cbb5205 as a new guest, with its coupon.
async fn redeem_as_guest(market: &Running, email: &str) -> Answer {
    let mut guest = Browser::new(&market.web);
    put(&mut guest, "1", "1").await;
    let key = guest.get("/cart").await.field("key");
    let mut fields = vec![("key", &*key), ("email", email), ("coupon", "KILN")];
    fields.extend([("recipient", "Kim"), ("address", "1 Quay"), ("city", "Bonn")]);
    fields.extend([("country", "DE"), ("postal-code", "53111")]);
    let review = guest.post("/cart/review", &fields).await.text;
    let (_, rate) = review.split_once("name=\"rate-u:marta\"").unwrap();
    fields.push(("rate-u:marta", rate.split('"').nth(1).unwrap()));
    guest.post("/cart/order", &fields).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_migration_counts_a_used_coupon_once_under_its_buyers_address() {
    let dir = tempfile::tempdir().unwrap();
    tar::Archive::new(zstd::Decoder::new(ARCHIVE).unwrap()).unpack(dir.path()).unwrap();
    let (shop, expected) = (dir.path().join("shop"), EXPECTED.parse::<Value>().unwrap());
    Running::start(&shop).await.stop().await;

    // The migration runs again, as after a crash before its last write. The coupon loses its end,
    // so that the test does not depend on the date.
    let store = Store::open(&Location::Directory(shop.clone())).await.unwrap();
    let key = Coupon::key("KILN");
    let key = key.as_str().as_bytes();
    let coupon = serde_json::from_slice(&store.get(key).await.unwrap().unwrap().value).unwrap();
    let coupon = serde_json::to_vec(&Coupon { until: None, ..coupon }).unwrap();
    let txn = Txn::new().put(key, &coupon).put(b"market/format", b"4");
    assert!(store.transact(&txn).await.unwrap().succeeded);
    store.close().await.unwrap();

    let market = Running::start(&shop).await;
    assert_shows(&redeem_as_guest(&market, "First@example.org").await, "you have used it");
    assert_eq!(redeem_as_guest(&market, "second@example.org").await.status, 303);

    // Cancelling the old order returns the only use that its address had.
    let mut jonas = Browser::new(&market.web);
    jonas.post("/sign-in", &[("name", "jonas"), ("password", "a long password")]).await;
    let cancel = format!("/orders/{}/cancel", text(&expected["orders"]["open"]["id"]));
    assert_eq!(jonas.post(&cancel, &[]).await.status, 303);
    assert_eq!(redeem_as_guest(&market, "first@example.org").await.status, 303);
    market.assert_sound().await;
    market.stop().await;
}
