//! Notifies buyers when a fully reserved item on their wish list becomes available again.
//!
//! A hold expires without any transaction, so nothing would trigger the notification. Each write
//! that leaves all of an item's stock held therefore also writes a [`Reserved`] marker. Servers
//! poll the markers and run [`resolve`] for those that [`is_over`] selects.

use serde::{Deserialize, Serialize};

use crate::Moment;
use crate::goods::{Item, Shelf, announce_back, shelf};
use crate::key::{Key, digits};
use crate::transaction::{Entity, Halt, Transaction};
use crate::wish::FanId;

/// The key prefix of all markers.
pub const RESERVED: &str = "market/{reserved}/";

/// Marks an item whose whole stock was held by carts and unpaid orders.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Reserved {
    /// The item.
    pub item: u64,
}

impl Entity for Reserved {
    type Id = u64;

    fn key(item: &u64) -> Key {
        Key::among("reserved", &[&digits(*item)])
    }
}

/// Returns whether the item is no longer fully reserved: units are free, or all were sold.
#[must_use]
pub fn is_over(shelf: &Shelf, now: Moment) -> bool {
    shelf.stock == 0 || shelf.free(now) > 0
}

/// Writes a shelf that was read before, with a marker if it is fully reserved.
pub(crate) fn put_shelf(txn: &mut Transaction<'_>, item: u64, shelf: Shelf) {
    if !is_over(&shelf, txn.now()) {
        // The shelf's version guards the marker.
        txn.put_counted(&item, Reserved { item });
    }
    txn.put(&item, shelf);
}

/// Removes an item's marker if its reservation is over. Returns the task that notifies wishers, if
/// units are available.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when a record is damaged.
pub fn resolve(txn: &mut Transaction<'_>, item: u64) -> Result<Option<FanId>, Halt> {
    txn.need([Reserved::key(&item), Shelf::key(&item), Item::key(&item)])?;
    let shelf = shelf(txn, item)?;
    if txn.get::<Reserved>(&item)?.is_none() || !is_over(&shelf, txn.now()) {
        return Ok(None);
    }
    txn.remove::<Reserved>(&item);
    match shelf.free(txn.now()) {
        0 => Ok(None),
        left => announce_back(txn, item, left),
    }
}
