//! The actions that wait for the driver.

use std::collections::VecDeque;

use crate::id::{AttemptId, Stage, TaskId, WorkerId};
use crate::message::{Action, Event, ToWorker};

#[derive(Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) actions: VecDeque<Action>,
}

impl Outbox {
    pub(crate) fn send(&mut self, worker: WorkerId, message: ToWorker) {
        self.actions.push_back(Action::Send { worker, message });
    }

    pub(crate) fn emit(&mut self, event: Event) {
        self.actions.push_back(Action::Tell(event));
    }

    /// Deletes an attempt's file. Called only once the journal durably excludes the attempt as a
    /// result: a deposed coordinator could otherwise remove a file that its successor has adopted.
    pub(crate) fn remove_file(&mut self, attempt: AttemptId, task: TaskId) {
        if task.stage == Stage::Reduce {
            self.actions.push_back(Action::Remove { attempt, task });
        }
    }
}
