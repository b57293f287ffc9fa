//! Reading chosen columns of a Parquet split in batches.

use core::ops::Range;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;

use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, RowGroupMetaData};
use parquet::file::reader::FileReader as _;
use parquet::file::statistics::Statistics;

use crate::digest::StreamDigest;
use crate::error::InputError;
use crate::input::Contents;
use crate::input::parquet::arrays::{self, Arrays, BATCH_ROWS};
use crate::input::parquet::pages::Pages;
use crate::input::parquet::{Chunks, TableFile, chosen, entries, guarded, types};
use crate::input::small_files::ROW_POSITIONS;
use crate::split::Split;
use crate::table::{Array as _, Batch, Dictionary, Entries, Type, Vector};

/// Stored bytes are hashed in pieces of this size.
const PIECE_BYTES: usize = 128 << 10;

/// A row group that has rows, and the statistics of one column in it.
pub(crate) struct Zone {
    group: usize,
    first_row: u64,
    /// A lower and an upper bound on its integers or unscaled decimals.
    pub(crate) bounds: Option<[i64; 2]>,
}

/// Reads the batches of one split.
pub(crate) struct Batches {
    location: String,
    file: TableFile,
    /// For each chosen column, the index of its first leaf in the file.
    leaves: Vec<Option<usize>>,
    /// For each leaf column of the file, whether the digest covers it.
    hashed: Vec<bool>,
    /// The row groups that have not been opened.
    groups: Range<usize>,
    /// The rows of the current row group that have not been passed.
    left: Range<usize>,
    /// Those of them that are needed, in whole batches.
    wanted: VecDeque<Range<usize>>,
    batch_rows: usize,
    /// See [`crate::Mapper::needed_batches`].
    pub(crate) needed: Option<BTreeSet<u64>>,
    /// The readers of the chosen columns, with the indexes of those.
    pages: Vec<(usize, Pages)>,
    arrays: Option<(Vec<usize>, Arrays)>,
    batch: Batch,
    piece: Vec<u8>,
    digest: StreamDigest,
    contents: Contents,
}

impl Batches {
    /// Opens the columns with these names.
    pub(crate) fn open(split: &Split, names: &[String]) -> Result<Self, InputError> {
        let chunks = Chunks::open(&split.location, split.file_len)?;
        let opened = Self::over(chunks, &split.location, chosen(split), names);
        opened.map_err(|error| InputError::io(&split.location, error))
    }

    /// Opens a split to hash these columns, or all, without decoding them.
    pub(crate) fn undecoded(split: &Split, names: Option<&[String]>) -> Result<Self, InputError> {
        let mut batches = Self::open(split, &[])?;
        let schema = batches.file.metadata().file_metadata().schema_descr();
        for (leaf, is_hashed) in batches.hashed.iter_mut().enumerate() {
            let root = schema.get_column_root(leaf).name();
            *is_hashed = names.is_none_or(|names| names.iter().any(|name| name == root));
        }
        Ok(batches)
    }

    /// The [`Self::contents`] of a split after reading these columns, or all.
    pub(crate) fn stored_contents(
        split: &Split,
        names: Option<&[String]>,
    ) -> Result<Contents, InputError> {
        let mut batches = Self::undecoded(split, names)?;
        while batches.next()?.is_some() {}
        Ok(batches.contents())
    }

    pub(super) fn over(
        chunks: Chunks,
        location: &str,
        chosen: impl Fn(usize) -> bool,
        names: &[String],
    ) -> io::Result<Self> {
        let file = guarded(|| TableFile::open(chunks, chosen))?;
        let schema = file.metadata().file_metadata().schema_descr();
        let mut leaves = vec![None; names.len()];
        let mut hashed = vec![false; schema.num_columns()];
        let places: BTreeMap<&str, usize> = names.iter().map(String::as_str).zip(0..).collect();
        for (leaf, is_hashed) in hashed.iter_mut().enumerate() {
            if let Some(at) = places.get(schema.get_column_root(leaf).name()) {
                (leaves[*at], *is_hashed) = (leaves[*at].or(Some(leaf)), true);
            }
        }
        Ok(Self {
            location: location.to_owned(),
            groups: 0..file.num_row_groups(),
            file,
            leaves,
            hashed,
            left: 0..0,
            wanted: VecDeque::new(),
            batch_rows: BATCH_ROWS,
            needed: None,
            pages: Vec::new(),
            arrays: None,
            batch: Batch::default(),
            piece: vec![0; PIECE_BYTES],
            digest: StreamDigest::new(),
            contents: Contents::default(),
        })
    }

