//! `groupby`: aggregates for each distinct value of some columns, as in SQL's `GROUP BY`.
//!
//! Mappers aggregate in a bounded hash table and emit partial states. Sums are exact, so the result
//! does not depend on how the input was split.

use std::collections::BTreeSet;
use std::hash::BuildHasher as _;
use std::sync::Arc;

use hashbrown::HashTable;

use crate::builtin::Arguments;
use crate::builtin::tables::{self, HeaderLine, TableArgs, TablePlan, unplanned};
use crate::error::{SpecError, TaskError, UserError};
use crate::function::{Emit, InputPlan, Job, Mapper, Output, Reducer, TaskContext, Values};
use crate::spec::Args;
use crate::split::Split;
use crate::table::{Column, Decoder, Dialect, RowMapper, RowView, Schema, TableMapper};

mod state;

use state::State;

/// A mapper emits its groups when they take about this much memory.
const GROUPS_BYTES_MAX: usize = 16 << 20;
/// The estimated memory of a group, besides its key and states.
const GROUP_BYTES: usize = 48;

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
        let decoder = Decoder::open(Arc::new(plan.schema.clone()), split)?;
        // A table without columns has no rows.
        let bound = |at: &usize| Some((*at, plan.schema.columns().get(*at)?.clone()));
        let key =
            |(at, column): (usize, Column)| (at, plan.dialect.separator(&column.name), column);
        let sources = columns.iter().map(|at| at.as_ref().and_then(bound));
        let mapper = GroupMapper {
            dialect: plan.dialect,
            is_grouped: !keys.is_empty(),
            keys: keys.iter().filter_map(bound).map(key).collect(),
            aggregates: self.aggregates.iter().cloned().zip(sources).collect(),
            groups: Groups::default(),
            identity: Vec::new(),
        };
        let is_used = |at| keys.contains(&at) || columns.contains(&Some(at));
        Ok(Box::new(TableMapper::new(mapper, decoder, is_used)))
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
            aggregates: (self.aggregates.iter())
                .map(|aggregate| (aggregate.function, plan.dialect.separator(&aggregate.label)))
                .collect(),
            states: Vec::new(),
            fragment: Vec::new(),
            line: Vec::new(),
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

/// The groups that a mapper has not emitted yet, in order of their first rows.
#[derive(Default)]
struct Groups {
    /// By the key values as the file stores them, which saves rendering the key of every row. Two
    /// spellings of one key are two groups until the reducer merges them.
    table: HashTable<Group>,
    hasher: foldhash::fast::RandomState,
    identities: Vec<u8>,
    /// The key columns as fragments of output lines, and the end of each.
    keys: Vec<u8>,
    ends: Vec<usize>,
    /// For each group, one for each aggregate.
    states: Vec<State>,
    bytes: usize,
}

/// Offsets fit in 32 bits because of [`GROUPS_BYTES_MAX`] and the limit on records.
#[derive(Clone, Copy)]
struct Group {
    identity: (u32, u32),
    first_state: u32,
}

impl Group {
    #[inline]
    fn identity(self, identities: &[u8]) -> &[u8] {
        &identities[self.identity.0 as usize..self.identity.1 as usize]
    }
}

struct GroupMapper {
    dialect: Dialect,
    is_grouped: bool,
    /// The index, separator and column of each key.
    keys: Vec<(usize, Vec<u8>, Column)>,
    aggregates: Vec<(Aggregate, Option<(usize, Column)>)>,
    groups: Groups,
    identity: Vec<u8>,
}

