//! A crash at any moment: replaying the log restores exactly the same state.
//!
//! A child process (this test binary, selected by an environment variable) applies seeded entries,
//! interleaved with checkpoints, snapshot installs and clears, and is killed with SIGKILL at some
//! point. A restart must find the state of an entry at or after the last completed `persist`, and
//! applying the rest must give the state of an engine that never crashed.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command as Process, Stdio};
use std::sync::Arc;

use engine::{Engine, FjallEngine, MemoryEngine, Options};
use kv_core::ListQuery;
use stdx::{ByteSize, LogIndex, Prng, Term};

use crate::workload::{Workload, temporary};

const ENTRIES: u64 = 100_000;
const CHILD: &str = "KONTIKI_ENGINE_CRASH_CHILD";

fn options() -> Options {
    Options {
        memory_bytes_max: ByteSize::kib(200),
        outdated_bytes_max: ByteSize::kib(20),
        ..Options::default()
    }
}

fn workload(seed: u64) -> Workload {
    Workload::new(seed, 5_000)
}

/// Applies entries forever; prints each index that `persist` returns, and its next action.
fn child(dir: &Path, seed: u64) {
    let engine = FjallEngine::open_lazily(dir, options(), ByteSize::bytes(0)).unwrap();
    let engine = Arc::new(engine);
    engine.warm_up_in_background();
    let mut workload = workload(seed);
    let mut prng = Prng::from_seed(!seed);
    let mut out = std::io::stdout().lock();
    for number in 1..=ENTRIES {
        let payload = workload.payload();
        let chance = prng.below(100);
        if LogIndex::new(number) <= engine.applied() {
            continue;
        }
        engine.apply(LogIndex::new(number), Term::new(1), &payload, None).unwrap();
        if chance == 0 {
            writeln!(out, "persisted {}", engine.persist().unwrap().get()).unwrap();
        } else if chance == 1 {
            let mut snapshot = engine.snapshot().unwrap();
            engine.install(&mut snapshot).unwrap();
        }
        out.flush().unwrap();
    }
}

/// The child's entry point; does nothing in a normal test run.
#[test]
fn crash_child() {
    let Ok(arguments) = std::env::var(CHILD) else {
        return;
    };
    let (seed, dir) = arguments.split_once(' ').unwrap();
    child(Path::new(dir), seed.parse().unwrap());
}

fn die_once(dir: &Path, seed: u64, prng: &mut Prng) -> u64 {
    let mut process = Process::new(std::env::current_exe().unwrap())
        .args(["--exact", "crash::crash_child", "--nocapture"])
        .env(CHILD, format!("{seed} {}", dir.display()))
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let persists = 1 + prng.below(6);
    let (mut persisted, mut seen) = (0, 0);
    for line in lines {
        let line = line.unwrap();
        let Some(index) = line.strip_prefix("persisted ") else {
            continue;
        };
        persisted = index.parse().unwrap();
        seen += 1;
        if seen == persists {
            // Delay the kill, so that the next checkpoint may be in progress.
            std::thread::sleep(std::time::Duration::from_micros(prng.below(20_000)));
            break;
        }
    }
    process.kill().unwrap();
    process.wait().unwrap();
    assert_eq!(seen, persists, "the child died by itself");
    persisted
}

#[test]
fn a_killed_engine_is_brought_back_by_the_log() {
    for seed in 0..4 {
        let dir = temporary();
        let mut prng = Prng::from_seed(seed);
        let model = MemoryEngine::new();
        let mut entries = workload(seed);
        for _ in 0..4 {
            let persisted = die_once(dir.path(), seed, &mut prng);
            let engine = FjallEngine::open(dir.path(), options()).unwrap();
            assert!(engine.applied().get() >= persisted);
            while model.applied() < engine.applied() {
                let payload = entries.payload();
                model.apply(model.applied().next(), Term::new(1), &payload, None).unwrap();
            }
            compare(&engine, &model);
            for _ in 0..20 {
                let payload = entries.payload();
                let index = model.applied().next();
                model.apply(index, Term::new(1), &payload, None).unwrap();
                engine.apply(index, Term::new(1), &payload, None).unwrap();
            }
            compare(&engine, &model);
            // Recovery removes all files that the crash left behind.
            let names = std::fs::read_dir(dir.path()).unwrap().count();
            assert_eq!(names, 2, "CURRENT and one generation");
            // The next child resumes from here.
            engine.persist().unwrap();
        }
    }
}

#[test]
fn a_generation_that_was_about_to_count_leaves_nothing_behind() {
    let dir = temporary();
    die_once(dir.path(), 0, &mut Prng::from_seed(0));
    let staged = dir.path().join("CURRENT.new");
    std::fs::write(&staged, "kontiki-engine 1 gen").unwrap();
    FjallEngine::open(dir.path(), options()).unwrap();
    assert!(!staged.exists());
}

fn compare(engine: &FjallEngine, model: &MemoryEngine) {
    let (engine, model) = (engine.view(), model.view());
    assert_eq!(engine.applied(), model.applied());
    assert_eq!(engine.time(), model.time());
    assert_eq!(engine.len(), model.len());
    let (all, same) = (
        engine.list(&ListQuery::new(b"", None, 100_000)),
        model.list(&ListQuery::new(b"", None, 100_000)),
    );
    assert_eq!(all.unwrap(), same.unwrap());
}
