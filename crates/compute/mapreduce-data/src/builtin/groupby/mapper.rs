//! Partial aggregation in bounded memory.
//!
//! A batch of Parquet rows is processed one column at a time. The iterations of those loops are
//! independent, so their cache misses overlap.

use core::ops::Range;
use std::collections::BTreeSet;

use crate::builtin::groupby::ids::Ids;
use crate::builtin::groupby::state::State;
use crate::builtin::groupby::{Aggregate, Function};
use crate::builtin::tables;
use crate::error::UserError;
use crate::function::Emit;
use crate::table::{BatchView, Column, Dialect, RowMapper, RowView, Value, Vector};

/// A mapper emits its groups when they take about this much memory.
const GROUPS_BYTES_MAX: usize = 16 << 20;
/// The estimated memory of a group in the tables of one key column, without text.
const KEY_BYTES: usize = 40;
/// In [`Key::by_code`], a dictionary entry that has no id yet.
const UNSEEN: u32 = u32::MAX;

/// A key column.
struct Key {
    index: usize,
    column: Column,
    separator: Vec<u8>,
    values: Ids,
    /// Numbers the pairs of an id of all earlier keys and an id of this one.
    pairs: Ids,
    /// The ids of the dictionary's entries in this row group.
    by_code: Vec<u32>,
    row_group: usize,
}

/// Groups are numbered by the ids of their keys, and the key is rendered once for each group. Two
/// spellings of one key are two groups until the reducer merges them.
pub(super) struct GroupMapper {
    dialect: Dialect,
    is_grouped: bool,
    keys: Vec<Key>,
    aggregates: Vec<(Aggregate, Option<(usize, Column)>)>,
    /// The groups' keys as fragments of output lines, and the end of each.
    fragments: Vec<u8>,
    ends: Vec<usize>,
    /// For each group, one for each aggregate.
    states: Vec<State>,
    bytes: usize,
    /// For the rows of a batch: their groups, and their ids in one key column.
    groups: Vec<u32>,
    ids: Vec<u32>,
}

impl GroupMapper {
    /// Columns come with their index in the schema. An aggregate without one counts rows.
    pub(super) fn new(
        dialect: Dialect,
        keys: Option<Vec<(usize, Column)>>,
        aggregates: Vec<(Aggregate, Option<(usize, Column)>)>,
    ) -> Self {
        let key = |(index, column): (usize, Column)| Key {
            index,
            separator: dialect.separator(&column.name),
            column,
            values: Ids::default(),
            pairs: Ids::default(),
            by_code: Vec::new(),
            row_group: 0,
        };
        Self {
            dialect,
            is_grouped: keys.is_some(),
            keys: keys.into_iter().flatten().map(key).collect(),
            aggregates,
            fragments: Vec::new(),
            ends: Vec::new(),
            states: Vec::new(),
            bytes: 0,
            groups: Vec::new(),
            ids: Vec::new(),
        }
    }

    /// Starts the next group, with the key of this row.
    fn insert(&mut self, row: &impl RowView) {
        let start = self.fragments.len();
        for key in &self.keys {
            self.fragments.extend_from_slice(&key.separator);
            let kind = key.column.kind;
            (row.get(key.index)).write_key(kind, kind, self.dialect, &mut self.fragments);
        }
        self.ends.push(self.fragments.len());
        let count = self.aggregates.len();
        (self.states).resize_with(self.ends.len() * count, State::default);
        self.bytes += 2 * (self.fragments.len() - start);
        self.bytes += self.keys.len() * KEY_BYTES + count * size_of::<State>();
    }

    /// Finds the group of each row, and starts the new ones.
    fn find_groups(&mut self, batch: BatchView<'_>, rows: Range<usize>) {
        self.groups.clear();
        self.groups.resize(rows.len(), 0);
        for (at, key) in self.keys.iter_mut().enumerate() {
            key.find_ids(batch, rows.clone(), &mut self.ids);
            if at == 0 {
                core::mem::swap(&mut self.groups, &mut self.ids);
                continue;
            }
            for (group, id) in self.groups.iter_mut().zip(&self.ids) {
                *group = key.pairs.of_pair(*group, *id);
            }
        }
        for (at, row) in rows.enumerate() {
            if self.groups[at] as usize == self.ends.len() {
                self.insert(&batch.row(row));
            }
        }
    }

