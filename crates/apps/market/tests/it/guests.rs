//! Buying without an account, order links, and signing in with an e-mail address.

use std::sync::Arc;

use crate::browser::{Answer, Browser};
use crate::mail::with_mail_and_stripe;
use crate::pages::{assert_shows, link};
use crate::stripe::with_stripe;
use crate::web::{order, put, sell, seller};
use crate::world::Running;

pub(crate) async fn order_as(buyer: &mut Browser, email: &str, pay: &str) -> Answer {
    let key = buyer.get("/cart").await.field("key");
    let fields = [("key", &*key), ("pay", pay), ("email", email), ("address", "1 Quay")];
    buyer.post("/cart/order", &fields).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_guest_buys_and_the_link_opens_that_order_only() {
    let (dir, stripe) = (tempfile::tempdir().unwrap(), Arc::default());
    let Some((market, mut smtp)) = with_mail_and_stripe(dir.path(), &stripe).await else {
        return;
    };
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "10", "5").await;
    let (mut guest, mut phone) = (Browser::new(&market.web), Browser::new(&market.web));
    assert_shows(&guest.get("/cart").await, "Your cart is empty");
    assert_eq!(put(&mut guest, "1", "2").await.to, "/cart");
    assert_eq!(order(&mut guest, "no address", "stripe", "").await.status, 422);
    assert_eq!(order_as(&mut guest, "gil at home", "stripe").await.status, 422);
    let page = order_as(&mut guest, " gil&co@example.com", "stripe").await.to;

    let pay = link(&guest.get(&page).await, "Pay $20").unwrap();
    assert_eq!(guest.get(&pay).await.to, "https://pay.example/cs_test_0");
    let session = stripe.lock().complete("paid");
    assert_eq!(session["success_url"], format!("https://shop.example{page}/paid"));
    assert_eq!(guest.get(&format!("{page}/paid")).await.to, page);
    let mailed = smtp.expect("gil&co", "is confirmed").await.link().to_owned();
    assert!(phone.get(&page).await.to.starts_with("/sign-in"));
    let opened = phone.open_link(&mailed).await;
    assert_shows(&opened, "Order confirmed and paid.");
    let key = mailed.split_once('?').unwrap().1;
    assert!(!opened.text.contains("key=") && !guest.get(&page).await.text.contains("key="));

    put(&mut guest, "1", "1").await;
    assert_shows(&guest.get("/cart").await, "value=\"gil&amp;co@example.com\"");
    let second = order_as(&mut guest, "gil@example.com", "").await.to;
    for wrong in [format!("{second}?{key}"), mailed[..mailed.len() - 1].to_owned()] {
        assert_eq!(Browser::new(&market.web).get(&wrong).await.status, 404, "{wrong}");
    }
    assert!(phone.get(&second).await.to.starts_with("/sign-in"));
    assert_shows(&guest.get("/orders").await, &second);
    phone.open_link(smtp.expect("gil", "is confirmed").await.link()).await;
    assert_eq!(phone.post(&format!("{second}/cancel"), &[]).await.to, second);
    assert_shows(&phone.get(&second).await, "This order is cancelled.");
    assert_eq!(phone.get(&page).await.status, 200);

    // "Forget me" ends the access of both browsers, but not the link.
    for browser in [&mut guest, &mut phone] {
        browser.post("/sign-out", &[]).await;
        assert!(browser.get(&page).await.to.starts_with("/sign-in"));
    }
    assert_eq!(phone.open_link(&mailed).await.status, 200);

    assert_shows(&shop.get("/desk").await, "\"mailto:gil%26co@example.com\"");
    let export = shop.get("/desk/orders?csv=yes&q=gil%26co").await;
    assert_shows(&export, ",1 Quay,gil&co@example.com,paid\r\n");
    assert_eq!(export.text.lines().count(), 2);
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_address_signs_in_to_the_account_with_that_password_and_the_cart_follows() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "10", "2").await;
    for (name, password) in [("Ben", "ben's password"), ("Anna", "anna's password")] {
        let fields = [("name", name), ("password", password), ("email", "home@example.com")];
        assert_eq!(Browser::new(&market.web).post("/sign-up", &fields).await.to, "/");
    }
    let mut anna = Browser::new(&market.web);
    put(&mut anna, "1", "2").await;
    let with = |password| [("name", "Home@example.com"), ("password", password)];
    assert_eq!(anna.post("/sign-in", &with("a guess")).await.status, 401);
    assert_eq!(anna.post("/sign-in", &with("anna's password")).await.to, "/");
    let cart = anna.get("/cart").await;
    assert_eq!((&*cart.field("email"), &*cart.field("quantity-1")), ("home@example.com", "2"));
    assert_shows(&cart, ">Anna</a>");

    // An order without an address of its own shows the account's.
    let page = order(&mut anna, "key", "demo", "").await.to;
    assert_shows(&shop.get("/desk/orders?csv=yes").await, ",home@example.com,unpaid\r\n");

    // Only the sign-in before a payment may end on another site.
    let mut other = Browser::new(&market.web);
    for (path, is_strict) in [(format!("{page}/pay"), false), (page, true)] {
        let form = other.get(&path).await.to;
        assert_eq!(other.get(&form).await.head.contains("form-action 'self';"), is_strict);
    }
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_seller_records_a_bank_transfer_and_is_told_to_return_it_after_a_cancellation() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut shop, mut other) = (seller(&market, "Shop").await, seller(&market, "Other").await);
    sell(&mut shop, "Lamp", "10", "2").await;
    let mut anna = Browser::join(&market.web, "Anna").await;
    put(&mut anna, "1", "1").await;
    let page = order(&mut anna, "key", "", "").await.to;
    let act = |action| [("buyer", "u:Anna"), ("order", &page[8..]), ("do", action)];
    assert_eq!(other.post("/desk/orders", &act("received")).await.status, 404);
    let (paid, due) = ("Order confirmed and paid.", "Pay <strong>$10<");
    for (action, text) in
        [("received", paid), ("received", paid), ("not-received", due), ("received", paid)]
    {
        assert_eq!(shop.post("/desk/orders", &act(action)).await.to, "/desk");
        assert_shows(&anna.get(&page).await, text);
        let status = if text == paid { ",paid\r\n" } else { ",unpaid\r\n" };
        assert_shows(&shop.get("/desk/orders?csv=yes").await, status);
    }
    anna.post(&format!("{page}/cancel"), &[]).await;
    assert_shows(&anna.get(&page).await, "The seller refunds <strong>$10<");
    let news = anna.get("/news").await;
    assert_eq!(news.text.matches("Shop has received your payment of $10").count(), 2);
    assert_shows(&news, "Shop refunds $10 directly");
    let managed = format!("/desk/order?buyer=u:Anna&order={}", &page[8..]);
    assert_shows(&shop.get(&managed).await, "return $10 yourself");
    assert_shows(&anna.get(&page).await, "$10 paid, $10 refund pending");
    assert_eq!(shop.post("/desk/orders", &act("returned")).await.to, "/desk");
    assert_shows(&anna.get(&page).await, "$10 paid, $10 refunded");
    market.assert_sound().await;
    market.stop().await;
}

