//! A job's event log, as JSON Lines next to the output.
//!
//! It serves diagnostics and the timeline; correctness does not depend on it.

use std::fs::{self, File, OpenOptions};
use std::io::{self, BufRead, BufReader, ErrorKind, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Instant;

use mapreduce_core::Event;
use mapreduce_data::storage::Storage;
use mapreduce_data::{Cancel, Progress};
use serde::{Deserialize, Serialize};
use tokio::task::JoinHandle;

use crate::coordinator::publish;
use crate::error::{Context as _, Error};
use crate::spec::wall_ms;
use crate::{limits, timeline};

/// An entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// The time, in Unix milliseconds.
    pub(crate) at: u64,
    pub(crate) what: EntryContent,
}

/// The content of an entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum EntryContent {
    /// A coordinator opened the job.
    Opened(u64),
    /// A worker's name.
    Named(String, String),
    /// An event of the job.
    Event(Event),
    /// The job's outcome, as text.
    Ended(String),
}

/// The entries that wait for the history's file take at most this much memory.
const BACKLOG_BYTES_MAX: usize = 16 << 20;

/// The history of a running job. No method but `close` waits for an object store.
#[derive(Debug)]
pub(crate) struct History {
    job: String,
    storage: Arc<dyn Storage>,
    scratch: PathBuf,
    draft: Option<Draft>,
    /// An attempt to open the draft, which may have to download an earlier coordinator's.
    opening: Option<JoinHandle<Result<Draft, Error>>>,
    /// Entries that are not in the draft yet.
    backlog: Vec<u8>,
    /// Since when the uploaded copy has been out of date.
    behind: Option<Instant>,
    delivery: Option<JoinHandle<()>>,
}

/// The local file: in the output, or in `scratch` if the output is in an object store.
#[derive(Debug)]
struct Draft {
    /// The names of the history and of the timeline in the output.
    names: [&'static str; 2],
    path: PathBuf,
    /// `None` after a failed write.
    file: Option<File>,
}

impl History {
    /// Opens the history, appending to that of an earlier coordinator.
    pub(crate) async fn open(job: &str, storage: Arc<dyn Storage>, scratch: &Path) -> Self {
        let mut history = Self {
            job: job.to_owned(),
            storage,
            scratch: scratch.join(job),
            draft: None,
            opening: None,
            backlog: Vec::new(),
            behind: None,
            delivery: None,
        };
        history.begin_opening();
        if history.storage.directory().is_some() {
            history.finish_opening().await;
        }
        history
    }

    fn begin_opening(&mut self) {
        let (storage, scratch) = (Arc::clone(&self.storage), self.scratch.clone());
        self.opening = Some(tokio::task::spawn_blocking(move || {
            let names = publish::diagnostics(&*storage)?;
            let path = storage.draft(names[0], &scratch);
            let file = Some(open_at_end(&*storage, names[0], &path, &scratch)?);
            Ok(Draft { names, path, file })
        }));
    }

    async fn finish_opening(&mut self) {
        let Some(opening) = self.opening.take() else {
            return;
        };
        match opening.await.context("the task has failed").flatten() {
            Ok(draft) => self.draft = Some(draft),
            Err(error) => tracing::warn!("cannot open the job's history: {}", error.line()),
        }
        self.flush();
    }

    pub(crate) fn add(&mut self, what: EntryContent) {
        if self.backlog.len() < BACKLOG_BYTES_MAX {
            let line = serde_json::to_vec(&Entry { at: wall_ms(), what });
            self.backlog.extend(line.expect("an entry is plain data"));
            self.backlog.push(b'\n');
        }
        self.flush();
        self.behind.get_or_insert_with(Instant::now);
    }

    fn flush(&mut self) {
        let Some(draft) = &mut self.draft else {
            return;
        };
        if let Some(Err(error)) = draft.file.as_mut().map(|it| it.write_all(&self.backlog)) {
            tracing::warn!(%error, "cannot write the history; it will be incomplete");
            draft.file = None;
        }
        self.backlog.clear();
    }

