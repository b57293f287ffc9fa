//! Slow functions over a corpus: the guide's jobs for near-duplicates and embeddings beside their
//! peers, resuming, and a large input. `corpus.py` runs each system.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

use crate::mapreduce::kontiki::Runner;
use crate::mapreduce::{Bench, Pace, System, median_of, python, rounds};
use crate::report::Row;

pub(super) const MINHASH_METHOD: &str = "\
The guide's `minhash.py` and datatrove's four stages read and write Parquet. Both use 14 bands of\n\
8 hashes over shingles of five lowercase words, split at whitespace; datatrove's default tokenizer\n\
is slower. The generated documents have 100 to 700 words. A tenth are copies with up to 3 % of\n\
their words replaced, and recall is the share of those that were found. No other was dropped.";

pub(super) const EMBEDDING_METHOD: &str = "\
Every system calls the class of the guide's `topics.py`, `Xenova/all-MiniLM-L6-v2` in onnxruntime,\n\
on 32 documents of 128 tokens at a time, and writes Parquet. The bare loop is two processes that\n\
each take half of the files. The times include loading the model, and starting Kontiki but not\n\
Ray, which runs in a network namespace without usage reports. All vectors were compared.";

pub(super) const RESUME_METHOD: &str = "\
The mapper of the guide's `minhash.py` runs without a reducer (*map*) and with one (*shuffle*). The\n\
Python process that started the job gets SIGKILL after three quarters of the documents. The same\n\
call then runs with three workers. The output and its receipt were checked.";

pub(super) const CORPUS_METHOD: &str = "\
Each Parquet file has 1,000 documents of 2 kB. A Python batch job keeps a quarter of them, and\n\
writes them (*filter*) or partitions them by id for a reducer (*shuffle*). Each job runs once, with\n\
the default `--memory` of 256 MiB and `batch_bytes` of 64 MiB. Memory is the peak resident size of\n\
one process. Planning is the time from the call until the job starts.";

const MINHASH_DOCUMENTS: u64 = 40_000;
const EMBEDDED_DOCUMENTS: u64 = 2_400;
const RESUMED_DOCUMENTS: u64 = 10_000;
/// The slots of the job that is killed. Each may lose one task.
const SLOTS: f64 = 2.0;
/// The size of the unmeasured first run, which loads the libraries into the page cache.
const WARM_UP_DOCUMENTS: u64 = 80;
/// The percentage points by which two sets of hash functions may differ in recall.
const RECALL_MARGIN: f64 = 2.0;
const FILE_MB: u64 = 2;
/// The default of `--memory`, and the overhead that the manual states for each process.
const MEMORY_MIB: f64 = 256.0;
const OVERHEAD_MIB: f64 = 256.0;

const RAY: &str = "Ray Data";
/// Runs its arguments with nothing but a loopback interface.
const ISOLATED: [&str; 6] =
    ["--net", "--map-root-user", "sh", "-c", "ip link set lo up && exec \"$@\"", "sh"];

type Figures = BTreeMap<String, f64>;

/// One job of the script.
struct Job<'a> {
    bench: &'a Bench<'a>,
    name: &'static str,
    python: PathBuf,
    program: &'a PathBuf,
}

pub(super) fn minhash_rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    let peer = [
        ("datatrove", "datatrove"),
        ("orjson", "orjson"),
        ("regex", "regex"),
        ("tokenizers>=1", "tokenizers"),
        // datatrove hashes strings, which later versions refuse.
        ("xxhash<4", "xxhash; xxhash.xxh64_intdigest('')"),
    ];
    let Some(job) = Job::new(bench, "minhash", &peer)? else { return Ok(Vec::new()) };
    let (mut rows, figures) = job.compare("MinHash", MINHASH_DOCUMENTS, &[("datatrove", 2.0)])?;
    let recall = |system| figures.get(system).and_then(|it| it.get("recall").copied());
    let pair = (recall("Kontiki"), recall("datatrove"));
    let row = Row::at_least("MinHash: recall", pair, "datatrove", 1.0 - RECALL_MARGIN / 100.0);
    rows.push(Row { unit: "%".to_owned(), ..row });
    Ok(rows)
}

pub(super) fn embedding_rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    let model = [
        ("huggingface_hub", "huggingface_hub"),
        ("onnxruntime", "onnxruntime"),
        ("tokenizers>=1", "tokenizers"),
    ];
    let Some(job) = Job::new(bench, "embedding", &model)? else { return Ok(Vec::new()) };
    let mut peers = vec![("a bare loop", 0.95)];
    if !sh::have("unshare", &[&ISOLATED[..], &["true"]].concat()) {
        eprintln!("skip: Ray needs a network namespace, from unshare and ip");
    } else if python::with(&[("ray[data]", "ray.data")])?.is_some() {
        peers.push((RAY, 1.0));
    }
    Ok(job.compare("embedding", EMBEDDED_DOCUMENTS, &peers)?.0)
}

