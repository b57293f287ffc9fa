//! `run` and `submit`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use clap::Args;
use launch::{Credentials, Fleet, LaunchArgs, Workers};
use mapreduce_core::{Failure, JobError, Outcome};
use mapreduce_data::{FunctionSpec, settings, storage};
use tokio::sync::{Notify, watch};

use crate::cli::children::{self, Supervised};
use crate::cli::finished::Description;
use crate::cli::job::{JobArgs, Step};
use crate::cli::progress::Display;
use crate::cli::scratch::Scratch;
use crate::cli::serve::cpus;
use crate::cli::{Program, To, show, submission};
use crate::client::Client;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::spec::{JobRequest, State, Status, new_id, rerun_id};
use crate::{checkpoint, widening};

/// Arguments of `run`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    job: JobArgs,
    /// Number of worker processes [default: the number of CPUs, or of --devices]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    workers: Option<u32>,
    /// Give the workers these GPUs in turn, such as 0,1. A worker's programs find theirs in
    /// `CUDA_VISIBLE_DEVICES`
    #[arg(long, value_name = "ID,..", value_delimiter = ',')]
    devices: Vec<String>,
    /// Concurrent tasks per worker
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    slots: u32,
    /// Directory for intermediate data [default: in the output directory, or the system's temporary
    /// directory if the output is a URL or with --on]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// Serve the console, with the job's live timeline, at this address while the job runs
    #[arg(long, value_name = "ADDR")]
    http_listen: Option<String>,
    /// With --resume: do nothing if this command has already written the output, and neither that
    /// nor anything that it read has changed
    #[arg(long, requires = "resume")]
    skip_unchanged: bool,
    /// Stop when the calling thread ends; for the Python package
    #[arg(long, hide = true)]
    stop_with_parent: bool,
    #[command(flatten)]
    launch: LaunchArgs,
}

impl RunArgs {
    /// Checks the options that place the workers, and returns their number.
    fn settle_workers(&mut self) -> Result<u32, Error> {
        let devices = u32::try_from(self.devices.len()).ok().filter(|count| *count > 0);
        if self.launch.is_scheduled() {
            if devices.is_some() {
                return Err(Error::new("--devices cannot be used with --on")
                    .hint("ask the scheduler for GPUs, with --scheduler-arg or --pod-spec"));
            }
            self.job.expect_queue();
        }
        Ok(self.workers.or(devices).unwrap_or_else(cpus))
    }
}

/// Arguments of `submit`.
#[derive(Args, Clone, Debug)]
pub(crate) struct SubmitArgs {
    #[command(flatten)]
    job: JobArgs,
    #[command(flatten)]
    to: To,
    /// Print the job ID and exit without waiting
    #[arg(long)]
    detach: bool,
}

pub(crate) async fn submit(args: SubmitArgs, program: &Program) -> Result<ExitCode, Error> {
    let mut steps = args.job.into_steps(&program.registry, cpus())?;
    super::job::check_last_output(&steps)?;
    // With an ID, a request can be sent again if the coordinator dies before it replies.
    for step in &mut steps {
        step.request.id = Some(new_id("j"));
    }
    let mut client = args.to.client()?;
    if args.detach {
        if steps.len() > 1 {
            return Err(Error::new(
                "--detach cannot be used with several steps (--then, output=parquet)",
            )
            .hint("this command submits each step when the one before it has succeeded"));
        }
        // No client stays to submit the job again if its later rows contradict the first ones.
        let function = &mut steps[0].request.function;
        if !matches!(function, FunctionSpec::Native { .. }) {
            *function = function.with_setting(settings::SCAN_BYTES, &u64::MAX.to_string());
        }
        say!("{}", submission::submit(&mut client, &steps[0].request, &steps[0]).await?);
        return Ok(ExitCode::SUCCESS);
    }
    super::job::settle_claims(&steps, false)?;
    let mut started = Instant::now();
    let (status, request) = run_steps(&mut client, &steps, &mut started, || {}).await?;
    if has_succeeded(&status) {
        submission::finish_chain(&steps).await;
    }
    conclude(&status, request, started.elapsed())
}

