//! The initial data, the observer of the replicas, and the final accounting.

use core::time::Duration;
use std::collections::BTreeMap;

use kv_core::{Batch, Command, Deadline, ExpireCondition, Kind, Reply, View as _, hash_slot};
use push_core::PopSession;
use stdx::GroupId;

use super::containers::{
    BACKLOGS, LEASES, QUEUES, STREAM, add, batch_of, command, elements, read, short, take,
};
use super::{QueueBug, Queues};
use crate::coordinator::retry_until_reply;
use crate::world::{FIRST_DATE_MS, HOME, World};
use crate::{lock, rest, turn};

/// The jobs that each backlog starts with.
const BACKLOG_JOBS: usize = 30;

/// The period of the entries that advance the time of an idle group.
const TICK: Duration = Duration::from_millis(100);

/// The deadline of the key [`LEASES`]. Each migration may delay it by the age of the source's
/// latest entry, which is far less than the groups' clocks differ.
const LEASES_END_MS: u64 = FIRST_DATE_MS + 10_000_000;
const LEASES_DELAY_MS_MAX: u64 = 100_000;

/// The time within which discarded pages are freed, in addition to any migration.
const RECLAIM_MAX: Duration = Duration::from_secs(1);

impl Queues {
    pub(super) fn set_up(&self) {
        let mut lines = vec![
            format!("xgroup|create create {STREAM} g 0 MKSTREAM"),
            format!("hset {LEASES} lasting v"),
        ];
        for key in BACKLOGS {
            let jobs = self.ledger().offer(BACKLOG_JOBS);
            self.ledger().acknowledge(&jobs);
            lines.push(add(key, &jobs));
        }
        let mut batch = Batch::new();
        for line in &lines {
            batch.push(&command(line, 0));
        }
        batch.push(&Command::Expire {
            key: LEASES.as_bytes(),
            deadline: Deadline::At(LEASES_END_MS.cast_signed()),
            condition: ExpireCondition::Always,
        });
        let mut world = lock(&self.world);
        world.has_calendar = true;
        world.arrive(HOME, &batch).expect("no fault has occurred");
        for group in world.groups.values_mut() {
            group.reseeds = self.bug == Some(QueueBug::FollowerReseeds);
        }
    }

    /// Proposes ticks, and compares each follower that has caught up with its leader. A snapshot
    /// would hide a difference from the comparison at the end.
    pub(super) async fn monitor(self) {
        let (mut next_tick, mut compared) = (lock(&self.world).now, BTreeMap::new());
        loop {
            turn().await;
            let mut world = lock(&self.world);
            if world.now >= next_tick {
                next_tick = world.now.after(TICK);
                for id in (1..=world.settings.groups).map(GroupId::new) {
                    world.arrive(id, &batch_of(&Command::Tick));
                }
                let mut ledger = self.ledger();
                ledger.summary.pages_max = ledger.summary.pages_max.max(pages(&world));
            }
            let mut violation = None;
            for (id, group) in &world.groups {
                let leader = group.led();
                for (nth, replica) in group.replicas.iter().enumerate() {
                    let applied = replica.applied();
                    if core::ptr::eq(replica, leader)
                        || applied != leader.applied()
                        || compared.insert((*id, nth), applied) == Some(applied)
                    {
                        continue;
                    }
                    self.ledger().summary.comparisons += 1;
                    if replica.table != leader.table {
                        violation = Some(format!("the replicas of {id} differ"));
                    }
                }
            }
            world.violation = world.violation.take().or(violation);
        }
    }

    /// Wakes the first waiters of the queues that have changed, as their replicas would.
    pub(super) fn notify(&self) {
        let (world, ledger) = (lock(&self.world), &mut *self.ledger());
        for key in QUEUES {
            let slot = hash_slot(key.as_bytes());
            let mut replicas = world.groups.values().map(crate::group::Group::led);
            let version = replicas.find_map(|replica| {
                let is_served = replica.machine.slots().is_none_or(|it| it.contains(slot));
                let record = replica.table.0.get(key.as_bytes());
                record.filter(|_| is_served).map(|it| it.0.version)
            });
            if ledger.versions.insert(key, version) != Some(version) {
                ledger.woken.extend(ledger.waiters.changed(key.as_bytes()));
            }
        }
    }

