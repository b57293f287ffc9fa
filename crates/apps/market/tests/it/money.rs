//! Random buyers, staff actions and provider failures. After each, every page, e-mail, export and
//! the ledger must state the money as the simulated provider has it.

use std::sync::Arc;

use market_proto::v1::LedgerRequest;
use parking_lot::Mutex;
use serde_json::{Value, json};
use stdx::Prng;

use crate::browser::Browser;
use crate::guests::order_as;
use crate::mail::{Smtp, queues_show, with_mail_and_stripe};
use crate::pages::{assert_shows, link};
use crate::stripe::{NO_PENDING_REFUND, send_event};
use crate::stripe_api::{Account, error};
use crate::web::{put, sell, seller};
use crate::world::Running;

const STEPS: usize = 60;
const INSTRUCTIONS: &str = "Transfer it to account 12345";

/// An order, and what the test knows of it without asking the shop. Amounts are whole dollars.
struct Placed {
    buyer: Browser,
    number: String,
    /// The staff's page.
    managed: String,
    total: i64,
    is_direct: bool,
    goods: Goods,
    /// Stripe's payment.
    payment: Option<String>,
    /// What has moved outside Stripe, to the seller and back.
    by_hand: [i64; 2],
    /// What the staff's actions and the bank have promised the buyer.
    promised: i64,
    /// The state of a dispute or a failed refund, and what the bank has taken.
    trouble: Option<(&'static str, i64)>,
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Goods {
    Open,
    Shipped,
    Cancelled,
}

struct World {
    market: Running,
    smtp: Smtp,
    stripe: Arc<Mutex<Account>>,
    staff: Browser,
    prng: Prng,
    /// The first one only marks the end of each step's e-mail.
    orders: Vec<Placed>,
    marks: usize,
}

fn dollars(text: &str) -> i64 {
    text.trim_start_matches('$').trim_end_matches(".00").parse().unwrap()
}

impl World {
    async fn place(&mut self, is_direct: bool) -> usize {
        let at = self.orders.len();
        let mut buyer = match self.prng.below(5) {
            0 => Browser::join(&self.market.web, &format!("Buyer {at} {}", self.marks)).await,
            _ => Browser::new(&self.market.web),
        };
        let units = self.prng.range(1..5);
        put(&mut buyer, "1", &units.to_string()).await;
        let page =
            order_as(&mut buyer, "kim@example.com", if is_direct { "" } else { "stripe" }).await.to;
        let number = page.strip_prefix("/orders/").unwrap().to_owned();
        let managed =
            link(&self.staff.get(&format!("/admin/orders?q={number}")).await, &number).unwrap();
        let total = 20 * i64::try_from(units).unwrap();
        self.orders.push(Placed {
            buyer,
            number,
            managed,
            total,
            is_direct,
            goods: Goods::Open,
            payment: None,
            by_hand: [0, 0],
            promised: 0,
            trouble: None,
        });
        at
    }

    /// Submits a form of the staff's page of an order, and returns the status.
    async fn act(&mut self, at: usize, typed: &[(&str, &str)]) -> u16 {
        let page = self.staff.get(&self.orders[at].managed).await;
        self.staff.submit(&page, "/desk/orders", typed).await.status
    }

    /// What was paid and what has gone back, by the provider's books and the seller's account.
    fn truth(&self, at: usize) -> [i64; 2] {
        let (order, stripe) = (&self.orders[at], self.stripe.lock());
        let sum = |objects: &[Value], field: &str| {
            let own = objects.iter().filter(|it| {
                order.payment.is_some() && it["payment_intent"].as_str() == order.payment.as_deref()
            });
            own.filter(|it| it["status"] != "failed")
                .map(|it| it[field].as_i64().unwrap() / 100)
                .sum::<i64>()
        };
        let taken = order.trouble.map_or(0, |(_, taken)| taken);
        [
            order.by_hand[0] + sum(&stripe.sessions, "amount_total"),
            order.by_hand[1] + taken + sum(&stripe.refunds, "amount"),
        ]
    }

    /// The sentence about an order's money, if `refunded` has gone back.
    fn sentence(&self, at: usize, refunded: i64) -> String {
        let (order, [paid, _]) = (&self.orders[at], self.truth(at));
        let due = if paid == 0 && order.goods != Goods::Cancelled { order.total } else { 0 };
        let back = if order.trouble.is_some_and(|it| it.1 > 0) {
            "refunded or taken back by the bank"
        } else {
            "refunded"
        };
        let amounts = [
            (paid, "paid"),
            (refunded, back),
            (order.promised - refunded, "refund pending"),
            (due, "to pay"),
        ];
        let texts = Vec::from_iter(
            amounts.iter().filter(|it| it.0 != 0).map(|(amount, what)| format!("${amount} {what}")),
        );
        format!(
            "Payment: {}.",
            if texts.is_empty() { "nothing to pay".to_owned() } else { texts.join(", ") }
        )
    }

    /// Compares everything that states an order's money with the truth. An e-mail is written before
    /// the provider is asked, when only `earlier` had gone back.
    async fn check(&mut self, at: usize, earlier: i64) {
        let [paid, refunded] = self.truth(at);
        let sentences = [refunded, earlier].map(|it| self.sentence(at, it));
        let (order, staff) = (&mut self.orders[at], &mut self.staff);
        let label = match order.trouble {
            Some((label, _)) => label,
            None if paid == 0 && order.goods == Goods::Cancelled => "nothing to pay",
            None if paid == 0 => "unpaid",
            None if order.promised > refunded => "refund pending",
            None if refunded == 0 => "paid",
            None if refunded < paid => "partly refunded",
            None => "refunded",
        };
        let page = order.buyer.get(&format!("/orders/{}", order.number)).await;
        assert_shows(&page, &sentences[0]);
        let asks_for_transfer = order.is_direct && label == "unpaid";
        assert_eq!(page.text.contains(INSTRUCTIONS), asks_for_transfer, "{}", page.text);
        assert_shows(&order.buyer.get("/orders").await, &format!("\u{b7} {label}<"));
        assert_shows(&staff.get(&order.managed).await, &sentences[0]);
        let list = format!("/admin/orders?q={}", order.number);
        assert_shows(&staff.get(&list).await, &format!("\">{label}</span>"));

        let export = staff.get(&format!("{list}&csv=yes")).await.text;
        let rows = Vec::from_iter(export.lines().skip(1).map(|row| Vec::from_iter(row.split(','))));
        let revenue: i64 = rows.iter().map(|row| dollars(row[13])).sum();
        assert_eq!(
            revenue,
            if asks_for_transfer { order.total } else { paid - order.promised },
            "{export}"
        );
        let status = match label {
            "nothing to pay" => "unpaid".to_owned(),
            label if label.contains("refund") && revenue > 0 => "paid".to_owned(),
            label => label.replace(' ', "_"),
        };
        assert!(rows.iter().all(|row| row.last() == Some(&&*status)), "{status}: {export}");

        let mut ledger =
            self.market.office().await.ledger(LedgerRequest::default()).await.unwrap().into_inner();
        let mut booked = [0, 0];
        while let Some(line) = ledger.message().await.unwrap() {
            match Vec::from_iter(line.text.split_whitespace().skip(1))[..] {
                _ if !line.text.ends_with(&order.number) => {}
                ["paid", amount, ..] => booked[0] += dollars(amount),
                ["refunded", amount, ..] => booked[1] += dollars(amount),
                ["corrected", amount, "not", what, ..] => {
                    booked[usize::from(what == "refunded")] -= dollars(amount);
                }
                _ => {}
            }
        }
        assert_eq!(booked, [paid, refunded], "the ledger of {}", order.number);
        self.check_mail(&sentences, asks_for_transfer).await;
    }

    /// Checks the e-mail of the last action, which ends at a message that the test causes.
    async fn check_mail(&mut self, sentences: &[String; 2], asks_for_transfer: bool) {
        self.marks += 1;
        let address = format!("mark{}@example.com", self.marks);
        assert_eq!(self.act(0, &[("do", "email"), ("email", &address)]).await, 303);
        loop {
            let mail = self.smtp.next().await;
            if mail.text.contains(&address) {
                return;
            }
            assert!(sentences.iter().any(|it| mail.text.contains(it)), "{sentences:?}: {mail:?}");
            let is_confirmation = mail.headers["subject"].contains("confirmed");
            assert_eq!(
                mail.text.contains(INSTRUCTIONS),
                is_confirmation && asks_for_transfer,
                "{mail:?}"
            );
        }
    }

    async fn event(&self, kind: &str, object: &Value) {
        send_event(&self.market, &json!({"type": kind, "data": {"object": object}})).await;
    }

    async fn pay(&mut self, at: usize) {
        let order = &mut self.orders[at];
        if order.is_direct {
            order.by_hand[0] = order.total;
            assert_eq!(self.act(at, &[("do", "received")]).await, 303);
        } else {
            order.buyer.get(&format!("/orders/{}/pay", order.number)).await;
            let session = self.stripe.lock().complete("paid");
            order.payment = session["payment_intent"].as_str().map(str::to_owned);
            self.event("checkout.session.completed", &session).await;
        }
    }

    /// Cancels an open order, or refunds some of a shipped one, while the provider may fail.
    async fn give_back(&mut self, at: usize) {
        let ([paid, earlier], order) = (self.truth(at), &mut self.orders[at]);
        let left = paid - order.promised;
        let fault = if order.payment.is_some() && left > 0 { self.prng.below(6) } else { 5 };
        self.stripe.lock().is_down = fault == 0;
        self.stripe.lock().next_rejection =
            (fault == 1).then(|| error(400, "charge_not_refundable"));
        let mut amount = left;
        if order.goods == Goods::Open {
            (order.goods, order.promised) = (Goods::Cancelled, paid);
            if self.prng.chance(1, 2) {
                order.buyer.post(&format!("/orders/{}/cancel", order.number), &[]).await;
            } else {
                assert_eq!(self.act(at, &[("do", "cancel")]).await, 303);
            }
        } else {
            amount = if self.prng.chance(1, 4) { left } else { left.min(7) };
            order.promised += amount;
            order.by_hand[1] += if order.is_direct { amount } else { 0 };
            let status =
                self.act(at, &[("do", "refund"), ("amount", &amount.max(1).to_string())]).await;
            assert_eq!(status == 303, left > 0, "only money that was paid can be refunded");
        }
        if fault == 0 {
            self.check(at, earlier).await;
            self.stripe.lock().is_down = false;
        }
        self.staff.wait_for("/admin/queues", NO_PENDING_REFUND).await;
        if fault == 2 {
            self.check(at, earlier).await;
            let failed = {
                let mut stripe = self.stripe.lock();
                let refund = stripe.refunds.last_mut().unwrap();
                refund["status"] = json!("failed");
                refund.clone()
            };
            self.event("refund.failed", &failed).await;
        }
        if matches!(fault, 1 | 2) {
            self.orders[at].trouble = Some(("refund failed", 0));
            self.check(at, earlier).await;
            self.orders[at].trouble = None;
            if self.prng.chance(1, 2) {
                self.refund_in_dashboard(at, amount).await;
            } else {
                let id = self.staff.get("/admin/queues").await.field("settled");
                self.staff.post("/admin/queues", &[("settled", &id)]).await;
                self.orders[at].by_hand[1] += amount;
            }
        } else if self.orders[at].is_direct && self.orders[at].goods == Goods::Cancelled {
            self.check(at, earlier).await;
            self.orders[at].by_hand[1] = paid;
            assert_eq!(self.act(at, &[("do", "returned")]).await, 303);
        }
    }

    async fn refund_in_dashboard(&self, at: usize, amount: i64) {
        let refund = self
            .stripe
            .lock()
            .refund_payment(self.orders[at].payment.as_ref().unwrap(), 100 * amount);
        self.event("refund.created", &refund).await;
    }

    async fn dispute(&mut self, at: usize) {
        let (earlier, order) = (self.truth(at)[1], &mut self.orders[at]);
        let left = order.total - order.promised;
        let mut dispute = json!({"id": format!("dp_{}", self.marks), "amount": 100 * left, "currency": "usd", "payment_intent": order.payment, "status": "needs_response"});
        (order.trouble, order.promised) = (Some(("disputed", left)), order.total);
        self.event("charge.dispute.created", &dispute).await;
        self.check(at, earlier).await;
        let order = &mut self.orders[at];
        if self.prng.chance(1, 2) {
            (order.trouble, order.promised, dispute["status"]) =
                (None, order.total - left, json!("won"));
        } else {
            (order.trouble, dispute["status"]) = (Some(("charged back", left)), json!("lost"));
            order.goods = Goods::Cancelled;
        }
        self.event("charge.dispute.closed", &dispute).await;
    }

    async fn step(&mut self) {
        let at = 1 + self.prng.index(self.orders.len() - 1 + usize::from(self.orders.len() < 4));
        if at == self.orders.len() {
            let is_direct = self.prng.chance(1, 3);
            let at = self.place(is_direct).await;
            return self.check(at, 0).await;
        }
        let ([paid, earlier], order) = (self.truth(at), &mut self.orders[at]);
        let is_at_stripe =
            order.payment.is_some() && paid - order.promised > 3 && order.by_hand[1] == 0;
        match self.prng.below(10) {
            0..=6 if paid == 0 => self.pay(at).await,
            0..=3 | 7 if order.goods == Goods::Open && (order.is_direct || paid > 0) => {
                order.goods = Goods::Shipped;
                assert_eq!(self.act(at, &[("do", "sent")]).await, 303);
            }
            4 if is_at_stripe => {
                order.promised += 3;
                self.refund_in_dashboard(at, 3).await;
            }
            5 if is_at_stripe => self.dispute(at).await,
            4 if order.is_direct && earlier == 0 => {
                order.by_hand[0] = 0;
                assert_eq!(self.act(at, &[("do", "not-received")]).await, 303);
            }
            _ => self.give_back(at).await,
        }
        self.check(at, earlier).await;
    }
}

async fn run(seed: u64) {
    let (dir, stripe) = (tempfile::tempdir().unwrap(), Arc::default());
    let Some((market, smtp)) = with_mail_and_stripe(dir.path(), &stripe).await else {
        return;
    };
    let mut shop = seller(&market, "Shop").await;
    sell(&mut shop, "Lamp", "20", "1000").await;
    shop.post("/desk/terms", &[("terms", INSTRUCTIONS)]).await;
    let mut staff = queues_show(&market, "Shop", NO_PENDING_REFUND).await;
    staff.wait_for("/admin/orders", "No orders match").await;
    let mut world = World {
        market,
        smtp,
        stripe,
        staff,
        prng: Prng::from_seed(seed),
        orders: Vec::new(),
        marks: 0,
    };
    world.place(false).await;
    for _ in 0..STEPS {
        // Few orders at a time, so that each gets far.
        world.orders.retain(|it| it.goods != Goods::Cancelled && it.promised < it.total);
        world.step().await;
    }
    world.market.assert_sound().await;
    world.market.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pages_mail_exports_and_the_ledger_agree_with_the_provider() {
    for seed in 0..3 {
        run(seed).await;
    }
}
