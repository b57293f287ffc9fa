//! The layout of a table job's output.

use serde::{Deserialize, Serialize};

use crate::table::Dialect;

/// How a job writes its rows.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[non_exhaustive]
pub struct Layout {
    /// The format of every output file.
    pub dialect: Dialect,
    /// Whether the first output file starts with a header.
    pub has_header: bool,
    /// Whether decimals may be JSON strings, as in the lines of a Parquet file.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(crate) has_quoted_decimals: bool,
}

impl Layout {
    pub(crate) fn new(dialect: Dialect, is_named: bool) -> Self {
        Self { dialect, has_header: is_named && dialect.is_csv(), has_quoted_decimals: false }
    }
}