pub(crate) async fn run(mut args: RunArgs, program: Program) -> Result<ExitCode, Error> {
    let mut started = Instant::now();
    // Install the handlers before writing anything that needs cleanup.
    let mut signals = monitor::StopSignals::install().context("cannot watch for signals")?;
    #[cfg(target_os = "linux")]
    if args.stop_with_parent {
        rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::TERM))
            .context("cannot watch the parent process")?;
    }
    let workers = args.settle_workers()?;
    let slots = workers.saturating_mul(args.slots);
    let mut steps = args.job.clone().into_steps(&program.registry, slots)?;
    for step in steps.iter_mut().filter(|_| !args.launch.is_scheduled()) {
        // No network lies between local processes: a worker that disconnects has died.
        step.request.config.reconnect_grace = Duration::ZERO;
    }
    let description =
        args.skip_unchanged.then(|| Description::of(&mut steps)).transpose()?.flatten();
    if let Some(description) = &description
        && description.is_finished(&steps)?
    {
        note!("note: skipping the job, because its output is complete and nothing has changed");
        return Ok(ExitCode::SUCCESS);
    }
    super::job::check_last_output(&steps)?;
    let claims = name_steps(&mut steps)?;
    let storage = Arc::clone(&claims.last().expect("there is a step").0);
    let fleet = Fleet::prepare(&args.launch).await.context("cannot use the scheduler")?;
    let scratch = Scratch::take(&*storage, args.dir.as_deref().filter(|_| fleet.is_none()))?;
    if let Err(error) = prepare_outputs(&*storage, &steps, scratch.is_alone()) {
        scratch.leave();
        return Err(error);
    }
    let (ask, asked) = watch::channel(None);
    let job = async {
        let processes = Processes { program: &program, args: &args, workers, scratch: &scratch };
        let result = processes.run(fleet, &steps, &mut started, asked).await;
        let is_abandoned = result.is_err();
        let has_succeeded = result.as_ref().is_ok_and(|(status, _)| has_succeeded(status));
        if has_succeeded {
            finish(&steps, description).await;
        }
        let cleanup = tokio::task::spawn_blocking(move || {
            claims.iter().filter(|_| is_abandoned).for_each(abandon);
            claims.iter().filter(|_| !has_succeeded).for_each(mention_checkpoints);
            scratch.leave();
        });
        cleanup.await.context("cannot remove the run's temporary files")?;
        let (status, request) = result?;
        conclude(&status, request, started.elapsed())
    };
    tokio::pin!(job);
    tokio::select! {
        code = &mut job => code,
        signal = signals.next() => {
            ask.send_replace(Some(signal.name()));
            let again = async { while is_repeated(signals.next().await.name()) {} };
            tokio::select! {
                code = &mut job => code,
                () = again => Err(Error::new("interrupted twice: the job was left as it is")
                    .hint("the next run with this output removes the leftover files; a URL needs --overwrite")),
            }
        }
    }
}

/// Records that the steps have succeeded, if they are to be skipped, and removes their checkpoints.
async fn finish(steps: &[Step], description: Option<Description>) {
    if let Some(Err(error)) = description.map(|it| it.save(steps)) {
        tracing::warn!("the job will not be skipped next time: {}", error.line());
    }
    submission::finish_chain(steps).await;
}

/// Returns true for a signal that can arrive twice for one cause. The parent-death signal is sent
/// for each of the parent's threads (prctl(2)), a hangup by both the shell and the kernel, and
/// timeout(1) signals its child and then its process group.
fn is_repeated(signal: &str) -> bool {
    signal == "SIGHUP" || signal == "SIGTERM"
}

/// An output, and the ID of the job that will claim it.
type Claim = (Arc<dyn storage::Storage>, String);

