//! Buyers' ratings of items.

use serde::{Deserialize, Serialize};

use crate::goods::{Item, save};
use crate::key::{Key, digits};
use crate::listing::product_items;
use crate::order::OrderId;
use crate::people::adopted::owned;
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Party, Refusal};

/// One buyer's rating of an item.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Rated {
    /// From 1 to 5.
    pub stars: u64,
}

impl Entity for Rated {
    /// The item and the buyer.
    type Id = (u64, Party);

    fn key((item, party): &(u64, Party)) -> Key {
        Key::of("rated", &[&digits(*item), party.id()])
    }
}

/// The order that entitled a buyer to a rating.
#[derive(Clone, Debug, Deserialize, Serialize)]
struct RatedOrder {
    order: OrderId,
}

impl Entity for RatedOrder {
    type Id = (u64, Party);

    fn key((item, party): &(u64, Party)) -> Key {
        Key::of("rated-order", &[&digits(*item), party.id()])
    }
}

/// Removes a buyer's rating when the order that it is based on is cancelled.
///
/// Ratings from earlier versions name no order, so any cancellation of the item removes them. The
/// buyer can then rate it again from another order.
pub(crate) fn retract_rating(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    item: u64,
    cancelled: &OrderId,
) -> Result<(), Halt> {
    let id = (item, buyer.clone());
    // Classic ratings need no purchase.
    let Some(rated) = txn.get::<Rated>(&id)?.filter(|_| buyer.address().is_none()) else {
        return Ok(());
    };
    let basis = txn.get::<RatedOrder>(&id)?;
    if basis.is_some_and(|basis| basis.order != *cancelled) {
        return Ok(());
    }
    let found = txn.get::<Item>(&item)?;
    let mut item = Item::clone(&*found.ok_or_else(|| Refusal::no_item(item))?);
    item.rating.stars = item.rating.stars.saturating_sub(rated.stars);
    item.rating.count = item.rating.count.saturating_sub(1);
    txn.remove::<Rated>(&id);
    txn.remove::<RatedOrder>(&id);
    save(txn, item)?;
    Ok(())
}

/// Gives an account the rating of an item that is based on the guest's order `id`. The rating is
/// removed if the account could not have given it.
pub(crate) fn move_rating(
    txn: &mut Transaction<'_>,
    item: u64,
    (guest, order): &(Party, OrderId),
    account: &Party,
) -> Result<(), Halt> {
    let (old, new) = ((item, guest.clone()), (item, account.clone()));
    let Some(rated) = txn.get::<Rated>(&old)? else {
        return Ok(());
    };
    if txn.get::<RatedOrder>(&old)?.is_some_and(|basis| basis.order != *order) {
        return Ok(());
    }
    let found = txn.get::<Item>(&item)?.ok_or_else(|| Refusal::no_item(item))?;
    if found.seller == *account || has_rated(txn, account, &found)? {
        return retract_rating(txn, guest, item, order);
    }
    txn.remove::<Rated>(&old);
    txn.remove::<RatedOrder>(&old);
    txn.put(&new, Rated::clone(&rated));
    txn.put_counted(&new, RatedOrder { order: order.clone() });
    Ok(())
}

/// Returns whether a buyer has rated an item, or another variant of its product.
fn has_rated(txn: &mut Transaction<'_>, buyer: &Party, item: &Item) -> Result<bool, Halt> {
    let ids = Vec::from_iter(product_items(txn, item)?.into_iter().map(|id| (id, buyer.clone())));
    txn.need(ids.iter().map(Rated::key))?;
    for id in &ids {
        if txn.get::<Rated>(id)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Rates an item, once per buyer and product. `bought` is the buyer's order that proves the
/// purchase; classic buyers need none.
///
/// # Errors
///
/// When there is no such item, the stars are not 1 to 5, it was rated before, or not bought.
pub fn rate(
    txn: &mut Transaction<'_>,
    buyer: &Party,
    item: u64,
    stars: i64,
    bought: Option<&OrderId>,
) -> Result<(), Halt> {
    let stars = u64::try_from(stars).ok().filter(|stars| (1..=5).contains(stars));
    let stars = stars.ok_or_else(|| Refusal::invalid("a rating is 1 to 5 stars"))?;
    let id = (item, buyer.clone());
    txn.need([Item::key(&item), Rated::key(&id)])?;
    let found = txn.get::<Item>(&item)?;
    let mut rated = Item::clone(&*found.ok_or_else(|| Refusal::no_item(item))?);
    if rated.seller == *buyer && buyer.address().is_none() {
        return Err(Refusal::Forbidden("you cannot rate your own items".into()).into());
    }
    if let Some(order) = bought {
        if !owned(txn, buyer, order)?.is_some_and(|(_, order)| order.has_delivered(item)) {
            let why = format!("{} can be rated only by its buyers", rated.name);
            return Err(Refusal::Forbidden(why.into()).into());
        }
    } else if rated.gone {
        let name = rated.name;
        return Err(Refusal::Gone { item, name }.into());
    }
    if has_rated(txn, buyer, &rated)? {
        let why = format!("{buyer} has rated item {item} before");
        return Err(Refusal::Exists(why.into()).into());
    }
    txn.put(&id, Rated { stars });
    if let Some(order) = bought.cloned() {
        txn.put_counted(&id, RatedOrder { order });
    }
    rated.rating.stars += stars;
    rated.rating.count += 1;
    save(txn, rated)?;
    Ok(())
}
