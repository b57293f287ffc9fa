//! `join`: an equi-join of two tables, inner or outer, as a reduce-side join.
//!
//! The output has the key columns, then the other columns of the first input, then those of the
//! second. As in SQL, a null key matches nothing. Mappers render their rows in the output dialect,
//! so reducers only concatenate fragments.

use std::sync::Arc;

use crate::builtin::Arguments;
use crate::builtin::tables::{HeaderLine, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{Emit, InputPlan, Job, Mapper, Output, Record, Reducer, TaskContext, Values};
use crate::limits;
use crate::progress::Cancel;
use crate::spec::{Args, plan_args, read_plan};
use crate::split::{Format, Split};
use crate::table::{Cell, Decoder, Header, Kind, Row};

mod plan;

use plan::{JoinArgs, JoinPlan};

/// The first byte of a shuffled value: a row of the first or of the second input.
const TAGS: [u8; 2] = [b'L', b'R'];
/// The first byte of a shuffled value that is a finished line: a row with a null key.
const FINISHED: u8 = b'N';
const SIDES: [&str; 2] = ["first", "second"];

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    let args = JoinArgs::parse(arguments)?;
    let plan = read_plan(arguments.args)?.or_else(|| args.positional_plan());
    let plan = plan.map(Arc::new);
    Ok(Arc::new(Join { args, plan }))
}

#[derive(Debug)]
struct Join {
    args: JoinArgs,
    plan: Option<Arc<JoinPlan>>,
}

impl Join {
    fn mapper_with(&self, source: Source) -> Result<Box<dyn Mapper>, UserError> {
        Ok(Box::new(JoinMapper {
            plan: self.plan.clone().ok_or_else(unplanned)?,
            source,
            rows: [0; 2],
            null_keys: [0; 2],
        }))
    }
}

impl Job for Join {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        let plan = self.plan.as_ref();
        let delimiters = plan
            .and_then(|plan| plan.delimiters)
            .ok_or_else(unplanned)?;
        self.mapper_with(Source::Fields(delimiters))
    }

    fn split_mapper(
        &self,
        split: &Split,
        context: &TaskContext,
    ) -> Result<Box<dyn Mapper>, TaskError> {
        let plan = self.plan.as_ref().filter(|plan| plan.delimiters.is_none());
        let side = plan.and_then(|plan| plan.sides.get(split.input as usize));
        let mapper = match (side.map(|side| &side.schema), &split.format) {
            (Some(Some(schema)), _) => self.mapper_with(Source::Table(Decoder::open(
                Arc::new(schema.clone()),
                split,
            )?)),
            (Some(None), Format::Csv(csv)) => self.mapper_with(Source::Fields([csv.delimiter; 2])),
            _ => self.mapper(context),
        };
        mapper.map_err(TaskError::user)
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let plan = self.plan.clone().ok_or_else(unplanned)?;
        Ok(Box::new(JoinReducer {
            header: HeaderLine::new(plan.header(), context),
            nulls: [plan.nulls(0), plan.nulls(1)],
            plan,
            unmatched: [0; 2],
        }))
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        let (splits, plan) = self.args.plan(plan)?;
        Ok((splits, plan_args(&plan)))
    }

    /// Callers that skip `plan_inputs` keep their splits, and get a join of delimited lines.
    fn prepare(&self, splits: &[Split], _: u32, cancel: &Cancel) -> Result<Args, TaskError> {
        if self
            .plan
            .as_ref()
            .is_some_and(|plan| plan.delimiters.is_none())
        {
            return Ok(Args::new());
        }
        let plan = InputPlan {
            splits,
            header: Header::None,
            is_format_chosen: true,
            cancel,
        };
        let delimiters = self.args.detect_delimiters(&plan)?;
        Ok(Args::from([("delimiter".to_owned(), delimiters)]))
    }
}

/// How records become rows.
enum Source {
    Table(Decoder),
    /// Lines with any number of fields, and the delimiter of each input.
    Fields([u8; 2]),
}

struct JoinMapper {
    plan: Arc<JoinPlan>,
    source: Source,
    rows: [i64; 2],
    null_keys: [i64; 2],
}

