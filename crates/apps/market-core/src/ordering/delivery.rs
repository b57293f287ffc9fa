//! Shipping and cancelling orders, per seller.

use crate::balance::Balance;
use crate::coupon;
use crate::goods::{Item, Shelf, announce_back, shelf};
use crate::journal::What;
use crate::notice::News;
use crate::order::{Line, Order, OrderId, PartState, Pay, note, release};
use crate::payment;
use crate::reserved::put_shelf;
use crate::settings::seller_name;
use crate::shipping::Tracking;
use crate::transaction::{Entity as _, Halt, Transaction};
use crate::wish::{FanId, Rated, retract_rating};
use crate::{Money, Party, Refusal, sale};

fn existing(txn: &mut Transaction<'_>, id: &(Party, OrderId)) -> Result<Order, Halt> {
    let order = txn.get::<Order>(id)?;
    let order = order.ok_or_else(|| Refusal::Unknown(format!("order {}", id.1).into()))?;
    Ok(Order::clone(&order))
}

/// Reads an order in which the seller has a part.
pub(crate) fn existing_part(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: &(Party, OrderId),
) -> Result<Order, Halt> {
    let order = existing(txn, id)?;
    if order.lines_of(seller).next().is_none() {
        return Err(Refusal::Unknown(format!("order {}", id.1).into()).into());
    }
    Ok(order)
}

/// Marks a seller's part of an order as shipped.
///
/// # Errors
///
/// If there is no such part, or it is unpaid or cancelled.
pub fn ship(txn: &mut Transaction<'_>, seller: &Party, id: &(Party, OrderId)) -> Result<(), Halt> {
    let mut order = existing_part(txn, seller, id)?;
    if !order.is_settled() {
        return Err(Refusal::State("it has not been paid yet".into()).into());
    }
    match order.part(seller) {
        PartState::Shipped => return Ok(()),
        PartState::Cancelled => return Err(Refusal::State("it was cancelled".into()).into()),
        PartState::Open if order.details.reversals.is_disputed() => {
            return Err(Refusal::State("its payment is disputed".into()).into());
        }
        PartState::Open => {}
    }
    sale::end(txn, seller, &id.0, &order)?;
    order.parts.insert(seller.clone(), PartState::Shipped);
    let label = order.details.tracking.get(seller).map(Tracking::label);
    let seller = seller_name(txn, seller)?;
    let what = match label.filter(|label| !label.is_empty()) {
        Some(label) => format!("{seller} has sent it, tracking: {label}"),
        None => format!("{seller} has sent it"),
    };
    tell_buyer(txn, id, &what)?;
    txn.put(id, order);
    Ok(())
}

/// Cancels an order, or a seller's part of it. The goods return to stock, the money and the coupon
/// use to the buyer, and ratings based on it are removed. Returns the tasks that notify wishers.
///
/// # Errors
///
/// When it was already sent, or belongs to another user.
pub fn cancel(
    txn: &mut Transaction<'_>,
    who: &Party,
    id: &(Party, OrderId),
) -> Result<Vec<FanId>, Halt> {
    cancel_parts(txn, who, (*who != id.0).then_some(who), id, None)
}

/// Like [`cancel`], for one seller's part only, also if that seller is the buyer. `by` is the seller
/// or an administrator.
///
/// # Errors
///
/// As [`cancel`].
pub fn cancel_part(
    txn: &mut Transaction<'_>,
    by: &Party,
    seller: &Party,
    id: &(Party, OrderId),
) -> Result<Vec<FanId>, Halt> {
    cancel_parts(txn, by, Some(seller), id, None)
}

/// Cancels a seller's part, or the whole order, for a cause that the buyer is told. The servers find
/// the tasks that notify wishers by polling.
pub(crate) fn cancel_because(
    txn: &mut Transaction<'_>,
    only: Option<&Party>,
    id: &(Party, OrderId),
    cause: &str,
) -> Result<(), Halt> {
    cancel_parts(txn, &id.0, only, id, Some(cause)).map(drop)
}

