//! Continuous archiving: a thread of every node, which works while it leads the home group.
//!
//! See [`backup::archive`] for the files, and why archivers need no lock.

mod chain;
mod files;
pub(crate) mod settings;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use backup::About;
use kv::api::{ArchiveSource, Handle};

use super::folder::Folder;
use chain::{Chain, LOG_TARGET};
use files::{Discontinuity, Files};
use settings::ArchiveSettings;

/// The longest time between two checks of the leadership.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The interval grows, at most to twice its length, to stay this much longer than a write barrier.
const INTERVAL_PER_BARRIER: u32 = 50;
/// Whatever the interval, writes then run for this multiple of the barrier, or they could starve.
const PAUSE_PER_BARRIER: u32 = 4;
/// The part of an attempt that can have blocked writes: by default a barrier then expires.
const BARRIER_MAX: Duration = Duration::from_secs(1);
/// A chain is given up after this many discontinuities. One may be due to a node's restart.
const DISCONTINUITIES_MAX: u32 = 5;
/// Failures are logged once they have outlasted an election, and then once per period.
const WARNING_DELAY: Duration = Duration::from_secs(3);
const WARNING_PERIOD: Duration = Duration::from_secs(60);

/// Starts the archiver, if the node has an archive. It ends with the process.
pub(crate) fn start(handle: &Handle, settings: ArchiveSettings) -> Result<Option<ArchiveSource>> {
    let Some(root) = settings.folder()? else { return Ok(None) };
    let source = handle.admin().archive_source(settings.archive_backlog);
    let node = handle.monitor().node_id().get();
    let archiver = Archiver { source: source.clone(), root, settings, node };
    let spawned = thread::Builder::new().name("archive".to_owned()).spawn(move || archiver.run());
    spawned.context("cannot start the archiver")?;
    Ok(Some(source))
}

struct Archiver {
    source: ArchiveSource,
    root: Folder,
    settings: ArchiveSettings,
    node: u64,
}

/// The failures since the last stored point.
#[derive(Default)]
struct Failures {
    count: u32,
    discontinuities: u32,
    warning_due: Option<Instant>,
    was_logged: bool,
}

impl Archiver {
    fn run(&self) {
        loop {
            self.lead();
            thread::sleep(POLL_INTERVAL);
        }
    }

    /// Archives for as long as this node leads.
    fn lead(&self) {
        let interval = self.settings.archive_interval;
        let (mut chain, mut failures, mut due) = (None, Failures::default(), Instant::now());
        while self.source.is_leader() {
            let now = Instant::now();
            if now < due && !chain.as_ref().is_some_and(Chain::is_starting) {
                thread::sleep(POLL_INTERVAL.min(due - now));
                continue;
            }
            match self.step(&mut chain, &mut failures) {
                Ok(blocked) => {
                    due = now + (blocked * INTERVAL_PER_BARRIER).clamp(interval, 2 * interval);
                    due = due.max(Instant::now() + blocked.min(BARRIER_MAX) * PAUSE_PER_BARRIER);
                    if std::mem::take(&mut failures).was_logged {
                        tracing::info!(target: LOG_TARGET, "archiving works again");
                    }
                }
                Err(error) => {
                    failures.record(&error, now, self.root.location());
                    let blocked = now.elapsed().min(BARRIER_MAX);
                    let pause = blocked * (failures.count - 1).min(PAUSE_PER_BARRIER);
                    due = Instant::now() + pause.max(interval * failures.count.min(8) / 8);
                }
            }
        }
    }

    fn step(&self, chain: &mut Option<Chain>, failures: &mut Failures) -> Result<Duration> {
        let starts_over = failures.discontinuities >= DISCONTINUITIES_MAX;
        if let Some(chain) = chain.as_mut().filter(|_| !starts_over) {
            return chain.extend(failures.count > 0);
        }
        let id = self.source.cluster_id().context("it needs feature level 11 on every node")?;
        let (cluster, release) = (format!("{id:016x}"), crate::VERSION.to_owned());
        let folder = Folder::new(&self.root.path(&cluster))?;
        let about = About { cluster, node: self.node, made_ms: 0, release };
        let files = Files { source: self.source.clone(), folder, about };
        let tip = if starts_over { None } else { files.find_tip()? };
        failures.discontinuities = 0;
        tracing::info!(target: LOG_TARGET, "archiving to {}", files.folder.location());
        chain.insert(Chain::new(files, self.settings.clone(), tip)).extend(false)
    }
}

impl Failures {
    fn record(&mut self, error: &anyhow::Error, began: Instant, location: &str) {
        self.count = self.count.saturating_add(1);
        self.discontinuities += u32::from(error.is::<Discontinuity>());
        let due = self.warning_due.get_or_insert(began + WARNING_DELAY);
        if self.discontinuities >= DISCONTINUITIES_MAX {
            tracing::warn!(target: LOG_TARGET, "the archive has a gap until the next full backup: {error:#}");
        } else if Instant::now() >= *due {
            (*due, self.was_logged) = (Instant::now() + WARNING_PERIOD, true);
            tracing::warn!(target: LOG_TARGET, "cannot archive to {location}: {error:#}");
        } else {
            tracing::debug!(target: LOG_TARGET, "no restore point was stored: {error:#}");
        }
    }
}
