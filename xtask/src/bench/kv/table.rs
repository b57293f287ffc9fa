//! The table of the database: which figure is compared with which, and the aims.

use std::collections::BTreeSet;

use clap::ValueEnum;

use crate::bench::kv::Load::{
    self, Get, GetEncrypted, GetPipelined, GrpcBatch, GrpcPipeline, GrpcPut, Pairs, Set,
    SetEncrypted, SetPipelined,
};
use crate::bench::kv::{
    CLIENTS, GRPC_CLIENTS, GRPC_CONNECTIONS, Results, Rows, VALUE_BYTES, wants,
};
use crate::bench::measure::Sample;
use crate::bench::report::{Row, Table, median};
use crate::bench::systems::System::{self, Etcd3, Kontiki1, Kontiki3, Redis};
use crate::bench::{BenchArgs, version_of};

/// What this table needs.
pub(super) const ROWS: [Rows; 2] = [Rows::Redis, Rows::Puts];

/// One figure of ours beside one of another system.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pair {
    pub(super) what: &'static str,
    pub(super) ours: (System, Load),
    pub(super) peer: (System, Load),
    /// The least ratio of speeds; `None` only reports.
    pub(super) aim: Option<f64>,
}

pub(super) const fn pair(
    what: &'static str,
    ours: System,
    peer: System,
    load: Load,
    aim: Option<f64>,
) -> Pair {
    Pair {
        what,
        ours: (ours, load),
        peer: (peer, load),
        aim,
    }
}

const SPEEDS: [Pair; 14] = [
    pair(
        "SET, 3 nodes, pipeline 16",
        Kontiki3,
        Redis,
        SetPipelined,
        Some(0.5),
    ),
    pair(
        "SET, 1 node, pipeline 16",
        Kontiki1,
        Redis,
        SetPipelined,
        Some(1.0),
    ),
    pair(
        "SET, 3 nodes, no pipelining",
        Kontiki3,
        Redis,
        Set,
        Some(0.6),
    ),
    pair("SET, 1 node, no pipelining", Kontiki1, Redis, Set, None),
    pair(
        "GET at the leader of 3, no pipelining",
        Kontiki3,
        Redis,
        Get,
        Some(0.9),
    ),
    pair(
        "GET at the leader of 3, pipeline 16",
        Kontiki3,
        Redis,
        GetPipelined,
        Some(0.9),
    ),
    pair(
        "GET, 1 node, pipeline 16",
        Kontiki1,
        Redis,
        GetPipelined,
        None,
    ),
    pair(
        "GET over TLS, 1 node, pipeline 16",
        Kontiki1,
        Redis,
        GetEncrypted,
        Some(1.0),
    ),
    pair(
        "SET over TLS, 1 node, pipeline 16",
        Kontiki1,
        Redis,
        SetEncrypted,
        Some(1.0),
    ),
    pair(
        "alternating SET and GET on one connection, 3 nodes",
        Kontiki3,
        Redis,
        Pairs,
        Some(0.5),
    ),
    pair(
        "alternating SET and GET on one connection, 1 node",
        Kontiki1,
        Redis,
        Pairs,
        Some(0.5),
    ),
    pair(
        "gRPC put, 3 nodes, 256 clients, unary calls",
        Kontiki3,
        Etcd3,
        GrpcPut,
        None,
    ),
    Pair {
        what: "gRPC put, 3 nodes, 256 clients, one `Pipeline` call each (etcd: unary)",
        ours: (Kontiki3, GrpcPipeline),
        peer: (Etcd3, GrpcPut),
        aim: Some(10.0),
    },
    Pair {
        what: "gRPC put, 3 nodes, 256 clients, `Batch` of 100 (etcd: unary)",
        ours: (Kontiki3, GrpcBatch),
        peer: (Etcd3, GrpcPut),
        aim: None,
    },
];

/// What an operation costs; the aim of `Some` is to cost no more.
const COSTS: [Pair; 7] = [
    pair(
        "SET, 3 nodes, pipeline 16",
        Kontiki3,
        Redis,
        SetPipelined,
        None,
    ),
    pair(
        "SET, 1 node, pipeline 16",
        Kontiki1,
        Redis,
        SetPipelined,
        None,
    ),
    pair("SET, 3 nodes, no pipelining", Kontiki3, Redis, Set, None),
    pair(
        "GET at the leader of 3, pipeline 16",
        Kontiki3,
        Redis,
        GetPipelined,
        None,
    ),
    pair(
        "GET over TLS, 1 node, pipeline 16",
        Kontiki1,
        Redis,
        GetEncrypted,
        None,
    ),
    pair(
        "SET over TLS, 1 node, pipeline 16",
        Kontiki1,
        Redis,
        SetEncrypted,
        None,
    ),
    pair(
        "gRPC put, 3 nodes, 256 clients",
        Kontiki3,
        Etcd3,
        GrpcPut,
        Some(1.0),
    ),
];

fn short(system: System) -> &'static str {
    match system {
        Redis => "Redis",
        System::Valkey => "Valkey",
        Etcd3 => "etcd, 3 nodes",
        Kontiki1 | Kontiki3 => system.name(),
    }
}

impl Results {
    pub(super) fn median(
        &self,
        key: (System, Load),
        of: impl Fn(&Sample) -> Option<f64>,
    ) -> Option<f64> {
        median(self.samples.get(&key)?.iter().filter_map(of).collect())
    }

    pub(super) fn speeds(&self, pairs: &[Pair]) -> impl Iterator<Item = Row> {
        pairs.iter().map(|pair| {
            let speed = |key| self.median(key, |sample| Some(sample.per_second));
            let both = (speed(pair.ours), speed(pair.peer));
            let row = Row::at_least(pair.what, both, short(pair.peer.0), pair.aim.unwrap_or(1.0));
            if pair.aim.is_some() {
                row
            } else {
                row.reported()
            }
        })
    }

