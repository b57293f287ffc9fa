//! What stays of a user in a real browser: after signing out, in a second tab, and for the next person.

use std::path::Path;

use crate::chromium::{Chromium, Tab};
use crate::market::{Process, free_address, kontiki};
use crate::shop::{ADDRESS, join, serve};

/// True on a page that has loaded, and shows nothing of Anna's order.
const IS_CLEAN: &str = "document.readyState == 'complete' && !!document.querySelector('main') \
    && !/1 Quay|anna@|Cancel the whole order/.test(document.body.innerText) \
    && ![...document.querySelectorAll('input')].some((it) => /1 Quay|anna@/.test(it.value))";

/// Starts a shop that sells a lamp. Returns its URL, and a tab of the seller.
fn open_shop(dir: &Path, browser: &mut Chromium) -> (Process, String, Tab) {
    let (market, web) = (free_address(), free_address());
    let (server, shop) = (serve(dir, &market, &web), format!("http://{web}"));
    let seller = join(browser, &shop, "Oak");
    std::fs::write(dir.join("a.csv"), "name,price,quantity\nLamp,12,9").unwrap();
    let import = ["import", "--market", &market, "--seller", "Oak", "a.csv"];
    assert!(kontiki(dir, &import).output().unwrap().status.success());
    (server, shop, seller)
}

/// Orders the lamp, and returns the address of the order's page.
fn buy(browser: &mut Chromium, tab: &Tab, shop: &str) -> String {
    browser.go(tab, &format!("{shop}/items/1"));
    browser.press(tab, "Add to cart", 1);
    browser.see(tab, "Order now");
    browser.fill(tab, &ADDRESS);
    browser.press(tab, "Order now", 1);
    browser.see(tab, "Order confirmed.");
    browser.ask(tab, "location.href").as_str().unwrap().to_owned()
}

fn sign_up(browser: &mut Chromium, tab: &Tab, shop: &str, name: &str, email: &str) {
    browser.go(tab, &format!("{shop}/sign-up"));
    browser.see(tab, "Already have an account?");
    browser.fill(tab, &[("name", name), ("password", "long enough"), ("email", email)]);
    browser.press(tab, "Sign up", 1);
    browser.see(tab, "Inbox");
}

fn sign_out(browser: &mut Chromium, tab: &Tab, shop: &str) {
    browser.go(tab, &format!("{shop}/me"));
    browser.see(tab, "Change your password");
    browser.press(tab, "Sign out", 1);
    browser.see(tab, "Sign in");
}

/// Presses Back until the first page of the shop, and checks each page on the way.
fn walk_back(browser: &mut Chromium, tab: &Tab) {
    let position = "navigation.currentEntry.index";
    let last = browser.ask(tab, position).as_u64().unwrap();
    assert!(last >= 3);
    for index in (0..last).rev() {
        browser.ask(tab, "history.back()");
        browser.expect(tab, &format!("{position} == {index} && {IS_CLEAN}"));
        assert!(!browser.ask(tab, "location.href").as_str().unwrap().contains("key="));
    }
}

#[test]
fn after_signing_out_the_back_button_opens_no_order() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (_server, shop, _) = open_shop(dir.path(), &mut browser);
    let tab = browser.person(&format!("{shop}/"));
    let order = buy(&mut browser, &tab, &shop);
    sign_up(&mut browser, &tab, &shop, "Anna", ADDRESS[0].1);
    browser.go(&tab, &order);
    browser.see(&tab, "1 Quay");

    // Cancelling asks first.
    browser.ask(&tab, "confirm = (question) => { asked = question; return false }");
    browser.press(&tab, "Cancel the whole order", 1);
    browser.expect(&tab, "asked == 'Cancel the whole order?'");

    sign_out(&mut browser, &tab, &shop);
    walk_back(&mut browser, &tab);
}

