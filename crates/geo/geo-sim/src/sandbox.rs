//! Regions in which a user acts.

use core::ops::RangeInclusive;

use bytes::Bytes;
use geo::actors::{Answer, Answers, Operation, QueryMessage};
use geo_core::{Session, Space, Stamp};
use sim::replay::{Replay, Topic};
use sim::sandbox::{Control, Interactive, NETWORK, Sandbox};
use sim::{Violation, World};
use stdx::{Instant, NodeId};
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;

use crate::checks::disagreement;
use crate::clients::ACCOUNT;
use crate::disasters::set_clock;
use crate::narration;
use crate::node::Node;
use crate::resurrection::{Tombstones, purge};
use crate::run::{Run, Task};
use crate::scenario::Scenario;
use crate::swarm::{Swarm, record};

struct Regions {
    world: World<Node, Task>,
    pending: Vec<Request>,
    /// All deposits that were requested, less the spending that was acknowledged.
    coins_max: i128,
    /// What the request `compact` does, if there is one.
    compaction: Option<Tombstones>,
    /// The tombstones that compactions have found.
    deleted: Vec<(NodeId, Bytes, Stamp)>,
}

struct Request {
    sent: (NodeId, Instant),
    operation: Operation,
    answers: Receiver<Answers>,
}

impl Interactive for Swarm {
    fn sizes(&self) -> (RangeInclusive<u32>, &'static str) {
        (1..=6, "regions")
    }

    fn requests(&self) -> &'static [&'static str] {
        &["put x 1", "get x", "delete x", "add hits 1", "count hits", "deposit 10", "spend 5"]
    }

    fn record_sized(&self, seed: u64, size: u32) -> sim::Run {
        record(&Scenario { regions: size.into(), ..Scenario::draw(seed) })
    }

    fn open(&self, seed: u64, size: u32) -> Box<dyn Sandbox> {
        Box::new(Regions::new(seed, size, None))
    }
}

/// Starts two regions that also take the request `compact`, and checks that no key comes back
/// whose tombstone a compaction has found.
#[must_use]
pub fn open_with_compaction(tombstones: Tombstones) -> Box<dyn Sandbox> {
    Box::new(Regions::new(0, 2, Some(tombstones)))
}

impl Regions {
    fn new(seed: u64, size: u32, compaction: Option<Tombstones>) -> Self {
        let scenario =
            Scenario { regions: size.into(), actors: 1, network: NETWORK, ..Scenario::draw(seed) };
        let mut run = Run::new(&scenario);
        run.world.record();
        run.add_regions();
        let mut world = run.world;
        for region in world.hosts().collect::<Vec<_>>() {
            world.start(region).expect("its disk is empty");
        }
        Self { world, pending: Vec::new(), coins_max: 0, compaction, deleted: Vec::new() }
    }

    fn compact(&mut self, region: NodeId) -> Option<()> {
        let compaction = self.compaction?;
        let logged = self.world.process(region)?.logged.as_ref()?;
        let rows = logged.table.rows(Space::Value, b"", None);
        let rows = rows.filter(|row| row.value.is_none() && !logged.collected.covers(row.stamp));
        let found = Vec::from_iter(rows.map(|row| (Bytes::copy_from_slice(row.name), row.stamp)));
        let names = Vec::from_iter(found.iter().map(|(name, _)| name.clone()));
        let text = match compaction {
            _ if found.is_empty() => "compacts its log, which has no tombstone",
            Tombstones::Kept => "compacts its log, and keeps its tombstones",
            Tombstones::Purged => "compacts its log, and purges its tombstones with their keys",
        };
        self.world.narrate(Topic::Story, Some(region), || text.to_owned());
        if compaction == Tombstones::Purged && !found.is_empty() {
            purge(&mut self.world, region, &names);
            self.world.start(region).expect("its log is whole");
        }
        self.deleted.extend(found.into_iter().map(|(name, stamp)| (region, name, stamp)));
        Some(())
    }

