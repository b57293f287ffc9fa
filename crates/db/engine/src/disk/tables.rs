//! Checks of the files of the LSM's tables.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader};
use std::path::Path;

use fjall::AbstractTree as _;
use xxhash_rust::xxh3::Xxh3Default;

use super::{Disk, file_error};
use crate::error::EngineError;

impl Disk {
    /// Bytes of partial and obsolete tables, which [`Self::reopen`] removes.
    pub(crate) fn unused_table_bytes(&self) -> u64 {
        let tables =
            self.keyspace().ok().and_then(|it| fs::read_dir(it.path().join("tables")).ok());
        let files = tables.into_iter().flatten().filter_map(|it| it.ok()?.metadata().ok());
        files.map(|it| it.len()).sum::<u64>().saturating_sub(self.bytes())
    }

    /// Checks every table against its checksum. A scan of all records would miss the filters.
    pub(crate) fn verify_tables(&self) -> Result<(), EngineError> {
        let version = self.keyspace()?.tree.current_version();
        for table in version.iter_tables() {
            let found = checksum_of(&table.path).map_err(file_error("read", &table.path))?;
            if found != table.checksum().into_u128() {
                return Err(self.corrupt("a table does not match its checksum"));
            }
        }
        Ok(())
    }
}

fn checksum_of(path: &Path) -> io::Result<u128> {
    let mut file = BufReader::with_capacity(1 << 20, File::open(path)?);
    let mut hasher = Xxh3Default::new();
    while let length @ 1.. = file.fill_buf()?.len() {
        hasher.update(file.buffer());
        file.consume(length);
    }
    Ok(hasher.digest128())
}
