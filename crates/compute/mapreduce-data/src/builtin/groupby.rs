//! `groupby`: aggregates for each distinct value of some columns, as in SQL's `GROUP BY`.
//!
//! Mappers aggregate in a bounded hash table and emit partial states. Sums are exact, so the result
//! does not depend on how the input was split.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::builtin::Arguments;
use crate::builtin::tables::{self, HeaderLine, TableArgs, TablePlan, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{InputPlan, Job, Mapper, Output, Reducer, TaskContext, Values};
use crate::spec::Args;
use crate::split::{Format, Split};
use crate::table::{Decoder, Dialect, Field, KeyCheck, Kind, Layout, Schema, TableMapper, Type};

mod ids;
mod mapper;
mod partial;
mod spellings;
mod state;

pub(super) use mapper::GroupMapper;
pub(super) use partial::Grouping;
use state::State;

/// Appended to the name of an aggregate's column if it is taken.
const SUFFIX: &str = "_agg";

pub(crate) fn make(arguments: &Arguments<'_>) -> Result<Arc<dyn Job>, SpecError> {
    if arguments.value("output") == Some("parquet") {
        return Err(arguments.error("output", tables::NEEDS_CONVERT));
    }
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

#[derive(Clone, Copy, Debug, Deserialize, Eq, PartialEq, Serialize)]
enum Function {
    Count,
    Sum,
    Mean,
    Min,
    Max,
}

#[derive(Clone, Debug, Deserialize, Serialize)]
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
        Some(Aggregate { label, function, column })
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
        let columns = self.aggregates.iter().map(|aggregate| aggregate.column.as_ref());
        let columns = columns.map(|name| name.map(|name| find("agg", name)).transpose());
        Ok((keys.collect::<Result<_, _>>()?, columns.collect::<Result<_, _>>()?))
    }

    /// The columns of the output: the keys, then the aggregates.
    fn fields(&self, schema: &Schema) -> Result<Vec<Field>, SpecError> {
        let (keys, columns) = self.bind(schema)?;
        let key = |(at, given): (usize, &String)| match schema.columns().get(at) {
            Some(_) => schema.field(at),
            None => Field { name: given.clone(), ..Field::default() },
        };
        let mut fields: Vec<Field> = keys.into_iter().zip(&self.by).map(key).collect();
        for (aggregate, column) in self.aggregates.iter().zip(columns) {
            let mut name = aggregate.label.clone();
            while fields.iter().any(|field| field.name == name) {
                name.push_str(SUFFIX);
            }
            let source = column.map(|at| schema.field(at)).unwrap_or_default();
            let (kind, data_type) = match aggregate.function {
                Function::Count => (Kind::Number, Type::INT64),
                Function::Sum => (Kind::Number, source.data_type.of_sum()),
                Function::Mean => (Kind::Number, Type::Double),
                Function::Min | Function::Max => (source.kind, source.data_type),
            };
            let temporals = match aggregate.function {
                Function::Count | Function::Mean => Vec::new(),
                Function::Sum | Function::Min | Function::Max => source.temporals,
            };
            fields.push(Field { name, kind, data_type, is_literal: source.is_literal, temporals });
        }
        Ok(fields)
    }
}

impl Job for GroupBy {
    fn mapper(&self, _: &TaskContext) -> Result<Box<dyn Mapper>, UserError> {
        Err(unplanned())
    }

    fn split_mapper(&self, split: &Split, _: &TaskContext) -> Result<Box<dyn Mapper>, TaskError> {
        let plan = self.plan.clone().ok_or_else(|| TaskError::user(unplanned()))?;
        let (keys, columns) = self.bind(&plan.schema)?;
        let decoder = Decoder::open(Arc::new(plan.schema.clone()), split)?;
        // A table without columns has no rows.
        let bound = |at: &usize| Some((*at, plan.schema.columns().get(*at)?.clone()));
        let sources = columns.iter().map(|at| at.as_ref().and_then(bound));
        let mut mapper = GroupMapper::new(
            Arc::clone(&plan),
            (!keys.is_empty()).then(|| keys.iter().filter_map(bound).collect()),
            self.aggregates.iter().cloned().zip(sources).collect(),
        );
        if split.format == Format::JsonLines {
            // Such a row has all its columns, whichever are asked for.
            let name = partial::column_name(&self.aggregates);
            mapper.partials = plan.schema.names().position(|own| own == name);
        }
        let is_used = |at| keys.contains(&at) || columns.contains(&Some(at));
        Ok(Box::new(TableMapper::new(mapper, decoder, is_used)))
    }

