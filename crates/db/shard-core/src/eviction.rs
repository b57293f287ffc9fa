//! Keeps the data of all groups within `maxmemory`: measures it, samples keys, and deletes the
//! coldest through the log. Only the leader of the home group acts.

use core::cmp::Reverse;
use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use kv_core::collections::{Call, Op};
use kv_core::eviction::{
    Backlog, DataSize, ExpiringKeys, ExpiryCursor, FlushGuard, Limit, Pressure, SAMPLES_PER_VICTIM,
    Usage, hash_key,
};
use kv_core::{Batch, Command, Compare, Meta, Operand, Relation, Reply, Transaction};
use stdx::{GroupId, Instant, Prng};

/// The places at which one report lets a group be sampled.
pub const CURSORS: usize = 8;

/// The pause between measurements while the size changes.
const BUSY_PERIOD: Duration = Duration::from_millis(10);
/// The pause otherwise, and after an error.
pub const IDLE_PERIOD: Duration = Duration::from_millis(100);

/// The keys that one round ranks.
const SAMPLE_KEYS_MIN: u64 = 256;
const SAMPLE_KEYS_MAX: u64 = 8_192;

/// The bytes of keys of one scan, and of one sample, so that the commands on them fit a batch.
const SAMPLE_BYTES_AIM: usize = 2 << 20;

/// How often a round asks for more cursors if few keys are eligible.
const SAMPLE_ATTEMPTS_MAX: usize = 8;

/// Keys are sampled from the expiry index if at most one in this many is eligible, and one pass
/// over the index is short.
const SPARSE_PART: u64 = 4;
const INDEXED_KEYS_MAX: u64 = 1 << 20;
const INDEX_PAGES_MAX: usize = 2_048;

/// What one pass keeps for later samples.
const POOL_KEYS_AIM: u64 = 4 * SAMPLE_KEYS_MAX;
const POOL_BYTES_AIM: usize = 4 * SAMPLE_BYTES_AIM;

/// A collection of this size has enough pages that the next round waits until they are freed.
const PAGED_BYTES_MIN: u64 = 16 << 10;
const FREEING_PERIODS_MAX: usize = 100;

/// A leader's report of its group.
#[derive(Clone, Copy, Debug)]
pub struct GroupSize {
    /// The group.
    pub group: GroupId,
    /// The index of the last applied entry.
    pub applied: u64,
    /// The size that certainly counts towards the limit.
    pub bytes: u64,
    /// Further bytes, of which an unknown part belongs to flushed keys. They may be left out of a
    /// report with cursors.
    pub doubtful_bytes: u64,
    /// The keys that it serves in the databases that may be evicted from.
    pub keys: u64,
    /// Those of them that have a deadline.
    pub expiring: u64,
    /// Random starts for [`EvictionHost::scan`].
    pub cursors: [u64; CURSORS],
}

/// The node on which an [`Evictor`] runs.
pub trait EvictionHost: Send + Sync {
    /// Why a request failed. A write may still take effect.
    type Error: Send;

    /// The monotonic time.
    fn now(&self) -> Instant;

    /// Waits.
    fn sleep(&self, pause: Duration) -> impl Future<Output = ()> + Send;

    /// Whether this node leads the home group, as far as it knows.
    fn is_leading(&self) -> bool;

    /// Reads the settings linearizably.
    fn limit(&self) -> impl Future<Output = Result<Limit, Self::Error>> + Send;

    /// The reports of the leaders that respond, with cursors for scans of `step` keys.
    fn sizes(&self, step: u64) -> impl Future<Output = Vec<GroupSize>> + Send;

    /// The accesses to each hashed key, at all nodes that respond.
    fn usage(&self, hashes: Vec<u64>) -> impl Future<Output = Vec<Usage>> + Send;

    /// Tells all nodes what happens to writes under these settings.
    fn announce(&self, limit: Limit, pressure: Pressure, used_bytes: u64);

