//! The end of a round: each job is answered, retried or abandoned.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use stdx::Instant;

use crate::cluster::Cluster;
use crate::job::{Attempt, Job, JobState, KEYS_MAX, Stop};
use crate::round::RESERVED_MAX;
use crate::schedule::hash_key;

/// A job with more conflicts takes turns with the others, instead of going first.
pub(crate) const CONFLICTS_AT_FRONT_MAX: u32 = 4;

/// A job is abandoned this long after its first conflict.
const RETRY_TIME_MAX: Duration = Duration::from_secs(10);

/// But a long one is not abandoned before it has had this many attempts with locks.
const LOCKED_ATTEMPTS_MIN: u32 = 5;

/// How a job leaves the executor.
#[derive(Debug)]
pub enum Answer<O, E> {
    /// Its effects are committed.
    Committed(O),
    /// It has failed, or its outcome is unknown.
    Failed(E),
    /// It has not run: see [`Stop::Postponed`].
    Postponed(Option<Bytes>),
}

/// The jobs that a round gives back to the schedule.
#[derive(Debug)]
pub struct Retries<J> {
    /// These go before the waiting jobs.
    pub(crate) front: VecDeque<J>,
    /// These go after them.
    pub(crate) back: Vec<J>,
    /// One has lost a conflict on a key that it does not declare.
    pub(crate) has_undeclared_keys: bool,
}

impl<J> Retries<J> {
    /// Jobs that have not run, and keep their place.
    #[must_use]
    pub const fn unrun(front: VecDeque<J>) -> Self {
        Self { front, back: Vec::new(), has_undeclared_keys: false }
    }
}

/// Passes the jobs that have ended to `answer`, and returns the others.
pub fn finish<C: Cluster>(
    cluster: &C,
    ran: Vec<Attempt<C::Job, C::Error>>,
    now: Instant,
    mut answer: impl FnMut(C::Job, Answer<<C::Job as Job>::Outcome, C::Error>),
) -> Retries<C::Job> {
    let mut retries = Retries::unrun(VecDeque::new());
    for (mut job, result) in ran {
        match result {
            Ok(outcome) => answer(job, Answer::Committed(outcome)),
            Err(Stop::Failed(error)) => answer(job, Answer::Failed(error)),
            Err(Stop::Postponed(key)) => answer(job, Answer::Postponed(key)),
            Err(Stop::Preempted) => {
                job.state_mut().needs.is_slow = true;
                retries.front.push_back(job);
            }
            Err(Stop::Conflict) => {
                let needs_locks = needs_locks(cluster, &job);
                let state = job.state_mut();
                state.long_conflicts = if needs_locks { state.long_conflicts + 1 } else { 0 };
                let has_time = now.since(*state.retried_since.get_or_insert(now)) < RETRY_TIME_MAX;
                if !has_time && !(1..=LOCKED_ATTEMPTS_MIN).contains(&state.long_conflicts) {
                    answer(job, Answer::Failed(C::CONTENDED));
                    continue;
                }
                state.needs.conflicts += 1;
                state.needs.is_slow |= needs_locks;
                retries.has_undeclared_keys |= claim_contended(state);
                match state.needs.conflicts > CONFLICTS_AT_FRONT_MAX {
                    true => retries.back.push(job),
                    false => retries.front.push_back(job),
                }
            }
        }
    }
    retries
}

/// Whether a job should lock its keys after a conflict, instead of reserving them.
fn needs_locks<C: Cluster>(cluster: &C, job: &C::Job) -> bool {
    let state = job.state();
    let limits = cluster.staging_limits();
    let exceeds_reservation =
        state.took >= limits.optimistic_time_max || state.contended.len() > RESERVED_MAX.0;
    (exceeds_reservation || state.lists || state.long_conflicts > 0) && job.with_tokens().is_none()
}

/// Makes a job claim the keys that it has used. Returns true if any of them is new.
fn claim_contended(state: &mut JobState) -> bool {
    state.contended.sort_unstable();
    state.contended.dedup();
    let mut keys: BTreeSet<_> = state.needs.keys.iter().copied().collect();
    let declared = keys.len();
    let used = state.contended.iter().take(KEYS_MAX.saturating_sub(declared));
    keys.extend(used.map(|key| hash_key(key)));
    state.needs.keys = keys.into_iter().collect();
    state.needs.keys.len() > declared
}
