//! A region's process in the simulated world: its deterministically scheduled actors, disk and
//! network.

use core::time::Duration;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use actors::{ActorRef, Budget, Reply, Setup, Spawn as _, Stage};
use bytes::Bytes;
use geo::actors::{
    Answers, Batch, Health, Hub, HubMessage, Journal, Net, Operation, Query, QueryMessage, Receipt,
    Transaction, Unsent, Wall,
};
use geo_core::{Config, Identity, Incarnation, Lane, Origin, Record, State, Table};
use geo_redis::Pipeline;
use parking_lot::Mutex;
use sim::replay::View;
use sim::{Context, DiskError, Process, SyncId, World};
use stdx::{Instant, NodeId};
use tokio::sync::oneshot;

use crate::disasters::OTHER_STORE;
use crate::narration;
use crate::run::Task;
use crate::scenario::{Plant, Scenario};
use crate::throttle::Throttle;

/// The file with a region's records.
pub(crate) const LOG: &str = "log";

/// The limit on actor steps at one instant, beyond which they count as a livelock.
const STEPS_MAX: usize = 200_000;

/// The initial wall clock, in milliseconds since 1970.
pub(crate) const WALL_START_MS: u64 = 1_800_000_000_000;

/// A region's start-up configuration.
#[derive(Clone, Debug)]
pub(crate) struct Start {
    pub(crate) name: NodeId,
    pub(crate) joins: Vec<NodeId>,
    /// Set once its directory is proven to be the newest. Until then each start draws a writer.
    pub(crate) proven_writer: Option<u64>,
    /// The machine is destroyed.
    pub(crate) is_gone: bool,
    pub(crate) actors: usize,
    pub(crate) plant: Plant,
    /// How far its wall clock is ahead. The harness changes it.
    pub(crate) ahead_ms: i64,
}

impl Start {
    /// A new region without `--join`.
    pub(crate) const fn alone(name: NodeId, scenario: &Scenario) -> Self {
        Self {
            name,
            joins: Vec::new(),
            proven_writer: None,
            is_gone: false,
            actors: scenario.actors,
            plant: scenario.plant,
            ahead_ms: 0,
        }
    }

    fn config(&self, address: NodeId, incarnation: Incarnation, writer: u64) -> (Config, Identity) {
        let region = self.name.get().to_string();
        let mut config = Config::new(&region, &address.get().to_string(), incarnation);
        config.actors = self.actors;
        config.proven = self.proven_writer.is_some();
        // Small, so that replication spans many packets.
        config.packet_bytes = 64;
        let joins = self.joins.iter().map(|other| other.get().to_string().into());
        config.joins = joins.collect();
        let mut template = Identity::new(&region, Origin::default(), writer, 0);
        config.writers = writers(&template, self.actors);
        (self.plant)(&mut config, &mut template);
        (config, template)
    }
}

/// The machines of the store under test that still exist.
pub(crate) fn members(world: &mut World<Node, Task>) -> Vec<NodeId> {
    let mut hosts: Vec<NodeId> = world.hosts().filter(|host| *host < OTHER_STORE).collect();
    hosts.retain(|host| world.config(*host).is_some_and(|start| !start.is_gone));
    hosts
}

/// A packet between regions.
#[derive(Clone, Debug)]
pub(crate) struct Packet(Bytes);

impl sim::Message for Packet {
    fn bytes(&self) -> usize {
        self.0.len()
    }

    fn label(&self) -> &'static str {
        "packet"
    }

    fn describe(&self) -> String {
        narration::packet(&self.0)
    }

    fn is_reply(&self) -> bool {
        false
    }

    fn words(&self) -> [u64; 3] {
        let head = self.0.get(1..5).unwrap_or_default();
        let checksum = head.iter().fold(0, |word, byte| word << 8 | u64::from(*byte));
        [self.0.len() as u64, checksum, 0]
    }
}

/// The actors' pending I/O, until the process performs it.
#[derive(Default)]
struct PendingIo {
    records: Mutex<VecDeque<(Bytes, Receipt)>>,
    packets: Mutex<Vec<(Box<str>, Lane, Bytes)>>,
}

impl Journal for PendingIo {
    fn append(&self, record: Bytes, receipt: Receipt) -> Result<(), Receipt> {
        self.records.lock().push_back((record, receipt));
        Ok(())
    }

