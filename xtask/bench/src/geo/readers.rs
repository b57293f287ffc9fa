//! Linearizable reads at a follower in each region, and what read leases cost writes.

use std::fmt::Write as _;
use std::path::Path;

use anyhow::Result;
use serde_json::json;

use crate::geo::table::bounded;
use crate::geo::{Place, Policy};
use crate::report::{Row, Table};
use crate::rows::Rows;
use crate::{BenchArgs, plot};

/// The followers that are read, with their round trips to the first node in milliseconds.
pub(super) const NODES: [(usize, f64); 3] = [(2, 0.2), (4, 30.0), (5, 100.0)];
/// Reads per second at each of them.
pub(super) const READS: u32 = 400;
/// Writes per second: 1 % of all operations.
pub(super) const WRITES: u32 = 12;

/// Read latencies at a follower.
#[derive(Clone, Copy, Debug)]
pub(super) struct Region {
    /// To the leader.
    pub(super) round_trip_ms: f64,
    pub(super) read_p50_ms: f64,
    pub(super) read_p99_ms: f64,
}

/// The measurements of one policy. Both lists are in the order of [`NODES`].
#[derive(Debug)]
pub(super) struct Measured {
    pub(super) policy: Policy,
    pub(super) regions: Vec<Region>,
    pub(super) places: Vec<Place>,
    pub(super) mixed_writes: f64,
}

/// The section, and its plot.
pub(super) fn table(args: &BenchArgs, everywhere: &Measured, log: &Measured) -> Result<Table> {
    draw([everywhere, log], &plot::images(args.dry)?)?;
    let mut method = format!(
        "The cluster is that of [leases between regions](#leases-between-regions), with its leader in the first\n\
         region, taking {WRITES} writes per second. At a follower in each region, one RESP client sends up to {READS}\n\
         reads per second over the same 10,000 keys. Latencies are in milliseconds (median / p99). The rows on\n\
         writes use the loads of that section.\n\
         \n\
         | GET at a follower, leader at | 0.2 ms | 30 ms | 100 ms |\n\
         | --- | ---: | ---: | ---: |\n"
    );
    for result in [log, everywhere] {
        let cell = |it: &Region| format!("{:.2} / {:.2}", it.read_p50_ms, it.read_p99_ms);
        let cells: Vec<String> = result.regions.iter().map(cell).collect();
        writeln!(method, "| `{}` | {} |", result.policy.name(), cells.join(" | "))?;
    }
    method
        .push_str("\n![Reads at followers, and the cost to writes](../images/geo-everywhere.svg)");
    Ok(Table {
        name: "geo-readers",
        title: "Reads at every node",
        method,
        rows: rows(everywhere, log),
        command: args.command_once(&[Rows::Readers]),
    })
}

/// The targets of `everywhere`, and its cost, against `log`.
fn rows(everywhere: &Measured, log: &Measured) -> Vec<Row> {
    let pair = |of: &dyn Fn(&Measured) -> f64| (Some(of(everywhere)), Some(of(log)));
    let mut rows = Vec::new();
    for (at, (_, distance)) in NODES.into_iter().enumerate() {
        let reads = pair(&|it| it.regions[at].read_p99_ms);
        let what = format!("`everywhere`: GET at a follower, leader {distance} ms away, p99");
        rows.push(Row {
            peer_name: "`log`".to_owned(),
            ..bounded(&what, reads, "ms", "< 1", |ms| ms < 1.0)
        });
    }
    for (at, (_, distance)) in NODES.into_iter().enumerate() {
        let writes = pair(&|it| it.places[at].write_p50_ms);
        let what = format!("`everywhere`: write, majority {distance} ms away, median");
        rows.push(Row::at_most(&what, writes, "`log`", "ms").reported());
    }
    let writes = pair(&|it| it.mixed_writes);
    let what = "`everywhere`: writes under mixed load, majority 30 ms away";
    rows.push(Row::at_least(what, writes, "`log`", 1.0).reported());
    rows
}

fn draw(results: [&Measured; 2], images: &Path) -> Result<()> {
    let panel = |title: &str, x: &str, of: &dyn Fn(&Measured) -> Vec<(f64, f64)>| {
        let lines = results.map(|it| (it.policy.name(), of(it)));
        json!({ "title": title, "x": x, "y": "ms", "lines": lines })
    };
    let writes = |title, of: fn(&Place) -> f64| {
        panel(title, "round trip to a majority, ms", &|it| {
            it.places.iter().map(|it| (it.round_trip_ms, of(it))).collect()
        })
    };
    let panels = [
        panel("Reads at a follower, p99", "round trip to the leader, ms", &|it| {
            it.regions.iter().map(|it| (it.round_trip_ms, it.read_p99_ms)).collect()
        }),
        writes("Writes, median", |it| it.write_p50_ms),
        writes("Writes, p99", |it| it.write_p99_ms),
    ];
    plot::draw("growth", &panels, &images.join("geo-everywhere.svg"))
}
