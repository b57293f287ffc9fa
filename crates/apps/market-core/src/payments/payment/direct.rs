//! Money that buyers and sellers exchange directly, such as bank transfers. The seller records it.

use super::note;
use crate::balance::Balance;
use crate::delivery::{existing_part, tell_buyer};
use crate::journal::What;
use crate::order::{Order, OrderId, PartState, Pay, Receipt};
use crate::settings::seller_name;
use crate::transaction::{Halt, Transaction};
use crate::{Money, Party, Refusal};

/// The buyer and the order.
type Id = (Party, OrderId);

/// Records that a seller has received the payment for their part, or takes that back.
///
/// # Errors
///
/// When there is no such part, it is cancelled or refunded, or a provider takes the payment.
pub fn mark_received(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: &Id,
    is_received: bool,
) -> Result<(), Halt> {
    let refuse = |why: &str| Err(Refusal::State(why.into()).into());
    let mut order = existing_part(txn, seller, id)?;
    if order.details.receipts.contains_key(seller) == is_received {
        return Ok(());
    }
    if order.pay != Pay::Direct {
        return refuse("this order is paid through a provider");
    }
    if order.part(seller) == PartState::Cancelled {
        return refuse("it was cancelled");
    }
    let (name, amount) = (seller_name(txn, seller)?, order.refundable(seller));
    let (what, minor) = match order.details.receipts.remove(seller) {
        None => {
            let receipt = Receipt { at: txn.now(), amount: amount.minor, returned: 0 };
            order.details.receipts.insert(seller.clone(), receipt);
            (format!("{name} has received your payment of {amount}"), amount.minor)
        }
        Some(receipt) if receipt.returned > 0 => return refuse("a part of it was refunded"),
        Some(receipt) => {
            (format!("{name} has not received your payment of {amount} after all"), -receipt.amount)
        }
    };
    note(txn, What::Paid, &id.0, &id.1, Money::new(minor, order.currency));
    txn.put(id, order);
    tell_buyer(txn, id, &what)
}

/// Records that a seller has returned the payment for their cancelled part. It is idempotent.
///
/// # Errors
///
/// When there is no such part.
pub fn mark_returned(txn: &mut Transaction<'_>, seller: &Party, id: &Id) -> Result<(), Halt> {
    let mut order = existing_part(txn, seller, id)?;
    let owed = Balance::of_part(&order, seller).pending;
    give_back(txn, seller, id, &mut order, owed)?;
    txn.put(id, order);
    Ok(())
}

/// Records that a seller returns some of a payment that they have received.
pub(crate) fn give_back(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: &Id,
    order: &mut Order,
    amount: Money,
) -> Result<(), Halt> {
    let Some(receipt) = order.details.receipts.get_mut(seller).filter(|_| amount.minor > 0) else {
        return Ok(());
    };
    receipt.returned += amount.minor;
    note(txn, What::Refunded, &id.0, &id.1, amount);
    let seller = seller_name(txn, seller)?;
    tell_buyer(txn, id, &format!("{seller} has refunded {amount} directly"))
}
