//! The status of slot migrations, in the formats of Valkey (`CLUSTER GETSLOTMIGRATIONS`) and Redis
//! (`CLUSTER MIGRATION STATUS`).

use std::collections::BTreeMap;

use kv_core::SlotSet;
use kv_node::api::shards::{Configuration, Departure, Progress};
use resp::{Encoder, Request};
use stdx::GroupId;

use super::cluster::name_of;
use crate::connection::slots::task;
use crate::error::CommandError;
use crate::session::{Flow, Session};

/// The value of a field.
enum Value {
    Text(String),
    Number(u64),
}

type Fields = Vec<(&'static str, Value)>;

/// Slots that migrate from one group to another.
struct SlotMigration {
    from: GroupId,
    to: GroupId,
    slots: SlotSet,
    /// The source group's progress over all its outgoing migrations.
    departure: Departure,
}

fn migrations(session: &Session<'_>, configuration: &Configuration) -> Vec<SlotMigration> {
    let departures = session.frontend.handle.monitor().departures(configuration);
    let mut migrations = BTreeMap::<_, Vec<u16>>::new();
    for slot in configuration.unsettled().iter() {
        let way = (configuration.holder(slot), configuration.wanted(slot));
        migrations.entry(way).or_default().push(slot);
    }
    let migrations = migrations.into_iter().map(|((from, to), slots)| SlotMigration {
        from,
        to,
        slots: slots.into_iter().collect(),
        departure: departures.get(&from).copied().unwrap_or_default(),
    });
    migrations.collect()
}

impl SlotMigration {
    /// The leaders of the source and the target, and the operation from this node's side.
    fn ends(&self, session: &Session<'_>) -> (String, String, &'static str) {
        let handle = &session.frontend.handle;
        let leader = |group| handle.monitor().leader_of(group);
        let is_ours = leader(self.from) == Some(handle.monitor().node_id());
        let name = |group| name_of(session, leader(group).unwrap_or_default());
        let operation = if is_ours { "EXPORT" } else { "IMPORT" };
        (name(self.from), name(self.to), operation)
    }

    fn ranges(&self) -> String {
        self.slots.to_string().replace(',', " ")
    }

    /// Times are in seconds.
    fn in_valkeys_words(&self, session: &Session<'_>, name: &str) -> Fields {
        let Departure { slots_left, progress } = self.departure;
        let (source, target, operation) = self.ends(session);
        let Progress { bytes, copied, left, rate, .. } = progress;
        let (copied, slots) = (bytes + copied, self.slots.len() as u64);
        let message =
            format!("{copied} of about {} bytes copied, {rate} per second", copied + left);
        vec![
            ("name", Value::Text(name.to_owned())),
            ("operation", Value::Text(operation.to_owned())),
            ("slot_ranges", Value::Text(self.ranges())),
            ("target_node", Value::Text(target)),
            ("source_node", Value::Text(source)),
            ("create_time", Value::Number(progress.began_ms / 1_000)),
            ("last_update_time", Value::Number(progress.told_ms / 1_000)),
            ("last_ack_time", Value::Number(progress.told_ms / 1_000)),
            ("state", Value::Text("snapshotting".to_owned())),
            ("message", Value::Text(message)),
            // Concurrent writes cause no copy-on-write.
            ("cow_size", Value::Number(0)),
            ("remaining_repl_size", Value::Number(left.saturating_mul(slots) / slots_left.max(1))),
        ]
    }

    /// Times are in milliseconds.
    fn in_redis_words(&self, session: &Session<'_>, name: &str) -> Fields {
        let (source, target, operation) = self.ends(session);
        let mut fields = vec![
            ("id", Value::Text(name.to_owned())),
            ("operation", Value::Text(operation.to_owned())),
            ("slots", Value::Text(self.ranges())),
            ("dest", Value::Text(target)),
            ("source", Value::Text(source)),
            ("state", Value::Text("snapshotting".to_owned())),
            ("last_error", Value::Text(String::new())),
        ];
        fields.extend(times(&self.departure.progress, 0));
        fields
    }
}

fn times(progress: &Progress, end_ms: u64) -> Fields {
    vec![
        ("create_time", Value::Number(progress.began_ms)),
        ("start_time", Value::Number(progress.began_ms)),
        ("end_time", Value::Number(end_ms)),
        ("write_pause_ms", Value::Number(progress.waited_us.div_ceil(1_000))),
    ]
}

fn write(out: &mut Encoder<'_>, tasks: Vec<Fields>) {
    out.array(tasks.len());
    for fields in tasks {
        out.map(fields.len());
        for (key, value) in fields {
            out.bulk(key.as_bytes());
            match value {
                Value::Text(text) => out.bulk(text.as_bytes()),
                Value::Number(number) => out.integer(i64::try_from(number).unwrap_or(i64::MAX)),
            }
        }
    }
}

/// `CLUSTER GETSLOTMIGRATIONS`.
pub(super) fn slot_migrations(
    session: &mut Session<'_>,
    _request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Result<Flow, CommandError> {
    let known = session.frontend.handle.monitor().known_shards();
    let tasks = known.map_or_else(Vec::new, |known| {
        let name = task(known.configuration.number);
        let migrations = migrations(session, &known.configuration).into_iter();
        migrations.map(|way| way.in_valkeys_words(session, &name)).collect()
    });
    write(out, tasks);
    Ok(Flow::Continue)
}

/// `CLUSTER MIGRATION STATUS`.
pub(crate) fn migration_status(
    session: &Session<'_>,
    request: &Request<'_>,
    out: &mut Encoder<'_>,
) {
    let handle = &session.frontend.handle;
    let known = handle.monitor().known_shards();
    let mut tasks = known.map_or_else(Vec::new, |known| {
        let name = task(known.configuration.number);
        let migrations = migrations(session, &known.configuration).into_iter();
        migrations.map(|way| way.in_redis_words(session, &name)).collect()
    });
    if tasks.is_empty() {
        // A client that polls a task by id is waiting to see it completed.
        let id = String::from_utf8_lossy(request.get(4).unwrap_or_default()).into_owned();
        let number = u64::from_str_radix(id.trim_start_matches('0'), 16);
        let moved = number.ok().and_then(|number| handle.monitor().moved_for(number));
        let mut fields = vec![
            ("id", Value::Text(id)),
            ("state", Value::Text("completed".to_owned())),
            ("last_error", Value::Text(String::new())),
        ];
        if let Some(moved) = moved {
            fields.extend(times(&moved, moved.told_ms));
        }
        tasks.push(fields);
    }
    write(out, tasks);
}
