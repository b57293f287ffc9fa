//! A group's state, and the steps of one iteration of the driver's loop.

mod admin;
mod apply;
mod compact;
mod disk;
pub(crate) mod propose;
pub(crate) mod publish;
pub(crate) mod read;
mod saturation;
pub(crate) mod task;
mod time;
mod zones;

use core::time::Duration;

use raft::{Event, LeaseClock, LeasePolicy, NodeHeartbeats, Proposals, Raft, RoleKind};
use stdx::{GroupId, Instant, LogIndex, NodeId};

use self::admin::AdminRequests;
use self::apply::Proposal;
use self::compact::Retention;
use self::disk::DiskWatch;
use self::propose::Queued;
use self::publish::LastPublished;
use self::read::PendingReads;
use self::saturation::{Saturation, Unapplied};
use self::zones::ZoneTransfer;
use crate::batch_window::{BatchWindow, WindowTiming};
use crate::config::Config;
use crate::error::ReadError;
use crate::host::Host;
use crate::reservations::Reservations;

/// No command below the limits takes this long. Until then, writers wait for an apply task as they
/// do for an entry that is applied inline.
const TASK_TIME_MAX: Duration = Duration::from_secs(60);

/// One replica of a Raft group. The crate documentation gives the order of calls.
pub struct Group<H: Host> {
    /// The group's id.
    pub id: GroupId,
    /// The Raft core, for messages, log writes and snapshots.
    pub raft: Raft,
    /// The node that hosts the replica.
    pub host: H,
    config: Config,
    known: LastPublished,
    proposals: Proposals<Proposal<H::Writer>>,
    held: Queued<H::Writer>,
    reservations: Reservations<H::Writer>,
    /// The open batch window, if any.
    window: Option<BatchWindow>,
    timing: WindowTiming,
    reads: PendingReads<H>,
    admin: AdminRequests<H>,
    /// A leadership transfer is in progress, so nothing is proposed.
    transferring: bool,
    /// Whether this node leads and drives cluster time. Until then, no entry is timestamped.
    keeps_time: bool,
    /// The cluster time when this replica first learned it, if it started without knowing it.
    resumed_ms: Option<u64>,
    calendar_due: Instant,
    /// The earliest expiry of any key, in cluster time.
    expiry: Option<u64>,
    /// A tick that isn't applied yet.
    tick: Option<LogIndex>,
    tick_not_before: Instant,
    /// See [`propose::pause_proposals`].
    paused_until: Instant,
    retention: Retention,
    /// When the unfinished apply task began, if there is one.
    task_began: Option<Instant>,
    saturation: Option<Saturation>,
    unapplied: Unapplied,
    disk_watch: DiskWatch,
    zone_transfer: ZoneTransfer,
    /// The planted bug, if the simulator has set one.
    pub planted: crate::Planted,
}

impl<H: Host> Group<H> {
    /// Creates a replica. The host must have applied what the core reports as applied.
    pub fn new(id: GroupId, mut raft: Raft, config: Config, host: H) -> Self {
        let applied = raft.applied();
        raft.withhold_reads(!host.is_in_step());
        Self {
            id,
            raft,
            expiry: host.next_deadline(),
            host,
            config,
            known: LastPublished::default(),
            proposals: Proposals::default(),
            held: Queued::new(),
            reservations: Reservations::default(),
            window: None,
            timing: WindowTiming::default(),
            reads: PendingReads::new(),
            admin: AdminRequests::new(),
            transferring: false,
            keeps_time: false,
            resumed_ms: None,
            calendar_due: Instant::EPOCH,
            tick: None,
            tick_not_before: Instant::EPOCH,
            paused_until: Instant::EPOCH,
            retention: Retention::new(applied),
            task_began: None,
            saturation: None,
            unapplied: Unapplied::default(),
            disk_watch: DiskWatch::default(),
            zone_transfer: ZoneTransfer::default(),
            planted: crate::Planted::default(),
        }
    }

    /// Fires the timers that are due. Spurious calls are harmless.
    pub fn on_time(&mut self, now: Instant) {
        if self.raft.poll_timeout().is_some_and(|due| due <= now) {
            self.raft.on_timeout(now);
        }
        self.proposals.give_up_while(|it| it.expires(self.task_began) <= now);
        self.check_zones(now);
        if self.task_began.is_none() && self.saturation.is_some_and(|it| it.look_at <= now) {
            self.check_room(|| now);
        }
    }

    /// Proposes the queued submissions that are ready, or a tick. Call it after all inputs of an
    /// iteration.
    pub fn flush(&mut self, now: Instant) {
        self.release(now);
        self.propose_tick(now);
    }

