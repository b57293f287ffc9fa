//! The state of Kontiki's own services, which a cluster keeps out of its clients' reach.
//!
//! From feature level 13, a service's keys are in the database [`SERVICES`]. Below it they are in
//! database 0, where a release that the cluster may return to expects them. A request for those old
//! names is marked, and a node refuses it once level 13 is enabled. The service then moves its keys,
//! writes a marker, and never reads database 0 again, where anyone could plant an account.
//!
//! Each transaction of the move takes a page of keys from one place to the other. A crash therefore
//! loses nothing, and several instances of a service can move at once.

use core::time::Duration;
use std::sync::{Arc, Weak};
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use kv_core::database::{SERVICES, prefix};
use kv_proto::reason::OLD_NAMES;
use tokio::sync::{RwLock, RwLockReadGuard, watch};
use tokio::time::sleep;
use tonic::Code;

use super::remote::{Remote, refused};
use super::{Service, StoreError, Txn};
use crate::client::{Consistency, Listing, Value, ValueType};

/// Keys that one transaction moves.
const PAGE_KEYS: u32 = 128;

/// How often an idle service asks whether level 13 is enabled.
const POLL: Duration = Duration::from_secs(1);

/// The wait before the first key moves. Nodes learn of a level up to a second apart, and the
/// requests that they have admitted for other instances must end.
const GRACE: Duration = Duration::from_secs(3);

/// Where a store's keys are.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Names {
    /// In database 0.
    Plain,
    /// In the services' database.
    Services,
}

impl Names {
    /// The stored form of a key or a prefix.
    #[must_use]
    pub fn stored(self, name: &[u8]) -> Bytes {
        [&*prefix(self.database()), name].concat().into()
    }

    /// The name of a stored key; `None` if it is not among these.
    #[must_use]
    pub fn name(self, stored: &[u8]) -> Option<&[u8]> {
        stored.strip_prefix(&*prefix(self.database()))
    }

    /// As [`Self::name`], for the result of a listing.
    pub(super) fn strip(self, stored: &mut Bytes) {
        *stored = stored.slice_ref(self.name(stored).unwrap_or(stored));
    }

    const fn database(self) -> u8 {
        match self {
            Self::Plain => 0,
            Self::Services => SERVICES,
        }
    }
}

/// The state of a service that was opened below level 13.
#[derive(Debug)]
pub(super) struct Unmoved {
    service: &'static Service,
    /// Without a fence.
    remote: Remote,
    names: watch::Sender<Names>,
    /// Requests share it, and the move has it alone.
    gate: RwLock<()>,
}

impl Unmoved {
    /// Moves the state as soon as the cluster allows it, even if the service makes no request.
    pub(super) fn watch(service: &'static Service, remote: Remote) -> Arc<Self> {
        let names = watch::Sender::new(Names::Plain);
        let unmoved = Arc::new(Self { service, remote, names, gate: RwLock::new(()) });
        tokio::spawn(poll(Arc::downgrade(&unmoved)));
        unmoved
    }

    /// The names for one request. The move waits until the guard is dropped.
    pub(super) async fn enter(&self) -> (Names, RwLockReadGuard<'_, ()>) {
        let guard = self.gate.read().await;
        (self.names(), guard)
    }

    pub(super) fn names(&self) -> Names {
        *self.names.borrow()
    }

    pub(super) async fn until_moved(&self) {
        let mut names = self.names.subscribe();
        let moved = names.wait_for(|names| *names == Names::Services).await;
        drop(moved.expect("this has the sender"));
    }

    /// Moves the state if level 13 is enabled, and returns whether it has moved.
    pub(super) async fn catch_up(&self) -> Result<bool, StoreError> {
        if self.names() == Names::Plain && !is_due(self.service, &self.remote).await? {
            return Ok(false);
        }
        let _alone = self.gate.write().await;
        if self.names() == Names::Plain {
            move_state(self.service, &self.remote).await?;
            self.names.send_replace(Names::Services);
        }
        Ok(true)
    }
}

async fn poll(unmoved: Weak<Unmoved>) {
    loop {
        sleep(POLL).await;
        let Some(unmoved) = unmoved.upgrade() else {
            return;
        };
        // The service's next request meets the same error, and reports it.
        if unmoved.catch_up().await.unwrap_or(false) {
            return;
        }
    }
}

/// Whether the cluster has enabled level 13.
pub(super) async fn is_due(service: &Service, remote: &Remote) -> Result<bool, StoreError> {
    let client = remote.client.with_old_names();
    match client.get(service.marker, Consistency::Linearizable).await {
        Err(failed) if &*failed.reason == OLD_NAMES => Ok(true),
        Err(failed) if failed.code != Code::PermissionDenied => Err(refused(failed)),
        _ => Ok(false),
    }
}

/// Moves what is left of a service's state out of database 0.
pub(super) async fn move_state(service: &Service, remote: &Remote) -> Result<(), StoreError> {
    let marker = Names::Services.stored(service.marker.as_bytes());
    let mut has_waited = false;
    while !has_marker(remote, marker.clone()).await? {
        let mut is_empty = true;
        for start in service.prefixes() {
            let prefix = Bytes::from_static(start.as_bytes());
            let mut listing = Listing { prefix, limit: Some(PAGE_KEYS), ..Listing::default() };
            loop {
                let page = remote.client.list(&listing).await.map_err(refused)?;
                let found = page.entries.into_iter().filter_map(|(key, it)| Some((key, it?)));
                let found: Vec<_> = found.filter(|(key, it)| owns(service, key, it)).collect();
                if !found.is_empty() {
                    if !core::mem::replace(&mut has_waited, true) {
                        sleep(GRACE).await;
                    }
                    is_empty = false;
                    // After a conflict or an unknown outcome, the next pass finds what is left.
                    match remote.transact(&moving(&marker, &found)).await {
                        Ok(_) | Err(StoreError::Unknown { .. }) => {}
                        Err(error) => return Err(error),
                    }
                }
                listing.after = page.next;
                if listing.after.is_none() {
                    break;
                }
            }
        }
        if is_empty {
            remote.put(&marker, b"").await?;
        }
    }
    Ok(())
}

async fn has_marker(remote: &Remote, marker: Bytes) -> Result<bool, StoreError> {
    match remote.client.get(marker, Consistency::Linearizable).await {
        Ok(found) => Ok(found.is_some()),
        Err(failed) if failed.code == Code::PermissionDenied => {
            let what = format!("{failed}; run `kontiki user allow NAME +kontiki.services`");
            Err(StoreError::Unavailable { what: what.into() })
        }
        Err(failed) => Err(refused(failed)),
    }
}

fn owns(service: &Service, key: &[u8], value: &Value) -> bool {
    value.value_type() == ValueType::String && service.has(key)
}

fn moving(marker: &[u8], found: &[(Bytes, Value)]) -> Txn {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    found.iter().fold(Txn::new().if_absent(marker), |txn, (key, found)| {
        // The deletion comes first, so that the key's versions continue.
        let (txn, moved) =
            (txn.if_version(key, found.version).delete(key), Names::Services.stored(key));
        match Duration::from_millis(found.expires_at_ms) {
            Duration::ZERO => txn.put(&moved, &found.value),
            end => txn.put_for(
                &moved,
                &found.value,
                end.saturating_sub(now).max(Duration::from_millis(1)),
            ),
        }
    })
}
