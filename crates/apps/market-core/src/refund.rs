//! Full and partial refunds after shipping.
//!
//! A refund is recorded in its order. If a provider took the payment, the same transaction writes
//! a [`payment::Refund`] task for it; for a direct order the seller returns the money. Units that
//! the buyer sent back can return to stock. The buyer's ratings and coupon use stay.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::delivery::{existing_part, restock, tell_buyer};
use crate::limits::{NOTE_CHARS_MAX, REFUNDS_PER_PART_MAX};
use crate::order::{Order, OrderId, PartState, Pay};
use crate::payment::Payment;
use crate::reversal::Books;
use crate::settings::seller_name;
use crate::stripe::smallest_charge;
use crate::transaction::{Halt, Transaction};
use crate::wish::FanId;
use crate::{Moment, Money, Party, Refusal, payment, text};

/// A refund that a seller granted.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Credit {
    /// The order's number and a counter: `7ZK3-9QWX-M2PD-R1`.
    pub id: Box<str>,
    /// The seller whose part it concerns.
    pub seller: Party,
    /// The amount, in the order's currency.
    pub amount: i64,
    /// The units that returned to stock, by item.
    pub returned: BTreeMap<u64, i64>,
    /// The reason that the buyer is given.
    pub reason: Box<str>,
    /// When it was granted.
    pub at: Moment,
}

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

impl Order {
    /// Iterates over a seller's refunds, oldest first.
    pub fn refunds_of<'a>(&'a self, seller: &'a Party) -> impl Iterator<Item = &'a Credit> {
        let refunds = self.details.refunds.iter();
        refunds.filter(move |refund| refund.seller == *seller)
    }

    /// The sum of all refunds after shipping.
    #[must_use]
    pub fn refunded(&self) -> Money {
        let sum = self.details.refunds.iter().map(|it| it.amount).sum();
        Money::new(sum, self.currency)
    }

    /// The amount of a seller's part that has not been refunded or reversed.
    #[must_use]
    pub fn refundable(&self, seller: &Party) -> Money {
        Money::new(self.after_refunds(seller) - self.reversed(seller), self.currency)
    }

    fn after_refunds(&self, seller: &Party) -> i64 {
        let refunded: i64 = self.refunds_of(seller).map(|it| it.amount).sum();
        self.part_total(seller).minor - refunded
    }

    /// What the buyer has got or will get back of a payment, from the shop or by reversals.
    #[doc(hidden)]
    #[must_use]
    pub fn repaid(&self, payment: &Payment) -> i64 {
        self.books(payment).promised()
    }

    pub(crate) fn books<'a>(&'a self, payment: &'a Payment) -> Books<'a> {
        self.details.reversals.books(&payment.reference, payment.amount.minor, payment.back)
    }

    /// What the buyer is still owed of each refund that failed at the provider.
    #[doc(hidden)]
    #[must_use]
    pub fn failed_refunds(&self) -> Vec<Money> {
        let failures = self.payments.iter().flat_map(|it| self.books(it).failures());
        failures.filter(|it| it.1 > 0).map(|it| Money::new(it.1, self.currency)).collect()
    }

    /// A seller's share of what reversals have returned beyond the shop's own refunds. A provider
    /// knows no parts, so they bear it in their order.
    #[doc(hidden)]
    #[must_use]
    pub fn reversed(&self, seller: &Party) -> i64 {
        let mut left: i64 = self.payments.iter().map(|it| self.repaid(it) - it.back).sum();
        if left == 0 {
            return 0;
        }
        for (other, _) in self.sellers().into_iter().filter(|it| it.1 != PartState::Cancelled) {
            let share = left.min(self.after_refunds(other)).max(0);
            if other == seller {
                return share;
            }
            left -= share;
        }
        0
    }

    /// The units of an item that refunds returned to stock.
    #[must_use]
    pub fn returned(&self, item: u64) -> i64 {
        let refunds = self.details.refunds.iter();
        refunds.filter_map(|it| it.returned.get(&item)).sum()
    }
}

/// Refunds some or all of a seller's shipped part. Returns the tasks that notify wishers.
///
/// # Errors
///
/// When the part is not shipped, the amount or the units exceed what is left, or another refund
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
    } else if amount.minor > 0 {
        let seller = seller_name(txn, seller)?;
        tell_buyer(txn, id, &format!("{seller} refunds {amount} directly"))?;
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
    let left = order.refundable(seller);
    if credit.amount > left.minor {
        return Err(Refusal::invalid(format!("at most {left} can be refunded")));
    }
    let provider = order.payments.first().map_or("", |it| &it.provider);
    let step = Money::new(smallest_charge(provider, order.currency), order.currency);
    if credit.amount % step.minor != 0 {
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