    /// The zone map of the first chosen column.
    pub(crate) fn zones(&self) -> Vec<Zone> {
        let (mut zones, mut first_row) = (Vec::new(), 0_u64);
        for (group, metadata) in self.file.metadata().row_groups().iter().enumerate() {
            let chunk = self.leaves[0].and_then(|leaf| metadata.columns().get(leaf));
            if metadata.num_rows() != 0 {
                zones.push(Zone { group, first_row, bounds: chunk.and_then(bounds) });
            }
            first_row = first_row.saturating_add(metadata.num_rows().unsigned_abs());
        }
        zones
    }

    /// Limits the next batches to one row group. [`Self::contents`] then has no meaning.
    pub(crate) fn seek(&mut self, zone: &Zone) {
        self.hashed.fill(false);
        self.groups = zone.group..zone.group + 1;
        self.skip_rest();
        self.contents.records = zone.first_row;
    }

    /// The next rows; `None` after the last.
    pub(crate) fn next(&mut self) -> Result<Option<&Batch>, InputError> {
        let has_rows = guarded(|| self.advance());
        let has_rows = has_rows.map_err(|error| InputError::io(&self.location, error))?;
        Ok(has_rows.then_some(&self.batch))
    }

    /// Moves past the next row group that has rows. Returns their number, and the stored bytes of
    /// these columns.
    pub(crate) fn next_row_group(
        &mut self,
        names: &[String],
    ) -> Result<Option<(u64, u64)>, InputError> {
        let next = guarded(|| {
            while self.left.is_empty() {
                let Some(group) = self.groups.next() else { return Ok(None) };
                self.open_group(group)?;
            }
            let rows = self.left.len() as u64;
            self.skip_rest();
            let columns = self.file.metadata().row_group(self.groups.start - 1).columns().iter();
            let read = columns.filter(|it| names.contains(&it.column_path().parts()[0]));
            Ok(Some((rows, read.map(|it| it.byte_range().1).sum())))
        });
        next.map_err(|error| InputError::io(&self.location, error))
    }

    /// Writes these columns of the last [row group](Self::next_row_group) as a Parquet file.
    pub(crate) fn extract(
        &self,
        names: &[String],
        out: &mut (dyn io::Write + Send),
    ) -> Result<(), InputError> {
        let written = guarded(|| self.file.extract(self.groups.start - 1, names, out));
        written.map_err(|error| InputError::io(&self.location, error))
    }

    /// The stored bytes of all row groups of the split.
    pub(crate) fn stored_bytes(&self) -> u64 {
        let chunks = self.file.metadata().row_groups().iter().flat_map(RowGroupMetaData::columns);
        chunks.fold(0, |sum, it| sum.saturating_add(it.compressed_size().unsigned_abs()))
    }

    /// The rows so far, and the stored bytes of their row groups.
    pub(crate) const fn totals(&self) -> (u64, u64) {
        (self.contents.records, self.contents.bytes)
    }

    /// The rows so far, the size of their row groups, and the digest of the chosen columns in them.
    pub(crate) fn contents(&self) -> Contents {
        Contents { digest: self.digest.finish(), ..self.contents }
    }

    fn skip_rest(&mut self) {
        self.contents.records += core::mem::take(&mut self.left).len() as u64;
        self.wanted.clear();
    }

    fn advance(&mut self) -> Result<bool> {
        while self.wanted.is_empty() {
            self.skip_rest();
            let Some(group) = self.groups.next() else { return Ok(false) };
            self.open_group(group)?;
            self.open_readers(group)?;
        }
        let (wanted, batch) = (&mut self.wanted[0], &mut self.batch);
        let skipped = wanted.start - self.left.start;
        batch.position = ROW_POSITIONS + self.contents.records + skipped as u64;
        batch.rows = wanted.len().min(self.batch_rows);
        self.contents.records += (skipped + batch.rows) as u64;
        wanted.start += batch.rows;
        self.left.start = wanted.start;
        self.wanted.pop_front_if(|it| it.start == it.end);
        for (at, pages) in &mut self.pages {
            let vector = batch.columns[*at].as_mut().expect("it was made with its reader");
            let rest = if skipped > 0 { pages.skip_pages(skipped, vector)? } else { 0 };
            let unwanted = (0..rest).step_by(BATCH_ROWS).map(|start| BATCH_ROWS.min(rest - start));
            for count in unwanted.chain([batch.rows]) {
                vector.entries.truncate(vector.dictionary.len);
                vector.indexes.clear();
                pages.read(count, vector)?;
            }
        }
        if let Some((places, arrays)) = &mut self.arrays {
            let (_, columns) = arrays.next()?.expect("it reads the same ranges");
            for (at, column) in places.iter().zip(columns) {
                let indexes = (0..u32::try_from(column.len())?).collect();
                let entries = Entries::Array(Box::new(column));
                batch.columns[*at] =
                    Some(Vector { entries, dictionary: Dictionary::default(), indexes });
            }
        }
        Ok(true)
    }