    fn wants_checkpoint(&self) -> bool {
        false
    }

    fn position(&self) -> u64 {
        0
    }

    fn begin_checkpoint(&self, _: u64) {}

    fn add_to_checkpoint(&self, _: &Bytes) -> bool {
        true
    }

    fn end_checkpoint(&self) {}
}

impl Net for PendingIo {
    fn send(&self, address: &str, lane: Lane, packet: Bytes) {
        self.packets.lock().push((address.into(), lane, packet));
    }

    fn set_aside(&self, _: &Bytes, why: &str) {
        panic!("a region sent a malformed packet: {why}");
    }
}

/// A running region.
pub(crate) struct Node {
    pub(crate) writer: u64,
    stage: Stage,
    hub: ActorRef<HubMessage>,
    actors: Vec<ActorRef<QueryMessage>>,
    io: Arc<PendingIo>,
    wall_ms: Arc<AtomicU64>,
    ahead_ms: i64,
    /// The time that its monotonic clock has lost in suspensions, and the end of the last.
    suspended: Duration,
    resumes_at: Instant,
    /// Records that wait for a sync, and their outcomes. A failure waits for earlier records, since
    /// the log's thread reports in order.
    syncing: VecDeque<(SyncId, Vec<Outcome>)>,
    /// Limits the bandwidth of its outgoing links.
    pub(crate) throttle: Option<Throttle<Packet>>,
    /// The contents of its log, if the run is recorded. Asking the actors would change the run.
    pub(crate) logged: Option<State>,
}

/// The outcome of a log write.
type Outcome = (Receipt, Result<(), Arc<str>>);

impl Process for Node {
    type Config = Start;
    type Message = Packet;

    fn boot(start: &Start, context: &mut Context<'_, Packet>) -> Result<Self, String> {
        if start.is_gone {
            return Err("the machine is destroyed".to_owned());
        }
        let state = recover(context)?;
        let logged = context.is_recorded().then(|| state.clone());
        let incarnation = Incarnation::new(context.prng.next_u64());
        let writer = start.proven_writer.unwrap_or_else(|| incarnation.raw() << 8);
        let (config, template) = start.config(context.id, incarnation, writer);

        let wall_ms = Arc::new(AtomicU64::new(wall(context, start.ahead_ms)));
        let clock = clock(Arc::clone(&wall_ms));
        let mut stage = Stage::new(context.prng.next_u64(), context.now);
        let io = Arc::new(PendingIo::default());
        let hub_cell = Arc::new(OnceLock::new());
        let mut actors = Vec::new();
        for at in 0..start.actors {
            let (hub, io) = (Arc::clone(&hub_cell), Arc::clone(&io));
            let (clock, unsent) = (Arc::clone(&clock), Unsent::default());
            let mut identity = template.clone();
            identity.writer += at as u64;
            let make = move || {
                let mut identity = identity.clone();
                identity.origin = Origin::new(incarnation, u16::try_from(at + 1).expect("a few"));
                let (hub, clock) = (Arc::clone(&hub), Arc::clone(&clock));
                let journal: Arc<dyn Journal> = Arc::<PendingIo>::clone(&io);
                Query::new(at, 1, identity, hub, Some(journal), clock, Arc::clone(&unsent))
            };
            let setup = Setup::named("query").budget(Budget::NONE);
            actors.push(stage.spawn(setup, make));
        }
        let (to, net, now) = (actors.clone(), Arc::clone(&io), context.now);
        let mut parts = Some((config, state));
        let make = move || {
            let (config, state) = parts.take().expect("it is made once");
            let journal: Arc<dyn Journal> = Arc::<PendingIo>::clone(&net);
            let net: Arc<dyn Net> = Arc::<PendingIo>::clone(&net);
            Hub::new(config, state, to.clone(), Some(journal), net, Arc::clone(&clock), now)
        };
        let hub = stage.spawn(Setup::named("hub").budget(Budget::NONE), make);
        hub_cell.get_or_init(|| hub.clone());
        let mut node = Self {
            writer,
            stage,
            hub,
            actors,
            io,
            wall_ms,
            ahead_ms: start.ahead_ms,
            suspended: Duration::ZERO,
            resumes_at: Instant::EPOCH,
            syncing: VecDeque::new(),
            throttle: None,
            logged,
        };
        node.advance(context);
        Ok(node)
    }

