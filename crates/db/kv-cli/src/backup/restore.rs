//! `kontiki restore`: restores a backup into an empty cluster, atomically.
//!
//! The backup is read twice: first to verify all of it, then to propose its records, a few chunks
//! at a time. Every step is idempotent, so nodes may fail meanwhile.

use std::io::BufReader;
use std::mem::take;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail};
use backup::Contents;
use bytes::{Bytes, BytesMut};
use clap::Args;
use cli_base::note;
use indicatif::ProgressBar;
use kv::client::{
    Client, Listing, Options, RestoreAbandon, RestoreOutcome, RestoreResponse, RestoreStep,
};
use kv::store::Names;
use kv_core::StateMachine;
use kv_core::codec::check_records;
use kv_core::layout::split_records;
use kv_core::restore::copy_records;
use tokio::sync::mpsc;
use tokio::task::{JoinSet, spawn_blocking};

use super::database::{self, DatabaseArgs};
use super::place::Place;
use super::rewind::{self, RewindArgs};
use super::{unreadable, users};
use crate::client::{ClientArgs, committed};
use crate::counted::counted;
use crate::date::Date;
use crate::error::Hint;
use crate::serve::Signals;
use crate::status;

pub(super) const LACKS_SLOTS: &str =
    "the backup lacks the keys of slots that migrated while it was made";

const OUTCOME_UNKNOWN: &str = "no data is visible unless the last step committed: check with \
    `kontiki list --limit 1`; otherwise the restore is rolled back once a majority can write, a minute \
    later; `kontiki status` names stopped nodes and full disks";

/// Bytes of records per step: the size of the log entries that nodes build.
const STEP_BYTES: usize = 1 << 20;
/// The number of steps in flight.
const STEPS_AT_ONCE: usize = 4;
/// The timeout of a step, including elections. The cluster aborts the restore after a minute.
const STEP_TIMEOUT: Duration = Duration::from_secs(50);
/// The timeout after which an attempt is retried at another node.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(10);

/// Restore a backup, or a past time from an archive, into an empty cluster or into one database.
///
/// The restore is atomic: until it commits, readers see no keys and writes are refused. The whole
/// backup is verified first. Values, versions and expiry times are unchanged, so a key that has
/// expired since the backup stays expired. If this command is interrupted, the cluster stays empty:
/// run it again.
#[derive(Args, Clone, Debug)]
pub(crate) struct RestoreArgs {
    #[arg(
        value_name = "FILE|URL",
        help = "The backup: a file, or an object (s3://bucket/name, gs://, az://). With --to, a directory \
                or a prefix"
    )]
    from: String,
    /// Add the backup's users even if this same cluster has removed them since
    #[arg(long)]
    add_users: bool,
    /// First delete the state of the shop, the jobs, the pool and the game, which FLUSHALL leaves.
    /// Stop these services before
    #[arg(long)]
    replace_services: bool,
    /// Has no effect: keys always expire at their original times
    #[arg(long = "keep-deadlines", hide = true)]
    _keep_deadlines: bool,
    #[command(flatten)]
    one: DatabaseArgs,
    #[command(flatten)]
    rewind: RewindArgs,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: RestoreArgs) -> Result<ExitCode> {
    let client = args.client.connect_with(|options| Options {
        timeout: options.timeout.max(STEP_TIMEOUT),
        attempt_timeout: ATTEMPT_TIMEOUT,
        ..options
    })?;
    let began = Instant::now();
    // A replay has a directory to remove. Otherwise a signal may end the process until the first step.
    let mut signals = args.rewind.to.map(|_| Signals::new()).transpose()?;
    let empty_target = match args.rewind.output {
        Some(_) => None,
        None => status::id_if_empty(&args.client).await,
    };
    let (place, _scratch) = match &mut signals {
        Some(signals) => {
            rewind::run(&args.from, &args.rewind, empty_target.clone(), signals).await?
        }
        None => (Place::new(&args.from)?, None),
    };
    if let Some(output) = &args.rewind.output {
        note!("wrote {output} in {:.1} s", began.elapsed().as_secs_f64());
        return Ok(ExitCode::SUCCESS);
    }
    let checked = place.clone();
    let Checked { count, state, cluster } = spawn_blocking(move || check(&checked)).await??;
    if let Some(number) = args.one.database {
        let mut signals = signals.map_or_else(Signals::new, Ok)?;
        let keys =
            database::restore((&args.one, number), place, &args.client, &mut signals).await?;
        let (keys, seconds) = (counted(keys, "key"), began.elapsed().as_secs_f64());
        note!("restored database {number}: {keys} in {seconds:.1} s");
        return Ok(ExitCode::SUCCESS);
    }
    if args.replace_services && !has_keys_of_clients(&client).await? {
        delete_services(&client).await?;
    }
    let id = stdx::random_id();
    let restoring = Restoring { client, id };
    let mut signals = signals.map_or_else(Signals::new, Ok)?;
    let restored = async {
        restoring.begin(state.clone()).await?;
        anyhow::Ok(restoring.fill(place, count).await)
    };
    let filled = tokio::select! {
        filled = restored => filled?,
        () = signals.asked() => Err(anyhow!("stopped")),
    };
    if let Err(error) = filled {
        // This waits for a leader, which may be unreachable.
        note!("aborting the restore; Ctrl-C exits without waiting for the cluster");
        let failure = tokio::select! {
            failure = restoring.abandon(count) => failure,
            () = signals.insisted() => Some(OUTCOME_UNKNOWN),
        };
        if let Some(text) = failure {
            return Err(error.context(Hint::new(text, "remove the cause, then try again")));
        }
    }
    note!("{} in {:.1} s", counted(count, "record"), began.elapsed().as_secs_f64());
    // The cluster's own list of users is newer than that of its backup.
    if args.add_users || empty_target != Some(cluster) {
        users::add(&restoring.client, &state).await?;
    } else {
        users::report(&restoring.client, &state).await;
    }
    Ok(ExitCode::SUCCESS)
}

