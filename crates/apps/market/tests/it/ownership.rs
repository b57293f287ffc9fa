//! An order has one owner, and what a session could see ends with it.

use std::sync::Arc;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::admin::admin;
use crate::browser::{Answer, Browser};
use crate::import::import;
use crate::mail::with_mail_and_stripe;
use crate::pages::assert_shows;
use crate::web::{order, put, sell, seller};
use crate::world::{LONG, Running};

pub(crate) const ADDRESS: [(&str, &str); 6] = [
    ("email", "gil@example.com"),
    ("recipient", "Gil M\u{fc}ller"),
    ("address", "1 Quay"),
    ("city", "Bonn"),
    ("postal-code", "53111"),
    ("country", "DE"),
];
const QUESTION: &str = "/me/guest-orders";

/// Orders one unit of item 1 to [`ADDRESS`], as a script would.
pub(crate) async fn buy(buyer: &mut Browser, more: &[(&str, &str)]) -> Answer {
    put(buyer, "1", "1").await;
    let key = buyer.get("/cart").await.field("key");
    buyer.post("/cart/order", &[&ADDRESS[..], &[("key", &*key)], more].concat()).await
}

async fn sign_up(browser: &mut Browser, name: &str, email: &str) -> Answer {
    browser.post("/sign-up", &[("name", name), ("password", "long enough"), ("email", email)]).await
}

