//! A Raft group that a script directs, with checkers for the consequences of a bug.
//!
//! The checkers of `raft-sim` stop a run at the first broken rule. These let it continue until the
//! damage is visible: two leaders, diverging replicas, or a wrong reply.

use core::convert::Infallible;
use core::time::Duration;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use raft_planted::{
    Config, Entry, LogBase, Membership, MembershipChange, PlantedBug, Raft, ReadToken, RoleKind,
};
use sim::linear::{self, Call, Found, Operation, Outcome};
use sim::replay::{self, Status, Topic};
use sim::scenario::catch;
use sim::{Delay, DiskOptions, NetworkOptions, Recording, Run, Violation, World, WorldOptions};
use stdx::{Instant, LogIndex, NodeId, Term};

use super::replica::{Machine, Replica, describe};

/// The delay of every message, and the duration of an fsync.
const LATENCY_MS: u64 = 20;
const FSYNC_MS: u64 = 10;

/// The time that a candidate gets, which suffices for a second attempt.
pub(super) const ELECTION_MS: u64 = 900;

/// The timeout of a client.
const REPLY_MS: u64 = 300;

/// Far more than the few operations of a script need.
const STATES_MAX: u64 = 10_000;

pub(super) type Step<T = ()> = Result<T, Violation>;

pub(super) const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

pub(super) const fn node(number: u64) -> NodeId {
    NodeId::new(number)
}

/// The group that a script runs on.
#[derive(Debug)]
pub(super) struct Cast {
    pub(super) voters: u64,
    pub(super) spares: u64,
    /// The missing safeguard, unless `adjust` removes one.
    pub(super) bug: Option<PlantedBug>,
    /// Adjusts the machine with the given number. The flag is set if the safeguard is in place.
    pub(super) adjust: fn(u64, &mut Machine, bool),
}

impl Cast {
    pub(super) const fn of(voters: u64, bug: PlantedBug) -> Self {
        Self { voters, spares: 0, bug: Some(bug), adjust: |_, _, _| {} }
    }

    /// Runs a script without the safeguard, then with it. `held` is the verdict of a correct run.
    pub(super) fn perform(&self, held: &str, script: fn(&mut Stage) -> Step) -> [Run; 2] {
        [false, true].map(|is_guarded| {
            let mut stage = Stage::new(self, is_guarded);
            let verdict = catch(|| script(&mut stage)).map(|()| held.to_owned());
            Run {
                setup: self.setup(),
                replay: stage.world.take_replay(),
                ended: stage.world.now(),
                verdict,
            }
        })
    }

    pub(super) fn setup(&self) -> String {
        format!(
            "{} Raft voters replicate one register, x. A message takes {LATENCY_MS} ms, an fsync \
             {FSYNC_MS} ms.",
            self.voters
        )
    }

    fn machine(&self, number: u64, is_guarded: bool) -> Machine {
        let voters = (1..=self.voters).filter(|_| number <= self.voters);
        let mut machine = Machine {
            config: Config {
                election_timeout_min: ms(300),
                election_timeout_max: ms(310),
                heartbeat_interval: ms(100),
                lease: None,
                disk_probe_interval: None,
                planted: self.bug.filter(|_| !is_guarded),
                ..Config::default()
            },
            base: LogBase {
                membership: Arc::new(Membership::of_voters(voters.map(node))),
                ..LogBase::default()
            },
            verifies_checksums: true,
            disk: Rc::default(),
        };
        (self.adjust)(number, &mut machine, is_guarded);
        machine
    }
}

/// A running group. Nodes are named by their numbers.
pub(super) struct Stage {
    pub(super) world: World<Replica, Infallible>,
    leaders: BTreeMap<Term, NodeId>,
    /// The first entry that was applied at each index, and its node.
    applied: BTreeMap<LogIndex, (Entry, NodeId)>,
    calls: Vec<Call>,
}

