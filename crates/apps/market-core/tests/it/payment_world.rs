//! A shop and a model of Stripe whose events come late, twice, out of order or never.
//!
//! The world plays the shell's part with the same rules: the **Pay** button, the refund worker and
//! the reconciler. The provider keeps its own books, which outlive a restore of the shop. Once
//! everything has settled, the shop's books must equal them.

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
use market_core::stripe::refunds::{Rejection, RemoteRefund, on_dispute, on_refunds, step};
use market_core::stripe::{
    Checkout, FAILED_REFUNDS, FailedRefund, Progress, SESSIONS, State, advance, begin, on_session,
    payment_key, settle,
};
use market_core::{Batcher, Key, Moment, Money, Party, Refusal, decode};
use serde::Deserialize as _;
use serde_json::{Value, json};
use stdx::Prng;

use crate::database::{Database, Market};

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
    /// What the owner has paid the buyer outside the provider.
    by_hand: i64,
}

impl Session {
    fn refunded(&self, select: impl Fn(&Value) -> bool) -> i64 {
        self.refunds.iter().filter(|it| select(it)).map(|it| it["amount"].as_i64().unwrap()).sum()
    }

    fn disputed(&self) -> i64 {
        self.dispute.filter(|it| it.0 != "won").map_or(0, |it| it.1)
    }

    /// The provider's balance for this payment.
    fn left(&self) -> i64 {
        let back = self.refunded(|it| it["status"] == "pending");
        if self.is_paid { self.amount - back - self.disputed() } else { 0 }
    }

    fn is_processing(&self) -> bool {
        self.status == "complete" && !self.is_paid && !self.has_failed
    }

    /// A bank debit can be refunded while it is processed.
    fn refundable(&self) -> i64 {
        if self.is_processing() {
            return self.amount - self.refunded(|it| it["status"] == "pending");
        }
        self.left()
    }
}

