//! One region beside one Valkey, through the Redis protocol: memory, restart time and throughput.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::path::{Path, PathBuf};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use xtask::sh;

use super::system::{START_TIMEOUT, System, valkey_version};
use crate::measure::{RedisLoad, Tools};
use crate::process::{Server, cpu_time, resident_bytes, wait_until_idle};
use crate::report::{Row, Table, median, number};
use crate::systems::{clean, free_ports};
use crate::{BenchArgs, build_kontiki};

const VALUE_BYTES: u32 = 100;
/// Keys in one pipeline while a server is filled or verified.
const BATCH_KEYS: u64 = 1_000;
/// A prime, so that its multiples visit every key once, in a scattered order.
const STRIDE: u64 = 611_953;
/// The pause before memory is measured, for checkpoints and AOF rewrites to end.
const REST: Duration = Duration::from_secs(10);
/// The commands of session stores and rate limiters, by name. Each list runs on a new server.
const APPLICATIONS: [&[(&str, &str)]; 4] = [
    &[("SET", "SET key:__rand_int__ VALUE")],
    &[("SET EX", "SET key:__rand_int__ VALUE EX 3600"), ("GET with a TTL", "GET key:__rand_int__")],
    &[("INCR", "INCR key:__rand_int__")],
    &[("HSET", "HSET key:__rand_int__ field VALUE")],
];
/// The target for the CPU time of the first command of each list, relative to Valkey's.
const CPU_RATIO_MAX: f64 = 1.3;
/// The headline is a rate, because the summary takes a larger ratio for a better one.
const HEADLINE: &str = "mean of SET, SET EX, INCR and HSET, operations per CPU second";

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Figure {
    Memory,
    MemoryAfterLoad,
    Restart,
    RestartGrowth,
    /// Of a command, with or without fsync.
    Rate(&'static str, bool),
    Cpu(&'static str, bool),
    P99(&'static str, bool),
}

struct Bench {
    kontiki: PathBuf,
    systems: Vec<System>,
    tools: Tools,
    directory: PathBuf,
    port: u16,
    keys: u64,
    samples: BTreeMap<(System, Figure), Vec<f64>>,
}

/// Without Valkey, its column is empty.
pub(super) fn run(args: &BenchArgs, directory: &Path) -> Result<Table> {
    let mut bench = Bench::new(args, directory)?;
    for round in 1..=args.rounds {
        eprintln!("round {round} beside Valkey");
        // Measure memory once: it hardly varies, and the pauses for it would dominate the run.
        let with_memory = round == 1;
        for system in bench.systems.clone() {
            bench.restart(system)?;
            bench.load(system, true, with_memory)?;
            bench.load(system, false, false)?;
        }
        bench.applications()?;
    }
    for system in [4, 16, 64].map(System::Kontiki) {
        let server = bench.start_with_keys(system, true, bench.keys)?;
        bench.note_memory(system, Figure::Memory, &server);
    }
    clean(&bench.directory)?;
    let rounds = args.rounds;
    Ok(Table {
        name: "geo-store-valkey",
        title: "The geo store beside Valkey",
        method: bench.method(),
        rows: bench.rows(),
        command: format!("cargo xtask bench geo-store --beside-valkey --rounds {rounds}"),
    })
}

/// The rows of the summary. Only the loads with fsync are measured.
pub(super) fn headlines(args: &BenchArgs, directory: &Path) -> Result<Vec<Row>> {
    let mut bench = Bench::new(args, directory)?;
    for _ in 0..args.rounds {
        for system in bench.systems.clone() {
            bench.load(system, true, false)?;
        }
        bench.applications()?;
    }
    clean(&bench.directory)?;
    Ok(bench.rows())
}

impl Bench {
    fn new(args: &BenchArgs, directory: &Path) -> Result<Self> {
        ensure!(
            sh::have("redis-benchmark", &["--version"]),
            "redis-benchmark is not installed: it is in Debian's redis-tools"
        );
        let kontiki = build_kontiki()?;
        Ok(Self {
            tools: Tools::new(kontiki.clone()),
            kontiki,
            systems: System::installed(),
            directory: directory.join("data"),
            port: free_ports()?,
            keys: if args.quick { 100_000 } else { 1_000_000 },
            samples: BTreeMap::new(),
        })
    }

    fn note(&mut self, system: System, figure: Figure, value: f64) {
        eprintln!("  {system:?} {figure:?}: {value:.2}");
        let samples = self.samples.entry((system, figure)).or_default();
        samples.push(value);
    }

    fn note_memory(&mut self, system: System, figure: Figure, server: &Server) {
        thread::sleep(REST);
        self.note(system, figure, resident_bytes(&server.pids()) as f64 / 1e6);
    }

    /// Starts a server on the directory as it is, and waits until `is_ready` succeeds.
    fn start(
        &self,
        system: System,
        is_durable: bool,
        is_ready: impl Fn() -> io::Result<()>,
    ) -> Result<Server> {
        system.start(&self.kontiki, (&self.directory, self.port), is_durable, is_ready)
    }

    fn start_with_keys(&self, system: System, is_durable: bool, keys: u64) -> Result<Server> {
        clean(&self.directory)?;
        fs::create_dir_all(&self.directory)?;
        let server = self.start(system, is_durable, || set(self.port, 1))?;
        set(self.port, keys)?;
        Ok(server)
    }

    fn restart(&mut self, system: System) -> Result<()> {
        let seconds = |keys| {
            drop(self.start_with_keys(system, true, keys)?);
            let started = Instant::now();
            let _server = self.start(system, true, || verify(self.port, 1))?;
            let seconds = started.elapsed().as_secs_f64();
            verify(self.port, keys)?;
            anyhow::Ok(seconds)
        };
        let (tenth, all) = (seconds(self.keys / 10)?, seconds(self.keys)?);
        self.note(system, Figure::Restart, all);
        self.note(system, Figure::RestartGrowth, all / tenth);
        Ok(())
    }

    fn load(&mut self, system: System, is_durable: bool, with_memory: bool) -> Result<()> {
        let server = self.start_with_keys(system, is_durable, self.keys)?;
        if with_memory {
            self.note_memory(system, Figure::Memory, &server);
        }
        for command in ["set", "get"] {
            let load = RedisLoad {
                command,
                clients: 50,
                pipeline: 64,
                requests: 3 * self.keys,
                keys: self.keys,
                value_bytes: VALUE_BYTES,
            };
            let sample = self.tools.redis_benchmark(&server.pids(), self.port, &load)?;
            self.note(system, Figure::Rate(command, is_durable), sample.per_second);
            self.note(system, Figure::Cpu(command, is_durable), sample.cpu_us);
            self.note(system, Figure::P99(command, is_durable), sample.p99_us / 1e3);
        }
        if with_memory {
            self.note_memory(system, Figure::MemoryAfterLoad, &server);
        }
        Ok(())
    }

    /// The systems alternate, so that a change of the machine's speed affects both.
    fn applications(&mut self) -> Result<()> {
        let systems = self.systems.clone();
        let runs =
            APPLICATIONS.iter().flat_map(|it| systems.iter().map(move |system| (*it, *system)));
        for (commands, system) in runs {
            let server = self.start_with_keys(system, true, 1)?;
            exchange(self.port, 1, ("*2\r\n$3\r\nDEL", ""), ":1\r\n")?;
            for &(command, line) in commands {
                let load = RedisLoad {
                    command,
                    clients: 50,
                    pipeline: 16,
                    requests: self.keys,
                    keys: self.keys / 10,
                    value_bytes: VALUE_BYTES,
                };
                self.measure(system, &server, &load, line)?;
            }
        }
        Ok(())
    }

    fn measure(
        &mut self,
        system: System,
        server: &Server,
        load: &RedisLoad,
        line: &str,
    ) -> Result<()> {
        let pids = server.pids();
        let before = cpu_time(&pids);
        let line = line.replace("VALUE", &"v".repeat(VALUE_BYTES as usize));
        let sample = self.tools.redis_benchmark_of(&pids, self.port, load, &line)?;
        // The hub merges the last writes after their replies.
        wait_until_idle(&pids);
        let cpu_us = cpu_time(&pids).saturating_sub(before).as_secs_f64() * 1e6;
        self.note(system, Figure::Cpu(load.command, true), cpu_us / load.requests as f64);
        self.note(system, Figure::Rate(load.command, true), sample.per_second);
        Ok(())
    }

    /// The medians of Kontiki with this many actors, and of Valkey.
    fn pair(&self, actors: u8, figure: Figure) -> (Option<f64>, Option<f64>) {
        let of = |system| median(self.samples.get(&(system, figure))?.clone());
        (of(System::Kontiki(actors)), of(System::Valkey))
    }

    /// The geometric mean of the writes of [`APPLICATIONS`], and then the CPU time of each.
    fn cpu_rows(&self) -> Vec<Row> {
        let writes = APPLICATIONS.map(|it| (it[0].0, self.pair(1, Figure::Cpu(it[0].0, true))));
        let rate = |times_us: [Option<f64>; 4]| {
            Some(1e6 / times_us.into_iter().product::<Option<f64>>()?.powf(0.25))
        };
        let rates = (rate(writes.map(|it| it.1.0)), rate(writes.map(|it| it.1.1)));
        let aim = (100.0 / CPU_RATIO_MAX).round() / 100.0;
        let each = writes.map(|(command, pair)| {
            let what = format!("CPU time of {command}, pipelines of 16, fsync");
            Row::at_most(&what, pair, "Valkey", "us").with_ratio_at_most(CPU_RATIO_MAX)
        });
        core::iter::once(Row::at_least(HEADLINE, rates, "Valkey", aim)).chain(each).collect()
    }

    fn rows(&self) -> Vec<Row> {
        let pair = |actors, figure| self.pair(actors, figure);
        let mut rows = self.cpu_rows();
        for (what, actors, figure) in [
            ("memory, 1 actor", 1, Figure::Memory),
            ("memory, 4 actors", 4, Figure::Memory),
            ("memory, 16 actors", 16, Figure::Memory),
            ("memory, 64 actors", 64, Figure::Memory),
            ("memory after the load, 1 actor", 1, Figure::MemoryAfterLoad),
        ] {
            let mut row = Row::at_most(what, pair(actors, figure), "Valkey", "MB");
            "<= 2.0 x".clone_into(&mut row.aim);
            row.met = row.ratio.map(|ratio| ratio <= 2.0);
            rows.push(row);
        }
        rows.push(Row::at_most("restart", pair(1, Figure::Restart), "Valkey", "s").reported());
        let what = "restart, relative to a tenth of the keys";
        let mut row = Row::at_most(what, pair(1, Figure::RestartGrowth), "Valkey", "x");
        "<= 10".clone_into(&mut row.aim);
        row.met = row.kontiki.map(|growth| growth <= 10.0);
        rows.push(row);
        for (mode, is_durable) in [("fsync on every write", true), ("no persistence", false)] {
            for command in ["set", "get"] {
                let what = format!("pipelined {}, {mode}", command.to_uppercase());
                let rate = pair(1, Figure::Rate(command, is_durable));
                rows.push(Row::at_least(&what, rate, "Valkey", 1.0));
                let cpu = pair(1, Figure::Cpu(command, is_durable));
                rows.push(Row::at_most("CPU time per request", cpu, "Valkey", "us").reported());
                let p99 = pair(1, Figure::P99(command, is_durable));
                rows.push(Row::at_most("p99 latency", p99, "Valkey", "ms").reported());
            }
        }
        for (command, _) in APPLICATIONS.concat() {
            let what = format!("{command}, pipelines of 16, a tenth of the keys, fsync");
            rows.push(Row::at_least(&what, pair(1, Figure::Rate(command, true)), "Valkey", 1.0));
        }
        rows
    }

    fn method(&self) -> String {
        format!(
            "One region's Redis frontend runs beside one Valkey {}, with {} keys\n\
             of 16 B and {VALUE_BYTES} B values. Both systems sync every write before they\n\
             acknowledge it (`--data-dir`; `--appendfsync always`), or have no persistence.\n\
             The load is redis-benchmark with 50 connections and pipelines of 64. Memory\n\
             is the resident set {} s after the last request, measured once. A restart\n\
             follows `kill -9` and ends with the first successful read. The loads with\n\
             pipelines of 16 have a tenth of the keys, and their mean is geometric.",
            valkey_version(),
            number(Some(self.keys as f64)),
            REST.as_secs(),
        )
    }
}

/// A value as a bulk string.
fn value() -> String {
    format!("${VALUE_BYTES}\r\n{}\r\n", "v".repeat(VALUE_BYTES as usize))
}

/// Writes the first `keys` of redis-benchmark's keys.
fn set(port: u16, keys: u64) -> io::Result<()> {
    exchange(port, keys, ("*3\r\n$3\r\nSET", &value()), "+OK\r\n")
}

/// Checks that `set` has written these keys.
fn verify(port: u16, keys: u64) -> io::Result<()> {
    exchange(port, keys, ("*2\r\n$3\r\nGET", ""), &value())
}

/// Sends one command for each key, and checks that each gets `reply`.
fn exchange(port: u16, keys: u64, (head, tail): (&str, &str), reply: &str) -> io::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    let (mut request, mut buffer) = (Vec::new(), vec![0; 1 << 16]);
    for first in (0..keys).filter(|number| number % BATCH_KEYS == 0) {
        let mut expected = Vec::new();
        request.clear();
        for number in first..keys.min(first + BATCH_KEYS) {
            let key = number * STRIDE % keys;
            write!(request, "{head}\r\n$16\r\nkey:{key:012}\r\n{tail}")?;
            expected.extend_from_slice(reply.as_bytes());
        }
        stream.write_all(&request)?;
        let mut rest = &expected[..];
        while !rest.is_empty() {
            let count = stream.read(&mut buffer)?;
            let after = rest.strip_prefix(&buffer[..count]).filter(|_| count > 0);
            rest = after.ok_or_else(|| {
                let text = String::from_utf8_lossy(&buffer[..count.min(200)]);
                io::Error::other(format!("unexpected reply: {text:?}"))
            })?;
        }
    }
    Ok(())
}
