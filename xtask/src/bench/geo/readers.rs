//! Linearizable reads at a follower in each region, and what read leases cost writes.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::bench::geo::table::{bounded, find};
use crate::bench::geo::{Measured, Policy};
use crate::bench::plot;
use crate::bench::report::Row;

/// The followers that are read, with their round trips to the first node in milliseconds.
pub(super) const NODES: [(usize, f64); 3] = [(2, 0.2), (4, 30.0), (5, 100.0)];
/// Reads per second at each of them.
pub(super) const READS: u32 = 400;
/// Writes per second: 1 % of all operations.
pub(super) const WRITES: u32 = 12;

/// Read latencies at a follower.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
pub(super) struct Region {
    /// To the leader.
    pub(super) round_trip_ms: f64,
    pub(super) read_p50_ms: f64,
    pub(super) read_p99_ms: f64,
}

/// The method, and the latencies under every policy.
pub(super) fn matrix(results: &[Measured]) -> String {
    if results.iter().all(|result| result.readers.is_empty()) {
        return String::new();
    }
    let mut text = format!(
        "*Followers*: the leader is in the first region and takes {WRITES} writes per second. At a\n\
         follower in each region, one RESP client sends up to {READS} reads per second over the\n\
         same 10,000 keys.\n\n\
         | GET at a follower, leader at | 0.2 ms | 30 ms | 100 ms |\n\
         | --- | ---: | ---: | ---: |\n"
    );
    for result in results.iter().filter(|it| !it.readers.is_empty()) {
        let cell = |it: &Region| format!("{:.2} / {:.2}", it.read_p50_ms, it.read_p99_ms);
        let cells: Vec<String> = result.readers.iter().map(cell).collect();
        writeln!(text, "| `{}` | {} |", result.policy, cells.join(" | "))
            .expect("writing to a string cannot fail");
    }
    text + "\n![Reads at followers, and the cost to writes](images/geo-everywhere.svg)\n\n"
}

/// The targets of `everywhere`, and its cost, against `log`.
pub(super) fn rows(results: &[Measured]) -> Vec<Row> {
    let pair = |of: &dyn Fn(&Measured) -> Option<f64>| {
        let of = |policy| find(results, policy).and_then(of);
        (of(Policy::Everywhere), of(Policy::Log))
    };
    let mut rows = Vec::new();
    for (at, (_, distance)) in NODES.into_iter().enumerate() {
        let reads = pair(&|it| Some(it.readers.get(at)?.read_p99_ms));
        let what = format!("`everywhere`: GET at a follower, leader {distance} ms away, p99");
        rows.push(bounded(&what, reads, "ms", "< 1", |ms| ms < 1.0));
    }
    for (at, (_, distance)) in NODES.into_iter().enumerate() {
        let writes = pair(&|it| Some(it.places.get(at)?.write_p50_ms));
        let what = format!("`everywhere`: write, majority {distance} ms away, median");
        rows.push(Row::at_most(&what, writes, "`log`", "ms").reported());
    }
    let writes = pair(&|it| Some(it.mixed_writes));
    let what = "`everywhere`: writes under mixed load, majority 30 ms away";
    rows.push(Row::at_least(what, writes, "`log`", 1.0).reported());
    for row in &mut rows {
        "`log`".clone_into(&mut row.peer_name);
    }
    rows
}

/// Plots `everywhere` against `log`, if both were measured with readers.
pub(super) fn draw(results: &[Measured], images: &Path) -> Result<()> {
    let measured = |policy| find(results, policy).filter(|it| !it.readers.is_empty());
    let (Some(everywhere), Some(log)) = (measured(Policy::Everywhere), measured(Policy::Log))
    else {
        return Ok(());
    };
    let panel = |title: &str, x: &str, of: &dyn Fn(&Measured) -> Vec<(f64, f64)>| {
        let lines = [everywhere, log].map(|it| (it.policy.clone(), of(it)));
        json!({ "title": title, "x": x, "y": "ms", "lines": lines })
    };
    let (to_leader, to_majority) = (
        "round trip to the leader, ms",
        "round trip to a majority, ms",
    );
    let panels = [
        panel("Reads at a follower, p99", to_leader, &|it| {
            let points = it.readers.iter();
            points
                .map(|it| (it.round_trip_ms, it.read_p99_ms))
                .collect()
        }),
        panel("Writes, median", to_majority, &|it| {
            let points = it.places.iter();
            points
                .map(|it| (it.round_trip_ms, it.write_p50_ms))
                .collect()
        }),
        panel("Writes, p99", to_majority, &|it| {
            let points = it.places.iter();
            points
                .map(|it| (it.round_trip_ms, it.write_p99_ms))
                .collect()
        }),
    ];
    plot::draw("growth", &panels, &images.join("geo-everywhere.svg"))
}
