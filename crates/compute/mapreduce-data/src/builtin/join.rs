//! `join`: an equi-join of two tables, inner or outer, as a reduce-side join.
//!
//! The output has the key columns, then the other columns of the first input, then those of the
//! second. As in SQL, a null key matches nothing. Mappers render their rows in the output dialect,
//! so reducers only concatenate fragments.
//!
//! A reducer keeps a key's rows of the first input and streams those of the second. If the former
//! spill to disk, it becomes a block nested loop join, which reads them once per block of the latter.

use core::ops::Range;
use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::groupby::Grouping;
use crate::builtin::tables::{HeaderLine, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{Emit, InputPlan, Job, Mapper, Output, Record, Reducer, TaskContext, Values};
use crate::progress::Cancel;
use crate::settings;
use crate::sniff::Totals;
use crate::spec::{Args, plan_args, read_plan};
use crate::split::{Format, Split};
use crate::table::{
    Cell, Decoder, Dialect, Field, Header, KeyCheck, Kind, Layout, OutputColumn, Row, RowMapper,
    RowOf, RowView, Rows, Schema, TableMapper, Value,
};

mod buffer;
mod columns;
mod plan;
mod pushdown;

use buffer::{Block, Buffer};
use columns::{Fragments, Rendered};
use plan::{JoinArgs, JoinPlan};
use pushdown::EagerMapper;

/// The first byte of a shuffled value: a row of the first or of the second input.
const TAGS: [u8; 2] = [b'L', b'R'];
/// The first byte of a shuffled value that is a finished line: a row with a null key.
const FINISHED: u8 = b'N';
const SIDES: [&str; 2] = ["first", "second"];
/// The pairs that are assembled before they are emitted. Reading bytes that were just written in
/// pieces stalls the CPU.
const PAIRS_BYTES: usize = 8 << 10;

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    let args = JoinArgs::parse(arguments)?;
    let plan = read_plan(arguments.args)?.or_else(|| args.positional_plan());
    let plan = plan.map(Arc::new);
    let next = arguments.value(settings::NEXT_GROUPBY).and_then(Grouping::parse);
    Ok(Arc::new(Join { args, plan, next }))
}

#[derive(Debug)]
struct Join {
    args: JoinArgs,
    plan: Option<Arc<JoinPlan>>,
    /// The only reader of the output, if that is a `groupby`.
    next: Option<Grouping>,
}

impl Join {
    /// The mapper of lines with any number of fields, given the delimiter of each input.
    fn line_mapper(&self, delimiters: [u8; 2]) -> Result<Box<dyn Mapper>, UserError> {
        let plan = self.plan.as_ref().ok_or_else(unplanned)?;
        let sides = [0, 1].map(|side| JoinMapper::new(plan, side));
        Ok(Box::new(LineMapper { delimiters, sides }))
    }
}

