//! Takes and releases key reservations, which the groups' leaders keep outside the log.
//!
//! Reservations and the locks of two-phase commit cannot deadlock. Both are taken in the order of
//! the groups, a coordinator that waits for a reservation holds no lock, and one that prepares
//! never waits for a reservation: it is refused, or has priority because it holds some itself.

use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use kv_core::overlay::OptimisticCommand;
use kv_core::{Batch, Command, Transaction, hash_slot};
use stdx::GroupId;

use super::Coordinator;
use crate::join::join_all;

/// The limits on the number and size of the keys that a transaction reserves. It has priority on
/// its other keys too.
const KEYS_MAX: usize = 4_096;
const KEY_BYTES_MAX: usize = 1 << 20;

/// Keys, by the group that is asked to reserve them. A reservation stays there if its slot migrates,
/// so it must be released there too.
pub(super) struct Reserved<'a>(BTreeMap<GroupId, Vec<&'a [u8]>>);

impl<'a> Reserved<'a> {
    /// Assigns keys to the groups that own them now.
    pub(super) fn of(coordinator: &impl Coordinator, keys: &[&'a [u8]]) -> Self {
        let mut groups = BTreeMap::<_, Vec<_>>::new();
        for &key in keys {
            groups.entry(owner(coordinator, key)).or_default().push(key);
        }
        Self(groups)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) async fn take<C: Coordinator>(
        &self,
        coordinator: &C,
        duration: Duration,
    ) -> Result<(), C::Error> {
        let for_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        for (&group, keys) in &self.0 {
            let (mut batch, keys) = (Batch::new(), keys.clone());
            let reserve = OptimisticCommand::Reserve { keys, for_ms };
            batch.push(&Command::Optimistic(reserve));
            coordinator.ask(group, batch).await?;
        }
        Ok(())
    }

    /// It is never repeated, since that could end the reservations of the next owner: if a group
    /// does not answer, they expire.
    pub(super) async fn release<C: Coordinator>(self, coordinator: &C) {
        let mut asked = Vec::new();
        for (group, keys) in self.0 {
            let mut batch = Batch::new();
            for key in keys {
                batch.push(&Command::Optimistic(OptimisticCommand::Release { key }));
            }
            asked.push(async move { drop(coordinator.ask(group, batch).await) });
        }
        join_all(asked).await;
    }

    /// The keys that now belong to another group.
    fn migrated(mut self, coordinator: &impl Coordinator) -> Self {
        self.0.retain(|group, keys| {
            keys.retain(|key| owner(coordinator, key) != *group);
            !keys.is_empty()
        });
        self
    }
}

fn owner(coordinator: &impl Coordinator, key: &[u8]) -> GroupId {
    coordinator.holder(hash_slot(key), 0)
}

/// Makes the leaders of some keys delay other writes to them, until [`release_keys`] or for
/// `duration`. Returns once all earlier writes to them are committed or prepared.
///
/// A key that has migrated meanwhile is released again, because the caller could not reach its
/// reservation any more.
///
/// # Errors
///
/// When a group does not answer. The caller still releases the keys.
pub async fn reserve_keys<C: Coordinator>(
    coordinator: &C,
    keys: &[&[u8]],
    duration: Duration,
) -> Result<(), C::Error> {
    let reserved = Reserved::of(coordinator, keys);
    let taken = reserved.take(coordinator, duration).await;
    reserved.migrated(coordinator).release(coordinator).await;
    taken
}

/// Postpones the expiry of reserved keys until at least `duration` from now. A group that does not
/// answer, or refuses because of a lock or a migration, is skipped: the commit still compares
/// versions.
pub async fn postpone_keys<C: Coordinator>(coordinator: &C, keys: &[&[u8]], duration: Duration) {
    let for_ms = u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
    let groups = Reserved::of(coordinator, keys).0.into_iter();
    let asked = groups.map(|(group, keys)| {
        let mut batch = Batch::new();
        batch.push(&OptimisticCommand::priority());
        batch.push(&Command::Optimistic(OptimisticCommand::Postpone { keys, for_ms }));
        async move { drop(coordinator.ask(group, batch).await) }
    });
    join_all(asked.collect::<Vec<_>>()).await;
}

/// Ends reservations. Those of a group that does not answer expire.
pub async fn release_keys<C: Coordinator>(coordinator: &C, keys: &[&[u8]]) {
    Reserved::of(coordinator, keys).release(coordinator).await;
}

/// The keys that the sender of a transaction has reserved for it.
pub(super) fn held_for<'a>(transaction: &Transaction<'a>) -> Vec<&'a [u8]> {
    let keys = transaction.then.iter().filter_map(|command| match command {
        Command::Optimistic(OptimisticCommand::Release { key }) => Some(*key),
        _ => None,
    });
    keys.collect()
}

/// The keys to reserve for a transaction that was refused.
pub(super) fn needed_by<'a>(transaction: &Transaction<'a>) -> Vec<&'a [u8]> {
    let (mut keys, mut bytes) = (BTreeSet::new(), 0);
    for command in transaction.commands() {
        command.for_each_key(&mut |key| {
            if keys.len() < KEYS_MAX && bytes < KEY_BYTES_MAX && keys.insert(key) {
                bytes += key.len();
            }
        });
    }
    keys.into_iter().collect()
}
