//! k-means beside scikit-learn, faiss and Spark: the same points, initial centroids and iterations.
//!
//! The peers come from `PyPI` into a virtual environment under target/bench; without it their
//! rows are left out, with a message.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use xtask::sh;

use crate::mapreduce::python;
use crate::report::{Row, Table, median};
use crate::{BenchArgs, build_kontiki, directory, version_of};

mod sweep;

/// The peers' side of it.
const SCRIPT: &str = include_str!("kmeans_peers.py");
/// As pip names them, and as `import` does.
const PACKAGES: [(&str, &str); 3] =
    [("numpy", "numpy"), ("scikit-learn", "sklearn"), ("faiss-cpu", "faiss")];
/// Sums of squares in `f32` differ by this much between libraries.
const INERTIA_ERROR_MAX: f64 = 1e-4;

/// For the estimator: the shape, the kind of points, the rows, k, and the speed-up to reach.
type Fit = (&'static str, &'static str, u32, u32, f64);

const FITS: [Fit; 4] = [
    ("1 M x 32", "blobs", 1_000_000, 8, 3.0),
    ("1 M x 32", "blobs", 1_000_000, 100, 3.0),
    ("50,000 x 200,000", "sparse", 50_000, 8, 1.0),
    ("50,000 x 200,000", "sparse", 50_000, 50, 1.0),
];

const METHOD: &str = "\
    All systems use the same `f32` points and initial centroids, tolerance 0, and\n\
    two threads (two mapper processes for Kontiki). Inertia is compared in every\n\
    round and agrees to 1e-4.\n\
    \n\
    *Iterations*: for Kontiki, the master's mean time per iteration, including all\n\
    messages and the first iteration, which has no bounds. For the libraries,\n\
    (T(many) - T(2)) / (many - 2) from two fits in one warm process, which\n\
    excludes their validation and copies. *Whole command*: from input file to\n\
    results, including process startup or Python and its imports; Kontiki also\n\
    writes assignments and plots. *Fit*: the whole call of each estimator with its\n\
    defaults, seeding included, in one warm process; Kontiki's inertia is at most\n\
    1 % above scikit-learn's. The sparse points are the TF-IDF vectors of synthetic\n\
    documents: 150 words each, from Zipf distributions for 50 topics.\n\
    \n\
    The embeddings are synthetic: unit vectors around 5,000 overlapping topics,\n\
    with a power-law spectrum. On them and on uniform points the bounds prune almost\n\
    nothing, and [screening](../internals/kmeans.md#why-it-is-fast) sets the speed. It needs\n\
    AVX-512 VNNI; with AVX2, scores come from 16-bit integers, or from `f32` for small shapes.";

/// Points to cluster.
struct Shape {
    name: &'static str,
    rows: usize,
    dimension: usize,
    k: usize,
    /// The standard deviation of a blob in a box of side 20, or `uniform`, or `embeddings`.
    spread: &'static str,
    iterations: u32,
    /// How much faster than the faster library the iterations should be.
    aim: Option<f64>,
    /// Also the whole command, and Spark.
    whole: bool,
}

const SHAPES: [Shape; 5] = [
    Shape {
        name: "1 M x 16, k = 64, blobs",
        rows: 1_000_000,
        dimension: 16,
        k: 64,
        spread: "1",
        iterations: 20,
        aim: Some(2.0),
        whole: true,
    },
    Shape {
        name: "1 M x 16, k = 64, overlapping blobs",
        rows: 1_000_000,
        dimension: 16,
        k: 64,
        spread: "5",
        iterations: 20,
        aim: Some(2.0),
        whole: false,
    },
    Shape {
        name: "1 M x 32, k = 100, blobs",
        rows: 1_000_000,
        dimension: 32,
        k: 100,
        spread: "1",
        iterations: 10,
        aim: Some(1.8),
        whole: false,
    },
    Shape {
        name: "1 M x 32, k = 100, uniform (no structure)",
        rows: 1_000_000,
        dimension: 32,
        k: 100,
        spread: "uniform",
        iterations: 10,
        aim: Some(3.0),
        whole: false,
    },
    Shape {
        name: "100,000 x 768, k = 1,024, embeddings",
        rows: 100_000,
        dimension: 768,
        k: 1_024,
        spread: "embeddings",
        iterations: 6,
        aim: Some(2.0),
        whole: false,
    },
];

/// One system's figures for a shape, a value for each round.
#[derive(Default)]
struct Times {
    /// Seconds for an iteration.
    iteration: Vec<f64>,
    /// Seconds for the whole command.
    whole: Vec<f64>,
    whole_csv: Vec<f64>,
}

struct Bench {
    kontiki: PathBuf,
    python: Option<PathBuf>,
    place: PathBuf,
}

/// The rows of the summary.
pub(crate) fn headlines(args: &BenchArgs) -> Result<Vec<Row>> {
    let (bench, mut rows) = (Bench::new()?, Vec::new());
    ensure!(
        bench.python.is_some(),
        "peers are missing: numpy, scikit-learn and faiss-cpu could not be installed from PyPI"
    );
    for (at, shape) in SHAPES.iter().enumerate() {
        if args.needs(shape.name) {
            bench.shape(at, shape, args, &mut rows)?;
        }
    }
    Ok(rows)
}

