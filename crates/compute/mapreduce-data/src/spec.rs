//! The serializable description of a job's functions: names and command lines, no code.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{SpecError, TaskError};
use crate::function::{InputPlan, Job};
use crate::progress::Cancel;
use crate::settings;
use crate::sniff::Decimal;
use crate::split::{InputOptions, Split};
use crate::table::parse_declarations;

/// Arguments of a job by name.
pub type Args = BTreeMap<String, String>;

/// The functions of a job.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum FunctionSpec {
    /// A built-in job.
    Builtin {
        /// Its name, such as `wordcount`.
        name: String,
        /// Its arguments.
        #[serde(default)]
        args: Args,
    },
    /// Programs that speak Hadoop Streaming's protocol.
    Streaming(StreamingSpec),
    /// Rust code that this binary has registered.
    Native {
        /// Its registered name.
        name: String,
        /// Its arguments.
        #[serde(default)]
        args: Args,
    },
}

/// The programs of a streaming job: command lines, split into words like a shell does (quotes and
/// backslashes, no expansion). For a pipeline, write `sh -c '..'`.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub struct StreamingSpec {
    /// Reads records as lines, writes `key`, tab, `value` as lines.
    pub map: String,
    /// Reads sorted `key`, tab, `value` lines, writes output lines. Without one, the sorted lines
    /// are the output.
    #[serde(default)]
    pub reduce: Option<String>,
    /// Like `reduce`, on one map task's in-memory pairs; its output is again pairs.
    #[serde(default)]
    pub combine: Option<String>,
    /// Added to the environment of the programs.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
}

/// Creates a job from its arguments.
pub type JobFactory = Arc<dyn Fn(&Args) -> Result<Arc<dyn Job>, SpecError> + Send + Sync>;

/// The native jobs of a binary, by name.
#[derive(Clone, Default)]
pub struct Registry {
    factories: BTreeMap<String, JobFactory>,
}

impl fmt::Debug for Registry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.factories.keys()).finish()
    }
}

impl Registry {
    /// An empty registry.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Registers a job, replacing any with the same name.
    #[must_use]
    pub fn with(
        mut self,
        name: &str,
        factory: impl Fn(&Args) -> Result<Arc<dyn Job>, SpecError> + Send + Sync + 'static,
    ) -> Self {
        self.factories.insert(name.to_owned(), Arc::new(factory));
        self
    }

    /// The names of the native jobs.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.factories.keys().map(String::as_str)
    }
}

impl FunctionSpec {
    /// Resolves the specification to a job.
    ///
    /// # Errors
    ///
    /// If the job is unknown, or its arguments are invalid.
    pub fn resolve(&self, registry: &Registry) -> Result<Arc<dyn Job>, SpecError> {
        match self {
            Self::Builtin { name, args } => crate::builtin::resolve(name, args),
            Self::Streaming(spec) => crate::streaming::resolve(spec),
            Self::Native { name, args } => {
                let factory = registry.factories.get(name).ok_or_else(|| {
                    let known: Vec<&str> = registry.names().collect();
                    SpecError::Unknown {
                        name: name.clone(),
                        known: format!("the native jobs [{}]", known.join(", ")),
                    }
                })?;
                factory(args)
            }
        }
    }

    /// A short display name.
    #[must_use]
    pub fn label(&self) -> String {
        match self {
            Self::Builtin { name, .. } | Self::Native { name, .. } => name.clone(),
            Self::Streaming(spec) => spec.map.clone(),
        }
    }

    /// Whether this is the built-in job `convert`, which keeps its rows in input order.
    #[must_use]
    pub fn is_convert(&self) -> bool {
        matches!(self, Self::Builtin { name, .. } if name == "convert")
    }

    /// Whether the job's output files are Parquet instead of lines.
    #[must_use]
    pub fn writes_parquet(&self) -> bool {
        self.is_convert() && self.setting("output") == Some("parquet")
    }

    /// The value of one of the [`settings`].
    #[must_use]
    pub fn setting(&self, name: &str) -> Option<&str> {
        let (Self::Builtin { args, .. }
        | Self::Native { args, .. }
        | Self::Streaming(StreamingSpec { env: args, .. })) = self;
        args.get(name).map(String::as_str)
    }

    /// Whether the job has any of the [`settings`].
    #[must_use]
    pub fn has_settings(&self) -> bool {
        settings::ALL.iter().any(|name| self.setting(name).is_some())
    }

    /// Whether the job has, or asks for, a table's schema. Internal: not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn has_schema(&self) -> bool {
        let names = [settings::PLAN, settings::SCHEMA, settings::DECIMAL];
        names.iter().any(|name| self.setting(name).is_some())
    }

    /// The same job with one of the [`settings`].
    #[must_use]
    pub fn with_setting(&self, name: &str, value: &str) -> Self {
        self.with_args(Args::from([(name.to_owned(), value.to_owned())]))
    }

    fn with_args(&self, more: Args) -> Self {
        let mut spec = self.clone();
        let (Self::Builtin { args, .. }
        | Self::Native { args, .. }
        | Self::Streaming(StreamingSpec { env: args, .. })) = &mut spec;
        args.extend(more);
        spec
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
    let types = spec.setting(settings::SCHEMA).map(parse_declarations).transpose();
    let types = types.map_err(|reason| SpecError::Task(format!("--schema: {reason}")))?;
    let decimal = spec.setting(settings::DECIMAL).map(|text| match text {
        "point" => Ok(Decimal::Point),
        "comma" => Ok(Decimal::Comma),
        _ => {
            Err(SpecError::Task(format!("unknown decimal separator `{text}`: use point or comma")))
        }
    });
    let plan = InputPlan {
        splits,
        types: types.as_deref().unwrap_or_default(),
        decimal: decimal.transpose()?,
        header: spec.setting(settings::HEADER).unwrap_or("auto").parse()?,
        is_format_chosen: options.format.is_some(),
        cancel,
    };
    let (splits, more) = spec.resolve(registry)?.plan_inputs(&plan)?;
    let spec = prepare(&spec.with_args(more), registry, &splits, partitions, cancel)?;
    Ok((spec, splits))
}

/// The arguments that carry a table job's plan to its tasks.
pub(crate) fn plan_args(plan: &impl Serialize) -> Args {
    let json = serde_json::to_string(plan).expect("a plan is plain data");
    Args::from([(settings::PLAN.to_owned(), json)])
}

/// The plan in a job's arguments, once it has been planned.
pub(crate) fn read_plan<T: DeserializeOwned>(args: &Args) -> Result<Option<T>, SpecError> {
    let plan = args.get(settings::PLAN).map(|json| serde_json::from_str(json));
    let invalid = |error| SpecError::Task(format!("the job's plan is invalid: {error}"));
    plan.transpose().map_err(invalid)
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
