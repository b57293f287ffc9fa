//! Data beyond the memory budget, beside Kvrocks. It is measured once, because loading takes long.

mod node;
mod progress;

use std::collections::BTreeMap;
use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

use self::node::{Node, Product, write_buffer_mib};
use self::progress::{bytes_under, with_progress};
use crate::process::wait_until_idle;
use crate::report::{Row, Table, number};
use crate::rows::Rows;
use crate::systems::{Programs, ask, clean};
use crate::{BenchArgs, version_of};

const RECORD_BYTES: u64 = 1_000;
const CLIENTS: u32 = 128;
const SECONDS: u64 = 30;
const YCSB_AIM: f64 = 2.0;

/// A value repeats this many random bytes, and so compresses to about that size.
const RANDOM_BYTES: u64 = 250;

/// The refused commands that each connection may repeat while loading.
const RETRIES_MAX: u32 = 100;

/// A key that is written last, so that a server which has it has everything.
const MARKER: &str = "marker";

/// One system's results.
#[derive(Debug, Default)]
struct Figures {
    /// In the order of their measurement: name, unit and value.
    values: Vec<(String, &'static str, f64)>,
    /// The phases that failed.
    failures: Vec<&'static str>,
}

impl Figures {
    fn add(&mut self, what: &str, unit: &'static str, figure: f64) {
        eprintln!("  {what}: {} {unit}", number(Some(figure)));
        self.values.push((what.to_owned(), unit, figure));
    }

    /// Runs a phase whose failure does not end the measurement.
    fn attempt(&mut self, what: &'static str, phase: impl FnOnce(&mut Self) -> Result<()>) {
        if let Err(error) = phase(self) {
            eprintln!("warning: {what} failed: {error:#}");
            self.failures.push(what);
        }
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
    let mut failures = Vec::new();
    let mut of = |product: Product| -> Result<_> {
        eprintln!("{} MB: {product:?}", args.data_mb);
        let (mut figures, directory) = (Figures::default(), product.directory(programs));
        clean(&directory)?;
        figures.attempt("loading or restarting", |figures| {
            with_progress(&directory, || measure(programs, product, args, figures))
        });
        failures.extend(figures.failures.iter().map(|it| format!("\n{product:?} failed: {it}.")));
        // The logs beside the data stay.
        let paths = fs::read_dir(&directory).into_iter().flatten().flatten().map(|it| it.path());
        paths.filter(|it| it.is_dir()).try_for_each(|it| clean(&it))?;
        Ok(figures.values)
    };
    let ours = of(Product::Kontiki)?;
    ensure!(!ours.is_empty(), "see {}", Product::Kontiki.directory(programs).display());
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
            "One node with `--engine-memory {memory_mib}MiB --checkpoint-dirty {buffer_mib}MiB --engine-compression` beside\n\
             Kvrocks {version} with a block cache and write buffers of those sizes, and LZ4 on all levels.\n\
             Both load {data_mb} MB in records of 1 KB by `MSET`, restart, and then sync each write. A value repeats\n\
             {RANDOM_BYTES} random bytes, so it compresses to about that size. The page cache is not limited, so\n\
             both read from the device only what exceeds the machine's memory after compression.\n\
             \n\
             YCSB runs in a closed loop with {CLIENTS} clients for {seconds} s, after a warm-up of a third of that. The\n\
             crash is a SIGKILL right after workload A, and the restart lasts until the last write can be read.\n\
             A backup is `kontiki backup`, or `BGSAVE` and a synced copy of its hard-linked files. A new\n\
             follower starts empty, and is done when it has the last write. Peak memory is the largest\n\
             resident set. Each figure is from one run.{failures}",
            failures = failures.concat(),
            buffer_mib = write_buffer_mib(memory_mib),
            version = version_of("kvrocks", &["--version"]).split(' ').nth(2).unwrap_or_default(),
        ),
        rows: ours.into_iter().map(row).collect(),
        command: format!(
            "{} --data-mb {data_mb} --memory-mib {memory_mib} --seconds {seconds}",
            args.command_once(&[Rows::Large])
        ),
    })
}

fn measure(
    programs: &Programs,
    product: Product,
    args: &BenchArgs,
    figures: &mut Figures,
) -> Result<()> {
    let (keys, seconds) = (args.data_mb * 1_000_000 / RECORD_BYTES, args.seconds_or(SECONDS));
    check_room(programs, keys * RANDOM_BYTES).context("lower --data-mb")?;
    let mut node = Node::start(programs, product, args.memory_mib, None)?;
    let is_ready = |node: &Node<'_>| ask(node.port, &["SET", MARKER, "first"]).is_ok();
    node.wait_until(is_ready)?;
    let port = node.port;
    let load = |what: &str| {
        let words = format!(
            "{what} --system resp --endpoint 127.0.0.1:{port} --keys {keys} \
             --value-bytes {RECORD_BYTES} --period {RANDOM_BYTES}"
        );
        programs.load(&words.split(' ').collect::<Vec<_>>())
    };
    let fill = || load(&format!("fill --mset --random --retries {RETRIES_MAX}"));
    let filled = figures.time("loading, Kvrocks without syncs", fill)?;
    if let Some(retries) = filled["errors"].as_f64().filter(|it| *it > 0.0) {
        figures.add("refused and repeated while loading", "commands", retries);
    }
    figures.add("peak memory while loading", "MB", node.peak_megabytes());
    node.restart_with_syncs()?;
    node.wait_until(is_ready)?;
    for (workload, name) in [("c", "YCSB C"), ("a", "YCSB A")] {
        wait_until_idle(&node.pids());
        let words = format!(
            "ycsb --workload {workload} --clients {CLIENTS} --warmup {} --seconds {seconds}",
            seconds / 3
        );
        figures.attempt(name, |figures| {
            let found = load(&words)?;
            let figure = |name: &str| found[name].as_f64().with_context(|| found.to_string());
            figures.add(name, "1/s", figure("per_second")?);
            figures.add(&format!("p99 of {name}"), "ms", figure("p99_us")? / 1e3);
            Ok(())
        });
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
    let stored = bytes_under(&product.directory(programs));
    figures.add("disk space", "MB", stored as f64 / 1e6);
    let target = product.directory(programs).join("backup");
    figures.attempt("the backup", |figures| {
        check_room(programs, stored)?;
        fs::create_dir_all(&target)?;
        figures.time("backup", || node.back_up(&target))
    });
    clean(&target)?;
    figures.attempt("the new follower", |figures| {
        // Kontiki's leader also writes the snapshot to a file.
        check_room(programs, if product == Product::Kontiki { 2 * stored } else { stored })?;
        let follower = figures.time("a new follower", || {
            let mut follower = Node::start(programs, product, args.memory_mib, Some(port))?;
            follower.wait_until(is_complete).map(|()| follower)
        })?;
        figures.add("peak memory of the follower", "MB", follower.peak_megabytes());
        Ok(())
    });
    figures.add("peak memory since the restart", "MB", node.peak_megabytes());
    Ok(())
}

/// Fails unless the disk has this much free space, and a quarter more.
fn check_room(programs: &Programs, bytes: u64) -> Result<()> {
    let (disk, needed) = (rustix::fs::statvfs(&programs.directory)?, bytes + bytes / 4);
    let free = disk.f_bavail * disk.f_frsize;
    ensure!(free >= needed, "it needs {} MB of free disk space", needed / 1_000_000);
    Ok(())
}
