//! The Bloom filter of one table, held in memory.
//!
//! lsm-tree cannot pin a partitioned filter. For each probe it decodes the filter's index and asks
//! the block cache, and a new key probes every run.

use std::fs::File;
use std::os::unix::fs::FileExt as _;

use kv_core::layout::{STATE_SLOT, split_key};
use lsm_tree::table::block::decoder::ParsedItem as _;
use lsm_tree::table::filter::block::FilterBlock;
use lsm_tree::table::filter::standard_bloom::Builder;
use lsm_tree::table::{Block, IndexBlock};
use lsm_tree::{CompressionType, Slice, Table};

/// The partitions of a filter that cover records. Those of the deadline index are never probed.
pub(crate) struct TableFilter {
    /// The last key of each partition, after its [`head_of`].
    ends: Vec<(u128, Slice)>,
    partitions: Vec<FilterBlock>,
}

/// A stored key, prepared for any number of filters.
pub(crate) struct Probe<'k> {
    pub(crate) key: &'k [u8],
    pub(crate) hash: u64,
    head: u128,
}

impl TableFilter {
    /// Reads and verifies a table's filter.
    pub(crate) fn read(table: &Table) -> lsm_tree::Result<Self> {
        let mut filter = Self { ends: Vec::new(), partitions: Vec::new() };
        let Some(region) = table.regions.filter else {
            return Ok(filter);
        };
        let file = File::open(&*table.path)?;
        let ends: Vec<Slice> = match table.regions.filter_tli {
            Some(handle) => {
                let compression = table.metadata.index_block_compression;
                let index = IndexBlock::new(Block::from_file(&file, handle, compression)?);
                index.iter().map(|it| it.materialize(index.as_slice()).end_key().clone()).collect()
            }
            None => vec![table.metadata.key_range.max().clone()],
        };
        // The partitions are consecutive, so one read gets all of them.
        let mut bytes = vec![0; region.size() as usize];
        file.read_exact_at(&mut bytes, *region.offset())?;
        let mut rest = &bytes[..];
        for end in ends {
            let is_last = split_key(&end).is_some_and(|(_, slot, ..)| slot == STATE_SLOT);
            let block = Block::from_reader(&mut rest, CompressionType::None)?;
            filter.partitions.push(FilterBlock::new(block));
            filter.ends.push((head_of(&end), end));
            if is_last {
                break;
            }
        }
        Ok(filter)
    }

    /// False only if the table has neither a record nor a tombstone for the key.
    pub(crate) fn may_contain(&self, probe: &Probe<'_>) -> lsm_tree::Result<bool> {
        let at = self.ends.partition_point(|(head, end)| (*head, &**end) < (probe.head, probe.key));
        self.partitions.get(at).map_or(Ok(true), |it| it.maybe_contains_hash(probe.hash))
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        self.partitions.iter().map(|it| it.size() as u64).sum()
    }
}

impl<'k> Probe<'k> {
    pub(crate) fn new(key: &'k [u8]) -> Self {
        Self { key, hash: Builder::get_hash(key), head: head_of(key) }
    }
}

/// A key's first bytes, which decide most comparisons without a cache miss.
fn head_of(key: &[u8]) -> u128 {
    let mut head = [0; size_of::<u128>()];
    let length = key.len().min(head.len());
    head[..length].copy_from_slice(&key[..length]);
    u128::from_be_bytes(head)
}
