//! `run` and `submit`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::Args;
use mapreduce_core::{Failure, JobError, Outcome};
use mapreduce_data::FunctionSpec;
use mapreduce_data::storage;
use tokio::sync::watch;

use crate::cli::children::{self, Kept};
use crate::cli::job::JobArgs;
use crate::cli::progress::Display;
use crate::cli::rooms::Rooms;
use crate::cli::serve::processors;
use crate::cli::stop::Signals;
use crate::cli::{Program, To, show};
use crate::client::Client;
use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::side_files;
use crate::spec::{JobRequest, State, Status, new_id};
use crate::wire::v1::SideFile;

/// Arguments of `run`.
#[derive(Args, Clone, Debug)]
pub(crate) struct RunArgs {
    #[command(flatten)]
    job: JobArgs,
    /// Number of worker processes [default: the number of CPUs]
    #[arg(long, short, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    workers: Option<u32>,
    /// Concurrent tasks per worker
    #[arg(long, default_value_t = 1, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    slots: u32,
    /// Directory for intermediate data [default: in the output directory, or the system's temporary
    /// directory if the output is a URL]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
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
    let files = side_files::read(&args.job.files)?;
    let request = args.job.into_request(&program.registry, processors())?;
    let mut client = args.to.client()?;
    let job = client.submit_with(&request, files).await?;
    if args.detach {
        say!("{job}");
        return Ok(ExitCode::SUCCESS);
    }
    let started = Instant::now();
    let status = follow(&mut client, &job).await?;
    conclude(&status, &request, started.elapsed())
}

pub(crate) async fn run(args: RunArgs, program: Program) -> Result<ExitCode, Error> {
    let started = Instant::now();
    // Before anything is written that has to be removed.
    let mut signals = Signals::listen()?;
    let workers = args.workers.unwrap_or_else(processors);
    let slots = args.slots;
    let files = side_files::read(&args.job.files)?;
    let mut request = args
        .job
        .into_request(&program.registry, workers.saturating_mul(slots))?;
    let id = new_id(publish::RUN);
    request.id = Some(id.clone());
    let storage = storage::open(&request.output)?;
    let rooms = Rooms::take(&*storage, args.dir.as_deref())?;
    if rooms.is_alone() {
        match publish::take_over(&*storage) {
            Ok(false) => {}
            Ok(true) => {
                let output = storage.location();
                eprintln!("note: removed what a run that was cut short had left in {output}");
            }
            Err(error) => {
                rooms.leave();
                return Err(error);
            }
        }
    }
    let (ask, asked) = watch::channel(None);
    let job = async {
        let result = with_children(&program, &request, files, workers, slots, &rooms, asked).await;
        tokio::task::spawn_blocking(move || {
            if result.is_err()
                && let Err(error) = publish::abandon(&*storage, &id)
            {
                tracing::warn!("cannot remove the files of attempts: {}", error.line());
            }
            rooms.leave();
            result
        })
        .await
        .context("the files of the run can't be removed")?
    };
    tokio::pin!(job);
    let status = tokio::select! {
        status = &mut job => status,
        signal = signals.next() => {
            ask.send_replace(Some(signal));
            tokio::select! {
                status = &mut job => status,
                _ = signals.next() => Err(Error::new("interrupted twice: the job was left as it is")
                    .hint("the next run with this output removes the leftover files")),
            }
        }
    };
    conclude(&status?, &request, started.elapsed())
}

/// Starts the processes, runs the job, stops the processes.
async fn with_children(
    program: &Program,
    request: &JobRequest,
    files: Vec<SideFile>,
    workers: u32,
    slots: u32,
    rooms: &Rooms,
    mut asked: watch::Receiver<Option<&'static str>>,
) -> Result<Status, Error> {
    let (coordinator, address) = children::coordinator(program, &rooms.state).await?;
    tracing::info!(address, "the coordinator listens");
    let mut kept: Vec<Kept> = Vec::new();
    for number in 1..=workers {
        kept.push(children::worker(
            program,
            number,
            slots,
            &address,
            &rooms.work,
        )?);
    }
    let mut client = Client::new(vec![address], Duration::from_secs(30));
    let job = async {
        let job = client.submit_with(request, files).await?;
        follow(&mut client, &job).await
    };
    let result = tokio::select! {
        result = job => result,
        () = coordinator.given_up() => {
            Err(Error::new("the job was given up: its coordinator can't go on, see above"))
        }
        signal = asked.wait_for(Option::is_some) => {
            let signal = signal.ok().and_then(|signal| *signal).unwrap_or("its end");
            Err(Error::new(format!("interrupted by {signal}: the job was given up")))
        }
    };
    for worker in &kept {
        worker.ask_to_stop();
    }
    coordinator.stop().await;
    for worker in kept {
        worker.stop().await;
    }
    result
}

async fn follow(client: &mut Client, job: &str) -> Result<Status, Error> {
    let mut display = Display::new();
    let status = client.watch(job, |status| display.show(status)).await;
    display.finish();
    status
}

/// Says how it went.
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
                    "start workers with `kontiki mr worker`, or see why they ended".to_owned()
                }
                JobError::NonDeterministic { .. } => {
                    "the job's code gives different results for the same input: look for \
                     randomness, time, or the order of a hash table. If that is intended, as \
                     in sampling, pass --audit 0 --no-backups"
                        .to_owned()
                }
                JobError::TooManyBadRecords { .. } => {
                    "look at the record, or allow more with --skip-bad-records".to_owned()
                }
                JobError::TaskFailed {
                    last:
                        Failure::User {
                            certain: true,
                            record,
                            ..
                        },
                    ..
                } => match record {
                    Some(_) => "mend the record, or leave out up to N such with \
                                --skip-bad-records N"
                        .to_owned(),
                    None => "fix the file, or remove it from --input".to_owned(),
                },
                JobError::TaskFailed { .. } if has_bare_pipe(&request.function) => {
                    "no shell reads the command: a pipe needs one, as in \"sh -c 'a | b'\""
                        .to_owned()
                }
                JobError::OutputLost { .. } => {
                    "check that the workers can reach each other (--listen, --advertise)".to_owned()
                }
                _ => where_to_look(&request.output),
            }))
        }
        State::Queued | State::Running => Err(Error::new("the job did not end")),
    }
}

fn where_to_look(output: &str) -> String {
    // The client may be unable to reach the output; the usual names are then the best guess.
    let names = storage::open(output).and_then(|storage| publish::diagnostics(&*storage));
    let [history, timeline] = names.unwrap_or([publish::HISTORY, publish::TIMELINE]);
    format!("for details, see {output}/{history} and {output}/{timeline}")
}

/// Whether a program gets a `|` as a word, as nearly nobody means it.
fn has_bare_pipe(function: &FunctionSpec) -> bool {
    let FunctionSpec::Streaming(spec) = function else {
        return false;
    };
    let commands = [Some(&spec.map), spec.reduce.as_ref(), spec.combine.as_ref()];
    let mut commands = commands.into_iter().flatten();
    commands.any(|command| command.contains(" | ") && !command.contains("sh -c"))
}
