//! The I/O of a slot migration: drives [`shard_core::hand_over()`].

use core::time::Duration;
use std::sync::Arc;

use engine::{Bookmark, Exported};
use kv_core::layout::{put_record, split_records};
use kv_core::limits::BATCH_BYTES_MAX;
use kv_core::shards::{EXPIRED_WHILE_FROZEN, Shift, ShiftStep};
use kv_core::{Batch, Command, Kind, Meta, Reply, SlotSet};
use parking_lot::Mutex;
use shard_core::{Configuration, MigrationHost, SlotMigration};
use stdx::GroupId;
use tokio::task::{JoinError, JoinSet, yield_now};
use tokio::time::{Instant, sleep};

use crate::error::{ExecuteError, describe};
use crate::replica::handle::ReplicaHandle;
use crate::shards::ShardError;
use crate::shards::backoff::Backoff;
use crate::shards::client::GroupClient;
use crate::shards::handle::NodeHandle;
use crate::shards::migration_source::Migrations;
use crate::shards::throttle::Throttle;

/// The size limit of one entry of records that changed during the copy.
const CHANGES_BYTES_MAX: usize = 128 << 10;

/// The pause before retrying to freeze slots that have locked keys, or to open slots that are still
/// being dropped.
const HELD_PAUSE: Duration = Duration::from_millis(4);

/// The time for which a copy waits for a target that applies backpressure, before it is discarded.
const OVERLOAD_WAIT: Duration = Duration::from_secs(60);

/// A batch's outcome and latency.
type Sent = (Result<Vec<Reply>, ExecuteError>, Duration);

/// One migration out of a group that this node leads.
pub(super) struct Migration<'h> {
    owner: Migrations<'h>,
    times: Mutex<Times>,
}

/// When the slots were frozen, and when a group answered last.
#[derive(Clone, Copy)]
struct Times {
    frozen: Option<Instant>,
    answered: Instant,
    /// The first wait of the current phase. The copy, however long, must not use up the time for
    /// which the freeze waits for prepared transactions.
    waiting_since: Option<Instant>,
}

impl Times {
    const fn new(now: Instant) -> Self {
        Self { frozen: None, answered: now, waiting_since: None }
    }

    const fn begin_copy(&mut self) {
        self.waiting_since = None;
    }

    fn may_wait(&mut self, now: Instant, timeout: Duration) -> bool {
        now - *self.waiting_since.get_or_insert(now) < timeout
    }
}

impl<'h> Migration<'h> {
    pub(super) fn new(owner: Migrations<'h>) -> Self {
        let times = Mutex::new(Times::new(Instant::now()));
        Self { owner, times }
    }

    /// The time for which the moved slots were unavailable; `None` if another node froze them.
    pub(super) fn pause(&self) -> Option<Duration> {
        let Times { frozen, answered, .. } = *self.times.lock();
        frozen.map(|frozen| answered - frozen)
    }
}

