//! The heir's work on its copy of an abandoned group.
//!
//! The copy may lack any number of the group's last entries, and so may serve slots that the group
//! gave away, or lack slots that it received. The configuration decides. Every step is idempotent,
//! and the copy may fall back to any earlier state in between.
//!
//! Prepared transactions, flushes and expired keys are left to the successor, which resolves them
//! as any group does after a restart.

use kv_core::shards::{Decision, HeldPart, Part, PartStep, Phase, ShiftStep};
use kv_core::{Batch, Command, Reply, SlotSet, StateMachine};
use stdx::{GroupId, NodeId};

use crate::configuration::Configuration;
use crate::cross_shard::KEPT_MS;
use crate::migration::{DROPPED_MAX, is_taken, push};

/// The environment of an heir: a node, or a simulated one.
pub trait Heir: Sync {
    /// A failure that leaves the outcome unknown.
    type Error: Send;

    /// Its id.
    fn node(&self) -> NodeId;

    /// The state of the copy, which has applied the heir's whole log.
    fn machine(&self) -> StateMachine;

    /// Applies commands to the copy, as its next entry.
    fn apply(
        &self,
        commands: Batch,
    ) -> impl Future<Output = Result<Vec<Reply>, Self::Error>> + Send;

    /// Makes the copy's state durable.
    fn persist(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Runs commands in a live group, in one log entry. They may run more than once.
    fn run(
        &self,
        group: GroupId,
        commands: Batch,
    ) -> impl Future<Output = Result<Vec<Reply>, Self::Error>> + Send;

    /// Reads the latest configuration, linearizably.
    fn latest(&self) -> impl Future<Output = Result<Configuration, Self::Error>> + Send;

    /// Applies a change to the latest configuration. Returns false if `change` returns `None`.
    fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> impl Future<Output = Result<bool, Self::Error>> + Send;
}

/// Aligns the copy with the configuration, and gives the group's slots to its successor. Returns
/// false if another group must make progress first; the caller then tries again.
///
/// # Errors
///
/// When an outcome is unknown. The next call resumes from the recorded state.
pub async fn succeed<H: Heir>(heir: &H, group: GroupId) -> Result<bool, H::Error> {
    let (succession, node) = (Succession { heir, group }, heir.node());
    let mut latest = heir.latest().await?;
    let Some(id) = latest.inherited_by(group, node).map(|it| it.migration) else {
        return Ok(false);
    };
    succession.shift(0, ShiftStep::Found).await?;
    if let Some(barrier) = heir.machine().halt() {
        heir.apply(part_step(barrier, PartStep::Resume)).await?;
    }
    if !succession.decide_migrations(&latest).await? {
        return Ok(false);
    }
    // No migration names the group now, so its slots are final.
    let latest = heir.latest().await?;
    let held = latest.held_by(group);
    succession.end_migrations(&held).await?;
    if !succession.drop_others(id, &held, &latest).await?
        || !succession.open_missing(id, &held).await?
    {
        return Ok(false);
    }
    heir.persist().await?;
    heir.configure(|it| it.succeeded(group, node)).await
}

struct Succession<'h, H> {
    heir: &'h H,
    group: GroupId,
}

