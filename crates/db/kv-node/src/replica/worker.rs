//! The Raft thread: the node's main loop.
//!
//! ```text
//! loop {
//!     take everything that has arrived, or poll the peers' links until the next timeout
//!     step the cores: completions, messages, timeouts, reads, proposals
//!     until nothing is left to do {
//!         pass all writes to the log thread     one write, one fdatasync, in parallel with the rest
//!         apply committed entries, and reply    or pass them to the apply pool
//!         publish the lease and the commit index
//!         send all messages                     those that need durable state come out later
//!         handle fetches, snapshots, events
//!     }
//!     publish role, lease and indexes for readers
//! }
//! ```
//!
//! The thread never blocks on a disk, a socket or a long-held lock. It owns all groups of the node;
//! another worker would own others.

mod apply;
mod events;
mod keepalive;
mod leave;
mod send;
pub(crate) mod thread;
mod timer;

use core::future::poll_fn;
use core::mem;
use core::task::Poll;
use core::time::Duration;
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use group_core::neighbours::Neighbours;
use group_core::{ApplyTask, Contact};
use raft::{NodeHeartbeats, RoleKind, SnapshotAction};
use shard_core::CONTROLLER;
use stdx::{GroupId, Instant};
use tokio::task::yield_now;
use wal::Spares;

use self::keepalive::Keepalive;
use self::send::Frames;
use self::timer::Timer;
use crate::clock;
use crate::error::ExecuteError;
use crate::ids::HOME_GROUP;
use crate::replica::checkpointer::Checkpointer;
use crate::replica::clocks::Clocks;
use crate::replica::disk_watch::Hang;
use crate::replica::group::{self, Group};
use crate::replica::groups::Groups;
use crate::replica::inbox::{Admin, Control, Drained, Inbox, RaftPosition, ReadScope};
use crate::replica::log_writer::{Job, LogQueue};
use crate::replica::offload::Offload;
use crate::replica::publish::Snapshot;
use crate::replica::shared::Shared;
use crate::replica::status::Role;
use crate::replica::{fetcher, snapshot};
use crate::transport::Transport;
use crate::transport::submission::Submission;

/// The maximum age of the published status while the worker is busy.
const STATUS_PERIOD: Duration = Duration::from_millis(20);

/// The time for which a graceful shutdown waits for proposals in flight.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(2);

/// The Raft thread.
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub(crate) struct Worker {
    pub(crate) shared: Arc<Shared>,
    pub(crate) transport: Transport,
    pub(crate) log: Arc<LogQueue>,
    pub(crate) fetches: Arc<fetcher::Queue>,
    pub(crate) snapshots: Arc<snapshot::Queue>,
    pub(crate) checkpointer: Arc<Checkpointer>,
    pub(super) groups: Groups,
    /// Suspended groups that this node is about to leave: they get no input.
    pub(super) resting: Vec<Group>,
    pub(super) offload: Offload,
    pub(super) writes: Vec<Job>,
    pub(super) heartbeats: NodeHeartbeats,
    /// The disk was full in the last iteration.
    was_full: bool,
    /// This node's groups, or their members, have changed since the neighbours were set.
    pub(super) has_other_neighbours: bool,
    /// Contact with the home group's leader.
    contact: Contact,
    frames: Frames,
    pub(super) keepalive: Arc<Keepalive>,
    status_due: Instant,
    /// Something may have changed since the status was published.
    outdated: bool,
    /// The status must be published immediately.
    noteworthy: bool,
    stopping: Option<Instant>,
    clocks: Clocks,
    hang: Hang,
    /// Bytes of all entries applied since the start, of all groups.
    applied_bytes: u64,
}

/// The parts that a worker is built from.
pub(crate) struct Parts {
    pub(crate) shared: Arc<Shared>,
    pub(crate) transport: Transport,
    pub(crate) log: Arc<LogQueue>,
    pub(crate) fetches: Arc<fetcher::Queue>,
    pub(crate) snapshots: Arc<snapshot::Queue>,
    pub(crate) checkpointer: Arc<Checkpointer>,
    pub(crate) groups: Vec<Group>,
}