    /// Counts evicted keys.
    fn evicted(&self, count: u64);

    /// About `count` keys of a group.
    fn scan(
        &self,
        group: GroupId,
        cursor: u64,
        count: u64,
    ) -> impl Future<Output = Result<Vec<Bytes>, Self::Error>> + Send;

    /// A page of a group's expiry index; empty if no leader responds.
    fn expiring(
        &self,
        group: GroupId,
        from: ExpiryCursor,
    ) -> impl Future<Output = ExpiringKeys> + Send;

    /// Runs reads in one group, without retries.
    fn ask(
        &self,
        group: GroupId,
        reads: Batch,
    ) -> impl Future<Output = Result<Vec<Reply>, Self::Error>> + Send;

    /// Runs commands wherever their keys are.
    fn run(&self, batch: Batch) -> impl Future<Output = Result<Vec<Reply>, Self::Error>> + Send;
}

/// A key that the policy may evict.
struct Candidate {
    key: Bytes,
    meta: Meta,
    expiry_date_ms: u64,
    usage: Usage,
}

/// The deletions of one round.
#[derive(Default)]
struct Plan {
    deletions: Batch,
    /// The bytes that each of them frees.
    sizes: Vec<u64>,
    /// Those of them that leave pages.
    paged: Batch,
}

/// One node's eviction under one version of the settings.
#[derive(Debug)]
pub struct Evictor<H> {
    host: H,
    limit: Limit,
    prng: Prng,
    size: DataSize,
    flush: FlushGuard,
    /// The size that is compared with the limit.
    used_bytes: u64,
    /// `None` until this node has measured as the leader.
    backlog: Option<Backlog>,
    /// The size of the keys that the last round evicted.
    freed_bytes: u64,
    /// When a key was last evicted, or none had to be.
    progressed: Instant,
    /// Random keys of the expiry indexes that no sample has used yet.
    pool: Vec<(GroupId, Bytes)>,
}

impl<H: EvictionHost> Evictor<H> {
    /// An evictor that has measured nothing yet.
    pub fn new(host: H, limit: Limit, seed: u64) -> Self {
        Self {
            progressed: host.now(),
            host,
            limit,
            prng: Prng::from_seed(seed),
            size: DataSize::default(),
            flush: FlushGuard::default(),
            used_bytes: 0,
            backlog: None,
            freed_bytes: 0,
            pool: Vec::new(),
        }
    }

    /// Measures, decides on writes, and evicts once. Returns the pause before the next round.
    ///
    /// # Errors
    ///
    /// When a request fails. The next round starts over.
    pub async fn round(&mut self) -> Result<Option<Duration>, H::Error> {
        if !self.host.is_leading() {
            (self.progressed, self.backlog) = (self.host.now(), None);
            self.flush = FlushGuard::default();
            return Ok(Some(IDLE_PERIOD));
        }
        let (before, groups) = (self.size, self.measure(0).await);
        let eligible = groups.iter().map(|it| self.eligible(it)).sum();
        let stalled = self.host.now().since(self.progressed);
        let pressure = self.decide(eligible, stalled);
        self.host.announce(self.limit, pressure, self.size.bytes + self.size.doubtful_bytes);
        let excess = self.limit.excess(self.used_bytes);
        if excess == 0 || eligible == 0 {
            self.progressed = self.host.now();
            let is_idle = before == self.size && self.size.doubtful_bytes == 0;
            return Ok(Some(if is_idle { IDLE_PERIOD } else { BUSY_PERIOD }));
        }
        let key_bytes = self.used_bytes / groups.iter().map(|it| it.keys).sum::<u64>().max(1);
        let wanted = 2 * SAMPLES_PER_VICTIM as u64 * (excess / key_bytes.max(1));
        let count = self.evict(wanted.clamp(SAMPLE_KEYS_MIN, SAMPLE_KEYS_MAX), &groups).await?;
        if count > 0 {
            self.host.evicted(count);
            self.progressed = self.host.now();
        }
        // Perhaps only the keys of services are left.
        if count == 0 && stalled >= IDLE_PERIOD {
            return Ok(Some(IDLE_PERIOD));
        }
        // A small excess may grow for a moment, so that more victims share a sample.
        Ok((count == 0 || wanted < SAMPLE_KEYS_MIN).then_some(BUSY_PERIOD))
    }

