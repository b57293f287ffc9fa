//! Simulated clients. Each runs one operation at a time, and records every reply in the history for
//! the linearizability checker.

mod scripted;

use core::fmt;
use core::time::Duration;
use std::collections::BTreeMap;

use bytes::Bytes;
use group_core::ExecuteError;
use raft::{Entry, Payload};
use sim::linear::{Call, History, Operation, Outcome};
use sim::replay::{self, Status};
use sim::{Violation, World};
use stdx::{Instant, LogIndex, NodeId, Prng};

use crate::checkers::ReadCheck;
use crate::cluster::{Cluster, Task};
use crate::command::{self, Command};
use crate::node::{Outputs, RaftNode, WriteEnd};
use crate::options::Options;

/// The timeout of a read-only client.
const READER_TIMEOUT: Duration = Duration::from_millis(40);

type RaftWorld = World<RaftNode, Task>;

/// The outcomes of clients' operations, counted.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Served {
    /// Writes answered.
    pub writes: u64,
    /// Reads served under a lease.
    pub lease_reads: u64,
    /// Reads of keys that no undecided entry touched: at a new leader that had committed nothing
    /// yet, or at the holder of a read lease.
    pub inherited_reads: u64,
    /// Reads answered after a round to a quorum.
    pub quorum_reads: u64,
    /// Operations without an answer.
    pub unknown: u64,
    /// Operations that certainly had no effect.
    pub refused: u64,
}

impl Served {
    /// Adds another run's counts.
    pub const fn add(&mut self, other: Self) {
        self.writes += other.writes;
        self.lease_reads += other.lease_reads;
        self.inherited_reads += other.inherited_reads;
        self.quorum_reads += other.quorum_reads;
        self.unknown += other.unknown;
        self.refused += other.refused;
    }
}

impl fmt::Display for Served {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { writes, lease_reads, inherited_reads, quorum_reads, unknown, refused } = self;
        write!(
            f,
            "{writes} writes, {lease_reads} lease reads, {inherited_reads} inherited, {quorum_reads} quorum reads, \
             {unknown} unknown, {refused} refused"
        )
    }
}

#[derive(Clone, Debug)]
struct Pending {
    number: u64,
    target: NodeId,
    key: u8,
    operation: Operation,
    called: Instant,
    floor: LogIndex,
    /// The newest acknowledged write to this key.
    key_floor: LogIndex,
}

impl Pending {
    fn describe(&self, client: usize, reply: &str, status: Status) -> replay::Operation {
        replay::Operation {
            client: format!("client {}", client + 1),
            node: Some(self.target),
            called: self.called,
            request: self.operation.describe(&format!("k{}", self.key)),
            reply: reply.to_owned(),
            status,
        }
    }
}

/// All clients of a run.
#[derive(Debug)]
pub struct Clients {
    pending: Vec<Option<Pending>>,
    prng: Prng,
    next_number: u64,
    /// Clients from this index on only read.
    writers: usize,
    keys: u8,
    read_percent: u64,
    think_max: Duration,
    timeout: Duration,
    history: History,
    reads: ReadCheck,
    /// The final outcome of each write.
    fates: BTreeMap<u64, &'static str>,
    /// The last entry that was checked for that.
    applied: LogIndex,
    served: Served,
    /// The clients send only the requests that they are given.
    is_scripted: bool,
}

impl Clients {
    /// Creates the clients.
    ///
    /// # Panics
    ///
    /// When their number does not fit a `usize`.
    #[must_use]
    pub fn new(seed: u64, options: &Options) -> Self {
        let writers = usize::try_from(options.clients).expect("a handful of clients");
        let readers = usize::try_from(options.readers).expect("a handful of clients");
        Self {
            pending: vec![None; writers + readers],
            prng: Prng::from_seed(seed ^ 0x00c1_1e47),
            next_number: 1,
            writers,
            keys: options.keys,
            read_percent: options.read_percent,
            think_max: options.think_max,
            timeout: options.patience,
            history: History::new(),
            reads: ReadCheck::default(),
            fates: BTreeMap::new(),
            applied: LogIndex::ZERO,
            served: Served::default(),
            is_scripted: false,
        }
    }

    /// Starts all clients.
    pub fn begin(&mut self, world: &mut RaftWorld) {
        for client in 0..self.pending.len() {
            self.next(world, client);
        }
    }

    /// The outcome counters.
    #[must_use]
    pub const fn served(&self) -> Served {
        self.served
    }

    /// Ends all pending operations, and returns the history.
    pub fn end(&mut self, world: &mut RaftWorld) -> &History {
        for client in 0..self.pending.len() {
            if let Some(pending) = self.pending[client].take() {
                self.record(world, client, pending, Outcome::Unknown);
            }
        }
        &self.history
    }

