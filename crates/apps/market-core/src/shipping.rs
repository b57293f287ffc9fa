//! Sellers' shipping rates, and tracking numbers.
//!
//! A seller without rates ships everywhere at no charge. Otherwise the buyer chooses among the
//! rates that name the destination or, if none does, among those that name no country.

use serde::{Deserialize, Serialize};

use crate::address::Country;
use crate::delivery::{self, existing_part, tell_buyer};
use crate::key::Key;
use crate::limits::{LABEL_CHARS_MAX, PRICE_MAX, RATES_MAX, URL_CHARS_MAX};
use crate::order::{OrderId, PartState};
use crate::transaction::{Entity, Halt, Transaction};
use crate::{Currency, Money, Party, Refusal, text};

/// A shipping method and its price.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Rate {
    /// The name that buyers see, such as `Express, 1-2 days`.
    pub name: Box<str>,
    /// The destinations; empty for all that no other rate names.
    pub countries: Vec<Country>,
    /// The price of a parcel with one unit.
    pub price: Money,
    /// The price of each further unit.
    pub per_extra_unit: i64,
    /// Shipping is free if the seller's goods cost at least this much, before coupons.
    pub free_from: Option<i64>,
}

impl Rate {
    /// The price for `units` units that cost `subtotal` together.
    #[must_use]
    pub fn price_for(&self, units: i64, subtotal: i64) -> i64 {
        if self.free_from.is_some_and(|least| subtotal >= least) {
            return 0;
        }
        let extra = self.per_extra_unit.saturating_mul((units - 1).max(0));
        self.price.minor.saturating_add(extra)
    }
}

/// A seller's rates.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Rates {
    /// Each rate with its id. An edit assigns a new id, so a stale form names no existing rate.
    pub list: Vec<(u64, Rate)>,
    last_id: u64,
}

impl Entity for Rates {
    type Id = Party;

    fn key(seller: &Party) -> Key {
        Key::of("rates", &[seller.id()])
    }
}

impl Rates {
    /// Returns the rates that a buyer can choose from.
    #[must_use]
    pub fn to(&self, country: &Country, currency: Currency) -> Vec<&(u64, Rate)> {
        let all = self.list.iter();
        let all = all.filter(|(_, rate)| rate.price.currency == currency);
        let named = all.clone().filter(|(_, it)| it.countries.contains(country));
        let named: Vec<_> = named.collect();
        if !named.is_empty() {
            return named;
        }
        all.filter(|(_, it)| it.countries.is_empty()).collect()
    }
}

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

/// The shipping charge for one seller's part of an order.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Charge {
    /// The rate's name at the time.
    pub method: Box<str>,
    /// The amount, in the order's currency.
    pub price: i64,
}

/// Identifies a parcel. Every field is optional.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct Tracking {
    /// The carrier's name.
    pub carrier: Box<str>,
    /// The tracking number.
    pub number: Box<str>,
    /// The carrier's page for this parcel; starts with `https://` or `http://`.
    pub url: Box<str>,
}

impl Tracking {
    /// The carrier and the number, as one text.
    #[must_use]
    pub fn label(&self) -> String {
        format!("{} {}", self.carrier, self.number).trim().into()
    }

    fn checked(&self) -> Result<Self, Refusal> {
        let url = text::line(&self.url, "the tracking link", URL_CHARS_MAX)?;
        let is_web = url.starts_with("https://") || url.starts_with("http://");
        if !url.is_empty() && (!is_web || url.contains(' ')) {
            let why = "the tracking link must be a web address that starts with https://";
            return Err(Refusal::invalid(why));
        }
        Ok(Self {
            carrier: text::line(&self.carrier, "the carrier", LABEL_CHARS_MAX)?,
            number: text::line(&self.number, "the tracking number", LABEL_CHARS_MAX)?,
            url,
        })
    }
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