#[test]
fn a_form_that_was_sent_or_only_typed_is_gone_once_the_guest_is_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (_server, shop, _) = open_shop(dir.path(), &mut browser);
    let tab = browser.person(&format!("{shop}/sign-up"));
    browser.see(&tab, "Already have an account?");
    browser.fill(&tab, &[("email", ADDRESS[0].1)]);
    browser.go(&tab, &format!("{shop}/items/1"));
    browser.see(&tab, "Add to cart");
    // The same visitor still finds what was typed.
    browser.ask(&tab, "history.back()");
    browser.expect(&tab, "/anna@/.test(document.querySelector('[name=email]')?.value)");

    browser.go(&tab, &format!("{shop}/items/1"));
    browser.press(&tab, "Add to cart", 1);
    browser.see(&tab, "Order now");
    browser.fill(&tab, &ADDRESS);
    browser.fill(&tab, &[("quantity-1", "2")]);
    browser.press(&tab, "Change", 1);
    browser
        .expect(&tab, "location.pathname == '/cart/review' && document.readyState == 'complete'");
    browser.press(&tab, "Order now", 1);
    browser.see(&tab, "Order confirmed.");
    browser.press(&tab, "Forget me", 1);
    browser.expect(&tab, "location.pathname == '/' && document.readyState == 'complete'");
    walk_back(&mut browser, &tab);
}

#[test]
fn signing_out_in_one_tab_ends_the_session_in_the_other() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (_server, shop, seller) = open_shop(dir.path(), &mut browser);
    let first = join(&mut browser, &shop, "Anna");
    let order = buy(&mut browser, &first, &shop);
    let second = browser.tab(&first.person, &order);
    browser.see(&second, "1 Quay");
    sign_out(&mut browser, &first, &shop);
    browser.expect(&second, &format!("location.pathname == '/sign-in' && {IS_CLEAN}"));

    browser.go(&seller, &format!("{shop}/desk"));
    browser.see(&seller, "Mark as shipped");
    browser.fill(&seller, &[("number", "1Z999")]);
    browser.press(&seller, "Mark as shipped", 1);
    browser.see(&seller, "No orders to ship");
    assert_eq!(browser.ask(&second, "document.body.innerText.includes('1Z999')"), false);
}

#[test]
fn the_next_person_at_a_browser_gets_nothing_of_a_guest() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (_server, shop, _) = open_shop(dir.path(), &mut browser);
    let tab = browser.person(&format!("{shop}/"));
    buy(&mut browser, &tab, &shop);
    browser.press(&tab, "Forget me", 1);
    browser.expect(&tab, "location.pathname == '/' && document.readyState == 'complete'");
    walk_back(&mut browser, &tab);

    // This time the guest just walks away.
    let order = buy(&mut browser, &tab, &shop);
    sign_up(&mut browser, &tab, &shop, "Ben", "ben@example.com");
    browser.see(&tab, "Are these your orders?");
    browser.expect(&tab, IS_CLEAN);
    browser.press(&tab, "No, forget them", 1);
    browser.expect(&tab, "location.pathname == '/'");
    browser.go(&tab, &order);
    browser.see(&tab, "There is no order");
    walk_back(&mut browser, &tab);
}

#[test]
fn the_cart_keeps_what_was_typed_and_a_stock_that_is_not_counted_cannot_be_typed() {
    let dir = tempfile::tempdir().unwrap();
    let Some(mut browser) = Chromium::start(dir.path()) else {
        return;
    };
    let (_server, shop, seller) = open_shop(dir.path(), &mut browser);
    let tab = browser.person(&format!("{shop}/items/1"));
    browser.press(&tab, "Add to cart", 1);
    browser.see(&tab, "Order now");
    browser.fill(&tab, &ADDRESS);
    for (quantity, button, total) in
        [("2", "Change", "$24"), ("3", "Update total", "$36"), ("4", "Order now", "$48")]
    {
        browser.fill(&tab, &[("quantity-1", quantity)]);
        browser.press(&tab, button, 1);
        browser.see(&tab, total);
        browser.expect(&tab, "document.readyState == 'complete'");
    }
    browser.press(&tab, "Order now", 1);
    browser.see(&tab, "Pay $48 directly");
    browser.see(&tab, "1 Quay");

    browser.go(&seller, &format!("{shop}/desk/items/1"));
    browser.ask(&seller, "document.querySelector('[name=quantity-uncounted]').click()");
    browser.expect(&seller, "document.querySelector('[name=quantity]').disabled");
}
