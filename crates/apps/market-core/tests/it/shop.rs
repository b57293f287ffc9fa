//! The shop's rules: carts, holds, payments, coupons.

use core::time::Duration;

use market_core::cart::{Cart, agree, check_out, set};
use market_core::coupon::{Coupon, Off, issue};
use market_core::delivery::{cancel, ship};
use market_core::goods::{Change, Shelf, update, withdraw};
use market_core::order::{Method, Order, OrderId, Pay};
use market_core::payment::{Event, Message, REFUNDS, on_message};
use market_core::sale::{Sale, Todo};
use market_core::wish::{Wish, rate, unwish, wish};
use market_core::{Currency, Money, Party, Refusal, Transaction, decode};

use crate::database::Market;

const HOLD: Duration = Duration::from_secs(600);

fn anna() -> Party {
    Party::account("anna")
}

fn ben() -> Party {
    Party::account("ben")
}

fn shop() -> Party {
    Party::account("shop")
}

fn later() -> Method {
    Method::Later { provider: "demo".into(), patience: HOLD }
}

fn put(market: &mut Market, buyer: Party, item: u64, quantity: i64) -> Result<(), Refusal> {
    market.run(move |txn| set(txn, &buyer, item, quantity, HOLD))
}

fn order(
    market: &mut Market,
    buyer: Party,
    request: &'static str,
    coupon: Option<&'static str>,
    method: Method,
) -> Result<Order, Refusal> {
    market.run(move |txn| check_out(txn, &buyer, request, coupon, &method))
}

fn paid(market: &mut Market, buyer: &Party, order: &OrderId, reference: &str, cents: i64) {
    let id = (buyer.clone(), order.clone());
    let message = Message {
        provider: "demo".into(),
        reference: reference.into(),
        event: Event::Paid,
        amount: Money::new(cents, Currency::USD),
    };
    market.run(move |txn| on_message(txn, &id, &message)).unwrap();
}

fn stock(market: &Market, item: u64) -> i64 {
    market.database.get::<Shelf>(&item).unwrap().stock
}

#[test]
fn goods_in_a_cart_are_held_until_the_second_it_ends() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 3);
    put(&mut market, anna(), item, 2).unwrap();
    let error = put(&mut market, ben(), item, 2).unwrap_err();
    assert!(matches!(error, Refusal::TooFew { left: 1, .. }), "{error}");
    market.now = market.now.after(HOLD - Duration::from_millis(1));
    put(&mut market, ben(), item, 2).unwrap_err();
    market.now = market.now.after(Duration::from_millis(1));
    put(&mut market, ben(), item, 3).unwrap();
    let error = order(&mut market, anna(), "k", None, Method::Direct).unwrap_err();
    assert!(matches!(error, Refusal::TooFew { left: 0, .. }), "{error}");
    order(&mut market, ben(), "k", None, Method::Direct).unwrap();
    assert_eq!(market.assert_sound().sold, 3);
}

#[test]
fn a_cart_is_ordered_once_whatever_the_keys() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 10);
    put(&mut market, anna(), item, 2).unwrap();
    let same: Vec<_> = (0..5)
        .map(|_| market.ask(|txn| check_out(txn, &anna(), "same", None, &Method::Direct)))
        .collect();
    let others: Vec<_> = ["a", "b", "c", "d"]
        .into_iter()
        .map(|key| market.ask(move |txn| check_out(txn, &anna(), key, None, &Method::Direct)))
        .collect();
    market.settle();
    let ids: Vec<OrderId> = same.iter().map(|it| it.recv().unwrap().unwrap().id).collect();
    assert!(ids.iter().all(|id| *id == ids[0]));
    for answer in others {
        let error = answer.recv().unwrap().unwrap_err();
        assert!(error.to_string().contains(ids[0].as_str()), "{error}");
    }
    let report = market.assert_sound();
    assert_eq!((report.orders, report.sold), (1, 2));
}

