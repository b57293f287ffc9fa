//! The marketplace: contended purchases of hot items, compared with Postgres; searches,
//! notification streams and simulated shoppers.

use std::fs;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;

use crate::BenchArgs;
use crate::encryption::Certificates;
use crate::process::{Server, resident_bytes};
use crate::report::{Row, Table, median};
use crate::systems::{Programs, Running, System, clean, free_ports};

/// The market's gRPC and web listeners. The ports are below the ephemeral range, in which the
/// nodes' own connections could take them.
const MARKET: &str = "127.0.0.1:24951";
const WEB: &str = "127.0.0.1:24952";

const PURCHASES: &str = "purchases of 100 hot items";

/// Purchases a second that must be possible, and half of that, at which all must be quick.
const ENOUGH: f64 = 5_000.0;
const CALM: f64 = ENOUGH / 2.0;

/// What a shop would write: the stock, the order and the seller's notice change together.
const TABLES: &str = "create table items (id int primary key, stock bigint not null check (stock >= 0));
insert into items select it, 1000000000 from generate_series(1, 100) it;
create table orders (id bigserial primary key, item int, quantity int, buyer text, price int, at timestamptz);
create table notices (id bigserial primary key, seller text, orders bigint, news text);";
const PURCHASE: &str = "\\set item random(1, 100)
begin;
update items set stock = stock - 1 where id = :item and stock >= 1;
insert into orders (item, quantity, buyer, price, at) values (:item, 1, 'buyer', 100, now());
insert into notices (seller, orders, news) values ('seller', lastval(), 'sold');
commit;
";

/// What one round measured.
#[derive(Debug, Default)]
struct Round {
    purchases: f64,
    postgres: Option<f64>,
    /// Half, 99 % and 99.9 % of the purchases at [`CALM`], in milliseconds.
    calm: [f64; 3],
    /// The same at half the rate that was reached.
    half: [f64; 3],
    search: [f64; 3],
    /// Until the last stream has received an update, in milliseconds.
    fan_out: f64,
    pages: f64,
    page: [f64; 3],
    /// Of the market's server with all items, in MB.
    memory: f64,
}

pub(crate) fn run(args: &BenchArgs) -> Result<Table> {
    let programs = programs()?;
    let sizes = Sizes::of(args.quick);
    let mut rounds = Vec::new();
    for round in 1..=args.rounds {
        eprintln!("round {round}");
        let mut done = market(&programs, &sizes)?;
        done.postgres = postgres(&programs.directory, sizes.seconds)?;
        eprintln!("{done:?}");
        rounds.push(done);
    }
    Ok(Table {
        name: "market",
        title: "The market",
        method: method(&sizes),
        rows: rows(&rounds, &sizes),
        command: format!("cargo xtask bench market --rounds {}", args.rounds),
    })
}

/// The rows of the summary: purchases beside Postgres.
pub(crate) fn headlines(args: &BenchArgs) -> Result<Vec<Row>> {
    let (programs, seconds) = (programs()?, Sizes::of(args.quick).seconds);
    let (mut ours, mut theirs) = (Vec::new(), Vec::new());
    for _ in 0..args.rounds {
        let servers = start(&programs)?;
        let bought = load(&programs, &["buy", "--market", MARKET, "--seconds", seconds])?;
        ours.push(number(&bought, "per_second")?);
        drop(servers);
        theirs.extend(postgres(&programs.directory, seconds)?);
    }
    let pair = (median(ours), median(theirs));
    Ok(vec![Row::at_least(PURCHASES, pair, "PostgreSQL", 1.0)])
}

fn programs() -> Result<Programs> {
    let kontiki = super::build_kontiki()?;
    let directory = super::directory()?.join("market");
    clean(&directory)?;
    fs::create_dir_all(&directory)?;
    Ok(Programs {
        certificates: Certificates::make(&kontiki, directory.join("certificates"))?,
        kontiki,
        loader: PathBuf::new(),
        directory,
    })
}

/// How much of everything.
struct Sizes {
    seconds: &'static str,
    items: &'static str,
    streams: &'static str,
    shoppers: &'static str,
}

impl Sizes {
    const fn of(is_quick: bool) -> Self {
        if is_quick {
            return Self { seconds: "3", items: "10000", streams: "1000", shoppers: "50" };
        }
        Self { seconds: "12", items: "100000", streams: "10000", shoppers: "500" }
    }
}

