//! Planning for the jobs that pass lines on unchanged: `distinct`, and `sort` without `by`.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::error::TaskError;
use crate::function::InputPlan;
use crate::split::{Format, Split};
use crate::table::{Decoder, Dialect, Field, Header, Layout, Scan, Schema};

/// Lines that are the rows of one table. It also deserializes as a `TablePlan`.
#[derive(Debug, Deserialize, Serialize)]
pub(super) struct VerbatimPlan {
    pub(super) schema: Schema,
    dialect: Dialect,
    /// `None` if the inputs record no types. The next job then infers them, with its own options.
    pub(super) fields: Option<Vec<Field>>,
    /// Whether rows are decoded and written again, so that equal rows become equal lines.
    #[serde(default, skip_serializing_if = "core::ops::Not::not")]
    pub(super) is_normalized: bool,
}

/// What a job's lines are.
pub(super) enum Lines {
    Plain,
    /// CSV files with different headers.
    Mismatched,
    Table(Vec<Split>, Box<VerbatimPlan>),
}

impl VerbatimPlan {
    /// Normalizes the rows of Parquet files that differ in their columns or types.
    pub(super) fn normalize(&mut self, splits: &[Split]) {
        let is_parquet = splits.iter().all(|split| split.format == Format::Parquet);
        if is_parquet && (self.schema.has_casts() || self.schema.has_gaps()) {
            (self.is_normalized, self.fields) = (true, Some(self.schema.fields()));
        }
    }

    pub(super) fn header(&self) -> Option<Vec<u8>> {
        let names = self.schema.names().take(self.schema.stored_columns());
        self.dialect.header(names).filter(|_| self.schema.is_named())
    }

    pub(super) fn layout(&self) -> Layout {
        let has_quoted_decimals = self.dialect == Dialect::Json;
        Layout { has_quoted_decimals, ..Layout::new(self.dialect, self.schema.is_named()) }
    }
}

/// Classifies the result of [`InputPlan::lines`].
pub(super) fn classify(plan: &InputPlan<'_>, lines: &[Split]) -> Result<Lines, TaskError> {
    let is_csv = lines.iter().all(|split| matches!(split.format, Format::Csv(_)));
    let is_parquet = lines.iter().all(|split| split.format == Format::Parquet);
    let is_text = lines.iter().all(|split| split.format == Format::Text);
    let is_json = is_text && !plan.is_format_chosen && crate::table::are_recorded(lines)?;
    if plan.header != Header::Auto || !(is_csv || is_parquet || is_json) {
        return Ok(Lines::Plain);
    }
    let mut scan = Scan::read(plan.splits, plan.scan_options(), plan.cancel)?;
    // A single column of text is as likely a plain list.
    if scan.possible_name(1).is_some() {
        scan.assume_header();
    }
    let is_typed = is_parquet || scan.is_recorded_alike();
    let Some(dialect) = scan.dialect().filter(|_| is_typed || !scan.names().is_empty()) else {
        return Ok(Lines::Plain);
    };
    let (schema, splits) = scan.finish()?;
    let schema = Arc::new(schema);
    let mut layouts = BTreeSet::new();
    for split in splits.iter().filter(|split| split.start == 0 && split.len > 0) {
        let decoder = Decoder::open(Arc::clone(&schema), split)?;
        layouts.extend(decoder.fields().map(|(delimiter, targets)| (delimiter, targets.to_vec())));
    }
    if layouts.len() > 1 {
        return Ok(if schema.is_named() { Lines::Mismatched } else { Lines::Plain });
    }
    // Only the lines of Parquet files include partition columns.
    let count = if is_parquet { schema.columns().len() } else { schema.stored_columns() };
    let fields = is_typed.then(|| (0..count).map(|at| schema.uncast_field(at)).collect());
    let schema = Arc::unwrap_or_clone(schema);
    Ok(Lines::Table(
        splits,
        Box::new(VerbatimPlan { schema, dialect, fields, is_normalized: false }),
    ))
}
