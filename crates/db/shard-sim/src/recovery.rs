//! Groups that lose two replicas for good, and their recovery by [`shard_core::succeed`].
//!
//! The survivor has some prefix of the group's log. The lost replicas may return once the group is
//! abandoned. They are a majority, so they serve every server that has not learnt of their ban.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::rollout::Rollout;
use kv_core::shards::ShiftStep;
use kv_core::{Batch, Command, Reply, Stamp, StateMachine, hash_slot};
use shard_core::{Configuration, Heir, LogEnd, succeed};
use stdx::{GroupId, NodeId};

use crate::bank::transaction;
use crate::change::{command, read};
use crate::coordinator::retry_until_reply;
use crate::group::{Group, LostGroup, REPLICAS, Reach, Replica, Server};
use crate::queues::containers::batch_of;
use crate::runs::bank_settings;
use crate::world::{World, nodes, servers_of};
use crate::{
    Lost, Planted, Settings, ShardScenario, Shared, databases, keyspace, lock, request, rest, turn,
};

/// The groups of a run. The first one also has the users in a real cluster, and is never lost.
const GROUPS: u64 = 4;

/// How much of its group's log a survivor has.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Survivor {
    /// All of it, though it may not have applied all. Nothing may be lost then.
    Complete,
    /// Any prefix. The lost replicas return.
    Lagging,
}

/// What the recoveries of some runs had to deal with.
#[derive(Clone, Copy, Debug, Default)]
pub struct RecoverySummary {
    /// Groups that were recovered.
    pub groups: u64,
    /// Those with a passing migration when they were abandoned.
    pub passing: u64,
    /// Those whose survivor had a prepared transaction.
    pub prepared: u64,
    /// Those whose survivor was in the middle of a flush or a swap.
    pub flushing: u64,
    /// Those whose survivor still served slots of another group.
    pub stale: u64,
    /// Those whose survivor lacked slots.
    pub emptied: u64,
    /// Those whose lost replicas elected a leader again.
    pub returned: u64,
}

/// Runs a seed of several workloads, in each of which one or two groups are lost and recovered.
/// Adds to `summary`.
///
/// # Errors
///
/// The first violated invariant.
pub fn run_recovery(
    seed: u64,
    planted: Option<Planted>,
    summary: &mut RecoverySummary,
) -> Result<(), String> {
    let quiet = Settings { groups: GROUPS, counters: 0, ..Settings::wild(planted) };
    let bank = Settings { groups: GROUPS, counters: 2, ..bank_settings(planted) };
    let [bank, mut flushes, mut swaps, mut puts] =
        [bank, quiet, quiet, quiet].map(|it| ShardScenario::new(seed, it));
    flushes.add_client(keyspace::refill);
    flushes.add_client(keyspace::inspect);
    flushes.add_client(keyspace::rename);
    databases::add_clients(&mut swaps);
    for (name, mut story) in [("bank", bank), ("flushes", flushes), ("swaps", swaps)] {
        let outcome = lose_and_recover(&mut story, Survivor::Complete, summary);
        outcome.map_err(|why| format!("{name}: {why}"))?;
    }
    let acknowledged = Arc::default();
    for client in 0..3 {
        puts.add_client(|world| put(world, client, Arc::clone(&acknowledged)));
    }
    lose_and_recover(&mut puts, Survivor::Lagging, summary)?;
    lock(&puts.shared()).check_kept(&guard(&acknowledged))
}

fn lose_and_recover(
    story: &mut ShardScenario,
    survivor: Survivor,
    summary: &mut RecoverySummary,
) -> Result<(), String> {
    let world = story.shared();
    lock(&world).rollout = Rollout::NEWEST;
    for id in (2..=GROUPS).map(GroupId::new) {
        story.change(move |it| it.join(id, nodes()).ok())?;
    }
    let until_loss = lock(&world).prng.duration(Duration::from_secs(1)..Duration::from_secs(2));
    story.run(until_loss)?;
    // Flushes and swaps are short, so few instants have one in progress.
    let is_flushing = || lock(&world).groups.values().any(|it| it.led().machine.remap().is_some());
    for _ in (0..200).take_while(|_| !is_flushing()) {
        story.run(Duration::from_millis(5))?;
    }
    let groups =
        BTreeSet::from([(); 2].map(|()| GroupId::new(lock(&world).prng.range(2..GROUPS + 1))));
    groups.iter().for_each(|group| lock(&world).lose(*group, survivor));
    story.run(Duration::from_millis(300))?;

    let (groups, lost) = (Vec::from_iter(groups), BTreeSet::from([2, 3].map(NodeId::new)));
    let abandoned = groups.clone();
    story.change(move |it| it.abandon(&abandoned, &lost, &[].into(), NodeId::new(1)).ok())?;
    for group in groups {
        lock(&world).reserve_successor(group, summary);
        story.add_client(|world| inherit(world, group));
        if survivor == Survivor::Lagging {
            story.add_client(|world| return_later(world, group));
        }
    }
    story.run(Duration::from_secs(2))?;
    story.end()?;
    let world = lock(&world);
    let recoveries = world.latest().configuration.recoveries.values();
    summary.emptied += recoveries.filter(|it| !it.emptied.is_empty()).count() as u64;
    summary.returned += world.losses.values().filter(|it| it.has_returned).count() as u64;
    Ok(())
}

