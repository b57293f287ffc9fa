//! Prefix listings, `KEYS` and `DBSIZE` on many keys, and what they and the key index cost writers.

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::bench::BenchArgs;
use crate::bench::measure::{RedisLoad, Sample, Tools};
use crate::bench::report::{Row, Table, median, number};
use crate::bench::systems::{Programs, Running, System};

const PAGE_MS_MAX: f64 = 5.0;
const WRITE_MS_MAX: f64 = 50.0;

/// The least rate of `SET` with the index, as a share of the rate without.
const SET_RATIO_MIN: f64 = 0.95;

/// What a record of the loader counts against the memory budget.
const RECORD_BYTES: u64 = 127;

/// The loader's phases, in each of which it reports the slowest write.
const PHASES: [(&str, &str); 4] = [
    ("first", "the first page"),
    ("pages", "later pages"),
    ("keys", "`KEYS *`"),
    ("dbsize", "`DBSIZE`"),
];

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    let programs = Programs::build()?;
    let keys = if args.quick { args.keys / 5 } else { args.keys };
    let seconds = if args.quick { "1" } else { "5" };
    let measure = |name: &str, running: &Running, keys| {
        eprintln!("{name}");
        let report = list(&programs, running, keys, &["--seconds", seconds])?;
        eprintln!("  {report}");
        anyhow::Ok(rows(name, &report))
    };
    let mut running = programs.start(System::Kontiki1)?;
    fill(&programs, &running, keys)?;
    let mut rows = measure("in memory", &running, keys)?;
    running.kill()?;
    let budget = format!("{}KiB", (keys * RECORD_BYTES / 10) >> 10);
    running.serve_args = vec!["--engine-memory".to_owned(), budget];
    programs.start_again(&mut running)?;
    rows.extend(measure("on disk", &running, keys)?);
    drop(running);

    let running = programs.start_groups(System::Kontiki1, &[], 3)?;
    fill(&programs, &running, keys / 5)?;
    rows.extend(measure("3 groups", &running, keys / 5)?);
    drop(running);
    rows.extend(set_rows(&programs, keys / 10, args.rounds)?);
    let quick = if args.quick { " --quick" } else { "" };
    let (all, rounds) = (args.keys, args.rounds);
    Ok(Table {
        name: "listing",
        title: "Listings",
        method: method(keys),
        rows,
        command: format!("cargo xtask bench listing --keys {all} --rounds {rounds}{quick}"),
    })
}

fn method(keys: u64) -> String {
    let keys = number(Some(keys as f64));
    format!(
        "One node holds {keys} keys with 64 B values. *On disk*: it is restarted with\n\
         a memory budget for a tenth of them; the page cache is warm. *3 groups*: one node\n\
         with a fifth of the keys. A *page* is a gRPC `List` of 100 keys and values from\n\
         a random position. The first one builds the key index. Meanwhile four clients\n\
         create keys, each pausing 2 ms between its writes. These rows are from one run.\n\
         \n\
         *SET*: `redis-benchmark` with 50 connections and pipeline 16, on a node with a\n\
         tenth of the keys that has or has not listed them."
    )
}

fn resp_endpoint(running: &Running) -> Result<String> {
    let port = running.resp_port.context("no RESP listener")?;
    Ok(format!("127.0.0.1:{port}"))
}

fn fill(programs: &Programs, running: &Running, keys: u64) -> Result<()> {
    let (endpoint, keys) = (resp_endpoint(running)?, keys.to_string());
    programs.fill(&["--system", "resp", "--endpoint", &endpoint, "--keys", &keys])
}

fn list(programs: &Programs, running: &Running, keys: u64, more: &[&str]) -> Result<Value> {
    let grpc = running.grpc.as_deref().context("no gRPC listener")?;
    let (resp, keys) = (resp_endpoint(running)?, keys.to_string());
    let words = ["listing", "--grpc", grpc, "--resp", &resp, "--keys", &keys];
    programs.load(&[&words, more].concat())
}

fn rows(name: &str, report: &Value) -> Vec<Row> {
    let ms = |phase: &str, field: &str| report[phase][field].as_f64();
    let row = |what: &str, pair: (Option<f64>, _), peer: &str, limit: Option<f64>| Row {
        aim: limit.map_or_else(String::new, |limit| format!("< {limit} ms")),
        met: pair.0.zip(limit).map(|(value, limit)| value < limit),
        ..Row::at_most(&format!("{name}: {what}"), pair, peer, "ms")
    };
    let times = [
        ("the first page", "first", "p50_ms", None),
        ("a page, median", "pages", "p50_ms", Some(PAGE_MS_MAX)),
        ("a page, p99", "pages", "p99_ms", None),
        ("`KEYS *`", "keys", "p50_ms", None),
        ("`DBSIZE`, median", "dbsize", "p50_ms", None),
    ];
    let times = times.map(|(what, phase, field, aim)| row(what, (ms(phase, field), None), "", aim));
    let writes = PHASES.map(|(phase, what)| {
        let pair = (ms(phase, "write_max_ms"), ms("idle", "write_max_ms"));
        let what = format!("max write latency during {what}");
        row(&what, pair, "no reader", Some(WRITE_MS_MAX))
    });
    times.into_iter().chain(writes).collect()
}

/// `SET` with and without the index, in alternating order.
fn set_rows(programs: &Programs, keys: u64, rounds: usize) -> Result<Vec<Row>> {
    let tools = Tools::new(programs.loader.clone());
    let loads = [("existing keys", keys), ("new keys", 2_000_000_000)];
    // By load, then without and with the index.
    let mut samples: [[Vec<Sample>; 2]; 2] = Default::default();
    for round in 0..rounds {
        for has_index in [round % 2 == 0, round % 2 == 1] {
            let running = programs.start(System::Kontiki1)?;
            fill(programs, &running, keys)?;
            if has_index {
                list(programs, &running, keys, &["--only-first"])?;
            }
            let port = running.resp_port.context("no RESP listener")?;
            for ((what, range), samples) in loads.iter().zip(&mut samples) {
                let load = RedisLoad {
                    command: "set",
                    clients: 50,
                    pipeline: 16,
                    requests: 2 * keys,
                    keys: *range,
                    value_bytes: 64,
                };
                let sample = tools.redis_benchmark(&running.pids(), port, &load, None)?;
                eprintln!(
                    "  SET of {what}, index {has_index}: {:.0}/s",
                    sample.per_second
                );
                samples[usize::from(has_index)].push(sample);
            }
        }
    }
    let mut rows = Vec::new();
    for ((what, _), [without, with]) in loads.iter().zip(&samples) {
        let pair = |of: fn(&Sample) -> f64| {
            let middle = |samples: &[Sample]| median(samples.iter().map(of).collect());
            (middle(with), middle(without))
        };
        let what = format!("SET of {what} with the index");
        rows.push(Row {
            aim: format!(">= {SET_RATIO_MIN} x"),
            ..Row::at_least(&what, pair(|it| it.per_second), "without", SET_RATIO_MIN)
        });
        let (what, cpu) = (format!("CPU time: {what}"), pair(|it| it.cpu_us));
        rows.push(Row::at_most(&what, cpu, "without", "us/op").reported());
    }
    Ok(rows)
}
