//! The result tables of the multi-region lease benchmark.

use std::fmt::Write as _;

use crate::BenchArgs;
use crate::geo::cluster::DEATHS;
use crate::geo::{MIXED_CLIENTS, Measured, Place, Policy, Single};
use crate::report::{Row, Table};
use crate::rows::Rows;

/// How long leases last, and how far the new leader's majority is.
const LEASE_MS: f64 = 2_000.0;
const ROUND_TRIP_MS: f64 = 30.0;

/// Real nodes where they could run, else the simulated ones.
pub(super) fn table(args: &BenchArgs, measured: &[Measured], simulated: &[Measured]) -> Table {
    let (results, what) = if measured.is_empty() {
        (simulated, "The last table is simulated.")
    } else {
        (measured, "The last table shows real processes.")
    };
    let deaths = if args.quick { 1 } else { DEATHS };
    let mut method = format!(
        "Five nodes: three in one region (0.2 ms round trip), one 30 ms and one 100 ms\n\
         away, connected by a relay between network namespaces. The leader's location\n\
         determines the distance to the nearest majority. Clients run on the leader's\n\
         machine. Leases last 2 s, and the election timeout is 0.5 to 1 s. The baseline\n\
         is the same cluster without leases (`off`).\n\
         \n\
         *Latency*: 100 gRPC clients send 400 reads and 100 writes per second in an\n\
         open loop; client timer delay of up to 2 ms is excluded. Stalls of the shared\n\
         disk cause the worst write latencies. *GET*: one RESP client sends 400 reads\n\
         per second under the same write load, alternating with a Redis beside the\n\
         leader, which shows the machine's own latency. *Mixed load*: {MIXED_CLIENTS}\n\
         closed-loop clients, 90 % reads.\n\
         \n\
         *Failover*: the leader gets SIGKILL under 1,000 reads and 200 writes per\n\
         second on 10,000 uniformly chosen keys, without retries. \"At once\" means\n\
         within 10 ms, during the new leader's first second. The figures are from the\n\
         median of {deaths} failovers, ranked by time to the first write.\n\
         \n\
         {what} Latencies are in milliseconds (median / p99):\n\n"
    );
    method.push_str(&matrix("real processes", measured));
    method.push_str(&singles(measured));
    method.push_str(&matrix("simulated, no CPU time", simulated));
    let mut rows = Vec::new();
    for policy in [Policy::Log, Policy::Promised, Policy::WaitOut] {
        rows.extend(of_policy(results, policy));
    }
    rows.retain(|row| row.kontiki.is_some());
    let mut command = args.command_once(&[Rows::Leases]);
    if !args.policy.is_empty() {
        let names: Vec<&str> = args.policy.iter().map(|policy| policy.name()).collect();
        write!(command, " --policy {}", names.join(",")).expect("writing to a string cannot fail");
    }
    if args.resume {
        command.push_str(" --resume");
    }
    Table {
        name: "geo",
        title: "Leases between regions",
        method: method.trim_end().to_owned(),
        rows,
        command,
    }
}

fn find(results: &[Measured], policy: Policy) -> Option<&Measured> {
    results.iter().find(|it| it.policy == policy.name())
}

fn of_policy(results: &[Measured], policy: Policy) -> Vec<Row> {
    let (own, off) = (find(results, policy), find(results, Policy::Off));
    let pair = |of: &dyn Fn(&Measured) -> Option<f64>| (own.and_then(of), off.and_then(of));
    let name = policy.name();
    let mut rows = Vec::new();
    for (at, distance) in ["0.2", "30", "100"].into_iter().enumerate() {
        let place = own.and_then(|it| it.places.get(at));
        let single = place.and_then(|place| place.single);
        let under_load = place.map(|place| place.read_p99_ms);
        let reads = single.map(|it| it.kontiki[1]).or(under_load);
        let redis = single.and_then(|it| Some(it.redis?[1]));
        let what = format!("`{name}`: GET, majority {distance} ms away, p99");
        let mut row = bounded(&what, (reads, redis), "ms", "< 1", |ms| ms < 1.0);
        row.peer_name = "Redis".to_owned();
        rows.push(row);
    }
    let writes = pair(&|it| Some(it.mixed_writes));
    let what = format!("`{name}`: writes under mixed load, majority 30 ms away");
    rows.push(Row::at_least(&what, writes, "`off`", 5.0));
    let served = pair(&|it| Some(it.failover.served_at_once? * 100.0));
    let what = format!("`{name}`: reads that a new leader serves at once");
    let mut row = bounded(&what, served, "%", ">= 99", |share| share >= 99.0);
    let waits = pair(&|it| it.failover.write_ms);
    let what = format!("`{name}`: from leader crash to the next acknowledged write");
    let bound = LEASE_MS + ROUND_TRIP_MS;
    let aim = "<= lease and a round trip";
    let mut last = bounded(&what, waits, "ms", aim, |ms| ms <= bound);
    if policy != Policy::Log {
        // Only the log policy guarantees these bounds.
        (row, last) = (row.reported(), last.reported());
    }
    rows.extend([row, last]);
    rows
}

pub(super) fn bounded(
    what: &str,
    pair: (Option<f64>, Option<f64>),
    unit: &str,
    aim: &str,
    met: impl Fn(f64) -> bool,
) -> Row {
    let row = Row::at_most(what, pair, "`off`", unit);
    Row { aim: aim.to_owned(), met: row.kontiki.map(met), ..row }
}

/// One client's reads, under every policy.
fn singles(results: &[Measured]) -> String {
    if results.is_empty() {
        return String::new();
    }
    let mut text = "| GET, real processes | 0.2 ms | 30 ms | 100 ms | Redis at the same time |\n\
         | --- | ---: | ---: | ---: | ---: |\n"
        .to_owned();
    for result in results {
        let singles = || result.places.iter().filter_map(|place| place.single);
        let cells = |of: &dyn Fn(Single) -> Option<[f64; 2]>, between: &str| {
            let cell = |[median, p99]: [f64; 2]| format!("{median:.2} / {p99:.2}");
            let cells: Vec<String> = singles().filter_map(of).map(cell).collect();
            cells.join(between)
        };
        writeln!(
            text,
            "| `{}` | {} | {} |",
            result.policy,
            cells(&|single| Some(single.kontiki), " | "),
            cells(&|single| single.redis, ", "),
        )
        .expect("writing to a string cannot fail");
    }
    text + "\n"
}

/// Every latency of every policy.
fn matrix(what: &str, results: &[Measured]) -> String {
    if results.is_empty() {
        return String::new();
    }
    let mut text = format!(
        "| {what} | reads, 0.2 ms | 30 ms | 100 ms | writes, 0.2 ms | 30 ms | 100 ms |\n\
         | --- | ---: | ---: | ---: | ---: | ---: | ---: |\n"
    );
    for result in results {
        let cells = |of: fn(&Place) -> (f64, f64)| {
            let cell = |place: &Place| {
                let (median, p99) = of(place);
                format!("{median:.1} / {p99:.1}")
            };
            result.places.iter().map(cell).collect::<Vec<_>>().join(" | ")
        };
        writeln!(
            text,
            "| `{}` | {} | {} |",
            result.policy,
            cells(|place| (place.read_p50_ms, place.read_p99_ms)),
            cells(|place| (place.write_p50_ms, place.write_p99_ms)),
        )
        .expect("writing to a string cannot fail");
    }
    text + "\n"
}
