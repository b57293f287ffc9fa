//! Handling of attempt reports: commit, digest comparison and failure accounting.

use core::time::Duration;

use crate::attempt::{Attempt, Purpose};
use crate::config::Config;
use crate::failure::{Failure, JobError};
use crate::id::{AttemptId, Stage, TaskId, WorkerId};
use crate::job::{Job, Phase};
use crate::message::{Event, How, Report, ToWorker};
use crate::planted::planted;
use crate::record::{Outcome, Record};
use crate::task::{Print, Tasks};

/// How often a task's wait grows. Code that fails at random soon has many errors in a row.
const RETRY_GROWTHS_MAX: u32 = 2;

impl Job {
    pub(crate) fn on_finished(&mut self, worker: WorkerId, id: AttemptId, report: Report) {
        let live = self.tasks.attempts.get(&id).is_some_and(|a| a.worker == worker);
        if !live {
            return self.on_late_report(worker, id, report);
        }
        #[cfg(feature = "planted")]
        crate::receipt::add(&mut self.all_counters, report.counters());
        let Some(attempt) = self.delist(id) else {
            return;
        };
        self.out.emit(Event::Reported { attempt: id });
        if let Err(failure) = self.tasks.check_report(&self.config, attempt.task, &report) {
            return self.record_failure(id, &attempt, failure);
        }
        let took = attempt.age(self.now);
        if let Some(worker) = self.workers.all.get_mut(&worker) {
            worker.succeeded();
        }
        self.workers.rate(worker, self.durations.typical(attempt.task.stage), took);
        if attempt.purpose == Purpose::Audit {
            return self.on_audit_report(id, &attempt, &report);
        }
        self.offer(id, attempt.task, worker, report, Some(took));
    }

    /// The first report of a task becomes its result; later ones are compared with it.
    fn offer(
        &mut self,
        id: AttemptId,
        name: TaskId,
        worker: WorkerId,
        report: Report,
        took: Option<Duration>,
    ) {
        let print = report.print();
        let has_result = self.tasks.get(name).has_result();
        // A result that replaces a lost one must agree in any case: reduces may have read that one.
        let must_agree = !has_result || self.tasks.get(name).is_checked_by(&print);
        if must_agree && !self.agrees(name, id, &print) {
            return;
        }
        if has_result && !planted!(self.config, DoubleCommit) {
            self.out.send(worker, ToWorker::Discard { attempt: id });
            if self.tasks.get(name).winner.is_some() {
                self.out.remove_file(id, name);
            }
            return self.out.emit(Event::Done {
                attempt: id,
                task: name,
                worker,
                how: How::Beaten,
            });
        }
        if let Some(took) = took {
            self.durations.record(name.stage, took);
        }
        self.tasks.get_mut(name).committing = Some((id, print));
        self.queue.push(Record::Committed { task: name, attempt: id, worker, done: report });
    }

    /// Compares a result with the task's known digests; a mismatch fails the job.
    pub(crate) fn agrees(&mut self, name: TaskId, id: AttemptId, print: &Print) -> bool {
        if planted!(self.config, MismatchIgnored) {
            return true;
        }
        let known = self.tasks.get(name).first();
        let Some((first, expected)) = known.filter(|(_, known)| known.differs(print)) else {
            return true;
        };
        let error = JobError::NonDeterministic {
            task: name,
            first: *first,
            first_digest: expected.digest(),
            second: id,
            second_digest: print.digest(),
        };
        self.end(Outcome::Failed(error));
        false
    }

    /// Handles a report from an attempt that was abandoned or is already committed.
    fn on_late_report(&mut self, worker: WorkerId, id: AttemptId, report: Report) {
        let Some(&name) = self.tasks.retired.get(&id) else {
            return self.out.send(worker, ToWorker::Discard { attempt: id });
        };
        if self.tasks.is_committing(id) {
            return;
        }
        if planted!(self.config, ZombieAccepted) {
            return self.offer(id, name, worker, report, None);
        }
        if self.tasks.is_winner(id) {
            return self.out.send(worker, ToWorker::Accepted { attempt: id });
        }
        // The late result is not needed, but it allows a free determinism check.
        let comparable = matches!(self.phase, Phase::Running)
            && self.tasks.check_report(&self.config, name, &report).is_ok()
            && self.tasks.get(name).is_checked_by(&report.print());
        if comparable {
            let _ended = self.agrees(name, id, &report.print());
        }
        self.out.send(worker, ToWorker::Discard { attempt: id });
    }

