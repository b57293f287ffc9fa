//! Time zones and durations. Parquet has neither: it stores instants and plain integers, and
//! Arrow's readers restore the rest from a schema in the file's footer.

use serde::{Deserialize, Serialize};

use crate::error::SpecError;

/// What Arrow knows about some values beyond their Parquet type.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Temporal {
    /// Timestamps in this time zone, which is not UTC.
    Zone(String),
    /// Integers that count seconds with so many decimals: 0, 3, 6 or 9.
    Duration(u32),
}

/// Those of one column, each with the index of its leaf in the column's type.
pub(crate) type Temporals = Vec<(usize, Temporal)>;

/// Those on which two sources of a column agree. Instants from different zones are then in UTC.
pub(super) fn shared(one: &Temporals, other: &Temporals) -> Temporals {
    one.iter().filter(|leaf| other.contains(leaf)).cloned().collect()
}

/// Whether the integers of two sources mean the same.
pub(crate) fn have_same_units(one: &Temporals, other: &Temporals) -> bool {
    let is_duration = |leaf: &&(usize, Temporal)| matches!(leaf.1, Temporal::Duration(_));
    one.iter().filter(is_duration).eq(other.iter().filter(is_duration))
}

/// The error for a column whose sources do not [have the same units](have_same_units).
pub(crate) fn mixed_units(name: &str) -> SpecError {
    SpecError::Task(format!(
        "the inputs have `{name}` as durations in different units, or beside plain numbers: cast \
         it to one unit in a Python batch job, or pass --schema '{name}:integer' to use the \
         stored numbers as they are"
    ))
}
