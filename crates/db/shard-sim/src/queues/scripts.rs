//! Clients that add jobs, and scripts that add, move and audit them.

use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use kv_core::overlay::Interrupt;
use push_core::PopSession;
use script_core::Answer;

use super::cluster::Failure;
use super::containers::{BACKLOGS, LEASES, QUEUES, add, elements, read, short, take};
use super::executor::{Host, Outcome, Work, receive};
use super::{Queues, SCRIPT_NODES};
use crate::{lock, rest};

/// The most jobs that one command adds or takes.
const JOBS_MAX: usize = 6;

const LEASE_MS_MAX: u64 = 3_000;
const PRODUCER_PAUSE: Duration = Duration::from_millis(60);

pub(super) enum Script {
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
    /// A transfer and a relocation also use a key that they do not declare.
    pub(super) fn declared_keys(&self) -> Vec<&'static str> {
        match *self {
            Self::Enqueue(key, _)
            | Self::Transfer(key, ..)
            | Self::Relocate(key)
            | Self::Exceed(key) => vec![key],
            Self::AuditJobs(first, second) => vec![first, second],
            Self::Lease(..) | Self::AuditLeases(..) => vec![LEASES],
        }
    }

    /// Returns the elements that it has read.
    pub(super) fn run(&self, host: &mut Host<'_>) -> Result<Vec<String>, Interrupt> {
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
            Self::Exceed(key) => remove(host, key, 3 * JOBS_MAX).and(Err(Interrupt::TooLarge)),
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

    /// Sends one to four scripts to a node at once, until faults stop.
    pub(super) async fn run_scripts(self) {
        while !self.is_calm() {
            let (node, count) = self.draw(|it| (it.index(SCRIPT_NODES), 1 + it.index(4)));
            let mut sent = Vec::new();
            for _ in 0..count {
                let work = Arc::new(Work::Script(self.draw_script()));
                sent.push((self.submit(node, Arc::clone(&work)), work));
            }
            for (mailbox, work) in sent {
                let Work::Script(script) = &*work else { continue };
                let verdict = match receive(&mailbox).await {
                    Answer::Committed(Outcome::Seen(seen)) => self.conclude(script, &seen, true),
                    Answer::Failed(Failure::Unwritten) => self.conclude(script, &[], false),
                    Answer::Failed(Failure::Unknown) => Ok(()),
                    Answer::Failed(Failure::Unexpected(error)) => {
                        Err(format!("a commit failed: {error}"))
                    }
                    Answer::Committed(Outcome::Reply(_)) | Answer::Postponed(_) => {
                        Err("a script got the answer of another job".to_owned())
                    }
                };
                self.check(verdict);
            }
        }
    }

    fn conclude(&self, script: &Script, seen: &[String], is_committed: bool) -> Result<(), String> {
        let (now_ms, mut ledger) = (lock(&self.world).date_ms(), self.ledger());
        ledger.summary.commits += u64::from(is_committed);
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
