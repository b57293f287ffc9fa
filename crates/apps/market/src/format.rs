//! The version of the market's records, and the migrations from earlier formats.
//!
//! Formats 3 to 6 add records and fields. Each has a version of its own because an earlier program
//! would drop the new fields when it rewrites an order. Format 4 also indexes unfinished Stripe
//! sessions. Format 5 lists failed refunds in their orders, and counts coupons by e-mail address.
//! Format 6 gives a moved order its owner, and has the ledger follow the money that has moved.

use std::collections::BTreeMap;

use kv::store::{Store, Txn};
use market_core::coupon::{AddressUse, assign_addresses};
use market_core::guest::{self, Adopted};
use market_core::payment::{REFUNDS, Refund};
use market_core::upgrade::{book_money, has_old_money};
use tokio::sync::mpsc;

use market_core::mail::Contact;
use market_core::notice::whose;
use market_core::order::{Order, OrderId};
use market_core::payment::machine::OrderRef;
use market_core::stripe::refunds::adopt;
use market_core::stripe::{Checkout, FAILED_REFUNDS, FailedRefund, State, session_key};
use market_core::{Entity, Key, Party, Refusal, decode};

use crate::counter::{self, Counter, Tasks};
use crate::notifier::Notifier;
use crate::orders::web_orders;
use crate::records::Records;
use crate::server::ServeError;

/// The key of the format version, and its values.
pub(crate) const FORMAT: &[u8] = b"market/format";
const VERSION: &[u8] = b"6";
const FIFTH: &[u8] = b"5";
const FOURTH: &[u8] = b"4";
const THIRD: &[u8] = b"3";
const SECOND: &[u8] = b"2";

/// Checks the stored format version, and migrates older formats to the current one.
pub(crate) async fn open(records: &Records, server: &str) -> Result<(), ServeError> {
    let store = &records.store;
    loop {
        let (next, version) = match store.get(FORMAT).await? {
            None => (Txn::new().if_absent(FORMAT), VERSION),
            Some(found) if found.value == VERSION => return Ok(()),
            Some(found) if found.value == FIFTH => {
                run_rules(records, server).await?;
                (Txn::new().if_value(FORMAT, FIFTH), VERSION)
            }
            Some(found) if found.value == FOURTH => {
                list_failed_refunds(store).await?;
                count_coupons(store).await?;
                (Txn::new().if_value(FORMAT, FOURTH), FIFTH)
            }
            Some(found) if found.value == THIRD => {
                index_sessions(store).await?;
                (Txn::new().if_value(FORMAT, THIRD), FOURTH)
            }
            Some(found) if found.value == SECOND => (Txn::new().if_value(FORMAT, SECOND), FIFTH),
            Some(found) => {
                let version = String::from_utf8_lossy(&found.value).into_owned();
                return Err(ServeError::Version(version.into()));
            }
        };
        store.transact(&next.put(FORMAT, version)).await?;
    }
}

/// Returns what `select` makes of the records under some prefixes, given each one's key and version.
/// A damaged record is skipped here, and reported when it is used.
async fn scan<E: Entity, T>(
    store: &Store,
    prefixes: Vec<String>,
    select: fn(&str, u64, E) -> Option<T>,
) -> Result<Vec<T>, ServeError> {
    let mut selected = Vec::new();
    for prefix in prefixes {
        let (mut after, mut more) = (None, true);
        while more {
            let page;
            (page, more) = store.page(prefix.as_bytes(), after.as_deref()).await?;
            after = page.last().map(|(key, _)| key.clone());
            for (key, found) in page {
                let key = String::from_utf8_lossy(&key);
                let record = decode(&key, &found.value).ok();
                selected.extend(record.and_then(|it| select(&key, found.version, it)));
            }
        }
    }
    Ok(selected)
}

/// Reads a record, and makes `txn` depend on its version.
async fn read<E: Entity>(
    store: &Store,
    key: &Key,
    txn: Txn,
) -> Result<(Option<E>, Txn), ServeError> {
    let bytes = key.as_str().as_bytes();
    Ok(match store.get(bytes).await? {
        None => (None, txn.if_absent(bytes)),
        Some(found) => {
            (decode(key.as_str(), &found.value).ok(), txn.if_version(bytes, found.version))
        }
    })
}

fn write<E: Entity>(txn: Txn, key: &Key, record: &E) -> Txn {
    let value = serde_json::to_vec(record).expect("records have keys that are texts");
    txn.put(key.as_str().as_bytes(), &value)
}

