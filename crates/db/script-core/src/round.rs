//! One round: its reservations, the jobs that it admits, and the effect of its commits on them.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use futures_util::future::join;
use kv_core::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use kv_core::overlay::{EncodedCommits, Overlay};
use stdx::Instant;

use crate::cluster::{Cluster, Observer};
use crate::commit::{Committer, Correction, Tokens};
use crate::job::{Attempt, Job, JobState, Stop};
use crate::retry::CONFLICTS_AT_FRONT_MAX;

/// A script that uses more CPU time is *slow*. A round takes no further job or script after this time.
pub const TIME_SLICE: Duration = Duration::from_millis(20);

/// A round takes no further job or pipelined script after this many bytes of writes.
const ROUND_BYTES_AIM: usize = 256 << 10;

/// The keys that one round reserves, and their bytes: as many as a commit can use.
pub(crate) const RESERVED_MAX: (usize, usize) = (BATCH_COMMANDS_MAX, BATCH_BYTES_MAX / 2);

/// The time for which keys are reserved, besides twice the time that their jobs took.
const RESERVATION_MARGIN: Duration = Duration::from_secs(1);

/// Expiry is postponed for a job that it has aborted this often. Once is usual for any key.
const EXPIRY_CONFLICTS_MAX: u32 = 2;

/// The first postponement, besides twice the time that the job took. It doubles with each conflict.
const POSTPONEMENT_MARGIN: Duration = Duration::from_millis(50);
const POSTPONEMENT_MAX: Duration = Duration::from_secs(2);

/// After a full disk has refused a commit, a round runs a single script for this long. Otherwise a
/// script that adds data would be refused together with those that drain the same queue.
const ISOLATION_TIME: Duration = Duration::from_secs(1);

/// The current round of a thread. [`Self::prepare`] begins the next one.
#[derive(Debug, Default)]
pub struct Round {
    reserved: BTreeSet<Bytes>,
    /// The jobs that may follow the first one; `None` before that has begun.
    admission: Option<Admission>,
    /// The start of the first job.
    began: Instant,
    /// See [`ISOLATION_TIME`].
    isolated_until: Instant,
    has_keyspace_lock: bool,
}

#[derive(Clone, Copy, Debug)]
enum Admission {
    /// None: a token must cover its job's writes, and no others.
    Closed,
    /// Only retries. A new job brings unreserved keys, and a conflict on them aborts every job in
    /// the same transaction. That must not happen to a job repeatedly.
    Retries,
    /// All but those that take turns after many conflicts.
    Open,
}

impl Admission {
    fn after(first: &impl Job) -> Self {
        match first.with_tokens() {
            Some(_) => Self::Closed,
            None if first.state().needs.conflicts > 1 => Self::Retries,
            None => Self::Open,
        }
    }

    fn admits(self, job: &impl Job) -> bool {
        let conflicts = job.state().needs.conflicts;
        let fits = match self {
            Self::Closed => false,
            Self::Retries => conflicts > 0,
            Self::Open => conflicts <= CONFLICTS_AT_FRONT_MAX,
        };
        // The reservations of the others would end while a long job runs.
        fits && job.state().took <= TIME_SLICE && job.with_tokens().is_none()
    }
}

impl Round {
    /// Begins a round. It locks the keys of a long job that has lost a conflict, which has the round
    /// to itself. Otherwise it reserves the keys of all jobs that have lost one.
    pub async fn prepare<C: Cluster>(
        &mut self,
        cluster: &C,
        jobs: &VecDeque<C::Job>,
    ) -> Option<C::Locks> {
        *self = Self { isolated_until: self.isolated_until, ..Self::default() };
        let job = jobs.front()?;
        let first = job.state();
        if first.long_conflicts > 0 && first.needs.is_slow {
            // First, because the locks would make this write wait.
            postpone_expiry(cluster, first).await;
            if let Some(locks) = cluster.lock(job).await {
                self.has_keyspace_lock = first.lists;
                return Some(locks);
            }
        }
        let contended = jobs.iter().flat_map(|it| it.state().contended.iter().cloned());
        self.reserved = distinct_keys(contended, RESERVED_MAX);
        if self.reserved.is_empty() {
            return None;
        }
        let took: Duration = jobs.iter().map(|it| it.state().took).sum();
        cluster.reserve(&slices(&self.reserved), RESERVATION_MARGIN + 2 * took).await;
        postpone_expiry(cluster, first).await;
        None
    }

    /// Takes the next job, if it may run in this round. The first one always may. `published_bytes`
    /// is the size of the messages that wait for the commit.
    pub fn next_job<J: Job>(
        &mut self,
        jobs: &mut VecDeque<J>,
        overlay: &Overlay,
        published_bytes: usize,
        now: Instant,
    ) -> Option<J> {
        let next = jobs.front()?;
        match self.admission {
            None => (self.admission, self.began) = (Some(Admission::after(next)), now),
            Some(it) if it.admits(next) && !self.is_full(overlay, published_bytes, now) => {}
            Some(_) => return None,
        }
        jobs.pop_front()
    }

