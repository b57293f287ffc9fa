//! The stored order, and the sums that are derived from it.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::address::Address;
use crate::key::Key;
use crate::order::OrderId;
use crate::payment::Payment;
use crate::reversal::{Books, Reversals};
use crate::shipping::{Charge, Tracking};
use crate::transaction::Entity;
use crate::{Currency, Moment, Money, Party};

/// An order line, with the name and price at checkout.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Line {
    /// The item.
    pub item: u64,
    /// The item's name.
    pub name: Box<str>,
    /// The seller.
    pub seller: Party,
    /// The number of units.
    pub quantity: i64,
    /// The unit price.
    pub price: i64,
    /// The line's share of a coupon's discount.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub off: i64,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde hands it over so")]
const fn is_zero(number: &i64) -> bool {
    *number == 0
}

impl Line {
    /// The line's total after the discount.
    #[must_use]
    pub const fn total(&self) -> i64 {
        self.price * self.quantity - self.off
    }
}

/// The state of one seller's part of an order.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum PartState {
    /// Not shipped yet.
    #[default]
    Open,
    /// Shipped.
    Shipped,
    /// Cancelled.
    Cancelled,
}

/// An order's payment state.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Pay {
    /// The buyer pays the seller directly, as in the classic service.
    Direct,
    /// Waiting for a provider's webhook.
    Due {
        /// The provider's name.
        provider: Box<str>,
        /// The end of the goods' reservation.
        until: Moment,
    },
    /// Paid through a provider.
    Paid,
    /// The order was cancelled before payment, or a late payment found the goods sold.
    Off,
}

/// An order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Order {
    /// The order number.
    pub id: OrderId,
    /// The idempotency key of the request that created it.
    pub request: Box<str>,
    /// The time of creation.
    pub at: Moment,
    /// The lines, sorted by item.
    pub lines: Vec<Line>,
    /// The state of each seller's part, unless it is [`PartState::Open`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parts: BTreeMap<Party, PartState>,
    /// The currency of all amounts.
    pub currency: Currency,
    /// The coupon that was used; cleared when a cancellation returns its use.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coupon: Option<Box<str>>,
    /// The payment state.
    pub pay: Pay,
    /// The payments that providers reported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub payments: Vec<Payment>,
    /// The delivery address, as text.
    #[serde(default, skip_serializing_if = "str::is_empty")]
    pub address: Box<str>,
    /// The same account's previous order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub before: Option<OrderId>,
    /// The web shop's additions.
    #[serde(default, skip_serializing_if = "Details::is_empty")]
    pub details: Details,
}

/// The parts of an order that only the web shop has.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Details {
    /// The structured form of [`Order::address`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub destination: Option<Box<Address>>,
    /// The shipping charges, by seller.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub shipping: BTreeMap<Party, Charge>,
    /// The parcels, by seller.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub tracking: BTreeMap<Party, Tracking>,
    /// The items' SKUs at the time of the order.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub skus: BTreeMap<u64, Box<str>>,
    /// The refunds after shipping, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub refunds: Vec<Credit>,
    /// The e-mail address that the buyer gave at checkout; may be empty.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub email: Box<str>,
    /// The account into which a guest's order has moved. See [`Order::owner`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<Party>,
    /// The direct payments that sellers have recorded.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub receipts: BTreeMap<Party, Receipt>,
    /// The times of the direct payments in formats 4 and 5. [`crate::upgrade`] empties it.
    #[serde(rename = "received", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) unbooked_receipts: BTreeMap<Party, Moment>,
    /// The refunds and disputes at the provider.
    #[serde(skip_serializing_if = "Reversals::is_empty")]
    pub reversals: Reversals,
    /// Set if it was cancelled because its price no longer held.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub has_lapsed: bool,
    /// Set while a delayed payment is undecided.
    #[serde(skip_serializing_if = "core::ops::Not::not")]
    pub(crate) is_processing: bool,
    /// The digests of the e-mail addresses under which its coupon counts.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) coupon_addresses: BTreeSet<Box<str>>,
    /// The secret in the link to a guest's order.
    #[serde(skip_serializing_if = "str::is_empty")]
    pub(crate) token: Box<str>,
}

impl Details {
    fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A seller's record of a direct payment.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Receipt {
    /// When the seller recorded it.
    pub at: Moment,
    /// The amount, in the order's currency.
    pub amount: i64,
    /// How much of it the seller has returned.
    pub returned: i64,
}

/// The head of the linked list of an account's orders, newest first.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Latest {
    /// The order number.
    pub order: OrderId,
}

impl Entity for Latest {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("latest", &[party.id()])
    }
}

impl Entity for Order {
    /// The party that placed the order, and the order number. Providers and the ledger know an
    /// order by this id, so it stays when the order gets another [owner](Order::owner).
    type Id = (Party, OrderId);

