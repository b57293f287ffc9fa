//! The settings of continuous archiving.

use std::time::Duration;

use anyhow::{Context as _, Result};
use clap::Args;
use stdx::ByteSize;

use crate::backup::folder::Folder;

const PERIOD_MIN: Duration = Duration::from_millis(10);
const PERIOD_MAX: Duration = Duration::from_hours(100 * 365 * 24);

#[derive(Args, Clone, Debug)]
pub(crate) struct ArchiveSettings {
    #[arg(
        long,
        env = "KONTIKI_ARCHIVE",
        value_name = "DIR|URL",
        help = "Archive continuously for `kontiki restore --to`: to a directory that all nodes \
                share, or to s3://bucket/folder, gs:// or az://. Use the same archive settings on \
                every node [default: off]"
    )]
    archive: Option<String>,
    /// How far back the archive can be restored, such as 36h or 30d
    #[arg(long, env = "KONTIKI_ARCHIVE_RETENTION", default_value = "7d", value_parser = period, value_name = "DURATION")]
    pub(super) archive_retention: Duration,
    /// Interval between the archive's restore points
    #[arg(long, env = "KONTIKI_ARCHIVE_INTERVAL", default_value = "2s", value_parser = period, value_name = "DURATION")]
    pub(super) archive_interval: Duration,
    /// Longest interval between the archive's full backups
    #[arg(long, env = "KONTIKI_ARCHIVE_FULL_INTERVAL", default_value = "1d", value_parser = period, value_name = "DURATION")]
    pub(super) archive_full_interval: Duration,
    /// Log that a node retains while the archive is unreachable. Beyond it the archive gets a gap
    #[arg(long, env = "KONTIKI_ARCHIVE_BACKLOG", default_value = "1GiB", value_name = "SIZE")]
    pub(super) archive_backlog: ByteSize,
}

impl ArchiveSettings {
    /// Checks the location's syntax. An unreachable store must not keep a node from starting.
    pub(crate) fn check(&self) -> Result<()> {
        self.folder().map(drop)
    }

    pub(super) fn folder(&self) -> Result<Option<Folder>> {
        self.archive.as_deref().map(Folder::new).transpose().context("--archive is invalid")
    }
}

/// Parses a duration, which may also be in days.
pub(in crate::backup) fn period(text: &str) -> Result<Duration, String> {
    let parsed = match text.strip_suffix('d') {
        Some(days) => stdx::duration::parse(&format!("{days}h")).map(|it| it.saturating_mul(24)),
        None => stdx::duration::parse(text),
    };
    let valid = parsed.ok().filter(|it| (PERIOD_MIN..=PERIOD_MAX).contains(it));
    valid.ok_or_else(|| "write a duration from 10ms to 100 years, such as 2s, 6h or 7d".to_owned())
}
