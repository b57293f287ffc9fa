//! A market written by commit 09b40e6 opens with all its data, and its orders continue under the
//! current rules.
//!
//! `market.expected.json` describes the archive's made-up accounts, items and orders.

use std::collections::BTreeMap;

use market_core::{Currency, Money};
use market_proto::classic::v1 as pb;
use market_proto::v1::{AuditRequest, LedgerRequest};
use serde_json::{Value, json};

use crate::browser::Browser;
use crate::import::exported;
use crate::pages::assert_shows;
use crate::web::{order, put, signed};
use crate::world::{OK, Running};

const ARCHIVE: &[u8] = include_bytes!("../released/09b40e6/market.tar.zst");
const EXPECTED: &str = include_str!("../released/09b40e6/market.expected.json");

type People = BTreeMap<String, Browser>;

fn text(value: &Value) -> &str {
    value.as_str().unwrap()
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_market_of_09b40e6_opens_whole_and_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let archive = zstd::Decoder::new(ARCHIVE).unwrap();
    tar::Archive::new(archive).unpack(dir.path()).unwrap();
    let expected: Value = serde_json::from_str(EXPECTED).unwrap();
    let market = Running::start(&dir.path().join("market")).await;
    check_books(&market, &expected).await;
    check_classic(&market, &expected["classic"]).await;
    let mut people = People::new();
    for (name, password) in expected["passwords"].as_object().unwrap() {
        let mut browser = Browser::new(&market.web);
        let fields = [("name", &**name), ("password", text(password))];
        assert_eq!(browser.post("/sign-in", &fields).await.to, "/", "{name}");
        people.insert(name.clone(), browser);
    }
    check_pages(&people, &expected).await;
    go_on(&market, &people, &expected).await;
    market.assert_sound().await;
    market.stop().await;
}

async fn check_books(market: &Running, expected: &Value) {
    let mut office = market.office().await;
    let it = office.audit(AuditRequest {}).await.unwrap().into_inner();
    let figures = json!({
        "items": it.items, "orders": it.orders, "notices": it.notices,
        "listed": it.listed, "sold": it.sold, "stock": it.stock,
    });
    assert_eq!((&figures, it.findings), (&expected["audit"], Vec::new()));
    let mut ledger = office.ledger(LedgerRequest::default()).await.unwrap().into_inner();
    let mut lines = Vec::new();
    while let Some(line) = ledger.message().await.unwrap() {
        lines.push(line.text);
    }
    // The migration corrects the entry of the refund that is still pending.
    assert!(lines.pop().unwrap().contains("not refunded"));
    assert_eq!(expected["ledger_lines"], lines.len());
    let goods = exported(market, true).await;
    let goods: Vec<Value> = goods.lines().map(|it| it.parse().unwrap()).collect();
    assert_eq!(goods, list(&expected["goods"]));
}

async fn check_classic(market: &Running, classic: &Value) {
    let mut client = market.client();
    for role in ["seller", "buyer"] {
        let request = pb::NotificationsRequest {
            address: text(&classic[role]).to_owned(),
            uuid: text(&classic["uuid"]).to_owned(),
            after: 0,
        };
        let mut stream = client.notifications(request).await.unwrap().into_inner();
        let item = stream.message().await.unwrap().unwrap().item.unwrap();
        assert_eq!(classic[format!("{role}_is_told_quantity")], item.quantity);
    }
    let buy = pb::BuyItemRequest {
        item_id: classic["item"].as_u64().unwrap(),
        quantity: 1,
        buyer_address: text(&classic["buyer"]).to_owned(),
    };
    assert_eq!(client.buy_item(buy).await.unwrap().into_inner().status, OK);
}

async fn check_pages(people: &People, expected: &Value) {
    let page = async |name: &str, path: &str| people[name].clone().get(path).await;
    for order in list(&expected["orders"]) {
        let page = page(text(&order["buyer"]), &format!("/orders/{}", text(&order["id"]))).await;
        let total = Money::parse(text(&order["total"]), Currency::USD).unwrap();
        assert_shows(&page, &total.to_string());
        assert_shows(&page, text(&order["address"]));
        assert_shows(&page, order["coupon"].as_str().unwrap_or_default());
        for line in list(&order["lines"]) {
            assert_shows(&page, &format!("{}</a><p>{} \u{d7}", text(&line[0]), line[1]));
        }
    }
    for (key, path) in [("to_send", "/desk"), ("wishes", "/wishes"), ("unread_news", "/news")] {
        for (name, words) in expected[key].as_object().unwrap() {
            let page = page(name, path).await;
            list(words).iter().for_each(|word| assert_shows(&page, text(word)));
        }
    }
    for (name, path, shown) in [
        ("Oak & Co", "/desk", "Pay within 8 days."),
        ("Oak & Co", "/desk", "Used 1 of 5 times"),
        ("Oak & Co", "/desk", "Used 1 of 1 times"),
        ("Bj\u{f6}rn", "/cart", "Desk lamp"),
        ("ann", "/items/1", "3.50 of 5, from 2 buyers"),
        ("ann", "/items/5", "no longer sold"),
        ("admin", "/books?audit=yes", "No inconsistency found."),
        ("admin", "/admin/users", "Bj\u{f6}rn"),
        ("admin", "/admin/orders", "Desk lamp"),
        ("admin", "/admin/orders?csv=yes", "Desk lamp"),
        ("admin", "/admin/coupons", "Used 1 of 5 times"),
        ("visitor", "/orders", "None yet."),
    ] {
        assert_shows(&page(name, path).await, shown);
    }
}

async fn go_on(market: &Running, people: &People, expected: &Value) {
    let mut bank = Browser::new(&market.web);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let path = format!("/payments/bank/refunds?at={now}");
    let owed: Value = bank.send("GET", &path, &signed(&path), "").await.text.parse().unwrap();
    let refund = json!([{"reference": owed[0]["reference"], "amount": owed[0]["amount"]}]);
    assert_eq!((list(&owed).len(), &refund), (1, &expected["refunds"]));

    let unpaid = text(&expected["unpaid"]["order"]);
    let paid = json!({
        "buyer": "ann", "order": unpaid, "reference": "late", "event": "paid",
        "amount": {"minor": 1_737, "currency": "USD"},
    });
    let paid = paid.to_string();
    let reply = bank.send("POST", "/payments/bank", &signed(&paid), &paid).await;
    assert_eq!(reply.status, 204);
    let mut ann = people["ann"].clone();
    assert_shows(&ann.get(&format!("/orders/{unpaid}")).await, "Order confirmed and paid.");

    // Cancelling a stored order returns its coupon and removes its rating.
    let direct = format!("/orders/{}/cancel", text(&expected["orders"][1]["id"]));
    assert_eq!(people["Bj\u{f6}rn"].clone().post(&direct, &[]).await.status, 303);
    assert_shows(&ann.get("/items/1").await, "from 1 buyer");
    put(&mut ann, "2", "1").await;
    assert_eq!(order(&mut ann, "new", "", "ONCE").await.status, 303);
}
