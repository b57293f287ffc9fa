//! `kontiki export`: converts the snapshot of a backup into a Redis dump while it arrives.

use std::io::{self, Read};
use std::process::ExitCode;
use std::{env, thread};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use backup::export::{Destination, Exported, ListpackLayout, export};
use bytes::{Buf as _, Bytes};
use clap::{Args, ValueEnum};
use cli_base::note;
use io_formats::progress::Cancel;
use stdx::error::describe;
use tokio::sync::{mpsc, oneshot};
use tokio::task::spawn_blocking;

use super::place::Place;
use super::{CHUNKS_MAX, bar, not_begun};
use crate::client::{ClientArgs, unanswered};
use crate::counted::counted;
use crate::serve::Signals;

const INTERRUPTED: &str = "interrupted: no dump was written";

/// Write a dump (RDB file) that Redis and Valkey load.
///
/// The dump has the keys of all databases and the function libraries as of one instant, with every
/// write that was acknowledged before the command began. Large collections pass through TMPDIR.
#[derive(Args, Clone, Debug)]
pub(crate) struct ExportArgs {
    #[arg(
        value_name = "FILE|URL",
        help = "A file, an object (s3://bucket/name, gs://, az://), or - for standard output"
    )]
    to: String,
    /// Use the format of Valkey 9, which it needs if hash fields have a time to live
    #[arg(long)]
    valkey: bool,
    /// The server's layout of streams. The export asks for it if a stream depends on it
    #[arg(long, value_name = "LAYOUT")]
    listpack: Option<Layout>,
    /// Replace an existing file once the new one is complete
    #[arg(long)]
    force: bool,
    /// Export the node's local state without contacting the leader, as after a loss of quorum
    #[arg(long)]
    stale: bool,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Layout {
    /// Redis 8.8, Valkey 9.1 and later
    New,
    /// Earlier versions
    Old,
}

pub(crate) async fn run(args: ExportArgs) -> Result<ExitCode> {
    let ExportArgs { to, valkey, listpack, force, stale, client } = args;
    let layout = listpack.map(|it| match it {
        Layout::New => ListpackLayout::New,
        Layout::Old => ListpackLayout::Old,
    });
    let destination = Destination { is_valkey: valkey, layout, ..Destination::default() };
    let place = Place::new(&to)?;
    let place = spawn_blocking(move || place.check(force).map(|()| place)).await??;
    let mut source = client.connect()?.backup(stale).await.map_err(|it| not_begun(&it))?;
    let (mut signals, cancel, bytes) = (Signals::new()?, Cancel::new(), source.begun.data_bytes);
    let ((chunks, received), (done, mut written)) = (mpsc::channel(CHUNKS_MAX), oneshot::channel());
    let seen = cancel.clone();
    let write = move || -> Result<Exported> {
        let mut target = place.create(force, bytes)?;
        let exported =
            export(&mut Chunks(received, Bytes::new()), &mut target, &env::temp_dir(), destination);
        // As text, because other commands count a closed pipe as success.
        let exported = exported.map_err(|it| anyhow!("the export failed: {}", describe(&it)))?;
        target.prepare()?;
        ensure!(!seen.is_cancelled(), INTERRUPTED);
        target.finish().map(|()| exported)
    };
    // The runtime would wait for a blocking task, also for one whose upload hangs.
    thread::Builder::new().spawn(move || drop(done.send(write())))?;
    let bar = bar(bytes);
    let forward = async {
        let chunks = chunks;
        while let Some(chunk) = source.next().await.map_err(|it| unanswered(&it))? {
            bar.inc(chunk.len() as u64);
            if chunks.send(chunk).await.is_err() {
                break;
            }
        }
        anyhow::Ok(())
    };
    let ended = tokio::select! {
        ended = async { (forward.await, (&mut written).await) } => Some(ended),
        () = signals.asked() => None,
    };
    bar.finish_and_clear();
    let Some((forwarded, exported)) = ended else {
        cancel.cancel();
        // The writer removes its partial file.
        tokio::select! {
            ended = written => ensure!(matches!(ended, Ok(Ok(_))), INTERRUPTED),
            () = signals.insisted() => bail!("interrupted twice: the dump may or may not exist"),
        }
        return Ok(ExitCode::SUCCESS);
    };
    forwarded?;
    let Exported { keys, expiring_hashes } = exported.context("the writer failed")??;
    note!("exported {}", counted(keys, "key"));
    if expiring_hashes > 0 && !valkey {
        note!("hash fields have times to live: load it into Redis 7.4 or later, or pass --valkey");
    }
    Ok(ExitCode::SUCCESS)
}

/// The chunks of a snapshot, and the rest of the current one.
struct Chunks(mpsc::Receiver<Bytes>, Bytes);

impl Read for Chunks {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.1.is_empty()
            && let Some(chunk) = self.0.blocking_recv()
        {
            self.1 = chunk;
        }
        (&mut self.1).reader().read(buf)
    }
}
