//! Faults specific to the geo store: wrong wall clocks, lost disks, restored copies, regions that
//! never return, and regions that must not be admitted.

use core::time::Duration;

use geo::actors::{Operation, QueryMessage};
use geo_core::{Access, Session, Space, Vector};
use sim::replay::Topic;
use sim::{PlanStep, World};
use stdx::NodeId;

use crate::clients::Clients;
use crate::node::{LOG, Node, Start, members};
use crate::run::Task;
use crate::scenario::Scenario;

/// The kinds of [`sim::Fault::System`], in the order of their numbers.
pub(crate) const KINDS: [&str; 7] = [
    "clock-off",
    "clock-far-off",
    "clock-back",
    "disk-lost",
    "old-copy",
    "region-lost",
    "other-store",
];

/// The machine of a different store, and a key that only that store has.
pub(crate) const OTHER_STORE: NodeId = NodeId::new(8);
pub(crate) const OTHER_STORE_KEY: &[u8] = b"stranger";

pub(crate) const HOUR_MS: i64 = 3_600_000;

/// The second step of a fault.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FollowUp {
    /// Every 500 ms: notes the regions that have joined, and proves their directories.
    Observe,
    Restore(NodeId),
    Forget(NodeId),
    /// The other store is restarted with this store's addresses in `--join`.
    JoinWrongly,
}

/// The state of these faults within one run.
#[derive(Default)]
pub(crate) struct Disasters {
    /// Every region has loaded the store once, and has recorded all the others.
    is_formed: bool,
    /// A run loses one disk at most: a second could take the last replica of a write.
    has_lost: bool,
    copy: Vec<u8>,
}

impl Disasters {
    pub(crate) fn begin(
        &mut self,
        world: &mut World<Node, Task>,
        clients: &mut Clients,
        scenario: &Scenario,
        (step, kind, number): (PlanStep, u8, u64),
    ) {
        let all = members(world);
        let node = all[usize::try_from(number % all.len() as u64).expect("a few")];
        let draw = i64::try_from(number >> 32 & 0xffff).expect("16 bits");
        let may_lose = self.is_formed && !self.has_lost && all.len() > 1;
        match KINDS[usize::from(kind)] {
            "clock-off" => set_clock(world, node, draw % 8_000 - 4_000),
            "clock-far-off" => set_clock(world, node, HOUR_MS * (draw % 2)),
            "clock-back" if draw % 3 == 0 => set_clock(world, node, -HOUR_MS),
            "clock-back" => set_clock(world, node, -12_000 - draw),
            "disk-lost" if may_lose => {
                self.has_lost = true;
                lose(world, clients, node, &[]);
                // The first region of a store has no `--join`.
                if let Some(start) = world.config(node).filter(|_| draw % 3 > 0) {
                    start.joins.clear();
                }
                world.schedule(step.lasts / 4, Task::Start(node));
            }
            "old-copy" if may_lose => {
                self.has_lost = true;
                self.copy = world.disk(node).expect("it exists").read(LOG).1.to_vec();
                world.schedule(step.lasts, Task::FollowUp(FollowUp::Restore(node)));
            }
            "region-lost" if may_lose => {
                self.has_lost = true;
                lose(world, clients, node, &[]);
                world.config(node).expect("it exists").is_gone = true;
                world.schedule(step.lasts, Task::FollowUp(FollowUp::Forget(node)));
            }
            "other-store" if self.is_formed && world.config(OTHER_STORE).is_none() => {
                // Test stores often reuse the names of production regions.
                let name = if draw % 2 == 0 { node } else { OTHER_STORE };
                world.add_host(OTHER_STORE, Start::alone(name, scenario));
                world.schedule(Duration::ZERO, Task::Start(OTHER_STORE));
                world.schedule(Duration::from_secs(1), Task::FollowUp(FollowUp::JoinWrongly));
            }
            _ => {}
        }
    }

