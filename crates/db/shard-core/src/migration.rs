//! Slot migration: the steps that the source group's leader drives.
//!
//! ```text
//! source         served ------------------------------- Freeze -- frozen ---- Drop - unowned
//!                        | records, then changes                  | the rest
//! target         unowned -- Open - coming -------------------------+- Seal, Take - served
//!
//! configuration  migrating ---------------- passing ----------------------- owned by the target
//! ```
//!
//! Until cutover begins (the state *passing*), a new leader aborts the migration simply by updating
//! the configuration. After that, the target's log decides: either the entry that takes the slots
//! comes first, or one that drops them and prevents any later take. The slots are thus unavailable
//! for two commits, one in each group, and the configuration is updated afterwards.

use std::collections::BTreeSet;

use kv_core::limits::BATCH_BYTES_MAX;
use kv_core::shards::{Part, PartStep, Shift, ShiftStep};
use kv_core::{Batch, Command, Reply, ReplyError, SlotSet};
use stdx::GroupId;

use crate::configuration::{Configuration, SlotMigration};

/// The slots are frozen once at most this many changed records are left to send.
const REST_MAX: usize = 500;

/// The most catch-up rounds before the slots are frozen regardless.
const ROUNDS_MAX: usize = 100;

/// Attempts to open the slots in the target. Few, because its leader may be waiting in the same way
/// for this one to drop records.
const OPEN_ATTEMPTS: usize = 16;

/// Records deleted per entry; other commands wait meanwhile.
pub const DROPPED_MAX: u64 = 1_024;

/// The transaction id that is used to probe whether a group serves a slot.
const PROBE_ID: &[u8] = b"hand-over";

/// The environment of a migration's source leader: a node, or a simulated one.
pub trait MigrationHost: Sync {
    /// A failure that leaves the outcome unknown.
    type Error: Send;

    /// Runs commands in a group, in one log entry. They may run more than once.
    fn run(
        &self,
        group: GroupId,
        commands: Batch,
    ) -> impl Future<Output = Result<Vec<Reply>, Self::Error>> + Send;

    /// Starts tracking changes to the slots, and sends all their records as round 0. Returns false
    /// if the target refuses them.
    fn copy(
        &self,
        handover: &SlotMigration,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;

    /// The keys that changed since the last call; `None` if tracking was interrupted.
    fn changed(&self) -> Option<Vec<Box<[u8]>>>;

    /// Encodes a step with the current records of as many of `keys` as fit into an entry. Returns
    /// it with that number.
    ///
    /// # Errors
    ///
    /// When the records cannot be read.
    fn bring(&self, id: u64, round: u64, keys: &[Box<[u8]>])
    -> Result<(Batch, usize), Self::Error>;

    /// The version floors of these slots.
    fn versions_of(&self, slots: &SlotSet) -> Vec<(u16, u64)>;

    /// The step that gives the target what is known of the removed keys of these slots.
    fn sealing(&self, slots: &SlotSet) -> ShiftStep<'static> {
        ShiftStep::Seal { versions: self.versions_of(slots) }
    }

    /// Waits until this replica has applied everything that the group has acknowledged. Another
    /// node may lead it by now.
    fn catch_up(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Backs off. Returns false once the deadline has passed.
    fn wait(&self) -> impl Future<Output = bool> + Send;

    /// Applies a change to the latest configuration. Returns false if `change` returns `None`.
    fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// The outcome of a migration.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Outcome<E> {
    /// The target owns the slots; the source can delete their records.
    Moved,
    /// The migration was aborted, possibly because of this error.
    Stayed(Option<E>),
    /// The outcome is not known yet: the target must be asked again.
    Open,
}

/// Migrates slots, or resolves a passing migration that an earlier leader began.
///
/// # Errors
///
/// When the outcome is unknown. The configuration shows a later caller what is left to do.
pub async fn hand_over<H: MigrationHost>(
    host: &H,
    handover: &SlotMigration,
) -> Result<Outcome<H::Error>, H::Error> {
    let mut migration = Migration { host, handover, round: 0 };
    let id = handover.id;
    let mut reason = None;
    if !handover.passes {
        match migration.copy_and_catch_up().await {
            Ok(true) => {}
            other => {
                host.configure(|it| it.give_up_handover(id)).await?;
                return Ok(Outcome::Stayed(other.err()));
            }
        }
        if !host.configure(|it| it.pass_handover(id)).await? {
            return Ok(Outcome::Stayed(None));
        }
        match migration.pass().await {
            Ok(true) => {
                host.configure(|it| it.end_handover(id)).await?;
                return Ok(Outcome::Moved);
            }
            other => reason = other.err(),
        }
    }
    match is_taken(handover, |batch| host.run(handover.to, batch)).await? {
        None => Ok(Outcome::Open),
        Some(true) => {
            host.configure(|it| it.end_handover(id)).await?;
            Ok(Outcome::Moved)
        }
        Some(false) => {
            host.configure(|it| it.undo_handover(id)).await?;
            Ok(Outcome::Stayed(reason))
        }
    }
}

impl Configuration {
    /// The source groups of pending and passing migrations.
    #[must_use]
    pub fn givers(&self) -> BTreeSet<GroupId> {
        let passing = self.handovers.iter().filter(|it| it.passes);
        let leaving = self.leaving().into_keys();
        leaving.chain(passing.map(|it| it.from)).collect()
    }

    /// Whether this configuration starts a migration that `present` does not have.
    ///
    /// Only an acknowledged write of such a configuration lets its writer drive the migration.
    /// Finding it stored proves nothing: a deposed leader proposes the same one as its successor,
    /// and with two drivers a stale record can overwrite a newer one in the target.
    #[must_use]
    pub const fn begins_migration(&self, present: &Self) -> bool {
        self.last_handover != present.last_handover
    }

