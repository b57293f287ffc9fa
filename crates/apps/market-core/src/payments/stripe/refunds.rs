//! Stripe's refunds and disputes, and the steps that carry out a refund task exactly once.
//!
//! An idempotency key protects a request for only 24 hours. Each refund therefore also carries its
//! task's id as metadata, and the shell lists the payment's refunds before every step.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{FailedRefund, from_amount, refund_id, to_amount};
use crate::key::Key;
use crate::order::{Order, OrderId};
use crate::payment::Refund;
use crate::payment::repayment::{enqueue, record};
use crate::reversal::{Reversal, State};
use crate::transaction::{Halt, Transaction};
use crate::{Moment, Money, Party, Refusal};

/// The error codes and the failure reason that say that the payment is disputed.
const DISPUTED: [&str; 3] =
    ["charge_disputed", "refund_disputed_payment", "charge_for_pending_refund_disputed"];

/// The buyer and the order.
type Id = (Party, OrderId);

/// The fields of Stripe's Refund object that the shop reads.
#[derive(Clone, Debug, Deserialize)]
pub struct RemoteRefund {
    /// Stripe's id.
    pub id: Box<str>,
    amount: i64,
    currency: Box<str>,
    payment_intent: Option<Box<str>>,
    status: Option<Box<str>>,
    failure_reason: Option<Box<str>>,
    metadata: Option<BTreeMap<String, String>>,
}

impl RemoteRefund {
    /// Returns the reason if the money will not reach the buyer.
    #[must_use]
    pub fn failure(&self) -> Option<&str> {
        let status = self.status.as_deref();
        let status = status.filter(|status| matches!(*status, "failed" | "canceled"))?;
        Some(self.failure_reason.as_deref().unwrap_or(status))
    }

    /// The id of the shop's task, unless the refund began elsewhere.
    fn task(&self) -> Option<&str> {
        Some(self.metadata.as_ref()?.get("kontiki_refund")?)
    }

    /// Returns whether the order lacks this refund or its state. The shell then passes all refunds
    /// of the payment to [`on_refunds`], because the event of an earlier failure may be missing.
    #[must_use]
    pub fn is_news_to(&self, order: &Order) -> bool {
        self.reversal(order, Moment::default()).map_or(true, |new| {
            let known = order.details.reversals.find(&new);
            known.is_none_or(|it| it.state < new.state || it.id != new.id)
        })
    }

    fn reversal(&self, order: &Order, now: Moment) -> Result<Reversal, Refusal> {
        let amount = from_amount(self.amount, &self.currency)?.rescaled(order.currency);
        let payment = self.payment_intent.as_deref().unwrap_or_default();
        let mut reversal = Reversal::new(&self.id, payment, amount.minor, State::Refunded, now);
        reversal.task = self.task().unwrap_or_default().into();
        let Some(reason) = self.failure() else {
            return Ok(reversal);
        };
        // Cancelling the shop's own refund in the Dashboard does not take back what it granted.
        let is_taken_back = self.status.as_deref() == Some("canceled") && self.task().is_none();
        let is_withdrawn = is_taken_back || DISPUTED.contains(&reason);
        Ok(reversal.ended(if is_withdrawn { State::Withdrawn } else { State::Failed }, reason))
    }
}

/// The fields of Stripe's Dispute object that the shop reads.
#[derive(Clone, Debug, Deserialize)]
pub struct RemoteDispute {
    id: Box<str>,
    amount: i64,
    currency: Box<str>,
    payment_intent: Option<Box<str>>,
    status: Box<str>,
    #[serde(default)]
    is_charge_refundable: bool,
}

/// Applies refunds of an order's payment, oldest first, any number of times.
///
/// # Errors
///
/// When an amount is invalid, or a record is damaged.
pub fn on_refunds(txn: &mut Transaction<'_>, id: &Id, listed: &[RemoteRefund]) -> Result<(), Halt> {
    let Some(order) = txn.get::<Order>(id)? else {
        return Ok(());
    };
    let reports = listed.iter().map(|it| it.reversal(&order, txn.now()));
    let mut reports = reports.collect::<Result<Vec<_>, _>>()?;
    let disputed = reports.iter().find(|it| DISPUTED.contains(&&*it.reason));
    let presumed = disputed.and_then(|it| presumed_dispute(&order, &it.payment, txn.now()));
    reports.extend(presumed);
    record(txn, id, &reports)
}

/// Applies a dispute as Stripe `reported` it, in any order and any number of times.
///
/// # Errors
///
/// When a record is damaged.
pub fn on_dispute(
    txn: &mut Transaction<'_>,
    id: &Id,
    remote: &RemoteDispute,
    reported: Moment,
) -> Result<(), Halt> {
    let state = match &*remote.status {
        // An inquiry moves no money and does not prevent a refund.
        status if status.starts_with("warning_") => return Ok(()),
        "prevented" if remote.is_charge_refundable => return Ok(()),
        "lost" | "prevented" => State::Lost,
        "won" => State::Won,
        _ => State::Disputed,
    };
    let Some(order) = txn.get::<Order>(id)? else {
        return Ok(());
    };
    // Exchange rates can give an amount that the shop cannot represent. It stands for all.
    let amount = from_amount(remote.amount, &remote.currency);
    let amount = amount.map_or(i64::MAX, |it| it.rescaled(order.currency).minor);
    let payment = remote.payment_intent.as_deref().unwrap_or_default();
    let mut reversal = Reversal::new(&remote.id, payment, amount, state, txn.now());
    reversal.reported = reported;
    record(txn, id, &[reversal])
}

