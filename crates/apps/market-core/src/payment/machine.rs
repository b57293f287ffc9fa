//! The life of an order's payment, as one state machine. Internal: not part of the stable interface.
//!
//! A provider reports [`Fact`]s late, twice and in any order, and [`observe`] applies them:
//!
//! | phase | fact | next phase | goods and money |
//! | --- | --- | --- | --- |
//! | unpaid | payable | unpaid | reserved while the provider's page is open |
//! | unpaid | processing | processing | reserved until the bank decides |
//! | unpaid, processing | declined, abandoned | unpaid | reserved for another attempt, or released |
//! | unpaid, processing | paid | paid, or off | taken from stock, or else the money is refunded |
//! | any other | paid | the same | the money is refunded |
//! | paid | dispute opened, closed | disputed, paid | the shop's refunds wait for the result |
//! | paid | refunded or charged back | paid | once nothing is left, unshipped goods return to stock |
//!
//! # Invariant
//!
//! A buyer gets back what the shop owes ([`Payment::back`]) plus the [`Reversal`]s, but never more
//! than the payment. The shop therefore withholds the part of its refunds that exceeds this, and
//! pays it after all if a reversal is undone.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Event, Message, Payment, Refund, note, on_message, reserve};
use crate::delivery::{cancel_because, existing_part, tell_buyer};
use crate::journal::What;
use crate::key::Key;
use crate::mail::queue_reversal;
use crate::order::{Order, OrderId, PartState, Pay, release};
use crate::reversal::{Reversal, State};
use crate::settings::seller_name;
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Moment, Money, Party, Refusal, coupon};

/// The key prefix of the [`OrderRef`] records of orders with an undecided dispute.
pub const DISPUTES: &str = "market/{dispute}/";

/// The reservation for a delayed payment. Every report renews it once half has passed.
const PROCESSING_HOLD: Duration = Duration::from_hours(30 * 24);

/// The reservation after a delayed payment has failed.
const RETRY_HOLD: Duration = Duration::from_mins(30);

/// The buyer and the order.
type Id = (Party, OrderId);

/// An entry of an index of orders.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OrderRef(pub (Party, OrderId));

impl Entity for OrderRef {
    type Id = Key;

    fn key(key: &Key) -> Key {
        key.clone()
    }
}

/// Where an order's payment stands.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Phase {
    /// The buyer pays the sellers, who record it with [`mark_received`].
    Direct,
    /// The buyer can pay.
    Unpaid,
    /// The buyer has used a delayed method, such as a bank debit, whose result is not known yet.
    Processing,
    /// The provider has confirmed the payment.
    Paid,
    /// The buyer's bank has withdrawn the payment until a dispute is decided.
    Disputed,
    /// The order ended before it was paid.
    Off,
}

impl Phase {
    /// Returns an order's phase.
    #[must_use]
    pub fn of(order: &Order) -> Self {
        match order.pay {
            Pay::Direct => Self::Direct,
            Pay::Due { .. } if order.details.is_processing => Self::Processing,
            Pay::Due { .. } => Self::Unpaid,
            Pay::Paid if order.details.reversals.is_disputed() => Self::Disputed,
            Pay::Paid => Self::Paid,
            Pay::Off => Self::Off,
        }
    }
}

/// What a provider reports about an order.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Fact {
    /// The provider's page is open.
    Payable {
        /// The time by which the shop will know the result.
        until: Moment,
    },
    /// A delayed payment has begun.
    Processing,
    /// The provider's page has expired.
    Abandoned,
    /// A payment succeeded or was declined.
    Message(Message),
    /// Money of a known payment went back without the shop's request, or returned to the shop.
    Reversal(Reversal),
}