#[test]
fn a_higher_price_is_confirmed_and_a_lower_one_taken() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 10);
    let reprice = |market: &mut Market, cents| {
        let change = Change { price: Some(cents), ..Change::default() };
        market.run(move |txn| update(txn, &shop(), item, &change)).unwrap();
    };
    put(&mut market, anna(), item, 1).unwrap();
    reprice(&mut market, 1_500);
    let error = order(&mut market, anna(), "a", None, Method::Direct).unwrap_err();
    assert!(error.to_string().contains("$10 is now $15, confirm"), "{error}");
    market.run(|txn| agree(txn, &anna())).unwrap();
    let first = order(&mut market, anna(), "a", None, Method::Direct).unwrap();
    assert_eq!(first.total().minor, 1_500);
    put(&mut market, anna(), item, 1).unwrap();
    reprice(&mut market, 800);
    let second = order(&mut market, anna(), "b", None, later()).unwrap();
    // A payment is pending: the agreed price stands.
    reprice(&mut market, 2_000);
    paid(&mut market, &anna(), &second.id, "p", 800);
    let second: Order = market.database.get(&(anna(), second.id)).unwrap();
    assert_eq!((second.total().minor, second.pay), (800, Pay::Paid));
    market.assert_sound();
}

#[test]
fn a_removed_item_is_told_of_and_old_orders_keep_it() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 10);
    put(&mut market, ben(), item, 1).unwrap();
    let old = order(&mut market, ben(), "a", None, Method::Direct).unwrap();
    put(&mut market, anna(), item, 1).unwrap();
    market.run(move |txn| withdraw(txn, &shop(), item)).unwrap();
    let error = order(&mut market, anna(), "a", None, Method::Direct).unwrap_err();
    assert!(error.to_string().contains("Lamp (item 1) is no longer sold"), "{error}");
    let old: Order = market.database.get(&(ben(), old.id)).unwrap();
    assert_eq!((&*old.lines[0].name, old.total().minor), ("Lamp", 1_000));
    market.assert_sound();
}

#[test]
fn messages_about_payments_come_early_late_twice_or_never() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 1);
    // The payment arrives before the order, and twice.
    put(&mut market, anna(), item, 1).unwrap();
    let early = OrderId::of(&anna(), "early");
    paid(&mut market, &anna(), &early, "p1", 1_000);
    paid(&mut market, &anna(), &early, "p1", 1_000);
    let first = order(&mut market, anna(), "early", None, later()).unwrap();
    assert_eq!(first.pay, Pay::Paid);
    paid(&mut market, &anna(), &early, "p1", 1_000);
    assert_eq!(stock(&market, item), 0);
    // No payment arrives: the goods are released, and sold to another buyer.
    let id = (anna(), early);
    market.run(move |txn| cancel(txn, &anna(), &id)).unwrap();
    put(&mut market, anna(), item, 1).unwrap();
    let never = order(&mut market, anna(), "never", None, later()).unwrap();
    put(&mut market, ben(), item, 1).unwrap_err();
    market.now = market.now.after(HOLD);
    put(&mut market, ben(), item, 1).unwrap();
    order(&mut market, ben(), "b", None, Method::Direct).unwrap();
    // A late payment is refunded.
    paid(&mut market, &anna(), &never.id, "p2", 1_000);
    let never: Order = market.database.get(&(anna(), never.id)).unwrap();
    assert_eq!((never.pay, never.payments[0].back), (Pay::Off, 1_000));
    let refunds = market.database.records.keys();
    assert_eq!(refunds.filter(|key| key.starts_with(REFUNDS)).count(), 2);
    assert_eq!(market.assert_sound().sold, 1);
}

