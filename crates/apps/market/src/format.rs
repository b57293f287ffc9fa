//! The version of the market's records, and the migrations from earlier formats.
//!
//! Formats 3 and 4 add records and fields. Each has a version of its own because an earlier program
//! would drop the new fields when it rewrites an order. Format 4 also indexes unfinished Stripe
//! sessions.

use std::collections::BTreeSet;

use kv::store::{Store, Txn};
use market_core::format::{Move, of_first};
use market_core::notice::whose;
use market_core::order::OrderId;
use market_core::payment::machine::OrderRef;
use market_core::stripe::{Checkout, State, session_key};
use market_core::{Key, decode};
use tracing::info;

use crate::server::ServeError;

/// The key of the format version, and its values.
pub(crate) const FORMAT: &[u8] = b"market/format";
const VERSION: &[u8] = b"4";
const THIRD: &[u8] = b"3";
const SECOND: &[u8] = b"2";
const FIRST: &[u8] = b"1";

/// The key prefix of all records.
const ALL: &[u8] = b"market/";

/// Records that move in one transaction.
const TOGETHER: usize = 500;

/// Checks the stored format version, and migrates older formats to the current one.
pub(crate) async fn open(store: &Store) -> Result<(), ServeError> {
    loop {
        let next = match store.get(FORMAT).await? {
            None => Txn::new().if_absent(FORMAT),
            Some(found) if found.value == VERSION => return Ok(()),
            Some(found) if found.value == THIRD => {
                index_sessions(store).await?;
                Txn::new().if_value(FORMAT, THIRD)
            }
            Some(found) if found.value == SECOND => Txn::new().if_value(FORMAT, SECOND),
            Some(found) if found.value == FIRST => {
                info!("migrating the market's records from format 1");
                if !move_all(store).await? {
                    // Another server is migrating, or has finished.
                    continue;
                }
                Txn::new().if_value(FORMAT, FIRST)
            }
            Some(found) => {
                let version = String::from_utf8_lossy(&found.value).into_owned();
                return Err(ServeError::Version(version.into()));
            }
        };
        store.transact(&next.put(FORMAT, VERSION)).await?;
    }
}

/// Indexes the Stripe sessions that are open or wait for a delayed payment. It can be repeated.
async fn index_sessions(store: &Store) -> Result<(), ServeError> {
    for prefix in Key::prefixes("checkout") {
        let (mut after, mut more) = (None, true);
        while more {
            let page;
            (page, more) = store.page(prefix.as_bytes(), after.as_deref()).await?;
            after = page.last().map(|(key, _)| key.clone());
            for (key, found) in page {
                let name = String::from_utf8_lossy(&key);
                // A damaged record is reported when its order is paid.
                if let Ok(Checkout { state: State::Created(_), .. }) = decode(&name, &found.value)
                    && let Some(id) = whose(&name).zip(name.rsplit('/').next().map(OrderId::typed))
                {
                    let index = session_key(&id);
                    let value = serde_json::to_vec(&OrderRef(id)).expect("ids are strings");
                    // A server that has changed the record meanwhile has also indexed it.
                    let txn = Txn::new().if_version(&key, found.version);
                    store.transact(&txn.put(index.as_str().as_bytes(), &value)).await?;
                }
            }
        }
    }
    Ok(())
}

/// Migrates all records. Each moves once, even with concurrent or interrupted migrations.
async fn move_all(store: &Store) -> Result<bool, ServeError> {
    let mut after = None;
    loop {
        let (page, more) = store.page(ALL, after.as_deref()).await?;
        after = page.last().map(|(key, _)| key.clone());
        for records in page.chunks(TOGETHER) {
            let mut txn = Txn::new().if_value(FORMAT, FIRST);
            let mut hours = BTreeSet::new();
            for (key, found) in records {
                let (new, hour) = match of_first(&String::from_utf8_lossy(key)) {
                    Move::Stays => continue,
                    Move::Gone => (None, None),
                    Move::To(new, hour) => (Some(new), hour),
                };
                txn = txn.if_version(key, found.version).delete(key);
                if let Some(new) = new {
                    txn = txn.put(new.as_str().as_bytes(), &found.value);
                }
                hours.extend(hour);
            }
            for hour in hours {
                txn = txn.put(hour.as_str().as_bytes(), b"{}");
            }
            if !store.transact(&txn).await?.succeeded {
                return Ok(false);
            }
        }
        if !more {
            return Ok(true);
        }
    }
}
