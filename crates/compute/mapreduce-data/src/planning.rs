//! From a specification to a job that is ready to run.

use std::sync::Arc;

use crate::error::{InputError, SpecError, TaskError};
use crate::function::{InputPlan, Job};
use crate::progress::Cancel;
use crate::settings;
use crate::sniff::{Decimal, Totals};
use crate::spec::{Args, FunctionSpec, Registry};
use crate::split::{InputOptions, Split};
use crate::table::{self, Header, ScanOptions, parse_declarations};

impl FunctionSpec {
    /// Resolves the specification to a job.
    ///
    /// # Errors
    ///
    /// If the job is unknown, or its arguments are invalid.
    pub fn resolve(&self, registry: &Registry) -> Result<Arc<dyn Job>, SpecError> {
        let own = |args: &Args| {
            let mut args = args.clone();
            args.retain(|name, _| !name.starts_with(settings::CHECKPOINT_PREFIX));
            args
        };
        match self {
            Self::Builtin { name, args } => crate::builtin::resolve(name, &own(args)),
            Self::Streaming(spec) => crate::streaming::resolve(spec),
            Self::Native { name, args } => {
                let factory = registry.factories.get(name).ok_or_else(|| {
                    let known: Vec<&str> = registry.names().collect();
                    SpecError::Unknown {
                        name: name.clone(),
                        known: format!("the native jobs [{}]", known.join(", ")),
                    }
                })?;
                factory(&own(args))
            }
        }
    }

    /// A job that can replace this one and write less, if only `next` reads its output.
    #[must_use]
    pub fn narrowed_for(&self, next: &Self) -> Option<Self> {
        let (Self::Builtin { name, .. }, Self::Builtin { name: reader, args }) = (self, next)
        else {
            return None;
        };
        let json = serde_json::to_string(args).ok()?;
        (name == "join" && reader == "groupby" && !next.has_settings())
            .then(|| self.with_setting(settings::NEXT_GROUPBY, &json))
    }

    /// If a job failed with this message because a key that began with numbers has codes: the
    /// key's name, and the unplanned job that reads it as text.
    #[must_use]
    pub fn with_text_key<'a>(&self, message: &'a str) -> Option<(&'a str, Self)> {
        let name = table::KeyCheck::refused_key(message)?;
        let declaration = format!("\"{}\":text", name.replace('"', "\"\""));
        let schema = match self.setting(settings::SCHEMA) {
            Some(known) if known.contains(&declaration) => return None,
            Some(known) => format!("{declaration},{known}"),
            None => declaration,
        };
        let Self::Builtin { name: job, mut args } = self.with_setting(settings::SCHEMA, &schema)
        else {
            return None;
        };
        args.remove(settings::PLAN);
        Some((name, Self::Builtin { name: job, args }))
    }
}

impl InputPlan<'_> {
    /// The splits for a job that reads lines, without headers if the user has declared any.
    ///
    /// # Errors
    ///
    /// When an input can't be read.
    pub fn lines(&self) -> Result<Vec<Split>, InputError> {
        let splits = match self.is_format_chosen {
            true => self.splits.to_vec(),
            false => table::keep_rows_whole(self.splits)?,
        };
        match self.header {
            Header::Auto | Header::None => Ok(splits),
            Header::Skip | Header::Repeat => table::skip_headers(&splits),
        }
    }

    /// The options for a job that reads a table.
    #[must_use]
    pub(crate) fn scan_options(&self) -> ScanOptions {
        ScanOptions {
            header: self.header,
            is_format_chosen: self.is_format_chosen,
            types: self.types.to_vec(),
            decimal: self.decimal,
            totals: self.totals,
            ..ScanOptions::default()
        }
    }
}

/// Plans a job: lets it settle how its inputs are read ([`Job::plan_inputs`]), then calls
/// [`prepare`]. Returns the job and the splits that the tasks must be given.
///
/// # Errors
///
/// When there is no such job, or its inputs can't be read or do not suit it.
pub fn plan_job(
    spec: &FunctionSpec,
    registry: &Registry,
    splits: &[Split],
    options: &InputOptions,
    partitions: u32,
    cancel: &Cancel,
) -> Result<(FunctionSpec, Vec<Split>), TaskError> {
    let (spec, splits) = plan_inputs(spec, registry, splits, options, cancel)?;
    Ok((prepare(&spec, registry, &splits, partitions, cancel)?, splits))
}

/// The first half of [`plan_job`], for a caller that chooses the number of partitions from it.
///
/// # Errors
///
/// As for [`plan_job`].
pub fn plan_inputs(
    spec: &FunctionSpec,
    registry: &Registry,
    splits: &[Split],
    options: &InputOptions,
    cancel: &Cancel,
) -> Result<(FunctionSpec, Vec<Split>), TaskError> {
    let types = spec.setting(settings::SCHEMA).map(parse_declarations).transpose();
    let types = types.map_err(|reason| SpecError::Task(format!("--schema: {reason}")))?;
    let decimal = spec.setting(settings::DECIMAL).map(|text| match text {
        "point" => Ok(Decimal::Point),
        "comma" => Ok(Decimal::Comma),
        _ => {
            Err(SpecError::Task(format!("unknown decimal separator `{text}`: use point or comma")))
        }
    });
    let totals = match spec.setting(settings::TOTALS) {
        None => Totals::Refuse,
        Some("skip") => Totals::Skip,
        Some("keep") => Totals::Keep,
        Some(text) => {
            return Err(SpecError::Task(format!("--totals {text}: use skip or keep")).into());
        }
    };
    let scan_bytes = spec.setting(settings::SCAN_BYTES).map(str::parse).transpose();
    let scan_bytes =
        scan_bytes.map_err(|error| SpecError::Task(format!("{}: {error}", settings::SCAN_BYTES)));
    let plan = InputPlan {
        totals,
        scan_bytes: scan_bytes?.unwrap_or(table::SMALL_BYTES_MAX),
        splits,
        types: types.as_deref().unwrap_or_default(),
        decimal: decimal.transpose()?,
        header: spec.setting(settings::HEADER).unwrap_or("auto").parse()?,
        is_format_chosen: options.format.is_some(),
        cancel,
    };
    let (splits, more) = spec.resolve(registry)?.plan_inputs(&plan)?;
    Ok((spec.with_args(more), splits))
}

/// Lets a job inspect its inputs before its first task.
///
/// The result is what the tasks must be given; for most jobs it is unchanged. The coordinator calls
/// this once for each job and keeps the result with the job.
///
/// # Errors
///
/// When there is no such job, or its inputs can't be read.
pub fn prepare(
    spec: &FunctionSpec,
    registry: &Registry,
    splits: &[Split],
    partitions: u32,
    cancel: &Cancel,
) -> Result<FunctionSpec, TaskError> {
    let job = spec.resolve(registry)?;
    let more = job.prepare(splits, partitions, cancel)?;
    Ok(spec.with_args(more))
}
