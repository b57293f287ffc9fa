//! Notifies buyers when a fully reserved item on their wish list becomes available again.
//!
//! A hold expires without any transaction, so nothing would trigger the notification. Each write
//! that leaves all of an item's stock held therefore also writes a [`Reserved`] marker. Servers
//! poll the markers and run [`resolve`] for those that [`is_over`] selects.

use serde::{Deserialize, Serialize};

use crate::Moment;
use crate::draft::{Draft, Entity, Halt};
use crate::goods::{Item, Shelf, announce_back, shelf};
use crate::key::{Key, digits};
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
pub(crate) fn put_shelf(draft: &mut Draft<'_>, item: u64, shelf: Shelf) {
    if !is_over(&shelf, draft.now()) {
        // The shelf's version guards the marker.
        draft.put_counted(&item, Reserved { item });
    }
    draft.put(&item, shelf);
}

/// Removes an item's marker if its reservation is over. Returns the task that notifies wishers, if
/// units are available.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when a record is damaged.
pub fn resolve(draft: &mut Draft<'_>, item: u64) -> Result<Option<FanId>, Halt> {
    draft.need([Reserved::key(&item), Shelf::key(&item), Item::key(&item)])?;
    let shelf = shelf(draft, item)?;
    if draft.get::<Reserved>(&item)?.is_none() || !is_over(&shelf, draft.now()) {
        return Ok(None);
    }
    draft.remove::<Reserved>(&item);
    match shelf.free(draft.now()) {
        0 => Ok(None),
        left => announce_back(draft, item, left),
    }
}
