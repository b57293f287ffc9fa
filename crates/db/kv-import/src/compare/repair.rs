//! Copies keys again where replaying the source's writes was not exact.
//!
//! The target may have refused a command, may compute another result, or may have expired a key
//! before the command that extended its life arrived. And a source keeps an
//! expired hash field, hidden, until its background cycle deletes it. Meanwhile it replicates
//! `HEXPIRE` and `HPERSIST` with all their fields, although they skipped that one, and Valkey
//! leaves it out of a `COPY` or `RESTORE` without replicating a deletion. The stream has no times,
//! so the target cannot tell, and the field lives on there.

use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use rdb::Event;
use resp::Value;
use tokio::sync::Mutex;

use super::{Database, deadline};
use crate::convert::{Converter, Expiry};
use crate::deadlines::now_ms;
use crate::error::Result;
use crate::keys::Keys;
use crate::live::SharedReplay;
use crate::plan::Plan;
use crate::request::{Request, string};
use crate::verify::Verifier;

/// The keys whose differences the import itself may have caused. No others are overwritten.
#[derive(Clone, Copy, Eq, PartialEq)]
pub(crate) enum Scope {
    Hashes,
    All,
}

pub(crate) struct Repair<'a> {
    pub(super) scope: Scope,
    replay: &'a SharedReplay,
    /// Only one value is in memory at a time.
    turn: Mutex<()>,
    has_found_difference: AtomicBool,
    moment: Moment<'a>,
}

enum Moment<'a> {
    Following(&'a Verifier<'a>),
    /// With the source's eviction count before it.
    CutOver(u64),
}

impl<'a> Repair<'a> {
    pub(crate) fn while_following(
        scope: Scope,
        replay: &'a SharedReplay,
        verifier: &'a Verifier<'a>,
    ) -> Self {
        Self::new(scope, replay, Moment::Following(verifier))
    }

    pub(crate) fn at_cut_over(scope: Scope, replay: &'a SharedReplay, evicted: u64) -> Self {
        Self::new(scope, replay, Moment::CutOver(evicted))
    }

    fn new(scope: Scope, replay: &'a SharedReplay, moment: Moment<'a>) -> Self {
        let (turn, has_found_difference) = (Mutex::new(()), AtomicBool::new(false));
        Self { scope, replay, turn, has_found_difference, moment }
    }

    /// Returns true if any key differed, so that the sides must be compared again.
    pub(crate) async fn finish(&self) -> Result<bool> {
        let has_found_difference = self.has_found_difference.load(Ordering::Relaxed);
        if has_found_difference {
            self.replay.lock().await.target.finish().await?;
        }
        Ok(has_found_difference)
    }

    /// Makes a key that differs equal to the source's, if it is in scope.
    pub(super) async fn copy(&self, database: &Database<'_>, key: &Bytes, reason: &str) -> Result {
        self.has_found_difference.store(true, Ordering::Relaxed);
        let source = Some(database.source).filter(|_| database.is_used);
        for side in source.into_iter().chain([database.target]) {
            if self.scope == Scope::Hashes && !may_be_hash(side, key).await? {
                return Ok(());
            }
        }
        let (_turn, mut plan) = (self.turn.lock().await, Plan::default());
        plan.write(database.number, Request::of("DEL").key(key));
        if let Some(source) = source
            && let Some(expires_ms) = deadline(source, key, database.has_dates).await?
            && let Value::Bulk(payload) = source.call(Request::of("DUMP").key(key)).await?
        {
            let event = Event::Key { database: database.number.into(), name: key, expires_ms };
            Converter::new(Expiry::At(now_ms())).convert_payload(event, &payload, &mut plan);
        } else if let Moment::CutOver(evicted) = self.moment
            && database.sides.evictions().await? > evicted
        {
            // The comparison may have caused this loss, and then the target has the only copy.
            return Ok(());
        }
        if let Moment::Following(verifier) = self.moment {
            verifier.catch_up().await?;
        }
        let target = &mut self.replay.lock().await.target;
        if matches!(self.moment, Moment::Following(verifier) if !verifier.may_copy(key)) {
            return Ok(());
        }
        let name = database.name(key);
        database.sides.report.copy_again(&format!("{name}: {reason}"));
        // If the target refuses this too, the key is lost.
        target.expects_repair = false;
        let applied = target.apply(plan).await;
        target.expects_repair = true;
        applied
    }
}

async fn may_be_hash(keys: &Keys, key: &Bytes) -> Result<bool> {
    let kind = keys.call(Request::of("TYPE").key(key)).await?;
    Ok(matches!(&string(&kind)[..], b"hash" | b"none"))
}
