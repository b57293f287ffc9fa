//! Notifications: stored with a sequence number per recipient, and readable from any number on.

use serde::{Deserialize, Serialize};

use crate::draft::{Entity, read_lines};
use crate::key::{Key, digits, parts};
use crate::order::OrderId;
use crate::{Moment, Money, Party, Refusal};

/// How many notices somebody has had.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Inbox {
    /// The number of the last.
    pub last: u64,
}

impl Entity for Inbox {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("inbox", &[party.id()])
    }
}

impl Inbox {
    /// What the keys of all inboxes begin with, wherever they are.
    pub const PREFIX: &str = "market/{inbox.";
}

/// Whose inbox stands under a key, or how far they have heard.
#[must_use]
pub fn whose(key: &str) -> Option<Party> {
    Party::of_id(parts(key).1.first()?)
}

/// How far somebody who is called back has heard.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Heard {
    /// The number of the last notice that was answered.
    pub last: u64,
}

impl Entity for Heard {
    type Id = Party;

    fn key(party: &Party) -> Key {
        Key::of("heard", &[party.id()])
    }
}

/// Something that somebody is told.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Notice {
    /// From 1, without a gap.
    pub number: u64,
    /// When it happened.
    pub at: Moment,
    /// What.
    pub news: News,
}

/// What can be told.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum News {
    /// To the seller: somebody bought.
    Sold {
        /// What.
        item: u64,
        /// How many.
        quantity: i64,
        /// How many are left.
        left: i64,
        /// For a unit.
        price: Money,
        /// Who.
        buyer: Party,
        /// With which order.
        order: OrderId,
    },
    /// To the seller: an order, or the seller's part of it, is off.
    Returned {
        /// Who bought.
        buyer: Party,
        /// With which order.
        order: OrderId,
    },
    /// To who wished for it: its price or quantity was changed.
    Changed {
        /// What.
        item: u64,
        /// How many there are.
        left: i64,
        /// What it costs.
        price: Money,
    },
    /// To who wished for it: it costs less.
    Cheaper {
        /// What.
        item: u64,
        /// How many there are.
        left: i64,
        /// What it cost.
        was: Money,
        /// What it costs.
        price: Money,
    },
    /// To who wished for it: there are some again.
    Back {
        /// What.
        item: u64,
        /// How many there are.
        left: i64,
        /// What it costs.
        price: Money,
    },
    /// To who wished for it: it is no longer sold.
    Gone {
        /// What.
        item: u64,
    },
    /// To the buyer: an order of theirs is in another state.
    Order {
        /// Which.
        order: OrderId,
        /// What happened, in words.
        what: Box<str>,
    },
}

impl News {
    /// The item that it is about, how many there were, and what it cost.
    #[must_use]
    pub const fn item(&self) -> Option<(u64, i64, Money)> {
        match *self {
            Self::Sold {
                item, left, price, ..
            }
            | Self::Changed { item, left, price }
            | Self::Cheaper {
                item, left, price, ..
            }
            | Self::Back { item, left, price } => Some((item, left, price)),
            Self::Returned { .. } | Self::Gone { .. } | Self::Order { .. } => None,
        }
    }
}

impl Notice {
    /// Where a bundle of somebody's notices stands whose last has this number. The first bundle behind
    /// the key of number n has the notice n + 1.
    #[must_use]
    pub fn key(party: &Party, last: u64) -> Key {
        Key::of("notice", &[party.id(), &digits(last)])
    }

    /// What the keys of all of somebody's notices begin with.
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
