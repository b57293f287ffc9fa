//! Prefix listings, `KEYS` and `DBSIZE` on many keys, and what they and the key index cost writers.

use anyhow::{Context as _, Result};
use serde_json::Value;

use crate::BenchArgs;
use crate::measure::{RedisLoad, Sample, Tools};
use crate::process::signal;
use crate::report::{Row, Table, number};
use crate::systems::{Programs, Running, System};

const PAGE_MS_MAX: f64 = 5.0;
const WRITE_MS_MAX: f64 = 50.0;

/// The least rate of `SET` with the index, as a share of the rate without.
const SET_RATIO_MIN: f64 = 0.95;

/// Turns of each node per round and `SET` load.
const TURNS: usize = 12;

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
         *SET*: `redis-benchmark` with 50 connections and pipeline 16, on two nodes with a\n\
         tenth of the keys, of which one has listed them. They take {TURNS} short turns per\n\
         round, each while the other is suspended; the figures cover all turns."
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

/// `SET` on two nodes, one without and one with the index.
///
/// The machine's speed drifts by more than the index may cost, so the nodes take short turns. The
/// waiting node is suspended, which keeps its background work out of the other's turn.
fn set_rows(programs: &Programs, keys: u64, rounds: usize) -> Result<Vec<Row>> {
    let tools = Tools::new(programs.loader.clone());
    let loads = [("existing keys", keys), ("new keys", 2_000_000_000)];
    // By load, then without and with the index.
    let mut samples: [[Vec<Sample>; 2]; 2] = Default::default();
    for _ in 0..rounds {
        let nodes = [suspended_node(programs, keys, false)?, suspended_node(programs, keys, true)?];
        for ((_, range), samples) in loads.iter().zip(&mut samples) {
            let load = RedisLoad {
                command: "set",
                clients: 50,
                pipeline: 16,
                requests: keys / 5,
                keys: *range,
                value_bytes: 64,
            };
            for which in [0, 1, 1, 0].repeat(TURNS / 2) {
                let (pids, port) = (nodes[which].pids(), nodes[which].resp_port);
                let port = port.context("no RESP listener")?;
                signal(&pids, "CONT")?;
                samples[which].push(tools.redis_benchmark(&pids, port, &load)?);
                signal(&pids, "STOP")?;
            }
        }
    }
    let mut rows = Vec::new();
    for ((what, _), [without, with]) in loads.iter().zip(&samples) {
        let means = |of: fn(&Sample) -> f64| {
            [with, without].map(|all| all.iter().map(of).sum::<f64>() / all.len() as f64)
        };
        let rates = means(|it| it.per_second.recip()).map(|seconds| Some(seconds.recip()));
        let what = format!("SET of {what} with the index");
        rows.push(Row {
            aim: format!(">= {SET_RATIO_MIN} x"),
            ..Row::at_least(&what, rates.into(), "without", SET_RATIO_MIN)
        });
        let (what, cpu) = (format!("CPU time: {what}"), means(|it| it.cpu_us).map(Some));
        rows.push(Row::at_most(&what, cpu.into(), "without", "us/op").reported());
    }
    Ok(rows)
}

fn suspended_node(programs: &Programs, keys: u64, has_index: bool) -> Result<Running> {
    let programs = Programs {
        directory: programs.directory.join(format!("index-{has_index}")),
        ..programs.clone()
    };
    let running = programs.start(System::Kontiki1)?;
    fill(&programs, &running, keys)?;
    if has_index {
        list(&programs, &running, keys, &["--only-first"])?;
    }
    signal(&running.pids(), "STOP")?;
    Ok(running)
}
