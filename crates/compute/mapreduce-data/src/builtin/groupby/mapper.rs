//! Partial aggregation in bounded memory.
//!
//! A batch of rows is processed one column at a time. The iterations of those loops are
//! independent, so their cache misses overlap.

use core::ops::Range;
use std::collections::BTreeSet;
use std::sync::Arc;

use crate::builtin::groupby::ids::{Code, Ids};
use crate::builtin::groupby::spellings::Spellings;
use crate::builtin::groupby::state::{State, Term, read_varint};
use crate::builtin::groupby::{Aggregate, Function};
use crate::builtin::tables::{self, TablePlan};
use crate::error::UserError;
use crate::function::Emit;
use crate::table::{
    Column, Dialect, Dictionary, Entries, KeyCheck, Kind, RowMapper, RowView, Rows, Schema,
    SingleRow, Value,
};

/// The most memory for groups, whatever the task has. It keeps ids within 32 bits.
const GROUPS_BYTES_MAX: usize = 2 << 30;
/// With more states than this, address space for all is reserved, so that growing copies nothing.
const COPIED_STATES_MAX: usize = 1 << 16;
/// Pairs of ids with at most this many bits together are looked up in an array, without hashing.
const DIRECT_BITS_MAX: u32 = 16;

/// A key column.
struct Key {
    index: usize,
    column: Column,
    separator: Vec<u8>,
    /// See [`Schema::key_time_digits`].
    time_digits: Option<u32>,
    check: Option<KeyCheck>,
    spellings: Spellings,
    values: Ids,
    /// Numbers the pairs of an id of all earlier keys and an id of this one.
    pairs: Ids,
    /// The dictionary whose indexes `values` caches.
    dictionary: Dictionary,
    /// The bits of the two ids in an index that `pairs` caches.
    pair_bits: Option<[u32; 2]>,
}

/// The terms of a column's entries.
#[derive(Default)]
struct EntryTerms {
    dictionary: Dictionary,
    terms: Vec<Term>,
}

/// Groups are numbered by the ids of their keys, and the key is rendered once for each group. Two
/// spellings of one key are two groups until the reducer merges them.
pub(crate) struct GroupMapper {
    /// The column of [partial aggregates](super::partial), which replaces the aggregated ones.
    pub(super) partials: Option<usize>,
    plan: Arc<TablePlan>,
    dialect: Dialect,
    is_grouped: bool,
    keys: Vec<Key>,
    aggregates: Vec<(Aggregate, Option<(usize, Column)>)>,
    /// The indexes of `aggregates`, with those of one column next to each other.
    order: Vec<usize>,
    /// The groups' keys as fragments of output lines, and the end of each.
    fragments: Vec<u8>,
    ends: Vec<usize>,
    /// For each group, one for each aggregate.
    states: Vec<State>,
    /// The memory that states have allocated.
    heap_bytes: usize,
    /// The groups are emitted when they take this much memory.
    bytes_max: Option<usize>,
    is_reserved: bool,
    /// For the rows of a batch: their groups, and their codes, ids and terms in one column.
    groups: Vec<u32>,
    codes: Vec<Code>,
    ids: Vec<u32>,
    terms: Vec<Term>,
    /// By aggregate.
    entry_terms: Vec<EntryTerms>,
    /// The columns of `min` and `max` that have text, although their sample had none.
    late_texts: BTreeSet<usize>,
}

impl GroupMapper {
    /// Columns come with their index in the schema. An aggregate without one counts rows.
    pub(super) fn new(
        plan: Arc<TablePlan>,
        keys: Option<Vec<(usize, Column)>>,
        aggregates: Vec<(Aggregate, Option<(usize, Column)>)>,
    ) -> Self {
        let (schema, dialect) = (&plan.schema, plan.dialect);
        let key = |(index, column): (usize, Column)| Key {
            index,
            separator: dialect.separator(&column.name),
            time_digits: Schema::key_time_digits([(schema, index)]),
            check: KeyCheck::new(schema, index, &column.name, column.kind),
            column,
            spellings: Spellings::default(),
            values: Ids::default(),
            pairs: Ids::default(),
            dictionary: Dictionary::default(),
            pair_bits: None,
        };
        let mut order: Vec<usize> = (0..aggregates.len()).collect();
        order.sort_by_key(|at| aggregates[*at].1.as_ref().map(|(index, _)| *index));
        Self {
            dialect,
            is_grouped: keys.is_some(),
            partials: None,
            keys: keys.into_iter().flatten().map(key).collect(),
            entry_terms: order.iter().map(|_| EntryTerms::default()).collect(),
            aggregates,
            order,
            fragments: Vec::new(),
            ends: Vec::new(),
            states: Vec::new(),
            heap_bytes: 0,
            bytes_max: None,
            is_reserved: false,
            groups: Vec::new(),
            codes: Vec::new(),
            ids: Vec::new(),
            terms: Vec::new(),
            late_texts: BTreeSet::new(),
            plan,
        }
    }

