//! Handles the webhooks of payment providers, in any order and any number of times.
//!
//! | webhook | result |
//! | --- | --- |
//! | before the order exists | stored until it does |
//! | in time | the goods leave the stock |
//! | late | as in time if the goods are still available, otherwise refunded |
//! | declined | the order stays open, and the buyer can pay again |
//! | duplicate | ignored |
//! | never | the reservation expires at the order's deadline |

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::coupon;
use crate::delivery::tell_buyer;
use crate::draft::{Draft, Entity, Halt};
use crate::journal::{Entry, What};
use crate::key::Key;
use crate::order::{Order, OrderId, Pay, can_be_had, fulfil, hold_all, holder, release};
use crate::{Moment, Money, Party, Refusal};

/// The key prefix of all refunds.
pub const REFUNDS: &str = "market/{refund}/";

/// A payment that a provider captured for an order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Payment {
    /// The provider that took the payment.
    pub provider: Box<str>,
    /// The provider's reference for the payment.
    pub reference: Box<str>,
    /// The amount.
    pub amount: Money,
    /// When the market learned of it.
    pub at: Moment,
    /// The amount that is refunded or due for refund.
    #[serde(default)]
    pub back: i64,
}

impl Payment {
    pub(crate) fn new(provider: &str, reference: &str, amount: Money, at: Moment) -> Self {
        Self { provider: provider.into(), reference: reference.into(), amount, at, back: 0 }
    }
}

/// A payment provider's event.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Event {
    /// The payment succeeded.
    Paid,
    /// The payment was declined.
    Declined,
}

/// A provider's message, which the shell has authenticated.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Message {
    /// The provider.
    pub provider: Box<str>,
    /// The provider's reference for the payment.
    pub reference: Box<str>,
    /// The event.
    pub event: Event,
    /// The amount.
    pub amount: Money,
}

/// Messages that arrived before their order existed.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct Early {
    /// In order of arrival.
    pub messages: Vec<Message>,
}

/// The limit on messages stored for an order that does not exist yet.
const EARLY_MAX: usize = 16;

impl Entity for Early {
    /// The buyer and the future order.
    type Id = (Party, OrderId);

    fn key((buyer, order): &(Party, OrderId)) -> Key {
        Key::of("early", &[buyer.id(), order.as_str()])
    }
}

/// The last declined payment attempt of an order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Declined {
    /// The provider's reference for the attempt.
    pub reference: Box<str>,
}

impl Entity for Declined {
    /// The buyer and the order.
    type Id = (Party, OrderId);

    fn key((buyer, order): &(Party, OrderId)) -> Key {
        Key::of("declined", &[buyer.id(), order.as_str()])
    }
}

/// A pending refund through a provider. The record is deleted when it is done.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Refund {
    /// The provider that took the payment.
    pub provider: Box<str>,
    /// The provider's reference for the payment.
    pub reference: Box<str>,
    /// The amount to refund.
    pub amount: Money,
    /// The buyer.
    pub buyer: Party,
    /// The order.
    pub order: OrderId,
}

impl Entity for Refund {
    /// The order, the payment's reference, and the amount refunded before.
    type Id = (OrderId, Box<str>, i64);

    fn key((order, reference, before): &Self::Id) -> Key {
        let parts = [order.as_str(), reference, &before.to_string()];
        Key::among("refund", &parts)
    }
}

pub(crate) fn note(draft: &mut Draft<'_>, what: What, who: &Party, order: &OrderId, amount: Money) {
    draft.note(Entry {
        at: draft.now(),
        what,
        item: 0,
        name: "".into(),
        by: 0,
        left: 0,
        money: amount,
        who: who.clone(),
        order: Some(order.clone()),
    });
}

/// Reserves an unpaid order's goods and coupon for another `hold`, because a payment begins.
///
/// # Errors
///
/// When a payment would be refunded.
pub fn renew(draft: &mut Draft<'_>, id: &(Party, OrderId), hold: Duration) -> Result<(), Halt> {
    let Some(found) = draft.get::<Order>(id)? else {
        return Ok(());
    };
    let Pay::Due { provider, .. } = found.pay.clone() else {
        return Ok(());
    };
    let refusal = |cause: &str| {
        let advice = "a payment would be refunded: cancel the order, or try again later";
        Halt::from(Refusal::State(format!("{cause}, so {advice}").into()))
    };
    if !can_be_had(draft, &found)? {
        return Err(refusal("an item of this order is no longer available"));
    }
    let until = draft.now().after(hold);
    if let Some(code) = &found.coupon {
        match coupon::claim(draft, &(code.clone(), id.0.clone()), &id.1, Some(until)) {
            Err(Halt::Refused(Refusal::State(_))) => {
                return Err(refusal("the coupon of this order is no longer available"));
            }
            claimed => claimed?,
        }
    }
    hold_all(draft, &holder(&id.1), &found, until)?;
    let mut order = Order::clone(&found);
    order.pay = Pay::Due { provider, until };
    draft.put(id, order);
    Ok(())
}

