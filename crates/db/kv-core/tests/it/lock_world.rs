//! Locks in the world of `wrong_clocks`: holders pause and die, messages are delayed, leaders
//! change, clocks jump, and nodes install snapshots. Each holder reads a counter, pauses, and
//! writes the increment: if mutual exclusion fails, an increment is lost.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::BytesMut;
use kv_core::planted::PlantedBug;
use kv_core::{
    Batch, Claimant, Command, Fence, Fenced, LockCommand, Passed, Planted, Put, Recorded,
    Recording, Reply, StateMachine, Turn,
};
use stdx::Prng;

use crate::table::MapTable;
use crate::wrong_clocks::World;

const LOCK: &[u8] = b"counter";
const CLIENTS: usize = 5;
/// How much earlier than true time a lock may expire, or how much later a waiter may get it: drift,
/// simulation steps, and one message delay per election.
const SLACK_MS: u64 = 500;

/// The checker: a state machine that applies every entry immediately.
struct Judge {
    machine: StateMachine,
    table: MapTable,
    changes: Recording,
    applied: usize,
    /// The last count written, and its fencing token.
    last: (u64, u64),
    /// When the current holder's lease ends, in true time.
    promised_until_ms: u64,
    /// Each waiter's ticket number, wait deadline and time to live.
    tickets: BTreeMap<Vec<u8>, (u64, u64, u64)>,
    next_ticket: u64,
    last_ticket: u64,
    counted: u64,
    refused: u64,
}

#[derive(Clone, Copy, Debug)]
enum Ask {
    Acquire { ttl_ms: u64, until_ms: u64 },
    Write { token: u64, count: u64 },
    Release { token: u64 },
}

/// A client request in flight.
#[derive(Debug)]
struct Message {
    arrival_ms: u64,
    owner: Vec<u8>,
    ask: Ask,
}

#[derive(Clone, Copy, Debug)]
enum Phase {
    Idle,
    Waits { until_ms: u64 },
    Holds { token: u64, count: u64 },
}

#[derive(Debug)]
struct Client {
    owner: Vec<u8>,
    phase: Phase,
    frozen_until_ms: u64,
}

impl Judge {
    fn new(bug: Option<PlantedBug>) -> Self {
        let mut machine = StateMachine::default();
        machine.plant(Planted { bug });
        Self {
            machine,
            table: MapTable::default(),
            changes: Recording::default(),
            applied: 0,
            last: (0, 0),
            promised_until_ms: 0,
            tickets: BTreeMap::new(),
            next_ticket: 1,
            last_ticket: 0,
            counted: 0,
            refused: 0,
        }
    }

    /// Applies the new log entries, and returns the last command's reply.
    fn apply(&mut self, now_ms: u64, log: &[BytesMut]) -> Result<Option<Reply>, String> {
        let mut replies = Vec::new();
        for payload in &log[self.applied..] {
            let mut table = Recorded { table: &mut self.table, changes: &mut self.changes };
            self.machine.apply_entry(&mut table, payload, Some(&mut replies)).unwrap();
            for passed in self.changes.take_passed() {
                self.passed(now_ms, &passed)?;
            }
        }
        self.applied = log.len();
        Ok(replies.pop())
    }

    /// The lock has passed to a waiter.
    fn passed(&mut self, now_ms: u64, passed: &Passed) -> Result<(), String> {
        let (number, until_ms, ttl_ms) = self.tickets[&*passed.owner];
        if now_ms > until_ms + SLACK_MS {
            return Err(format!("{passed:?} at {now_ms} ms, wanted until {until_ms}"));
        }
        if number < self.last_ticket {
            return Err(format!("ticket {number} came after {}", self.last_ticket));
        }
        self.last_ticket = number;
        self.granted(now_ms, ttl_ms)
    }

    fn granted(&mut self, now_ms: u64, ttl_ms: u64) -> Result<(), String> {
        if now_ms + SLACK_MS < self.promised_until_ms {
            let until_ms = self.promised_until_ms;
            return Err(format!("given away at {now_ms} ms, promised until {until_ms}"));
        }
        self.promised_until_ms = now_ms + ttl_ms;
        Ok(())
    }

    /// Delivers a message.
    fn hear(&mut self, world: &mut World, message: &Message) -> Result<(), String> {
        let now_ms = world.now_ms;
        // First apply the earlier log entries.
        self.apply(now_ms, &world.log)?;
        let (name, owner) = (LOCK, &*message.owner);
        let value;
        let command = match message.ask {
            Ask::Acquire { ttl_ms, until_ms } => Command::Lock(LockCommand::Acquire {
                name,
                owner,
                ttl_ms,
                wait_ms: until_ms.saturating_sub(now_ms),
            }),
            Ask::Write { token, count } => {
                value = count.to_string();
                let command = Command::Put(Put::new(b"n", value.as_bytes()));
                let fence = Fence { name, token };
                Command::Fenced(Box::new(Fenced { fence, command }))
            }
            Ask::Release { token } => {
                let who = Claimant::Token(token);
                Command::Lock(LockCommand::Release { name, who })
            }
        };
        let mut batch = Batch::new();
        batch.push(&command);
        let before = world.log.len();
        world.propose(&batch);
        if world.log.len() == before {
            // There is no leader: the message is lost.
            return Ok(());
        }
        if let (Ask::Release { token }, Some(held)) = (message.ask, self.machine.lock(name))
            && held.token == token
        {
            // The next waiter may get the lock at once.
            self.promised_until_ms = 0;
        }
        let had = matches!(self.machine.turn(name, owner), Turn::Holds(_));
        let reply = self.apply(now_ms, &world.log)?.expect("it was committed");
        match (message.ask, reply) {
            (Ask::Acquire { ttl_ms, .. }, Reply::Version(_)) if !had => {
                self.granted(now_ms, ttl_ms)?;
            }
            (Ask::Acquire { ttl_ms, until_ms }, Reply::Integer(_)) => {
                let number = self.next_ticket;
                self.next_ticket += 1;
                let ticket = (number, until_ms, ttl_ms);
                self.tickets.insert(owner.to_vec(), ticket);
            }
            (Ask::Write { token, count }, Reply::Ok) => {
                let (last, last_token) = self.last;
                if token < last_token || count != last + 1 {
                    return Err(format!(
                        "{count} was written under {token} after {last} under {last_token}"
                    ));
                }
                self.last = (count, token);
                self.counted += 1;
            }
            (Ask::Write { .. }, Reply::Error(_)) => self.refused += 1,
            _ => {}
        }
        Ok(())
    }
}

