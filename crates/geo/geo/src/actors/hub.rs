//! The actor that replicates with other regions.

use core::time::Duration;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actors::remote::Wire;
use actors::{Actor, ActorRef, Context, Failure, Reply, TellError, Work};
use bytes::Bytes;
use geo_core::{
    Access, Config, Down, GAP, Moment, Note, Record, Region, Removal, Share, Space, State, Status,
    Up, Vector, Warning, WriteBuffer,
};

use crate::actors::{Gauges, Journal, Net, QueryMessage, Sequence, Wall};

/// The limits on keys and bytes in one checkpoint step. A single key may exceed the byte limit.
const STEP_KEYS: usize = 2_048;
const STEP_BYTES: usize = 1 << 20;

/// The interval at which warnings are logged. The first comes late enough for peers to connect.
const WARNING_INTERVAL: Duration = Duration::from_secs(5);

/// A region's condition, for monitoring.
#[derive(Clone, Debug)]
pub struct Health {
    /// Its statistics and peers.
    pub status: Status,
    /// The number of malformed packets.
    pub set_aside: u64,
    /// The requests that it can serve.
    pub access: Access,
    /// All current warnings.
    pub warnings: Vec<Warning>,
    /// Its version vector.
    pub known: Vector,
}

/// The state of a region at one moment.
#[derive(Debug)]
pub struct Snapshot {
    pub(crate) table: geo_core::Table,
    /// The version vectors and clock corrections that belong to the table.
    pub(crate) vectors: Record,
}

/// A message for the hub.
#[derive(Debug)]
pub enum HubMessage {
    /// A report from one of the region's actors.
    Up(usize, Up),
    /// A packet of another region.
    Packet(Bytes),
    /// The outcome of a log write.
    Written(u64, Result<(), Arc<str>>),
    /// The periodic timer.
    Tick,
    /// Requests the region's status.
    Status(Reply<(Status, u64)>),
    /// Requests the resolved conflicts.
    Notes(Reply<Vec<Note>>),
    /// Removes a region permanently.
    Forget(Box<str>, Reply<Removal>),
    /// An operator confirms that the store has no other region. False if it is known to have one.
    ConfirmAlone(Reply<bool>),
    /// Requests the region's condition.
    Health(Reply<Health>),
    /// Sessions at an actor are waiting for these writes.
    Missing(usize, Vector),
    /// Requests a snapshot with every write that the region has acknowledged.
    Snapshot(Reply<Snapshot>),
    /// Sets the write clock back to this region's wall clock.
    ConfirmClock(Reply<Result<i64, &'static str>>),
}

/// Only packets are sent between processes.
impl Wire for HubMessage {
    fn encode(&self) -> Bytes {
        match self {
            Self::Packet(packet) => packet.clone(),
            _ => Bytes::new(),
        }
    }

    fn decode(bytes: Bytes) -> Result<Self, String> {
        Ok(Self::Packet(bytes))
    }
}

/// Runs a [`Region`].
pub struct Hub {
    region: Region,
    actors: Vec<ActorRef<QueryMessage>>,
    /// Messages that found a full mailbox; at most one for each actor.
    stuck: Vec<Option<(Down, Share, Access)>>,
    journal: Option<Arc<dyn Journal>>,
    /// Records that wait for room in the log's queue.
    unwritten: VecDeque<(u64, Bytes)>,
    /// The records being written to disk, and those that it refused.
    writing: VecDeque<(u64, Bytes)>,
    refused: VecDeque<(u64, Bytes)>,
    /// After a failed write, nothing is logged until the next tick.
    pauses: bool,
    sequence: Sequence,
    checkpoint: Checkpoint,
    /// Requests for snapshots that wait for the actors to report their writes.
    snapshots: Vec<Reply<Snapshot>>,
    net: Arc<dyn Net>,
    wall: Wall,
    aside: u64,
    /// Publishes [`Region::changes`].
    changes: Arc<AtomicU64>,
    gauges: Gauges,
    /// The warnings that were logged last, and when.
    warned: (BTreeSet<Warning>, stdx::Instant),
}

/// The progress of the current checkpoint.
#[derive(Debug)]
enum Checkpoint {
    None,
    /// All actors have to report what was durable at this position.
    Waits(u64),
    /// Everything up to this key is written.
    Writes(Space, Option<Bytes>),
}

impl Hub {
    /// The hub of a region, with its recovered state.
    #[must_use]
    pub fn new(
        config: Config,
        state: State,
        actors: Vec<ActorRef<QueryMessage>>,
        journal: Option<Arc<dyn Journal>>,
        net: Arc<dyn Net>,
        wall: Wall,
        now: stdx::Instant,
    ) -> Self {
        let wall_ms = wall();
        let region = Region::new(config, state, Moment { now, wall_ms });
        Self {
            region,
            stuck: actors.iter().map(|_| None).collect(),
            actors,
            journal,
            unwritten: VecDeque::new(),
            writing: VecDeque::new(),
            refused: VecDeque::new(),
            pauses: false,
            sequence: Sequence::default(),
            checkpoint: Checkpoint::None,
            snapshots: Vec::new(),
            net,
            wall,
            aside: 0,
            changes: Arc::default(),
            gauges: Gauges::default(),
            warned: (BTreeSet::new(), now),
        }
    }