    /// One client starts an operation.
    ///
    /// # Errors
    ///
    /// When a read is answered from an old state.
    ///
    /// # Panics
    ///
    /// When there are more than 255 keys.
    pub fn act(cluster: &mut Cluster, client: usize) -> Result<(), Violation> {
        let hosts = cluster.world.hosts().count();
        let clients = &mut cluster.clients;
        if clients.pending[client].is_some() {
            return Ok(());
        }
        let number = clients.next_number;
        clients.next_number += 1;
        let (host, luck) = (clients.prng.index(hosts), clients.prng.below(10));
        let reads_anywhere = client >= clients.writers && cluster.options().has_holders();
        let target = cluster.target(host, if reads_anywhere { u64::MAX } else { luck });
        let clients = &mut cluster.clients;
        let key = u8::try_from(clients.prng.below(u64::from(clients.keys))).expect("few keys");
        let pending = Pending {
            number,
            target,
            key,
            operation: if client < clients.writers {
                clients.draw_operation(number)
            } else {
                Operation::Get
            },
            called: cluster.world.now(),
            floor: clients.reads.floor(),
            key_floor: clients.reads.key_floor(key),
        };
        if pending.operation == Operation::Get {
            Self::read(cluster, client, target, pending)
        } else {
            Self::write(cluster, client, target, pending);
            Ok(())
        }
    }

    /// Delivers the replies among a node's outputs.
    ///
    /// # Errors
    ///
    /// When a read is stale, a refused write takes effect, or a write gets another's replies.
    pub fn hear(
        &mut self,
        world: &mut RaftWorld,
        id: NodeId,
        outputs: &Outputs,
    ) -> Result<(), Violation> {
        for applied in &outputs.applied {
            self.on_applied(&applied.entry)?;
        }
        for end in &outputs.writes {
            self.on_write_end(world, end)?;
        }
        for (number, result) in &outputs.reads {
            match result {
                Ok(()) => self.on_read_ready(world, id, *number)?,
                Err(_) => self.refuse(world, *number),
            }
        }
        Ok(())
    }

    /// Times out a client's operation.
    pub fn give_up(&mut self, world: &mut RaftWorld, client: usize, number: u64) {
        let slot = &mut self.pending[client];
        if let Some(pending) = slot.take_if(|pending| pending.number == number) {
            self.served.unknown += 1;
            self.record(world, client, pending, Outcome::Unknown);
            self.next(world, client);
        }
    }

    fn read(
        cluster: &mut Cluster,
        client: usize,
        target: NodeId,
        pending: Pending,
    ) -> Result<(), Violation> {
        let key = pending.key;
        let alone = cluster.act(target, |node, context| node.read_alone(context, key));
        let Cluster { world, clients, .. } = cluster;
        if let Some(Some((value, index, inherits))) = alone {
            if inherits {
                let floor = pending.key_floor;
                clients.reads.inherited(target, index, floor)?;
                clients.served.inherited_reads += 1;
            } else {
                let floor = pending.floor;
                clients.reads.served(target, "lease", index, floor)?;
                clients.served.lease_reads += 1;
            }
            clients.record(world, client, pending, Outcome::Found(value));
            clients.next(world, client);
            return Ok(());
        }
        let number = pending.number;
        clients.wait(world, client, pending);
        let asked = cluster.act(target, |node, context| node.read(context, number));
        if asked.is_none() {
            cluster.clients.refuse(&mut cluster.world, number);
        }
        Ok(())
    }

    fn write(cluster: &mut Cluster, client: usize, target: NodeId, pending: Pending) {
        let command = Command {
            number: pending.number,
            key: pending.key,
            operation: pending.operation.clone(),
        };
        cluster.clients.wait(&mut cluster.world, client, pending);
        let Command { number, .. } = command;
        let asked =
            cluster.act(target, |node, context| node.submit(context, number, command.batch()));
        if asked.is_none() {
            cluster.clients.refuse(&mut cluster.world, number);
        }
    }

    /// Checks each entry once, where it is first applied.
    fn on_applied(&mut self, entry: &Entry) -> Result<(), Violation> {
        if let Payload::Data(data) = &entry.payload
            && entry.index > self.applied
        {
            self.applied = entry.index;
            for number in command::numbers(data) {
                self.settle(number, "applied")?;
                self.history.note_applied(number);
            }
        }
        Ok(())
    }

