//! The apply pool: a task's entries reach the state machine one by one, and its result the group
//! later still. Messages, timers, reads and crashes fall in between.

use core::time::Duration;

use group_core::{ApplyTask, Host as _};
use raft::{Committed, Entry, Payload};

use super::{NodeContext, RaftNode};
use crate::command::numbers;

/// The longest ordinary step of a task.
const STEP_MAX: Duration = Duration::from_millis(3);

/// One step in this many is a long command, of up to an election timeout.
const STEPS_PER_LONG: u64 = 200;

impl RaftNode {
    /// Applies entries inline, or begins a task.
    pub(super) fn apply(&mut self, context: &mut NodeContext<'_>, committed: Committed) {
        self.group.host.term = self.group.raft.term();
        if self.config.has_apply_pool && context.prng.chance(2, 3) {
            let task = ApplyTask::begin(&mut self.group, committed, context.now);
            return self.schedule(context, task);
        }
        let Ok(()) = self.group.apply(committed, || context.now);
        self.after_apply(context);
    }

    /// Runs the task's next step, if it is due.
    pub(super) fn step_task(&mut self, context: &mut NodeContext<'_>) {
        let (now, host) = (context.now, &mut self.group.host);
        let Some((mut task, _)) = self.task.take_if(|(_, due)| *due <= now) else { return };
        if task.step(|| now, |entry, replies| host.apply(entry, replies)) == Ok(true) {
            return self.schedule(context, task);
        }
        let (entries, before) = (task.committed().entries.clone(), host.outputs.writes.len());
        task.finish(&mut self.group, now);
        // The host has noted the task's last entry for each of them.
        for end in &mut self.group.host.outputs.writes[before..] {
            let own = entries.iter().find(|entry| has_write(entry, end.number));
            end.index = own.map_or(end.index, |entry| entry.index);
        }
        self.after_apply(context);
    }

    fn schedule(&mut self, context: &mut NodeContext<'_>, task: ApplyTask) {
        let is_long = context.prng.chance(1, STEPS_PER_LONG);
        let most = if is_long { self.config.raft.election_timeout_max } else { STEP_MAX };
        let length = context.prng.duration(Duration::from_micros(1)..most);
        self.task = Some((task, context.now.after(length)));
    }
}

fn has_write(entry: &Entry, number: u64) -> bool {
    matches!(&entry.payload, Payload::Data(data) if numbers(data).any(|it| it == number))
}
