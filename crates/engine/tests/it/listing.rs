//! Listings through the key index equal those of the model, also when keys come and go while the
//! index is built, and when most records are only on disk.

use bytes::BytesMut;
use engine::{Engine, FjallEngine, MemoryEngine, Options};
use kv_core::{Batch, Command, ListQuery, Put, RequestName, begin_payload};
use stdx::{ByteSize, Prng, Term};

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
        batch.push(&Command::Delete {
            keys: vec![&deleted],
        });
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

#[test]
fn the_index_gives_the_pages_of_a_scan() {
    for memory in [ByteSize::mib(64), ByteSize::bytes(100_000)] {
        let (dir, mut prng) = (temporary(), Prng::from_seed(memory.get()));
        let options = Options {
            memory_bytes_max: memory,
            ..Options::default()
        };
        let real = FjallEngine::open(dir.path(), options).unwrap();
        let model = MemoryEngine::new();
        let mut batch = Batch::new();
        (0..KEYS).for_each(|number| batch.put(&key(number), b"old"));
        apply([&real, &model], &batch);
        real.checkpoint().unwrap();
        let all = ListQuery::new(b"", None, usize::MAX);
        let mut steps = 1;
        while !real.view().prepare_listing(&all).unwrap() {
            apply([&real, &model], &churn(&mut prng));
            steps += 1;
        }
        assert!(steps >= 10, "{steps} steps");
        assert_eq!(real.stats().evictions > 0, memory.get() < 1 << 20);
        for _ in 0..10 {
            apply([&real, &model], &churn(&mut prng));
            let after = key(prng.below(2 * KEYS));
            for prefix in [&b""[..], b"key:1", b"key:77", b"nothing"] {
                let query = ListQuery::new(prefix, Some(&after), 7);
                assert_eq!(
                    real.view().list(&query).unwrap(),
                    model.view().list(&query).unwrap()
                );
            }
        }
        assert_eq!(
            real.view().list(&all).unwrap(),
            model.view().list(&all).unwrap()
        );
    }
}
