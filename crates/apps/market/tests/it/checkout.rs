//! The checkout keeps what was typed, and charges only a total that it has shown.

use crate::browser::Browser;
use crate::import::import;
use crate::ownership::{ADDRESS, buy};
use crate::pages::{assert_shows, link};
use crate::web::{put, sell, seller};
use crate::world::Running;

#[tokio::test(flavor = "multi_thread")]
async fn an_order_costs_the_total_that_its_page_showed() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "40", "9").await;
    let coupon = [("code", "once"), ("off", "10%"), ("uses", "100"), ("each", "1"), ("days", "9")];
    shop.post("/desk/coupons", &coupon).await;
    buy(&mut Browser::new(&market.web), &[("coupon", "once")]).await;
    for (name, price) in [("Post", "5"), ("Express", "18")] {
        let rate = [("name", name), ("price", price)];
        assert_eq!(shop.post("/desk/shipping", &rate).await.status, 303);
    }
    let mut gil = Browser::new(&market.web);
    put(&mut gil, "1", "1").await;
    let cart = gil.get("/cart").await;
    let used =
        gil.submit(&cart, "/cart/review", &[&ADDRESS[..], &[("coupon", "once")]].concat()).await;
    assert_shows(&used, "you have used it");
    assert_eq!(used.field("total"), "4500");

    let express = used.text.split('"').find(|it| it.ends_with(":1800")).unwrap();
    let typed = [("country", "DE"), ("coupon", ""), ("pay", ""), ("rate-u:Shop", express)];
    let refused = gil.submit(&used, "/cart/order", &typed).await;
    assert_shows(&refused, "the total is now $58");
    let more = gil.submit(&refused, "/cart/order", &[typed[0], ("quantity-1", "2")]).await;
    assert_shows(&more, "a quantity has changed");
    let page = gil.submit(&more, "/cart/order", &typed[..1]).await.to;
    assert_shows(&gil.get(&page).await, "Pay <strong>$98<");
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn signing_in_shows_a_dearer_and_a_sold_out_line_and_every_button_keeps_the_address() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    seller(&market, "ann").await;
    for row in ["Lamp,10,5", "Vase,10,5"] {
        import(&market, &format!("name,price,quantity\n{row}"), false).await;
    }
    let mut gil = Browser::new(&market.web);
    put(&mut gil, "1", "1").await;
    put(&mut gil, "2", "1").await;
    let cart = gil.get("/cart").await;
    import(&market, "name,price,quantity\nLamp,12,5\nVase,10,0", false).await;
    gil.post("/sign-up", &[("name", "Gil"), ("password", "long enough")]).await;

    let mut page = gil.submit(&cart, "/cart/review", &ADDRESS).await;
    assert_shows(&page, "A price has increased");
    assert_shows(&page, "This is sold out");
    for button in [("remove", "2"), ("quantity-1", "3"), ("agree", "yes")] {
        page = gil.submit(&page, "/cart/review", &[button]).await;
        assert_eq!((page.status, &*page.field("address")), (200, "1 Quay"), "{button:?}");
    }
    assert_eq!(page.field("total"), "3600");

    // A refused payment leads back to its order.
    let order = gil.submit(&page, "/cart/order", &[("country", "DE"), ("pay", "bank")]).await.to;
    Browser::join(&market.web, "ann").await.post("/desk/items/1/remove", &[]).await;
    let refused = gil.get(&format!("{order}/pay")).await;
    assert_eq!((refused.status, link(&refused, "Back to your order")), (409, Some(order)));
    market.stop().await;
}
