//! A flush or swap that moves its records lazily cannot be told from one that does so at once.

use std::collections::{BTreeMap, BTreeSet};

use engine::{Engine, FjallEngine, MemoryEngine, Options};
use kv_core::batch::Rules;
use kv_core::collections::{Call, Op};
use kv_core::database::qualify;
use kv_core::{
    Batch, Command, DatabaseCommand, Deadline, ExpireCondition, ListQuery, Reply, ReplyError,
};
use stdx::{ByteSize, Prng};

use crate::expiry::apply_under;
use crate::snapshots::bytes_of;
use crate::workload::temporary;

/// The names that commands use. The others only keep the sweep busy.
const ACTIVE: u64 = 12;

fn key(database: u8, number: u64) -> Vec<u8> {
    // Half of the keys share a slot, so that steps end within it.
    let tag = if number.is_multiple_of(2) { "{t}" } else { "" };
    qualify(database, format!("{number}{tag}").as_bytes()).to_vec()
}

fn call<'a>(name: &str, args: &[&'a [u8]]) -> Command<'a> {
    Command::Call(Call::new(Op::named(name), args.iter().copied(), 0))
}

fn random_entry(prng: &mut Prng, round: u64) -> Batch {
    let (mut batch, database) = (Batch::new(), |prng: &mut Prng| [0_u8, 1, 2][prng.index(3)]);
    if round.is_multiple_of(4) {
        let filled = database(prng);
        (ACTIVE..2_500).for_each(|it| batch.put(&key(filled, it), &round.to_le_bytes()));
        for _ in 0..=prng.below(3) {
            batch.push(&Command::Database(match prng.below(3) {
                0 => DatabaseCommand::Flush(filled),
                _ => DatabaseCommand::Swap(filled, database(prng)),
            }));
        }
    }
    for _ in 0..prng.below(24) {
        let [key, other] = &[(); 2].map(|()| key(database(prng), prng.below(ACTIVE)));
        let (field, after) = ([b'a' + database(prng)], Deadline::After(25));
        let commands = match prng.below(11) {
            0 => vec![Command::Put(kv_core::Put::new(key, b"1"))],
            1 => vec![Command::Increment { key, by: 1 }],
            2 => vec![Command::Expire { key, deadline: after, condition: ExpireCondition::Always }],
            3 => vec![Command::Rename { source: key, target: other, only_if_absent: false }],
            4 => vec![Command::Get { key }, call("hgetall", &[other])],
            5 => vec![Command::Count, Command::Database(DatabaseCommand::Count(database(prng)))],
            7 if round % 4 < 2 => vec![Command::Database(match prng.below(4) {
                0 => DatabaseCommand::Flush(database(prng)),
                _ => DatabaseCommand::Swap(database(prng), database(prng)),
            })],
            6 => vec![call("hset", &[key, &field, &[7; 1_500]]); 2],
            _ => vec![
                call("hset", &[key, &field, &[8; 1_500], b"z", b"1"]),
                call("hpexpire", &[key, b"35", b"FIELDS", b"1", &field]),
            ],
        };
        commands.iter().for_each(|it| batch.push(it));
    }
    batch
}

/// Everything that a client can see, except versions.
fn observe(engine: &dyn Engine) -> Vec<String> {
    let view = engine.view();
    let mut keys = view.keys(usize::MAX, &|_| true).unwrap();
    keys.sort();
    let (mut scanned, mut cursor) = (BTreeSet::new(), None);
    while cursor != Some(0) {
        let page = view.scan(cursor.unwrap_or(0), 2_000, &|_| true).unwrap();
        scanned.extend(page.keys);
        cursor = Some(page.cursor);
    }
    assert!(scanned.iter().eq(&keys));
    let page = view.list(&ListQuery::new(b"", Some(&key(1, 3)), 20)).unwrap();
    let listed: Vec<_> = page.items.iter().map(|it| (&it.key, &it.value)).collect();
    let counts = (view.len(), view.database_sizes().unwrap()[0], kv_core::digest(&keys.concat()));
    let mut seen = vec![format!("{counts:?} {listed:?} {}", page.more)];
    for key in &active_keys() {
        let replies = [Command::Get { key }, call("hkeys", &[key])].map(|it| view.answer(&it));
        let deadline = view.meta(key).unwrap().map(|it| it.expires_ms);
        seen.push(format!("{} {replies:?} {deadline:?}", key.escape_ascii()));
    }
    seen
}