    /// Uploads it to the object store periodically, for readers and for a successor on another
    /// host. Retries a failed opening at the same interval.
    pub(crate) async fn on_timeout(&mut self) {
        if self.opening.as_ref().is_some_and(JoinHandle::is_finished) {
            self.finish_opening().await;
        }
        let is_late = self.behind.is_some_and(|since| since.elapsed() >= limits::HISTORY_EVERY);
        let is_busy = self.delivery.as_ref().is_some_and(|d| !d.is_finished());
        if !is_late || is_busy || self.opening.is_some() || self.storage.directory().is_some() {
            return;
        }
        let Some(draft) = &self.draft else {
            self.behind = Some(Instant::now());
            return self.begin_opening();
        };
        self.behind = None;
        let (storage, path) = (Arc::clone(&self.storage), draft.path.clone());
        let ([name, _], job) = (draft.names, self.job.clone());
        self.delivery = Some(tokio::task::spawn_blocking(move || {
            if !is_superseded(&*storage, &job) {
                deliver(&*storage, name, &path);
            }
        }));
    }

    /// Completes the history, and stores it in the output with its timeline.
    pub(crate) async fn close(mut self, how: String, is_published: bool) {
        self.finish_opening().await;
        if self.draft.is_none() {
            self.begin_opening();
            self.finish_opening().await;
        }
        self.add(EntryContent::Ended(how));
        if let Some(delivery) = self.delivery.take()
            && let Err(error) = delivery.await
        {
            tracing::warn!(%error, "cannot upload the history");
        }
        let closed = tokio::task::spawn_blocking(move || {
            if let Some(draft) = &self.draft
                && !is_superseded(&*self.storage, &self.job)
            {
                self.store(draft, is_published);
            }
            match fs::remove_dir_all(&self.scratch) {
                Err(error) if error.kind() != ErrorKind::NotFound => {
                    tracing::warn!(%error, "cannot remove the local copy of a history");
                }
                _ => {}
            }
        });
        if let Err(error) = closed.await {
            tracing::warn!(%error, "cannot finalize the history");
        }
    }