fn method(sizes: &Sizes) -> String {
    let Sizes { items, streams, shoppers, .. } = sizes;
    format!(
        "One market server (`--store`) runs on three nodes that sync every write.\n\
         Servers and load generator (`kontiki market bench`) share two cores.\n\
         \n\
         *Purchases*: first 512 in flight, then an open loop at {CALM} per second and\n\
         at half the peak rate. PostgreSQL 15 has default settings and 64 `pgbench`\n\
         connections over loopback; its transaction decrements the stock and inserts an\n\
         order and a notification. *Searches*: 100 per second for pages of 24 among\n\
         {items} items, with single words, several words, prefixes, typos, price ranges\n\
         and later pages. *Streams*: {streams} streams wait for an update of one item.\n\
         *Shoppers*: {shoppers} simulated users follow the request mix and rate of\n\
         Online Boutique's load generator."
    )
}

fn rows(rounds: &[Round], sizes: &Sizes) -> Vec<Row> {
    let of = |value: &dyn Fn(&Round) -> f64| median(rounds.iter().map(value).collect());
    let ours = of(&|round| round.purchases);
    let theirs = median(rounds.iter().filter_map(|round| round.postgres).collect());
    let below = |what: &str, value: Option<f64>, unit: &str, most: Option<f64>| Row {
        unit: unit.to_owned(),
        aim: most.map_or_else(String::new, |most| format!("< {most:.0}")),
        met: most.and_then(|most| value.map(|value| value < most)),
        ..Row::at_least(what, (value, None), "", 1.0)
    };
    let tail = |what: &str, times: &dyn Fn(&Round) -> [f64; 3], most: Option<f64>| {
        let shares = [("median", None), ("p99", most), ("p99.9", None)];
        let rows = shares.into_iter().enumerate().map(|(at, (share, most))| {
            let value = of(&|round| times(round)[at]);
            below(&format!("{what}: {share}"), value, "ms", most)
        });
        rows.collect::<Vec<_>>()
    };
    let enough = Row {
        aim: ">= 5,000".to_owned(),
        met: ours.map(|ours| ours >= ENOUGH),
        ..Row::at_least("the same", (ours, None), "", 1.0)
    };
    let mut rows = vec![Row::at_least(PURCHASES, (ours, theirs), "PostgreSQL", 1.0), enough];
    let calm = format!("at {CALM} a second");
    rows.extend(tail(&calm, &|round| round.calm, Some(100.0)));
    rows.extend(tail("at half the peak rate", &|round| round.half, None));
    rows.extend(tail("searches", &|round| round.search, Some(20.0)));
    let fan_out = of(&|round| round.fan_out);
    let what = format!("fan-out of one update to {} streams", sizes.streams);
    rows.push(below(&what, fan_out, "ms", None));
    let pages = of(&|round| round.pages);
    rows.push(Row::at_least("pages for shoppers", (pages, None), "", 1.0).reported());
    rows.extend(tail("a shopper's page", &|round| round.page, None));
    let memory = of(&|round| round.memory);
    let what = format!("memory of a server with {} items", sizes.items);
    rows.push(below(&what, memory, "MB", None));
    rows
}

/// One `kontiki market bench`.
fn load(programs: &Programs, words: &[&str]) -> Result<Value> {
    let mut command = Command::new(&programs.kontiki);
    let output = command.args(["market", "bench", "--json"]).args(words).output()?;
    let trouble = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{words:?}: {trouble}");
    let done: Value = serde_json::from_slice(&output.stdout)?;
    eprintln!("  {}: {done}", words[0]);
    Ok(done)
}

fn number(value: &Value, name: &str) -> Result<f64> {
    value[name].as_f64().with_context(|| format!("{name} is missing"))
}

fn times(value: &Value) -> Result<[f64; 3]> {
    Ok([number(value, "p50_ms")?, number(value, "p99_ms")?, number(value, "p999_ms")?])
}

/// Starts a market server and the cluster that it keeps its state in.
fn start(programs: &Programs) -> Result<(Server, Running)> {
    let nodes = programs.start(System::Kontiki3)?;
    let store = nodes.grpc.clone().context("the nodes have gRPC listeners")?;
    let mut serve = Command::new(&programs.kontiki);
    serve.args(["market", "serve", "--web", WEB, "--listen", MARKET]);
    serve.args(["--store", &store]);
    let log = programs.directory.join("market.log");
    Ok((Server::start_until(&mut serve, &log, "ready")?, nodes))
}

