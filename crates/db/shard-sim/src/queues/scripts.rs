//! Clients that add jobs, and scripts that add, move and audit them.

use core::time::Duration;
use std::collections::BTreeSet;

use kv_core::overlay::{CONFLICT, Interrupt, Overlay};
use kv_core::{Batch, Reply};
use push_core::PopSession;
use shard_core::{Coordinator as _, KeyLocks, run_with_tail};

use super::containers::{BACKLOGS, LEASES, QUEUES, add, elements, read, short, take};
use super::executor::Host;
use super::{QueueBug, Queues, bugs};
use crate::coordinator::Router;
use crate::{lock, rest, turn};

/// The most jobs that one command adds or takes.
const JOBS_MAX: usize = 6;

const LEASE_MS_MAX: u64 = 3_000;
const PRODUCER_PAUSE: Duration = Duration::from_millis(60);

enum Script {
    Enqueue(&'static str, Vec<String>),
    /// Moves up to this many jobs from the first key to the second.
    Transfer(&'static str, &'static str, usize),
    /// Renames a key to another slot and back, which copies its pages twice.
    Relocate(&'static str),
    /// Adds a field that expires at this date.
    Lease(String, u64),
    /// Takes jobs, and is then discarded, as if it had exceeded a limit.
    Exceed(&'static str),
    /// Reads two keys, which must have no job in common.
    AuditJobs(&'static str, &'static str),
    /// Reads the leases at or after this date. These were acknowledged by then.
    AuditLeases(u64, Vec<String>),
}

impl Script {
    /// Returns the elements that it has read.
    fn run(&self, host: &mut Host<'_>) -> Result<Vec<String>, Interrupt> {
        host.overlay.begin_unit();
        match self {
            Self::Enqueue(key, jobs) => host.call(&add(key, jobs)),
            Self::Transfer(source, target, count) => match remove(host, source, *count)? {
                jobs if jobs.is_empty() => Ok(jobs),
                jobs => host.call(&add(target, &jobs)),
            },
            Self::Relocate(key) => {
                if host.call(&read(key))?.is_empty() {
                    return Ok(Vec::new());
                }
                host.call(&format!("rename {key} spare"))?;
                host.call(&format!("rename spare {key}"))
            }
            Self::Lease(name, deadline_ms) => {
                // The slot may migrate between the reads of its two keys.
                host.call(&format!("hlen {{{LEASES}}}:absent"))?;
                host.call(&lease(name, *deadline_ms))
            }
            Self::Exceed(key) => {
                let jobs = remove(host, key, 3 * JOBS_MAX)?;
                host.overlay.roll_back();
                Ok(jobs)
            }
            Self::AuditJobs(first, second) => {
                Ok([host.call(&read(first))?, host.call(&read(second))?].concat())
            }
            Self::AuditLeases(..) => host.call(&read(LEASES)),
        }
    }
}

fn remove(host: &mut Host<'_>, key: &str, count: usize) -> Result<Vec<String>, Interrupt> {
    let jobs = host.call(&take(key, count))?;
    if key.starts_with("hash") && !jobs.is_empty() {
        host.call(&format!("hdel {key} {}", jobs.join(" ")))?;
    }
    Ok(jobs)
}

/// Commits a whole round. Returns false if nothing ran, and `None` if that is unknown.
async fn commit_staged(
    router: &Router,
    locks: Option<KeyLocks<'_, Router>>,
    overlay: &Overlay,
) -> Option<bool> {
    let head = overlay.commit_head().map(|it| it.batch).unwrap_or_default();
    let outcome = match locks {
        Some(locks) => locks.commit(&head, overlay).await,
        None => run_with_tail(router, &head, overlay).await,
    };
    Some(matches!(outcome.transpose().ok()?, Some(Reply::Transaction(_))))
}

fn lease(name: &str, deadline_ms: u64) -> String {
    format!("hsetex {LEASES} PXAT {deadline_ms} FIELDS 1 {name} v")
}

impl Queues {
    /// Writes without scripts, until faults stop.
    pub(super) async fn produce(self) {
        let mut session = PopSession::default();
        while !self.is_calm() {
            let count = 1 + self.draw(|it| it.index(JOBS_MAX));
            match self.draw(|it| it.below(5)) {
                0 => {
                    let (name, deadline_ms) = self.draw_lease();
                    self.call(&mut session, &lease(&name, deadline_ms)).await;
                    self.ledger().acknowledge_lease(&name);
                }
                1 => {
                    let reply = self.call(&mut session, &take("set:a", count)).await;
                    let delivered = self.ledger().deliver(&elements(&reply));
                    self.check(delivered);
                }
                _ => {
                    let jobs = self.ledger().offer(count);
                    self.call(&mut session, &add(self.draw_key(), &jobs)).await;
                    self.ledger().acknowledge(&jobs);
                }
            }
            rest(&self.world, PRODUCER_PAUSE).await;
        }
    }

    /// Runs rounds of one to three scripts, until faults stop.
    pub(super) async fn run_scripts(self) {
        while !self.is_calm() {
            turn().await;
            let count = 1 + self.draw(|it| it.index(3));
            let scripts: Vec<_> = (0..count).map(|_| self.draw_script()).collect();
            let router = Router::anywhere(&self.world);
            let round = |host: &mut Host<'_>| -> Result<Vec<_>, _> {
                scripts.iter().map(|it| it.run(host)).collect()
            };
            let stages = router.staging_limits().is_some() && self.draw(|it| it.chance(2, 3));
            let locks = match stages && self.draw(|it| it.chance(1, 2)) {
                true => {
                    KeyLocks::take(&router, &[(); 3].map(|()| self.draw_key().as_bytes())).await
                }
                false => None,
            };
            let holder = locks.as_ref().map(KeyLocks::holder);
            let Some((overlay, seen)) = self.run_on_overlay(&router, holder.as_ref(), round).await
            else {
                if let Some(locks) = locks {
                    locks.release().await;
                }
                continue;
            };
            if stages {
                if let Some(is_committed) = commit_staged(&router, locks, &overlay).await {
                    for (script, seen) in scripts.iter().zip(&seen) {
                        self.check(self.conclude(script, seen, is_committed));
                    }
                }
                continue;
            }
            for commit in overlay.commits(&mut BTreeSet::new()) {
                let Some(is_committed) = self.commit(&router, commit.batch).await else {
                    continue;
                };
                for unit in commit.units {
                    let verdict = self.conclude(&scripts[unit], &seen[unit], is_committed);
                    self.check(verdict);
                }
            }
        }
    }

    /// Returns false after a conflict, and `None` if the outcome is unknown.
    async fn commit(&self, router: &Router, mut batch: Batch) -> Option<bool> {
        if self.bug == Some(QueueBug::CommitUnchecked) {
            batch = bugs::unchecked(&batch);
        }
        match router.run(&batch).await? {
            Reply::Transaction(done) => Some(done.succeeded),
            reply if reply == CONFLICT => Some(false),
            reply => {
                self.check(Err(format!("a commit failed: {reply:?}")));
                None
            }
        }
    }

    fn conclude(&self, script: &Script, seen: &[String], is_committed: bool) -> Result<(), String> {
        let (now_ms, mut ledger) = (lock(&self.world).date_ms(), self.ledger());
        ledger.summary.commits += u64::from(is_committed);
        ledger.summary.conflicts += u64::from(!is_committed);
        match script {
            Script::Enqueue(_, jobs) if !is_committed => return ledger.refuse(jobs),
            _ if !is_committed => {}
            Script::Enqueue(_, jobs) => ledger.acknowledge(jobs),
            Script::Lease(name, _) => ledger.acknowledge_lease(name),
            Script::AuditJobs(..) => {
                let mut distinct = BTreeSet::new();
                if let Some(job) = seen.iter().find(|job| !distinct.insert(*job)) {
                    return Err(format!("{} is stored twice", short(job)));
                }
            }
            Script::AuditLeases(began_ms, acknowledged) => {
                let deadline_ms = |name: &String| ledger.leases[name].0;
                if let Some(name) = seen.iter().find(|it| deadline_ms(it) <= *began_ms) {
                    return Err(format!("{} has outlived its deadline", short(name)));
                }
                let mut live = acknowledged.iter().filter(|it| deadline_ms(it) > now_ms);
                if let Some(name) = live.find(|it| !seen.contains(it)) {
                    return Err(format!("{} is gone before its deadline", short(name)));
                }
            }
            Script::Transfer(..) | Script::Relocate(_) | Script::Exceed(_) => {}
        }
        Ok(())
    }

    fn draw_script(&self) -> Script {
        let count = 1 + self.draw(|it| it.index(JOBS_MAX));
        let at = self.draw(|it| it.index(BACKLOGS.len()));
        let backlog = BACKLOGS[at];
        match self.draw(|it| it.below(12)) {
            0 | 1 => Script::Enqueue(self.draw_key(), self.ledger().offer(count)),
            2 | 3 => Script::Transfer(backlog, self.draw_key(), count),
            4 | 5 => Script::Transfer(self.draw_key(), backlog, count),
            6 => Script::Relocate(backlog),
            7 | 8 => {
                let (name, deadline_ms) = self.draw_lease();
                Script::Lease(name, deadline_ms)
            }
            9 => Script::Exceed(backlog),
            10 => Script::AuditJobs(backlog, BACKLOGS[(at + 1) % BACKLOGS.len()]),
            _ => {
                let (now_ms, ledger) = (lock(&self.world).date_ms(), self.ledger());
                let acknowledged = ledger.leases.iter().filter(|(_, it)| it.1);
                Script::AuditLeases(now_ms, acknowledged.map(|it| it.0.clone()).collect())
            }
        }
    }

    fn draw_key(&self) -> &'static str {
        self.draw(|prng| {
            let keys: &[_] = if prng.chance(2, 3) { &QUEUES } else { &BACKLOGS };
            keys[prng.index(keys.len())]
        })
    }

    fn draw_lease(&self) -> (String, u64) {
        let ttl_ms = self.draw(|it| it.range(1..LEASE_MS_MAX));
        let deadline_ms = lock(&self.world).date_ms() + ttl_ms;
        (self.ledger().offer_lease(deadline_ms), deadline_ms)
    }
}
