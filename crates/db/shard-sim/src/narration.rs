//! Groups, requests and protocol steps in words, for a replay.
//!
//! A replay draws each group as one node, and all routers as another. Requests take no time here.

use kv_core::shards::{Decision, Part, PartStep, Phase, Shift, ShiftStep, parallel_id};
use kv_core::{Batch, Command, Kind, Reply, ReplyError, SLOT_COUNT, SlotSet};
use shard_core::{CONTROLLER, Configuration};
use sim::Liveness;
use sim::replay::{Cell, Event, Operation, Replay, Status, Topic, Transmission, View};
use stdx::{GroupId, Instant, NodeId};

use crate::controls::node;
use crate::group::{Reach, Server};
use crate::settings::{Network, Settings};
use crate::world::{HOME, World};

/// Stands for whichever server routes a request or coordinates a transaction.
const ROUTER: NodeId = NodeId::new(0);

/// The most keys shown for one group.
const KEYS_SHOWN: usize = 10;

pub(crate) fn setup(settings: &Settings) -> String {
    let workload = match settings.tellers {
        0 => format!("Clients that increment counters: {}.", settings.counters),
        tellers => format!(
            "Clients that transfer money between five accounts: {tellers}. An auditor reads all \
             accounts, whose total must be 0."
        ),
    };
    let network = match settings.network {
        Network::Reliable => "",
        Network::Unreliable => " One message in twelve is lost or delayed.",
    };
    format!("{} shards, each a Raft group of three replicas. {workload}{network}", settings.groups)
}

impl World {
    /// Starts to record a replay.
    pub(crate) fn record(&mut self) {
        self.replay = Replay::on();
        let router = self.controls.router.map_or(ROUTER, node);
        self.replay.add_node(router, "router".to_owned());
        let view = View { role: "coordinator", ..View::default() };
        self.replay.view(self.now, router, view);
        self.replay.push(self.now, Event::Liveness(router, Liveness::Up));
        for id in self.groups.keys().copied().collect::<Vec<_>>() {
            let name = match id {
                CONTROLLER => "controller".to_owned(),
                _ if node(id) == router => continue,
                _ => format!("shard {}", id.get()),
            };
            self.replay.add_node(node(id), name);
            self.replay.push(self.now, Event::Liveness(node(id), Liveness::Up));
            self.record_view(id);
        }
    }

    pub(crate) fn record_view(&mut self, id: GroupId) {
        if !self.replay.is_on() || self.controls.router == Some(id) {
            return;
        }
        let group = &self.groups[&id];
        let machine = &group.led().machine;
        let mut facts = vec![match (id, machine.slots()) {
            (CONTROLLER, _) => format!("configuration {}", self.latest().configuration.number),
            (HOME, None) => format!("{SLOT_COUNT} slots"),
            (_, slots) => format!("{} slots", slots.map_or(0, SlotSet::len)),
        }];
        facts.extend(machine.shifts().iter().map(|shift| {
            let phase = match shift.phase {
                Phase::Coming | Phase::Sealed => "importing",
                Phase::Frozen => "frozen",
                Phase::Going => "deleting",
            };
            format!("{phase} {}", shift.slots.len())
        }));
        let parts = machine.parts_since(u64::MAX).into_iter();
        facts.extend(parts.map(|part| format!("prepared {}", transaction(&part.id))));
        let records = group.led().table.0.iter();
        let records = records.filter(|(_, (meta, _))| meta.kind != Kind::Answer);
        let cells = records.take(KEYS_SHOWN).map(|(key, (_, value))| Cell {
            index: None,
            shade: key.last().copied().map_or(0, u64::from),
            text: format!("{}={}", key.escape_ascii(), value.escape_ascii()),
            is_final: true,
        });
        let view = View {
            role: group.leader().map_or("no leader", |_| "serving"),
            facts,
            lease_until: None,
            cells: cells.collect(),
        };
        self.replay.view(self.now, node(id), view);
    }

    pub(crate) fn record_leader(&mut self, server: Server) {
        self.narrate(Topic::Detail, server.group, || {
            format!("elects replica {} as its leader", server.replica + 1)
        });
        self.record_view(server.group);
    }

