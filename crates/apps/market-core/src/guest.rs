//! Buyers without an account. Internal: not part of the stable interface.
//!
//! A guest's browser keeps a random secret, whose digest is the guest's [`Party`]. Each order also
//! has a token of its own, so that its link opens that order, and no other, on any device.

use core::time::Duration;

use sha2::{Digest as _, Sha256};

use crate::Party;
use crate::cart::{Cart, add, set};
use crate::key::{Key, kind};
use crate::order::Order;
use crate::party::GUEST;
use crate::transaction::{Halt, Transaction};

/// How long a guest's cookie, cart and saved address are kept.
pub const LIFE: Duration = Duration::from_hours(30 * 24);

/// Returns the guest who has this secret.
#[must_use]
pub fn party(secret: &str) -> Party {
    let digest = hex::encode(&Sha256::digest(secret)[..16]);
    Party::of_id(&format!("{GUEST}{digest}")).expect("a guest has the id of an account")
}

/// Returns whether a record expires after [`LIFE`]. Any visitor can create one.
#[must_use]
pub fn is_temporary(key: &Key) -> bool {
    let key = key.as_str();
    matches!(kind(key), "cart" | "address" | "home")
        && key.split('/').nth(2).is_some_and(|party| party.starts_with(GUEST))
}

/// Returns the path of an order's page, or of the page `below` it. A guest's includes the key.
#[must_use]
pub fn link(buyer: &Party, order: &Order, below: &str) -> String {
    let path = format!("/orders/{}{below}", order.id);
    match buyer.id().strip_prefix(GUEST) {
        Some(guest) => format!("{path}?key={guest}.{}", order.details.token),
        None => path,
    }
}

/// Returns the guest whom the key of a [`link()`] names. Check it with [`opens`].
#[must_use]
pub fn named_by(key: &str) -> Option<Party> {
    let (guest, _) = key.split_once('.').filter(|(guest, _)| guest.len() == 32)?;
    Party::of_id(&format!("{GUEST}{guest}"))
}

/// Returns whether a key is that of an order's [`link()`].
#[must_use]
pub fn opens(key: &str, order: &Order) -> bool {
    let token = key.split_once('.').map_or("", |(_, token)| token);
    // Comparing digests takes a time that tells nothing about the token.
    !token.is_empty() && Sha256::digest(token) == Sha256::digest(&*order.details.token)
}

/// Moves a guest's cart into that of the account to which the guest has signed in. Lines that are
/// no longer available are dropped.
///
/// # Errors
///
/// When a record is damaged.
pub fn merge_cart(
    txn: &mut Transaction<'_>,
    guest: &Party,
    account: &Party,
    hold_for: Duration,
) -> Result<(), Halt> {
    for line in &txn.get::<Cart>(guest)?.unwrap_or_default().lines {
        set(txn, guest, line.item, 0, hold_for)?;
        if let Err(Halt::Missing) = add(txn, account, line.item, line.quantity, hold_for) {
            return Err(Halt::Missing);
        }
    }
    Ok(())
}