impl Job for Join {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        let plan = self.plan.as_ref();
        let delimiters = plan.and_then(|plan| plan.delimiters).ok_or_else(unplanned)?;
        self.line_mapper(delimiters)
    }

    fn split_mapper(
        &self,
        split: &Split,
        context: &TaskContext,
    ) -> Result<Box<dyn Mapper>, TaskError> {
        let plan = self.plan.as_ref().filter(|plan| plan.delimiters.is_none());
        let at = split.input as usize;
        let side = plan.and_then(|plan| Some((plan, &plan.sides.get(at)?.schema)));
        let mapper = match (side, &split.format) {
            (Some((plan, Some(schema))), _) => {
                let decoder = Decoder::open(Arc::new(schema.clone()), split)?;
                // The receipt has one list of columns for both inputs.
                let read = plan.columns_read();
                let is_used = |column: usize| {
                    read.as_ref().is_none_or(|read| read.contains(&schema.columns()[column].name))
                };
                if let Some(next) = plan.grouping(at) {
                    let mapper = EagerMapper::new(plan, at, schema, next);
                    return Ok(Box::new(TableMapper::new(mapper, decoder, is_used)));
                }
                let mapper = TableMapper::new(JoinMapper::new(plan, at), decoder, is_used);
                return Ok(Box::new(mapper));
            }
            (Some((_, None)), Format::Csv(csv)) => self.line_mapper([csv.delimiter; 2]),
            _ => self.mapper(context),
        };
        mapper.map_err(TaskError::user)
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let plan = self.plan.clone().ok_or_else(unplanned)?;
        Ok(Box::new(JoinReducer {
            header: HeaderLine::new(plan.header(), context),
            nulls: [plan.nulls(0), plan.nulls(1)],
            key: plan.key_prefix(),
            key_prefix_len: plan.key_prefix().len(),
            plan,
            unmatched: [0; 2],
            keys_not_utf8: 0,
            is_first: context.task == 0,
            left: Buffer::new(context.dir.join("frequent-key"), context.cancel.clone()),
            right: Block::default(),
        }))
    }

    fn columns_read(&self) -> Option<Vec<String>> {
        self.plan.as_ref()?.columns_read()
    }

    fn output_layout(&self) -> Option<Layout> {
        let plan = self.plan.as_ref()?;
        Some(Layout::new(plan.dialect, plan.header().is_some()))
    }

    fn output_fields(&self) -> Option<Vec<Field>> {
        self.plan.as_ref()?.fields()
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        let (splits, mut plan) = self.args.plan(plan)?;
        if let Some(next) = &self.next {
            plan.push_down(next, &splits);
        }
        #[cfg(feature = "parquet")]
        let splits =
            if plan.aggregated.is_some() { splits } else { crate::input::subdivide(splits)? };
        Ok((splits, plan_args(&plan)))
    }

    /// Callers that skip `plan_inputs` keep their splits, and get a join of delimited lines.
    fn prepare(&self, splits: &[Split], _: u32, cancel: &Cancel) -> Result<Args, TaskError> {
        if self.plan.as_ref().is_some_and(|plan| plan.delimiters.is_none()) {
            return Ok(Args::new());
        }
        let plan = InputPlan {
            splits,
            header: Header::None,
            is_format_chosen: true,
            cancel,
            types: &[],
            decimal: None,
            totals: Totals::Keep,
            scan_bytes: 0,
        };
        let delimiters = self.args.detect_delimiters(&plan)?;
        Ok(Args::from([("delimiter".to_owned(), delimiters)]))
    }
}

/// Maps lines with any number of fields, of either input.
struct LineMapper {
    delimiters: [u8; 2],
    sides: [JoinMapper; 2],
}

impl Mapper for LineMapper {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        let at = record.input as usize;
        let side = self.sides.get_mut(at);
        let side = side.ok_or_else(|| UserError::new("a join has two inputs"))?;
        let row = Row::of_fields(record.bytes, self.delimiters[at]);
        let has_text = |cell: &Cell<'_>| !cell.text().trim_ascii().is_empty();
        if !row.cells.iter().any(has_text) {
            return Ok(());
        }
        side.map_row(record.position, &row, out)
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        self.sides.iter_mut().try_for_each(|side| side.finish(out))
    }
}

/// How both inputs' values of a key column are compared.
#[derive(Clone, Copy)]
enum Comparison {
    /// As values of this type.
    As(Kind),
    /// As times whose seconds have this many decimals.
    Time(u32),
    /// As text in which integers are padded with zeros to this width.
    Padded(usize),
}

impl Comparison {
    fn of(plan: &JoinPlan, key: usize) -> Self {
        if let Some(width) = plan.widths.get(&key) {
            return Self::Padded(*width);
        }
        let columns = plan
            .sides
            .iter()
            .filter_map(|side| Some((side.schema.as_ref()?, *side.keys.get(key)?)));
        Schema::key_time_digits(columns).map_or(Self::As(plan.keys[key].kind), Self::Time)
    }

