//! `SET`, `GET` and `MSET` beside Valkey: the loads, their targets and the table.

use std::fmt::Write as _;

use anyhow::{Context as _, Result};

use crate::BenchArgs;
use crate::kv::{CLIENTS, KEYS, Load, PIPELINE, Results, SECONDS, VALUE_BYTES};
use crate::measure::{Sample, Tools};
use crate::report::{Row, Table, number};
use crate::rows::Rows;
use crate::systems::Running;
use crate::systems::System::{self, Kontiki1, Kontiki3, Sharded, Valkey};

/// Each test, with its aims in the order of [`COLUMNS`].
const MATRIX: [(Test, [f64; 3]); 6] = [
    (Test::SetPipelined, [1.3, 1.0, 1.0]),
    (Test::Set, [0.75, 0.55, 0.5]),
    (Test::SetOneClient, [0.45, 0.35, 0.35]),
    (Test::Get, [1.0, 1.0, 1.0]),
    (Test::GetPipelined, [1.5, 1.3, 1.2]),
    (Test::Mset, [0.9, 0.7, 0.3]),
];

const COLUMNS: [(&str, System, Route); 3] = [
    ("at the leader", Kontiki3, Route::Leader),
    ("at a follower", Kontiki3, Route::Follower),
    ("three groups", Sharded, Route::Leader),
];

/// The rows of a single node.
const SINGLE: [(Test, Route, Option<f64>); 5] = [
    (Test::SetPipelined, Route::Leader, Some(1.0)),
    (Test::Set, Route::Leader, None),
    (Test::GetPipelined, Route::Leader, None),
    (Test::SetPipelined, Route::Tls, Some(1.0)),
    (Test::GetPipelined, Route::Tls, Some(1.0)),
];

/// A test of `valkey-benchmark`. They run in this order.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Test {
    Get,
    GetPipelined,
    SetOneClient,
    Set,
    SetPipelined,
    Mset,
}

impl Test {
    const fn name(self) -> &'static str {
        match self {
            Self::Get => "GET, no pipeline",
            Self::GetPipelined => "GET, pipeline 16",
            Self::SetOneClient => "SET, one client",
            Self::Set => "SET, no pipeline",
            Self::SetPipelined => "SET, pipeline 16",
            Self::Mset => "MSET of 10 keys",
        }
    }

    /// Returns true if the test is measured under the lease policy `everywhere`.
    pub(super) fn uses_read_leases(self, system: System, route: Route) -> bool {
        matches!(self, Self::Get | Self::GetPipelined)
            && (system == Sharded || route == Route::Follower)
    }

    pub(super) fn measure(
        self,
        tools: &Tools,
        running: &Running,
        route: Route,
        seconds: u64,
    ) -> Result<Sample> {
        let (test, clients, pipeline) = match self {
            Self::Get => ("get", CLIENTS, 1),
            Self::GetPipelined => ("get", CLIENTS, PIPELINE),
            Self::SetOneClient => ("set", 1, 1),
            Self::Set => ("set", CLIENTS, 1),
            Self::SetPipelined => ("set", CLIENTS, PIPELINE),
            Self::Mset => ("mset", CLIENTS, 1),
        };
        let tls = running.encrypted.as_ref().filter(|_| route == Route::Tls);
        let port = match route {
            Route::Leader => running.resp_port,
            Route::Follower => running.follower_port,
            Route::Tls => tls.map(|listener| listener.port),
        };
        let port = port.with_context(|| format!("no RESP listener for {route:?}"))?;
        let words =
            format!("-p {port} -t {test} -c {clients} -P {pipeline} -r {KEYS} -d {VALUE_BYTES}");
        let authority = tls.map(|listener| listener.authority.as_path());
        tools.valkey_benchmark(&running.pids(), &words, seconds, authority)
    }
}

/// The listener that the client connects to.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Route {
    /// The leader's; with several groups, that of the first group's leader.
    Leader,
    Follower,
    /// The leader's, over TLS.
    Tls,
}

/// A row of the table: a load on Kontiki, beside the same on Valkey.
#[derive(Debug)]
struct Case {
    what: String,
    system: System,
    load: Load,
    aim: Option<f64>,
}