    /// Publishes the number of applied changes in a counter, and warns of what the gauges show.
    pub(crate) fn monitored(self, changes: Arc<AtomicU64>, gauges: Gauges) -> Self {
        Self { changes, gauges, ..self }
    }

    /// The region's state machine.
    #[must_use]
    pub const fn region(&self) -> &Region {
        &self.region
    }

    fn moment(&self, context: &Context<'_, HubMessage>) -> Moment {
        Moment { now: context.now(), wall_ms: (self.wall)() }
    }

    fn is_stalled(&self) -> bool {
        self.journal.as_ref().is_some_and(|it| it.is_stalled())
    }

    fn warnings(&self, moment: Moment) -> Vec<Warning> {
        let mut warnings = self.region.warnings(moment);
        warnings.extend(self.is_stalled().then_some(Warning::DiskStalled));
        let is_out_of_memory = self.gauges.is_out_of_memory.load(Ordering::Relaxed);
        warnings.extend(is_out_of_memory.then_some(Warning::OutOfMemory));
        warnings
    }

    /// Logs each warning when it appears and when it ends.
    fn warn(&mut self, moment: Moment) {
        let (before, at) = &self.warned;
        if moment.now.since(*at) < WARNING_INTERVAL {
            return;
        }
        let warnings = BTreeSet::from_iter(self.warnings(moment));
        for warning in warnings.difference(before) {
            tracing::warn!("{warning}");
        }
        for warning in before.difference(&warnings) {
            tracing::warn!("resolved: {warning}");
        }
        self.warned = (warnings, moment.now);
    }

    /// Drains the state machine's outputs.
    fn carry_out(&mut self, context: &Context<'_, HubMessage>) {
        while let Some((ticket, record)) = self.region.poll_record() {
            if self.journal.is_some() {
                self.unwritten.push_back((ticket, record.encode()));
            } else {
                self.region.on_durable(ticket);
            }
        }
        if let Some(journal) = &self.journal
            && !self.pauses
            && self.refused.is_empty()
        {
            while let Some((ticket, record)) = self.unwritten.front()
                && append(context, journal.as_ref(), &self.sequence, *ticket, record)
            {
                self.writing.extend(self.unwritten.pop_front());
            }
        }
        while let Some((at, down, share)) = self.region.poll_update() {
            self.stuck[at] = Some((down, share, self.region.access()));
        }
        for (actor, stuck) in self.actors.iter().zip(&mut self.stuck) {
            if let Some((down, share, access)) = stuck.take()
                && let Err(TellError::Full(QueryMessage::Update(down, share, access))) =
                    context.tell(actor, QueryMessage::Update(down, share, access))
            {
                *stuck = Some((down, share, access));
            }
        }
        while let Some((address, lane, packet)) = self.region.poll_packet() {
            // A peer that takes this region for up to date would reclaim keys under its writes.
            if !self.is_stalled() {
                self.net.send(&address, lane, packet);
            }
        }
    }

    /// Applies a durable record. After a failure, that record and all later ones are written again,
    /// in order. The journal logs the failure.
    fn on_written(&mut self, ticket: u64, is_durable: bool) {
        let record = self.writing.pop_front();
        if is_durable && self.refused.is_empty() {
            self.region.on_durable(ticket);
        } else {
            self.refused.extend(record);
        }
        if self.writing.is_empty() && !self.refused.is_empty() {
            self.refused.append(&mut self.unwritten);
            self.unwritten = core::mem::take(&mut self.refused);
            self.pauses = true;
            self.sequence = Sequence::default();
        }
    }

