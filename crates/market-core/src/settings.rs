//! Settings that are stored with the market, so that they survive a restart.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::Currency;
use crate::draft::Entity;
use crate::goods::Item;
use crate::key::Key;

/// The currency in which the web shop lists and imports new items.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(transparent)]
pub struct ShopCurrency(pub Currency);

impl Entity for ShopCurrency {
    type Id = ();

    fn key((): &()) -> Key {
        Key::of("currency", &[])
    }
}

impl ShopCurrency {
    /// Infers it for a market that has none stored: the most common currency among the web shop's
    /// items. Classic items are always in USD and do not count.
    pub fn infer<'a>(items: impl IntoIterator<Item = &'a Item>) -> Option<Self> {
        let mut counts: BTreeMap<Currency, u64> = BTreeMap::new();
        for item in items {
            if item.seller.address().is_none() {
                *counts.entry(item.price.currency).or_default() += 1;
            }
        }
        let most_common = counts.into_iter().max_by_key(|(_, count)| *count);
        most_common.map(|(currency, _)| Self(currency))
    }
}
