//! The coordinator's event loop: feeds inputs to the job state machine and performs its actions.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;

use kv::store::Store;
use mapreduce_core::{
    Action, Batch, Epoch, Event, FromWorker, Heard, Held, Job, JobError, Outcome, Receipt, Stage,
    Taken, TaskId, ToWorker, WorkerId,
};
use mapreduce_data::Registry;
use mapreduce_data::storage::{self, Storage};
use stdx::Instant;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::coordinator::history::{History, What};
use crate::coordinator::peer::{self, Peer, ToWorkerSender};
use crate::coordinator::state::{State as Kept, Written};
use crate::coordinator::{plan, publish};
use crate::error::{Context as _, Error};
use crate::limits;
use crate::spec::{Details, JobRequest, JobSpec, State, Status, Summary};
use crate::wire::encode;
use crate::wire::v1::{Envelope, Hello, SideFile, coordinator_message};

/// What happens to a coordinator.
#[derive(Debug)]
pub(crate) enum Input {
    Connected {
        connection: u64,
        hello: Hello,
        held: HashMap<String, Vec<Held>>,
        sender: ToWorkerSender,
    },
    Said {
        connection: u64,
        worker: WorkerId,
        job: String,
        epoch: Epoch,
        message: FromWorker,
    },
    Disconnected {
        connection: u64,
        worker: WorkerId,
    },
    Submit {
        request: Box<JobRequest>,
        files: Vec<SideFile>,
        reply: oneshot::Sender<Result<String, Error>>,
    },
    Planned {
        spec: Box<Result<JobSpec, Error>>,
        reply: oneshot::Sender<Result<String, Error>>,
    },
    List(oneshot::Sender<Vec<Summary>>),
    Watch {
        job: String,
        reply: oneshot::Sender<Option<watch::Receiver<Status>>>,
    },
    Kill {
        job: String,
        reason: String,
        reply: oneshot::Sender<Result<(), Error>>,
    },
    Journaled {
        job: String,
        seq: u64,
        result: Result<Written, Error>,
    },
    Published {
        job: String,
        result: Result<(), Error>,
    },
}

/// Why the loop ended.
#[derive(Debug)]
pub(crate) enum End {
    /// Another coordinator took over: nothing is lost, it carries on.
    Replaced,
    /// It can't go on.
    Failed(Error),
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The job that runs.
#[derive(Debug)]
struct Current {
    spec: JobSpec,
    job: Job,
    history: History,
    since: tokio::time::Instant,
    storage: Arc<dyn Storage>,
}

/// The loop's state.
#[derive(Debug)]
pub(crate) struct Driver {
    kept: Kept,
    registry: Arc<Registry>,
    /// For histories on their way to an object store.
    scratch: PathBuf,
    owner: u64,
    inputs: mpsc::Sender<Input>,
    clock: tokio::time::Instant,
    peers: BTreeMap<WorkerId, Peer>,
    /// Of all workers that were ever seen: reduces ask for output of those that are away.
    addresses: BTreeMap<WorkerId, String>,
    jobs: BTreeMap<String, watch::Sender<Status>>,
    queue: VecDeque<String>,
    current: Option<Current>,
}

impl Driver {
    /// Reads what the store holds. Jobs that had not ended are carried on.
    pub(crate) async fn open(
        store: Store,
        registry: Registry,
        scratch: PathBuf,
        owner: u64,
        inputs: mpsc::Sender<Input>,
    ) -> Result<Self, Error> {
        let kept = Kept::new(store);
        let mut driver = Self {
            kept: kept.clone(),
            registry: Arc::new(registry),
            scratch,
            owner,
            inputs,
            clock: tokio::time::Instant::now(),
            peers: BTreeMap::new(),
            addresses: BTreeMap::new(),
            jobs: BTreeMap::new(),
            queue: VecDeque::new(),
            current: None,
        };
        let mut summaries = kept.summaries().await?;
        summaries.sort_by_key(|summary| (summary.submitted_ms, summary.id.clone()));
        for summary in summaries {
            if !matches!(summary.state, State::Ended(_)) {
                driver.queue.push_back(summary.id.clone());
            }
            driver.enter(summary, 0);
        }
        Ok(driver)
    }

