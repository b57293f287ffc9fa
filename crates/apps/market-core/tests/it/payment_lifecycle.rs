//! Single cases from the life of a payment, with the [model of Stripe](crate::payment_world).

use core::time::Duration;

use market_core::coupon::{Coupon, Off, issue};
use market_core::delivery::{cancel, cancel_part, ship};
use market_core::goods::{Change, sell, update};
use market_core::mail::{OUTBOX, set_address};
use market_core::notice::News;
use market_core::order::{Method, PartState, Pay};
use market_core::payment::machine::Phase;
use market_core::payment::{Event, Message, on_message};
use market_core::refund::{Request, grant};
use market_core::shipping::{Rate, put_rate};
use market_core::stripe::to_amount;
use market_core::{Currency, Money, Party, Refusal};

use crate::database::goods;
use crate::orders::{anna, buy, put, shop};
use crate::payment_world::{HOLD, Id, World};

const DAY: Duration = Duration::from_hours(24);

/// A shop with `stock` units of item 1, at 10.00.
fn world(stock: i64) -> World {
    let mut world = World::new(0);
    world.market.sell(&shop(), "Lamp", stock);
    world.market.run(|txn| set_address(txn, &shop(), "shop@example.com")).unwrap();
    world
}

fn is_free(world: &mut World) -> bool {
    let other = Party::account("other");
    let is_free = put(&mut world.market, other.clone(), 1, 1).is_ok();
    put(&mut world.market, other, 1, 0).unwrap();
    is_free
}

fn paid_order(world: &mut World) -> Id {
    let id = world.order(&[(1, 1)], None).unwrap();
    let session = world.press_pay(&id).unwrap();
    world.change_session(session, "card");
    world.deliver_webhooks();
    id
}

fn cancel_order(world: &mut World, id: &Id) {
    let id = id.clone();
    world.market.run(move |txn| cancel(txn, &shop(), &id)).unwrap();
    world.work();
}

fn reprice(world: &mut World, price: i64) {
    let change = Change { price: Some(price), ..Change::default() };
    world.market.run(move |txn| update(txn, &shop(), 1, &change)).unwrap();
}

fn add_shipping(world: &mut World) {
    let rate = Rate {
        name: "Post".into(),
        countries: [].into(),
        price: Money::new(500, Currency::USD),
        per_extra_unit: 0,
        free_from: None,
    };
    world.market.run(move |txn| put_rate(txn, &shop(), None, &rate)).unwrap();
}

#[test]
fn an_unpaid_order_lapses_after_a_day_if_it_would_cost_more() {
    type Edit = fn(&mut World);
    let cases: [(Option<&str>, Edit, Duration, bool); 6] = [
        (Some("half"), |_| {}, 400 * DAY, true),
        (None, |it| reprice(it, 3_000), DAY, true),
        (None, add_shipping, DAY, true),
        (Some("half"), |it| reprice(it, 3_000), DAY - HOLD, false),
        (None, |it| reprice(it, 900), 400 * DAY, false),
        (None, |_| {}, 400 * DAY, false),
    ];
    for (case, (coupon, edit, age, lapses)) in cases.into_iter().enumerate() {
        let mut world = world(3);
        let half = Coupon {
            seller: shop(),
            off: Off::Percent(50),
            least: 0,
            until: Some(world.market.now.after(DAY)),
            uses_max: 1,
            buyer_uses_max: 1,
            used: 0,
            pending: Vec::new(),
        };
        world.market.run(move |txn| issue(txn, "half", &half)).unwrap();
        let id = world.order(&[(1, 3)], coupon).unwrap();
        edit(&mut world);
        world.wait(age);
        assert_eq!(world.press_pay(&id).is_none(), lapses, "case {case}");
        let order = world.get(&id);
        assert_eq!((order.is_cancelled(), order.details.has_lapsed), (lapses, lapses));
        world.market.assert_sound();
    }
}

