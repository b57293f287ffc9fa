//! Internal: one `MapReduce` job as a state machine: tasks, attempts, commits and recovery.
//!
//! [`Job`] is the coordinator's logic and does no I/O. Its inputs are worker reports, the time, and
//! journal acknowledgements; its outputs are [`Action`]s (send, journal, publish). Production
//! drives it over gRPC and a database. The simulator drives the same code through crashes, message
//! loss and competing coordinators.
//!
//! Guarantees:
//!
//! * **Each task is committed exactly once.** An attempt writes its own files, and a task's first
//!   [`Record::Committed`] in the journal is its commit. Persistent state changes only by applying
//!   durable [`Record`]s, in normal operation and in recovery.
//! * **Only lost work is rerun.** A worker is lost when its lease expires or its connection stays
//!   broken. Its running attempts are reassigned, as are completed map tasks whose output is still
//!   needed.
//! * **Stragglers are executed speculatively** on another worker, with a bounded number of copies,
//!   when a fresh copy is expected to finish sooner.
//! * **Every job ends.** Each kind of failure has a budget, and exceeding it ends the job with a
//!   [`JobError`].
//! * **Results are never mixed.** Whenever a task runs twice (speculation, rerun, audit), the
//!   digests are compared, and a mismatch fails the job as nondeterministic.
//! * **A deposed coordinator is fenced.** Each coordinator opens the journal with a new epoch and
//!   appends conditionally, so an older coordinator's next batch fails. Workers ignore lower
//!   epochs. [`Leadership`] keeps standbys from deposing a live leader.

mod attempt;
mod audit;
mod backup;
mod commit;
mod config;
mod failure;
mod id;
mod job;
mod leader;
mod message;
mod outbox;
mod planted;
mod receipt;
mod record;
mod recover;
mod schedule;
mod task;
mod view;
mod worker;

pub use attempt::Purpose;
pub use config::{Config, Plan};
pub use failure::{Failure, JobError};
pub use id::{AttemptId, Epoch, ParseIdError, Stage, TaskId, WorkerId};
pub use job::{Heard, Job, Taken};
pub use leader::{Answer, Ask, LeaderTimes, Leadership, Standing, Term};
pub use message::{
    Action, Assignment, Event, FromWorker, Held, HeldState, How, Progress, Report, Source, ToWorker,
};
#[cfg(feature = "planted")]
pub use planted::PlantedBug;
pub use receipt::{AuditNote, Receipt, TaskReceipt, Verdict, check as check_receipt};
pub use record::{Batch, Consumed, Digest, MapDone, Outcome, Record, ReduceDone, Tally};
pub use view::{AttemptView, StageView, View, WorkerView};
