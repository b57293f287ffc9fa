//! Buyers without an account.
//!
//! A guest's browser keeps a random secret, whose digest is the guest's [`Party`]. Each order also
//! has a token of its own, so that its link opens that order, and no other, on any device.

use core::time::Duration;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::address::Address;
use crate::cart::{Cart, add, set};
use crate::delivery::tell_buyer;
use crate::key::{Key, kind};
use crate::mail::{check_address, redirect_order};
use crate::order::{Order, OrderId};
use crate::party::GUEST;
use crate::transaction::{Entity, Halt, Transaction};
use crate::words::Home;
use crate::{Moment, Party, Refusal, coupon};

/// Guest orders that an account lists. Older ones still open by their links.
pub const ADOPTED_MAX: usize = 1_000;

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

/// The orders that an account's browsers placed as guests before they signed in.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Adopted {
    /// The time of each order, with its guest and its number, newest first.
    pub orders: Vec<(Moment, (Party, OrderId))>,
}

impl Entity for Adopted {
    /// The account.
    type Id = Party;

    fn key(account: &Party) -> Key {
        Key::of("adopted", &[account.id()])
    }
}

/// Lists a guest's `orders` in the account to which the guest has signed in, and erases the guest's
/// saved address. The orders keep their buyer, so their links and payments stay valid.
///
/// # Errors
///
/// When a record is damaged.
pub fn adopt(
    txn: &mut Transaction<'_>,
    guest: &Party,
    account: &Party,
    orders: &[(Moment, OrderId)],
) -> Result<(), Halt> {
    if orders.is_empty() {
        return Ok(());
    }
    let mut adopted = Adopted::clone(&*txn.get(account)?.unwrap_or_default());
    adopted.orders.extend(orders.iter().map(|(at, order)| (*at, (guest.clone(), order.clone()))));
    adopted.orders.sort_by(|a, b| b.cmp(a));
    adopted.orders.dedup();
    adopted.orders.truncate(ADOPTED_MAX);
    txn.put(account, adopted);
    txn.remove::<Address>(guest);
    txn.remove::<Home>(guest);
    Ok(())
}

/// Corrects an order's e-mail address, and writes to the new one. A guest's order gets the random
/// `token`, because its old link may have reached the wrong person.
///
/// # Errors
///
/// When there is no such order, or the address is invalid.
pub fn correct_email(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
    email: &str,
    token: &str,
) -> Result<(), Halt> {
    let email = check_address(email)?;
    let found = txn.get::<Order>(id)?;
    let found = found.ok_or_else(|| Refusal::Unknown(format!("order {}", id.1).into()))?;
    if *found.details.email == *email {
        return Ok(());
    }
    let mut order = Order::clone(&found);
    order.details.email = email.into();
    if id.0.is_guest() {
        order.details.token = token.into();
    }
    coupon::add_address(txn, &mut order)?;
    redirect_order(txn, &order)?;
    txn.put(id, order);
    tell_buyer(txn, id, &format!("the shop has changed its e-mail address to {email}"))
}