    fn store(&self, draft: &Draft, is_published: bool) {
        let [history, timeline] = draft.names;
        deliver(&*self.storage, history, &draft.path);
        let picture = self.storage.draft(timeline, &self.scratch);
        match timeline::draw(&draft.path, &picture) {
            Ok(()) => deliver(&*self.storage, timeline, &picture),
            Err(error) => tracing::warn!("no timeline: {}", error.line()),
        }
        if is_published
            && history == publish::PENDING_HISTORY
            && let Err(error) = publish::promote_diagnostics(&*self.storage)
        {
            tracing::warn!(%error, "cannot replace the earlier job's history");
        }
    }
}

/// Whether another job is known to have claimed the output, whose history is then that job's.
fn is_superseded(storage: &dyn Storage, job: &str) -> bool {
    matches!(publish::claimant(storage), Ok(Some(claimant)) if claimant != job)
}

fn open_at_end(
    storage: &dyn Storage,
    name: &str,
    path: &Path,
    scratch: &Path,
) -> Result<File, Error> {
    let failed = || format!("cannot write {}", path.display());
    if path.starts_with(scratch) && !path.exists() {
        fs::create_dir_all(scratch).context(failed())?;
        if let Some(mut earlier) = storage.open(name)? {
            // A download that breaks off must not pass for the draft at the next attempt.
            let part = path.with_added_extension("part");
            let mut file = File::create(&part).context(failed())?;
            io::copy(&mut earlier, &mut file).context(failed())?;
            fs::rename(part, path).context(failed())?;
        }
    }
    let opened = OpenOptions::new().create(true).append(true).open(path);
    opened.context(failed())
}

fn deliver(storage: &dyn Storage, name: &str, draft: &Path) {
    let delivered = storage.deliver(name, draft, &Progress::new(), &Cancel::new());
    if let Err(error) = delivered {
        tracing::warn!(%error, name, "cannot store a diagnostic file");
    }
}

/// Reads the history of a running or finished job.
pub(crate) fn find(storage: &dyn Storage, scratch: &Path) -> Result<Vec<Entry>, Error> {
    let [name, _] = publish::diagnostics(storage)?;
    let path = storage.draft(name, scratch);
    if path.exists() {
        return read(&path).context(format!("cannot read {}", path.display()));
    }
    stored(storage, name)
}

/// Reads the history of a job after which another has used the output. It is kept until that one
/// replaces the results.
pub(crate) fn find_earlier(
    storage: &dyn Storage,
    job: &str,
    later: &str,
) -> Result<Vec<Entry>, Error> {
    if publish::publisher(storage)?.as_deref() == Some(job) {
        return stored(storage, publish::HISTORY);
    }
    let output = storage.location();
    let what = format!("job {later} has reused the output {output} of job {job}");
    Err(Error::new(what).hint("an output keeps the histories of its results and of its latest job"))
}

fn stored(storage: &dyn Storage, name: &str) -> Result<Vec<Entry>, Error> {
    let location = storage.location();
    let missing = || Error::new(format!("{location} has no history"));
    let file = storage.open(name)?.ok_or_else(missing)?;
    entries(BufReader::new(file)).context(format!("cannot read the history in {location}"))
}

/// How many map outputs the job that wrote this output lost.
pub(crate) fn lost_outputs(storage: &dyn Storage) -> Result<usize, Error> {
    let Some(file) = storage.open(publish::HISTORY)? else {
        return Ok(0);
    };
    let entries = entries(BufReader::new(file)).context("cannot read the history")?;
    let is_loss =
        |entry: &&Entry| matches!(entry.what, EntryContent::Event(Event::OutputLost { .. }));
    Ok(entries.iter().filter(is_loss).count())
}

/// Reads a history.
pub(crate) fn read(path: &Path) -> io::Result<Vec<Entry>> {
    entries(BufReader::new(File::open(path)?))
}

/// Parses the entries, ignoring a torn last line.
fn entries(file: impl BufRead) -> io::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    for line in file.lines() {
        if let Ok(entry) = serde_json::from_str(&line?) {
            entries.push(entry);
        }
    }
    Ok(entries)
}

impl Entry {
    /// Formats the entry for display; `start` is the first entry's time.
    pub(crate) fn line(&self, start: u64) -> String {
        let seconds = self.at.saturating_sub(start) / 1000;
        let millis = self.at.saturating_sub(start) % 1000;
        format!("{seconds:>5}.{millis:03}  {}", self.words())
    }

    fn words(&self) -> String {
        match &self.what {
            EntryContent::Opened(epoch) => format!("coordinator of epoch {epoch} begins"),
            EntryContent::Named(worker, name) => format!("{worker} is {name}"),
            EntryContent::Ended(how) => format!("the end: {how}"),
            EntryContent::Event(event) => match event {
                Event::Joined(worker) => format!("{worker} joined"),
                Event::Lost(worker) => format!("{worker} is lost"),
                Event::Benched(worker) => {
                    format!("{worker} is deprioritized after repeated failures")
                }
                Event::Started { attempt, task, worker, purpose } => {
                    format!("{task} {attempt} starts on {worker} ({purpose:?})")
                }
                Event::Reported { attempt } => format!("{attempt} has reported"),
                Event::Done { attempt, task, worker, how } => {
                    format!("{task} {attempt} on {worker}: {}", how_words(how))
                }
                Event::OutputLost { map } => format!("the output of m{map} is lost"),
                Event::Skipped { map, record } => {
                    format!("record {record} of m{map} is skipped")
                }
            },
        }
    }
}

fn how_words(how: &mapreduce_core::How) -> String {
    use mapreduce_core::How;
    match how {
        How::Won => "done".to_owned(),
        How::Beaten => "superseded".to_owned(),
        How::Audited { same: true } => "audited, the same".to_owned(),
        How::Audited { same: false } => "audited, DIFFERENT".to_owned(),
        How::Failed(failure) => format!("FAILED: {failure}"),
    }
}
