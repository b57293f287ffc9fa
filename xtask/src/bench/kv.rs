//! The database beside Redis, Valkey and etcd.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum;

use crate::bench::BenchArgs;
use crate::bench::measure::{RedisLoad, Sample, Tools};
use crate::bench::process::resident_bytes;
use crate::bench::report::{Row, Table};
use crate::bench::restart;
use crate::bench::systems::{Programs, Running, System};
use crate::sh;

mod collections;
mod promises;
mod table;

use collections::Work;
use promises::Promises;

const KEYS: u64 = 1_000_000;
const VALUE_BYTES: u32 = 64;
const CLIENTS: u32 = 50;
const PIPELINE: u32 = 16;
const GRPC_CLIENTS: u32 = 256;
/// Both Kontiki and etcd do most with few connections.
const GRPC_CONNECTIONS: u32 = 4;

/// Rows that are measured together.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
pub(crate) enum Rows {
    /// SET and GET beside Redis, also over TLS.
    Redis,
    /// Puts through gRPC beside etcd.
    Puts,
    /// Transactions beside etcd.
    Transactions,
    /// A lock that is taken and freed, beside etcd.
    Locks,
    /// What it costs that a put can be repeated.
    Sessions,
    /// How far a watch of all keys lags.
    Watch,
    /// Backups, and writes meanwhile.
    Backup,
    /// Lists, sets, hashes, sorted sets, streams and a script, beside Valkey.
    Collections,
    /// The memory of small hashes and of a large sorted set, beside Valkey.
    Memory,
}

/// What is measured on a system.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
enum Load {
    Get,
    GetPipelined,
    Set,
    SetPipelined,
    /// Pipelined, over TLS.
    GetEncrypted,
    SetEncrypted,
    /// A write and a read of the same key by turns, on one connection.
    Pairs,
    GrpcPut,
    GrpcPipeline,
    GrpcBatch,
    /// Three keys are compared and put.
    Transaction,
    TransactionPipeline,
    /// A lock is taken and freed, one client after the other.
    Lock,
    Collection(Work),
}

impl Load {
    const RESP: [Self; 5] = [
        Self::Get,
        Self::GetPipelined,
        Self::Set,
        Self::SetPipelined,
        Self::Pairs,
    ];

    const ENCRYPTED: [Self; 2] = [Self::GetEncrypted, Self::SetEncrypted];

    const GRPC: [Self; 3] = [Self::GrpcPut, Self::GrpcPipeline, Self::GrpcBatch];

    const PROMISED: [Self; 3] = [Self::Transaction, Self::TransactionPipeline, Self::Lock];

    fn of(system: System) -> Vec<Self> {
        let mut loads = match system {
            System::Redis => [&Self::RESP[..], &Self::ENCRYPTED].concat(),
            System::Valkey => Vec::new(),
            System::Etcd3 => vec![Self::GrpcPut, Self::Transaction, Self::Lock],
            System::Kontiki1 => [&Self::RESP[..], &Self::ENCRYPTED].concat(),
            System::Kontiki3 => [&Self::RESP[..], &Self::GRPC, &Self::PROMISED].concat(),
        };
        loads.extend(Work::of(system).into_iter().map(Self::Collection));
        loads
    }

    const fn rows(self) -> Rows {
        match self {
            Self::Get
            | Self::GetPipelined
            | Self::Set
            | Self::SetPipelined
            | Self::GetEncrypted
            | Self::SetEncrypted
            | Self::Pairs => Rows::Redis,
            Self::GrpcPut | Self::GrpcPipeline | Self::GrpcBatch => Rows::Puts,
            Self::Transaction | Self::TransactionPipeline => Rows::Transactions,
            Self::Lock => Rows::Locks,
            Self::Collection(_) => Rows::Collections,
        }
    }

    /// About five seconds of work for Redis.
    fn redis(self, quick: bool) -> Option<RedisLoad> {
        let (command, pipeline, requests) = match self {
            Self::Get => ("get", 1, 400_000),
            Self::GetPipelined | Self::GetEncrypted => ("get", PIPELINE, 2_500_000),
            Self::Set => ("set", 1, 200_000),
            Self::SetPipelined | Self::SetEncrypted => ("set", PIPELINE, 1_500_000),
            _ => return None,
        };
        let requests = if quick { requests / 5 } else { requests };
        let (clients, keys, value_bytes) = (CLIENTS, KEYS, VALUE_BYTES);
        Some(RedisLoad {
            command,
            clients,
            pipeline,
            requests,
            keys,
            value_bytes,
        })
    }
}

