//! Handles the webhooks of payment providers, in any order and any number of times.
//!
//! | webhook | result |
//! | --- | --- |
//! | before the order exists | stored until it does |
//! | in time | the goods leave the stock |
//! | late | as in time if the goods are still available at their price, otherwise refunded |
//! | declined | the order stays open, and the buyer can pay again |
//! | duplicate | ignored |
//! | never | the reservation expires at the order's deadline |
//!
//! [`machine`] adds what happens before and after a payment.

pub mod direct;
pub mod machine;
mod record;
pub(crate) mod repayment;

use core::time::Duration;

pub use self::record::{Declined, Early, Event, Message, Payment, Refund};
use crate::coupon::{self, Coupon};
use crate::delivery::{cancel_because, tell_buyer};
use crate::goods::Item;
use crate::journal::{Entry, What};
use crate::key::Key;
use crate::order::{Order, OrderId, Pay, can_be_had, fulfil, hold_all, holder, release};
use crate::shipping::Rates;
use crate::stripe::PROVIDER;
use crate::transaction::{Entity as _, Halt, Transaction};
use crate::{Moment, Money, Party, Refusal};

/// The key prefix of all refunds.
pub const REFUNDS: &str = "market/{refund}/";

/// How long an unpaid order keeps its prices and its discount, whatever the seller changes.
const PRICE_TTL: Duration = Duration::from_hours(24);

impl Message {
    /// Returns the amount in the unit of the order's currency, if the codes are the same.
    fn amount_for(&self, order: &Order) -> Money {
        // A total in hundredths is rounded for the provider.
        let total = order.total();
        if self.amount == total.standard() { total } else { self.amount.rescaled(order.currency) }
    }
}

/// The limit on messages stored for an order that does not exist yet.
const EARLY_MAX: usize = 16;