    fn reducer(&self, context: &TaskContext) -> Result<Box<dyn Reducer>, UserError> {
        let plan = self.plan.as_ref().ok_or_else(unplanned)?;
        let fields = self.fields(&plan.schema);
        let fields = fields.map_err(|error| UserError::Failed(error.to_string()))?;
        let names = fields.iter().map(|field| field.name.as_str());
        let header = plan.dialect.header(names.clone());
        Ok(Box::new(GroupReducer {
            header: HeaderLine::new(header, context),
            dialect: plan.dialect,
            aggregates: self
                .aggregates
                .iter()
                .zip(names.skip(self.by.len()))
                .map(|(aggregate, label)| (aggregate.function, plan.dialect.separator(label)))
                .collect(),
            states: Vec::new(),
            fragment: Vec::new(),
        }))
    }

    fn columns_read(&self) -> Option<Vec<String>> {
        let schema = &self.plan.as_ref()?.schema;
        let (keys, columns) = self.bind(schema).ok()?;
        let is_used = |at| keys.contains(&at) || columns.contains(&Some(at));
        let names = schema.names().enumerate().filter(|(at, _)| is_used(*at));
        Some(names.map(|(_, name)| name.to_owned()).collect())
    }

    fn output_layout(&self) -> Option<Layout> {
        Some(Layout::new(self.plan.as_ref()?.dialect, true))
    }

    fn output_fields(&self) -> Option<Vec<Field>> {
        self.fields(&self.plan.as_ref()?.schema).ok()
    }

    fn plan_inputs(&self, plan: &InputPlan<'_>) -> Result<(Vec<Split>, Args), TaskError> {
        let columns = self.aggregates.iter().filter_map(|aggregate| aggregate.column.as_ref());
        let names: Vec<String> = self.by.iter().chain(columns).cloned().collect();
        self.table.plan(plan, &names, |schema, splits| {
            let (keys, columns) = self.bind(schema)?;
            for (aggregate, column) in self.aggregates.iter().zip(columns) {
                let Some(at) = column.filter(|_| aggregate.function != Function::Count) else {
                    continue;
                };
                schema.read_as_numbers(at);
                if matches!(aggregate.function, Function::Min | Function::Max) {
                    let checked = schema.check_order(at);
                    checked.map_err(|reason| SpecError::argument("groupby", "agg", &reason))?;
                }
            }
            schema.settle_keys(splits, &keys, plan.cancel)
        })
    }
}

struct GroupReducer {
    header: HeaderLine,
    dialect: Dialect,
    /// The function and separator of each aggregate.
    aggregates: Vec<(Function, Vec<u8>)>,
    states: Vec<State>,
    fragment: Vec<u8>,
}

impl Reducer for GroupReducer {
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
        self.states.resize_with(self.aggregates.len(), State::default);
        while let Some(mut value) = values.next()? {
            for (state, (function, _)) in self.states.iter_mut().zip(&self.aggregates) {
                let merged = state.merge(*function, &mut value);
                merged.ok_or_else(|| UserError::new("invalid partial aggregate"))?;
            }
        }
        self.fragment.clear();
        for (state, (function, separator)) in self.states.drain(..).zip(&self.aggregates) {
            self.dialect.write_separator(separator, &mut self.fragment);
            state.write(*function, self.dialect, &mut self.fragment);
        }
        Ok(self.dialect.write_line([key, &self.fragment, b""], out)?)
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        Ok(self.header.write(out)?)
    }
}
