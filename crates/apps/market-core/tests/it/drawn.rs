//! Randomized markets: sales, orders, early, late, wrong and missing payments, shipping,
//! cancellations, ratings and wishes. The audit must pass after each.

use core::fmt::{Debug, Write as _};
use core::time::Duration;

use expect_test::expect_file;
use market_core::audit::Audit;
use market_core::cart::{agree, check_out, set};
use market_core::coupon::{Coupon, Off, issue};
use market_core::delivery::{cancel, ship};
use market_core::goods::{Category, Change, Goods, announce, update, withdraw};
use market_core::order::{Method, Order, OrderId};
use market_core::payment::{Event, Message, REFUNDS, on_message, refunded};
use market_core::snapshot::{Snapshot, View};
use market_core::wish::{FanId, rate, tell, unwish, wish};
use market_core::words::{send_to, set_terms};
use market_core::{
    Batcher, Commit, Currency, Entity as _, Halt, Key, Money, Party, Refusal, Transaction, member,
};
use stdx::{Fingerprint, Prng};

use crate::database::{Market, party};

const HOLD_TIMEOUT: Duration = Duration::from_secs(60);
const CODES: [&str; 3] = ["ten", "HALF", "five"];

struct Scenario {
    prng: Prng,
    market: Market,
    print: Fingerprint,
    items: u64,
    requests: u64,
    orders: Vec<(Party, OrderId)>,
    counts: [u64; 2],
}

impl Scenario {
    fn new(seed: u64) -> Self {
        Self {
            prng: Prng::from_seed(seed),
            market: Market::new(),
            print: Fingerprint::default(),
            items: 0,
            requests: 0,
            orders: Vec::new(),
            counts: [0; 2],
        }
    }

    fn number(&mut self, below: u64) -> i64 {
        i64::try_from(self.prng.below(below)).unwrap()
    }

    fn one_of(&mut self, names: [&str; 2], at: u16) -> Party {
        match self.prng.below(5) {
            0 => party(at),
            1 | 2 => Party::account(names[0]),
            _ => Party::account(names[1]),
        }
    }

    fn seller(&mut self) -> Party {
        self.one_of(["shop", "books"], 1)
    }

    fn buyer(&mut self) -> Party {
        self.one_of(["anna", "ben"], 2)
    }

    fn item(&mut self) -> u64 {
        1 + self.prng.below(self.items + 1)
    }

    fn order(&mut self) -> (Party, OrderId) {
        match self.prng.choose(&self.orders) {
            Some(order) => order.clone(),
            None => (Party::account("anna"), OrderId::typed("none")),
        }
    }

    /// Runs a rule, and adds its outcome to the fingerprint.
    fn run<T: Debug + Send + 'static>(
        &mut self,
        rule: impl FnMut(&mut Transaction<'_>) -> Result<T, Halt> + Send + 'static,
    ) -> Result<T, Refusal> {
        let outcome = self.market.run(rule);
        self.counts[usize::from(outcome.is_err())] += 1;
        let bells = self.market.desk.take_bells();
        self.print.add(format!("{outcome:?} {bells:?}\n").as_bytes());
        outcome
    }

    fn step(&mut self) {
        let pause = self.prng.duration(Duration::ZERO..Duration::from_secs(9));
        self.market.now = self.market.now.after(pause);
        match self.prng.below(30) {
            0..4 => self.list(),
            4..6 => self.change(),
            6..12 => self.fill_cart(),
            12..18 => self.check_out(),
            18..21 => self.pay(),
            21..25 => self.deliver(),
            25 | 26 => self.wish_and_rate(),
            27 => self.issue(),
            28 => self.write(),
            _ => self.tell_wishers(),
        }
    }

    fn list(&mut self) {
        let seller = self.seller();
        let currency = if self.prng.chance(1, 8) { "JPY".parse().unwrap() } else { Currency::USD };
        let goods = Goods {
            name: format!("thing {}", self.prng.below(20)),
            category: *self.prng.choose(&[Category::Electronics, Category::Fashion]).unwrap(),
            description: "as it is".to_owned(),
            quantity: self.number(9) - 1,
            price: Money::new(self.number(3_000), currency),
        };
        if self.run(move |txn| announce(txn, &seller, &goods)).is_ok() {
            self.items += 1;
        }
    }