impl<H: Heir> Succession<'_, H> {
    async fn shift(&self, id: u64, step: ShiftStep<'_>) -> Result<Reply, H::Error> {
        let mut batch = Batch::new();
        push(&mut batch, id, step);
        self.apply(batch).await
    }

    async fn apply(&self, command: Batch) -> Result<Reply, H::Error> {
        Ok(self.heir.apply(command).await?.pop().unwrap_or(Reply::Nil))
    }

    fn served(&self) -> SlotSet {
        self.heir.machine().slots().cloned().unwrap_or_default()
    }

    /// Decides the group's passing migrations by the state of their targets. The incoming ones are
    /// first, because the heir of their source may be waiting for that.
    async fn decide_migrations(&self, latest: &Configuration) -> Result<bool, H::Error> {
        for migration in latest.handovers.iter().filter(|it| it.to == self.group) {
            // An old copy may serve the slots from before they left the group.
            let has_taken = self.shift(migration.id, ShiftStep::Take).await? == Reply::Ok
                && migration.slots.is_subset(&self.served());
            self.decide(migration.id, has_taken).await?;
        }
        let Some(migration) = latest.passing(self.group) else { return Ok(true) };
        if latest.is_recovering(migration.to) {
            return Ok(false);
        }
        let run = |batch| self.heir.run(migration.to, batch);
        let Some(has_taken) = is_taken(migration, run).await? else { return Ok(false) };
        self.decide(migration.id, has_taken).await?;
        Ok(true)
    }

    async fn decide(&self, id: u64, has_taken: bool) -> Result<(), H::Error> {
        let decide = |it: &Configuration| match has_taken {
            true => it.transfer_slots(id),
            false => it.undo_handover(id),
        };
        self.heir.configure(decide).await.map(drop)
    }

    /// Ends the migrations that are in flight in the copy. It serves whatever it has completely.
    async fn end_migrations(&self, held: &SlotSet) -> Result<(), H::Error> {
        for migration in self.heir.machine().shifts() {
            let is_needed = !migration.slots.is_disjoint(held);
            match migration.phase {
                Phase::Frozen if is_needed => {
                    drop(self.shift(migration.id, ShiftStep::Thaw).await?);
                }
                Phase::Sealed if is_needed => {
                    drop(self.shift(migration.id, ShiftStep::Take).await?);
                }
                _ => self.drop_records(migration.id).await?,
            }
        }
        Ok(())
    }

    async fn drop_records(&self, id: u64) -> Result<(), H::Error> {
        let step = || ShiftStep::Drop { count_max: DROPPED_MAX };
        while let Reply::Integer(_) = self.shift(id, step()).await? {}
        Ok(())
    }

    /// Drops the slots that the group gave away in entries that the copy lacks.
    async fn drop_others(
        &self,
        id: u64,
        held: &SlotSet,
        latest: &Configuration,
    ) -> Result<bool, H::Error> {
        let mut slots = self.served();
        slots.remove(held);
        if slots.is_empty() {
            return Ok(true);
        }
        loop {
            match self.shift(id, ShiftStep::Freeze { slots: slots.clone() }).await? {
                Reply::Ok => return self.drop_records(id).await.map(|()| true),
                // Locks, a flush or expired keys are in the way.
                Reply::Integer(_) => {}
                _ => return Ok(false),
            }
            for part in self.heir.machine().parts_since(u64::MAX) {
                if !self.resolve(&part, latest).await? {
                    return Ok(false);
                }
            }
            let mut tick = Batch::new();
            tick.push(&Command::Tick);
            self.apply(tick).await?;
        }
    }

    /// Commits a prepared part if one of its records says so. Those of other abandoned groups are
    /// not awaited, because their heirs may be waiting for this one.
    async fn resolve(&self, part: &HeldPart, latest: &Configuration) -> Result<bool, H::Error> {
        let mut decision = Decision::Forget;
        for slot in part.deciders() {
            let decide = || part_step(&part.id, PartStep::Decide { slot, decision });
            let mut recorded = vec![Decision::of_reply(&self.apply(decide()).await?)];
            let holder = latest.holder(slot);
            if !latest.is_recovering(holder) {
                let reply = self.heir.run(holder, decide()).await?.pop();
                let Some(theirs) = reply.as_ref().and_then(Decision::of_reply) else {
                    return Ok(false);
                };
                recorded.push(Some(theirs));
            }
            let commit = recorded.into_iter().flatten().find(|it| *it != Decision::Forget);
            decision = commit.unwrap_or(decision);
        }
        let finish = PartStep::Finish { slot: part.slot, decision, keep_ms: KEPT_MS };
        // A staged part takes several steps.
        while let Reply::Integer(_) = self.apply(part_step(&part.id, finish.clone())).await? {}
        Ok(true)
    }

    /// Opens, without keys, the slots that the group received in entries that the copy lacks.
    async fn open_missing(&self, id: u64, held: &SlotSet) -> Result<bool, H::Error> {
        let mut slots = held.clone();
        slots.remove(&self.served());
        if slots.is_empty() {
            return Ok(true);
        }
        let (group, node) = (self.group, self.heir.node());
        if !self.heir.configure(|it| it.emptying(group, node, &slots)).await? {
            return Ok(false);
        }
        let (mut batch, versions) = (Batch::new(), Vec::new());
        for step in [ShiftStep::Open { slots }, ShiftStep::Seal { versions }, ShiftStep::Take] {
            push(&mut batch, id, step);
        }
        Ok(self.heir.apply(batch).await?.iter().all(|reply| *reply == Reply::Ok))
    }
}

fn part_step(id: &[u8], step: PartStep<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(&Command::Part(Box::new(Part { id, step })));
    batch
}