    /// Writes a value of a column of this type as a key. Returns whether it is worth a check.
    #[inline(always)]
    fn write(self, value: Value<'_>, column: Kind, dialect: Dialect, out: &mut Vec<u8>) -> bool {
        match self {
            Self::As(kind) => return value.write_key(column, kind, dialect, out),
            Self::Time(digits) => value.write_time_key(digits, dialect, out),
            Self::Padded(width) => value.write_padded_key(column, width, dialect, out),
        }
        false
    }
}

/// Maps the rows of one input.
struct JoinMapper {
    plan: Arc<JoinPlan>,
    side: usize,
    keys: Vec<(OutputColumn, Comparison)>,
    /// For each key.
    checks: Vec<Option<KeyCheck>>,
    others: Vec<OutputColumn>,
    key_prefix_len: usize,
    key: Vec<u8>,
    value: Vec<u8>,
    /// For columnar batches: the keys, then the other columns.
    rendered: Vec<Rendered>,
    rows: i64,
    null_keys: i64,
}

impl JoinMapper {
    fn new(plan: &Arc<JoinPlan>, side: usize) -> Self {
        let own = &plan.sides[side];
        let output =
            |index, name: &str| OutputColumn::new(own.schema.as_ref(), index, name, plan.dialect);
        let checks = own.keys.iter().zip(&plan.keys);
        let checks =
            checks.map(|(at, key)| KeyCheck::new(own.schema.as_ref()?, *at, &key.name, key.kind));
        let keys = own.keys.iter().zip(&plan.keys).enumerate();
        let keys =
            keys.map(|(number, (at, key))| (output(*at, &key.name), Comparison::of(plan, number)));
        Self {
            plan: Arc::clone(plan),
            side,
            keys: keys.collect(),
            checks: checks.collect(),
            others: own.others().map(|(at, name)| output(at, name)).collect(),
            key_prefix_len: plan.key_prefix().len(),
            key: Vec::new(),
            value: Vec::new(),
            rendered: Vec::new(),
            rows: 0,
            null_keys: 0,
        }
    }

    /// Renders the key columns of a columnar batch, then the others. A null key has no text.
    fn render<'a>(&self, batch: &'a impl Rows, cache: &'a mut Vec<Rendered>) -> Vec<Fragments<'a>> {
        let dialect = self.plan.dialect;
        cache.resize_with(self.keys.len() + self.others.len(), Rendered::default);
        let (keys, others) = cache.split_at_mut(self.keys.len());
        let keys = keys.iter_mut().zip(&self.keys).map(|(rendered, (column, comparison))| {
            rendered.update(
                batch,
                column.index,
                #[inline(always)]
                |value, out| {
                    if !value.is_null() {
                        dialect.write_separator(&column.separator, out);
                        comparison.write(value, column.kind, dialect, out);
                    }
                },
            )
        });
        let others = others.iter_mut().zip(&self.others).map(|(rendered, column)| {
            rendered.update(
                batch,
                column.index,
                #[inline(always)]
                |value, out| column.write(value, dialect, out),
            )
        });
        keys.chain(others).collect()
    }