    /// Finds the group of each row, and starts the new ones. An error comes with its row.
    fn find_groups(
        &mut self,
        batch: &impl Rows,
        rows: Range<usize>,
    ) -> Result<(), (usize, UserError)> {
        self.groups.clear();
        self.groups.resize(rows.len(), 0);
        let mut count = rows.len().min(1);
        for (at, key) in self.keys.iter_mut().enumerate() {
            key.find_ids(batch, rows.clone(), &mut self.codes, &mut self.ids);
            if at == 0 {
                core::mem::swap(&mut self.groups, &mut self.ids);
                count = key.values.len();
            } else {
                key.find_pairs(count, &self.ids, &mut self.codes, &mut self.groups);
                count = key.pairs.len();
            }
        }
        if count == self.ends.len() {
            return Ok(());
        }
        for (row, group) in rows.zip(&self.groups) {
            if *group as usize != self.ends.len() {
                continue;
            }
            for key in &mut self.keys {
                self.dialect.write_separator(&key.separator, &mut self.fragments);
                let kind = key.column.kind;
                let value = batch.get(row, key.index);
                check_encoding(self.dialect, row, value)?;
                if kind == Kind::Text {
                    key.spellings.observe(value);
                }
                if let Some(digits) = key.time_digits {
                    value.write_time_key(digits, self.dialect, &mut self.fragments);
                } else if value.write_key(kind, kind, self.dialect, &mut self.fragments)
                    && let Some(check) = &mut key.check
                {
                    check.observe(value);
                }
            }
            self.ends.push(self.fragments.len());
        }
        let count = self.ends.len() * self.aggregates.len();
        self.states.resize_with(count, State::default);
        Ok(())
    }

    /// Adds the rows to every aggregate. An error comes with its row.
    fn aggregate(
        &mut self,
        batch: &impl Rows,
        rows: Range<usize>,
    ) -> Result<(), (usize, UserError)> {
        if let Some(column) = self.partials {
            return self.merge(batch, rows, column);
        }
        let (count, mut terms_column) = (self.aggregates.len(), None);
        for at in &self.order {
            let states = &mut self.states[*at..];
            let (aggregate, Some((index, column))) = &self.aggregates[*at] else {
                for group in &self.groups {
                    states[*group as usize * count].count += 1;
                }
                continue;
            };
            let mut add = |row: usize, state: &mut State| {
                let value = batch.get(row, *index);
                if !value.is_null() {
                    let added = state.add(aggregate, column, value);
                    self.heap_bytes += added.map_err(|error| (row, error))?;
                }
                Ok(())
            };
            let has_moments = matches!(aggregate.function, Function::Min | Function::Max)
                && batch
                    .vector(*index)
                    .is_some_and(|it| matches!(it.entries, Entries::Moments(..)))
                && column.kind == Kind::Text;
            let has_terms = has_moments
                || match aggregate.function {
                    Function::Count => false,
                    Function::Sum | Function::Mean => true,
                    Function::Min | Function::Max => column.kind == Kind::Number,
                };
            if !has_terms && aggregate.function != Function::Count {
                for row in rows.clone() {
                    let value = batch.get(row, *index);
                    check_encoding(self.dialect, row, value)?;
                    if column.kind != Kind::Text && value.cell(column.kind).kind() == Kind::Text {
                        self.late_texts.insert(*index);
                    }
                }
            }
            if !has_terms {
                for (row, group) in rows.clone().zip(&self.groups) {
                    add(row, &mut states[*group as usize * count])?;
                }
                continue;
            }
            if terms_column.replace((*index, has_moments)) != Some((*index, has_moments)) {
                let (found, terms) = (&mut self.entry_terms[*at], &mut self.terms);
                match has_moments {
                    true => found.find::<true>(batch, rows.clone(), *index, terms),
                    false => found.find::<false>(batch, rows.clone(), *index, terms),
                }
            }
            let mut next = 0;
            loop {
                let (groups, terms) = (&self.groups[next..], &self.terms[next..]);
                next += State::add_terms(aggregate.function, states, count, groups, terms);
                let Some(group) = self.groups.get(next) else {
                    break;
                };
                add(rows.start + next, &mut states[*group as usize * count])?;
                next += 1;
            }
        }
        Ok(())
    }

