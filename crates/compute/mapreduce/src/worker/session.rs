//! A worker's state, and one connection to the coordinator.

use std::collections::{HashMap, HashSet};
use std::fs;
use std::path::PathBuf;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use kv::client::Signed;
use mapreduce_core::{
    Assignment, AttemptId, Epoch, Failure, FromWorker, Held, HeldState, Progress as Said, Source,
    Stage, Tally, TaskId, ToWorker, WorkerId,
};
use mapreduce_data::{Cancel, FunctionSpec, Job, Progress, settings, storage};
use stdx::error::describe;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, timeout};
use tokio_stream::wrappers::ReceiverStream;

use crate::dial::Dialer;
use crate::error::{Context as _, Error};
use crate::spec::Details;
use crate::wire::v1::coordinator_client::CoordinatorClient;
use crate::wire::v1::{
    CoordinatorMessage, Envelope, Hello, WorkerMessage, coordinator_message, worker_message,
};
use crate::wire::{decode, encode};
use crate::worker::WorkerConfig;
use crate::worker::address::ShuffleAddress;
use crate::worker::attempt::{Ended, Work, execute};
use crate::worker::fetch::{Channels, Fetcher, Sources};
use crate::worker::http::Load;
use crate::worker::outputs::{Key, Outputs, attempt_dir};
use crate::worker::threads::Threads;
use crate::{formats, limits, side_files};

/// Job setting: the mapper reports `mapped N rows`, so rows that are still in its pipe do not count.
const REPORTS_ROWS: &str = "mapreduce_job_reports_rows";

/// How a connection ended.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum End {
    /// The coordinator rejected this worker, for this reason.
    Rejected(String),
    /// It broke, or the coordinator closed it.
    Disconnected,
    /// The worker was released and may exit.
    Left,
}

/// Whether to continue after a message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Next {
    GoOn,
    Leave,
}

/// A message from an attempt's thread.
#[derive(Debug)]
pub(crate) enum FromAttempt {
    Ended { key: Key, ended: Ended },
    FetchFailed { key: Key, map: u32, source: AttemptId },
}

#[derive(Debug)]
struct Running {
    task: TaskId,
    progress: Arc<Progress>,
    cancel: Cancel,
    sources: Arc<Sources>,
    /// For a reduce: the total that the maps wrote for it.
    expected: Tally,
    /// For a map: the number of tasks that share its rows.
    row_ranges: u32,
    /// See [`REPORTS_ROWS`].
    reports_rows: bool,
    /// Whether its result is sent to an object store.
    uploads: bool,
    /// It runs a program, which a scheduler may signal together with the worker.
    shares_signals: bool,
}

/// What the attempts of a job share.
type Resolved = (Arc<dyn Job>, Arc<side_files::Cache>);

/// A report that the coordinator hasn't acknowledged.
#[derive(Debug)]
struct Unacked {
    task: TaskId,
    message: FromWorker,
    sent: Option<Instant>,
}

/// A worker's state.
#[derive(Debug)]
pub(crate) struct Worker {
    id: WorkerId,
    address: ShuffleAddress,
    dir: PathBuf,
    pub(crate) config: WorkerConfig,
    pub(crate) outputs: Arc<Outputs>,
    pub(crate) draining: bool,
    /// A scheduler runs it, and may preempt it.
    pub(crate) is_scheduled: bool,
    drain_until: Option<Instant>,
    /// Whether a coordinator accepted the last connection.
    pub(crate) was_accepted: bool,
    pub(crate) load: watch::Sender<Load>,
    channels: Arc<Channels>,
    threads: Threads,
    running: HashMap<Key, Running>,
    unacked: HashMap<Key, Unacked>,
    /// The task of each map output.
    tasks: HashMap<Key, TaskId>,
    /// The epoch of each job's coordinator. Lower epochs come from deposed coordinators.
    epochs: HashMap<String, Epoch>,
    jobs: HashMap<String, Resolved>,
    /// The jobs that no longer need this worker while it drains.
    released: HashSet<String>,
    /// Attempts that were executed or dropped here: none is executed twice, because its first
    /// execution may have been taken as a result.
    done: HashSet<Key>,
    news: (mpsc::Sender<FromAttempt>, mpsc::Receiver<FromAttempt>),
}

