//! The stored shipping rates, charges and tracking data.

use serde::{Deserialize, Serialize};

use crate::address::Country;
use crate::key::Key;
use crate::limits::{LABEL_CHARS_MAX, URL_CHARS_MAX};
use crate::transaction::Entity;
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
    pub(super) last_id: u64,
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

    pub(super) fn checked(&self) -> Result<Self, Refusal> {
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