/// Cancels the part of the seller `only`, or else all parts.
fn cancel_parts(
    txn: &mut Transaction<'_>,
    by: &Party,
    only: Option<&Party>,
    id: &(Party, OrderId),
    cause: Option<&str>,
) -> Result<Vec<FanId>, Halt> {
    let mut order = existing(txn, id)?;
    let owner = order.owner(&id.0).clone();
    let mine: Vec<(Party, PartState)> = order
        .sellers()
        .into_iter()
        .filter(|(seller, _)| only.is_none_or(|only| only == *seller))
        .map(|(seller, state)| (seller.clone(), state))
        .collect();
    if mine.is_empty() {
        return Err(Refusal::Unknown(format!("order {}", id.1).into()).into());
    }
    if mine.iter().any(|(_, state)| *state == PartState::Shipped) {
        return Err(Refusal::State("it has already been shipped".into()).into());
    }
    let open = mine.into_iter().filter(|(_, state)| *state == PartState::Open);
    let open: Vec<Party> = open.map(|(seller, _)| seller).collect();
    let mut fans = Vec::new();
    if open.is_empty() || order.pay == Pay::Off {
        return Ok(fans);
    }
    if order.is_settled() {
        let items = order.lines.iter().map(|line| line.item);
        txn.need(items.flat_map(|item| {
            let rating = (item, owner.clone());
            [Item::key(&item), Shelf::key(&item), Rated::key(&rating)]
        }))?;
        for line in order.lines.iter().filter(|line| open.contains(&line.seller)) {
            retract_rating(txn, &owner, line.item, &order.id)?;
            fans.extend(restock(txn, &id.0, &order, line, line.quantity)?);
        }
        let back = open.iter().map(|seller| order.part_total(seller).minor);
        let back = Money::new(back.sum(), order.currency);
        let borne = open.iter().map(|seller| order.reversed(seller)).sum();
        payment::give_back(txn, &id.0, &mut order, back, Some(borne))?;
        coupon::return_use(txn, &id.0, &mut order, &open)?;
    } else {
        // An order is never paid in part.
        release(txn, &order)?;
        order.pay = Pay::Off;
        coupon::give_back(txn, &id.0, &order)?;
    }
    for seller in &open {
        sale::end(txn, seller, &id.0, &order)?;
        order.parts.insert(seller.clone(), PartState::Cancelled);
        if only != Some(by) && order.is_settled() {
            let news = News::Returned { buyer: owner.clone(), order: id.1.clone() };
            txn.notify(seller, news)?;
        }
        let amount = Balance::of_part(&order, seller).pending;
        if order.pay == Pay::Direct && amount.minor > 0 {
            let name = seller_name(txn, seller)?;
            tell_buyer(txn, id, &format!("{name} refunds {amount} directly"))?;
        }
    }
    if let Some(cause) = cause {
        tell_buyer(txn, id, cause)?;
    } else if let Some(seller) = only {
        let seller = seller_name(txn, seller)?;
        tell_buyer(txn, id, &format!("{seller} can't deliver it"))?;
    }
    txn.put(id, order);
    Ok(fans)
}

/// Returns units of a line to stock. Returns the task that notifies wishers.
pub(crate) fn restock(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    order: &Order,
    line: &Line,
    units: i64,
) -> Result<Option<FanId>, Halt> {
    let mut shelf = shelf(txn, line.item)?;
    let was_empty = shelf.free(txn.now()) == 0;
    shelf.stock = crate::stock::moved(shelf.stock, units);
    let left = shelf.free(txn.now());
    let moved = (units, shelf.stock);
    note(txn, What::Returned, line, moved, buyer, order);
    put_shelf(txn, line.item, shelf);
    if !was_empty {
        return Ok(None);
    }
    announce_back(txn, line.item, left)
}

/// Notifies an order's owner.
pub(crate) fn tell_buyer(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
    what: &str,
) -> Result<(), Halt> {
    let news = News::Order { order: id.1.clone(), what: what.into() };
    // The caller has read the order, or is creating it.
    let order = txn.get_new::<Order>(id)?;
    txn.notify(order.as_ref().map_or(&id.0, |order| order.owner(&id.0)), news)
}
