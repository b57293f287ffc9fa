//! Fork and join.

use std::{panic, thread};

/// Maps each item on a thread of its own, or a single item on this thread.
pub(crate) fn map<I: Send, T: Send>(
    items: impl IntoIterator<Item = I, IntoIter: ExactSizeIterator>,
    work: impl Fn(I) -> T + Sync,
) -> Vec<T> {
    let (items, work) = (items.into_iter(), &work);
    if items.len() == 1 {
        return items.map(work).collect();
    }
    thread::scope(|scope| {
        let handles: Vec<_> = items.map(|item| scope.spawn(move || work(item))).collect();
        let joined = handles.into_iter().map(thread::ScopedJoinHandle::join);
        joined.map(|result| result.unwrap_or_else(|it| panic::resume_unwind(it))).collect()
    })
}
