//! Limits on numbers and on concurrent reservations.

use core::time::Duration;

use market_core::cart::set;
use market_core::coupon::{Coupon, Off, Pending, issue};
use market_core::goods::{Change, Hold, Shelf, sell, update};
use market_core::limits::{HOLDS_MAX, PRICE_MAX, QUANTITY_MAX};
use market_core::order::{Method, Order, OrderId, Purchase, Wanted, buy};
use market_core::{Action, Moment, Party, Refusal, request};

use crate::database::{Market, goods, party};

const HOLD: Duration = Duration::from_secs(600);

fn shop() -> Party {
    Party::account("shop")
}

fn purchase(buyer: Party, items: impl IntoIterator<Item = u64>) -> Purchase {
    let wanted = |item| Wanted { item, quantity: 1, seen: None };
    Purchase {
        buyer,
        request: "a".to_owned(),
        wanted: items.into_iter().map(wanted).collect(),
        coupon: None,
        method: Method::Direct,
    }
}

fn ask(market: &mut Market, purchase: &Purchase) -> Result<Order, Refusal> {
    let purchase = purchase.clone();
    market.run(move |txn| buy(txn, &purchase))
}

#[test]
fn the_highest_price_and_the_largest_stock_can_be_sold() {
    let mut market = Market::new();
    for (quantity, cents, is_fine) in
        [(QUANTITY_MAX, PRICE_MAX, true), (QUANTITY_MAX + 1, 1, false), (1, PRICE_MAX + 1, false)]
    {
        let goods = goods("Lamp", quantity, cents);
        let outcome = market.run(move |txn| sell(txn, &shop(), &goods));
        assert_eq!(outcome.is_ok(), is_fine, "{quantity} at {cents}");
    }
    for (quantity, is_fine) in [(1_000, true), (1_001, false)] {
        let mut wanted = purchase(party(1), [1]);
        wanted.wanted[0].quantity = quantity;
        wanted.request = quantity.to_string();
        assert_eq!(ask(&mut market, &wanted).is_ok(), is_fine, "{quantity}");
    }
}

/// Places the maximum number of holds on an item.
fn fill(market: &mut Market, item: u64, until: Moment) {
    let holds = (0..HOLDS_MAX).map(move |number| Hold {
        by: format!("u:b{number}").into(),
        quantity: 1,
        until,
    });
    let holds: Vec<Hold> = holds.collect();
    let rule = move |txn: &mut market_core::Transaction<'_>| {
        let mut shelf = Shelf::clone(&*txn.get::<Shelf>(&item)?.unwrap());
        shelf.holds.clone_from(&holds);
        txn.put(&item, shelf);
        Ok(())
    };
    market.run(rule).unwrap();
}

#[test]
fn an_item_waits_in_so_many_carts_and_payments_until_they_end() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5_000);
    let until = market.now.after(HOLD);
    fill(&mut market, item, until);
    let cart = |market: &mut Market| {
        market.run(move |txn| set(txn, &Party::account("anna"), item, 1, HOLD))
    };
    let later = Purchase {
        method: Method::Later { provider: "demo".into(), patience: HOLD },
        ..purchase(Party::account("anna"), [item])
    };
    let error = cart(&mut market).unwrap_err().to_string();
    assert!(error.contains("Lamp is in too many carts"), "{error}");
    let error = ask(&mut market, &later).unwrap_err().to_string();
    assert!(error.contains("too many unpaid orders for Lamp"), "{error}");
    // An immediate payment needs no hold.
    ask(&mut market, &purchase(party(1), [item])).unwrap();
    market.now = until;
    cart(&mut market).unwrap();

    // The next purchase removes expired holds.
    fill(&mut market, item, until);
    ask(&mut market, &purchase(party(2), [item])).unwrap();
    let shelf: Shelf = market.database.get(&item).unwrap();
    assert_eq!(shelf.holds, []);
}

#[test]
fn so_many_pay_with_a_coupon_at_once() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5_000);
    let until = market.now.after(HOLD);
    let pending = (0..HOLDS_MAX).map(|number| {
        let buyer = Party::account(&format!("b{number}"));
        let order = OrderId::of(&buyer, "a");
        Pending { buyer, order, until }
    });
    let coupon = Coupon {
        seller: shop(),
        off: Off::Percent(50),
        least: 0,
        until: None,
        uses_max: 9_999,
        buyer_uses_max: 1,
        used: 0,
        pending: pending.collect(),
    };
    market.run(move |txn| issue(txn, "half", &coupon)).unwrap();
    let mut wanted = purchase(Party::account("anna"), [item]);
    wanted.coupon = Some("half".to_owned());
    wanted.method = Method::Later { provider: "demo".into(), patience: HOLD };
    let error = ask(&mut market, &wanted).unwrap_err().to_string();
    assert!(error.contains("too many unpaid orders use it"), "{error}");
    market.now = until;
    ask(&mut market, &wanted).unwrap();
    wanted.request = "b".to_owned();
    let error = ask(&mut market, &wanted).unwrap_err().to_string();
    assert!(error.contains("you have used it"), "{error}");
    // Her pending use of the coupon does not count against other buyers.
    wanted.buyer = Party::account("ben");
    ask(&mut market, &wanted).unwrap();
}

#[test]
fn who_came_last_loses_what_is_held_when_there_are_fewer() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 6);
    for (name, quantity, hold) in
        [("dora", 1, HOLD / 2), ("anna", 2, HOLD), ("ben", 2, HOLD), ("cara", 1, HOLD)]
    {
        let buyer = Party::account(name);
        market.run(move |txn| set(txn, &buyer, item, quantity, hold)).unwrap();
    }
    // For Dora it is too late.
    market.now = market.now.after(HOLD / 2);
    let fewer = Change { quantity: Some(3), ..Change::default() };
    market.run(move |txn| update(txn, &shop(), item, &fewer)).unwrap();
    let shelf: Shelf = market.database.get(&item).unwrap();
    let holds = shelf.holds.iter().map(|hold| (&*hold.by, hold.quantity));
    assert_eq!(holds.collect::<Vec<_>>(), [("u:anna", 2), ("u:ben", 1)]);
    market.assert_sound();
}

/// A transaction takes up to 16 MiB, and each line of an order is in the ledger.
#[test]
fn large_orders_are_written_a_few_at_a_time() {
    let mut market = Market::new();
    let sellers = [shop(), Party::account("books")];
    let items: Vec<u64> =
        (0..20).map(|number| market.sell(&sellers[number % 2], "Lamp", 1_000)).collect();
    // Load all needed records into the cache.
    ask(&mut market, &purchase(party(1), items.clone())).unwrap();
    for number in 2..202 {
        let purchase = purchase(party(number), items.clone());
        let answer = |order: Result<Order, Refusal>| assert!(order.is_ok());
        let rule = move |txn: &mut market_core::Transaction<'_>| buy(txn, &purchase);
        market.desk.push(request(rule, answer));
    }
    assert!(matches!(market.desk.next(market.now), Some(Action::Commit(_))));
    // About 4,000 records and entries together: 24 for each order.
    assert_eq!(market.desk.waiting(), 36);
}
