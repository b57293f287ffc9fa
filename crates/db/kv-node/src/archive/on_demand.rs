//! The full backups that clients have asked the archiver for.
//!
//! A client's node repeats its request, with the date of the first one, to whichever node is the
//! archiver. So the archiver keeps no queue, and a request outlasts a change of leader.

use crate::archive::request::{ArchivedBackup, BackupProgress};

#[derive(Debug, Default)]
pub(super) struct OnDemand {
    /// The date of the latest request.
    asked_ms: u64,
    /// The time at which the latest full backup began, and how to restore it.
    done: Option<(u64, ArchivedBackup)>,
    /// The requests up to this date have failed, for this reason.
    failed: Option<(u64, String)>,
}

impl OnDemand {
    /// Asks for a full backup that begins after a date, or after `now_ms` if that is earlier.
    pub(super) fn ask(&mut self, asked_ms: u64, now_ms: u64) -> BackupProgress {
        // After the clock was set back, an old backup would seem to follow a new request.
        self.done.take_if(|(began_ms, _)| now_ms < *began_ms && *began_ms <= asked_ms);
        let asked_ms = asked_ms.min(now_ms);
        self.asked_ms = self.asked_ms.max(asked_ms);
        self.progress(asked_ms)
    }

    /// The date after which a full backup must begin, if a request waits for one.
    pub(super) fn wanted_after(&mut self, now_ms: u64) -> Option<u64> {
        // The clock may have been set back.
        self.asked_ms = self.asked_ms.min(now_ms);
        let is_pending = matches!(self.progress(self.asked_ms), BackupProgress::Pending { .. });
        (self.asked_ms > 0 && is_pending).then_some(self.asked_ms)
    }

    pub(super) fn complete(&mut self, began_ms: u64, backup: ArchivedBackup) {
        self.done = Some((began_ms, backup));
    }

    /// Fails the requests that wait.
    pub(super) fn fail(&mut self, reason: &str) {
        self.failed = Some((self.asked_ms, reason.to_owned()));
    }

    fn progress(&self, asked_ms: u64) -> BackupProgress {
        match (&self.done, &self.failed) {
            (Some((began_ms, backup)), _) if asked_ms < *began_ms => {
                BackupProgress::Done(backup.clone())
            }
            (_, Some((until_ms, reason))) if asked_ms <= *until_ms => {
                BackupProgress::Failed(reason.clone())
            }
            _ => BackupProgress::Pending { asked_ms },
        }
    }
}
