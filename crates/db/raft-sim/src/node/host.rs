//! The group's host in a simulated node: its state machine, its clocks, and numbers as reply
//! handles.

use core::convert::Infallible;
use core::time::Duration;
use std::collections::{BTreeMap, BTreeSet};

use group_core::{AdminError, ExecuteError, Host, Notice, Outcome, ReadError};
use kv_core::batch::Rules;
use kv_core::rollout::Rollout;
use kv_core::timekeeper::REPORT_PERIOD;
use kv_core::{Batch, ClockReport, ClusterTime, Reply, Timekeeper};
use raft::{Entry, Membership, Proposed};
use stdx::{Instant, NodeId, Term};

use super::{Applied, NodeContext, Outputs, WriteEnd};
use crate::machine::Machine;

/// The wall-clock time at the start of a run. It is correct on every node: `kv-core` has its own
/// simulation of wrong clocks.
const FIRST_DATE_MS: u64 = 1_000;

#[derive(Debug)]
pub(super) struct SimHost {
    pub(super) machine: Machine,
    pub(super) outputs: Outputs,
    pub(super) is_disk_full: bool,
    pub(super) was_read: bool,
    /// The core's term while entries are applied.
    pub(super) term: Term,
    id: NodeId,
    rollout: Rollout,
    time: Timekeeper,
    /// The clocks at the present input.
    now: Instant,
    date_ms: u64,
    /// When each peer's next clock report is due.
    reports_due: BTreeMap<NodeId, Instant>,
}

impl SimHost {
    pub(super) fn new(machine: Machine, rollout: Rollout, context: &NodeContext<'_>) -> Self {
        let applied = machine.database().state().time();
        Self {
            machine,
            outputs: Outputs::default(),
            is_disk_full: false,
            was_read: false,
            term: Term::ZERO,
            id: context.id,
            rollout,
            time: Timekeeper::new(context.id, context.now, applied),
            now: context.now,
            date_ms: date_ms(context),
            reports_due: BTreeMap::new(),
        }
    }

    pub(super) const fn read_clocks(&mut self, context: &NodeContext<'_>) {
        (self.now, self.date_ms) = (context.now, date_ms(context));
    }

    /// A clock report for a peer, if one is due.
    pub(super) fn report_for(&mut self, to: NodeId) -> Option<ClockReport> {
        let due = self.reports_due.entry(to).or_default();
        (*due <= self.now).then(|| {
            *due = self.now.after(REPORT_PERIOD);
            self.time.report(self.now, self.date_ms)
        })
    }

    pub(super) fn hear(&mut self, from: NodeId, report: Option<ClockReport>) {
        if let Some(report) = report {
            self.time.heard(self.now, from, report);
        }
    }
}

impl Host for SimHost {
    type Writer = u64;
    type Reader = u64;
    type Changer = Proposed;
    type Mover = ();
    type Error = Infallible;

    fn answer(&mut self, number: u64, outcome: Outcome) {
        let index = self.machine.base.index;
        self.outputs.writes.push(WriteEnd { number, outcome, index });
    }

    fn give_back(&mut self, number: u64, _: Batch, leader: Option<NodeId>) {
        self.answer(number, Err(ExecuteError::NoLeader { leader }));
    }

    fn answer_read(&mut self, number: u64, result: Result<(), ReadError>) {
        self.outputs.reads.push((number, result));
    }

    fn answer_change(&mut self, place: Proposed, result: Result<(), AdminError>) {
        self.outputs.changes.push((place, result));
    }

    fn answer_transfer(&mut self, (): (), result: Result<NodeId, AdminError>) {
        self.outputs.transfers.push(result);
    }

    fn apply(&mut self, entry: &Entry, replies: Option<&mut Vec<Reply>>) -> Result<(), Infallible> {
        self.machine.apply(entry, replies);
        self.outputs.applied.push(Applied { entry: entry.clone(), in_term: self.term });
        Ok(())
    }

    fn rules(&self) -> Rules {
        self.rollout.rules(self.id.get(), Duration::from_millis(self.date_ms - FIRST_DATE_MS))
    }

    fn next_deadline(&self) -> Option<u64> {
        self.machine.database().state().next_lock_end()
    }

    fn applied_time(&self) -> ClusterTime {
        self.machine.database().state().time()
    }

    fn data_bytes(&self) -> u64 {
        let records = self.machine.database().table().0.iter();
        let bytes = records.map(|(key, (_, value))| key.len() + value.len());
        bytes.sum::<usize>() as u64
    }

    fn now_ms(&self) -> u64 {
        self.time.now_ms(self.now)
    }

    fn when(&self, now: Instant, count_ms: u64) -> Instant {
        self.time.when(now, count_ms)
    }

    fn is_in_step(&self) -> bool {
        self.time.is_in_step()
    }

    fn catch_up_time(&mut self, applied: ClusterTime) {
        self.time.applied(self.now, applied);
    }

    fn lead_time(&mut self, voters: &BTreeSet<NodeId>, applied: ClusterTime) {
        self.time.lead(self.now, self.date_ms, voters, applied);
    }

    fn follow_time(&mut self) {
        self.time.follow();
    }

    fn correction(&self, members: &Membership, applied: ClusterTime) -> Option<i64> {
        self.time.correction(self.now, self.date_ms, &members.voters, applied)
    }

    /// The simulated state machine is in memory; slowness is modelled by applying late.
    fn is_saturated(&self) -> bool {
        false
    }

    fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    /// A simulated node with a full disk refuses every write, even if no other voter has space.
    fn set_alone(&mut self, _: bool) {}

    fn take_was_read(&mut self) -> bool {
        core::mem::take(&mut self.was_read)
    }

    fn notice(&mut self, notice: Notice<'_>) {
        if let Notice::Proposed { submissions, .. } = notice {
            self.outputs.packed += u64::from(submissions > 1);
        }
    }
}

const fn date_ms(context: &NodeContext<'_>) -> u64 {
    FIRST_DATE_MS + context.reference().as_nanos() / 1_000_000
}