    /// Reacts to the core's progress. Returns whether the core may have new output. Without
    /// `heartbeats` (node heartbeats) the group never quiesces.
    pub fn settle(&mut self, now: Instant, heartbeats: Option<&mut NodeHeartbeats>) -> bool {
        let mut busy = self.keep_time(now);
        busy |= self.resume_reads();
        busy |= self.release(now);
        busy |= self.watch_disk(now);
        self.fail_unknown();
        if self.task_began.is_some() {
            self.reads.release_system_reads(&mut self.host, &mut self.raft);
        }
        if let Some(heartbeats) = heartbeats {
            if self.host.take_was_read() {
                self.raft.on_local_read(now);
            }
            heartbeats.look_at(self.id, &mut self.raft);
        }
        busy
    }

    /// The core's next event, after any request that waited for it has been answered.
    pub fn poll_event(&mut self) -> Option<Event> {
        let event = self.raft.poll_event()?;
        match event {
            Event::ReadReady { token, .. } => self.reads.finish(&mut self.host, token, Ok(())),
            Event::ReadFailed { token, .. } => {
                let leader = self.raft.leader();
                self.reads.finish(&mut self.host, token, Err(ReadError::NoLeader { leader }));
            }
            Event::Truncated { from } => self.proposals.on_truncated(from),
            Event::RoleChanged { from: RoleKind::Leader, .. } => self.stepped_down(),
            Event::LeaderChanged { leader, .. } if !self.transferring => {
                self.admin.leader_changed(&mut self.host, leader);
            }
            Event::MembershipCommitted { index, ref membership } if !membership.is_joint() => {
                self.admin.members_committed(&mut self.host, index);
            }
            Event::TransferEnded { outcome, .. } => {
                self.transferring = false;
                self.admin.transfer_ended(&mut self.host, outcome);
                let leader = self.other_leader();
                self.admin.leader_changed(&mut self.host, leader);
            }
            _ => {}
        }
        Some(event)
    }

    /// Stops the replica: waiting requests get an unknown outcome. If the group continues after
    /// all, its next publication counts as changed.
    pub fn end(&mut self) {
        self.proposals.give_up_while(|_| true);
        self.fail_unknown();
        self.reservations.clear(&mut self.held.receiver());
        for (writer, batch) in self.held.take().submissions {
            self.host.give_back(writer, batch, None);
        }
        self.reads.fail_all(&mut self.host);
        self.known = LastPublished::default();
    }

    /// The time of the next timer, if any.
    pub fn next_look(&self, now: Instant) -> Option<Instant> {
        let deadlines = [
            self.raft.poll_timeout(),
            self.proposals.oldest().map(|proposal| proposal.expires(self.task_began)),
            self.held.due,
            self.reservations.due(),
            self.saturation.filter(|_| self.task_began.is_none()).map(|it| it.look_at),
            self.window.map(|window| window.next_check()),
            self.next_tick(now),
            self.next_calendar_check(),
        ];
        deadlines.into_iter().flatten().min()
    }

    /// Whether its leases need a clock with bounded error.
    pub fn needs_true_time(&self) -> bool {
        !self.raft.is_quiesced()
            && matches!(self.raft.lease_policy(), LeasePolicy::Log(_, LeaseClock::Interval))
    }

    /// Whether a submission is waiting for its reply.
    pub fn has_proposals(&self) -> bool {
        self.proposals.oldest().is_some()
            || !self.held.submissions.is_empty()
            || self.reservations.waiting().0 > 0
    }

    /// Checks the Raft core, and recomputes the sizes of the queues.
    ///
    /// # Panics
    ///
    /// If the state is inconsistent, which is a bug.
    pub fn check_invariants(&self) {
        self.raft.check_invariants();
        self.held.check_invariants();
        self.reservations.check_invariants();
        self.retention.check_invariants();
    }

    /// Bytes of all entries applied since the start.
    pub const fn applied_bytes(&self) -> u64 {
        self.retention.applied_bytes
    }

    /// Whether this node is the leader, even during a leadership transfer.
    pub fn is_leader(&self) -> bool {
        self.raft.role() == RoleKind::Leader
    }

    /// The leader, if it is another node.
    fn other_leader(&self) -> Option<NodeId> {
        self.raft.leader().filter(|leader| *leader != self.raft.id())
    }
}

impl<H: Host> core::fmt::Debug for Group<H> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.debug_struct("Group").field("id", &self.id).finish_non_exhaustive()
    }
}
