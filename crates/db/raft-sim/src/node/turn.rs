//! A turn: runs the group's steps in the order that `group-core` requires, with disk and network
//! I/O between them.

use core::time::Duration;

use raft::{Event, Message};

use super::{NodeContext, RaftNode, Work};
use crate::read_leases::is_holder;
use crate::storage::LogStore;
use crate::wire::{Packet, granted_vote};

impl RaftNode {
    /// Runs after every input.
    pub(super) fn turn(&mut self, context: &mut NodeContext<'_>) {
        let now = context.now;
        self.step_task(context);
        self.pump_heartbeats(context);
        self.watch_disk(context);
        let raft = &mut self.group.raft;
        raft.want_read_lease(is_holder(&raft.membership().zones, raft.id()));
        self.group.on_time(now);
        if self.readers_at.take().is_some() {
            self.group.read(now, self.readers.drain(..));
        }
        self.group.flush(now);
        while self.settle(context) {}
        self.group.share_log_cache(1);
        self.timer_at = self.group.next_look(now);
        if context.is_recorded() {
            self.labels.update(&self.group.raft, &self.store, context.disk);
        }
        if self.batch.any {
            self.batch.log_end = LogStore::end(context.disk);
            self.syncing.push_back(core::mem::take(&mut self.batch));
            context.sync();
        }
    }

    /// Passes the core's pending writes to the disk.
    pub(super) fn write(&mut self, context: &mut NodeContext<'_>) {
        while let Some(persist) = self.group.raft.poll_persist() {
            self.note_appended(&persist);
            if self.store.write(context.disk, &persist).is_err() {
                context.abort("the disk is full");
                return;
            }
            self.batch.trims |= persist.base().is_some();
            self.batch.persists.push(persist);
            self.batch.any = true;
        }
    }

    /// Runs one round. Returns whether there may be more to do.
    fn settle(&mut self, context: &mut NodeContext<'_>) -> bool {
        self.write(context);
        self.take_work(context);
        let mut busy = self.do_work(context);
        let was_quiesced = self.group.raft.is_quiesced();
        busy |= self.group.settle(context.now, self.heartbeats.as_mut());
        self.group.host.outputs.quiescences +=
            u64::from(!was_quiesced && self.group.raft.is_quiesced());
        self.shown = self.group.publish();
        self.group.update_in_flight(&mut self.in_flight);
        self.keepalives.on_published(self.group.id, &self.shown);
        self.send(context);
        busy |= self.take_work(context);
        while let Some(event) = self.group.poll_event() {
            if matches!(event, Event::MembershipChanged { .. }) {
                self.keepalives.on_members_changed();
            }
            self.trace_event(context, &event);
            self.group.host.outputs.events.push(event);
            busy = true;
        }
        busy
    }

    fn send(&mut self, context: &mut NodeContext<'_>) {
        while let Some(envelope) = self.keepalives.poll_transmit(&mut self.group) {
            let host = &mut self.group.host;
            let vote = granted_vote(envelope.to, &envelope.message);
            host.outputs.votes.extend(vote);
            if let Message::SnapshotPiece(chunk) = &envelope.message {
                host.outputs.pulled += u64::from(chunk.done);
            }
            let mut packet = Packet::encode(&envelope.message);
            packet.report = host.report_for(envelope.to);
            context.send(envelope.to, packet);
        }
        while let Some((to, message)) = self.group.raft.poll_read_lease_message() {
            context.send(to, Packet::of_read_lease(message));
        }
    }

    /// Takes the core's work items. Returns whether there were any.
    fn take_work(&mut self, context: &mut NodeContext<'_>) -> bool {
        let before = self.work.len();
        while let Some(committed) = self.group.poll_committed() {
            self.work.push_back(Work::Apply(committed));
        }
        while let Some(fetch) = self.group.raft.poll_fetch() {
            self.work.push_back(Work::Fetch(fetch));
        }
        while let Some(action) = self.group.raft.poll_snapshot() {
            self.work.push_back(Work::Snapshot(action));
        }
        if before == 0 && !self.work.is_empty() && !self.config.lag_max.is_zero() {
            let lag = context.prng.duration(Duration::ZERO..self.config.lag_max);
            self.work_at = Some(context.now.after(lag));
        }
        self.work.len() > before
    }

    /// Runs the work that is due. Returns whether there was any.
    fn do_work(&mut self, context: &mut NodeContext<'_>) -> bool {
        let due = self.work_at.is_none_or(|at| at <= context.now);
        if !due || self.work.is_empty() || self.installing || self.task.is_some() {
            return false;
        }
        self.work_at = None;
        while !self.installing
            && self.task.is_none()
            && let Some(work) = self.work.pop_front()
        {
            self.perform(context, work);
        }
        true
    }
}
