//! Copies keys again where replaying the source's writes was not exact.
//!
//! The target may have refused a command, or may compute another result. And a source keeps an
//! expired hash field, hidden, until its background cycle deletes it. Meanwhile it replicates
//! `HEXPIRE` and `HPERSIST` with all their fields, although they skipped that one, and Valkey
//! leaves it out of a `COPY` or `RESTORE` without replicating a deletion. The stream has no times,
//! so the target cannot tell, and the field lives on there.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use rdb::Event;
use resp::Value;
use tokio::sync::Mutex;

use super::{Database, deadline, evictions};
use crate::convert::{Converter, Expiry};
use crate::deadlines::now_ms;
use crate::endpoint::Endpoint;
use crate::error::Result;
use crate::keys::Keys;
use crate::plan::Plan;
use crate::request::{Request, string};
use crate::target::Target;

/// The keys whose differences the import itself may have caused. No others are overwritten.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Scope {
    Hashes,
    All,
}

pub(crate) struct Repair {
    pub(super) scope: Scope,
    /// The target's marker, which is not a difference.
    pub(super) marker: Bytes,
    /// Its lock also ensures that only one value is in memory at a time.
    target: Mutex<Target>,
    has_found_difference: AtomicBool,
    /// The source's database 0, and its eviction count before the cut-over.
    source: Keys,
    evicted: u64,
}

impl Repair {
    pub(crate) fn new(scope: Scope, target: Target, source: &Endpoint, evicted: u64) -> Self {
        Self {
            scope,
            marker: target.marker().clone(),
            target: Mutex::new(target),
            has_found_difference: AtomicBool::new(false),
            source: Keys::open(source, 0),
            evicted,
        }
    }

    /// Returns true if any key differed, so that the sides must be compared again.
    pub(crate) async fn finish(self) -> Result<bool> {
        self.target.into_inner().finish().await?;
        Ok(self.has_found_difference.into_inner())
    }

    /// Makes a key that differs equal to the source's, if it is in scope.
    pub(super) async fn copy(&self, database: &Database<'_>, key: &Bytes, reason: &str) -> Result {
        self.has_found_difference.store(true, Ordering::Relaxed);
        let source = Some(&database.source).filter(|_| database.is_used);
        for side in source.into_iter().chain([&database.target]) {
            if self.scope == Scope::Hashes && !may_be_hash(side, key).await? {
                return Ok(());
            }
        }
        let (mut target, mut plan) = (self.target.lock().await, Plan::default());
        plan.write(database.number, Request::of("DEL").key(key));
        if let Some(source) = source
            && let Some(expires_ms) = deadline(source, key, database.has_dates).await?
            && let Value::Bulk(payload) = source.call(Request::of("DUMP").key(key)).await?
        {
            let event = Event::Key { database: database.number.into(), name: key, expires_ms };
            Converter::new(Expiry::At(now_ms())).convert_payload(event, &payload, &mut plan);
        } else if evictions(&self.source).await? > self.evicted {
            // The comparison may have caused this loss, and then the target has the only copy.
            return Ok(());
        }
        let name = database.name(key);
        database.report.copy_again(&format!("{name}: {reason}"));
        target.apply(plan).await
    }
}

async fn may_be_hash(keys: &Keys, key: &Bytes) -> Result<bool> {
    let kind = keys.call(Request::of("TYPE").key(key)).await?;
    Ok(matches!(&string(&kind)[..], b"hash" | b"none"))
}
