//! Reads a consistent snapshot of the market and audits it; see [`market_core::snapshot`].

use core::convert::Infallible;
use core::time::Duration;

use kv::store::{Store, Txn};
use market_core::audit::{Audit, Report};
use market_core::goods::Catalogue;
use market_core::snapshot::{Snapshot, View};
use market_core::{Entity as _, Refusal};
use tokio::time::{sleep, timeout};

use crate::counter::now;
use crate::records::{Records, unreadable};
use crate::shop::Shop;

/// The snapshot record is a lease, so that writers stop copying soon after its reader has died.
const LEASE: Duration = Duration::from_secs(30);
const RENEW: Duration = Duration::from_secs(5);

/// How often an audit retries while another one holds the lease.
const RETRY: Duration = Duration::from_millis(100);

/// The longest time an audit may take, including its wait for another one.
const AUDIT_TIME_MAX: Duration = Duration::from_mins(30);

/// Before-images expire by themselves, well after the longest audit.
pub(crate) const IMAGE_TTL: Duration = AUDIT_TIME_MAX.saturating_mul(2);

/// Recomputes the market from its ledger, as of one moment during this call.
pub(crate) async fn audit(shop: &Shop) -> Result<Report, Refusal> {
    let id = format!("{}-{}", shop.new_key(), now().as_millis()).into();
    let snapshot = Snapshot { id };
    let report = timeout(AUDIT_TIME_MAX, read(&shop.records, &snapshot)).await;
    report.map_err(|_| {
        let minutes = AUDIT_TIME_MAX.as_secs() / 60;
        Refusal::Limit(format!("the audit did not finish within {minutes} minutes").into())
    })?
}

async fn read(records: &Records, snapshot: &Snapshot) -> Result<Report, Refusal> {
    let key = Snapshot::key(&());
    let value = serde_json::to_vec(snapshot).expect("a snapshot is a string");
    let lease = Lease { store: &records.store, key: key.as_str().as_bytes(), value: &value };
    lease.acquire().await?;
    let begun = now();
    let listed = tokio::select! {
        listed = list(records) => listed,
        Err(lost) = lease.renew() => Err(lost),
    };
    // Fails if the lease expired: writers may then have skipped before-images.
    let released = lease.while_held(|txn| txn.delete(lease.key)).await;
    let mut view = listed?;
    released?;
    let mut images = records.under([snapshot.images()]);
    while let Some(page) = images.next().await? {
        for (key, found) in page {
            view.restore(&String::from_utf8_lossy(&key), &found.value)?;
        }
    }
    Ok(view.audit(begun))
}

async fn list(records: &Records) -> Result<View, Refusal> {
    let mut view = View::default();
    let count = Catalogue::key(&());
    let found = records.store.get(count.as_str().as_bytes()).await;
    if let Some(found) = found.map_err(|error| unreadable(&error))? {
        view.add(count.as_str(), &found.value);
    }
    for mut pages in [records.ledger("").await?, records.under(Audit::prefixes())] {
        while let Some(page) = pages.next().await? {
            for (key, found) in page {
                view.add(&String::from_utf8_lossy(&key), &found.value);
            }
        }
    }
    Ok(view)
}

/// The snapshot record of one audit.
struct Lease<'a> {
    store: &'a Store,
    key: &'a [u8],
    value: &'a [u8],
}

impl Lease<'_> {
    async fn acquire(&self) -> Result<(), Refusal> {
        let txn = Txn::new().if_absent(self.key);
        let txn = txn.put_for(self.key, self.value, LEASE);
        while !self.run(&txn).await? {
            sleep(RETRY).await;
        }
        Ok(())
    }

    async fn renew(&self) -> Result<Infallible, Refusal> {
        loop {
            sleep(RENEW).await;
            let renewed = self.while_held(|txn| txn.put_for(self.key, self.value, LEASE));
            renewed.await?;
        }
    }

    async fn while_held(&self, write: impl FnOnce(Txn) -> Txn) -> Result<(), Refusal> {
        let txn = write(Txn::new().if_value(self.key, self.value));
        if self.run(&txn).await? {
            return Ok(());
        }
        Err(Refusal::Unavailable("the audit's snapshot expired".into()))
    }

    async fn run(&self, txn: &Txn) -> Result<bool, Refusal> {
        let done = self.store.transact(txn).await;
        Ok(done.map_err(|error| unreadable(&error))?.succeeded)
    }
}
