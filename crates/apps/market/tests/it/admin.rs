//! Running a shop through its pages: settings, variants, shipping, refunds, orders and accounts.

use market_proto::classic::v1 as pb;
use market_proto::v1::{AppointRequest, OrdersRequest};
use serde_json::Value;

use crate::browser::{Answer, Browser};
use crate::import::{exported, import};
use crate::pages::{assert_shows, count_pages};
use crate::web::{order, put, sell, seller, signed};
use crate::world::{OK, Running, seller_with_item};

pub(crate) async fn admin(market: &Running) -> Browser {
    Browser::join(&market.web, "root").await;
    let (mut office, name) = (market.office().await, "root".to_owned());
    office.appoint(AppointRequest { name }).await.unwrap();
    let mut admin = Browser::new(&market.web);
    admin.post("/sign-in", &[("name", "root"), ("password", "long enough")]).await;
    admin
}

/// Submits the settings form of `page` with some fields changed.
async fn save_settings(admin: &mut Browser, page: &Answer, changes: &[(&str, &str)]) -> Answer {
    let names = ["name", "shown-name", "tagline", "shown-tagline", "owner", "shown-owner"];
    let values = names.map(|name| page.field(name));
    let owner = format!("u:{}", values[5]);
    let mut fields = Vec::from_iter(names.into_iter().zip(values.iter().map(String::as_str)));
    fields.extend((!values[5].is_empty()).then_some(("owner-id", &*owner)));
    admin.post("/admin/settings", &[&fields, changes].concat()).await
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_and_legal_pages_survive_stale_forms_and_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut admin, mut anna) = (admin(&market).await, seller(&market, "Anna").await);
    for page in ["orders", "users", "categories", "coupons", "settings", "legal/terms"] {
        let path = format!("/admin/{page}");
        assert_eq!(admin.get(&path).await.status, 200, "{path}");
        assert_eq!(anna.get(&path).await.status, 403, "{path}");
        assert!(page == "orders" || anna.post(&path, &[]).await.status == 403, "{path}");
    }
    let form = admin.get("/admin/settings").await;
    for (change, status) in [
        (("name", "Oak <b>"), 303),
        (("tagline", "Since today"), 303),
        (("owner", "unknown"), 422),
        (("name", "Elm"), 409),
    ] {
        let page = save_settings(&mut admin, &form, &[change]).await;
        assert_eq!(page.status, status, "{change:?}");
        assert!(status == 303 || page.field("tagline") == "Since today");
    }
    assert_eq!(anna.get("/legal/terms").await.status, 404);
    let long = format!("# Scope\r\n<b>All</b>\r\nsales\r\n\r\n{}", "\u{e9}".repeat(40_000));
    for (text, status) in [(&*long, 303), ("stale", 409)] {
        let fields = [("revision", "0"), ("text", text)];
        assert_eq!(admin.post("/admin/legal/terms", &fields).await.status, status);
    }
    market.stop().await;

    let market = Running::start(dir.path()).await;
    let mut guest = Browser::new(&market.web);
    for path in ["/", "/sign-in", "/nowhere", "/legal/terms"] {
        let page = guest.get(path).await;
        assert_shows(&page, "Oak &lt;b&gt;</title>");
        assert_shows(&page, "href=\"/legal/terms\"");
    }
    let terms = "Scope</h2><p class=\"text\" dir=\"auto\">&lt;b&gt;All&lt;/b&gt;\nsales</p>";
    assert_shows(&guest.get("/legal/terms").await, terms);
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_owner_shop_hides_other_sellers_until_it_is_opened_again() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut admin, mut ben) = (admin(&market).await, seller(&market, "Ben").await);
    let mut owner = Browser::join(&market.web, "Owner").await;
    let mut anna = Browser::join(&market.web, "Anna").await;
    sell(&mut ben, "Canoe", "10", "5").await;
    put(&mut anna, "1", "1").await;
    let open = order(&mut anna, "before", "", "").await.to;
    anna.post("/wishes", &[("item", "1"), ("wish", "yes")]).await;
    put(&mut anna, "1", "1").await;
    let form = admin.get("/admin/settings").await;
    save_settings(&mut admin, &form, &[("owner", "owner")]).await;

    assert_eq!(sell(&mut admin, "Lamp", "10", "5").await.to, "/items/2");
    assert_shows(&owner.get("/desk").await, "Lamp");
    assert_shows(&anna.get("/wishes").await, "No longer sold");
    let front = anna.get("/").await.text;
    assert!(front.contains("Lamp") && !front.contains("Canoe") && !front.contains("/desk"));
    assert_eq!(order(&mut anna, "after", "", "").await.status, 403);
    assert_eq!(sell(&mut ben, "Paddle", "10", "5").await.status, 403);
    let refused = anna.post("/desk", &[]).await;
    assert_eq!(refused.status, 403);
    assert!(refused.text.contains(">Anna<") && !refused.text.contains("Sign in"));
    let sent = [("buyer", "u:Anna"), ("order", &open[8..]), ("do", "sent")];
    assert_eq!(ben.post("/desk/orders", &sent).await.to, "/desk");
    assert_eq!(owner.post("/me/remove", &[("password", "long enough")]).await.status, 409);

    let mut client = market.client();
    let buy = pb::BuyItemRequest {
        item_id: seller_with_item(&mut client, "127.0.0.1:1", 5).await,
        quantity: 1,
        buyer_address: "127.0.0.1:2".to_owned(),
    };
    assert_eq!(client.buy_item(buy).await.unwrap().into_inner().status, OK);

    market.office().await.appoint(AppointRequest { name: "Owner".to_owned() }).await.unwrap();
    owner.wait_for("/admin/settings", "Single owner").await;
    let form = owner.get("/admin/settings").await;
    assert_eq!(save_settings(&mut owner, &form, &[("owner", "")]).await.status, 303);
    assert_shows(&anna.get("/?q=canoe").await, "Canoe");
    assert_shows(&owner.get("/desk").await, "Lamp");
    assert_eq!(order(&mut anna, "after", "", "").await.status, 303);
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn imported_variants_share_a_card_and_an_export_imports_unchanged() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut admin, mut ann) = (admin(&market).await, seller(&market, "ann").await);
    admin.post("/admin/categories", &[("name", "Shirts")]).await;
    let table = "Handle,Title,Type,Option1 Value,Variant SKU,Variant Inventory Qty,Variant Price\n\
                 shirt,Linen Shirt,Shirts,S,LS-S,0,40\nshirt,,,M,LS-M,7,40\nshirt,,,L,LS-L,5,44";
    for is_dry_run in [true, false] {
        let report = import(&market, table, is_dry_run).await;
        assert!(report.refused.is_empty() && report.imported.iter().all(|it| it.1.is_new));
    }
    let new = [("new-option", "XL"), ("new-price", "44"), ("new-quantity", "0")];
    assert_eq!(ann.post("/desk/items/1/variants", &new).await.to, "/desk/items/4");
    assert_eq!(ann.post("/desk/items/1/variants", &new).await.status, 409);
    let csv = "name,category,price,quantity,description,seller,variant,sku\n\
               Linen Shirt,Shirts,40.00,0,,ann,S,LS-S\nLinen Shirt,Shirts,40.00,7,,ann,M,LS-M\n\
               Linen Shirt,Shirts,44.00,5,,ann,L,LS-L\nLinen Shirt,Shirts,44.00,0,,ann,XL,\n";
    for as_json in [false, true] {
        let report = import(&market, &exported(&market, as_json).await, false).await;
        assert_eq!((report.imported.len(), &*exported(&market, false).await), (4, csv));
    }
    for (path, target) in [
        ("/?in=shirts", 2),
        ("/?q=LS-L", 3),
        ("/?q=linen+L", 3),
        ("/?q=linen&from=42", 3),
        ("/sellers?name=u:ann", 2),
    ] {
        let page = admin.get(path).await;
        assert_eq!(page.text.matches("class=\"card\"").count(), 1, "{path}");
        assert_shows(&page, &format!("href=\"/items/{target}\""));
        assert_shows(&page, "from </span>$40");
    }
    assert_shows(&admin.get("/items/2").await, "SKU <bdi>LS-M");
    let rename = [("category", "3"), ("shown-name", "Shirts"), ("name", "Tops")];
    admin.post("/admin/categories", &rename).await;
    assert_shows(&admin.get("/items/4").await, "/?in=Tops");
    admin.post("/admin/categories", &[("category", "3"), ("remove", "yes")]).await;
    assert_shows(&admin.get("/?in=Others").await, "Linen Shirt");
    assert_eq!(admin.post("/admin/categories", &rename).await.status, 409);
    market.assert_sound().await;
    market.stop().await;
}

