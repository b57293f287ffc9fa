//! The web shop, used without JavaScript.

use std::sync::Arc;

use hmac::{Hmac, Mac as _};
use kv::store::{Location, Store, Txn};
use serde_json::{Value, json};
use sha2::Sha256;
use tokio::task::JoinSet;

use crate::browser::{Answer, Browser};
use crate::log::with_warnings;
use crate::world::{Running, bank};

/// A signed-in seller.
pub(crate) async fn seller(market: &Running, name: &str) -> Browser {
    let mut seller = Browser::join(&market.web, name).await;
    assert_eq!(seller.post("/desk", &[]).await.to, "/desk/new");
    seller
}

pub(crate) async fn sell(seller: &mut Browser, name: &str, price: &str, quantity: &str) -> Answer {
    let fields = [
        ("name", name),
        ("category", "Others"),
        ("price", price),
        ("quantity", quantity),
        ("description", "Made of oak.\nFor two."),
    ];
    seller.post("/desk/new", &fields).await
}

pub(crate) async fn put(buyer: &mut Browser, item: &str, quantity: &str) -> Answer {
    let fields = [("item", item), ("quantity", quantity)];
    buyer.post("/cart", &fields).await
}

pub(crate) async fn order(buyer: &mut Browser, key: &str, pay: &str, coupon: &str) -> Answer {
    let fields = [("key", key), ("pay", pay), ("coupon", coupon), ("address", "1 Quay\nHarbour")];
    buyer.post("/cart/order", &fields).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_buyer_joins_finds_buys_once_and_rates() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Oak & Co").await;
    assert_eq!(sell(&mut shop, "Desk lamp", "1.299,50", "3").await.to, "/items/1");
    let mut anna = Browser::new(&market.web);
    let found = anna.get("/?q=lmap").await;
    assert!(found.text.contains("Desk lamp") && found.text.contains("$1,299.50"));
    assert_eq!(anna.get("/wishes").await.to, "/sign-in?to=%2Fwishes");
    let mut anna = Browser::join(&market.web, "Anna").await;
    assert_eq!(put(&mut anna, "1", "2").await.to, "/cart");
    let cart = anna.get("/cart").await;
    assert!(cart.text.contains("$2,599"), "{}", cart.text);
    // The button is pressed five times at once.
    let key = cart.field("key");
    let mut clicks = JoinSet::new();
    for _ in 0..5 {
        let (mut anna, key) = (anna.clone(), key.clone());
        clicks.spawn(async move { order(&mut anna, &key, "", "").await.to });
    }
    let pages = clicks.join_all().await;
    assert!(pages[0].starts_with("/orders/"), "{pages:?}");
    assert!(pages.iter().all(|page| *page == pages[0]), "{pages:?}");
    assert!(anna.get("/").await.text.contains("Only 1 left"));
    let stars = format!("{}/stars", pages[0]);
    for _ in 0..2 {
        let given = anna.post(&stars, &[("item", "1"), ("stars", "4")]).await;
        assert_eq!(given.to, pages[0]);
    }
    let item = anna.get("/items/1").await.text;
    assert!(item.contains("4.00 of 5, from 1 buyer"), "{item}");
    // The seller is notified and ships the order, and the buyer is notified.
    assert!(shop.get("/news").await.text.contains("Anna bought 2 \u{d7} Desk lamp, 1 left"));
    let desk = shop.get("/desk").await;
    assert!(desk.text.contains("1 Quay\nHarbour"), "{}", desk.text);
    let (buyer, number) = (desk.field("buyer"), desk.field("order"));
    let sent = [("buyer", &*buyer), ("order", &*number), ("do", "sent")];
    assert_eq!(shop.post("/desk/orders", &sent).await.to, "/desk");
    assert!(anna.get("/news").await.text.contains("Oak &amp; Co has sent it"));
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_form_that_is_submitted_twice_lists_one_item() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    let first = shop.get("/desk/new").await.field("key");
    let second = shop.get("/desk/new").await.field("key");
    for (key, name, page) in [
        (&first, "Lamp", "/items/1"),
        (&first, "Lamp", "/items/1"),
        (&first, "Vase", "/items/2"),
        (&second, "Vase", "/items/3"),
    ] {
        let fields = [
            ("key", key.as_str()),
            ("name", name),
            ("category", "Others"),
            ("price", "1"),
            ("quantity", "1"),
        ];
        assert_eq!(shop.post("/desk/new", &fields).await.to, page);
    }
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn texts_of_users_stay_texts() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let evil = "<script>alert(\"1\")</script>'&";
    let mut shop = seller(&market, evil).await;
    let rtl = "\u{5e9}\u{5dc}\u{5d5}\u{5dd} \u{202e}abc";
    for name in [evil, rtl] {
        let made = sell(&mut shop, name, "1", "5").await;
        assert_eq!(made.status, 303, "{}", made.text);
    }
    let mut anna = Browser::join(&market.web, "Anna").await;
    put(&mut anna, "1", "1").await;
    let page = order(&mut anna, "k", "", evil).await;
    assert_eq!(page.status, 404);
    let page = page.text + &order(&mut anna, "k", "", "").await.to;
    let mut pages = vec![page];
    for path in ["/", "/items/1", "/cart", "/orders", "/?q=%3Cscript%3E&in=%22%3E&from=%3Cb%3E"] {
        pages.push(anna.get(path).await.text);
    }
    for path in ["/desk", "/news", "/me", "/desk/items/1", "/sign-in?to=%22%3E%3Cscript%3E"] {
        pages.push(shop.get(path).await.text);
    }
    for page in pages {
        assert!(!page.contains("<script>") && !page.contains("<b>"), "{page}");
    }
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_input_is_refused_with_the_form_as_it_was() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    let long = "x".repeat(10_001);
    for (name, price, quantity, reason) in [
        ("", "1", "1", "needs a name"),
        (&long, "1", "1", "at most 200"),
        ("a", "free", "1", "not a price"),
        ("a", "0", "1", "more than 0"),
        ("a", "1", "1,5", "not a whole number"),
        ("a", "1", "0", "at least 1"),
        ("a", "1", "99999999999999999999", "not a whole number"),
    ] {
        let page = sell(&mut shop, name, price, quantity).await;
        assert_eq!(page.status, 422, "{reason}");
        assert!(page.text.contains(reason), "{reason}: {}", page.text);
        assert!(page.text.contains("Made of oak."), "what was typed is gone");
    }
    sell(&mut shop, "Lamp", "1", "1").await;
    let mut anna = Browser::join(&market.web, "Anna").await;
    for (item, quantity, status) in
        [("1", "2", 409), ("1", "-1", 422), ("1", "x", 422), ("9", "1", 404)]
    {
        assert_eq!(put(&mut anna, item, quantity).await.status, status, "{item} {quantity}");
    }
    assert_eq!(order(&mut anna, "k", "", "").await.status, 409);
    let short = [("name", "Ben"), ("password", "short")];
    assert_eq!(anna.post("/sign-up", &short).await.status, 422);
    for path in ["/nowhere", "/items/x", "/items/99999999999999999999", "/orders/x"] {
        assert_eq!(anna.get(path).await.status, 404, "{path}");
    }
    let whole = "a=".to_owned() + &"x".repeat(100_000);
    assert_eq!(anna.send("POST", "/cart", "", &whole).await.status, 429);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_user_cannot_act_for_another() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "1", "9").await;
    let mut anna = Browser::join(&market.web, "Anna").await;
    put(&mut anna, "1", "1").await;
    let page = order(&mut anna, "k", "", "").await.to;
    let mut ben = seller(&market, "Ben").await;
    assert_eq!(ben.get(&page).await.status, 404);
    assert_eq!(ben.post(&format!("{page}/cancel"), &[]).await.status, 404);
    assert_eq!(ben.get("/desk/items/1").await.status, 403);
    assert_eq!(ben.post("/desk/items/1/remove", &[]).await.status, 403);
    assert_eq!(ben.get("/books").await.status, 403);
    let buyer = [("buyer", "u:Anna"), ("order", &page[8..]), ("do", "sent")];
    assert_eq!(ben.post("/desk/orders", &buyer).await.status, 404);
    let stars = [("item", "1"), ("stars", "1")];
    assert_eq!(ben.post(&format!("{page}/stars"), &stars).await.status, 404);
    // A form on another site, sent by Anna's browser.
    let fields = [("item", "1"), ("quantity", "5")];
    for headers in ["sec-fetch-site: cross-site\r\n", "origin: http://evil.example\r\n"] {
        let forged = anna.post_from(headers, "/cart", &fields).await;
        assert_eq!(forged.status, 403, "{headers}");
    }
    assert_eq!(anna.post("/sign-out", &[]).await.to, "/");
    assert_eq!(anna.get("/orders").await.to, "/sign-in?to=%2Forders");
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn who_takes_a_name_again_gets_nothing_of_who_had_it() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut ben = seller(&market, "Ben").await;
    sell(&mut ben, "Lamp", "10", "5").await;
    let mut anna = seller(&market, "Anna").await;
    sell(&mut anna, "Desk", "10", "5").await;
    let wish = [("item", "1"), ("wish", "yes")];
    assert_eq!(anna.post("/wishes", &wish).await.to, "/items/1");
    put(&mut anna, "1", "1").await;
    let bought = order(&mut anna, "k", "", "").await.to;
    put(&mut anna, "1", "2").await;
    put(&mut ben, "2", "1").await;
    let sold = order(&mut ben, "k", "", "").await.to;

    let remove = |password| [("password", password)];
    assert_eq!(anna.post("/me/remove", &remove("guess")).await.status, 401);
    // An order for a desk is still open.
    let refused = anna.post("/me/remove", &remove("long enough")).await;
    assert_eq!(refused.status, 409, "{}", refused.text);
    assert_eq!(ben.post(&format!("{sold}/cancel"), &[]).await.to, sold);
    assert_eq!(anna.post("/me/remove", &remove("long enough")).await.to, "/");
    assert_eq!(anna.get("/orders").await.to, "/sign-in?to=%2Forders");
    assert_eq!(ben.get("/items/2").await.text.matches("no longer sold").count(), 1);
    assert!(ben.get("/items/1").await.text.contains("5 left"), "nothing is kept for her");

    for name in ["Anna", "anna"] {
        let mut again = Browser::join(&market.web, name).await;
        assert_eq!(again.get(&bought).await.status, 404);
        for page in ["/orders", "/wishes", "/news", "/cart"] {
            let text = again.get(page).await.text;
            assert!(text.contains("class=\"empty\""), "{page}: {text}");
        }
        put(&mut again, "1", "1").await;
        let cart = again.get("/cart").await.text;
        assert!(!cart.contains("1 Quay"), "an address is forgotten: {cart}");
        let own = order(&mut again, "k", "", "").await.to;
        assert!(own.starts_with("/orders/") && own != bought, "{own}");
        assert_eq!(again.post("/me/remove", &remove("long enough")).await.to, "/");
    }
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn payments_come_once_twice_or_not_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "10", "5").await;
    let coupon = [("code", "ten"), ("off", "10%"), ("uses", "5"), ("each", "5"), ("days", "3")];
    assert_eq!(shop.post("/desk/coupons", &coupon).await.to, "/desk");
    let mut anna = Browser::join(&market.web, "Anna").await;
    for (way, state) in [
        ("twice", "Order confirmed and paid."),
        ("decline", "The payment was declined."),
        ("never", "Your items are reserved"),
    ] {
        put(&mut anna, "1", "1").await;
        let page = order(&mut anna, way, "demo", "TEN").await.to;
        let link = anna.get(&format!("{page}/pay")).await.to;
        assert!(link.starts_with("/demo-pay?order="), "{link}");
        let cheaper = link.replace("amount=900", "amount=1");
        assert_eq!(anna.get(&cheaper).await.status, 403);
        assert!(anna.get(&link).await.text.contains("$9"));
        let (_, query) = link.split_once('?').unwrap();
        let done = anna.post("/demo-pay", &[("link", query), ("way", way)]).await;
        assert_eq!(done.to, page);
        let order = anna.get(&page).await.text;
        assert!(order.contains(state), "{way}: {order}");
        if way == "twice" {
            assert_eq!(order.matches("Payment: $9 paid.").count(), 1, "{order}");
            assert_eq!(anna.post(&format!("{page}/cancel"), &[]).await.to, page);
            anna.wait_for(&page, "$9 refunded").await;
        }
    }
    let forged = r#"{"buyer":"Anna","order":"X","reference":"r","event":"paid","amount":{"minor":1,"currency":"USD"}}"#;
    let answer = anna.send("POST", "/payments/demo", "kontiki-signature: 00\r\n", forged);
    assert_eq!(answer.await.status, 403);
    market.assert_sound().await;
    market.stop().await;
}