fn market(programs: &Programs, sizes: &Sizes) -> Result<Round> {
    let servers = start(programs)?;
    let Sizes { seconds, items, streams, shoppers } = sizes;
    let buy = ["buy", "--market", MARKET, "--seconds", seconds];
    let fast = load(programs, &buy)?;
    let purchases = number(&fast, "per_second")?;
    let buy_at = |rate: f64| {
        let rate = format!("{rate:.0}");
        load(programs, &[&buy[..], &["--rate", &rate]].concat())
    };
    let calm = buy_at(CALM)?;
    let half = buy_at(purchases / 2.0)?;
    load(programs, &["fill", "--market", MARKET, items])?;
    let search = ["search", "--web", WEB, "--seconds", seconds, "--rate", "100"];
    let search = load(programs, &search)?;
    let memory = resident_bytes(&servers.0.pids()) as f64 / 1e6;
    let fan_out = load(programs, &["streams", "--market", MARKET, streams])?;
    let shop = ["shoppers", "--web", WEB, shoppers, "--seconds", "20"];
    let shop = load(programs, &shop)?;
    Ok(Round {
        purchases,
        postgres: None,
        calm: times(&calm)?,
        half: times(&half)?,
        search: times(&search)?,
        fan_out: number(&fan_out, "count")? / number(&fan_out, "per_second")? * 1_000.0,
        pages: number(&shop, "per_second")?,
        page: times(&shop)?,
        memory,
    })
}

/// Purchases per second of Postgres, if it is there. It doesn't run as root, so it gets its own user then.
fn postgres(directory: &Path, seconds: &str) -> Result<Option<f64>> {
    let found = Command::new("pgbench").arg("--version").output();
    if !found.is_ok_and(|output| output.status.success()) {
        eprintln!("skip: PostgreSQL: install postgresql to compare with it");
        return Ok(None);
    }
    let place = directory.join("postgres");
    if place.exists() {
        fs::remove_dir_all(&place)?;
    }
    fs::create_dir_all(&place)?;
    fs::write(place.join("tables.sql"), TABLES)?;
    fs::write(place.join("purchase.sql"), PURCHASE)?;
    let port = free_ports()?;
    // The PostgreSQL binaries may not be on `PATH`.
    let script = format!(
        "set -e; cd {place}; export PATH=$PATH:$(ls -d /usr/lib/postgresql/*/bin | tail -1)\n\
         export PGHOST=127.0.0.1 PGPORT={port} PGUSER=bench PGDATABASE=postgres\n\
         initdb -D data -A trust -U bench > initdb.log\n\
         pg_ctl -D data -w -l server.log -o \"-c listen_addresses=127.0.0.1 -k $PWD\" start > ctl.log\n\
         trap 'pg_ctl -D data -m immediate stop >> ctl.log' EXIT\n\
         psql -q -f tables.sql\n\
         pgbench -n -c 64 -j 2 -T {seconds} -f purchase.sql",
        place = place.display()
    );
    let mut command = Command::new("bash");
    if let Some(user) = ordinary_user()? {
        chown(&place, Some(user), None)?;
        command = Command::new("setpriv");
        let user = user.to_string();
        command.args(["--reuid", &user, "--clear-groups", "bash"]);
    }
    let output = command.args(["-c", &script]).output()?;
    let said = String::from_utf8_lossy(&output.stdout).into_owned();
    let trouble = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "PostgreSQL: {said}{trouble}");
    let rate = said.lines().find_map(|line| line.strip_prefix("tps = "));
    let rate = rate.and_then(|rate| rate.split(' ').next()?.parse().ok());
    fs::remove_dir_all(&place)?;
    Ok(rate)
}

/// Who runs Postgres if we are root, whom it refuses.
fn ordinary_user() -> Result<Option<u32>> {
    let id = |args: &[&str]| -> Result<u32> {
        let output = Command::new("id").args(args).output()?;
        let text = String::from_utf8(output.stdout)?;
        text.trim().parse().with_context(|| format!("id {args:?}"))
    };
    Ok(match id(&["-u"])? {
        0 => Some(id(&["-u", "postgres"])?),
        _ => None,
    })
}