/// Removes the files of a step that has failed, or says that its output is only partly written.
fn abandon((storage, id): &Claim) {
    // If the claim cannot be read, `abandon` reports that.
    let claimant = publish::claimant(&**storage).unwrap_or_default();
    let id = claimant.as_ref().filter(|it| it.starts_with(id)).unwrap_or(id);
    let abandoned = publish::abandon(&**storage, id);
    match abandoned.and_then(|()| publish::is_unfinished(&**storage, id)) {
        Ok(false) => {}
        Ok(true) => note!(
            "warning: {} is only partly written; run the job again with --overwrite, and also with \
             --resume if it keeps finished tasks",
            storage.location()
        ),
        Err(error) => tracing::warn!("cannot remove attempt files: {}", error.line()),
    }
}

/// Tells the user that an unfinished step can be resumed.
fn mention_checkpoints((storage, _): &Claim) {
    match checkpoint::count(&**storage) {
        Ok(0) => {}
        Ok(count) => note!(
            "note: {} keeps the results of finished tasks ({count}): only --resume reuses them",
            storage.location()
        ),
        Err(error) => tracing::warn!(%error, "cannot list the job's checkpoints"),
    }
}

/// Gives every step its job ID.
fn name_steps(steps: &mut [Step]) -> Result<Vec<Claim>, Error> {
    let first = new_id(publish::RUN);
    let mut claims = Vec::new();
    for (number, Step { request, .. }) in (1..).zip(steps) {
        let id = if number == 1 { first.clone() } else { format!("{first}s{number}") };
        request.id = Some(id.clone());
        claims.push((storage::open(&request.output)?, id));
    }
    Ok(claims)
}

/// Removes what an interrupted run left, if no other `run` uses the output, and checks the claims.
fn prepare_outputs(
    output: &dyn storage::Storage,
    steps: &[Step],
    is_alone: bool,
) -> Result<(), Error> {
    if is_alone && publish::take_over(output)? {
        let output = output.location();
        note!("note: removed the leftover files of an interrupted run in {output}");
    }
    super::job::settle_claims(steps, is_alone)
}

/// The coordinator and workers of `run`.
struct Processes<'a> {
    program: &'a Program,
    args: &'a RunArgs,
    workers: u32,
    scratch: &'a Scratch,
}