#[test]
fn a_part_of_an_order_is_cancelled_and_its_money_goes_back() {
    let mut market = Market::new();
    let lamp = market.sell(&shop(), "Lamp", 5);
    let book = market.sell(&Party::account("books"), "Book", 5);
    put(&mut market, anna(), lamp, 2).unwrap();
    put(&mut market, anna(), book, 1).unwrap();
    let taken = Method::Taken {
        provider: "demo".into(),
        reference: "p".into(),
        amount: Money::new(3_000, Currency::USD),
    };
    let order = order(&mut market, anna(), "a", None, taken).unwrap();
    let id = (anna(), order.id);
    let (sent, off, both) = (id.clone(), id.clone(), id.clone());
    market.run(move |txn| ship(txn, &shop(), &sent)).unwrap();
    market.run(move |txn| cancel(txn, &Party::account("books"), &off)).unwrap();
    let error = market.run(move |txn| cancel(txn, &anna(), &both)).unwrap_err();
    assert!(error.to_string().contains("already been shipped"), "{error}");
    let order: Order = market.database.get(&id).unwrap();
    assert_eq!(order.payments[0].back, 1_000);
    assert_eq!((stock(&market, lamp), stock(&market, book)), (3, 5));
    market.assert_sound();
}

#[test]
fn a_seller_sees_what_is_to_be_sent_first_and_what_was_sent_last() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5);
    let orders = ["a", "b", "c", "d"].map(|request| {
        market.now = market.now.after(HOLD);
        put(&mut market, anna(), item, 1).unwrap();
        let order = order(&mut market, anna(), request, None, Method::Direct);
        order.unwrap().id
    });
    for order in &orders[..2] {
        let id = (anna(), order.clone());
        market.run(move |txn| ship(txn, &shop(), &id)).unwrap();
    }
    let listed = |todo| -> Vec<OrderId> {
        let prefix = Sale::prefix(&shop(), todo);
        let records = market.database.begin_with(&prefix);
        let sales = records.map(|(key, bytes)| decode::<Sale>(key, bytes).unwrap());
        sales.map(|sale| sale.order).collect()
    };
    let [a, b, c, d] = orders;
    assert_eq!(listed(Todo::Open), [c, d]);
    assert_eq!(listed(Todo::Done), [b, a]);
}

#[test]
fn wishes_are_listed_by_who_made_them() {
    let mut market = Market::new();
    for item in 1..=3 {
        market.sell(&shop(), "Lamp", 5);
        for buyer in [anna(), ben()] {
            market.run(move |txn| wish(txn, &buyer, item)).unwrap();
        }
    }
    market.run(|txn| unwish(txn, &anna(), 2)).unwrap();
    for (buyer, items) in [(anna(), &[1, 3][..]), (ben(), &[1, 2, 3])] {
        let prefix = Wish::prefix(&buyer);
        let records = market.database.begin_with(&prefix);
        let wished = records.map(|(key, _)| key[prefix.len()..].parse::<u64>().unwrap());
        assert_eq!(wished.collect::<Vec<_>>(), items, "{buyer}");
    }
    market.assert_sound();
}

#[test]
fn coupons_are_used_so_often_and_no_more() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 50);
    let coupon = Coupon {
        seller: shop(),
        off: Off::Percent(25),
        least: 1_000,
        until: None,
        uses_max: 3,
        buyer_uses_max: 1,
        used: 0,
        pending: Vec::new(),
    };
    market.run(move |txn| issue(txn, "summer", &coupon)).unwrap();
    let buyers: Vec<Party> = (0..10).map(|n| Party::account(&format!("b{n}"))).collect();
    for buyer in &buyers {
        put(&mut market, buyer.clone(), item, 1).unwrap();
    }
    let answers: Vec<_> = buyers
        .iter()
        .map(|buyer| {
            let buyer = buyer.clone();
            let rule = move |txn: &mut Transaction<'_>| {
                check_out(txn, &buyer, "a", Some("Summer"), &Method::Direct)
            };
            market.ask(rule)
        })
        .collect();
    market.settle();
    let orders: Vec<Order> = answers.iter().filter_map(|it| it.recv().unwrap().ok()).collect();
    assert_eq!(orders.len(), 3);
    assert!(orders.iter().all(|order| order.total().minor == 750));
    put(&mut market, buyers[0].clone(), item, 1).unwrap();
    let again = order(&mut market, buyers[0].clone(), "b", Some("SUMMER"), Method::Direct);
    assert!(again.unwrap_err().to_string().contains("used"));
    market.assert_sound();
}