    /// Decides on writes, after a measurement.
    fn decide(&mut self, eligible: u64, stalled: Duration) -> Pressure {
        let awaits_flush = self.flush.update(self.limit, self.size, eligible > 0, self.host.now());
        self.used_bytes = self.flush.counted_bytes(self.size);
        // A flush of other data must not end the backlog.
        let stored_bytes = self.size.bytes + self.size.doubtful_bytes;
        let backlog = self.backlog.get_or_insert_with(|| Backlog::new(self.limit, stored_bytes));
        backlog.update(self.limit, stored_bytes, core::mem::take(&mut self.freed_bytes));
        match self.limit.pressure(self.used_bytes, *backlog, eligible, stalled) {
            Pressure::Admit if awaits_flush => Pressure::Wait,
            pressure => pressure,
        }
    }

    fn eligible(&self, size: &GroupSize) -> u64 {
        self.limit.policy.eligible(size.keys, size.expiring)
    }

    /// Asks for the groups' reports, and with a `step` of 0 updates the size of the data. A group
    /// without a leader is missing, so less is evicted.
    async fn measure(&mut self, step: u64) -> Vec<GroupSize> {
        let mut groups = self.host.sizes(step).await;
        // A deposed leader may not know it yet.
        groups.sort_by_key(|it| (it.group, Reverse(it.applied)));
        groups.dedup_by_key(|it| it.group);
        if step == 0 {
            let sum = |of: fn(&GroupSize) -> u64| groups.iter().map(of).sum();
            self.size =
                DataSize { bytes: sum(|it| it.bytes), doubtful_bytes: sum(|it| it.doubtful_bytes) };
            self.used_bytes = self.flush.counted_bytes(self.size);
        }
        groups
    }

    /// Evicts the coldest keys of one sample, and returns their number.
    async fn evict(&mut self, wanted: u64, groups: &[GroupSize]) -> Result<u64, H::Error> {
        let eligible: u64 = groups.iter().map(|it| self.eligible(it)).sum();
        let keys: u64 = groups.iter().map(|it| it.keys).sum();
        // Short scans would find most of a small keyspace many times before they found all of it.
        let step = if eligible <= 2 * wanted { SAMPLE_KEYS_MAX } else { wanted / CURSORS as u64 };
        let mut victims = match eligible <= INDEXED_KEYS_MAX.min(keys / SPARSE_PART) {
            true => self.sample_indexes(groups, wanted.min(eligible)).await?,
            false => Vec::new(),
        };
        if victims.is_empty() {
            victims = self.sample(step, wanted.min(eligible)).await?;
        }
        if victims.is_empty() {
            return Ok(0);
        }
        if self.limit.needs_usage() {
            let hashes = victims.iter().map(|it| hash_key(&it.key)).collect();
            let usages = self.host.usage(hashes).await;
            for (victim, usage) in victims.iter_mut().zip(usages) {
                victim.usage = usage;
            }
        }
        self.prng.shuffle(&mut victims);
        victims.sort_by_key(|it| Reverse(self.limit.policy.rank(it.usage, it.expiry_date_ms)));
        victims.truncate(victims.len().div_ceil(SAMPLES_PER_VICTIM));
        let Plan { deletions, sizes, paged } = self.plan(&victims).await?;
        // The policy may have changed, at another leader too.
        let is_current = self.host.limit().await? == self.limit;
        if deletions.is_empty() || !is_current || !self.host.is_leading() {
            return Ok(0);
        }
        let replies = self.host.run(deletions).await?;
        if !paged.is_empty() {
            self.until_freed(&paged).await?;
        }
        let is_done = |reply: &Reply| matches!(reply, Reply::Transaction(it) if it.succeeded);
        let done = replies.iter().zip(sizes).filter(|(reply, _)| is_done(reply));
        let freed: Vec<_> = done.map(|(_, bytes)| bytes).collect();
        self.freed_bytes = freed.iter().sum();
        Ok(freed.len() as u64)
    }

