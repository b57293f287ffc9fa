//! Detects a second cluster that writes to this archive, such as a clone from a disk snapshot.
//!
//! A clone has the cluster's id, and no listing is quick enough to find its points soon. So each
//! archiver keeps a random token in one file, and sees another one's token there. Neither stops,
//! because neither can know that it is the clone: a restore keeps their histories apart.

use std::time::{Duration, Instant};

use anyhow::Result;

use super::LOG_TARGET;
use super::files::Files;

/// The file, and the name under which the problem is reported.
pub(super) const OWNER: &str = "archiver.owner";

/// The file is checked once in this many intervals.
const CHECK_INTERVALS: u32 = 5;

/// A deposed archiver may replace the token once, and never this often in a row.
const REPLACEMENTS_MIN: u32 = 2;

/// The problem is over after this many checks without a replacement.
const QUIET_CHECKS: u32 = 5;

pub(super) struct Owner {
    token: String,
    is_written: bool,
    replacements: u32,
    quiet_checks: u32,
    due: Instant,
}

impl Owner {
    pub(super) fn new() -> Self {
        let token = format!("{:016x}\n", stdx::random_id());
        Self { token, is_written: false, replacements: 0, quiet_checks: 0, due: Instant::now() }
    }

    /// Checks and renews the token, if that is due.
    pub(super) fn check(&mut self, files: &Files, interval: Duration) -> Result<()> {
        if Instant::now() < self.due {
            return Ok(());
        }
        self.due = Instant::now() + interval * CHECK_INTERVALS;
        let found = files.folder.read(OWNER, self.token.len() as u64)?;
        if found.as_deref() == Some(self.token.as_bytes()) {
            self.quiet_checks += 1;
            if self.quiet_checks == QUIET_CHECKS {
                self.replacements = 0;
                files.source.report(OWNER, None);
            }
            return Ok(());
        }
        if self.is_written && found.is_some() {
            (self.replacements, self.quiet_checks) = (self.replacements.saturating_add(1), 0);
            if self.replacements == REPLACEMENTS_MIN {
                let problem = format!(
                    "another cluster with this id archives to {}: stop the clone, or give it another \
                     --archive",
                    files.folder.location()
                );
                tracing::warn!(target: LOG_TARGET, "{problem}");
                files.source.report(OWNER, Some(problem));
            }
        }
        files.folder.write(OWNER, self.token.clone().into_bytes())?;
        self.is_written = true;
        Ok(())
    }
}
