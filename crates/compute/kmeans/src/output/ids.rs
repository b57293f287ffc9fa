//! Assignments beside the ids of their rows, as CSV.

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::path::Path;

use super::staging::write_file;
use super::{check_rows, write_error};
use crate::input::Dataset;
use crate::job::JobError;

/// Writes the id columns of every row and its cluster to a CSV file.
///
/// # Errors
///
/// If the dataset has no id columns, cannot be read again, or the file cannot be written.
pub fn write_by_id(dataset: &Dataset, assigned: &[u32], path: &Path) -> Result<(), JobError> {
    if dataset.id_names().is_empty() {
        return Err(JobError::Options("the input has no id columns".to_owned()));
    }
    write_file(path, |file| write(dataset, assigned, file, path))
}

pub(super) fn write(
    dataset: &Dataset,
    assigned: &[u32],
    file: &File,
    path: &Path,
) -> Result<(), JobError> {
    let mut out = BufWriter::new(file);
    let mut written = row(&mut out, dataset.id_names(), "cluster");
    let mut rows = 0;
    dataset.read_ids(&mut |ids| {
        if let (Ok(()), Some(center)) = (&written, assigned.get(rows)) {
            written = row(&mut out, ids, &center.cast_signed().to_string());
        }
        rows += 1;
        written.is_ok()
    })?;
    written.and_then(|()| out.flush()).map_err(write_error(path))?;
    check_rows(assigned.len(), rows)
}

fn row(out: &mut impl Write, ids: &[impl AsRef<[u8]>], last: &str) -> io::Result<()> {
    for id in ids {
        let id = id.as_ref();
        if id.iter().any(|byte| b",\"\r\n".contains(byte)) {
            let pieces: Vec<&[u8]> = id.split(|byte| *byte == b'"').collect();
            out.write_all(&[b"\"", &pieces.join(&b"\"\""[..])[..], b"\""].concat())?;
        } else {
            out.write_all(id)?;
        }
        out.write_all(b",")?;
    }
    writeln!(out, "{last}")
}
