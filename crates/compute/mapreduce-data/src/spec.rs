//! The serializable description of a job's functions: names and command lines, no code.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::SpecError;
use crate::function::Job;
use crate::settings;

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
    pub(crate) factories: BTreeMap<String, JobFactory>,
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
        self.has_batches()
            || (matches!(self, Self::Builtin { .. }) && self.setting("output") == Some("parquet"))
    }

    /// Whether this is a streaming job whose programs exchange batches.
    #[must_use]
    pub fn has_batches(&self) -> bool {
        matches!(self, Self::Streaming(spec) if spec.env.contains_key(settings::BATCHES))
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
    pub(crate) fn has_settings(&self) -> bool {
        settings::ALL.iter().any(|name| self.setting(name).is_some())
    }

    /// The same job with one of the [`settings`].
    #[must_use]
    pub fn with_setting(&self, name: &str, value: &str) -> Self {
        self.with_args(Args::from([(name.to_owned(), value.to_owned())]))
    }

    pub(crate) fn with_args(&self, more: Args) -> Self {
        let mut spec = self.clone();
        let (Self::Builtin { args, .. }
        | Self::Native { args, .. }
        | Self::Streaming(StreamingSpec { env: args, .. })) = &mut spec;
        args.extend(more);
        spec
    }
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
