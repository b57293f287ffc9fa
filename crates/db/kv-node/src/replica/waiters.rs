//! The registry of clients that wait for effects of one group, and the delivery to their queues.
//!
//! The engine passes every entry's [`Effects`] to [`Waiters::deliver`], on the Raft thread. Rare
//! effects, such as lock grants, are pushed at once. Key changes are matched by one task, which
//! reads them from the engine's history, so that waiters never slow down apply. It looks at every
//! change once, however many waiters there are.

use core::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use core::time::Duration;
use std::collections::{BTreeMap, HashMap};
use std::hash::Hash;
use std::sync::Arc;

use bytes::Bytes;
use engine::History;
use kv_core::{Change, Effect, Effects, Passed, Revision, UnresolvedPiece};
use parking_lot::Mutex;
use push_core::Resets;
use stdx::LogIndex;
use tokio::sync::Notify;
use tokio::time::{MissedTickBehavior, interval};

use crate::replica::push::{Push, PushQueue};

/// Bytes that are read from the history at once.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

/// The least time between two deliveries of key changes. Queues that fill together are sent
/// together, which costs a busy node with many watches much less.
const ROUND: Duration = Duration::from_millis(3);

/// The waiters of one replica.
#[derive(Debug, Default)]
pub(crate) struct Waiters {
    /// The number of open watches. Without any, writes wake no task.
    pub(crate) watches: AtomicUsize,
    /// The group has left this node.
    is_closed: AtomicBool,
    has_changes: Notify,
    /// Every matching change through this revision has been pushed.
    delivered: AtomicU64,
    /// Separate locks, so that the Raft thread never waits for the matching of keys.
    prefixes: Mutex<Prefixes>,
    locks: Mutex<Queues<Passed>>,
    pub(crate) resets: Mutex<Resets>,
}

/// A queue's entry in the registry, which is removed when this is dropped.
#[derive(Debug)]
pub(crate) struct Registration {
    waiters: Arc<Waiters>,
    interest: Interest,
    pub(crate) queue: Arc<PushQueue>,
}

#[derive(Debug)]
enum Interest {
    Prefix(Bytes),
    Lock(Passed),
}

type Queues<K> = HashMap<K, Vec<Arc<PushQueue>>>;

#[derive(Debug, Default)]
struct Prefixes {
    /// The first revision that has not been matched.
    next: LogIndex,
    queues: Queues<Bytes>,
    /// The number of registrations for each prefix length.
    lengths: BTreeMap<usize, usize>,
}

impl Waiters {
    /// The engine's subscriber.
    pub(crate) fn deliver(&self, effects: &Effects) {
        self.resets.lock().record(effects);
        if self.watches.load(Ordering::SeqCst) > 0 {
            self.has_changes.notify_one();
        }
        for effect in effects.events() {
            match effect {
                Effect::LockGranted(grant) => {
                    let locks = self.locks.lock();
                    for queue in locks.get(grant).into_iter().flatten() {
                        queue.push(Push::LockGranted(grant.clone()));
                    }
                }
                Effect::Reset => all(&self.locks.lock()).for_each(|it| it.push(Push::Reset)),
                // Watches find resets and migrations in the history.
                _ => {}
            }
        }
    }

    /// Pushes key changes to their waiters. Never returns.
    pub(crate) async fn deliver_changes(&self, history: &History) {
        let mut rounds = interval(ROUND);
        // After a quiet period the next change is delivered at once.
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.has_changes.notified().await;
            rounds.tick().await;
            while self.deliver_revisions(history) {
                tokio::task::yield_now().await;
            }
        }
    }

    /// Returns whether more changes may be waiting.
    pub(crate) fn deliver_revisions(&self, history: &History) -> bool {
        let mut prefixes = self.prefixes.lock();
        if prefixes.queues.is_empty() {
            return false;
        }
        let unresolved = history.unresolved_since(prefixes.next, CHUNK_BYTES);
        let lacks_values = unresolved.as_ref().is_ok_and(UnresolvedPiece::lacks_values);
        let piece = match unresolved.and_then(|piece| piece.resolve_under(None)) {
            Ok(piece) => piece,
            Err(gone) => {
                // Each watch finds out from the history whether it has missed anything.
                all(&prefixes.queues).for_each(|queue| queue.overflow());
                prefixes.next = gone.first;
                return true;
            }
        };
        for revision in &piece.revisions {
            // Building a value is slow, so a watch that needs one reads the history itself.
            prefixes.visit_matches(revision, |queue| match lacks_values {
                true => queue.overflow(),
                false => queue.push_revision(revision),
            });
        }
        prefixes.next = prefixes.next.max(piece.through.next());
        self.delivered.store(piece.through.get(), Ordering::Release);
        !piece.revisions.is_empty()
    }

    /// Registers for the grant of a lock to an owner, and for resets.
    pub(crate) fn on_grant(self: &Arc<Self>, grant: Passed, queue: Arc<PushQueue>) -> Registration {
        let mut locks = self.locks.lock();
        let queues = locks.entry(grant.clone()).or_default();
        queues.push(Arc::clone(&queue));
        Registration { waiters: Arc::clone(self), interest: Interest::Lock(grant), queue }
    }

    /// Registers for the revisions from `next` on that change keys with a prefix. `None` if
    /// delivery is past `next`: the caller reads the history first.
    pub(crate) fn on_changes(
        self: &Arc<Self>,
        (prefix, next): (&Bytes, LogIndex),
        history: &History,
        queue: Arc<PushQueue>,
    ) -> Option<Registration> {
        let mut prefixes = self.prefixes.lock();
        if prefixes.queues.is_empty() {
            prefixes.next = next.min(history.next());
            let delivered = prefixes.next.get().saturating_sub(1);
            self.delivered.store(delivered, Ordering::Release);
        }
        if prefixes.next > next {
            return None;
        }
        let queues = prefixes.queues.entry(prefix.clone()).or_default();
        queues.push(Arc::clone(&queue));
        *prefixes.lengths.entry(prefix.len()).or_default() += 1;
        // Entries may have been applied since the caller read the history.
        self.has_changes.notify_one();
        Some(Registration {
            waiters: Arc::clone(self),
            interest: Interest::Prefix(prefix.clone()),
            queue,
        })
    }

    /// The revision through which every matching change has been pushed.
    pub(crate) fn delivered(&self) -> LogIndex {
        LogIndex::new(self.delivered.load(Ordering::Acquire))
    }

    pub(crate) fn watch_count(&self) -> usize {
        self.watches.load(Ordering::Relaxed)
    }

    /// Ends all watches, because the group has left this node.
    pub(crate) fn close(&self) {
        self.is_closed.store(true, Ordering::SeqCst);
        all(&self.prefixes.lock().queues).for_each(|queue| queue.overflow());
    }

    pub(crate) fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::SeqCst)
    }
}