fn active_keys() -> Vec<Vec<u8>> {
    (0..3).flat_map(|database| (0..2 * ACTIVE).map(move |it| key(database, it))).collect()
}

#[test]
fn lazy_flushes_and_swaps_equal_eager_ones_across_restarts_and_evictions() {
    let (dir, mut prng) = (temporary(), Prng::from_seed(1));
    let options = Options { memory_bytes_max: ByteSize::bytes(256 << 10), ..Options::default() };
    let mut engine = FjallEngine::open(dir.path(), options).unwrap();
    let (eager, replica) = (MemoryEngine::new(), MemoryEngine::new());
    let (mut versions, mut lazy_rounds) = (BTreeMap::<_, (u64, String)>::new(), 0);
    for round in 0..48 {
        let batch = if round < 40 { random_entry(&mut prng, round) } else { Batch::new() };
        let expected = apply_under(Rules::LazyIndex, &eager, 10 * round, &batch);
        assert!(apply_under(Rules::NEWEST, &replica, 10 * round, &batch) == expected, "{round}");
        assert!(apply_under(Rules::NEWEST, &engine, 10 * round, &batch) == expected, "{round}");
        if round % 9 == 4 {
            engine.persist().unwrap();
            drop(engine);
            engine = FjallEngine::open(dir.path(), options).unwrap();
        }
        assert_eq!(engine.view().machine().remap(), replica.view().machine().remap(), "{round}");
        lazy_rounds += usize::from(engine.view().machine().remap().is_some());
        let seen = observe(&engine);
        seen.iter().zip(observe(&eager)).for_each(|(a, b)| assert_eq!(*a, b, "{round}"));
        for (key, state) in active_keys().into_iter().zip(&seen[1..]) {
            let Some(meta) = engine.view().meta(&key).unwrap() else { continue };
            let now = (meta.version, state.clone());
            assert!(versions.insert(key, now.clone()).is_none_or(|it| it.0 < now.0 || it == now));
        }
    }
    assert!(lazy_rounds >= 15 && engine.view().machine().remap().is_none(), "{lazy_rounds}");
    assert!(bytes_of(&engine) == bytes_of(&replica));
    assert_eq!(replica.stats().resident_keys, eager.stats().resident_keys, "no page has leaked");
}

#[test]
fn only_the_33rd_command_waits_until_little_of_a_large_swap_is_left() {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), Options::default()).unwrap();
    let (mut swap, mut flush) = (Batch::new(), Batch::new());
    (0..53_000).for_each(|it| swap.put(&key(0, 2 * it + 1), b""));
    swap.push(&Command::Database(DatabaseCommand::Swap(0, 1)));
    flush.push(&Command::Database(DatabaseCommand::Flush(0)));
    (0..31).for_each(|_| swap.append(&flush));
    assert!(apply_under(Rules::NEWEST, &engine, 1, &swap).iter().all(|it| *it == Reply::Ok));
    assert_eq!(engine.next_deadline(), Some(1), "an idle leader proposes ticks");
    let held = [Reply::Error(ReplyError::Held)];
    let refusals = (0..50).take_while(|_| {
        apply_under(Rules::NEWEST, &engine, 1, &Batch::new());
        apply_under(Rules::NEWEST, &engine, 1, &flush) == held
    });
    assert!((2..10).contains(&refusals.count()));
    assert_eq!(engine.view().database_sizes().unwrap()[0][..2], [0, 53_000]);
}