    /// Commits the overlay, and ends the round's locks and reservations. Returns the transactions
    /// that change the results of their jobs, for [`Self::settle`].
    pub async fn commit<C: Cluster, O: Observer>(
        &mut self,
        cluster: &C,
        observer: &O,
        overlay: &Overlay,
        tokens: Option<Tokens>,
        locks: Option<C::Locks>,
    ) -> Vec<Correction<C::Error>> {
        let committer = Committer { cluster, observer, overlay, tokens };
        // A leader would give priority to a whole batch that releases a reservation.
        let may_batch = self.reserved.is_empty();
        let staged = committer.commit_staged(locks, self.has_keyspace_lock).await;
        let commits = match staged {
            Some(_) => EncodedCommits::default(),
            None => overlay.encode_commits(&mut self.reserved),
        };
        let unused = core::mem::take(&mut self.reserved);
        let unused = slices(&unused);
        let committing = committer.commit_all(&commits, may_batch);
        let (corrections, ()) = join(committing, cluster.release(&unused)).await;
        staged.unwrap_or(corrections)
    }

    /// Corrects the results of the jobs whose transaction has failed, or had run before.
    pub fn settle<C: Cluster>(
        &mut self,
        cluster: &C,
        overlay: &Overlay,
        ran: &mut [Attempt<C::Job, C::Error>],
        corrections: Vec<Correction<C::Error>>,
        now: Instant,
    ) {
        for Correction { units, keys, result } in corrections {
            let (first, outcome) = &mut ran[units[0]];
            let mut stop = match result {
                Ok(reply) => {
                    *outcome = Ok(C::Job::outcome(reply));
                    continue;
                }
                Err(stop) => stop,
            };
            if matches!(&stop, Stop::Failed(error) if C::is_out_of_space(error)) {
                self.isolated_until = now.after(ISOLATION_TIME);
                if units.len() > 1 || outcome.as_ref().is_ok_and(|it| first.scripts(it) > 1) {
                    stop = Stop::Conflict;
                }
            } else {
                // They were all written by the same transaction, so one job can reserve for all.
                first.state_mut().contended.extend(keys);
            }
            for unit in units {
                ran[unit].1 = Err(stop.clone());
            }
        }
        for (job, _) in ran.iter_mut().filter(|it| matches!(it.1, Err(Stop::Conflict))) {
            let (state, date_ms) = (job.state_mut(), cluster.date_ms());
            let has_expired = state.contended.iter().any(|key| overlay.expires_by(key, date_ms));
            state.expiry_conflicts += u32::from(has_expired);
        }
    }

    /// Whether it has reserved keys, which other clients may be waiting for.
    #[must_use]
    pub fn has_reservations(&self) -> bool {
        !self.reserved.is_empty()
    }

    /// Whether it takes no further job, and no further script of a pipeline.
    #[must_use]
    pub fn is_full(&self, overlay: &Overlay, published_bytes: usize, now: Instant) -> bool {
        now.since(self.began) > TIME_SLICE
            || self.began < self.isolated_until
            || overlay.has_layers()
            || overlay.commit_bytes() + published_bytes > ROUND_BYTES_AIM
    }
}

/// The first distinct keys, up to a count and about a number of bytes.
pub fn distinct_keys(
    keys: impl Iterator<Item = Bytes>,
    (count_max, bytes_max): (usize, usize),
) -> BTreeSet<Bytes> {
    let (mut set, mut bytes) = (BTreeSet::new(), 0);
    for key in keys {
        if set.len() == count_max || bytes > bytes_max {
            break;
        }
        let length = key.len();
        bytes += if set.insert(key) { length } else { 0 };
    }
    set
}

fn slices(keys: &BTreeSet<Bytes>) -> Vec<&[u8]> {
    keys.iter().map(|key| &key[..]).collect()
}

/// Locks and reservations stop only clients. Keys that expire one after another, or a collection
/// that is cleaned up in the background, could still abort every attempt of a job.
async fn postpone_expiry<C: Cluster>(cluster: &C, job: &JobState) {
    if let Some(doublings) = job.expiry_conflicts.checked_sub(EXPIRY_CONFLICTS_MAX) {
        let margin = POSTPONEMENT_MARGIN.saturating_mul(2_u32.saturating_pow(doublings));
        let duration = (margin + 2 * job.took).min(POSTPONEMENT_MAX);
        let keys = distinct_keys(job.contended.iter().cloned(), RESERVED_MAX);
        cluster.postpone_expiry(&slices(&keys), duration).await;
    }
}
