//! The database beside Valkey, etcd and Kvrocks.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

use crate::BenchArgs;
use crate::measure::{Sample, Tools};
use crate::process::{wait_until, wait_until_idle, wait_until_idle_for};
use crate::report::{Row, Table};
use crate::rows::Rows;
use crate::systems::{Programs, Running, System};

mod archive;
mod collections;
mod copies;
mod large;
mod promises;
mod resp;
mod scale;
mod table;

use collections::Work;
use promises::Promises;
use resp::{Route, Test};

const KEYS: u64 = 1_000_000;
const VALUE_BYTES: u32 = 64;
const CLIENTS: u32 = 50;
const PIPELINE: u32 = 16;
const GRPC_CLIENTS: u32 = 256;
/// Both Kontiki and etcd do most with few connections.
const GRPC_CONNECTIONS: u32 = 4;

/// The duration of one load, unless `--seconds` says otherwise.
const SECONDS: u64 = 3;

/// The start of the name of the summary's row of unary puts.
const PUT_HEADLINE: &str = "gRPC put";

/// What is measured on a system.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Load {
    Resp(Test, Route),
    /// A write and a read of the same key by turns, on one connection.
    Pairs,
    GrpcPut,
    GrpcPipeline,
    GrpcSharedPipeline,
    GrpcBatch,
    /// Three keys are compared and put.
    Transaction,
    TransactionPipeline,
    /// A lock is taken and freed, one client after the other.
    Lock,
    Collection(Work),
}

impl Load {
    const GRPC: [Self; 4] =
        [Self::GrpcPut, Self::GrpcPipeline, Self::GrpcSharedPipeline, Self::GrpcBatch];

    const PROMISED: [Self; 3] = [Self::Transaction, Self::TransactionPipeline, Self::Lock];

    /// The loads of a system, in the order in which they run.
    fn of(system: System) -> Vec<Self> {
        let mut loads = resp::loads(system);
        match system {
            System::Etcd3 => loads.extend([Self::GrpcPut, Self::Transaction, Self::Lock]),
            System::Kontiki3 => loads.extend(Self::GRPC.into_iter().chain(Self::PROMISED)),
            System::Kontiki1 | System::Sharded | System::Valkey => {}
        }
        loads.extend(Work::of(system).into_iter().map(Self::Collection));
        // The lease policy changes once, after everything that needs the default.
        loads.sort_by_key(|load| load.uses_read_leases(system));
        loads
    }

    const fn rows(self) -> Rows {
        match self {
            Self::Resp(..) | Self::Pairs => Rows::Resp,
            Self::GrpcPut | Self::GrpcPipeline | Self::GrpcSharedPipeline | Self::GrpcBatch => {
                Rows::Puts
            }
            Self::Transaction | Self::TransactionPipeline => Rows::Transactions,
            Self::Lock => Rows::Locks,
            Self::Collection(_) => Rows::Collections,
        }
    }

    fn uses_read_leases(self, system: System) -> bool {
        matches!(self, Self::Resp(test, route) if test.uses_read_leases(system, route))
    }
}

/// Everything that was measured in rounds.
#[derive(Debug, Default)]
struct Results {
    samples: BTreeMap<(System, Load), Vec<Sample>>,
    /// What was spoken over TLS: the same with all systems, or nothing is compared.
    ciphers: BTreeSet<String>,
    promises: Promises,
}

impl Results {
    /// The rows of the summary: the means of `copies`, and unary puts.
    fn headlines(&self, args: &BenchArgs, copies: &Table) -> Vec<Row> {
        let unary = table::puts(args, self).rows.into_iter().take(1);
        copies::headlines(copies).into_iter().chain(unary).collect()
    }
}

/// Returns true if a system has wanted rows that are measured in every round.
fn has_rounds(args: &BenchArgs, system: System) -> bool {
    let loads = Load::of(system).into_iter().map(Load::rows);
    let extra = [Rows::Sessions, Rows::Watch, Rows::Backup].into_iter();
    let extra = extra.filter(|_| system == System::Kontiki3);
    loads.chain(extra).any(|rows| args.wants(rows))
}

