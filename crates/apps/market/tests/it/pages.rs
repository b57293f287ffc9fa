//! The shop's pages when data changes under them, and lists that are longer than a page.

use market::show::{self, View};
use market_proto::classic::v1 as pb;
use market_proto::v1::AppointRequest;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};

use crate::browser::{Answer, Browser};
use crate::web::{order, put, sell, seller};
use crate::world::{FAILED, Running, seller_with_item};

#[track_caller]
pub(crate) fn assert_shows(page: &Answer, text: &str) {
    assert!(page.text.contains(text), "no {text:?} in {}", page.text);
}

/// Returns the target of the link with this label.
pub(crate) fn link(page: &Answer, label: &str) -> Option<String> {
    let (before, _) = page.text.split_once(&format!("\">{label}</a>"))?;
    Some(before.rsplit_once("href=\"")?.1.replace("&amp;", "&"))
}

async fn edit(shop: &mut Browser, form: &Answer, quantity: &str) -> Answer {
    let fields = [
        ("shown", &*form.field("shown")),
        ("name", "Vase"),
        ("category", "Others"),
        ("price", "10.00"),
        ("quantity", quantity),
        ("description", "Blue."),
    ];
    shop.post("/desk/items/1", &fields).await
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_forms_neither_restore_stock_nor_order_another_cart() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Vase", "10", "5").await;
    let form = shop.get("/desk/items/1").await;
    let mut anna = Browser::join(&market.web, "Anna").await;
    put(&mut anna, "1", "4").await;
    let mut cart = anna.get("/cart").await;
    // In another tab.
    put(&mut anna, "1", "1").await;
    for (pay, status, text) in
        [("", 409, "$50"), ("gone", 409, "no longer available"), ("", 303, "")]
    {
        let (key, shown) = (cart.field("key"), cart.field("shown"));
        let fields = [("key", &*key), ("shown", &shown), ("pay", pay), ("address", "1 Quay")];
        cart = anna.post("/cart/order", &fields).await;
        assert_eq!(cart.status, status);
        assert_shows(&cart, text);
    }
    assert_shows(&anna.get(&cart.to).await, "Pay <strong>$50<");

    assert_eq!(edit(&mut shop, &form, "5").await.to, "/items/1");
    let item = anna.get("/items/1").await;
    assert_shows(&item, "Blue.");
    assert_shows(&item, "Sold out");
    let conflict = edit(&mut shop, &form, "7").await;
    assert_eq!((conflict.status, &*conflict.field("quantity")), (409, "7"));
    assert_shows(&conflict, "the stock is now 0");
    assert_eq!(edit(&mut shop, &conflict, "2").await.to, "/items/1");
    assert_shows(&anna.get("/items/1").await, "Only 2 left");

    put(&mut anna, "1", "2").await;
    let form = shop.get("/desk/items/1").await;
    edit(&mut shop, &form, "0").await;
    assert_shows(&anna.get("/cart").await, "sold out or reserved by other buyers");
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_page_follows_declines_shipping_and_cancellations() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut shop, mut books) = (seller(&market, "Shop").await, seller(&market, "Books").await);
    sell(&mut shop, "Lamp", "50", "5").await;
    sell(&mut books, "Book", "25", "5").await;
    let mut anna = Browser::join(&market.web, "Anna").await;
    put(&mut anna, "1", "1").await;
    let page = order(&mut anna, "card", "demo", "").await.to;
    for (way, text) in [("decline", "You can try again."), ("pay", "Order confirmed and paid.")] {
        let pay = link(&anna.get(&page).await, "Pay $50").unwrap();
        let checkout = anna.get(&pay).await.to;
        let (_, query) = checkout.split_once('?').unwrap();
        anna.post("/demo-pay", &[("link", query), ("way", way)]).await;
        assert_shows(&anna.get(&page).await, text);
    }
    let sent = [("buyer", "u:Anna"), ("order", &page[8..]), ("do", "sent")];
    shop.post("/desk/orders", &sent).await;
    let desk = shop.get("/desk").await;
    assert_shows(&desk, "No orders to ship.");
    assert_shows(&desk, "1 Quay\nHarbour");

    put(&mut anna, "1", "1").await;
    put(&mut anna, "2", "1").await;
    let page = order(&mut anna, "direct", "", "").await.to;
    assert_shows(&anna.get(&page).await, "Pay <strong>$75<");
    let cancel = [("buyer", "u:Anna"), ("order", &page[8..]), ("do", "cancel")];
    books.post("/desk/orders", &cancel).await;
    assert_shows(&anna.get(&page).await, "Pay <strong>$50<");
    anna.post(&format!("{page}/cancel"), &[]).await;
    assert_shows(&anna.get(&page).await, "There is nothing to pay.");

    let coupon = [("code", "ten"), ("off", "10%"), ("uses", "5"), ("each", "5"), ("days", "3")];
    shop.post("/desk/coupons", &coupon).await;
    let code = shop.get("/desk").await.field("code");
    assert_eq!(books.post("/desk/coupons/end", &[("code", &code)]).await.status, 404);
    assert_eq!(shop.post("/desk/coupons/end", &[("code", &code)]).await.to, "/desk");
    put(&mut anna, "1", "1").await;
    assert_shows(&order(&mut anna, "late", "", "ten").await, "it has expired");
    market.assert_sound().await;
    market.stop().await;
}