#[test]
fn an_old_link_of_another_provider_does_not_buy_at_the_old_price() {
    let mut world = world(1);
    let method = Method::Later { provider: "bank".into(), patience: HOLD };
    let order = buy(&mut world.market, 1, "key", None, method);
    reprice(&mut world, 3_000);
    world.wait(400 * DAY);
    let (id, amount) = ((anna(), order.id.clone()), order.total());
    let paid =
        Message { provider: "bank".into(), reference: "p".into(), event: Event::Paid, amount };
    world.market.run(move |txn| on_message(txn, &id, &paid)).unwrap();
    let order = world.get(&(anna(), order.id));
    assert_eq!((order.pay, order.payments[0].back), (Pay::Off, 1_000));
    assert_eq!(world.market.assert_sound().sold, 0);
}

#[test]
fn a_bank_debit_keeps_its_goods_and_its_price_until_it_is_decided() {
    for (result, phase) in [("debit succeeds", Phase::Paid), ("debit fails", Phase::Unpaid)] {
        let mut world = world(1);
        let id = world.order(&[(1, 1)], None).unwrap();
        let session = world.press_pay(&id).unwrap();
        world.change_session(session, "debit");
        reprice(&mut world, 3_000);
        for _ in 0..4 {
            world.reconcile_sessions();
            world.wait(14 * DAY);
            assert_eq!(
                (is_free(&mut world), Phase::of(&world.get(&id))),
                (false, Phase::Processing)
            );
        }
        assert_eq!(world.press_pay(&id), None);
        world.change_session(session, result);
        world.reconcile_sessions();
        world.deliver_webhooks();
        world.wait(HOLD);
        assert_eq!(
            (is_free(&mut world), Phase::of(&world.get(&id))),
            (phase == Phase::Unpaid, phase)
        );
    }
}

#[test]
fn the_reservation_lasts_as_long_as_the_session() {
    for pays in [true, false] {
        let mut world = world(1);
        let id = world.order(&[(1, 1)], None).unwrap();
        let session = world.press_pay(&id).unwrap();
        assert_eq!(world.press_pay(&id), Some(session));
        world.wait(Duration::from_mins(34));
        assert!(!is_free(&mut world));
        if pays {
            world.change_session(session, "card");
        }
        world.wait(Duration::from_mins(2));
        assert!(!is_free(&mut world), "the shop does not know the result yet");
        world.reconcile_sessions();
        assert_eq!((world.get(&id).is_settled(), is_free(&mut world)), (pays, !pays));
    }
}

#[test]
fn a_cancellation_refunds_only_what_the_dashboard_has_not() {
    for is_reported in [true, false] {
        let mut world = world(1);
        let id = paid_order(&mut world);
        world.refund(0, 300, None).unwrap();
        if is_reported {
            world.deliver_webhooks();
            assert_eq!(world.get(&id).refundable(&shop()).minor, 700);
        }
        cancel_order(&mut world, &id);
        assert_eq!((world.own_refunds(0), world.failed_refunds()), (vec![700], vec![]));
        world.market.assert_sound();
    }
}

#[test]
fn a_full_refund_in_the_dashboard_cancels_what_is_not_shipped() {
    let mut world = world(1);
    let id = paid_order(&mut world);
    world.refund(0, 1_000, None).unwrap();
    world.deliver_webhooks();
    world.work();
    assert!(world.get(&id).is_cancelled() && is_free(&mut world));
    assert_eq!((world.own_refunds(0), world.failed_refunds()), (vec![], vec![]));
}

#[test]
fn a_disputed_payment_is_refunded_only_if_the_shop_wins() {
    for (is_reported, result) in [(true, "won"), (true, "lost"), (false, "won"), (false, "lost")] {
        let mut world = world(1);
        let id = paid_order(&mut world);
        world.dispute(0, "needs_response");
        if is_reported {
            world.deliver_webhooks();
        }
        cancel_order(&mut world, &id);
        assert_eq!(Phase::of(&world.get(&id)), Phase::Disputed);
        world.deliver_webhooks();
        let mails = world.market.database.begin_with(OUTBOX);
        let mails: Vec<_> = mails.map(|(_, it)| String::from_utf8_lossy(it)).collect();
        assert!(mails.len() == 1 && mails[0].contains("is disputed"), "{mails:?}");
        world.dispute(0, result);
        world.deliver_webhooks();
        world.work();
        let refunds = Vec::from_iter((result == "won").then_some(1_000));
        assert_eq!((world.own_refunds(0), world.failed_refunds()), (refunds, vec![]));
        world.market.assert_sound();
    }
}

