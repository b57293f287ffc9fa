//! The stored payments, the providers' messages, and the refund tasks.

use serde::{Deserialize, Serialize};

use crate::key::{Key, parts};
use crate::order::OrderId;
use crate::transaction::Entity;
use crate::{Moment, Money, Party, Refusal};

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
    /// How much of what the buyer is [promised](crate::order::Order::repaid) has not gone back yet.
    /// It cannot be derived: only Stripe's refunds are listed, and only since format 5.
    #[serde(default)]
    pub pending: i64,
}

impl Payment {
    pub(crate) fn new(provider: &str, reference: &str, amount: Money, at: Moment) -> Self {
        Self {
            provider: provider.into(),
            reference: reference.into(),
            amount,
            at,
            back: 0,
            pending: 0,
        }
    }

    /// Returns the task that refunds a part of it.
    pub(super) fn refund(&self, (buyer, order): &(Party, OrderId), minor: i64) -> Refund {
        Refund {
            provider: self.provider.clone(),
            reference: self.reference.clone(),
            amount: Money::new(minor, self.amount.currency),
            buyer: buyer.clone(),
            order: order.clone(),
        }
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

impl Refund {
    /// Parses a task's key.
    pub(crate) fn id_of(key: &Key) -> Result<<Self as Entity>::Id, Refusal> {
        let damaged = || Refusal::Damaged(key.as_str().into());
        let [order, payment, number]: [String; 3] =
            parts(key.as_str()).1.try_into().map_err(|_| damaged())?;
        Ok((OrderId::typed(&order), payment.into(), number.parse().map_err(|_| damaged())?))
    }
}

impl Entity for Refund {
    /// The order, the payment's reference, and a number that no other of its tasks has.
    type Id = (OrderId, Box<str>, i64);

    fn key((order, reference, before): &Self::Id) -> Key {
        let parts = [order.as_str(), reference, &before.to_string()];
        Key::among("refund", &parts)
    }
}

/// An entry of an index of orders.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct OrderRef(pub (Party, OrderId));

impl Entity for OrderRef {
    type Id = Key;

    fn key(key: &Key) -> Key {
        key.clone()
    }
}
