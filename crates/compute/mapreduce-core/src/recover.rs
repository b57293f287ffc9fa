//! Starting a job, and recovering it from its journal.

use std::collections::BTreeMap;

use stdx::{Instant, Prng};

use crate::audit;
use crate::backup::Durations;
use crate::config::{Config, Plan};
use crate::id::{Epoch, Stage, TaskId};
use crate::job::{Job, Phase};
use crate::message::{Action, Event, How, ToWorker};
use crate::outbox::Outbox;
use crate::receipt::AuditNote;
use crate::record::{Batch, Outcome, Record};
use crate::task::{Audit, Task, Tasks, Winner};
use crate::worker::{Worker, Workers};

impl Job {
    /// Recovers a job from its journal, in order from position 0; a new job if that is empty.
    ///
    /// Nothing happens until this coordinator's first batch is durable. `owner` is a random id of
    /// the process.
    #[must_use]
    pub fn open(config: Config, plan: Plan, journal: &[Batch], owner: u64, now: Instant) -> Self {
        let mut prng = Prng::from_seed(plan.seed);
        let [maps, reduces] = [plan.maps, plan.reduces].map(|count| {
            let audits = audit::choose(count, config.audit_permille, &mut prng);
            audits.into_iter().map(Task::new).collect()
        });
        let mut job = Self {
            plan,
            epoch: Epoch(0),
            owner,
            now,
            started: now,
            phase: Phase::Opening,
            tasks: Tasks { maps, reduces, ..Tasks::default() },
            workers: Workers::default(),
            next_attempt: 1,
            queue: Vec::new(),
            writing: None,
            next_seq: journal.len() as u64,
            out: Outbox::default(),
            no_worker_since: None,
            durations: Durations::default(),
            audits: Vec::new(),
            ended: None,
            replaying: true,
            settles_at: now,
            early: BTreeMap::new(),
            #[cfg(feature = "planted")]
            all_counters: BTreeMap::new(),
            config,
        };
        for record in journal.iter().flat_map(|batch| &batch.records) {
            job.apply(record.clone());
        }
        // Keep only the durable state of the replay.
        job.out.actions.clear();
        job.queue.clear();
        job.replaying = false;
        for task in job.tasks.maps.iter_mut().chain(&mut job.tasks.reduces) {
            // These track records that never reached the journal.
            task.in_journal = 0;
            task.losing = false;
        }
        job.workers.await_all(now.after(job.config.lease));
        let epoch = Epoch(job.epoch.0.saturating_add(1));
        job.epoch = epoch;
        job.queue.push(Record::Opened { epoch, owner });
        job.step();
        job
    }

    /// Applies a durable record. This is the only place where persistent state changes.
    pub(crate) fn apply(&mut self, record: Record) {
        match record {
            Record::Opened { epoch, owner } => self.apply_opened(epoch, owner),
            Record::Committed { task, .. }
            | Record::Failed { task, .. }
            | Record::Audited { task, .. }
            | Record::AuditGivenUp { task }
                if !self.tasks.contains(task) => {}
            Record::OutputLost { map, .. } | Record::Skip { map, .. } if map >= self.plan.maps => {}
            Record::Committed { task, attempt, worker, done } => {
                self.apply_committed(task, Winner { attempt, worker, report: done });
            }
            Record::OutputLost { map, attempt } => self.apply_output_lost(map, attempt),
            Record::Failed { task, attempt, failure, .. } => {
                self.tasks.retired.insert(attempt, task);
                self.out.remove_file(attempt, task);
                match self.tasks.apply_failed(&self.config, task, failure) {
                    Ok(skip) => self.queue.extend(skip),
                    Err(error) => self.end(Outcome::Failed(error)),
                }
            }
            Record::Skip { map, record } => {
                let task = &mut self.tasks.maps[map as usize];
                task.skip.insert(record);
                task.in_journal = task.in_journal.saturating_sub(1);
                self.tasks.skipped += 1;
                self.out.emit(Event::Skipped { map, record });
            }
            Record::Audited { task, attempt, worker, same } => {
                self.tasks.get_mut(task).audit = Audit::Settled;
                self.tasks.retired.insert(attempt, task);
                self.audits.push(AuditNote { task, attempt, worker, same });
            }
            Record::AuditGivenUp { task } => self.tasks.get_mut(task).audit = Audit::Settled,
            Record::Ended(outcome) => self.apply_ended(outcome),
        }
    }

