//! A group's state, and the steps of one iteration of the driver's loop.

mod admin;
mod apply;
mod compact;
mod disk;
mod propose;
pub(crate) mod publish;
mod read;
mod saturation;
mod time;
mod zones;

use std::collections::{BTreeMap, VecDeque};

use bytes::BytesMut;
use raft::{Event, LeaseClock, LeasePolicy, Proposals, Pulses, Raft, RoleKind};
use stdx::{GroupId, Instant, LogIndex, NodeId};

use self::admin::Change;
use self::apply::Proposal;
use self::disk::DiskWatch;
use self::propose::Held;
use self::publish::Known;
use self::saturation::Saturation;
use self::zones::Seeker;
use crate::config::Config;
use crate::error::ReadError;
use crate::gather::{Comeback, Patience};
use crate::host::Host;

/// One group at one node. The crate's first page has the order of calls.
pub struct Group<H: Host> {
    /// Which one.
    pub id: GroupId,
    /// Its core, for messages, writes and snapshots.
    pub raft: Raft,
    /// Its node.
    pub host: H,
    config: Config,
    known: Known,
    proposals: Proposals<Proposal<H::Writer>>,
    held: Held<H::Writer>,
    /// Who is likely to submit something in a moment.
    comeback: Option<Comeback>,
    patience: Patience,
    reads: BTreeMap<u64, Vec<H::Reader>>,
    last_token: u64,
    changes: Vec<Change<H::Changer>>,
    mover: Option<H::Mover>,
    /// A hand-over is under way: nothing is proposed.
    transferring: bool,
    /// Whether this node leads and its count is the cluster's time: nothing is stamped before.
    keeps_time: bool,
    calendar_due: Instant,
    /// The earliest expiry of any key, by the count of the cluster's time.
    expiry: Option<u64>,
    /// A tick that isn't applied yet.
    tick: Option<LogIndex>,
    tick_not_before: Instant,
    /// Bytes of all entries applied since the start.
    applied_bytes: u64,
    /// Applied indexes and the bytes applied until then, every [`Config::mark_bytes`]: for cutting the log.
    marks: VecDeque<(LogIndex, u64)>,
    payload: BytesMut,
    saturation: Option<Saturation>,
    disk_watch: DiskWatch,
    seeker: Seeker,
}

impl<H: Host> Group<H> {
    /// A group whose host has applied what its core says.
    pub fn new(id: GroupId, raft: Raft, config: Config, host: H) -> Self {
        let applied = raft.applied();
        Self {
            id,
            raft,
            expiry: host.next_deadline(),
            host,
            config,
            known: Known::default(),
            proposals: Proposals::default(),
            held: Held::new(),
            comeback: None,
            patience: Patience::default(),
            reads: BTreeMap::new(),
            last_token: 0,
            changes: Vec::new(),
            mover: None,
            transferring: false,
            keeps_time: false,
            calendar_due: Instant::EPOCH,
            tick: None,
            tick_not_before: Instant::EPOCH,
            applied_bytes: 0,
            marks: VecDeque::from([(applied, 0)]),
            payload: BytesMut::new(),
            saturation: None,
            disk_watch: DiskWatch::default(),
            seeker: Seeker::default(),
        }
    }

    /// Does what is due. Calls at other times do no harm.
    pub fn on_time(&mut self, now: Instant) {
        if self.raft.poll_timeout().is_some_and(|due| due <= now) {
            self.raft.on_timeout(now);
        }
        self.proposals.give_up_while(|it| it.deadline <= now);
        self.look_for_better(now);
        if self.saturation.is_some_and(|it| it.look_at <= now) {
            self.look_for_room(|| now);
        }
    }

    /// All that has arrived was handed in: proposes what may go, or a tick.
    pub fn flush(&mut self, now: Instant) {
        self.release(now);
        self.propose_tick(now);
    }

    /// Does what follows from the core's progress; tells whether the core may want something now. Without `pulses` the group
    /// never dozes.
    pub fn settle(&mut self, now: Instant, pulses: Option<&mut Pulses>) -> bool {
        let mut busy = self.keep_time(now);
        busy |= self.release(now);
        busy |= self.watch_disk(now);
        self.tell_unknown();
        if let Some(pulses) = pulses {
            if self.host.take_was_read() {
                self.raft.stir(now);
            }
            pulses.look_at(self.id, &mut self.raft);
        }
        busy
    }

    /// The core's next event, after whoever waited for it was answered.
    pub fn poll_event(&mut self) -> Option<Event> {
        let event = self.raft.poll_event()?;
        match event {
            Event::ReadReady { token, .. } => self.finish_read(token, Ok(())),
            Event::ReadFailed { token, .. } => {
                let leader = self.raft.leader();
                self.finish_read(token, Err(ReadError::NoLeader { leader }));
            }
            Event::Truncated { from } => self.proposals.on_truncated(from),
            Event::RoleChanged {
                from: RoleKind::Leader,
                ..
            } => self.stepped_down(),
            Event::LeaderChanged { leader, .. } => self.leader_changed(leader),
            Event::MembershipCommitted {
                index,
                ref membership,
            } if !membership.is_joint() => {
                self.members_committed(index);
            }
            Event::TransferEnded { outcome, .. } => {
                self.transfer_ended(outcome);
                self.leader_changed(self.other_leader());
            }
            _ => {}
        }
        Some(event)
    }

    /// The end at this node: whoever still waits learns that the outcome is unknown. If the group goes on after all, what
    /// it publishes is news.
    pub fn end(&mut self) {
        self.proposals.give_up_while(|_| true);
        self.tell_unknown();
        for (writer, batch) in self.held.take().submissions {
            self.host.give_back(writer, batch, None);
        }
        for (_, waiting) in core::mem::take(&mut self.reads) {
            self.answer_reads(waiting, Err(ReadError::ShuttingDown));
        }
        self.known = Known::default();
    }

    /// When there may be something to do though nothing arrives.
    pub fn next_look(&self, now: Instant) -> Option<Instant> {
        let deadlines = [
            self.raft.poll_timeout(),
            self.proposals.oldest().map(|proposal| proposal.deadline),
            self.held.due,
            self.saturation.map(|saturation| saturation.look_at),
            self.comeback.map(|comeback| comeback.next_look()),
            self.next_tick(now),
            self.next_look_at_calendar(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether its leases are measured with the true time.
    pub fn needs_true_time(&self) -> bool {
        !self.raft.dozes()
            && matches!(
                self.raft.lease_policy(),
                LeasePolicy::Log(_, LeaseClock::Interval)
            )
    }

    /// Whether a submission waits for its answer.
    pub fn has_proposals(&self) -> bool {
        self.proposals.oldest().is_some() || !self.held.submissions.is_empty()
    }

    /// Bytes of all entries applied since the start.
    pub const fn applied_bytes(&self) -> u64 {
        self.applied_bytes
    }

    /// Whether this node leads, be it while it hands over.
    pub fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// The leader, if it is another node.
    fn other_leader(&self) -> Option<NodeId> {
        self.raft
            .leader()
            .filter(|leader| *leader != self.raft.id())
    }
}

impl<H: Host> core::fmt::Debug for Group<H> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Group")
            .field("id", &self.id)
            .finish_non_exhaustive()
    }
}