impl Processes<'_> {
    /// Starts the processes, runs the steps, and stops the processes.
    async fn run<'s>(
        &self,
        mut fleet: Option<Fleet>,
        steps: &'s [Step],
        started: &mut Instant,
        mut asked: watch::Receiver<Option<&'static str>>,
    ) -> Result<(Status, &'s JobRequest), Error> {
        let Self { program, args, scratch, .. } = *self;
        let http = args.http_listen.as_deref();
        let credentials =
            fleet.is_none().then(|| Credentials::create("kontiki mr run")).transpose();
        let credentials = credentials.context("cannot keep other system users out")?;
        let tls =
            credentials.as_ref().map(Credentials::tls).or_else(|| fleet.as_ref().map(Fleet::tls));
        let tls = tls.expect("the job or its fleet has a certificate").clone();
        let (coordinator, address) =
            children::coordinator(program, &tls, &scratch.state, fleet.as_ref(), http).await?;
        tracing::info!(address, "the coordinator listens");
        let mut local: SocketAddr =
            address.parse().context("the coordinator's address is invalid")?;
        match local.ip() {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => local.set_ip(Ipv4Addr::LOCALHOST.into()),
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) => local.set_ip(Ipv6Addr::LOCALHOST.into()),
            _ => {}
        }
        let mut supervised: Vec<Supervised> = Vec::new();
        let mut devices = args.devices.iter().cloned().cycle();
        for number in (1..=self.workers).filter(|_| fleet.is_none()) {
            supervised.push(children::worker(
                program,
                &tls,
                number,
                args.slots,
                &address,
                &scratch.work,
                devices.next(),
            )?);
        }
        let mut client =
            Client::new(vec![local.to_string()], Duration::from_secs(30)).with_tls(Some(tls));
        let accepted = Notify::new();
        let scheduled = async {
            let Some(fleet) = &mut fleet else {
                return std::future::pending().await;
            };
            // A job that is refused never enters the scheduler's queue.
            accepted.notified().await;
            let workers = self.scheduled_workers(&fleet.advertised(local.port()));
            let Err(error) = fleet.run(&workers, |line| note!("{line}")).await;
            error
        };
        let result = tokio::select! {
            result = run_steps(&mut client, steps, started, || accepted.notify_one()) => result,
            error = scheduled => Err(Error::new("cannot run the workers").because(error)),
            () = coordinator.given_up() => {
                Err(Error::new("the job was abandoned: its coordinator cannot continue, see above")
                    .hint("if the disk was full, the job's own files may have filled it: see --dir"))
            }
            signal = asked.wait_for(Option::is_some) => {
                let signal = signal.ok().and_then(|signal| *signal).unwrap_or("its end");
                Err(Error::new(format!("interrupted by {signal}: the job was abandoned")))
            }
        };
        for worker in &supervised {
            worker.ask_to_stop();
        }
        coordinator.stop().await;
        for worker in supervised {
            worker.stop().await;
        }
        if let Some(fleet) = fleet {
            fleet.stop().await;
        }
        result
    }

    fn scheduled_workers(&self, coordinator: &str) -> Workers {
        let mut arguments = self.program.prefix.clone();
        arguments.extend([
            "worker".to_owned(),
            "--scheduled".to_owned(),
            format!("--coordinator={coordinator}"),
            format!("--slots={}", self.args.slots),
            format!("--log-level={}", self.program.log_level),
        ]);
        arguments.extend(self.args.dir.iter().map(|dir| format!("--dir={}", dir.display())));
        Workers { count: self.workers, cpus: self.args.slots, arguments }
    }
}

/// Runs the steps until one fails. Reports all but the last that ran, and returns that one.
/// `started` becomes the time at which it began.
async fn run_steps<'s>(
    client: &mut Client,
    steps: &'s [Step],
    started: &mut Instant,
    on_accepted: impl Fn(),
) -> Result<(Status, &'s JobRequest), Error> {
    let mut rest = steps.iter().peekable();
    loop {
        let step @ Step { request, .. } = rest.next().expect("there is a step");
        let mut job = submission::submit(client, request, step).await?;
        on_accepted();
        let mut status = follow_reruns(client, request, &job).await?;
        let mut function = request.function.clone();
        let everything = u64::MAX.to_string();
        if status.summary.error.as_ref().is_some_and(|it| it.contains(settings::LATE_SURPRISE))
            && function.setting(settings::SCAN_BYTES) != Some(&everything)
        {
            note!(
                "note: starting afresh after reading the whole table, because later rows differ \
                 from its first ones (see --schema)"
            );
            function = function.with_setting(settings::SCAN_BYTES, &everything);
            // Not a `rerun_id`: that job's tasks would count as this one's own.
            let (id, function) = (Some(format!("{job}w")), function.clone());
            let widened = JobRequest { id, function, ..request.clone() };
            job = submission::submit(client, &widened, step).await?;
            status = follow_reruns(client, request, &job).await?;
        }
        if let State::Ended(Outcome::Failed(JobError::Publish { message })) = &status.summary.state
            && message == widening::SCHEMAS_DIFFER
        {
            note!("note: {message}: casting their files to one");
            let function = function.with_setting(checkpoint::CONTINUES, &job);
            let cast = JobRequest { id: Some(rerun_id(&job)), function, ..request.clone() };
            let job = submission::submit(client, &cast, step).await?;
            status = follow(client, &job).await?;
        }
        if !has_succeeded(&status) || rest.peek().is_none() {
            return Ok((status, request));
        }
        show::conclusion(&status, &request.output, started.elapsed());
        *started = Instant::now();
    }
}