    pub(crate) fn record_reach(&mut self, server: Server, before: Reach, reach: Reach) {
        let change = match (before, reach) {
            _ if before == reach => return,
            (_, Reach::Down) => "crashes",
            (Reach::Down, _) => "restarts",
            (_, Reach::All) => "is reconnected",
            (_, Reach::NotController) => "is partitioned from the controller",
            (_, Reach::Nobody) => "is partitioned from all servers",
        };
        let text = || format!("replica {} {change}", server.replica + 1);
        self.narrate(Topic::Fault, server.group, text);
        self.record_view(server.group);
    }

    /// Records a request, or with `replies` the answer to it.
    pub(crate) fn record_message(
        &mut self,
        (server, group): (Server, GroupId),
        batch: &Batch,
        replies: Option<&[Reply]>,
        is_lost: bool,
    ) {
        let first = self.replay.is_on().then(|| batch.each().next()).flatten();
        let Some((command, _)) = first else {
            return;
        };
        let sender = match command {
            Command::Shift(_) => node(server.group),
            _ if self.controls.router.is_some() => node(server.group),
            _ => ROUTER,
        };
        let (from, to, text) = match replies {
            None => (sender, node(group), request(&command)),
            Some(replies) => (node(group), sender, reply(replies).to_owned()),
        };
        if from == to {
            return;
        }
        if is_lost {
            let what = || format!("A message is lost or delayed: {text}.");
            self.replay.note(self.now, Topic::Detail, None, what);
        }
        let message =
            Transmission { from, to, arrives: (!is_lost).then_some(self.now), is_lost, text };
        self.replay.push(self.now, Event::Message(message));
    }

    /// Narrates the steps of migrations and transactions that a group has applied.
    pub(crate) fn record_entry(&mut self, id: GroupId, batch: &Batch, replies: &[Reply]) {
        if !self.replay.is_on() {
            return;
        }
        for ((command, _), reply) in batch.each().zip(replies) {
            let step = match (&command, reply) {
                (_, Reply::Error(_)) => None,
                (Command::Shift(shift), _) => migration_step(shift, reply),
                (Command::Part(part), _) => commit_step(part, reply).map(|it| (Topic::Detail, it)),
                _ => None,
            };
            if let Some((topic, text)) = step {
                self.narrate(topic, id, || text);
            }
        }
        self.record_view(id);
    }

    /// Narrates the rounds of a cross-shard read.
    pub(crate) fn record_read(&mut self, id: GroupId, batch: &Batch) {
        if self.replay.is_on()
            && let Some((Command::Read(read), _)) = batch.each().next()
        {
            self.narrate(Topic::Detail, id, || match read.validates {
                None => "serves its part of a cross-shard read".to_owned(),
                Some(_) => "checks whether the keys of a cross-shard read have changed".to_owned(),
            });
        }
    }

    /// Narrates the migrations that a new configuration starts.
    pub(crate) fn record_configuration(&mut self, next: &Configuration) {
        let last = self.latest().configuration.last_handover;
        for migration in next.handovers.iter().filter(|it| it.id > last) {
            self.narrate(Topic::Protocol, CONTROLLER, || {
                format!(
                    "starts migration {}: {} slots from shard {} to shard {}",
                    migration.id,
                    migration.slots.len(),
                    migration.from.get(),
                    migration.to.get()
                )
            });
        }
    }

    /// Records a client's operation that is answered now. `describe` returns the client, the
    /// request and the reply.
    pub(crate) fn record_operation(
        &mut self,
        called: Instant,
        describe: impl FnOnce() -> [String; 3],
    ) {
        self.replay.operation(self.now, || {
            let [client, request, reply] = describe();
            Operation { client, node: None, called, request, reply, status: Status::Ok }
        });
    }

    pub(crate) fn narrate(&mut self, topic: Topic, id: GroupId, text: impl FnOnce() -> String) {
        self.replay.note(self.now, topic, Some(node(id)), text);
    }
}