    /// Adds the values of the rows from `first` on to one aggregate. An error comes with its row.
    #[inline(always)]
    fn add_all<'v>(
        &mut self,
        at: usize,
        first: usize,
        value: impl Fn(usize) -> Value<'v>,
    ) -> Result<(), (usize, UserError)> {
        let count = self.aggregates.len();
        let (aggregate, source) = &self.aggregates[at];
        for (row, group) in (first..).zip(&self.groups) {
            let state = &mut self.states[*group as usize * count + at];
            match source.as_ref().map(|(_, column)| (column, value(row))) {
                None => state.count += 1,
                Some((_, value)) if value.is_null() => {}
                Some((column, value)) => {
                    let added = state.add(aggregate, column, value);
                    self.bytes += added.map_err(|error| (row, error))?;
                }
            }
        }
        Ok(())
    }

    fn flush(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        let (mut start, mut value) = (0, Vec::new());
        for (end, states) in (self.ends.iter()).zip(self.states.chunks(self.aggregates.len())) {
            value.clear();
            for (state, (aggregate, _)) in states.iter().zip(&self.aggregates) {
                state.encode(aggregate.function, &mut value);
            }
            out.emit(&self.fragments[start..*end], &value)?;
            start = *end;
        }
        for key in &mut self.keys {
            key.values.clear();
            key.pairs.clear();
            key.by_code.clear();
        }
        self.fragments.clear();
        self.ends.clear();
        self.states.clear();
        self.bytes = 0;
        Ok(())
    }
}

impl Key {
    /// Replaces `ids` with those of this column's values in some rows.
    fn find_ids(&mut self, batch: BatchView<'_>, rows: Range<usize>, ids: &mut Vec<u32>) {
        ids.clear();
        if core::mem::replace(&mut self.row_group, batch.row_group()) != batch.row_group() {
            self.by_code.clear();
        }
        match batch.vector(self.index) {
            Vector::Texts(texts) if texts.codes.len() == texts.ranges.len() => {
                ids.extend(rows.map(|row| {
                    let code = texts.codes[row] as usize;
                    if code >= self.by_code.len() {
                        self.by_code.resize(code + 1, UNSEEN);
                    }
                    if self.by_code[code] == UNSEEN {
                        self.by_code[code] = self.values.of_value(batch.get(row, self.index));
                    }
                    self.by_code[code]
                }));
            }
            Vector::Integers(values) => ids.extend(
                values[rows]
                    .iter()
                    .map(|value| (self.values).of_value(value.map_or(Value::Null, Value::Integer))),
            ),
            _ => ids.extend(rows.map(|row| self.values.of_value(batch.get(row, self.index)))),
        }
    }
}

impl RowMapper for GroupMapper {
    #[inline]
    fn map_row(&mut self, _: u64, row: &impl RowView, out: &mut dyn Emit) -> Result<(), UserError> {
        let mut group = 0;
        for (at, key) in self.keys.iter_mut().enumerate() {
            let id = key.values.of_value(row.get(key.index));
            group = if at == 0 {
                id
            } else {
                key.pairs.of_pair(group, id)
            };
        }
        if group as usize == self.ends.len() {
            self.insert(row);
        }
        let count = self.aggregates.len();
        let states = &mut self.states[group as usize * count..][..count];
        for (at, state) in states.iter_mut().enumerate() {
            let (aggregate, Some((index, column))) = &self.aggregates[at] else {
                state.count += 1;
                continue;
            };
            let value = row.get(*index);
            if !value.is_null() {
                self.bytes += state.add(aggregate, column, value)?;
            }
        }
        if self.bytes >= GROUPS_BYTES_MAX {
            self.flush(out)?;
        }
        Ok(())
    }

    fn map_batch(
        &mut self,
        batch: BatchView<'_>,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        self.find_groups(batch, rows.clone());
        for at in 0..self.aggregates.len() {
            let index = self.aggregates[at].1.as_ref().map(|(index, _)| *index);
            let added = match index.map(|index| (index, batch.vector(index))) {
                None => self.add_all(at, rows.start, |_| Value::Null),
                Some((_, Vector::Integers(values))) => self.add_all(at, rows.start, |row| {
                    values[row].map_or(Value::Null, Value::Integer)
                }),
                Some((_, Vector::Floats(values))) => self.add_all(at, rows.start, |row| {
                    values[row].map_or(Value::Null, Value::Float)
                }),
                Some((index, _)) => self.add_all(at, rows.start, |row| batch.get(row, index)),
            };
            if let Err((row, error)) = added {
                rows.start = row + 1;
                return Err(error);
            }
        }
        rows.start = rows.end;
        if self.bytes >= GROUPS_BYTES_MAX {
            self.flush(out)?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        let mut noted = BTreeSet::new();
        for (aggregate, source) in &self.aggregates {
            if let (Function::Min | Function::Max, Some((at, column))) =
                (aggregate.function, source)
                && noted.insert(*at)
            {
                tables::note_text_order(Some(column), out);
            }
        }
        if !self.is_grouped && self.ends.is_empty() {
            // Without keys there is one group, even in an empty table.
            self.ends.push(0);
            (self.states).resize_with(self.aggregates.len(), State::default);
        }
        self.flush(out)
    }
}
