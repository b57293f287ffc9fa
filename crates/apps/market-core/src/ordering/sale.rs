//! An index of each seller's open and completed orders, by date.

use serde::{Deserialize, Serialize};

use crate::key::{Key, digits};
use crate::order::{Order, OrderId};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Moment, Party};

/// Selects one of a seller's two lists.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Todo {
    /// Parts to ship, oldest first.
    Open,
    /// Shipped and cancelled parts, newest first.
    Done,
}

/// Refers to a seller's part of an order. The order holds its state.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Sale {
    /// The buyer.
    pub buyer: Party,
    /// The order.
    pub order: OrderId,
}

impl Entity for Sale {
    /// The seller, the list, the order's date and its number.
    type Id = (Party, Todo, Moment, OrderId);

    fn key((seller, todo, at, order): &Self::Id) -> Key {
        let (todo, place) = match todo {
            Todo::Open => ("open", at.as_millis()),
            Todo::Done => ("done", u64::MAX - at.as_millis()),
        };
        Key::of("sale", &[seller.id(), todo, &digits(place), order.as_str()])
    }
}

impl Sale {
    /// The key prefix of one of a seller's lists.
    #[must_use]
    pub fn prefix(seller: &Party, todo: Todo) -> String {
        let todo = match todo {
            Todo::Open => "open",
            Todo::Done => "done",
        };
        Key::of("sale", &[seller.id(), todo]).prefix()
    }
}

/// Classic sellers have no dashboard.
fn has_desk(seller: &Party) -> bool {
    seller.address().is_none()
}

/// Adds an order to its sellers' open lists.
pub(crate) fn begin(txn: &mut Transaction<'_>, buyer: &Party, order: &Order) {
    for (seller, _) in order.sellers() {
        if has_desk(seller) {
            let id = (seller.clone(), Todo::Open, order.at, order.id.clone());
            let sale = Sale { buyer: buyer.clone(), order: order.id.clone() };
            // The order is written in the same transaction, and guards this record.
            txn.put_counted(&id, sale);
        }
    }
}

/// Moves an order to a seller's completed list.
pub(crate) fn end(
    txn: &mut Transaction<'_>,
    seller: &Party,
    buyer: &Party,
    order: &Order,
) -> Result<(), Halt> {
    // An unsettled order needs no action from its seller.
    if !has_desk(seller) || !order.is_settled() {
        return Ok(());
    }
    let mut id = (seller.clone(), Todo::Open, order.at, order.id.clone());
    if txn.get::<Sale>(&id)?.is_some() {
        txn.remove::<Sale>(&id);
        id.1 = Todo::Done;
        let sale = Sale { buyer: buyer.clone(), order: order.id.clone() };
        txn.put_counted(&id, sale);
    }
    Ok(())
}
