//! The coordinator's event loop: feeds inputs to the jobs' state machines and performs their
//! actions.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::convert::Infallible;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use kv::store::Store;
use mapreduce_core::{
    Action, Epoch, FromWorker, Heard, Held, Job, JobError, Outcome, Taken, ToWorker, WorkerId,
};
use mapreduce_data::Registry;
use mapreduce_data::storage;
use stdx::Instant;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{MissedTickBehavior, interval};

use crate::coordinator::finalize::{self, Submission, give_back, has_claim};
use crate::coordinator::history::{EntryContent, History};
use crate::coordinator::peer::{self, Peer, ToWorkerSender};
use crate::coordinator::plan;
use crate::coordinator::rerun::{self, Rerun};
use crate::coordinator::running::Running;
use crate::coordinator::state::{State as Persisted, Written, persist_hint};
use crate::error::Error;
use crate::limits;
use crate::spec::{JobRequest, JobSpec, State, Status, Summary};
use crate::wire::encode;
use crate::wire::v1::{Envelope, Hello, SideFile, coordinator_message};

/// An input to the event loop.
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
    Overview(oneshot::Sender<Overview>),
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
    Closed {
        job: String,
        outcome: Outcome,
        rerun: Option<Box<JobSpec>>,
    },
}

/// All jobs and connected workers, for the HTTP port.
#[derive(Debug, Default)]
pub(crate) struct Overview {
    pub(crate) jobs: Vec<Status>,
    pub(crate) workers: Vec<Hello>,
}

/// Why the loop ended.
#[derive(Debug)]
pub(crate) enum End {
    /// Another coordinator took over, and continues the jobs.
    Replaced,
    /// A fatal error.
    Failed(Error),
}

impl From<Error> for End {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// The loop's state.
#[derive(Debug)]
pub(crate) struct Driver {
    persisted: Persisted,
    registry: Arc<Registry>,
    /// Holds histories before they are uploaded to an object store.
    scratch: PathBuf,
    owner: u64,
    inputs: mpsc::Sender<Input>,
    clock: tokio::time::Instant,
    peers: BTreeMap<WorkerId, Peer>,
    /// The addresses of all workers ever seen: reduces may fetch from disconnected ones.
    addresses: BTreeMap<WorkerId, String>,
    jobs: BTreeMap<String, watch::Sender<Status>>,
    queue: VecDeque<String>,
    running: BTreeMap<String, Running>,
    /// The output of each job that is publishing or cleaning up.
    closing: BTreeMap<String, String>,
    /// Submissions for those outputs. The earlier job would remove their claims.
    waiting: Vec<Submission>,
}

impl Driver {
    /// Loads the jobs from the store. Unfinished ones are resumed.
    pub(crate) async fn open(
        store: Store,
        registry: Registry,
        scratch: PathBuf,
        owner: u64,
        inputs: mpsc::Sender<Input>,
    ) -> Result<Self, Error> {
        let persisted = Persisted::new(store);
        let mut driver = Self {
            persisted: persisted.clone(),
            registry: Arc::new(registry),
            scratch,
            owner,
            inputs,
            clock: tokio::time::Instant::now(),
            peers: BTreeMap::new(),
            addresses: BTreeMap::new(),
            jobs: BTreeMap::new(),
            queue: VecDeque::new(),
            running: BTreeMap::new(),
            closing: BTreeMap::new(),
            waiting: Vec::new(),
        };
        let mut summaries = persisted.summaries().await?;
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
        let status = Status { summary, view: None, elapsed: Duration::ZERO, input_bytes };
        self.jobs.insert(id, watch::Sender::new(status));
    }

    /// Runs until the coordinator is deposed or fails.
    pub(crate) async fn run(mut self, mut inputs: mpsc::Receiver<Input>) -> End {
        let Err(end) = self.serve(&mut inputs).await;
        end
    }

    async fn serve(&mut self, inputs: &mut mpsc::Receiver<Input>) -> Result<Infallible, End> {
        let mut tick = interval(limits::STATUS_EVERY);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            self.begin_next().await?;
            tokio::select! {
                // The channel never closes: this loop holds a sender.
                Some(input) = inputs.recv() => self.on_input(input).await?,
                _ = tick.tick() => {
                    let now = self.now();
                    for running in self.running.values_mut() {
                        running.job.on_timeout(now);
                        running.history.on_timeout().await;
                    }
                    self.show();
                }
            }
            // Drain queued inputs, so that they share one journal batch.
            for _ in 0..limits::INPUTS_MAX {
                let Ok(input) = inputs.try_recv() else {
                    break;
                };
                self.on_input(input).await?;
            }
            self.act()?;
        }
    }