    pub(crate) fn on_failed(&mut self, worker: WorkerId, id: AttemptId, failure: Failure) {
        let live = self.tasks.attempts.get(&id).is_some_and(|a| a.worker == worker);
        if live {
            self.fail_attempt(id, failure);
        }
        if self.tasks.is_winner(id) {
            return self.out.send(worker, ToWorker::Accepted { attempt: id });
        }
        self.out.send(worker, ToWorker::Discard { attempt: id });
    }

    /// Abandons a failed attempt.
    pub(crate) fn fail_attempt(&mut self, id: AttemptId, failure: Failure) {
        if let Some(attempt) = self.delist(id) {
            self.record_failure(id, &attempt, failure);
        }
    }

    fn record_failure(&mut self, id: AttemptId, attempt: &Attempt, failure: Failure) {
        let (name, worker) = (attempt.task, attempt.worker);
        let how = How::Failed(failure.clone());
        self.out.emit(Event::Done { attempt: id, task: name, worker, how });
        if !matches!(failure, Failure::WorkerLost | Failure::Conservation { .. })
            && self.workers.all.get_mut(&worker).is_some_and(|w| w.failed(&self.config, self.now))
        {
            self.out.emit(Event::Benched(worker));
        }
        if attempt.purpose == Purpose::Audit {
            return self.tasks.on_audit_failed(name, self.config.audit_tries, &mut self.queue);
        }
        let task = self.tasks.get_mut(name);
        task.in_journal += 1;
        task.failed_on.insert(worker);
        // Waiting cannot help code that fails on a known record.
        if matches!(failure, Failure::User { record: None, certain: false, .. }) {
            let factor = 4_u32.pow(task.user_failures.min(RETRY_GROWTHS_MAX));
            task.retries_at = Some(self.now.after(self.config.retry_delay.saturating_mul(factor)));
        }
        self.queue.push(Record::Failed { task: name, attempt: id, worker, failure });
    }

    /// Cancels an attempt that is no longer needed.
    pub(crate) fn cancel(&mut self, id: AttemptId, how: How) {
        let Some(attempt) = self.delist(id) else {
            return;
        };
        let (task, worker) = (attempt.task, attempt.worker);
        self.out.send(worker, ToWorker::Cancel { attempt: id });
        self.out.remove_file(id, task);
        self.out.emit(Event::Done { attempt: id, task, worker, how });
    }

    pub(crate) fn on_fetch_failed(
        &mut self,
        reader: WorkerId,
        id: AttemptId,
        map: u32,
        source: AttemptId,
    ) {
        let attempt = self.tasks.attempts.get(&id).filter(|a| a.worker == reader);
        let Some(TaskId { stage: Stage::Reduce, index: partition }) = attempt.map(|a| a.task)
        else {
            return self.out.send(reader, ToWorker::Cancel { attempt: id });
        };
        match self.tasks.source(map, partition) {
            // The reducer used a stale location: it missed the update.
            Some(present) if present.attempt != source => {
                self.out.send(reader, ToWorker::Moved { attempt: id, source: present });
            }
            // The source worker may reconnect until its lease expires.
            Some(present) if self.workers.is_awaited(present.worker) => {}
            Some(_) => {
                let max = self.config.fetch_failures_max;
                let task = &mut self.tasks.maps[map as usize];
                task.fetch_failures += 1;
                if task.fetch_failures >= max {
                    self.tasks.lose_output(&self.config, map, &mut self.queue);
                }
            }
            None => {}
        }
    }
}

