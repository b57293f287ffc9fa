//! Packing deltas into segments, and sharing segments between the tables of a process.
//!
//! The hub packs, and its actors adopt the result. Neither step changes the contents of a table,
//! so the protocol does not depend on when they happen.

use core::cmp::{Ordering, Reverse};
use core::ops::Bound;
use std::sync::Arc;

use crate::change::Space;
use crate::table::cow::CowPartition;
use crate::table::partition::Partition;
use crate::table::record::record_bytes;
use crate::table::row::Row;
use crate::table::segment::Segment;
use crate::table::{Keys, Table};

/// The size of a segment. Half of it, which a split leaves, is still above the 512 KiB up to which
/// mimalloc puts several allocations in one page. Such pages stay resident while one is in use.
const SEGMENT_ROWS_MAX: usize = if cfg!(test) { 16 } else { 16_384 };
const SEGMENT_BYTES_MAX: usize = 1_280 << 10;
/// A segment below this fraction of both limits is joined with the next one.
const SMALL_DIVISOR: usize = 8;

/// Busy partitions are packed once the table wastes this much, and half of its packed size.
/// Below that, frequently written keys stay unpacked, where a write is cheapest.
const WASTE_BYTES_MIN: usize = if cfg!(test) { 8 << 10 } else { 32 << 20 };
const BUSY_DIVISOR: usize = 2;

/// A partition that was idle for a second is packed if it wastes this fraction of its size.
const IDLE_TICKS: u32 = 9;
const IDLE_DIVISOR: usize = 16;

/// Rows that are packed in one tick, which takes about 10 ms.
const TICK_ROWS_MAX: usize = 1 << 18;
/// Patching a segment takes this fraction of the time of packing its rows.
const PATCH_DIVISOR: usize = 2;

/// The segments of a table at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Segments {
    seed: u64,
    spaces: Arc<[Vec<Arc<Segment>>; Space::ALL.len()]>,
}

/// A table's progress in adopting segments. It shares those before `at` in `space`.
#[derive(Debug)]
pub(crate) struct Adoption {
    segments: Segments,
    space: usize,
    at: usize,
}

impl From<Segments> for Adoption {
    fn from(segments: Segments) -> Self {
        Self { segments, space: 0, at: 0 }
    }
}

impl Table {
    /// Changes whenever [`segments`](Self::segments) does.
    pub(crate) const fn generation(&self) -> u64 {
        self.generation
    }

    pub(crate) fn segments(&self) -> Segments {
        let spaces = self.spaces.each_ref().map(|keys| {
            let partitions = keys.partitions.iter();
            partitions.map(|it| Arc::clone(&it.segment)).collect()
        });
        Segments { seed: self.seed, spaces: Arc::new(spaces) }
    }

    /// A clone that shares the deltas, too. Each table copies one when it next changes it.
    pub(crate) fn share(&mut self) -> Self {
        let partitions = self.spaces.iter_mut().flat_map(|it| &mut it.partitions);
        partitions.for_each(CowPartition::share);
        self.clone()
    }

    /// Whether it can use the hash indexes of another table.
    pub(crate) const fn has_seed_of(&self, other: &Self) -> bool {
        self.seed == other.seed
    }