pub(super) fn resume_rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    let Some(job) = Job::new(bench, "resume", &[])? else { return Ok(Vec::new()) };
    job.run("generate", RESUMED_DOCUMENTS)?;
    let mut rows = Vec::new();
    for kind in ["map", "shuffle"] {
        let figures = job.run(kind, RESUMED_DOCUMENTS)?;
        let row = |what, name| figure_row(&format!("{kind}: {what}"), &figures, name, "");
        rows.push(row("map tasks", "tasks"));
        rows.push(row("tasks started before the kill", "started"));
        rows.push(row("tasks repeated", "repeated").with_at_most(SLOTS));
    }
    Ok(rows)
}

pub(super) fn corpus_rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    let Some(job) = Job::new(bench, "corpus", &[])? else { return Ok(Vec::new()) };
    let files = bench.args.corpus_mb.div_ceil(FILE_MB);
    job.run("generate", files)?;
    let mut rows = Vec::new();
    for kind in ["filter", "shuffle"] {
        let figures = job.run(kind, files)?;
        let row = |what: &str, name: &str, unit: &str| {
            figure_row(&format!("{kind}: {what}"), &figures, name, unit)
        };
        if rows.is_empty() {
            rows.push(figure_row(&format!("input in {files} files"), &figures, "input", "MB"));
        }
        rows.push(row("time", "seconds", "s"));
        rows.push(row("planning", "planning", "s").with_at_most(10.0));
        rows.push(row("read by the coordinator", "read", "MB"));
        for process in ["coordinator", "worker", "Python"] {
            let memory = row(&format!("memory of a {process} process"), process, "MiB");
            rows.push(memory.with_at_most(MEMORY_MIB + OVERHEAD_MIB));
        }
    }
    Ok(rows)
}

/// A row that reports one of the script's figures.
fn figure_row(what: &str, figures: &Figures, name: &str, unit: &str) -> Row {
    Row::at_most(what, (figures.get(name).copied(), None), "", unit).reported()
}

impl<'a> Job<'a> {
    fn new(
        bench: &'a Bench<'a>,
        name: &'static str,
        packages: &[(&str, &str)],
    ) -> Result<Option<Self>> {
        let common = ["cloudpickle", "numpy", "pyarrow"].map(|it| (it, it));
        let python = python::with(&[&common[..], packages].concat())?;
        let (Some(python), Runner::Processes(program)) = (python, &bench.kontiki) else {
            eprintln!("skip: {name} needs `kontiki mr` and Python");
            return Ok(None);
        };
        Ok(Some(Self { bench, name, python, program }))
    }

    /// A row of documents per second for each peer and aim, and each system's last figures.
    fn compare(
        &self,
        what: &str,
        usual: u64,
        peers: &[(&'static str, f64)],
    ) -> Result<(Vec<Row>, BTreeMap<&'static str, Figures>)> {
        let args = self.bench.args;
        let documents = args.documents.unwrap_or(if args.quick { usual / 10 } else { usual });
        for size in [WARM_UP_DOCUMENTS, documents] {
            self.run("generate", size)?;
        }
        let last = RefCell::new(BTreeMap::new());
        let names = ["Kontiki"].into_iter().chain(peers.iter().map(|(name, _)| *name));
        let systems = names.map(|name| {
            let last = &last;
            let run = move || {
                let is_warm = last.borrow().contains_key(name);
                let figures =
                    self.run(name, if is_warm { documents } else { WARM_UP_DOCUMENTS })?;
                let seconds = figures.get("seconds").copied().context("the script gave no time");
                last.borrow_mut().insert(name, figures);
                seconds
            };
            System { name, pace: Pace::EveryRound, run: Box::new(run) }
        });
        let medians = rounds(what, args.rounds, systems.collect())?;
        let rate = |name| median_of(&medians, name).map(|seconds| documents as f64 / seconds);
        let what = format!("{what}, {documents} documents");
        let row = |&(peer, aim): &(&'static str, f64)| Row {
            unit: "documents/s".to_owned(),
            ..Row::at_least(&what, (rate("Kontiki"), rate(peer)), peer, aim)
        };
        Ok((peers.iter().map(row).collect(), last.into_inner()))
    }

    fn run(&self, system: &str, size: u64) -> Result<Figures> {
        let mut command = Command::new(&self.python);
        if system == RAY {
            command = Command::new("unshare");
            command.args(ISOLATED).arg(&self.python).env("RAY_USAGE_STATS_ENABLED", "0");
        }
        command.arg(sh::root().join("xtask/bench/src/mapreduce/corpus.py"));
        command.args([self.name, system]).arg(self.bench.dir.join(format!("{}-{size}", self.name)));
        let output = command.arg(size.to_string()).arg(self.program).output()?;
        let [text, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
        ensure!(output.status.success(), "{}, {system}: {text}{errors}", self.name);
        serde_json::from_str(text.lines().last().unwrap_or_default()).context(text.into_owned())
    }
}