    fn on_message(&mut self, context: &mut Context<'_, Packet>, _: NodeId, packet: Packet) {
        if context.now < self.resumes_at {
            return;
        }
        self.hub.tell(HubMessage::Packet(packet.0)).expect("the hub has room");
        self.advance(context);
    }

    fn on_timeout(&mut self, context: &mut Context<'_, Packet>) {
        self.advance(context);
    }

    fn on_synced(
        &mut self,
        context: &mut Context<'_, Packet>,
        sync: SyncId,
        result: Result<(), DiskError>,
    ) {
        if result.is_err() {
            // Like the real log: after a failed sync, only a restart shows what is on disk.
            return context.abort("a sync failed");
        }
        while let Some((_, receipts)) = self.syncing.pop_front_if(|(id, _)| *id <= sync) {
            for (receipt, outcome) in receipts {
                receipt(outcome);
            }
        }
        self.advance(context);
    }

    fn timeout(&self) -> Option<Instant> {
        let sent = self.throttle.as_ref().and_then(Throttle::next);
        self.stage.next().map(|at| at.after(self.suspended)).into_iter().chain(sent).min()
    }

    fn name(id: NodeId, _: &Start) -> String {
        format!("region {}", id.get())
    }

    fn view(&self) -> View {
        let view = |logged| narration::view(logged, self.ahead_ms);
        self.logged.as_ref().map(view).unwrap_or_default()
    }
}

impl Node {
    /// Runs the actors until they are idle, and performs their I/O.
    fn advance(&mut self, context: &mut Context<'_, Packet>) {
        self.wall_ms.store(wall(context, self.ahead_ms), Ordering::Relaxed);
        let awake = context.now.max(self.resumes_at).since(Instant::EPOCH);
        let now = Instant::EPOCH.after(awake.saturating_sub(self.suspended));
        loop {
            self.stage.run(now, STEPS_MAX);
            let records = core::mem::take(&mut *self.io.records.lock());
            if records.is_empty() {
                break;
            }
            let (mut receipts, mut has_written) = (Vec::new(), false);
            for (record, receipt) in records {
                let outcome = match context.disk.append(LOG, &frame(&record)) {
                    Ok(_) => {
                        has_written = true;
                        if let Some(logged) = &mut self.logged {
                            logged.apply(Record::decode(&record).expect("it was encoded here"));
                        }
                        Ok(())
                    }
                    Err(error) => Err(error.to_string().into()),
                };
                receipts.push((receipt, outcome));
            }
            if has_written {
                self.syncing.push_back((context.sync(), receipts));
            } else if let Some((_, before)) = self.syncing.back_mut() {
                before.extend(receipts);
            } else {
                for (receipt, outcome) in receipts {
                    receipt(outcome);
                }
            }
        }
        let packets = core::mem::take(&mut *self.io.packets.lock());
        for (address, lane, packet) in packets {
            let to = NodeId::new(address.parse().expect("a region's number"));
            match &mut self.throttle {
                Some(throttle) => {
                    throttle.push(context.now, (to, lane), packet.len(), Packet(packet));
                }
                None => context.send(to, Packet(packet)),
            }
        }
        while let Some((to, packet)) = self.throttle.as_mut().and_then(|it| it.pop(context.now)) {
            context.send(to, packet);
        }
    }

    /// Sets the wall clock.
    pub(crate) const fn set_clock(&mut self, ahead_ms: i64) {
        self.ahead_ms = ahead_ms;
    }

    /// Suspends the machine: its monotonic clock stops, and packets are lost.
    pub(crate) fn suspend(&mut self, context: &Context<'_, Packet>, duration: Duration) {
        self.suspended += duration;
        self.resumes_at = context.now.after(duration);
    }

    /// Sends operations to an actor.
    pub(crate) fn ask(
        &mut self,
        context: &mut Context<'_, Packet>,
        actor: usize,
        session: geo_core::Session,
        operations: Vec<Operation>,
        wrap: impl FnOnce(Batch) -> QueryMessage,
    ) -> oneshot::Receiver<Answers> {
        let (reply, answer) = Reply::channel();
        let batch = Batch { session, operations, reply };
        let sent = self.actors[actor].tell(wrap(batch));
        assert!(sent.is_ok(), "the actor has room");
        self.advance(context);
        answer
    }

