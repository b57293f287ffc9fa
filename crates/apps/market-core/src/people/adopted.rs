//! Finds an order by its owner and its number, although its key names the party that placed it.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::key::Key;
use crate::order::{Order, OrderId};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Moment, Party};

type Id = (Party, OrderId);

/// The orders that guests have moved into an account.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Adopted {
    /// The time of each order, with its guest and its number, newest first.
    pub orders: Vec<(Moment, Id)>,
}

impl Entity for Adopted {
    /// The account.
    type Id = Party;

    fn key(account: &Party) -> Key {
        Key::of("adopted", &[account.id()])
    }
}

impl Adopted {
    /// Returns the id of the order with this number.
    #[must_use]
    pub fn find(&self, number: &OrderId) -> Option<&Id> {
        self.orders.iter().map(|(_, id)| id).find(|id| id.1 == *number)
    }
}

/// Reads the order that has this owner and this number, with its id.
pub(crate) fn owned(
    txn: &mut Transaction<'_>,
    owner: &Party,
    number: &OrderId,
) -> Result<Option<(Id, Arc<Order>)>, Halt> {
    let mut id = (owner.clone(), number.clone());
    if txn.get::<Order>(&id)?.is_none()
        && let Some(moved) = txn.get::<Adopted>(owner)?.unwrap_or_default().find(number)
    {
        id = moved.clone();
    }
    let order = txn.get::<Order>(&id)?.filter(|order| order.owner(&id.0) == owner);
    Ok(order.map(|order| (id, order)))
}