#[test]
fn each_part_is_rounded_down_to_what_stripe_can_charge_and_refund() {
    for (code, price, total) in [("KWD", 5_125, 10_240), ("RWF", 70_050, 140_000), ("USD", 5, 10)] {
        // As a record stores it: RWF is then in hundredths.
        let currency = serde_json::from_value(code.into()).unwrap();
        let (mut world, price) = (World::new(0), Money::new(price, currency));
        for seller in [shop(), anna()] {
            let mut goods = goods("Lamp", 1, 1);
            goods.price = price;
            world.market.run(move |txn| sell(txn, &seller, &goods)).unwrap();
        }
        let id = world.order(&[(1, 1), (2, 1)], None).unwrap();
        let amount = world.get(&id).total();
        assert_eq!(amount.minor, total);
        to_amount(world.get(&id).part_total(&shop())).unwrap();
        let paid = Message {
            provider: "stripe".into(),
            reference: "p".into(),
            event: Event::Paid,
            amount,
        };
        let refunded = world.market.run(move |txn| {
            on_message(txn, &id, &paid)?;
            ship(txn, &shop(), &id)?;
            grant(txn, &shop(), &id, &Request { amount: 5, ..Request::default() })
        });
        assert_eq!(matches!(refunded, Err(Refusal::Invalid(_))), code != "USD", "{refunded:?}");
        world.market.assert_sound();
    }
}

fn shipped_order(world: &mut World) -> Id {
    let id = paid_order(world);
    let key = id.clone();
    world.market.run(move |txn| ship(txn, &shop(), &key)).unwrap();
    id
}

fn credit(world: &mut World, id: &Id, amount: i64) {
    let (id, shown) = (id.clone(), world.get(id).details.refunds.len());
    let request = Request { shown, amount, ..Request::default() };
    world.market.run(move |txn| grant(txn, &shop(), &id, &request)).unwrap();
    world.work();
}

/// A paid order of 30.00 from the shop and 10.00 from Anna.
fn order_of_two_parts(world: &mut World) -> Id {
    world.market.sell(&anna(), "Bulb", 1);
    let id = world.order(&[(1, 3), (2, 1)], None).unwrap();
    let session = world.press_pay(&id).unwrap();
    world.change_session(session, "card");
    world.deliver_webhooks();
    id
}

fn cancel_part_of(world: &mut World, seller: Party, id: &Id) {
    let id = id.clone();
    world.market.run(move |txn| cancel_part(txn, &seller, &seller, &id)).unwrap();
    world.work();
}

fn owed(world: &World) -> Vec<i64> {
    world.failed_refunds().iter().map(|it| it.refund.amount.minor).collect()
}

fn was_told(world: &World, id: &Id, text: &str) -> bool {
    let mut notices = world.market.database.notices(&id.0).into_iter();
    notices.any(|it| matches!(it.news, News::Order { what, .. } if what.contains(text)))
}

#[test]
fn a_failed_refund_that_is_repeated_in_the_dashboard_counts_once() {
    for steps in ["repeat hear mark", "repeat mark hear", "mark repeat hear", "repeat hear"] {
        let mut world = world(1);
        let id = shipped_order(&mut world);
        credit(&mut world, &id, 600);
        world.end_refund(0, "failed");
        world.deliver_webhooks();
        assert_eq!(owed(&world), [600]);
        for step in steps.split(' ') {
            match step {
                "repeat" => world.refund(0, 600, None).unwrap(),
                "hear" => world.deliver_webhooks(),
                _ => drop(world.mark_settled(0)),
            }
        }
        assert_eq!((world.revenue(&id), owed(&world)), (400, vec![]), "{steps}");
        credit(&mut world, &id, 400);
        assert_eq!(world.own_refunds(0), [600, 400], "{steps}");
        world.market.assert_sound();
    }
}