/// A short name for a transaction's random id.
pub(crate) fn transaction(id: &[u8]) -> String {
    let hash = |hash: u16, byte: &u8| hash.wrapping_mul(31).wrapping_add(u16::from(*byte));
    format!("T{:04x}", id.iter().fold(0, hash))
}

fn request(command: &Command<'_>) -> String {
    match command {
        Command::Shift(shift) => format!("Migrate (migration {})", shift.id),
        Command::Part(part) => {
            let step = match part.step {
                PartStep::Hold { .. } | PartStep::Prepare { .. } => "Prepare",
                PartStep::Decide { .. } | PartStep::Claim { .. } => "Decide",
                PartStep::Finish { decision: Decision::Forget, .. } => "Abort",
                PartStep::Finish { .. } | PartStep::Commit { .. } => "Commit",
                _ => "CleanUp",
            };
            format!("{step} ({})", transaction(part.id))
        }
        Command::System(_) => "Reconfigure".to_owned(),
        Command::Read(read) if read.validates.is_some() => "Validate".to_owned(),
        Command::Read(_) => "Read".to_owned(),
        other if other.is_read() => "Read".to_owned(),
        _ => "Write".to_owned(),
    }
}

const fn reply(replies: &[Reply]) -> &'static str {
    match replies {
        [Reply::Error(ReplyError::Elsewhere), ..] => "Reply (slot has moved)",
        [Reply::Error(ReplyError::Held), ..] => "Reply (key is locked)",
        _ => "Reply",
    }
}

fn migration_step(Shift { id, step }: &Shift<'_>, reply: &Reply) -> Option<(Topic, String)> {
    let (topic, action) = match (step, reply) {
        (ShiftStep::Open { .. }, Reply::Ok) => (Topic::Detail, "starts to import the slots"),
        (ShiftStep::Freeze { .. }, Reply::Ok) => (Topic::Detail, "stops serving the slots"),
        (ShiftStep::Freeze { .. }, Reply::Integer(_)) => {
            (Topic::Detail, "waits for a prepared transaction before it releases the slots")
        }
        (ShiftStep::Take, Reply::Ok) => (Topic::Protocol, "takes over the slots"),
        (ShiftStep::Thaw, Reply::Ok) => (Topic::Protocol, "aborts, and keeps the slots"),
        _ => return None,
    };
    Some((topic, format!("{action} of migration {id}")))
}

/// Whether an id has the marker that [`parallel_id`] puts before the slots.
fn is_parallel(id: &[u8]) -> bool {
    let marked = parallel_id(Default::default(), &[]);
    id.get(marked.len() - 1) == marked.last()
}

fn commit_step(part: &Part<'_>, reply: &Reply) -> Option<String> {
    let (name, step) = (transaction(part.id), &part.step);
    Some(match (step, reply) {
        (PartStep::Hold { .. } | PartStep::Prepare { .. }, Reply::Nil) => return None,
        (PartStep::Hold { .. } | PartStep::Prepare { .. }, _) => {
            format!("prepares {name} and locks its keys")
        }
        // In a parallel commit each shard has a record of its own.
        (PartStep::Decide { .. }, Reply::Integer(decided)) if is_parallel(part.id) => {
            if *decided == Decision::Forget as i64 {
                format!(
                    "closes its own record of {name} without a commit: the transaction is aborted \
                     only if no other shard has a commit record"
                )
            } else {
                format!("has a commit record of {name}, and one commit record decides for all")
            }
        }
        (PartStep::Decide { .. } | PartStep::Claim { .. }, Reply::Integer(decided)) => {
            let is_abort = *decided == Decision::Forget as i64;
            let decision = if is_abort { "abort" } else { "commit" };
            format!("records the decision on {name}: {decision}")
        }
        (PartStep::Commit { .. }, Reply::Transaction(_)) => {
            format!("records the decision on {name}, commits it and unlocks its keys")
        }
        (PartStep::Finish { decision, .. }, _) => match (decision, reply) {
            (Decision::Forget, _) => format!("aborts {name} and unlocks its keys"),
            (_, Reply::Nil) => format!("is told to commit {name}, which it has not prepared"),
            _ => format!("commits {name} and unlocks its keys"),
        },
        _ => return None,
    })
}
