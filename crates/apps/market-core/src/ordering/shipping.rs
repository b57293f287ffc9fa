//! Sellers' shipping rates, and tracking numbers.
//!
//! A seller without rates ships everywhere at no charge. Otherwise the buyer chooses among the
//! rates that name the destination or, if none does, among those that name no country.

mod record;

pub use self::record::{Charge, Rate, Rates, Tracking};
use crate::delivery::{self, existing_part, tell_buyer};
use crate::limits::{LABEL_CHARS_MAX, PRICE_MAX, RATES_MAX};
use crate::order::{OrderId, PartState};
use crate::transaction::{Halt, Transaction};
use crate::{Money, Party, Refusal, text};

/// Adds a rate, or replaces the one with the id `replaced`. Repeating it changes nothing.
///
/// # Errors
///
/// When the rate is invalid, there are too many, or the replaced one has changed.
pub fn put_rate(
    txn: &mut Transaction<'_>,
    seller: &Party,
    replaced: Option<u64>,
    rate: &Rate,
) -> Result<(), Halt> {
    let rate = Rate {
        name: text::required(&rate.name, "the rate's name", LABEL_CHARS_MAX)?,
        ..rate.clone()
    };
    let amounts = [rate.price.minor, rate.per_extra_unit];
    let mut amounts = amounts.into_iter().chain(rate.free_from);
    if amounts.any(|amount| !(0..=PRICE_MAX).contains(&amount)) {
        let most = Money::new(PRICE_MAX, rate.price.currency);
        return Err(Refusal::invalid(format!("an amount must be from 0 to {most}")).into());
    }
    let mut rates = Rates::clone(&*txn.get::<Rates>(seller)?.unwrap_or_default());
    if rates.list.iter().any(|(_, other)| *other == rate) {
        return Ok(());
    }
    rates.last_id += 1;
    let entry = (rates.last_id, rate);
    if let Some(replaced) = replaced {
        let found = rates.list.iter_mut().find(|(id, _)| *id == replaced);
        let why = "not saved: this rate was changed or removed while you were editing";
        *found.ok_or_else(|| Refusal::State(why.into()))? = entry;
    } else if rates.list.len() >= RATES_MAX {
        let why = format!("a seller has at most {RATES_MAX} shipping rates");
        return Err(Refusal::Limit(why.into()).into());
    } else {
        rates.list.push(entry);
    }
    txn.put(seller, rates);
    Ok(())
}

/// Removes a rate. Existing orders keep their charge.
///
/// # Errors
///
/// When the rate was changed or removed in the meantime.
pub fn remove_rate(txn: &mut Transaction<'_>, seller: &Party, id: u64) -> Result<(), Halt> {
    let mut rates = Rates::clone(&*txn.get::<Rates>(seller)?.unwrap_or_default());
    let at = rates.list.iter().position(|(other, _)| *other == id);
    let why = "this rate has already been changed or removed";
    rates.list.remove(at.ok_or_else(|| Refusal::State(why.into()))?);
    txn.put(seller, rates);
    Ok(())
}

/// Marks a seller's part as shipped, or corrects its tracking data, and notifies the buyer. `shown`
/// is the tracking data that the form showed.
///
/// # Errors
///
/// As [`delivery::ship`], and when the data is invalid or was changed in the meantime.
pub fn ship_tracked(
    txn: &mut Transaction<'_>,
    seller: &Party,
    id: &(Party, OrderId),
    shown: &Tracking,
    typed: &Tracking,
) -> Result<(), Halt> {
    let mut order = existing_part(txn, seller, id)?;
    let current = order.details.tracking.remove(seller).unwrap_or_default();
    let tracking = text::merge("the tracking number", shown, &typed.checked()?, &current)?;
    if tracking != current {
        let label = tracking.label();
        if tracking != Tracking::default() {
            order.details.tracking.insert(seller.clone(), tracking);
        }
        let is_correction = order.part(seller) == PartState::Shipped;
        txn.put(id, order);
        if is_correction && !label.is_empty() {
            tell_buyer(txn, id, &format!("the tracking number is now {label}"))?;
        }
    }
    delivery::ship(txn, seller, id)
}
