//! Makes a panic in one of a node's lasting tasks fatal to the node.
//!
//! The runtime would only drop the task, and the node would go on serving without its eviction, its
//! shard maintenance or a link.

use core::future::{Future, poll_fn};
use core::panic::AssertUnwindSafe;
use core::pin::pin;
use core::task::Poll;
use std::panic::catch_unwind;

/// Runs a task. If it panics, this passes the reason to `fail`, and returns `None`.
pub(crate) async fn supervised<T>(
    name: &'static str,
    task: impl Future<Output = T>,
    fail: impl FnOnce(&str),
) -> Option<T> {
    let mut task = pin!(task);
    // Unwind safety: the node stops, so no state that the task touched is used again.
    let outcome =
        poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context))) {
            Ok(poll) => poll.map(Some),
            Err(_) => Poll::Ready(None),
        });
    let outcome = outcome.await;
    if outcome.is_none() {
        fail(&format!("the task for {name} panicked"));
    }
    outcome
}