impl Prefixes {
    fn visit_matches(&self, revision: &Revision, visit: impl Fn(&PushQueue)) {
        let push = |queue: &Arc<PushQueue>| visit(queue);
        // Also if it has only keyspace events, such as those of a script with no net change.
        let of_all_keys = self.queues.get(&b""[..]);
        of_all_keys.into_iter().flatten().for_each(push);
        for change in Change::all(&revision.changes) {
            let Some(key) = change.key() else {
                return all(&self.queues).for_each(push);
            };
            for (&length, _) in self.lengths.range(..=key.len()) {
                let queues = self.queues.get(&key[..length]);
                queues.into_iter().flatten().for_each(push);
            }
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        match &self.interest {
            Interest::Lock(grant) => remove(&mut self.waiters.locks.lock(), grant, &self.queue),
            Interest::Prefix(prefix) => {
                let mut prefixes = self.waiters.prefixes.lock();
                remove(&mut prefixes.queues, prefix, &self.queue);
                match prefixes.lengths.remove(&prefix.len()) {
                    Some(count) if count > 1 => prefixes.lengths.insert(prefix.len(), count - 1),
                    _ => None,
                };
            }
        }
    }
}

fn all<K>(queues: &Queues<K>) -> impl Iterator<Item = &Arc<PushQueue>> {
    queues.values().flatten()
}

/// Removes one registration of a queue.
fn remove<K: Eq + Hash>(queues: &mut Queues<K>, key: &K, queue: &Arc<PushQueue>) {
    let Some(registered) = queues.get_mut(key) else {
        return;
    };
    if let Some(at) = registered.iter().position(|it| Arc::ptr_eq(it, queue)) {
        registered.swap_remove(at);
    }
    if registered.is_empty() {
        queues.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use bytes::BytesMut;
    use engine::{Engine, MemoryEngine};
    use kv_core::{Batch, Claimant, Command, LockCommand, begin_payload};
    use stdx::Term;

    use super::*;
    use crate::replica::push::PushLimits;

    fn apply(engine: &MemoryEngine, batch: &Batch) {
        let mut payload = BytesMut::new();
        begin_payload(&mut payload, 1);
        payload.extend_from_slice(batch.bytes());
        let index = engine.applied().next();
        engine.apply(index, Term::new(1), &payload, None).unwrap();
    }

    #[test]
    fn effects_reach_only_their_waiters_and_registrations_leave_nothing() {
        let (engine, waiters) = (MemoryEngine::new(), Arc::<Waiters>::default());
        let subscriber = Arc::clone(&waiters);
        engine.subscribe(Box::new(move |effects| subscriber.deliver(effects)));
        let queue = || PushQueue::new(PushLimits::CALL);
        let grant = |owner: &[u8]| Passed { name: b"lock"[..].into(), owner: owner.into() };
        let locks = [b"b", b"c"].map(|owner| waiters.on_grant(grant(owner), queue()));
        let watches = ["k", "x"].map(|prefix| {
            let from = (&Bytes::from(prefix), LogIndex::new(1));
            waiters.on_changes(from, engine.history(), queue()).unwrap()
        });
        let (name, mut batch) = (b"lock", Batch::new());
        for owner in [b"a", b"b", b"c"] {
            batch.push(&Command::Lock(LockCommand::Acquire {
                name,
                owner,
                ttl_ms: 100,
                wait_ms: 100,
            }));
        }
        let who = Claimant::Owner(b"a");
        batch.push(&Command::Lock(LockCommand::Release { name, who }));
        batch.put(b"k1", b"");
        batch.put(b"k2", b"");
        apply(&engine, &batch);
        while waiters.deliver_revisions(engine.history()) {}
        let taken = |it: &Registration| Vec::from(it.queue.take().unwrap());
        assert_eq!(taken(&locks[0]), [Push::LockGranted(grant(b"b"))]);
        assert!(matches!(&taken(&watches[0])[..], [Push::Revision(_)]));
        assert_eq!((taken(&locks[1]), taken(&watches[1])), (vec![], vec![]));

        engine.install(&mut engine.snapshot().unwrap()).unwrap();
        assert_eq!(taken(&locks[1]), [Push::Reset]);
        drop((locks, watches));
        let prefixes = waiters.prefixes.lock();
        assert!(prefixes.queues.is_empty() && prefixes.lengths.is_empty());
        assert!(waiters.locks.lock().is_empty());
    }
}
