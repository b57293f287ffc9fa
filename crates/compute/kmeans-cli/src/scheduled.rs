//! `kmeans run --on`: the job with its workers on a scheduler.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use cli_base::note;
use kmeans::Init;
use kmeans::output::{Destination, Results};
use kmeans::remote::{Context, Roster, Setup};
use launch::{Fleet, Workers};
use listen::Tls;

use super::{RunArgs, interrupted};

/// Validates the arguments, and makes the input paths absolute for workers on other machines.
pub(super) fn adapt(args: &mut RunArgs) -> Result<()> {
    ensure!(
        args.mapper_at.is_empty() && args.reducer_at.is_empty(),
        "--on cannot be combined with --mapper-at or --reducer-at"
    );
    args.threads.get_or_insert(1);
    for input in args.input.iter_mut().filter(|it| *it != "-" && !it.contains("://")) {
        *input = mapreduce_data::absolute_input(input)?.display().to_string();
    }
    Ok(())
}

/// Reports a mistake in `--init` or `--output` before the wait for workers.
fn check_files(args: &RunArgs) -> Result<()> {
    // A pipe can be read only once.
    if let Init::File(path) = &args.init
        && path.as_os_str() != "-"
        && (path.is_file() || !path.exists())
    {
        kmeans::read_named(&path.to_string_lossy())?;
    }
    let destination = Destination::open(&args.output.to_string_lossy())?;
    Results::create(destination.directory(), 1, false)?;
    Ok(())
}

/// Starts one worker for each mapper, does `work` with them, and removes them.
pub(super) async fn run(
    mut fleet: Fleet,
    args: &RunArgs,
    mappers: usize,
    mut setup: Setup,
    work: impl AsyncFnOnce(&Setup, &Context) -> Result<()>,
) -> Result<ExitCode> {
    check_files(args)?;
    let timeout = Duration::from_secs(args.no_worker_timeout.into());
    let roster = Roster::listen(fleet.listen(), fleet.tls(), mappers, timeout)?;
    let workers = Workers {
        count: u32::try_from(mappers)?,
        cpus: u32::try_from(setup.threads.max(1))?,
        arguments: vec![
            "kmeans".to_owned(),
            "worker".to_owned(),
            format!("--master={}", fleet.advertised(roster.port())),
            format!("--threads={}", setup.threads),
            format!("--delay-ms={}", setup.delay.as_millis()),
        ],
    };
    setup.tls = Some(fleet.tls().clone());
    let job = async {
        roster.assemble().await?;
        let mut context = Context::default();
        context.roster = Some(roster);
        work(&setup, &context).await
    };
    let code = tokio::select! {
        biased;
        code = interrupted() => code,
        done = job => done.map(|()| ExitCode::SUCCESS),
        Err(error) = fleet.run(&workers, |line| note!("{line}")) => {
            Err(error).context("cannot run the workers")
        }
    };
    fleet.stop().await;
    code
}

/// Keeps a worker registered until it is preempted or its master is gone.
pub(super) async fn register(master: &str, tls: &Tls, port: u16) -> Result<ExitCode> {
    tokio::select! {
        // The first process of a container ignores signals that it does not handle.
        signalled = interrupted() => signalled.map(|_| launch::PREEMPTED_EXIT_CODE.into()),
        error = kmeans::remote::join(master, tls, port) => {
            Err(error).with_context(|| format!("cannot reach the master at {master}"))
        }
    }
}