    fn enter(&mut self, summary: Summary, input_bytes: u64) {
        let id = summary.id.clone();
        let status = Status {
            summary,
            view: None,
            elapsed: core::time::Duration::ZERO,
            input_bytes,
        };
        self.jobs.insert(id, watch::Sender::new(status));
    }

    /// Runs until the coordinator is replaced, or can't go on.
    pub(crate) async fn run(mut self, mut inputs: mpsc::Receiver<Input>) -> End {
        let Err(end) = self.attend(&mut inputs).await;
        end
    }

    async fn attend(&mut self, inputs: &mut mpsc::Receiver<Input>) -> Result<Infallible, End> {
        let mut tick = interval(limits::STATUS_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.begin_next().await?;
            tokio::select! {
                // It never ends: this loop has a sender itself.
                Some(input) = inputs.recv() => self.on_input(input).await?,
                _ = tick.tick() => {
                    let now = self.now();
                    if let Some(current) = &mut self.current {
                        current.job.on_timeout(now);
                        current.history.on_timeout();
                    }
                    self.show();
                }
            }
            // What else is there already, so that one batch of the journal has it all.
            for _ in 0..limits::INPUTS_MAX {
                let Ok(input) = inputs.try_recv() else {
                    break;
                };
                self.on_input(input).await?;
            }
            self.act().await?;
        }
    }

    fn now(&self) -> Instant {
        let nanos = u64::try_from(self.clock.elapsed().as_nanos()).unwrap_or(u64::MAX);
        // Never 0: that is the start of the clock.
        Instant::from_nanos(nanos.saturating_add(1))
    }

    /// Starts, or carries on with, the job whose turn it is.
    async fn begin_next(&mut self) -> Result<(), End> {
        while self.current.is_none() {
            let Some(id) = self.queue.pop_front() else {
                return Ok(());
            };
            let spec = self.kept.spec(&id).await?;
            self.begin(spec).await?;
            self.act().await?;
        }
        Ok(())
    }

    async fn begin(&mut self, spec: JobSpec) -> Result<(), Error> {
        let journal = self.kept.journal(&spec.id).await?;
        let now = self.now();
        let config = spec.request.config.clone();
        let mut job = Job::open(config, spec.plan, &journal, self.owner, now);
        let storage = storage::open(&spec.request.output)?;
        let (place, scratch) = (Arc::clone(&storage), self.scratch.join(&spec.id));
        let opened = tokio::task::spawn_blocking(move || History::open(place, scratch));
        let mut history = opened.await.context("the history can't be opened")?;
        history.add(What::Opened(job.epoch().0));
        for (id, peer) in &self.peers {
            history.add(What::Named(id.to_string(), peer.hello.name.clone()));
            peer.register(&mut job, now, &spec.id, spec.format);
        }
        self.current = Some(Current {
            spec,
            job,
            history,
            since: tokio::time::Instant::now(),
            storage,
        });
        self.show();
        Ok(())
    }

    async fn on_input(&mut self, input: Input) -> Result<(), End> {
        let now = self.now();
        match input {
            Input::Connected {
                connection,
                hello,
                held,
                sender,
            } => self.on_connected(connection, hello, held, sender),
            Input::Said {
                connection,
                worker,
                job,
                epoch,
                message,
            } => self.on_said(connection, worker, &job, epoch, message),
            Input::Disconnected { connection, worker } => {
                let known = self.peers.get(&worker);
                if known.is_some_and(|peer| peer.connection == connection) {
                    self.peers.remove(&worker);
                    if let Some(current) = &mut self.current {
                        current.job.on_disconnected(now, worker);
                    }
                }
            }
            Input::Submit {
                request,
                files,
                reply,
            } => self.plan(*request, files, reply),
            Input::Planned { spec, reply } => self.on_planned(*spec, reply).await,
            Input::List(reply) => {
                let all = self.jobs.values().map(|job| job.borrow().summary.clone());
                let _gone = reply.send(all.collect());
            }
            Input::Watch { job, reply } => {
                let found = self.jobs.get(&job).map(watch::Sender::subscribe);
                let _gone = reply.send(found);
            }
            Input::Kill { job, reason, reply } => {
                let result = self.kill(&job, reason).await;
                let _gone = reply.send(result);
            }
            Input::Journaled { job, seq, result } => self.on_journaled(&job, seq, result)?,
            Input::Published { job, result } => {
                if let Some(current) = self.current.as_mut().filter(|c| c.spec.id == job) {
                    let result = result.map_err(|error| error.line());
                    current.job.on_published(now, result);
                }
            }
        }
        Ok(())
    }

