//! The files that a task's program has read besides its input, such as a lookup table.

use std::collections::BTreeSet;
use std::io::{self, BufReader};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, slice};

use mapreduce_data::storage::Storage;
use serde::{Deserialize, Serialize};

use crate::checkpoint;
use crate::error::{Context as _, Error};

/// The file in an attempt's directory to which its programs append these, as JSON.
const LIST: &str = "opened.jsonl";

/// A path, and the file's size and modification time in nanoseconds when it was opened.
#[derive(Clone, Debug, Deserialize, Eq, Ord, PartialEq, PartialOrd, Serialize)]
pub(crate) struct OpenedFile(PathBuf, u64, i64);

impl OpenedFile {
    /// Those that the programs of an attempt have listed.
    pub(crate) fn of_attempt(dir: &Path) -> Result<BTreeSet<Self>, Error> {
        const FAILED: &str = "cannot read the list of its files";
        let json = match fs::read(dir.join(LIST)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            read => read.context(FAILED)?,
        };
        let files = serde_json::Deserializer::from_slice(&json).into_iter();
        files.collect::<Result<_, _>>().context(FAILED)
    }

    /// Those of all stored tasks. A file's earlier versions are left out if a task has read the
    /// present one: the tasks that read them were run again.
    pub(crate) fn of_checkpoints(storage: &dyn Storage) -> Result<Vec<Self>, Error> {
        #[derive(Deserialize)]
        struct Record {
            #[serde(default)]
            opened: Vec<OpenedFile>,
        }
        let mut all = BTreeSet::new();
        for name in checkpoint::records(storage)? {
            let Some(file) = storage.open(&checkpoint::path(&name))? else { continue };
            let record = serde_json::from_reader::<_, Record>(BufReader::new(file));
            all.extend(record.context("cannot read a task's record")?.opened);
        }
        let all = Vec::from_iter(all);
        let files = all.chunk_by(|a, b| a.0 == b.0).flat_map(|versions| {
            versions.iter().find(|it| it.is_unchanged()).map_or(versions, slice::from_ref)
        });
        Ok(files.cloned().collect())
    }

    pub(crate) fn is_unchanged(&self) -> bool {
        let Self(path, len, modified) = self;
        fs::metadata(path).is_ok_and(|now| {
            let nanos = now.mtime().saturating_mul(1_000_000_000).saturating_add(now.mtime_nsec());
            (now.len(), nanos) == (*len, *modified)
        })
    }
}