    /// Merges the rows' partial aggregates into their groups. An error comes with its row.
    fn merge(
        &mut self,
        batch: &impl Rows,
        rows: Range<usize>,
        column: usize,
    ) -> Result<(), (usize, UserError)> {
        let mut bytes = Vec::new();
        for (row, group) in rows.zip(&self.groups) {
            let invalid = || (row, UserError::new("invalid partial aggregate"));
            let cell = batch.get(row, column).cell(Kind::Text);
            bytes.resize(cell.text().len() / 2, 0);
            hex::decode_to_slice(cell.text(), &mut bytes).map_err(|_| invalid())?;
            let mut rest = &bytes[..];
            read_varint(&mut rest).ok_or_else(invalid)?;
            let states = &mut self.states[*group as usize * self.aggregates.len()..];
            for (state, (aggregate, _)) in states.iter_mut().zip(&self.aggregates) {
                let before = state.heap_bytes();
                state.merge(aggregate.function, &mut rest).ok_or_else(invalid)?;
                self.heap_bytes += state.heap_bytes() - before;
            }
        }
        Ok(())
    }

    /// Reserves address space for as many groups as fit, if they are like those so far.
    fn reserve(&mut self, bytes_max: usize) {
        if core::mem::replace(&mut self.is_reserved, true) {
            return;
        }
        let factor = bytes_max / self.bytes();
        self.states.reserve_exact(self.states.len() * factor);
        self.ends.reserve_exact(self.ends.len() * factor);
        self.fragments.reserve_exact(self.fragments.len() * factor);
        for key in &mut self.keys {
            key.values.reserve_factor(factor);
            key.pairs.reserve_factor(factor);
        }
    }

    fn bytes(&self) -> usize {
        let keys = self.keys.iter();
        keys.map(|key| key.values.bytes() + key.pairs.bytes()).sum::<usize>()
            + self.fragments.len()
            + size_of_val(&self.ends[..])
            + size_of_val(&self.states[..])
            + self.heap_bytes
    }

    fn flush(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        let (mut start, mut value) = (0, Vec::new());
        for (end, states) in self.ends.iter().zip(self.states.chunks(self.aggregates.len())) {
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
        }
        self.fragments.clear();
        self.ends.clear();
        self.states.clear();
        self.heap_bytes = 0;
        Ok(())
    }
}

impl Key {
    /// Replaces `ids` with those of this column's values in some rows.
    fn find_ids(
        &mut self,
        batch: &impl Rows,
        rows: Range<usize>,
        codes: &mut Vec<Code>,
        ids: &mut Vec<u32>,
    ) {
        codes.clear();
        let vector = batch.vector(self.index);
        match vector.map(|vector| (vector, &vector.entries)) {
            Some((vector, entries)) if entries.len() == vector.dictionary.len => {
                if vector.reuse(&mut self.dictionary) == 0 {
                    self.values.reset_indexes(entries.len() + 1);
                }
                let code = |ids: &mut Ids, at| ids.code(vector.get(rows.start + at));
                let indexes = vector.indexes[rows.clone()].iter();
                return self.values.of_indexes(indexes.map(|at| at.wrapping_add(1)), code, ids);
            }
            Some((vector, Entries::Integers(values))) => {
                if let Some(plain) = vector.plain_entries(&rows)
                    && self.values.of_dense_integers(&values[plain], ids)
                {
                    return;
                }
                let values = (vector.indexes[rows].iter()).map(|at| values.get(*at as usize));
                let values = values.map(|it| it.copied().map_or(Value::Null, Value::Integer));
                codes.extend(values.map(|value| self.values.code(value)));
            }
            _ => codes.extend(rows.map(|row| self.values.code(batch.get(row, self.index)))),
        }
        self.values.of_codes(codes, ids);
    }

