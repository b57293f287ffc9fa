//! The built-in jobs.

use std::sync::Arc;

use crate::error::SpecError;
use crate::function::Job;
use crate::settings;
use crate::spec::Args;

mod arguments;
mod convert;
mod distinct;
mod grep;
mod groupby;
mod index;
mod join;
#[cfg(feature = "parquet")]
mod parquet;
mod scan;
mod sort;
mod tables;
mod top;
mod verbatim;
mod wordcount;
mod words;

use arguments::Arguments;
pub(crate) use tables::{delimiters, list};
pub(crate) use words::{WordTable, Words};

/// The argument in which a job that writes Parquet records its footer's metadata, as JSON.
const METADATA: &str = "metadata";

/// Creates a job from its arguments.
type Factory = fn(&Arguments<'_>) -> Result<Arc<dyn Job>, SpecError>;

/// Each job's name, accepted arguments and factory.
const JOBS: &[(&str, &[&str], Factory)] = &[
    ("convert", &["delimiter", "null", "output"], convert::make),
    ("distinct", &["output"], distinct::make),
    ("grep", &["pattern"], grep::make),
    ("groupby", &["agg", "by", "delimiter", "null", "output"], groupby::make),
    ("inverted-index", &["words"], index::make),
    ("join", &["delimiter", "how", "key", "null", "on", "output"], join::make),
    ("sort", &["boundaries", "by", "delimiter", "null", "order", "output"], sort::make),
    ("top", &["by", "delimiter", "n", "null", "order", "output"], top::make),
    ("wordcount", &["words"], wordcount::make),
];

/// The names of the built-in jobs and the arguments of each.
pub fn builtin_jobs() -> impl Iterator<Item = (&'static str, &'static [&'static str])> {
    JOBS.iter().map(|(name, arguments, _)| (*name, *arguments))
}

pub(crate) fn resolve(name: &str, args: &Args) -> Result<Arc<dyn Job>, SpecError> {
    let found = JOBS.iter().find(|(known, ..)| *known == name);
    let Some((job, known, factory)) = found else {
        let known: Vec<&str> = JOBS.iter().map(|(name, ..)| *name).collect();
        return Err(SpecError::Unknown { name: name.to_owned(), known: known.join(", ") });
    };
    let settings = [
        settings::HEADER,
        settings::PLAN,
        settings::MAP_ONLY,
        settings::NEXT_GROUPBY,
        settings::SCAN_BYTES,
        METADATA,
    ];
    let of_tables = [settings::SCHEMA, settings::DECIMAL, settings::TOTALS];
    if !known.contains(&"null") && of_tables.iter().any(|name| args.contains_key(*name)) {
        let text =
            format!("`{job}` reads lines, and --totals, --schema and --decimal are for tables");
        return Err(SpecError::Task(text));
    }
    let is_known = |arg: &str| [*known, &settings, &of_tables].iter().any(|it| it.contains(&arg));
    if let Some(unknown) = args.keys().find(|arg| !is_known(arg)) {
        let reason = format!("it has no such argument; it has [{}]", known.join(", "));
        return Err(SpecError::argument(job, unknown, &reason));
    }
    let arguments = Arguments { job, args };
    let job = factory(&arguments)?;
    match arguments.value("output") {
        #[cfg(feature = "parquet")]
        Some("parquet") => Ok(Arc::new(parquet::ParquetOutput::new(job, &arguments)?)),
        #[cfg(not(feature = "parquet"))]
        Some("parquet") => Err(arguments.error("output", "this build lacks the feature `parquet`")),
        _ => Ok(job),
    }
}