/// The shop's records, and what the owner had paid by hand for each session.
pub(crate) struct Backup(Database, Vec<i64>);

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
    /// Set once no more orders are placed or paid.
    is_closed: bool,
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
            is_closed: false,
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
        let is_delayed = session.is_processing();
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
        if amount > session.refundable() {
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

    /// Ends the newest refund as `failed` or `canceled`, which returns its money to the balance.
    pub(crate) fn end_refund(&mut self, at: usize, status: &'static str) {
        let newest = self.sessions[at].refunds.last_mut();
        if let Some(refund) = newest.filter(|it| it["status"] == "pending") {
            refund["status"] = json!(status);
            let event = Event::Refund(refund.clone());
            self.count(status);
            self.emit(at, event);
        }
    }

    pub(crate) fn lose_webhooks(&mut self) {
        self.webhooks.clear();
    }

    pub(crate) fn dispute(&mut self, at: usize, status: &'static str) {
        let session = &mut self.sessions[at];
        let amount = match (session.dispute, status) {
            (None, "needs_response") if session.left() > session.by_hand => {
                session.left() - session.by_hand
            }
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
                if refund.is_news_to(&self.get(&id)) {
                    self.sync_refunds(at);
                }
                assert!(!refund.is_news_to(&self.get(&id)));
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

    fn listed(&self, at: usize) -> Vec<RemoteRefund> {
        Vec::deserialize(json!(self.sessions[at].refunds)).unwrap()
    }

    fn sync_refunds(&mut self, at: usize) {
        let (id, listed) = (self.sessions[at].order.clone(), self.listed(at));
        let apply = move |txn: &mut market_core::Transaction<'_>| {
            on_refunds(txn, &id, &listed).map(|()| txn.has_writes())
        };
        self.market.run(apply.clone()).unwrap();
        assert!(!self.market.run(apply).unwrap(), "a repeated list changes nothing");
    }

    pub(crate) fn backup(&self) -> Backup {
        Backup(self.market.database.clone(), self.sessions.iter().map(|it| it.by_hand).collect())
    }

    /// Restores the shop, which then reads all events, as at every start.
    pub(crate) fn restore(&mut self, Backup(database, by_hand): Backup) {
        (self.market.database, self.market.desk) = (database, Batcher::new("restored"));
        // No provider knows of a payment by hand, so the owner has to record it again.
        self.sessions.iter_mut().zip(by_hand).for_each(|(it, by_hand)| it.by_hand = by_hand);
        self.wait(Duration::from_mins(1));
        self.log.clone().into_iter().for_each(|(at, event)| self.apply(at, event));
    }

    /// Presses the button of each failed refund of a session. Returns what was still owed.
    pub(crate) fn mark_settled(&mut self, at: usize) -> i64 {
        self.sync_refunds(at);
        let records = self.market.database.begin_with(FAILED_REFUNDS);
        let names: Vec<_> =
            records.map(|(key, _)| key[FAILED_REFUNDS.len()..].to_owned()).collect();
        let mut owed = 0;
        for name in names {
            let failed: FailedRefund = self.market.database.get(&*name).unwrap();
            if *failed.refund.reference == *format!("pi_{at}") {
                owed += if failed.is_settled { 0 } else { failed.refund.amount.minor };
                self.market.run(move |txn| settle(txn, &name)).unwrap();
            }
        }
        owed
    }

    /// The sum of the export's `amount` column.
    pub(crate) fn revenue(&self, id: &Id) -> i64 {
        let order = self.get(id);
        let csv: String = order.sellers().iter().map(|it| rows(&id.0, &order, it.0)).collect();
        let amount =
            |row: &str| row.split(',').nth(13).unwrap().replace('.', "").parse::<i64>().unwrap();
        csv.lines().map(amount).sum()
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
            by_hand: 0,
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
                let listed = self.listed(at);
                let (key, rejected) = (key.clone(), rejection.take());
                let next = self.market.run(move |txn| step(txn, &key, &listed, rejected.as_ref()));
                let Some(request) = next.unwrap() else {
                    break;
                };
                if pass == 0 && self.prng.chance(self.trouble, 12) && self.refund_as_owner(at, 100)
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

    /// Refunds in the Dashboard, unless the owner has already paid that money by hand.
    fn refund_as_owner(&mut self, at: usize, amount: i64) -> bool {
        let session = &self.sessions[at];
        // The same amount again would count as the repetition of a settled refund.
        session.by_hand == 0 && amount > 0 && self.refund(at, amount, None).is_ok()
    }

    /// Repeats a failed refund in the Dashboard, or pays it by hand.
    fn act_on_failure(&mut self) {
        let failed = self.failed_refunds();
        let Some(FailedRefund { refund, .. }) = self.prng.choose(&failed) else {
            return;
        };
        let at: usize = refund.reference[3..].parse().unwrap();
        let is_repeated = self.prng.chance(1, 2) && self.refund_as_owner(at, refund.amount.minor);
        if is_repeated {
            self.count("repeated refund");
        }
        // Only Stripe's page shows a dispute whose webhook is late.
        if self.sessions[at].dispute.is_none() && self.prng.chance(1, 2) {
            self.sessions[at].by_hand += self.mark_settled(at);
            self.count("settled");
        }
    }

    fn act_in_shop(&mut self) {
        let id =
            self.orders[self.orders.len() - 1 - self.prng.index(self.orders.len().min(6))].clone();
        let order = self.get(&id);
        let seller = self.prng.choose(&order.lines).unwrap().seller.clone();
        let (action, key) = (self.prng.below(10), id.clone());
        let shown = order.refunds_of(&seller).count();
        let request = Request { shown, amount: 300, ..Request::default() };
        if self.is_closed && !order.is_settled() {
            return;
        }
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
        match self.prng.below(14) {
            0..6 => {
                let change = *self.prng.choose(&changes).unwrap();
                self.change_session(at, change);
            }
            6 | 7 => {
                let amount = *self.prng.choose(&[300, self.sessions[at].refundable()]).unwrap();
                if self.refund_as_owner(at, amount) && self.sessions[at].is_processing() {
                    self.count("refunded debit");
                }
            }
            8 | 9 => self.end_refund(at, "failed"),
            10 => self.end_refund(at, "canceled"),
            _ => {
                let status = *self.prng.choose(&["needs_response", "won", "lost"]).unwrap();
                self.dispute(at, status);
            }
        }
    }

    fn step(&mut self) {
        match self.prng.below(42) {
            0..3 if !self.is_closed => {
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
            39.. => self.act_on_failure(),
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

    /// `was_restored` if the shop may have forgotten refunds that it had granted.
    fn check_balance(&mut self, id: &Id, was_restored: bool) {
        let order = self.get(id);
        let sessions: Vec<_> =
            self.sessions.iter().filter(|it| it.order == *id && it.is_paid).collect();
        assert!(sessions.len() <= 1, "paid twice: {order:?}");
        let Some(session) = sessions.first() else {
            assert!(!order.is_settled(), "goods without money: {order:?}");
            return;
        };
        let is_goodwill = |it: &Value| !is_own(it) && it["status"] != "canceled";
        let was_refunded = session.refunded(|it| !is_own(it)) > 0 || session.dispute.is_some();
        let is_explained = self.abandoned.contains(id) || was_refunded;
        assert!(order.pay == Pay::Paid || is_explained, "lost its goods: {order:?}");
        let queued = self.failed_refunds().into_iter().filter(|it| it.refund.order == id.1);
        let queued: Vec<Money> = queued.map(|it| it.refund.amount).collect();
        let owed: i64 = queued.iter().map(|it| it.minor).sum();
        assert_eq!(order.failed_refunds().iter().map(|it| it.minor).sum::<i64>(), owed);
        let kept = session.left() - session.by_hand - owed;
        let worth =
            if order.is_settled() { order.remaining().minor - order.refunded().minor } else { 0 };
        // The buyer gets all that was granted, and more only by the owner's or the bank's decision.
        let others = session.refunded(|it| is_goodwill(it) || was_restored) + session.disputed();
        assert!(((worth - others).max(0)..=worth).contains(&kept), "{kept} {order:?} {session:?}");
        let is_open = order.sellers().iter().any(|it| it.1 == PartState::Open);
        assert!(kept > 0 || !is_open || !order.is_settled(), "to ship for nothing: {order:?}");
        assert_eq!(self.revenue(id), kept, "{order:?} {session:?}");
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
        for was_restored in [false, true] {
            if was_restored {
                (world.is_closed, world.trouble) = (true, 2);
                (0..40).for_each(|_| world.step());
                let backup = world.backup();
                (0..100).for_each(|_| world.step());
                world.restore(backup);
                (0..60).for_each(|_| world.step());
            }
            world.settle();
            world.market.assert_sound();
            for id in world.orders.clone() {
                world.check_balance(&id, was_restored);
                seen.extend(world.get(&id).details.has_lapsed.then_some("lapse"));
            }
        }
        seen.extend(world.seen.into_keys());
    }
    let expected = "all returned, amount_too_large, canceled, card, charge_disputed, \
        crossed refund, dashboard refund, debit, debit fails, debit succeeds, expiry, failed, lapse, \
        lost, lost reply, needs_response, order, overtaken payment, own refund, refunded debit, \
        repeated refund, sale, settled, sold out, won";
    assert_eq!(Vec::from_iter(seen).join(", "), expected);
}
