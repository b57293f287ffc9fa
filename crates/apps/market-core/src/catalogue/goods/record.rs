//! The stored items, their stock and the log of their changes.

use serde::{Deserialize, Serialize};

use crate::key::{Key, digits};
use crate::limits::{EDITS_KEPT, HOLDS_MAX};
use crate::stock::{UNCOUNTED, is_counted, moved};
use crate::transaction::Entity;
use crate::{Moment, Money, Party};

/// A category of the classic service.
#[derive(Clone, Copy, Debug, Deserialize, Eq, Hash, Ord, PartialEq, PartialOrd, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Category {
    /// Electronic devices.
    Electronics,
    /// Clothing and accessories.
    Fashion,
    /// Everything else.
    Others,
}

impl Category {
    /// All categories.
    pub const ALL: [Self; 3] = [Self::Electronics, Self::Fashion, Self::Others];

    /// The display name.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Electronics => "Electronics",
            Self::Fashion => "Fashion",
            Self::Others => "Others",
        }
    }

    /// Finds a category by name, ignoring case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let name = name.trim();
        let mut all = Self::ALL.into_iter();
        all.find(|category| category.name().eq_ignore_ascii_case(name))
    }
}

/// The sum of all ratings, so that their average is exact.
#[derive(Clone, Copy, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Rating {
    /// The sum of all stars.
    pub stars: u64,
    /// The number of ratings.
    pub count: u64,
}

impl Rating {
    /// The average; 0 without ratings.
    #[must_use]
    #[expect(clippy::cast_precision_loss, reason = "far below 2^53 for people")]
    pub fn average(self) -> f64 {
        if self.count == 0 {
            return 0.0;
        }
        self.stars as f64 / self.count as f64
    }
}

/// An item that is or was on sale. Its stock is in its [`Shelf`].
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Item {
    /// The id, counted from 1.
    pub id: u64,
    /// The seller.
    pub seller: Party,
    /// The name.
    pub name: Box<str>,
    /// The classic category.
    pub category: Category,
    /// The description.
    pub description: Box<str>,
    /// The unit price.
    pub price: Money,
    /// The buyers' ratings.
    #[serde(default)]
    pub rating: Rating,
    /// The time of listing.
    pub added: Moment,
    /// Set once it is withdrawn. The record stays, for old orders and wishes.
    #[serde(default)]
    pub gone: bool,
}

impl Entity for Item {
    type Id = u64;

    fn key(id: &u64) -> Key {
        Key::of("item", &[&digits(*id)])
    }
}

/// A reservation of units, with a deadline.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Hold {
    /// The holder: a cart's buyer, or an unpaid order.
    pub by: Box<str>,
    /// The number of units.
    pub quantity: i64,
    /// The time at which it expires.
    pub until: Moment,
}

/// An item's stock and reservations.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Shelf {
    /// The unsold units: the sum of the ledger's movements. Never negative. 10^15 means that
    /// the stock is not counted.
    pub stock: i64,
    /// The reservations, including expired ones.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub holds: Vec<Hold>,
}

impl Entity for Shelf {
    type Id = u64;

    fn key(id: &u64) -> Key {
        Key::of("shelf", &[&digits(*id)])
    }
}

impl Shelf {
    /// The units available to a holder: the stock minus others' reservations.
    #[must_use]
    pub fn free_for(&self, holder: &str, now: Moment) -> i64 {
        if !is_counted(self.stock) {
            return UNCOUNTED;
        }
        let others = self.holds.iter();
        let others = others.filter(|hold| hold.until > now && *hold.by != *holder);
        (self.stock - others.map(|hold| hold.quantity).sum::<i64>()).max(0)
    }

    /// The unreserved units.
    #[must_use]
    pub fn free(&self, now: Moment) -> i64 {
        self.free_for("", now)
    }

    /// Replaces a holder's reservation. A quantity of 0 releases it.
    pub(crate) fn hold(&mut self, hold: Hold, now: Moment) -> Result<(), ReserveFailure> {
        self.holds.retain(|other| other.until > now && other.by != hold.by);
        if hold.quantity == 0 {
            return Ok(());
        }
        let free = self.free(now);
        if hold.quantity > free {
            return Err(ReserveFailure::TooFew(free));
        }
        if self.holds.len() == HOLDS_MAX {
            return Err(ReserveFailure::TooMany);
        }
        self.holds.push(hold);
        Ok(())
    }

    /// Sets the stock. If more is reserved, the latest reservations shrink, those of carts first.
    pub(super) fn set(&mut self, stock: i64, now: Moment) {
        self.stock = stock;
        self.holds.retain(|hold| hold.until > now);
        let mut left = stock;
        let is_order = |hold: &&mut Hold| hold.by.starts_with(crate::order::HOLDER_PREFIX);
        let (orders, carts): (Vec<_>, Vec<_>) = self.holds.iter_mut().partition(is_order);
        for hold in orders.into_iter().chain(carts) {
            hold.quantity = hold.quantity.min(left);
            left -= hold.quantity;
        }
        self.holds.retain(|hold| hold.quantity > 0);
    }

    /// Removes units, from the holder's reservation first. The error is the number available.
    pub(crate) fn take(&mut self, by: &str, quantity: i64, now: Moment) -> Result<(), i64> {
        let free = self.free_for(by, now);
        if quantity > free {
            return Err(free);
        }
        for hold in self.holds.iter_mut().filter(|hold| *hold.by == *by) {
            hold.quantity = (hold.quantity - quantity).max(0);
        }
        self.holds.retain(|hold| hold.until > now && hold.quantity > 0);
        self.stock = moved(self.stock, -quantity);
        Ok(())
    }
}

/// The reason why a reservation fails.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum ReserveFailure {
    TooFew(i64),
    TooMany,
}

/// Counts items, and their changes.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Catalogue {
    /// The highest item id.
    pub items: u64,
    /// The number of changes so far. [`Edit`] records hold the latest ones.
    pub edits: u64,
}

impl Entity for Catalogue {
    type Id = ();

    fn key((): &()) -> Key {
        Key::of("catalogue", &[])
    }
}

/// An entry of the change log, a ring of [`EDITS_KEPT`] records.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Edit {
    /// The change's number.
    pub edit: u64,
    /// The changed item.
    pub item: u64,
}

impl Entity for Edit {
    /// The change's number.
    type Id = u64;

    fn key(edit: &u64) -> Key {
        Key::of("edit", &[&digits(edit % EDITS_KEPT)])
    }
}