impl Worker {
    pub(crate) fn new(parts: Parts) -> Self {
        let Parts { shared, transport, log, fetches, snapshots, checkpointer, groups } = parts;
        Self {
            heartbeats: NodeHeartbeats::new(&shared.config.raft, clock::now(), stdx::random_id()),
            was_full: false,
            has_other_neighbours: true,
            contact: Contact::default(),
            shared,
            transport,
            log,
            fetches,
            snapshots,
            checkpointer,
            groups: Groups::new(groups),
            resting: Vec::new(),
            offload: Offload::default(),
            writes: Vec::new(),
            frames: Frames::default(),
            keepalive: Arc::default(),
            status_due: Instant::EPOCH,
            outdated: false,
            noteworthy: true,
            stopping: None,
            clocks: Clocks::default(),
            hang: Hang::default(),
            applied_bytes: 0,
        }
    }

    /// Runs until a stop request, or until the node is halted.
    async fn run(mut self) -> Result<(), String> {
        let no_timer = |error| format!("the timer of the Raft thread has failed: {error}");
        let mut timer = Timer::new().map_err(no_timer)?;
        let mut drained = Drained::default();
        self.groups.iter().for_each(|group| self.tell_members(group));
        self.settle(clock::now())?;
        while !self.is_over() {
            let now = clock::now();
            let batching = self.groups.batching();
            let gather = (!batching.is_empty()).then_some(self.shared.config.entry_delay);
            let timeout = self.timeout(now).into_iter().chain(gather).min();
            let inbox = &self.shared.inbox;
            inbox.gather(batching);
            let waited = wait(inbox, &mut timer, timeout.map(|it| now.after(it))).await;
            waited.map_err(no_timer)?;
            inbox.take(&mut drained);
            if self.shared.halted.load(Ordering::Acquire) {
                break;
            }
            // Check the clocks before handling any input.
            let now = self.look_at_clocks(now, timeout);
            self.check_disk_calls(now)?;
            self.keepalive.set_turn(Some(now));
            drained.controls.drain(..).try_for_each(|control| self.control(now, control))?;
            self.step(now, &mut drained);
            self.settle(now)?;
            self.keepalive.set_turn(None);
        }
        self.shared.inbox.close();
        self.groups.wake_all();
        self.groups.awake().for_each(group::end);
        Ok(())
    }

    /// Reports clock disruptions and the true time to the cores. Returns the current time.
    fn look_at_clocks(&mut self, slept_from: Instant, asked: Option<Duration>) -> Instant {
        let now = clock::now();
        let sleep = asked.map(|asked| (asked, now.since(slept_from)));
        let disrupted = self.clocks.check(now, sleep);
        let true_time = if self.groups.need_true_time() {
            let clock = &*self.shared.config.bounded_clock;
            self.clocks.true_time(now, clock)
        } else {
            None
        };
        if !disrupted && true_time.is_none() {
            return now;
        }
        if disrupted {
            self.groups.wake_all();
        } else {
            self.groups.wake_timed();
        }
        for group in self.groups.awake() {
            if disrupted {
                group.host.replica.staleness.forget();
                group.raft.on_clock_disrupted(now);
            }
            if let Some((now, bounds)) = true_time {
                group.raft.on_true_time(now, bounds);
            }
        }
        // Read the clock again: the groups were just given times later than `now`.
        clock::now()
    }

    /// A log thread that hangs in a system call is fatal: the node cannot wait for its disk
    /// forever, and the exit tells the supervisor what is wrong.
    fn check_disk_calls(&mut self, now: Instant) -> Result<(), String> {
        let limit = self.shared.config.disk_hang_timeout;
        let call = self.shared.disk_calls.since();
        if !self.hang.check(now, call, limit) {
            return Ok(());
        }
        let dir = self.shared.config.data_dir.display();
        Err(format!(
            "the disk of {dir} has not answered for {limit:?}: check it, then restart the node"
        ))
    }

