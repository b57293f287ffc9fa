//! Data beyond the memory budget, beside Kvrocks. It is measured once, because loading takes long.

mod node;

use std::collections::BTreeMap;
use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

use self::node::{Node, Product};
use crate::process::wait_until_idle;
use crate::report::{Row, Table, number};
use crate::rows::Rows;
use crate::systems::{Programs, ask, clean};
use crate::{BenchArgs, version_of};

const RECORD_BYTES: u64 = 1_000;
const CLIENTS: u32 = 128;
const SECONDS: u64 = 30;
const YCSB_AIM: f64 = 2.0;

/// The copies of the data that a new follower adds: Kontiki's snapshot file at both ends, and its
/// tables.
const FOLLOWER_COPIES: u64 = 3;

/// A key that is written last, so that a server which has it has everything.
const MARKER: &str = "marker";

/// One system's figures in the order of their measurement: name, unit and value.
#[derive(Debug, Default)]
struct Figures(Vec<(String, &'static str, f64)>);

impl Figures {
    fn add(&mut self, what: &str, unit: &'static str, figure: f64) {
        eprintln!("  {what}: {} {unit}", number(Some(figure)));
        self.0.push((what.to_owned(), unit, figure));
    }

    fn time<T>(&mut self, what: &str, work: impl FnOnce() -> Result<T>) -> Result<T> {
        let began = Instant::now();
        let output = work().with_context(|| what.to_owned())?;
        self.add(what, "s", began.elapsed().as_secs_f64());
        Ok(output)
    }
}

pub(super) fn run(programs: &Programs, args: &BenchArgs) -> Result<Table> {
    ensure!(sh::have("kvrocks", &["--version"]), "install Kvrocks (conda-forge: kvrocks)");
    let of = |product: Product| {
        eprintln!("{} MB: {product:?}", args.data_mb);
        let figures = measure(programs, product, args);
        // After a failure the directory stays, for its logs.
        let directory = product.directory(programs);
        let figures = figures.with_context(|| format!("in {}", directory.display()))?;
        clean(&directory).map(|()| figures.0)
    };
    let ours = of(Product::Kontiki)?;
    let peer: BTreeMap<_, _> = of(Product::Kvrocks)?.into_iter().map(|it| (it.0, it.2)).collect();
    let row = |(what, unit, figure): (String, &str, f64)| {
        let both = (Some(figure), peer.get(&what).copied());
        match what.starts_with("YCSB") {
            true => Row::at_least(&what, both, "Kvrocks", YCSB_AIM),
            false => Row::at_most(&what, both, "Kvrocks", unit).reported(),
        }
    };
    let (data_mb, memory_mib, seconds) = (args.data_mb, args.memory_mib, args.seconds_or(SECONDS));
    Ok(Table {
        name: "kv-large",
        title: "Data beyond memory",
        method: format!(
            "One node with `--engine-memory {memory_mib}MiB` beside Kvrocks {version} with a block cache of that\n\
             size. Both load {data_mb} MB in records of 1 KB that hardly compress, restart, and then sync each\n\
             write. The page cache is not limited, so both read from the device only what exceeds the\n\
             machine's memory.\n\
             \n\
             YCSB runs in a closed loop with {CLIENTS} clients for {seconds} s, after a warm-up of a third of that. The\n\
             crash is a SIGKILL right after workload A, and the restart lasts until the last write can be read.\n\
             A backup is `kontiki backup`, or `BGSAVE` and a synced copy of its hard-linked files. A new\n\
             follower starts empty, and is done when it has the last write. Peak memory is the largest\n\
             resident set. Each figure is from one run.",
            version = version_of("kvrocks", &["--version"]).split(' ').nth(2).unwrap_or_default(),
        ),
        rows: ours.into_iter().map(row).collect(),
        command: format!(
            "{} --data-mb {data_mb} --memory-mib {memory_mib} --seconds {seconds}",
            args.command_once(&[Rows::Large])
        ),
    })
}

fn measure(programs: &Programs, product: Product, args: &BenchArgs) -> Result<Figures> {
    let (mut figures, bytes) = (Figures::default(), args.data_mb * 1_000_000);
    ensure!(has_room(programs, "the data", bytes + bytes / 3)?, "lower --data-mb");
    let mut node = Node::start(programs, product, args.memory_mib, None)?;
    let is_ready = |node: &Node<'_>| ask(node.port, &["SET", MARKER, "first"]).is_ok();
    node.wait_until(is_ready)?;
    let (port, keys, seconds) = (node.port, bytes / RECORD_BYTES, args.seconds_or(SECONDS));
    let load = |what: &str| {
        let words = format!(
            "{what} --system resp --endpoint 127.0.0.1:{port} --keys {keys} \
             --value-bytes {RECORD_BYTES}"
        );
        programs.load(&words.split(' ').collect::<Vec<_>>())
    };
    figures.time("loading, Kvrocks without syncs", || load("fill --random"))?;
    figures.add("peak memory while loading", "MB", node.peak_megabytes());
    node.restart_with_syncs()?;
    node.wait_until(is_ready)?;
    for (workload, name) in [("c", "YCSB C"), ("a", "YCSB A")] {
        wait_until_idle(&node.pids());
        let warmup = seconds / 3;
        let found = load(&format!(
            "ycsb --workload {workload} --clients {CLIENTS} --warmup {warmup} --seconds {seconds}"
        ))?;
        let figure = |name: &str| found[name].as_f64().with_context(|| found.to_string());
        figures.add(name, "1/s", figure("per_second")?);
        figures.add(&format!("p99 of {name}"), "ms", figure("p99_us")? / 1e3);
    }
    ask(port, &["SET", MARKER, "last"])?;
    figures.add("peak memory under YCSB", "MB", node.peak_megabytes());
    let is_complete = |node: &Node<'_>| node.read_locally(MARKER).is_ok_and(|it| it == "last");
    node.kill();
    figures.time("restart after a crash", || {
        node.spawn()?;
        node.wait_until(is_complete)
    })?;
    wait_until_idle(&node.pids());
    if has_room(programs, "the backup", bytes + bytes / 8)? {
        let target = product.directory(programs).join("backup");
        fs::create_dir_all(&target)?;
        figures.time("backup", || node.back_up(&target))?;
        clean(&target)?;
    }
    if has_room(programs, "a new follower", FOLLOWER_COPIES * (bytes + bytes / 8))? {
        let follower = figures.time("a new follower", || {
            let mut follower = Node::start(programs, product, args.memory_mib, Some(port))?;
            follower.wait_until(is_complete).map(|()| follower)
        })?;
        figures.add("peak memory of the follower", "MB", follower.peak_megabytes());
    }
    figures.add("peak memory since the restart", "MB", node.peak_megabytes());
    Ok(figures)
}

/// Whether the disk has this much free space; says what is skipped if not.
fn has_room(programs: &Programs, what: &str, bytes: u64) -> Result<bool> {
    let disk = rustix::fs::statvfs(&programs.directory)?;
    let has_room = disk.f_bavail * disk.f_frsize >= bytes;
    if !has_room {
        eprintln!("skip: {what} needs {} MB of free disk space", bytes / 1_000_000);
    }
    Ok(has_room)
}