async fn check_out(buyer: &mut Browser, path: &str, country: &str, rate: &str) -> Answer {
    let fields = [
        ("key", "k"),
        ("pay", "bank"),
        ("recipient", "=Anna"),
        ("address", "1 Quay"),
        ("city", "Port"),
        ("postal-code", "01234"),
        ("country", country),
        ("rate-u:Shop", rate),
    ];
    buyer.post(path, &fields).await
}

/// Orders two lamps for $20 with $6 of shipping, and pays. Returns the order's number.
async fn buy_with_shipping(shop: &mut Browser, anna: &mut Browser) -> String {
    sell(shop, "Lamp", "10", "5").await;
    let rate = [("name", "Post"), ("countries", "EU"), ("price", "4"), ("extra", "1")];
    shop.post("/desk/shipping", &rate).await;
    put(anna, "1", "2").await;
    assert_shows(&check_out(anna, "/cart/review", "DE", "").await, "$25");
    let dearer = [&rate[..], &[("rate", "1"), ("price", "5")]].concat();
    assert_eq!(shop.post("/desk/shipping", &dearer).await.status, 303);
    let stale = [&rate[..], &[("rate", "1")]].concat();
    assert_eq!(shop.post("/desk/shipping", &stale).await.status, 409);
    assert_eq!(order(anna, "free text", "", "").await.status, 422);
    for (country, rate, text) in [
        ("DE", "1:500", "$26"),
        ("DE", "2:0", "has been recalculated"),
        ("JP", "2:600", "does not ship to Japan"),
        ("US", "2:600", "state or province is missing"),
    ] {
        let page = check_out(anna, "/cart/order", country, rate).await;
        assert_shows(&page, text);
        assert_eq!(page.field("city"), "Port");
    }
    let number = check_out(anna, "/cart/order", "DE", "2:600").await.to[8..].to_owned();
    let paid = format!(
        r#"{{"buyer":"Anna","order":"{number}","reference":"r","event":"paid","amount":{{"minor":2600,"currency":"USD"}}}}"#
    );
    anna.send("POST", "/payments/bank", &signed(&paid), &paid).await;
    number
}