    /// Collects about `wanted` eligible keys, by scans at random places. They begin with `step`
    /// keys, and grow while they find too few.
    async fn sample(&mut self, mut step: u64, wanted: u64) -> Result<Vec<Candidate>, H::Error> {
        let (mut sample, mut bytes) = (BTreeMap::new(), 0);
        'full: for _ in 0..SAMPLE_ATTEMPTS_MAX {
            let mut groups = self.measure(step).await;
            groups.retain(|it| self.eligible(it) > 0);
            for nth in 0..CURSORS {
                let Some(size) = choose(&groups, &mut self.prng) else { break 'full };
                let candidates = match self.scan(size.group, size.cursors[nth], step).await {
                    // A group that fails must not keep the others from evicting.
                    Err(_) if !sample.is_empty() => break 'full,
                    scanned => scanned?,
                };
                for candidate in candidates {
                    bytes += candidate.key.len();
                    sample.insert(candidate.key.clone(), candidate);
                }
                if sample.len() as u64 >= wanted || bytes >= SAMPLE_BYTES_AIM {
                    break 'full;
                }
            }
            step = (2 * step).min(SAMPLE_KEYS_MAX);
        }
        Ok(sample.into_values().collect())
    }

    /// Collects about `wanted` keys that have a deadline.
    async fn sample_indexes(
        &mut self,
        groups: &[GroupSize],
        wanted: u64,
    ) -> Result<Vec<Candidate>, H::Error> {
        if self.pool.len() as u64 >= wanted {
            let sample = self.draw(wanted).await?;
            // Otherwise the pool is out of date.
            if sample.len() as u64 > wanted / 2 {
                return Ok(sample);
            }
        }
        self.fill_pool(groups).await;
        self.draw(wanted).await
    }

    /// Passes over the whole indexes. One page would be a poor sample: keys with similar deadlines
    /// are often all hot or all cold.
    async fn fill_pool(&mut self, groups: &[GroupSize]) {
        let total: u64 = groups.iter().map(|it| it.expiring).sum();
        let (mut pool, mut bytes) = (BTreeMap::new(), 0);
        for size in groups {
            let (mut next, mut seen) = (Some(ExpiryCursor::default()), 0);
            for _ in 0..INDEX_PAGES_MAX {
                let Some(from) = next.filter(|_| seen < size.expiring && bytes < POOL_BYTES_AIM)
                else {
                    break;
                };
                let page = self.host.expiring(size.group, from).await;
                (next, seen) = (page.next, seen + page.keys.len() as u64);
                for key in page.keys.into_iter().filter(|_| self.prng.below(total) < POOL_KEYS_AIM)
                {
                    bytes += key.len();
                    pool.insert(key, size.group);
                }
            }
        }
        self.pool = pool.into_iter().map(|(key, group)| (group, key)).collect();
        self.prng.shuffle(&mut self.pool);
    }

    /// Takes keys from the pool, and returns those that are still eligible.
    async fn draw(&mut self, count: u64) -> Result<Vec<Candidate>, H::Error> {
        let (mut groups, mut bytes) = (BTreeMap::<_, Vec<_>>::new(), 0);
        for _ in 0..count {
            let Some((group, key)) = self.pool.pop_if(|_| bytes < SAMPLE_BYTES_AIM) else { break };
            bytes += key.len();
            groups.entry(group).or_default().push(key);
        }
        let (mut sample, mut failure) = (Vec::new(), None);
        for (group, keys) in groups {
            match self.candidates(group, keys).await {
                Ok(candidates) => sample.extend(candidates),
                Err(error) => {
                    self.pool.retain(|it| it.0 != group);
                    failure = Some(error);
                }
            }
        }
        failure.filter(|_| sample.is_empty()).map_or(Ok(sample), Err)
    }

