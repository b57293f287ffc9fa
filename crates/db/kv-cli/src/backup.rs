//! `kontiki backup`: everything that a cluster holds at one revision, in one file.
//!
//! A node streams its snapshot, which is verified, compressed and written here. The backup gets its
//! name only once it is complete and synced.

pub(crate) mod archiver;
mod database;
pub(crate) mod export;
mod flushes;
mod folder;
mod inspect;
mod list;
mod place;
pub(crate) mod restore;
mod rewind;
mod segments;
mod users;
mod writer;

use std::io::{self, IsTerminal as _};
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow};
use backup::archive::Timestamp;
use backup::{About, BackupError, Copied};
use clap::Args;
use cli_base::{note, say};
use indicatif::{HumanBytes, ProgressBar, ProgressDrawTarget, ProgressStyle};
use kv::client::{Backup, Failed};
use tokio::task::spawn_blocking;

use crate::client::{ClientArgs, unanswered};
use crate::counted::counted;
use crate::date::Date;
use crate::error::Hint;
use crate::serve::Signals;
use crate::status;
use folder::Folder;
pub use place::Place;
pub use restore::{Checked, check, chunks};
use writer::INTERRUPTED;
pub use writer::{CHUNKS_MAX, Writer};

/// The maximum number of attempts, since a node may fail in the middle of a backup.
const ATTEMPTS: u32 = 3;

/// Take a consistent backup of a running cluster.
///
/// The backup is a snapshot at one revision, with every write that was acknowledged before the
/// command began. It holds values, versions, times to live, and the saved replies of idempotent
/// writes. A follower sends it, if one answers. The file is renamed into place once it is synced.
#[derive(Args, Clone, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "Object stores are reached with the variables that their own tools read, such as
AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_ENDPOINT_URL.

Examples:
  kontiki backup monday.backup
  kontiki backup s3://bucket/monday.backup
  kontiki backup check monday.backup
  kontiki backup /var/backups/kontiki --keep 7
  kontiki backup --to-archive
  kontiki backup list /var/backups/kontiki
  kontiki restore monday.backup"
)]
pub(crate) struct BackupArgs {
    #[command(subcommand)]
    inspect: Option<inspect::Inspect>,
    #[arg(
        required_unless_present = "to_archive",
        value_name = "FILE|URL",
        help = "A file, an object (s3://bucket/name, gs://, az://), or - for standard output"
    )]
    to: Option<String>,
    /// Replace an existing backup once the new one is complete
    #[arg(long)]
    force: bool,
    /// Treat the location as a folder: add a backup that is named by its time, then delete all but
    /// the latest N of this cluster
    #[arg(long, conflicts_with = "force", value_name = "N")]
    keep: Option<NonZeroUsize>,
    /// Back up the node's local state without contacting the leader, as after a loss of quorum
    #[arg(long)]
    stale: bool,
    /// Have each group's node upload a full backup to the archive of `kontiki serve --archive`, and
    /// print the command that restores it. No data passes through this machine
    #[arg(long, conflicts_with_all = ["to", "force", "keep", "stale"])]
    to_archive: bool,
    #[command(flatten)]
    client: ClientArgs,
}

pub(crate) async fn run(args: BackupArgs) -> Result<ExitCode> {
    if let Some(inspect) = args.inspect {
        return spawn_blocking(move || inspect::run(inspect)).await?;
    }
    if args.to_archive {
        return to_archive(&args.client).await;
    }
    let to = args.to.context("the location is required")?;
    let folder = args.keep.map(|_| Folder::new(&to)).transpose()?;
    let place_at =
        |time| Place::new(&folder.as_ref().map_or_else(|| to.clone(), |it| it.dated_path(time)));
    let (checked, force) = (place_at(Timestamp(Date::now().0))?, args.force);
    spawn_blocking(move || checked.check(force)).await??;
    let client = args.client.connect()?;
    if let Some(folder) = folder.clone() {
        let earlier = spawn_blocking(move || folder.latest_cluster()).await??;
        refuse_empty_successor(earlier, &args.client).await?;
    }
    let mut signals = Signals::new()?;
    let began = Instant::now();
    let mut attempt = 1;
    let (done, time) = loop {
        let source = tokio::select! {
            source = client.backup(args.stale) => source.map_err(|failed| not_begun(&failed))?,
            () = signals.asked() => return Err(anyhow!(INTERRUPTED)),
        };
        // After the snapshot, so that `restore --to` gets no later write than it asks for.
        let time = Timestamp(Date::now().0);
        let place = place_at(time)?;
        match copy(source, &place, force, &mut signals).await {
            Ok(done) => break (done, time),
            // Output that was written to a pipe cannot be retracted, so there is no retry.
            Err(Stopped::Node(failed)) if attempt < ATTEMPTS && place != Place::Stdout => {
                note!("the node failed ({failed}): restarting the backup");
                attempt += 1;
            }
            Err(Stopped::Node(failed)) => return Err(unanswered(&failed)),
            Err(Stopped::Here(error)) => return Err(error),
        }
    };
    let Copied { revision, records, plain_bytes, file_bytes } = done;
    note!(
        "{} as of revision {revision}: {}, {} in the backup, in {:.1} s",
        counted(records, "record"),
        HumanBytes(plain_bytes),
        HumanBytes(file_bytes),
        began.elapsed().as_secs_f64()
    );
    if let Some((folder, count)) = folder.zip(args.keep) {
        note!("wrote {}", folder.dated_path(time));
        // After a mistaken flush, the earlier backups have the only copy of the data.
        if status::id_if_empty(&args.client).await.is_some() {
            note!("the cluster has no keys, so no earlier backup is deleted");
            return Ok(ExitCode::SUCCESS);
        }
        let rotated = spawn_blocking(move || folder.rotate(time, count.get())).await?;
        rotated.context("the backup is complete, but older ones could not be deleted")?;
    }
    Ok(ExitCode::SUCCESS)
}