/// Follows a job, and those with which the coordinator runs it again.
async fn follow_reruns(
    client: &mut Client,
    request: &JobRequest,
    job: &str,
) -> Result<Status, Error> {
    let mut status = follow(client, job).await?;
    while let Some(error) = status.summary.error.clone()
        && let Some((key, _)) = request.function.with_text_key(&error)
        && client.status(job).await?.summary.id != status.summary.id
    {
        note!(
            "note: `{key}` has text after its first rows: running the job again with --schema '{key}:text'"
        );
        status = follow(client, job).await?;
    }
    Ok(status)
}

fn has_succeeded(status: &Status) -> bool {
    status.summary.state == State::Ended(Outcome::Succeeded)
}

async fn follow(client: &mut Client, job: &str) -> Result<Status, Error> {
    let mut display = Display::new();
    let status = client.watch(job, |status| display.show(status)).await;
    display.finish();
    status
}

/// Reports the job's outcome.
fn conclude(status: &Status, request: &JobRequest, took: Duration) -> Result<ExitCode, Error> {
    match &status.summary.state {
        State::Ended(Outcome::Succeeded) => {
            show::conclusion(status, &request.output, took);
            Ok(ExitCode::SUCCESS)
        }
        State::Ended(Outcome::Failed(why)) => {
            let error = Error::new(format!("job {} failed", status.summary.id))
                .because(Error::new(why.to_string()));
            Err(error.hint(match why {
                JobError::NoWorkers { .. } => {
                    "start workers with `kontiki mr worker`, or check why they exited".to_owned()
                }
                JobError::NonDeterministic { .. } => {
                    "the job's code gives different results for the same input: look for \
                     randomness, time, or the order of a hash table. If that is intended, as \
                     in sampling, pass --audit 0 --no-backups"
                        .to_owned()
                }
                JobError::TooManyBadRecords { .. } => {
                    "inspect the record, or allow more with --skip-bad-records".to_owned()
                }
                _ if why.to_string().contains(crate::marks::REWRITTEN) => {
                    "run the job again, and leave its input alone until it ends".to_owned()
                }
                JobError::TaskFailed {
                    last: Failure::User { certain: true, record, .. }, ..
                } => match record {
                    Some(_) => "fix the record, or skip up to N bad records with \
                                --skip-bad-records N"
                        .to_owned(),
                    None => "fix the file, or remove it from --input; --skip-bad-files N skips \
                             up to N damaged files"
                        .to_owned(),
                },
                JobError::TaskFailed { .. } if has_bare_pipe(&request.function) => {
                    "commands do not run in a shell: write a pipeline as \"sh -c 'a | b'\""
                        .to_owned()
                }
                JobError::OutputLost { .. } => {
                    "check that the workers can reach each other (--listen, --advertise)".to_owned()
                }
                _ => where_to_look(&request.output),
            }))
        }
        State::Queued | State::Running => Err(Error::new("the job did not finish")),
    }
}

fn where_to_look(output: &str) -> String {
    // The client may be unable to reach the output; the usual names are then the best guess.
    let names = storage::open(output).and_then(|storage| publish::diagnostics(&*storage));
    let [history, timeline] = names.unwrap_or([publish::HISTORY, publish::TIMELINE]);
    format!("for details, see {output}/{history} and {output}/{timeline}")
}

/// Whether a program gets a `|` as a word, which is rarely intended.
fn has_bare_pipe(function: &FunctionSpec) -> bool {
    let FunctionSpec::Streaming(spec) = function else {
        return false;
    };
    let commands = [Some(&spec.map), spec.reduce.as_ref(), spec.combine.as_ref()];
    let mut commands = commands.into_iter().flatten();
    commands.any(|command| command.contains(" | ") && !command.contains("sh -c"))
}
