//! The pool of preallocated and recycled segment files.

use std::sync::Arc;

use super::segment::{Segment, SegmentHeader, segment_name, spare_name, spare_number};
use super::{Active, Failure};
use crate::disk::{Disk, DiskFile};
use crate::log::Spares;

/// Spare files.
#[derive(Debug)]
pub(super) struct Pool {
    spares: Vec<Spare>,
    next_number: u64,
    /// The standard segment length.
    segment_bytes: u32,
    count_max: usize,
    /// Segments started since one was last retired.
    begun: usize,
    /// The number of segments expected to start before the next is retired, from recent history.
    expected: usize,
}

/// The minimum number of spare files to keep.
const COUNT_LEAST: usize = 2;

#[derive(Debug)]
struct Spare {
    name: String,
    file: Arc<dyn DiskFile>,
    bytes: u32,
    /// It was a segment, so its blocks have been written.
    is_recycled: bool,
}

impl Pool {
    pub(super) const fn new(segment_bytes: u32, count_max: usize) -> Self {
        Self { spares: Vec::new(), next_number: 1, segment_bytes, count_max, begun: 0, expected: 0 }
    }

    /// Adopts the spare files of an earlier process, and removes unusable ones.
    pub(super) fn adopt(&mut self, disk: &dyn Disk, names: &[String]) -> Result<(), Failure> {
        for name in names {
            let Some(number) = spare_number(name) else {
                continue;
            };
            self.next_number = self.next_number.max(number.saturating_add(1));
            let file = disk.open(name).map_err(Failure::on("open", disk.path(name)))?;
            let size = file.size().map_err(Failure::on("read the size of", disk.path(name)))?;
            if size == u64::from(self.segment_bytes) && self.spares.len() < self.count_max {
                // The sync of its header may have failed.
                file.forget_cache().map_err(Failure::on("read", disk.path(name)))?;
                let name = name.clone();
                self.spares.push(Spare {
                    name,
                    file,
                    bytes: self.segment_bytes,
                    is_recycled: false,
                });
            } else {
                disk.remove(name).map_err(Failure::on("remove", disk.path(name)))?;
            }
        }
        Ok(())
    }

    /// The standard segment length.
    pub(super) const fn segment_bytes(&self) -> u32 {
        self.segment_bytes
    }

    /// The number of spare files.
    pub(super) const fn count(&self) -> usize {
        self.spares.len()
    }

    /// Their disk usage.
    pub(super) fn bytes(&self) -> u64 {
        self.spares.iter().map(|spare| u64::from(spare.bytes)).sum()
    }

    /// Allocates spare files until there is one for each wanted length.
    pub(super) fn reserve(&mut self, disk: &dyn Disk, wanted: &[u32]) -> Result<(), Failure> {
        for (at, &bytes) in wanted.iter().enumerate() {
            let needed = wanted[..=at].iter().filter(|&&other| other == bytes).count();
            let there = self.spares.iter().filter(|spare| spare.bytes == bytes).count();
            if there < needed {
                self.allocate(disk, bytes)?;
            }
        }
        Ok(())
    }

    fn allocate(&mut self, disk: &dyn Disk, bytes: u32) -> Result<(), Failure> {
        let name = spare_name(self.next_number);
        self.next_number += 1;
        let path = disk.path(&name);
        let file = disk.create(&name).map_err(Failure::on("create", path.clone()))?;
        if let Err(source) = file.allocate(u64::from(bytes)) {
            // If this fails too, the next start removes the leftover file.
            drop(disk.remove(&name));
            return Err(Failure { action: "allocate space for", path, source });
        }
        self.spares.push(Spare { name, file, bytes, is_recycled: false });
        Ok(())
    }

    /// Turns a reserved file into a segment. Its existence is durable on return.
    pub(super) fn begin(
        &mut self,
        disk: &dyn Disk,
        header: SegmentHeader,
    ) -> Result<Active, Failure> {
        self.begun += 1;
        let at = self.spares.iter().position(|spare| spare.bytes == header.bytes);
        let spare = self.spares.swap_remove(at.expect("files are reserved before they are used"));
        let (bytes, salt) = header.to_bytes();
        let old_path = disk.path(&spare.name);
        spare.file.write_all_at(&bytes, 0).map_err(Failure::on("write", old_path.clone()))?;
        spare.file.sync_data().map_err(Failure::on("fsync", old_path.clone()))?;
        let name = segment_name(header.sequence);
        disk.rename(&spare.name, &name).map_err(Failure::on("rename", old_path))?;
        disk.sync_dir("").map_err(Failure::on("fsync", disk.root().to_path_buf()))?;
        let segment = Arc::new(Segment {
            sequence: header.sequence,
            file: spare.file,
            path: disk.path(&name),
            name,
            salt,
            bytes: header.bytes,
        });
        let initialized = if spare.is_recycled { spare.bytes } else { 0 };
        Ok(Active::at_start_of(segment, initialized))
    }

    /// Recycles or removes an obsolete segment's file. The segment's removal is durable on return.
    pub(super) fn retire(&mut self, disk: &dyn Disk, segment: Arc<Segment>) -> Result<(), Failure> {
        // Segments are retired in bursts but started one at a time, possibly in the middle of a
        // burst.
        if self.begun > 0 {
            self.expected = self.begun.max(self.expected.saturating_sub(1));
            self.begun = 0;
        }
        let reusable = segment.bytes == self.segment_bytes && self.spares.len() < self.wanted();
        match Arc::try_unwrap(segment) {
            Ok(segment) if reusable => {
                let name = spare_name(self.next_number);
                self.next_number += 1;
                disk.rename(&segment.name, &name).map_err(Failure::on("rename", segment.path))?;
                self.spares.push(Spare {
                    name,
                    file: segment.file,
                    bytes: segment.bytes,
                    is_recycled: true,
                });
            }
            // A reader that still has it open can go on reading.
            Ok(Segment { name, path, .. }) => remove(disk, &name, path)?,
            Err(shared) => remove(disk, &shared.name, shared.path.clone())?,
        }
        disk.sync_dir("").map_err(Failure::on("fsync", disk.root().to_path_buf()))
    }

    /// The target number of spare files.
    fn wanted(&self) -> usize {
        self.expected.max(COUNT_LEAST).min(self.count_max)
    }

    /// Removes one surplus file. Returns false if there is none.
    pub(super) fn shrink(&mut self, disk: &dyn Disk, spares: Spares) -> Result<bool, Failure> {
        let kept = match spares {
            Spares::Keep => self.wanted(),
            Spares::Drop => 1,
        };
        if self.spares.len() <= kept {
            return Ok(false);
        }
        // Remove oversized spares first: they were useful only for one large record.
        let mut spares = self.spares.iter();
        let at = spares.position(|spare| spare.bytes != self.segment_bytes);
        let spare = self.spares.swap_remove(at.unwrap_or(0));
        remove(disk, &spare.name, disk.path(&spare.name))?;
        Ok(true)
    }
}

fn remove(disk: &dyn Disk, name: &str, path: std::path::PathBuf) -> Result<(), Failure> {
    disk.remove(name).map_err(Failure::on("remove", path))
}