    fn now(&self) -> Instant {
        let nanos = u64::try_from(self.clock.elapsed().as_nanos()).unwrap_or(u64::MAX);
        // Never 0: that is the start of the clock.
        Instant::from_nanos(nanos.saturating_add(1))
    }

    /// Starts or resumes queued jobs while there is room.
    async fn begin_next(&mut self) -> Result<(), End> {
        while self.running.len() < limits::RUNNING_MAX {
            let Some(id) = self.queue.pop_front() else {
                return Ok(());
            };
            let spec = self.persisted.spec(&id).await?;
            self.begin(spec).await?;
            self.act()?;
        }
        Ok(())
    }

    async fn begin(&mut self, spec: JobSpec) -> Result<(), Error> {
        let journal = self.persisted.journal(&spec.id).await?;
        let now = self.now();
        let config = spec.request.config.clone();
        let job = Job::open(config, spec.plan, &journal, self.owner, now);
        let storage = match storage::open(&spec.request.output) {
            Ok(storage) => storage,
            // This process may lack the settings of the one that accepted the job.
            Err(error) => {
                let message = Error::from(error).line();
                let outcome = Outcome::Failed(JobError::Publish { message });
                return self.finish(&spec.id, outcome).await;
            }
        };
        let mut history = History::open(&spec.id, Arc::clone(&storage), &self.scratch).await;
        history.add(EntryContent::Opened(job.epoch().0));
        let mut running =
            Running { spec, job, history, since: tokio::time::Instant::now(), storage };
        for peer in self.peers.values() {
            running.register(peer, now, self.running.len() + 1);
        }
        self.running.insert(running.spec.id.clone(), running);
        self.share_slots();
        self.show();
        Ok(())
    }

    /// Divides every worker's slots among the running jobs.
    fn share_slots(&mut self) {
        let jobs = self.running.len();
        for running in self.running.values_mut() {
            for (id, peer) in &self.peers {
                running.job.set_slots(*id, peer.share(jobs));
            }
        }
    }

    fn disconnect(&mut self, worker: WorkerId) {
        let now = self.now();
        self.peers.remove(&worker);
        for running in self.running.values_mut() {
            running.job.on_disconnected(now, worker);
        }
    }

