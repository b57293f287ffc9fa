//! The cost of transactions, locks, idempotent writes, watches and backups.

use std::process::Command;
use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::BenchArgs;
use crate::kv::Load::{Lock, Transaction, TransactionPipeline};
use crate::kv::table::{Pair, pair};
use crate::kv::{GRPC_CLIENTS, GRPC_CONNECTIONS, KEYS, Results, VALUE_BYTES};
use crate::report::{Row, Table, median};
use crate::rows::Rows;
use crate::systems::System::{Etcd3, Kontiki3};
use crate::systems::{Programs, Running};

/// What this table needs.
pub(super) const ROWS: [Rows; 5] =
    [Rows::Transactions, Rows::Locks, Rows::Sessions, Rows::Watch, Rows::Backup];

const SPEEDS: [Pair; 3] = [
    pair(
        "transactions of 3 compares and 3 puts, 256 clients, unary calls",
        Kontiki3,
        Etcd3,
        Transaction,
        None,
    ),
    Pair {
        what: "the same, a `Pipeline` stream per client (etcd: unary)",
        ours: (Kontiki3, TransactionPipeline),
        peer: (Etcd3, Transaction),
        aim: Some(5.0),
    },
    pair("lock acquire and release, one client", Kontiki3, Etcd3, Lock, Some(3.0)),
];

/// Writes a second that a watch has to keep up with; its lag is measured at half of that.
const WATCHED: u32 = 100_000;
/// Writes a second while backups are made.
const BACKED_UP: u32 = 30_000;
/// As `redis-benchmark` and the loader name them.
const KEY_BYTES: u32 = 16;

/// What three nodes of Kontiki with all keys showed, a value a round.
#[derive(Debug, Default)]
pub(super) struct Promises {
    unary: Vec<Value>,
    pipelined: Vec<Value>,
    watched: Vec<Value>,
    half_watched: Vec<Value>,
    backups: Vec<Backups>,
}

/// Backups one after the other, and writes at a steady rate.
#[derive(Debug)]
struct Backups {
    megabytes_per_second: f64,
    /// What the writers saw before, and meanwhile.
    without: Value,
    with: Value,
}

impl Promises {
    /// Measures what was chosen.
    pub(super) fn measure(
        &mut self,
        programs: &Programs,
        running: &Running,
        args: &BenchArgs,
    ) -> Result<()> {
        let grpc = running.grpc.as_deref().context("Kontiki speaks gRPC")?;
        let seconds = args.seconds_or(8);
        let load = |words: String| {
            let found = programs.load(&words.split_whitespace().collect::<Vec<_>>());
            eprintln!("  {words}: {}", found.as_ref().unwrap_or(&Value::Null));
            found
        };
        if args.wants(Rows::Sessions) {
            let sessions = |system| {
                load(format!(
                    "sessions --system {system} --endpoints {grpc} --clients {GRPC_CLIENTS} \
                     --connections {GRPC_CONNECTIONS} --keys {KEYS} --value-bytes {VALUE_BYTES} \
                     --seconds {seconds}"
                ))
            };
            self.unary.push(sessions("kontiki")?);
            self.pipelined.push(sessions("kontiki-pipeline")?);
        }
        if args.wants(Rows::Watch) {
            let events = |rate| {
                load(format!(
                    "events --endpoint {grpc} --rate {rate} --keys {KEYS} \
                     --value-bytes {VALUE_BYTES} --seconds {seconds}"
                ))
            };
            self.watched.push(events(WATCHED)?);
            self.half_watched.push(events(WATCHED / 2)?);
        }
        if args.wants(Rows::Backup) {
            let backups = back_up(programs, running, seconds)?;
            eprintln!("  {backups:?}");
            self.backups.push(backups);
        }
        Ok(())
    }

    fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for (what, found) in [
            ("idempotent puts, unary calls", &self.unary),
            ("idempotent puts, `Pipeline` calls", &self.pipelined),
        ] {
            let speeds = ["/with/per_second", "/without/per_second"].map(|it| middle(found, it));
            rows.push(Row::at_least(what, speeds.into(), "plain puts", 0.9));
        }
        let events = middle(&self.watched, "/per_second");
        let least = 0.98 * f64::from(WATCHED);
        rows.push(Row {
            what: format!("events of a watch of all keys, at {WATCHED} writes/s"),
            kontiki: events,
            unit: "1/s".to_owned(),
            aim: format!(">= {least}"),
            met: events.map(|events| events >= least),
            ..Row::default()
        });
        let lags = ["/p99_us", "/write_p99_us"].map(|it| middle(&self.half_watched, it));
        let lags = lags.map(|lag| lag.map(|us| us / 1000.0));
        let what = format!("p99 from a write to its event, at {} writes/s", WATCHED / 2);
        rows.push(Row {
            aim: "< 10 ms".to_owned(),
            met: lags[0].map(|lag| lag < 10.0),
            ..Row::at_most(&what, lags.into(), "to its reply", "ms")
        });
        let speed = self.backups.iter().map(|it| it.megabytes_per_second);
        let speed = median(speed.collect());
        rows.push(Row {
            what: format!("backup of 1 M keys while {BACKED_UP}/s are written"),
            kontiki: speed,
            unit: "MB/s".to_owned(),
            aim: ">= 100".to_owned(),
            met: speed.map(|speed| speed >= 100.0),
            ..Row::default()
        });
        let p99 = |of: fn(&Backups) -> &Value| {
            let values = self.backups.iter().filter_map(|it| of(it)["p99_us"].as_f64());
            median(values.map(|us| us / 1000.0).collect())
        };
        let writes = (p99(|it| &it.with), p99(|it| &it.without));
        let slower = Row::at_most("p99 of these writes", writes, "without a backup", "ms");
        rows.push(Row {
            aim: "<= 2.0 x".to_owned(),
            met: slower.ratio.map(|ratio| ratio <= 2.0),
            ..slower
        });
        rows
    }
}

fn middle(found: &[Value], path: &str) -> Option<f64> {
    let values = found.iter().filter_map(|it| it.pointer(path)?.as_f64());
    median(values.collect())
}

/// Makes backups for so long, one after the other.
fn back_up(programs: &Programs, running: &Running, seconds: u64) -> Result<Backups> {
    let port = running.resp_port.context("Kontiki speaks RESP")?;
    let words = format!(
        "steady --endpoint 127.0.0.1:{port} --rate {BACKED_UP} --keys {KEYS} \
         --value-bytes {VALUE_BYTES} --seconds {seconds}"
    );
    let words: Vec<&str> = words.split_whitespace().collect();
    let without = programs.load(&words)?;
    let (mut files, mut times) = (Vec::new(), Vec::new());
    let with = thread::scope(|scope| {
        let load = scope.spawn(|| programs.load(&words));
        while !load.is_finished() {
            let began = Instant::now();
            let file = programs.directory.join(format!("backup-{}", files.len()));
            let output = Command::new(&programs.kontiki)
                .args(["backup", "--force", "--endpoint", &running.nodes])
                .arg(&file)
                .output()?;
            files.push(file);
            let error = String::from_utf8_lossy(&output.stderr);
            ensure!(output.status.success(), "kontiki backup: {error}");
            // Skip a backup that outlasted the load, unless it is the only one.
            if !load.is_finished() || times.is_empty() {
                times.push(began.elapsed().as_secs_f64());
            }
        }
        load.join().expect("the load does not panic")
    })?;
    for file in files {
        std::fs::remove_file(file)?;
    }
    let megabytes = KEYS as f64 * f64::from(KEY_BYTES + VALUE_BYTES) / 1e6;
    let time = median(times).context("there was a backup")?;
    Ok(Backups { megabytes_per_second: megabytes / time, without, with })
}

pub(super) fn table(args: &BenchArgs, results: &Results) -> Table {
    let mut rows: Vec<Row> = results.speeds(&SPEEDS).collect();
    rows.extend(results.promises.rows());
    rows.extend(results.latencies(&SPEEDS));
    rows.retain(Row::has_figures);
    Table {
        name: "kv-promises",
        title: "Transactions, locks, watches and backups",
        method: format!(
            "Three nodes that sync every write share one machine with their clients, and\n\
             hold 1 M keys with {VALUE_BYTES} B values. Transactions and puts come from\n\
             {GRPC_CLIENTS} closed-loop clients over {GRPC_CONNECTIONS} connections to the\n\
             leader.\n\
             \n\
             A *transaction* compares the versions of three keys and puts them; all\n\
             comparisons succeed. One client repeatedly acquires and releases a *lock*; on\n\
             etcd this costs a lease each time, as with `etcdctl lock`. *Idempotent puts*\n\
             carry a session and a sequence number, and alternate with plain puts in one\n\
             run. *Watches*: batches of 100 writes in an open loop; every event arrived\n\
             exactly once. *Backups*: repeated `kontiki backup` to a file, including its\n\
             startup; MB counts keys and values. The concurrent writes come 16 at a time\n\
             from each of 50 connections, in an open loop."
        ),
        rows,
        command: args.command(&ROWS),
    }
}
