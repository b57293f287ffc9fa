//! A dump on disk, which is read twice: to verify it, and to load it.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, BufReader, IsTerminal as _, Read};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::sync::Arc;

use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_blocking};

use crate::convert::{Converter, Expiry, NODE_BYTES_MAX, Screen};
use crate::error::{Error, Result};
use crate::plan::Plan;
use crate::report::{Report, Stage};
use crate::selection::Selection;
use crate::spool::{disk_error, temporary_file};
use crate::target::Target;

const READ_BYTES: usize = 256 << 10;

/// The plans that are converted ahead of the one that is being applied.
const PLANS_AHEAD_MAX: usize = 2;

#[derive(Clone)]
pub(crate) struct Dump {
    file: Arc<File>,
    name: String,
    report: Report,
    /// See [`Screen::doomed`].
    doomed: BTreeSet<u64>,
}

/// Reads a dump from its start, and reports the position.
struct Cursor<'a>(&'a Dump, u64);

impl Dump {
    pub(crate) fn new(file: File, name: String, report: &Report) -> Self {
        Self { file: Arc::new(file), name, report: report.clone(), doomed: BTreeSet::new() }
    }

    /// Opens a file. A pipe, or `-` for standard input, is copied to `spool_dir` first.
    pub(crate) async fn open(path: &Path, spool_dir: &Path, report: &Report) -> Result<Self> {
        let is_stdin = path == Path::new("-");
        let name = match is_stdin {
            true => "standard input".to_owned(),
            false => path.display().to_string(),
        };
        let failed = |error: io::Error| {
            Error::new(format!("cannot read {name}: {error}"))
                .with_hint("name a dump such as dump.rdb, or a server as redis://HOST:PORT")
        };
        if is_stdin && io::stdin().is_terminal() {
            return Err(failed(io::Error::other("it is a terminal")));
        }
        let mut pipe: Box<dyn Read + Send> = Box::new(io::stdin());
        if !is_stdin {
            let file = File::open(path).map_err(failed)?;
            if file.metadata().map_err(failed)?.is_file() {
                return Ok(Self::new(file, name, report));
            }
            pipe = Box::new(file);
        }
        let mut copy = temporary_file(spool_dir)?;
        let copied = spawn_blocking(move || io::copy(&mut pipe, &mut copy).map(|_| copy));
        let copy = joined(copied).await.map_err(failed)?;
        Ok(Self::new(copy, name, report))
    }

    pub(crate) async fn verify(&mut self) -> Result {
        self.report.progress().dump_bytes = self.file.metadata().map_err(disk_error)?.len();
        self.report.begin(Stage::Verifying);
        // The thread stops when this future is dropped.
        let (dump, (wanted, _guard)) = (self.clone(), oneshot::channel::<()>());
        let verified = spawn_blocking(move || {
            let mut screen = Screen::default();
            let read = dump.read(&mut |event| {
                screen.see(event);
                !wanted.is_closed()
            });
            read.map(|()| screen.doomed)
        });
        let verified = joined(verified).await;
        self.doomed = verified.map_err(|it| it.with_hint("nothing was changed"))?;
        Ok(())
    }

    /// Converts the dump, and applies it to the target if there is one.
    pub(crate) async fn load(
        &self,
        (expiry, selection): (Expiry, Selection),
        mut target: Option<&mut Target>,
    ) -> Result<Converter> {
        self.report.progress().dump_bytes = self.file.metadata().map_err(disk_error)?.len();
        self.report.begin(Stage::Loading);
        let (dump, (sender, mut plans)) = (self.clone(), mpsc::channel(PLANS_AHEAD_MAX));
        let converted = spawn_blocking(move || {
            let (mut converter, mut plan) = (Converter::new(expiry), Plan::default());
            converter.selection = selection;
            converter.doomed.clone_from(&dump.doomed);
            dump.read(&mut |event| {
                converter.convert(event, &mut plan);
                !plan.is_full(1) || sender.blocking_send(std::mem::take(&mut plan)).is_ok()
            })?;
            sender.blocking_send(plan).map_err(Error::new)?;
            Ok(converter)
        });
        while let Some(plan) = plans.recv().await {
            match &mut target {
                Some(target) => target.apply(plan).await?,
                None => self.report.count(&plan),
            }
        }
        joined(converted).await
    }

    fn read(&self, visit: rdb::Visit<'_>) -> Result {
        let mut source = BufReader::with_capacity(READ_BYTES, Cursor(self, 0));
        let read = rdb::read_file(&mut source, NODE_BYTES_MAX, visit);
        read.map_err(|error| match error.cause {
            rdb::Error::NotRdb(format) => Error::new(format!("{}: {}", self.name, error.cause))
                .with_hint(if format.starts_with("it is compressed") {
                    "pipe a compressed dump, as in `gunzip -c dump.rdb.gz | kontiki import -`"
                } else {
                    "name the file that `SAVE` or `redis-cli --rdb dump.rdb` writes"
                }),
            _ => Error::new(format!("{}: {error}", self.name)),
        })
    }
}

impl Read for Cursor<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.file.read_at(buffer, self.1)?;
        self.1 += count as u64;
        self.0.report.progress().done = self.1;
        Ok(count)
    }
}

async fn joined<T>(task: JoinHandle<T>) -> T {
    task.await.expect("reading a dump does not panic")
}