    async fn on_input(&mut self, input: Input) -> Result<(), End> {
        let now = self.now();
        match input {
            Input::Connected { connection, hello, held, sender } => {
                self.on_connected(connection, hello, held, sender);
            }
            Input::Said { connection, worker, job, epoch, message } => {
                self.on_said(connection, worker, &job, epoch, message);
            }
            Input::Disconnected { connection, worker } => {
                let known = self.peers.get(&worker);
                if known.is_some_and(|peer| peer.connection == connection) {
                    self.disconnect(worker);
                }
            }
            Input::Submit { request, files, reply } => self.plan(*request, files, reply),
            Input::Planned { spec, reply } => self.on_planned(*spec, reply).await,
            Input::List(reply) => {
                let all = self.jobs.values().map(|job| job.borrow().summary.clone());
                let _gone = reply.send(all.collect());
            }
            Input::Overview(reply) => {
                let _gone = reply.send(Overview {
                    jobs: self.jobs.values().map(|job| job.borrow().clone()).collect(),
                    workers: self.peers.values().map(|it| it.hello.clone()).collect(),
                });
            }
            Input::Watch { job, reply } => {
                let job = rerun::latest(&self.jobs, job);
                let found = self.jobs.get(&job).map(watch::Sender::subscribe);
                let _gone = reply.send(found);
            }
            Input::Kill { job, reason, reply } => {
                let result = self.kill(&job, reason).await;
                let _gone = reply.send(result);
            }
            Input::Journaled { job, seq, result } => self.on_journaled(&job, seq, result)?,
            Input::Published { job, result } => {
                if let Some(current) = self.running.get_mut(&job) {
                    let result = result.map_err(|error| error.line());
                    current.job.on_published(now, result);
                }
            }
            Input::Closed { job, outcome, rerun } => {
                if let Some(spec) = rerun
                    && let Err(error) = self.accept(*spec).await
                {
                    tracing::warn!("cannot run job {job} again: {}", error.line());
                }
                self.on_closed(&job, outcome).await?;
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
        let Some(current) = self.running.get_mut(job) else {
            return Ok(());
        };
        match result? {
            Written::Durable => current.job.on_journaled(now, seq),
            Written::Taken => match current.job.on_journal_taken(now, seq) {
                Taken::RecoverAgain => {
                    self.running.remove(job);
                    self.queue.push_front(job.to_owned());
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
        let peer = Peer { connection, hello, held, sender };
        let conflict = |other: &Peer| peer::unreachable(&peer.hello, &other.hello);
        if let Some(reason) = self.peers.values().find_map(conflict) {
            return peer.reject(reason);
        }
        self.addresses.insert(id, peer.hello.address.clone());
        let jobs = self.running.len();
        for running in self.running.values_mut() {
            running.register(&peer, now, jobs);
        }
        self.close_others(&peer);
        self.peers.insert(id, peer);
    }

    /// Tells a reconnected worker which of its jobs have ended.
    fn close_others(&self, peer: &Peer) {
        let jobs: Vec<String> = peer.held.keys().cloned().collect();
        for job in jobs {
            let over = self
                .jobs
                .get(&job)
                .is_none_or(|job| matches!(job.borrow().summary.state, State::Ended(_)));
            if over
                && !self.running.contains_key(&job)
                && let Ok(body) = encode(&ToWorker::Close)
            {
                let envelope =
                    Envelope { job, epoch: u64::MAX, body, details: bytes::Bytes::new() };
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
        let Some(current) = self.running.get_mut(job) else {
            return;
        };
        if matches!(message, FromWorker::Register { .. }) {
            // The loop registers workers itself, when they connect and when a job begins.
            return;
        }
        match current.job.on_message(now, worker, epoch, message) {
            Heard::Yes | Heard::Early | Heard::Stale => {}
            Heard::Unregistered => {
                // The worker timed out. Closing its connection makes it register again and report
                // what it holds.
                self.disconnect(worker);
            }
        }
    }

    /// Plans a job's inputs on another thread.
    fn plan(
        &mut self,
        request: JobRequest,
        files: Vec<SideFile>,
        reply: oneshot::Sender<Result<String, Error>>,
    ) {
        // A client that supplies a job ID may retry after a lost reply.
        if let Some(id) = request.id.as_ref().filter(|id| self.jobs.contains_key(*id)) {
            let _gone = reply.send(Ok(id.clone()));
            return;
        }
        if self.queue.len() + self.waiting.len() >= limits::QUEUE_MAX {
            let error = Error::new("the job queue is full").hint("submit it again later");
            let _gone = reply.send(Err(error));
            return;
        }
        if self.closing.values().any(|it| *it == request.output) {
            return self.waiting.push((request, files, reply));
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

    /// Stores a job. A failure is returned to its client and affects no other job.
    async fn accept(&mut self, spec: JobSpec) -> Result<String, Error> {
        if self.jobs.contains_key(&spec.id) {
            return Ok(spec.id);
        }
        let summary = spec.summary(State::Queued);
        // The job exists once its summary does, so write that last.
        let mut persisted = self.persisted.put_spec(&spec).await;
        if persisted.is_ok() {
            persisted = self.persisted.put_summary(&summary).await;
        }
        if let Err(error) = persisted {
            give_back(&spec).await;
            let splits = spec.splits.len();
            return Err(Error::new(format!("cannot persist a job with {splits} splits"))
                .because(error)
                .hint(persist_hint(splits)));
        }
        self.enter(summary, spec.input_bytes());
        self.queue.push_back(spec.id.clone());
        if spec.request.overwrite {
            self.kill_superseded(&spec).await;
        }
        Ok(spec.id)
    }

    /// Ends the unfinished jobs whose output this one has claimed: they can no longer publish.
    async fn kill_superseded(&mut self, spec: &JobSpec) {
        let is_superseded = |id: &&String| {
            self.jobs.get(*id).is_some_and(|job| {
                **id != spec.id && job.borrow().summary.output == spec.request.output
            })
        };
        let unfinished = self.running.keys().chain(&self.queue);
        let superseded: Vec<String> = unfinished.filter(is_superseded).cloned().collect();
        // Jobs are planned concurrently, so the last to be accepted may have lost the claim.
        if superseded.is_empty() || !has_claim(spec).await {
            return;
        }
        for id in superseded {
            let reason = format!("job {} took over its output with --overwrite", spec.id);
            if let Err(error) = self.kill(&id, reason).await {
                tracing::warn!(%error, "cannot kill the superseded job {id}");
            }
        }
    }

    async fn kill(&mut self, id: &str, reason: String) -> Result<(), Error> {
        let now = self.now();
        if let Some(current) = self.running.get_mut(id) {
            current.job.kill(now, reason);
            return Ok(());
        }
        if let Some(at) = self.queue.iter().position(|queued| queued == id) {
            let spec = self.persisted.spec(id).await?;
            let outcome = Outcome::Failed(JobError::Killed { reason });
            // No journal has this kill, so store it before the claim is released.
            self.store_end(id, outcome.clone()).await?;
            self.queue.remove(at);
            self.closing.insert(id.to_owned(), spec.request.output.clone());
            finalize::close(spec, None, outcome, None, self.inputs.clone());
            return Ok(());
        }
        Err(if self.jobs.contains_key(id) {
            Error::new(format!("job {id} has already ended"))
        } else {
            Error::new(format!("there is no job {id}")).hint("see `kontiki mr list`")
        })
    }

    /// Performs the actions of all state machines.
    fn act(&mut self) -> Result<(), End> {
        let ids: Vec<String> = self.running.keys().cloned().collect();
        for id in ids {
            while let Some(running) = self.running.get_mut(&id) {
                let Some(action) = running.job.poll_action() else {
                    if running.job.is_fenced() {
                        return Err(End::Replaced);
                    }
                    break;
                };
                match action {
                    Action::Send { worker, message } => {
                        if let Some(peer) = self.peers.get(&worker) {
                            running.send(peer, &message, &self.addresses);
                        }
                    }
                    Action::Journal { seq, batch } => {
                        running.journal(self.persisted.clone(), self.inputs.clone(), seq, batch);
                    }
                    Action::Publish(receipt) => {
                        self.closing.insert(id.clone(), running.spec.request.output.clone());
                        running.publish(self.inputs.clone(), *receipt);
                    }
                    Action::Remove { attempt, task } => running.remove(attempt, task),
                    Action::Tell(event) => {
                        tracing::debug!(?event, job = id, "job");
                        running.history.add(EntryContent::Event(event));
                    }
                    Action::Ended(outcome) => self.on_job_ended(&id, outcome),
                }
            }
        }
        Ok(())
    }

    fn on_job_ended(&mut self, id: &str, outcome: Outcome) {
        self.show();
        let Some(Running { spec, history, .. }) = self.running.remove(id) else {
            return;
        };
        self.share_slots();
        for peer in self.peers.values_mut() {
            peer.held.remove(id);
        }
        self.closing.insert(id.to_owned(), spec.request.output.clone());
        let rerun = Rerun::of(&spec, &outcome, &self.jobs, &self.registry);
        finalize::close(spec, Some(history), outcome, rerun, self.inputs.clone());
    }

    async fn on_closed(&mut self, id: &str, outcome: Outcome) -> Result<(), Error> {
        self.finish(id, outcome).await?;
        // Workers that have connected since the job's end still hold its files.
        for peer in self.peers.values().filter(|it| it.held.contains_key(id)) {
            self.close_others(peer);
        }
        for peer in self.peers.values_mut() {
            peer.held.remove(id);
        }
        self.closing.remove(id);
        for (request, files, reply) in std::mem::take(&mut self.waiting) {
            self.plan(request, files, reply);
        }
        Ok(())
    }

    /// Stores a job's end, and tells its watchers.
    async fn finish(&self, id: &str, outcome: Outcome) -> Result<(), Error> {
        if let Some(status) = self.store_end(id, outcome).await? {
            self.jobs[id].send_replace(status);
        }
        Ok(())
    }

    async fn store_end(&self, id: &str, outcome: Outcome) -> Result<Option<Status>, Error> {
        let Some(sender) = self.jobs.get(id) else {
            return Ok(None);
        };
        let mut status = sender.borrow().clone();
        status.summary.error = match &outcome {
            Outcome::Failed(error) => Some(error.to_string()),
            Outcome::Succeeded => None,
        };
        status.summary.state = State::Ended(outcome);
        self.persisted.put_summary(&status.summary).await?;
        Ok(Some(status))
    }

    /// Publishes the status of the running jobs to their watchers.
    fn show(&self) {
        for (id, running) in &self.running {
            if let Some(sender) = self.jobs.get(id) {
                sender.send_replace(running.status());
            }
        }
    }
}
