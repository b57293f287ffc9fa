//! Parquet rows as JSON Lines, with keys sorted by name.

use core::ops::Range;
use std::io::{self, Read};

use parquet::errors::Result;
use parquet::file::reader::FileReader as _;
use serde_json::Value;

use crate::input::hive;
use crate::input::parquet::arrays::Arrays;
use crate::input::parquet::column::{Column, json_keys};
use crate::input::parquet::{Chunks, TableFile, guarded};

/// The bytes of lines that are generated at a time.
const LINES_BYTES: usize = 256 << 10;

/// The rows of some row groups.
pub(super) struct Lines {
    file: TableFile,
    /// The row groups that have not been opened, and the current one.
    groups: Range<usize>,
    arrays: Option<Arrays>,
    /// The current batch, and its remaining rows.
    columns: Vec<Column>,
    rows: Range<usize>,
    /// The names and the JSON values of the Hive partition columns that the file does not have.
    partitions: Vec<(String, String)>,
    /// The keys of the columns and of the partitions, whose indexes follow the columns'.
    keys: Vec<(Vec<u8>, usize)>,
    lines: io::Cursor<Vec<u8>>,
}

impl Lines {
    pub(super) fn open(
        chunks: Chunks,
        location: &str,
        chosen: impl Fn(usize) -> bool,
    ) -> io::Result<Self> {
        let file = guarded(|| TableFile::open(chunks, chosen))?;
        let own = file.metadata().file_metadata().schema().get_fields();
        let mut partitions = hive::partitions(location);
        partitions.retain(|(name, _)| own.iter().all(|field| field.name() != name));
        let json = |text: String| match text.parse::<i64>() {
            // `007` stays text.
            Ok(number) if number.to_string() == text => Value::from(number),
            _ => Value::String(text),
        };
        let partitions = partitions.into_iter();
        let partitions =
            partitions.map(|(name, it)| (name, it.map_or(Value::Null, json).to_string()));
        Ok(Self {
            groups: 0..file.num_row_groups(),
            partitions: partitions.collect(),
            file,
            arrays: None,
            columns: Vec::new(),
            rows: 0..0,
            keys: Vec::new(),
            lines: io::Cursor::default(),
        })
    }

    /// Moves to the next batch, and returns false if there is none.
    fn next_batch(&mut self) -> Result<bool> {
        loop {
            if let Some((rows, columns)) = self.arrays.as_mut().map_or(Ok(None), Arrays::next)? {
                (self.rows, self.columns) = (0..rows, columns);
                return Ok(true);
            }
            let Some(group) = self.groups.next() else { return Ok(false) };
            let roots = 0..self.file.metadata().file_metadata().schema().get_fields().len();
            let names =
                self.arrays.insert(Arrays::open(&self.file, group, &roots.collect())?).names();
            let names = names.iter().chain(self.partitions.iter().map(|(name, _)| name));
            self.keys = json_keys(names.map(String::as_str));
        }
    }

    /// Generates the next lines; none at the end.
    fn next_lines(&mut self) -> Result<()> {
        let mut out = core::mem::take(&mut self.lines).into_inner();
        out.clear();
        while out.len() < LINES_BYTES && (!self.rows.is_empty() || self.next_batch()?) {
            out.push(b'{');
            for (key, at) in &self.keys {
                out.extend_from_slice(key);
                match self.columns.get(*at) {
                    Some(column) => column.json(self.rows.start, &mut out),
                    None => out.extend(self.partitions[at - self.columns.len()].1.bytes()),
                }
            }
            out.extend_from_slice(b"}\n");
            self.rows.start += 1;
        }
        self.lines = io::Cursor::new(out);
        Ok(())
    }
}

impl Read for Lines {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        if self.lines.position() == self.lines.get_ref().len() as u64 {
            guarded(|| self.next_lines())?;
        }
        self.lines.read(into)
    }
}