/// Applies a fact to an order. Facts about unknown orders are ignored.
///
/// # Errors
///
/// When a record is damaged, or an item has too many reservations.
pub fn observe(txn: &mut Transaction<'_>, id: &Id, fact: &Fact) -> Result<(), Halt> {
    let Some(found) = txn.get::<Order>(id)? else {
        return Ok(());
    };
    let (mut order, now) = (Order::clone(&found), txn.now());
    match (Phase::of(&order), fact) {
        (Phase::Unpaid, Fact::Payable { until }) => extend(txn, id, &mut order, *until, *until)?,
        (Phase::Unpaid | Phase::Processing, Fact::Processing) => {
            order.details.is_processing = true;
            let (least, until) = (now.after(PROCESSING_HOLD / 2), now.after(PROCESSING_HOLD));
            extend(txn, id, &mut order, least, until)?;
        }
        (Phase::Unpaid | Phase::Processing, Fact::Abandoned) => {
            order.details.is_processing = false;
            unreserve(txn, id, &mut order)?;
        }
        (Phase::Processing, Fact::Message(message)) => {
            order.details.is_processing = false;
            if message.event == Event::Declined {
                unreserve(txn, id, &mut order)?;
                let until = now.after(RETRY_HOLD);
                extend(txn, id, &mut order, until, until)?;
            }
        }
        (_, Fact::Reversal(reversal)) => reverse(txn, id, &mut order, reversal)?,
        (_, Fact::Payable { .. } | Fact::Processing | Fact::Abandoned | Fact::Message(_)) => {}
    }
    if order != *found {
        txn.put(id, order);
    }
    match fact {
        Fact::Message(message) => on_message(txn, id, message),
        Fact::Reversal(_) => balance(txn, id),
        Fact::Payable { .. } | Fact::Processing | Fact::Abandoned => Ok(()),
    }
}

/// Reserves an unpaid order's goods up to `until`, unless they are reserved up to `least`. If they
/// are gone, a payment will be refunded.
fn extend(
    txn: &mut Transaction<'_>,
    id: &Id,
    order: &mut Order,
    least: Moment,
    until: Moment,
) -> Result<(), Halt> {
    if until > txn.now() && matches!(order.pay, Pay::Due { until: end, .. } if end < least) {
        let _obstacle = reserve(txn, &id.0, order, until)?;
    }
    Ok(())
}

/// Ends an unpaid order's reservation.
fn unreserve(txn: &mut Transaction<'_>, id: &Id, order: &mut Order) -> Result<(), Halt> {
    if let Pay::Due { until, .. } = &mut order.pay {
        *until = txn.now();
    }
    release(txn, order)?;
    coupon::give_back(txn, &id.0, order)
}

/// Records a reversal in the order and the ledger, and tells those whom it concerns.
fn reverse(
    txn: &mut Transaction<'_>,
    id: &Id,
    order: &mut Order,
    new: &Reversal,
) -> Result<(), Halt> {
    let Some(payment) = payment_of(order, &new.payment).cloned() else {
        return Ok(());
    };
    let money = |minor| Money::new(minor, payment.amount.currency);
    let (before, amount) = (order.repaid(&payment), new.amount.min(payment.amount.minor));
    let is_news = order.details.reversals.merge(Reversal { amount, ..new.clone() });
    let change = order.repaid(&payment) - before;
    if change != 0 {
        let what = if change > 0 { What::Refunded } else { What::Paid };
        note(txn, what, &id.0, &id.1, money(change.abs()));
    }
    if !is_news {
        return Ok(());
    }
    let key = Key::among("dispute", &[id.0.id(), id.1.as_str()]);
    if order.details.reversals.is_disputed() {
        txn.put_counted(&key, OrderRef(id.clone()));
    } else {
        txn.remove_at(&key);
    }
    match new.state {
        State::Refunded if change == 0 => Ok(()),
        State::Refunded => tell_buyer(txn, id, &format!("you get {} back", money(change))),
        state => queue_reversal(txn, order, money(amount), state),
    }
}

