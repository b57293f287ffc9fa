//! Declined payments, cancellations, ended holds, and the boundary between gRPC and the web shop.

use core::time::Duration;

use market_core::cart::{Cart, add, check_out, set};
use market_core::coupon::{Coupon, Off, end, issue};
use market_core::delivery::cancel;
use market_core::goods::{Change, Item, Rating, update};
use market_core::notice::News;
use market_core::order::{Method, Order, OrderId, Pay, Purchase, Wanted};
use market_core::payment::{Event, Message, REFUNDS, on_message, renew};
use market_core::reserved::{RESERVED, resolve};
use market_core::wish::{FanId, rate, tell, wish};
use market_core::{Party, Refusal, classic};

use crate::database::{Market, party};

const HOLD: Duration = Duration::from_secs(600);

pub(crate) fn anna() -> Party {
    Party::account("anna")
}

fn ben() -> Party {
    Party::account("ben")
}

pub(crate) fn shop() -> Party {
    Party::account("shop")
}

fn later() -> Method {
    Method::Later { provider: "demo".into(), patience: HOLD }
}

pub(crate) fn put(market: &mut Market, buyer: Party, item: u64, count: i64) -> Result<(), Refusal> {
    market.run(move |txn| set(txn, &buyer, item, count, HOLD))
}

/// Anna adds one unit to her cart and orders the cart.
pub(crate) fn buy(
    market: &mut Market,
    item: u64,
    request: &'static str,
    coupon: Option<&'static str>,
    method: Method,
) -> Order {
    put(market, anna(), item, 1).unwrap();
    let order = market.run(move |txn| check_out(txn, &anna(), request, coupon, &method));
    order.unwrap()
}

fn cancel_as(market: &mut Market, who: Party, order: &OrderId) -> Order {
    let id = (anna(), order.clone());
    market.run(move |txn| cancel(txn, &who, &id)).unwrap();
    market.assert_sound();
    market.database.get(&(anna(), order.clone())).unwrap()
}

fn report(market: &mut Market, order: &Order, event: Event) {
    let id = (anna(), order.id.clone());
    let message =
        Message { provider: "demo".into(), reference: "p".into(), event, amount: order.total() };
    market.run(move |txn| on_message(txn, &id, &message)).unwrap();
}

fn issue_half(market: &mut Market) {
    let coupon = Coupon {
        seller: shop(),
        off: Off::Percent(50),
        least: 0,
        until: None,
        uses_max: 1,
        buyer_uses_max: 1,
        used: 0,
        pending: Vec::new(),
    };
    market.run(move |txn| issue(txn, "half", &coupon)).unwrap();
}

#[test]
fn a_declined_order_keeps_its_goods_and_coupon_and_can_be_paid() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Vase", 1);
    issue_half(&mut market);
    let order = buy(&mut market, item, "a", Some("half"), later());
    for _ in 0..2 {
        report(&mut market, &order, Event::Declined);
    }
    assert_eq!(market.database.notices(&anna()).len(), 1);
    put(&mut market, ben(), item, 1).unwrap_err();
    report(&mut market, &order, Event::Paid);
    report(&mut market, &order, Event::Declined);
    let order: Order = market.database.get(&(anna(), order.id)).unwrap();
    assert_eq!((order.total().minor, order.pay), (500, Pay::Paid));
    assert_eq!(market.database.begin_with(REFUNDS).count(), 0);
    assert_eq!(market.assert_sound().sold, 1);
}

fn press_pay(market: &mut Market, order: &Order) -> Result<(), Refusal> {
    let id = (anna(), order.id.clone());
    market.run(move |txn| renew(txn, &id, HOLD))
}

#[test]
fn beginning_a_late_payment_reserves_the_goods_and_the_coupon_again() {
    let mut market = Market::new();
    let (vase, lamp) = (market.sell(&shop(), "Vase", 1), market.sell(&shop(), "Lamp", 1));
    issue_half(&mut market);
    let order = buy(&mut market, vase, "a", Some("half"), later());
    market.now = market.now.after(HOLD * 2);
    for _ in 0..2 {
        press_pay(&mut market, &order).unwrap();
    }
    market.assert_sound();
    put(&mut market, ben(), vase, 1).unwrap_err();
    put(&mut market, ben(), lamp, 1).unwrap();
    let refused = market.run(|txn| check_out(txn, &ben(), "b", Some("half"), &Method::Direct));
    assert!(refused.unwrap_err().to_string().contains("used up"));
    report(&mut market, &order, Event::Paid);
    assert_eq!(market.database.begin_with(REFUNDS).count(), 0);
    assert_eq!(market.assert_sound().sold, 1);
}

