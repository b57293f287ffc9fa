//! A group's leader, possibly deposed: the environment of [`shard_core::lead()`] and
//! [`shard_core::hand_over()`].

use core::time::Duration;
use std::sync::Arc;

use kv_core::layout::put_record;
use kv_core::shards::{Shift, ShiftStep, Underway};
use kv_core::{Batch, Command, Kind, Reply, SlotSet, hash_slot};
use shard_core::{CONTROLLER, Known};
use shard_core::{
    Configuration, Configurer, Leader, MigrationHost, Outcome, SlotMigration, configure, hand_over,
    lead,
};
use sim::replay::Topic;
use stdx::{GroupId, Instant};

use crate::abandoned::abort;
use crate::change::read;
use crate::group::{Replica, Server};
use crate::world::HOME;
use crate::{Lost, Planted, Shared, lock, narration, queue, rest, turn};

/// How often an idle leader checks for interrupted work.
pub(crate) const PERIOD: Duration = Duration::from_secs(1);

/// Records per entry: few, so that a migration takes several entries.
const BATCH_KEYS: usize = 2;

/// Records dropped in one entry.
const DROPPED_MAX: u64 = 3;

struct Node {
    world: Shared,
    server: Server,
}

/// Migrates slots and resolves interrupted migrations while the server leads its group. A deposed
/// leader notices only after its current round.
pub(crate) async fn maintain(world: Shared, server: Server) {
    let leader = Node { world: Arc::clone(&world), server };
    loop {
        turn().await;
        if !leader.leads() {
            continue;
        }
        let cached = leader.cached_version();
        if let Ok(true) = leader.lead_once().await {
            continue;
        }
        // There is no work, or an outcome is unknown: check again later.
        let until = lock(&world).now.after(PERIOD);
        while leader.leads() && leader.cached_version() == cached && lock(&world).now < until {
            turn().await;
        }
    }
}

impl Node {
    fn leads(&self) -> bool {
        lock(&self.world).groups[&self.server.group].leader() == Some(self.server.replica)
    }

    fn cached_version(&self) -> u64 {
        lock(&self.world).cached(self.server).version
    }

    fn look<R>(&self, look: impl FnOnce(&mut Replica) -> R) -> R {
        look(lock(&self.world).replica(self.server))
    }

    fn planted(&self) -> Option<Planted> {
        lock(&self.world).settings.planted
    }

    /// Runs one round. Returns whether more work may be left.
    async fn lead_once(&self) -> Result<bool, Lost> {
        let group = self.server.group;
        if group != HOME && self.look(|it| it.machine.slots().is_none()) {
            self.shift(0, ShiftStep::Found).await?;
        }
        let cached = Arc::clone(lock(&self.world).cached(self.server));
        lead(self, &cached.configuration, cached.givers.contains(&group)).await
    }

    /// [`Planted::LocksDiscarded`]: aborts the prepared parts that would delay a freeze.
    fn discard_locks(&self, group: GroupId, commands: &Batch) {
        let Some((Command::Shift(shift), _)) = commands.each().next() else {
            return;
        };
        let ShiftStep::Freeze { slots } = &shift.step else {
            return;
        };
        let parts = self.look(|it| it.machine.parts_since(u64::MAX));
        let mut world = lock(&self.world);
        for part in parts.iter().filter(|part| slots.contains(part.slot)) {
            world.narrate(Topic::Story, group, || {
                let name = narration::transaction(&part.id);
                format!("does not wait for {name}: the slots will move without its locks")
            });
            world.ask(self.server, group, &abort(part));
        }
    }

    /// The replies that a planted bug substitutes for a request, if any.
    fn planted_replies(&self, group: GroupId, commands: &Batch) -> Option<Vec<Reply>> {
        let (first, _) = commands.each().next()?;
        let Command::Shift(shift) = first else {
            return None;
        };
        let is_made = match (self.planted()?, &shift.step) {
            (Planted::OldOwnerServes, ShiftStep::Freeze { .. })
            | (Planted::FreezeForgotten, ShiftStep::Thaw) => true,
            (Planted::TakenLater, ShiftStep::Drop { .. }) => group != self.server.group,
            _ => false,
        };
        is_made.then(|| vec![Reply::Ok])
    }
}

/// A configuration that a server has read.
struct Read(Arc<Known>);

impl AsRef<Configuration> for Read {
    fn as_ref(&self) -> &Configuration {
        &self.0.configuration
    }
}

impl Configurer for Node {
    type Error = Lost;
    type Latest = Read;

    async fn latest(&self) -> Result<Read, Lost> {
        let until = lock(&self.world).deadline();
        read(&self.world, self.server, until).await.map(Read)
    }

    async fn replace(&self, latest: Read, next: &Configuration) -> Result<bool, Lost> {
        queue(&self.world, CONTROLLER).await;
        let last_handover = latest.as_ref().last_handover;
        let mistaken = (self.planted() == Some(Planted::IdReused)).then(|| {
            let mut next = next.clone();
            next.last_handover = last_handover;
            next
        });
        let next = mistaken.as_ref().unwrap_or(next);
        let replaced = lock(&self.world).replace(self.server, &latest.0, next);
        match replaced {
            Some(is_written) => Ok(is_written),
            None if next.begins_migration(latest.as_ref()) => Ok(false),
            // The stored configuration shows whether the write took effect.
            None => Ok(self.latest().await?.as_ref() == next),
        }
    }

