//! A bounded sweep: no command can tell that expired records are still stored.

use bytes::BytesMut;
use kv_core::collections::{Op, is_reserved};
use kv_core::machine::{Sweep, has_prepared_matching};
use kv_core::overlay::OptimisticCommand;
use kv_core::shards::{Decision, PartStep, ShiftStep};
use kv_core::{
    Change, Command, Deadline, ExpireCondition, Expiry, ListQuery, Once, Part, Planted, Put,
    Recorded, Recording, Reply, RequestName, Restore, RestoreStep, Shift, SlotSet, Transaction,
    begin_payload,
};
use stdx::Prng;

use crate::calls::{Replica, call, filled, random_line};

const KEYS: [&[u8]; 7] = [b"h", b"l", b"s", b"z", b"x", b"b", b"absent"];

/// A replica whose entries sweep at most `budget` records.
struct Sweeper {
    replica: Replica,
    budget: usize,
    expired: Vec<Vec<u8>>,
}

impl Sweeper {
    fn new(start: &Replica, budget: usize) -> Self {
        Self { replica: Replica(start.0.clone(), start.1.clone()), budget, expired: Vec::new() }
    }

    fn apply(&mut self, after_ms: u64, command: &Command<'_>) -> Reply {
        let Replica(machine, table) = &mut self.replica;
        let (mut entry, mut replies) = (BytesMut::new(), Vec::new());
        begin_payload(&mut entry, machine.now_ms() + after_ms);
        command.encode(&mut entry);
        let (changes, sweep) = (&mut Recording::default(), Sweep::at_most(self.budget));
        let table = &mut Recorded { table, changes };
        (machine.apply_entry_with(table, &entry, sweep, Some(&mut replies))).unwrap();
        for change in Change::all(&changes.take()) {
            if let Change::Expired { key, .. } = change {
                self.expired.push(key.to_vec());
            }
        }
        replies.remove(0)
    }

    fn part(&mut self, after_ms: u64, step: PartStep<'_>) -> Reply {
        self.apply(after_ms, &Command::Part(Box::new(Part { id: b"t", step })))
    }

    fn stores(&self, key: &[u8]) -> bool {
        self.replica.1.0.contains_key(key)
    }

    fn shows(&self, key: &[u8]) -> bool {
        let Replica(machine, table) = &self.replica;
        table.0.get(key).is_some_and(|it| !machine.hides(key, it.0))
    }

    /// Deletes all keys, and checks that no hidden record outlives them.
    fn finish(mut self) -> Vec<Vec<u8>> {
        self.budget = usize::MAX;
        self.apply(0, &Command::Tick);
        let keys: Vec<_> = self.replica.1.0.keys().cloned().collect();
        let keys = keys.iter().map(|it| &it[..]).filter(|it| !is_reserved(it));
        let keys = keys.collect();
        self.apply(0, &Command::Delete { keys });
        (0..3).for_each(|_| assert_eq!(self.apply(100, &Command::Tick), Reply::Ok));
        assert_eq!(self.replica.1.0.len(), 0);
        self.expired.sort();
        self.expired
    }
}

const fn expire(key: &[u8], after_ms: i64) -> Command<'_> {
    Command::Expire { key, deadline: Deadline::After(after_ms), condition: ExpireCondition::Always }
}

fn transaction(then: Vec<Command<'_>>) -> Box<Transaction<'_>> {
    Box::new(Transaction { then, ..Transaction::default() })
}

fn random_command<'a>(prng: &mut Prng, line: &'a str) -> Command<'a> {
    let [key, target] = [(); 2].map(|()| *prng.choose(&KEYS).unwrap());
    let after_ms = i64::try_from(1 + prng.index(9)).unwrap();
    match prng.index(14) {
        0..3 => expire(key, after_ms),
        3 => Command::Put(Put {
            expiry: [Expiry::Keep, Expiry::Set(Deadline::After(after_ms))][prng.index(2)],
            ..Put::new(key, b"1")
        }),
        4 => Command::Persist { key },
        5 => Command::Rename { source: key, target, only_if_absent: prng.chance(1, 2) },
        6 => Command::Once(Box::new(Once {
            name: RequestName { bytes: b"token", sequence: 0, previous: None, keep_ms: 20 },
            command: Command::Increment { key, by: 1 },
        })),
        7 => Command::Transaction(transaction(vec![Command::Get { key }, call(line)])),
        8 => call(["hpexpire h 3 FIELDS 2 m1 m2", "hset h m1 1 m2 2"][prng.index(2)]),
        9 => call(["sort s BY * GET * ALPHA", "sadd s b absent"][prng.index(2)]),
        _ => call(line),
    }
}

#[test]
fn replies_and_expiry_events_are_those_of_a_full_sweep() {
    let (starts, ops) = ([filled(2), filled(200)], Op::all().collect::<Vec<_>>());
    let mut with_backlog = 0;
    for seed in 0..400 {
        let mut prng = Prng::from_seed(seed);
        let start = prng.choose(&starts).unwrap();
        let mut full = Sweeper::new(start, usize::MAX);
        let mut bounded = Sweeper::new(start, prng.index(2));
        for _ in 0..60 {
            let op = prng.choose(&ops).unwrap();
            let line = random_line(&mut prng, op);
            let (command, after_ms) = (random_command(&mut prng, &line), prng.index(4) as u64);
            assert_eq!(
                bounded.apply(after_ms, &command),
                full.apply(after_ms, &command),
                "seed {seed}: {command:?}"
            );
            let is_left = |key: &&[u8]| bounded.stores(key) && !full.stores(key);
            with_backlog += usize::from(KEYS.iter().any(is_left));
        }
        assert_eq!(bounded.finish(), full.finish(), "seed {seed}");
    }
    assert!(with_backlog > 2_000, "{with_backlog}");
}

