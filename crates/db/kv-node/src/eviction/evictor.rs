//! The task that keeps the data within `maxmemory` while its node leads the home group.

use core::cmp::Reverse;
use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::collections::{Call, Op};
use kv_core::eviction::{Limit, SAMPLES_PER_VICTIM, Usage, hash_key};
use kv_core::{Batch, Command, Compare, Meta, Operand, Relation, Reply, Transaction};
use push_core::wire::Request;
use stdx::{GroupId, Prng};
use tokio::time::{Instant, sleep};

use super::sizes::{self, CURSORS, GroupSize};
use crate::api::{Database, Freshness, QueryError};
use crate::node::handle::ReplicaHandle;

/// The pause between measurements while the size changes, and otherwise.
const BUSY_PERIOD: Duration = Duration::from_millis(10);
const IDLE_PERIOD: Duration = Duration::from_millis(100);

/// The keys that one round ranks.
const SAMPLE_KEYS_MIN: u64 = 256;
const SAMPLE_KEYS_MAX: u64 = 8_192;

/// The bytes of keys of one scan, and of one sample, so that the commands on them fit a batch.
const SAMPLE_BYTES_AIM: usize = 2 << 20;

/// How often a round asks for more cursors if few keys are eligible.
const SAMPLE_ATTEMPTS_MAX: usize = 8;

/// A collection of this size has enough pages that the next round waits until they are freed.
const PAGED_BYTES_MIN: u64 = 16 << 10;
const FREEING_PERIODS_MAX: usize = 100;

/// A key that the policy may evict.
struct Candidate {
    key: Bytes,
    meta: Meta,
    expiry_date_ms: u64,
    usage: Usage,
}

struct Evictor {
    home: ReplicaHandle,
    database: Database,
    limit: Limit,
    prng: Prng,
    used_bytes: u64,
    /// When a key was last evicted, or none had to be.
    progressed: Instant,
}

/// Follows the settings. Never returns.
pub(crate) async fn run(home: ReplicaHandle) {
    let state = &home.node().push.eviction;
    let mut limits = state.limit.subscribe();
    loop {
        let limit = *limits.borrow_and_update();
        state.fit_table();
        let mut evictor = Evictor {
            home: home.clone(),
            database: Database::new(&home),
            limit,
            prng: Prng::from_seed(stdx::random_id()),
            used_bytes: 0,
            progressed: Instant::now(),
        };
        while limit.bytes > 0 && state.limit() == limit {
            if let Some(pause) = evictor.round().await {
                sleep(pause).await;
            }
        }
        // The node owns the sender.
        drop(limits.changed().await);
    }
}

impl Evictor {
    /// Measures, decides on writes, and evicts once. Returns the pause before the next round.
    async fn round(&mut self) -> Option<Duration> {
        if !self.home.replica.published.is_leading() {
            self.progressed = Instant::now();
            return Some(IDLE_PERIOD);
        }
        let (before, groups) = (self.used_bytes, self.measure(0).await);
        let eligible = groups.iter().map(|it| self.eligible(it)).sum();
        self.announce(eligible);
        let excess = self.limit.excess(self.used_bytes);
        if excess == 0 || eligible == 0 {
            self.progressed = Instant::now();
            return Some(if before == self.used_bytes { IDLE_PERIOD } else { BUSY_PERIOD });
        }
        let key_bytes = self.used_bytes / groups.iter().map(|it| it.keys).sum::<u64>().max(1);
        let wanted = 2 * SAMPLES_PER_VICTIM as u64 * (excess / key_bytes.max(1));
        match self.evict(wanted.clamp(SAMPLE_KEYS_MIN, SAMPLE_KEYS_MAX), eligible).await {
            Ok(0) => Some(BUSY_PERIOD),
            Ok(count) => {
                self.home.node().push.eviction.evicted_keys.fetch_add(count, Ordering::Relaxed);
                self.progressed = Instant::now();
                // A small excess may grow for a moment, so that more victims share a sample.
                (wanted < SAMPLE_KEYS_MIN).then_some(BUSY_PERIOD)
            }
            Err(error) => {
                tracing::debug!("cannot evict keys: {error}");
                Some(IDLE_PERIOD)
            }
        }
    }

