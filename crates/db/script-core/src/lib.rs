//! Internal: the decisions of the optimistic executor, which runs scripts in rounds.
//!
//! A *job* is a client's pipeline of scripts, its transaction, or one cross-shard command. A
//! *round* runs some jobs on one [`kv_core::overlay::Overlay`], and commits their effects. Each of
//! a node's threads repeats these steps:
//!
//! | Step | Decides |
//! | --- | --- |
//! | [`Schedule::take`] | the waiting jobs that the thread gets |
//! | [`Round::prepare`] | the keys that are reserved or locked, after earlier conflicts |
//! | [`Round::next_job`] | whether another job may run on the overlay |
//! | [`Listings::validate`] | whether a script that has listed keys must run again |
//! | [`Round::commit`] | how the transactions are batched or staged, and what their replies mean |
//! | [`Round::settle`] | the jobs whose results a failed transaction voids |
//! | [`finish`] | whether a job is answered, retried or abandoned |
//! | [`Schedule::end_round`] | where the retries wait |
//!
//! The caller runs the jobs, passes the time, and implements [`Cluster`]. `kv-resp` does so on a
//! node, and `shard-sim` under faults. `docs/internals/scripts.md` has the design.

mod cluster;
mod commit;
mod job;
mod listings;
mod retry;
mod round;
mod schedule;

pub use cluster::{Cluster, Observer};
pub use commit::{Correction, Tokens};
pub use job::{Attempt, Job, JobState, KEYS_MAX, Stop, attempt};
pub use listings::Listings;
pub use retry::{Answer, Retries, finish};
pub use round::{Round, TIME_SLICE, distinct_keys};
pub use schedule::{Needs, ROUNDS_MIN, Schedule, State, hash_key};
