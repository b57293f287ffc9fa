//! A sharded bank in which a user acts.

use core::future::poll_fn;
use core::ops::RangeInclusive;
use core::pin::pin;
use core::task::Poll;
use std::sync::PoisonError;

use kv_core::{Batch, Command, Reply, hash_slot};
use shard_core::CONTROLLER;
use sim::replay::{Event, Operation, Replay, Status, Topic};
use sim::sandbox::{Control, Interactive, Sandbox, forward_ms};
use sim::{Liveness, Violation};
use stdx::{GroupId, Instant, NodeId};

use crate::bank::{balances, booking, transaction};
use crate::controls::{group_of, node};
use crate::coordinator::Router;
use crate::group::{Reach, Server};
use crate::runs::{TRANSACTION_FAULT_DURATION, bank_settings};
use crate::settings::Settings;
use crate::story::ShardScenario;
use crate::swarm::{PROPERTY, Swarm};
use crate::world::{World, nodes, servers_of};
use crate::{Shared, lock};

const ACCOUNTS: [&str; 5] = ["a", "b", "c", "d", "e"];

struct Bank {
    scenario: ShardScenario,
    world: Shared,
    shards: u64,
}

impl Interactive for Swarm {
    fn sizes(&self) -> (RangeInclusive<u32>, &'static str) {
        (2..=6, "shards")
    }

    fn requests(&self) -> &'static [&'static str] {
        &["transfer a b 5", "audit", "move a shard1"]
    }

    fn record_sized(&self, seed: u64, size: u32) -> sim::Run {
        ShardScenario::new(seed, Settings { groups: size.into(), ..bank_settings(None) })
            .record(PROPERTY, |scenario| scenario.run(TRANSACTION_FAULT_DURATION))
    }

    fn open(&self, seed: u64, size: u32) -> Box<dyn Sandbox> {
        let shards = u64::from(size);
        let mut scenario =
            ShardScenario::new(seed, Settings { groups: shards + 1, ..Settings::QUIET });
        let world = scenario.shared();
        lock(&world).controls.router = Some(GroupId::new(shards + 1));
        lock(&world).record();
        scenario.begin_change(Server { group: CONTROLLER, replica: 0 }, move |first| {
            (2..=shards).try_fold(first.clone(), |it, id| it.join(GroupId::new(id), nodes()).ok())
        });
        Box::new(Bank { scenario, world, shards })
    }
}

impl Sandbox for Bank {
    fn setup(&self) -> String {
        format!(
            "{} shards hold the accounts a to e, which start at 0. The node that gets a request \
             coordinates it. A fault applies to all three replicas of a shard.",
            self.shards
        )
    }

    fn run_until(&mut self, until: Instant) -> Result<(), Violation> {
        {
            let world = &mut *lock(&self.world);
            world.replay.cuts(world.now, &world.controls.cuts);
        }
        while lock(&self.world).now.after(self.scenario.step_duration()) <= until {
            self.scenario.step().map_err(|detail| Violation::new(PROPERTY, detail))?;
        }
        Ok(())
    }

    fn inject(&mut self, control: Control) -> Result<(), String> {
        let world = &mut *lock(&self.world);
        match control {
            Control::Crash(id) => set_liveness(world, id, Liveness::Down, "crashes"),
            Control::Start(id) => set_liveness(world, id, Liveness::Up, "restarts"),
            Control::Pause(id) => set_liveness(world, id, Liveness::Paused, "is paused"),
            Control::Resume(id) => set_liveness(world, id, Liveness::Up, "resumes"),
            Control::Cut(one, other) => world.controls.cuts.extend([(one, other), (other, one)]),
            Control::Heal(one, other) => {
                world.controls.cuts.retain(|it| ![(one, other), (other, one)].contains(it));
            }
            Control::Drop(link, nth) => world.controls.drops.add(link, nth),
            Control::Clock(id, step_ms) => {
                let group = group_of(id);
                *world.controls.clocks_ahead_ms.entry(group).or_default() += forward_ms(step_ms)?;
                let text = || format!("sees its clock jump ahead by {step_ms} ms");
                world.narrate(Topic::Fault, group, text);
            }
        }
        Ok(())
    }