fn guard<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().expect("no task panics")
}

/// Writes new keys, alone or in transactions, until faults stop.
async fn put(world: Shared, client: usize, acknowledged: Arc<Mutex<Vec<String>>>) {
    lock(&world).busy += 1;
    for nth in 0_usize.. {
        if lock(&world).is_calm {
            break;
        }
        let keys = Vec::from_iter((0..=nth % 3).map(|part| format!("{client}.{nth}.{part}")));
        let puts = keys.iter().map(|key| Command::Put(kv_core::Put::new(key.as_bytes(), b"")));
        let batch = batch_of(&transaction(puts.collect()));
        if let Reply::Transaction(_) = retry_until_reply(&world, &batch).await {
            guard(&acknowledged).extend(keys);
        }
    }
    lock(&world).busy -= 1;
}

/// Starts a group's lost replicas again, and stops them once every server knows of their ban.
async fn return_later(world: Shared, group: GroupId) {
    let absence = lock(&world).prng.duration(Duration::ZERO..Duration::from_millis(300));
    rest(&world, absence).await;
    let survivor = lock(&world).losses[&group].survivor;
    for server in servers_of(group).filter(|it| *it != survivor) {
        let mut world = lock(&world);
        world.away.remove(&server);
        world.set_reach(server, Reach::All);
    }
    while !lock(&world).is_calm {
        turn().await;
        let mut world = lock(&world);
        let leads = world.groups[&group].leader().is_some();
        world.losses.get_mut(&group).expect("it is lost").has_returned |= leads;
    }
}

/// The survivor's part: it records its log's end, prepares its copy, and starts the successor. It
/// falls back to its last durable state after every failure.
async fn inherit(world: Shared, group: GroupId) {
    let (server, copy, successor) = {
        let mut world = lock(&world);
        world.busy += 1;
        let loss = &world.losses[&group];
        (loss.survivor, loss.held.copy(), loss.successor)
    };
    if let Some(successor) = successor {
        let (durable, copy) = (Mutex::new(copy.copy()), Mutex::new(copy));
        let heir = Node { world: Arc::clone(&world), server, copy, durable };
        while !heir.latest().await.is_ok_and(|it| !it.is_recovering(group)) {
            let stopped = |it: &Configuration| it.stopped(group, heir.node(), LogEnd::default());
            if heir.configure(stopped).await.is_ok() && succeed(&heir, group).await.is_err() {
                *guard(&heir.copy) = guard(&heir.durable).copy();
            }
        }
        lock(&world).found(successor, &guard(&heir.durable));
    }
    lock(&world).busy -= 1;
}

struct Node {
    world: Shared,
    server: Server,
    copy: Mutex<Replica>,
    durable: Mutex<Replica>,
}

impl Heir for Node {
    type Error = Lost;

    fn node(&self) -> NodeId {
        NodeId::new(1)
    }

    fn machine(&self) -> StateMachine {
        guard(&self.copy).machine.clone()
    }

    async fn apply(&self, commands: Batch) -> Result<Vec<Reply>, Lost> {
        turn().await;
        let (mut world, mut copy) = (lock(&self.world), guard(&self.copy));
        if world.settings.planted == Some(Planted::StaleSlotsKept)
            && let Some((Command::Shift(shift), _)) = commands.each().next()
            && matches!(shift.step, ShiftStep::Freeze { .. })
        {
            return Ok(vec![Reply::Ok]);
        }
        let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
        let stamp = Stamp { now_ms: copy.machine.time().now_ms(), calendar_ahead_ms: None };
        PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
        entry.extend_from_slice(commands.bytes());
        copy.apply(&entry, Some(&mut replies));
        // An engine also writes checkpoints by itself.
        if world.prng.chance(1, 4) {
            *guard(&self.durable) = copy.copy();
        }
        if !world.is_calm && world.prng.chance(1, 50) { Err(Lost) } else { Ok(replies) }
    }

    async fn persist(&self) -> Result<(), Lost> {
        turn().await;
        *guard(&self.durable) = guard(&self.copy).copy();
        Ok(())
    }

