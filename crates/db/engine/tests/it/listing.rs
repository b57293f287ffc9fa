//! Listings through the key index equal those of the model, also when keys are created and deleted
//! during the index build, and when most records are only on disk.

use std::collections::BTreeSet;
use std::path::Path;

use bytes::BytesMut;
use engine::{Engine, FjallEngine, MemoryEngine, Options, Preparation};
use kv_core::{
    Batch, Command, Deadline, Expiry, ListQuery, Put, Reply, RequestName, ShardRead, SlotSet,
    Transaction, View, begin_payload, hash_slot,
};
use stdx::{ByteSize, Prng, Term};

use crate::expiry;
use crate::workload::temporary;

const KEYS: u64 = 12_000;

fn key(number: u64) -> Vec<u8> {
    format!("key:{number}").into_bytes()
}

fn apply(engines: [&dyn Engine; 2], batch: &Batch) {
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 1);
    payload.extend_from_slice(batch.bytes());
    for engine in engines {
        let index = engine.applied().next();
        engine.apply(index, Term::new(1), &payload, None).unwrap();
    }
}

/// Creates and deletes some keys, and saves a reply, which no listing may show.
fn churn(prng: &mut Prng) -> Batch {
    let mut batch = Batch::new();
    for _ in 0..40 {
        batch.put(&key(prng.below(2 * KEYS)), b"new");
        let deleted = key(prng.below(2 * KEYS));
        batch.push(&Command::Delete { keys: vec![&deleted] });
    }
    let name = RequestName {
        bytes: &prng.next_u64().to_le_bytes(),
        sequence: 0,
        previous: None,
        keep_ms: 1_000,
    };
    let mut request = Batch::new();
    request.push(&Command::Put(Put::new(b"named", b"")));
    batch.push_once(name, &request);
    batch
}

const SMALL: ByteSize = ByteSize::bytes(100_000);

/// An engine with [`KEYS`] checkpointed keys, and its model.
fn loaded(dir: &Path, memory_bytes_max: ByteSize) -> (FjallEngine, MemoryEngine) {
    let options = Options { memory_bytes_max, ..Options::default() };
    let real = FjallEngine::open(dir, options).unwrap();
    let model = MemoryEngine::new();
    let mut batch = Batch::new();
    (0..KEYS).for_each(|number| batch.put(&key(number), b"old"));
    apply([&real, &model], &batch);
    real.checkpoint().unwrap();
    (real, model)
}

fn prepared(engine: &FjallEngine, command: &Command<'_>) -> Option<Preparation> {
    let mut preparation = engine.view().prepare([command])?;
    while !preparation.step().unwrap() {}
    Some(preparation)
}

fn batch_of(command: &Command<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(command);
    batch
}

/// Sorts the listings within a reply, and removes what differs between engines.
fn normalize(reply: &mut Reply) {
    match reply {
        Reply::Listing(page) => page.items.sort_by(|one, other| one.key.cmp(&other.key)),
        Reply::Transaction(done) => {
            if let [Reply::Version(_), stamp, ..] = &mut done.replies[..] {
                *stamp = Reply::Nil;
            }
            done.replies.iter_mut().for_each(normalize);
        }
        _ => {}
    }
}

#[test]
fn the_index_gives_the_pages_of_a_scan() {
    for memory in [ByteSize::mib(64), SMALL] {
        let (dir, mut prng) = (temporary(), Prng::from_seed(memory.get()));
        let (real, model) = loaded(dir.path(), memory);
        // Tombstones in memory hide keys on disk.
        apply([&real, &model], &churn(&mut prng));
        let all = ListQuery::new(b"", None, usize::MAX);
        let mut preparation = real.view().prepare([Command::List(all)]).unwrap();
        let mut steps = 1;
        while !preparation.step().unwrap() {
            apply([&real, &model], &churn(&mut prng));
            steps += 1;
            if steps % 5 == 0 {
                real.checkpoint().unwrap();
            }
        }
        assert!(steps >= 10, "{steps} steps");
        assert_eq!(real.stats().evictions > 0, memory == SMALL);
        for _ in 0..10 {
            apply([&real, &model], &churn(&mut prng));
            let after = key(prng.below(2 * KEYS));
            for prefix in [&b""[..], b"key:1", b"key:77", b"nothing"] {
                let query = ListQuery::new(prefix, Some(&after), 7);
                assert_eq!(real.view().list(&query).unwrap(), model.view().list(&query).unwrap());
            }
        }
        assert_eq!(real.view().list(&all).unwrap(), model.view().list(&all).unwrap());
    }
}