    fn eligible(&self, size: &GroupSize) -> u64 {
        self.limit.policy.eligible(size.keys, size.expiring)
    }

    /// Updates the size of the data. A group without a leader is missing, so less is evicted.
    async fn measure(&mut self, step: u64) -> Vec<GroupSize> {
        let responses = self.home.node().push.broadcast(&Request::Sizes(step));
        let mut groups: Vec<_> = sizes::parse(&sizes::report(self.home.node(), step)).collect();
        for response in responses {
            let counts = response.await.unwrap_or_default().counts;
            groups.extend(sizes::parse(&counts));
        }
        // A deposed leader may not know it yet.
        groups.sort_by_key(|it| (it.group, Reverse(it.applied)));
        groups.dedup_by_key(|it| it.group);
        self.used_bytes = groups.iter().map(|it| it.bytes).sum();
        groups
    }

    fn announce(&self, eligible: u64) {
        let hub = &self.home.node().push;
        let pressure = self.limit.pressure(self.used_bytes, eligible, self.progressed.elapsed());
        let decision =
            [self.limit.version, pressure as u64, self.used_bytes, hub.eviction.evicted_keys()];
        hub.eviction.decide(decision);
        // The next measurement follows on the same links, and waits for them.
        drop(hub.broadcast(&Request::Pressure(decision)));
    }

    /// Evicts the coldest keys of one sample, and returns their number.
    async fn evict(&mut self, wanted: u64, eligible: u64) -> Result<u64, QueryError> {
        // Short scans would find most of a small keyspace many times before they found all of it.
        let step = if eligible <= 2 * wanted { SAMPLE_KEYS_MAX } else { wanted / CURSORS as u64 };
        let mut victims = self.sample(step, wanted.min(eligible)).await?;
        if self.limit.needs_usage() {
            self.add_usage(&mut victims).await;
        }
        self.prng.shuffle(&mut victims);
        victims.sort_by_key(|it| Reverse(self.limit.policy.rank(it.usage, it.expiry_date_ms)));
        victims.truncate(victims.len().div_ceil(SAMPLES_PER_VICTIM));
        let (deletions, paged) = self.plan(&victims).await?;
        // The policy may have changed, at another leader too.
        self.home.read_barrier().await?;
        let is_current = Limit::of(self.home.view().system()) == self.limit;
        if deletions.is_empty() || !is_current || !self.home.replica.published.is_leading() {
            return Ok(0);
        }
        let replies = self.database.execute(deletions).await?;
        if !paged.is_empty() {
            self.until_freed(&paged).await?;
        }
        let done = replies.iter().filter(|it| matches!(it, Reply::Transaction(it) if it.succeeded));
        Ok(done.count() as u64)
    }

    /// Collects about `wanted` eligible keys, by scans of `step` keys at random places.
    async fn sample(&mut self, step: u64, wanted: u64) -> Result<Vec<Candidate>, QueryError> {
        let (mut sample, mut bytes) = (BTreeMap::new(), 0);
        'full: for _ in 0..SAMPLE_ATTEMPTS_MAX {
            let mut groups = self.measure(step).await;
            groups.retain(|it| self.eligible(it) > 0);
            for nth in 0..CURSORS {
                let Some(size) = choose(&groups, &mut self.prng) else { break 'full };
                for candidate in self.scan(size.group, size.cursors[nth], step).await? {
                    bytes += candidate.key.len();
                    sample.insert(candidate.key.clone(), candidate);
                }
                if sample.len() as u64 >= wanted || bytes >= SAMPLE_BYTES_AIM {
                    break 'full;
                }
            }
        }
        Ok(sample.into_values().collect())
    }

