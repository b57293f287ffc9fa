//! Admission of large operations. Their memory is taken from the engines' budget.
//!
//! An operation is admitted before it opens a staged transaction, and one of unknown size before any
//! of known size that it causes. So waits for memory and for locks cannot form a cycle.

use core::sync::atomic::{AtomicU64, Ordering};
use std::sync::Arc;

use stdx::ByteSize;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The permits that stand for the whole budget. Half of them exist.
const SHARES: u32 = 256;

/// What a replica needs beyond its engine's limit during a staged transaction: nothing is evicted
/// during its many checkpoints, and the allocator keeps freed chunks for a while.
const HEADROOM_MAX: ByteSize = ByteSize::mib(256);

/// The large operations of a node.
#[derive(Debug)]
pub(crate) struct LargeOperations {
    bytes: Arc<AtomicU64>,
    headroom: AtomicU64,
    sized: Arc<Semaphore>,
    growing: Arc<Semaphore>,
}

/// The memory of an admitted operation, until this is dropped.
#[derive(Debug)]
pub struct WorkingMemory {
    total: Arc<AtomicU64>,
    bytes: u64,
    _permit: OwnedSemaphorePermit,
}

impl Default for LargeOperations {
    fn default() -> Self {
        let [sized, growing] = [SHARES as usize / 2, 1].map(|it| Arc::new(Semaphore::new(it)));
        Self { bytes: Arc::default(), headroom: AtomicU64::new(0), sized, growing }
    }
}

impl LargeOperations {
    /// Waits, in arrival order, until an operation fits half of the budget or is alone.
    pub(crate) async fn admit(&self, budget: ByteSize, bytes: usize) -> WorkingMemory {
        let shares = bytes as u64 * u64::from(SHARES) / budget.get().max(1);
        let shares = u32::try_from(shares).unwrap_or(u32::MAX).min(SHARES / 2);
        let mut memory = self.acquire(&self.sized, shares).await;
        memory.grow_to(bytes);
        memory
    }

    /// Admits one operation of unknown size at a time. Two could each wait for the other's memory.
    pub(crate) async fn admit_growing(&self) -> WorkingMemory {
        self.acquire(&self.growing, 1).await
    }

    /// Reports the size of the transactions that this node's replicas stage, for any coordinator.
    pub(super) fn set_staged(&self, bytes: u64) {
        self.headroom.store(bytes.min(HEADROOM_MAX.get()), Ordering::Relaxed);
    }

    /// What they leave of a budget: at least a quarter, or other keys would all be read from disk.
    pub(super) fn left_of(&self, budget: ByteSize) -> u64 {
        let taken = self.bytes.load(Ordering::Relaxed) + self.headroom.load(Ordering::Relaxed);
        budget.get().saturating_sub(taken).max(budget.get() / 4)
    }

    async fn acquire(&self, permits: &Arc<Semaphore>, count: u32) -> WorkingMemory {
        let permit = Arc::clone(permits).acquire_many_owned(count).await;
        let permit = permit.expect("the semaphore is never closed");
        WorkingMemory { total: Arc::clone(&self.bytes), bytes: 0, _permit: permit }
    }
}

impl WorkingMemory {
    /// Reports the operation's size.
    pub fn grow_to(&mut self, bytes: usize) {
        let more = (bytes as u64).saturating_sub(self.bytes);
        self.bytes += more;
        self.total.fetch_add(more, Ordering::Relaxed);
    }
}

impl Drop for WorkingMemory {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use core::pin::pin;
    use core::task::{Context, Waker};

    use super::*;

    fn waits(admission: impl Future) -> bool {
        pin!(admission).poll(&mut Context::from_waker(Waker::noop())).is_pending()
    }

    #[test]
    fn a_replica_leaves_headroom_while_it_stages() {
        let large = LargeOperations::default();
        for (budget, staged, left) in [(256, 8, 248), (256, 512, 64), (900, 512, 644), (9, 0, 9)] {
            large.set_staged(staged << 20);
            assert_eq!(large.left_of(ByteSize::mib(budget)), ByteSize::mib(left).get());
        }
    }

    #[tokio::test]
    async fn operations_share_half_of_the_budget_and_the_engines_get_the_rest() {
        let (all, budget) = (LargeOperations::default(), ByteSize::bytes(1_000));
        let both = [all.admit(budget, 200).await, all.admit(budget, 200).await];
        let mut script = all.admit_growing().await;
        script.grow_to(100);
        assert_eq!(all.left_of(budget), 500);
        assert!(waits(all.admit(budget, 200)) && waits(all.admit_growing()));
        drop((both, script));
        let alone = all.admit(budget, 5_000).await;
        assert_eq!(all.left_of(budget), 250);
        drop(alone);
        assert_eq!(all.left_of(budget), 1_000);
    }
}
