//! Named limits of the coordinator and workers. Per-job limits are in `mapreduce_core::Config`, and
//! those of the data path in `mapreduce_data::limits`.

use std::time::Duration;

/// Capacity of the queue to one worker. Further messages are dropped, and retransmitted later.
pub(crate) const TO_WORKER_MAX: usize = 4_096;
/// Capacity of the coordinator's input queue.
pub(crate) const INPUTS_MAX: usize = 4_096;
/// Capacity of a worker's queue of attempt results.
pub(crate) const RESULTS_MAX: usize = 1_024;
/// The largest message between processes: the report of a reduce names every map.
pub(crate) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// The most side files of a job.
pub(crate) const SIDE_FILES_MAX: usize = 256;
/// The total size of the side files that travel with a job. The client uploads the others.
pub(crate) const SIDE_FILES_BYTES_MAX: usize = 32 << 20;
/// The interval between a worker's heartbeats.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(200);
/// A report that is unacknowledged for this long is sent again.
pub(crate) const REPORT_AGAIN: Duration = Duration::from_secs(1);
/// The payload size of a shuffle message.
pub(crate) const CHUNK_BYTES: usize = 256 << 10;
/// The HTTP/2 frame size: a whole chunk, which would take sixteen frames of the usual 16 KiB.
pub(crate) const FRAME_BYTES: u32 = 512 << 10;
/// The limit on chunks in flight to one reader.
pub(crate) const CHUNKS_MAX: usize = 4;
/// An extent up to this is fetched into memory, a larger one into a file.
pub(crate) const FETCH_MEMORY_MAX: u64 = 16 << 20;
/// From this size on, an extent of another worker on this host is read from that worker's file.
pub(crate) const HOST_LOCAL_BYTES_MIN: u64 = 1 << 20;
/// Extents that one reduce fetches at once.
pub(crate) const FETCHES_MAX: usize = 3;
/// One message of a fetch must arrive within this.
pub(crate) const FETCH_TIMEOUT: Duration = Duration::from_secs(10);
/// The initial and maximum backoff between fetches.
pub(crate) const FETCH_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(50), Duration::from_secs(1));
/// The initial and maximum backoff between connection attempts.
pub(crate) const CONNECT_BACKOFF: (Duration, Duration) =
    (Duration::from_millis(20), Duration::from_millis(500));
/// How long a client waits for a coordinator that it has lost, as workers do by default.
pub(crate) const RECONNECT_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between status updates to watchers.
pub(crate) const STATUS_EVERY: Duration = Duration::from_millis(100);
/// Attempts at a store write whose outcome stays unknown.
pub(crate) const STORE_TRIES_MAX: u32 = 20;
/// Jobs that run concurrently.
pub(crate) const RUNNING_MAX: usize = 8;
/// The limit on queued jobs.
pub(crate) const QUEUE_MAX: usize = 1_000;
/// How long a worker waits for its last coordinator before it tries the others. If that one hangs,
/// the worker must reach its successor before it counts as lost there.
pub(crate) const LAST_LEADER_TIMEOUT: Duration = Duration::from_secs(1);
/// The interval at which the leading coordinator renews its lease.
pub(crate) const LEADER_RENEW: Duration = Duration::from_secs(1);
/// A coordinator that has not renewed for this long is replaced.
pub(crate) const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a draining worker keeps serving its output.
pub(crate) const DRAIN_MAX: Duration = Duration::from_secs(60);
/// The same on a scheduler. By default, Slurm and Kubernetes kill a worker 30 s after SIGTERM, and
/// it must have removed its files by then.
pub(crate) const SCHEDULED_DRAIN_MAX: Duration = Duration::from_secs(20);
/// Slurm signals the processes of a preempted worker one by one. The result of a program is held
/// back this long, in case the worker's own signal follows.
pub(crate) const SIGNAL_SPREAD: Duration = Duration::from_millis(100);
/// Restarts of one process by `run`.
pub(crate) const RESTARTS_MAX: u32 = 200;
/// The number of consecutive coordinator errors after which `run` gives up.
pub(crate) const COORDINATOR_ERRORS_MAX: u32 = 3;
/// How long publishing is retried while an object store is unreachable.
pub(crate) const PUBLISH_TIMEOUT: Duration = Duration::from_secs(600);
/// The delay between attempts to publish.
pub(crate) const PUBLISH_PAUSE: Duration = Duration::from_secs(2);
/// The interval at which a running job's history is uploaded to an object store.
pub(crate) const HISTORY_EVERY: Duration = Duration::from_secs(5);
/// The time that an ended job has to upload its history and clean up in an object store.
pub(crate) const LAST_WORDS: Duration = Duration::from_secs(30);
/// The timeout for opening an embedded store.
pub(crate) const STORE_OPENS: Duration = Duration::from_secs(30);

/// How long an exiting worker waits for its cancelled attempts. Its parent kills it after 2 s.
pub(crate) const CANCEL_TIMEOUT: Duration = Duration::from_secs(1);
