//! `maxmemory` under all faults: a key without a deadline is never evicted by a `volatile-` policy,
//! even if it had one when it was sampled, and the data ends up just within the limit.

use core::sync::atomic::{AtomicU64, Ordering};
use core::time::Duration;
use std::sync::Arc;

use bytes::Bytes;
use kv_core::eviction::{DataSize, ExpiringKeys, ExpiryCursor, Limit, Policy, Pressure, Usage};
use kv_core::rollout::Rollout;
use kv_core::{Batch, Command, Deadline, Expiry, Meta, Put, Reply, View as _, hash_slot};
use shard_core::eviction::{CURSORS, EvictionHost, Evictor, GroupSize, IDLE_PERIOD};
use shard_core::{Coordinator as _, Order, route};
use stdx::{GroupId, Instant};

use crate::clients::{name, once};
use crate::coordinator::{Router, retry_until_reply};
use crate::group::{Replica, Server};
use crate::queues::containers::batch_of;
use crate::runs::{TRANSACTION_FAULT_DURATION, without_counters};
use crate::world::{HOME, World, servers_of};
use crate::{Lost, Shared, lock, rest, turn};

const PAGE_KEYS: usize = 3;
const CLIENTS: usize = 5;
const KEYS_PER_CLIENT: u64 = 4;

/// What a key counts for, at most. Half of the clients' keys fit the limit.
const KEY_BYTES_MAX: u64 = 70;
const LIMIT_BYTES: u64 = 10 * KEY_BYTES_MAX;

/// Longer than a run.
const VOLATILE: Expiry = Expiry::Set(Deadline::After(1_000_000));

/// The longest time for which a key has no deadline.
const PERSISTENT_MAX: Duration = Duration::from_millis(150);

/// The time in which eviction must catch up without faults.
const CATCH_UP: Duration = Duration::from_secs(5);

/// Runs a seed, and returns the number of keys that were evicted under faults. `ignores_versions`
/// plants a bug: deletions are unconditional.
///
/// # Errors
///
/// The first violated invariant.
pub fn run_eviction(seed: u64, ignores_versions: bool) -> Result<u64, String> {
    let mut story = without_counters(seed, None);
    let (shared, evicted) = (story.shared(), Arc::new(AtomicU64::new(0)));
    lock(&shared).rollout = Rollout::NEWEST;
    let volatile: Vec<_> = Policy::ALL.into_iter().filter(|it| it.eligible(2, 1) == 1).collect();
    let policy = volatile[lock(&shared).prng.index(volatile.len())];
    let limit = Limit { bytes: LIMIT_BYTES, policy, version: 1, ..Limit::default() };
    let is_sparse = seed.is_multiple_of(2);
    for server in servers_of(HOME) {
        let evicted = Arc::clone(&evicted);
        story.add_client(|world| {
            evict(Host { world, server, limit, evicted, ignores_versions, is_sparse })
        });
    }
    for client in 0..CLIENTS {
        story.add_client(|world| persist(world, client));
    }
    story.run(TRANSACTION_FAULT_DURATION)?;
    let evicted = evicted.load(Ordering::Relaxed);
    story.end()?;
    story.add_client(overfill);
    story.run(CATCH_UP)?;
    story.end()?;
    let used: u64 = sizes(&lock(&shared)).iter().map(|it| it.bytes).sum();
    if !(LIMIT_BYTES - KEY_BYTES_MAX..=LIMIT_BYTES).contains(&used) {
        return Err(format!("{} left {used} of {LIMIT_BYTES} bytes", policy.name()));
    }
    Ok(evicted)
}

/// Removes the deadlines of keys in several ways, and checks that those keys stay.
async fn persist(world: Shared, client: usize) {
    lock(&world).busy += 1;
    while !lock(&world).is_calm {
        let (number, way, pause) = {
            let prng = &mut lock(&world).prng;
            let pause = prng.duration(Duration::ZERO..PERSISTENT_MAX);
            (prng.below(KEYS_PER_CLIENT), prng.below(3), pause)
        };
        let text = format!("cached {client} {number}");
        let key = text.as_bytes();
        if way == 0 {
            write(&world, Command::Delete { keys: vec![key] }).await;
        }
        let command =
            if way == 1 { Command::Persist { key } } else { Command::Put(Put::new(key, b"v")) };
        if matches!(write(&world, command).await, Reply::Ok | Reply::Integer(1)) {
            rest(&world, pause).await;
            let reply = retry_until_reply(&world, &batch_of(&Command::Get { key })).await;
            if !matches!(reply, Reply::Value(Some(_))) {
                lock(&world).violation = Some(format!("{text} had no deadline, and is {reply:?}"));
            }
        }
        write(&world, Command::Put(Put { expiry: VOLATILE, ..Put::new(key, b"v") })).await;
    }
    lock(&world).busy -= 1;
}

async fn overfill(world: Shared) {
    for number in 0..2 * LIMIT_BYTES / KEY_BYTES_MAX {
        let key = format!("late {number}");
        write(&world, Command::Put(Put { expiry: VOLATILE, ..Put::new(key.as_bytes(), b"v") }))
            .await;
    }
}