    fn change(&mut self) {
        let (seller, item) = (self.seller(), self.item());
        if self.prng.chance(1, 6) {
            let _refused_or_not = self.run(move |txn| withdraw(txn, &seller, item));
            return;
        }
        let change = Change {
            price: self.prng.chance(1, 2).then(|| self.number(3_000)),
            quantity: self.prng.chance(1, 2).then(|| self.number(12)),
            ..Change::default()
        };
        let _refused_or_not = self.run(move |txn| update(txn, &seller, item, &change));
    }

    fn fill_cart(&mut self) {
        let (buyer, item, quantity) = (self.buyer(), self.item(), self.number(5));
        let _refused_or_not = self.run(move |txn| set(txn, &buyer, item, quantity, HOLD_TIMEOUT));
    }

    fn check_out(&mut self) {
        let buyer = self.buyer();
        if self.prng.chance(1, 3) {
            let buyer = buyer.clone();
            self.run(move |txn| agree(txn, &buyer)).unwrap();
        }
        // Occasionally repeat an earlier request.
        if !self.prng.chance(1, 6) {
            self.requests += 1;
        }
        let request = format!("r{}", self.requests);
        let coupon = self.prng.choose(&CODES).filter(|_| !self.requests.is_multiple_of(3));
        let method = match self.prng.below(5) {
            0 | 1 => Method::Direct,
            2 => Method::Taken {
                provider: "demo".into(),
                reference: request.as_str().into(),
                amount: Money::new(self.number(3_000), Currency::USD),
            },
            _ => Method::Later { provider: "demo".into(), patience: HOLD_TIMEOUT },
        };
        self.orders.push((buyer.clone(), OrderId::of(&buyer, &request)));
        let _refused_or_not =
            self.run(move |txn| check_out(txn, &buyer, &request, coupon.copied(), &method));
    }

    /// A provider reports a payment for an existing, future or unknown order.
    fn pay(&mut self) {
        let mut id = self.order();
        if self.prng.chance(1, 5) {
            let buyer = self.buyer();
            id = (buyer.clone(), OrderId::of(&buyer, &format!("r{}", self.requests + 1)));
        }
        let order = self.market.database.get::<Order>(&id);
        let due = order.map_or(Money::new(1_000, Currency::USD), |order| order.total());
        let message = Message {
            provider: "demo".into(),
            reference: format!("p{}", self.prng.below(50)).into(),
            event: if self.prng.chance(1, 5) { Event::Declined } else { Event::Paid },
            amount: Money::new(due.minor + i64::from(self.prng.chance(1, 6)), due.currency),
        };
        let _refused_or_not = self.run(move |txn| on_message(txn, &id, &message));
    }

    fn deliver(&mut self) {
        let id = self.order();
        let seller = self.seller();
        if self.prng.chance(1, 2) {
            let _refused_or_not = self.run(move |txn| ship(txn, &seller, &id));
        } else {
            let who = if self.prng.chance(1, 2) { seller } else { id.0.clone() };
            let _refused_or_not = self.run(move |txn| cancel(txn, &who, &id));
        }
    }

    fn wish_and_rate(&mut self) {
        let (buyer, item, stars) = (self.buyer(), self.item(), self.number(7));
        let order = self.prng.chance(2, 3).then(|| self.order().1);
        let _refused_or_not = match self.prng.below(4) {
            0 => self.run(move |txn| unwish(txn, &buyer, item)),
            1 => self.run(move |txn| rate(txn, &buyer, item, stars, order.as_ref())),
            _ => self.run(move |txn| wish(txn, &buyer, item)),
        };
    }

    fn issue(&mut self) {
        let off = if self.prng.chance(1, 2) {
            Off::Percent(u8::try_from(self.prng.below(102)).unwrap())
        } else {
            Off::Amount(Money::new(self.number(1_500), Currency::USD))
        };
        let until = self.prng.duration(HOLD_TIMEOUT..20 * HOLD_TIMEOUT);
        let coupon = Coupon {
            seller: self.seller(),
            off,
            least: self.number(2_000),
            until: self.prng.chance(1, 2).then_some(self.market.now.after(until)),
            uses_max: self.prng.below(8),
            buyer_uses_max: self.prng.below(4),
            used: 0,
            pending: Vec::new(),
        };
        let code = *self.prng.choose(&CODES).unwrap();
        let _refused_or_not = self.run(move |txn| issue(txn, code, &coupon));
    }

