//! `NOLOOP` against the state machine, with changes that arrive at any time after their write.

use std::collections::VecDeque;

use kv_core::collections::{Call, Op};
use kv_core::{
    Batch, Change, Command, Condition, Deadline, Expiry, MapTable, Put, Recorded, Recording, Reply,
    StateMachine,
};
use push_core::OwnWrites;
use stdx::Prng;

const KEY: &[u8] = b"key";

fn any_write(random: &mut Prng) -> Command<'static> {
    let call = |op: &'static Op, args: &[&'static [u8]]| {
        Command::Call(Call::new(op, [KEY].iter().chain(args).copied(), 0))
    };
    let put = Put::new(KEY, b"1");
    match random.below(12) {
        0 => Command::Put(put),
        1 => Command::Put(Put { condition: Condition::IfAbsent, ..put }),
        2 => Command::Put(Put { expiry: Expiry::Set(Deadline::At(-1)), ..put }),
        3 => Command::Increment { key: KEY, by: 0 },
        4 => call(Op::named("hset"), &[b"field", b"1"]),
        5 => call(Op::named("hincrby"), &[b"field", b"0"]),
        6 => call(Op::named("sadd"), &[b"member"]),
        7 => call(Op::named("zadd"), &[b"1", b"member"]),
        8 => call(Op::named("hdel"), &[b"field"]),
        9 => Command::GetDelete { key: KEY },
        _ => Command::Delete { keys: vec![KEY] },
    }
}

#[derive(Default)]
struct World {
    machine: StateMachine,
    table: MapTable,
    own: OwnWrites,
    /// The changes that have not arrived; true for those of the other client.
    feed: VecDeque<bool>,
    /// A change by the other client has arrived, and no invalidation since.
    is_stale: bool,
    invalidations: usize,
}

impl World {
    fn write(&mut self, command: &Command<'_>, is_other: bool) -> Reply {
        let (table, changes) = (&mut self.table, &mut Recording::default());
        let recorded = &mut Recorded { table, changes };
        let Ok(reply) = self.machine.execute(recorded, command, true);
        let changes = changes.take();
        self.feed.extend(Change::all(&changes).map(|_| is_other));
        reply
    }

    fn deliver(&mut self, count: usize) {
        for is_other in self.feed.drain(..count.min(self.feed.len())) {
            let is_withheld = self.own.withholds(KEY, true);
            self.is_stale = (self.is_stale || is_other) && is_withheld;
            self.invalidations += usize::from(!is_withheld);
        }
    }

    fn own_write(&mut self, command: &Command<'_>, meanwhile: impl FnOnce(&mut Self)) {
        let mut batch = Batch::new();
        batch.push(command);
        self.own.begin(&batch);
        let reply = self.write(command, false);
        meanwhile(self);
        let invalid = self.own.end(&batch, &[reply]);
        self.is_stale &= invalid.is_empty();
        self.invalidations += invalid.len();
    }
}

#[test]
fn another_clients_change_is_never_withheld_for_good() {
    for seed in 0..2_000 {
        let (random, mut world) = (&mut Prng::from_seed(seed), World::default());
        for _ in 0..=random.below(8) {
            let interfere = |world: &mut World, random: &mut Prng| {
                if random.chance(1, 3) {
                    world.write(&any_write(random), true);
                }
                world.deliver(random.index(3));
            };
            interfere(&mut world, random);
            world.own_write(&any_write(random), |world| interfere(world, random));
        }
        world.deliver(usize::MAX);
        assert!(!world.is_stale && world.own.is_empty(), "seed {seed}");
    }
}

#[test]
fn an_own_change_is_withheld_before_and_after_its_reply() {
    let (mut world, put) = (World::default(), Command::Put(Put::new(KEY, b"1")));
    for early in [0, 1] {
        world.own_write(&put, |world| world.deliver(early));
        world.deliver(1);
    }
    assert_eq!(world.invalidations, 0);
}
