//! The audit detects planted discrepancies.

use core::time::Duration;

use market_core::audit::Audit;
use market_core::cart::{check_out, set};
use market_core::coupon::{Coupon, Off, issue};
use market_core::order::Method;
use market_core::wish::{rate, wish};
use market_core::{Currency, Money, Party};

use crate::database::{Market, party};

/// A small market in which every operation has happened once.
fn market() -> Market {
    let mut market = Market::new();
    let shop = Party::account("shop");
    let item = market.sell(&shop, "Lamp", 5);
    let coupon = Coupon {
        seller: shop,
        off: Off::Percent(10),
        least: 0,
        until: None,
        uses_max: 5,
        buyer_uses_max: 5,
        used: 0,
        pending: Vec::new(),
    };
    market.run(move |txn| issue(txn, "TEN", &coupon)).unwrap();
    let anna = Party::account("anna");
    let hold = Duration::from_secs(60);
    let buyer = anna.clone();
    market.run(move |txn| set(txn, &buyer, item, 2, hold)).unwrap();
    let taken = Method::Taken {
        provider: "demo".into(),
        reference: "p".into(),
        amount: Money::new(1_800, Currency::USD),
    };
    market.run(move |txn| check_out(txn, &anna, "a", Some("TEN"), &taken)).unwrap();
    market.run(move |txn| rate(txn, &party(1), item, 4, None)).unwrap();
    market.run(move |txn| wish(txn, &party(1), item)).unwrap();
    market.assert_sound();
    market
}

/// Corrupts the only record with this key prefix, as a bug would.
fn plant(prefix: &str, from: &str, to: &str) -> Vec<String> {
    let mut market = market();
    let mut records = market.database.records.iter_mut();
    let (key, (bytes, _)) = records.find(|(key, _)| key.starts_with(prefix)).unwrap();
    let text = String::from_utf8(bytes.clone()).unwrap();
    assert!(text.contains(from), "{key}: {text}");
    *bytes = text.replacen(from, to, 1).into_bytes();
    market.database.audit(market.now).findings
}

#[test]
fn ten_planted_errors_are_found() {
    for (prefix, from, to, found) in [
        ("market/{shelf.", "\"stock\":3", "\"stock\":4", "has a stock of 4"),
        ("market/{shelf.", "\"stock\":3", "\"stock\":-1", "oversold"),
        ("market/{order.", "\"quantity\":2", "\"quantity\":1", "the ledger 2"),
        ("market/{order.", "\"minor\":1800", "\"minor\":1700", "1700 charged"),
        ("market/{order.", "\"price\":1000", "\"price\":900", "1800 was charged"),
        ("market/{order.", "\"request\":\"a\"", "\"request\":\"b\"", "idempotency key"),
        ("market/{inbox.", "\"last\":1", "\"last\":2", "not 1 to 2"),
        ("market/{notice.", "\"number\":1", "\"number\":3", "not 1 to 1"),
        ("market/{item.", "\"stars\":4", "\"stars\":5", "shows 5 stars"),
        ("market/{coupon.", "\"used\":1", "\"used\":2", "counts 2 uses"),
        ("market/catalogue", "\"items\":1", "\"items\":2", "counts 2 items"),
        ("market/{wishing.", "c:127.0.0.1:1", "c:127.0.0.1:2", "wish list index"),
    ] {
        let findings = plant(prefix, from, to);
        assert!(findings.iter().any(|it| it.contains(found)), "{found}: {findings:?}");
    }
}

#[test]
fn more_is_held_than_there_is_only_while_it_is_held() {
    let now = Market::new().now.as_millis();
    for (until, is_found) in [(now - 1, false), (now, false), (now + 1, true)] {
        let hold = format!("{{\"by\":\"b\",\"quantity\":4,\"until\":{until}}}");
        let shelf = format!("\"stock\":3,\"holds\":[{hold}]");
        let findings = plant("market/{shelf.", "\"stock\":3", &shelf);
        let expected = if is_found { vec!["item 1 has 4 held of 3"] } else { Vec::new() };
        assert_eq!(findings, expected, "until {until}, at {now}");
    }
}

#[test]
fn a_lost_record_is_found() {
    for prefix in ["market/{journal.", "market/{order.", "market/{notice.", "market/{shelf."] {
        let mut market = market();
        let keys = market.database.records.keys();
        let lost = keys.rev().find(|key| key.starts_with(prefix)).unwrap().clone();
        market.database.records.remove(&lost);
        let findings = market.database.audit(market.now).findings;
        assert!(!findings.is_empty(), "{lost}");
    }
}

#[test]
fn an_auditor_needs_only_what_it_asks_for() {
    let market = market();
    let ledger = ["market/{journal.", "market/catalogue"].map(str::to_owned);
    let prefixes: Vec<String> = Audit::prefixes().chain(ledger).collect();
    let mut audit = Audit::default();
    for (key, (bytes, _)) in &market.database.records {
        if prefixes.iter().any(|prefix| key.starts_with(prefix)) {
            audit.add(key, bytes);
        }
    }
    let (some, all) = (audit.finish(market.now), market.database.audit(market.now));
    assert_eq!(format!("{some:?}"), format!("{all:?}"));
    assert_eq!((some.items, some.orders, some.sold), (1, 1, 2));
}