    fn on_journaled(
        &mut self,
        job: &str,
        seq: u64,
        result: Result<Written, Error>,
    ) -> Result<(), End> {
        let now = self.now();
        let Some(current) = self.current.as_mut().filter(|c| c.spec.id == job) else {
            return Ok(());
        };
        match result? {
            Written::Durable => current.job.on_journaled(now, seq),
            Written::Taken => match current.job.on_journal_taken(now, seq) {
                Taken::RecoverAgain => {
                    if let Some(current) = self.current.take() {
                        self.queue.push_front(current.spec.id);
                    }
                }
                Taken::Fenced => return Err(End::Replaced),
            },
        }
        Ok(())
    }

    fn on_connected(
        &mut self,
        connection: u64,
        hello: Hello,
        held: HashMap<String, Vec<Held>>,
        sender: ToWorkerSender,
    ) {
        let id = WorkerId(hello.worker);
        let now = self.now();
        let peer = Peer {
            connection,
            hello,
            held,
            sender,
        };
        let conflict = |other: &Peer| peer::unreachable(&peer.hello, &other.hello);
        if let Some(reason) = self.peers.values().find_map(conflict) {
            return peer.reject(reason);
        }
        self.addresses.insert(id, peer.hello.address.clone());
        if let Some(current) = &mut self.current {
            let named = What::Named(id.to_string(), peer.hello.name.clone());
            current.history.add(named);
            peer.register(&mut current.job, now, &current.spec.id, current.spec.format);
        }
        self.close_others(&peer);
        self.peers.insert(id, peer);
    }

    /// Tells a worker that came back which of its jobs are over.
    fn close_others(&self, peer: &Peer) {
        let current = self.current.as_ref().map(|current| &current.spec.id);
        let jobs: Vec<String> = peer.held.keys().cloned().collect();
        for job in jobs {
            let over = self
                .jobs
                .get(&job)
                .is_none_or(|job| matches!(job.borrow().summary.state, State::Ended(_)));
            if over
                && current != Some(&job)
                && let Ok(body) = encode(&ToWorker::Close)
            {
                let envelope = Envelope {
                    job,
                    epoch: u64::MAX,
                    body,
                    details: bytes::Bytes::new(),
                };
                peer.send(coordinator_message::Kind::Envelope(envelope));
            }
        }
    }

    fn on_said(
        &mut self,
        connection: u64,
        worker: WorkerId,
        job: &str,
        epoch: Epoch,
        message: FromWorker,
    ) {
        let now = self.now();
        let known = self.peers.get(&worker);
        if known.is_none_or(|peer| peer.connection != connection) {
            return;
        }
        let Some(current) = self.current.as_mut().filter(|c| c.spec.id == job) else {
            return;
        };
        if matches!(message, FromWorker::Register { .. }) {
            // The loop registers workers itself, when they connect and when a job begins.
            return;
        }
        match current.job.on_message(now, worker, epoch, message) {
            Heard::Yes | Heard::Early | Heard::Stale => {}
            Heard::Unregistered => {
                // It was silent and is lost. With its connection closed it comes back and says
                // what it has.
                self.peers.remove(&worker);
            }
        }
    }

    /// Looks at the inputs, on another thread.
    fn plan(
        &self,
        request: JobRequest,
        files: Vec<SideFile>,
        reply: oneshot::Sender<Result<String, Error>>,
    ) {
        // Whoever names a job may ask again when the answer was lost.
        if let Some(id) = request.id.as_ref().filter(|id| self.jobs.contains_key(*id)) {
            let _gone = reply.send(Ok(id.clone()));
            return;
        }
        if self.queue.len() >= limits::QUEUE_MAX {
            let error = Error::new("the job queue is full").hint("submit it again later");
            let _gone = reply.send(Err(error));
            return;
        }
        let registry = Arc::clone(&self.registry);
        let inputs = self.inputs.clone();
        tokio::task::spawn_blocking(move || {
            let spec = Box::new(plan::plan(request, &files, &registry));
            // The loop is gone when the coordinator ends.
            let _gone = inputs.blocking_send(Input::Planned { spec, reply });
        });
    }