    pub(crate) fn advance(
        &mut self,
        world: &mut World<Node, Task>,
        clients: &mut Clients,
        follow_up: FollowUp,
        is_troubled: bool,
    ) {
        let again = match follow_up {
            FollowUp::Observe => {
                self.observe(world);
                true
            }
            FollowUp::Restore(node) => {
                if is_troubled {
                    lose(world, clients, node, &self.copy);
                    world.schedule(Duration::from_millis(10), Task::Start(node));
                }
                false
            }
            FollowUp::Forget(lost) => {
                // Repeated, because a crash can undo it. Regions may do it concurrently.
                for node in members(world) {
                    world.act(node, |node, context| node.forget(context, lost));
                }
                true
            }
            FollowUp::JoinWrongly => !join_wrongly(world),
        };
        if again {
            world.schedule(Duration::from_millis(500), Task::FollowUp(follow_up));
        }
    }

    fn observe(&mut self, world: &mut World<Node, Task>) {
        let mut is_formed = true;
        let all = members(world);
        for &node in &all {
            let seen = world.act(node, |node, context| (node.health(context), node.writer));
            let Some((health, writer)) = seen else {
                is_formed = false;
                continue;
            };
            is_formed &= health.status.is_confirmed && health.access == Access::Full;
            if is_formed && !self.is_formed {
                // Tables hold only what is durable.
                let tables = world.act(node, Node::tables).unwrap_or_default();
                let mut names = all.iter().map(|it| it.get().to_string());
                is_formed = names.all(|name| {
                    tables.iter().all(|it| it.row(Space::Region, name.as_bytes()).is_some())
                });
            }
            if health.status.is_confirmed && !health.status.peers.is_empty() {
                world.config(node).expect("it exists").proven_writer = Some(writer);
            }
        }
        self.is_formed |= is_formed;
    }
}

/// Kills a region and replaces its log.
fn lose(world: &mut World<Node, Task>, clients: &mut Clients, victim: NodeId, log: &[u8]) {
    let mut survives = Vector::default();
    for node in members(world).into_iter().filter(|node| *node != victim) {
        if let Some(health) = world.act(node, Node::health) {
            survives.join(&health.known);
        }
    }
    clients.on_loss(victim, &survives);
    world.crash(victim);
    world.narrate(Topic::Fault, Some(victim), || match log {
        [] => "loses its disk".to_owned(),
        _ => "has its disk replaced by an old copy".to_owned(),
    });
    world.config(victim).expect("it exists").proven_writer = None;
    let disk = world.disk(victim).expect("it exists");
    disk.wipe();
    disk.set_full(false);
    disk.replace(LOG, log).expect("the disk is empty");
    disk.sync_and_wait();
}

/// Gives the other store a key, and once that is durable restarts it with `--join`. True when done.
fn join_wrongly(world: &mut World<Node, Task>) -> bool {
    let has_key = world.act(OTHER_STORE, |node, context| {
        if node.health(context).status.keys > 0 {
            return true;
        }
        let put = Operation::Put(OTHER_STORE_KEY.into(), Some("0".into()));
        drop(node.ask(context, 0, Session::default(), vec![put], QueryMessage::Run));
        false
    });
    if has_key != Some(true) {
        return false;
    }
    let joins = members(world);
    let text = || "belongs to another store, and tries to join this one".to_owned();
    world.narrate(Topic::Fault, Some(OTHER_STORE), text);
    world.crash(OTHER_STORE);
    world.config(OTHER_STORE).expect("it exists").joins = joins;
    world.schedule(Duration::from_millis(10), Task::Start(OTHER_STORE));
    true
}

pub(crate) fn set_clock(world: &mut World<Node, Task>, node: NodeId, ahead_ms: i64) {
    if let Some(start) = world.config(node) {
        let before = core::mem::replace(&mut start.ahead_ms, ahead_ms);
        if before != ahead_ms {
            let text = || format!("has its wall clock set to an offset of {ahead_ms:+} ms");
            world.narrate(Topic::Fault, Some(node), text);
        }
    }
    // A region that is down or paused reads it when it continues.
    let _set = world.act(node, |process, _| process.set_clock(ahead_ms));
}