    /// Moves to a row group, and hashes its chosen columns.
    fn open_group(&mut self, index: usize) -> Result<()> {
        let group = self.file.row_group(index)?;
        self.left = 0..usize::try_from(group.num_rows())?;
        for (chunk, is_hashed) in group.columns().iter().zip(&self.hashed) {
            let (start, len) = chunk.byte_range();
            self.contents.bytes += len;
            if !is_hashed {
                continue;
            }
            for at in (0..len).step_by(PIECE_BYTES) {
                let piece = &mut self.piece[..PIECE_BYTES.min(usize::try_from(len - at)?)];
                self.file.chunks().read_at(start + at, piece)?;
                self.digest.update(piece);
            }
        }
        Ok(())
    }

    /// The needed rows of the current row group. A needed batch of another reader may be larger.
    fn wanted_rows(&self) -> Vec<Range<usize>> {
        let (first, rows) = (ROW_POSITIONS + self.contents.records, self.left.end);
        let Some(needed) = &self.needed else {
            return Vec::from_iter((rows > 0).then_some(0..rows));
        };
        let starts = needed.range(first..).map_while(|it| usize::try_from(it - first).ok());
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for start in starts.take_while(|start| *start < rows) {
            let start = start - start % self.batch_rows;
            let end = rows.min(start + BATCH_ROWS);
            match ranges.last_mut().filter(|last| last.end >= start) {
                Some(last) => last.end = end,
                None => ranges.push(start..end),
            }
        }
        ranges
    }

    fn open_readers(&mut self, index: usize) -> Result<()> {
        let group = self.file.get_row_group(index)?;
        let schema = group.metadata().schema_descr();
        let leaves = self.leaves.iter().enumerate().filter_map(|(at, leaf)| Some((at, (*leaf)?)));
        let roots = leaves.clone().map(|(_, leaf)| schema.get_column_root_idx(leaf));
        self.batch_rows = arrays::batch_rows(group.metadata(), &roots.collect());
        let wanted = self.wanted_rows();
        (self.pages, self.arrays) = (Vec::new(), None);
        self.batch.columns = self.leaves.iter().map(|_| None).collect();
        let mut others = BTreeMap::new();
        for (at, leaf) in leaves.filter(|_| !wanted.is_empty()) {
            let chunk = group.metadata().column(leaf);
            let entries = entries::for_column(chunk.column_descr());
            let Some(entries) = entries.filter(|_| is_flat(chunk) && Pages::can_read(chunk)) else {
                others.insert(schema.get_column_root_idx(leaf), at);
                continue;
            };
            let dictionary = Dictionary { row_group: index + 1, len: 0 };
            self.batch.columns[at] = Some(Vector { entries, dictionary, indexes: Vec::new() });
            let pages = Pages::new(group.get_column_page_reader(leaf)?, chunk.column_descr_ptr());
            self.pages.push((at, pages));
        }
        if !others.is_empty() {
            let roots = others.keys().copied().collect();
            let arrays = Arrays::select(&self.file, index, &roots, &wanted, self.batch_rows)?;
            self.arrays = Some((others.into_values().collect(), arrays));
        }
        self.wanted = wanted.into();
        Ok(())
    }
}

fn is_flat(chunk: &ColumnChunkMetaData) -> bool {
    chunk.column_path().parts().len() == 1 && chunk.column_descr().max_rep_level() == 0
}

/// Only for signed integers: statistics leave out NaN, and old writers misordered other types.
fn bounds(chunk: &ColumnChunkMetaData) -> Option<[i64; 2]> {
    let data_type = types::leaf(chunk.column_descr());
    let is_signed =
        matches!(data_type, Type::Integer { is_signed: true, .. } | Type::Decimal { .. });
    match chunk.statistics().filter(|_| is_signed && is_flat(chunk))? {
        Statistics::Int32(values) => Some([*values.min_opt()?, *values.max_opt()?].map(i64::from)),
        Statistics::Int64(values) => Some([*values.min_opt()?, *values.max_opt()?]),
        _ => None,
    }
}