    /// The eligible keys of one step of `SCAN`.
    async fn scan(
        &self,
        group: GroupId,
        cursor: u64,
        count: u64,
    ) -> Result<Vec<Candidate>, H::Error> {
        let keys = self.host.scan(group, cursor, count).await?;
        self.candidates(group, keys).await
    }

    /// Those of a group's keys that are eligible, and neither migrating nor locked.
    async fn candidates(
        &self,
        group: GroupId,
        mut keys: Vec<Bytes>,
    ) -> Result<Vec<Candidate>, H::Error> {
        keys.retain(|key| self.limit.may_evict(key));
        let mut reads = Batch::new();
        for key in &keys {
            if reads.bytes().len() < SAMPLE_BYTES_AIM && (reads.len() as u64) < SAMPLE_KEYS_MAX {
                reads.push(&Command::Look { key, with_value: false });
            }
        }
        if reads.is_empty() {
            return Ok(Vec::new());
        }
        let records = self.host.ask(group, reads).await?;
        let candidates = keys.into_iter().zip(records).filter_map(|(key, reply)| {
            let Reply::Seen(seen) = reply else { return None };
            let meta = seen.record.as_ref()?.0;
            let expiry_date_ms = seen.time.expiry_date_ms(meta);
            let is_eligible = self.limit.policy.eligible(1, (meta.expires_ms != 0).into()) == 1;
            is_eligible.then_some(Candidate { key, meta, expiry_date_ms, usage: Usage::NEVER })
        });
        Ok(candidates.collect())
    }

    /// The deletions of as many victims as free the excess.
    async fn plan(&self, victims: &[Candidate]) -> Result<Plan, H::Error> {
        let (mut reads, mut plan) = (Batch::new(), Plan::default());
        for victim in victims {
            let arguments = [&b"usage"[..], &victim.key[..]];
            reads.push(&Command::Call(Call::new(
                const { Op::named("memory|usage") },
                arguments,
                0,
            )));
        }
        let sizes = self.host.run(reads).await?;
        let mut excess = self.limit.excess(self.used_bytes);
        for (victim, size) in victims.iter().zip(sizes) {
            let (Reply::Integer(bytes), 1..) = (size, excess) else { continue };
            excess = excess.saturating_sub(bytes.unsigned_abs());
            // A key that was written since it was sampled stays: it may have lost its deadline.
            let (key, with) = (&victim.key[..], Operand::Version(victim.meta.version));
            let deletion = Command::Transaction(Box::new(Transaction {
                compares: vec![Compare { key, relation: Relation::Equal, with }],
                then: vec![Command::Call(Call::new(const { Op::named("key.evict") }, [key], 0))],
                otherwise: Vec::new(),
            }));
            plan.deletions.push(&deletion);
            plan.sizes.push(bytes.unsigned_abs());
            if victim.meta.kind.is_collection() && bytes.unsigned_abs() >= PAGED_BYTES_MIN {
                plan.paged.push(&deletion);
            }
        }
        Ok(plan)
    }

    /// Waits while the excess shrinks by itself. Later entries free the pages of a deleted
    /// collection, and no other key must be evicted for those.
    async fn until_freed(&mut self, deletions: &Batch) -> Result<(), H::Error> {
        for _ in 0..FREEING_PERIODS_MAX {
            let before = self.used_bytes;
            self.host.sleep(BUSY_PERIOD).await;
            // Versions never repeat, so this only adds an entry to the right groups.
            self.host.run(deletions.clone()).await?;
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