    /// Has the first actor run a Redis pipeline.
    pub(crate) fn run_pipeline(
        &mut self,
        context: &mut Context<'_, Packet>,
        pipeline: Arc<Mutex<Pipeline>>,
    ) -> oneshot::Receiver<Answers> {
        let (reply, answer) = Reply::channel();
        let transaction = Transaction::writing(move |keys| pipeline.lock().run(keys), reply);
        let sent = self.actors[0].tell(QueryMessage::Transact(transaction));
        assert!(sent.is_ok(), "the actor has room");
        self.advance(context);
        answer
    }

    /// Runs `geo forget`.
    pub(crate) fn forget(&mut self, context: &mut Context<'_, Packet>, region: NodeId) {
        let (reply, _answer) = Reply::channel();
        let forget = HubMessage::Forget(region.get().to_string().into(), reply);
        self.hub.tell(forget).expect("the hub has room");
        self.advance(context);
    }

    pub(crate) fn health(&mut self, context: &mut Context<'_, Packet>) -> Health {
        let (reply, mut answer) = Reply::channel();
        self.hub.tell(HubMessage::Health(reply)).expect("the hub has room");
        self.advance(context);
        answer.try_recv().expect("the hub answers at once")
    }
}

/// The actors' parts of counters: the first one has the template's.
fn writers(template: &Identity, actors: usize) -> Vec<u64> {
    let numbers = 0..actors as u64;
    numbers.map(|at| template.writer + at).collect()
}

fn clock(wall_ms: Arc<AtomicU64>) -> Wall {
    Arc::new(move || wall_ms.load(Ordering::Relaxed))
}

/// The true time, in milliseconds since 1970.
pub(crate) fn true_ms(context: &Context<'_, Packet>) -> i64 {
    wall(context, 0).cast_signed()
}

fn wall(context: &Context<'_, Packet>, ahead_ms: i64) -> u64 {
    let now_ms = WALL_START_MS + context.reference().as_nanos() / 1_000_000;
    now_ms.saturating_add_signed(ahead_ms)
}

/// A record with its length, as the log stores it.
pub(crate) fn frame(record: &[u8]) -> Vec<u8> {
    let length = u32::try_from(record.len()).expect("short");
    [&length.to_le_bytes()[..], record].concat()
}

/// The complete records of a log, and their length. Anything after them was never acknowledged.
pub(crate) fn records(log: &[u8]) -> (Vec<Record>, usize) {
    let (mut records, mut rest) = (Vec::new(), log);
    while let Some((length, after)) = rest.split_first_chunk::<4>()
        && let Some((record, after)) = after.split_at_checked(u32::from_le_bytes(*length) as usize)
        && let Ok(record) = Record::decode(record)
    {
        records.push(record);
        rest = after;
    }
    (records, log.len() - rest.len())
}

fn recover(context: &mut Context<'_, Packet>) -> Result<State, String> {
    let mut state = State::new(0);
    let (_, bytes) = context.disk.read(LOG);
    let (records, length) = records(bytes);
    records.into_iter().for_each(|record| state.apply(record));
    let whole = bytes[..length].to_vec();
    // Rewrite it: after a failed sync, data that can be read may not be durable.
    context.disk.replace(LOG, &whole).map_err(|error| error.to_string())?;
    context.disk.sync_and_wait();
    Ok(state)
}

impl Node {
    /// The table of every actor.
    pub(crate) fn tables(&mut self, context: &mut Context<'_, Packet>) -> Vec<Table> {
        let asked = self.actors.iter().map(|actor| {
            let (reply, answer) = Reply::channel();
            assert!(actor.tell(QueryMessage::Inspect(reply)).is_ok(), "the actor has room");
            answer
        });
        let asked: Vec<_> = asked.collect();
        self.advance(context);
        asked.into_iter().map(|mut answer| answer.try_recv().expect("an answer")).collect()
    }
}

/// The live contents of a table, in every space.
pub(crate) fn contents(table: &Table) -> Vec<(usize, Bytes, Bytes)> {
    let live = table.iter().filter_map(|(space, name, entry)| {
        Some((space.number(), name.clone(), entry.value.clone()?))
    });
    live.collect()
}