fn has_vnni() -> bool {
    #[cfg(target_arch = "x86_64")]
    return is_x86_feature_detected!("avx512vnni");
    #[cfg(not(target_arch = "x86_64"))]
    false
}

pub(crate) fn run(args: &BenchArgs) -> Result<Vec<Table>> {
    let bench = Bench::new()?;
    let speeds = args.rows.is_empty().then(|| speeds(&bench, args));
    speeds.into_iter().chain([bench.sweep(args)]).collect()
}

fn speeds(bench: &Bench, args: &BenchArgs) -> Result<Table> {
    let mut rows = Vec::new();
    for (at, shape) in SHAPES.iter().enumerate() {
        if args.wants_shape(shape.name) {
            bench.shape(at, shape, args, &mut rows)?;
        }
    }
    for fit @ (shape, kind, _, k, _) in FITS {
        let what = format!("{shape}, k = {k}, {kind}: `KMeans().fit`");
        if args.wants_shape(&what) {
            rows.extend(bench.fit(&what, fit, args)?);
        }
    }
    let vnni = if has_vnni() { "has" } else { "lacks" };
    Ok(Table {
        name: "kmeans",
        title: "k-means",
        method: format!("{METHOD}\nThis CPU {vnni} VNNI.\n\nPeers: {}.", bench.versions()),
        rows,
        command: match args.shapes.join(",").as_str() {
            "" => format!("cargo xtask bench kmeans --rounds {}", args.rounds),
            some => {
                format!("cargo xtask bench kmeans --rounds {} --dry --shapes {some}", args.rounds)
            }
        },
    })
}

impl Bench {
    fn new() -> Result<Self> {
        let place = directory()?.join("kmeans");
        fs::create_dir_all(&place)?;
        fs::write(place.join("peers.py"), SCRIPT)?;
        Ok(Self { kontiki: build_kontiki()?, python: python::with(&PACKAGES)?, place })
    }

    fn shape(&self, at: usize, shape: &Shape, args: &BenchArgs, rows: &mut Vec<Row>) -> Result<()> {
        let divisor = if args.quick { 5 } else { 1 };
        let count = shape.rows / divisor;
        let file = |suffix: &str| {
            let name = format!("{at}-{count}-{suffix}");
            self.place.join(name).display().to_string()
        };
        let (points, csv, start) = (file("points.npy"), file("points.csv"), file("start.npy"));
        let Some(python) = &self.python else {
            eprintln!("  skipped {}: numpy makes its points", shape.name);
            return Ok(());
        };
        if !Path::new(&start).exists() {
            let numbers = [count, shape.dimension, shape.k].map(|number| number.to_string());
            let [count, dimension, k] = &numbers;
            let text = if shape.whole { "csv" } else { "-" };
            let words = ["make", &points, &start, count, dimension, k, shape.spread, text];
            self.peer(python, &words)?;
        }
        let mut kontiki = Times::default();
        let mut peers = [Times::default(), Times::default()];
        for _ in 0..args.rounds {
            let (inertia, done) = self.kontiki(shape, &points, &start, &mut kontiki)?;
            for (name, times) in ["faiss", "sklearn"].into_iter().zip(&mut peers) {
                // As many iterations as Kontiki ran: it may have converged early.
                let words = [name, &points, &start, &done.to_string()];
                let line = self.peer(python, &words)?;
                let other = number(&line, "inertia")?;
                let error = (inertia / other - 1.0).abs();
                ensure!(error < INERTIA_ERROR_MAX, "{name}: inertia {other}, ours {inertia}");
                times.iteration.push(number(&line, "marginal")?);
                if shape.whole {
                    let words = [&format!("{name}-whole"), words[1], words[2], words[3]];
                    let begun = Instant::now();
                    self.peer(python, &words)?;
                    times.whole.push(begun.elapsed().as_secs_f64());
                }
            }
            if shape.whole {
                let mut ignored = Times::default();
                self.kontiki(shape, &csv, &start, &mut ignored)?;
                kontiki.whole_csv.append(&mut ignored.whole);
            }
        }
        add_rows(shape, &kontiki, &peers, rows);
        if shape.whole && !args.quick {
            rows.extend(self.spark(shape, &csv, &kontiki)?);
        }
        Ok(())
    }

    fn spark(&self, shape: &Shape, csv: &str, kontiki: &Times) -> Result<Option<Row>> {
        let Some(python) = python::with(&[("pyspark", "pyspark")])? else {
            return Ok(None);
        };
        let line = self.peer(&python, &["spark", csv, &shape.k.to_string(), "6"]);
        let Ok(line) = line.inspect_err(|error| eprintln!("  skipped Spark: {error:#}")) else {
            return Ok(None);
        };
        let rates = (rate(&kontiki.iteration), rate(&[number(&line, "marginal")?]));
        let what = format!("{}: iterations", shape.name);
        Ok(Some(Row {
            unit: "iterations/s".to_owned(),
            ..Row::at_least(&what, rates, "Spark MLlib", 20.0)
        }))
    }