/// Runs a command exactly once.
async fn write(world: &Shared, command: Command<'_>) -> Reply {
    let token = lock(world).prng.next_u64().to_le_bytes();
    retry_until_reply(world, &once(name(&token, 0, None), command)).await
}

async fn evict(host: Host) {
    let (world, limit) = (Arc::clone(&host.world), host.limit);
    let seed = lock(&world).prng.next_u64();
    let mut evictor = Evictor::new(host, limit, seed);
    while lock(&world).violation.is_none() {
        let pause = evictor.round().await.unwrap_or(Some(IDLE_PERIOD));
        rest(&world, pause.unwrap_or_default()).await;
    }
}

/// A replica of the home group.
struct Host {
    world: Shared,
    server: Server,
    limit: Limit,
    evicted: Arc<AtomicU64>,
    ignores_versions: bool,
    /// It reports so many keys without a deadline that scans find no other.
    is_sparse: bool,
}

impl EvictionHost for Host {
    type Error = Lost;

    fn now(&self) -> Instant {
        lock(&self.world).now
    }

    async fn sleep(&self, pause: Duration) {
        rest(&self.world, pause).await;
    }

    fn is_leading(&self) -> bool {
        lock(&self.world).group(HOME).leader() == Some(self.server.replica)
    }

    async fn limit(&self) -> Result<Limit, Lost> {
        turn().await;
        lock(&self.world).read(self.server, HOME, &Batch::new()).map(|_| self.limit).ok_or(Lost)
    }

    async fn sizes(&self, _: u64) -> Vec<GroupSize> {
        let mut sizes = sizes(&lock(&self.world));
        turn().await;
        sizes.retain(|it| lock(&self.world).reaches(self.server, it.group));
        sizes.iter_mut().filter(|_| self.is_sparse).for_each(|it| it.keys *= 1_000);
        sizes
    }

    async fn usage(&self, hashes: Vec<u64>) -> Vec<Usage> {
        turn().await;
        let prng = &mut lock(&self.world).prng;
        hashes.iter().map(|_| Usage { idle_ms: prng.below(100), count: prng.below(3) }).collect()
    }

    fn announce(&self, _: Limit, pressure: Pressure, used_bytes: u64) {
        let mut world = lock(&self.world);
        if pressure != Pressure::Admit && used_bytes <= LIMIT_BYTES {
            world.violation = Some(format!("{pressure:?} at {used_bytes} bytes"));
        }
    }

    fn evicted(&self, count: u64) {
        self.evicted.fetch_add(count, Ordering::Relaxed);
    }

    async fn scan(&self, group: GroupId, _: u64, _: u64) -> Result<Vec<Bytes>, Lost> {
        turn().await;
        let world = lock(&self.world);
        Ok(served(world.groups[&group].led())
            .filter(|_| !self.is_sparse)
            .map(|it| Bytes::copy_from_slice(it.0))
            .collect())
    }

    async fn expiring(&self, group: GroupId, from: ExpiryCursor) -> ExpiringKeys {
        turn().await;
        let world = lock(&self.world);
        let index = served(world.groups[&group].led())
            .map(|it| (it.1.expires_ms, Bytes::copy_from_slice(it.0)));
        let mut index: Vec<_> = index.filter(|it| it.0 != 0 && *it >= from).collect();
        index.sort_unstable();
        let next = index.get(PAGE_KEYS).cloned();
        ExpiringKeys { keys: index.into_iter().take(PAGE_KEYS).map(|it| it.1).collect(), next }
    }

    async fn ask(&self, group: GroupId, reads: Batch) -> Result<Vec<Reply>, Lost> {
        Router::new(&self.world, self.server).ask(group, reads).await
    }

    async fn run(&self, batch: Batch) -> Result<Vec<Reply>, Lost> {
        let batch = if self.ignores_versions { without_compares(&batch) } else { batch };
        route(&Router::new(&self.world, self.server), &batch, Order::PerKey).await
    }
}

fn without_compares(batch: &Batch) -> Batch {
    let mut changed = Batch::new();
    for (mut command, _) in batch.each() {
        if let Command::Transaction(transaction) = &mut command {
            transaction.compares.clear();
        }
        changed.push(&command);
    }
    changed
}

/// The reports of the groups that have a leader.
fn sizes(world: &World) -> Vec<GroupSize> {
    let led = world.groups.iter().filter(|it| it.1.leader().is_some());
    let reports = led.map(|(id, group)| {
        let replica = group.led();
        let stored = served(replica).map(|(key, _, value)| (key.len() + value.len()) as u64);
        let keys = served(replica).count() as u64;
        let DataSize { bytes, doubtful_bytes } = DataSize::of(&replica.machine, stored.sum(), keys);
        GroupSize {
            group: *id,
            applied: replica.applied().unwrap_or(0),
            bytes,
            doubtful_bytes,
            keys,
            expiring: served(replica).filter(|it| it.1.expires_ms != 0).count() as u64,
            cursors: [0; CURSORS],
        }
    });
    reports.collect()
}

fn served(replica: &Replica) -> impl Iterator<Item = (&[u8], Meta, &[u8])> {
    let slots = replica.machine.slots();
    replica.records().filter(move |it| slots.is_none_or(|slots| slots.contains(hash_slot(it.0))))
}