impl Stage {
    pub(super) fn new(cast: &Cast, is_guarded: bool) -> Self {
        let (min, max) = (ms(LATENCY_MS), ms(LATENCY_MS));
        let options = WorldOptions {
            network: NetworkOptions {
                delay: Delay::Uniform { min, max },
                ..NetworkOptions::RELIABLE
            },
            disk: DiskOptions {
                sync_min: ms(FSYNC_MS),
                sync_mean: Duration::ZERO,
                ..DiskOptions::QUICK
            },
            drift_ppm_max: 0,
            recording: Recording::Off,
        };
        let mut world = World::new(0, options);
        for number in 1..=cast.voters + cast.spares {
            world.add_host(node(number), cast.machine(number, is_guarded));
            world.start(node(number)).expect("its settings are valid");
        }
        world.record();
        Self { world, leaders: BTreeMap::new(), applied: BTreeMap::new(), calls: Vec::new() }
    }

    pub(super) fn say(&mut self, text: &str) {
        self.world.narrate(Topic::Story, None, || text.to_owned());
    }

    /// A running node.
    pub(super) fn replica(&self, number: u64) -> &Replica {
        let replica = self.world.process(node(number));
        replica.expect("the script names a running node")
    }

    pub(super) fn raft(&self, number: u64) -> &Raft {
        &self.replica(number).raft
    }

    /// Connects the nodes of each side, and isolates all others.
    pub(super) fn partition(&mut self, sides: &[&[u64]]) {
        let side = |side: &&[u64]| side.iter().copied().map(node).collect::<Vec<_>>();
        let sides: Vec<_> = sides.iter().map(side).collect();
        let sides: Vec<_> = sides.iter().map(Vec::as_slice).collect();
        let all: Vec<_> = self.world.hosts().collect();
        self.world.network_mut().partition(&sides, &all);
    }

    pub(super) fn crash(&mut self, number: u64) {
        self.world.crash(node(number));
    }

    pub(super) fn restart(&mut self, number: u64) {
        let started = self.world.start(node(number));
        started.expect("its settings are valid");
    }

    /// Keeps a node's fsyncs from completing for a while.
    pub(super) fn stall(&mut self, number: u64, millis: u64) {
        let until = self.world.now().after(ms(millis));
        let disk = self.world.disk(node(number));
        disk.expect("the script names a node").stall(until);
        let text = || format!("has a slow disk: no fsync completes for {millis} ms");
        self.world.narrate(Topic::Fault, Some(node(number)), text);
    }

    pub(super) fn wait(&mut self, millis: u64) -> Step {
        self.until(millis, &|_| false).map(drop)
    }

    /// Runs until a condition holds, and returns false if it does not in time.
    pub(super) fn until(&mut self, millis: u64, holds: &dyn Fn(&Self) -> bool) -> Step<bool> {
        let deadline = self.world.now().after(ms(millis));
        while !holds(self) {
            if self.world.step(deadline).is_none() {
                return Ok(false);
            }
            self.check()?;
        }
        Ok(true)
    }

    /// Lets a node's election timer run until it has a role, and returns false if it never does.
    pub(super) fn campaign(&mut self, number: u64, role: RoleKind) -> Step<bool> {
        let id = node(number);
        self.world.act(id, |it, _| it.may_campaign = true);
        let has_role = self.until(ELECTION_MS, &|stage| stage.raft(number).role() == role);
        self.world.act(id, |it, _| it.may_campaign = false);
        has_role
    }

    /// Returns as soon as the node leads, or false if it cannot win.
    pub(super) fn elect(&mut self, number: u64) -> Step<bool> {
        let is_elected = self.campaign(number, RoleKind::Leader)?;
        if !is_elected {
            let text = || "cannot get the votes of a quorum".to_owned();
            self.world.narrate(Topic::Protocol, Some(node(number)), text);
        }
        Ok(is_elected)
    }

    /// Gives a node's core an input.
    pub(super) fn input<R>(
        &mut self,
        number: u64,
        input: impl FnOnce(&mut Raft, Instant) -> R,
    ) -> R {
        let result = self.world.act(node(number), |replica, context| {
            let result = input(&mut replica.raft, context.now);
            replica.settle(context);
            result
        });
        result.expect("the script names a running node")
    }

    pub(super) fn change(&mut self, number: u64, change: &MembershipChange) {
        if let Err(error) = self.input(number, |raft, now| raft.propose_membership(now, change)) {
            let text = || format!("refuses the change: {error}");
            self.world.narrate(Topic::Protocol, Some(node(number)), text);
        }
    }

    /// Writes x, and returns as soon as the node has replied, or after a timeout.
    pub(super) fn put(&mut self, number: u64, value: &'static str) -> Step {
        self.put_while(number, value, |_| Ok(()))
    }