/// Returns the dispute that a failed refund reveals, unless an event has reported one.
fn presumed_dispute(order: &Order, payment: &str, now: Moment) -> Option<Reversal> {
    let mut all = order.details.reversals.all().iter();
    let is_known = all.any(|it| *it.payment == *payment && it.state.is_dispute());
    (!is_known).then(|| Reversal::new("", payment, i64::MAX, State::Disputed, now))
}

/// Adds a failed refund that format 4 or 3 stored only under `name` to its order's list.
pub fn adopt(order: &mut Order, name: &str, failed: &FailedRefund) {
    let FailedRefund { refund, reason, is_settled } = failed;
    let state = if DISPUTED.contains(&&**reason) { State::Withdrawn } else { State::Failed };
    let request = Reversal::request(name, &refund.reference, refund.amount.minor, order.at);
    let reversals = &mut order.details.reversals;
    if reversals.all().iter().all(|it| it.name() != name) {
        reversals.merge(request.ended(state, reason), 0);
        reversals.settle(name, if *is_settled { refund.amount.minor } else { 0 });
    }
}

/// A refund to create.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Request {
    /// The value of the metadata `kontiki_refund`.
    pub task: String,
    /// Differs by amount, because Stripe refuses a key with other parameters.
    pub idempotency_key: String,
    /// In Stripe's units.
    pub amount: i64,
}

/// Stripe's final refusal of a [`Request`].
#[derive(Clone, Debug)]
pub struct Rejection {
    /// What was refused.
    pub request: Request,
    /// The error's code.
    pub code: String,
    /// The error's message.
    pub message: String,
}

/// Advances the refund task under `key`, given all refunds of its payment, oldest first, which
/// were listed after any `rejection`.
///
/// Returns the request to send, or `None` once the task is complete.
///
/// # Errors
///
/// When the task has to be retried later.
pub fn step(
    txn: &mut Transaction<'_>,
    key: &Key,
    listed: &[RemoteRefund],
    rejection: Option<&Rejection>,
) -> Result<Option<Request>, Halt> {
    let Some(task) = txn.get::<Refund>(&Refund::id_of(key)?)? else {
        return Ok(None);
    };
    let (id, name) = ((task.buyer.clone(), task.order.clone()), refund_id(key, &task));
    on_refunds(txn, &id, listed)?;
    let damaged = || Refusal::Damaged(key.as_str().into());
    let mut order = Order::clone(&*txn.get::<Order>(&id)?.ok_or_else(damaged)?);
    let payment = order.payments.iter().find(|it| it.reference == task.reference).cloned();
    let payment = payment.ok_or_else(damaged)?;
    order.details.reversals.retract(&name);
    let books = order.books(&payment);
    let answered = books.entries().find(|it| *it.task == *name);
    let paid = answered.map(|it| if it.state == State::Withdrawn { 0 } else { it.amount });
    let due = books.due().min(task.amount.minor - paid.unwrap_or(0));
    let is_lost = books.has(|state| state == State::Lost);
    if paid.is_some() || due == 0 {
        enqueue(txn, &id, &order, &payment, due)?;
        txn.remove_at(key);
        txn.put(&id, order);
        return Ok(None);
    }
    // The entry keeps other tasks, which other servers may run, from requesting the same money.
    let entry = Reversal::request(&name, &task.reference, due, txn.now());
    order.details.reversals.merge(entry.clone(), payment.back);
    let presumed = presumed_dispute(&order, &task.reference, txn.now());
    txn.put(&id, order);
    let due = Money::new(due, task.amount.currency);
    let reports = match to_amount(due) {
        Err(refusal) => vec![entry.ended(State::Failed, &refusal.to_string())],
        Ok(amount) => {
            let idempotency_key =
                if due == task.amount { name.clone() } else { format!("{name}-{amount}") };
            let request = Request { task: name, idempotency_key, amount };
            let rejection = rejection.filter(|it| it.request == request);
            let Some(Rejection { code, message, .. }) = rejection else {
                return Ok(Some(request));
            };
            if !DISPUTED.contains(&code.as_str()) || is_lost {
                vec![entry.ended(State::Failed, message)]
            } else {
                // If one is known, it was won after Stripe's reply, or has been reopened.
                let dispute = presumed.ok_or_else(|| Refusal::State(message.as_str().into()))?;
                vec![entry.ended(State::Withdrawn, code), dispute]
            }
        }
    };
    txn.remove_at(key);
    record(txn, &id, &reports).map(|()| None)
}