#[test]
fn a_prepared_page_reads_no_disk_under_its_view_and_is_never_stale() {
    let dir = temporary();
    let (real, model) = loaded(dir.path(), ByteSize::bytes(1));
    let query = ListQuery::new(b"key:5", None, 100);
    let reads = real.stats().disk_reads;
    let _preparation = prepared(&real, &Command::List(query)).unwrap();
    assert_eq!(real.stats().disk_reads, reads + 100);
    let expected = model.view().list(&query).unwrap();
    assert_eq!(real.view().list(&query).unwrap(), expected);
    assert_eq!(real.stats().disk_reads, reads + 100);

    let overwrite = Command::Put(Put::new(b"key:5", b"new"));
    apply([&real, &model], &batch_of(&overwrite));
    let expected = model.view().list(&query).unwrap();
    assert_eq!(real.view().list(&query).unwrap(), expected);
    real.checkpoint().unwrap();
    assert_eq!(real.stats().resident_keys, 0);
    assert_eq!(real.view().list(&query).unwrap(), expected);
}

#[test]
fn keys_are_matched_as_of_the_view_while_entries_are_applied() {
    let keys = |pattern| Command::Keys { pattern };
    let reads = vec![keys(b"key:1?"), Command::Count, keys(br"\key:[23]*7")];
    let commands = [
        keys(b"*"),
        Command::Get { key: b"named" },
        Command::Transaction(Box::new(Transaction {
            then: reads.clone(),
            otherwise: vec![keys(b"none")],
            ..Transaction::default()
        })),
        Command::Read(Box::new(ShardRead {
            slots: (0..5_000).collect(),
            reads,
            ..ShardRead::default()
        })),
    ];
    let mut batch = Batch::new();
    commands.iter().for_each(|command| batch.push(command));
    for memory in [ByteSize::mib(64), SMALL] {
        let (dir, mut prng) = (temporary(), Prng::from_seed(memory.get()));
        let (real, model) = loaded(dir.path(), memory);
        assert!(prepared(&real, &commands[3]).is_some());
        apply([&real, &model], &churn(&mut prng));
        let deferred = [&real as &dyn Engine, &model].map(|it| it.view().answer_batch(&batch));
        let deferred = deferred.map(Result::unwrap);
        assert!(!deferred[0].is_finished() && deferred[1].is_finished());
        apply([&real, &model], &churn(&mut prng));
        apply([&real, &model], &batch_of(&Command::Clear));
        let [found, expected] = deferred.map(|it| {
            let mut replies = it.finish().unwrap();
            replies.iter_mut().for_each(normalize);
            replies
        });
        assert!(matches!(&found[0], Reply::Listing(page) if page.items.len() > 11_000));
        assert!(found == expected);
    }
}

#[test]
fn a_listing_in_an_entry_starts_the_build() {
    let dir = temporary();
    let (real, model) = loaded(dir.path(), ByteSize::mib(64));
    let list = Command::List(ListQuery::new(b"key:", None, 3));
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, 1);
    list.encode(&mut payload);
    let [found, expected] = [&real as &dyn Engine, &model].map(|engine| {
        let (index, mut replies) = (engine.applied().next(), Vec::new());
        let applied = engine.apply(index, Term::new(1), &payload, Some(&mut replies));
        applied.map(|()| replies).unwrap()
    });
    assert_eq!(found, expected);
    testkit::eventually("the index", || real.view().prepare([&list]).is_none());
}

