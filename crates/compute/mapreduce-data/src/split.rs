//! Splits: which part of which input a map task reads.

pub use io_formats::compression::Compression;
use serde::{Deserialize, Serialize};

use crate::input::Encoding;

/// The input range of a map task. Splits of one file together cover every record exactly once.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct Split {
    /// Which of the job's inputs it belongs to, counted from 0.
    pub input: u32,
    /// A path, or a URL of an object.
    pub location: String,
    /// The first byte; in Parquet the first row group.
    pub start: u64,
    /// How many bytes; in Parquet how many row groups. A record belongs to the split in which it
    /// starts.
    pub len: u64,
    /// The length of the whole file or object when the split was planned.
    pub file_len: u64,
    /// The record format.
    pub format: Format,
    /// The compression that the file's name implies.
    pub compression: Compression,
    /// The text encoding.
    #[serde(default, skip_serializing_if = "Encoding::is_bytes")]
    pub encoding: Encoding,
}

/// A record format.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Format {
    /// Lines terminated by `\n` or `\r\n`; the last terminator is optional.
    #[default]
    Text,
    /// Lines of fields.
    Csv(CsvOptions),
    /// Lines that are JSON values each; blank lines are skipped.
    JsonLines,
    /// Rows, each given as a line of JSON.
    Parquet,
    /// The whole file as one line of JSON, with its `path` and its `data` in Base64.
    Files,
}

/// How CSV is read.
#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(from = "StoredCsv")]
pub struct CsvOptions {
    /// The field delimiter.
    pub delimiter: u8,
    /// Whether the first line is a header rather than a record.
    pub header: bool,
    /// Quoted fields may contain line feeds.
    pub multiline: bool,
}

impl Default for CsvOptions {
    fn default() -> Self {
        Self { delimiter: b',', header: false, multiline: true }
    }
}

/// The CSV options as any release has stored them. Job formats up to 5 may have `quoted_ends` in
/// place of `multiline`.
#[derive(Deserialize)]
struct StoredCsv {
    delimiter: u8,
    header: bool,
    multiline: bool,
    #[serde(default)]
    quoted_ends: bool,
}

impl From<StoredCsv> for CsvOptions {
    fn from(stored: StoredCsv) -> Self {
        let multiline = stored.multiline || stored.quoted_ends;
        Self { delimiter: stored.delimiter, header: stored.header, multiline }
    }
}

/// How inputs are found and split.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
pub struct InputOptions {
    /// The format of all inputs; `None` infers it from the name (`.csv`, `.jsonl`, `.parquet`, else
    /// text).
    pub format: Option<Format>,
    /// The target size of a split. An unsplittable file is one split.
    pub split_bytes: u64,
    /// The minimum number of splits, as far as the data allows; typically one per slot.
    pub splits_min: usize,
    /// The text encoding.
    #[serde(default, skip_serializing_if = "Encoding::is_bytes")]
    pub encoding: Encoding,
}

impl Default for InputOptions {
    fn default() -> Self {
        Self { format: None, split_bytes: 64 << 20, splits_min: 1, encoding: Encoding::Auto }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_csv_options_of_every_release_are_read() {
        let csv = CsvOptions::default();
        let json = serde_json::to_string(&csv).unwrap();
        let earlier = r#"{"delimiter":44,"header":false,"multiline":false,"quoted_ends":true}"#;
        assert_eq!(serde_json::from_str::<CsvOptions>(earlier).unwrap(), csv);
        assert_eq!(serde_json::from_str::<CsvOptions>(&json).unwrap(), csv);
        let before = |multiline: bool| {
            let json = format!(r#"{{"delimiter":44,"header":false,"multiline":{multiline}}}"#);
            serde_json::from_str::<CsvOptions>(&json).unwrap()
        };
        assert!(before(true).multiline);
        assert!(!before(false).multiline);
    }
}