async fn to_archive(args: &ClientArgs) -> Result<ExitCode> {
    let began = Instant::now();
    let done = args.connect()?.backup_to_archive().await;
    let done = done.map_err(|failed| match &*failed.reason {
        "NO_SNAPSHOT" => anyhow!(Hint::new(
            failed.to_string(),
            "every node needs the same --archive; `kontiki status` shows its problems"
        )),
        _ => unanswered(&failed),
    })?;
    note!("archived a full backup in {:.1} s; restore it with:", began.elapsed().as_secs_f64());
    say!("kontiki restore {} --to {}", done.location, Timestamp(done.time_ms));
    Ok(ExitCode::SUCCESS)
}

/// After a total loss, a backup of the new, empty cluster would keep `restore --to latest` from
/// finding the good one.
async fn refuse_empty_successor(earlier: Option<String>, args: &ClientArgs) -> Result<()> {
    let Some(earlier) = earlier else { return Ok(()) };
    match status::id_if_empty(args).await {
        Some(id) if id != earlier => Err(anyhow!(Hint::new(
            format!("cluster {id} has no keys, and the folder has backups of cluster {earlier}"),
            "restore the latest of them first (`kontiki restore FOLDER --to latest`), or choose \
             another folder"
        ))),
        _ => Ok(()),
    }
}

/// The error when no node began a backup.
fn not_begun(failed: &Failed) -> anyhow::Error {
    match &*failed.reason {
        "NO_LEADER" | "NOT_CONFIRMED" => anyhow!(Hint::new(
            failed.to_string(),
            "`kontiki status` shows whether there is a quorum; without one, --stale backs up one \
             node of an unsharded cluster"
        )),
        _ => unanswered(failed),
    }
}

/// Why a backup was not written.
enum Stopped {
    /// The node failed; another node may succeed.
    Node(Failed),
    Here(anyhow::Error),
}

/// Forwards a node's snapshot stream to a writer thread.
async fn copy(
    mut source: Backup,
    place: &Place,
    force: bool,
    signals: &mut Signals,
) -> Result<Copied, Stopped> {
    let about = About {
        cluster: source.begun.cluster_id.clone(),
        node: source.begun.node_id,
        made_ms: Date::now().0,
        release: crate::VERSION.to_owned(),
    };
    let bar = bar(source.begun.data_bytes);
    let writer = Writer::start(place.clone(), force, source.begun.data_bytes, about);
    let writer = writer.map_err(Stopped::Here)?;
    let passed = async {
        loop {
            let chunk = source.next().await.map_err(Stopped::Node)?;
            let is_last = chunk.is_none();
            bar.inc(chunk.as_ref().map_or(0, |chunk| chunk.len() as u64));
            if !writer.send(chunk).await || is_last {
                return Ok(());
            }
        }
    };
    let passed = tokio::select! {
        passed = passed => passed,
        error = writer.interrupted(signals) => Err(Stopped::Here(error)),
    };
    bar.finish_and_clear();
    let written = writer.finish(signals).await;
    passed?;
    written.map_err(Stopped::Here)
}

/// A progress bar, hidden unless on a terminal.
fn bar(bytes: u64) -> ProgressBar {
    let bar = ProgressBar::with_draw_target(Some(bytes), ProgressDrawTarget::stderr_with_hz(5));
    if !io::stderr().is_terminal() {
        bar.set_draw_target(ProgressDrawTarget::hidden());
    }
    let template = "{bar:32} {bytes} of about {total_bytes}, {bytes_per_sec}";
    let style = ProgressStyle::with_template(template);
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar.enable_steady_tick(Duration::from_millis(250));
    bar
}

/// The error for an unreadable backup, with a hint.
fn unreadable(error: BackupError) -> anyhow::Error {
    let hint = match error {
        BackupError::Foreign => {
            "name a file that `kontiki backup` wrote; a geo store's backup is for `kontiki geo restore`"
        }
        BackupError::Newer { .. } => {
            "`kontiki backup check` of a newer release shows which release made it"
        }
        BackupError::Cut { .. } | BackupError::Damaged { .. } => {
            "nothing was changed: copy it again from where it was made, or take an older one"
        }
        BackupError::Read { .. } => return error.into(),
    };
    let message = error.to_string();
    anyhow!(error).context(Hint::new(message, hint))
}
