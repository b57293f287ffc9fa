//! A scripted run in which a key is deleted while one region is partitioned.
//!
//! The fault is in the simulated disk, not in the region's code: a compaction purges a tombstone
//! too early.

use core::time::Duration;

use bytes::Bytes;
use geo::actors::{Answer, Operation, QueryMessage};
use geo_core::{Change, Record, Session, Space};
use sim::replay::Topic;
use sim::scenario::catch;
use sim::{Delay, NetworkOptions, Plan, Violation, World};
use stdx::NodeId;

use crate::narration;
use crate::node::{LOG, Node, frame, records};
use crate::run::{Run, Task};
use crate::scenario::Scenario;

const KEY: &[u8] = b"x";
const FIRST: NodeId = NodeId::new(1);
const SECOND: NodeId = NodeId::new(2);

/// The time that a client waits for its reply.
const REPLY_WAIT: Duration = Duration::from_millis(200);

/// The treatment of tombstones by a compaction.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Tombstones {
    /// They stay until every region has acknowledged them, as in production.
    Kept,
    /// They are purged after a grace period, with every trace of the key.
    Purged,
}

/// Deletes a key during a partition, heals it, and checks that the key stays deleted.
#[must_use]
pub fn delete_during_partition(tombstones: Tombstones) -> sim::Run {
    let latency = Duration::from_millis(60);
    let scenario = Scenario {
        regions: 2,
        actors: 1,
        clients: 0,
        network: NetworkOptions {
            delay: Delay::Uniform { min: latency, max: latency },
            ..NetworkOptions::RELIABLE
        },
        plan: Plan::default(),
        ..Scenario::draw(0)
    };
    let mut run = Run::new(&scenario);
    run.world.record();
    let verdict = catch(|| run.delete_during_partition(tombstones));
    sim::Run {
        setup: "Two regions, 60 ms apart. Each accepts writes; the last writer wins.".to_owned(),
        replay: run.world.take_replay(),
        ended: run.world.now(),
        verdict,
    }
}

impl Run<'_> {
    fn delete_during_partition(&mut self, tombstones: Tombstones) -> Result<String, Violation> {
        self.add_regions();
        self.wait(3)?;
        self.say("A client writes x in region 2, which replicates it.");
        self.call(SECOND, &Operation::Put(KEY.into(), Some("1".into())))?;
        self.wait(1)?;
        self.world.network_mut().cut(FIRST, SECOND);
        self.say("The client deletes x in region 1, which records a tombstone.");
        self.call(FIRST, &Operation::Put(KEY.into(), None))?;
        self.wait(2)?;
        if tombstones == Tombstones::Purged {
            self.say("The grace period ends. A compaction in region 1 purges x and its tombstone.");
            purge(&mut self.world, FIRST, &[KEY.into()]);
            self.world.schedule(REPLY_WAIT, Task::Start(FIRST));
        } else {
            self.say("Region 2 has not acknowledged the tombstone, so region 1 keeps it.");
        }
        self.wait(1)?;
        self.world.network_mut().heal();
        self.say("The regions exchange the changes that the other one lacks.");
        self.wait(6)?;
        for region in [FIRST, SECOND] {
            if self.call(region, &Operation::Get(KEY.into()))? != Answer::Value(None) {
                let detail = format!("x was deleted, but region {} returns it", region.get());
                return Err(Violation::new("deleted keys stay deleted", detail));
            }
        }
        Ok("The tombstone reached region 2, and x is deleted in both regions.".to_owned())
    }

    fn say(&mut self, text: &str) {
        self.world.narrate(Topic::Story, None, || text.to_owned());
    }

    fn wait(&mut self, seconds: u64) -> Result<(), Violation> {
        self.step_until(self.world.now().after(Duration::from_secs(seconds)), false)
    }

    fn call(&mut self, region: NodeId, operation: &Operation) -> Result<Answer, Violation> {
        let (called, session) = (self.world.now(), Session::default());
        let answers = self.world.act(region, |node, context| {
            let serve = |batch| QueryMessage::Serve(batch, None);
            node.ask(context, 0, session, vec![operation.clone()], serve)
        });
        self.step_until(called.after(REPLY_WAIT), false)?;
        let answers = answers.and_then(|mut it| it.try_recv().ok());
        let describe = || narration::operation(0, (region, called), operation, answers.as_ref());
        self.world.record_operation(describe);
        match answers {
            Some(Ok((mut answers, _))) => Ok(answers.remove(0)),
            other => Err(Violation::new("regions answer", format!("{other:?}"))),
        }
    }
}

/// Stops a region, and rewrites its log as if these keys had never been written or deleted.
pub(crate) fn purge(world: &mut World<Node, Task>, region: NodeId, names: &[Bytes]) {
    world.crash(region);
    let disk = world.disk(region).expect("it exists");
    let (mut logged, _) = records(disk.read(LOG).1);
    let is_purged = |it: &Change| it.key.space == Space::Value && names.contains(&it.key.name);
    let changes = logged.iter().flat_map(|record| record.changes.iter().chain(&record.repairs));
    let writers =
        Vec::from_iter(changes.filter(|it| is_purged(it)).map(|it| it.entry.stamp.origin));
    for record in &mut logged {
        record.changes.retain(|change| !is_purged(change));
        record.repairs.retain(|change| !is_purged(change));
        let known = record.known.iter();
        record.known = known.filter(|(it, _)| !writers.contains(it)).collect();
    }
    let encoded: Vec<Bytes> = logged.iter().map(Record::encode).collect();
    let log: Vec<u8> = encoded.iter().flat_map(|record| frame(record)).collect();
    disk.replace(LOG, &log).expect("the disk has room");
    disk.sync_and_wait();
}
