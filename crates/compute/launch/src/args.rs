//! The command-line options that choose and configure a scheduler.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use stdx::ByteSize;

/// Where a job's workers run.
#[derive(Args, Clone, Debug, Default)]
pub struct LaunchArgs {
    /// Start the workers on this scheduler. They must see the input under the same paths
    #[arg(long, value_name = "SCHEDULER", help_heading = HEADING)]
    pub(crate) on: Option<Scheduler>,
    /// Address at which the workers reach this machine [default: that of its host name, and a free
    /// port]
    #[arg(long, requires = "on", value_name = "HOST[:PORT]", help_heading = HEADING)]
    pub(crate) advertise: Option<String>,
    /// An argument for sbatch or kubectl, such as --partition=short or --namespace=etl; may be
    /// repeated
    #[arg(long = "scheduler-arg", requires = "on", allow_hyphen_values = true, value_name = "ARG", help_heading = HEADING)]
    pub(crate) scheduler_args: Vec<String>,
    /// Memory to request for each worker [default: the scheduler's]
    #[arg(long, requires = "on", value_name = "SIZE", help_heading = HEADING)]
    pub(crate) worker_memory: Option<ByteSize>,
    /// This program's path on the workers [default: the same path on Slurm; its file name on
    /// Kubernetes]
    #[arg(long, requires = "on", value_name = "PATH", help_heading = HEADING)]
    pub(crate) worker_program: Option<String>,
    /// Kubernetes: a container image that has the same version of this program
    #[arg(long, requires = "on", required_if_eq("on", "kubernetes"), help_heading = HEADING)]
    pub(crate) image: Option<String>,
    /// Kubernetes: mount a persistent volume claim (`CLAIM:/path`) or a directory of the node
    /// (`/path`); may be repeated
    #[arg(long = "volume", requires = "image", value_name = "[CLAIM:]PATH", help_heading = HEADING)]
    pub(crate) volumes: Vec<String>,
    /// Kubernetes: pass this environment variable to the workers, in a Secret; may be repeated
    #[arg(long, requires = "image", value_name = "NAME", help_heading = HEADING)]
    pub(crate) worker_env: Vec<String>,
    /// Kubernetes: a JSON file with more fields of the pod spec, such as tolerations
    #[arg(long, requires = "image", value_name = "FILE", help_heading = HEADING)]
    pub(crate) pod_spec: Option<PathBuf>,
}

const HEADING: &str = "Schedulers";

impl LaunchArgs {
    /// Whether `--on` was given.
    #[must_use]
    pub const fn is_scheduled(&self) -> bool {
        self.on.is_some()
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Scheduler {
    /// Batch jobs, submitted with sbatch.
    Slurm,
    /// A Job, created with kubectl.
    Kubernetes,
}