impl MigrationHost for Migration<'_> {
    type Error = ShardError;

    async fn run(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, ShardError> {
        let replies =
            self.owner.controller.groups.ask_with_retries(group, || commands.clone()).await?;
        self.times.lock().answered = Instant::now();
        Ok(replies)
    }

    async fn copy(&self, handover: &SlotMigration) -> Result<bool, ShardError> {
        let (node, handle) = (self.owner.node, self.owner.source);
        self.times.lock().begin_copy();
        handle.replica.engine.track(handover.slots.clone());
        let slots = Arc::new(handover.slots.clone());
        let mut throttle = Throttle::new(node, handle);
        let mut sending: JoinSet<Sent> = JoinSet::new();
        let mut next = Some(Bookmark::default());
        while let Some(bookmark) = next {
            let limits = throttle.limits();
            let exported =
                handle.replica.data.view_in_task().export(&slots, &bookmark, limits.bytes);
            let exported = exported.map_err(|error| failed(&error))?;
            let Exported { records, data_bytes, next: end } = exported;
            next = end;
            if records.is_empty() {
                yield_now().await;
                continue;
            }
            // A chunk has at least one whole record, and the target limits the bytes that it queues.
            let in_flight =
                (limits.in_flight * 4 * limits.bytes / records.len()).clamp(1, limits.in_flight);
            let (node, handle, id, to) = (node.clone(), handle.clone(), handover.id, handover.to);
            sending.spawn(async move {
                let began = Instant::now();
                let sent = send_copied(&node, &handle, (id, to), &records).await;
                if sent.is_ok() {
                    Migrations::new(&node, &handle).copied(data_bytes);
                }
                (sent, began.elapsed())
            });
            let mut slowest = None;
            while let Some(sent) = match sending.len() >= in_flight {
                true => sending.join_next().await,
                false => sending.try_join_next(),
            } {
                let (true, took) = acceptance(sent)? else {
                    return Ok(false);
                };
                slowest = slowest.max(Some(took));
            }
            if let Some(took) = slowest {
                throttle.pause(took).await;
            }
        }
        while let Some(sent) = sending.join_next().await {
            if let (false, _) = acceptance(sent)? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn changed(&self) -> Option<Vec<Box<[u8]>>> {
        let touched = self.owner.source.replica.engine.take_touched();
        (!touched.everything).then(|| touched.keys.into_iter().collect())
    }

    fn bring(&self, id: u64, round: u64, keys: &[Box<[u8]>]) -> Result<(Batch, usize), ShardError> {
        let (now_ms, view) =
            (self.owner.source.now_ms(), self.owner.source.replica.data.view_in_task());
        let mut bytes = 0;
        // A value can fill a whole entry, in which case it is sent alone.
        let few = keys.iter().take_while(|key| {
            let before = bytes;
            let value = view.get_page(key).ok().flatten();
            bytes += key.len() + value.map_or(0, |found| found.value.len());
            before == 0 || bytes <= CHANGES_BYTES_MAX
        });
        let count = few.count();
        let exported = view.export_keys(keys[..count].iter().map(|key| &**key));
        drop(view);
        let (mut exported, gone) = exported.map_err(|error| failed(&error))?;
        let expired = self.owner.source.replica.engine.unreported_expiries(&gone);
        for &(key, version) in &expired {
            let placeholder = Meta { kind: Kind::String, version, expires_ms: 0 };
            put_record(&mut exported.records, key, placeholder, b"");
        }
        let step = ShiftStep::Records { round, now_ms, records: &exported.records, gone };
        let mut batch = batch_of(id, step);
        if !expired.is_empty() {
            let step = ShiftStep::Records {
                round,
                now_ms: EXPIRED_WHILE_FROZEN,
                records: &[],
                gone: expired.iter().map(|(key, _)| *key).collect(),
            };
            batch.append(&batch_of(id, step));
        }
        Ok((batch, count))
    }

    fn versions_of(&self, slots: &SlotSet) -> Vec<(u16, u64)> {
        self.owner.source.replica.data.view_in_task().versions_of(slots)
    }

    fn sealing(&self, slots: &SlotSet) -> ShiftStep<'static> {
        self.owner.source.replica.data.view_in_task().machine().sealing(slots)
    }

    async fn catch_up(&self) -> Result<(), ShardError> {
        self.times.lock().frozen = Some(Instant::now());
        Ok(self.owner.source.read_barrier().await?)
    }

    async fn wait(&self) -> bool {
        let timeout = self.owner.source.node().config.leader_wait;
        let waits = self.times.lock().may_wait(Instant::now(), timeout);
        if waits {
            sleep(HELD_PAUSE).await;
        }
        waits
    }

    async fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> Result<bool, ShardError> {
        self.owner.waited(self.pause());
        self.owner.configure(change).await
    }
}

/// Sends a chunk of the first round, and returns the replies to the last entry that was sent.
async fn send_copied(
    node: &NodeHandle,
    handle: &ReplicaHandle,
    (id, to): (u64, GroupId),
    records: &[u8],
) -> Result<Vec<Reply>, ExecuteError> {
    let groups = GroupClient::new(node);
    // A record of the largest size fits into an entry only alone.
    for records in split_records(records, BATCH_BYTES_MAX / 2) {
        let step = || ShiftStep::Records {
            round: 0,
            // Not the time of the last entry or attempt, which would extend the keys' TTLs.
            now_ms: handle.now_ms(),
            records,
            gone: Vec::new(),
        };
        let mut backoff = Backoff::new(OVERLOAD_WAIT);
        let replies = loop {
            match groups.ask_with_retries(to, || batch_of(id, step())).await {
                Err(ExecuteError::Overloaded) if backoff.wait().await => {}
                outcome => break outcome?,
            }
        };
        if replies != [Reply::Ok] {
            return Ok(replies);
        }
    }
    Ok(vec![Reply::Ok])
}

pub(super) fn batch_of(id: u64, step: ShiftStep<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(&Command::Shift(Box::new(Shift { id, step })));
    batch
}

/// Whether the target group accepted a batch, and the latency.
fn acceptance(sent: Result<Sent, JoinError>) -> Result<(bool, Duration), ExecuteError> {
    let (replies, took) = sent.unwrap_or((Err(ExecuteError::Unknown), Duration::ZERO));
    Ok((replies? == [Reply::Ok], took))
}

fn failed(error: &engine::EngineError) -> ExecuteError {
    tracing::error!("could not read records to migrate them: {}", describe(error));
    ExecuteError::NoLeader { leader: None }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_freeze_waits_for_transactions_however_long_the_copy_took() {
        let (start, timeout) = (Instant::now(), Duration::from_secs(2));
        let mut times = Times::new(start);
        assert!(times.may_wait(start, timeout), "for the destination");
        times.begin_copy();
        let copied = start + 100 * timeout;
        assert!(times.may_wait(copied, timeout));
        assert!(times.may_wait(copied + timeout / 2, timeout));
        assert!(!times.may_wait(copied + timeout, timeout));
    }
}
