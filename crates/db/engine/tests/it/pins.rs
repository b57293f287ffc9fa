//! A pinned reply equals the one that the model builds at once, whatever happens to its keys later.

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::BytesMut;
use engine::{Budget, Engine, FjallEngine, MemoryEngine, Options, UnclaimedReplies};
use kv_core::batch::{PayloadHeader, Rules};
use kv_core::collections::{Call, Op};
use kv_core::pinned::Handle;
use kv_core::streamed::{Assembly, Sink, repeat};
use kv_core::{Batch, Command, Put, Reply, Stamp};
use stdx::{ByteSize, Prng, Term};

use crate::workload::temporary;

fn run(engine: &dyn Engine, command: &Command<'_>) -> Reply {
    let (mut batch, mut payload, mut replies) = (Batch::new(), BytesMut::new(), Vec::new());
    batch.push(command);
    let stamp = Stamp { now_ms: 1_000, calendar_ahead_ms: None };
    PayloadHeader { rules: Rules::NEWEST, stamp }.encode(&mut payload);
    payload.extend_from_slice(batch.bytes());
    engine.apply(engine.applied().next(), Term::new(1), &payload, Some(&mut replies)).unwrap();
    replies.pop().unwrap()
}

fn redeem(engine: &Arc<dyn Engine>, pins: &UnclaimedReplies, handle: Handle) -> Reply {
    let (batch, mut view) = pins.claim(engine, handle.id).unwrap();
    let pieces = Arc::new(Mutex::new(Vec::new()));
    let shared = Arc::clone(&pieces);
    let sink: Sink = Arc::new(move |piece| {
        shared.lock().unwrap().extend(piece);
        true
    });
    assert!(repeat(&batch.each().next().unwrap().0, &mut view, &sink).unwrap());
    let (pieces, mut assembly) = (pieces.lock().unwrap().split_off(0), Assembly::default());
    pieces.into_iter().find_map(|piece| assembly.push(piece)).unwrap()
}

fn random_command<'a>(prng: &mut Prng, values: &'a [Vec<u8>]) -> Command<'a> {
    let seed = prng.below(1_000);
    let call = |name, words: &[&'a str], more: usize| {
        let more = values.iter().take(more).map(Vec::as_slice);
        let arguments = words.iter().map(|it| it.as_bytes()).chain(more);
        Command::Call(Call::new(Op::named(name), arguments, seed))
    };
    match prng.below(40) {
        0 => Command::Delete { keys: vec![b"list", b"set"] },
        1 => Command::Clear,
        2..=8 => call("rpush", &["list"], values.len()),
        9..=12 => call("lpop", &["list", "25"], 0),
        13..=15 => call("lrange", &["list", "0", "-1"], 0),
        16..=18 => call("lset", &["list", "3"], 1),
        19..=24 => call("sadd", &["set"], values.len()),
        25..=28 => call("spop", &["set", "25"], 0),
        29..=30 => call("smembers", &["set"], 0),
        31..=35 => Command::Put(Put::new(b"string", &values[0])),
        36..=37 => Command::Get { key: b"string" },
        _ => Command::GetDelete { key: b"string" },
    }
}

#[test]
fn pinned_replies_outlast_writes_evictions_flushes_and_snapshots() {
    for seed in 0..4 {
        let (dir, mut prng, model) = (temporary(), Prng::from_seed(seed), MemoryEngine::new());
        let real: Arc<dyn Engine> =
            Arc::new(FjallEngine::open(dir.path(), Options::default()).unwrap());
        let (pins, mut waiting, mut redeemed) = (real.pin_replies(1).unwrap(), Vec::new(), 0);
        pins.scale_down(4);
        for step in 0..300 {
            let values: Vec<_> = (0..40).map(|it| format!("{step:>300}.{it}").into()).collect();
            let command = random_command(&mut prng, &values);
            let (found, expected) = (run(&*real, &command), run(&model, &command));
            match Handle::of(&found) {
                Some(handle) => waiting.push((handle, expected, step)),
                None => assert_eq!(found, expected, "seed {seed}, step {step}"),
            }
            match prng.below(50) {
                0 => _ = real.install(&mut model.snapshot().unwrap()).unwrap(),
                1..=4 => {
                    real.checkpoint().unwrap();
                    let memory_bytes_max = ByteSize::kib(prng.below(2) * 1_000);
                    real.set_budget(Budget {
                        memory_bytes_max,
                        history_bytes_max: ByteSize::mib(1),
                    });
                }
                _ => {}
            }
            while waiting.len() > 12 {
                let at = usize::try_from(prng.below(12)).unwrap();
                let (handle, expected, step) = waiting.swap_remove(at);
                assert!(redeem(&real, &pins, handle) == expected, "seed {seed}, step {step}");
                redeemed += 1;
            }
        }
        assert!(redeemed > 30 && pins.count() == waiting.len(), "seed {seed}: {redeemed}");
        pins.expire(Instant::now() + Duration::from_secs(3_600));
        assert_eq!(pins.count(), 0);
    }
}