    async fn on_planned(
        &mut self,
        spec: Result<JobSpec, Error>,
        reply: oneshot::Sender<Result<String, Error>>,
    ) {
        let result = match spec {
            Ok(spec) => self.accept(spec).await,
            Err(error) => Err(error),
        };
        let _gone = reply.send(result);
    }

    /// Keeps a job. One that can't be kept is its client's trouble and no other job's.
    async fn accept(&mut self, spec: JobSpec) -> Result<String, Error> {
        if self.jobs.contains_key(&spec.id) {
            return Ok(spec.id);
        }
        let summary = spec.summary(State::Queued);
        // The summary is what makes it a job: the last of the two.
        let mut kept = self.kept.put_spec(&spec).await;
        if kept.is_ok() {
            kept = self.kept.put_summary(&summary).await;
        }
        if let Err(error) = kept {
            give_back(&spec).await;
            let splits = spec.splits.len();
            return Err(
                Error::new(format!("a job with {splits} splits can't be kept"))
                    .because(error)
                    .hint("is there space for --store? a larger --split-size makes fewer splits"),
            );
        }
        self.enter(summary, spec.input_bytes());
        self.queue.push_back(spec.id.clone());
        Ok(spec.id)
    }

    async fn kill(&mut self, id: &str, reason: String) -> Result<(), Error> {
        let now = self.now();
        if let Some(current) = self.current.as_mut().filter(|c| c.spec.id == id) {
            current.job.kill(now, reason);
            return Ok(());
        }
        if let Some(at) = self.queue.iter().position(|queued| queued == id) {
            self.queue.remove(at);
            let outcome = Outcome::Failed(JobError::Killed { reason });
            return self.finish(id, outcome).await;
        }
        Err(if self.jobs.contains_key(id) {
            Error::new(format!("job {id} has ended already"))
        } else {
            Error::new(format!("there is no job {id}")).hint("see `kontiki mr list`")
        })
    }

    /// Does what the state machine asks for.
    async fn act(&mut self) -> Result<(), End> {
        while let Some(current) = &mut self.current {
            let Some(action) = current.job.poll_action() else {
                if current.job.is_fenced() {
                    return Err(End::Replaced);
                }
                return Ok(());
            };
            match action {
                Action::Send { worker, message } => self.send_to(worker, &message),
                Action::Journal { seq, batch } => self.journal(seq, batch),
                Action::Publish(receipt) => self.publish(*receipt),
                Action::Remove { attempt, task } => self.remove(attempt, task),
                Action::Tell(event) => self.tell(event),
                Action::Ended(outcome) => self.on_job_ended(outcome).await?,
            }
        }
        Ok(())
    }

    fn tell(&mut self, event: Event) {
        tracing::debug!(?event, "job");
        if let Some(current) = &mut self.current {
            current.history.add(What::Event(event));
        }
    }

    fn send_to(&self, worker: WorkerId, message: &ToWorker) {
        let Some(current) = &self.current else {
            return;
        };
        let details = match message {
            ToWorker::Assign(assignment) => {
                let sources = assignment.sources.iter().map(|source| source.worker);
                let details = self.details(current, Some(assignment.task), sources);
                encode(&details)
            }
            ToWorker::Moved { source, .. } => {
                let details = self.details(current, None, [source.worker].into_iter());
                encode(&details)
            }
            _ => Ok(bytes::Bytes::new()),
        };
        let (Ok(body), Ok(details)) = (encode(message), details) else {
            tracing::error!(?message, "cannot encode a message as JSON");
            return;
        };
        let envelope = Envelope {
            job: current.spec.id.clone(),
            epoch: current.job.epoch().0,
            body,
            details,
        };
        if let Some(peer) = self.peers.get(&worker) {
            peer.send(coordinator_message::Kind::Envelope(envelope));
        }
    }

    fn details(
        &self,
        current: &Current,
        task: Option<TaskId>,
        sources: impl Iterator<Item = WorkerId>,
    ) -> Details {
        let spec = &current.spec;
        let reads = task
            .filter(|task| task.stage == Stage::Map)
            .and_then(|task| spec.splits.get(task.index as usize));
        let split = reads.and_then(|reads| reads.single().cloned());
        let together = reads.filter(|_| split.is_none()).cloned();
        let addresses = sources.filter_map(|worker| {
            let address = self.addresses.get(&worker)?.clone();
            Some((format!("{:x}", worker.0), address))
        });
        Details {
            function: spec.request.function.clone(),
            maps: spec.plan.maps,
            reduces: spec.plan.reduces,
            options: spec.request.options,
            output: spec.request.output.clone(),
            split,
            together,
            addresses: addresses.collect(),
        }
    }