/// Waits on the live news stream, from the first notice on, for one that contains `text`.
async fn wait_for_news(browser: &Browser, text: &str) {
    let (mut stream, head) = browser.connect("GET", "/news/live?after=0").await;
    stream.write_all(format!("{head}\r\n").as_bytes()).await.unwrap();
    let mut lines = BufReader::new(stream).lines();
    let found = async { while !lines.next_line().await.unwrap().unwrap().contains(text) {} };
    tokio::time::timeout(crate::world::LONG, found).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guests_choice_survives_sign_in_and_wishers_hear_when_a_hold_ends() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    sell(&mut seller(&market, "Shop").await, "Vase", "10", "2").await;
    let add = "/sign-in?to=%2Fitems%2F1%3Fadd%3D2";
    let wish =
        Browser::new(&market.web).post("/wishes", &[("item", "1"), ("wish", "yes")]).await.to;
    let mut guests = Vec::new();
    for (name, sign_in, action, status, page, text) in [
        ("Anna", add, "/sign-up", 303, "/cart", "$20"),
        // Anna holds both: Ben is signed in and sees the refusal.
        ("Ben", add, "/sign-up", 409, "/cart", "Your cart is empty."),
        ("Ben", &*wish, "/sign-in", 303, "/wishes", "Vase"),
    ] {
        let mut guest = Browser::new(&market.web);
        let to = guest.get(sign_in).await.field("to");
        let fields = [("to", &*to), ("name", name), ("password", "long enough")];
        assert_eq!(guest.post(action, &fields).await.status, status);
        assert_shows(&guest.get(page).await, text);
        guests.push(guest);
    }
    guests[0].post("/cart/review", &[("remove", "1")]).await;
    wait_for_news(&guests[2], "Vase is back in stock").await;

    assert_eq!(link(&guests[0].get("/items/1").await, "Edit the listing"), None);
    let mut office = market.office().await;
    let name = "Anna".to_owned();
    office.appoint(AppointRequest { name }).await.unwrap();
    let mut admin = Browser::new(&market.web);
    admin.post("/sign-in", &[("name", "Anna"), ("password", "long enough")]).await;
    let form = link(&admin.get("/items/1").await, "Edit the listing").unwrap();
    assert_eq!(admin.get(&form).await.status, 200);
    market.stop().await;
}

/// Follows the links labelled `next` from `path`; returns how often each page contains `entry`.
pub(crate) async fn count_pages(
    browser: &mut Browser,
    path: &str,
    next: &str,
    entry: &str,
) -> Vec<usize> {
    let (mut path, mut counts) = (Some(path.to_owned()), Vec::new());
    while let Some(current) = path {
        let page = browser.get(&current).await;
        counts.push(page.text.matches(entry).count());
        assert!(counts.len() < 10, "{current} leads on for ever");
        path = link(&page, next);
    }
    counts
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_and_news_continue_on_further_pages() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "1", "200").await;
    let mut anna = Browser::join(&market.web, "Anna").await;
    let mut orders = Vec::new();
    for key in 0..101 {
        put(&mut anna, "1", "1").await;
        orders.push(order(&mut anna, &key.to_string(), "", "").await.to);
    }
    assert_eq!(count_pages(&mut shop, "/desk", "More orders to ship", "1 Quay").await, [100, 1]);
    assert_eq!(
        count_pages(&mut shop, "/news", "Earlier notifications", "Anna bought").await,
        [100, 1]
    );
    for page in orders {
        let sent = [("buyer", "u:Anna"), ("order", &page[8..]), ("do", "sent")];
        shop.post("/desk/orders", &sent).await;
    }
    assert_eq!(count_pages(&mut shop, "/desk", "Earlier orders", "1 Quay").await, [100, 1]);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_currency_is_stored_and_each_frontend_sells_only_its_own_items() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start_with(dir.path(), Some("JPY".parse().unwrap())).await;
    market.stop().await;
    let market = Running::start(dir.path()).await;
    sell(&mut seller(&market, "Shop").await, "Crane", "900", "3").await;
    let mut client = market.client();
    let radio = seller_with_item(&mut client, "127.0.0.1:1", 5).await;
    let found = client.search_item(pb::SearchItemRequest::default()).await;
    let listed = show::items(&found.unwrap().into_inner().items, View::Buyer);
    assert!(listed.contains("Price: \u{a5}900, Name: Crane"), "{listed}");
    assert!(listed.contains("Price: $500, Name: iPhone"), "{listed}");

    let buyer_address = "127.0.0.1:2".to_owned();
    let buy = pb::BuyItemRequest { item_id: 1, quantity: 1, buyer_address: buyer_address.clone() };
    let bought = client.buy_item(buy).await.unwrap().into_inner();
    assert_eq!(bought.status, FAILED);
    assert!(bought.reason.contains("only in the web shop"), "{}", bought.reason);
    let rate = pb::RateItemRequest { item_id: 1, buyer_address, stars: 1 };
    assert_eq!(client.rate_item(rate).await.unwrap().into_inner().status, FAILED);
    let mut anna = Browser::join(&market.web, "Anna").await;
    let refused = put(&mut anna, &radio.to_string(), "1").await;
    assert_eq!(refused.status, 403);
    assert!(!refused.text.contains("Add to cart"));
    market.stop().await;
}