    async fn run(&self, group: GroupId, commands: Batch) -> Result<Vec<Reply>, Lost> {
        request(&self.world, self.server, group, &commands).await.ok_or(Lost)
    }

    async fn latest(&self) -> Result<Configuration, Lost> {
        let until = lock(&self.world).deadline();
        Ok(read(&self.world, self.server, until).await?.configuration.clone())
    }

    async fn configure(
        &self,
        change: impl Fn(&Configuration) -> Option<Configuration> + Send + Sync,
    ) -> Result<bool, Lost> {
        let until = lock(&self.world).deadline();
        command(&self.world, self.server, until, change).await
    }
}

impl World {
    /// Takes two replicas of a group away.
    fn lose(&mut self, id: GroupId, survivor: Survivor) {
        let server = Server { group: id, replica: self.prng.index(REPLICAS) };
        let entries = self.groups[&id].entries();
        let kept = match survivor {
            _ if self.settings.planted == Some(Planted::LogTailDropped) => {
                entries.saturating_sub(2)
            }
            Survivor::Complete => entries,
            Survivor::Lagging => {
                let lag_max = if self.prng.chance(1, 2) { entries.min(20) } else { entries };
                entries - self.prng.index(lag_max + 1)
            }
        };
        let held = self.groups[&id].state_after(kept);
        self.group(id).stopped = Some(server.replica);
        for other in servers_of(id).filter(|it| *it != server) {
            self.away.insert(other);
            self.set_reach(other, Reach::Down);
        }
        let loss = LostGroup { survivor: server, held, successor: None, has_returned: false };
        self.losses.insert(id, loss);
    }

    /// Adds the servers of an abandoned group's successor, which do not run yet.
    fn reserve_successor(&mut self, id: GroupId, summary: &mut RecoverySummary) {
        let configuration = self.latest().configuration.clone();
        // A group that had left needs no successor.
        let Some(recovery) = configuration.recoveries.get(&id) else { return };
        let loss = self.losses.get_mut(&id).expect("it is lost");
        loss.successor = Some(recovery.successor);
        let machine = &loss.held.machine;
        let mut migrations = configuration.handovers.iter();
        summary.groups += 1;
        summary.passing += u64::from(migrations.any(|it| it.from == id || it.to == id));
        summary.prepared += u64::from(!machine.parts_since(u64::MAX).is_empty());
        summary.flushing += u64::from(machine.remap().is_some());
        let held = configuration.held_by(id);
        summary.stale += u64::from(machine.slots().is_some_and(|it| !it.is_subset(&held)));
        self.add_group(recovery.successor);
    }

    /// Starts a successor from the heir's copy.
    fn found(&mut self, id: GroupId, copy: &Replica) {
        self.groups.insert(id, Group::from_copy(copy));
        for server in servers_of(id) {
            self.away.remove(&server);
            self.started.push(server);
        }
        self.check_owners();
    }

    /// The group whose clock a group continues: itself, unless it is a successor.
    pub(crate) fn origin(&self, id: GroupId) -> GroupId {
        let predecessor = self.losses.iter().find(|(_, it)| it.successor == Some(id));
        predecessor.map_or(id, |(origin, _)| *origin)
    }

    /// Whether a ban keeps a server and a group's leader apart.
    pub(crate) fn is_banned(&self, server: Server, group: GroupId) -> bool {
        let knows_end = |server: Server, group: GroupId| {
            let known = &self.cached(server).configuration;
            // Group 0 has stored the ban.
            server.group == GroupId::ZERO || known.has_ended(group) || known.is_recovering(group)
        };
        let is_lost = self.losses.get(&server.group).is_some_and(|it| it.survivor != server);
        let leader = self.groups[&group].leader().map(|replica| Server { group, replica });
        match (is_lost, self.losses.contains_key(&group)) {
            (true, false) => leader.is_some_and(|it| knows_end(it, server.group)),
            (false, true) => knows_end(server, group),
            _ => false,
        }
    }

    /// Every acknowledged key exists, unless only lost replicas had it.
    fn check_kept(&self, acknowledged: &[String]) -> Result<(), String> {
        let configuration = &self.latest().configuration;
        for key in acknowledged.iter().map(String::as_bytes) {
            let slot = hash_slot(key);
            let has = |replica: &Replica| replica.table.0.contains_key(key);
            let was_only_lost =
                self.losses.iter().any(|(id, it)| has(self.groups[id].led()) && !has(&it.held));
            let was_emptied = configuration.recoveries.values().any(|it| it.emptied.contains(slot));
            if !has(self.groups[&configuration.holder(slot)].led())
                && !was_only_lost
                && !was_emptied
            {
                return Err(format!("the recovery has lost {}", key.escape_ascii()));
            }
        }
        Ok(())
    }
}
