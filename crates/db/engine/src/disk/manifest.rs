//! lsm-tree's manifest: the list of an LSM's tables, by level and run.
//!
//! ```text
//! current     the version's number (u64), its file's XXH3 (u128), 0
//! v7          an `sfa` archive; its section "tables" is
//!               levels (u8); for each: runs (u8); for each: tables (u32); for each:
//!               id (u64), 0, checksum (u128), sequence number (u64)
//! tables/12   a table
//! ```
//!
//! Numbers are little-endian. lsm-tree writes only the low byte of a level's number of runs, and
//! cannot read a manifest with more than 255. This module can.

pub(crate) mod fuzz;

use std::collections::HashSet;
use std::fs;
use std::io::{self, Cursor, Write as _};
use std::path::{Path, PathBuf};

use bytes::{Buf as _, BufMut as _};
use xxhash_rust::xxh3::xxh3_128;

/// The most runs of a level that lsm-tree can read back.
pub(super) const READABLE_RUNS_MAX: usize = u8::MAX as usize;

const TABLES_SECTION: &[u8] = b"tables";
/// The tag of an XXH3 checksum.
const XXH3: u8 = 0;

/// A table, as the manifest names it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct TableEntry {
    pub(super) id: u64,
    pub(super) checksum: u128,
    /// Added to the sequence number of each of its records.
    pub(super) seqno: u64,
}

/// Tables with disjoint keys, in order.
pub(super) type Run = Vec<TableEntry>;

/// One version of the manifest.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) struct Manifest {
    directory: PathBuf,
    version: u64,
    /// The names and contents of the archive's sections, as they were read.
    sections: Vec<(Vec<u8>, Vec<u8>)>,
    /// The runs of level 0, newest first.
    pub(super) runs: Vec<Run>,
    lower_levels: Vec<Vec<Run>>,
}

impl Manifest {
    /// Reads the current version of the LSM in a directory.
    pub(super) fn read(directory: &Path) -> io::Result<Self> {
        let invalid = || io::Error::new(io::ErrorKind::InvalidData, "the manifest is malformed");
        let mut current = &fs::read(directory.join("current"))?[..];
        let (version, checksum) = (current.try_get_u64_le()?, current.try_get_u128_le()?);
        let file = fs::read(directory.join(format!("v{version}")))?;
        Self::parse(directory, version, &file, checksum).ok_or_else(invalid)
    }

    fn parse(directory: &Path, version: u64, file: &[u8], checksum: u128) -> Option<Self> {
        // The checksum comes first: `sfa` allocates as many sections as the file claims.
        let sections = (xxh3_128(file) == checksum).then(|| split_sections(file))??;
        let (_, tables) = sections.iter().find(|(name, _)| name == TABLES_SECTION)?;
        let (runs, lower_levels) = decode(tables)?;
        Some(Self { directory: directory.to_owned(), version, sections, runs, lower_levels })
    }

    /// Atomically and durably makes this the next version. An open LSM must be reopened before
    /// it changes again.
    pub(super) fn commit(&mut self) -> io::Result<()> {
        let file = self.file()?;
        self.version += 1;
        files::replace(&self.directory.join(format!("v{}", self.version)), &file)?;
        let mut current = self.version.to_le_bytes().to_vec();
        current.put_u128_le(xxh3_128(&file));
        current.put_u8(XXH3);
        files::replace(&self.directory.join("current"), &current)
    }