async fn has_keys_of_clients(client: &Client) -> Result<bool> {
    let first = Listing { keys_only: true, limit: Some(1), ..Listing::default() };
    Ok(!client.list(&first).await?.entries.is_empty())
}

async fn delete_services(client: &Client) -> Result<()> {
    let all =
        Listing { prefix: Names::Services.stored(b""), keys_only: true, ..Listing::default() };
    loop {
        let keys = Vec::from_iter(client.list(&all).await?.entries.into_iter().map(|it| it.0));
        if keys.is_empty() {
            return Ok(());
        }
        committed(client.delete(keys).await)?;
    }
}

/// A summary of a verified backup.
#[derive(Debug)]
pub struct Checked {
    /// The number of records.
    pub count: u64,
    /// The encoded state of the state machine.
    pub state: Bytes,
    /// The id of the cluster that it was taken of.
    pub cluster: String,
}

fn open(place: &Place) -> Result<(Contents<impl std::io::Read + use<>>, ProgressBar)> {
    let (source, bytes) = place.open()?;
    let source = BufReader::with_capacity(1 << 20, source);
    let contents = Contents::open(source).map_err(unreadable)?;
    Ok((contents, super::bar(bytes.unwrap_or(0))))
}

/// Reads a backup to its end, and verifies it.
///
/// # Errors
///
/// If it is unreadable or damaged, or this release cannot store its records.
pub fn check(place: &Place) -> Result<Checked> {
    let (mut contents, bar) = open(place)?;
    let mut state = BytesMut::new();
    contents.machine().encode(&mut state);
    if lacks_slots(contents.machine()) {
        note!("warning: {LACKS_SLOTS}; the other keys are restored");
    }
    while let Some(records) = contents.next().map_err(unreadable)? {
        require_supported(records)?;
        bar.set_position(contents.file_bytes());
    }
    bar.finish_and_clear();
    let cluster = contents.about().cluster.clone();
    Ok(Checked { count: contents.count(), state: state.freeze(), cluster })
}

/// Earlier releases could miss a cluster's first slot migration during a backup.
pub(super) fn lacks_slots(state: &StateMachine) -> bool {
    StateMachine::unite(&[state]).is_none()
}

pub(super) fn require_supported(records: &[u8]) -> Result<()> {
    check_records(records).context(Hint::new(
        "the backup has data that this release does not support",
        "restore it with the release that made it, or a newer one",
    ))
}