/// The set `s` has pages, and expires a millisecond from now.
fn expiring_set() -> Sweeper {
    let mut sweeper = Sweeper::new(&filled(200), 0);
    assert_eq!(sweeper.apply(0, &expire(b"s", 1)), Reply::Integer(1));
    sweeper
}

#[test]
fn postponed_keys_and_fields_keep_their_versions_until_the_time_is_over() {
    let mut sweeper = Sweeper::new(&filled(200), usize::MAX);
    for command in [expire(b"s", 5), expire(b"l", 500), call("hpexpire h 5 FIELDS 1 m1")] {
        sweeper.apply(0, &command);
    }
    let later = sweeper.replica.1.0[&b"l"[..]].0;
    let (keys, for_ms) = (KEYS.to_vec(), 100);
    let postpone = Command::Optimistic(OptimisticCommand::Postpone { keys, for_ms });
    sweeper.apply(0, &postpone);
    let before = sweeper.replica.1.clone();
    sweeper.apply(for_ms - 1, &Command::Tick);
    assert!(sweeper.replica.1 == before);
    sweeper.apply(1, &Command::Tick);
    let [hash, list] = [b"h", b"l"].map(|key| sweeper.replica.1.0[&key[..]].0);
    assert!(list == later && hash != before.0[&b"h"[..]].0);
    // No series of postponements keeps the key alive.
    (0..10).for_each(|_| assert_eq!(sweeper.apply(50, &postpone), Reply::Ok));
    assert!(!sweeper.stores(b"s"));
}

#[test]
fn a_migration_expires_the_backlog_and_a_count_or_a_listing_does_not() {
    let step = ShiftStep::Freeze { slots: SlotSet::all() };
    for (command, is_left) in [
        (Command::Count, true),
        (Command::List(ListQuery::new(b"", None, 9)), true),
        (Command::Shift(Box::new(Shift { id: 1, step })), false),
    ] {
        let mut sweeper = expiring_set();
        sweeper.apply(1, &command);
        assert_eq!(sweeper.stores(b"s"), is_left, "{command:?}");
    }
}

#[test]
fn a_lock_postpones_the_expiry_of_a_collection_only_if_it_came_first() {
    let persist = || transaction(vec![Command::Persist { key: b"s" }]);
    let prepare = |slots, part| PartStep::Prepare { decider: 0, slots, request: b"", part };
    for (locked_after_ms, survives) in [(0, true), (1, false)] {
        for slots in [SlotSet::default(), SlotSet::all()] {
            let mut sweeper = expiring_set();
            sweeper.part(locked_after_ms, prepare(slots, persist()));
            let commit = PartStep::Finish { slot: 0, decision: Decision::Then, keep_ms: 1 };
            sweeper.part(5, commit);
            assert_eq!(sweeper.stores(b"s"), survives);
            sweeper.finish();
        }
        // The sweep reaches a key that the holder of the slot lock did not name.
        let mut sweeper = expiring_set();
        let nothing = transaction(Vec::new());
        sweeper.part(locked_after_ms, prepare(SlotSet::all(), nothing));
        sweeper.apply(5, &Command::Tick);
        assert_eq!(sweeper.shows(b"s"), survives);
        sweeper.budget = 1;
        sweeper.apply(0, &Command::Tick);
        assert_eq!(sweeper.stores(b"s"), survives);
    }
}

#[test]
fn a_cross_shard_read_frees_no_backlog_and_sees_the_keys_that_it_locked_in_time() {
    let mut sweeper = expiring_set();
    sweeper.apply(0, &Command::Put(Put::new(b"other", b"")));
    sweeper.apply(0, &expire(b"other", 1));
    let hold = |id: &'static [u8], slots, read| {
        let part = transaction(vec![read]);
        let step = PartStep::Prepare { decider: 0, slots, request: b"", part };
        Command::Part(Box::new(Part { id, step }))
    };
    sweeper.apply(0, &hold(b"key", SlotSet::default(), call("scard s")));
    assert!(!has_prepared_matching(&sweeper.replica.0));
    let keys = hold(b"t", SlotSet::all(), Command::Keys { pattern: b"*" });
    sweeper.apply(5, &keys);
    assert!(has_prepared_matching(&sweeper.replica.0) && !kv_core::cost::is_bounded(&keys));
    assert!(sweeper.shows(b"s") && !sweeper.shows(b"other"));
    let release = PartStep::Finish { slot: 0, decision: Decision::Forget, keep_ms: 1 };
    sweeper.part(0, release);
    assert!(sweeper.stores(b"other"));
}

#[test]
fn a_key_that_had_expired_at_a_backup_is_not_revived_by_the_restore() {
    let mut source = expiring_set();
    source.apply(1, &Command::Tick);
    let (mut state, records) = (BytesMut::new(), source.replica.1.encode(Planted::default()));
    source.replica.0.encode(&mut state);
    let count = source.replica.1.0.len() as u64;
    let mut copy = Sweeper::new(&Replica::default(), 9);
    for step in [
        RestoreStep::Begin { state: &state },
        RestoreStep::Records { records: &records },
        RestoreStep::End { count },
    ] {
        assert_eq!(copy.apply(10, &Command::Restore(Restore { id: 1, step })), Reply::Ok);
    }
    assert!(copy.shows(b"l") && !copy.shows(b"s"));
    assert_eq!(copy.apply(0, &Command::Persist { key: b"s" }), Reply::Integer(0));
}