impl GroupMapper {
    /// Starts a group with the key of this row, and returns the index of its first state.
    fn insert(&mut self, hash: u64, row: &impl RowView) -> usize {
        let groups = &mut self.groups;
        let short = |offset: usize| u32::try_from(offset).expect("memory is bounded");
        let (start, first_state) = (groups.identities.len(), groups.states.len());
        groups.identities.extend_from_slice(&self.identity);
        let group = Group {
            identity: (short(start), short(groups.identities.len())),
            first_state: short(first_state),
        };
        let rehash = |group: &Group| groups.hasher.hash_one(group.identity(&groups.identities));
        groups.table.insert_unique(hash, group, rehash);
        for (at, separator, Column { kind, .. }) in &self.keys {
            groups.keys.extend_from_slice(separator);
            (row.get(*at)).write_key(*kind, *kind, self.dialect, &mut groups.keys);
        }
        let key_len = groups.keys.len() - groups.ends.last().unwrap_or(&0);
        groups.ends.push(groups.keys.len());
        let count = self.aggregates.len();
        groups
            .states
            .resize_with(first_state + count, State::default);
        groups.bytes += GROUP_BYTES + self.identity.len() + key_len + count * size_of::<State>();
        first_state
    }

    fn flush(&mut self, out: &mut dyn Emit) -> Result<(), UserError> {
        let groups = &mut self.groups;
        let (mut start, mut value) = (0, Vec::new());
        for (end, states) in (groups.ends.iter()).zip(groups.states.chunks(self.aggregates.len())) {
            value.clear();
            for (state, (aggregate, _)) in states.iter().zip(&self.aggregates) {
                state.encode(aggregate.function, &mut value);
            }
            out.emit(&groups.keys[start..*end], &value)?;
            start = *end;
        }
        groups.table.clear();
        groups.identities.clear();
        groups.keys.clear();
        groups.ends.clear();
        groups.states.clear();
        groups.bytes = 0;
        Ok(())
    }
}

impl RowMapper for GroupMapper {
    #[inline]
    fn map_row(&mut self, _: u64, row: &impl RowView, out: &mut dyn Emit) -> Result<(), UserError> {
        self.identity.clear();
        for (at, ..) in &self.keys {
            row.get(*at).write_identity(&mut self.identity);
        }
        let (groups, identity) = (&self.groups, self.identity.as_slice());
        let hash = groups.hasher.hash_one(identity);
        let is_same = |group: &Group| group.identity(&groups.identities) == identity;
        let first = match groups.table.find(hash, is_same) {
            Some(group) => group.first_state as usize,
            None => self.insert(hash, row),
        };
        let states = &mut self.groups.states[first..][..self.aggregates.len()];
        for (at, state) in states.iter_mut().enumerate() {
            let (aggregate, Some((index, column))) = &self.aggregates[at] else {
                state.count += 1;
                continue;
            };
            let value = row.get(*index);
            if !value.is_null() {
                self.groups.bytes += state.add(aggregate, column, value)?;
            }
        }
        if self.groups.bytes >= GROUPS_BYTES_MAX {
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
        if !self.is_grouped && self.groups.ends.is_empty() {
            // Without keys there is one group, even in an empty table.
            self.groups.ends.push(0);
            (self.groups.states).resize_with(self.aggregates.len(), State::default);
        }
        self.flush(out)
    }
}

struct GroupReducer {
    header: HeaderLine,
    dialect: Dialect,
    /// The function and separator of each aggregate.
    aggregates: Vec<(Function, Vec<u8>)>,
    states: Vec<State>,
    fragment: Vec<u8>,
    line: Vec<u8>,
}

impl Reducer for GroupReducer {
    fn reduce(
        &mut self,
        key: &[u8],
        values: &mut dyn Values,
        out: &mut dyn Output,
    ) -> Result<(), UserError> {
        self.header.write(out)?;
        (self.states).resize_with(self.aggregates.len(), State::default);
        while let Some(mut value) = values.next()? {
            for (state, (function, _)) in self.states.iter_mut().zip(&self.aggregates) {
                let merged = state.merge(*function, &mut value);
                merged.ok_or_else(|| UserError::new("invalid partial aggregate"))?;
            }
        }
        self.fragment.clear();
        for (state, (function, separator)) in self.states.drain(..).zip(&self.aggregates) {
            self.fragment.extend_from_slice(separator);
            (self.dialect).write(&state.finish(*function), &mut self.fragment);
        }
        self.dialect.line(&[key, &self.fragment], &mut self.line);
        Ok(out.write_line(&self.line)?)
    }

    fn finish(&mut self, out: &mut dyn Output) -> Result<(), UserError> {
        Ok(self.header.write(out)?)
    }
}
