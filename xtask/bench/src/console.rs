//! What open web consoles cost a busy cluster.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};

use crate::BenchArgs;
use crate::measure::{RedisLoad, Sample, Tools};
use crate::process::cpu_time;
use crate::report::{Row, Table};
use crate::systems::{Programs, Running, System};

/// The share of the throughput that three consoles may cost, in percent.
const LOSS_MAX: f64 = 2.0;

/// Turns of each kind per round.
const TURNS: usize = 12;

/// The pauses between refreshes: that of a browser, and one that magnifies their cost.
const PAUSES: [Duration; 2] = [Duration::from_secs(1), Duration::from_millis(10)];

/// Refreshes of each console whose CPU time is measured.
const REFRESHES: u32 = 300;

const LOAD: RedisLoad = RedisLoad {
    command: "set",
    clients: 50,
    pipeline: 16,
    requests: 100_000,
    keys: 1_000_000,
    value_bytes: 64,
};

const METHOD: &str = "Three nodes with three groups hold 1 M keys, and take `SET` from `redis-benchmark` \
with 50\nconnections and pipeline 16, in short turns of three kinds in random order: without consoles, with \
one\non every node, and with consoles that pause for only 10 ms. A console sends the four requests of the\n\
Activity view every second. The cost of three consoles is below the noise, so it is scaled down from\n\
the 10 ms case by the number of refreshes. The browser's own CPU time is not included. Nodes exchange\n\
load reports throughout, so all rates include them; one costs less than a refresh. The CPU time of a\n\
refresh is measured without load.";

/// The turns of one kind.
#[derive(Default)]
struct Turns {
    seconds: Vec<f64>,
    refreshes: u32,
}

impl Turns {
    fn mean_seconds(&self) -> f64 {
        self.seconds.iter().sum::<f64>() / self.seconds.len() as f64
    }

    fn rate(&self) -> f64 {
        LOAD.requests as f64 / self.mean_seconds()
    }

    /// The standard error of the mean, relative to the mean.
    fn error(&self) -> f64 {
        let (mean, count) = (self.mean_seconds(), self.seconds.len() as f64);
        let squares = self.seconds.iter().map(|it| (it / mean - 1.0).powi(2));
        (squares.sum::<f64>() / (count - 1.0) / count).sqrt()
    }

    /// The number of browsers that would have made as many refreshes.
    fn consoles(&self) -> f64 {
        f64::from(3 * self.refreshes) / self.seconds.iter().sum::<f64>()
    }
}

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    let programs = Programs::build()?;
    let running = programs.start_groups(System::Kontiki3, &[], 3)?;
    let (pids, port) = (running.pids(), running.resp_port);
    let port = port.context("no RESP listener")?;
    let (endpoint, keys) = (format!("127.0.0.1:{port}"), LOAD.keys.to_string());
    programs.fill(&["--system", "resp", "--endpoint", &endpoint, "--keys", &keys])?;

    let tools = Tools::new(programs.loader);
    let load = || tools.redis_benchmark(&pids, port, &LOAD);
    let mut turns: [Turns; 3] = Default::default();
    for round in 0..args.rounds * TURNS {
        // A fixed order could coincide with the period of checkpoints.
        let mut kinds = [0, 1, 2];
        kinds.sort_by_key(|kind| {
            BuildHasherDefault::<DefaultHasher>::new().hash_one((round, *kind))
        });
        for kind in kinds {
            let (sample, refreshes) = match PAUSES.get(kind) {
                Some(pause) => with_consoles(&running, *pause, load)?,
                None => (load()?, 0),
            };
            turns[kind].seconds.push(LOAD.requests as f64 / sample.per_second);
            turns[kind].refreshes += refreshes;
        }
    }
    let before = cpu_time(&pids);
    (0..REFRESHES).try_for_each(|_| refresh_all(&running))?;
    let refresh = cpu_time(&pids).saturating_sub(before) / (3 * REFRESHES);
    let rows = rows(&turns, refresh);
    Ok(Table {
        name: "console",
        title: "The web console",
        method: METHOD.to_owned(),
        rows,
        command: format!("cargo xtask bench console --rounds {}", args.rounds),
    })
}

fn rows([three, many, without]: &[Turns; 3], refresh: Duration) -> Vec<Row> {
    let beside = |what: &str, turns: &Turns| {
        let rates = (Some(turns.rate()), Some(without.rate()));
        Row::at_least(what, rates, "without", 1.0).reported()
    };
    let figure = |what, value, unit| Row::at_most(what, (Some(value), None), "", unit).reported();
    let error = 100.0 * three.error().hypot(without.error());
    let loss = 100.0 * (many.mean_seconds() / without.mean_seconds() - 1.0) * 3.0 / many.consoles();
    let magnified = format!("SET with the refreshes of {:.0} consoles", many.consoles());
    vec![
        beside("SET with three consoles", three),
        figure("standard error of that ratio", error, "%"),
        beside(&magnified, many),
        Row {
            aim: format!("< {LOSS_MAX} %"),
            met: Some(loss < LOSS_MAX),
            ..figure("cost of three consoles, derived", loss, "%")
        },
        figure("CPU time of a refresh", refresh.as_secs_f64() * 1e3, "ms"),
    ]
}

/// Runs the load while a console on every node refreshes. Also returns how often each did.
fn with_consoles(
    running: &Running,
    pause: Duration,
    load: impl FnOnce() -> Result<Sample>,
) -> Result<(Sample, u32)> {
    let (open, closed) = mpsc::sync_channel::<()>(0);
    thread::scope(|scope| {
        let consoles = scope.spawn(move || {
            let mut refreshes = 0;
            loop {
                refresh_all(running)?;
                refreshes += 1;
                if closed.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    return anyhow::Ok(refreshes);
                }
            }
        });
        let sample = load();
        drop(open);
        let refreshes = consoles.join().map_err(|_| anyhow!("the consoles panicked"))??;
        Ok((sample?, refreshes))
    })
}

fn refresh_all(running: &Running) -> Result<()> {
    for port in running.http_ports() {
        for name in ["state", "charts?seconds=600", "slow", "clients", "log"] {
            let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
            let request = format!(
                "GET /console/{name} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"
            );
            stream.write_all(request.as_bytes())?;
            let mut response = String::new();
            stream.read_to_string(&mut response)?;
            ensure!(response.starts_with("HTTP/1.1 200"), "{name}: {response}");
        }
    }
    Ok(())
}
