//! The rules of the gRPC service for sellers and buyers.

use market_core::goods::{Change, Item, Shelf, sell, update, withdraw};
use market_core::notice::{Inbox, News, whose};
use market_core::order::{Method, Purchase, Wanted, buy};
use market_core::seller::{prove, register};
use market_core::wish::{rate, tell, wish};
use market_core::words::set_terms;
use market_core::{Currency, Money, Party, Refusal};

use crate::database::{Market, goods, party};

fn purchase(buyer: &Party, request: &str, item: u64, quantity: i64) -> Purchase {
    Purchase {
        buyer: buyer.clone(),
        request: request.to_owned(),
        wanted: vec![Wanted { item, quantity, seen: None }],
        coupon: None,
        method: Method::Direct,
    }
}

#[test]
fn an_address_is_registered_once_and_proven_by_its_uuid() {
    let mut market = Market::new();
    let seller = party(1);
    let again = seller.clone();
    let other = seller.clone();
    market.run(move |txn| register(txn, &seller, "a-b")).unwrap();
    let error = market.run(move |txn| register(txn, &again, "c-d"));
    assert!(matches!(error, Err(Refusal::Exists(_))), "{error:?}");
    let proof = other.clone();
    market.run(move |txn| prove(txn, &proof, "a-b")).unwrap();
    let error = market.run(move |txn| prove(txn, &other, "c-d"));
    assert!(matches!(error, Err(Refusal::Forbidden(_))), "{error:?}");
}

