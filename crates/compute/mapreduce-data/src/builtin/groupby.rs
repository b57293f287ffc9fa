//! `groupby`: aggregates for each distinct value of some columns, as in SQL's `GROUP BY`.
//!
//! Mappers aggregate in a bounded hash table and emit partial states. Sums are exact, so the result
//! does not depend on how the input was split.

use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashMap;
use serde::{Deserialize, Serialize};

use crate::builtin::Arguments;
use crate::builtin::tables::{self, HeaderLine, TableArgs, TablePlan, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{Emit, InputPlan, Job, Mapper, Output, Record, Reducer, TaskContext, Values};
use crate::spec::Args;
use crate::split::Split;
use crate::table::number::{Number, Sum};
use crate::table::{Cell, Column, Decoder, Dialect, Kind, Schema};

/// A mapper emits its groups when they take about this much memory.
const GROUPS_BYTES_MAX: usize = 16 << 20;
/// The estimated memory of one aggregate of one group, without text.
const STATE_BYTES: usize = 192;

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    let aggregates = parse_aggregates(arguments.value("agg").unwrap_or("count"));
    let reason = "must be a comma-separated list of count, count(COLUMN), sum(COLUMN), \
                  mean(COLUMN), min(COLUMN) and max(COLUMN)";
    Ok(Arc::new(GroupBy {
        table: TableArgs::parse(arguments)?,
        by: arguments.value("by").map(tables::list).unwrap_or_default(),
        aggregates: aggregates.ok_or_else(|| arguments.error("agg", reason))?,
        plan: TablePlan::read(arguments)?,
    }))
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Function {
    Count,
    Sum,
    Mean,
    Min,
    Max,
}

#[derive(Clone, Debug)]
struct Aggregate {
    /// As the user wrote it; the name of the output column.
    label: String,
    function: Function,
    /// `None` counts rows.
    column: Option<String>,
}

fn parse_aggregates(text: &str) -> Option<Vec<Aggregate>> {
    let mut depth = 0;
    let items = text.split(|character| {
        depth += i32::from(character == '(') - i32::from(character == ')');
        character == ',' && depth == 0
    });
    let parse = |label: &str| {
        let (name, column) = match label.split_once('(') {
            Some((name, rest)) => (name, Some(rest.strip_suffix(')')?.trim())),
            None => (label, None),
        };
        let column = column.filter(|column| *column != "*");
        let function = match (name.trim().to_ascii_lowercase().as_str(), column) {
            ("count", _) => Function::Count,
            ("sum", Some(_)) => Function::Sum,
            ("mean" | "avg", Some(_)) => Function::Mean,
            ("min", Some(_)) => Function::Min,
            ("max", Some(_)) => Function::Max,
            _ => return None,
        };
        let (label, column) = (label.to_owned(), column.map(str::to_owned));
        Some(Aggregate {
            label,
            function,
            column,
        })
    };
    items.map(str::trim).map(parse).collect()
}

#[derive(Debug)]
struct GroupBy {
    table: TableArgs,
    by: Vec<String>,
    aggregates: Vec<Aggregate>,
    plan: Option<Arc<TablePlan>>,
}

/// The indexes of the key columns and of each aggregate's column.
type Indexes = (Vec<usize>, Vec<Option<usize>>);

impl GroupBy {
    fn bind(&self, schema: &Schema) -> Result<Indexes, SpecError> {
        let find = |argument: &str, name: &String| {
            let found = tables::column(schema, name, argument == "by");
            found.map_err(|reason| SpecError::argument("groupby", argument, &reason))
        };
        let keys = self.by.iter().map(|name| find("by", name));
        let columns = self
            .aggregates
            .iter()
            .map(|aggregate| aggregate.column.as_ref());
        let columns = columns.map(|name| name.map(|name| find("agg", name)).transpose());
        Ok((
            keys.collect::<Result<_, _>>()?,
            columns.collect::<Result<_, _>>()?,
        ))
    }
}

impl Job for GroupBy {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Err(unplanned())
    }

    fn split_mapper(&self, split: &Split, _: &TaskContext) -> Result<Box<dyn Mapper>, TaskError> {
        let plan = self
            .plan
            .clone()
            .ok_or_else(|| TaskError::user(unplanned()))?;
        let (keys, columns) = self.bind(&plan.schema)?;
        Ok(Box::new(GroupMapper {
            decoder: Decoder::open(Arc::new(plan.schema.clone()), split)?,
            plan,
            keys,
            aggregates: self.aggregates.iter().cloned().zip(columns).collect(),
            groups: HashMap::new(),
            bytes: 0,
            key: Vec::new(),
        }))
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let plan = self.plan.as_ref().ok_or_else(unplanned)?;
        let bound = self.bind(&plan.schema);
        let (keys, _) = bound.map_err(|error| UserError::Failed(error.to_string()))?;
        let name = |(index, given): (&usize, &'_ String)| {
            let column = plan.schema.columns().get(*index);
            column.map_or(given, |column| &column.name).clone()
        };
        let keys: Vec<String> = keys.iter().zip(&self.by).map(name).collect();
        let labels = self.aggregates.iter().map(|aggregate| &aggregate.label);
        let header = plan
            .dialect
            .header(keys.iter().chain(labels).map(String::as_str));
        Ok(Box::new(GroupReducer {
            header: HeaderLine::new(header, context),
            dialect: plan.dialect,
            aggregates: self.aggregates.clone(),
        }))
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        let columns = self
            .aggregates
            .iter()
            .filter_map(|aggregate| aggregate.column.as_ref());
        let names: Vec<String> = self.by.iter().chain(columns).cloned().collect();
        self.table
            .plan(plan, &names, |schema| self.bind(schema).map(drop))
    }
}