#[test]
fn a_payment_does_not_begin_once_the_coupon_is_used_elsewhere() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Vase", 5);
    issue_half(&mut market);
    let order = buy(&mut market, item, "a", Some("half"), later());
    market.now = market.now.after(HOLD * 2);
    buy(&mut market, item, "b", Some("half"), Method::Direct);
    let refusal = press_pay(&mut market, &order).unwrap_err().to_string();
    assert!(refusal.contains("the coupon of this order is no longer"), "{refusal}");
    market.assert_sound();
}

#[test]
fn cancelling_reduces_the_amount_due_and_returns_that_sellers_coupon() {
    let mut market = Market::new();
    let books = Party::account("books");
    let (lamp, book) = (market.sell(&shop(), "Lamp", 5), market.sell(&books, "Book", 5));
    issue_half(&mut market);
    let used = |market: &Market| market.database.get::<Coupon>("half").unwrap().used;
    put(&mut market, anna(), book, 1).unwrap();
    let id = buy(&mut market, lamp, "a", Some("half"), Method::Direct).id;
    let order = cancel_as(&mut market, books, &id);
    assert_eq!((order.remaining().minor, order.is_cancelled()), (500, false));
    assert_eq!(used(&market), 1);
    for _ in 0..2 {
        let order = cancel_as(&mut market, anna(), &id);
        assert_eq!((order.remaining().minor, order.is_cancelled()), (0, true));
        assert_eq!(used(&market), 0);
    }
    let again = buy(&mut market, lamp, "b", Some("half"), Method::Direct);
    assert_eq!(again.total().minor, 500);
    market.assert_sound();
}

#[test]
fn cancelling_removes_the_rating_of_that_order_only() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5);
    let [first, second] =
        ["a", "b"].map(|key| buy(&mut market, item, key, None, Method::Direct).id);
    let basis = first.clone();
    market.run(move |txn| rate(txn, &anna(), item, 2, Some(&basis))).unwrap();
    let rating = |market: &Market| market.database.get::<Item>(&item).unwrap().rating;
    cancel_as(&mut market, anna(), &second);
    assert_eq!(rating(&market), Rating { stars: 2, count: 1 });
    cancel_as(&mut market, anna(), &first);
    assert_eq!(rating(&market), Rating::default());
}

#[test]
fn only_its_seller_ends_a_coupon_and_open_orders_keep_it() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5);
    issue_half(&mut market);
    market.run(|txn| end(txn, &ben(), "half")).unwrap_err();
    let order = buy(&mut market, item, "a", Some("half"), later());
    market.run(|txn| end(txn, &shop(), "half")).unwrap();
    put(&mut market, ben(), item, 1).unwrap();
    let refused = market.run(|txn| check_out(txn, &ben(), "a", Some("half"), &Method::Direct));
    assert!(refused.unwrap_err().to_string().contains("it has expired"));
    report(&mut market, &order, Event::Paid);
    assert_eq!(market.assert_sound().sold, 1);
}

#[test]
fn changing_a_quantity_does_not_accept_a_higher_price() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5);
    put(&mut market, anna(), item, 1).unwrap();
    let dearer = Change { price: Some(2_000), ..Change::default() };
    market.run(move |txn| update(txn, &shop(), item, &dearer)).unwrap();
    put(&mut market, anna(), item, 2).unwrap();
    let refused = market.run(|txn| check_out(txn, &anna(), "a", None, &Method::Direct));
    assert!(matches!(refused, Err(Refusal::Dearer { .. })), "{refused:?}");
}

#[test]
fn adding_to_a_cart_adds() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Lamp", 5);
    for (quantity, is_added) in [(4, true), (1, true), (1, false), (-1, false), (i64::MAX, false)] {
        let outcome = market.run(move |txn| add(txn, &anna(), item, quantity, HOLD));
        assert_eq!(outcome.is_ok(), is_added, "{quantity}");
    }
    assert_eq!(market.database.get::<Cart>(&anna()).unwrap().lines[0].quantity, 5);
}

/// Does a server's background work; returns how often Ben has been told that the item is back.
fn restock_notices(market: &mut Market, item: u64) -> usize {
    market.run(move |txn| resolve(txn, item)).unwrap();
    let keys = market.database.records.keys();
    for id in keys.filter_map(|key| FanId::of_key(key)).collect::<Vec<_>>() {
        while market.run(move |txn| tell(txn, id)).unwrap() {}
    }
    let notices = market.database.notices(&ben()).into_iter();
    notices.filter(|notice| matches!(notice.news, News::Back { .. })).count()
}