    fn check_deleted(&self) -> Result<(), Violation> {
        for (region, name, deleted) in &self.deleted {
            let logged = self.world.process(*region).and_then(|node| node.logged.as_ref());
            let row = logged.and_then(|it| it.table.row(Space::Value, name));
            if row.is_some_and(|row| row.value.is_some() && row.stamp < *deleted) {
                let (name, region) = (name.escape_ascii(), region.get());
                let detail = format!("{name} was deleted, but region {region} has it again");
                return Err(Violation::new("deleted keys stay deleted", detail));
            }
        }
        Ok(())
    }

    fn collect_replies(&mut self) -> Result<(), Violation> {
        self.pending.retain_mut(|Request { sent, operation, answers }| {
            let answers = match answers.try_recv() {
                Err(TryRecvError::Empty) => return true,
                ended => ended.ok(),
            };
            let mut described = narration::operation(0, *sent, operation, answers.as_ref());
            match (operation, answers.and_then(|it| it.ok()?.0.pop())) {
                (Operation::Spend(_, amount, _), Some(_)) => self.coins_max -= i128::from(*amount),
                (_, Some(Answer::Number(number))) => described.reply = number.to_string(),
                _ => {}
            }
            self.world.record_operation(|| described);
            false
        });
        if self.coins_max < 0 {
            let detail = format!("{} more were spent than deposited", -self.coins_max);
            return Err(Violation::new("no coin is spent twice", detail));
        }
        Ok(())
    }

    fn step_clock(&mut self, region: NodeId, step_ms: i64) {
        let ahead_ms = self.world.config(region).expect("it exists").ahead_ms;
        set_clock(&mut self.world, region, ahead_ms + step_ms);
    }
}

impl Sandbox for Regions {
    fn setup(&self) -> String {
        let regions = self.world.hosts().count();
        format!("Regions: {regions}. Each accepts writes, and stamps them with its own clock.")
    }

    fn run_until(&mut self, until: Instant) -> Result<(), Violation> {
        self.collect_replies()?;
        while self.world.step(until).is_some() {
            self.collect_replies()?;
            self.check_deleted()?;
        }
        Ok(())
    }

    fn inject(&mut self, control: Control) -> Result<(), String> {
        match control {
            Control::Clock(region, step_ms) => self.step_clock(region, step_ms),
            Control::Resume(region) => {
                self.world.resume(region);
                // Its clock may have been stepped during the pause.
                self.step_clock(region, 0);
            }
            _ => self.world.inject(control)?,
        }
        Ok(())
    }

    fn request(&mut self, region: NodeId, words: &[&str]) -> Option<()> {
        let bytes = |word: &str| Bytes::from(word.to_owned());
        let operation = match *words {
            ["compact"] => return self.compact(region),
            ["get", key] => Operation::Get(bytes(key)),
            ["put", key, value] => Operation::Put(bytes(key), Some(bytes(value))),
            ["delete", key] => Operation::Put(bytes(key), None),
            ["add", key, amount] => Operation::Add(bytes(key), amount.parse().ok()?),
            ["count", key] => Operation::Count(bytes(key)),
            ["deposit", amount] => Operation::Deposit(ACCOUNT.into(), amount.parse().ok()?),
            ["spend", amount] => Operation::Spend(ACCOUNT.into(), amount.parse().ok()?, true),
            _ => return None,
        };
        if let Operation::Deposit(_, amount) = operation {
            self.coins_max += i128::from(amount);
        }
        let answers = self.world.act(region, |node, context| {
            let serve = |batch| QueryMessage::Serve(batch, None);
            node.ask(context, 0, Session::default(), vec![operation.clone()], serve)
        })?;
        self.pending.push(Request { sent: (region, self.world.now()), operation, answers });
        Some(())
    }

    fn finish(&mut self) -> Result<String, Violation> {
        self.pending.iter_mut().for_each(|it| it.answers.close());
        self.collect_replies()?;
        let state = disagreement(&mut self.world).map_or("converged", |_| "not converged yet");
        let held =
            self.compaction.map_or("No coin was spent twice", |_| "No deleted key came back");
        Ok(format!("{held}. At the end, the regions have {state}."))
    }

    fn with_replay(&mut self, visit: &mut dyn FnMut(Instant, &mut Replay)) {
        self.world.with_replay(visit);
    }
}
