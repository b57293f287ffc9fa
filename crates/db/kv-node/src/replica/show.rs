//! Human-readable output of a group: the trace, and the commit marker of a text log.

use stdx::LogIndex;

use crate::config::LogFormat;
use crate::replica::group::Shell;
use crate::replica::log_writer::Job;
use crate::trace::Record;

impl Shell {
    /// Queues a record for the trace, if there is one.
    pub(crate) fn note(&mut self, record: impl FnOnce() -> Option<Record>) {
        if self.replica.node.trace.is_some() {
            self.notes.extend(record());
        }
    }

    /// The job that shows a new commit index in a text log, if one is needed.
    pub(crate) fn commit_to_show(&mut self, commit: LogIndex) -> Option<Job> {
        if self.replica.node.config.log_format == LogFormat::Binary || commit == self.commit_shown {
            return None;
        }
        self.commit_shown = commit;
        Some(Job::ShowCommit(self.replica.group, commit))
    }
}