#[test]
fn counts_and_the_stamp_follow_creations_and_deletions_only() {
    let (dir, mut prng) = (temporary(), Prng::from_seed(5));
    let (real, model) = loaded(dir.path(), SMALL);
    let stamp = real.view().key_set_stamp();
    let overwrite = Command::Put(Put::new(b"key:5", b"new"));
    apply([&real, &model], &batch_of(&overwrite));
    assert_eq!(real.view().key_set_stamp(), stamp);
    let mut recreate = batch_of(&Command::GetDelete { key: b"key:5" });
    recreate.push(&overwrite);
    apply([&real, &model], &recreate);
    assert_ne!(real.view().key_set_stamp(), stamp);

    apply([&real, &model], &churn(&mut prng));
    let excluded: SlotSet = (0..9_000).chain([hash_slot(b"named")]).collect();
    let expected = model.view().count_outside(&excluded).unwrap();
    assert_eq!(real.view().count_outside(&excluded).unwrap(), expected);
    real.checkpoint().unwrap();
    drop(real);
    let reopened = FjallEngine::open(dir.path(), Options::default()).unwrap();
    assert_eq!(reopened.view().count_outside(&excluded).unwrap(), expected);
    assert_ne!(reopened.view().key_set_stamp(), stamp);
}

/// Writes random keys, most of which expire at 1 s, and deletes others.
fn retime(prng: &mut Prng, count: u64) -> Batch {
    let mut batch = churn(prng);
    for _ in 0..count {
        let (key, after_ms) = (key(prng.below(KEYS)), if prng.chance(1, 8) { 9_000 } else { 999 });
        let expiry = Expiry::Set(Deadline::After(after_ms));
        batch.push(&Command::Put(Put { expiry, ..Put::new(&key, b"") }));
    }
    batch
}

#[test]
fn expired_keys_are_left_out_without_reading_records_under_the_view() {
    for memory in [ByteSize::mib(64), SMALL] {
        let (dir, mut prng) = (temporary(), Prng::from_seed(memory.get()));
        let (real, model) = loaded(dir.path(), memory);
        apply([&real, &model], &retime(&mut prng, KEYS));
        real.checkpoint().unwrap();
        // The disk has older deadlines for these.
        apply([&real, &model], &retime(&mut prng, 1_000));
        let keys = Command::Keys { pattern: b"*" };
        let mut preparation = real.view().prepare([&keys]).unwrap();
        while !preparation.step().unwrap() {
            apply([&real, &model], &retime(&mut prng, 50));
            if prng.chance(1, 8) {
                real.checkpoint().unwrap();
            }
        }
        expiry::apply(&real, 1_000, &Batch::new());
        expiry::apply(&model, 1_000, &Batch::new());
        let live = BTreeSet::from_iter(model.view().keys(usize::MAX, &|_| true).unwrap());
        assert!(real.view().len() > live.len() as u64 + 2_000);

        let query = ListQuery::new(b"key:5", None, 100);
        let _prefetched = prepared(&real, &Command::List(query));
        let reads = real.stats().disk_reads;
        assert_eq!(real.view().list(&query).unwrap(), model.view().list(&query).unwrap());
        let scan = Command::Scan { cursor: 0, count: 2 * KEYS, pattern: b"" };
        let deferred = [keys, scan].map(|it| real.view().answer_batch(&batch_of(&it)).unwrap());
        assert_eq!(
            [deferred[0].is_finished(), deferred[1].is_finished()],
            [false, memory != SMALL]
        );
        assert_eq!(real.stats().disk_reads, reads);

        expiry::apply(&real, 1_000, &churn(&mut prng));
        real.checkpoint().unwrap();
        for replies in deferred {
            let reply = match replies.finish().unwrap().remove(0) {
                Reply::Transaction(mut done) => done.replies.remove(1),
                reply => reply,
            };
            let Reply::Listing(page) = reply else { panic!("{reply:?}") };
            assert_eq!(page.items.len(), live.len());
            assert!(page.items.into_iter().map(|it| it.key).collect::<BTreeSet<_>>() == live);
        }
    }
}
