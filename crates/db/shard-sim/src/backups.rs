//! Backups behind a write barrier while money and slots move, and their restore into a cluster of
//! another shape. Restore points need no barrier.

use core::time::Duration;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::BytesMut;
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::layout::put_record;
use kv_core::rollout::Rollout;
use kv_core::shards::{Part, PartStep, Shift, ShiftStep};
use kv_core::{
    Batch, Command, MapTable, Reply, Restore, RestoreStep, Stamp, StateMachine, hash_slot, offline,
};
use stdx::GroupId;

use crate::change::autoscale;
use crate::runs::{TRANSACTION_FAULT_DURATION, bank_settings};
use crate::world::HOME;
use crate::{Settings, ShardScenario, Shared, lock, request, rest};

const PAUSE: Duration = Duration::from_millis(700);

/// The merged state and records of all groups.
struct Backup {
    state: BytesMut,
    table: MapTable,
}

/// Takes backups beside transfers, and restores the last. Returns their number.
///
/// # Errors
///
/// The first backup that lacks a transfer or has half of one, or another violated invariant.
///
/// # Panics
///
/// When a task does.
pub fn run_backups(seed: u64) -> Result<usize, String> {
    let is_automatic = seed % 2 == 1;
    let settings = Settings { administrators: (!is_automatic).into(), ..bank_settings(None) };
    let (mut source, backups) = (ShardScenario::new(seed, settings), Arc::default());
    if is_automatic {
        source.add_client(autoscale);
    }
    source.add_client(|world| back_up(world, Arc::clone(&backups)));
    source.run(TRANSACTION_FAULT_DURATION)?;
    source.end()?;

    let mut backups: Vec<Backup> = core::mem::take(&mut backups.lock().expect("no task panics"));
    let count = backups.len();
    if let Some(backup) = backups.pop() {
        let groups = 1 + seed % 3;
        let mut target = ShardScenario::new(seed, Settings::QUIET);
        target.join(2..=groups)?;
        lock(&target.shared()).settings = Settings::wild(None);
        target.add_client(|world| restore(world, backup, groups));
        target.run(Duration::from_secs(3))?;
        target.end()?;
    }
    Ok(count)
}

/// Restores random instants of transfers. Returns how many had a prepared transaction.
///
/// # Errors
///
/// As [`run_backups`].
///
/// # Panics
///
/// When a task does.
pub fn run_restore_points(seed: u64, stages: bool) -> Result<usize, String> {
    let (mut story, count) = (ShardScenario::new(seed, bank_settings(None)), Arc::default());
    lock(&story.shared()).rollout = Rollout::NEWEST;
    lock(&story.shared()).staged_chunks = stages.then_some(0);
    story.add_client(|world| take_points(world, Arc::clone(&count)));
    story.run(TRANSACTION_FAULT_DURATION)?;
    story.end()?;
    Ok(*count.lock().expect("no task panics"))
}

async fn take_points(world: Shared, count: Arc<Mutex<usize>>) {
    while !lock(&world).is_calm {
        rest(&world, PAUSE / 8).await;
        let mut world = lock(&world);
        let replicas = world.groups.range(HOME..).map(|(_, group)| group.led());
        let mut states = Vec::from_iter(replicas.map(|it| (it.machine.clone(), it.table.clone())));
        let machines = Vec::from_iter(states.iter().map(|(machine, _)| machine.clone()));
        let has_parts = machines.iter().any(|it| !it.parts_since(u64::MAX).is_empty());
        *count.lock().expect("no task panics") += usize::from(has_parts);
        let resolved = offline::resolve(&machines, |nth, command| {
            let (machine, table) = &mut states[nth];
            let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
            let stamp = Stamp { now_ms: machine.now_ms(), calendar_ahead_ms: None };
            PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut entry);
            command.encode(&mut entry);
            machine.apply_entry(table, &entry, Some(&mut replies)).map(|()| replies.remove(0))
        });
        resolved.expect("the entries were encoded here");
        if let Err(violation) = Backup::unite(&states).and_then(|it| it.check(&world.sums)) {
            world.violation = Some(violation);
        }
    }
}

/// Sends a command to a group, which it initializes as a node does, until there is a reply.
async fn ask(world: &Shared, group: GroupId, command: Command<'_>) -> Reply {
    let mut batch = Batch::new();
    if group != HOME {
        batch.push(&Command::Shift(Box::new(Shift { id: 0, step: ShiftStep::Found })));
    }
    batch.push(&command);
    loop {
        let server = lock(world).random_server();
        if let Some(reply) = request(world, server, group, &batch).await.and_then(|mut it| it.pop())
        {
            return reply;
        }
    }
}

