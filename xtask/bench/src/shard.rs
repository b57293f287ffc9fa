//! Sharding: the effect of slot migration on clients, and the cost of groups.

mod idle;
mod simulated;
mod table;

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::process::{Stolen, cpu_time, wait_until_idle};
use crate::report::Table;
use crate::rows::Rows;
use crate::systems::{Programs, Running, System};
use crate::{BenchArgs, valkey_cluster};

/// The duration of the load with migration, and of the one without.
const SECONDS: u64 = 40;
/// Seven eighths of them move: 100 MB with their keys.
const KEYS: u64 = 1_150_000;
const VALUE_BYTES: u64 = 84;
const KEY_BYTES: u64 = 16;
/// As much in longer values, here and in Valkey Cluster.
const LONG_KEYS: u64 = 115_000;
const LONG_BYTES: u64 = 1_000;
/// So often those go there and back: once takes two seconds.
const LONG_TRIPS: u32 = 3;
/// Within this time after a migration, the nodes begin to compact its source and to move their
/// watch history to disk. That must not count as latency without migration.
const CLEAN_UP_DELAY: Duration = Duration::from_secs(8);
/// The slots that move, half of them, and the others.
const MOVING: &str = "0-14335";
const HALF: &str = "0-7167";
const STAYING: &str = "14336-16383";
/// Writes a second to the slots that move, and to the others.
const RATES: [(&str, u64); 2] = [(MOVING, 30_000), (STAYING, 4_000)];

/// The light load is smaller by this factor, and leaves CPU time for the migration.
const LIGHT: u64 = 10;

/// The outcome of a load.
#[derive(Debug, Default)]
struct Seen {
    /// The reports of the writers of [`RATES`].
    writers: [Value; 2],
    /// The CPU time of all nodes, divided by the load's duration.
    cores: f64,
}

/// Migrations under client load.
#[derive(Debug, Default)]
struct Loaded {
    seen: Seen,
    /// The longest unavailability of migrating slots, as the nodes report it, in milliseconds.
    frozen: f64,
    /// MB a second, if a migration ended in time.
    rate: Option<f64>,
}

/// What one round found.
#[derive(Debug, Default)]
struct Round {
    /// Before there is a second group, and when it has half of what moves.
    single: Seen,
    quiet: Seen,
    /// Under the full load, and the light one.
    loaded: Loaded,
    light: Loaded,
    /// The percentage of CPU steal time, without and with migration.
    stolen: [f64; 2],
    /// MB a second without load, also with long values.
    short: f64,
    long: f64,
    /// CPU seconds of all nodes per 100 MB of short records, without load.
    cpu_seconds: f64,
    valkey_cluster: Option<f64>,
}

pub(crate) fn run(args: &BenchArgs) -> Result<Vec<Table>> {
    let mut tables = Vec::new();
    if args.wants(Rows::Migration) {
        let (programs, mut rounds) = (Programs::build()?, Vec::new());
        for round in 1..=args.rounds {
            eprintln!("round {round} of {}", args.rounds);
            rounds.push(measure(&programs, args.seconds_or(SECONDS))?);
            eprintln!("  {:?}", rounds.last());
        }
        tables.push(table::table(args, &rounds));
    }
    if args.wants(Rows::Idle) {
        tables.push(idle::run(&Programs::build()?, args)?);
    }
    if args.wants(Rows::Simulated) {
        tables.push(simulated::run(args)?);
    }
    Ok(tables)
}

fn measure(programs: &Programs, seconds: u64) -> Result<Round> {
    let mut found = Round::default();
    let cluster = Cluster::start(programs)?;
    let megabytes = cluster.fill(KEYS, VALUE_BYTES)?;
    found.single = cluster.steady(seconds.div_ceil(4), 1)?;
    cluster.add_empty_group()?;
    let cpu_before = cpu_time(&cluster.running.pids());
    found.short = megabytes / cluster.there_and_back(1)?;
    thread::sleep(CLEAN_UP_DELAY);
    cluster.wait_until_idle();
    let cpu = cpu_time(&cluster.running.pids()).saturating_sub(cpu_before);
    found.cpu_seconds = cpu.as_secs_f64() * 100.0 / (2.0 * megabytes);
    let began = Stolen::now()?;
    found.loaded = cluster.migrate_under_load(megabytes, seconds, 1)?;
    found.stolen[1] = began.percent_since()?;
    found.light = cluster.migrate_under_load(megabytes, seconds.div_ceil(2), LIGHT)?;
    cluster.shard(&["move", HALF, "2"])?;
    thread::sleep(CLEAN_UP_DELAY);
    cluster.wait_until_idle();
    // As long as the loaded run, because checkpoints also occur without a migration.
    let began = Stolen::now()?;
    found.quiet = cluster.steady(seconds, 1)?;
    found.stolen[0] = began.percent_since()?;
    drop(cluster);
    let cluster = Cluster::start(programs)?;
    let megabytes = cluster.fill(LONG_KEYS, LONG_BYTES)?;
    cluster.add_empty_group()?;
    found.long = megabytes / cluster.there_and_back(LONG_TRIPS)?;
    drop(cluster);
    found.valkey_cluster = valkey_cluster::migrate(programs, LONG_KEYS, LONG_BYTES, MOVING)?;
    Ok(found)
}