    /// Deletes the other versions, and the tables that this one does not name. The LSM must be
    /// closed.
    pub(super) fn remove_unused_files(&self) -> io::Result<()> {
        let mut used: HashSet<_> = self.tables().map(|it| self.table_path(it.id)).collect();
        used.insert(self.directory.join(format!("v{}", self.version)));
        for (directory, prefix) in [(&self.directory, "v"), (&self.directory.join("tables"), "")] {
            for entry in fs::read_dir(directory)? {
                let path = entry?.path();
                let number = path.file_name().and_then(|it| it.to_str()?.strip_prefix(prefix));
                if number.is_some_and(|it| it.parse::<u64>().is_ok()) && !used.contains(&path) {
                    fs::remove_file(path)?;
                }
            }
        }
        Ok(())
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = &TableEntry> {
        self.runs.iter().chain(self.lower_levels.iter().flatten()).flatten()
    }

    /// Puts a table with a subset of its keys in the place of a table, or else removes that.
    /// Returns false if it is not listed.
    pub(super) fn replace_table(&mut self, id: u64, subset: Option<TableEntry>) -> bool {
        let mut is_listed = false;
        for level in [&mut self.runs].into_iter().chain(&mut self.lower_levels) {
            for run in &mut *level {
                if let Some(at) = run.iter().position(|it| it.id == id) {
                    run.splice(at..=at, subset);
                    is_listed = true;
                }
            }
            level.retain(|run| !run.is_empty());
        }
        is_listed
    }

    pub(super) fn table_path(&self, id: u64) -> PathBuf {
        self.directory.join("tables").join(id.to_string())
    }

    fn file(&self) -> io::Result<Vec<u8>> {
        let tables = self.encode();
        archive(&Vec::from_iter(self.sections.iter().map(|(name, content)| {
            (&name[..], if name == TABLES_SECTION { &tables[..] } else { &content[..] })
        })))
    }

    fn encode(&self) -> Vec<u8> {
        let low_byte = |count: usize| count.to_le_bytes()[0];
        let mut bytes = vec![low_byte(1 + self.lower_levels.len())];
        for level in [&self.runs].into_iter().chain(&self.lower_levels) {
            bytes.put_u8(low_byte(level.len()));
            for run in level {
                bytes.put_u32_le(u32::try_from(run.len()).expect("a table takes a file"));
                for table in run {
                    bytes.put_u64_le(table.id);
                    bytes.put_u8(XXH3);
                    bytes.put_u128_le(table.checksum);
                    bytes.put_u64_le(table.seqno);
                }
            }
        }
        bytes
    }
}

fn archive(sections: &[(&[u8], &[u8])]) -> io::Result<Vec<u8>> {
    let mut file = Cursor::new(Vec::new());
    let mut archive = sfa::Writer::from_writer(&mut file);
    for (name, content) in sections {
        archive.start(name.to_vec())?;
        archive.write_all(content)?;
    }
    archive.finish().map_err(io::Error::other)?;
    Ok(file.into_inner())
}

fn split_sections(file: &[u8]) -> Option<Vec<(Vec<u8>, Vec<u8>)>> {
    let archive = sfa::Reader::from_reader(&mut Cursor::new(file)).ok()?;
    let sections = archive.toc().iter().map(|section| {
        let rest = file.get(usize::try_from(section.pos()).ok()?..)?;
        let content = rest.get(..usize::try_from(section.len()).ok()?)?;
        Some((section.name().to_vec(), content.to_vec()))
    });
    sections.collect()
}

/// The runs of level 0, and the other levels. Level 0 has as many times 256 more runs than it says
/// as it takes for the other levels to end with the section.
fn decode(mut bytes: &[u8]) -> Option<(Vec<Run>, Vec<Vec<Run>>)> {
    let lower_count = bytes.try_get_u8().ok()?.checked_sub(1)?;
    let mut runs = take_level(&mut bytes)?;
    loop {
        let mut rest = bytes;
        let lower: Option<Vec<_>> = (0..lower_count).map(|_| take_level(&mut rest)).collect();
        if let Some(lower) = lower.filter(|_| rest.is_empty()) {
            return Some((runs, lower));
        }
        for _ in 0..=READABLE_RUNS_MAX {
            runs.push(take_run(&mut bytes)?);
        }
    }
}

fn take_level(bytes: &mut &[u8]) -> Option<Vec<Run>> {
    (0..bytes.try_get_u8().ok()?).map(|_| take_run(bytes)).collect()
}

fn take_run(bytes: &mut &[u8]) -> Option<Run> {
    let count = bytes.try_get_u32_le().ok().filter(|count| *count > 0)?;
    let tables = (0..count).map(|_| {
        let id = bytes.try_get_u64_le().ok()?;
        bytes.try_get_u8().ok().filter(|tag| *tag == XXH3)?;
        let (checksum, seqno) = (bytes.try_get_u128_le().ok()?, bytes.try_get_u64_le().ok()?);
        Some(TableEntry { id, checksum, seqno })
    });
    tables.collect()
}
