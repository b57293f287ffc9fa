//! `cargo xtask schedulers`: jobs on a private Slurm or Kubernetes; see `schedulers/check.py`.

use std::path::PathBuf;

use anyhow::Result;
use clap::Args;
use xtask::sh;

#[derive(Args, Debug)]
pub(crate) struct SchedulersArgs {
    /// Slurm needs slurmctld, slurmd, sbatch and munged on PATH; Kubernetes needs etcd,
    /// kube-apiserver, kube-controller-manager and kubectl. Both need root, for namespaces.
    #[arg(value_parser = ["slurm", "kubernetes"])]
    scheduler: String,
    /// Test this program instead of a new debug build.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

pub(crate) fn run(args: &SchedulersArgs) -> Result<()> {
    let binary = if let Some(binary) = &args.binary {
        std::path::absolute(binary)?
    } else {
        sh::run_cargo(&["build", "--package", "kontiki"], &[])?;
        sh::root().join("target/debug/kontiki")
    };
    let binary = binary.to_string_lossy();
    sh::run("python3", &["xtask/src/schedulers/check.py", &args.scheduler, &binary], &[])
}
