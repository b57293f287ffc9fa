//! The request queue, and the task that commits its batches to the database.

use core::time::Duration;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use kv::store::{Answer, Store, StoreError, Txn};
use market_core::limits::ROUND_REQUESTS_MAX;
use market_core::mail::{OUTBOX, queue_notices};
use market_core::payment::REFUNDS;
use market_core::snapshot::IMAGES;
use market_core::{
    Action, Batcher, Commit, Halt, Key, Loaded, Moment, Refusal, Request, Transaction, guest,
    request,
};
use tokio::sync::{Notify, mpsc, oneshot};
use tokio::time::sleep;
use tracing::warn;

use crate::audit::IMAGE_TTL;
use crate::notifier::Notifier;
use crate::records::{Records, as_loaded, unreadable};

/// Capacity of the request queue; further requests are refused immediately.
const WAITING_MAX: usize = 20_000;

/// The lifetime of an idle server's marker: longer than any transaction can be in flight.
const MARKER_TTL: Duration = Duration::from_hours(24);

/// The delay between attempts to resolve a transaction's unknown outcome.
const PAUSE: Duration = Duration::from_millis(200);

/// The current wall-clock time.
pub(crate) fn now() -> Moment {
    let since = SystemTime::now().duration_since(UNIX_EPOCH);
    let millis = since.map_or(0, |since| since.as_millis());
    Moment::from_millis(u64::try_from(millis).unwrap_or(u64::MAX))
}

/// A handle for submitting requests. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct Counter(mpsc::Sender<Box<dyn Request>>, Arc<Tasks>);

/// The task that batches and commits the requests.
#[derive(Debug)]
pub(crate) struct Committer {
    desk: Batcher,
    records: Records,
    requests: mpsc::Receiver<Box<dyn Request>>,
    notifier: Notifier,
}

/// Creates the handle and its task. `name` must never have been used before.
pub(crate) fn open(
    records: Records,
    name: &str,
    notifier: Notifier,
    tasks: Arc<Tasks>,
) -> (Counter, Committer) {
    let (sender, requests) = mpsc::channel(WAITING_MAX);
    let committer = Committer { desk: Batcher::new(name), records, requests, notifier };
    (Counter(sender, tasks), committer)
}

impl Counter {
    /// Runs a rule and commits its changes. It may be evaluated several times, but takes effect
    /// once.
    pub(crate) async fn run<T, R>(&self, mut rule: R) -> Result<T, Refusal>
    where
        T: Send + 'static,
        R: FnMut(&mut Transaction<'_>) -> Result<T, Halt> + Send + 'static,
    {
        let (sender, answer) = oneshot::channel();
        let (tasks, woken) = (Arc::clone(&self.1), Arc::clone(&self.1));
        let rule = move |txn: &mut Transaction<'_>| Ok((rule(txn)?, tasks.complete(txn)?));
        let request = request(rule, move |outcome: Result<_, Refusal>| {
            let outcome = outcome.map(|(value, work)| {
                woken.wake(work);
                value
            });
            // The requester may be gone.
            drop(sender.send(outcome));
        });
        self.0.try_send(request).map_err(|error| match error {
            mpsc::error::TrySendError::Full(_) => Refusal::Limit(
                format!("{WAITING_MAX} requests are already queued: try again soon").into(),
            ),
            mpsc::error::TrySendError::Closed(_) => Refusal::Unavailable("it is closed".into()),
        })?;
        answer.await.unwrap_or(Err(Refusal::Lost))
    }
}

/// Adds e-mail to each request's transaction, and wakes the background tasks after its commit.
#[derive(Debug)]
pub(crate) struct Tasks {
    pub(crate) mail: Option<Notify>,
    pub(crate) refunds: Option<Notify>,
}

/// The tasks that a request has work for.
#[derive(Clone, Copy, Debug)]
struct Work {
    mail: bool,
    refunds: bool,
}

impl Tasks {
    /// Runs after a rule has succeeded, as part of the same request.
    fn complete(&self, txn: &mut Transaction<'_>) -> Result<Work, Halt> {
        if self.mail.is_some() {
            queue_notices(txn)?;
        }
        Ok(Work {
            mail: self.mail.is_some() && txn.has_put(OUTBOX),
            refunds: self.refunds.is_some() && txn.has_put(REFUNDS),
        })
    }

    pub(crate) fn wake_all(&self) {
        self.wake(Work { mail: true, refunds: true });
    }