    /// Once all other clients have stopped, accounts for every job and deletes all keys.
    pub(super) async fn close(self) {
        while !(self.is_calm() && lock(&self.world).busy == 1) {
            turn().await;
        }
        let abandoned = core::mem::take(&mut self.ledger().abandoned);
        for pop in abandoned {
            self.resolve(&pop).await;
        }
        let mut keys = self.ledger().processing.clone();
        keys.extend(QUEUES.into_iter().chain(BACKLOGS).map(str::to_owned));
        let session = &mut PopSession::default();
        for key in &keys {
            let left = self.call(session, &take(key, 1_000_000)).await;
            let delivered = self.ledger().deliver(&elements(&left));
            self.check(delivered);
            self.call(session, &format!("del {key}")).await;
        }
        let verdict = self.ledger().require_all_delivered();
        self.check(verdict);
        self.check_leases().await;
        self.call(session, &format!("del {LEASES}")).await;
        while !lock(&self.world).latest().is_at_rest() {
            turn().await;
        }
        rest(&self.world, RECLAIM_MAX).await;
        let left = pages(&lock(&self.world));
        if left > 0 {
            self.check(Err(format!("{left} pages have outlived their keys")));
        }
    }

    /// Finds out what a dead worker's pop took, by sending a command without effect under its
    /// idempotency key. As in Redis, those jobs count as delivered, unless they were only moved.
    async fn resolve(&self, pop: &Batch) {
        let (mut once, _) = pop.each().next().expect("it has a command");
        let key = String::from_utf8_lossy(once.first_key().expect("it has a key"));
        let inner = once.unwrapped();
        if matches!(inner, Command::Call(call) if call.op().name == "blmove") {
            return;
        }
        let line = format!("lrem {key} 0 nothing");
        let mut query: Command<'_> = once.clone();
        *query.unwrapped() = command(&line, 0);
        let reply = retry_until_reply(&self.world, &batch_of(&query)).await;
        let delivered = self.ledger().deliver(&elements(&reply));
        self.check(delivered);
    }

    /// The fields expire without a write, and their key has kept its deadline.
    async fn check_leases(&self) {
        let last_ms = self.ledger().leases.values().map(|it| it.0).max();
        while Some(lock(&self.world).date_ms()) < last_ms {
            turn().await;
        }
        rest(&self.world, 3 * TICK).await;
        let fields = batch_of(&command(&read(LEASES), 0));
        let fields = elements(&retry_until_reply(&self.world, &fields).await);
        if let Some(name) = fields.first() {
            self.check(Err(format!("{} has outlived its deadline", short(name))));
        }
        let (key, with_value) = (LEASES.as_bytes(), false);
        let look = batch_of(&Command::Look { key, with_value });
        let end_ms = match retry_until_reply(&self.world, &look).await {
            Reply::Seen(seen) => seen.record.map(|it| seen.time.expiry_date_ms(it.0)),
            _ => None,
        };
        let delay_ms = end_ms.and_then(|it| it.checked_sub(LEASES_END_MS));
        if delay_ms.is_none_or(|it| it > LEASES_DELAY_MS_MAX) {
            let text = format!("the deadline {LEASES_END_MS} of {LEASES} has become {end_ms:?}");
            self.check(Err(text));
        }
    }
}

/// The most pages and alarms that a group has.
fn pages(world: &World) -> usize {
    let counts = world.groups.values().map(|group| {
        let records = group.led().table.0.values();
        records.filter(|it| it.0.kind == Kind::Page).count()
    });
    counts.max().unwrap_or(0)
}