impl Worker {
    pub(crate) fn new(
        id: WorkerId,
        address: ShuffleAddress,
        dir: PathBuf,
        config: WorkerConfig,
    ) -> Self {
        let channels = Arc::new(Channels::new(Dialer(config.listener.tls.clone())));
        Self {
            id,
            address,
            dir,
            config,
            outputs: Arc::default(),
            draining: false,
            is_scheduled: false,
            drain_until: None,
            was_accepted: false,
            load: watch::Sender::default(),
            channels,
            threads: Threads::default(),
            running: HashMap::new(),
            unacked: HashMap::new(),
            tasks: HashMap::new(),
            epochs: HashMap::new(),
            jobs: HashMap::new(),
            released: HashSet::new(),
            done: HashSet::new(),
            news: mpsc::channel(limits::RESULTS_MAX),
        }
    }

    /// Works for one coordinator until the connection ends or the worker may leave.
    pub(crate) async fn session(
        &mut self,
        client: &mut CoordinatorClient<Signed>,
        accept_timeout: Duration,
        mut leave: Pin<&mut impl Future<Output = ()>>,
    ) -> Result<End, Error> {
        let (sender, receiver) = mpsc::channel(limits::RESULTS_MAX);
        let hello = worker_message::Kind::Hello(self.hello()?);
        send(&sender, hello).await?;
        let mut messages = timeout(accept_timeout, client.work(ReceiverStream::new(receiver)))
            .await
            .context("the coordinator does not answer")?
            .context("the coordinator refused the session")?
            .into_inner();
        self.was_accepted = true;
        tracing::info!("joined the coordinator");
        for report in self.unacked.values_mut() {
            report.sent = None;
        }
        let mut tick = interval(limits::HEARTBEAT);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.publish_load(true);
            tokio::select! {
                message = messages.message() => match message {
                    Ok(Some(message)) => {
                        if self.on_message(message)? == Next::Leave {
                            return Ok(End::Left);
                        }
                    }
                    Ok(None) => return Ok(End::Disconnected),
                    Err(status) if status.code() == tonic::Code::FailedPrecondition => {
                        return Ok(End::Rejected(status.message().to_owned()));
                    }
                    Err(status) => return Err(status).context("the connection broke"),
                },
                Some(news) = self.news.1.recv() => self.on_news(news, &sender).await?,
                _ = tick.tick() => self.heartbeat(&sender).await?,
                () = &mut leave, if !self.draining => {
                    self.drain();
                    // Before the failures, so that their tasks do not come back.
                    self.heartbeat(&sender).await?;
                }
            }
            self.flush(&sender).await?;
            let late = self.drain_until.is_some_and(|until| Instant::now() >= until);
            if late || self.draining && self.has_nothing() {
                return Ok(End::Left);
            }
        }
    }

    fn drain(&mut self) {
        tracing::info!("draining: accepting no new tasks");
        self.draining = true;
        let limit = match self.is_scheduled {
            true => limits::SCHEDULED_DRAIN_MAX,
            false => limits::DRAIN_MAX,
        };
        self.drain_until = Some(Instant::now() + limit);
        // A program that got the signal too may fail, or exit with 0 and part of its output.
        let mut lost = Vec::new();
        for (key, running) in &self.running {
            if running.shares_signals && !running.cancel.is_cancelled() {
                running.cancel.cancel();
                lost.push((key.clone(), running.task));
            }
        }
        for (key, task) in lost {
            self.report_failure(key, task, Failure::WorkerLost);
        }
    }

    pub(crate) fn publish_load(&self, is_connected: bool) {
        self.load.send_replace(Load {
            is_connected,
            is_draining: self.draining,
            attempts: self.running.len(),
        });
    }

    /// Whether this worker has no attempts, reports or map outputs.
    fn has_nothing(&self) -> bool {
        self.running.is_empty() && self.unacked.is_empty() && self.outputs.keys().is_empty()
    }

    fn hello(&self) -> Result<Hello, Error> {
        let mut held: HashMap<String, Vec<Held>> = HashMap::new();
        let mut add = |key: &Key, task: TaskId, state: HeldState| {
            held.entry(key.0.clone()).or_default().push(Held { attempt: key.1, task, state });
        };
        for (key, running) in &self.running {
            add(key, running.task, HeldState::Running);
        }
        for (key, unacked) in &self.unacked {
            add(key, unacked.task, HeldState::Running);
        }
        for key in self.outputs.keys() {
            if let Some(task) = self.tasks.get(&key)
                && !self.unacked.contains_key(&key)
            {
                add(&key, *task, HeldState::Output);
            }
        }
        Ok(Hello {
            format: formats::JOB,
            worker: self.id.0,
            slots: self.config.slots,
            address: self.address.address.clone(),
            network: self.address.network.clone(),
            is_local: self.address.is_local,
            name: self.config.name.clone(),
            held: encode(&held)?,
            draining: self.draining,
        })
    }

    fn on_message(&mut self, message: CoordinatorMessage) -> Result<Next, Error> {
        match message.kind {
            Some(coordinator_message::Kind::Envelope(envelope)) => {
                let epoch = self.epochs.entry(envelope.job.clone()).or_default();
                if Epoch(envelope.epoch) < *epoch {
                    tracing::warn!(
                        job = envelope.job,
                        "ignoring a message from a deposed coordinator"
                    );
                    return Ok(Next::GoOn);
                }
                *epoch = Epoch(envelope.epoch);
                let body: ToWorker = decode(&envelope.body)?;
                return self.obey(&envelope.job, body, &envelope.details);
            }
            None => {}
        }
        Ok(Next::GoOn)
    }

    fn obey(&mut self, job: &str, message: ToWorker, details: &[u8]) -> Result<Next, Error> {
        let key = |attempt| (job.to_owned(), attempt);
        match message {
            ToWorker::Welcome => {
                // Resend unacknowledged reports: the new epoch has not received them.
                let reports = self.unacked.iter_mut().filter(|(key, _)| key.0 == job);
                reports.for_each(|(_, report)| report.sent = None);
            }
            ToWorker::Assign(assignment) => {
                let details: Details = decode(details)?;
                self.start(job, &assignment, details);
            }
            ToWorker::Cancel { attempt } | ToWorker::Discard { attempt } => {
                self.drop_attempt(&key(attempt));
            }
            ToWorker::Accepted { attempt } => {
                self.unacked.remove(&key(attempt));
            }
            ToWorker::Moved { attempt, source } => {
                let details: Details = decode(details)?;
                if let Some(running) = self.running.get(&key(attempt)) {
                    running.sources.put(source, address_of(&details, &source));
                }
            }
            ToWorker::Released => {
                self.released.insert(job.to_owned());
            }
            ToWorker::Close => self.close_job(job),
        }
        let is_released =
            !self.released.is_empty() && self.epochs.keys().all(|job| self.released.contains(job));
        if self.draining && is_released {
            return Ok(Next::Leave);
        }
        Ok(Next::GoOn)
    }

    fn start(&mut self, job_id: &str, assignment: &Assignment, details: Details) {
        let key = (job_id.to_owned(), assignment.attempt);
        if let Some(unacked) = self.unacked.get_mut(&key) {
            unacked.sent = None;
            return;
        }
        if self.running.contains_key(&key) || self.outputs.contains(&key) {
            return;
        }
        let task = assignment.task;
        if !self.done.insert(key.clone()) {
            let message = "this attempt has already ended on this worker".to_owned();
            let failure = Failure::Worker { message };
            return self.report_failure(key, task, failure);
        }
        let failed = match self.prepare(job_id, assignment, details) {
            Ok((_, running)) if self.draining && running.shares_signals => {
                running.cancel.cancel();
                self.remove_files(&key);
                Failure::WorkerLost
            }
            Ok((work, running)) => match self.spawn(key.clone(), work) {
                Ok(()) => {
                    self.running.insert(key, running);
                    return;
                }
                Err(error) => Failure::Worker { message: error.line() },
            },
            Err(failure) => failure,
        };
        self.report_failure(key, task, failed);
    }

    fn report_failure(&mut self, key: Key, task: TaskId, failure: Failure) {
        let message = FromWorker::Failed { attempt: key.1, failure };
        self.unacked.insert(key, Unacked { task, message, sent: None });
    }

    fn resolve(&mut self, job_id: &str, details: &Details) -> Result<Resolved, Failure> {
        if let Some(known) = self.jobs.get(job_id) {
            return Ok(known.clone());
        }
        let job = details.function.resolve(&self.config.registry).map_err(|error| {
            Failure::User { record: None, message: describe(&error), certain: false }
        })?;
        let files = Arc::new(side_files::Cache::new(job_id.to_owned(), details.output.clone()));
        Ok(self.jobs.entry(job_id.to_owned()).or_insert((job, files)).clone())
    }

    fn prepare(
        &mut self,
        job_id: &str,
        assignment: &Assignment,
        details: Details,
    ) -> Result<(Work, Running), Failure> {
        let task = assignment.task;
        let reads = details.reads();
        if task.stage == Stage::Map && reads.is_none() {
            let message = "the assignment names no split".to_owned();
            return Err(Failure::Worker { message });
        }
        let (job, side_files) = self.resolve(job_id, &details)?;
        let dir = attempt_dir(&self.dir, &(job_id.to_owned(), assignment.attempt));
        fs::create_dir_all(&dir).map_err(|error| Failure::Worker {
            message: format!("cannot create {}: {error}", dir.display()),
        })?;
        let running = Running {
            task,
            progress: Arc::default(),
            cancel: Cancel::new(),
            sources: Arc::default(),
            expected: assignment
                .sources
                .iter()
                .fold(Tally::default(), |all, source| all.plus(source.tally)),
            row_ranges: row_ranges(&details.function, task),
            reports_rows: details.function.setting(REPORTS_ROWS).is_some(),
            uploads: storage::is_remote(&details.output),
            shares_signals: self.is_scheduled
                && matches!(details.function, FunctionSpec::Streaming(_)),
        };
        for source in &assignment.sources {
            running.sources.put(*source, address_of(&details, source));
        }
        let extents = (task.stage == Stage::Reduce).then(|| {
            Fetcher {
                me: self.id,
                job: job_id.to_owned(),
                attempt: assignment.attempt,
                partition: task.index,
                maps: details.maps,
                dir: dir.clone(),
                root: self.config.dir.clone(),
                sources: Arc::clone(&running.sources),
                channels: Arc::clone(&self.channels),
                outputs: Arc::clone(&self.outputs),
                cancel: running.cancel.clone(),
                news: self.news.0.clone(),
            }
            .start(&tokio::runtime::Handle::current())
        });
        let work = Work {
            job_id: job_id.to_owned(),
            job,
            side_files,
            assignment: assignment.clone(),
            reads,
            maps: details.maps,
            details,
            shares_signals: running.shares_signals,
            dir,
            progress: Arc::clone(&running.progress),
            cancel: running.cancel.clone(),
            extents,
        };
        Ok((work, running))
    }

    fn spawn(&self, key: Key, work: Work) -> Result<(), Error> {
        let (news, shares_signals) = (self.news.0.clone(), work.shares_signals);
        let report = move |ended| {
            // The worker itself has ended if the receiver is gone.
            let _gone = news.blocking_send(FromAttempt::Ended { key, ended });
        };
        let run = move || {
            let ended = execute(work);
            // A success has waited already, before its checkpoint was written.
            if shares_signals && !matches!(ended, Ended::Done(..)) {
                std::thread::sleep(limits::SIGNAL_SPREAD);
            }
            ended
        };
        let started = self.threads.run(run, report);
        started.context("cannot start a thread")
    }

    async fn on_news(
        &mut self,
        news: FromAttempt,
        sender: &mpsc::Sender<WorkerMessage>,
    ) -> Result<(), Error> {
        match news {
            FromAttempt::Ended { key, ended } => self.on_ended(key, ended),
            FromAttempt::FetchFailed { key, map, source } => {
                let attempt = key.1;
                let message = FromWorker::FetchFailed { attempt, map, source };
                self.say(sender, &key.0, &message).await?;
            }
        }
        Ok(())
    }

    fn on_ended(&mut self, key: Key, ended: Ended) {
        let Some(running) = self.running.remove(&key) else {
            return self.remove_files(&key);
        };
        if running.cancel.is_cancelled() {
            return self.remove_files(&key);
        }
        let attempt = key.1;
        let message = match ended {
            Ended::Done(report, output) => {
                if let Some(output) = output {
                    self.tasks.insert(key.clone(), running.task);
                    self.outputs.insert(key.clone(), output);
                } else {
                    self.remove_files(&key);
                }
                FromWorker::Finished { attempt, report }
            }
            Ended::Failed(failure) => {
                tracing::info!(%attempt, task = %running.task, "{failure}");
                self.remove_files(&key);
                FromWorker::Failed { attempt, failure }
            }
            Ended::Cancelled => return self.remove_files(&key),
        };
        self.unacked.insert(key, Unacked { task: running.task, message, sent: None });
    }

    /// Sends reports that are new or were not acknowledged for long.
    async fn flush(&mut self, sender: &mpsc::Sender<WorkerMessage>) -> Result<(), Error> {
        let now = Instant::now();
        let mut due = Vec::new();
        for (key, unacked) in &mut self.unacked {
            if unacked.sent.is_none_or(|sent| now - sent >= limits::REPORT_AGAIN) {
                unacked.sent = Some(now);
                due.push((key.0.clone(), unacked.message.clone()));
            }
        }
        for (job, message) in due {
            self.say(sender, &job, &message).await?;
        }
        Ok(())
    }

    async fn heartbeat(&self, sender: &mpsc::Sender<WorkerMessage>) -> Result<(), Error> {
        let mut by_job: HashMap<&str, Vec<(AttemptId, Said)>> = HashMap::new();
        for job in self.epochs.keys() {
            by_job.entry(job).or_default();
        }
        for ((job, attempt), running) in &self.running {
            let progress = progress_of(running);
            by_job.entry(job).or_default().push((*attempt, progress));
        }
        for (job, attempt) in self.unacked.keys() {
            by_job.entry(job).or_default().push((*attempt, 1.0.into()));
        }
        for (job, running) in by_job {
            let message = FromWorker::Status { running };
            self.say(sender, job, &message).await?;
            if self.draining {
                self.say(sender, job, &FromWorker::Draining).await?;
            }
        }
        Ok(())
    }

    async fn say(
        &self,
        sender: &mpsc::Sender<WorkerMessage>,
        job: &str,
        message: &FromWorker,
    ) -> Result<(), Error> {
        let envelope = Envelope {
            job: job.to_owned(),
            epoch: self.epochs.get(job).copied().unwrap_or_default().0,
            body: encode(message)?,
            details: bytes::Bytes::new(),
        };
        send(sender, worker_message::Kind::Envelope(envelope)).await
    }

    fn drop_attempt(&mut self, key: &Key) {
        self.unacked.remove(key);
        if let Some(running) = self.running.get(key) {
            // Its thread is still writing; the files are removed when it exits.
            return running.cancel.cancel();
        }
        self.remove_files(key);
    }

    fn remove_files(&mut self, key: &Key) {
        self.outputs.remove(key);
        self.tasks.remove(key);
        remove_dir(&attempt_dir(&self.dir, key));
    }

    fn close_job(&mut self, job: &str) {
        for (key, running) in &self.running {
            if key.0 == job {
                running.cancel.cancel();
            }
        }
        self.unacked.retain(|key, _| key.0 != job);
        self.tasks.retain(|key, _| key.0 != job);
        self.outputs.remove_job(job);
        self.jobs.remove(job);
        self.released.remove(job);
        self.done.retain(|key| key.0 != job);
        self.epochs.remove(job);
        if self.running.is_empty() {
            self.threads = Threads::default();
        }
        remove_dir(&self.dir.join(job));
    }

    /// Cancels all attempts, and waits for them to kill their programs before the process exits.
    pub(crate) async fn stop_all(mut self) {
        for running in self.running.values() {
            running.cancel.cancel();
        }
        let (_, mut news) = core::mem::replace(&mut self.news, mpsc::channel(1));
        drop(self);
        // Every attempt holds a sender until it has ended.
        let ended = async { while news.recv().await.is_some() {} };
        if timeout(limits::CANCEL_TIMEOUT, ended).await.is_err() {
            tracing::debug!("exiting although an attempt has not stopped");
        }
    }
}

