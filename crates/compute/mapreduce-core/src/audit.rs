//! The determinism audit: a sample of tasks is rerun on another worker and compared.

use stdx::Prng;

use crate::attempt::{Attempt, Purpose};
use crate::id::{AttemptId, Stage, TaskId, WorkerId};
use crate::job::Job;
use crate::message::{Event, How, Report, ToWorker};
use crate::record::Record;
use crate::task::{Audit, Task, Tasks};
use crate::worker::Workers;

/// Draws which of `count` tasks are audited.
pub(crate) fn choose(count: u32, permille: u32, prng: &mut Prng) -> Vec<Audit> {
    let mut chosen = vec![Audit::No; count as usize];
    let permille = permille.min(1000);
    let wanted = (u64::from(count) * u64::from(permille) + 500) / 1000;
    let mut left: Vec<usize> = (0..chosen.len()).collect();
    for _ in 0..wanted {
        let at = left.swap_remove(prng.index(left.len()));
        chosen[at] = Audit::Wanted { failures: 0 };
    }
    chosen
}

impl Job {
    /// Whether a running attempt is an audit, which must not reuse a stored result.
    #[must_use]
    pub fn is_audit(&self, attempt: AttemptId) -> bool {
        self.tasks.attempts.get(&attempt).is_some_and(|it| it.purpose == Purpose::Audit)
    }

    pub(crate) fn schedule_audits(&mut self) {
        let maps = (0..self.plan.maps).map(TaskId::map);
        let reduces = (0..self.plan.reduces).map(TaskId::reduce);
        let due: Vec<TaskId> =
            maps.chain(reduces).filter(|id| self.tasks.audit_is_due(*id)).collect();
        for task in due {
            let not = self.workers.unfit_for_audit(self.tasks.get(task));
            self.assign(task, Purpose::Audit, 0, &not);
        }
    }

    pub(crate) fn on_audit_report(&mut self, id: AttemptId, attempt: &Attempt, report: &Report) {
        let (task, worker) = (attempt.task, attempt.worker);
        self.out.send(worker, ToWorker::Discard { attempt: id });
        self.out.remove_file(id, task);
        let print = report.print();
        if !self.tasks.get(task).is_checked_by(&print) {
            self.out.emit(Event::Done { attempt: id, task, worker, how: How::Beaten });
            self.tasks.get_mut(task).audit = Audit::Recording;
            return self.queue.push(Record::AuditGivenUp { task });
        }
        let same = self.tasks.get(task).first().is_none_or(|(_, known)| !known.differs(&print));
        self.out.emit(Event::Done { attempt: id, task, worker, how: How::Audited { same } });
        self.tasks.get_mut(task).audit = Audit::Recording;
        self.queue.push(Record::Audited { task, attempt: id, worker, same });
        let _ended = self.agrees(task, id, &print);
    }
}

impl Tasks {
    fn audit_is_due(&self, id: TaskId) -> bool {
        let task = self.get(id);
        let readable = id.stage == Stage::Map || self.maps_are_readable();
        let wanted = matches!(task.audit, Audit::Wanted { .. });
        wanted && task.winner.is_some() && task.running.is_empty() && readable
    }

    pub(crate) fn on_audit_failed(&mut self, id: TaskId, tries: u32, queue: &mut Vec<Record>) {
        let task = self.get_mut(id);
        if let Audit::Wanted { failures } = task.audit {
            let failures = failures + 1;
            if failures < tries {
                task.audit = Audit::Wanted { failures };
            } else {
                task.audit = Audit::Recording;
                queue.push(Record::AuditGivenUp { task: id });
            }
        }
    }
}

impl Workers {
    /// The worker that executed the winner, if another one could do the audit.
    fn unfit_for_audit(&self, task: &Task) -> Vec<WorkerId> {
        let Some(winner) = task.winner.as_ref().map(|w| w.worker) else {
            return Vec::new();
        };
        let other = self.all.iter().any(|(id, w)| *id != winner && w.is_connected() && !w.draining);
        if other { vec![winner] } else { Vec::new() }
    }
}