/// Handles a provider's message about an order.
///
/// # Errors
///
/// When too many messages have arrived for an order that does not exist.
pub fn on_message(
    draft: &mut Draft<'_>,
    id: &(Party, OrderId),
    message: &Message,
) -> Result<(), Halt> {
    draft.need([Order::key(id), Early::key(id)])?;
    let Some(order) = draft.get::<Order>(id)? else {
        let mut early = Early::clone(&*draft.get::<Early>(id)?.unwrap_or_default());
        if early.messages.contains(message) {
            return Ok(());
        }
        if early.messages.len() == EARLY_MAX {
            return Err(Refusal::Limit("too many webhooks for an unknown order".into()).into());
        }
        early.messages.push(message.clone());
        draft.put(id, early);
        return Ok(());
    };
    let mut order = Order::clone(&order);
    apply(draft, &id.0, &mut order, message)?;
    draft.put(id, order);
    Ok(())
}

/// Takes the messages that arrived before their order.
pub(crate) fn take_early(
    draft: &mut Draft<'_>,
    buyer: &Party,
    order: &mut Order,
) -> Result<(), Halt> {
    let id = (buyer.clone(), order.id.clone());
    let Some(early) = draft.get_new::<Early>(&id)? else {
        return Ok(());
    };
    for message in &early.messages {
        apply(draft, buyer, order, message)?;
    }
    draft.remove::<Early>(&id);
    Ok(())
}

fn apply(
    draft: &mut Draft<'_>,
    buyer: &Party,
    order: &mut Order,
    message: &Message,
) -> Result<(), Halt> {
    let id = (buyer.clone(), order.id.clone());
    let is_same = |payment: &Payment| {
        payment.reference == message.reference && payment.provider == message.provider
    };
    if order.payments.iter().any(is_same) {
        return Ok(());
    }
    if message.event == Event::Declined {
        let reference = message.reference.clone();
        let declined = Declined { reference };
        if matches!(order.pay, Pay::Due { .. })
            && draft.get::<Declined>(&id)?.as_deref() != Some(&declined)
        {
            draft.put(&id, declined);
            tell_buyer(draft, &id, "the payment was declined, you can try again")?;
        }
        return Ok(());
    }
    let amount = message.amount;
    let (provider, reference) = (&message.provider, &message.reference);
    let payment = Payment::new(provider, reference, amount, draft.now());
    order.payments.push(payment);
    note(draft, What::Paid, buyer, &order.id, amount);
    if matches!(order.pay, Pay::Due { .. })
        && amount == order.total()
        && can_be_had(draft, order)?
        && has_coupon(draft, buyer, order)?
    {
        order.pay = Pay::Paid;
        fulfil(draft, buyer, order, &holder(&order.id))?;
        return tell_buyer(draft, &id, "it is paid");
    }
    if matches!(order.pay, Pay::Due { .. }) && amount == order.total() {
        release(draft, order)?;
        order.pay = Pay::Off;
    }
    let what = match order.is_cancelled() {
        true => format!("it can no longer be delivered: {amount} will be refunded"),
        false => format!("an unexpected payment of {amount} will be refunded"),
    };
    tell_buyer(draft, &id, &what)?;
    let last = order.payments.len() - 1;
    refund(draft, buyer, order, last, amount.minor);
    Ok(())
}

/// Confirms the order's pending coupon use. Returns false if the coupon is no longer available.
pub(crate) fn has_coupon(
    draft: &mut Draft<'_>,
    buyer: &Party,
    order: &Order,
) -> Result<bool, Halt> {
    let Some(code) = &order.coupon else {
        return Ok(true);
    };
    match coupon::claim(draft, &(code.clone(), buyer.clone()), &order.id, None) {
        Ok(()) => Ok(true),
        Err(Halt::Refused(_)) => Ok(false),
        Err(Halt::Missing) => Err(Halt::Missing),
    }
}

/// Requests refunds of an order's payments. A direct order has none.
pub(crate) fn give_back(
    draft: &mut Draft<'_>,
    buyer: &Party,
    order: &mut Order,
    amount: Money,
) -> Result<(), Halt> {
    let mut left = amount.minor;
    for at in 0..order.payments.len() {
        let payment = &order.payments[at];
        let part = left.min(payment.amount.minor - payment.back);
        if part > 0 {
            refund(draft, buyer, order, at, part);
            left -= part;
        }
    }
    let back = Money::new(amount.minor - left, amount.currency);
    if back.minor > 0 {
        let id = (buyer.clone(), order.id.clone());
        tell_buyer(draft, &id, &format!("you get {back} back"))?;
    }
    Ok(())
}

fn refund(draft: &mut Draft<'_>, buyer: &Party, order: &mut Order, at: usize, minor: i64) {
    let payment = &mut order.payments[at];
    let amount = Money::new(minor, payment.amount.currency);
    let refund = Refund {
        provider: payment.provider.clone(),
        reference: payment.reference.clone(),
        amount,
        buyer: buyer.clone(),
        order: order.id.clone(),
    };
    // The key includes the order's refunded total, so the record is new.
    let id = (order.id.clone(), payment.reference.clone(), payment.back);
    draft.put_counted(&id, refund);
    payment.back += minor;
    note(draft, What::Refunded, buyer, &order.id, amount);
}

/// Records that the provider has completed a refund.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when the record is damaged.
pub fn refunded(draft: &mut Draft<'_>, key: &Key) -> Result<(), Halt> {
    draft.remove_at(key);
    Ok(())
}