    /// The eligible keys of one step of `SCAN`. Keys that are migrating or locked are skipped.
    async fn scan(
        &self,
        group: GroupId,
        cursor: u64,
        count: u64,
    ) -> Result<Vec<Candidate>, QueryError> {
        let (mut scan, mut reads) = (Batch::new(), Batch::new());
        scan.push(&Command::Scan { cursor, count, pattern: b"" });
        let replies = self.database.ask(group, scan).await?;
        let [Reply::Transaction(step)] = &replies[..] else { return Ok(Vec::new()) };
        let [_, Reply::Listing(page)] = &step.replies[..] else { return Ok(Vec::new()) };
        for item in &page.items {
            if reads.bytes().len() < SAMPLE_BYTES_AIM && (reads.len() as u64) < SAMPLE_KEYS_MAX {
                reads.push(&Command::Look { key: &item.key, with_value: false });
            }
        }
        if reads.is_empty() {
            return Ok(Vec::new());
        }
        let records = self.database.ask(group, reads).await?;
        let candidates = page.items.iter().zip(records).filter_map(|(item, reply)| {
            let Reply::Seen(seen) = reply else { return None };
            let (key, meta) = (item.key.clone(), seen.record.as_ref()?.0);
            let expiry_date_ms = seen.time.expiry_date_ms(meta);
            let is_eligible = self.limit.policy.eligible(1, (meta.expires_ms != 0).into()) == 1;
            is_eligible.then_some(Candidate { key, meta, expiry_date_ms, usage: Usage::NEVER })
        });
        Ok(candidates.collect())
    }

    async fn add_usage(&self, candidates: &mut [Candidate]) {
        let hub = &self.home.node().push;
        let hashes: Vec<_> = candidates.iter().map(|it| hash_key(&it.key)).collect();
        let mut reports = vec![hub.eviction.usage(&hashes)];
        for response in hub.broadcast(&Request::Usage(hashes)) {
            reports.push(response.await.unwrap_or_default().counts);
        }
        for report in reports {
            for (candidate, &[idle_ms, count]) in
                candidates.iter_mut().zip(report.as_chunks::<2>().0)
            {
                candidate.usage.add(Usage { idle_ms, count });
            }
        }
    }

    /// The deletions of as many victims as free the excess, and those of them that leave pages.
    async fn plan(&self, victims: &[Candidate]) -> Result<(Batch, Batch), QueryError> {
        let (mut reads, mut deletions, mut paged) = (Batch::new(), Batch::new(), Batch::new());
        for victim in victims {
            let arguments = [&b"usage"[..], &victim.key[..]];
            reads.push(&Command::Call(Call::new(
                const { Op::named("memory|usage") },
                arguments,
                0,
            )));
        }
        let sizes = self.database.reads(Freshness::Linearizable).query(reads).await;
        let mut excess = self.limit.excess(self.used_bytes);
        for (victim, size) in victims.iter().zip(sizes?.0) {
            let (Reply::Integer(bytes), 1..) = (size, excess) else { continue };
            excess = excess.saturating_sub(bytes.unsigned_abs());
            // A key that was written since it was sampled stays: it may have lost its deadline.
            let (key, with) = (&victim.key[..], Operand::Version(victim.meta.version));
            let deletion = Command::Transaction(Box::new(Transaction {
                compares: vec![Compare { key, relation: Relation::Equal, with }],
                then: vec![Command::Call(Call::new(const { Op::named("key.evict") }, [key], 0))],
                otherwise: Vec::new(),
            }));
            deletions.push(&deletion);
            if victim.meta.kind.is_collection() && bytes.unsigned_abs() >= PAGED_BYTES_MIN {
                paged.push(&deletion);
            }
        }
        Ok((deletions, paged))
    }

    /// Waits while the excess shrinks by itself. Later entries free the pages of a deleted
    /// collection, and no other key must be evicted for those.
    async fn until_freed(&mut self, deletions: &Batch) -> Result<(), QueryError> {
        for _ in 0..FREEING_PERIODS_MAX {
            let before = self.used_bytes;
            sleep(BUSY_PERIOD).await;
            // Versions never repeat, so this only adds an entry to the right groups.
            self.database.execute(deletions.clone()).await?;
            self.measure(0).await;
            if self.used_bytes >= before || self.limit.excess(self.used_bytes) == 0 {
                break;
            }
        }
        Ok(())
    }
}

/// A random group, in proportion to its keys.
fn choose<'g>(groups: &'g [GroupSize], prng: &mut Prng) -> Option<&'g GroupSize> {
    let rank = prng.below(groups.iter().map(|it| it.keys).sum::<u64>().max(1));
    let mut end = 0;
    groups.iter().find(|it| {
        end += it.keys;
        rank < end
    })
}
