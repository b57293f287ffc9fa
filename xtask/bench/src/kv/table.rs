//! Rows that compare two loads, and the tables of gRPC puts and of a baseline.

use crate::BenchArgs;
use crate::kv::Load::{self, GrpcBatch, GrpcPipeline, GrpcPut, GrpcSharedPipeline};
use crate::kv::{GRPC_CLIENTS, GRPC_CONNECTIONS, Results, SECONDS, VALUE_BYTES};
use crate::measure::Sample;
use crate::report::{Row, Table, median};
use crate::rows::Rows;
use crate::systems::System::{self, Etcd3, Kontiki3};

/// The least ratio of puts on `Pipeline` streams to etcd's unary puts.
const PIPELINE_AIM: f64 = 10.0;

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
    Pair { what, ours: (ours, load), peer: (peer, load), aim }
}

impl Results {
    pub(super) fn median(
        &self,
        key: (System, Load),
        of: impl Fn(&Sample) -> Option<f64>,
    ) -> Option<f64> {
        median(self.samples.get(&key)?.iter().filter_map(of).collect())
    }

    /// Compares two rates. `aim` is their least ratio; `None` only reports.
    pub(super) fn compare(
        &self,
        what: &str,
        ours: (System, Load),
        peer: (System, Load),
        aim: Option<f64>,
    ) -> Row {
        let rate = |key| self.median(key, |sample| Some(sample.per_second));
        let rates = (rate(ours), rate(peer));
        match aim {
            Some(aim) => Row::at_least(what, rates, peer.0.name(), aim),
            None => Row::at_least(what, rates, peer.0.name(), 1.0).reported(),
        }
    }

    /// The same, with columns for latency, CPU time and fsyncs.
    pub(super) fn compare_with_costs(
        &self,
        what: &str,
        ours: (System, Load),
        peer: (System, Load),
        aim: Option<f64>,
    ) -> Row {
        let both = |of: fn(&Sample) -> Option<f64>| (self.median(ours, of), self.median(peer, of));
        self.compare(what, ours, peer, aim)
            .with_column("p99, ms", both(|it| Some(it.p99_us / 1e3)))
            .with_column("CPU, us/op", both(|it| Some(it.cpu_us)))
            .with_column("fsyncs per 1000", both(|it| Some(it.fsyncs? * 1e3)))
    }

    pub(super) fn speeds(&self, pairs: &[Pair]) -> impl Iterator<Item = Row> {
        let row = |pair: &Pair| self.compare(pair.what, pair.ours, pair.peer, pair.aim);
        pairs.iter().map(row)
    }

    pub(super) fn latencies(&self, pairs: &[Pair]) -> impl Iterator<Item = Row> {
        pairs.iter().map(|pair| {
            let p99 = |key| self.median(key, |sample| Some(sample.p99_us / 1000.0));
            let both = (p99(pair.ours), p99(pair.peer));
            let what = format!("p99 under that load: {}", pair.what);
            Row::at_most(&what, both, pair.peer.0.name(), "ms").reported()
        })
    }
}

pub(super) fn puts(args: &BenchArgs, results: &Results) -> Table {
    let row = |(how, load, aim)| {
        let what = format!("gRPC put, 3 nodes, {GRPC_CLIENTS} clients, {how}");
        results.compare_with_costs(&what, (Kontiki3, load), (Etcd3, GrpcPut), aim)
    };
    let cases = [
        ("unary calls", GrpcPut, None),
        ("a `Pipeline` stream per client", GrpcPipeline, Some(PIPELINE_AIM)),
        ("a `Pipeline` stream per connection", GrpcSharedPipeline, Some(PIPELINE_AIM)),
        ("`Batch` of 100", GrpcBatch, None),
    ];
    let rows = cases.into_iter().map(row);
    Table {
        name: "kv-puts",
        title: "Puts over gRPC",
        method: format!(
            "Three nodes beside three of {etcd}; both sync each write on a majority. For {seconds} s,\n\
             {GRPC_CLIENTS} closed-loop clients put {VALUE_BYTES} B values over {GRPC_CONNECTIONS} connections to the leader. Each has one\n\
             request in flight: a unary call, a message on a long-lived `Pipeline` stream, or a batch.\n\
             etcd gets unary calls in every row, and starts empty, while Kontiki holds 1 M keys. The last\n\
             three columns show Kontiki / peer, with CPU time and fsyncs of all server processes.",
            etcd = Etcd3.version(),
            seconds = args.seconds_or(SECONDS),
        ),
        rows: rows.filter(|row| row.kontiki.is_some()).collect(),
        command: args.command(&[Rows::Puts]),
    }
}

/// This binary beside another one, under every load that both ran.
pub(super) fn against_baseline(args: &BenchArgs, ours: &Results, baseline: &Results) -> Table {
    let row = |&key: &(System, Load)| {
        let pair =
            |of: fn(&Sample) -> Option<f64>| (ours.median(key, of), baseline.median(key, of));
        let what = format!("{}: {:?}", key.0.name(), key.1);
        Row::at_least(&what, pair(|it| Some(it.per_second)), "baseline", 1.0)
            .reported()
            .with_column("CPU, us/op", pair(|it| Some(it.cpu_us)))
    };
    let binary = args.baseline.clone().unwrap_or_default();
    let command = args.command(&args.rows);
    Table {
        name: "kv-baseline",
        title: "Against the baseline",
        method: "Both binaries ran in every round, in alternating order.".to_owned(),
        rows: baseline.samples.keys().map(row).collect(),
        command: format!("{command} --baseline {}", binary.display()),
    }
}
