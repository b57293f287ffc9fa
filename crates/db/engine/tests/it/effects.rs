//! Both engines publish the same typed effects, once per entry and in log order.

use std::sync::Arc;

use bytes::BytesMut;
use engine::{Engine, FjallEngine, MemoryEngine, Options};
use kv_core::{
    Batch, Change, Claimant, Command, Effect, Effects, LockCommand, Passed, begin_payload,
};
use parking_lot::Mutex;
use stdx::Term;

use crate::workload::temporary;

fn apply(engine: &dyn Engine, now_ms: u64, batch: &Batch) {
    let mut payload = BytesMut::new();
    begin_payload(&mut payload, now_ms);
    payload.extend_from_slice(batch.bytes());
    let index = engine.applied().next();
    engine.apply(index, Term::new(1), &payload, None).unwrap();
}

fn grant(owner: &[u8]) -> Passed {
    Passed { name: b"lock"[..].into(), owner: owner.into() }
}

/// Queues three owners, releases the first, lets the second expire, and installs a snapshot.
fn run(engine: &dyn Engine) {
    let mut batch = Batch::new();
    for owner in [b"a", b"b", b"c"] {
        batch.push(&Command::Lock(LockCommand::Acquire {
            name: b"lock",
            owner,
            ttl_ms: 100,
            wait_ms: 1_000,
        }));
    }
    apply(engine, 1, &batch);
    batch.clear();
    batch.push(&Command::Lock(LockCommand::Release { name: b"lock", who: Claimant::Owner(b"a") }));
    batch.put(b"key", b"value");
    apply(engine, 2, &batch);
    apply(engine, 200, &Batch::new());
    let mut snapshot = Vec::new();
    let mut source = engine.snapshot().unwrap();
    source.read_to_end(&mut snapshot).unwrap();
    drop(source);
    engine.install(&mut &snapshot[..]).unwrap();
}

#[test]
fn subscribers_get_every_effect() {
    let dir = temporary();
    let real = FjallEngine::open(dir.path(), Options::default()).unwrap();
    for engine in [&real as &dyn Engine, &MemoryEngine::new()] {
        let seen = Arc::<Mutex<Vec<Effects>>>::default();
        let sink = Arc::clone(&seen);
        engine.subscribe(Box::new(move |effects| sink.lock().push(effects.clone())));
        run(engine);
        let seen = seen.lock();
        let seen = seen.iter().map(|it| (it.index().get(), it.iter().collect()));
        let put = Effect::Changed(Change::Put {
            key: b"key",
            value: b"value",
            kind: kv_core::Kind::String,
            version: 1,
        });
        assert_eq!(
            seen.collect::<Vec<(_, Vec<_>)>>(),
            [
                (1, vec![]),
                (2, vec![put, Effect::LockGranted(&grant(b"b"))]),
                (3, vec![Effect::LockGranted(&grant(b"c"))]),
                (3, vec![Effect::Reset]),
            ]
        );
    }
}