    /// Runs after the request's commit.
    fn wake(&self, work: Work) {
        for (task, has_work) in [(&self.mail, work.mail), (&self.refunds, work.refunds)] {
            if let Some(task) = task.as_ref().filter(|_| has_work) {
                task.notify_one();
            }
        }
    }
}

impl Committer {
    /// Serves until all handles are dropped.
    ///
    /// # Errors
    ///
    /// When the store has failed permanently.
    pub(crate) async fn serve(mut self) -> Result<(), StoreError> {
        loop {
            // Backpressure: requests beyond one batch stay in the bounded channel.
            while self.desk.waiting() < ROUND_REQUESTS_MAX {
                match self.requests.try_recv() {
                    Ok(request) => self.desk.push(request),
                    Err(_) => break,
                }
            }
            let mut action = self.desk.next(now());
            if action.is_none() {
                match self.requests.recv().await {
                    Some(request) => self.desk.push(request),
                    None => return Ok(()),
                }
            }
            while let Some(next) = action {
                action = self.perform(next).await?;
            }
            for (party, news) in self.desk.take_bells() {
                self.notifier.publish(&party, news);
            }
        }
    }

    async fn perform(&mut self, action: Action) -> Result<Option<Action>, StoreError> {
        let error = match &action {
            Action::Load(keys) => match self.records.load(keys.clone()).await {
                Ok(loaded) => return Ok(self.desk.on_loaded(loaded)),
                Err(error) => error,
            },
            Action::Commit(commit) => {
                match execute(&self.records.store, self.desk.marker(), commit).await {
                    Ok(Written::All(versions)) => {
                        self.desk.on_written(&versions);
                        return Ok(None);
                    }
                    Ok(Written::Nothing(read_back)) => return Ok(self.desk.on_conflict(read_back)),
                    Err(StoreError::Unknown { what }) => {
                        warn!(%what, "resolving a transaction with unknown outcome");
                        return Ok(self.desk.on_unknown());
                    }
                    Err(error) => error,
                }
            }
        };
        let is_over = !matches!(
            error,
            StoreError::Unavailable { .. }
                | StoreError::Invalid { .. }
                | StoreError::Unknown { .. }
        );
        if self.desk.on_trouble(&unreadable(&error)) {
            return if is_over { Err(error) } else { Ok(None) };
        }
        if is_over {
            return Err(error);
        }
        warn!(%error, "still resolving a transaction with unknown outcome");
        sleep(PAUSE).await;
        Ok(Some(action))
    }
}

/// Runs a transaction.
async fn execute(store: &Store, marker: &Key, commit: &Commit) -> Result<Written, StoreError> {
    let mut txn = Txn::new();
    for (key, version) in &commit.compare {
        let key = key.as_str().as_bytes();
        txn = match version {
            0 => txn.if_absent(key),
            version => txn.if_version(key, *version),
        };
    }
    for (key, value) in &commit.put {
        let (is_marker, is_image) = (key == marker, key.as_str().starts_with(IMAGES));
        let is_temporary = guest::is_temporary(key);
        let key = key.as_str().as_bytes();
        txn = if is_marker {
            txn.put_for(key, value, MARKER_TTL)
        } else if is_image {
            txn.put_for(key, value, IMAGE_TTL)
        } else if is_temporary {
            txn.put_for(key, value, guest::LIFE)
        } else {
            txn.put(key, value)
        };
    }
    for key in &commit.delete {
        txn = txn.delete(key.as_str().as_bytes());
    }
    if commit.read_back {
        txn = txn.otherwise();
        for (key, _) in &commit.compare {
            txn = txn.get(key.as_str().as_bytes());
        }
    }
    let done = store.transact(&txn).await?;
    if done.succeeded {
        let versions = done.answers.into_iter().filter_map(|answer| match answer {
            Answer::Put(version) => Some(version),
            _ => None,
        });
        return Ok(Written::All(versions.collect()));
    }
    let keys = commit.compare.iter().map(|(key, _)| key.clone());
    let answers = keys.zip(done.answers);
    let read = answers.filter_map(|(key, answer)| match answer {
        Answer::Got(found) => Some(as_loaded(key, found)),
        _ => None,
    });
    Ok(Written::Nothing(read.collect()))
}

/// A transaction's outcome.
enum Written {
    /// It committed, with these new versions.
    All(Vec<u64>),
    /// It conflicted, and read these records back.
    Nothing(Vec<Loaded>),
}
