//! Notifications: stored with a sequence number per recipient, and readable from any number on.

use serde::{Deserialize, Serialize};

use crate::key::{Key, digits, parts};
use crate::order::OrderId;
use crate::transaction::{Entity, read_lines};
use crate::{Moment, Money, Party, Refusal};

/// A recipient's notification counter.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Inbox {
    /// The latest sequence number.
    pub last: u64,
}

impl Entity for Inbox {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("inbox", &[party.id()])
    }
}

impl Inbox {
    /// The key prefix of all inboxes, across all slots.
    pub const PREFIX: &str = "market/{inbox.";
}

/// Returns the party of a record whose key starts with one, such as an [`Inbox`].
#[must_use]
pub fn whose(key: &str) -> Option<Party> {
    Party::of_id(parts(key).1.first()?)
}

/// A recipient's acknowledged position.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct AckPosition {
    /// The last acknowledged sequence number.
    pub last: u64,
}

impl Entity for AckPosition {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("heard", &[party.id()])
    }
}

/// A notification.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Notice {
    /// The sequence number, counted from 1 without gaps.
    pub number: u64,
    /// The time of the event.
    pub at: Moment,
    /// The event.
    pub news: News,
}

/// The events that parties are notified of.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum News {
    /// To the seller: a sale.
    Sold {
        /// The item.
        item: u64,
        /// The units sold.
        quantity: i64,
        /// The remaining stock.
        left: i64,
        /// The unit price.
        price: Money,
        /// The buyer.
        buyer: Party,
        /// The order.
        order: OrderId,
    },
    /// To the seller: the buyer or an administrator cancelled the order.
    Returned {
        /// The buyer.
        buyer: Party,
        /// The order.
        order: OrderId,
    },
    /// To a wisher: the item was updated.
    Changed {
        /// The item.
        item: u64,
        /// The available units.
        left: i64,
        /// The price.
        price: Money,
    },
    /// To a wisher: the price dropped.
    Cheaper {
        /// The item.
        item: u64,
        /// The available units.
        left: i64,
        /// The previous price.
        was: Money,
        /// The price.
        price: Money,
    },
    /// To a wisher: the item is available again.
    Back {
        /// The item.
        item: u64,
        /// The available units.
        left: i64,
        /// The price.
        price: Money,
    },
    /// To a wisher: the item was withdrawn.
    Gone {
        /// The item.
        item: u64,
    },
    /// To the buyer: an order's state changed.
    Order {
        /// The order.
        order: OrderId,
        /// A description of the change.
        what: Box<str>,
    },
}

impl News {
    /// The event's item, with its available units and price at the time.
    #[must_use]
    pub const fn item(&self) -> Option<(u64, i64, Money)> {
        match *self {
            Self::Sold { item, left, price, .. }
            | Self::Changed { item, left, price }
            | Self::Cheaper { item, left, price, .. }
            | Self::Back { item, left, price } => Some((item, left, price)),
            Self::Returned { .. } | Self::Gone { .. } | Self::Order { .. } => None,
        }
    }
}

impl Notice {
    /// The key of the bundle whose last notification has this number. The first bundle after
    /// the key of number n has the notice n + 1.
    #[must_use]
    pub fn key(party: &Party, last: u64) -> Key {
        Key::of("notice", &[party.id(), &digits(last)])
    }

    /// The key prefix of a recipient's notifications.
    #[must_use]
    pub fn prefix(party: &Party) -> String {
        Key::of("notice", &[party.id()]).prefix()
    }

    /// Reads a bundle.
    ///
    /// # Errors
    ///
    /// When it is damaged.
    pub fn read(key: &str, bytes: &[u8]) -> Result<Vec<Self>, Refusal> {
        read_lines(key, bytes)
    }
}
