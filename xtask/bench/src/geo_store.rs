//! The geo store: inside its process, through gRPC streams beside Redis, three regions under
//! load, and one region beside Valkey.

mod loads;
mod scale;
mod sweep;
mod system;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context as _, Result};
use xtask::sh;

use crate::actors::measure;
use crate::process::{Server, wait_until};
use crate::report::{Row, Table, median};
use crate::rows::Rows;
use crate::{BenchArgs, build_peer};

const PORT: u16 = 23_200;
const REDIS_PORT: &str = "23199";

const STREAMS: &str = "operations through two gRPC streams";

const METHOD: &str = "\
The load is 50 % reads and 50 % writes on 100,000 keys of 16 B with 64 B\n\
values, without persistence. Operations are sent in batches of 100; for Redis,\n\
as a redis-benchmark pipeline on two connections. The three regions are three\n\
processes on one machine, and each takes a third of the writes. Then\n\
a million keys are put in one region while a third region joins and a\n\
client reads continuously in the second.";

pub(crate) fn run(args: &BenchArgs) -> Result<Vec<Table>> {
    let directory = crate::directory()?.join("geo-store");
    fs::create_dir_all(&directory)?;
    let mut tables = Vec::new();
    if args.rows.is_empty() {
        if !args.beside_valkey {
            tables.push(native(args, &directory)?);
        }
        tables.push(scale::run(args, &directory)?);
    }
    if args.wants(Rows::Commands) && !args.beside_valkey {
        tables.push(sweep::run(args, &directory)?);
    }
    Ok(tables)
}

fn native(args: &BenchArgs, directory: &Path) -> Result<Table> {
    let program = build_peer("geo-bench")?;
    let seconds = if args.quick { "2" } else { "8" };
    let mut results: [Vec<f64>; 9] = Default::default();
    for round in 1..=args.rounds {
        eprintln!("round {round}");
        let inside =
            measure(Command::new(&program).args(["inside", "--seconds", seconds]), "per_second")?;
        let streams = streams(&program, directory, seconds)?;
        let redis = redis(directory, args.quick)?;
        let (rate, converged) = regions(&program, directory, seconds)?;
        eprintln!(
            "  inside {inside:.0}/s, streams {streams:.0}/s, Redis {redis:.0}/s; regions {rate:.0}/s, {converged:.0} ms"
        );
        let [agreed, read, peak, sent] = many(&program, args.quick)?;
        eprintln!("  many keys: {agreed:.1} s, reads {read:.1} ms, {peak:.0} MB, {sent:.2} x sent");
        let values = [inside, streams, redis, rate, converged, agreed, read, peak, sent];
        for (results, value) in results.iter_mut().zip(values) {
            results.push(value);
        }
    }
    Ok(Table {
        name: "geo-store",
        title: "The geo store",
        method: METHOD.to_owned(),
        rows: rows(results.map(median)),
        command: format!("cargo xtask bench geo-store --rounds {}", args.rounds),
    })
}

/// The rows of the summary: gRPC streams beside Redis, and the Redis frontend beside Valkey.
pub(crate) fn headlines(args: &BenchArgs) -> Result<Vec<Row>> {
    let directory = crate::directory()?.join("geo-store");
    fs::create_dir_all(&directory)?;
    let mut rows = Vec::new();
    if args.needs(STREAMS) {
        let program = build_peer("geo-bench")?;
        let (mut ours, mut theirs) = (Vec::new(), Vec::new());
        for _ in 0..args.rounds {
            ours.push(streams(&program, &directory, "8")?);
            theirs.push(redis(&directory, args.quick)?);
        }
        let pair = (median(ours), median(theirs));
        rows.push(Row::at_least(STREAMS, pair, "Redis", 1.0));
    }
    if args.needs_peer("Valkey") {
        rows.extend(scale::headlines(args, &directory)?);
    }
    Ok(rows)
}

/// Operations per second through two streams.
fn streams(program: &Path, directory: &Path, seconds: &str) -> Result<f64> {
    let _server = serve(program, directory, 0, &[])?;
    let at = format!("127.0.0.1:{0},127.0.0.1:{0}", PORT + 1);
    let mut load = Command::new(program);
    load.args(["streams", "--at", &at, "--seconds", seconds]);
    measure(&mut load, "per_second")
}