    fn is_over(&self) -> bool {
        let is_busy =
            || self.groups.iter().any(Group::has_proposals) || self.transport.has_forwards();
        self.stopping.is_some_and(|until| clock::now() >= until || !is_busy())
    }

    /// The time until the next timer.
    fn timeout(&self, now: Instant) -> Option<Duration> {
        let status = self.outdated.then_some(self.status_due);
        let heartbeat = self.groups.are_several().then(|| self.heartbeats.poll_timeout());
        let deadlines = [self.groups.due(), self.stopping, status, heartbeat];
        let earliest = deadlines.into_iter().flatten().min()?;
        Some(earliest.since(now))
    }

    /// A local group, even if it is suspended.
    fn group(&mut self, id: GroupId) -> Option<&mut Group> {
        let resting = self.resting.iter_mut().find(|group| group.id == id);
        resting.or_else(|| self.groups.wake(id))
    }

    /// Feeds messages, timeouts and requests to the cores.
    fn step(&mut self, now: Instant, drained: &mut Drained) {
        for received in drained.messages.drain(..) {
            if let Some(heartbeat) = &received.heartbeat {
                self.heartbeats.on_heartbeat(now, received.from, heartbeat);
            }
            for (id, message) in received.messages {
                if let Some(group) = self.groups.wake(id) {
                    group.host.replica.backlog.lock().hear(&message);
                    group.on_message(now, received.from, message);
                }
            }
            for (id, message) in received.read_leases {
                if let Some(group) = self.groups.wake(id) {
                    let from = received.from;
                    group.raft.on_read_lease_message(now, from, message);
                }
            }
        }
        self.groups.wake_due(now);
        self.rouse(now);
        for group in self.groups.awake() {
            group.on_time(now);
        }
        // Dispatch the readers to their groups, in arrival order.
        let readers = &mut drained.readers;
        readers.sort_by_key(|it| (it.group, it.scope));
        while let Some((id, scope)) = readers.last().map(|it| (it.group, it.scope)) {
            let first = readers.partition_point(|it| (it.group, it.scope) < (id, scope));
            let own = readers.drain(first..).map(|it| it.answer);
            match (self.groups.wake(id), scope) {
                (Some(group), ReadScope::Everything) => group.read(now, own),
                (Some(group), ReadScope::SystemRecords) => group_core::read_system(group, now, own),
                // Readers of groups that this node doesn't host are dropped, which notifies them.
                (None, _) => {}
            }
        }
        let submissions = &mut drained.submissions;
        submissions.sort_by_key(|it| it.group);
        while let Some(id) = submissions.last().map(|it| it.group) {
            let own = submissions.drain(submissions.partition_point(|it| it.group < id)..);
            match self.groups.wake(id) {
                Some(group) => group.propose(now, own.map(|it| (it.responder, it.batch))),
                None => own.for_each(|Submission { batch, responder, .. }| {
                    // This node doesn't host the group.
                    responder.not_leader(ExecuteError::NoLeader { leader: None }, batch);
                }),
            }
        }
        for group in self.groups.awake() {
            group.flush(now);
        }
    }

    /// Sends node heartbeats for quiesced groups, and wakes those with a liveness event.
    fn rouse(&mut self, now: Instant) {
        if self.groups.are_several()
            && let Some(heartbeat) = self.heartbeats.on_timeout(now)
        {
            self.transport.send_heartbeat(&heartbeat);
            self.keepalive.sent.lock().heartbeat = Some(heartbeat);
        }
        while let Some((id, event)) = self.heartbeats.poll_event() {
            if let Some(group) = self.group(id) {
                group.raft.on_liveness_event(now, event);
            }
        }
        // On a full disk, writes are refused before they reach their group, so it must be woken to
        // transfer leadership.
        let is_full = self.shared.full_disk.is_full();
        let is_other_disk = mem::replace(&mut self.was_full, is_full) != is_full;
        if self.look_at_contact(now) || is_other_disk {
            self.groups.wake_all();
            self.groups.awake().for_each(|group| group.raft.stir(now));
        }
    }

