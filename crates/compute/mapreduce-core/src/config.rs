//! A job's shape, timeouts and failure budgets.

use core::time::Duration;

use serde::{Deserialize, Serialize};

/// The shape of a job.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Plan {
    /// The number of map tasks; 0 for empty input.
    pub maps: u32,
    /// The number of reduce tasks, at least 1.
    pub reduces: u32,
    /// The seed that selects the tasks to audit.
    pub seed: u64,
}

/// A job's timeouts and budgets: every limit that it can hit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Config {
    /// The heartbeat timeout after which a worker is lost.
    pub lease: Duration,
    /// The time within which a disconnected worker may reconnect.
    pub reconnect_grace: Duration,
    /// After a takeover, the time that workers have to report their attempts before unclaimed tasks
    /// are reassigned.
    pub takeover_grace: Duration,
    /// An attempt that makes no progress for this long has failed.
    pub stall: Duration,
    /// An assignment that a worker has not confirmed within this time is resent.
    pub resend: Duration,
    /// The interval at which timeouts are checked.
    pub tick: Duration,
    /// How long a job may be without workers before it fails.
    pub no_worker: Duration,
    /// The time limit of the whole job.
    pub deadline: Option<Duration>,
    /// The number of user-code errors in one task before the task and its job fail.
    pub user_failures_max: u32,
    /// The wait after a task's first such error. Each later wait is four times as long, up to
    /// sixteen times. Later tasks of the stage wait too, so that an outage fails few of them.
    #[serde(skip_serializing_if = "Duration::is_zero")]
    pub retry_delay: Duration,
    /// Other failures that workers report for one task before the job fails.
    pub failures_max: u32,
    /// Executions of one task that may be lost with their worker.
    pub losses_max: u32,
    /// Times that one map's output may be lost.
    pub reruns_max: u32,
    /// The number of reported fetch failures after which a map's output counts as lost.
    pub fetch_failures_max: u32,
    /// Bad records that may be skipped in the whole job; 0 turns skipping off.
    pub skip_max: u32,
    /// The number of failures at one record after which it is skipped.
    pub skip_after: u32,
    /// Copies of a straggler besides the first; 0 turns backups off.
    pub backup_copies_max: u32,
    /// An attempt younger than this gets no backup.
    pub backup_min: Duration,
    /// The minimum age for a backup of an attempt that never reported progress.
    pub backup_blind: Duration,
    /// The number of consecutive failures after which a worker is used only as a last resort.
    pub bench_after: u32,
    /// How long that penalty lasts.
    pub bench_for: Duration,
    /// How many of 1,000 tasks are executed once more and compared.
    pub audit_permille: u32,
    /// The number of failed executions after which an audit is abandoned.
    pub audit_tries: u32,
    /// A planted bug, for the simulator.
    #[cfg(feature = "planted")]
    #[serde(skip)]
    pub planted: Option<crate::planted::PlantedBug>,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            lease: Duration::from_secs(10),
            reconnect_grace: Duration::from_millis(500),
            takeover_grace: Duration::from_secs(1),
            stall: Duration::from_secs(600),
            resend: Duration::from_secs(1),
            tick: Duration::from_millis(100),
            no_worker: Duration::from_secs(60),
            deadline: None,
            user_failures_max: 4,
            retry_delay: Duration::ZERO,
            failures_max: 16,
            losses_max: 20,
            reruns_max: 20,
            fetch_failures_max: 3,
            skip_max: 0,
            skip_after: 2,
            backup_copies_max: 1,
            backup_min: Duration::from_millis(500),
            backup_blind: Duration::from_secs(10),
            bench_after: 4,
            bench_for: Duration::from_secs(30),
            audit_permille: 20,
            audit_tries: 3,
            #[cfg(feature = "planted")]
            planted: None,
        }
    }
}
