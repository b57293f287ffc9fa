//! Account creation and deletion. A deleted account's name can be reused, and the new account
//! inherits none of its data.

use core::time::Duration;

use serde::{Deserialize, Serialize};

use crate::address::Address;
use crate::cart::{Cart, set};

use crate::key::Key;
use crate::listing::Submitted;
use crate::shipping::Rates;
use crate::transaction::{Entity, Halt, Transaction};
use crate::words::{Home, Terms};
use crate::{Party, Refusal, settings};

/// The number of accounts that have successively had a name.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Lives {
    /// Including the current one.
    pub count: u64,
}

impl Entity for Lives {
    /// The name, exactly.
    type Id = str;

    fn key(name: &str) -> Key {
        Key::of("lives", &[name])
    }
}

/// Registers a new account, and returns its generation for this name, from 1.
///
/// # Errors
///
/// Only [`Halt::Missing`], and when a record is damaged.
pub fn join(txn: &mut Transaction<'_>, name: &str) -> Result<u64, Halt> {
    let count = txn.get::<Lives>(name)?.map_or(0, |lives| lives.count) + 1;
    txn.put(name, Lives { count });
    Ok(count)
}

/// Prepares the removal of an account: releases its holds and erases its address. Its orders stay
/// in the books.
///
/// # Errors
///
/// As [`check_may_leave`], and when a record is damaged.
pub fn leave(txn: &mut Transaction<'_>, party: &Party) -> Result<(), Halt> {
    if party.address().is_some() {
        return Err(Refusal::invalid("a classic client has no account").into());
    }
    check_may_leave(&*settings::current(txn)?, party)?;
    txn.remove::<Address>(party);

    txn.remove::<Rates>(party);
    txn.remove::<Submitted>(party);
    txn.need([Cart::key(party), Home::key(party), Terms::key(party)])?;
    let cart = txn.get::<Cart>(party)?.unwrap_or_default();
    for line in &cart.lines {
        set(txn, party, line.item, 0, Duration::ZERO)?;
    }
    crate::mail::set_address(txn, party, "")?;
    if txn.get::<Home>(party)?.is_some() {
        txn.remove::<Home>(party);
    }
    if txn.get::<Terms>(party)?.is_some() {
        txn.remove::<Terms>(party);
    }
    Ok(())
}

/// Checks that an account can be deleted.
///
/// # Errors
///
/// For the owner of a single-owner shop.
pub fn check_may_leave(settings: &settings::Settings, party: &Party) -> Result<(), Refusal> {
    if settings.owner.as_ref() == Some(party) {
        let why = "this account owns the shop: choose another owner in the settings first";
        return Err(Refusal::State(why.into()));
    }
    Ok(())
}