/// Writes a movement of money into the ledger, unless it is 0. A negative one corrects an earlier one.
pub(crate) fn note(
    txn: &mut Transaction<'_>,
    what: What,
    who: &Party,
    order: &OrderId,
    amount: Money,
) {
    if amount.minor == 0 {
        return;
    }
    txn.note(Entry {
        at: txn.now(),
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
/// An order whose price no longer holds is cancelled instead.
///
/// # Errors
///
/// When a payment would be refunded.
pub fn renew(txn: &mut Transaction<'_>, id: &(Party, OrderId), hold: Duration) -> Result<(), Halt> {
    let Some(found) = txn.get::<Order>(id)? else {
        return Ok(());
    };
    let (Pay::Due { until, .. }, false) = (&found.pay, found.details.is_processing) else {
        return Ok(());
    };
    if !price_holds(txn, &found)? {
        let cause = "it has lapsed, as its prices or its coupon have changed; please order again";
        let mut order = Order::clone(&found);
        order.details.has_lapsed = true;
        txn.put(id, order);
        return cancel_because(txn, None, id, cause);
    }
    let (mut order, until) = (Order::clone(&found), txn.now().after(hold).max(*until));
    if let Some(cause) = reserve(txn, &id.0, &mut order, until)? {
        let advice = "a payment would be refunded: cancel the order, or try again later";
        return Err(Refusal::State(format!("{cause}, so {advice}").into()).into());
    }
    txn.put(id, order);
    Ok(())
}

/// Reserves an unpaid order's goods and coupon, or changes nothing and returns the obstacle.
fn reserve(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &mut Order,
    until: Moment,
) -> Result<Option<&'static str>, Halt> {
    if !can_be_had(txn, order)? {
        return Ok(Some("an item of this order is no longer available"));
    }
    match coupon::claim(txn, buyer, order, Some(until)) {
        Err(Halt::Refused(Refusal::State(_))) => {
            return Ok(Some("the coupon of this order is no longer available"));
        }
        claimed => claimed?,
    }
    hold_all(txn, &holder(&order.id), order, until)?;
    if let Pay::Due { until: end, .. } = &mut order.pay {
        *end = until;
    }
    Ok(None)
}

/// Returns whether an unpaid order is younger than [`PRICE_TTL`], or would cost no more today.
fn price_holds(txn: &mut Transaction<'_>, order: &Order) -> Result<bool, Halt> {
    let now = txn.now();
    if now < order.at.after(PRICE_TTL) {
        return Ok(true);
    }
    let lines = order.lines.iter();
    txn.need(lines.flat_map(|line| [Item::key(&line.item), Rates::key(&line.seller)]))?;
    let mut holds = true;
    for line in &order.lines {
        holds &= txn.get::<Item>(&line.item)?.is_some_and(|it| it.price.minor <= line.price);
    }
    if let Some(code) = &order.coupon {
        let coupon = txn.get::<Coupon>(code)?;
        holds &= coupon.is_some_and(|it| it.until.is_none_or(|end| now < end));
    }
    for (seller, _) in order.sellers() {
        let rates = txn.get::<Rates>(seller)?.unwrap_or_default();
        let units = order.lines_of(seller).map(|line| line.quantity).sum();
        let subtotal = order.lines_of(seller).map(|line| line.price * line.quantity).sum();
        let charged = order.details.shipping.get(seller).zip(order.details.destination.as_ref());
        holds &= rates.list.is_empty()
            || charged.is_some_and(|(charge, address)| {
                rates.to(&address.country, order.currency).iter().any(|(_, rate)| {
                    rate.name == charge.method && rate.price_for(units, subtotal) <= charge.price
                })
            });
    }
    Ok(holds)
}

/// Handles a provider's message about an order.
///
/// # Errors
///
/// When too many messages have arrived for an order that does not exist.
pub fn on_message(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
    message: &Message,
) -> Result<(), Halt> {
    txn.need([Order::key(id), Early::key(id)])?;
    let Some(order) = txn.get::<Order>(id)? else {
        let mut early = Early::clone(&*txn.get::<Early>(id)?.unwrap_or_default());
        if early.messages.contains(message) {
            return Ok(());
        }
        if early.messages.len() == EARLY_MAX {
            return Err(Refusal::Limit("too many webhooks for an unknown order".into()).into());
        }
        early.messages.push(message.clone());
        txn.put(id, early);
        return Ok(());
    };
    let mut order = Order::clone(&order);
    apply(txn, &id.0, &mut order, message)?;
    repayment::store(txn, id, order)
}

/// Takes the messages that arrived before their order.
pub(crate) fn take_early(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &mut Order,
) -> Result<(), Halt> {
    let id = (buyer.clone(), order.id.clone());
    let Some(early) = txn.get_new::<Early>(&id)? else {
        return Ok(());
    };
    for message in &early.messages {
        apply(txn, buyer, order, message)?;
    }
    txn.remove::<Early>(&id);
    Ok(())
}

fn apply(
    txn: &mut Transaction<'_>,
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
            && txn.get::<Declined>(&id)?.as_deref() != Some(&declined)
        {
            txn.put(&id, declined);
            tell_buyer(txn, &id, "the payment was declined, you can try again")?;
        }
        return Ok(());
    }
    let amount = message.amount_for(order);
    let (provider, reference) = (&message.provider, &message.reference);
    let mut payment = Payment::new(provider, reference, amount, txn.now());
    payment.pending = order.books(&payment).debt();
    note(txn, What::Paid, buyer, &order.id, amount);
    // A bank debit can be refunded while it is processed, so its refunds may be known already.
    let (repaid, is_gone) = (order.repaid(&payment), order.books(&payment).is_gone());
    if repaid > 0 {
        let returned = Money::new(order.returned_of(&payment), amount.currency);
        note(txn, What::Refunded, buyer, &order.id, returned);
        let repaid = Money::new(repaid, amount.currency);
        tell_buyer(txn, &id, &format!("you get {repaid} back"))?;
    }
    let is_gone = is_gone && repaid > 0;
    order.payments.push(payment);
    // Stripe takes a payment only in a session, which began while the price held.
    let is_agreed =
        **provider == *PROVIDER || matches!(order.pay, Pay::Due { until, .. } if txn.now() < until);
    if matches!(order.pay, Pay::Due { .. })
        && amount == order.total()
        && !is_gone
        && (is_agreed || price_holds(txn, order)?)
        && can_be_had(txn, order)?
        && has_coupon(txn, buyer, order)?
    {
        order.pay = Pay::Paid;
        fulfil(txn, buyer, order, &holder(&order.id))?;
        return tell_buyer(txn, &id, "it is paid");
    }
    if matches!(order.pay, Pay::Due { .. }) && amount == order.total() {
        release(txn, order)?;
        coupon::give_back(txn, buyer, order)?;
        order.pay = Pay::Off;
    }
    let what = match order.is_cancelled() {
        true if is_gone => "it is cancelled, as its payment went back".to_owned(),
        true => format!("it can no longer be delivered: {amount} will be refunded"),
        false => format!("an unexpected payment of {amount} will be refunded"),
    };
    tell_buyer(txn, &id, &what)?;
    let before = order.clone();
    order.payments.last_mut().expect("the payment was added above").back = amount.minor;
    repayment::book(txn, &id, &before, order).map(drop)
}

/// Confirms the order's pending coupon use. Returns false if the coupon is no longer available.
pub(crate) fn has_coupon(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &mut Order,
) -> Result<bool, Halt> {
    match coupon::claim(txn, buyer, order, None) {
        Ok(()) => Ok(true),
        Err(Halt::Refused(_)) => Ok(false),
        Err(Halt::Missing) => Err(Halt::Missing),
    }
}

/// Grants refunds of an order's payments. A direct order has none. A cancellation names what the
/// cancelled parts have `borne` of earlier reversals, which the buyer does not get again.
pub(crate) fn give_back(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &mut Order,
    amount: Money,
    borne: Option<i64>,
) -> Result<(), Halt> {
    if order.payments.is_empty() {
        return Ok(());
    }
    let (id, before, mut left) = ((buyer.clone(), order.id.clone()), order.clone(), amount.minor);
    if let Some(borne) = borne {
        order.details.reversals.absorb(borne, amount.minor);
    }
    for payment in &mut order.payments {
        let part = left.min(payment.amount.minor - payment.back);
        payment.back += part;
        left -= part;
    }
    let back = Money::new(repayment::book(txn, &id, &before, order)?, amount.currency);
    if back.minor > 0 {
        tell_buyer(txn, &id, &format!("you get {back} back"))?;
    }
    Ok(())
}

/// Records that the provider has completed a refund.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when the record is damaged.
pub fn refunded(txn: &mut Transaction<'_>, key: &Key) -> Result<(), Halt> {
    let Some(task) = txn.get::<Refund>(&Refund::id_of(key)?)? else {
        return Ok(());
    };
    let id = (task.buyer.clone(), task.order.clone());
    let damaged = || Refusal::Damaged(key.as_str().into());
    let mut order = Order::clone(&*txn.get(&id)?.ok_or_else(damaged)?);
    let mut payments = order.payments.iter_mut();
    let payment =
        payments.find(|it| (&it.provider, &it.reference) == (&task.provider, &task.reference));
    payment.ok_or_else(damaged)?.pending -= task.amount.minor;
    note(txn, What::Refunded, &id.0, &id.1, task.amount);
    txn.put(&id, order);
    txn.remove_at(key);
    Ok(())
}
