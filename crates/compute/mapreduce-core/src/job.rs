//! The job state machine: its inputs, its actions and their order.

use std::collections::BTreeMap;

use stdx::Instant;

use crate::attempt::{Attempt, Purpose};
use crate::backup::Durations;
use crate::config::{Config, Plan};
use crate::failure::JobError;
use crate::id::{AttemptId, Epoch, TaskId, WorkerId};
use crate::message::{Action, FromWorker, Held};
use crate::outbox::Outbox;
use crate::planted::planted;
use crate::record::{Batch, Outcome, Record};
use crate::task::Tasks;
use crate::worker::{Worker, Workers};

/// The limit on extents in one journal batch; each takes about a hundred bytes.
const BATCH_WEIGHT_MAX: usize = 4_000;

/// A job's phase.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Phase {
    /// This coordinator's epoch is not durable yet, so it must not act.
    Opening,
    /// Tasks are executed.
    Running,
    /// The output is being published.
    Publishing,
    /// The end is being journaled.
    Ending,
    /// The job has ended.
    Ended(Outcome),
    /// Another coordinator took over: this one must not do anything.
    Fenced,
}

impl Phase {
    const fn is_over(&self) -> bool {
        matches!(self, Self::Ending | Self::Ended(_))
    }
}

/// The result of handling a worker's message.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Heard {
    /// It was processed.
    Yes,
    /// The coordinator's epoch is not durable yet: a registration is kept, and answered when
    /// it is. Until then no message may be sent.
    Early,
    /// It belongs to another coordinator's epoch: nothing was done.
    Stale,
    /// The worker is lost or unknown: it has to register first.
    Unregistered,
}

/// The reaction to another coordinator's batch at this journal position.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Taken {
    /// This coordinator had not opened the journal yet: reread it and recover again.
    RecoverAgain,
    /// Another coordinator took over.
    Fenced,
}

/// One job. See the crate's documentation.
#[derive(Debug)]
pub struct Job {
    pub(crate) config: Config,
    pub(crate) plan: Plan,
    pub(crate) epoch: Epoch,
    pub(crate) owner: u64,
    pub(crate) now: Instant,
    pub(crate) started: Instant,
    pub(crate) phase: Phase,
    pub(crate) tasks: Tasks,
    pub(crate) workers: Workers,
    pub(crate) next_attempt: u64,
    /// Records queued for the next batch.
    pub(crate) queue: Vec<Record>,
    /// The batch in flight, and its journal position.
    pub(crate) writing: Option<(u64, Vec<Record>)>,
    pub(crate) next_seq: u64,
    pub(crate) out: Outbox,
    pub(crate) no_worker_since: Option<Instant>,
    pub(crate) durations: Durations,
    pub(crate) audits: Vec<crate::receipt::AuditNote>,
    pub(crate) ended: Option<Outcome>,
    /// Set during journal replay, which suppresses side effects.
    pub(crate) replaying: bool,
    /// After a takeover, no task is assigned before this time.
    pub(crate) settles_at: Instant,
    /// Workers that registered before the journal was open.
    pub(crate) early: BTreeMap<WorkerId, (u32, Vec<Held>)>,
    /// Counters of every report that came, for the planted bug that counts losers.
    #[cfg(feature = "planted")]
    pub(crate) all_counters: BTreeMap<String, i64>,
}