async fn back_up(world: Shared, backups: Arc<Mutex<Vec<Backup>>>) {
    lock(&world).busy += 1;
    let groups = Vec::from_iter((1..=lock(&world).settings.groups).map(GroupId::new));
    while !lock(&world).is_calm {
        rest(&world, PAUSE).await;
        let acknowledged = lock(&world).sums.clone();
        let id = lock(&world).prng.next_u64().to_le_bytes();
        // Some barriers expire early.
        let for_ms = lock(&world).prng.range(20..1_000);
        let step =
            |group, step| ask(&world, group, Command::Part(Box::new(Part { id: &id, step })));
        for &group in &groups {
            while step(group, PartStep::Settle { for_ms }).await != Reply::Integer(0) {}
        }
        let (mut states, mut has_held) = (Vec::new(), true);
        for &group in &groups {
            has_held &= step(group, PartStep::Stand { for_ms }).await == Reply::Ok;
            let world = lock(&world);
            let replica = world.groups[&group].led();
            states.push((replica.machine.clone(), replica.table.clone()));
        }
        for &group in &groups {
            has_held &= step(group, PartStep::Resume).await == Reply::Ok;
        }
        match has_held.then(|| Backup::unite(&states)?.check(&acknowledged)) {
            Some(Ok(backup)) => backups.lock().expect("no task panics").push(backup),
            Some(Err(violation)) => lock(&world).violation = Some(violation),
            None => {}
        }
    }
    lock(&world).busy -= 1;
}

impl Backup {
    fn unite(states: &[(StateMachine, MapTable)]) -> Result<Self, String> {
        let machines = Vec::from_iter(states.iter().map(|(machine, _)| machine));
        let (machine, slots) = StateMachine::unite(&machines).ok_or("a backup lacks a slot")?;
        let mut backup = Self { state: BytesMut::new(), table: MapTable::default() };
        machine.encode(&mut backup.state);
        for ((_, table), slots) in states.iter().zip(slots) {
            let mut own = table.0.clone();
            own.retain(|key, (meta, _)| !meta.kind.is_hidden() && slots.contains(hash_slot(key)));
            backup.table.0.extend(own);
        }
        Ok(backup)
    }

    fn numbers(&self) -> BTreeMap<String, i64> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let records = self.table.0.iter();
        records.map(|(key, it)| (text(key), text(&it.1).parse().expect("a number"))).collect()
    }

    /// The accounts total 0, and each teller's count includes what was acknowledged before.
    fn check(self, acknowledged: &BTreeMap<String, i64>) -> Result<Self, String> {
        let numbers = self.numbers();
        let balances = numbers.iter().filter(|it| it.0.starts_with("account")).map(|it| it.1);
        let mut counts = acknowledged.iter().filter(|it| it.0.starts_with("teller"));
        if balances.sum::<i64>() != 0 || counts.any(|(key, count)| numbers.get(key) < Some(count)) {
            return Err(format!("a backup after {acknowledged:?} has {numbers:?}"));
        }
        Ok(self)
    }
}

/// Abandons one restore, and completes another. The scenario's last check compares every key.
async fn restore(world: Shared, backup: Backup, groups: u64) {
    lock(&world).busy += 1;
    let state = &backup.state[..];
    for (id, is_kept) in [(1, false), (2, true)] {
        for group in (1..=groups).map(GroupId::new) {
            let step = |step| ask(&world, group, Command::Restore(Restore { id, step }));
            let first = || match groups {
                1 => RestoreStep::Begin { state },
                _ => RestoreStep::Join { state },
            };
            while step(first()).await != Reply::Ok {}
            // A duplicate that arrived after the end would be a new restore.
            lock(&world).deliver_delayed();
            let (slots, mut count) = (lock(&world).latest().configuration.held_by(group), 0);
            for (key, (meta, value)) in &backup.table.0 {
                if slots.contains(hash_slot(key)) {
                    let mut records = Vec::new();
                    put_record(&mut records, key, *meta, value);
                    let step = RestoreStep::Records { records: &records };
                    ask(&world, group, Command::Restore(Restore { id, step })).await;
                    count += 1;
                }
            }
            step(RestoreStep::Seal).await;
            let last = if is_kept { RestoreStep::End { count } } else { RestoreStep::Abandon };
            let reply = step(last).await;
            let is_empty = lock(&world).groups[&group].led().table.0.is_empty();
            if (is_kept && reply != Reply::Ok) || (!is_kept && !is_empty) {
                lock(&world).violation = Some(format!("restore {id} ended with {reply:?}"));
            }
        }
    }
    lock(&world).sums = backup.numbers();
    lock(&world).busy -= 1;
}
