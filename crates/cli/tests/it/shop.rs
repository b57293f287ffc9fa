//! The shop on the web in a real browser.

use crate::chromium::Chromium;
use crate::market::{Process, free_address, kontiki};

pub(crate) fn serve(dir: &std::path::Path, market: &str, web: &str) -> Process {
    let words = ["serve", "--listen", market, "--web", web];
    let mut server = Process(kontiki(dir, &words).spawn().unwrap());
    crate::market::Lines::of(&mut server).until("ready");
    server
}

pub(crate) fn join(browser: &mut Chromium, shop: &str, name: &str) -> crate::chromium::Tab {
    let tab = browser.person(&format!("{shop}/sign-up"));
    browser.fill(&tab, &[("name", name), ("password", "long enough")]);
    browser.press(&tab, "Join", 1);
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
    browser.see(&seller, "Sell something");
    let lamp = [
        ("name", "Desk <b>lamp</b>"),
        ("price", "12,50"),
        ("quantity", "5"),
    ];
    browser.fill(&seller, &lamp);
    browser.press(&seller, "Put it on sale", 1);
    browser.see(&seller, "5 left");
    // The seller's second tab stays open from here on.
    let news = browser.tab(&seller.person, &format!("{shop}/news"));

    let buyer = join(&mut browser, &shop, "Anna");
    browser.go(&buyer, &format!("{shop}/?q=lmap"));
    browser.see(&buyer, "Desk <b>lamp</b>");
    for left in [4, 3] {
        browser.go(&buyer, &format!("{shop}/items/1"));
        browser.press(&buyer, "Put into the cart", 1);
        browser.see(&buyer, "Order now");
        browser.fill(&buyer, &[("address", "1 Quay")]);
        browser.press(&buyer, "Order now", 3);
        browser.see(&buyer, "It is yours.");
        browser.see(
            &news,
            &format!("Anna bought 1 \u{d7} Desk <b>lamp</b>, {left} left"),
        );
        if left == 4 {
            browser.press(&buyer, "Rate it", 1);
            browser.see(&buyer, "You gave 5 of 5");
        }
        if left == 4 {
            // All pages stay open, and go on with a new server.
            server.0.kill().unwrap();
            server.0.wait().unwrap();
            server = serve(dir.path(), &market, &web);
        }
    }
    let orders = browser.tab(&buyer.person, &format!("{shop}/orders"));
    let count = "document.querySelectorAll('main li').length";
    assert_eq!(browser.ask(&orders, count), 2);
    let heard = "[...document.querySelectorAll('#news li')].length";
    assert_eq!(browser.ask(&news, heard), 2, "each purchase is told once");
}