/// Restores the invariant after a change of the reversals or of the withheld amounts.
fn balance(txn: &mut Transaction<'_>, id: &Id) -> Result<(), Halt> {
    let Some(found) = txn.get::<Order>(id)? else {
        return Ok(());
    };
    let mut order = Order::clone(&found);
    for payment in &found.payments {
        let minor = withheld(&order, payment).min(room(&order, payment));
        if minor > 0 {
            let reversals = &mut order.details.reversals;
            *reversals.withheld.entry(payment.reference.clone()).or_default() -= minor;
            reversals.reissues += 1;
            // Ordinary tasks end in an amount, so a negative number makes the key new.
            let task = (id.1.clone(), payment.reference.clone(), -reversals.reissues);
            txn.put_counted(&task, payment.refund(id, minor));
        }
    }
    if order != *found {
        txn.put(id, order);
    }
    let is_final = |state| matches!(state, State::Refunded | State::Lost);
    let reversed = |it: &Payment| found.details.reversals.sum(&it.reference, is_final);
    let is_gone = |it: &Payment| it.back + reversed(it) >= it.amount.minor;
    let is_reversed = found.payments.iter().any(|it| reversed(it) > 0);
    if found.pay == Pay::Paid && is_reversed && found.payments.iter().all(is_gone) {
        for (seller, _) in found.sellers().into_iter().filter(|it| it.1 == PartState::Open) {
            cancel_because(txn, Some(seller), id, "it is cancelled, as its payment went back")?;
        }
    }
    Ok(())
}

fn payment_of<'a>(order: &'a Order, reference: &str) -> Option<&'a Payment> {
    order.payments.iter().find(|it| *it.reference == *reference)
}

fn withheld(order: &Order, payment: &Payment) -> i64 {
    order.details.reversals.withheld.get(&payment.reference).copied().unwrap_or(0)
}

/// What is left of a payment after the reversals and all refund tasks; negative if the tasks ask
/// for too much. A provider refunds nothing during a dispute, however small.
fn room(order: &Order, payment: &Payment) -> i64 {
    let sum = |select: fn(State) -> bool| order.details.reversals.sum(&payment.reference, select);
    let is_disputed = sum(|state| state == State::Disputed) > 0;
    let left = if is_disputed { 0 } else { payment.amount.minor - sum(State::is_with_buyer) };
    left - (payment.back - withheld(order, payment))
}

/// Returns how much of a pending refund task may be paid out now.
pub(crate) fn payable(order: &Order, task: &Refund) -> i64 {
    let room = payment_of(order, &task.reference).map_or(0, |it| room(order, it));
    (task.amount.minor + room).clamp(0, task.amount.minor)
}

/// Records that `minor` of a refund task was not paid out, because a reversal covers it.
pub(crate) fn withhold(txn: &mut Transaction<'_>, task: &Refund, minor: i64) -> Result<(), Halt> {
    let id = (task.buyer.clone(), task.order.clone());
    if let Some(found) = txn.get::<Order>(&id)?.filter(|_| minor > 0) {
        let mut order = Order::clone(&found);
        *order.details.reversals.withheld.entry(task.reference.clone()).or_default() += minor;
        txn.put(&id, order);
    }
    balance(txn, &id)
}

/// Records that a seller has received the direct payment for their part, or takes that back.
///
/// # Errors
///
/// When there is no such part, it is cancelled, or a provider takes the payment.
pub fn mark_received(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: &Id,
    is_received: bool,
) -> Result<(), Halt> {
    let mut order = existing_part(txn, seller, id)?;
    if order.details.received.contains_key(seller) == is_received {
        return Ok(());
    }
    if Phase::of(&order) != Phase::Direct {
        return Err(Refusal::State("this order is paid through a provider".into()).into());
    }
    if order.part(seller) == PartState::Cancelled {
        return Err(Refusal::State("it was cancelled".into()).into());
    }
    let (name, amount) = (seller_name(txn, seller)?, order.refundable(seller));
    let what = if is_received {
        order.details.received.insert(seller.clone(), txn.now());
        format!("{name} has received your payment of {amount}")
    } else {
        order.details.received.remove(seller);
        format!("{name} has not received your payment of {amount} after all")
    };
    txn.put(id, order);
    tell_buyer(txn, id, &what)
}
