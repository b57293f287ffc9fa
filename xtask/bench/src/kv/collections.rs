//! Collections and scripts beside Valkey: their loads, their memory, and the two tables.

use std::panic::resume_unwind;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

use crate::BenchArgs;
use crate::kv::table::pair;
use crate::kv::{CLIENTS, Load, PIPELINE, Results};
use crate::measure::{RedisLoad, Sample, Tools};
use crate::process::resident_bytes;
use crate::report::{Row, Table, number};
use crate::rows::Rows;
use crate::systems::System::{self, Kontiki1, Kontiki3, Valkey};
use crate::systems::{Programs, Running, ask};

/// The range of `__rand_int__`: so large that nearly every member is new, and pops find one.
const NAMES: u64 = 2_000_000_000;

const WRITES: u64 = 300_000;
const READS: u64 = 50_000;

/// The elements of a read's reply, and of the list and sorted set that it reads.
const REPLY_ELEMENTS: usize = 100;
const STORED_ELEMENTS: usize = 1_000;

/// A fixed-window rate limiter.
pub(super) const SCRIPT: &str = "local count = redis.call('incr', KEYS[1]) \
    redis.call('pexpire', KEYS[1], 60000) \
    return {count, redis.call('pttl', KEYS[1])}";

/// The pause before memory is measured, for checkpoints to end.
const REST: Duration = Duration::from_secs(10);
const MEMORY_AIM: f64 = 1.5;

/// A command under load. A pop follows the command that fills its key.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Work {
    Lpush,
    Lpop,
    Sadd,
    Spop,
    Hset,
    Zadd,
    Zpopmin,
    Xadd,
    Lrange,
    Hgetall,
    Zrange,
    Script,
}

impl Work {
    const WRITES: [Self; 8] = [
        Self::Lpush,
        Self::Lpop,
        Self::Sadd,
        Self::Spop,
        Self::Hset,
        Self::Zadd,
        Self::Zpopmin,
        Self::Xadd,
    ];

    const READS: [Self; 3] = [Self::Lrange, Self::Hgetall, Self::Zrange];

    pub(super) fn of(system: System) -> Vec<Self> {
        match system {
            // Reads come first: otherwise one of them pays for the writes' background work.
            Valkey | Kontiki3 => [&Self::READS[..], &Self::WRITES, &[Self::Script]].concat(),
            Kontiki1 => [&Self::WRITES[..], &[Self::Script]].concat(),
            System::Sharded | System::Etcd3 => Vec::new(),
        }
    }

    /// The writes are those of `redis-benchmark -t`, whose version 7.0 has no `xadd` yet.
    const fn line(self) -> &'static str {
        match self {
            Self::Lpush => "LPUSH mylist xxx",
            Self::Lpop => "LPOP mylist",
            Self::Sadd => "SADD myset element:__rand_int__",
            Self::Spop => "SPOP myset",
            Self::Hset => "HSET myhash element:__rand_int__ xxx",
            Self::Zadd => "ZADD myzset __rand_int__ element:__rand_int__",
            Self::Zpopmin => "ZPOPMIN myzset",
            Self::Xadd => "XADD mystream * myfield xxx",
            Self::Lrange => "LRANGE list 0 99",
            Self::Hgetall => "HGETALL hash",
            Self::Zrange => "ZRANGE ranking 0 99",
            Self::Script => "EVALSHA {sha} 1 hot",
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Script => "a script of three calls on one key",
            _ => self.line().split(' ').next().unwrap_or_default(),
        }
    }

    pub(super) fn measure(self, tools: &Tools, running: &Running, quick: bool) -> Result<Sample> {
        let port = running.resp_port.context("the system speaks RESP")?;
        let mut line = self.line().to_owned();
        match self {
            Self::Lrange => fill(port, "RPUSH list", STORED_ELEMENTS, |_| "xxx".to_owned())?,
            Self::Hgetall => fill(port, "HSET hash", REPLY_ELEMENTS / 2, |nth| {
                format!("field:{nth} value:{nth}")
            })?,
            Self::Zrange => {
                fill(port, "ZADD ranking", STORED_ELEMENTS, |nth| format!("{nth} member:{nth}"))?;
            }
            Self::Script => line = line.replace("{sha}", &ask(port, &["SCRIPT", "LOAD", SCRIPT])?),
            _ => {}
        }
        let (pipeline, requests) = match Self::WRITES.contains(&self) {
            true => (PIPELINE, WRITES),
            false => (1, READS),
        };
        let load = load(pipeline, scaled(requests, quick));
        tools.redis_benchmark_of(&running.pids(), port, &load, &line)
    }
}

const fn scaled(requests: u64, quick: bool) -> u64 {
    if quick { requests / 5 } else { requests }
}

const fn load(pipeline: u32, requests: u64) -> RedisLoad {
    RedisLoad { command: "", clients: CLIENTS, pipeline, requests, keys: NAMES, value_bytes: 3 }
}

