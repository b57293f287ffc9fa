//! The web shop in a real browser.

use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;

use crate::chromium::Chromium;
use crate::market::{Process, free_address, kontiki};

pub(crate) const ADDRESS: [(&str, &str); 6] = [
    ("email", "anna@example.com"),
    ("recipient", "Anna"),
    ("address", "1 Quay"),
    ("city", "Port"),
    ("postal-code", "01234"),
    ("country", "DE"),
];

pub(crate) fn serve(dir: &std::path::Path, market: &str, web: &str) -> Process {
    let words = ["serve", "--listen", market, "--web", web];
    let mut server = Process(kontiki(dir, &words).spawn().unwrap());
    crate::market::Lines::of(&mut server).until("ready");
    server
}

pub(crate) fn join(browser: &mut Chromium, shop: &str, name: &str) -> crate::chromium::Tab {
    let tab = browser.person(&format!("{shop}/sign-up"));
    browser.fill(&tab, &[("name", name), ("password", "long enough")]);
    browser.press(&tab, "Sign up", 1);
    browser.see(&tab, "Orders");
    tab
}

#[test]
fn people_sell_buy_once_and_hear_of_it_in_a_browser_while_the_server_is_killed() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (market, web) = (free_address(), free_address());
    let mut server = serve(dir.path(), &market, &web);
    let shop = format!("http://{web}");

    let seller = join(&mut browser, &shop, "Oak & Co");
    browser.go(&seller, &format!("{shop}/desk"));
    browser.press(&seller, "Open my shop", 1);
    browser.see(&seller, "List an item");
    let lamp = [("name", "Desk <b>lamp</b>"), ("price", "12,50"), ("quantity", "5")];
    browser.fill(&seller, &lamp);
    browser.press(&seller, "Publish the listing", 1);
    browser.see(&seller, "5 left");
    // The seller's second tab stays open from here on.
    let news = browser.tab(&seller.person, &format!("{shop}/news"));

    let buyer = join(&mut browser, &shop, "Anna");
    browser.go(&buyer, &format!("{shop}/?q=lmap"));
    browser.see(&buyer, "Desk <b>lamp</b>");
    for left in [4, 3] {
        browser.go(&buyer, &format!("{shop}/items/1"));
        browser.press(&buyer, "Add to cart", 1);
        browser.see(&buyer, "Order now");
        browser.fill(&buyer, &ADDRESS);
        browser.press(&buyer, "Order now", 3);
        browser.see(&buyer, "Order confirmed.");
        browser.see(&news, &format!("Anna bought 1 \u{d7} Desk <b>lamp</b>, {left} left"));
        if left == 4 {
            browser.press(&buyer, "Rate it", 1);
            browser.see(&buyer, "You gave 5 of 5");
        }
        if left == 4 {
            // All pages stay open, and reconnect to a new server.
            server.0.kill().unwrap();
            server.0.wait().unwrap();
            server = serve(dir.path(), &market, &web);
        }
    }
    let orders = browser.tab(&buyer.person, &format!("{shop}/orders"));
    let count = "document.querySelectorAll('main li').length";
    assert_eq!(browser.ask(&orders, count), 2);
    let news_count = "[...document.querySelectorAll('#news li')].length";
    assert_eq!(browser.ask(&news, news_count), 2, "each purchase is told once");
}

#[test]
fn a_variant_is_bought_with_shipping_then_tracked_refunded_and_exported() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (market, web) = (free_address(), free_address());
    let words = ["demo", "--listen", &market, "--web", &web];
    let mut server = Process(kontiki(dir.path(), &words).spawn().unwrap());
    crate::market::Lines::of(&mut server).until("ready");
    let shop = format!("http://{web}");
    let follow = |browser: &mut Chromium, tab, selector: &str| {
        let link = browser.ask(tab, &format!("document.querySelector('{selector}').href"));
        browser.go(tab, link.as_str().unwrap());
    };

    let buyer = join(&mut browser, &shop, "Anna");
    browser.go(&buyer, &format!("{shop}/?q=LS-M"));
    follow(&mut browser, &buyer, ".card a");
    browser.press(&buyer, "Add to cart", 1);
    browser.see(&buyer, "Choose a country");
    browser.fill(&buyer, &ADDRESS);
    browser.fill(&buyer, &[("coupon", "loom10")]);
    browser.ask(&buyer, "document.querySelector('[name=pay][value=\"\"]').click()");
    browser.press(&buyer, "Update total", 1);
    browser.see(&buyer, "$62.50");
    browser.press(&buyer, "Order now", 1);
    browser.see(&buyer, "Pay $62.50 directly");

    let admin = browser.person(&format!("{shop}/sign-in"));
    browser.fill(&admin, &[("name", "admin"), ("password", "play money")]);
    browser.press(&admin, "Sign in", 1);
    browser.see(&admin, "Admin");
    browser.go(&admin, &format!("{shop}/admin/orders"));
    follow(&mut browser, &admin, "main .name");
    browser.fill(&admin, &[("carrier", "Post"), ("number", "1Z")]);
    browser.press(&admin, "Mark as shipped", 1);
    browser.see(&admin, "Tracking: Post 1Z");
    browser.press(&admin, "Payment received", 1);
    browser.see(&admin, "$62.50 paid");
    browser.fill(&admin, &[("amount", "2.50")]);
    browser.press(&admin, "Issue the refund", 2);
    browser.see(&admin, "Total $62.50 $60");

    let export = kontiki(dir.path(), &["orders", "--market", &market]).output();
    let csv = String::from_utf8(export.unwrap().stdout).unwrap();
    assert_eq!(csv.lines().count(), 4, "{csv}");
    assert!(csv.contains(",LS-M,Linen shirt - M,1,64.00,6.40,57.60,USD,LOOM10,Post,1Z,"), "{csv}");
}

