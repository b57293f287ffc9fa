//! Internal: the miner pool as a state machine: splits clients' jobs into ranges for workers.
//!
//! A client asks for the smallest hash over a range of nonces, of a message or of a Bitcoin header;
//! the search for a header ends as soon as one meets the target. The [`Pool`] sizes ranges by each
//! worker's speed, keeps workers busy despite network latency, lets small jobs overtake large ones,
//! reassigns the ranges of lost and late workers, and verifies every result before it counts.
//!
//! Nothing here does I/O or reads a clock. Inputs are the `on_..` methods and [`Pool::submit`],
//! which take the time; outputs come from [`Pool::poll_action`], and [`Pool::poll_timeout`] gives
//! the next timer.
//!
//! ```
//! use miner_core::{Action, Claim, ClientId, Config, Pool, Submission, Takes, WorkerId};
//! use miner_kernels::{Kernel, Message};
//! use stdx::Instant;
//!
//! let now = Instant::EPOCH;
//! let mut pool = Pool::new(Config::default(), 1);
//! let job = Submission { message: "msg".into(), lower: 0, upper: 2, ..Submission::default() };
//! pool.submit(now, ClientId::new(7), job)?;
//! pool.on_worker_joined(now, WorkerId::new(1), None, Takes::Messages)?;
//! while let Some(action) = pool.poll_action() {
//!     match action {
//!         Action::Assign { worker, range, message, nonces, .. } => {
//!             let all = nonces.first()..=nonces.last();
//!             let best = Message::new(message.as_bytes()).minimum(Kernel::PORTABLE, all);
//!             let best = best.expect("no range is empty");
//!             let claim = Claim { range: Some(range), best, minima: Vec::new() };
//!             pool.on_result(now, worker, &claim);
//!         }
//!         Action::Check { check, puzzle, nonces } => {
//!             let all = nonces.first()..=nonces.last();
//!             let best = puzzle.minimum(Kernel::PORTABLE, all);
//!             pool.on_checked(now, check, best.expect("no range is empty"));
//!         }
//!         Action::Answer { client, best } => {
//!             assert_eq!((client.get(), best.nonce), (7, 1));
//!         }
//!         other => panic!("{other:?}"),
//!     }
//! }
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! # Scheduling
//!
//! Shortest remaining work first, which minimizes the mean response time, with aging so that no job
//! starves ([`Config::ageing`]). Each client's jobs form one queue, so a client with a hundred jobs
//! delays another's first job no more than its own first one does.
//!
//! # Verification
//!
//! One hash verifies that a claimed nonce has the claimed hash, but only rehashing the range would
//! prove that it is the minimum. So the server spot-checks a sixteenth of a range with its own
//! kernel: for every result of a worker until a sufficiently large one has passed, and then for one
//! in [`Config::check_one_in`]. A Kontiki worker reports the minimum of each sixteenth, and the
//! sampled one must match exactly; an original worker reports only the overall minimum, which the
//! sample must not beat. A worker that is caught is disconnected and loses all its credit in
//! unfinished jobs, and that work is redone. Cheating remains possible: a worker is caught only if
//! it is sampled while cheating, and jobs answered before that are not revisited.
//!
//! A nonce that meets a header's target needs no such trust: one hash proves it.
//!
//! # Trade-offs
//!
//! Speeds are counted in message hashes. A header's nonce counts as two, which is accurate to
//! within 10 % for every kernel.
//!
//! A smaller job preempts only queued ranges, not running ones, so it waits for up to
//! [`Config::range_span`]. The order of jobs is recomputed for every batch of inputs, which costs
//! microseconds for a thousand jobs.
//!
//! # Limitations
//!
//! * There is no voting, and so no defence against many colluding workers.
//! * There is no proof that the work was done: an answer is only as reliable as its least sampled
//!   worker.
//! * The pool stores nothing: it emits [`Action::Save`], and the shell persists the record.

mod config;
pub mod fuzz;
pub mod limits;
mod message;
mod nonces;
mod planted;
mod pool;
mod record;
pub mod stratum;
mod submission;

pub use config::{Config, ConfigError};
pub use message::{DecodeError, Message, Progress, RequestExtension, Takes};
pub use nonces::{NonceSet, Nonces, Reversed};
#[cfg(feature = "planted")]
pub use planted::PlantedBug;
pub use pool::{
    Action, CheckId, Claim, ClientId, Counters, DropReason, JobId, Pool, PoolFull, RangeId,
    WorkerId, WorkerStatus,
};
pub use record::{JobRecord, RecordError};
pub use submission::{Submission, SubmitError};
