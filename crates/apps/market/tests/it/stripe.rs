//! Stripe Checkout, against the [stand-in](crate::stripe_api). Nothing here reaches Stripe.

use std::sync::Arc;

use hmac::{Hmac, Mac as _};
use market::{Integrations, StripeConfig};
use parking_lot::Mutex;
use serde_json::{Value, json};
use sha2::Sha256;
use tempfile::TempDir;
use tokio::task::JoinSet;

use crate::browser::{Answer, Browser};
use crate::mail::queues_show;
use crate::stripe_api::{self, Account, SECRET_KEY, error, unix_seconds};
use crate::web::{order, put, sell, seller};
use crate::world::Running;

const WEBHOOK_SECRET: &str = "whsec_local";
const COMPLETED: &str = "checkout.session.completed";
pub(crate) const NO_PENDING_REFUND: &str = "yet to accept</h2><p class=\"quiet\">None.";
const NO_FAILED_REFUND: &str = "Failed refunds</h2><p class=\"quiet\">None.";

/// A shop in which Anna has ordered one item from each seller, and not paid yet.
struct Shop {
    market: Running,
    stripe: Arc<Mutex<Account>>,
    anna: Browser,
    sellers: Vec<Browser>,
    /// The order's page.
    page: String,
    dir: TempDir,
}

pub(crate) async fn with_stripe(account: &Arc<Mutex<Account>>) -> Integrations {
    let mut config = StripeConfig::new(SECRET_KEY, WEBHOOK_SECRET);
    config.api_base = Some(stripe_api::serve(Arc::clone(account)).await);
    let mut integrations = Integrations::default();
    integrations.public_url = Some("https://shop.example/".to_owned());
    (integrations.stripe, integrations.requires_provider) = (Some(config), true);
    integrations
}

async fn post_signed(market: &Running, secret: &str, time: u64, event: &Value) -> u16 {
    let body = event.to_string();
    let mac = Hmac::<Sha256>::new_from_slice(secret.as_bytes()).unwrap();
    let signature = mac.chain_update(format!("{time}.{body}")).finalize().into_bytes();
    let header = format!("stripe-signature: t={time},v1={signature:x}\r\n");
    Browser::new(&market.web).send("POST", "/payments/stripe", &header, &body).await.status
}

pub(crate) async fn send_event(market: &Running, event: &Value) {
    assert_eq!(post_signed(market, WEBHOOK_SECRET, unix_seconds(), event).await, 204, "{event}");
}

impl Shop {
    async fn with_order(currency: &str, prices: &[&str]) -> Self {
        let (dir, stripe) = (tempfile::tempdir().unwrap(), Arc::default());
        let integrations = with_stripe(&stripe).await;
        let currency = Some(currency.parse().unwrap());
        let market = Running::start_integrated(dir.path(), currency, integrations).await;
        let mut anna = Browser::join(&market.web, "Anna").await;
        let mut sellers = Vec::new();
        for (item, price) in (1..).zip(prices) {
            let mut shop = seller(&market, &format!("Seller {item}")).await;
            assert_eq!(sell(&mut shop, "Lamp", price, "1").await.status, 303);
            put(&mut anna, &format!("{item}"), "1").await;
            sellers.push(shop);
        }
        let cart = anna.get("/cart").await.text;
        assert!(cart.contains("(Stripe)") && !cart.contains("Directly to"), "{cart}");
        assert_eq!(order(&mut anna, "direct", "", "").await.status, 409);
        let page = order(&mut anna, "key", "stripe", "").await.to;
        Self { market, stripe, anna, sellers, page, dir }
    }

    async fn pay(&mut self) -> Answer {
        self.anna.get(&format!("{}/pay", self.page)).await
    }

    async fn order_text(&mut self) -> String {
        self.anna.get(&self.page).await.text
    }

    async fn post_event(&self, secret: &str, time: u64, kind: &str, object: &Value) -> u16 {
        let event = json!({"id": "evt_1", "type": kind, "data": {"object": object}});
        post_signed(&self.market, secret, time, &event).await
    }

    async fn event(&self, kind: &str, object: &Value) {
        assert_eq!(self.post_event(WEBHOOK_SECRET, unix_seconds(), kind, object).await, 204);
    }

    /// Pays the order, and lets the webhook report it.
    async fn complete(&mut self) {
        self.pay().await;
        let session = self.stripe.lock().complete("paid");
        self.event(COMPLETED, &session).await;
    }

    async fn act_as_seller(&mut self, at: usize, action: &str) {
        let number = self.page.rsplit('/').next().unwrap();
        let fields = [("buyer", "u:Anna"), ("order", number), ("do", action)];
        assert_eq!(self.sellers[at].post("/desk/orders", &fields).await.status, 303);
    }