    fn now(&self) -> Instant {
        lock(&self.world).now
    }

    fn random(&self) -> u64 {
        lock(&self.world).prng.next_u64()
    }

    async fn rest(&self, duration: Duration) {
        rest(&self.world, duration).await;
    }
}

impl Leader for Node {
    fn group(&self) -> GroupId {
        self.server.group
    }

    fn shifts(&self) -> Vec<Underway> {
        self.look(|it| it.machine.shifts())
    }

    async fn shift(&self, id: u64, step: ShiftStep<'_>) -> Result<Reply, Lost> {
        let mut batch = Batch::new();
        batch.push(&Command::Shift(Box::new(Shift { id, step })));
        let mut replies = self.run(self.server.group, batch).await?;
        Ok(replies.pop().unwrap_or(Reply::Nil))
    }

    async fn drop_records(&self, id: u64) -> Result<(), Lost> {
        let count_max = DROPPED_MAX;
        while let Reply::Integer(_) = self.shift(id, ShiftStep::Drop { count_max }).await? {}
        Ok(())
    }

    fn slots_at_once(&self, _held: usize) -> usize {
        lock(&self.world).slots_at_once()
    }

    async fn hand_over(&self, handover: &SlotMigration) -> Result<Outcome<Lost>, Lost> {
        lock(&self.world).summary.handovers += u64::from(!handover.passes);
        let outcome = hand_over(self, handover).await;
        self.look(|replica| replica.changes.track(SlotSet::default()));
        outcome
    }
}

impl MigrationHost for Node {
    type Error = Lost;

    async fn run(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, Lost> {
        let until = lock(&self.world).deadline();
        loop {
            queue(&self.world, group).await;
            if let Some(replies) = self.planted_replies(group, &commands) {
                return Ok(replies);
            }
            if self.planted() == Some(Planted::LocksDiscarded) {
                self.discard_locks(group, &commands);
            }
            let mut world = lock(&self.world);
            if let Some(replies) = world.ask(self.server, group, &commands) {
                return Ok(replies);
            }
            if world.now >= until {
                return Err(Lost);
            }
        }
    }

    async fn copy(&self, handover: &SlotMigration) -> Result<bool, Lost> {
        let keys = self.look(|replica| {
            replica.changes.track(handover.slots.clone());
            let keys = replica.table.0.keys();
            let keys = keys.filter(|key| handover.slots.contains(hash_slot(key)));
            keys.map(|key| key[..].into()).collect::<Vec<Box<[u8]>>>()
        });
        for keys in keys.chunks(BATCH_KEYS) {
            let (batch, _) = self.bring(handover.id, 0, keys)?;
            if self.run(handover.to, batch).await? != [Reply::Ok] {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn changed(&self) -> Option<Vec<Box<[u8]>>> {
        let touched = self.look(|replica| replica.changes.take_touched());
        let is_known = !touched.everything || self.planted() == Some(Planted::SnapshotUnseen);
        is_known.then(|| touched.keys.into_iter().collect())
    }

    fn bring(&self, id: u64, round: u64, keys: &[Box<[u8]>]) -> Result<(Batch, usize), Lost> {
        let sessions_stay = self.planted() == Some(Planted::SessionsStay);
        let count = keys.len().min(BATCH_KEYS);
        let (mut records, mut gone) = (Vec::new(), Vec::new());
        let now_ms = self.look(|replica| {
            for key in &keys[..count] {
                match replica.table.0.get(&**key) {
                    Some((meta, _)) if sessions_stay && meta.kind == Kind::Answer => {}
                    Some((meta, value)) => put_record(&mut records, key, *meta, value),
                    None => gone.push(&**key),
                }
            }
            replica.machine.time().now_ms()
        });
        let step = ShiftStep::Records { round, now_ms, records: &records, gone };
        let mut batch = Batch::new();
        batch.push(&Command::Shift(Box::new(Shift { id, step })));
        Ok((batch, count))
    }

    fn versions_of(&self, slots: &SlotSet) -> Vec<(u16, u64)> {
        self.look(|replica| replica.machine.versions_of(slots))
    }

    fn sealing(&self, slots: &SlotSet) -> ShiftStep<'static> {
        self.look(|replica| replica.machine.sealing(slots))
    }

    async fn catch_up(&self) -> Result<(), Lost> {
        let until = lock(&self.world).deadline();
        loop {
            turn().await;
            if self.planted() == Some(Planted::ReplicaLags) {
                return Ok(());
            }
            let mut world = lock(&self.world);
            let Server { group, replica } = self.server;
            if world.groups[&group].leader().is_some() && world.reaches(self.server, group) {
                world.group(group).catch_up(replica);
                return Ok(());
            }
            if world.now >= until {
                return Err(Lost);
            }
        }
    }

    async fn wait(&self) -> bool {
        turn().await;
        lock(&self.world).prng.chance(3, 4)
    }

    async fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> Result<bool, Lost> {
        configure(self, change).await
    }
}