    /// Times the Python package's estimator beside scikit-learn's.
    fn fit(
        &self,
        what: &str,
        (_, kind, rows, k, aim): Fit,
        args: &BenchArgs,
    ) -> Result<Option<Row>> {
        let Some(python) = python::with(&[PACKAGES[1], ("cloudpickle", "cloudpickle")])? else {
            return Ok(None);
        };
        let rows = (rows / if args.quick { 5 } else { 1 }).to_string();
        let paths = [&self.kontiki, &sh::root().join("python")];
        let [binary, package] = paths.map(|path| path.display().to_string());
        let (k, rounds) = (k.to_string(), args.rounds.to_string());
        let line = self.peer(&python, &["fit", &binary, &package, kind, &rows, &k, &rounds])?;
        let (ours, theirs) = (&line["kontiki"], &line["sklearn"]);
        ensure!(
            number(ours, "inertia")? <= 1.01 * number(theirs, "inertia")?,
            "{what}: Kontiki's clusters are worse: {line}"
        );
        let rates = (rate(&[number(ours, "seconds")?]), rate(&[number(theirs, "seconds")?]));
        Ok(Some(Row {
            unit: "runs/s".to_owned(),
            ..Row::at_least(what, rates, "scikit-learn", aim)
        }))
    }

    /// Runs the command; answers with the inertia and how many iterations there were.
    fn kontiki(
        &self,
        shape: &Shape,
        points: &str,
        start: &str,
        times: &mut Times,
    ) -> Result<(f64, u64)> {
        let output = self.place.join("out");
        let numbers = [shape.k.to_string(), shape.iterations.to_string()];
        let [k, iterations] = &numbers;
        let mut command = Command::new(&self.kontiki);
        command.args(["kmeans", "run", "--input", points, "--init", start, "-k", k]);
        command.args(["--max-iterations", iterations, "--tolerance", "0"]);
        command.args(["--mappers", "2", "--reducers", "1", "--output"]).arg(&output);
        let begun = Instant::now();
        let ended = command.output()?;
        times.whole.push(begun.elapsed().as_secs_f64());
        ensure!(ended.status.success(), "{}", String::from_utf8_lossy(&ended.stderr));
        let summary: Value =
            serde_json::from_str(&fs::read_to_string(output.join("summary.json"))?)?;
        let done = summary["iterations"].as_u64().context("no iterations")?;
        let milliseconds = number(&summary, "milliseconds_iterating")?;
        times.iteration.push(milliseconds / 1e3 / done as f64);
        eprintln!("  kontiki, {}: {done} iterations in {milliseconds:.0} ms", shape.name);
        Ok((number(&summary, "inertia")?, done))
    }

    /// Runs the script of the peers.
    fn peer(&self, python: &Path, words: &[&str]) -> Result<Value> {
        let output = Command::new(python)
            .arg(self.place.join("peers.py"))
            .args(words)
            .env("OMP_NUM_THREADS", "2")
            .env("OPENBLAS_NUM_THREADS", "2")
            .output()?;
        let stderr = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{}: {stderr}", words[0]);
        let text = String::from_utf8(output.stdout)?;
        eprintln!("  {}: {}", words[0], text.trim());
        let last = text.lines().last().context("no answer")?;
        Ok(serde_json::from_str(last)?)
    }

    fn versions(&self) -> String {
        let Some(python) = &self.python else {
            return "none".to_owned();
        };
        let script = "from importlib.metadata import version as v; \
                      print(', '.join(f'{n} {v(n)}' for n in ['scikit-learn', 'faiss-cpu']))";
        version_of(&python.display().to_string(), &["-c", script])
    }
}

fn number(line: &Value, key: &str) -> Result<f64> {
    line[key].as_f64().with_context(|| format!("no {key} in {line}"))
}

/// So many a second.
fn rate(seconds: &[f64]) -> Option<f64> {
    median(seconds.to_vec()).map(|seconds| 1.0 / seconds)
}

fn add_rows(shape: &Shape, kontiki: &Times, peers: &[Times; 2], rows: &mut Vec<Row>) {
    for (name, times) in ["faiss", "scikit-learn"].into_iter().zip(peers) {
        let what = format!("{}: iterations", shape.name);
        let pair = (rate(&kontiki.iteration), rate(&times.iteration));
        let row = Row::at_least(&what, pair, name, shape.aim.unwrap_or(1.0));
        rows.push(Row {
            unit: "iterations/s".to_owned(),
            ..if shape.aim.is_some() { row } else { row.reported() }
        });
        if !shape.whole {
            continue;
        }
        let what = format!("{}: whole command, .npy to results", shape.name);
        rows.push(Row {
            unit: "runs/s".to_owned(),
            ..Row::at_least(&what, (rate(&kontiki.whole), rate(&times.whole)), name, 3.0)
        });
    }
    if shape.whole {
        let what = format!("{}: whole command, CSV to results", shape.name);
        let row = Row::at_least(&what, (rate(&kontiki.whole_csv), None), "", 1.0);
        rows.push(Row { unit: "runs/s".to_owned(), ..row.reported() });
    }
}