fn half() -> Coupon {
    Coupon {
        seller: shop(),
        off: Off::Percent(50),
        least: 0,
        until: None,
        uses_max: 1,
        buyer_uses_max: 1,
        used: 0,
        pending: Vec::new(),
    }
}

#[test]
fn a_coupon_takes_something_off_at_least_once_and_has_a_plain_code() {
    type Change = fn(&mut Coupon);
    let dollars = |cents| Off::Amount(Money::new(cents, Currency::USD));
    let mut market = Market::new();
    let mut ask = |code: &str, change: Change, off: Option<Off>| {
        let mut coupon = half();
        coupon.off = off.unwrap_or(coupon.off);
        change(&mut coupon);
        let code = code.to_owned();
        market.run(move |txn| issue(txn, &code, &coupon))
    };
    let as_it_is: Change = |_| {};
    let long = "x".repeat(200);
    for (code, off) in [
        (&*long, None),
        ("a-b_1", None),
        ("p1", Some(Off::Percent(1))),
        ("p100", Some(Off::Percent(100))),
        ("c1", Some(dollars(1))),
    ] {
        assert_eq!(ask(code, as_it_is, off), Ok(()), "{code}");
    }
    assert!(matches!(ask("C1", as_it_is, None), Err(Refusal::Exists(_))));
    let plain = "a coupon code must consist of letters and digits";
    for code in ["", " ", "a b", "a%", &format!("{long}x")] {
        let error = ask(code, as_it_is, None).unwrap_err();
        assert!(error.to_string().contains(plain), "{code}: {error}");
    }
    for (change, off) in [
        (as_it_is, Some(Off::Percent(0))),
        (as_it_is, Some(Off::Percent(101))),
        (as_it_is, Some(dollars(0))),
        (|it| it.uses_max = 0, None),
        (|it| it.buyer_uses_max = 0, None),
        (|it| it.least = -1, None),
    ] {
        let error = ask("new", change, off).unwrap_err();
        assert!(error.to_string().contains("at least one use"), "{error}");
    }
}

#[test]
fn a_coupon_counts_as_used_while_a_payment_is_awaited() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 50);
    market.run(|txn| issue(txn, "half", &half())).unwrap();
    let use_it = |market: &mut Market, buyer: Party, request| {
        put(market, buyer.clone(), item, 1).unwrap();
        order(market, buyer, request, Some("half"), later())
    };
    // Cancelling the order frees the coupon.
    let id = (anna(), use_it(&mut market, anna(), "a").unwrap().id);
    let error = use_it(&mut market, ben(), "a").unwrap_err();
    assert!(error.to_string().contains("it was used up"), "{error}");
    market.run(move |txn| cancel(txn, &anna(), &id)).unwrap();
    // The same holds for an unpaid order, to the second.
    use_it(&mut market, ben(), "b").unwrap();
    market.now = market.now.after(HOLD - Duration::from_millis(1));
    use_it(&mut market, anna(), "c").unwrap_err();
    market.now = market.now.after(Duration::from_millis(1));
    let last = use_it(&mut market, anna(), "d").unwrap();
    paid(&mut market, &anna(), &last.id, "p", 500);
    market.now = market.now.after(HOLD);
    use_it(&mut market, ben(), "e").unwrap_err();
    market.assert_sound();
}