async fn rate(buyer: &mut Browser, page: &str, item: &str, stars: &str) {
    let rated = buyer.post(&format!("{page}/stars"), &[("item", item), ("stars", stars)]).await;
    assert_eq!(rated.to, page);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_order_is_the_accounts_in_every_respect() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "10", "4").await;
    let coupon = [("code", "once"), ("off", "10%"), ("uses", "100"), ("each", "1"), ("days", "9")];
    shop.post("/desk/coupons", &coupon).await;
    let mut gil = Browser::new(&market.web);
    let direct = buy(&mut gil, &[("coupon", "once")]).await.to;
    let unpaid = buy(&mut gil, &[("pay", "bank")]).await.to;
    rate(&mut gil, &direct, "1", "2").await;
    let (mut old_cookie, desk) = (gil.clone(), shop.get("/desk").await);

    assert_eq!(sign_up(&mut gil, "Gil", "home@example.com").await.to, format!("{QUESTION}?to=%2F"));
    assert_eq!(gil.post(QUESTION, &[("mine", "yes")]).await.to, "/");
    assert!(old_cookie.get(&direct).await.to.starts_with("/sign-in"));
    assert_shows(&gil.get(&direct).await, "You gave 2 of 5");
    let again = buy(&mut gil, &[("coupon", "once"), ("email", "new@example.com")]).await;
    assert_shows(&again, "you have used it");
    assert_eq!(gil.get("/cart").await.field("address"), "1 Quay");
    let own = order(&mut gil, "own", "", "").await.to;
    rate(&mut gil, &own, "1", "5").await;
    assert_shows(&gil.get("/items/1").await, "2.00 of 5, from 1 buyer");

    shop.submit(&desk, "/desk/orders", &[("do", "sent")]).await;
    assert_shows(&gil.get("/news").await, &format!("Order {}: Shop has sent it", &direct[8..]));
    let export = shop.get("/desk/orders?csv=yes").await.text;
    assert!(!export.contains("Guest"), "{export}");
    market.assert_sound().await;

    assert_eq!(gil.post("/me/remove", &[("password", "long enough")]).await.to, "/");
    assert_shows(
        &shop.get(&format!("/desk/orders?status=cancelled&q={}", &unpaid[8..])).await,
        "1 order",
    );
    // The unpaid transfer is cancelled too, but not the shipped one.
    assert_shows(&shop.get("/items/1").await, "3 left");
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stranger_who_signs_in_gets_nothing_of_the_guest_without_saying_so() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    sell(&mut seller(&market, "Shop").await, "Lamp", "10", "9").await;
    for answers in [true, false] {
        let mut browser = Browser::new(&market.web);
        let page = buy(&mut browser, &[]).await.to;
        let asked = sign_up(&mut browser, "Mal", "mal@example.com").await.to;
        let question = browser.get(&asked).await;
        assert_shows(&question, "Are these your orders?");
        assert!(!question.text.contains("Quay") && !question.text.contains("gil@"));
        assert_eq!(browser.get(&page).await.status, 404);
        browser.post(if answers { QUESTION } else { "/sign-out" }, &[]).await;
        assert_eq!(sign_up(&mut browser, "Mal", "mal@example.com").await.to, "/");
        assert_shows(&browser.get("/orders").await, "None yet");
    }
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_password_reset_takes_over_the_guest_and_later_mail_has_no_key() {
    let dir = tempfile::tempdir().unwrap();
    let Some((market, mut smtp)) = with_mail_and_stripe(dir.path(), &Arc::default()).await else {
        return;
    };
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "10", "9").await;
    let mut gil = Browser::new(&market.web);
    sign_up(&mut gil.clone(), "Gil", "gil@example.com").await;
    let page = buy(&mut gil, &[]).await.to;
    let mailed = smtp.expect("gil", "is confirmed").await.link().to_owned();
    put(&mut gil, "1", "2").await;
    gil.post("/forgot", &[("who", "Gil")]).await;
    let form = gil.get(smtp.expect("gil", "Reset").await.link()).await;
    assert_eq!(gil.submit(&form, "/reset", &[("password", "another one")]).await.to, "/me");
    smtp.expect("gil", "was changed").await;
    assert_shows(&gil.get("/orders").await, &page);
    assert_eq!(gil.get("/cart").await.field("quantity-1"), "2");

    let desk = shop.get("/desk").await;
    shop.submit(&desk, "/desk/orders", &[("do", "sent")]).await;
    assert_eq!(smtp.expect("gil", "Update").await.link(), page);
    assert_shows(&Browser::new(&market.web).open_link(&mailed).await, "Shipped.");
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_stream_of_notices_ends_with_its_session() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "10", "9").await;
    let mut anna = Browser::join(&market.web, "Anna").await;
    buy(&mut anna, &[]).await;
    let (mut stream, head) = anna.connect("GET", "/news/live?after=0").await;
    stream.write_all(format!("{head}\r\n").as_bytes()).await.unwrap();
    let mut status = [0; 12];
    stream.read_exact(&mut status).await.unwrap();
    assert_eq!(&status, b"HTTP/1.1 200");

    anna.post("/sign-out", &[]).await;
    let desk = shop.get("/desk").await;
    assert_eq!(
        shop.submit(&desk, "/desk/orders", &[("do", "sent"), ("number", "1Z999")]).await.status,
        303
    );
    let mut rest = String::new();
    tokio::time::timeout(LONG, stream.read_to_string(&mut rest)).await.unwrap().unwrap();
    assert!(!rest.contains("data:"), "{rest}");
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_buyer_rates_a_product_once_whatever_its_variants() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    seller(&market, "ann").await;
    import(&market, "name,variant,price,quantity\nShirt,S,5,9\nShirt,L,5,9", false).await;
    let mut gil = Browser::new(&market.web);
    for is_guest in [false, true] {
        if !is_guest {
            sign_up(&mut gil, "Gil", "gil@example.com").await;
        }
        put(&mut gil, "2", "1").await;
        let page = buy(&mut gil, &[]).await.to;
        for item in if is_guest { ["2", "1"] } else { ["1", "2"] } {
            rate(&mut gil, &page, item, "4").await;
        }
        assert!(!gil.get(&page).await.text.contains("Rate it"));
        if is_guest {
            sign_up(&mut gil, "Gil", "gil@example.com").await;
        }
        gil.post("/sign-out", &[]).await;
        assert_shows(&gil.get("/items/2").await, "4.00 of 5, from 1 buyer");
    }
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_owner_changes_the_owners_account_or_names_another_owner() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut owner, mut second) = (admin(&market).await, Browser::join(&market.web, "Ben").await);
    owner.post("/admin/users", &[("user", "u:Ben"), ("do", "promote")]).await;
    let form = owner.get("/admin/settings").await;
    assert_eq!(owner.submit(&form, "/admin/settings", &[("owner", "root")]).await.status, 303);
    second.wait_for("/admin/users", "administrator</span>").await;
    for is_admin in [true, false] {
        for action in ["promote", "demote", "password", "delete"] {
            let fields = [("user", "u:root"), ("do", action), ("password", "taken over")];
            assert_eq!(second.post("/admin/users", &fields).await.status, 403, "{action}");
        }
        let form = second.get("/admin/settings").await;
        for (field, status) in
            [(("owner", "Ben"), 403), (("owner", ""), 403), (("tagline", "New"), 303)]
        {
            assert_eq!(second.submit(&form, "/admin/settings", &[field]).await.status, status);
        }
        let users = second.get("/admin/users?q=root").await.text;
        assert!(!users.contains("Manage") && !users.contains(">seller<"), "{users}");
        assert_eq!(users.contains(">administrator<"), is_admin);
        if is_admin {
            let resign = [("user", "u:root"), ("do", "demote")];
            assert_eq!(owner.post("/admin/users", &resign).await.status, 303);
        }
    }
    market.stop().await;
}