/// Everything that was measured.
#[derive(Debug, Default)]
struct Results {
    samples: BTreeMap<(System, Load), Vec<Sample>>,
    memory: BTreeMap<System, u64>,
    restart_seconds: Option<f64>,
    restart_log_bytes: u64,
    /// What was spoken over TLS: the same with all systems, or nothing is compared.
    ciphers: BTreeSet<String>,
    promises: Promises,
}

fn wants(args: &BenchArgs, rows: Rows) -> bool {
    args.rows.is_empty() || args.rows.contains(&rows)
}

/// Returns true if a system has wanted rows that are measured in every round.
fn has_rounds(args: &BenchArgs, system: System) -> bool {
    let loads = Load::of(system).into_iter().map(Load::rows);
    let extra = [Rows::Sessions, Rows::Watch, Rows::Backup].into_iter();
    let extra = extra.filter(|_| system == System::Kontiki3);
    loads.chain(extra).any(|rows| wants(args, rows))
}

/// The tables that were measured as a whole. Others are only shown.
pub(crate) fn run(args: &BenchArgs) -> Result<Vec<Table>> {
    let is_runnable = |binary: &PathBuf| sh::have(&binary.display().to_string(), &["--version"]);
    ensure!(
        args.baseline.as_ref().is_none_or(is_runnable),
        "--baseline must name a kontiki binary"
    );
    let programs = Programs::build()?;
    let chosen = |system: &System| {
        let has_memory = matches!(system, System::Kontiki1 | System::Valkey);
        (args.only.is_empty() || args.only.contains(system))
            && (has_rounds(args, *system) || has_memory && wants(args, Rows::Memory))
    };
    let mut systems: Vec<System> = System::ALL.into_iter().filter(chosen).collect();
    let wanted = systems.len();
    systems.retain(|system| system.is_available());
    let everybody = args.only.is_empty() && systems.len() == wanted;
    let mut results = rounds(&programs, &systems, args)?;
    if systems.contains(&System::Kontiki3) && !args.no_restart && wants(args, Rows::Redis) {
        // A failure here must not cost the figures that took minutes.
        match restart::run(&programs, args.quick) {
            Ok(restarted) => {
                results.restart_seconds = Some(restarted.seconds);
                results.restart_log_bytes = restarted.log_bytes;
            }
            Err(error) => eprintln!("warning: no row for the restart: {error:#}"),
        }
    }
    let memory = match wants(args, Rows::Memory) {
        true => collections::memory(&programs, &systems, args)?,
        false => Table::default(),
    };
    let mut tables = Vec::new();
    for (table, rows, everything) in [
        (
            table::table(args, &results),
            &table::ROWS[..],
            everybody && !args.no_restart,
        ),
        (
            promises::table(args, &results),
            &promises::ROWS[..],
            everybody,
        ),
        (
            collections::table(args, &results),
            &[Rows::Collections],
            everybody,
        ),
        (memory, &[Rows::Memory], everybody),
    ] {
        if everything && rows.iter().all(|rows| wants(args, *rows)) {
            tables.push(table);
        } else if !table.rows.is_empty() {
            print!("{}", table.markdown());
            eprintln!("not written: only some of this section's rows were measured");
        }
    }
    Ok(tables)
}