impl Job {
    /// Handles a worker's message, sent in `epoch`.
    pub fn on_message(
        &mut self,
        now: Instant,
        worker: WorkerId,
        epoch: Epoch,
        message: FromWorker,
    ) -> Heard {
        self.now = now;
        if epoch > self.epoch {
            // The worker has seen our successor.
            self.fence();
            return Heard::Stale;
        }
        let registers = matches!(message, FromWorker::Register { .. });
        if matches!(self.phase, Phase::Fenced) {
            return Heard::Stale;
        }
        if epoch < self.epoch && !registers {
            return Heard::Stale;
        }
        match self.phase {
            Phase::Ended(_) => {
                self.out.send(worker, crate::message::ToWorker::Close);
                return Heard::Yes;
            }
            // The epoch is not open yet: no message may be sent.
            Phase::Opening => {
                if planted!(self.config, SpeaksEarly) {
                    self.out.send(worker, crate::message::ToWorker::Welcome);
                }
                if let FromWorker::Register { slots, held } = message {
                    self.early.insert(worker, (slots, held));
                }
                return Heard::Early;
            }
            // Workers must keep their outputs until the job's end is durable.
            Phase::Ending | Phase::Publishing => {
                let known = registers || self.workers.renew_lease(worker, now);
                return if known { Heard::Yes } else { Heard::Unregistered };
            }
            _ => {}
        }
        if !registers && !self.workers.renew_lease(worker, now) {
            return Heard::Unregistered;
        }
        self.dispatch(worker, message);
        self.step();
        Heard::Yes
    }

    /// Handles expired timeouts.
    pub fn on_timeout(&mut self, now: Instant) {
        self.now = now;
        self.step();
    }

    /// When the job's timeouts must next be checked.
    #[must_use]
    pub fn poll_timeout(&self) -> Option<Instant> {
        let asleep = self.phase.is_over() || matches!(self.phase, Phase::Fenced);
        (!asleep).then(|| self.now.after(self.config.tick))
    }

    /// Reports that the batch at `seq` is durable.
    pub fn on_journaled(&mut self, now: Instant, seq: u64) {
        self.now = now;
        let Some((_, records)) = self.writing.take_if(|(writing, _)| *writing == seq) else {
            return;
        };
        self.next_seq = seq + 1;
        for record in records {
            if !planted!(self.config, EarlyVisibility) {
                self.apply(record);
            }
        }
        self.step();
    }

    /// Handles a conflict: journal position `seq` holds another coordinator's batch.
    pub fn on_journal_taken(&mut self, now: Instant, seq: u64) -> Taken {
        self.now = now;
        if planted!(self.config, ConflictIgnored) {
            self.on_journaled(now, seq);
            return Taken::Fenced;
        }
        let opening = matches!(self.phase, Phase::Opening);
        self.fence();
        if opening { Taken::RecoverAgain } else { Taken::Fenced }
    }

    /// Reports the result of publishing the output.
    pub fn on_published(&mut self, now: Instant, result: Result<(), String>) {
        self.now = now;
        if matches!(self.phase, Phase::Publishing) {
            let outcome = match result {
                Ok(()) => Outcome::Succeeded,
                Err(message) => Outcome::Failed(JobError::Publish { message }),
            };
            self.end(outcome);
        }
        self.step();
    }

    /// Ends the job at a client's request.
    pub fn kill(&mut self, now: Instant, reason: impl Into<String>) {
        self.now = now;
        if matches!(self.phase, Phase::Opening | Phase::Running) {
            let reason = reason.into();
            self.end(Outcome::Failed(JobError::Killed { reason }));
        }
        self.step();
    }

    /// The next action for the driver.
    pub fn poll_action(&mut self) -> Option<Action> {
        self.out.actions.pop_front()
    }

    /// How it ended, once that is durable.
    #[must_use]
    pub const fn outcome(&self) -> Option<&Outcome> {
        match &self.phase {
            Phase::Ended(outcome) => Some(outcome),
            _ => None,
        }
    }

    /// Whether another coordinator took over.
    #[must_use]
    pub const fn is_fenced(&self) -> bool {
        matches!(self.phase, Phase::Fenced)
    }

    /// This coordinator's epoch.
    #[must_use]
    pub const fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The shape of the job.
    #[must_use]
    pub const fn plan(&self) -> Plan {
        self.plan
    }