/// The partial result of one aggregate in one group.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
struct State(u64, Sum, Option<Extreme>);

/// The sort key, text and type of the smallest or largest value so far.
type Extreme = (Vec<u8>, Vec<u8>, Kind);

impl State {
    /// Adds a value that is not null. Returns the bytes of text that the state took on.
    fn add(
        &mut self,
        aggregate: &Aggregate,
        column: &Column,
        cell: &Cell<'_>,
    ) -> Result<usize, UserError> {
        self.0 += 1;
        match aggregate.function {
            Function::Count => {}
            Function::Sum | Function::Mean => {
                let number = Number::parse(cell.text());
                self.1
                    .add(number.ok_or_else(|| tables::not_a_number(&aggregate.label, cell))?);
            }
            Function::Min | Function::Max => {
                tables::check_order(column, cell)?;
                let mut key = Vec::new();
                cell.write_sort_key(column.kind, &mut key);
                let before = self.2.as_ref().map_or(0, |(_, text, _)| text.len());
                if self.is_beaten_by(aggregate.function, &key, cell.text()) {
                    self.2 = Some((key, cell.text().to_vec(), cell.kind()));
                    return Ok(2 * cell.text().len().saturating_sub(before));
                }
            }
        }
        Ok(0)
    }

    /// Equal values (`1.0` and `1`) are ordered by their text, so that arrival order is irrelevant.
    fn is_beaten_by(&self, function: Function, key: &[u8], text: &[u8]) -> bool {
        self.2.as_ref().is_none_or(|(own_key, own_text, _)| {
            let order = (key, text).cmp(&(own_key, own_text));
            if function == Function::Min {
                order.is_lt()
            } else {
                order.is_gt()
            }
        })
    }

    fn merge(&mut self, function: Function, other: Self) {
        self.0 += other.0;
        self.1.merge(&other.1);
        if let Some(other) = other
            .2
            .filter(|(key, text, _)| self.is_beaten_by(function, key, text))
        {
            self.2 = Some(other);
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "a mean is a float")]
    fn finish(self, function: Function) -> Cell<'static> {
        let Self(count, sum, extreme) = self;
        match function {
            Function::Count => Cell::new(Kind::Number, count.to_string().into_bytes()),
            _ if count == 0 => Cell::NULL,
            Function::Sum => Cell::new(Kind::Number, sum.text()),
            Function::Mean => {
                let sum = sum.text();
                let total = String::from_utf8_lossy(&sum).parse::<f64>();
                let mean = total.expect("a sum is written as a number") / count as f64;
                let mut text = Vec::new();
                if mean.is_finite() {
                    text = mean.to_string().into_bytes();
                } else {
                    Number::Special(mean).write(&mut text);
                }
                Cell::new(Kind::Number, text)
            }
            Function::Min | Function::Max => {
                extreme.map_or(Cell::NULL, |(_, text, kind)| Cell::new(kind, text))
            }
        }
    }
}