fn rows(medians: [Option<f64>; 9]) -> Vec<Row> {
    let [inside, streams, redis, rate, converged, agreed, read, peak, sent] = medians;
    let above = |what: &str, value: Option<f64>, aim: f64, text: &str| {
        let mut row = Row::at_least(what, (value, None), "", 1.0);
        text.clone_into(&mut row.aim);
        row.met = value.map(|value| value >= aim);
        row
    };
    let mut beside = Row::at_least(STREAMS, (streams, redis), "Redis", 1.0);
    ">= 300,000".clone_into(&mut beside.aim);
    beside.met = streams.map(|streams| streams >= 3e5);
    let mut late = Row::at_most("convergence after the last write", (converged, None), "", "ms");
    "<= 2,000".clone_into(&mut late.aim);
    late.met = converged.map(|converged| converged <= 2_000.0);
    let what = "bytes sent to a region per changed byte";
    let mut bytes = Row::at_most(what, (sent, None), "", "x");
    "<= 1.5".clone_into(&mut bytes.aim);
    bytes.met = sent.map(|sent| sent <= 1.5);
    vec![
        above("operations inside the process", inside, 2e6, ">= 2 M"),
        beside,
        above("puts accepted by three regions, 100,000/s offered", rate, 95_000.0, ">= 95,000"),
        late,
        Row::at_most("a million new keys: until three regions have them", (agreed, None), "", "s")
            .reported(),
        Row::at_most("p99 of concurrent reads in another region", (read, None), "", "ms")
            .reported(),
        Row::at_most("peak memory of a region with those keys", (peak, None), "", "MB").reported(),
        bytes,
    ]
}

/// Starts region number `at`.
fn serve(program: &Path, directory: &Path, at: u16, joins: &[u16]) -> Result<Server> {
    let joins: Vec<String> = joins.iter().map(|port| format!("127.0.0.1:{port}")).collect();
    let port = (PORT + at * 10).to_string();
    let mut command = Command::new(program);
    command.args(["serve", "--region", &format!("r{at}"), "--port", &port]);
    if !joins.is_empty() {
        command.args(["--join", &joins.join(",")]);
    }
    Server::start_until(&mut command, &directory.join(format!("r{at}.log")), "ready")
}

fn regions(program: &Path, directory: &Path, seconds: &str) -> Result<(f64, f64)> {
    let _first = serve(program, directory, 0, &[])?;
    let _second = serve(program, directory, 1, &[PORT])?;
    let _third = serve(program, directory, 2, &[PORT, PORT + 10])?;
    // Wait for them to connect to each other.
    std::thread::sleep(std::time::Duration::from_secs(2));
    let at = [1, 11, 21].map(|port| format!("127.0.0.1:{}", PORT + port)).join(",");
    let output =
        Command::new(program).args(["regions", "--at", &at, "--seconds", seconds]).output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let json: serde_json::Value = serde_json::from_str(text.trim())
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let field = |name| json.get(name).and_then(serde_json::Value::as_f64).context(text.clone());
    Ok((field("per_second")?, field("converged_ms")?))
}

/// Seconds to convergence, the p99 of reads in milliseconds, the peak memory of a region in
/// megabytes, and the bytes sent to each region per changed byte.
fn many(program: &Path, quick: bool) -> Result<[f64; 4]> {
    let mut command = Command::new(program);
    command.args(["many", "--port", &(PORT + 40).to_string()]);
    if quick {
        command.args(["--keys", "200000"]);
    }
    let output = command.output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let json: serde_json::Value = serde_json::from_str(text.trim())
        .with_context(|| String::from_utf8_lossy(&output.stderr).into_owned())?;
    let mut values = [0.0; 4];
    let names = ["agreed_s", "read_p99_ms", "peak_mb", "sent_for_each_byte"];
    for (value, name) in values.iter_mut().zip(names) {
        let field = json.get(name).and_then(serde_json::Value::as_f64);
        *value = field.with_context(|| text.clone())?;
    }
    Ok(values)
}

/// Redis's rate for equally many reads and writes; 0 if it is not installed.
fn redis(directory: &Path, quick: bool) -> Result<f64> {
    if !sh::have("redis-server", &["--version"]) || !sh::have("redis-benchmark", &["--version"]) {
        eprintln!("skip: Redis is not installed");
        return Ok(0.0);
    }
    let mut command = Command::new("redis-server");
    command.args(["--port", REDIS_PORT, "--bind", "127.0.0.1", "--save", "", "--appendonly", "no"]);
    let _server = Server::start(&mut command, &directory.join("redis.log"))?;
    wait_until("Redis", || Ok(sh::have("redis-cli", &["-p", REDIS_PORT, "ping"])))?;
    let count = if quick { "1000000" } else { "5000000" };
    let output = Command::new("redis-benchmark")
        .args(["-p", REDIS_PORT, "-t", "set,get", "-n", count, "-r", "100000", "-d", "64"])
        .args(["-P", "100", "-c", "2", "--csv"])
        .output()?;
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    let speeds =
        text.lines().skip(1).filter_map(|line| line.split('"').nth(3)?.parse::<f64>().ok());
    let speeds: Vec<f64> = speeds.collect();
    let [set, get] = speeds[..] else {
        anyhow::bail!("redis-benchmark said something else than expected: {text}");
    };
    // The harmonic mean: the rate of an equal mix of both.
    Ok(2.0 / (1.0 / set + 1.0 / get))
}