    /// Maps rows of a columnar batch, given the result of [`Self::render`].
    fn map_rendered(
        &mut self,
        batch: &impl Rows,
        columns: &[Fragments<'_>],
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let (keys, others) = columns.split_at(self.keys.len());
        let (mut pairs, mut ranges) = (Vec::with_capacity(2 * PAIRS_BYTES), Vec::new());
        while rows.start < rows.end {
            pairs.clear();
            for row in rows.clone() {
                let (start, mut has_null) = (pairs.len(), false);
                for column in keys {
                    has_null |= column.append(row, &mut pairs) == 0;
                }
                let middle = pairs.len();
                pairs.push(TAGS[self.side]);
                for column in others {
                    column.append(row, &mut pairs);
                }
                ranges.push((!has_null).then_some([start, middle, pairs.len()]));
                if pairs.len() >= PAIRS_BYTES {
                    break;
                }
            }
            for (range, row) in ranges.drain(..).zip(&mut *rows) {
                let Some([start, middle, end]) = range else {
                    self.map_row(batch.position(row), &RowOf(batch, row), out)?;
                    continue;
                };
                self.rows += 1;
                out.emit(&pairs[start + self.key_prefix_len..middle], &pairs[middle..end])?;
            }
        }
        Ok(())
    }

    fn check_utf8(&self, row: &impl RowView) -> Result<(), String> {
        let mut columns = self.keys.iter().map(|(key, _)| key).chain(&self.others);
        columns.try_for_each(|column| row.get(column.index).check_utf8())
    }

    /// Emits the current row, whose key is null, as a finished line.
    fn emit_unmatched(&self, position: u64, out: &mut dyn Emit) -> Result<(), UserError> {
        let (own, other) = (&self.value[1..], self.plan.nulls(1 - self.side));
        let [left, right] = match self.side {
            0 => [own, &other],
            _ => [&other, own],
        };
        let mut line = Vec::new();
        self.plan.dialect.line(&[&self.key, left, right], &mut line);
        line.insert(0, FINISHED);
        // Any key will do. This one spreads the rows over the partitions.
        Ok(out.emit(&position.to_be_bytes(), &line)?)
    }
}

impl RowMapper for JoinMapper {
    #[inline]
    fn map_row(
        &mut self,
        position: u64,
        row: &impl RowView,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        let (dialect, mut has_null) = (self.plan.dialect, false);
        if !dialect.is_csv() {
            self.check_utf8(row).map_err(UserError::Input)?;
        }
        self.key.clear();
        for (at, (column, comparison)) in self.keys.iter().enumerate() {
            if let Some(row) = row.decoded().filter(|row| row.cells.len() <= column.index) {
                let (count, number) = (row.cells.len(), column.index + 1);
                return Err(UserError::Failed(format!(
                    "the line has {count} fields and the key is field {number}: see --arg key and \
                     --arg delimiter"
                )));
            }
            let value = row.get(column.index);
            has_null |= value.is_null();
            dialect.write_separator(&column.separator, &mut self.key);
            if comparison.write(value, column.kind, dialect, &mut self.key)
                && let Some(check) = &mut self.checks[at]
            {
                check.observe(value);
            }
        }
        self.value.clear();
        self.value.push(TAGS[self.side]);
        if let Some(row) = row.decoded() {
            let pushed = self.plan.push_others(self.side, row, &mut self.value);
            pushed.map_err(UserError::Failed)?;
        } else {
            for column in &self.others {
                column.write(row.get(column.index), dialect, &mut self.value);
            }
        }
        self.rows += 1;
        if !has_null {
            return Ok(out.emit(&self.key[self.key_prefix_len..], &self.value)?);
        }
        self.null_keys += 1;
        if self.plan.sides[self.side].is_kept {
            self.emit_unmatched(position, out)?;
        }
        Ok(())
    }

    fn map_rows<R: Rows>(
        &mut self,
        batch: &R,
        rows: &mut Range<usize>,
        out: &mut dyn Emit,
    ) -> Result<(), UserError> {
        if !R::IS_COLUMNAR {
            return rows
                .try_for_each(|at| self.map_row(batch.position(at), &RowOf(batch, at), out));
        }
        let mut cache = core::mem::take(&mut self.rendered);
        let columns = self.render(batch, &mut cache);
        let mapped = self.map_rendered(batch, &columns, rows, out);
        self.rendered = cache;
        mapped
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        count_rows(self.side, self.rows, self.null_keys, out);
        Ok(self.checks.iter().flatten().try_for_each(|check| check.emit(out))?)
    }
}

fn count_rows(side: usize, rows: i64, null_keys: i64, out: &mut dyn Emit) {
    let side = SIDES[side];
    for (count, what) in [(rows, ""), (null_keys, " with an empty key")] {
        if count > 0 {
            out.count("join", &format!("rows of the {side} input{what}"), count);
        }
    }
}

struct JoinReducer {
    plan: Arc<JoinPlan>,
    header: HeaderLine,
    /// For each side, the fragment that stands for a missing row.
    nulls: [Vec<u8>; 2],
    unmatched: [usize; 2],
    /// Keys without a match that are not UTF-8. The other input may have them in UTF-8.
    keys_not_utf8: i64,
    /// Whether this task reports what concerns the whole job.
    is_first: bool,
    /// The current key as a fragment.
    key: Vec<u8>,
    key_prefix_len: usize,
    /// The key's rows of the first input.
    left: Buffer,
    /// If those have spilled, the rows of the second input that are not yet joined with them.
    right: Block,
}

impl JoinReducer {
    /// Joins and clears the block of the second input's rows.
    #[cold]
    fn join_block(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        let (dialect, key) = (self.plan.dialect, &self.key[..]);
        self.left.for_each(|left| {
            let mut rows = self.right.iter();
            Ok(rows.try_for_each(|right| dialect.write_line([key, left, right], out))?)
        })?;
        self.right.clear();
        Ok(())
    }