/// Returns true if a system has wanted rows.
fn is_needed(args: &BenchArgs, system: System) -> bool {
    has_rounds(args, system)
        || args.wants(Rows::Copies) && system != System::Etcd3
        || args.wants(Rows::Scale) && system != System::Sharded
        || args.wants(Rows::Memory) && matches!(system, System::Kontiki1 | System::Valkey)
}

/// The tables that were measured as a whole. Others are only shown.
pub(crate) fn run(args: &BenchArgs) -> Result<Vec<Table>> {
    let is_runnable = |binary: &PathBuf| sh::have(&binary.display().to_string(), &["--version"]);
    ensure!(
        args.baseline.as_ref().is_none_or(is_runnable),
        "--baseline must name a kontiki binary"
    );
    let chosen = |system: &System| args.only.is_empty() || args.only.contains(system);
    let mut systems = System::ALL.to_vec();
    systems.retain(|system| is_needed(args, *system));
    let needed = systems.len();
    systems.retain(|system| chosen(system) && system.is_available());
    let is_complete =
        |rows: &[Rows]| systems.len() == needed && rows.iter().all(|it| args.wants(*it));
    let programs = Programs::build()?;
    let copies = copies::run(&programs, &systems, args)?;
    let results = rounds(&programs, &systems, args)?;
    let mut tables = vec![
        (copies, &[Rows::Copies][..]),
        (resp::table(args, &results), &[Rows::Resp]),
        (table::puts(args, &results), &[Rows::Puts]),
        (promises::table(args, &results), &promises::ROWS),
        (collections::table(args, &results), &[Rows::Collections]),
    ];
    if args.wants(Rows::Archive) {
        tables.push((archive::run(&programs, args)?, &[Rows::Archive]));
    }
    if args.wants(Rows::Scale) {
        tables.push((scale::run(&programs, &systems, args)?, &[Rows::Scale]));
    }
    if args.wants(Rows::Memory) {
        let memory = collections::memory(&programs, &systems, args)?;
        tables.push((memory, &[Rows::Memory]));
    }
    if args.wants(Rows::Large) {
        tables.push((large::run(&programs, args)?, &[Rows::Large]));
    }
    let keep = |(table, rows): (Table, _)| table.if_complete(is_complete(rows));
    Ok(tables.into_iter().filter_map(keep).collect())
}

/// Measures the systems in turn. Prints the comparison with the baseline, if there is one.
fn rounds(programs: &Programs, systems: &[System], args: &BenchArgs) -> Result<Results> {
    let tools = Tools::new(programs.loader.clone());
    let baseline = args.baseline.clone().map(|kontiki| Programs { kontiki, ..programs.clone() });
    let (mut results, mut of_baseline) = (Results::default(), Results::default());
    for round in 1..=args.rounds {
        for &system in systems.iter().filter(|it| has_rounds(args, **it)) {
            let mut turns = vec![("", programs, &mut results)];
            if let Some(baseline) = baseline.as_ref().filter(|_| system.is_kontiki()) {
                // Neither binary always runs first.
                turns.insert(round % 2, (", baseline", baseline, &mut of_baseline));
            }
            for (which, programs, results) in turns {
                let name = format!("{}{which}", system.name());
                eprintln!("round {round} of {}: {name}", args.rounds);
                session(programs, &tools, system, args, results).context(name)?;
            }
        }
    }
    if baseline.is_some() {
        let table = table::against_baseline(args, &results, &of_baseline);
        println!("{}", table.markdown());
    }
    Ok(results)
}

/// The rows of the summary.
pub(crate) fn headlines(args: &BenchArgs) -> Result<Vec<Row>> {
    let programs = Programs::build()?;
    let tools = Tools::new(programs.loader.clone());
    let systems: Vec<System> = System::ALL.into_iter().filter(|it| it.is_available()).collect();
    let (copies, mut results) = (copies::run(&programs, &systems, args)?, Results::default());
    for _ in 0..args.rounds {
        for system in [System::Kontiki3, System::Etcd3] {
            if !args.needs(PUT_HEADLINE) || !systems.contains(&system) {
                continue;
            }
            eprintln!("{}", system.name());
            let running = programs.start(system).context(system.name())?;
            fill(&programs, &running)?;
            if system.is_kontiki() {
                // Once writes slow down, the nodes compress the previous load's watch history.
                // That would overlap with this short load in some rounds only.
                wait_until_idle_for(&running.pids(), Duration::from_secs(5));
            }
            let samples = results.samples.entry((system, Load::GrpcPut)).or_default();
            samples.push(measure(&tools, &running, Load::GrpcPut, args)?);
        }
    }
    Ok(results.headlines(args, &copies))
}