/// Measures the systems in turn. Prints the comparison with the baseline, if there is one.
fn rounds(programs: &Programs, systems: &[System], args: &BenchArgs) -> Result<Results> {
    let tools = Tools::new(programs.loader.clone());
    let baseline = args.baseline.clone().map(|kontiki| Programs {
        kontiki,
        ..programs.clone()
    });
    let (mut results, mut of_baseline) = (Results::default(), Results::default());
    for round in 1..=args.rounds {
        for &system in systems.iter().filter(|it| has_rounds(args, **it)) {
            let mut turns = vec![("", programs, &mut results)];
            if let (Some(baseline), System::Kontiki1 | System::Kontiki3) = (&baseline, system) {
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
    use Load::{GetPipelined, GrpcPut, SetPipelined};

    let programs = Programs::build()?;
    let tools = Tools::new(programs.loader.clone());
    let mut systems = vec![
        (System::Redis, &[GetPipelined, SetPipelined][..]),
        (System::Kontiki3, &[GetPipelined, SetPipelined, GrpcPut]),
        (System::Kontiki1, &[SetPipelined]),
        (System::Etcd3, &[GrpcPut]),
    ];
    systems.retain(|(system, _)| system.is_available());
    let mut results = Results::default();
    for _ in 0..args.rounds {
        for &(system, loads) in &systems {
            let running = programs.start(system).context(system.name())?;
            if system != System::Etcd3 {
                fill(&programs, &running)?;
            }
            for &load in loads {
                let sample = measure(&tools, &running, load, args.quick)?;
                eprintln!("  {}, {load:?}: {:.0}/s", system.name(), sample.per_second);
                let samples = results.samples.entry((system, load)).or_default();
                samples.push(sample);
            }
        }
    }
    Ok(table::table(args, &results).rows)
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
    let first = !results.memory.contains_key(&system);
    let has_memory = wants(args, Rows::Redis) || wants(args, Rows::Puts);
    let needs_keys = |rows: &Rows| !matches!(rows, Rows::Collections | Rows::Memory);
    let needs_keys = args.rows.is_empty() || args.rows.iter().any(needs_keys);
    if system != System::Etcd3 && needs_keys {
        fill(programs, &running)?;
        if has_memory {
            results
                .memory
                .entry(system)
                .or_insert_with(|| resident_bytes(&running.pids()));
        }
    }
    if let Some(encrypted) = &running.encrypted {
        results.ciphers.insert(encrypted.cipher()?);
        ensure!(
            results.ciphers.len() == 1,
            "systems speak TLS in other ways: {:?}",
            results.ciphers
        );
    }
    if system == System::Kontiki3 {
        results.promises.measure(programs, &running, args)?;
    }
    let loads = Load::of(system).into_iter();
    for load in loads.filter(|load| wants(args, load.rows())) {
        let sample = measure(tools, &running, load, args.quick)?;
        eprintln!(
            "  {load:?}: {:.0}/s, p50 {:.0} us, p99 {:.0} us, {:.2} us CPU, {} fsyncs/op",
            sample.per_second,
            sample.p50_us,
            sample.p99_us,
            sample.cpu_us,
            sample
                .fsyncs
                .map_or_else(|| "?".to_owned(), |fsyncs| format!("{fsyncs:.4}")),
        );
        results
            .samples
            .entry((system, load))
            .or_default()
            .push(sample);
    }
    if system == System::Etcd3 && first && has_memory {
        // Once, as it takes a while, and anew: etcd is faster without a million keys, and what was measured
        // has left its history.
        drop(running);
        let running = programs.start(system)?;
        fill(programs, &running)?;
        results
            .memory
            .insert(system, resident_bytes(&running.pids()));
    }
    Ok(())
}

fn fill(programs: &Programs, running: &Running) -> Result<()> {
    let keys = KEYS.to_string();
    match (running.resp_port, &running.grpc) {
        (Some(port), _) => {
            let endpoint = format!("127.0.0.1:{port}");
            programs.fill(&["--system", "resp", "--endpoint", &endpoint, "--keys", &keys])
        }
        (None, Some(grpc)) => {
            programs.fill(&["--system", "etcd", "--endpoint", grpc, "--keys", &keys])
        }
        (None, None) => bail!("the system has no listener"),
    }
}

fn measure(tools: &Tools, running: &Running, load: Load, quick: bool) -> Result<Sample> {
    if let Load::Collection(work) = load {
        return work.measure(tools, running, quick);
    }
    if let Some(redis) = load.redis(quick) {
        let pids = running.pids();
        if Load::ENCRYPTED.contains(&load) {
            let listener = running.encrypted.as_ref().context("it speaks TLS")?;
            return tools.redis_benchmark(&pids, listener.port, &redis, Some(&listener.authority));
        }
        let port = running.resp_port.context("the system speaks RESP")?;
        return tools.redis_benchmark(&pids, port, &redis, None);
    }
    let seconds = if quick { 2 } else { 8 };
    if load == Load::Pairs {
        let port = running.resp_port.context("the system speaks RESP")?;
        let words = format!(
            "pairs --endpoint 127.0.0.1:{port} --keys {KEYS} --value-bytes {VALUE_BYTES} \
             --seconds {seconds}"
        );
        return load_with(tools, running, &words);
    }
    let system = match (running.system, load) {
        (System::Etcd3, _) => "etcd",
        (_, Load::GrpcBatch) => "kontiki-batch",
        (_, Load::GrpcPipeline | Load::TransactionPipeline) => "kontiki-pipeline",
        _ => "kontiki",
    };
    let grpc = running.grpc.as_deref().context("the system speaks gRPC")?;
    if load == Load::Lock {
        let words = format!("locks --system {system} --endpoint {grpc} --seconds {seconds}");
        return load_with(tools, running, &words);
    }
    let what = match load {
        Load::Transaction | Load::TransactionPipeline => "txn",
        _ => "put",
    };
    let words = format!(
        "{what} --system {system} --endpoints {grpc} --clients {GRPC_CLIENTS} \
         --connections {GRPC_CONNECTIONS} --keys {KEYS} \
         --value-bytes {VALUE_BYTES} --seconds {seconds}"
    );
    load_with(tools, running, &words)
}

fn load_with(tools: &Tools, running: &Running, words: &str) -> Result<Sample> {
    let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
    tools.load(&running.pids(), &words)
}