    /// Waits until Stripe has accepted all refunds, and returns their amounts.
    async fn refunded(&self) -> Vec<Value> {
        queues_show(&self.market, "Anna", NO_PENDING_REFUND).await;
        let account = self.stripe.lock();
        account.refunds.iter().map(|it| it["amount"].clone()).collect()
    }

    async fn restart(self) -> Self {
        self.market.stop().await;
        let integrations = with_stripe(&self.stripe).await;
        let market = Running::start_integrated(self.dir.path(), None, integrations).await;
        let anna = Browser::join(&market.web, "Anna").await;
        let sellers = vec![Browser::join(&market.web, "Seller 1").await];
        Self { market, anna, sellers, ..self }
    }

    async fn end(self) {
        self.market.assert_sound().await;
        self.market.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn clicks_share_one_session_and_only_a_signed_event_pays_once() {
    let mut shop = Shop::with_order("USD", &["12.50"]).await;
    let mut clicks = JoinSet::new();
    for _ in 0..5 {
        let (mut anna, path) = (shop.anna.clone(), format!("{}/pay", shop.page));
        clicks.spawn(async move { anna.get(&path).await.to });
    }
    assert_eq!(clicks.join_all().await, ["https://pay.example/cs_test_0"; 5]);
    // Opening the return page pays nothing.
    let back = format!("{}/paid", shop.page);
    assert_eq!(shop.anna.get(&back).await.to, shop.page);
    let session = shop.stripe.lock().complete("paid");
    assert_eq!(session["success_url"], format!("https://shop.example{back}"));
    assert_eq!((&session["amount_total"], &session["currency"]), (&json!(1_250), &json!("usd")));
    let now = unix_seconds();
    assert_eq!(shop.post_event("whsec_other", now, COMPLETED, &session).await, 403);
    assert_eq!(shop.post_event(WEBHOOK_SECRET, now - 400, COMPLETED, &session).await, 403);
    // Events of other applications and shops on the same account.
    shop.event("customer.created", &json!({"id": "cus_1"})).await;
    let mut foreign = session.clone();
    foreign["metadata"]["kontiki_order"] = json!("0000-0000-0000");
    shop.event(COMPLETED, &foreign).await;
    assert!(shop.order_text().await.contains("Pay $12.50"));
    shop.event(COMPLETED, &session).await;
    shop.event(COMPLETED, &session).await;
    assert_eq!(shop.order_text().await.matches("$12.50 paid").count(), 1);
    assert_eq!(shop.pay().await.to, shop.page);
    assert_eq!(shop.stripe.lock().sessions.len(), 1);
    assert_eq!(shop.refunded().await, [0; 0]);
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_buyer_can_pay_after_an_error_an_expiry_and_a_failed_debit() {
    let mut shop = Shop::with_order("ISK", &["900"]).await;
    shop.stripe.lock().next_rejection = Some(error(500, "api_error"));
    assert!(shop.pay().await.text.contains("unavailable"));
    assert_eq!(shop.pay().await.to, "https://pay.example/cs_test_0");
    let expired = shop.stripe.lock().expire("cs_test_0").unwrap();
    assert_eq!(expired["amount_total"], 90_000);
    assert_eq!(shop.pay().await.to, "https://pay.example/cs_test_1");
    // The late event does not close the newer session.
    shop.event("checkout.session.expired", &expired).await;
    assert_eq!(shop.pay().await.to, "https://pay.example/cs_test_1");

    let debit = shop.stripe.lock().complete("unpaid");
    shop.event(COMPLETED, &debit).await;
    assert!(shop.pay().await.text.contains("being processed"));
    shop.event("checkout.session.async_payment_failed", &debit).await;
    shop.event(COMPLETED, &debit).await;
    assert!(shop.order_text().await.contains("declined"));
    assert_eq!(shop.pay().await.to, "https://pay.example/cs_test_2");

    // No webhook arrives: the return from Stripe completes the order.
    shop.stripe.lock().complete("paid");
    assert_eq!(shop.anna.get(&format!("{}/paid", shop.page)).await.to, shop.page);
    assert!(shop.order_text().await.contains("900 ISK paid"));
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn partial_refunds_happen_once_even_if_the_reply_and_the_key_are_lost() {
    let mut shop = Shop::with_order("JPY", &["1500", "700", "900"]).await;
    shop.complete().await;
    shop.stripe.lock().is_forgetful = true;
    shop.stripe.lock().next_error = Some(error(500, "api_error"));
    shop.act_as_seller(1, "cancel").await;
    shop.act_as_seller(2, "cancel").await;
    let mut amounts = shop.refunded().await;
    amounts.sort_by_key(Value::as_i64);
    assert_eq!(amounts, [700, 900]);
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_refunds_after_shipping_are_separate_refunds() {
    let mut shop = Shop::with_order("EUR", &["10"]).await;
    shop.complete().await;
    shop.act_as_seller(0, "sent").await;
    let number = shop.page.rsplit('/').next().unwrap();
    // The second form is a repeated click on the first.
    for (earlier, amount) in [("0", "2.50"), ("0", "2.50"), ("1", "2.50"), ("2", "5")] {
        let order = [("buyer", "u:Anna"), ("order", number), ("do", "refund")];
        let refund = [("currency", "EUR"), ("refunds", earlier), ("amount", amount)];
        let answer = shop.sellers[0].post("/desk/orders", &[order, refund].concat()).await;
        assert_eq!(answer.status, 303, "{}", answer.text);
    }
    let mut amounts = shop.refunded().await;
    amounts.sort_by_key(Value::as_i64);
    assert_eq!(amounts, [250, 250, 500]);
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn cancelling_expires_the_session_or_refunds_a_payment_that_crossed_it() {
    let mut shop = Shop::with_order("USD", &["5"]).await;
    shop.pay().await;
    shop.anna.post(&format!("{}/cancel", shop.page), &[]).await;
    assert_eq!(shop.stripe.lock().sessions[0]["status"], "expired");

    put(&mut shop.anna, "1", "1").await;
    shop.page = order(&mut shop.anna, "again", "stripe", "").await.to;
    shop.pay().await;
    let session = shop.stripe.lock().complete("paid");
    shop.anna.post(&format!("{}/cancel", shop.page), &[]).await;
    assert_eq!(shop.refunded().await, [500], "without a webhook");
    shop.event(COMPLETED, &session).await;
    assert_eq!(shop.refunded().await, [500]);
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_and_failed_refunds_reach_the_administrator_and_the_buyer() {
    let mut shop = Shop::with_order("USD", &["5", "7"]).await;
    shop.complete().await;
    shop.stripe.lock().next_rejection = Some(error(400, "charge_not_refundable"));
    shop.act_as_seller(0, "cancel").await;
    let mut admin = queues_show(&shop.market, "Anna", "says charge_not_refundable").await;
    let id = admin.get("/admin/queues").await.field("settled");
    admin.post("/admin/queues", &[("settled", &id)]).await;

    shop.act_as_seller(1, "cancel").await;
    assert_eq!(shop.refunded().await, [700]);
    let mut refund = shop.stripe.lock().refunds[0].clone();
    shop.event("refund.updated", &refund).await;
    refund["status"] = json!("failed");
    refund["failure_reason"] = json!("expired_or_canceled_card");
    shop.event("refund.failed", &refund).await;
    shop.event("refund.failed", &refund).await;
    let page = admin.get("/admin/queues").await.text;
    assert!(
        page.contains("expired_or_canceled_card") && !page.contains("not_refundable"),
        "{page}"
    );
    let order = shop.anna.get("/orders").await.text;
    let (_, order) = order.split_once("href=\"/orders/").unwrap();
    let (order, _) = order.split_once('"').unwrap();
    let page = shop.anna.get(&format!("/orders/{order}")).await.text;
    assert_eq!(page.matches("failed at the payment provider").count(), 1, "{page}");
    let news = shop.anna.get("/news").await.text;
    for amount in ["$5", "$7"] {
        assert_eq!(news.matches(&format!("refund of {amount} failed")).count(), 1, "{news}");
    }
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_total_below_stripes_minimum_is_explained() {
    let mut shop = Shop::with_order("USD", &["0.10"]).await;
    assert!(shop.pay().await.text.contains("Stripe cannot take this amount"));
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_an_account_expires_the_sessions_of_its_unpaid_orders() {
    let mut shop = Shop::with_order("USD", &["5"]).await;
    shop.pay().await;
    let password = [("password", "long enough")];
    assert_eq!(shop.anna.post("/me/remove", &password).await.to, "/");
    assert_eq!(shop.stripe.lock().sessions[0]["status"], "expired");
    let mut ben = Browser::join(&shop.market.web, "Ben").await;
    assert_eq!(put(&mut ben, "1", "1").await.to, "/cart");
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn without_webhooks_a_start_finds_debits_payments_and_refunds() {
    let mut shop = Shop::with_order("USD", &["10"]).await;
    shop.pay().await;
    let debit = shop.stripe.lock().complete("unpaid");
    shop = shop.restart().await;
    shop.anna.wait_for(&shop.page, "being processed").await;
    assert!(!shop.order_text().await.contains("Pay $10"));

    shop.stripe.lock().failed.push(debit["payment_intent"].clone());
    shop = shop.restart().await;
    shop.anna.wait_for(&shop.page, "declined").await;

    shop.pay().await;
    shop.stripe.lock().complete("paid");
    shop = shop.restart().await;
    shop.anna.wait_for(&shop.page, "confirmed and paid").await;

    let refund = shop.stripe.lock().refund_in_dashboard(1_000);
    shop.stripe.lock().events.push(json!({"type": "refund.created", "data": {"object": refund}}));
    shop = shop.restart().await;
    shop.sellers[0].wait_for("/desk", "No orders to ship").await;
    assert!(shop.order_text().await.contains("$10 refunded"));
    assert_eq!(shop.refunded().await, [1_000]);
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_refund_in_the_dashboard_overtakes_its_payment_and_reduces_a_cancellation() {
    let mut shop = Shop::with_order("EUR", &["100"]).await;
    shop.pay().await;
    shop.stripe.lock().complete("paid");
    let refund = shop.stripe.lock().refund_in_dashboard(3_000);
    shop.event("charge.refunded", &json!({"payment_intent": refund["payment_intent"]})).await;
    shop.event("refund.created", &refund).await;
    shop.event("charge.refunded", &json!({"payment_intent": "pi_of_another_shop"})).await;
    let desk = shop.sellers[0].get("/desk").await.text;
    assert!(desk.contains("30 was refunded at the payment provider"), "{desk}");
    shop.act_as_seller(0, "cancel").await;
    assert_eq!(shop.refunded().await, [3_000, 7_000]);
    assert!(shop.anna.get("/news").await.text.contains("70 back"));
    queues_show(&shop.market, "Anna", NO_FAILED_REFUND).await;
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_owner_is_told_of_a_dispute_and_pays_only_after_winning_it() {
    let mut shop = Shop::with_order("USD", &["100"]).await;
    shop.complete().await;
    let dispute = |status: &str| json!({"id": "dp_1", "amount": 10_000, "currency": "usd", "payment_intent": "pi_1", "status": status});
    shop.event("charge.dispute.created", &dispute("needs_response")).await;
    assert!(shop.sellers[0].get("/desk").await.text.contains("Do not ship or pay anything back"));
    assert!(!shop.sellers[0].get("/desk").await.text.contains("Mark as shipped"));
    let labels = shop.sellers[0].get("/desk/orders?csv=yes&status=open").await.text;
    assert!(labels.ends_with(",disputed\r\n"), "{labels}");
    let number = shop.page.rsplit('/').next().unwrap();
    let stale_form = [("buyer", "u:Anna"), ("order", number), ("do", "sent")];
    let refused = shop.sellers[0].post("/desk/orders", &stale_form).await;
    assert!(refused.text.contains("payment is disputed"), "{}", refused.status);
    shop.act_as_seller(0, "cancel").await;
    assert_eq!(shop.refunded().await, [0; 0]);
    let mut admin = queues_show(&shop.market, "Anna", NO_FAILED_REFUND).await;
    assert!(admin.get("/admin/queues").await.text.contains("Disputed payments"));
    shop.event("charge.dispute.closed", &dispute("won")).await;
    shop.event("charge.dispute.updated", &dispute("under_review")).await;
    assert_eq!(shop.refunded().await, [10_000]);
    assert!(!admin.get("/admin/queues").await.text.contains("Disputed payments"));
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_total_in_dinars_is_rounded_down_for_stripe() {
    let mut shop = Shop::with_order("KWD", &["5.125"]).await;
    shop.complete().await;
    assert_eq!(shop.stripe.lock().sessions[0]["amount_total"], 5_120);
    assert!(shop.order_text().await.contains("confirmed and paid"));
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repetition_in_the_dashboard_counts_once_although_the_failure_was_never_reported() {
    let mut shop = Shop::with_order("RWF", &["300", "60"]).await;
    shop.complete().await;
    shop.act_as_seller(0, "cancel").await;
    assert_eq!(shop.refunded().await, [300]);
    shop.stripe.lock().refunds[0]["status"] = json!("failed");
    let repeated = shop.stripe.lock().refund_in_dashboard(300);
    shop.event("refund.created", &repeated).await;
    shop.act_as_seller(1, "sent").await;
    queues_show(&shop.market, "Anna", NO_FAILED_REFUND).await;
    assert!(shop.order_text().await.contains(", 300 RWF refunded"));
    assert_eq!(shop.refunded().await, [300, 300]);
    shop.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_finds_a_refund_behind_more_than_ten_thousand_events() {
    let mut shop = Shop::with_order("USD", &["10"]).await;
    shop.complete().await;
    let refund = shop.stripe.lock().refund_in_dashboard(300);
    let event =
        |id, object| json!({"id": id, "type": "refund.created", "data": {"object": object}});
    let foreign =
        (0..10_100).map(|number| event(format!("evt_{number}"), json!({"charge": "ch_1"})));
    shop.stripe.lock().events.extend([event("evt_own".into(), refund)].into_iter().chain(foreign));
    shop = shop.restart().await;
    shop.anna.wait_for(&shop.page, "$3 refunded").await;
    shop.end().await;
}