#[test]
fn a_long_price_fits_on_one_line_of_a_card_on_a_phone() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (market, web) = (free_address(), free_address());
    let _server = serve(dir.path(), &market, &web);
    let shop = format!("http://{web}");
    let tab = join(&mut browser, &shop, "Anna");
    std::fs::write(dir.path().join("a.csv"), "name,price,quantity\nYacht,1234567.89,1").unwrap();
    let import = ["import", "--market", &market, "--seller", "Anna", "a.csv"];
    assert!(kontiki(dir.path(), &import).output().unwrap().status.success());
    let phone =
        serde_json::json!({"width": 320, "height": 640, "deviceScaleFactor": 1, "mobile": true});
    browser.send(&tab, "Emulation.setDeviceMetricsOverride", &phone);
    browser.go(&tab, &format!("{shop}/?q=yacht"));
    browser.see(&tab, "$1,234,567.89");
    browser.expect(
        &tab,
        "(() => { const text = document.createRange(); \
         text.selectNodeContents(document.querySelector('.card .price')); \
         return text.getClientRects().length == 1 })()",
    );
}

#[test]
fn a_tab_opened_in_the_background_holds_no_connection_until_it_is_shown() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (market, web) = (free_address(), free_address());
    let _server = serve(dir.path(), &market, &web);
    let shop = format!("http://{web}");
    let first = join(&mut browser, &shop, "Anna");
    let tab = browser.background_tab(&first.person, "about:blank");
    let count = "streams = 0; EventSource = class { constructor() { streams++ } close() {} }";
    let script = serde_json::json!({ "source": count });
    browser.send(&tab, "Page.enable", &serde_json::json!({}));
    browser.send(&tab, "Page.addScriptToEvaluateOnNewDocument", &script);
    browser.go(&tab, &format!("{shop}/news"));
    assert_eq!(browser.ask(&tab, "document.hidden && streams"), 0);
    browser.send(&tab, "Page.bringToFront", &serde_json::json!({}));
    browser.expect(&tab, "streams == 1");
}

/// Serves a provider's page on another origin, with a link back to the shop. Returns its URL.
fn provider_page() -> String {
    const PAGE: &str = "HTTP/1.0 200 OK\r\ncontent-type: text/html\r\n\r\n<main><button \
        onclick=\"location = new URLSearchParams(location.search).get('back')\">Leave the bank";
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/pay", listener.local_addr().unwrap());
    std::thread::spawn(move || {
        // Chromium also opens connections that it never uses.
        for mut stream in listener.incoming().flatten().take(100) {
            std::thread::spawn(move || {
                BufReader::new(&stream).lines().map_while(Result::ok).find(String::is_empty);
                stream.write_all(PAGE.as_bytes())
            });
        }
    });
    url
}

#[test]
fn a_guest_and_a_buyer_who_signs_in_by_email_reach_the_providers_page() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (market, web, page) = (free_address(), free_address(), provider_page());
    let bank =
        format!("name = 'bank'\ntitle = 'Bank'\npage = '{page}'\nsecret = 'sixteen characters'");
    std::fs::write(dir.path().join("bank.toml"), bank).unwrap();
    let words = ["serve", "--listen", &market, "--web", &web, "--pay", "bank.toml"];
    let mut server = Process(kontiki(dir.path(), &words).spawn().unwrap());
    crate::market::Lines::of(&mut server).until("ready");
    let shop = format!("http://{web}");
    join(&mut browser, &shop, "Oak");
    std::fs::write(dir.path().join("a.csv"), "name,price,quantity\nLamp,12,5").unwrap();
    let import = ["import", "--market", &market, "--seller", "Oak", "a.csv"];
    assert!(kontiki(dir.path(), &import).output().unwrap().status.success());
    let anna = browser.person(&format!("{shop}/sign-up"));
    let password = ("password", "long enough");
    browser.fill(&anna, &[("name", "Anna"), password, ADDRESS[0]]);
    browser.press(&anna, "Sign up", 1);
    browser.see(&anna, "Orders");

    let guest = browser.person(&format!("{shop}/"));
    let [by_guest, by_anna] = [&guest, &anna].map(|buyer| {
        browser.go(buyer, &format!("{shop}/items/1"));
        browser.press(buyer, "Add to cart", 1);
        browser.see(buyer, "Order now");
        browser.fill(buyer, &ADDRESS);
        browser.press(buyer, "Order now", 1);
        browser.see(buyer, "Pay $12");
        browser.ask(buyer, "document.querySelector('main a.strong').href")
    });
    // The account pays on another device.
    for (pay, signs_in) in [(by_guest, false), (by_anna, true)] {
        let device = if signs_in {
            browser.redirected_person(pay.as_str().unwrap())
        } else {
            browser.tab(&guest.person, pay.as_str().unwrap())
        };
        browser.see(&device, if signs_in { "Password" } else { "Leave the bank" });
        if signs_in {
            browser.see(&device, "E-mail address or name");
            browser.fill(&device, &[("name", ADDRESS[0].1), password]);
            browser.press(&device, "Sign in", 1);
        }
        browser.see(&device, "Leave the bank");
        browser.press(&device, "Leave the bank", 1);
        browser.see(&device, "Your items are reserved");
    }
}
