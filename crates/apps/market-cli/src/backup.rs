//! `kontiki market backup` and `restore`: a running market, in the database's backup format.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backup::About;
use clap::Args;
use cli_base::counted::counted;
use cli_base::date::Date;
use cli_base::error::Hint;
use cli_base::note;
use cli_base::process::Signals;
use indicatif::HumanBytes;
use kv::store::{Location, Names, Service, Store};
use kv_cli::backup::{CHUNKS_MAX, Checked, Place, Writer, check, chunks};
use kv_core::{Reply, RestoreStep};
use market_core::Entity as _;
use market_core::settings::Restored;
use market_proto::v1::BackupPiece;
use tokio::sync::mpsc;
use tokio::task::spawn_blocking;
use tonic::{Status, Streaming};

/// The size that is announced to an object store, which chooses its part size by it.
const BYTES_ESTIMATE: u64 = 64 << 30;

/// The id of the only restore that a new directory sees.
const RESTORE_ID: u64 = 1;

/// Where a market's backup is written.
#[derive(Args, Debug)]
pub(crate) struct TargetArgs {
    #[arg(
        value_name = "FILE|URL",
        help = "A file, an object (s3://bucket/name, gs://, az://), or - for standard output"
    )]
    to: String,
    /// Replace an existing backup once the new one is complete
    #[arg(long)]
    force: bool,
}

/// Arguments of `kontiki market restore`.
#[derive(Args, Debug)]
pub(crate) struct RestoreArgs {
    #[arg(
        value_name = "FILE|URL",
        help = "The backup: a file, or an object (s3://bucket/name, gs://, az://)"
    )]
    from: String,
    /// The data directory to create; it must be missing or empty
    #[arg(
        long,
        default_value = "./kontiki-market",
        env = "KONTIKI_MARKET_DATA_DIR",
        value_name = "DIR"
    )]
    data_dir: PathBuf,
}

/// Writes the backup that `source` begins. Exit code 1 means that pictures were missing.
pub(crate) async fn save(
    args: TargetArgs,
    source: impl Future<Output = Result<Streaming<BackupPiece>>>,
) -> Result<ExitCode> {
    let (place, force) = (Place::new(&args.to)?, args.force);
    let checked = place.clone();
    spawn_blocking(move || checked.check(force)).await??;
    let mut source = source.await?;
    let mut signals = Signals::new()?;
    let about = About {
        cluster: "market".to_owned(),
        node: 1,
        made_ms: Date::now().0,
        release: kv_cli::VERSION.to_owned(),
    };
    let writer = Writer::start(place, force, BYTES_ESTIMATE, about)?;
    let mut is_complete = true;
    let relay = async {
        let failed = |status: Status| anyhow!("no backup was written: {}", status.message());
        while let Some(chunk) = source.message().await.map_err(failed)? {
            if !chunk.missing_picture.is_empty() {
                note!("warning: the picture {} is missing", chunk.missing_picture);
                is_complete = false;
            }
            if !writer.send(Some(chunk.data.into())).await {
                return Ok(());
            }
        }
        writer.send(None).await;
        Ok(())
    };
    let relayed = tokio::select! {
        relayed = relay => relayed,
        error = writer.interrupted(&mut signals) => Err(error),
    };
    let written = writer.finish(&mut signals).await;
    relayed?;
    let copied = written?;
    let (records, bytes) = (counted(copied.records, "record"), copied.file_bytes);
    note!("{records} as of revision {}: {}", copied.revision, HumanBytes(bytes));
    Ok(ExitCode::from(u8::from(!is_complete)))
}

/// Restores a backup into a new data directory, atomically.
pub(crate) async fn restore(args: RestoreArgs) -> Result<ExitCode> {
    let (place, dir) = (Place::new(&args.from)?, &args.data_dir);
    ensure!(
        is_vacant(dir).with_context(|| format!("cannot read {}", dir.display()))?,
        Hint::new(
            format!("{} is not empty", dir.display()),
            "pass a new directory as --data-dir, or move this one"
        )
    );
    let checked = place.clone();
    let checked = spawn_blocking(move || check(&checked)).await??;
    let count = checked.count;
    let mut signals = Signals::new()?;
    let unwritable = || format!("cannot write to {}", dir.display());
    files::restoring::begin(dir).with_context(unwritable)?;
    let store = Store::open(&Location::Directory(dir.clone())).await?;
    let filled = tokio::select! {
        filled = fill(&store, place, checked) => filled,
        () = signals.asked() => Err(anyhow!("interrupted")),
    };
    let closed = store.close().await;
    filled.and_then(|()| Ok(closed?)).with_context(|| {
        let message = format!("no market was restored into {}", dir.display());
        Hint::new(message, "remove that directory before you try again")
    })?;
    files::restoring::end(dir).with_context(unwritable)?;
    note!("restored {} into {}", counted(count, "record"), dir.display());
    Ok(ExitCode::SUCCESS)
}

fn is_vacant(dir: &Path) -> std::io::Result<bool> {
    match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(true),
        entries => Ok(entries?.next().is_none()),
    }
}

async fn fill(store: &Store, place: Place, Checked { count, state, .. }: Checked) -> Result<()> {
    step(store, RestoreStep::Begin { state: &state }).await?;
    let (sender, mut received) = mpsc::channel(CHUNKS_MAX);
    // Only sessions and one-time links expire, and those that have expired must not return.
    let reading = spawn_blocking(move || chunks(&place, &sender));
    while let Some(records) = received.recv().await {
        step(store, RestoreStep::Records { records: &records }).await?;
    }
    reading.await??;
    step(store, RestoreStep::End { count }).await?;
    let (whole, store) = (store, store.of_service(&Service::MARKET).await?);
    let (moved, _) = whole.page(&Names::Services.stored(b"market/"), None).await?;
    ensure!(
        moved.is_empty() || store.names() == Names::Services,
        "this backup of a cluster was taken while the market moved its records: restore it into a \
         cluster, or use another one"
    );
    let has_market = store.get(b"market/format").await?.is_some();
    ensure!(has_market, "the backup contains no market");
    // A backup of a whole cluster, or of a release before format 6, lacks the mark.
    store.put(Restored::key(&()).as_str().as_bytes(), Restored::RECORD).await?;
    Ok(())
}

async fn step(store: &Store, step: RestoreStep<'_>) -> Result<()> {
    match store.restore(RESTORE_ID, step).await? {
        Reply::Ok => Ok(()),
        other => bail!("the database refused a step of the restore: {other:?}"),
    }
}
