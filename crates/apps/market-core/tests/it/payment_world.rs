//! A shop and a model of Stripe whose events come late, twice, out of order or never.
//!
//! The world plays the shell's part with the same rules: the **Pay** button, the refund worker and
//! the reconciler. Once everything has settled, the money at the provider must match the goods.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use market_core::cart::{check_out, set};
use market_core::delivery::{cancel, cancel_part, ship};
use market_core::goods::{Change, update};
use market_core::order::{Method, Order, OrderId, PartState, Pay};
use market_core::payment::machine::{DISPUTES, OrderRef};
use market_core::payment::{REFUNDS, Refund, renew};
use market_core::refund::{Request, grant};
use market_core::report::rows;
use market_core::stripe::refunds::{Rejection, RemoteRefund, on_dispute, on_refund, step};
use market_core::stripe::{
    Checkout, FAILED_REFUNDS, FailedRefund, Progress, SESSIONS, State, advance, begin, on_session,
    payment_key,
};
use market_core::{Key, Moment, Money, Party, Refusal, decode};
use serde::Deserialize as _;
use serde_json::{Value, json};
use stdx::Prng;

use crate::database::Market;

pub(crate) const HOLD: Duration = Duration::from_mins(30);

pub(crate) type Id = (Party, OrderId);

/// A Checkout Session with its payment.
#[derive(Clone, Debug)]
struct Session {
    order: Id,
    amount: i64,
    expires: Moment,
    status: &'static str,
    is_paid: bool,
    has_failed: bool,
    refunds: Vec<Value>,
    /// The status and the amount.
    dispute: Option<(&'static str, i64)>,
}

impl Session {
    fn refunded(&self, select: impl Fn(&Value) -> bool) -> i64 {
        self.refunds.iter().filter(|it| select(it)).map(|it| it["amount"].as_i64().unwrap()).sum()
    }

    fn disputed(&self) -> i64 {
        self.dispute.filter(|it| it.0 != "won").map_or(0, |it| it.1)
    }

    /// What the buyer has not got back. The owner pays the shop's failed refunds by hand.
    fn left(&self) -> i64 {
        let back = self.refunded(|it| it["status"] != "failed" || is_own(it));
        if self.is_paid { self.amount - back - self.disputed() } else { 0 }
    }
}

fn is_own(refund: &Value) -> bool {
    !refund["metadata"].is_null()
}

/// An event about the session at a position, as it was then.
#[derive(Clone, Debug)]
enum Event {
    Session(Session),
    Refund(Value),
    Dispute(Value, Moment),
}

pub(crate) struct World {
    pub(crate) market: Market,
    prng: Prng,
    sessions: Vec<Session>,
    /// The webhooks that are in flight, and Stripe's list of all events.
    webhooks: Vec<(usize, Event)>,
    log: Vec<(usize, Event)>,
    orders: Vec<Id>,
    /// The orders that a person cancelled before they were known to be paid.
    abandoned: BTreeSet<Id>,
    /// The chance in 12 of a lost reply, and of a refund in the Dashboard during the shop's own.
    trouble: u64,
    seen: BTreeMap<&'static str, u32>,
}

impl World {
    pub(crate) fn new(seed: u64) -> Self {
        Self {
            market: Market::new(),
            prng: Prng::from_seed(seed),
            sessions: Vec::new(),
            webhooks: Vec::new(),
            log: Vec::new(),
            orders: Vec::new(),
            abandoned: BTreeSet::new(),
            trouble: 0,
            seen: BTreeMap::new(),
        }
    }

    fn count(&mut self, what: &'static str) {
        *self.seen.entry(what).or_default() += 1;
    }

    pub(crate) fn get(&self, id: &Id) -> Order {
        self.market.database.get(id).unwrap()
    }