    fn key((buyer, id): &(Party, OrderId)) -> Key {
        Key::of("order", &[buyer.id(), id.as_str()])
    }
}

impl Order {
    /// Returns a direct order without lines.
    pub(crate) fn empty(buyer: &Party, request: &str, currency: Currency, at: Moment) -> Self {
        Self {
            id: OrderId::of(buyer, request),
            request: request.into(),
            at,
            lines: Vec::new(),
            parts: BTreeMap::new(),
            currency,
            coupon: None,
            pay: Pay::Direct,
            payments: Vec::new(),
            address: "".into(),
            before: None,
            details: Details::default(),
        }
    }

    /// The party whose order it is: the one that placed it, or the account into which a guest has
    /// moved it. Access, notices, ratings and coupon uses follow the owner.
    #[must_use]
    pub fn owner<'a>(&'a self, placed_by: &'a Party) -> &'a Party {
        self.details.owner.as_ref().unwrap_or(placed_by)
    }

    /// The total at checkout, including shipping.
    #[must_use]
    pub fn total(&self) -> Money {
        let goods: i64 = self.lines.iter().map(Line::total).sum();
        Money::new(goods + self.shipping().minor, self.currency)
    }

    /// The sum of the shipping charges.
    #[must_use]
    pub fn shipping(&self) -> Money {
        let charges = self.details.shipping.values();
        Money::new(charges.map(|it| it.price).sum(), self.currency)
    }

    /// Iterates over a seller's lines.
    pub fn lines_of<'a>(&'a self, seller: &'a Party) -> impl Iterator<Item = &'a Line> {
        self.lines.iter().filter(move |line| line.seller == *seller)
    }

    /// The total of a seller's part, including shipping.
    #[must_use]
    pub fn part_total(&self, seller: &Party) -> Money {
        let goods: i64 = self.lines_of(seller).map(Line::total).sum();
        let shipping = self.details.shipping.get(seller).map_or(0, |it| it.price);
        Money::new(goods + shipping, self.currency)
    }

    /// The total of the parts that were not cancelled.
    #[must_use]
    pub fn remaining(&self) -> Money {
        let parts = self.sellers().into_iter();
        let kept = parts.filter(|(_, state)| *state != PartState::Cancelled);
        let total = kept.map(|(seller, _)| self.part_total(seller).minor).sum();
        Money::new(total, self.currency)
    }

    /// Returns whether nothing of the order will be delivered.
    #[must_use]
    pub fn is_cancelled(&self) -> bool {
        let is_cancelled = |line: &Line| self.part(&line.seller) == PartState::Cancelled;
        self.pay == Pay::Off || self.lines.iter().all(is_cancelled)
    }

    /// The sellers, in the order of their first lines, with the state of their parts.
    #[must_use]
    pub fn sellers(&self) -> Vec<(&Party, PartState)> {
        let mut sellers: Vec<(&Party, PartState)> = Vec::new();
        for line in &self.lines {
            if !sellers.iter().any(|(seller, _)| **seller == line.seller) {
                sellers.push((&line.seller, self.part(&line.seller)));
            }
        }
        sellers
    }

    /// The state of a seller's part.
    #[must_use]
    pub fn part(&self, seller: &Party) -> PartState {
        self.parts.get(seller).copied().unwrap_or_default()
    }

    /// Returns whether the order is settled and has this item in a part that is not cancelled.
    #[must_use]
    pub fn has_delivered(&self, item: u64) -> bool {
        let is_so =
            |line: &Line| line.item == item && self.part(&line.seller) != PartState::Cancelled;
        matches!(self.pay, Pay::Direct | Pay::Paid) && self.lines.iter().any(is_so)
    }

    /// Returns whether the order is paid or direct, so that its goods have left the stock.
    #[must_use]
    pub const fn is_settled(&self) -> bool {
        matches!(self.pay, Pay::Direct | Pay::Paid)
    }
}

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
    #[must_use]
    pub fn repaid(&self, payment: &Payment) -> i64 {
        self.books(payment).promised()
    }

    /// What the buyer has got back of a payment. The ledger's refunds add up to this.
    #[must_use]
    pub(crate) fn returned_of(&self, payment: &Payment) -> i64 {
        self.repaid(payment) - payment.pending
    }

    pub(crate) fn books<'a>(&'a self, payment: &'a Payment) -> Books<'a> {
        self.details.reversals.books(&payment.reference, payment.amount.minor, payment.back)
    }

    /// What the buyer is still owed of each refund that failed at the provider.
    #[must_use]
    pub fn failed_refunds(&self) -> Vec<Money> {
        let failures = self.payments.iter().flat_map(|it| self.books(it).failures());
        failures.filter(|it| it.1 > 0).map(|it| Money::new(it.1, self.currency)).collect()
    }

    /// A seller's share of what reversals have returned beyond the shop's own refunds. A provider
    /// knows no parts, so they bear it in their order.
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