    /// Writes the next chunk of a checkpoint, if one is due. Concurrent changes stay in the log.
    fn write_checkpoint(&mut self) -> Work {
        let Some(journal) = &self.journal else {
            return Work::Done;
        };
        match &mut self.checkpoint {
            Checkpoint::None => {
                if journal.wants_checkpoint() {
                    self.checkpoint = Checkpoint::Waits(journal.position());
                    self.region.ask_actors();
                }
                Work::Done
            }
            Checkpoint::Waits(position) => {
                if !self.region.have_answered() {
                    return Work::Done;
                }
                journal.begin_checkpoint(*position);
                if journal.add_to_checkpoint(&vectors(&self.region).encode()) {
                    self.checkpoint = Checkpoint::Writes(Space::Value, None);
                }
                Work::More
            }
            Checkpoint::Writes(space, after) => {
                let rows = self.region.table().rows(*space, b"", after.as_deref());
                let (mut buffer, mut bytes) = (WriteBuffer::new(), 0);
                for row in rows.take(STEP_KEYS) {
                    if bytes > 0 && bytes + row.bytes() > STEP_BYTES {
                        break;
                    }
                    bytes += row.bytes();
                    buffer.copy(&row);
                }
                let changes = buffer.into_changes();
                if let Some(last) = changes.last().map(|change| change.row().to_name()) {
                    let record = Record { changes, ..Record::default() };
                    if !journal.add_to_checkpoint(&record.encode()) {
                        return Work::Done;
                    }
                    *after = Some(last);
                } else if let Some(next) = Space::ALL.get(space.number() + 1) {
                    self.checkpoint = Checkpoint::Writes(*next, None);
                } else {
                    journal.end_checkpoint();
                    self.checkpoint = Checkpoint::None;
                }
                Work::More
            }
        }
    }
}

fn vectors(region: &Region) -> Record {
    Record {
        known: region.known().clone(),
        collected: region.collected().clone(),
        shifts: region.shifts().cloned().collect(),
        ..Record::default()
    }
}

/// Queues a record for the log. Returns false if the queue is full.
fn append(
    context: &Context<'_, HubMessage>,
    journal: &dyn Journal,
    sequence: &Sequence,
    ticket: u64,
    record: &Bytes,
) -> bool {
    let Ok(place) = context.myself().place() else {
        return false;
    };
    let receipt = move |outcome| place.tell(HubMessage::Written(ticket, outcome));
    journal.append_in(sequence, record.clone(), Box::new(receipt)).is_ok()
}

impl Actor for Hub {
    type Message = HubMessage;

    fn on_start(&mut self, context: &mut Context<'_, HubMessage>) -> Result<(), Failure> {
        let myself = context.myself().clone();
        context.tell_after(&myself, GAP, HubMessage::Tick)?;
        Ok(())
    }

    fn on_message(
        &mut self,
        context: &mut Context<'_, HubMessage>,
        message: HubMessage,
    ) -> Result<(), Failure> {
        let moment = self.moment(context);
        match message {
            HubMessage::Up(actor, up) => self.region.on_up(actor, up),
            HubMessage::Packet(packet) => {
                if let Err(error) = self.region.on_packet(moment, &packet) {
                    self.aside += 1;
                    self.net.set_aside(&packet, &error.to_string());
                    return Err(format!("quarantined a malformed packet: {error}").into());
                }
            }
            HubMessage::Written(ticket, outcome) => self.on_written(ticket, outcome.is_ok()),
            HubMessage::Tick => {
                self.pauses = false;
                if self.is_stalled() {
                    self.region.reset_horizon();
                }
                self.region.on_tick(moment);
                self.warn(moment);
                let myself = context.myself().clone();
                context.tell_after(&myself, GAP, HubMessage::Tick)?;
            }
            HubMessage::Status(reply) => reply.send((self.region.status(moment), self.aside)),
            HubMessage::Health(reply) => reply.send(Health {
                status: self.region.status(moment),
                set_aside: self.aside,
                access: self.region.access(),
                warnings: self.warnings(moment),
                known: self.region.known().clone(),
            }),
            HubMessage::Missing(at, missing) => {
                let lost = self.region.on_missing(&missing);
                if let (Some(actor), Some(lost)) = (self.actors.get(at), lost) {
                    // If its mailbox is full, the actor asks again.
                    let _is_full = context.tell(actor, QueryMessage::Lost(lost)).is_err();
                }
            }
            HubMessage::Snapshot(reply) => {
                self.snapshots.push(reply);
                self.region.ask_actors();
            }
            HubMessage::ConfirmClock(reply) => reply.send(self.region.confirm_clock(moment)),
            HubMessage::ConfirmAlone(reply) => reply.send(self.region.confirm_alone()),
            HubMessage::Notes(reply) => reply.send(self.region.notes().cloned().collect()),
            HubMessage::Forget(region, reply) => reply.send(self.region.forget(moment, &region)),
        }
        Ok(())
    }

    fn after_batch(&mut self, context: &mut Context<'_, HubMessage>) -> Result<Work, Failure> {
        self.carry_out(context);
        self.changes.store(self.region.changes(), Ordering::Relaxed);
        while let Some(reply) = self.snapshots.pop_if(|_| self.region.have_answered()) {
            let (table, vectors) = (self.region.table().clone(), vectors(&self.region));
            reply.send(Snapshot { table, vectors });
        }
        Ok(self.write_checkpoint())
    }
}

impl core::fmt::Debug for Hub {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        write!(f, "hub with {} actors", self.actors.len())
    }
}
