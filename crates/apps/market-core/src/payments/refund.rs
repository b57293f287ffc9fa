//! Full and partial refunds after shipping.
//!
//! A refund is recorded in its order. If a provider took the payment, the same transaction writes
//! a [`payment::Refund`] task for it; for a direct order the seller returns the money. Units that
//! the buyer sent back can return to stock. The buyer's ratings and coupon use stay.

use std::collections::BTreeMap;

use crate::balance::Balance;
use crate::delivery::{existing_part, restock};
use crate::limits::{NOTE_CHARS_MAX, REFUNDS_PER_PART_MAX};
pub use crate::order::record::Credit;
use crate::order::{Order, OrderId, PartState, Pay};

use crate::stripe::smallest_charge;
use crate::transaction::{Halt, Transaction};
use crate::wish::FanId;
use crate::{Money, Party, Refusal, payment, text};

/// A seller's request for a refund.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Request {
    /// The number of this seller's refunds that the form showed. It makes the request idempotent.
    pub shown: usize,
    /// The amount; 0 to only restock units.
    pub amount: i64,
    /// The units to return to stock, by item.
    pub returned: BTreeMap<u64, i64>,
    /// An optional reason.
    pub reason: String,
}

/// Refunds some or all of a seller's shipped part. Returns the tasks that notify wishers.
///
/// # Errors
///
/// When the part is not shipped or paid, the amount or the units exceed what is left, or another refund
/// was granted after the form was shown.
pub fn grant(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: &(Party, OrderId),
    request: &Request,
) -> Result<Vec<FanId>, Halt> {
    let mut order = existing_part(txn, seller, id)?;
    let mut returned = request.returned.clone();
    returned.retain(|_, units| *units != 0);
    let credit = Credit {
        id: format!("{}-R{}", order.id, order.details.refunds.len() + 1).into(),
        seller: seller.clone(),
        amount: request.amount,
        returned,
        reason: text::line(&request.reason, "the reason", NOTE_CHARS_MAX)?,
        at: txn.now(),
    };
    let is_repeated = order.refunds_of(seller).nth(request.shown).is_some_and(|it| {
        (it.amount, &it.returned, &it.reason) == (credit.amount, &credit.returned, &credit.reason)
    });
    if is_repeated {
        return Ok(Vec::new());
    }
    check(&order, &credit, request.shown)?;
    let mut fans = Vec::new();
    for line in &order.lines {
        if let Some(units) = credit.returned.get(&line.item) {
            fans.extend(restock(txn, &id.0, &order, line, *units)?);
        }
    }
    let amount = Money::new(credit.amount, order.currency);
    if order.pay == Pay::Paid {
        payment::give_back(txn, &id.0, &mut order, amount, None)?;
    } else {
        payment::direct::give_back(txn, seller, id, &mut order, amount)?;
    }
    order.details.refunds.push(credit);
    txn.put(id, order);
    Ok(fans)
}

fn check(order: &Order, credit: &Credit, shown: usize) -> Result<(), Refusal> {
    let seller = &credit.seller;
    let refuse = |why: &str| Err(Refusal::State(why.into()));
    match order.part(seller) {
        PartState::Open => return refuse("it has not been shipped: cancel it instead"),
        PartState::Cancelled => return refuse("it was cancelled"),
        PartState::Shipped => {}
    }
    let count = order.refunds_of(seller).count();
    if count != shown {
        return refuse("not refunded: another refund was made after this page was shown");
    }
    if credit.amount < 0 || (credit.amount == 0 && credit.returned.is_empty()) {
        return Err(Refusal::invalid("enter an amount above 0, or units to restock"));
    }
    if credit.amount > 0 && Balance::of_part(order, seller).due.minor > 0 {
        return refuse("nothing can be refunded, because its payment has not been received");
    }
    let left = order.refundable(seller);
    if credit.amount > left.minor {
        return Err(Refusal::invalid(format!("at most {left} can be refunded")));
    }
    let step = order.payments.first().map_or(1, |it| smallest_charge(&it.provider, order.currency));
    let step = Money::new(step, order.currency);
    if credit.amount % step.minor != 0 && credit.amount != left.minor {
        return Err(Refusal::invalid(format!("the provider refunds only multiples of {step}")));
    }
    // The rest can always be refunded in one go.
    let is_last = credit.amount == left.minor && left.minor > 0;
    if count >= REFUNDS_PER_PART_MAX && !is_last {
        let why = format!("an order has at most {REFUNDS_PER_PART_MAX} partial refunds per seller");
        return Err(Refusal::Limit(why.into()));
    }
    for (item, units) in &credit.returned {
        let line = order.lines_of(seller).find(|line| line.item == *item);
        let line = line.ok_or_else(|| Refusal::no_item(*item))?;
        let left = line.quantity - order.returned(*item);
        if !(1..=left).contains(units) {
            let why = format!("0 to {left} of {} can return to stock", line.name);
            return Err(Refusal::invalid(why));
        }
    }
    Ok(())
}
