//! The boundary between the classic gRPC service (the original course project's API) and the web
//! shop.
//!
//! Both share one catalogue, but an item is bought and rated only where it was listed. A classic
//! buyer has no payment method, delivery address or proof of purchase, which the shop requires. A
//! classic seller cannot read a delivery address, ship or refund.

use crate::goods::Item;
use crate::order::{self, Order, Purchase};
use crate::transaction::{Halt, Transaction};
use crate::{Party, Refusal, wish};

/// Buys for a classic buyer.
///
/// # Errors
///
/// When an item belongs to the web shop, and as [`order::buy`].
pub fn buy(txn: &mut Transaction<'_>, purchase: &Purchase) -> Result<Order, Halt> {
    // A refusal discards the order. Checking afterwards saves a round of loading.
    let order = order::buy(txn, purchase)?;
    for line in &order.lines {
        check_classic(&line.seller, &line.name, line.item)?;
    }
    Ok(order)
}

/// Rates for a classic buyer, who need not have bought the item.
///
/// # Errors
///
/// When the item belongs to the web shop, and as [`wish::rate`].
pub fn rate(txn: &mut Transaction<'_>, buyer: &Party, item: u64, stars: i64) -> Result<(), Halt> {
    if let Some(found) = txn.get::<Item>(&item)? {
        check_classic(&found.seller, &found.name, item)?;
    }
    wish::rate(txn, buyer, item, stars, None)
}

fn check_classic(seller: &Party, name: &str, item: u64) -> Result<(), Refusal> {
    if seller.address().is_some() {
        return Ok(());
    }
    let why = format!("{name} (item {item}) can be bought and rated only in the web shop");
    Err(Refusal::Forbidden(why.into()))
}

/// Refuses a classic seller's item in the web shop.
pub(crate) fn check_web(seller: &Party, name: &str, item: u64) -> Result<(), Refusal> {
    if seller.address().is_none() {
        return Ok(());
    }
    let why = format!("{name} (item {item}) can be bought only through the gRPC service");
    Err(Refusal::Forbidden(why.into()))
}
