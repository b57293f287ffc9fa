//! Three replicas, on hosts that record their calls.

use core::cell::Cell;
use core::convert::Infallible;
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use group_core::{
    AdminError, ApplyTask, Config, ExecuteError, Group, Host, Notice, Outcome, Publication,
    ReadError,
};
use kv_core::{Batch, ClusterTime, Command, MapTable, Reply, StateMachine};
use raft::{Entry, HardState, LeasePolicy, LogBase, Membership, Payload, Raft, Restored};
use stdx::{GroupId, Instant, LogIndex, NodeId};

pub(crate) const MS: Duration = Duration::from_millis(1);

pub(crate) const CONFIG: Config = Config {
    entry_target: 1_000,
    entry_delay: Duration::from_millis(5),
    submissions_max: 2,
    submissions_bytes_max: 1_000,
    leader_wait: Duration::from_secs(10),
    execute_timeout: Duration::from_secs(10),
    preference_patience: Duration::from_secs(1),
    log_keep: 0,
    mark_bytes: 0,
    unapplied_bytes_max: 1 << 20,
};

#[derive(Default)]
#[expect(clippy::struct_excessive_bools, reason = "a test sets each by itself")]
pub(crate) struct Notebook {
    machine: StateMachine,
    table: MapTable,
    pub(crate) writes: Vec<(u8, Outcome)>,
    pub(crate) reads: Vec<(u8, Result<(), ReadError>)>,
    pub(crate) changes: Vec<Result<(), AdminError>>,
    pub(crate) transfers: Vec<Result<NodeId, AdminError>>,
    /// The number of submissions in each entry.
    pub(crate) entries: Vec<usize>,
    /// The entries whose system records were published before their apply.
    pub(crate) published: Vec<LogIndex>,
    pub(crate) deadline: Option<u64>,
    /// The deadline stays due, and the sweeps of other groups take this long.
    pub(crate) backlog: Option<Duration>,
    pub(crate) data_bytes: u64,
    pub(crate) is_disk_full: bool,
    pub(crate) is_saturated: bool,
    pub(crate) is_alone: bool,
    pub(crate) is_out_of_step: bool,
    now: Instant,
}

impl Notebook {
    /// The host of a node that has restarted, with a key that expired meanwhile.
    pub(crate) fn restarted() -> Self {
        Self { deadline: Some(1), is_out_of_step: true, ..Self::default() }
    }
}

impl Host for Notebook {
    type Writer = u8;
    type Reader = u8;
    type Changer = ();
    type Mover = ();
    type Error = Infallible;

    fn answer(&mut self, writer: u8, outcome: Outcome) {
        self.writes.push((writer, outcome));
    }

    fn give_back(&mut self, writer: u8, _: Batch, leader: Option<NodeId>) {
        self.answer(writer, Err(ExecuteError::NoLeader { leader }));
    }

    fn answer_read(&mut self, reader: u8, result: Result<(), ReadError>) {
        self.reads.push((reader, result));
    }

    fn answer_change(&mut self, (): (), result: Result<(), AdminError>) {
        self.changes.push(result);
    }

    fn answer_transfer(&mut self, (): (), result: Result<NodeId, AdminError>) {
        self.transfers.push(result);
    }

    fn apply(&mut self, entry: &Entry, replies: Option<&mut Vec<Reply>>) -> Result<(), Infallible> {
        if let Payload::Data(data) = &entry.payload {
            let applied = self.machine.apply_entry(&mut self.table, data, replies);
            applied.expect("a group makes sound entries");
        }
        Ok(())
    }

    fn next_deadline(&self) -> Option<u64> {
        self.deadline.filter(|at| *at > self.machine.now_ms() || self.backlog.is_some())
    }

    fn reserve_sweep(&mut self, now: Instant, _: Duration) -> Instant {
        now.after(self.backlog.expect("only a backlog needs a turn"))
    }

    fn publish_system_changes(&mut self, index: LogIndex, _: &[kv_core::SystemChange<'_>]) -> bool {
        self.published.push(index);
        true
    }

    fn applied_time(&self) -> ClusterTime {
        self.machine.time()
    }

    fn data_bytes(&self) -> u64 {
        self.data_bytes
    }

    fn now_ms(&self) -> u64 {
        self.now.as_nanos() / 1_000_000
    }

    fn when(&self, now: Instant, count_ms: u64) -> Instant {
        now.max(Instant::from_nanos(count_ms * 1_000_000))
    }

    fn is_in_step(&self) -> bool {
        !self.is_out_of_step
    }

    fn catch_up_time(&mut self, _: ClusterTime) {}

    fn lead_time(&mut self, _: &BTreeSet<NodeId>, _: ClusterTime) {
        self.is_out_of_step = false;
    }

    fn follow_time(&mut self) {}

    fn correction(&self, _: &Membership, _: ClusterTime) -> Option<i64> {
        None
    }

    fn is_saturated(&self) -> bool {
        self.is_saturated
    }

    fn is_disk_full(&self) -> bool {
        self.is_disk_full
    }

    fn set_alone(&mut self, is_alone: bool) {
        self.is_alone = is_alone;
    }

    fn take_was_read(&mut self) -> bool {
        false
    }

    fn notice(&mut self, notice: Notice<'_>) {
        if let Notice::Proposed { submissions, .. } = notice {
            self.entries.push(submissions);
        }
    }
}

pub(crate) struct Trio {
    pub(crate) groups: [Group<Notebook>; 3],
    pub(crate) shown: [Publication; 3],
    pub(crate) now: Instant,
    /// The partitioned node.
    pub(crate) away: Option<usize>,
    /// A submission that arrives between two applied entries: its writer and its commands.
    pub(crate) arriving: Option<(u8, usize)>,
    /// How long an entry takes to apply.
    pub(crate) apply_time: Duration,
    /// The nodes that leave their entries to the test, and those entries.
    pub(crate) offloads: [bool; 3],
    pub(crate) tasks: Vec<(usize, ApplyTask)>,
}

pub(crate) const fn id(at: usize) -> NodeId {
    NodeId::new(at as u64 + 1)
}

pub(crate) fn increments(commands: usize) -> Batch {
    let mut batch = Batch::new();
    (0..commands).for_each(|_| batch.push(&Command::Increment { key: b"n", by: 1 }));
    batch
}

impl Trio {
    /// Three replicas, of which the first is a serving leader.
    pub(crate) fn new(config: Config) -> Self {
        Self::with_lease(config, LeasePolicy::Promised)
    }