    /// Replaces a space with that of the hub's table, where it is left empty. Of the former rows,
    /// only those that `is_kept` selects in the private deltas are merged back.
    pub(crate) fn take_space(
        &mut self,
        hub: &mut Self,
        space: Space,
        is_kept: impl Fn(&Row<'_>) -> bool,
    ) {
        assert!(self.has_seed_of(hub));
        self.removals += 1;
        let keys = core::mem::replace(&mut hub.spaces[space.number()], Keys::new(space));
        let former = core::mem::replace(&mut self.spaces[space.number()], keys);
        let own = former.partitions.iter().filter_map(CowPartition::own);
        for row in own.flat_map(Partition::changed).filter(is_kept) {
            // Most have reached the hub, and merging them would copy their partitions.
            let is_settled = |new: Row<'_>| new.stamp > row.stamp || new.has_entry_of(&row);
            if !self.row(space, row.name).is_some_and(is_settled) {
                let _has_lost = self.merge(&row, 0, |_| ()).is_err();
            }
        }
    }

    /// Does one tick's worth of packing. Each of the `actors` has a copy of the deltas.
    pub(crate) fn pack_some(&mut self, actors: usize) {
        for partition in self.spaces.iter_mut().flat_map(|it| &mut it.partitions) {
            partition.idle_ticks = partition.idle_ticks.saturating_add(1);
        }
        self.pack_wasteful(TICK_ROWS_MAX, 1 + actors / 2);
    }

    /// Packs until the waste is within its limit.
    pub(crate) fn pack_excess(&mut self) {
        self.pack_wasteful(usize::MAX, 1);
    }

    pub(super) fn pack_all(&mut self) {
        for space in Space::ALL {
            let mut at = 0;
            while let Some(partition) = self.spaces[space.number()].partitions.get(at) {
                if partition.waste > 0 {
                    self.pack(space, at);
                }
                at += 1;
            }
        }
    }

    /// Packs idle partitions, and busy ones while there is excess waste, most wasteful first.
    /// The process wastes `weight` times as much as this table and one actor.
    fn pack_wasteful(&mut self, mut rows_max: usize, weight: usize) {
        let packed: usize = self.partitions().map(|it| it.segment.bytes).sum();
        let waste: usize = self.partitions().map(|it| it.waste).sum();
        let mut excess = waste.saturating_sub(WASTE_BYTES_MIN.max(packed / BUSY_DIVISOR) / weight);
        let is_due = |partition: &CowPartition, excess: usize| {
            (excess > 0 || partition.idle_ticks >= IDLE_TICKS)
                && partition.waste * weight * IDLE_DIVISOR > partition.segment.bytes
        };
        let mut due = Vec::new();
        for (space, keys) in Space::ALL.into_iter().zip(&self.spaces) {
            for partition in keys.partitions.iter().filter(|it| is_due(it, excess)) {
                let per_mille = partition.waste * 1_000 / (partition.segment.bytes + 1);
                due.push((Reverse(per_mille), space, partition.segment.start.clone()));
            }
        }
        due.sort_unstable();
        for (_, space, start) in due {
            let keys = &self.spaces[space.number()];
            let at = keys.locate(&start);
            if rows_max > 0 && is_due(&keys.partitions[at], excess) {
                excess = excess.saturating_sub(keys.partitions[at].waste);
                rows_max = rows_max.saturating_sub(self.pack(space, at));
            }
        }
    }

    /// Packs one partition, which splits it or joins it with the next ones as its size requires.
    /// Returns the cost in rows.
    fn pack(&mut self, space: Space, at: usize) -> usize {
        self.generation += 1;
        let keys = &mut self.spaces[space.number()];
        let segment = &keys.partitions[at].segment;
        let count = usize::from(segment.len());
        if !is_small(count, segment.bytes) && keys.partitions[at].to_mut().patch().is_some() {
            return count / PATCH_DIVISOR;
        }
        let (mut rows, mut marks, mut bytes, mut end) = (Vec::new(), Vec::new(), 0, at);
        for partition in &keys.partitions[at..] {
            for (row, mark) in partition.rows(&self.hasher, Bound::Unbounded) {
                bytes += record_bytes(&row);
                rows.push(row);
                marks.push(mark);
            }
            end += 1;
            if !is_small(rows.len(), bytes) {
                break;
            }
        }
        let count = rows.len();
        let pieces = count.div_ceil(SEGMENT_ROWS_MAX).max(bytes.div_ceil(SEGMENT_BYTES_MAX));
        let (mut packed, mut first) = (Vec::new(), 0);
        let mut start = &keys.partitions[at].segment.start[..];
        loop {
            let last = first + piece(&rows[first..], bytes.div_ceil(pieces.max(1)));
            let segment = Segment::new(&self.hasher, space, start, &rows[first..last]);
            packed.push(Partition::new(Arc::new(segment), &marks[first..last]));
            let Some(next) = rows.get(last) else {
                break;
            };
            (start, first) = (next.name, last);
        }
        keys.replace(at..end, packed);
        count
    }

    /// Rebases the next key range onto the adopted segments: rows that they hold are freed, and all
    /// differences stay in the delta. Returns the number of rows compared, or `None` at the end.
    pub(crate) fn adopt(&mut self, adoption: &mut Adoption) -> Option<usize> {
        // The indexes of segments with another seed are useless here.
        let spaces =
            Some(&adoption.segments.spaces).filter(|_| adoption.segments.seed == self.seed);
        loop {
            let (space, at) = (adoption.space, adoption.at);
            let new = &spaces?.get(space)?[at..];
            let old = &self.spaces[space].partitions[at..];
            if new.is_empty() {
                (adoption.space, adoption.at) = (space + 1, 0);
                continue;
            }
            let (old_count, new_count) = common_range(old, new);
            adoption.at += new_count;
            if (old_count, new_count) != (1, 1) || !Arc::ptr_eq(&old[0].segment, &new[0]) {
                return Some(self.rebase(space, at, old_count, &new[..new_count]));
            }
        }
    }

    fn rebase(&mut self, space: usize, at: usize, count: usize, new: &[Arc<Segment>]) -> usize {
        let first = &mut self.spaces[space].partitions[at];
        if let ([segment], 1) = (new, count)
            && let Some((rebased, rows)) = first.rebased(&self.hasher, segment)
        {
            *first = rebased.into();
            return rows;
        }
        let (mut rebased, mut differences) = (Vec::new(), Vec::new());
        {
            let old = self.spaces[space].partitions[at..at + count].iter();
            let old = old.flat_map(|partition| partition.rows(&self.hasher, Bound::Unbounded));
            let mut old = old.map(|(row, _)| row).peekable();
            for segment in new {
                let mut partition = Partition::new(Arc::clone(segment), &[]);
                for ordinal in 0..segment.len() {
                    let record = segment.row(ordinal);
                    while let Some(row) = old.next_if(|row| row.name < record.name) {
                        differences.push(row.to_change());
                    }
                    match old.next_if(|row| row.name == record.name) {
                        Some(row) if row.has_entry_of(&record) => {}
                        Some(row) => differences.push(row.to_change()),
                        None => partition.remove_record(ordinal),
                    }
                }
                rebased.push(partition);
            }
            differences.extend(old.map(|row| row.to_change()));
        }
        self.spaces[space].replace(at..at + count, rebased);
        for change in differences {
            self.put(&change, 0);
        }
        new.iter().map(|segment| usize::from(segment.len())).sum()
    }
}

const fn is_small(rows: usize, bytes: usize) -> bool {
    rows * SMALL_DIVISOR < SEGMENT_ROWS_MAX && bytes * SMALL_DIVISOR < SEGMENT_BYTES_MAX
}

/// The number of leading rows that make a segment of about `bytes_max`.
fn piece(rows: &[Row<'_>], bytes_max: usize) -> usize {
    let mut bytes = 0;
    let fits = |row: &&Row<'_>| {
        let has_room = bytes < bytes_max;
        bytes += record_bytes(row);
        has_room
    };
    rows.iter().take(SEGMENT_ROWS_MAX).take_while(fits).count()
}

/// The fewest leading partitions and segments that cover the same key range. Both lists start at
/// the same name, and extend to the end of their space.
fn common_range(old: &[CowPartition], new: &[Arc<Segment>]) -> (usize, usize) {
    let (mut old_count, mut new_count) = (1, 1);
    while let (Some(left), Some(right)) = (old.get(old_count), new.get(new_count)) {
        match left.segment.start.cmp(&right.start) {
            Ordering::Less => old_count += 1,
            Ordering::Equal => return (old_count, new_count),
            Ordering::Greater => new_count += 1,
        }
    }
    (old.len(), new.len())
}