/// Orders one unit of item 1 with a coupon.
pub(crate) async fn redeem(buyer: &mut Browser, email: &str, pay: &str, coupon: &str) -> Answer {
    put(buyer, "1", "1").await;
    let key = buyer.get("/cart").await.field("key");
    let fields =
        [("key", &*key), ("pay", pay), ("email", email), ("coupon", coupon), ("address", "1 Quay")];
    buyer.post("/cart/order", &fields).await
}

#[tokio::test(flavor = "multi_thread")]
async fn a_coupon_for_one_use_per_buyer_counts_by_address() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "10", "50").await;
    let coupon = [("code", "once"), ("off", "10%"), ("uses", "100"), ("each", "1"), ("days", "9")];
    assert_eq!(shop.post("/desk/coupons", &coupon).await.status, 303);
    let as_guest = async |email: &str, pay: &str| {
        redeem(&mut Browser::new(&market.web), email, pay, "once").await
    };
    // An unpaid order counts too, and a cancellation returns the use.
    for pay in ["demo", ""] {
        let mut kim = Browser::new(&market.web);
        let first = redeem(&mut kim, "kim@example.org", pay, "once").await;
        assert_eq!(first.status, 303, "{}", first.text);
        assert_shows(&as_guest("Kim@Example.org", "").await, "you have used it");
        kim.post(&format!("{}/cancel", first.to), &[]).await;
    }
    assert_eq!(as_guest("kim@example.org", "").await.status, 303);

    let mut anna = Browser::new(&market.web);
    let fields = [("name", "Anna"), ("password", "long enough"), ("email", "home@example.org")];
    anna.post("/sign-up", &fields).await;
    assert_eq!(redeem(&mut anna, "work@example.org", "", "once").await.status, 303);
    for email in ["home@example.org", "work@example.org"] {
        assert_shows(&as_guest(email, "").await, "you have used it");
    }
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn orders_follow_the_browser_into_an_account_and_leave_with_it() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    sell(&mut seller(&market, "Shop").await, "Lamp", "10", "99").await;
    let sign_up =
        |name| [("name", name), ("password", "long enough"), ("email", "gil@example.org")];
    let (mut browser, mut placed) = (Browser::new(&market.web), Vec::new());
    // The guest's orders and the account's own alternate, and fill more than a page.
    for _ in 0..2 {
        for is_guest in [true, false] {
            if !is_guest {
                assert_eq!(browser.post("/sign-up", &sign_up("Gil")).await.to, "/");
            }
            for _ in 0..9 {
                placed.push(redeem(&mut browser, "gil@example.org", "", "").await.to);
            }
        }
        browser.post("/sign-out", &[]).await;
        assert!(browser.get("/orders").await.to.starts_with("/sign-in"));
        assert!(browser.get(&placed[0]).await.to.starts_with("/sign-in"));
        put(&mut browser, "1", "1").await;
        let cart = browser.get("/cart").await.text;
        assert!(!cart.contains("1 Quay") && !cart.contains("gil@"), "{cart}");
    }
    let mut phone = Browser::join(&market.web, "Gil").await;
    let first = phone.get("/orders").await;
    let second = phone.get(&link(&first, "Earlier orders").unwrap()).await;
    assert_eq!(link(&second, "Earlier orders"), None);
    let listed = first.text + &second.text;
    for page in &placed {
        assert_eq!(listed.matches(&format!("href=\"{page}\"")).count(), 1, "{page}");
    }
    assert_shows(&phone.get(&placed[0]).await, "1 Quay");

    let mut other = Browser::new(&market.web);
    other.post("/sign-up", &sign_up("Mal")).await;
    assert_shows(&other.get("/orders").await, "None yet");
    assert_eq!(other.get(&placed[0]).await.status, 404);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn staff_correct_an_address_and_the_link_that_went_to_the_wrong_one_ends() {
    let dir = tempfile::tempdir().unwrap();
    let Some((market, mut smtp)) = with_mail_and_stripe(dir.path(), &Arc::default()).await else {
        return;
    };
    let (mut shop, mut other) = (seller(&market, "Shop").await, seller(&market, "Other").await);
    sell(&mut shop, "Lamp", "10", "5").await;
    let mut guest = Browser::new(&market.web);
    redeem(&mut guest, "gil@exmaple.org", "", "").await;
    let page = smtp.next().await.link().to_owned();
    let mut wrong = Browser::new(&market.web);
    assert_eq!(wrong.open_link(&page).await.status, 200);
    let desk = shop.get("/desk").await;
    let (buyer, number) = (desk.field("buyer"), desk.field("order"));
    let form = |email| [("buyer", &*buyer), ("order", &*number), ("do", "email"), ("email", email)];
    assert_eq!(other.post("/desk/orders", &form("other@example.org")).await.status, 404);
    assert_eq!(shop.post("/desk/orders", &form("gil at home")).await.status, 422);
    let managed = shop.post("/desk/orders", &form("gil@example.org")).await.to;
    assert_shows(&shop.get(&managed).await, "mailto:gil@example.org");
    assert_eq!(Browser::new(&market.web).get(&page).await.status, 404);
    let new = smtp.next().await.link().to_owned();
    assert_eq!(wrong.get(page.split('?').next().unwrap()).await.status, 303);
    assert_shows(&Browser::new(&market.web).open_link(&new).await, "gil@example.org");
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_unpaid_order_keeps_its_coupon_when_its_address_is_corrected_to_one_that_has_used_it() {
    let (dir, stripe) = (tempfile::tempdir().unwrap(), Arc::default());
    let market = Running::start_integrated(dir.path(), None, with_stripe(&stripe).await).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "10", "5").await;
    let coupon = [("code", "once"), ("off", "10%"), ("uses", "100"), ("each", "1"), ("days", "9")];
    assert_eq!(shop.post("/desk/coupons", &coupon).await.status, 303);
    let mut orders = Vec::new();
    for email in ["kim@example.org", "kmi@example.org"] {
        let mut guest = Browser::new(&market.web);
        let page = redeem(&mut guest, email, "stripe", "once").await.to;
        orders.push((guest, page));
    }
    let (path, list) = (&orders[1].1, shop.get("/desk/orders?q=kmi").await.text);
    let buyer = format!("u0:{}", &list.split_once("buyer=u0%3A").unwrap().1[..32]);
    let form =
        [("buyer", &*buyer), ("order", &path[8..]), ("do", "email"), ("email", "kim@example.org")];
    assert_eq!(shop.post("/desk/orders", &form).await.status, 303);

    for (mut guest, page) in orders {
        let path = &page;
        let pay = guest.get(&format!("{path}/pay")).await;
        assert!(pay.to.starts_with("https://pay.example/"), "{}", pay.text);
        stripe.lock().complete("paid");
        guest.get(&format!("{path}/paid")).await;
        assert_shows(&guest.get(path).await, "Order confirmed and paid.");
    }
    let third = redeem(&mut Browser::new(&market.web), "kim@example.org", "stripe", "once").await;
    assert_shows(&third, "you have used it");
    market.assert_sound().await;
    market.stop().await;
}