    pub(crate) fn order(
        &mut self,
        lines: &[(u64, i64)],
        coupon: Option<&'static str>,
    ) -> Result<Id, Refusal> {
        let (buyer, lines) = (Party::account(&format!("b{}", self.orders.len())), lines.to_vec());
        let id = self.market.run(move |txn| {
            for (item, quantity) in &lines {
                set(txn, &buyer, *item, *quantity, HOLD)?;
            }
            let method = Method::Later { provider: "stripe".into(), patience: HOLD };
            Ok((buyer.clone(), check_out(txn, &buyer, "key", coupon, &method)?.id))
        })?;
        self.orders.push(id.clone());
        Ok(id)
    }

    // The provider.

    fn emit(&mut self, at: usize, event: Event) {
        self.webhooks.push((at, event.clone()));
        self.log.push((at, event));
    }

    pub(crate) fn change_session(&mut self, at: usize, change: &'static str) {
        let session = &mut self.sessions[at];
        let is_delayed = session.status == "complete" && !session.is_paid && !session.has_failed;
        match (session.status, change) {
            ("open", "card") => (session.status, session.is_paid) = ("complete", true),
            ("open", "debit") => session.status = "complete",
            ("open", "expiry") => session.status = "expired",
            (_, "debit succeeds") if is_delayed => session.is_paid = true,
            (_, "debit fails") if is_delayed => session.has_failed = true,
            _ => return,
        }
        self.count(change);
        self.emit(at, Event::Session(self.sessions[at].clone()));
    }

    /// Creates a refund, in the Dashboard unless it has a `task`. The error is Stripe's code.
    pub(crate) fn refund(
        &mut self,
        at: usize,
        amount: i64,
        task: Option<&str>,
    ) -> Result<(), &'static str> {
        let session = &mut self.sessions[at];
        if session.disputed() > 0 {
            return Err("charge_disputed");
        }
        if amount > session.left() {
            return Err("amount_too_large");
        }
        let refund = json!({
            "id": format!("re_{at}_{}", session.refunds.len()), "amount": amount, "currency": "usd",
            "payment_intent": format!("pi_{at}"), "status": "pending",
            "metadata": task.map(|task| json!({"kontiki_refund": task})),
        });
        session.refunds.push(refund.clone());
        self.count(task.map_or("dashboard refund", |_| "own refund"));
        self.emit(at, Event::Refund(refund));
        Ok(())
    }

    fn fail_refund(&mut self, at: usize) {
        if let Some(refund) = self.sessions[at].refunds.last_mut() {
            refund["status"] = json!("failed");
            let event = Event::Refund(refund.clone());
            self.count("failed refund");
            self.emit(at, event);
        }
    }

    pub(crate) fn dispute(&mut self, at: usize, status: &'static str) {
        let session = &mut self.sessions[at];
        let amount = match (session.dispute, status) {
            (None, "needs_response") if session.left() > 0 => session.left(),
            (Some(("needs_response", amount)), "won" | "lost")
            | (Some(("lost", amount)), "won") => amount,
            _ => return,
        };
        session.dispute = Some((status, amount));
        let dispute = json!({
            "id": format!("dp_{at}"), "amount": amount, "currency": "usd",
            "payment_intent": format!("pi_{at}"), "status": status,
        });
        self.count(status);
        self.emit(at, Event::Dispute(dispute, self.market.now));
    }

    /// Moves the clock, and expires the sessions whose time is up.
    pub(crate) fn wait(&mut self, duration: Duration) {
        self.market.now = self.market.now.after(duration);
        for at in 0..self.sessions.len() {
            if self.sessions[at].expires <= self.market.now {
                self.change_session(at, "expiry");
            }
        }
    }

    /// The amounts that the shop has refunded of a session's payment.
    pub(crate) fn own_refunds(&self, at: usize) -> Vec<i64> {
        let own = self.sessions[at].refunds.iter().filter(|it| is_own(it));
        own.map(|it| it["amount"].as_i64().unwrap()).collect()
    }

    // The shell.

    fn apply_session(&mut self, at: usize, it: &Session) -> Progress {
        let session = market_core::stripe::Session {
            id: at.to_string().into(),
            status: Some(it.status.into()),
            payment_status: if it.is_paid { "paid" } else { "unpaid" }.into(),
            payment_intent: Some(format!("pi_{at}").into()),
            amount_total: Some(it.amount),
            currency: Some("usd".into()),
            url: Some("page".into()),
        };
        let (id, has_failed) = (it.order.clone(), it.has_failed);
        self.market.run(move |txn| on_session(txn, &id, &session, has_failed)).unwrap()
    }

