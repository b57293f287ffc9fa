//! Fetches of evicted records ahead of their commands.

use std::collections::BTreeSet;
use std::thread;

use engine::{Engine, FjallEngine, MemoryEngine, Options};
use kv_core::batch::take_payload_header;
use kv_core::collections::{Call, Op};
use kv_core::overlay::{Overlay, Source};
use kv_core::{Batch, Command, Reply};
use stdx::{ByteSize, LogIndex, Term};

use crate::full::apply;
use crate::workload::{Workload, temporary};

/// Every checkpoint evicts all records.
fn without_memory() -> Options {
    Options { memory_bytes_max: ByteSize::bytes(1), ..Options::default() }
}

fn call(line: &str) -> Batch {
    let (mut batch, mut words) = (Batch::new(), line.split(' '));
    let op = Op::named(words.next().unwrap());
    batch.push(&Command::Call(Call::new(op, words.map(str::as_bytes), 0)));
    batch
}

/// Returns the number of look-ups on disk.
fn fetch(engine: &FjallEngine, commands: &[u8]) -> u64 {
    let Some(cold) = engine.cold_records() else { return 0 };
    cold.plan(commands).iter().map(|it| cold.fetch(it).unwrap()).sum()
}

#[test]
fn a_fetch_reads_as_many_records_as_its_command_and_none_that_are_in_memory() {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), without_memory()).unwrap();
    let pairs: Vec<_> = (0..5_000).map(|it| format!("{it} {it}")).collect();
    for start in ["hset hash", "rpush list"] {
        apply(&engine, &call(&format!("{start} {}", pairs.join(" "))));
    }
    assert!(engine.cold_records().is_none());
    for line in ["hget hash 77", "hset hash 4000 4001", "hgetall hash", "lset list 5000 2501"] {
        engine.checkpoint().unwrap();
        let (batch, before) = (call(line), engine.stats().disk_reads);
        let fetched = fetch(&engine, batch.bytes());
        match batch.is_read() {
            true => drop(engine.view().answer_batch(&batch).unwrap()),
            false => apply(&engine, &batch),
        }
        let needed = engine.stats().disk_reads - before;
        // A fetch reads the head twice.
        assert!(needed > 1 && fetched > needed, "{line}: {fetched} of {needed}");
    }
    let mut put = Batch::new();
    put.put(b"key", b"value");
    assert_eq!(fetch(&engine, put.bytes()), 1);
    apply(&engine, &put);
    assert!(engine.cold_records().unwrap().plan(put.bytes()).is_empty());
}

#[test]
fn a_fetch_reads_the_pages_that_a_script_edits() {
    struct Reads<'e>(&'e FjallEngine);
    impl Source for Reads<'_> {
        fn read(&mut self, command: &Command<'_>) -> Option<Reply> {
            self.0.view().answer(command).unwrap()
        }
    }
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), without_memory()).unwrap();
    let pairs: Vec<_> = (0..5_000).map(|it| format!("{it} {it}")).collect();
    apply(&engine, &call(&format!("zadd ranking {}", pairs.join(" "))));
    let (mut overlay, write) = (Overlay::new(0, 0), call("zincrby ranking 2000 77"));
    overlay.begin_unit();
    overlay.execute(&mut Reads(&engine), &write.each().next().unwrap().0).unwrap();
    let commit = overlay.commits(&mut BTreeSet::new()).remove(0).batch;
    assert!(format!("{:?}", commit.each().next()).contains("Edit"));
    engine.checkpoint().unwrap();
    // The head, the member's leaf, and the leaves of its old and its new score.
    assert!(fetch(&engine, commit.bytes()) >= 4);
    apply(&engine, &commit);
    apply(&engine, &call("zadd other 2077 77"));
    let [edited, expected] = ["zscore ranking 77", "zscore other 77"]
        .map(|line| engine.view().answer_batch(&call(line)).unwrap().finish().unwrap());
    assert_eq!(edited, expected);
}

#[test]
fn a_fetched_record_is_available_until_the_next_checkpoint_unless_it_has_pages() {
    let dir = temporary();
    let engine = FjallEngine::open(dir.path(), without_memory()).unwrap();
    let members: Vec<_> = (0..5_000).map(|it| it.to_string()).collect();
    apply(&engine, &call(&format!("sadd large {}", members.join(" "))));
    apply(&engine, &call("sadd small a"));
    let is_available = |batch: &Batch| engine.cold_records().unwrap().are_available(batch.bytes());
    for (line, expected) in [
        ("sadd small b", true),
        ("sadd small c", true),
        ("sadd missing a", true),
        ("sadd large a", false),
        ("sunionstore copy small", false),
    ] {
        engine.checkpoint().unwrap();
        let batch = call(line);
        assert!(!is_available(&batch), "{line}");
        // The fetch of another test may displace the result.
        let attempt = |_| fetch(&engine, batch.bytes()) > 0 && is_available(&batch);
        assert_eq!((0..10).any(attempt), expected, "{line}");
        apply(&engine, &batch);
    }
}

#[test]
fn fetches_that_race_with_entries_and_checkpoints_change_no_reply() {
    let (dir, model, mut workload) = (temporary(), MemoryEngine::new(), Workload::new(7, 30));
    let engine = FjallEngine::open(dir.path(), without_memory()).unwrap();
    let mut fetched = 0;
    for number in 1..=200 {
        let payload = if number % 3 == 0 { workload.insertions() } else { workload.payload() };
        let mut commands = &payload[..];
        take_payload_header(&mut commands).unwrap();
        let replies = |engine: &dyn Engine| {
            let mut replies = Vec::new();
            let index = LogIndex::new(number);
            engine.apply(index, Term::new(1), &payload, Some(&mut replies)).map(|()| replies)
        };
        let (found, checkpointed) = thread::scope(|scope| {
            let applier =
                scope.spawn(|| (replies(&engine), (number % 10 == 0).then(|| engine.checkpoint())));
            fetched += fetch(&engine, commands);
            while !applier.is_finished() {
                fetched += fetch(&engine, commands);
            }
            applier.join().unwrap()
        });
        checkpointed.transpose().unwrap();
        assert_eq!(found.unwrap(), replies(&model).unwrap(), "entry {number}");
    }
    assert!(fetched > 0);
}