/// The provider's signature header for a text.
pub(crate) fn signed(text: &str) -> String {
    let mac = Hmac::<Sha256>::new_from_slice(bank().secret.as_bytes());
    let mut mac = mac.unwrap();
    mac.update(text.as_bytes());
    let tag = mac.finalize().into_bytes();
    let digits: String = tag.iter().map(|byte| format!("{byte:02x}")).collect();
    format!("kontiki-signature: {digits}\r\n")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_elsewhere_takes_money_and_gives_it_back() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "12.50", "1").await;
    let mut anna = Browser::join(&market.web, "Anna & Co").await;
    put(&mut anna, "1", "1").await;
    let page = order(&mut anna, "k", "bank", "").await.to;
    let link = anna.get(&format!("{page}/pay")).await.to;
    let (address, query) = link.split_once('?').unwrap();
    let (query, signature) = query.split_once("&signature=").unwrap();
    assert_eq!(address, &*bank().page);
    assert!(signed(query).contains(signature), "the link is signed");
    assert!(query.contains("&buyer=Anna+%26+Co&amount=1250&currency=USD&"), "{query}");

    let mut bank = Browser::new(&market.web);
    let number = page.strip_prefix("/orders/").unwrap();
    let paid = format!(
        r#"{{"buyer":"Anna & Co","order":"{number}","reference":"r-1","event":"paid","amount":{{"minor":1250,"currency":"USD"}}}}"#
    );
    for _ in 0..2 {
        let response = bank.send("POST", "/payments/bank", &signed(&paid), &paid).await;
        assert_eq!(response.status, 204, "{}", response.text);
    }
    assert!(anna.get(&page).await.text.contains("Order confirmed and paid."));
    anna.post(&format!("{page}/cancel"), &[]).await;

    assert!(anna.get(&page).await.text.contains("$12.50 paid, $12.50 refund pending."));
    let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
    for (at, status) in [(now, 200), (now - 3_600_000, 403)] {
        let asked = format!("/payments/bank/refunds?at={at}");
        let owed = bank.send("GET", &asked, &signed(&asked), "").await;
        assert_eq!(owed.status, status, "{}", owed.text);
        if status != 200 {
            continue;
        }
        let owed: Vec<Value> = serde_json::from_str(&owed.text).unwrap();
        assert_eq!(owed.len(), 1);
        assert_eq!(
            (&owed[0]["reference"], &owed[0]["amount"]["minor"]),
            (&json!("r-1"), &json!(1_250))
        );
        let done = owed[0]["refund"].as_str().unwrap();
        for _ in 0..2 {
            let signature = signed(done);
            let response = bank.send("POST", "/payments/bank/refunded", &signature, done);
            assert_eq!(response.await.status, 204);
        }
        let owed = bank.send("GET", &asked, &signed(&asked), "").await;
        assert_eq!(owed.text, "[]");
        assert!(anna.get(&page).await.text.contains("$12.50 paid, $12.50 refunded."));
    }
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_one_has_one_buyer() {
    let dir = tempfile::tempdir().unwrap();
    let market = Arc::new(Running::start(dir.path()).await);
    let mut shop = seller(&market, "Shop").await;
    let (mut anna, mut ben) =
        (Browser::join(&market.web, "Anna").await, Browser::join(&market.web, "Ben").await);
    for round in 1..=100 {
        sell(&mut shop, "The last one", "1", "1").await;
        let (item, key) = (round.to_string(), format!("k{round}"));
        let both = tokio::join!(put(&mut anna, &item, "1"), put(&mut ben, &item, "1"));
        let mut got = [both.0.status, both.1.status];
        let winner = if got[0] == 303 { &mut anna } else { &mut ben };
        assert_eq!(order(winner, &key, "", "").await.status, 303);
        got.sort_unstable();
        assert_eq!(got, [303, 409], "round {round}");
    }
    market.assert_sound().await;
    let market = Arc::into_inner(market).unwrap();
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_provider_gets_whole_francs_also_from_a_shop_that_counts_hundredths() {
    for is_old in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        if is_old {
            let store = Store::open(&Location::Directory(dir.path().into())).await.unwrap();
            let txn = Txn::new().put(b"market/format", b"4").put(b"market/currency", b"\"RWF\"");
            assert!(store.transact(&txn).await.unwrap().succeeded);
            store.close().await.unwrap();
        }
        let start = async |currency| {
            let (market, log) = with_warnings(Running::start_with(dir.path(), currency)).await;
            assert!(!log.iter().any(|it| it.contains("RWF")), "{log:?}");
            market
        };
        let market = start(Some("RWF".parse().unwrap())).await;
        let mut shop = seller(&market, "Shop").await;
        sell(&mut shop, "Lamp", "700", "1").await;
        let mut anna = Browser::join(&market.web, "Anna").await;
        put(&mut anna, "1", "1").await;
        let page = order(&mut anna, "k", "bank", "").await.to;
        let link = anna.get(&format!("{page}/pay")).await.to;
        assert!(link.contains("&amount=700&currency=RWF&"), "{link}");

        let (mut bank, amount) =
            (Browser::new(&market.web), json!({"minor": 700, "currency": "RWF"}));
        let paid = json!({"buyer": "Anna", "order": &page[8..], "reference": "r", "event": "paid", "amount": amount});
        let paid = paid.to_string();
        assert_eq!(bank.send("POST", "/payments/bank", &signed(&paid), &paid).await.status, 204);
        let text = anna.get(&page).await.text;
        assert!(text.contains("confirmed and paid") && text.contains("700 RWF paid"), "{text}");
        anna.post(&format!("{page}/cancel"), &[]).await;
        let now = std::time::SystemTime::UNIX_EPOCH.elapsed().unwrap().as_millis();
        let asked = format!("/payments/bank/refunds?at={now}");
        let owed = bank.send("GET", &asked, &signed(&asked), "").await;
        assert_eq!(serde_json::from_str::<Value>(&owed.text).unwrap()[0]["amount"], amount);
        market.assert_sound().await;
        market.stop().await;
    }
}
