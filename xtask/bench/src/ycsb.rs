//! YCSB's core workloads beside Valkey and etcd: peak throughput, and p99 latency below it.

use std::collections::BTreeMap;

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::process::wait_until_idle;
use crate::report::{Row, Table, median, number};
use crate::systems::System::{self, Etcd3, Kontiki3, Valkey};
use crate::systems::{Programs, Running};
use crate::{BenchArgs, plot};

const RECORDS: u64 = 100_000;
const RECORD_BYTES: u32 = 1_000;
const CLIENTS: u32 = 128;
const SECONDS: u64 = 3;
const WARMUP_SECONDS: f64 = 0.3;

/// The offered loads, in percent of the system's peak.
const PERCENTS: [u32; 4] = [25, 50, 75, 90];

const SYSTEMS: [System; 3] = [Kontiki3, Valkey, Etcd3];

/// Each workload as the loader names it, and its title.
const WORKLOADS: [(&str, &str); 4] = [
    ("a", "A: 50 % updates"),
    ("b", "B: 5 % updates"),
    ("c", "C: only reads"),
    ("f", "F: 50 % read-modify-writes"),
];

#[derive(Clone, Copy, Debug)]
struct Point {
    per_second: f64,
    p99_ms: f64,
}

/// One workload on one system in one round.
#[derive(Debug)]
struct Curve {
    /// Operations per second in a closed loop.
    peak: f64,
    /// One for each of [`PERCENTS`].
    points: Vec<Point>,
}

/// The curves of all rounds, by workload and system.
#[derive(Debug, Default)]
struct Curves(BTreeMap<(&'static str, System), Vec<Curve>>);

impl Curves {
    fn median(&self, key: (&'static str, System), of: impl Fn(&Curve) -> f64) -> Option<f64> {
        median(self.0.get(&key)?.iter().map(of).collect())
    }

    fn rows(&self) -> Vec<Row> {
        let mut rows = Vec::new();
        for (workload, title) in WORKLOADS {
            for peer in [Valkey, Etcd3] {
                let both = |of: &dyn Fn(&Curve) -> f64| {
                    let figure = |system| self.median((workload, system), of);
                    (figure(Kontiki3), figure(peer))
                };
                let mut row = Row::at_least(title, both(&|it| it.peak), peer.name(), 1.0);
                for (at, percent) in PERCENTS.into_iter().enumerate() {
                    let heading = format!("p99 at {percent} %");
                    row = row.with_column(&heading, both(&|it| it.points[at].p99_ms));
                }
                rows.push(row.reported());
            }
        }
        rows
    }

    fn draw(&self, dry: bool) -> Result<()> {
        let panels = WORKLOADS.map(|(workload, title)| {
            let lines = SYSTEMS.map(|system| {
                let point = |at: usize| {
                    let rate = self.median((workload, system), |it| it.points[at].per_second);
                    rate.zip(self.median((workload, system), |it| it.points[at].p99_ms))
                };
                let points: Vec<_> = (0..PERCENTS.len()).filter_map(point).collect();
                (system.name(), points)
            });
            json!({ "title": title, "lines": lines })
        });
        plot::draw("latency", &panels, &plot::images(dry)?.join("ycsb.svg"))
    }
}

/// Returns the table if every system was measured; otherwise only prints it.
pub(super) fn run(args: &BenchArgs) -> Result<Vec<Table>> {
    let programs = Programs::build()?;
    let chosen = |system: &System| args.only.is_empty() || args.only.contains(system);
    let systems = SYSTEMS.into_iter().filter(chosen);
    let systems: Vec<System> = systems.filter(|it| it.is_available()).collect();
    let seconds = args.seconds_or(SECONDS);
    let mut curves = Curves::default();
    for round in 1..=args.rounds {
        for &system in &systems {
            eprintln!("round {round} of {}: {}", args.rounds, system.name());
            let running = programs.start(system).context(system.name())?;
            programs.fill_random(&running, RECORDS, RECORD_BYTES)?;
            for (workload, _) in WORKLOADS {
                let curve = measure(&programs, &running, workload, seconds)?;
                eprintln!("  {workload}: {curve:.2?}");
                curves.0.entry((workload, system)).or_default().push(curve);
            }
        }
    }
    let table = Table {
        name: "ycsb",
        title: "YCSB",
        method: method(seconds),
        rows: curves.rows(),
        command: args.command(&[]),
    };
    let is_complete = systems == SYSTEMS;
    curves.draw(args.dry || !is_complete)?;
    Ok(table.if_complete(is_complete).into_iter().collect())
}

fn measure(programs: &Programs, running: &Running, workload: &str, seconds: u64) -> Result<Curve> {
    let (system, endpoint) = running.loader_target()?;
    let point = |rate: &str| {
        let words = format!(
            "ycsb --workload {workload} --system {system} --endpoint {endpoint} \
             --clients {CLIENTS} --keys {RECORDS} --value-bytes {RECORD_BYTES} \
             --warmup {WARMUP_SECONDS} --seconds {seconds} {rate}"
        );
        let found = programs.load(&words.split_whitespace().collect::<Vec<_>>())?;
        let figure = |name: &str| found[name].as_f64().with_context(|| found.to_string());
        anyhow::Ok(Point { per_second: figure("per_second")?, p99_ms: figure("p99_us")? / 1e3 })
    };
    wait_until_idle(&running.pids());
    let peak = point("")?.per_second;
    wait_until_idle(&running.pids());
    let rates = PERCENTS.map(|percent| (peak * f64::from(percent) / 100.0).ceil());
    let points = rates.iter().map(|rate| point(&format!("--rate {rate}")));
    Ok(Curve { peak, points: points.collect::<Result<_>>()? })
}

fn method(seconds: u64) -> String {
    format!(
        "YCSB's core workloads A, B, C and F on {records} records of 1 KB, chosen from its scrambled\n\
         Zipfian distribution (exponent 0.99; the hottest record gets 3.8 % of the operations). {CLIENTS}\n\
         clients each have one operation in flight at the leader: over RESP for three Kontiki nodes and\n\
         one process of {valkey}, and over gRPC for three nodes of {etcd}. Every write is synced\n\
         before it is acknowledged, and the clusters' reads are linearizable.\n\
         \n\
         The rates are peaks, from a closed loop. Each system is then offered a share of its own peak in\n\
         an open loop, for {seconds} s. Latency counts from the time an operation was due, so there is no\n\
         coordinated omission. The p99 columns show Kontiki / peer in milliseconds. The plot shows\n\
         them against the achieved throughput, which can fall when a system does not keep up.\n\
         \n\
         This differs from YCSB in two ways. A record is one value, not ten fields of 100 B, so an update\n\
         writes 1,000 B instead of 100 B. The client is `bench/loader`, on one thread and the servers'\n\
         machine, which can limit the read-heavy peaks. As in YCSB, a read-modify-write is a read and then an\n\
         update, timed as one operation but not atomic.\n\
         \n\
         ![p99 latency against throughput for each workload](../images/ycsb.svg)",
        records = number(Some(RECORDS as f64)),
        valkey = Valkey.version(),
        etcd = Etcd3.version(),
    )
}
