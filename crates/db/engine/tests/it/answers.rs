//! Saved replies of idempotent requests are ordinary records, however recently they were written.

use std::collections::BTreeMap;

use bytes::BytesMut;
use engine::{Bookmark, Engine, FjallEngine, MemoryEngine, Options};
use kv_core::layout::take_record;
use kv_core::once::answer_key;
use kv_core::{Command, Once, Put, RequestName, SlotSet, begin_payload, hash_slot};
use stdx::{ByteSize, Prng, Term};

use crate::snapshots::bytes_of;
use crate::workload::temporary;

/// Session requests, some retried or late, and an occasional user write to the key of a saved
/// reply.
fn payload(prng: &mut Prng, step: u64, (sessions, keep_ms): (u64, u64)) -> BytesMut {
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 1 + step);
    for _ in 0..200 {
        let [key, other] = [(); 2].map(|()| format!("key-{}", prng.below(8)).into_bytes());
        let session = prng.below(sessions).to_le_bytes();
        let name = RequestName {
            bytes: &session,
            sequence: step + prng.below(3),
            previous: Some(hash_slot(&other)),
            keep_ms: 1 + prng.below(keep_ms),
        };
        let taken = answer_key(hash_slot(&key), &session);
        let command = Command::Increment { key: &key, by: 1 };
        let command = match prng.below(20_000) {
            0 => Command::Clear,
            1..10 => Command::Put(Put::new(&taken, b"mine")),
            10..20 => Command::Delete { keys: vec![&taken] },
            _ => Command::Once(Box::new(Once { name, command })),
        };
        command.encode(&mut payload);
    }
    payload
}

fn exported(engine: &dyn Engine) -> BTreeMap<Vec<u8>, Vec<u8>> {
    let slots: SlotSet = "0-9000".parse().unwrap();
    let (mut all, mut next) = (BTreeMap::new(), Some(Bookmark::default()));
    while let Some(cursor) = next {
        let piece = engine.view().export(&slots, &cursor, 20_000).unwrap();
        let mut records = &piece.records[..];
        while let Some((key, stored)) = take_record(&mut records) {
            all.insert(key.to_vec(), stored.to_vec());
        }
        next = piece.next;
    }
    let (_, gone) = engine.view().export_keys(all.keys().map(Vec::as_slice)).unwrap();
    assert!(gone.is_empty(), "{gone:?}");
    all
}

#[test]
fn both_engines_keep_the_same_answers() {
    for (seed, sessions) in [(0, (20, 30)), (1, (20, 9_000)), (2, (9_000, 90_000)), (3, (300, 90))]
    {
        let dir = temporary();
        let options = Options {
            photo_bytes_max: ByteSize::mib(seed % 2),
            memory_bytes_max: ByteSize::bytes(if seed == 3 { 2_000 } else { 1 << 30 }),
            ..Options::default()
        };
        let (real, model) = (FjallEngine::open(dir.path(), options).unwrap(), MemoryEngine::new());
        let both: [&dyn Engine; 2] = [&real, &model];
        let mut prng = Prng::from_seed(seed);
        for step in 1..=100 {
            let payload = payload(&mut prng, step, sessions);
            let [ours, theirs] = both.map(|engine| {
                let mut replies = Vec::new();
                engine
                    .apply(engine.applied().next(), Term::new(1), &payload, Some(&mut replies))
                    .unwrap();
                let stats = engine.stats();
                (replies, stats.keys, stats.expiring_keys, stats.data_bytes)
            });
            assert_eq!(ours, theirs, "seed {seed}, step {step}");
            let [ours, theirs] = both.map(|it| it.next_deadline().unwrap_or(u64::MAX));
            assert!(ours <= theirs, "nothing expires unnoticed");
            if step % 25 == 0 {
                assert!(exported(&real) == exported(&model), "seed {seed}, step {step}");
                assert!(bytes_of(&real) == bytes_of(&model), "seed {seed}, step {step}");
                real.checkpoint().unwrap();
            }
        }
    }
}