impl Client {
    /// Returns the client's next messages, unless it is paused.
    fn act(&mut self, now_ms: u64, prng: &mut Prng, judge: &Judge) -> Vec<Message> {
        if now_ms < self.frozen_until_ms {
            return Vec::new();
        }
        if prng.chance(1, 60) {
            self.frozen_until_ms = now_ms + prng.below(8_000);
        }
        let (wait_ms, ttl_ms) = (prng.below(6_000), 1_000 + prng.below(2_000));
        // Most messages are fast; some are delayed for seconds.
        let mut message = |ask, after_ms: u64| {
            let delay_ms = if prng.chance(1, 10) { prng.below(6_000) } else { prng.below(40) };
            Message { arrival_ms: now_ms + after_ms + delay_ms, owner: self.owner.clone(), ask }
        };
        match self.phase {
            Phase::Idle => {
                let until_ms = now_ms + wait_ms;
                self.phase = Phase::Waits { until_ms };
                vec![message(Ask::Acquire { ttl_ms, until_ms }, 0)]
            }
            Phase::Waits { until_ms } => {
                if let Turn::Holds(token) = judge.machine.turn(LOCK, &self.owner) {
                    let count = judge.last.0 + 1;
                    self.phase = Phase::Holds { token, count };
                } else if now_ms > until_ms + 1_000 {
                    self.leave();
                }
                Vec::new()
            }
            Phase::Holds { token, count } => {
                // Some crash without releasing the lock.
                let mut sent = vec![message(Ask::Write { token, count }, 0)];
                if count % 4 != 0 {
                    sent.push(message(Ask::Release { token }, 50));
                }
                self.leave();
                sent
            }
        }
    }

    /// Restarts as a new owner.
    fn leave(&mut self) {
        self.phase = Phase::Idle;
        self.owner.push(b'+');
        if self.owner.len() > 200 {
            self.owner.truncate(1);
            self.owner.push(b'-');
        }
    }
}

/// Runs one simulation. Returns the number of accepted writes and of fenced-off writes.
fn live(seed: u64, bug: Option<PlantedBug>) -> Result<(u64, u64), String> {
    let mut world = World::new(seed, 3);
    let mut prng = Prng::from_seed(!seed);
    let mut judge = Judge::new(bug);
    let mut clients: Vec<Client> = (0..CLIENTS)
        .map(|at| Client {
            owner: vec![b'a' + u8::try_from(at).unwrap()],
            phase: Phase::Idle,
            frozen_until_ms: 0,
        })
        .collect();
    let mut messages: Vec<Message> = Vec::new();
    let mut result = Ok(());
    world.run(Duration::from_secs(90), |world| {
        if result.is_err() {
            return;
        }
        let at = world.pick();
        match prng.below(200) {
            0..3 => world.leap_clock(at),
            3..6 => world.elect(),
            6..8 if world.up() == 3 => world.stop(at),
            8..30 if !world.is_up(at) => world.start(at),
            30..36 => world.install_snapshot(at),
            _ => {}
        }
        let now_ms = world.now_ms;
        for client in &mut clients {
            messages.extend(client.act(now_ms, &mut prng, &judge));
        }
        let due: Vec<_> = messages.extract_if(.., |message| message.arrival_ms <= now_ms).collect();
        result = due
            .iter()
            .try_for_each(|message| judge.hear(world, message))
            .and_then(|()| judge.apply(now_ms, &world.log).map(drop));
    });
    result?;
    if bug.is_none() {
        judge.apply(world.now_ms, &world.log)?;
        world.assert_agreement(&judge.machine, &judge.table);
    }
    Ok((judge.counted, judge.refused))
}

#[test]
fn holders_never_get_in_each_others_way() {
    let (mut counted, mut refused) = (0, 0);
    for seed in 0..40 {
        let outcome = live(seed, None);
        let (more, late) = outcome.unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        counted += more;
        refused += late;
    }
    // The runs must make progress, and must exercise fencing.
    assert!(counted > 1_000, "{counted} were counted");
    assert!(refused > 100, "{refused} came too late");
}

/// Each bug must be found within the given number of seeds.
#[test]
fn planted_bugs_are_found() {
    for (bug, seeds) in [(PlantedBug::OldTokensPass, 5), (PlantedBug::LateWaiters, 5)] {
        let found = (0..seeds).find(|seed| live(*seed, Some(bug)).is_err());
        assert!(found.is_some(), "{bug:?} was not found in {seeds} seeds");
    }
}