    pub(crate) fn with_lease(config: Config, lease: LeasePolicy) -> Self {
        let mut trio = Self::starting(config, lease, Notebook::default);
        let leader = trio.until_another_leads(None);
        trio.transfer_leadership(leader, 0);
        trio
    }

    /// Three replicas that have yet to elect a leader.
    pub(crate) fn starting(config: Config, lease: LeasePolicy, host: fn() -> Notebook) -> Self {
        let now = Instant::EPOCH.after(MS);
        let groups = [0, 1, 2].map(|at| {
            let members = Membership::of_voters([0, 1, 2].map(id)).with_lease(lease);
            let restored = Restored {
                hard_state: HardState::default(),
                base: LogBase { membership: Arc::new(members), ..LogBase::default() },
                last_index: LogIndex::ZERO,
                terms: Vec::new(),
                memberships: Vec::new(),
                applied: LogIndex::ZERO,
                committed: LogIndex::ZERO,
            };
            let valid = raft::Config::default().validate().expect("the default is");
            let raft = Raft::new(valid, id(at), restored, now, at as u64);
            Group::new(GroupId::new(1), raft, config, host())
        });
        Self {
            groups,
            shown: Default::default(),
            now,
            away: None,
            arriving: None,
            apply_time: Duration::ZERO,
            offloads: [false; 3],
            tasks: Vec::new(),
        }
    }

    /// Advances time until a node other than `than` is the leader.
    pub(crate) fn until_another_leads(&mut self, than: Option<usize>) -> usize {
        let leads = |trio: &Self, at: usize| Some(at) != than && trio.groups[at].is_leader();
        self.until(|trio| (0..3).any(|at| leads(trio, at)));
        (0..3).find(|at| leads(self, *at)).expect("it was waited for")
    }

    pub(crate) fn transfer_leadership(&mut self, from: usize, to: usize) {
        self.until(|trio| trio.shown[from].leadership.serves);
        self.groups[from].transfer(self.now, Some(id(to)), None);
        self.until(|trio| trio.shown[to].leadership.serves);
    }

    /// Submits a batch of `commands` increments.
    pub(crate) fn submit(&mut self, at: usize, writer: u8, commands: usize) {
        self.groups[at].propose(self.now, [(writer, increments(commands))]);
    }

    pub(crate) fn until(&mut self, is_so: impl Fn(&Self) -> bool) {
        for _ in 0..20_000 {
            if is_so(self) {
                return;
            }
            self.pass(MS);
        }
        panic!("it never came to that");
    }

    /// Advances time, then runs until no work is left.
    pub(crate) fn pass(&mut self, span: Duration) {
        self.now = self.now.after(span);
        for group in &mut self.groups {
            group.host.now = self.now;
            group.on_time(self.now);
            group.flush(self.now);
        }
        self.settle_all();
    }

    /// Delivers messages until none is left, without firing timers or proposing ticks.
    pub(crate) fn settle_all(&mut self) {
        while [0, 1, 2].map(|at| self.settle(at)).contains(&true) {}
    }

    fn settle(&mut self, at: usize) -> bool {
        let (now, group) = (self.now, &mut self.groups[at]);
        let mut busy = false;
        while let Some(persist) = group.raft.poll_persist() {
            group.raft.on_persisted(now, persist.into_durable());
        }
        while let Some(committed) = group.poll_committed() {
            if self.offloads[at] {
                self.tasks.push((at, ApplyTask::begin(group, committed, now)));
                continue;
            }
            let between = |group: &mut Group<Notebook>| {
                let arrived = self.arriving.take();
                group.propose(now, arrived.map(|(writer, n)| (writer, increments(n))));
            };
            let clock = Cell::new(now);
            let tick = || clock.replace(clock.get().after(self.apply_time));
            let Ok(()) = group.apply_interleaved(committed, tick, between);
            busy = true;
        }
        busy |= group.settle(now, None);
        self.shown[at] = group.publish();
        while group.poll_event().is_some() {
            busy = true;
        }
        while let Some(envelope) = self.groups[at].raft.poll_transmit() {
            let to = (0..3).find(|to| id(*to) == envelope.to);
            if let Some(to) = to.filter(|to| self.away.is_none_or(|it| it != at && it != *to)) {
                self.groups[to].on_message(now, id(at), envelope.message);
                busy = true;
            }
        }
        busy
    }
}
