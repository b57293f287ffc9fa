//! Text descriptions of regions, packets and operations, for a replay.

use geo::actors::{Answer, Answers, Operation};
use geo_core::{Packet, Space, State};
use sim::linear::quote;
use sim::replay::{self, Cell, Status, View};
use stdx::{Instant, NodeId};

use crate::node::WALL_START_MS;

/// The keys whose timestamps a view shows.
const STAMPS_MAX: usize = 2;

/// The keys in a region's log, with the tombstones that it has not collected.
pub(crate) fn view(logged: &State, ahead_ms: i64) -> View {
    let entries = logged.table.range(Space::Value, b"", None);
    let cells = entries.filter_map(|(name, entry)| {
        let name = String::from_utf8_lossy(name);
        let (text, shade) = match &entry.value {
            Some(value) => {
                let value = String::from_utf8_lossy(value);
                (format!("{name}={value}"), value.parse().unwrap_or(1))
            }
            None if logged.collected.covers(entry.stamp) => return None,
            None => (format!("{name} tombstone"), 0),
        };
        Some(Cell { index: None, shade, text, is_final: entry.value.is_some() })
    });
    let stamps = logged.table.rows(Space::Value, b"", None).filter(|it| it.value.is_some());
    let stamps = stamps.take(STAMPS_MAX).map(|row| {
        let ms = row.stamp.time.millis().cast_signed() - WALL_START_MS.cast_signed();
        format!("{} stamped {ms} ms", String::from_utf8_lossy(row.name))
    });
    let clock = (ahead_ms != 0).then(|| format!("clock {ahead_ms:+} ms"));
    View {
        role: "up",
        facts: clock.into_iter().chain(stamps).collect(),
        lease_until: None,
        cells: cells.collect(),
    }
}

pub(crate) fn packet(bytes: &[u8]) -> String {
    let Ok(packet) = Packet::decode(bytes) else {
        return "Malformed".to_owned();
    };
    match packet.data {
        Some(data) if !data.changes.is_empty() => {
            format!("Changes (count {})", data.changes.len())
        }
        Some(data) if data.repairs.len() + data.leaves.len() + data.listings.len() > 0 => {
            format!("AntiEntropy (repairs {})", data.repairs.len())
        }
        Some(_) => "VersionVector".to_owned(),
        None if packet.hello.is_some() => "Hello".to_owned(),
        None => "Ack".to_owned(),
    }
}

/// An operation with its answers, or with `None` if it got none.
pub(crate) fn operation(
    client: usize,
    (region, called): (NodeId, Instant),
    operation: &Operation,
    answers: Option<&Answers>,
) -> replay::Operation {
    let text = |key| String::from_utf8_lossy(key);
    let request = match operation {
        Operation::Get(key) => format!("get {}", text(key)),
        Operation::Put(key, None) => format!("delete {}", text(key)),
        Operation::Put(key, value) => format!("put {} {}", text(key), quote(value.as_ref())),
        Operation::Add(key, by) => format!("add {by} to {}", text(key)),
        Operation::Count(key) => format!("count {}", text(key)),
        Operation::Deposit(_, amount) => format!("deposit {amount}"),
        Operation::Spend(_, amount, _) => format!("spend {amount}"),
        other => format!("{other:?}"),
    };
    let (reply, status) = match answers {
        None => ("no reply".to_owned(), Status::Unknown),
        Some(Err(refusal)) => (format!("refused: {refusal}"), Status::Failed),
        Some(Ok((answers, _))) => match answers.first() {
            Some(Answer::Value(value)) => (quote(value.as_ref()), Status::Ok),
            _ => ("ok".to_owned(), Status::Ok),
        },
    };
    replay::Operation {
        client: format!("client {}", client + 1),
        node: Some(region),
        called,
        request,
        reply,
        status,
    }
}
