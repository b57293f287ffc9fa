//! One replica of a group: its disk, its state machine, and the replies that it has produced.

use core::convert::Infallible;
use core::time::Duration;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::BytesMut;
use group_core::{AdminError, ExecuteError, Host, Notice, Outcome, ReadError};
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::shards::{Shift, ShiftStep};
use kv_core::{Batch, ClusterTime, Command, Reply, SlotSet, Stamp};
use raft::{Entry, Fetched, HardState, LogBase, Membership, Payload, Raft, Restored};
use stdx::{GroupId, Instant, LogIndex, NodeId};

use crate::group::Replica;

pub(super) type Group = group_core::Group<Store>;

/// The node that waits for a reply, and the number of its request.
pub(super) type Asker = (NodeId, u64);

/// The defaults of a real node.
const CONFIG: group_core::Config = group_core::Config {
    entry_target: 1 << 20,
    entry_delay: Duration::from_millis(1),
    submissions_max: 65_536,
    submissions_bytes_max: 64 << 20,
    leader_wait: Duration::from_secs(2),
    execute_timeout: Duration::from_secs(5),
    preference_patience: Duration::from_secs(10),
    log_keep: 64 << 20,
    mark_bytes: 1 << 20,
    unapplied_bytes_max: u64::MAX,
};
const COMMIT_NOTICE_DELAY: Duration = Duration::from_millis(2);

/// What survives a restart, and the replies that are yet to be sent.
#[derive(Default)]
pub(super) struct Store {
    pub(super) data: Replica,
    first_members: Arc<Membership>,
    log: Vec<Entry>,
    applied: LogIndex,
    pub(super) now: Instant,
    pub(super) replies: Vec<(Asker, Outcome)>,
}

impl Store {
    /// A new replica that serves these slots, if it is of a data group.
    pub(super) fn new(first_members: Arc<Membership>, slots: Option<SlotSet>) -> Self {
        let mut store = Self { first_members, ..Self::default() };
        let steps = slots.into_iter().flat_map(|slots| {
            let (open, seal) = (ShiftStep::Open { slots }, ShiftStep::Seal { versions: vec![] });
            [(0, ShiftStep::Found), (1, open), (1, seal), (1, ShiftStep::Take)]
        });
        for (id, step) in steps {
            let (mut batch, mut payload) = (Batch::new(), BytesMut::new());
            batch.push(&Command::Shift(Box::new(Shift { id, step })));
            let stamp = Stamp { now_ms: 0, calendar_ahead_ms: None };
            PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut payload);
            payload.extend_from_slice(batch.bytes());
            store.data.apply(&payload, None);
        }
        store
    }

    /// Starts the replica from its disk.
    pub(super) fn start(
        self,
        (node, id): (NodeId, GroupId),
        hard_state: HardState,
        now: Instant,
        seed: u64,
    ) -> Group {
        let mut terms = Vec::from_iter(self.log.iter().map(|it| (it.index, it.term)));
        terms.dedup_by_key(|(_, term)| *term);
        let memberships = self.log.iter().filter_map(|entry| match &entry.payload {
            Payload::Membership(members) => Some((entry.index, Arc::clone(members))),
            Payload::Noop | Payload::Data(_) => None,
        });
        let restored = Restored {
            hard_state,
            base: LogBase { membership: Arc::clone(&self.first_members), ..LogBase::default() },
            last_index: self.log.last().map_or(LogIndex::ZERO, |it| it.index),
            terms,
            memberships: memberships.collect(),
            applied: self.applied,
            committed: self.applied,
        };
        let config =
            raft::Config { commit_notice_delay: COMMIT_NOTICE_DELAY, ..Default::default() };
        let config = config.validate().expect("the defaults are valid");
        let raft = Raft::new(config, node, restored, now, seed);
        Group::new(id, raft, CONFIG, Self { replies: Vec::new(), ..self })
    }
}

/// Performs a group's reads and writes of its log. Returns whether there were any.
pub(super) fn use_disk(group: &mut Group, now: Instant) -> bool {
    let before = |index: LogIndex| usize::try_from(index.get() - 1).expect("the log is short");
    let mut busy = false;
    while let Some(persist) = group.raft.poll_persist() {
        if let Some(first) = persist.entries().first() {
            group.host.log.truncate(before(first.index));
            group.host.log.extend_from_slice(persist.entries());
        }
        group.raft.on_persisted(now, persist.into_durable());
        busy = true;
    }
    while let Some(fetch) = group.raft.poll_fetch() {
        let entries = group.host.log.get(before(fetch.from)..=before(fetch.to)).map(<[_]>::to_vec);
        group.raft.on_entries_fetched(now, Fetched { id: fetch.id, entries });
        busy = true;
    }
    busy
}

impl Host for Store {
    type Writer = Asker;
    type Reader = (Asker, Batch);
    type Changer = ();
    type Mover = ();
    type Error = Infallible;

    fn answer(&mut self, asker: Asker, outcome: Outcome) {
        self.replies.push((asker, outcome));
    }

    fn give_back(&mut self, asker: Asker, _: Batch, leader: Option<NodeId>) {
        self.answer(asker, Err(ExecuteError::NoLeader { leader }));
    }

    fn answer_read(&mut self, (asker, reads): Self::Reader, result: Result<(), ReadError>) {
        let replies = reads.each().map(|(command, _)| {
            let Ok(reply) = kv_core::view::answer(&self.data, &command);
            reply.expect("the clients send only reads that a view answers")
        });
        let outcome = result.map(|()| replies.collect());
        self.answer(asker, outcome.map_err(|_| ExecuteError::NoLeader { leader: None }));
    }

    // The leader derives its next change from the membership, whatever became of the last.
    fn answer_change(&mut self, (): (), _: Result<(), AdminError>) {}

    fn answer_transfer(&mut self, (): (), _: Result<NodeId, AdminError>) {}

    fn apply(&mut self, entry: &Entry, replies: Option<&mut Vec<Reply>>) -> Result<(), Infallible> {
        if let Payload::Data(payload) = &entry.payload {
            self.data.apply(payload, replies);
        }
        self.applied = entry.index;
        Ok(())
    }

    fn rules(&self) -> Rules {
        Rules::NEWEST
    }

    fn next_deadline(&self) -> Option<u64> {
        None
    }

    fn applied_time(&self) -> ClusterTime {
        self.data.machine.time()
    }

    fn data_bytes(&self) -> u64 {
        0
    }

    fn now_ms(&self) -> u64 {
        self.now.as_nanos() / 1_000_000
    }

    fn when(&self, now: Instant, count_ms: u64) -> Instant {
        now.max(Instant::from_nanos(count_ms * 1_000_000))
    }

    // All clocks agree, and no disk fills up.
    fn is_in_step(&self) -> bool {
        true
    }

    fn catch_up_time(&mut self, _: ClusterTime) {}

    fn lead_time(&mut self, _: &BTreeSet<NodeId>, _: ClusterTime) {}

    fn follow_time(&mut self) {}

    fn correction(&self, _: &Membership, _: ClusterTime) -> Option<i64> {
        None
    }

    fn is_saturated(&self) -> bool {
        false
    }

    fn is_disk_full(&self) -> bool {
        false
    }

    fn set_alone(&mut self, _: bool) {}

    fn take_was_read(&mut self) -> bool {
        false
    }

    fn notice(&mut self, _: Notice<'_>) {}
}
