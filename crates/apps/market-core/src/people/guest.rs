//! Buyers without an account.
//!
//! A guest's browser keeps a random secret, whose digest is the guest's [`Party`]. Each order also
//! has a token of its own, so that its link opens that order, and no other, on any device. Only
//! e-mails have that link.

use core::time::Duration;

use sha2::{Digest as _, Sha256};

use crate::address::Address;
use crate::cart::{Cart, set};
use crate::delivery::tell_buyer;
use crate::key::{Key, kind};
use crate::mail::{check_address, redirect_order};
use crate::order::{Latest, Order, OrderId};
use crate::party::GUEST;
pub use crate::people::adopted::Adopted;
use crate::transaction::{Halt, Transaction};
use crate::wish::move_rating;
use crate::words::Home;
use crate::{Party, Refusal, coupon};

/// The orders that guests can move into one account. Further ones still open by their links.
const ADOPTED_MAX: usize = 1_000;

/// How long a guest's cookie, cart and saved address are kept.
pub const LIFE: Duration = Duration::from_hours(30 * 24);

/// Returns the guest who has this secret.
#[must_use]
pub fn party(secret: &str) -> Party {
    Party::guest(&hex::encode(&Sha256::digest(secret)[..16]))
}

/// Returns whether a record expires after [`LIFE`]. Any visitor can create one.
#[must_use]
pub fn is_temporary(key: &Key) -> bool {
    let key = key.as_str();
    matches!(kind(key), "cart" | "address" | "home")
        && key.split('/').nth(2).is_some_and(|party| party.starts_with(GUEST))
}

/// Returns the path by which an e-mail links to an order. It includes the key while a guest owns it.
#[must_use]
pub fn link(placed_by: &Party, order: &Order) -> String {
    let path = format!("/orders/{}", order.id);
    match order.owner(placed_by).id().strip_prefix(GUEST) {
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

/// Makes an account the owner of a guest's order, with its ratings, its coupon use and, if it is the
/// account's newest order, its address. An order moves only once.
///
/// # Errors
///
/// When the account has too many such orders.
pub fn adopt(
    txn: &mut Transaction<'_>,
    id: &(Party, OrderId),
    account: &Party,
) -> Result<(), Halt> {
    let Some(found) = txn.get::<Order>(id)?.filter(|order| order.owner(&id.0).is_guest()) else {
        return Ok(());
    };
    let mut adopted = Adopted::clone(&*txn.get(account)?.unwrap_or_default());
    if adopted.find(&id.1).is_none() {
        if adopted.orders.len() >= ADOPTED_MAX {
            let why = format!("an account takes at most {ADOPTED_MAX} orders of guests");
            return Err(Refusal::Limit(why.into()).into());
        }
        adopted.orders.push((found.at, id.clone()));
        adopted.orders.sort_by(|a, b| b.cmp(a));
    }
    let own = match txn.get::<Latest>(account)? {
        Some(latest) => txn.get::<Order>(&(account.clone(), latest.order.clone()))?,
        None => None,
    };
    if adopted.orders[0].1 == *id
        && own.is_none_or(|own| own.at <= found.at)
        && let Some(address) = &found.details.destination
    {
        txn.put_counted(account, Address::clone(address));
        txn.remove::<Home>(account);
    }
    txn.put(account, adopted);
    coupon::move_use(txn, &found, &id.0, account)?;
    for line in &found.lines {
        move_rating(txn, line.item, id, account)?;
    }
    let mut order = Order::clone(&found);
    order.details.owner = Some(account.clone());
    txn.put(id, order);
    Ok(())
}

/// Erases a guest's cart and saved address. The guest's orders still open by their links.
///
/// # Errors
///
/// When a record is damaged.
pub fn forget(txn: &mut Transaction<'_>, guest: &Party) -> Result<(), Halt> {
    for line in &txn.get::<Cart>(guest)?.unwrap_or_default().lines {
        set(txn, guest, line.item, 0, Duration::ZERO)?;
    }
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