async fn check_refunds_and_export(
    market: &Running,
    mut admin: Browser,
    mut shop: Browser,
    mut anna: Browser,
) {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_millis();
    let path = format!("/payments/bank/refunds?at={now}");
    let owed = anna.send("GET", &path, &signed(&path), "").await.text;
    let owed: Vec<Value> = serde_json::from_str(&owed).unwrap();
    assert_eq!(Vec::from_iter(owed.iter().map(|it| &it["amount"]["minor"])), [1_000, 1_600]);

    let csv = admin.get("/admin/orders?csv=yes").await.text;
    let amounts = Vec::from_iter(csv.lines().filter_map(|row| row.split(',').nth(13)));
    assert_eq!(amounts, ["amount", "20.00", "6.00", "-10.00", "-16.00"]);
    assert!(csv.contains(",Post,1Z,'=Anna,1 Quay,,Port,,01234,DE,"), "{csv}");
    assert_eq!(shop.get("/desk/orders?csv=yes").await.text, csv);
    assert_eq!(anna.get("/desk/orders?csv=yes").await.text.lines().count(), 1);
    let mut office = market.office().await;
    let mut chunks = office.orders(OrdersRequest::default()).await.unwrap().into_inner();
    let mut streamed = String::new();
    while let Some(chunk) = chunks.message().await.unwrap() {
        streamed += &chunk.csv;
    }
    assert_eq!(streamed, csv);
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_is_charged_shipping_tracked_refunded_in_parts_and_exported() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut admin, mut shop) = (admin(&market).await, seller(&market, "Shop").await);
    let mut anna = seller(&market, "Anna").await;
    let number = buy_with_shipping(&mut shop, &mut anna).await;
    let part = [("buyer", "u:Anna"), ("order", &number), ("seller", "u:Shop"), ("currency", "USD")];
    let refund = |shown, amount| {
        vec![("do", "refund"), ("refunds", shown), ("amount", amount), ("restock-1", "1")]
    };
    let sent =
        |number, url| vec![("do", "sent"), ("carrier", "Post"), ("number", number), ("url", url)];
    for (fields, status) in [
        (refund("0", "10"), 409),
        (sent("1Z", "javascript:alert(1)"), 422),
        (sent("1Z", "https://post.example/1Z"), 303),
        (sent("2Z", ""), 409),
        (refund("0", "26.01"), 422),
        (refund("0", "10"), 303),
        (refund("0", "10"), 303),
        (refund("0", "26"), 409),
    ] {
        let fields = [&part[..], &fields].concat();
        assert_eq!(anna.post("/desk/orders", &fields).await.status, 404);
        assert_eq!(shop.post("/desk/orders", &fields).await.status, status, "{fields:?}");
    }
    assert_shows(&anna.get("/news").await, "tracking: Post 1Z");
    assert_shows(&anna.get("/orders").await, "Shipped \u{b7} refund pending");
    let page = admin.post("/desk/orders", &[&part[..], &refund("1", "16")].concat()).await.to;
    assert_shows(&admin.get(&page).await, "$26 paid, $26 refund pending");
    assert_shows(&anna.get(&format!("/orders/{number}")).await, "Your refund is pending.");
    assert_shows(&shop.get("/items/1").await, "5 left");

    check_refunds_and_export(&market, admin, shop, anna).await;
    market.assert_sound().await;
    market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_manages_orders_coupons_and_accounts() {
    let dir = tempfile::tempdir().unwrap();
    let market = Running::start(dir.path()).await;
    let (mut admin, mut shop) = (admin(&market).await, seller(&market, "Shop").await);
    sell(&mut shop, "Lamp", "10", "99").await;
    let coupon = [
        ("seller", "shop"),
        ("code", "ten"),
        ("off", "10%"),
        ("uses", "99"),
        ("each", "99"),
        ("days", "3"),
    ];
    assert_eq!(admin.post("/admin/coupons", &coupon).await.status, 303);
    let mut anna = Browser::join(&market.web, "Anna").await;
    for key in 0..51 {
        put(&mut anna, "1", "1").await;
        order(&mut anna, &key.to_string(), "", "ten").await;
    }
    let pages =
        count_pages(&mut admin, "/admin/orders?q=anna&status=open", "Earlier orders", "Lamp");
    assert_eq!(pages.await, [50, 1]);
    assert_eq!(admin.get("/admin/orders?from=yesterday").await.status, 422);
    admin.post("/admin/coupons", &[("code", "TEN")]).await;
    let coupons = admin.get("/admin/coupons").await;
    assert_shows(&coupons, "Used 51 of 99");
    assert_shows(&coupons, ", ended ");

    assert_eq!(admin.get("/admin/users").await.text.matches("<li>").count(), 3);
    for (user, action, status) in [
        ("u:root", "demote", 409),
        ("u:Shop", "delete", 409),
        ("u:Shop", "promote", 303),
        ("u:Shop", "password", 303),
        ("u:Anna", "delete", 303),
    ] {
        let fields = [("user", user), ("do", action), ("password", "another one")];
        assert_eq!(admin.post("/admin/users", &fields).await.status, status, "{user} {action}");
    }
    shop.post("/sign-in", &[("name", "Shop"), ("password", "another one")]).await;
    assert_eq!(shop.get("/admin/users").await.text.matches("<li>").count(), 2);
    // A stale page must not promote the next account with that name.
    Browser::join(&market.web, "Anna").await;
    let stale = [("user", "u:Anna"), ("do", "promote")];
    assert_eq!(admin.post("/admin/users", &stale).await.status, 409);
    market.assert_sound().await;
    market.stop().await;
}