    fn apply(&mut self, at: usize, event: Event) {
        let (session, key) = (self.sessions[at].clone(), payment_key(&format!("pi_{at}")));
        if !matches!(event, Event::Session(_))
            && self.market.database.get::<OrderRef>(&key).is_none()
        {
            self.count("overtaken payment");
            self.apply_session(at, &session);
        }
        let id = session.order;
        match event {
            Event::Session(then) => drop(self.apply_session(at, &then)),
            Event::Refund(refund) => {
                let refund = RemoteRefund::deserialize(refund).unwrap();
                self.market.run(move |txn| on_refund(txn, &id, &refund)).unwrap();
            }
            Event::Dispute(dispute, then) => {
                let dispute = serde_json::from_value(dispute).unwrap();
                let apply = move |txn: &mut market_core::Transaction<'_>| {
                    on_dispute(txn, &id, &dispute, then).map(|()| txn.has_writes())
                };
                self.market.run(apply.clone()).unwrap();
                assert!(!self.market.run(apply).unwrap(), "a repeated event changes nothing");
            }
        }
    }

    pub(crate) fn deliver_webhooks(&mut self) {
        for (at, event) in core::mem::take(&mut self.webhooks) {
            self.apply(at, event);
        }
    }

    fn sync(&mut self, id: &Id) -> Option<(usize, Progress)> {
        let State::Created(name) = self.market.database.get::<Checkout>(id)?.state else {
            return None;
        };
        let at: usize = name.parse().unwrap();
        Some((at, self.apply_session(at, &self.sessions[at].clone())))
    }

    pub(crate) fn reconcile_sessions(&mut self) {
        let unfinished = self.market.database.begin_with(SESSIONS);
        let unfinished: Vec<OrderRef> =
            unfinished.map(|(key, it)| decode(key, it).unwrap()).collect();
        for OrderRef(id) in unfinished {
            self.sync(&id).unwrap();
        }
    }

    /// Presses **Pay**, and returns the open session, if that leads to one.
    pub(crate) fn press_pay(&mut self, id: &Id) -> Option<usize> {
        let (found, key) = (self.sync(id), id.clone());
        if matches!(found, Some((_, Progress::Processing))) {
            return None;
        }
        let begun = self.market.run(move |txn| {
            renew(txn, &key, HOLD)?;
            begin(txn, &key)
        });
        let (order, checkout) = begun.ok()??;
        if let Some((at, Progress::Open(_))) = found {
            return Some(at);
        }
        let (at, key) = (self.sessions.len(), id.clone());
        self.sessions.push(Session {
            order: id.clone(),
            amount: order.total().minor,
            expires: Moment::from_millis(checkout.expires_at() * 1_000),
            status: "open",
            is_paid: false,
            has_failed: false,
            refunds: Vec::new(),
            dispute: None,
        });
        let state = State::Created(at.to_string().into());
        assert!(self.market.run(move |txn| advance(txn, &key, &checkout, &state)).unwrap());
        self.sync(id).map(|it| it.0)
    }

    /// Attempts each pending refund task once.
    pub(crate) fn work(&mut self) {
        let tasks = self.market.database.begin_with(REFUNDS);
        let tasks: Vec<(Key, Refund)> =
            tasks.map(|(key, it)| (Key::from(&**key), decode(key, it).unwrap())).collect();
        for (key, task) in tasks {
            let (at, mut rejection) = (task.reference[3..].parse::<usize>().unwrap(), None);
            for pass in 0.. {
                assert!(pass < 6, "{task:?} does not end");
                let listed =
                    Vec::<RemoteRefund>::deserialize(json!(self.sessions[at].refunds)).unwrap();
                let (key, rejected) = (key.clone(), rejection.take());
                let next = self.market.run(move |txn| step(txn, &key, &listed, rejected.as_ref()));
                let Some(request) = next.unwrap() else {
                    break;
                };
                if pass == 0
                    && self.prng.chance(self.trouble, 12)
                    && self.refund(at, 100, None).is_ok()
                {
                    self.count("crossed refund");
                }
                if let Err(code) = self.refund(at, request.amount, Some(&request.task)) {
                    self.count(code);
                    rejection = Some(Rejection {
                        request,
                        code: code.to_owned(),
                        message: code.to_owned(),
                    });
                }
                if self.prng.chance(self.trouble, 12) {
                    self.count("lost reply");
                    break;
                }
            }
        }
    }

    /// The refunds that the owner is told to pay by hand.
    pub(crate) fn failed_refunds(&self) -> Vec<FailedRefund> {
        let all = self.market.database.begin_with(FAILED_REFUNDS);
        let all = all.map(|(key, it)| decode::<FailedRefund>(key, it).unwrap());
        all.filter(|it| !it.is_settled).collect()
    }

    // The simulation.

    fn act_in_shop(&mut self) {
        let id =
            self.orders[self.orders.len() - 1 - self.prng.index(self.orders.len().min(6))].clone();
        let order = self.get(&id);
        let seller = self.prng.choose(&order.lines).unwrap().seller.clone();
        let (action, key) = (self.prng.below(10), id.clone());
        let shown = order.refunds_of(&seller).count();
        let request = Request { shown, amount: 300, ..Request::default() };
        if action < 5 {
            self.press_pay(&id);
            return;
        }
        let done = self.market.run(move |txn| match action {
            5 => cancel(txn, &key.0, &key).map(drop),
            6 => cancel_part(txn, &seller, &seller, &key).map(drop),
            7 => ship(txn, &seller, &key),
            _ => grant(txn, &seller, &key, &request).map(drop),
        });
        if done.is_ok() && !order.is_settled() {
            self.abandoned.insert(id);
        }
    }

    fn act_at_provider(&mut self) {
        let at = self.sessions.len() - 1 - self.prng.index(self.sessions.len().min(5));
        let changes = ["card", "card", "debit", "debit succeeds", "debit fails"];
        match self.prng.below(12) {
            0..6 => {
                let change = *self.prng.choose(&changes).unwrap();
                self.change_session(at, change);
            }
            6 | 7 => {
                let amount = *self.prng.choose(&[300, self.sessions[at].left().max(1)]).unwrap();
                let _refused_or_not = self.refund(at, amount, None);
            }
            8 => self.fail_refund(at),
            _ => {
                let status = *self.prng.choose(&["needs_response", "won", "lost"]).unwrap();
                self.dispute(at, status);
            }
        }
    }

    fn step(&mut self) {
        match self.prng.below(40) {
            0..3 => {
                let lines = [(1, 1), (2, 2)];
                let range = self.prng.choose(&[0..1, 1..2, 0..2]).unwrap().clone();
                let what = self.order(&lines[range], None).map_or("sold out", |_| "order");
                self.count(what);
            }
            3..12 if !self.orders.is_empty() => self.act_in_shop(),
            12..26 if !self.sessions.is_empty() => self.act_at_provider(),
            26..31 if !self.webhooks.is_empty() => {
                let at = self.prng.index(self.webhooks.len());
                // It stays in flight to come again, or is lost.
                let (session, event) = match self.prng.chance(1, 4) {
                    true => self.webhooks[at].clone(),
                    false => self.webhooks.swap_remove(at),
                };
                if self.prng.chance(2, 3) {
                    self.apply(session, event);
                }
            }
            31..34 => self.work(),
            34..38 => {
                // The reconciler runs well within the margin of a session's reservation.
                let minutes = *self.prng.choose(&[1, 9, 9, 31, 2 * 24 * 60]).unwrap();
                self.reconcile_sessions();
                self.wait(Duration::from_mins(minutes));
            }
            38 => {
                let item = 1 + self.prng.below(2);
                let shelf: market_core::goods::Shelf = self.market.database.get(&item).unwrap();
                let price = self.prng.choose(&[900, 1_000, 1_200]).copied();
                let change = Change { price, quantity: Some(shelf.stock + 2), ..Change::default() };
                let seller = Party::account(&format!("s{item}"));
                self.market.run(move |txn| update(txn, &seller, item, &change)).unwrap();
            }
            _ => {}
        }
    }

    /// Lets every payment and dispute end, and the shop catch up without webhooks.
    fn settle(&mut self) {
        for at in 0..self.sessions.len() {
            let status = *self.prng.choose(&["won", "lost"]).unwrap();
            self.dispute(at, status);
            self.change_session(at, "expiry");
            self.change_session(at, "debit succeeds");
        }
        self.trouble = 0;
        self.reconcile_sessions();
        let mut events = self.log.clone();
        events.retain(|(_, event)| !matches!(event, Event::Session(_)));
        self.prng.shuffle(&mut events);
        events.into_iter().for_each(|(at, event)| self.apply(at, event));
        (0..3).for_each(|_| self.work());
        for prefix in [REFUNDS, SESSIONS, DISPUTES] {
            assert_eq!(self.market.database.begin_with(prefix).count(), 0, "{prefix}");
        }
    }

    fn check_balance(&mut self, id: &Id) {
        let order = self.get(id);
        let sessions: Vec<_> =
            self.sessions.iter().filter(|it| it.order == *id && it.is_paid).collect();
        assert!(sessions.len() <= 1, "paid twice: {order:?}");
        let Some(session) = sessions.first() else {
            assert!(!order.is_settled(), "goods without money: {order:?}");
            return;
        };
        assert!(order.pay == Pay::Paid || self.abandoned.contains(id), "lost its goods: {order:?}");
        let by_hand = self.failed_refunds().into_iter().filter(|it| it.refund.order == id.1);
        let by_hand: i64 = by_hand.map(|it| it.refund.amount.minor).sum();
        let kept = session.amount
            - session.refunded(|it| it["status"] != "failed")
            - session.disputed()
            - by_hand;
        let worth =
            if order.is_settled() { order.remaining().minor - order.refunded().minor } else { 0 };
        let reversed =
            session.refunded(|it| !is_own(it) && it["status"] != "failed") + session.disputed();
        assert_eq!(kept, (worth - reversed).max(0), "{order:?} {session:?}");
        let is_open = order.sellers().iter().any(|it| it.1 == PartState::Open);
        assert!(kept > 0 || !is_open || !order.is_settled(), "to ship for nothing: {order:?}");
        let csv: String = order.sellers().iter().map(|it| rows(&id.0, &order, it.0)).collect();
        let amount =
            |row: &str| row.split(',').nth(13).unwrap().replace('.', "").parse::<i64>().unwrap();
        let exported = Money::new(csv.lines().map(amount).sum(), order.currency);
        assert_eq!(exported.minor, kept, "{csv}");
        self.count(if kept > 0 { "sale" } else { "all returned" });
    }
}

#[test]
fn money_and_goods_balance_whatever_the_order_of_events() {
    let mut seen = BTreeSet::new();
    for seed in 0..60 {
        let mut world = World::new(seed);
        world.trouble = 2;
        for seller in ["s1", "s2"] {
            world.market.sell(&Party::account(seller), "Lamp", 8);
        }
        for _ in 0..4 {
            (0..100).for_each(|_| world.step());
            world.market.assert_sound();
        }
        world.settle();
        world.market.assert_sound();
        for id in world.orders.clone() {
            world.check_balance(&id);
            seen.extend(world.get(&id).details.has_lapsed.then_some("lapse"));
        }
        seen.extend(world.seen.into_keys());
    }
    let expected = "all returned, amount_too_large, card, charge_disputed, crossed refund, \
        dashboard refund, debit, debit fails, debit succeeds, expiry, failed refund, lapse, lost, \
        lost reply, needs_response, order, overtaken payment, own refund, sale, sold out, won";
    assert_eq!(Vec::from_iter(seen).join(", "), expected);
}