    /// Detects that this node has lost or regained contact with the home group's leader.
    fn look_at_contact(&mut self, now: Instant) -> bool {
        // Without a leader the home group is woken by its timeouts, and a new leader wakes it too.
        let home = self.groups.if_awake(HOME_GROUP);
        let Some(has_leader) = home.map(|home| home.raft.leader().is_some()) else {
            return false;
        };
        let timeout = self.shared.config.raft.election_timeout_max;
        let is_news = self.contact.look(now, has_leader, timeout);
        if is_news && self.contact.is_cut_off() && self.groups.are_several() {
            let own = self.shared.identity.node;
            tracing::warn!(
                "{own} has lost contact with the leader of {HOME_GROUP}: it yields the leadership \
                 of other groups to connected nodes"
            );
        }
        is_news
    }

    fn control(&mut self, now: Instant, control: Control) -> Result<(), String> {
        if let Some(id) = self.awaited_task(&control) {
            self.offload.defer(id, control);
            return Ok(());
        }
        let raft = |worker: &mut Self, id, input: &mut dyn FnMut(&mut Group)| {
            if let Some(group) = worker.group(id) {
                input(group);
            }
        };
        match control {
            Control::Persisted(durables) => {
                for (id, durable) in durables {
                    if let Some(group) = self.group(id) {
                        group.raft.on_persisted(now, durable);
                    }
                }
            }
            Control::Applied(id, task) => self.finish_task(now, id, task?)?,
            Control::Admin(id, admin) => self.administrate(now, id, admin),
            Control::Fetched(id, fetched) => {
                if let Some(group) = self.group(id) {
                    group.raft.on_entries_fetched(now, fetched);
                }
            }
            Control::ChunkRead(id, chunk) => {
                if let Some(group) = self.group(id) {
                    group.raft.on_snapshot_chunk_read(now, chunk);
                }
            }
            Control::ChunkStored { group, snapshot, bytes } => raft(self, group, &mut |group| {
                group.raft.on_snapshot_chunk_stored(now, snapshot, bytes);
            }),
            Control::Installed { group, snapshot, index } => raft(self, group, &mut |group| {
                group.host.replica.publish_applied();
                group.installed(now, snapshot, index);
                group.host.tell_system();
            }),
            Control::SnapshotFailed(group, failure) => raft(self, group, &mut |group| {
                group.raft.on_snapshot_failed(now, failure);
            }),
            Control::Compact { group: id, through, spares } => {
                self.compact(id, through);
                if spares == Spares::Drop {
                    self.writes.push(Job::SaveRoom);
                }
            }
            Control::Host(group) => {
                self.groups.insert(*group);
                self.has_other_neighbours = true;
            }
            Control::BeginLog(id, base, answer) => {
                self.writes.extend([Job::Begin(id, base), Job::Sync(answer)]);
            }
            Control::Leaving(id, step) => self.leave(id, step),
            Control::Run(task) => {
                task();
                self.writes.push(Job::Run(task));
            }
            Control::Stop => {
                // Each group returns its read lease.
                self.groups.wake_all();
                self.stopping.get_or_insert_with(|| now.after(DRAIN_TIMEOUT));
            }
        }
        Ok(())
    }