struct GroupMapper {
    plan: Arc<TablePlan>,
    decoder: Decoder,
    keys: Vec<usize>,
    aggregates: Vec<(Aggregate, Option<usize>)>,
    /// By the key columns as a fragment of the output line.
    groups: HashMap<Vec<u8>, Vec<State>>,
    bytes: usize,
    key: Vec<u8>,
}

impl GroupMapper {
    fn flush(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        // Sorted, so that spills do not depend on the hash table's random order.
        let mut groups: Vec<_> = self.groups.drain().collect();
        groups.sort_unstable_by(|a, b| a.0.cmp(&b.0));
        for (key, states) in groups {
            out.emit(
                &key,
                &serde_json::to_vec(&states).expect("states are plain data"),
            )?;
        }
        self.bytes = 0;
        Ok(())
    }
}

impl Mapper for GroupMapper {
    fn map(&mut self, record: &Record<'_>, out: &mut dyn Emit) -> Result<(), UserError> {
        let row = self.decoder.decode(record.position, record.bytes);
        let Some(row) = row.map_err(UserError::Failed)? else {
            return Ok(());
        };
        self.key.clear();
        let columns = self.plan.schema.columns();
        for (column, cell) in self
            .keys
            .iter()
            .filter_map(|at| columns.get(*at).zip(row.cells.get(*at)))
        {
            self.plan
                .dialect
                .push(&column.name, &cell.key(column.kind), &mut self.key);
        }
        let states = self
            .groups
            .entry_ref(self.key.as_slice())
            .or_insert_with(|| {
                self.bytes += self.key.len() + STATE_BYTES * self.aggregates.len();
                vec![State::default(); self.aggregates.len()]
            });
        for (state, (aggregate, column)) in states.iter_mut().zip(&self.aggregates) {
            match column.map(|at| columns.get(at).zip(row.cells.get(at))) {
                None => state.0 += 1,
                Some(Some((column, cell))) if cell.kind() != Kind::Null => {
                    self.bytes += state.add(aggregate, column, cell)?;
                }
                Some(_) => {}
            }
        }
        drop(row);
        if self.bytes >= GROUPS_BYTES_MAX {
            self.flush(out)?;
        }
        Ok(())
    }

    fn finish(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        let ordered = self
            .aggregates
            .iter()
            .filter(|(aggregate, _)| matches!(aggregate.function, Function::Min | Function::Max));
        for at in ordered
            .filter_map(|(_, column)| *column)
            .collect::<BTreeSet<_>>()
        {
            tables::note_text_order(self.plan.schema.columns().get(at), out);
        }
        if self.keys.is_empty() {
            // Without keys there is one group, even in an empty table.
            let empty = vec![State::default(); self.aggregates.len()];
            self.groups.entry(Vec::new()).or_insert(empty);
        }
        self.flush(out)
    }
}

struct GroupReducer {
    header: HeaderLine,
    dialect: Dialect,
    aggregates: Vec<Aggregate>,
}

impl Reducer for GroupReducer {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        self.header.write(out)?;
        let mut states = vec![State::default(); self.aggregates.len()];
        while let Some(value) = values.next()? {
            let partial: Vec<State> = serde_json::from_slice(value).map_err(|error| {
                UserError::Failed(format!("invalid partial aggregate: {error}"))
            })?;
            for ((state, partial), aggregate) in
                states.iter_mut().zip(partial).zip(&self.aggregates)
            {
                state.merge(aggregate.function, partial);
            }
        }
        let (mut fragment, mut line) = (Vec::new(), Vec::new());
        for (state, aggregate) in states.into_iter().zip(&self.aggregates) {
            self.dialect.push(
                &aggregate.label,
                &state.finish(aggregate.function),
                &mut fragment,
            );
        }
        self.dialect.line(&[key, &fragment], &mut line);
        Ok(out.write_line(&line)?)
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        Ok(self.header.write(out)?)
    }
}