    /// Performs all transitions that are possible now.
    pub(crate) fn step(&mut self) {
        if matches!(self.phase, Phase::Running) {
            for worker in self.workers.expired(self.now, self.config.lease) {
                self.lose_worker(worker);
            }
            self.expire_attempts();
            self.check_limits();
        }
        if matches!(self.phase, Phase::Running) {
            self.schedule();
            self.workers.release_drained(&self.tasks, &mut self.out);
            let durable = self.queue.is_empty() && self.writing.is_none();
            if self.tasks.outputs_are_consumed()
                && (durable || planted!(self.config, EarlyVisibility))
            {
                self.phase = Phase::Publishing;
                let receipt = self.receipt();
                self.out.actions.push_back(Action::Publish(Box::new(receipt)));
            }
        }
        self.write_journal();
    }

    /// Journals the queued records, unless a batch is in flight: two concurrent batches could
    /// become durable out of order, or one without the other.
    fn write_journal(&mut self) {
        if self.writing.is_some() || self.queue.is_empty() || self.is_fenced() {
            return;
        }
        // A batch is stored as one value, whose size is limited.
        let mut weight = 0;
        let mut fits = |record: &Record| {
            weight += record.weight();
            weight <= BATCH_WEIGHT_MAX
        };
        let count = self.queue.iter().take_while(|r| fits(r)).count();
        let records: Vec<Record> = self.queue.drain(..count.max(1)).collect();
        let seq = self.next_seq;
        if planted!(self.config, EarlyVisibility) {
            for record in records.clone() {
                self.apply(record);
            }
        }
        self.writing = Some((seq, records.clone()));
        let batch = Batch { epoch: self.epoch, owner: self.owner, records };
        self.out.actions.push_back(Action::Journal { seq, batch });
    }

    /// Journals the outcome; the job ends once that is durable.
    pub(crate) fn end(&mut self, outcome: Outcome) {
        if self.phase.is_over() || self.is_fenced() || self.replaying {
            return;
        }
        self.phase = Phase::Ending;
        self.queue.push(Record::Ended(outcome));
    }

    pub(crate) fn fence(&mut self) {
        self.phase = Phase::Fenced;
        self.out.actions.clear();
        self.queue.clear();
        self.writing = None;
    }

    fn check_limits(&mut self) {
        let now = self.now;
        if let Some(limit) = self.config.deadline
            && now >= self.started.after(limit)
        {
            let seconds = limit.as_secs();
            return self.end(Outcome::Failed(JobError::Deadline { seconds }));
        }
        if self.workers.all.values().any(Worker::is_of_use) {
            self.no_worker_since = None;
            return;
        }
        let since = *self.no_worker_since.get_or_insert(now);
        if now >= since.after(self.config.no_worker) {
            let seconds = self.config.no_worker.as_secs();
            self.end(Outcome::Failed(JobError::NoWorkers { seconds }));
        }
    }

    /// Registers an attempt as running on a worker.
    pub(crate) fn enlist(
        &mut self,
        attempt: AttemptId,
        task: TaskId,
        worker: WorkerId,
        purpose: Purpose,
    ) {
        let entry = Attempt::new(task, worker, purpose, self.now);
        self.tasks.attempts.insert(attempt, entry);
        self.tasks.get_mut(task).running.insert(attempt);
        if let Some(worker) = self.workers.all.get_mut(&worker) {
            worker.running.insert(attempt);
        }
        self.out.emit(crate::message::Event::Started { attempt, task, worker, purpose });
    }

    /// Unregisters a running attempt.
    pub(crate) fn delist(&mut self, id: AttemptId) -> Option<Attempt> {
        let attempt = self.tasks.attempts.remove(&id)?;
        self.tasks.get_mut(attempt.task).running.remove(&id);
        if let Some(worker) = self.workers.all.get_mut(&attempt.worker) {
            worker.running.remove(&id);
        }
        self.tasks.retired.insert(id, attempt.task);
        Some(attempt)
    }
}
