//! An index of each seller's open and completed orders, by date.

use serde::{Deserialize, Serialize};

use crate::draft::{Draft, Entity, Halt};
use crate::key::{Key, digits};
use crate::order::{Order, OrderId};
use crate::{Moment, Party};

/// Whether a seller has still to do something.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Todo {
    /// The goods are to be sent. The oldest comes first.
    Open,
    /// They were, or it is off. The newest comes first.
    Done,
}

/// A seller's part of an order. How far it is stands in the order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Sale {
    /// Who bought.
    pub buyer: Party,
    /// With which order.
    pub order: OrderId,
}

impl Entity for Sale {
    /// The seller, whether there is something to do, the order's date, and its number.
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
    /// What the keys of a seller's sales begin with.
    #[must_use]
    pub fn prefix(seller: &Party, todo: Todo) -> String {
        let todo = match todo {
            Todo::Open => "open",
            Todo::Done => "done",
        };
        Key::of("sale", &[seller.id(), todo]).prefix()
    }
}

/// Whoever is known by an address has no desk.
fn has_desk(seller: &Party) -> bool {
    seller.address().is_none()
}

/// The sellers of an order have something to do.
pub(crate) fn begin(draft: &mut Draft<'_>, buyer: &Party, order: &Order) {
    for (seller, _) in order.sellers() {
        if has_desk(seller) {
            let id = (seller.clone(), Todo::Open, order.at, order.id.clone());
            let sale = Sale {
                buyer: buyer.clone(),
                order: order.id.clone(),
            };
            // The order is written with it, and counts it.
            draft.put_counted(&id, sale);
        }
    }
}

/// A seller has done what there was to do.
pub(crate) fn end(
    draft: &mut Draft<'_>,
    seller: &Party,
    buyer: &Party,
    order: &Order,
) -> Result<(), Halt> {
    // Before an order is settled nobody has to do anything for it.
    if !has_desk(seller) || !order.is_settled() {
        return Ok(());
    }
    let mut id = (seller.clone(), Todo::Open, order.at, order.id.clone());
    if draft.get::<Sale>(&id)?.is_some() {
        draft.remove::<Sale>(&id);
        id.1 = Todo::Done;
        let sale = Sale {
            buyer: buyer.clone(),
            order: order.id.clone(),
        };
        draft.put_counted(&id, sale);
    }
    Ok(())
}