impl Case {
    /// The matrix, line by line, and then the other rows.
    fn all() -> Vec<Self> {
        let mut cases = Vec::new();
        let mut add = |what, system, load, aim| {
            cases.push(Self { what, system, load, aim });
        };
        for (test, aims) in MATRIX {
            for ((column, system, route), aim) in COLUMNS.into_iter().zip(aims) {
                let what = format!("{}, {column}", test.name());
                add(what, system, Load::Resp(test, route), Some(aim));
            }
        }
        for (test, route, aim) in SINGLE {
            let tls = if route == Route::Tls { ", TLS" } else { "" };
            let what = format!("{}, 1 node{tls}", test.name());
            add(what, Kontiki1, Load::Resp(test, route), aim);
        }
        for (system, place) in [(Kontiki3, "at the leader"), (Kontiki1, "1 node")] {
            let what = format!("alternating SET and GET, {place}");
            add(what, system, Load::Pairs, Some(0.5));
        }
        cases
    }

    /// Valkey has no follower.
    const fn peer_load(&self) -> Load {
        match self.load {
            Load::Resp(test, Route::Follower) => Load::Resp(test, Route::Leader),
            load => load,
        }
    }
}

/// The loads that the table needs of a system.
pub(super) fn loads(system: System) -> Vec<Load> {
    let of = |case: Case| match system {
        Valkey => Some(case.peer_load()),
        _ => (case.system == system).then_some(case.load),
    };
    let mut loads: Vec<Load> = Case::all().into_iter().filter_map(of).collect();
    loads.sort();
    loads.dedup();
    loads
}

pub(super) fn table(args: &BenchArgs, results: &Results) -> Table {
    let row = |case: &Case| {
        let (ours, peer) = ((case.system, case.load), (Valkey, case.peer_load()));
        results.compare_with_costs(&case.what, ours, peer, case.aim)
    };
    let mut rows: Vec<Row> = Case::all().iter().map(row).collect();
    let matrix = matrix(&rows);
    rows.retain(|row| row.kontiki.is_some());
    let cipher = results.ciphers.first().map_or("TLS", String::as_str);
    Table {
        name: "kv",
        title: "The database",
        method: format!(
            "Three Kontiki nodes beside one process of {valkey}. Both sync each write before\n\
             acknowledging it. Kontiki syncs it on a majority; Valkey has no replica\n\
             (`--appendfsync always`), which is a weaker guarantee. Servers and client share one\n\
             machine, so the figures include no network latency.\n\
             \n\
             Kontiki's rate divided by Valkey's, with the target in parentheses; bold meets it:\n\
             \n\
             {matrix}\n\
             `valkey-benchmark` runs for {seconds} s with {CLIENTS} connections to one node, on 1 M keys with\n\
             {VALUE_BYTES} B values. With *three groups*, that node leads one of them, and nearly every `MSET`\n\
             is a cross-shard transaction. `GET` at a follower and with three groups runs under the lease\n\
             policy [`everywhere`](../database/leases.md#reads-at-every-node); all other rows use the\n\
             default policy. *Alternating*: one connection pipelines 1,000 pairs at a time. TLS is\n\
             {cipher} for both.\n\
             \n\
             The last three columns show Kontiki / peer. CPU time and fsyncs are totals over all server\n\
             processes; for `valkey-benchmark`, CPU time includes the checkpoints that a load leaves behind.",
            valkey = Valkey.version(),
            seconds = args.seconds_or(SECONDS),
        ),
        rows,
        command: args.command(&[Rows::Resp]),
    }
}

/// The ratios and aims of the first rows of [`Case::all`].
fn matrix(rows: &[Row]) -> String {
    let columns = COLUMNS.map(|(name, ..)| name).join(" | ");
    let mut text = format!("| | {columns} |\n| --- | ---: | ---: | ---: |\n");
    for ((test, aims), rows) in MATRIX.iter().zip(rows.chunks(COLUMNS.len())) {
        let cell = |(row, aim): (&Row, &f64)| {
            let bold = if row.met == Some(true) { "**" } else { "" };
            format!("{bold}{}{bold} ({aim:.2})", number(row.ratio))
        };
        let cells: Vec<String> = rows.iter().zip(aims).map(cell).collect();
        writeln!(text, "| {} | {} |", test.name(), cells.join(" | "))
            .expect("writing to a string cannot fail");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_row_has_a_load_on_both_sides() {
        let cases = Case::all();
        for case in &cases {
            assert!(Load::of(case.system).contains(&case.load), "{case:?}");
            assert!(Load::of(Valkey).contains(&case.peer_load()), "{case:?}");
        }
    }

    #[test]
    fn only_reads_away_from_a_sole_leader_use_read_leases_and_they_run_last() {
        for (system, count) in [(Kontiki3, 2), (Sharded, 2), (Kontiki1, 0), (Valkey, 0)] {
            let loads = Load::of(system);
            let (before, last) = loads.split_at(loads.len() - count);
            assert!(before.iter().all(|load| !load.uses_read_leases(system)));
            assert!(last.iter().all(|load| load.uses_read_leases(system)));
        }
    }
}