fn remove_dir(dir: &std::path::Path) {
    match fs::remove_dir_all(dir) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
            tracing::warn!(%error, dir = %dir.display(), "cannot remove files");
        }
        _ => {}
    }
}

fn address_of(details: &Details, source: &Source) -> String {
    let name = format!("{:x}", source.worker.0);
    details.addresses.get(&name).cloned().unwrap_or_default()
}

#[expect(clippy::cast_precision_loss, reason = "a part of a whole, for people and estimates")]
fn progress_of(running: &Running) -> Said {
    let now = running.progress.snapshot();
    let part = |done: u64, all: u64| (done as f64 / all.max(1) as f64).min(1.0);
    // A changing status shows that a task works, also while it uploads its checkpoint.
    let status = match now.uploaded_bytes {
        0 => now.status.clone(),
        bytes => format!("uploaded {bytes} bytes"),
    };
    match running.task.stage {
        Stage::Map => {
            let ranges = u64::from(running.row_ranges);
            let (read, bytes) = (now.input_records / ranges, now.input_bytes / ranges);
            let records =
                if running.reports_rows { rows_mapped(&now.status).unwrap_or(0) } else { read };
            let mapped = if records < read { part(records, read) } else { 1.0 };
            let part = part(now.input_bytes, now.total_bytes) * mapped;
            Said { part, records, bytes, status }
        }
        Stage::Reduce => {
            // Merging reads everything. Before that, fetching reads what is not left in place.
            let fetched = part(now.input_bytes, running.expected.bytes);
            let merged = part(now.input_records, running.expected.records);
            let part = if running.uploads {
                let uploaded = part(now.uploaded_bytes, now.output_bytes);
                (fetched + merged + uploaded) / (fetched + 2.0)
            } else {
                (fetched + merged) / (fetched + 1.0)
            };
            Said { part, records: now.output_records, bytes: now.output_bytes, status }
        }
    }
}

/// See [`Running::row_ranges`].
fn row_ranges(function: &FunctionSpec, task: TaskId) -> u32 {
    let range = settings::row_range(function.setting(settings::ROW_RANGES), task.index);
    range.map_or(1, |(_, count)| count)
}

/// The count in a program's status that ends with `mapped N rows`.
fn rows_mapped(status: &str) -> Option<u64> {
    status.strip_suffix(" rows")?.rsplit_once("mapped ")?.1.parse().ok()
}

async fn send(
    sender: &mpsc::Sender<WorkerMessage>,
    kind: worker_message::Kind,
) -> Result<(), Error> {
    sender
        .send(WorkerMessage { kind: Some(kind) })
        .await
        .map_err(|_| Error::new("the connection to the coordinator broke"))
}
