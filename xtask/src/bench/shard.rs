//! Groups of slots: what clients notice while slots move, and what groups cost.

mod growth;
mod table;

use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use self::growth::Growth;
use crate::bench::encryption::Certificates;
use crate::bench::measure::{RedisLoad, Tools};
use crate::bench::process::{Stolen, cpu_time};
use crate::bench::redis_cluster::move_slots;
use crate::bench::report::Table;
use crate::bench::systems::{Programs, Running, System, clean};
use crate::bench::{BenchArgs, build_kontiki, build_peer, directory};

/// Seven eighths of them move: 100 MB with their keys.
const KEYS: u64 = 1_150_000;
const VALUE_BYTES: u64 = 84;
const KEY_BYTES: u64 = 16;
/// As much in longer values, here and in Redis Cluster.
const LONG_KEYS: u64 = 115_000;
const LONG_BYTES: u64 = 1_000;
/// So often those go there and back: once takes two seconds.
const LONG_TRIPS: u32 = 3;
/// The slots that move, half of them, and the others.
const MOVING: &str = "0-14335";
const HALF: &str = "0-7167";
const STAYING: &str = "14336-16383";
/// Writes a second to the slots that move, and to the others.
const RATES: [(&str, u64); 2] = [(MOVING, 30_000), (STAYING, 4_000)];

/// What the writers of [`RATES`] saw.
type Seen = [Value; 2];

/// What one round found.
#[derive(Debug, Default)]
struct Round {
    /// Before there is a second group, when it has half of what moves, and while that does.
    single: Seen,
    quiet: Seen,
    moving: Seen,
    /// Percent of the machine's CPU time that its host kept back, while nothing moves and while slots do.
    stolen: [f64; 2],
    /// For how long nobody served slots that moved under load, at most, as the nodes tell it; in milliseconds.
    frozen: f64,
    /// MB a second: under load, alone, and alone with long values.
    loaded: f64,
    short: f64,
    long: f64,
    redis_cluster: Option<f64>,
    /// `SET`s a second with one group and with three.
    speeds: [f64; 2],
}

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    let loader = build_peer("loader")?;
    let data = directory()?.join("data");
    clean(&data)?;
    let kontiki = build_kontiki()?;
    let certificates = Certificates::make(&kontiki, data.join("certificates"))?;
    let programs = Programs {
        kontiki,
        certificates,
        loader: loader.clone(),
        directory: data,
    };
    let tools = Tools::new(loader);
    let mut rounds = Vec::new();
    for round in 1..=args.rounds {
        eprintln!("round {round} of {}", args.rounds);
        rounds.push(measure(&programs, &tools, args.quick)?);
        eprintln!("  {:?}", rounds.last());
    }
    let growth = Growth::measure(&programs, args.quick)?;
    growth.draw(args.dry)?;
    Ok(table::table(args, &rounds, &growth))
}

fn measure(programs: &Programs, tools: &Tools, quick: bool) -> Result<Round> {
    let seconds = if quick { 4 } else { 10 };
    let mut found = Round::default();
    let cluster = Cluster::start(programs)?;
    let megabytes = cluster.fill(KEYS, VALUE_BYTES)?;
    found.speeds[0] = cluster.sets(tools, quick)?;
    found.single = cluster.steady(seconds)?;
    cluster.add_empty_group()?;
    found.short = megabytes / cluster.there_and_back(1)?.seconds;
    let began = Stolen::now()?;
    found.moving = thread::scope(|scope| {
        let load = scope.spawn(|| cluster.steady(4 * seconds));
        let first = cluster.there_and_back(1)?;
        (found.loaded, found.frozen) = (megabytes / first.seconds, first.frozen);
        while !load.is_finished() {
            found.frozen = found.frozen.max(cluster.there_and_back(1)?.frozen);
        }
        load.join().expect("the load does not panic")
    })?;
    found.stolen[1] = began.percent_since()?;
    cluster.shard(&["move", HALF, "2"])?;
    cluster.wait_until_idle();
    // As long as the other: checkpoints come by themselves, too.
    let began = Stolen::now()?;
    found.quiet = cluster.steady(4 * seconds)?;
    found.stolen[0] = began.percent_since()?;
    cluster.shard(&["join", "3"])?;
    cluster.wait_until_idle();
    found.speeds[1] = cluster.sets(tools, quick)?;
    drop(cluster);
    let cluster = Cluster::start(programs)?;
    let megabytes = cluster.fill(LONG_KEYS, LONG_BYTES)?;
    cluster.add_empty_group()?;
    found.long = megabytes / cluster.there_and_back(LONG_TRIPS)?.seconds;
    drop(cluster);
    found.redis_cluster = move_slots(&programs.directory, LONG_KEYS, LONG_BYTES)?;
    Ok(found)
}