impl Tasks {
    /// Whether a report has the right shape, and a reduce read what the maps wrote.
    fn check_report(&self, config: &Config, name: TaskId, report: &Report) -> Result<(), Failure> {
        let malformed = |message: &str| Failure::Malformed { message: message.to_owned() };
        match (name.stage, report) {
            (Stage::Map, Report::Map(done)) => {
                if done.extents.len() == self.reduces.len() {
                    Ok(())
                } else {
                    Err(malformed("a map has one extent for each reduce"))
                }
            }
            (Stage::Reduce, Report::Reduce(done)) => {
                if done.consumed.len() != self.maps.len() {
                    return Err(malformed("a reduce reads one extent of each map"));
                }
                for (map, consumed) in (0_u32..).zip(&done.consumed) {
                    let written = self.maps[map as usize].written(name.index);
                    let same = written.is_some_and(|tally| {
                        consumed.map == map
                            && consumed.records == tally.records
                            && consumed.digest == tally.digest
                    });
                    if !same && !planted!(*config, ConservationUnchecked) {
                        return Err(Failure::Conservation { map });
                    }
                }
                Ok(())
            }
            _ => Err(malformed("a report for the wrong stage (map or reduce)")),
        }
    }

    /// Counts a failure against its budget, durably. Returns a record to journal, if any.
    pub(crate) fn apply_failed(
        &mut self,
        config: &Config,
        name: TaskId,
        failure: Failure,
    ) -> Result<Option<Record>, JobError> {
        self.failures += 1;
        let task = self.get_mut(name);
        task.in_journal = task.in_journal.saturating_sub(1);
        match failure {
            Failure::WorkerLost => {
                task.losses += 1;
                let times = task.losses;
                if times > config.losses_max {
                    return Err(JobError::TaskLost { task: name, times });
                }
            }
            Failure::User { record: Some(record), message, certain }
                if config.skip_max > 0 && name.stage == Stage::Map =>
            {
                let after = if certain { 1 } else { config.skip_after };
                return self.apply_bad_record(config, name, record, message, after);
            }
            last => {
                let (times, max) = if let Failure::User { certain, .. } = last {
                    task.user_failures += 1;
                    let max = if certain { 1 } else { config.user_failures_max };
                    (task.user_failures, max)
                } else {
                    task.failures += 1;
                    (task.failures, config.failures_max)
                };
                if times >= max {
                    return Err(JobError::TaskFailed { task: name, times, last });
                }
            }
        }
        Ok(None)
    }

    /// Handles a failure of user code at a skippable record, which is skipped after `after`
    /// failures.
    fn apply_bad_record(
        &mut self,
        config: &Config,
        name: TaskId,
        record: u64,
        message: String,
        after: u32,
    ) -> Result<Option<Record>, JobError> {
        // Also bound the retries of code that fails at a different record each time.
        let most = config.skip_max.saturating_mul(config.skip_after);
        let most = most.saturating_add(config.user_failures_max);
        let (allowed, skipped) = (config.skip_max, self.skipped);
        let task = self.get_mut(name);
        task.user_failures += 1;
        let times = task.user_failures;
        if times >= most {
            let record = Some(record);
            let last = Failure::User { record, message, certain: false };
            return Err(JobError::TaskFailed { task: name, times, last });
        }
        let at_record = task.record_failures.entry(record).or_insert(0);
        *at_record += 1;
        if *at_record < after || task.skip.contains(&record) {
            return Ok(None);
        }
        if skipped >= allowed {
            return Err(JobError::TooManyBadRecords { allowed, message, task: name, record });
        }
        task.in_journal += 1;
        Ok(Some(Record::Skip { map: name.index, record }))
    }

    /// Marks a map's output as lost. The map is rerun if the output is still needed.
    pub(crate) fn lose_output(&mut self, config: &Config, map: u32, queue: &mut Vec<Record>) {
        if planted!(*config, LostReexecution) || self.outputs_are_consumed() {
            return;
        }
        let task = &mut self.maps[map as usize];
        if let Some(winner) = &task.winner
            && !task.losing
        {
            task.losing = true;
            queue.push(Record::OutputLost { map, attempt: winner.attempt });
        }
    }
}