impl Mapper for JoinMapper {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        let (plan, at) = (&*self.plan, record.input as usize);
        let side = plan
            .sides
            .get(at)
            .ok_or_else(|| UserError::new("a join has two inputs"))?;
        let row = match &self.source {
            Source::Table(decoder) => decoder.decode(record.position, record.bytes),
            Source::Fields(delimiters) => {
                let row = Row::of_fields(record.bytes, delimiters[at]);
                let has_text = |cell: &Cell<'_>| !cell.text().trim_ascii().is_empty();
                Ok(row.cells.iter().any(has_text).then_some(row))
            }
        };
        let Some(row) = row.map_err(UserError::Failed)? else {
            return Ok(());
        };
        let (mut key, mut has_null) = (Vec::new(), false);
        for (column, index) in plan.keys.iter().zip(&side.keys) {
            let cell = row.cells.get(*index).ok_or_else(|| {
                let (count, number) = (row.cells.len(), index + 1);
                UserError::Failed(format!(
                    "the line has {count} fields and the key is field {number}: see --arg key and \
                     --arg delimiter"
                ))
            })?;
            has_null |= cell.kind() == Kind::Null;
            plan.dialect
                .push(&column.name, &cell.key(column.kind), &mut key);
        }
        let mut value = vec![TAGS[at]];
        plan.push_others(at, &row, &mut value)
            .map_err(UserError::Failed)?;
        self.rows[at] += 1;
        if !has_null {
            return Ok(out.emit(&key, &value)?);
        }
        self.null_keys[at] += 1;
        if side.is_kept {
            let (own, other, mut line) = (&value[1..], plan.nulls(1 - at), Vec::new());
            let [left, right] = if at == 0 {
                [own, &other]
            } else {
                [&other, own]
            };
            plan.dialect.line(&[&key, left, right], &mut line);
            line.insert(0, FINISHED);
            // Any key will do. This one spreads the rows over the partitions.
            out.emit(&record.position.to_be_bytes(), &line)?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        for (at, side) in SIDES.into_iter().enumerate() {
            for (count, what) in [
                (self.rows[at], ""),
                (self.null_keys[at], " with an empty key"),
            ] {
                if count > 0 {
                    out.count("join", &format!("rows of the {side} input{what}"), count);
                }
            }
        }
        Ok(())
    }
}

struct JoinReducer {
    plan: Arc<JoinPlan>,
    header: HeaderLine,
    /// For each side, the fragment that stands for a missing row.
    nulls: [Vec<u8>; 2],
    unmatched: [usize; 2],
}

impl Reducer for JoinReducer {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        self.header.write(out)?;
        let (dialect, sides, mut line) = (self.plan.dialect, &self.plan.sides, Vec::new());
        let mut write = |left: &[u8], right: &[u8], out: &mut dyn Output| {
            dialect.line(&[key, left, right], &mut line);
            out.write_line(&line)
        };
        // Values come in the order of map tasks, so all rows of the first input come first.
        let (mut left, mut bytes, mut has_right) = (Vec::<Vec<u8>>::new(), 0, false);
        while let Some(value) = values.next()? {
            match value.split_first() {
                Some((&FINISHED, line)) => out.write_line(line)?,
                Some((tag, fragment)) if *tag == TAGS[0] && !has_right => {
                    bytes += fragment.len() + 1;
                    if bytes > limits::RECORD_BYTES_MAX {
                        let text = "a key has too many rows in the first input: swap the inputs";
                        return Err(UserError::new(text));
                    }
                    left.push(fragment.to_vec());
                }
                Some((tag, right)) if *tag == TAGS[1] => {
                    has_right = true;
                    self.unmatched[1] += usize::from(left.is_empty());
                    if left.is_empty() && sides[1].is_kept {
                        write(&self.nulls[0], right, out)?;
                    }
                    for left in &left {
                        write(left, right, out)?;
                    }
                }
                _ => {
                    return Err(UserError::new(
                        "the splits are not in the order of the inputs",
                    ));
                }
            }
        }
        if !has_right {
            self.unmatched[0] += left.len();
            for left in left.iter().filter(|_| sides[0].is_kept) {
                write(left, &self.nulls[1], out)?;
            }
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        for (side, count) in SIDES
            .into_iter()
            .zip(self.unmatched)
            .filter(|(_, count)| *count > 0)
        {
            let name = format!("rows of the {side} input whose key has no match");
            out.count("join", &name, i64::try_from(count).unwrap_or(i64::MAX));
        }
        Ok(self.header.write(out)?)
    }
}