/// What one migration took.
struct Migration {
    seconds: f64,
    /// See [`Loaded::frozen`].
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
        Ok(Self { programs, running, port })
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

    /// Migrates the slots back and forth, and returns the mean seconds of one way.
    fn there_and_back(&self, trips: u32) -> Result<f64> {
        let groups = (0..trips).flat_map(|_| ["2", "1"]);
        let seconds = groups.map(|group| Ok(self.migrate(group)?.seconds));
        Ok(seconds.sum::<Result<f64>>()? / f64::from(2 * trips))
    }

    /// Migrates the slots back and forth for as long as the load lasts.
    fn migrate_under_load(&self, megabytes: f64, seconds: u64, divisor: u64) -> Result<Loaded> {
        let (mut durations, mut frozen) = (Vec::new(), 0.0_f64);
        let seen = thread::scope(|scope| {
            let load = scope.spawn(|| self.steady(seconds, divisor));
            while !load.is_finished() {
                for group in ["2", "1"] {
                    let migration = self.migrate(group)?;
                    frozen = frozen.max(migration.frozen);
                    // A migration that outlasts the load speeds up.
                    durations.extend((!load.is_finished()).then_some(migration.seconds));
                }
            }
            load.join().expect("the load does not panic")
        })?;
        if durations.is_empty() {
            eprintln!("warning: no migration ended within {seconds} s of load: raise --seconds");
        }
        let rate = megabytes * durations.len() as f64 / durations.iter().sum::<f64>();
        let rate = (!durations.is_empty()).then_some(rate);
        Ok(Loaded { seen, frozen, rate })
    }

    fn migrate(&self, group: &str) -> Result<Migration> {
        let began = Instant::now();
        let printed = self.shard(&["move", MOVING, group])?;
        let waited = printed.split_once(" unavailable for ").and_then(|(_, rest)| {
            let (number, _) = rest.split_once(" ms")?;
            number.replace(',', "").parse().ok()
        });
        Ok(Migration {
            seconds: began.elapsed().as_secs_f64(),
            frozen: waited.with_context(|| format!("no slot downtime in {printed:?}"))?,
        })
    }

    /// Runs `kontiki shard` and returns its output.
    fn shard(&self, words: &[&str]) -> Result<String> {
        self.programs.client(&self.running, &[&["shard"], words].concat())
    }

    /// Writes at [`RATES`] divided by `divisor`; what the loaders say.
    fn steady(&self, seconds: u64, divisor: u64) -> Result<Seen> {
        let (programs, port) = (self.programs, self.port);
        let write = |(slots, rate): (&str, u64)| {
            let rate = rate / divisor;
            let words = format!(
                "steady --endpoint 127.0.0.1:{port} --rate {rate} --slots {slots} --keys {KEYS} \
                 --value-bytes {VALUE_BYTES} --seconds {seconds}"
            );
            programs.load(&words.split_whitespace().collect::<Vec<_>>())
        };
        let pids = self.running.pids();
        let (began, cpu_before) = (Instant::now(), cpu_time(&pids));
        thread::scope(|scope| {
            let others = scope.spawn(|| write(RATES[1]));
            let writers = [write(RATES[0])?, others.join().expect("it does not panic")?];
            let cpu = cpu_time(&pids).saturating_sub(cpu_before);
            let cores = cpu.div_duration_f64(began.elapsed());
            Ok(Seen { writers, cores })
        })
    }

    fn wait_until_idle(&self) {
        wait_until_idle(&self.running.pids());
    }
}