    fn journal(&self, seq: u64, batch: Batch) {
        let Some(current) = &self.current else {
            return;
        };
        let (kept, inputs) = (self.kept.clone(), self.inputs.clone());
        let job = current.spec.id.clone();
        tokio::spawn(async move {
            let result = kept.append(&job, seq, &batch).await;
            let _gone = inputs.send(Input::Journaled { job, seq, result }).await;
        });
    }

    fn publish(&self, receipt: Receipt) {
        let Some(current) = &self.current else {
            return;
        };
        let inputs = self.inputs.clone();
        let job = current.spec.id.clone();
        let splits = current.spec.splits.clone();
        let storage = Arc::clone(&current.storage);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = mapreduce_core::check_receipt(&receipt) {
                tracing::error!(error, "the receipt does not add up");
            }
            let result = publish::publish(&*storage, &job, splits, receipt);
            let _gone = inputs.blocking_send(Input::Published { job, result });
        });
    }

    /// The file of an attempt that will never be a result.
    fn remove(&self, attempt: mapreduce_core::AttemptId, task: TaskId) {
        let Some(current) = &self.current else {
            return;
        };
        let file = publish::attempt_file(&current.spec.id, task, attempt);
        let storage = Arc::clone(&current.storage);
        tokio::task::spawn_blocking(move || {
            if let Err(error) = storage.remove(&[&publish::attempt_path(&file)]) {
                tracing::warn!(%error, "cannot remove the file of an attempt");
            }
        });
    }

    async fn on_job_ended(&mut self, outcome: Outcome) -> Result<(), Error> {
        self.show();
        let Some(current) = self.current.take() else {
            return Ok(());
        };
        let words = match &outcome {
            Outcome::Succeeded => "succeeded".to_owned(),
            Outcome::Failed(error) => format!("failed: {error}"),
        };
        let is_failed = matches!(outcome, Outcome::Failed(_));
        let last_words = async {
            current.history.close(words, !is_failed).await;
            if is_failed {
                give_back(&current.spec).await;
            }
        };
        // An object store that is away must not keep the job from its end.
        if timeout(limits::LAST_WORDS, last_words).await.is_err() {
            tracing::warn!("the output store timed out; temporary files may remain");
        }
        for peer in self.peers.values_mut() {
            peer.held.remove(&current.spec.id);
        }
        self.finish(&current.spec.id, outcome).await
    }

    async fn finish(&self, id: &str, outcome: Outcome) -> Result<(), Error> {
        let Some(sender) = self.jobs.get(id) else {
            return Ok(());
        };
        let mut status = sender.borrow().clone();
        status.summary.error = match &outcome {
            Outcome::Failed(error) => Some(error.to_string()),
            Outcome::Succeeded => None,
        };
        status.summary.state = State::Ended(outcome);
        self.kept.put_summary(&status.summary).await?;
        sender.send_replace(status);
        Ok(())
    }

    /// Publishes how the running job stands, to those who watch.
    fn show(&self) {
        let Some(current) = &self.current else {
            return;
        };
        let Some(sender) = self.jobs.get(&current.spec.id) else {
            return;
        };
        let status = Status {
            summary: current.spec.summary(State::Running),
            view: Some(current.job.view()),
            elapsed: current.since.elapsed(),
            input_bytes: current.spec.input_bytes(),
        };
        sender.send_replace(status);
    }
}

/// Ends a job's claim on an output that it will not publish.
async fn give_back(spec: &JobSpec) {
    let (job, output) = (spec.id.clone(), spec.request.output.clone());
    let released = tokio::task::spawn_blocking(move || {
        let storage = storage::open(&output)?;
        // Another job may have taken over, and then the attempts are its own.
        if publish::claimant(&*storage)?.is_some_and(|claimant| claimant != job) {
            return Ok(());
        }
        publish::release(&*storage)
    });
    match released.await {
        Ok(Ok(())) => {}
        Ok(Err(error)) => tracing::warn!(%error, "cannot remove the files of attempts"),
        Err(error) => tracing::warn!(%error, "cannot remove the files of attempts"),
    }
}