/// Reads a backup once more, and sends its records in chunks.
///
/// # Errors
///
/// If it is unreadable or damaged.
pub fn chunks(place: &Place, chunks: &mpsc::Sender<Bytes>) -> Result<()> {
    let (mut contents, bar) = open(place)?;
    let time = contents.machine().time();
    let age_ms = Date::now().0.saturating_sub(time.date_of(time.now_ms()));
    let mut chunk = Vec::new();
    // If the receiver has stopped, it reports why.
    let send = |chunk: Vec<u8>| chunk.is_empty() || chunks.blocking_send(chunk.into()).is_ok();
    while let Some(records) = contents.next().map_err(unreadable)? {
        // A record of the largest size fits into an entry only alone.
        for piece in split_records(records, STEP_BYTES) {
            if chunk.len() + piece.len() > STEP_BYTES && !send(take(&mut chunk)) {
                return Ok(());
            }
            copy_records(piece, age_ms, &mut chunk);
        }
        bar.set_position(contents.file_bytes());
    }
    send(chunk);
    bar.finish_and_clear();
    Ok(())
}

/// A restore in progress.
#[derive(Clone, Debug)]
struct Restoring {
    client: Client,
    id: u64,
}

impl Restoring {
    async fn step(&self, step: RestoreStep) -> Result<RestoreResponse> {
        committed(self.client.restore(self.id, step).await)
    }

    async fn begin(&self, state: Bytes) -> Result<()> {
        let answer = self.step(RestoreStep::Begin(state)).await?;
        match answer.outcome() {
            RestoreOutcome::Done => Ok(()),
            RestoreOutcome::NotEmpty if !has_keys_of_clients(&self.client).await? => {
                bail!(Hint::new(
                    format!(
                        "the cluster holds {} of Kontiki's own services",
                        counted(answer.count, "key")
                    ),
                    "restore into a new cluster, or stop the services and pass --replace-services"
                ))
            }
            RestoreOutcome::NotEmpty => bail!(Hint::new(
                format!("the cluster holds {}", counted(answer.count, "key")),
                "restore into a new cluster (`kontiki up --data-dir NEW`, or --endpoint), or delete \
                 these keys first, all of them: redis-cli FLUSHALL. `--database N` restores only one \
                 database, beside the others"
            )),
            RestoreOutcome::GivenUp => bail!(Hint::new(
                "slots are migrating, or another restore is being committed",
                "try again when `kontiki shard query` shows no migration"
            )),
            other => bail!("an unexpected answer: {other:?}"),
        }
    }

    /// Sends all records, then the `End` step.
    async fn fill(&self, place: Place, count: u64) -> Result<()> {
        let (sender, mut received) = mpsc::channel(STEPS_AT_ONCE);
        let reading = spawn_blocking(move || chunks(&place, &sender));
        let mut steps = JoinSet::new();
        while let Some(records) = received.recv().await {
            if steps.len() == STEPS_AT_ONCE
                && let Some(step) = steps.join_next().await
            {
                step??;
            }
            let restoring = self.clone();
            steps.spawn(async move { restoring.done(RestoreStep::Records(records)).await });
        }
        reading.await??;
        while let Some(step) = steps.join_next().await {
            step??;
        }
        self.done(RestoreStep::End(count)).await
    }

    async fn done(&self, step: RestoreStep) -> Result<()> {
        let answer = self.step(step).await?;
        match answer.outcome() {
            RestoreOutcome::Done => Ok(()),
            RestoreOutcome::GivenUp => {
                bail!("another restore replaced this one, or this one timed out")
            }
            RestoreOutcome::Incomplete => {
                bail!("only {} arrived", counted(answer.count, "record"))
            }
            other => bail!("an unexpected answer: {other:?}"),
        }
    }

    /// Aborts the restore, and describes the result. `None` if it has already committed.
    async fn abandon(&self, count: u64) -> Option<&'static str> {
        let is_done = async |step| {
            let answer = self.step(step).await.ok()?;
            Some(answer.outcome() == RestoreOutcome::Done)
        };
        match is_done(RestoreStep::Abandon(RestoreAbandon {})).await {
            Some(true) => Some("nothing was restored: the cluster is empty"),
            // The restore has ended already. Repeating its last step tells how.
            Some(false) => match is_done(RestoreStep::End(count)).await {
                Some(true) => None,
                Some(false) => Some("nothing of this backup was restored"),
                None => Some(OUTCOME_UNKNOWN),
            },
            None => Some(OUTCOME_UNKNOWN),
        }
    }
}
