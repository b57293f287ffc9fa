//! The progress of slot migrations.
//!
//! The source group's leader counts, and writes its progress to a record of group 0: with each
//! configuration that starts or ends a migration, and every second in between. So every node can
//! report it, and the totals are durable as soon as the slots have moved.

use core::convert::Infallible;
use core::time::Duration;
use std::collections::BTreeMap;

use bytes::BytesMut;
use kv_core::{SystemChange, SystemRecords};
use shard_core::{CONTROLLER, Configuration, Progress, SlotMigration};
use stdx::GroupId;
use tokio::time::sleep;

use crate::clock;
use crate::shards::handle::NodeHandle;
use crate::shards::migration_source::Migrations;
use crate::shards::state::RECORD;

/// The interval of progress reports.
const PERIOD: Duration = Duration::from_secs(1);

/// The name prefix of these records; the group's number follows.
const PREFIX: &[u8] = b"shards/moved/";

/// The progress of one group's outgoing slot migrations for a configuration.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Departure {
    /// The slots that have yet to move.
    pub slots_left: u64,
    /// The progress so far; zero until the first migration starts.
    pub progress: Progress,
}

fn record_of(group: GroupId) -> Vec<u8> {
    [PREFIX, group.get().to_string().as_bytes()].concat()
}

/// A group's recorded progress, if it is for the configuration with this number.
fn recorded(system: &SystemRecords, group: GroupId, number: u64) -> Option<Progress> {
    let record = system.get(&record_of(group))?;
    let progress = Progress::decode(&record.value).ok();
    progress.filter(|progress| progress.number == number)
}

impl Migrations<'_> {
    /// Records that `bytes` were copied to the target group.
    pub(super) fn copied(&self, bytes: u64) {
        let mut migration_counters = self.node.shards.migration_counters.lock();
        let counters = migration_counters.entry(self.source.replica.group).or_default();
        counters.copied(clock::now(), bytes);
    }

    /// Records the time for which the migrating slots were unavailable.
    pub(super) fn waited(&self, pause: Option<Duration>) {
        if let Some(pause) = pause {
            let mut migration_counters = self.node.shards.migration_counters.lock();
            let counters = migration_counters.entry(self.source.replica.group).or_default();
            counters.waited(pause);
        }
    }

    /// Starts counting for a migration if necessary, and returns its progress.
    fn count_for(&self, configuration: &Configuration, handover: &SlotMigration) -> Progress {
        let (group, number) = (self.source.replica.group, configuration.number);
        let (now, date_ms) = (clock::now(), self.source.replica.date_ms());
        let before = recorded(&self.node.controller_records(), group, number);
        let before = before.unwrap_or_else(|| Progress::new(number, date_ms));
        let data_bytes = self.source.replica.engine.stats().data_bytes;
        let mut migration_counters = self.node.shards.migration_counters.lock();
        let counters = migration_counters.entry(group).or_default();
        counters.begin(now, before, configuration, handover, data_bytes);
        counters.progress(now, number, date_ms)
    }

    /// The progress record, with its name, to write with a configuration that starts or ends a
    /// migration from this group.
    pub(super) fn progress_with(
        &self,
        present: &Configuration,
        next: &Configuration,
    ) -> Option<(Vec<u8>, BytesMut)> {
        let group = self.source.replica.group;
        let ours = |it: &&SlotMigration| it.from == group;
        let is_new = |it: &&SlotMigration| it.id > present.last_handover;
        let has_arrived = |it: &&SlotMigration| {
            let slot = it.slots.iter().next();
            slot.is_some_and(|slot| next.holder(slot) == it.to)
        };
        let begun = next.handovers.iter().filter(ours).find(is_new);
        let ended = present.handovers.iter().filter(ours).find(has_arrived);
        let progress = match (begun, ended) {
            (Some(handover), _) => self.count_for(next, handover),
            (None, Some(handover)) => {
                self.count_for(present, handover);
                let date_ms = self.source.replica.date_ms();
                let migration_counters = self.node.shards.migration_counters.lock();
                migration_counters[&group].arrived(clock::now(), next.number, date_ms)
            }
            (None, None) => return None,
        };
        let leaving = next.leaving().get(&group).copied().unwrap_or(0);
        measure(group, leaving, &progress);
        let mut record = BytesMut::new();
        progress.encode(&mut record);
        Some((record_of(group), record))
    }

    /// Reports a migration's progress while it runs.
    pub(super) async fn with_progress<T>(
        &self,
        handover: &SlotMigration,
        hand_over: impl Future<Output = T>,
    ) -> T {
        let outcome = tokio::select! {
            outcome = hand_over => outcome,
            never = self.keep_reporting(handover.id) => match never {},
        };
        if !self.source.replica.published.is_leading() {
            // The new leader reports these metrics from now on.
            measure(handover.from, 0, &Progress::default());
        }
        outcome
    }

    /// Reports a migration's progress periodically.
    async fn keep_reporting(&self, id: u64) -> Infallible {
        loop {
            sleep(PERIOD).await;
            self.report_progress(id).await;
        }
    }

    /// Writes a migration's progress, unless the configuration is changing.
    async fn report_progress(&self, id: u64) {
        let Some(known) = self.node.shards.known() else {
            return;
        };
        let configuration = &known.configuration;
        let mut handovers = configuration.handovers.iter();
        let Some(handover) = handovers.find(|it| it.id == id) else {
            return;
        };
        let progress = self.count_for(configuration, handover);
        let leaving = configuration.leaving().get(&handover.from).copied();
        measure(handover.from, leaving.unwrap_or(0), &progress);
        let (name, mut record) = (record_of(handover.from), BytesMut::new());
        progress.encode(&mut record);
        let change = SystemChange {
            // Don't overwrite the progress that is recorded when the migration completes.
            expected: vec![(RECORD, known.version)],
            writes: vec![(&name, Some(&record))],
        };
        if let Err(error) = self.controller.groups.change_records(CONTROLLER, change).await {
            tracing::debug!("cannot record the migration progress of {}: {error}", handover.from);
        }
    }
}