/// Runs the migration to format 6, which consists of rules, with a committer of its own.
async fn run_rules(records: &Records, server: &str) -> Result<(), ServeError> {
    // It writes no notices and no e-mail.
    let (notifier, tasks) =
        (Notifier::new(mpsc::channel(1).0), Tasks { mail: None, refunds: None });
    let (counter, committer) =
        counter::open(records.clone(), &format!("{server}-upgrade"), notifier, tasks.into());
    let (served, migrated) =
        tokio::join!(committer.serve(), upgrade_orders(&records.store, counter));
    served?;
    migrated
}

/// Gives moved orders their owners, and books their money. It can be repeated.
async fn upgrade_orders(store: &Store, counter: Counter) -> Result<(), ServeError> {
    let select = |key: &str, _, adopted: Adopted| Some((whose(key)?, adopted.orders));
    for (account, orders) in scan(store, Key::prefixes("adopted").collect(), select).await? {
        for (_, id) in orders {
            let account = account.clone();
            skip_damage(counter.run(move |txn| guest::adopt(txn, &id, &account)).await)?;
        }
    }
    let mut tasks: BTreeMap<OrderId, Vec<Key>> = BTreeMap::new();
    let select = |key: &str, _, task: Refund| Some((task.order, Key::from(key)));
    for (order, key) in scan(store, vec![REFUNDS.to_owned()], select).await? {
        tasks.entry(order).or_default().push(key);
    }
    let select = |key: &str, _, order: Order| {
        Some((whose(key).filter(|_| has_old_money(&order))?, order.id))
    };
    for id in scan(store, web_orders(), select).await? {
        let tasks = tasks.remove(&id.1).unwrap_or_default();
        skip_damage(counter.run(move |txn| book_money(txn, &id, &tasks)).await)?;
    }
    Ok(())
}

/// A damaged record must not keep the server from starting, because the audit reports it.
fn skip_damage(outcome: Result<(), Refusal>) -> Result<(), ServeError> {
    match outcome {
        Err(Refusal::Damaged(_)) => Ok(()),
        outcome => outcome.map_err(ServeError::Records),
    }
}

/// Adds each failed refund to its order's list. It can be repeated.
async fn list_failed_refunds(store: &Store) -> Result<(), ServeError> {
    let select = |key: &str, _, failed: FailedRefund| Some((Key::from(key).first_part()?, failed));
    for (name, failed) in scan(store, vec![FAILED_REFUNDS.to_owned()], select).await? {
        let key = Order::key(&(failed.refund.buyer.clone(), failed.refund.order.clone()));
        // A conflict means that another server is migrating too.
        while let (Some(mut order), txn) = read::<Order>(store, &key, Txn::new()).await? {
            adopt(&mut order, &name, &failed);
            if store.transact(&write(txn, &key, &order)).await?.succeeded {
                break;
            }
        }
    }
    Ok(())
}

/// Counts the coupon of each settled web order under its e-mail addresses. It can be repeated.
async fn count_coupons(store: &Store) -> Result<(), ServeError> {
    let select = |key: &str, _, order: Order| {
        let buyer = whose(key).filter(|_| order.coupon.is_some() && order.is_settled())?;
        Some((buyer, order.id))
    };
    for id in scan(store, web_orders(), select).await? {
        while !count_coupon(store, &id).await? {}
    }
    Ok(())
}

/// Returns false after a conflict with another server.
async fn count_coupon(store: &Store, id: &(Party, OrderId)) -> Result<bool, ServeError> {
    let (contact, txn) = read::<Contact>(store, &Contact::key(&id.0), Txn::new()).await?;
    let (Some(mut order), mut txn) = read::<Order>(store, &Order::key(id), txn).await? else {
        return Ok(true);
    };
    for address in assign_addresses(&mut order, &contact.unwrap_or_default().address) {
        let key = AddressUse::key(&address);
        let (uses, next) = read::<AddressUse>(store, &key, txn).await?;
        let mut uses = uses.unwrap_or_default();
        uses.used += 1;
        txn = write(next, &key, &uses);
    }
    Ok(store.transact(&write(txn, &Order::key(id), &order)).await?.succeeded)
}

/// Indexes the Stripe sessions that are open or wait for a delayed payment. It can be repeated.
async fn index_sessions(store: &Store) -> Result<(), ServeError> {
    let select = |key: &str, version, checkout: Checkout| {
        let id = whose(key).zip(key.rsplit('/').next().map(OrderId::typed))?;
        matches!(checkout.state, State::Created(_)).then_some((id, version))
    };
    for (id, version) in scan(store, Key::prefixes("checkout").collect(), select).await? {
        // A server that has changed the record meanwhile has also indexed it.
        let txn = Txn::new().if_version(Checkout::key(&id).as_str().as_bytes(), version);
        store.transact(&write(txn, &session_key(&id), &OrderRef(id))).await?;
    }
    Ok(())
}
