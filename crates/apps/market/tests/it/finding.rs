//! Staff find orders, users and ledger entries, and buyers find items.

use std::fmt::Write as _;

use crate::admin::admin;
use crate::browser::Browser;
use crate::import::import;
use crate::ownership::buy;
use crate::pages::{assert_shows, link};
use crate::web::{sell, seller};
use crate::world::Running;

#[tokio::test(flavor = "multi_thread")]
async fn orders_users_and_items_are_found_as_people_type_them() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut admin, mut shop) = (admin(&market).await, seller(&market, "Shop").await);
    for name in ["Tea pot", "Teapot, large", "Tea towel"] {
        sell(&mut shop, name, "10", "9").await;
    }
    let found = shop.get("/?q=teapot").await.text;
    assert!(
        found.contains("Tea pot") && found.contains("Teapot, large") && !found.contains("towel")
    );

    let page = buy(&mut Browser::new(&market.web), &[("phone", "+49 228 123-456")]).await.to;
    let number = page[8..].replace('-', "").to_lowercase();
    for text in [&*number, "muller", "0228123456", "%2B49+228+123456"] {
        let list = admin.get(&format!("/admin/orders?q={text}")).await;
        assert_shows(&list, "Gil M\u{fc}ller (guest)");
        assert_shows(&list, ">unpaid</span>");
    }
    assert_shows(&admin.get("/admin/orders?q=meier").await, "No orders match");

    let fields = [("name", "Kim"), ("password", "long enough"), ("email", "K.Berg@example.org")];
    Browser::new(&market.web).post("/sign-up", &fields).await;
    let users = admin.get("/admin/users?q=k.berg%40").await.text;
    assert!(users.contains("<bdi>Kim") && !users.contains("<bdi>Shop"), "{users}");
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_ledger_continues_on_further_pages() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut admin, _) = (admin(&market).await, seller(&market, "ann").await);
    let mut table = "name,price,quantity\n".to_owned();
    for number in 0..1_003 {
        writeln!(table, "Bead {number},1,1").unwrap();
    }
    import(&market, &table, false).await;
    // Every date starts with this.
    let first = admin.get("/books?date=2").await;
    let second = admin.get(&link(&first, "Later entries").unwrap()).await;
    assert_eq!([&first, &second].map(|it| it.text.matches(" x Bead ").count()), [1_000, 3]);
    assert_eq!(link(&second, "Later entries"), None);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_coupon_form_accepts_its_own_examples_in_any_currency() {
    for (currency, amount) in [("JPY", "\u{a5}5"), ("USD", "$5")] {
        let dir = tempfile::tempdir().unwrap();
        let market = Running::start_with(dir.path(), Some(currency.parse().unwrap())).await;
        let mut shop = seller(&market, "Shop").await;
        let desk = shop.get("/desk").await.text;
        let hint = desk.split_once("Discount, such as ").unwrap().1.split_once('<').unwrap().0;
        for (code, off) in ["one", "two"].into_iter().zip(hint.split(" or ")) {
            let coupon =
                [("code", code), ("off", off), ("uses", "9"), ("each", "1"), ("days", "9")];
            assert_eq!(shop.post("/desk/coupons", &coupon).await.status, 303, "{off} {currency}");
        }
        // A reload of the form's answer leads back to its page.
        assert_eq!(shop.get("/desk/coupons").await.to, "/desk");
        let desk = shop.get("/desk").await;
        assert_shows(&desk, "takes 10% off");
        assert_shows(&desk, &format!("takes {amount} off"));
        market.stop().await;
    }
}