    /// Joins a row of the second input with the key's rows of the first.
    #[inline]
    fn join_row(&mut self, right: &[u8], out: &mut dyn Output) -> Result<(), UserError> {
        let (dialect, key) = (self.plan.dialect, &self.key[..]);
        let Some(rows) = self.left.in_memory() else {
            self.right.push(right);
            return if self.right.is_full() { self.join_block(out) } else { Ok(()) };
        };
        if rows.is_empty() {
            self.unmatched[1] += self.plan.rows_in(1, right)?;
        }
        if rows.is_empty() && self.plan.sides[1].is_kept {
            dialect.write_line([key, &self.nulls[0], right], out)?;
        }
        for left in rows.iter() {
            dialect.write_line([key, left, right], out)?;
        }
        Ok(())
    }
}

impl Reducer for JoinReducer {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        if KeyCheck::is_report(key) {
            return KeyCheck::reduce(key, values, out);
        }
        self.header.write(out)?;
        self.key.truncate(self.key_prefix_len);
        self.key.extend_from_slice(key);
        // Values come in the order of map tasks, so all rows of the first input come first.
        let mut has_right = false;
        while let Some(value) = values.next()? {
            match value.split_first() {
                Some((&FINISHED, line)) => out.write_line(line)?,
                Some((tag, left)) if *tag == TAGS[0] && !has_right => self.left.push(left)?,
                Some((tag, right)) if *tag == TAGS[1] => {
                    has_right = true;
                    self.join_row(right, out)?;
                }
                _ => {
                    return Err(UserError::new("the splits are not in the order of the inputs"));
                }
            }
        }
        if !self.right.is_empty() {
            self.join_block(out)?;
        }
        let (dialect, key) = (self.plan.dialect, &self.key[..]);
        if has_right == (self.left.len() == 0) && !key.is_ascii() {
            self.keys_not_utf8 += i64::from(str::from_utf8(key).is_err());
        }
        if !has_right {
            self.left.for_each(|left| {
                self.unmatched[0] += self.plan.rows_in(0, left)?;
                if self.plan.sides[0].is_kept {
                    dialect.write_line([key, left, &self.nulls[1]], out)?;
                }
                Ok(())
            })?;
        }
        self.left.clear()
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        for (side, count) in SIDES.into_iter().zip(self.unmatched).filter(|(_, count)| *count > 0) {
            let name = format!("rows of the {side} input whose key has no match");
            out.count("join", &name, i64::try_from(count).unwrap_or(i64::MAX));
        }
        for key in self.plan.mixed_keys.iter().filter(|_| self.is_first) {
            let name = format!("`{key}` was compared as text because one input has text in it");
            out.count("join", &name, 1);
        }
        if self.keys_not_utf8 > 0 {
            let name = "keys without a match that are not UTF-8 (see --encoding)";
            out.count("join", name, self.keys_not_utf8);
        }
        Ok(self.header.write(out)?)
    }
}