    fn apply_opened(&mut self, epoch: Epoch, owner: u64) {
        if !self.replaying && epoch == self.epoch && owner == self.owner {
            // Our own epoch is durable: this coordinator may now act.
            match self.ended.take() {
                Some(outcome) => {
                    self.phase = Phase::Ended(outcome.clone());
                    self.out.actions.push_back(Action::Ended(outcome));
                }
                None if matches!(self.phase, Phase::Opening) => {
                    self.phase = Phase::Running;
                    if self.epoch > Epoch(1) {
                        self.settles_at = self.now.after(self.config.takeover_grace);
                    }
                    for (worker, (slots, held)) in core::mem::take(&mut self.early) {
                        self.register(worker, slots, &held);
                    }
                }
                None => {}
            }
        } else {
            self.epoch = self.epoch.max(epoch);
        }
    }

    fn apply_committed(&mut self, id: TaskId, winner: Winner) {
        let now = self.now;
        let (attempt, worker) = (winner.attempt, winner.worker);
        self.workers.all.entry(worker).or_insert_with(|| Worker::awaited(now));
        let print = winner.report.print();
        let beaten: Vec<_> = {
            let task = self.tasks.get_mut(id);
            if task.committing.as_ref().is_some_and(|(a, _)| *a == attempt) {
                task.committing = None;
            }
            task.fetch_failures = 0;
            task.print.get_or_insert((attempt, print));
            task.winner = Some(winner);
            task.lost = None;
            task.running.iter().copied().collect()
        };
        self.tasks.retired.insert(attempt, id);
        self.out.send(worker, ToWorker::Accepted { attempt });
        self.out.emit(Event::Done { attempt, task: id, worker, how: How::Won });
        for other in beaten {
            self.cancel(other, How::Beaten);
        }
        if id.stage == Stage::Map {
            if self.workers.all.get(&worker).is_some_and(|w| !w.may_return()) {
                return self.tasks.lose_output(&self.config, id.index, &mut self.queue);
            }
            self.tasks.announce_output(id.index, &mut self.out);
        }
    }

    fn apply_output_lost(&mut self, map: u32, attempt: crate::id::AttemptId) {
        let task = &mut self.tasks.maps[map as usize];
        task.losing = false;
        if let Some(winner) = task.winner.take_if(|w| w.attempt == attempt) {
            task.output_losses += 1;
            task.fetch_failures = 0;
            let times = task.output_losses;
            self.out.emit(Event::OutputLost { map });
            self.out.send(winner.worker, ToWorker::Discard { attempt });
            self.tasks.maps[map as usize].lost = Some(winner);
            if times > self.config.reruns_max {
                let task = TaskId::map(map);
                self.end(Outcome::Failed(crate::failure::JobError::OutputLost { task, times }));
            }
        }
    }

    fn apply_ended(&mut self, outcome: Outcome) {
        if matches!(self.phase, Phase::Ending) {
            self.phase = Phase::Ended(outcome.clone());
            let ids: Vec<_> = self.tasks.attempts.keys().copied().collect();
            for id in ids {
                self.cancel(id, How::Beaten);
            }
            for worker in self.workers.all.keys() {
                self.out.send(*worker, ToWorker::Close);
            }
            self.out.actions.push_back(Action::Ended(outcome));
        } else {
            self.ended = Some(outcome);
        }
    }
}
