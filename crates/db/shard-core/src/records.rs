//! Storage of configurations, as system records of [group 0](crate::CONTROLLER), which every node
//! replicates.
//!
//! `shards` holds the latest configuration, and `shards/7` holds number 7 once it is superseded.

use bytes::{Bytes, BytesMut};
use kv_core::SystemRecords;
use kv_core::limits::SYSTEM_BYTES_MAX;
use kv_core::system::SHARDS;

use crate::configuration::Configuration;

/// The number of superseded configurations that are kept.
const KEPT: u64 = 1_000;

/// Their total size: loads, leaders and progress share the same system records.
const KEPT_BYTES: usize = SYSTEM_BYTES_MAX / 2;

impl Configuration {
    /// The records to write, or with `None` to delete, for this configuration to replace `present`.
    /// The write must be conditional on `present` still being the latest.
    #[must_use]
    pub fn records_over(
        &self,
        present: &Self,
        system: &SystemRecords,
    ) -> Vec<(Vec<u8>, Option<Bytes>)> {
        let encoded = |it: &Self| {
            let mut bytes = BytesMut::new();
            it.encode(&mut bytes);
            Some(bytes.freeze())
        };
        let mut records = vec![(SHARDS.to_vec(), encoded(self))];
        // Migration steps do not change the number.
        if self.number != present.number {
            records.push((record_of(present.number), encoded(present)));
            let mut bytes = 0;
            for number in (1..present.number).rev() {
                let name = record_of(number);
                let Some(record) = system.get(&name) else {
                    break;
                };
                bytes += record.value.len();
                if bytes > KEPT_BYTES || self.number - number >= KEPT {
                    records.push((name, None));
                }
            }
        }
        records
    }

    /// The superseded configuration with this number, if it is still kept.
    #[must_use]
    pub fn replaced(system: &SystemRecords, number: u64) -> Option<Self> {
        let record = system.get(&record_of(number))?;
        Self::decode(&record.value).ok()
    }
}

fn record_of(number: u64) -> Vec<u8> {
    [SHARDS, b"/", number.to_string().as_bytes()].concat()
}
