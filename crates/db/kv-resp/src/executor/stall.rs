//! Keeps a long command of one group from delaying the jobs of other groups.
//!
//! A round that waits for such a group splits: the jobs that need it continue as slow ones.

use std::pin::Pin;
use std::time::Duration;

use kv_node::api::{Freshness, ReplySender};
use tokio::time::timeout;

use super::declared::for_each_key;
use super::job::{Job, Outcome};

/// A group is stalled if it applies a long command both before and after a wait of this length.
const STALL_TIME: Duration = Duration::from_millis(5);

/// Polls a future; `None` if it stalls first. A caller for which the check is cheap passes its
/// result in `was_busy`, and saves one wait.
pub(super) async fn unless_stalled<F: Future>(
    mut future: Pin<&mut F>,
    mut was_busy: bool,
    is_busy: impl Fn() -> bool,
) -> Option<F::Output> {
    loop {
        if let Ok(output) = timeout(STALL_TIME, future.as_mut()).await {
            return Some(output);
        }
        if core::mem::replace(&mut was_busy, is_busy()) && was_busy {
            return None;
        }
    }
}

/// Whether the group of one of a job's declared keys applies a long command.
pub(super) fn needs_busy_group(job: &Job) -> bool {
    let (reads, mut is_busy) = (job.frontend.handle.database().reads(Freshness::Any), false);
    for_each_key(&job.frontend, &job.work, &mut |key| is_busy |= reads.is_busy(Some(key)));
    is_busy
}

/// Answers a committed job before the end of its round, whose own answer then has no receiver.
/// Messages are published in the order of the rounds, so a job with any must wait.
pub(super) fn answer_early(job: &mut Job, outcome: &mut Outcome) {
    if outcome.messages.is_empty() {
        job.state.needs.keys.clear();
        let done = core::mem::replace(&mut job.done, ReplySender::channel().0);
        done.send(Ok(core::mem::take(outcome)));
    }
}