/// Starts a system, runs every load on it, kills it.
fn session(
    programs: &Programs,
    tools: &Tools,
    system: System,
    args: &BenchArgs,
    results: &mut Results,
) -> Result<()> {
    let running = programs.start(system)?;
    let needs_keys = |rows: &Rows| {
        !matches!(rows, Rows::Collections | Rows::Memory | Rows::Scale | Rows::Copies | Rows::Large)
    };
    if args.rows.is_empty() || args.rows.iter().any(needs_keys) {
        fill(programs, &running)?;
    }
    if let Some(encrypted) = &running.encrypted {
        results.ciphers.insert(encrypted.cipher()?);
        ensure!(
            results.ciphers.len() == 1,
            "the systems negotiated different TLS ciphers: {:?}",
            results.ciphers
        );
    }
    if system == System::Kontiki3 {
        results.promises.measure(programs, &running, args)?;
    }
    let mut has_read_leases = false;
    for load in Load::of(system).into_iter().filter(|it| args.wants(it.rows())) {
        if load.uses_read_leases(system) && !has_read_leases {
            grant_read_leases(programs, &running)?;
            has_read_leases = true;
        }
        let samples = results.samples.entry((system, load)).or_default();
        samples.push(measure(tools, &running, load, args)?);
    }
    Ok(())
}

/// Writes all keys, except to etcd, which is faster without them.
fn fill(programs: &Programs, running: &Running) -> Result<()> {
    if running.system != System::Etcd3 {
        programs.fill_random(running, KEYS, VALUE_BYTES)?;
        wait_until_idle(&running.pids());
    }
    Ok(())
}

/// Sets the policy `everywhere`, and waits until every node has a read lease.
fn grant_read_leases(programs: &Programs, running: &Running) -> Result<()> {
    programs.client(running, &["cluster", "lease", "set", "everywhere"])?;
    wait_until("the read leases", || {
        let status = programs.kontiki_status(&running.nodes)?;
        let nodes = status["nodes"].as_array().context("a status lists the nodes")?;
        Ok(nodes.iter().all(|node| node["has_lease"] == true))
    })
}

fn measure(tools: &Tools, running: &Running, load: Load, args: &BenchArgs) -> Result<Sample> {
    let seconds = args.seconds_or(SECONDS);
    let sample = match load {
        Load::Collection(work) => work.measure(tools, running, args.quick)?,
        Load::Resp(test, route) => test.measure(tools, running, route, seconds)?,
        _ => {
            let words = format!("{} --seconds {seconds}", loader_words(running, load)?);
            tools.load(&running.pids(), &words)?
        }
    };
    eprintln!(
        "  {load:?}: {:.0}/s, p50 {:.0} us, p99 {:.0} us, {:.2} us CPU",
        sample.per_second, sample.p50_us, sample.p99_us, sample.cpu_us
    );
    Ok(sample)
}

fn loader_words(running: &Running, load: Load) -> Result<String> {
    let data = format!("--keys {KEYS} --value-bytes {VALUE_BYTES}");
    if load == Load::Pairs {
        let port = running.resp_port.context("the system speaks RESP")?;
        return Ok(format!("pairs --endpoint 127.0.0.1:{port} {data}"));
    }
    let system = match (running.system, load) {
        (System::Etcd3, _) => "etcd",
        (_, Load::GrpcBatch) => "kontiki-batch",
        (_, Load::GrpcPipeline | Load::TransactionPipeline) => "kontiki-pipeline",
        (_, Load::GrpcSharedPipeline) => "kontiki-shared-pipeline",
        _ => "kontiki",
    };
    let grpc = running.grpc.as_deref().context("the system speaks gRPC")?;
    let what = match load {
        Load::Lock => return Ok(format!("locks --system {system} --endpoint {grpc}")),
        Load::Transaction | Load::TransactionPipeline => "txn",
        _ => "put",
    };
    Ok(format!(
        "{what} --system {system} --endpoints {grpc} --clients {GRPC_CLIENTS} \
         --connections {GRPC_CONNECTIONS} {data}"
    ))
}