    pub(super) fn latencies(&self, pairs: &[Pair]) -> impl Iterator<Item = Row> {
        pairs.iter().map(|pair| {
            let p99 = |key| self.median(key, |sample| Some(sample.p99_us / 1000.0));
            let both = (p99(pair.ours), p99(pair.peer));
            let what = format!("p99 under that load: {}", pair.what);
            Row::at_most(&what, both, short(pair.peer.0), "ms").reported()
        })
    }

    fn costs(&self, kind: &str, unit: &str, of: fn(&Sample) -> Option<f64>) -> Vec<Row> {
        let rows = COSTS.iter().map(|pair| {
            let both = (self.median(pair.ours, of), self.median(pair.peer, of));
            let what = format!("{kind}: {}", pair.what);
            let row = Row::at_most(&what, both, short(pair.peer.0), unit);
            if pair.aim.is_some() {
                row
            } else {
                row.reported()
            }
        });
        rows.collect()
    }

    fn memory(&self) -> [Row; 2] {
        let of = |system| self.memory.get(&system).map(|bytes| *bytes as f64 / 1e6);
        let row = |what, ours, peer| Row::at_most(what, (of(ours), of(peer)), short(peer), "MB");
        [
            row("memory, 1 M keys of 64 B, all 3 nodes", Kontiki3, Etcd3),
            row("memory, 1 M keys of 64 B, 1 node", Kontiki1, Redis).reported(),
        ]
    }

    fn restart(&self) -> Option<Row> {
        let seconds = self.restart_seconds?;
        let log = self.restart_log_bytes as f64 / 1e9;
        Some(Row {
            what: format!("restart of 3 nodes, 1 M keys, logs of {log:.1} GB, until a read"),
            kontiki: Some(seconds),
            unit: "s".to_owned(),
            aim: "< 5 s".to_owned(),
            met: Some(seconds < 5.0),
            ..Row::default()
        })
    }
}

pub(crate) fn table(args: &BenchArgs, results: &Results) -> Table {
    let mut rows: Vec<Row> = results.speeds(&SPEEDS).collect();
    rows.extend(results.restart());
    rows.extend(results.memory());
    rows.extend(results.costs("CPU time", "us/op", |sample| Some(sample.cpu_us)));
    rows.extend(results.costs("fsyncs", "per 1000 op", |sample| {
        sample.fsyncs.map(|n| n * 1e3)
    }));
    rows.extend(results.latencies(&SPEEDS));
    rows.retain(Row::has_figures);
    Table {
        name: "kv",
        title: "The database",
        method: method(&results.ciphers),
        rows,
        command: command(args, &ROWS),
    }
}

/// This binary beside another one, under every load that both ran.
pub(super) fn against_baseline(args: &BenchArgs, ours: &Results, baseline: &Results) -> Table {
    let mut rows = Vec::new();
    for &key in baseline.samples.keys() {
        let pair =
            |of: fn(&Sample) -> Option<f64>| (ours.median(key, of), baseline.median(key, of));
        let what = format!("{}: {:?}", key.0.name(), key.1);
        let (rates, cpu) = (pair(|it| Some(it.per_second)), pair(|it| Some(it.cpu_us)));
        rows.push(Row::at_least(&what, rates, "baseline", 1.0).reported());
        rows.push(Row::at_most(&what, cpu, "baseline", "us of CPU/op").reported());
    }
    let binary = args.baseline.clone().unwrap_or_default();
    let command = command(args, Rows::value_variants());
    Table {
        name: "kv-baseline",
        title: "Against the baseline",
        method: "Both binaries ran in every round, in alternating order.".to_owned(),
        rows,
        command: format!("{command} --baseline {}", binary.display()),
    }
}

/// What measures these rows.
pub(super) fn command(args: &BenchArgs, rows: &[Rows]) -> String {
    let rows = rows.iter().filter(|rows| wants(args, **rows));
    let names = rows.filter_map(ValueEnum::to_possible_value);
    let names: Vec<String> = names.map(|it| it.get_name().to_owned()).collect();
    let quick = if args.quick { " --quick" } else { "" };
    format!(
        "cargo xtask bench kv --rounds {} --rows {}{quick}",
        args.rounds,
        names.join(",")
    )
}

fn method(ciphers: &BTreeSet<String>) -> String {
    let cipher = ciphers.first().map_or("TLS", String::as_str);
    let redis = version_of("redis-server", &["--version"]);
    let redis = redis.split(" sha").next().unwrap_or_default();
    let etcd = version_of("etcd", &["--version"]);
    format!(
        "Every system syncs each write to disk before acknowledging it; clusters sync\n\
         on a majority. Servers and client share one machine and replicate over\n\
         loopback, so the figures include no real network latency. Redis is one process\n\
         without replicas (`--appendonly yes --appendfsync always`), which is a weaker\n\
         guarantee.\n\
         \n\
         *SET and GET*: `redis-benchmark` at the leader, with {CLIENTS} connections,\n\
         {VALUE_BYTES} B values and 1 M keys. *gRPC put*: {GRPC_CLIENTS} closed-loop\n\
         clients over {GRPC_CONNECTIONS} connections to the leader, each with one\n\
         operation in flight, sent as a unary call, on a long-lived `Pipeline` stream,\n\
         or in batches. etcd has only unary calls, and starts empty, while Kontiki\n\
         already holds the keys.\n\
         \n\
         CPU time and memory are totals over all server processes. Fsyncs are the calls\n\
         of `fdatasync`, `fsync` and `sync_file_range` counted by perf. Over TLS both\n\
         use {cipher}. Versions: {redis}; {etcd}."
    )
}
