//! A job, and what is remembered of its attempts.

use core::time::Duration;

use bytes::Bytes;
use kv_core::overlay::Overlay;
use kv_core::{Command, Reply};
use stdx::Instant;

use crate::round::TIME_SLICE;
use crate::schedule::{Needs, UNDECLARED};

/// The most keys of one job that are claimed, or fetched in advance.
pub const KEYS_MAX: usize = 4_096;

/// A client's work, which runs as one unit of an overlay.
pub trait Job {
    /// What a run produces. It counts only once it is committed.
    type Outcome;

    /// What is remembered of its attempts.
    fn state(&self) -> &JobState;

    /// The same, to change it.
    fn state_mut(&mut self) -> &mut JobState;

    /// Its command, if that has an idempotency key or a fencing token.
    fn with_tokens(&self) -> Option<Command<'_>>;

    /// The number of scripts that a pipeline has run; 1 for any other work.
    fn scripts(&self, outcome: &Self::Outcome) -> usize;

    /// The reply to the command of [`Self::with_tokens`].
    fn reply(outcome: &Self::Outcome) -> Option<&Reply>;

    /// The outcome of such a command with this reply.
    fn outcome(reply: Reply) -> Self::Outcome;
}

/// Why work was stopped. Its writes are discarded.
#[derive(Clone, Debug)]
pub enum Stop<E> {
    /// It must run again.
    Conflict,
    /// It must run again, in a round of its own.
    Preempted,
    /// It must run again once the group of this key has a leader, or else all groups.
    Postponed(Option<Bytes>),
    /// It is answered with this error.
    Failed(E),
}

impl<E> From<E> for Stop<E> {
    fn from(error: E) -> Self {
        Self::Failed(error)
    }
}

/// A job that has run in a round, and its result.
pub type Attempt<J, E> = (J, Result<<J as Job>::Outcome, Stop<E>>);

/// What is remembered of a job's attempts.
#[derive(Debug)]
pub struct JobState {
    /// What the schedule knows of it.
    pub needs: Needs,
    /// It has run a listing, so after a conflict it locks the whole keyspace.
    pub lists: bool,
    pub(crate) contended: Vec<Bytes>,
    /// Those of its conflicts in which one of its keys had expired, or a part of one.
    pub(crate) expiry_conflicts: u32,
    /// Its conflicts since an attempt needed more than a reservation. With any, it takes locks.
    pub(crate) long_conflicts: u32,
    /// The time of its first conflict.
    pub(crate) retried_since: Option<Instant>,
    /// The duration of its last attempt.
    pub(crate) took: Duration,
    scripts_max: usize,
}

impl JobState {
    /// A new job that declares the keys with these [hashes](crate::hash_key).
    #[must_use]
    pub fn new(mut keys: Vec<u64>) -> Self {
        if keys.is_empty() {
            keys.push(UNDECLARED);
        }
        Self {
            needs: Needs { keys, ..Needs::default() },
            lists: false,
            contended: Vec::new(),
            expiry_conflicts: 0,
            long_conflicts: 0,
            retried_since: None,
            took: Duration::ZERO,
            scripts_max: usize::MAX,
        }
    }

    /// Discards the job's writes since the overlay's savepoint, because it was stopped.
    pub fn roll_back<E>(&mut self, overlay: &mut Overlay, stop: &Stop<E>) {
        if matches!(stop, Stop::Conflict) {
            self.contended.extend(overlay.recent_keys());
        }
        overlay.roll_back();
    }

    /// The keys of the attempts that lost a conflict.
    #[must_use]
    pub fn contended(&self) -> &[Bytes] {
        &self.contended
    }

    /// The most scripts of a pipeline that the next attempt runs.
    #[must_use]
    pub const fn scripts_max(&self) -> usize {
        self.scripts_max
    }
}

/// Records that a job has run for some time.
pub fn attempt<J: Job, E>(
    mut job: J,
    result: Result<J::Outcome, Stop<E>>,
    took: Duration,
) -> Attempt<J, E> {
    job.state_mut().took = took;
    if let (Ok(outcome), true) = (&result, took > TIME_SLICE) {
        // A slow script ends its pipeline's turn. A retry leaves it to the next job.
        job.state_mut().scripts_max = job.scripts(outcome).saturating_sub(1).max(1);
    }
    (job, result)
}