#[test]
fn bad_goods_are_refused_with_a_reason() {
    let mut market = Market::new();
    let long = "x".repeat(201);
    for (name, quantity, cents, reason) in [
        ("", 1, 1, "needs a name"),
        (long.as_str(), 1, 1, "200 characters"),
        ("a\u{1b}[2J", 1, 1, "control character"),
        ("a", 0, 1, "at least 1"),
        ("a", -1, 1, "at least 1"),
        ("a", i64::MAX, 1, "at most"),
        ("a", 1, 0, "more than 0"),
        ("a", 1, -5, "more than 0"),
        ("a", 1, i64::MAX, "at most"),
    ] {
        let goods = goods(name, quantity, cents);
        let error = market.run(move |txn| sell(txn, &party(1), &goods)).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert_eq!(market.assert_sound().items, 0);
}

/// Each text may be as long as its limit, and not a byte longer.
#[test]
fn texts_are_bounded_to_the_last_byte() {
    let mut market = Market::new();
    let text = |length| "x".repeat(length);
    for (length, is_fine) in [(0, false), (1, true), (200, true), (201, false)] {
        let uuid = text(length);
        let seller = party(1 + u16::try_from(length).unwrap());
        let outcome = market.run(move |txn| register(txn, &seller, &uuid));
        assert_eq!(outcome.is_ok(), is_fine, "uuid of {length}");
    }
    for (length, is_fine) in [(200, true), (201, false)] {
        let address = format!("{}:80", text(length - 3));
        assert_eq!(Party::at(&address).is_ok(), is_fine, "{length}");
    }
    for (length, is_fine) in [(10_000, true), (10_001, false)] {
        let mut goods = goods("Lamp", 1, 1);
        goods.description = text(length);
        let outcome = market.run(move |txn| sell(txn, &party(1), &goods));
        assert_eq!(outcome.is_ok(), is_fine, "description of {length}");
    }
    for (length, is_fine) in [(200, true), (201, false)] {
        let goods = goods(&text(length), 1, 1);
        let outcome = market.run(move |txn| sell(txn, &party(1), &goods));
        assert_eq!(outcome.is_ok(), is_fine, "name of {length}");
    }
    for (length, is_fine) in [(2_000, true), (2_001, false)] {
        let terms = text(length);
        let outcome = market.run(move |txn| set_terms(txn, &party(1), &terms));
        assert_eq!(outcome.is_ok(), is_fine, "terms of {length}");
    }
    let item = market.sell(&party(1), "Lamp", 1_000);
    for (length, is_fine) in [(200, true), (201, false)] {
        let wanted = purchase(&party(2), &text(length), item, 1);
        let outcome = market.run(move |txn| buy(txn, &wanted));
        assert_eq!(outcome.is_ok(), is_fine, "request key of {length}");
    }
    for (lines, is_fine) in [(100, true), (101, false)] {
        let mut wanted = purchase(&party(2), "lines", item, 1);
        wanted.wanted = vec![wanted.wanted[0]; lines];
        let outcome = market.run(move |txn| buy(txn, &wanted));
        assert_eq!(outcome.is_ok(), is_fine, "{lines} lines");
    }
}

#[test]
fn only_the_owner_changes_and_removes() {
    let mut market = Market::new();
    let id = market.sell(&party(1), "iPhone", 5);
    let change = Change { price: Some(1), quantity: Some(1), ..Change::default() };
    let mine = change.clone();
    let error = market.run(move |txn| update(txn, &party(2), id, &change));
    assert!(matches!(error, Err(Refusal::Forbidden(_))), "{error:?}");
    let error = market.run(move |txn| withdraw(txn, &party(2), id));
    assert!(matches!(error, Err(Refusal::Forbidden(_))), "{error:?}");
    market.run(move |txn| update(txn, &party(1), id, &mine)).unwrap();
    market.run(move |txn| withdraw(txn, &party(1), id)).unwrap();
    let error = market.run(move |txn| withdraw(txn, &party(1), id));
    assert!(matches!(error, Err(Refusal::Gone { .. })), "{error:?}");
    assert!(market.database.get::<Item>(&id).unwrap().gone);
    market.assert_sound();
}

#[test]
fn the_last_unit_has_one_buyer_though_twenty_want_it_at_once() {
    let mut market = Market::new();
    let id = market.sell(&party(1), "iPhone", 1);
    let answers: Vec<_> = (0..20)
        .map(|number| {
            let wanted = purchase(&party(100 + number), "k", id, 1);
            market.ask(move |txn| buy(txn, &wanted))
        })
        .collect();
    market.settle();
    let bought = answers.iter().filter(|answer| answer.recv().unwrap().is_ok());
    assert_eq!(bought.count(), 1);
    assert_eq!(market.database.get::<Shelf>(&id).unwrap().stock, 0);
    assert_eq!(market.assert_sound().sold, 1);
    assert_eq!(market.database.notices(&party(1)).len(), 1);
}

#[test]
fn a_request_key_is_for_one_order() {
    let mut market = Market::new();
    let items = ["iPhone", "Lamp"].map(|name| market.sell(&party(1), name, 5));
    let first = purchase(&party(2), "k", items[0], 1);
    let again = first.clone();
    let order = market.run(move |txn| buy(txn, &first)).unwrap();
    assert_eq!(market.run(move |txn| buy(txn, &again)), Ok(order));
    for (item, quantity) in [(items[0], 2), (items[1], 1)] {
        let other = purchase(&party(2), "k", item, quantity);
        let error = market.run(move |txn| buy(txn, &other));
        assert!(matches!(error, Err(Refusal::Exists(_))), "{error:?}");
    }
    let inboxes = market.database.begin_with(Inbox::PREFIX);
    let notified: Vec<_> = inboxes.map(|(key, _)| whose(key)).collect();
    assert_eq!(notified, [Some(party(1))]);
    assert_eq!(market.assert_sound().sold, 1);
}

#[test]
fn bad_purchases_change_nothing() {
    let mut market = Market::new();
    let id = market.sell(&party(1), "iPhone", 5);
    for (item, quantity, reason) in [
        (id, 0, "at least 1"),
        (id, -1, "at least 1"),
        (id, 6, "only 5"),
        (id + 1, 1, "there is no item"),
    ] {
        let wanted = purchase(&party(2), "k", item, quantity);
        let error = market.run(move |txn| buy(txn, &wanted)).unwrap_err();
        assert!(error.to_string().contains(reason), "{error}");
    }
    assert_eq!(market.assert_sound().stock, 5);
}

#[test]
fn an_update_is_told_to_all_who_wished_once_each() {
    let mut market = Market::new();
    let id = market.sell(&party(1), "iPhone", 5);
    for number in 0..450 {
        // Wishing twice is idempotent.
        for _ in 0..2 {
            market.run(move |txn| wish(txn, &party(1_000 + number), id)).unwrap();
        }
    }
    let change = Change { quantity: Some(0), ..Change::default() };
    let fan = market.run(move |txn| update(txn, &party(1), id, &change));
    let fan = fan.unwrap().unwrap();
    while market.run(move |txn| tell(txn, fan)).unwrap() {}
    assert!(!market.run(move |txn| tell(txn, fan)).unwrap());
    for number in 0..450 {
        let notices = market.database.notices(&party(1_000 + number));
        assert_eq!(notices.len(), 1);
        assert!(matches!(notices[0].news, News::Changed { left: 0, .. }));
        let price = Money::new(1_000, Currency::USD);
        assert_eq!(notices[0].news.item(), Some((id, 0, price)));
    }
    market.assert_sound();
}

#[test]
fn stars_are_one_to_five_and_once() {
    let mut market = Market::new();
    let id = market.sell(&party(1), "iPhone", 5);
    for stars in [0, 6, -1] {
        let error = market.run(move |txn| rate(txn, &party(2), id, stars, None));
        assert!(matches!(error, Err(Refusal::Invalid(_))), "{error:?}");
    }
    for (buyer, stars) in [(2, 5), (3, 4), (4, 4)] {
        market.run(move |txn| rate(txn, &party(buyer), id, stars, None)).unwrap();
    }
    let error = market.run(move |txn| rate(txn, &party(2), id, 1, None));
    assert!(matches!(error, Err(Refusal::Exists(_))), "{error:?}");
    let rating = market.database.get::<Item>(&id).unwrap().rating;
    assert_eq!((rating.stars, rating.count), (13, 3));
    market.assert_sound();
}
