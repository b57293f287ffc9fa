//! Locks for a script that would outlast a reservation: its staged transaction opens before it runs.
//!
//! A script that lists keys locks the whole keyspace. If a group drops the locks, the commit fails.

use core::fmt;
use std::collections::BTreeMap;
use std::sync::Arc;

use kv_core::staging::Tail;
use kv_core::{Batch, Command, Compare, Reply, ShardRead, SlotSet};
use stdx::GroupId;

use super::attempt;
use super::footprint::Footprint;
use super::session::{Session, Terms};
use crate::cross_shard::{Coordinator, RETRY, is_moving, merge};
use crate::join::join_all;

/// An open staged transaction that has locked some keys.
pub struct KeyLocks<'a, C> {
    session: Session<'a, C>,
    footprint: Footprint,
    holder: LockHolder,
}

/// Lets reads pass the [`KeyLocks`] of their own transaction.
#[derive(Clone, Debug)]
pub struct LockHolder {
    id: Arc<[u8]>,
    /// The slots of each group, if the whole keyspace is locked.
    keyspace: Option<Arc<BTreeMap<GroupId, SlotSet>>>,
}

impl<'a, C: Coordinator> KeyLocks<'a, C> {
    /// Locks keys; `None` if that fails. The commit may use any other key of their groups.
    pub async fn take(coordinator: &'a C, keys: &[&[u8]]) -> Option<Self> {
        Self::acquire(coordinator, keys.first()?, keys, Footprint::of_keys(keys)).await
    }

    /// Locks all slots; `None` if that fails.
    pub async fn take_keyspace(coordinator: &'a C) -> Option<Self> {
        Self::acquire(coordinator, &[], &[], Footprint::of_keyspace()).await
    }

    /// The slot of `decider` gets the decision.
    async fn acquire(
        coordinator: &'a C,
        decider: &[u8],
        keys: &[&[u8]],
        needed: Footprint,
    ) -> Option<Self> {
        let (limits, terms) = (coordinator.staging_limits(), Terms::plain(decider));
        let anchors: Vec<_> = keys.iter().copied().map(Compare::anchor).collect();
        let (mut backoff, mut attempts) = (coordinator.patience(), 0);
        loop {
            let footprint = needed.whole_groups(coordinator.known()?.at(attempts));
            let mut session = Session::new(coordinator, limits, terms, &footprint, attempts)?;
            let keyspace = needed.is_keyspace_wide.then(|| Arc::new(session.unopened.clone()));
            let holder = LockHolder { id: session.id[..].into(), keyspace };
            let locked = match session.open().await {
                Ok(()) => session.compare(&anchors).await,
                Err(abort) => Err(abort),
            };
            let Err(abort) = locked else { return Some(Self { session, footprint, holder }) };
            let may_retry = session.abort(abort).await.is_ok_and(|it| is_moving(&it));
            if !may_retry || !coordinator.wait_for_keys(&mut backoff).await {
                return None;
            }
            attempts += 1;
        }
    }

    /// What reads of the locked keys need.
    #[must_use]
    pub fn holder(&self) -> LockHolder {
        self.holder.clone()
    }

    /// Has a commit under the keyspace lock admitted on a full disk. A refusal would end the lock,
    /// and no other commit can tell whether a listing is still current.
    pub const fn waive_space(&mut self) {
        self.session.waives_space = self.holder.has_keyspace();
    }

    /// The groups, and the step that each must get within every [`crate::STAGED_IDLE_MAX`].
    #[must_use]
    pub fn renewal(&self) -> (Vec<GroupId>, Batch) {
        (self.session.groups(), self.session.renewal())
    }

    /// Makes one attempt at a transaction without tokens, and unlocks the keys. `None` if it needs
    /// other groups or cannot be divided, and nothing ran.
    pub async fn commit(self, head: &Batch, tail: &dyn Tail) -> Option<Result<Reply, C::Error>> {
        let command = head.each().next().map(|(command, _)| command).filter(|command| {
            Footprint::of(command, Some(tail)).is_some_and(|it| self.footprint.covers(&it))
        });
        let Some(command) = command else {
            self.release().await;
            return None;
        };
        Some(attempt(self.session, &command, Some(tail)).await.or_else(|abort| abort))
    }

    /// Unlocks the keys. A group that does not answer times out.
    pub async fn release(self) {
        drop(self.session.abort(Ok(RETRY)).await);
    }
}

impl<C> fmt::Debug for KeyLocks<'_, C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyLocks").field("id", &self.session.id).finish_non_exhaustive()
    }
}

impl LockHolder {
    /// Whether the whole keyspace is locked.
    #[must_use]
    pub const fn has_keyspace(&self) -> bool {
        self.keyspace.is_some()
    }

    /// Answers a count or `KEYS` under a lock of the keyspace. `None` if a group fails, or has lost
    /// the lock.
    pub async fn list<C: Coordinator>(&self, coordinator: &C, read: &Command<'_>) -> Option<Reply> {
        let mut asked = Vec::new();
        for (group, slots) in self.keyspace.as_deref()? {
            let (slots, reads, mut batch) = (slots.clone(), vec![read.clone()], Batch::new());
            let share = ShardRead { holder: &self.id, slots, reads, validates: None };
            batch.push(&Command::Read(Box::new(share)));
            asked.push(coordinator.ask(*group, batch));
        }
        let answers = join_all(asked).await.into_iter();
        let partials = answers.map(|answer| Self::reply(read, answer.ok()?.pop()?));
        Some(merge(read, partials.collect::<Option<_>>()?))
    }

    /// The request to its key's group for a read of an overlay.
    #[must_use]
    pub fn request<'a>(&'a self, read: &Command<'a>) -> Command<'a> {
        let reads = match read {
            Command::Transaction(it) => {
                it.compares.iter().map(Compare::read).chain(it.then.iter().cloned()).collect()
            }
            other => vec![other.clone()],
        };
        Command::Read(Box::new(ShardRead { holder: &self.id, reads, ..ShardRead::default() }))
    }

    /// The reply to a read, given that to its request. `None` if the group has no such locks.
    #[must_use]
    pub fn reply(read: &Command<'_>, answer: Reply) -> Option<Reply> {
        let Reply::Transaction(mut done) = answer else { return None };
        // After the applied index and the stamp.
        let mut replies = core::mem::take(&mut done.replies).into_iter().skip(2);
        let Command::Transaction(read) = read else { return replies.next() };
        for compare in &read.compares {
            done.succeeded &= compare.holds_for(&replies.next()?)?;
        }
        if done.succeeded {
            done.replies.extend(replies);
        }
        Some(Reply::Transaction(done))
    }
}