    fn write(&mut self) {
        let (id, seller, buyer) = (self.order(), self.seller(), self.buyer());
        let _refused_or_not = match self.prng.below(3) {
            0 => self.run(move |txn| set_terms(txn, &seller, "by\r\ncheque ")),
            1 => self.run(move |txn| send_to(txn, &id, "here\tor there")),
            _ => self.run(move |txn| member::leave(txn, &buyer)),
        };
    }

    fn tell_wishers(&mut self) {
        let keys = self.market.database.records.keys();
        let tasks: Vec<FanId> = keys.filter_map(|key| FanId::of_key(key)).collect();
        for id in tasks {
            while self.run(move |txn| tell(txn, id)).unwrap() {}
        }
        // The oldest refund is paid.
        let mut keys = self.market.database.records.keys();
        if let Some(refund) = keys.find(|key| key.starts_with(REFUNDS)).cloned() {
            let key = Key::from(&*refund);
            self.run(move |txn| refunded(txn, &key)).unwrap();
            assert!(!self.market.database.records.contains_key(&refund));
        }
    }
}

/// After an intended change: `cargo xtask bless -p market-core`.
#[test]
fn drawn_lives_of_a_market_are_sound_and_go_as_they_went() {
    let mut page = String::new();
    for seed in 0..30 {
        let mut scenario = Scenario::new(seed);
        for _ in 0..20 {
            (0..20).for_each(|_| scenario.step());
            let report = scenario.market.assert_sound();
            scenario.print.add(format!("{report:?}").as_bytes());
        }
        for (key, (record, _)) in &scenario.market.database.records {
            scenario.print.add(key.as_bytes());
            scenario.print.add(record);
        }
        let ([done, refused], print) = (scenario.counts, scenario.print);
        writeln!(page, "seed {seed}: {done} done, {refused} refused, {print}").unwrap();
    }
    expect_file!["../testdata/unchanged_lives.txt"].assert_eq(&page);
}

/// Two servers take turns changing the market between the pages of an audit's listing.
#[test]
fn an_audit_sees_the_moment_of_its_snapshot_while_the_market_goes_on() {
    let mut torn = 0;
    for seed in 0..12 {
        let mut scenario = Scenario::new(seed);
        let mut other = Batcher::new("two");
        for round in 0..2 {
            (0..150).for_each(|_| scenario.step());
            let (expected, begun) = (scenario.market.assert_sound(), scenario.market.now);
            let id = format!("audit-{round}").into();
            let snapshot = Snapshot { id };
            let begin = Commit {
                put: vec![(Snapshot::key(&()), serde_json::to_vec(&snapshot).unwrap())],
                ..Commit::default()
            };
            scenario.market.database.commit(&begin).unwrap();
            let (mut view, mut listing) = (View::default(), Audit::default());
            let ledger = ["market/catalogue", "market/{journal."].map(str::to_owned);
            for prefix in ledger.into_iter().chain(Audit::prefixes()) {
                for (key, bytes) in scenario.market.database.begin_with(&prefix) {
                    view.add(key, bytes);
                    listing.add(key, bytes);
                }
                if scenario.prng.chance(1, 3) {
                    core::mem::swap(&mut scenario.market.desk, &mut other);
                    scenario.step();
                }
            }
            let end = Commit { delete: vec![Snapshot::key(&())], ..Commit::default() };
            scenario.market.database.commit(&end).unwrap();
            for (key, bytes) in scenario.market.database.begin_with(&snapshot.images()) {
                view.restore(key, bytes).unwrap();
            }
            assert_eq!(view.audit(begun), expected, "seed {seed}");
            torn += usize::from(!listing.finish(scenario.market.now).findings.is_empty());
        }
    }
    assert!(torn > 12, "only {torn} plain listings were inconsistent");
}
