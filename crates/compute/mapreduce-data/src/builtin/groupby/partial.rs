//! Partial aggregates as a column of a table. The step before a `groupby` may write such a column
//! in place of many rows. A value is the number of those rows and each aggregate's state, in hex.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::builtin::groupby::state::read_varint;
use crate::builtin::groupby::{Aggregate, Function, GroupMapper, parse_aggregates};
use crate::builtin::tables::{self, TablePlan};
use crate::spec::Args;
use crate::table::{Column, Dialect, Kind, Schema};

/// What a later `groupby` computes.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub(crate) struct Grouping {
    pub(crate) by: Vec<String>,
    aggregates: Vec<Aggregate>,
}

impl Grouping {
    /// From the job's arguments as JSON; `None` if it will refuse them.
    pub(crate) fn parse(json: &str) -> Option<Self> {
        let args: Args = serde_json::from_str(json).ok()?;
        let aggregates = parse_aggregates(args.get("agg").map_or("count", String::as_str))?;
        Some(Self { by: args.get("by").map(|by| tables::list(by)).unwrap_or_default(), aggregates })
    }

    /// The names of the aggregated columns.
    pub(crate) fn sources(&self) -> impl Iterator<Item = &String> {
        self.aggregates.iter().filter_map(|it| it.column.as_ref())
    }

    /// Whether no value of this kind can fail the aggregates of a column.
    pub(crate) fn accepts(&self, name: &str, kind: Kind) -> bool {
        let mut own = self.aggregates.iter().filter(|it| it.column.as_deref() == Some(name));
        kind == Kind::Number || own.all(|it| !matches!(it.function, Function::Sum | Function::Mean))
    }

    pub(crate) fn column_name(&self) -> String {
        column_name(&self.aggregates)
    }

    /// A mapper that emits `keys` as a fragment of JSON, with the bytes of a partial aggregate.
    /// Columns come with their index in `schema`, and have the names that the `groupby` uses.
    pub(crate) fn mapper(
        &self,
        schema: Schema,
        keys: Vec<(usize, Column)>,
        columns: &[(usize, Column)],
    ) -> GroupMapper {
        let rows = Aggregate { label: String::new(), function: Function::Count, column: None };
        let bind = |aggregate: &Aggregate| {
            let source = columns.iter().find(|(_, it)| Some(&it.name) == aggregate.column.as_ref());
            (aggregate.clone(), source.cloned())
        };
        let aggregates = core::iter::once(&rows).chain(&self.aggregates).map(bind).collect();
        GroupMapper::new(
            Arc::new(TablePlan { schema, dialect: Dialect::Json }),
            Some(keys),
            aggregates,
        )
    }

    /// The number of rows in the bytes of a partial aggregate.
    pub(crate) fn rows(mut bytes: &[u8]) -> Option<usize> {
        read_varint(&mut bytes)?.try_into().ok()
    }
}

pub(super) fn column_name(aggregates: &[Aggregate]) -> String {
    let labels: Vec<&str> = aggregates.iter().map(|it| it.label.as_str()).collect();
    format!("_kontiki({})", labels.join(","))
}