    /// Aborts migrations whose target is no longer assigned their slots, unless they are passing.
    /// Call it after changing the assignment: no leader would start another migration there, which
    /// is what cleans up an interrupted one.
    #[must_use]
    pub fn recall(mut self) -> Self {
        let mut handovers = core::mem::take(&mut self.handovers);
        handovers.retain(|it| it.passes || it.slots.iter().any(|slot| self.wanted(slot) == it.to));
        self.handovers = handovers;
        self
    }
}

struct Migration<'h, H> {
    host: &'h H,
    handover: &'h SlotMigration,
    round: u64,
}

impl<H: MigrationHost> Migration<'_, H> {
    async fn step(&self, group: GroupId, step: ShiftStep<'_>) -> Result<Reply, H::Error> {
        let mut batch = Batch::new();
        push(&mut batch, self.handover.id, step);
        let mut replies = self.host.run(group, batch).await?;
        Ok(replies.pop().unwrap_or(Reply::Nil))
    }

    /// Copies all records, then their changes, until few are left. The source keeps serving.
    async fn copy_and_catch_up(&mut self) -> Result<bool, H::Error> {
        if !self.open().await? || !self.host.copy(self.handover).await? {
            return Ok(false);
        }
        self.send_rounds().await
    }

    /// Opens the slots in the target. If they have just left it, it is still deleting their
    /// records.
    async fn open(&self) -> Result<bool, H::Error> {
        for _ in 0..OPEN_ATTEMPTS {
            let slots = self.handover.slots.clone();
            if self.step(self.handover.to, ShiftStep::Open { slots }).await? == Reply::Ok {
                return Ok(true);
            }
            if !self.host.wait().await {
                break;
            }
        }
        Ok(false)
    }

    /// Sends rounds of changes until few are left.
    async fn send_rounds(&mut self) -> Result<bool, H::Error> {
        let mut before = usize::MAX;
        for _ in 0..ROUNDS_MAX {
            let Some(count) = self.send_changed(false).await? else {
                return Ok(false);
            };
            // Further rounds do not help if clients write as fast as changes are sent.
            if count <= REST_MAX || count > before / 2 {
                break;
            }
            before = count;
        }
        Ok(true)
    }

    /// Freezes the slots and lets the target take them. Unless this returns true, the target must
    /// be asked whether it did.
    async fn pass(&mut self) -> Result<bool, H::Error> {
        // Catch up again before the freeze: updating the configuration may have taken long.
        if !self.send_rounds().await? {
            return Ok(false);
        }
        loop {
            let slots = self.handover.slots.clone();
            let freeze = ShiftStep::Freeze { slots };
            match self.step(self.handover.from, freeze).await? {
                Reply::Ok => break,
                // A cross-shard transaction has locked some of the keys.
                Reply::Integer(_) if self.host.wait().await => {
                    if self.send_changed(false).await?.is_none() {
                        return Ok(false);
                    }
                }
                _ => return Ok(false),
            }
        }
        self.host.catch_up().await?;
        Ok(self.send_changed(true).await?.is_some())
    }

    /// Sends the changes since the last round. Returns the number of records, or `None` if the
    /// migration failed. With the last round, the target takes the slots.
    async fn send_changed(&mut self, is_last: bool) -> Result<Option<usize>, H::Error> {
        let SlotMigration { id, slots, to, .. } = self.handover;
        let Some(keys) = self.host.changed() else {
            // A snapshot or a flush has replaced the records that were sent.
            return Ok(None);
        };
        let mut rest = &keys[..];
        while !rest.is_empty() || is_last {
            self.round += 1;
            let (mut batch, count) = self.host.bring(*id, self.round, rest)?;
            rest = &rest[count..];
            // The version floors would not fit beside a record of the largest size.
            let takes = is_last && rest.is_empty() && batch.bytes().len() <= BATCH_BYTES_MAX / 2;
            if takes {
                push(&mut batch, *id, self.host.sealing(slots));
                push(&mut batch, *id, ShiftStep::Take);
            }
            // The source deletes its records on the strength of these replies.
            let accepted = vec![Reply::Ok; batch.len()];
            if self.host.run(*to, batch).await? != accepted {
                return Ok(None);
            }
            if takes {
                break;
            }
        }
        Ok(Some(keys.len()))
    }
}

/// Whether the target of a passing migration took the slots. If not, it never will. `None` if it
/// cannot tell. `run` runs commands in the target.
pub(crate) async fn is_taken<E, F: Future<Output = Result<Vec<Reply>, E>>>(
    migration: &SlotMigration,
    run: impl Fn(Batch) -> F,
) -> Result<Option<bool>, E> {
    loop {
        let mut batch = Batch::new();
        push(&mut batch, migration.id, ShiftStep::Drop { count_max: DROPPED_MAX });
        match run(batch).await?.pop() {
            Some(Reply::Integer(_)) => {}
            Some(Reply::Ok) => break,
            _ => return Ok(None),
        }
    }
    let mut batch = Batch::new();
    // No transaction has this id, so the reply shows only whether the group serves the slot.
    batch.push(&Command::Part(Box::new(Part {
        id: PROBE_ID,
        step: PartStep::Forget { slot: migration.slots.iter().next().unwrap_or(0) },
    })));
    Ok(match run(batch).await?[..] {
        [Reply::Ok] => Some(true),
        [Reply::Error(ReplyError::Elsewhere)] => Some(false),
        _ => None,
    })
}

pub(crate) fn push(batch: &mut Batch, id: u64, step: ShiftStep<'_>) {
    batch.push(&Command::Shift(Box::new(Shift { id, step })));
}