#[test]
fn a_coupon_is_for_its_sellers_goods_in_its_currency_until_it_ends() {
    let mut market = Market::new();
    let lamp = market.sell(&shop(), "Lamp", 50);
    let book = market.sell(&Party::account("books"), "Book", 50);
    let end = market.now.after(HOLD);
    let coupon = Coupon {
        off: Off::Amount(Money::new(2_500, Currency::USD)),
        least: 2_000,
        until: Some(end),
        uses_max: 9,
        buyer_uses_max: 9,
        ..half()
    };
    let yen = Coupon { off: Off::Amount(Money::new(500, "JPY".parse().unwrap())), ..half() };
    market.run(move |txn| issue(txn, "off", &coupon)).unwrap();
    market.run(move |txn| issue(txn, "yen", &yen)).unwrap();
    put(&mut market, anna(), lamp, 1).unwrap();
    put(&mut market, anna(), book, 3).unwrap();
    let ask = |market: &mut Market, code| order(market, anna(), code, Some(code), Method::Direct);
    let error = ask(&mut market, "off").unwrap_err();
    assert!(error.to_string().contains("below its minimum"), "{error}");
    let error = ask(&mut market, "yen").unwrap_err();
    assert!(error.to_string().contains("another currency"), "{error}");
    put(&mut market, anna(), lamp, 2).unwrap();
    let now = market.now;
    market.now = end;
    let error = ask(&mut market, "off").unwrap_err();
    assert!(error.to_string().contains("it has expired"), "{error}");
    market.now = now;
    // The discount is capped at the goods' price, and excludes other sellers' goods.
    let order = ask(&mut market, "off").unwrap();
    let off: Vec<_> = order.lines.iter().map(|line| (line.item, line.off)).collect();
    assert_eq!(off, [(lamp, 2_000), (book, 0)]);
    market.assert_sound();
}

#[test]
fn who_bought_rates_once() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5);
    put(&mut market, anna(), item, 1).unwrap();
    let bought = order(&mut market, anna(), "a", None, Method::Direct).unwrap().id;
    let (first, second, third) = (bought.clone(), bought.clone(), bought);
    market.run(move |txn| rate(txn, &anna(), item, 4, Some(&first))).unwrap();
    market.run(move |txn| rate(txn, &anna(), item, 1, Some(&second))).unwrap_err();
    let by_other_buyer = market.run(move |txn| rate(txn, &ben(), item, 1, Some(&third)));
    assert!(matches!(by_other_buyer, Err(Refusal::Forbidden(_))), "{by_other_buyer:?}");
    market.assert_sound();
}

#[test]
fn a_cart_has_a_bounded_number_of_lines() {
    let mut market = Market::new();
    for _ in 0..100 {
        let item = market.sell(&shop(), "Lamp", 5);
        put(&mut market, anna(), item, 1).unwrap();
    }
    let item = market.sell(&shop(), "Lamp", 5);
    let error = put(&mut market, anna(), item, 1).unwrap_err();
    assert_eq!(error.to_string(), "a cart has at most 100 lines");
    // Lines already in the cart can still be changed.
    put(&mut market, anna(), 1, 2).unwrap();
    put(&mut market, anna(), 2, 0).unwrap();
    put(&mut market, anna(), item, 1).unwrap();
}

#[test]
fn to_take_out_what_is_not_in_a_cart_leaves_no_trace() {
    let mut market = Market::new();
    market.sell(&shop(), "Lamp", 5);
    // There is no such item.
    put(&mut market, anna(), 2, 0).unwrap();
    assert_eq!(market.database.get::<Shelf>(&2), None);
    assert_eq!(market.assert_sound().items, 1);
}

#[test]
fn an_ordered_cart_is_empty() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5);
    put(&mut market, anna(), item, 5).unwrap();
    order(&mut market, anna(), "a", None, Method::Direct).unwrap();
    assert_eq!(market.database.get::<Cart>(&anna()).unwrap().lines, []);
    let shelf = market.database.get::<Shelf>(&item).unwrap();
    assert_eq!(shelf, Shelf::default());
}