#[test]
fn a_repetition_can_be_partial_or_fail_again_and_an_earlier_refund_is_none() {
    let mut world = world(1);
    let id = shipped_order(&mut world);
    world.refund(0, 100, None).unwrap();
    credit(&mut world, &id, 600);
    world.end_refund(0, "canceled");
    world.deliver_webhooks();
    assert_eq!((world.revenue(&id), owed(&world)), (300, vec![600]));
    world.refund(0, 250, None).unwrap();
    world.deliver_webhooks();
    assert_eq!((world.revenue(&id), owed(&world)), (300, vec![350]));
    world.end_refund(0, "failed");
    world.deliver_webhooks();
    assert_eq!((world.revenue(&id), world.mark_settled(0)), (300, 600));
    world.work();
    assert_eq!((world.own_refunds(0), owed(&world)), (vec![600], vec![]));
    world.market.assert_sound();
}

#[test]
fn a_refund_for_one_part_leaves_the_other_part_open_and_paid() {
    for steps in
        ["cancel fail hear refund hear", "cancel fail lose refund hear", "refund hear cancel"]
    {
        let mut world = world(3);
        let id = order_of_two_parts(&mut world);
        for step in steps.split(' ') {
            match step {
                "cancel" => cancel_part_of(&mut world, shop(), &id),
                "fail" => world.end_refund(0, "failed"),
                "refund" => world.refund(0, 3_000, None).unwrap(),
                "lose" => world.lose_webhooks(),
                _ => world.deliver_webhooks(),
            }
        }
        world.work();
        assert_eq!(world.get(&id).part(&anna()), PartState::Open, "{steps}");
        assert_eq!((world.revenue(&id), owed(&world)), (1_000, vec![]), "{steps}");
        world.market.assert_sound();
    }
}

#[test]
fn the_refund_of_a_debit_in_progress_takes_effect_with_its_payment() {
    for amount in [1_000, 300] {
        let mut world = world(1);
        let id = world.order(&[(1, 1)], None).unwrap();
        world.press_pay(&id).unwrap();
        world.change_session(0, "debit");
        world.refund(0, amount, None).unwrap();
        world.deliver_webhooks();
        world.change_session(0, "debit succeeds");
        world.deliver_webhooks();
        world.work();
        assert_eq!((world.revenue(&id), world.own_refunds(0)), (1_000 - amount, vec![]));
        let is_full = amount == 1_000;
        assert_eq!((world.get(&id).is_cancelled(), is_free(&mut world)), (is_full, is_full));
        world.market.assert_sound();
    }
}

#[test]
fn a_dashboard_refund_stays_owed_if_it_fails_but_not_if_the_owner_cancels_it() {
    for (status, revenue, queue, news) in
        [("failed", 750, vec![250], "$2.50 failed"), ("canceled", 1_000, vec![], "was cancelled")]
    {
        let mut world = world(1);
        let id = shipped_order(&mut world);
        world.refund(0, 250, None).unwrap();
        world.deliver_webhooks();
        world.end_refund(0, status);
        world.deliver_webhooks();
        world.work();
        assert_eq!((world.revenue(&id), owed(&world)), (revenue, queue));
        assert!(was_told(&world, &id, news) && world.own_refunds(0).is_empty());
        world.market.assert_sound();
    }
}

#[test]
fn a_restored_shop_learns_its_own_later_refunds_and_does_not_repeat_them() {
    let mut whole = world(1);
    let id = paid_order(&mut whole);
    let backup = whole.backup();
    cancel_order(&mut whole, &id);
    whole.restore(backup);
    whole.work();
    assert!(whole.get(&id).is_cancelled());
    assert_eq!((whole.revenue(&id), whole.own_refunds(0)), (0, vec![1_000]));
    whole.market.assert_sound();

    let mut parts = world(3);
    let id = order_of_two_parts(&mut parts);
    let backup = parts.backup();
    cancel_part_of(&mut parts, anna(), &id);
    parts.restore(backup);
    assert_eq!(parts.revenue(&id), 3_000);
    cancel_part_of(&mut parts, anna(), &id);
    assert_eq!((parts.revenue(&id), parts.own_refunds(0)), (3_000, vec![1_000]));
    parts.market.assert_sound();

    let mut shipped = world(1);
    let id = shipped_order(&mut shipped);
    let backup = shipped.backup();
    credit(&mut shipped, &id, 200);
    shipped.restore(backup);
    credit(&mut shipped, &id, 200);
    assert_eq!((shipped.revenue(&id), shipped.own_refunds(0)), (600, vec![200, 200]));
    shipped.market.assert_sound();
}
