//! Players' messages between regions, which travel through rings of keys in the store.

use std::collections::BTreeMap;

use crate::records::{Audience, Talk};

/// The size of the ring of keys to which a region writes its messages. Events in rooms, which are
/// frequent and expire quickly, have a ring of their own.
const TALKS: u64 = 256;

#[derive(Debug, Default)]
pub(super) struct Relay {
    /// The time and the slot of the last message that this region wrote.
    last: (u64, u64),
    /// The same slot for events in rooms.
    room_slot: u64,
    /// The time of the last message that was handled from each slot of the other regions.
    pub(super) delivered: BTreeMap<String, u64>,
    /// Their messages that wait to be sorted and delivered, by slot.
    queue: Vec<(String, Talk)>,
}

impl Relay {
    /// The slot to which this region writes a message.
    pub(super) fn next_slot(&mut self, region: &str, talk: &Talk) -> String {
        if matches!(talk.to, Audience::Room(_)) {
            self.room_slot = (self.room_slot + 1) % TALKS;
            format!("{region}/room{}", self.room_slot)
        } else {
            self.last = (talk.at_ms, self.last.1.wrapping_add(1) % TALKS);
            format!("{region}/{}", self.last.1)
        }
    }

    /// Queues a message from another region. At startup, own ones show where the ring continues.
    pub(super) fn on_record(&mut self, own_region: &str, is_open: bool, id: &str, talk: Talk) {
        let (region, slot) = id.split_once('/').unwrap_or((id, ""));
        if region != own_region {
            self.queue.push((id.to_owned(), talk));
        } else if !is_open && let Ok(slot) = slot.parse() {
            self.last = self.last.max((talk.at_ms, slot));
        }
    }

    /// Skips what the last run has `delivered`. After a crash that is unknown, and all is skipped.
    pub(super) fn resume(&mut self, delivered: Option<BTreeMap<String, u64>>) {
        let all = self.queue.iter().map(|(id, talk)| (id.clone(), talk.at_ms));
        self.delivered = delivered.unwrap_or_else(|| all.collect());
    }

    /// Takes the new messages in the order in which they were sent. After a partition, they arrive
    /// in the order of their keys.
    pub(super) fn take(&mut self) -> Vec<Talk> {
        self.queue.sort_by_key(|(_, talk)| talk.at_ms);
        // The store resends all records after it has dropped events.
        let if_new = |(id, talk): (String, Talk)| {
            (self.delivered.insert(id, talk.at_ms) != Some(talk.at_ms)).then_some(talk)
        };
        self.queue.drain(..).filter_map(if_new).collect()
    }
}