    /// Handles an administrative request.
    fn administrate(&mut self, now: Instant, id: GroupId, admin: Admin) {
        let Some(group) = self.group(id) else { return };
        match admin {
            Admin::Change { change, answer } => group.change(now, &change, answer),
            Admin::Transfer { to, answer } => group.transfer(now, to, Some(answer)),
            Admin::Pause { duration, answer } => {
                group_core::pause_proposals(group, now.after(duration));
                // A caller that resumes does not wait.
                let _is_received = answer.send(group.raft.last_index());
            }
            Admin::Position { answer } => drop(answer.send(RaftPosition::of(&group.raft))),
        }
    }

    /// Tells the transport the members of the home group, which every node belongs to.
    fn tell_members(&self, group: &Group) {
        if group.id == HOME_GROUP {
            self.transport.set_members(group.raft.membership());
            self.keepalive.sent.lock().on_members_changed();
        }
    }

    fn connect_to_neighbours(&self) {
        let groups = self.groups.iter().map(|it| (&**it.raft.membership(), can_quiesce(it.id)));
        self.transport.set_neighbours(Neighbours::of(self.shared.identity.node, groups));
    }

    fn compact(&mut self, id: GroupId, through: stdx::LogIndex) {
        if let Some(base) = self.group(id).and_then(|group| group.compact(through)) {
            self.writes.push(Job::Compact(id, base));
        }
    }

    /// Processes the cores' output until there is none.
    fn settle(&mut self, began: Instant) -> Result<(), String> {
        let mut groups = mem::take(&mut self.groups);
        let (mut now, mut busy) = (began, true);
        while mem::take(&mut busy) {
            // Writes start first: they take longest.
            for group in groups.awake() {
                while let Some(persist) = group.raft.poll_persist() {
                    self.offload.on_appended(group, persist.entries());
                    self.writes.push(Job::Persist(group.id, persist));
                }
                let commit = group.raft.committed();
                self.writes.extend(group.host.commit_to_show(commit));
            }
            if !self.writes.is_empty() {
                self.log.push(&mut self.writes);
            }
            // Apply before sending, so that local readers rarely have to wait for an apply.
            for group in groups.awake() {
                if self.apply(now, group)? {
                    (now, busy) = (self.after_apply(now), true);
                }
                if now > began {
                    group.on_pause(now);
                }
                if group.id == HOME_GROUP {
                    self.shared.check_roster(group.raft.membership());
                }
                group.raft.want_read_lease(self.shared.is_on_roster());
                group.set_cut_off(self.contact.is_cut_off() && group.id != HOME_GROUP);
                let heartbeats = can_quiesce(group.id).then_some(&mut self.heartbeats);
                busy |= group.settle(now, heartbeats);
                self.publish(group);
                group.host.replies.flush();
            }
            self.send(now, &mut groups);
            // A checkpoint that waits for a long read also delays this thread's own views.
            if now == began {
                now = self.after_apply(now);
                busy |= now > began;
            }
            if now > began {
                // The next round tells all groups of the pause.
                groups.wake_all();
            }
            for group in groups.awake() {
                busy |= self.storage(group);
                busy |= self.events(group);
            }
        }
        groups.rest(clock::now());
        self.outdated = !self.noteworthy && now < self.status_due;
        if !self.outdated {
            for group in groups.take_outdated() {
                group.host.replica.published.set_snapshot(status_of(group));
            }
            self.noteworthy = false;
            self.status_due = now.after(STATUS_PERIOD);
        }
        self.groups = groups;
        if mem::take(&mut self.has_other_neighbours) {
            self.connect_to_neighbours();
        }
        Ok(())
    }

    /// The time of the turn, which stands still unless the turn has delayed the heartbeats.
    fn after_apply(&self, now: Instant) -> Instant {
        let later = clock::now();
        let is_long = later.since(now) >= self.shared.config.raft.heartbeat_interval;
        if is_long { later } else { now }
    }

