//! The clients that wait for a lock at this node.

use std::collections::HashMap;
use std::sync::Arc;

use kv_core::Passed;
use parking_lot::Mutex;
use tokio::sync::Notify;

/// Those who wait for locks at this node.
#[derive(Debug, Default)]
pub(crate) struct LockWaiters(Mutex<HashMap<Passed, Vec<Arc<Notify>>>>);

/// One who waits, until it is dropped.
#[derive(Debug)]
pub(crate) struct Waiter<'w> {
    waiters: &'w LockWaiters,
    wanted: Passed,
    pub(crate) notifier: Arc<Notify>,
}

impl LockWaiters {
    /// A lock went to somebody, who may wait here.
    pub(crate) fn ring(&self, passed: &Passed) {
        let waiters = self.0.lock();
        let notifiers = waiters.get(passed);
        notifiers
            .into_iter()
            .flatten()
            .for_each(|it| it.notify_one());
    }

    pub(crate) fn join(&self, name: &[u8], owner: &[u8]) -> Waiter<'_> {
        let wanted = Passed {
            name: name.into(),
            owner: owner.into(),
        };
        let notifier = Arc::<Notify>::default();
        let mut waiters = self.0.lock();
        let notifiers = waiters.entry(wanted.clone()).or_default();
        notifiers.push(Arc::clone(&notifier));
        drop(waiters);
        Waiter {
            waiters: self,
            wanted,
            notifier,
        }
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        let mut waiters = self.waiters.0.lock();
        if let Some(notifiers) = waiters.get_mut(&self.wanted) {
            notifiers.retain(|other| !Arc::ptr_eq(other, &self.notifier));
            if notifiers.is_empty() {
                waiters.remove(&self.wanted);
            }
        }
    }
}