    /// Replaces each of `groups`, which are below `count`, with the id of its pair with `ids`.
    fn find_pairs(
        &mut self,
        count: usize,
        ids: &[u32],
        codes: &mut Vec<Code>,
        groups: &mut Vec<u32>,
    ) {
        let bits = [count, self.values.len()].map(|count| count.next_power_of_two().ilog2());
        if bits[0] + bits[1] > DIRECT_BITS_MAX {
            codes.clear();
            codes.extend(groups.iter().zip(ids).map(|(group, id)| [*group, *id].map(u64::from)));
            return self.pairs.of_codes(codes, groups);
        }
        if self.pair_bits.replace(bits) != Some(bits) {
            self.pairs.reset_indexes(1 << (bits[0] + bits[1]));
        }
        let earlier = groups.clone();
        let indexes = earlier.iter().zip(ids).map(|(group, id)| group << bits[1] | id);
        let code = |_: &mut Ids, at: usize| [earlier[at], ids[at]].map(u64::from);
        self.pairs.of_indexes(indexes, code, groups);
    }
}

impl EntryTerms {
    /// Replaces `terms` with those of a column's values in some rows.
    fn find<const ARE_MOMENTS: bool>(
        &mut self,
        batch: &impl Rows,
        rows: Range<usize>,
        column: usize,
        terms: &mut Vec<Term>,
    ) {
        terms.clear();
        let Some(vector) = batch.vector(column) else {
            return terms.extend(rows.map(|row| Term::of::<ARE_MOMENTS>(batch.get(row, column))));
        };
        if let Entries::Decimals(values, scale) = &vector.entries
            && let Some(plain) = vector.plain_entries(&rows)
            && let Some(Ok(unit)) = Value::Decimal(1, *scale).fixed().map(i64::try_from)
        {
            return terms.extend(values[plain].iter().map(|it| Term::product(*it, unit)));
        }
        self.terms.truncate(vector.reuse(&mut self.dictionary));
        vector.entries.map_into(&mut self.terms, Term::of::<ARE_MOMENTS>);
        let by_entry = &self.terms[..];
        let term = |at: &u32| *by_entry.get(*at as usize).unwrap_or(&Term::NULL);
        terms.extend(vector.indexes[rows].iter().map(term));
    }
}

impl RowMapper for GroupMapper {
    fn map_row(
        &mut self,
        position: u64,
        row: &impl RowView,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        self.map_rows(&SingleRow(position, row), &mut (0..1), out)
    }

    fn map_rows<R: Rows>(
        &mut self,
        batch: &R,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        if rows.start == rows.end {
            return Ok(());
        }
        let lend = || out.lend_memory().min(GROUPS_BYTES_MAX);
        let bytes_max = *self.bytes_max.get_or_insert_with(lend);
        if self.states.len() > COPIED_STATES_MAX {
            self.reserve(bytes_max);
        }
        let grouped = self.find_groups(batch, rows.clone());
        if let Err((row, error)) = grouped.and_then(|()| self.aggregate(batch, rows.clone())) {
            rows.start = row + 1;
            return Err(error);
        }
        rows.start = rows.end;
        if self.bytes() >= bytes_max {
            self.flush(out)?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        let mut noted = BTreeSet::new();
        for (aggregate, source) in &self.aggregates {
            if let (Function::Min | Function::Max, Some((at, _))) = (aggregate.function, source)
                && noted.insert(*at)
            {
                tables::note_text_order(&self.plan.schema, *at, self.late_texts.contains(at), out);
            }
        }
        self.keys.iter().for_each(|key| key.spellings.count_note(&key.column.name, out));
        for check in self.keys.iter().filter_map(|key| key.check.as_ref()) {
            check.emit(out)?;
        }
        if !self.is_grouped && self.ends.is_empty() {
            // Without keys there is one group, even in an empty table.
            self.ends.push(0);
            self.states.resize_with(self.aggregates.len(), State::default);
        }
        self.flush(out)
    }
}

/// Refuses a row's value if the output cannot hold it.
#[inline]
fn check_encoding(
    dialect: Dialect,
    row: usize,
    value: Value<'_>,
) -> Result<(), (usize, UserError)> {
    if dialect != Dialect::Json {
        return Ok(());
    }
    value.check_utf8().map_err(|reason| (row, UserError::Input(reason)))
}