/// What some moves took.
struct Moves {
    /// One of them, on average.
    seconds: f64,
    /// See [`Round::frozen`].
    frozen: f64,
}

/// Three nodes.
struct Cluster<'p> {
    programs: &'p Programs,
    running: Running,
    port: u16,
}

impl<'p> Cluster<'p> {
    fn start(programs: &'p Programs) -> Result<Self> {
        let running = programs.start(System::Kontiki3)?;
        let port = running.resp_port.context("Kontiki speaks RESP")?;
        Ok(Self {
            programs,
            running,
            port,
        })
    }

    /// Writes all keys, and tells the MB that are in the slots that move.
    fn fill(&self, keys: u64, value_bytes: u64) -> Result<f64> {
        let port = self.port;
        let words = format!(
            "--system resp --endpoint 127.0.0.1:{port} --keys {keys} --value-bytes {value_bytes}"
        );
        self.programs.fill(&words.split(' ').collect::<Vec<_>>())?;
        self.wait_until_idle();
        Ok((keys * (KEY_BYTES + value_bytes) * 7 / 8) as f64 / 1e6)
    }

    fn add_empty_group(&self) -> Result<()> {
        self.shard(&["join", "2"])?;
        self.shard(&["move", "0-16383", "1"])?;
        self.wait_until_idle();
        Ok(())
    }

    fn there_and_back(&self, trips: u32) -> Result<Moves> {
        let (began, mut frozen) = (Instant::now(), 0.0_f64);
        for group in (0..trips).flat_map(|_| ["2", "1"]) {
            let told = self.shard(&["move", MOVING, group])?;
            let waited = told.split_once(" waited ").and_then(|(_, rest)| {
                let (number, _) = rest.split_once(" ms")?;
                number.replace(',', "").parse().ok()
            });
            frozen = frozen.max(waited.with_context(|| format!("no pause is told in {told:?}"))?);
        }
        let seconds = began.elapsed().as_secs_f64() / f64::from(2 * trips);
        Ok(Moves { seconds, frozen })
    }

    /// What it prints.
    fn shard(&self, words: &[&str]) -> Result<String> {
        let output = Command::new(&self.programs.kontiki)
            .arg("shard")
            .args(words)
            .args(["--timeout", "120", "--endpoint", &self.running.nodes])
            .output()?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "kontiki shard {words:?}: {error}");
        Ok(String::from_utf8(output.stdout)?)
    }

    /// Writes at steady rates; what the loaders say.
    fn steady(&self, seconds: u64) -> Result<Seen> {
        let (programs, port) = (self.programs, self.port);
        let write = |(slots, rate)| {
            let words = format!(
                "steady --endpoint 127.0.0.1:{port} --rate {rate} --slots {slots} --keys {KEYS} \
                 --value-bytes {VALUE_BYTES} --seconds {seconds}"
            );
            programs.load(&words.split_whitespace().collect::<Vec<_>>())
        };
        thread::scope(|scope| {
            let others = scope.spawn(|| write(RATES[1]));
            Ok([write(RATES[0])?, others.join().expect("it does not panic")?])
        })
    }

    fn sets(&self, tools: &Tools, quick: bool) -> Result<f64> {
        let load = RedisLoad {
            command: "set",
            clients: 50,
            pipeline: 16,
            requests: if quick { 300_000 } else { 1_000_000 },
            keys: KEYS,
            value_bytes: VALUE_BYTES.try_into()?,
        };
        let sample = tools.redis_benchmark(&self.running.pids(), self.port, &load, None)?;
        self.wait_until_idle();
        Ok(sample.per_second)
    }

    /// Percent of a core that all nodes take, for so long.
    fn usage(&self, span: Duration) -> f64 {
        let pids = self.running.pids();
        let before = cpu_time(&pids);
        thread::sleep(span);
        let spent = cpu_time(&pids).saturating_sub(before);
        100.0 * spent.as_secs_f64() / span.as_secs_f64()
    }

    /// Lets checkpoints end that were begun, so that they don't count for what comes next; half a minute at most.
    fn wait_until_idle(&self) {
        if !(0..60).any(|_| self.usage(Duration::from_millis(500)) < 10.0) {
            eprintln!("warning: the nodes are busy, though nobody asks them anything");
        }
    }
}