    fn request(&mut self, id: NodeId, words: &[&str]) -> Option<()> {
        let server = Server { group: group_of(id), replica: 0 };
        let account = |name: &str| ACCOUNTS.contains(&name).then(|| name.to_owned());
        let mut batch = Batch::new();
        match *words {
            ["transfer", from, to, amount] => {
                let amount = i64::from(amount.parse::<u32>().ok()?);
                batch.push(&booking(&[(account(from)?, -amount), (account(to)?, amount)]));
            }
            ["audit"] => {
                let reads = ACCOUNTS.map(|key| Command::Get { key: key.as_bytes() });
                batch.push(&transaction(reads.into()));
            }
            ["move", key, shard] => {
                let slot = hash_slot(account(key)?.as_bytes());
                let shard = (1..=self.shards).find(|it| format!("shard{it}") == shard)?;
                self.scenario.begin_change(server, move |latest| {
                    latest.assign(&[slot].into_iter().collect(), GroupId::new(shard)).ok()
                });
                return Some(());
            }
            _ => return None,
        }
        let request = words.join(" ");
        self.scenario.add_client(|world| call(world, server, batch, request));
        Some(())
    }

    fn finish(&mut self) -> Result<String, Violation> {
        Ok("No slot ever had two owners, and no audit saw half of a transfer.".to_owned())
    }

    fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay)) {
        // A task that panicked has poisoned the lock.
        let world = &mut *self.world.lock().unwrap_or_else(PoisonError::into_inner);
        visit(world.now, &mut world.replay);
    }
}

fn set_liveness(world: &mut World, id: NodeId, liveness: Liveness, predicate: &str) {
    let reach = match liveness {
        Liveness::Up => Reach::All,
        Liveness::Paused => Reach::Nobody,
        Liveness::Down => Reach::Down,
    };
    // One sentence replaces those about each replica.
    let (group, replay) = (group_of(id), core::mem::take(&mut world.replay));
    servers_of(group).for_each(|server| world.set_reach(server, reach));
    if world.controls.router == Some(group) {
        // A router has no election to show.
        world.group(group).lead(0);
    }
    world.replay = replay;
    world.narrate(Topic::Fault, group, || predicate.to_owned());
    world.replay.push(world.now, Event::Liveness(id, liveness));
    world.record_view(group);
}

/// Routes a transfer or an audit once, and records its outcome.
async fn call(world: Shared, server: Server, batch: Batch, request: String) {
    let router = Router::new(&world, server);
    let called = lock(&world).now;
    let mut routing = pin!(router.run(&batch));
    let reply = poll_fn(|context| {
        let is_paused = lock(&world).replica(server).reach == Reach::Nobody;
        if is_paused { Poll::Pending } else { routing.as_mut().poll(context) }
    });
    let reply = reply.await;
    let world = &mut *lock(&world);
    let (reply, status) = match (reply.as_ref().and_then(balances), reply) {
        (Some(balances), _) => {
            if balances.iter().sum::<i64>() != 0 {
                world.violation = Some(format!("the accounts must total 0, but are {balances:?}"));
            }
            (format!("{balances:?}"), Status::Ok)
        }
        (_, Some(Reply::Error(error))) => (format!("refused: {error}"), Status::Failed),
        (_, Some(_)) => ("ok".to_owned(), Status::Ok),
        (_, None) => ("no reply".to_owned(), Status::Unknown),
    };
    let (client, node) = ("client 1".to_owned(), Some(node(server.group)));
    let operation = || Operation { client, node, called, request, reply, status };
    world.replay.operation(world.now, operation);
}
