//! A join of Parquet files whose only reader is a `groupby`.
//!
//! *Projection pushdown* drops the columns that the `groupby` does not name. If its aggregates are
//! all of one input, *eager aggregation* also groups that input by the join's key before the
//! shuffle, so that one row of partial aggregates is joined in place of a key's many rows.

use core::ops::Range;

use crate::builtin::groupby::{GroupMapper, Grouping};
use crate::builtin::join::plan::{JoinPlan, Side};
use crate::builtin::join::{TAGS, count_rows};
use crate::error::{Stopped, UserError};
use crate::function::Emit;
use crate::split::{Format, Split};
use crate::table::{Column, Dialect, Kind, RowMapper, RowView, Rows, Schema};

impl JoinPlan {
    /// Narrows the output to what the next step needs, where that cannot change its result.
    pub(super) fn push_down(&mut self, next: &Grouping, splits: &[Split]) {
        let wanted: Vec<&String> = next.by.iter().chain(next.sources()).collect();
        // A position, or a name in another case, is resolved among all columns.
        let are_named = wanted.iter().all(|name| self.names().any(|own| own == name.as_str()));
        if !are_named || splits.iter().any(|split| split.format != Format::Parquet) {
            return;
        }
        for side in &mut self.sides {
            let unused = side.others().filter(|(_, name)| !wanted.contains(name));
            side.unused = unused.map(|(at, _)| at).collect();
            side.names.retain(|name| wanted.contains(&name));
        }
        let bytes = |side: &usize| {
            let files = splits.iter().filter(|it| it.input as usize == *side && it.start == 0);
            files.map(|it| it.file_len).sum::<u64>()
        };
        let side = (0..2).filter(|side| self.can_aggregate(&self.sides[*side], next));
        self.aggregated = side.max_by_key(bytes).map(|side| (side, next.clone()));
    }

    fn can_aggregate(&self, side: &Side, next: &Grouping) -> bool {
        let (Some(schema), &[key]) = (&side.schema, &side.keys[..]) else {
            return false;
        };
        self.dialect == Dialect::Json
            && self.sides.iter().all(|it| !it.is_kept && it.schema.is_some())
            && !schema.is_inferred(key)
            && schema.field(key).kind == self.keys[0].kind
            && self.keys[0].kind != Kind::Nested
            && self.widths.is_empty()
            && next.sources().all(|name| side.names.contains(name))
            && side.others().all(|(at, name)| {
                !schema.is_inferred(at) && next.accepts(name, schema.field(at).kind)
            })
    }

    /// The names of the columns that are read from either input, unless all are.
    pub(super) fn columns_read(&self) -> Option<Vec<String>> {
        let mut names = Vec::new();
        for side in &self.sides {
            let all = side.schema.as_ref()?.names().enumerate();
            names.extend(all.filter(|(at, _)| !side.unused.contains(at)).map(|it| it.1.to_owned()));
        }
        self.sides.iter().any(|side| !side.unused.is_empty()).then_some(names)
    }

    /// How many rows of an input one of its shuffled fragments stands for.
    pub(super) fn rows_in(&self, side: usize, fragment: &[u8]) -> Result<usize, UserError> {
        if self.grouping(side).is_none() {
            return Ok(1);
        }
        let digits = fragment.rsplit(|byte| *byte == b'"').nth(1);
        let rows = digits.and_then(|digits| Grouping::rows(&hex::decode(digits).ok()?));
        rows.ok_or_else(|| UserError::new("invalid partial aggregate"))
    }

    /// How an input is aggregated before the shuffle, if it is.
    pub(super) fn grouping(&self, side: usize) -> Option<&Grouping> {
        self.aggregated.as_ref().filter(|it| it.0 == side).map(|it| &it.1)
    }
}

/// Maps the aggregated input.
pub(super) struct EagerMapper {
    groups: GroupMapper,
    pairs: Pairs,
}

/// Turns groups into the pairs of a join.
struct Pairs {
    side: usize,
    key_prefix_len: usize,
    /// What follows the join's key in a group's key. It has a bare quote, so no string contains it.
    after_key: Option<Vec<u8>>,
    /// What precedes the partial aggregate.
    separator: Vec<u8>,
    value: Vec<u8>,
    rows: i64,
    null_keys: i64,
}

impl EagerMapper {
    pub(super) fn new(plan: &JoinPlan, side: usize, schema: &Schema, next: &Grouping) -> Self {
        let own = &plan.sides[side];
        let columns = own
            .others()
            .map(|(at, name)| (at, Column { name: name.clone(), kind: schema.field(at).kind }));
        let columns: Vec<(usize, Column)> = columns.collect();
        let mut keys = vec![(own.keys[0], plan.keys[0].clone())];
        keys.extend(columns.iter().filter(|(_, it)| next.by.contains(&it.name)).cloned());
        let pairs = Pairs {
            side,
            key_prefix_len: plan.key_prefix().len(),
            after_key: keys.get(1).map(|(_, column)| plan.dialect.separator(&column.name)),
            separator: plan.dialect.separator(&next.column_name()),
            value: Vec::new(),
            rows: 0,
            null_keys: 0,
        };
        Self { groups: next.mapper(schema.clone(), keys, &columns), pairs }
    }
}

impl RowMapper for EagerMapper {
    fn map_row(
        &mut self,
        position: u64,
        row: &impl RowView,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        self.groups.map_row(position, row, &mut Rekeyed(&mut self.pairs, out))
    }

    fn map_rows<R: Rows>(
        &mut self,
        batch: &R,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        self.groups.map_rows(batch, rows, &mut Rekeyed(&mut self.pairs, out))
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.groups.finish(&mut Rekeyed(&mut self.pairs, out))?;
        count_rows(self.pairs.side, self.pairs.rows, self.pairs.null_keys, out);
        Ok(())
    }
}

struct Rekeyed<'a>(&'a mut Pairs, &'a mut dyn Emit);

impl Emit for Rekeyed<'_> {
    fn emit(&mut self, group: &[u8], partial: &[u8]) -> Result<(), Stopped> {
        let Self(pairs, out) = self;
        let group = &group[pairs.key_prefix_len..];
        let end = pairs.after_key.as_ref().and_then(|it| memchr::memmem::find(group, it));
        let (key, others) = group.split_at(end.unwrap_or(group.len()));
        let rows = Grouping::rows(partial).and_then(|rows| i64::try_from(rows).ok());
        let rows = rows.expect("this task counted them");
        pairs.rows += rows;
        if key == b"null" {
            pairs.null_keys += rows;
            return Ok(());
        }
        let value = &mut pairs.value;
        value.clear();
        value.push(TAGS[pairs.side]);
        value.extend_from_slice(others);
        value.extend_from_slice(&pairs.separator);
        let digits = value.len() + 1..value.len() + 1 + 2 * partial.len();
        value.resize(digits.end + 1, b'"');
        hex::encode_to_slice(partial, &mut value[digits]).expect("a byte takes two digits");
        out.emit(key, value)
    }

    fn lend_memory(&mut self) -> usize {
        self.1.lend_memory()
    }

    fn count(&mut self, group: &str, name: &str, amount: i64) {
        self.1.count(group, name, amount);
    }

    fn status(&mut self, text: &str) {
        self.1.status(text);
    }
}