/// Creates a collection of `count` elements with one command.
fn fill(port: u16, start: &str, count: usize, element: impl Fn(usize) -> String) -> Result<()> {
    let elements: Vec<String> = (0..count).map(element).collect();
    let line = format!("{start} {}", elements.join(" "));
    let reply = ask(port, &line.split(' ').collect::<Vec<_>>())?;
    ensure!(reply == count.to_string(), "{start}: {reply}");
    Ok(())
}

pub(super) fn table(args: &BenchArgs, results: &Results) -> Table {
    let mut cases = Vec::new();
    for (system, nodes, aim) in [(Kontiki1, "1 node", 1.0), (Kontiki3, "3 nodes", 0.7)] {
        let what = |work: Work| format!("{}, {nodes}, pipeline {PIPELINE}", work.name());
        cases.extend(Work::WRITES.map(|work| (what(work), system, work, aim)));
    }
    let what = |work: Work| format!("{}, 100 elements, at the leader of 3", work.name());
    cases.extend(Work::READS.map(|work| (what(work), Kontiki3, work, 0.9)));
    for (system, nodes) in [(Kontiki1, "1 node"), (Kontiki3, "3 nodes")] {
        let what = format!("{}, {nodes}", Work::Script.name());
        cases.push((what, system, Work::Script, 0.5));
    }
    let (mut rows, mut costs) = (Vec::new(), Vec::new());
    for (what, system, work, aim) in cases {
        let load = Load::Collection(work);
        let cpu = |system| results.median((system, load), |sample| Some(sample.cpu_us));
        let (name, both) = (format!("CPU time: {what}"), (cpu(system), cpu(Valkey)));
        costs.push(Row::at_most(&name, both, "Valkey", "us/op").reported());
        let pairs = [pair("", system, Valkey, load, Some(aim))];
        rows.extend(results.speeds(&pairs).map(|row| Row { what: what.clone(), ..row }));
    }
    rows.append(&mut costs);
    rows.retain(Row::has_figures);
    let writes = number(Some(scaled(WRITES, args.quick) as f64));
    Table {
        name: "kv-collections",
        title: "Collections and scripts",
        method: format!(
            "`redis-benchmark` with {CLIENTS} connections to the leader. Both systems sync each\n\
             write before acknowledging it; Valkey is one process without replicas\n\
             (`--appendfsync always`). All nodes and the client share one machine.\n\
             \n\
             Each write goes to one key, {writes} times, with random members and scores: the\n\
             collection grows to that size, and the pop that follows empties it. Reads, which run first,\n\
             and the script are not pipelined. `HGETALL` returns 50 fields with their values. The script\n\
             is a rate limiter (`INCR`, `PEXPIRE`, `PTTL`). CPU time is the total over all\n\
             server processes. Version: {}.",
            Valkey.version()
        ),
        rows,
        command: args.command(&[Rows::Collections]),
    }
}

/// Measures the memory of two data sets, once: it hardly varies, and loading takes minutes.
pub(super) fn memory(programs: &Programs, systems: &[System], args: &BenchArgs) -> Result<Table> {
    let tools = Tools::new(programs.loader.clone());
    let hash =
        "HSET user:__rand_int__ name alice-example email alice@example.org age 42 city Lisbon";
    let member = "ZADD ranking __rand_int__ member:__rand_int__";
    let mut rows = Vec::new();
    for (what, line, count) in [
        ("hashes of four fields", hash, 1_000_000),
        ("members of one sorted set", member, 10_000_000),
    ] {
        let count = scaled(count, args.quick);
        let what = format!("{} {what}", number(Some(count as f64)));
        eprintln!("memory of {what}");
        let start = |system| systems.contains(&system).then(|| programs.start(system));
        let both = [start(Kontiki1).transpose()?, start(Valkey).transpose()?];
        fill_together(&tools, both.iter().flatten(), &load(PIPELINE, count), line)?;
        thread::sleep(REST);
        let megabytes = |running: &Running| resident_bytes(&running.pids()) as f64 / 1e6;
        let both = both.each_ref().map(|it| it.as_ref().map(megabytes)).into();
        rows.push(Row::at_most(&what, both, "Valkey", "MB").with_ratio_at_most(MEMORY_AIM));
    }
    Ok(Table {
        name: "kv-memory",
        title: "Memory of collections",
        method: format!(
            "The resident memory of one server process, {} s after `redis-benchmark` has loaded\n\
             the data. Kontiki's includes its watch history (at most 64 MiB). Names are random,\n\
             so up to 0.3 % of them repeat. Version: {}.",
            REST.as_secs(),
            Valkey.version()
        ),
        rows,
        command: args.command_once(&[Rows::Memory]),
    })
}

/// Loads several systems at the same time, which halves the wait.
fn fill_together<'a>(
    tools: &Tools,
    systems: impl Iterator<Item = &'a Running>,
    load: &RedisLoad,
    line: &str,
) -> Result<()> {
    thread::scope(|scope| {
        let mut threads = Vec::new();
        for running in systems {
            let port = running.resp_port.context("the system speaks RESP")?;
            let pids = running.pids();
            threads.push(scope.spawn(move || tools.redis_benchmark_of(&pids, port, load, line)));
        }
        for thread in threads {
            thread.join().unwrap_or_else(|it| resume_unwind(it))?;
        }
        Ok(())
    })
}