#[test]
fn wishers_are_told_once_however_a_hold_ends() {
    type End = fn(&mut Market, u64);
    let ends: [(End, usize); 6] = [
        (|market, _| market.now = market.now.after(HOLD), 1),
        (|market, item| put(market, anna(), item, 0).unwrap(), 1),
        (
            |market, item| {
                let order = buy(market, item, "a", None, later());
                assert_eq!(restock_notices(market, item), 0);
                cancel_as(market, anna(), &order.id);
            },
            1,
        ),
        (
            |market, item| {
                buy(market, item, "a", None, later());
                market.now = market.now.after(HOLD);
            },
            1,
        ),
        (
            |market, item| {
                let change = Change { quantity: Some(3), ..Change::default() };
                market.run(move |txn| update(txn, &shop(), item, &change)).unwrap();
            },
            1,
        ),
        (|market, item| drop(buy(market, item, "a", None, Method::Direct)), 0),
    ];
    for (case, (end, expected)) in ends.into_iter().enumerate() {
        let mut market = Market::new();
        let item = market.sell(&shop(), "Vase", 1);
        put(&mut market, anna(), item, 1).unwrap();
        market.run(move |txn| wish(txn, &ben(), item)).unwrap();
        assert_eq!(restock_notices(&mut market, item), 0, "case {case}");
        end(&mut market, item);
        for _ in 0..2 {
            assert_eq!(restock_notices(&mut market, item), expected, "case {case}");
        }
        assert_eq!(market.database.begin_with(RESERVED).count(), 0, "case {case}");
    }
}

#[test]
fn an_item_is_bought_and_rated_only_where_it_was_listed() {
    let mut market = Market::new();
    let (web, grpc) = (market.sell(&shop(), "Lamp", 5), market.sell(&party(1), "Radio", 5));
    for (item, is_allowed) in [(web, false), (grpc, true)] {
        let purchase = Purchase {
            buyer: party(2),
            request: format!("k{item}"),
            wanted: vec![Wanted { item, quantity: 1, seen: None }],
            coupon: None,
            method: Method::Direct,
        };
        let bought = market.run(move |txn| classic::buy(txn, &purchase));
        let rated = market.run(move |txn| classic::rate(txn, &party(3), item, 1));
        assert_eq!((bought.is_ok(), rated.is_ok()), (is_allowed, is_allowed));
        assert_eq!(put(&mut market, anna(), item, 1).is_ok(), !is_allowed);
    }
    assert_eq!(market.assert_sound().sold, 1);
    assert_eq!(market.database.notices(&shop()), []);
}

#[test]
fn a_payment_for_a_withdrawn_item_is_refunded_although_units_have_come_back() {
    let mut market = Market::new();
    let item = market.sell(&shop(), "Vase", 2);
    let paid = buy(&mut market, item, "a", None, later());
    report(&mut market, &paid, Event::Paid);
    let due = buy(&mut market, item, "b", None, later());
    market.run(move |txn| market_core::goods::withdraw(txn, &shop(), item)).unwrap();
    cancel_as(&mut market, shop(), &paid.id);
    report(&mut market, &due, Event::Paid);
    let order: Order = market.database.get(&(anna(), due.id)).unwrap();
    assert_eq!(order.pay, Pay::Off);
    assert_eq!(market.database.begin_with(REFUNDS).count(), 2);
    market.assert_sound();
}

#[test]
fn an_administrator_cancels_only_the_part_that_the_buyer_sells_and_she_is_told() {
    let mut market = Market::new();
    let (own, other) = (market.sell(&anna(), "Cup", 1), market.sell(&shop(), "Vase", 1));
    put(&mut market, anna(), own, 1).unwrap();
    let order = buy(&mut market, other, "a", None, later());
    report(&mut market, &order, Event::Paid);
    let id = (anna(), order.id.clone());
    market.run(move |txn| market_core::delivery::cancel_part(txn, &ben(), &anna(), &id)).unwrap();
    let order: Order = market.database.get(&(anna(), order.id)).unwrap();
    assert_eq!(order.remaining(), order.part_total(&shop()));
    let notices = format!("{:?}", market.database.notices(&anna()));
    assert!(notices.contains("Returned"), "{notices}");
    market.assert_sound();
}