    /// Dispatches the work that needs a disk.
    fn storage(&self, group: &mut Group) -> bool {
        let mut busy = false;
        while let Some(fetch) = group.raft.poll_fetch() {
            self.fetches.push((group.id, fetch));
            busy = true;
        }
        while !ApplyTask::is_running(group)
            && let Some(action) = group.raft.poll_snapshot()
        {
            let id = group.id;
            let floor = group.raft.base().index;
            self.snapshots.push(match action {
                SnapshotAction::ReadChunk { to, snapshot, offset, bytes_max, floor: needed } => {
                    let floor = floor.max(needed);
                    let request = snapshot::ChunkRequest { to, snapshot, offset, bytes_max, floor };
                    snapshot::Job::Read { group: id, request }
                }
                SnapshotAction::Release { to, snapshot } => {
                    snapshot::Job::Release { group: id, to, snapshot }
                }
                SnapshotAction::StoreChunk { from: _, snapshot, offset, data } => {
                    snapshot::Job::Store { group: id, snapshot, offset, data }
                }
                SnapshotAction::Install { snapshot, base } => {
                    snapshot::Job::Install { group: id, snapshot, base }
                }
                SnapshotAction::Discard { snapshot } => {
                    snapshot::Job::Discard { group: id, snapshot }
                }
            });
            busy = true;
        }
        busy
    }

    /// Publishes lease, indexes and leadership to readers. Revokes the old lease before it sets a
    /// new one.
    fn publish(&mut self, group: &mut Group) {
        let shown = group.publish();
        let published = &group.host.replica.published;
        if shown.revokes {
            published.set_lease(None);
        }
        if let Some(floor) = shown.floor {
            published.raise_floor(floor);
        }
        published.set_applied(shown.applied);
        published.set_lease(shown.lease);
        published.set_inheritance(shown.inherited, |lease| group.inheritance(lease));
        let is_held = group.raft.read_lease().is_some();
        let update = |in_flight: &mut _| group.update_in_flight(in_flight);
        published.read_lease.update(is_held, update);
        self.keepalive.sent.lock().on_published(group.id, &shown);
        if shown.is_news {
            published.set_leadership(shown.leadership, shown.leads);
            self.noteworthy = true;
            if group.id == HOME_GROUP {
                let is_leader = &self.shared.metrics.is_leader;
                is_leader.set(if shown.leads { 1.0 } else { 0.0 });
            }
        }
    }
}

/// The home group's heartbeats track node liveness, and every keyspace-wide read queries group 0.
fn can_quiesce(group: GroupId) -> bool {
    group != HOME_GROUP && group != CONTROLLER
}

/// Waits for input or the deadline, and lets the thread's other tasks read the peers' sockets.
async fn wait(inbox: &Inbox, timer: &mut Timer, deadline: Option<Instant>) -> io::Result<()> {
    let mut polls = 0_usize;
    poll_fn(|context| {
        polls += 1;
        match inbox.poll_urgent(context) {
            Poll::Ready(()) => Poll::Ready(Ok(())),
            Poll::Pending => timer.poll_until(context, deadline),
        }
    })
    .await?;
    // A busy worker must not starve those tasks, and no timeout may fire before the messages that
    // would prevent it have been read.
    if polls == 1 || deadline.is_some_and(|it| it <= clock::now()) {
        yield_now().await;
    }
    Ok(())
}

/// A group's state for its published status.
pub(crate) fn status_of(group: &Group) -> Snapshot {
    let raft = &group.raft;
    let membership = Arc::clone(raft.membership());
    let role = match raft.role() {
        RoleKind::Leader => Role::Leader,
        RoleKind::Candidate => Role::Candidate,
        RoleKind::PreCandidate => Role::PreCandidate,
        RoleKind::Follower if !membership.is_voter(raft.id()) => Role::Learner,
        RoleKind::Follower => Role::Follower,
    };
    Snapshot {
        role,
        term: raft.term(),
        last_index: raft.last_index(),
        durable: raft.durable(),
        committed: raft.committed(),
        applied: raft.applied(),
        first_index: raft.base().index.next(),
        membership,
        progress: raft.progress(),
        is_forgetful: raft.is_forgetful(),
    }
}
