//! `3.1` beside `3.10`, in a CSV table whose numbers a program parses or Parquet stores.
//!
//! They may be versions, which would become one number. Most columns cannot have such a pair,
//! because their fractions all have one length, or none ends with a zero. Planning finds that style
//! in the first rows, and the mappers check it. A table without one is searched for a pair.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{SpecError, TaskError};
use crate::progress::Cancel;
use crate::settings;
use crate::split::{Format, Split};
use crate::table::keys::decimals;
use crate::table::{Cell, Kind, Schema, refine, sample};

/// A column with more distinct fractions has measurements, and not codes.
const DISTINCT_MAX: usize = 65_536;

/// The columns that mappers check, each with its style.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub(crate) struct Fractions(Vec<(usize, Style)>);

/// A way to write fractions that has one spelling for each.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
enum Style {
    /// With this many decimals.
    Fixed(usize),
    /// Without a final zero, unless that is the only decimal.
    Shortest,
}

impl Style {
    fn allows(self, text: &[u8]) -> bool {
        decimals(text).is_none_or(|digits| match self {
            Self::Fixed(all) => digits == all,
            Self::Shortest => digits == 1 || !text.ends_with(b"0"),
        })
    }

    fn of(texts: &[Vec<u8>]) -> Option<Self> {
        let fixed = texts.iter().find_map(|text| decimals(text)).map(Self::Fixed);
        let mut styles = [Self::Shortest].into_iter().chain(fixed);
        styles.find(|style| texts.iter().all(|text| style.allows(text)))
    }
}

impl Fractions {
    /// Plans the check of some columns. With `is_whole`, all rows are searched now instead.
    pub(crate) fn plan(
        schema: &Schema,
        chosen: impl IntoIterator<Item = usize>,
        splits: &[Split],
        is_whole: bool,
        cancel: &Cancel,
    ) -> Result<Self, TaskError> {
        let columns: Vec<usize> = chosen.into_iter().filter(|at| is_open(schema, *at)).collect();
        let csv = splits.iter().filter(|split| matches!(split.format, Format::Csv(_)));
        let csv: Vec<Split> = csv.cloned().collect();
        if columns.is_empty() || csv.is_empty() {
            return Ok(Self::default());
        }
        if !is_whole {
            let (mut texts, mut rows) = (vec![Vec::new(); columns.len()], 0);
            refine::visit(schema, &csv, cancel, |row, _| {
                for (at, texts) in columns.iter().zip(&mut texts) {
                    texts.push(row.cells[*at].text().to_vec());
                }
                rows += 1;
                Ok(rows < sample::ROWS_MAX)
            })?;
            let styles = columns.iter().zip(&texts).map(|(at, it)| Some((*at, Style::of(it)?)));
            if let Some(styles) = styles.collect() {
                return Ok(Self(styles));
            }
        }
        search(schema, &columns, &csv, cancel)?;
        Ok(Self::default())
    }

    /// Searches some columns for a pair. A job's output counts in any format, because it keeps the
    /// spelling of the CSV that the job has read.
    #[cfg(feature = "parquet")]
    pub(crate) fn refuse_pairs(
        schema: &Schema,
        chosen: impl IntoIterator<Item = usize>,
        splits: &[Split],
        cancel: &Cancel,
    ) -> Result<(), TaskError> {
        let columns: Vec<usize> = chosen.into_iter().filter(|at| is_open(schema, *at)).collect();
        let is_spelled = |split: &&Split| {
            matches!(split.format, Format::Csv(_)) || sample::is_output(&split.location)
        };
        search(schema, &columns, &Vec::from_iter(splits.iter().filter(is_spelled).cloned()), cancel)
    }

    /// Refuses a CSV row, whose columns `cell` returns, if it has a fraction in another style.
    #[inline]
    pub(crate) fn check<'a>(&self, cell: impl Fn(usize) -> Cell<'a>) -> Result<(), String> {
        let mut cells = self.0.iter().map(|(at, style)| (cell(*at), style));
        cells.find(|(cell, style)| !style.allows(cell.text())).map_or(Ok(()), |(cell, _)| {
            let text = String::from_utf8_lossy(cell.text());
            Err(format!("`{text:.80}` may have another spelling, and {}", settings::LATE_SURPRISE))
        })
    }
}

/// Whether only a column's values say that it holds numbers.
fn is_open(schema: &Schema, at: usize) -> bool {
    matches!(schema.columns[at].kind, Kind::Number | Kind::Null)
        && schema.is_inferred(at)
        && !schema.casts.contains(&at)
}

/// Refuses a column that has one number with different counts of final zeros.
fn search(
    schema: &Schema,
    columns: &[usize],
    splits: &[Split],
    cancel: &Cancel,
) -> Result<(), TaskError> {
    let mut open: Vec<_> = columns.iter().map(|at| (*at, BTreeMap::new())).collect();
    refine::visit(schema, splits, cancel, |row, _| {
        for (at, spellings) in &mut open {
            let text = str::from_utf8(row.cells[*at].text()).unwrap_or_default();
            if decimals(text.as_bytes()).is_none() {
                continue;
            }
            let value = text.trim_end_matches('0').to_owned();
            let first = spellings.entry(value).or_insert_with(|| text.to_owned());
            if first != text {
                let name = &schema.columns[*at].name;
                return Err(SpecError::Task(format!(
                    "the column `{name}` has both `{first:.80}` and `{text:.80}`, so a final zero \
                     may matter: declare it as text if it does, or else as double, with --schema \
                     (in Python, schema=)"
                )));
            }
        }
        open.retain(|(_, spellings)| spellings.len() <= DISTINCT_MAX);
        Ok(!open.is_empty())
    })
}