    /// As `put`, but runs a part of the script while the write is in flight.
    pub(super) fn put_while(
        &mut self,
        number: u64,
        value: &'static str,
        meanwhile: fn(&mut Self) -> Step,
    ) -> Step {
        let (called, value) = (self.world.now(), Bytes::from(value));
        let outcome = match self.input(number, |raft, now| raft.propose(now, value.clone())) {
            Err(_) => None,
            Ok(proposed) => {
                meanwhile(self)?;
                let is_it = |it: &Entry| (it.index, it.term) == (proposed.index, proposed.term);
                let is_applied = |stage: &Self| stage.replica(number).applied.iter().any(is_it);
                let is_applied = self.until(REPLY_MS, &is_applied)?;
                Some(if is_applied { Outcome::Done } else { Outcome::Unknown })
            }
        };
        self.finish(number, called, Operation::Put(value), outcome)
    }

    /// Reads x: under the node's lease, or else by `ReadIndex`.
    pub(super) fn get(&mut self, number: u64) -> Step {
        let (called, token) = (self.world.now(), ReadToken(self.world.now().as_nanos()));
        let mut outcome = None;
        if (self.input(number, |raft, now| raft.read_index(now, token))).is_ok() {
            self.until(REPLY_MS, &|stage| stage.replica(number).reads.contains_key(&token.0))?;
            outcome =
                self.replica(number).reads.get(&token.0).cloned().unwrap_or(Some(Outcome::Unknown));
        }
        self.finish(number, called, Operation::Get, outcome)
    }

    /// Records an operation, which was refused if it has no outcome, and checks the history.
    fn finish(
        &mut self,
        number: u64,
        called: Instant,
        operation: Operation,
        outcome: Option<Outcome>,
    ) -> Step {
        let reply = self.record(number, called, &operation, outcome.as_ref());
        let Some(outcome) = outcome else {
            return Ok(());
        };
        // The one client waits for each reply, so its calls are in sequence even within an instant.
        let moment = Instant::from_nanos(self.calls.len() as u64);
        self.calls.push(Call { client: 0, operation, outcome, called: moment, returned: moment });
        check_history(&self.calls, number, &reply)
    }

    /// Adds an operation to the replay, and returns the text of its reply.
    pub(super) fn record(
        &mut self,
        number: u64,
        called: Instant,
        operation: &Operation,
        outcome: Option<&Outcome>,
    ) -> String {
        let (reply, status) = match outcome {
            None => ("refused".to_owned(), Status::Failed),
            Some(it @ Outcome::Unknown) => (it.describe(), Status::Unknown),
            Some(it) => (it.describe(), Status::Ok),
        };
        self.world.record_operation(|| replay::Operation {
            client: "client 1".to_owned(),
            node: Some(node(number)),
            called,
            request: operation.describe("x"),
            reply: reply.clone(),
            status,
        });
        reply
    }

    pub(super) fn check(&mut self) -> Step {
        for (id, replica) in self.world.processes() {
            let term = replica.raft.term();
            if replica.raft.role() == RoleKind::Leader {
                let first = *self.leaders.entry(term).or_insert(id);
                if first != id {
                    let detail = format!("{first} and {id} both lead term {}", term.get());
                    return Err(Violation::new("election safety", detail));
                }
            }
            for entry in &replica.applied {
                let first = self.applied.entry(entry.index);
                let (first, other) = first.or_insert_with(|| (entry.clone(), id));
                if first != entry {
                    let detail = format!(
                        "at index {}, {other} applied {} and {id} applies {}",
                        entry.index.get(),
                        describe(first),
                        describe(entry)
                    );
                    return Err(Violation::new("state machine safety", detail));
                }
            }
        }
        Ok(())
    }
}

/// Checks a history, after the node `number` has given its latest `reply`.
pub(super) fn check_history(calls: &[Call], number: u64, reply: &str) -> Step {
    let Found::Counterexample(found) = linear::search(calls, STATES_MAX, u64::MAX) else {
        return Ok(());
    };
    let expected = linear::quote(found.value.as_ref());
    let detail = format!("n{number} returned {reply} after {expected} was acknowledged");
    Err(Violation::new("linearizability", detail))
}
