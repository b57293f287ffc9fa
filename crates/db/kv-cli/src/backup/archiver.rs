//! Continuous archiving: two threads of every node, which work while it leads the home group.
//! Every node also uploads the data of its own groups when that leader asks for it.
//!
//! See [`backup::archive`] for the files, and why archivers need no lock.

mod chain;
mod files;
mod manifest;
mod owner;
pub(crate) mod settings;
mod uploader;

use std::sync::Arc;
use std::thread::{self, Thread};
use std::time::{Duration, Instant};

use anyhow::{Context as _, Error, Result};
use kv_node::api::{ArchiveSource, Handle, Uploader};

use chain::Chain;
use files::{Archive, Discontinuity};
use settings::ArchiveSettings;

const LOG_TARGET: &str = "kontiki::archive";

/// The longest time between two checks of the leadership.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval grows, at most to twice its length, to stay this much longer than writes wait.
const INTERVAL_PER_BLOCKED: u32 = 50;
/// Whatever the interval, writes then run for this multiple of their wait, or they could starve.
const REST_PER_BLOCKED: u32 = 2;
/// The part of an attempt that can have blocked writes: by default their pause then expires.
const BLOCKED_MAX: Duration = Duration::from_secs(1);
/// A chain is given up after this many discontinuities. One may be due to a node's restart.
const DISCONTINUITIES_MAX: u32 = 5;
/// Failures are logged once they have outlasted an election, and then once per period.
const WARNING_DELAY: Duration = Duration::from_secs(3);
const WARNING_PERIOD: Duration = Duration::from_secs(60);
/// A requested backup outlasts failures for this long, which covers the loss of a frozen leader.
const BACKUP_PATIENCE: Duration = Duration::from_secs(8);

/// Starts the archiver, if the node has an archive. It ends with the process.
pub(crate) fn start(handle: &Handle, settings: ArchiveSettings) -> Result<Option<ArchiveSource>> {
    let Some(root) = settings.folder()? else { return Ok(None) };
    let source = handle.admin().archive_source(settings.archive_backlog);
    let archive = Arc::new(Archive::new(source.clone(), root, handle.monitor().node_id().get()));
    let uploader: Arc<dyn Uploader> = Arc::<Archive>::clone(&archive);
    source.serve_uploads(&uploader);
    let archiver = Archiver { source: source.clone(), archive, settings };
    let points = archiver.clone().spawn("archive", Archiver::store_points)?;
    archiver.spawn("archive-cuts", move |it| it.take_cuts(&points))?;
    Ok(Some(source))
}

#[derive(Clone)]
struct Archiver {
    source: ArchiveSource,
    archive: Arc<Archive>,
    settings: ArchiveSettings,
}

/// A thread's failures since its last success.
#[derive(Default)]
struct Failures {
    /// The failure that has lasted long enough for a warning.
    problem: Option<String>,
    /// The start of the first failed attempt at a point.
    began: Option<Instant>,
    count: u32,
    discontinuities: u32,
    warning_due: Option<Instant>,
}

impl Archiver {
    /// Starts a thread that does `work` whenever this node becomes the leader.
    fn spawn(self, name: &str, work: impl Fn(&Self) + Send + 'static) -> Result<Thread> {
        let spawned = thread::Builder::new().name(name.to_owned()).spawn::<_, ()>(move || {
            loop {
                work(&self);
                thread::sleep(POLL_INTERVAL);
            }
        });
        Ok(spawned.context("cannot start the archiver")?.thread().clone())
    }

    /// Waits until a time. Returns false as soon as this node does not lead.
    fn leads_at(&self, due: Instant) -> bool {
        while self.source.is_leader() {
            let Some(left) = due.checked_duration_since(Instant::now()) else { return true };
            thread::sleep(POLL_INTERVAL.min(left));
        }
        false
    }

    /// Queues a cut per interval. It never calls the store, so an outage of that leaves no gap.
    fn take_cuts(&self, points: &Thread) {
        let interval = self.settings.archive_interval;
        let (mut failures, mut due) = (Failures::default(), Instant::now());
        while self.leads_at(due) && self.source.cluster_id().is_some() {
            let now = Instant::now();
            match self.source.groups().and_then(|groups| self.source.cut(groups)) {
                Ok(cut) => {
                    due = now + (cut.blocked * INTERVAL_PER_BLOCKED).clamp(interval, 2 * interval);
                    due = due.max(Instant::now() + cut.blocked.min(BLOCKED_MAX) * REST_PER_BLOCKED);
                    self.source.queue(cut);
                    points.unpark();
                    failures.clear();
                }
                Err(error) => {
                    failures.record(&Error::msg(error), now, self.archive.root.location());
                    let blocked = now.elapsed().min(BLOCKED_MAX);
                    let rest = blocked * (failures.count - 1).min(REST_PER_BLOCKED);
                    due = Instant::now() + rest.max(failures.backoff(interval));
                }
            }
            self.source.report("cuts", failures.problem.clone());
        }
        self.source.report("cuts", None);
    }

    fn store_points(&self) {
        let (mut chain, mut failures, mut due) = (None, Failures::default(), Instant::now());
        while self.leads_at(due) {
            let now = Instant::now();
            match self.step(&mut chain, &mut failures) {
                Ok(true) => failures.clear(),
                Ok(false) => thread::park_timeout(POLL_INTERVAL),
                Err(error) => {
                    failures.record(&error, now, self.archive.root.location());
                    if failures.began.get_or_insert(now).elapsed() >= BACKUP_PATIENCE {
                        failures.problem.iter().for_each(|it| self.source.fail_backups(it));
                    }
                    due = Instant::now() + failures.backoff(self.settings.archive_interval);
                }
            }
            self.source.report("points", failures.problem.clone());
        }
        for part in ["points", chain::FULL_BACKUPS, owner::OWNER] {
            self.source.report(part, None);
        }
    }

    fn step(&self, chain: &mut Option<Chain>, failures: &mut Failures) -> Result<bool> {
        let starts_over = failures.discontinuities >= DISCONTINUITIES_MAX;
        if let Some(chain) = chain.as_mut().filter(|_| !starts_over) {
            return chain.extend(failures.count > 0);
        }
        let files = self.archive.files()?;
        let tip = if starts_over { None } else { files.find_tip()? };
        failures.discontinuities = 0;
        tracing::info!(target: LOG_TARGET, "archiving to {}", files.folder.location());
        chain.insert(Chain::new(files, self.settings.clone(), tip)).extend(false)
    }
}

impl Failures {
    fn clear(&mut self) {
        if std::mem::take(self).problem.is_some() {
            tracing::info!(target: LOG_TARGET, "archiving works again");
        }
    }

    fn backoff(&self, interval: Duration) -> Duration {
        interval * self.count.min(8) / 8
    }

    fn record(&mut self, error: &Error, began: Instant, location: &str) {
        self.count = self.count.saturating_add(1);
        self.discontinuities += u32::from(error.is::<Discontinuity>());
        let due = self.warning_due.get_or_insert(began + WARNING_DELAY);
        if self.discontinuities >= DISCONTINUITIES_MAX {
            tracing::warn!(target: LOG_TARGET, "the archive has a gap until the next full backup: {error:#}");
        } else if Instant::now() >= *due {
            let problem = format!("cannot archive to {location}: {error:#}");
            tracing::warn!(target: LOG_TARGET, "{problem}");
            (*due, self.problem) = (Instant::now() + WARNING_PERIOD, Some(problem));
        } else {
            tracing::debug!(target: LOG_TARGET, "no restore point was stored: {error:#}");
        }
    }
}
