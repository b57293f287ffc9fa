//! Loads the shop's stored currency when a server starts.

use kv::store::Expected;
use market_core::settings::ShopCurrency;
use market_core::{Currency, Entity as _, decode};
use tracing::warn;

use crate::catalogue::Catalogue;
use crate::records::Records;
use crate::server::ServeError;

/// Returns the shop's currency and stores it: `requested`, else the stored one, else the one that
/// the items are listed in, else USD.
pub(crate) async fn currency(
    records: &Records,
    catalogue: &Catalogue,
    requested: Option<Currency>,
) -> Result<Currency, ServeError> {
    let key = ShopCurrency::key(&());
    let (store, key) = (&records.store, key.as_str());
    loop {
        let found = store.get(key.as_bytes()).await?;
        let stored = found.as_ref().map(|found| decode(key, &found.value));
        let stored: Option<ShopCurrency> = stored.transpose().map_err(ServeError::Records)?;
        let before = stored.or_else(|| catalogue.currency()).map(|it| it.0);
        // A shop that has amounts in hundredths keeps that unit. Providers get whole units.
        let mut in_hundredths = catalogue.currencies_in_hundredths();
        in_hundredths.extend(before.filter(|it| it.is_in_hundredths()));
        let currency = requested.or(before).unwrap_or(Currency::USD);
        let currency = in_hundredths.iter().copied().fold(currency, Currency::or_unit_of);
        if stored == Some(ShopCurrency(currency)) {
            return Ok(currency);
        }
        let expected = found.map_or(Expected::Absent, |found| Expected::Version(found.version));
        let value = serde_json::to_vec(&ShopCurrency(currency)).expect("a currency is a string");
        if store.put_if(key.as_bytes(), &value, expected).await?.is_err() {
            // Another server is starting too.
            continue;
        }
        if let Some(before) = before.filter(|before| *before != currency) {
            warn!("the shop's currency changes from {before} to {currency} for new items only");
        }
        return Ok(currency);
    }
}
