//! Stripe's refunds and disputes, and the steps that carry out a refund task exactly once.
//! Internal: not part of the stable interface.
//!
//! An idempotency key protects a request for only 24 hours. Each refund therefore also carries its
//! task's id as metadata, and the shell lists the payment's refunds before every step.

use std::collections::BTreeMap;

use serde::Deserialize;

use super::{FailedRefund, PROVIDER, from_amount, refund_failed, refund_id, to_amount};
use crate::key::{Key, parts};
use crate::order::{Order, OrderId};
use crate::payment::Refund;
use crate::payment::machine::{Fact, observe, payable, withhold};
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

/// Applies a refund of an order's payment, in any order and any number of times.
///
/// # Errors
///
/// When its amount is invalid, or a record is damaged.
pub fn on_refund(txn: &mut Transaction<'_>, id: &Id, remote: &RemoteRefund) -> Result<(), Halt> {
    let amount = from_amount(remote.amount, &remote.currency)?;
    let payment = remote.payment_intent.clone().unwrap_or_default();
    let Some(task) = remote.task() else {
        let reversal = Reversal {
            id: remote.id.clone(),
            payment,
            amount: amount.minor,
            state: remote.failure().map_or(State::Refunded, |_| State::RefundFailed),
            reported: Moment::default(),
            at: txn.now(),
        };
        return observe(txn, id, &Fact::Reversal(reversal));
    };
    let (provider, (buyer, order)) = (PROVIDER.into(), id.clone());
    let refund = Refund { provider, reference: payment, amount, buyer, order };
    match remote.failure() {
        None => Ok(()),
        Some(reason) if !DISPUTED.contains(&reason) => refund_failed(txn, task, &refund, reason),
        Some(_) if txn.get::<FailedRefund>(task)?.is_some() => Ok(()),
        Some(reason) => {
            presume_dispute(txn, id, &refund)?;
            withhold(txn, &refund, amount.minor)?;
            // The record only marks the event as handled: the dispute pays the buyer.
            txn.put(task, FailedRefund { refund, reason: reason.into(), is_settled: true });
            Ok(())
        }
    }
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
    // Exchange rates can give an amount that the shop cannot represent. It stands for all.
    let amount = from_amount(remote.amount, &remote.currency).map_or(i64::MAX, |it| it.minor);
    let payment = remote.payment_intent.clone().unwrap_or_default();
    let at = txn.now();
    let reversal = Reversal { id: remote.id.clone(), payment, amount, state, reported, at };
    observe(txn, id, &Fact::Reversal(reversal))
}

/// Records a dispute that no event has reported yet. Returns whether none was known.
fn presume_dispute(txn: &mut Transaction<'_>, id: &Id, refund: &Refund) -> Result<bool, Halt> {
    let is_dispute = |state| state >= State::Disputed;
    let order = txn.get::<Order>(id)?;
    if order.is_some_and(|it| it.details.reversals.sum(&refund.reference, is_dispute) > 0) {
        return Ok(false);
    }
    let reversal = Reversal {
        id: "".into(),
        payment: refund.reference.clone(),
        amount: i64::MAX,
        state: State::Disputed,
        reported: Moment::default(),
        at: txn.now(),
    };
    observe(txn, id, &Fact::Reversal(reversal))?;
    Ok(true)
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

/// Advances the refund task under `key`, given all refunds of its payment, which were listed after
/// any `rejection`. Returns the request to send, or `None` once the task is complete.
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
    let Some(task) = txn.get::<Refund>(&task_id(key)?)? else {
        return Ok(None);
    };
    let (id, name) = ((task.buyer.clone(), task.order.clone()), refund_id(key, &task));
    for remote in listed {
        on_refund(txn, &id, remote)?;
    }
    let finish = |txn: &mut Transaction<'_>, paid: i64| {
        txn.remove_at(key);
        withhold(txn, &task, task.amount.minor - paid).map(|()| None)
    };
    if let Some(made) = listed.iter().find(|it| it.task() == Some(&*name)) {
        return finish(txn, from_amount(made.amount, &made.currency)?.minor);
    }
    let order = txn.get::<Order>(&id)?;
    let order = order.ok_or_else(|| Refusal::Damaged(key.as_str().into()))?;
    let due = Money::new(payable(&order, &task), task.amount.currency);
    if due.minor == 0 {
        return finish(txn, 0);
    }
    let fail = |txn: &mut Transaction<'_>, reason: &str| {
        refund_failed(txn, &name, &Refund { amount: due, ..Refund::clone(&task) }, reason)?;
        finish(txn, due.minor)
    };
    let amount = match to_amount(due) {
        Ok(amount) => amount,
        Err(refusal) => return fail(txn, &refusal.to_string()),
    };
    let idempotency_key =
        if due == task.amount { name.clone() } else { format!("{name}-{amount}") };
    let request = Request { task: name.clone(), idempotency_key, amount };
    let Some(Rejection { code, message, .. }) = rejection.filter(|it| it.request == request) else {
        return Ok(Some(request));
    };
    let is_disputed = DISPUTED.contains(&code.as_str());
    let is_lost = order.details.reversals.sum(&task.reference, |it| it == State::Lost) > 0;
    if code == "charge_already_refunded" {
        // By refunds that a restored market does not remember.
        finish(txn, due.minor)
    } else if !is_disputed || is_lost {
        fail(txn, message)
    } else if presume_dispute(txn, &id, &task)? {
        finish(txn, 0)
    } else {
        // The dispute was won after Stripe's reply, or has been reopened.
        Err(Refusal::State(message.as_str().into()).into())
    }
}

fn task_id(key: &Key) -> Result<(OrderId, Box<str>, i64), Refusal> {
    let damaged = || Refusal::Damaged(key.as_str().into());
    let [order, payment, before]: [String; 3] =
        parts(key.as_str()).1.try_into().map_err(|_| damaged())?;
    Ok((OrderId::typed(&order), payment.into(), before.parse().map_err(|_| damaged())?))
}
