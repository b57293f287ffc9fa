//! Secondary sort: the values of a key reach the reducer ordered by their first field.
//!
//! The shuffle key is the mapper's key, a tab and the field's rank. Only the part before the tab is
//! partitioned on and shown to the reducer.

use core::str::FromStr;

use crate::error::SpecError;
use crate::function::{HashPartitioner, Partitioner};
use crate::streaming::split_pair;
use crate::table::{Cell, Kind};

/// The order of a key's values.
#[derive(Clone, Copy, Debug)]
pub(super) struct Order {
    kind: Kind,
    is_descending: bool,
}

impl Order {
    pub(super) fn shuffle_key(self, key: &[u8], value: &[u8]) -> Vec<u8> {
        let cell = match split_pair(value).0 {
            [] => Cell::NULL,
            field => Cell::new(Kind::Text, field),
        };
        [key, b"\t", &cell.rank(self.kind, self.is_descending)].concat()
    }
}

impl FromStr for Order {
    type Err = SpecError;

    fn from_str(text: &str) -> Result<Self, SpecError> {
        let descending = text.strip_suffix("-desc");
        let kind = match descending.unwrap_or(text) {
            "text" => Kind::Text,
            "number" => Kind::Number,
            _ => return Err(SpecError::Task(format!("unknown secondary sort `{text}`"))),
        };
        Ok(Self { kind, is_descending: descending.is_some() })
    }
}

/// Partitions shuffle keys by the mapper's key alone.
pub(super) struct ByPrimaryKey;

impl Partitioner for ByPrimaryKey {
    fn partition(&self, key: &[u8], partitions: u32) -> u32 {
        HashPartitioner.partition(split_pair(key).0, partitions)
    }
}