    fn on_write_end(&mut self, world: &mut RaftWorld, end: &WriteEnd) -> Result<(), Violation> {
        let WriteEnd { number, index, .. } = *end;
        if number >= self.next_number {
            // Not a request from one of these clients.
            return Ok(());
        }
        let waits = self.client_of(number);
        match &end.outcome {
            Ok(replies) => {
                let pending = waits.and_then(|client| self.pending[client].as_ref());
                self.reads.tell(index);
                self.reads.tell_key(pending.map(|it| it.key), index);
                self.served.writes += 1;
                if let Some(Pending { operation, .. }) = pending {
                    let outcome = command::outcome(operation, replies).ok_or_else(|| {
                        let detail = format!("{operation:?} was answered with {replies:?}");
                        Violation::new("replies", detail)
                    })?;
                    self.finish(world, number, outcome);
                }
            }
            Err(ExecuteError::Unknown) => {
                if let Some(client) = waits {
                    self.give_up(world, client, number);
                }
            }
            Err(_) => {
                self.settle(number, "refused")?;
                self.refuse(world, number);
            }
        }
        Ok(())
    }

    /// A write is applied once or refused once, never both.
    fn settle(&mut self, number: u64, fate: &'static str) -> Result<(), Violation> {
        self.fates.insert(number, fate).map_or(Ok(()), |before| {
            let detail = format!("write {number} was {before}, and then {fate}");
            Err(Violation::new("lost_writes", detail))
        })
    }

    fn wait(&mut self, world: &mut RaftWorld, client: usize, pending: Pending) {
        let timeout =
            if client < self.writers { self.timeout } else { self.timeout.min(READER_TIMEOUT) };
        world.schedule(timeout, Task::GiveUp(client, pending.number));
        self.pending[client] = Some(pending);
    }

    fn on_read_ready(
        &mut self,
        world: &mut RaftWorld,
        id: NodeId,
        number: u64,
    ) -> Result<(), Violation> {
        let Some(client) = self.client_of(number) else {
            return Ok(());
        };
        let pending = self.pending[client].clone().expect("its number was found there");
        let node = world.process(id).expect("it spoke just now");
        let index = node.machine().base.index;
        let value = node.machine().read(pending.key);
        self.reads.served(id, "quorum", index, pending.floor)?;
        self.served.quorum_reads += 1;
        self.finish(world, number, Outcome::Found(value));
        Ok(())
    }

    fn finish(&mut self, world: &mut RaftWorld, number: u64, outcome: Outcome) {
        let Some(client) = self.client_of(number) else {
            return;
        };
        if let Some(pending) = self.pending[client].take() {
            self.record(world, client, pending, outcome);
            self.next(world, client);
        }
    }

    fn refuse(&mut self, world: &mut RaftWorld, number: u64) {
        self.served.refused += 1;
        if let Some(client) = self.client_of(number) {
            if let Some(pending) = self.pending[client].take() {
                world.record_operation(|| pending.describe(client, "refused", Status::Failed));
            }
            self.next(world, client);
        }
    }

    fn record(&mut self, world: &mut RaftWorld, client: usize, pending: Pending, outcome: Outcome) {
        let now = world.now();
        let known = u64::from(outcome != Outcome::Unknown);
        let words = [pending.number, u64::from(pending.key), known];
        world.note(NodeId::ZERO, "client", &words, || {
            format!("{client} k{} {:?}: {outcome:?}", pending.key, pending.operation)
        });
        world.record_operation(|| {
            let status = match outcome {
                Outcome::Unknown => Status::Unknown,
                _ => Status::Ok,
            };
            pending.describe(client, &outcome.describe(), status)
        });
        if pending.operation == Operation::Get && outcome == Outcome::Unknown {
            // It had no effect and returned nothing.
            return;
        }
        let call = Call {
            client: client as u64,
            operation: pending.operation,
            outcome,
            called: pending.called,
            returned: now,
        };
        let key = Bytes::copy_from_slice(&[b'k', pending.key]);
        self.history.push_with_id(key, call, pending.number);
    }

    fn next(&mut self, world: &mut RaftWorld, client: usize) {
        if self.is_scripted {
            return;
        }
        let think = self.prng.duration(Duration::from_micros(10)..self.think_max);
        world.schedule(think, Task::Client(client));
    }

    fn client_of(&self, number: u64) -> Option<usize> {
        let waits = |slot: &Option<Pending>| slot.as_ref().is_some_and(|p| p.number == number);
        self.pending.iter().position(waits)
    }

    fn draw_operation(&mut self, number: u64) -> Operation {
        if self.prng.below(100) < self.read_percent {
            return Operation::Get;
        }
        let value = Bytes::from(format!("{number}."));
        match self.prng.below(12) {
            0..7 => Operation::Put(value),
            7..9 => Operation::Append(value),
            9 => Operation::Delete,
            10 => Operation::CompareAndSet { expected: None, value },
            _ => {
                let guess = number.saturating_sub(1 + self.prng.below(8));
                let expected = Some(Bytes::from(format!("{guess}.")));
                Operation::CompareAndSet { expected, value }
            }
        }
    }
}