#[expect(clippy::cast_precision_loss, reason = "metrics are floats")]
fn measure(group: GroupId, slots_left: u64, progress: &Progress) {
    let Progress { bytes, copied, left, rate, waited_us, .. } = *progress;
    // A group with no slots left to move has no rate.
    let rate = if slots_left > 0 { rate } else { 0 };
    let time_left = progress.time_left_for(slots_left).map_or(f64::INFINITY, |it| it.as_secs_f64());
    for (name, value) in [
        ("kontiki_moving_slots", slots_left as f64),
        ("kontiki_moving_copied_bytes", (bytes + copied) as f64),
        ("kontiki_moving_left_bytes", left as f64),
        ("kontiki_moving_bytes_per_second", rate as f64),
        ("kontiki_moving_left_seconds", time_left),
        ("kontiki_moving_writes_waited_seconds", waited_us as f64 / 1e6),
    ] {
        metrics::gauge!(name, "group" => group.get().to_string()).set(value);
    }
}

impl NodeHandle {
    /// The slots that each group gives up for this configuration, as far as this node knows. Groups
    /// that give up none are omitted.
    pub(crate) fn departures(&self, configuration: &Configuration) -> BTreeMap<GroupId, Departure> {
        let system = self.controller_records();
        let leaving = configuration.leaving();
        let departure = |group: &GroupId| {
            let slots_left = leaving.get(group).copied().unwrap_or(0);
            let progress = recorded(&system, *group, configuration.number);
            let departure = Departure { slots_left, progress: progress.unwrap_or_default() };
            (slots_left > 0 || progress.is_some()).then_some((*group, departure))
        };
        configuration.groups.keys().filter_map(departure).collect()
    }

    /// The total progress of all groups for the configuration with this number, if it is still
    /// known.
    pub(crate) fn moved_for(&self, number: u64) -> Option<Progress> {
        let system = self.controller_records();
        let recorded = system.list(PREFIX).filter_map(|(_, record)| {
            let progress = Progress::decode(&record.value).ok();
            progress.filter(|progress| progress.number == number)
        });
        recorded.reduce(|one, other| Progress {
            began_ms: one.began_ms.min(other.began_ms),
            told_ms: one.told_ms.max(other.told_ms),
            slots: one.slots + other.slots,
            bytes: one.bytes + other.bytes,
            copied: one.copied + other.copied,
            left: one.left + other.left,
            rate: one.rate + other.rate,
            waited_us: one.waited_us.max(other.waited_us),
            number,
        })
    }
}
