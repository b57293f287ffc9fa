//! The CPU time of every table job, from and to every format. `sweep.py` runs each system.

use std::path::Path;

use anyhow::Result;
use xtask::sh;

use crate::mapreduce::kontiki::Runner;
use crate::mapreduce::queries::RUN_FILE;
use crate::mapreduce::{Bench, Pace, System, median_of, python, rounds};
use crate::report::Row;

pub(super) const METHOD: &str = "\
The figures are the CPU seconds of the whole machine, so it must be idle. DuckDB is measured\n\
without starting Python. *flat* has a million rows of seven columns, *vectors* 20,000 rows with\n\
384 floats, and *nested* 300,000 rows with an object and a list. *copy* is a Python batch job.\n\
Kontiki's rows were compared with DuckDB's in every run.";

const FORMATS: [&str; 3] = ["parquet", "csv", "jsonl"];
/// The aims for the built-in jobs, as multiples of DuckDB's CPU time.
const RATIO_MAX: f64 = 2.5;
const MEAN_RATIO_MAX: f64 = 1.0;

/// A job, its table, and the formats of its input and output.
type Case = [&'static str; 4];

/// The batch jobs, each with its aim.
const COPIES: [(Case, f64); 2] =
    [(["copy", "flat", "parquet", "parquet"], 1.5), (["copy", "nested", "jsonl", "parquet"], 2.5)];

pub(super) fn rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    let packages = ["cloudpickle", "duckdb", "numpy", "pyarrow"].map(|it| (it, it));
    let (Some(python), Runner::Processes(program)) = (python::with(&packages)?, &bench.kontiki)
    else {
        eprintln!("skip: the sweep needs `kontiki mr` and Python");
        return Ok(Vec::new());
    };
    let script = sh::root().join("xtask/bench/src/mapreduce/sweep.py");
    let count = bench.args.table_rows.to_string();
    let directory = bench.dir.join(format!("sweep-{count}"));
    let run = &|system: &str, case: Case| {
        let mut arguments = vec![&*script, Path::new(system)];
        arguments.extend(case.map(Path::new));
        arguments.extend([&directory, Path::new(&count), program]);
        python::number(&python, RUN_FILE, &arguments)
    };
    let measure = |case @ [job, table, source, target]: Case, aim: f64| {
        let what = format!("{job} of {table}, {source} to {target}");
        let system =
            |name| System { name, pace: Pace::EveryRound, run: Box::new(move || run(name, case)) };
        let medians = rounds(&what, bench.args.rounds, ["Kontiki", "DuckDB"].map(system).into())?;
        let seconds = (median_of(&medians, "Kontiki"), median_of(&medians, "DuckDB"));
        anyhow::Ok(Row::at_most(&what, seconds, "DuckDB", "CPU s").with_ratio_at_most(aim))
    };
    let rows: Result<Vec<Row>> = cases().map(|case| measure(case, RATIO_MAX)).collect();
    let mut rows = rows?;
    let ratios: Vec<f64> = rows.iter().filter_map(|row| row.ratio).collect();
    let mean = (ratios.iter().map(|ratio| ratio.ln()).sum::<f64>() / ratios.len() as f64).exp();
    let mean = Row::at_most("geometric mean", (Some(mean), Some(1.0)), "DuckDB", "x DuckDB");
    rows.push(mean.with_ratio_at_most(MEAN_RATIO_MAX));
    for (case, aim) in COPIES {
        rows.push(measure(case, aim)?);
    }
    Ok(rows)
}

/// Every job keeps its table's format, and `convert` also changes it. CSV has no nested values.
fn cases() -> impl Iterator<Item = Case> {
    let mut cases = Vec::new();
    for table in ["flat", "vectors", "nested"] {
        let formats = FORMATS.into_iter().filter(|it| table == "flat" || *it != "csv");
        let jobs = ["groupby", "join", "sort", "top", "distinct"].into_iter();
        let jobs = jobs.filter(|it| table == "flat" || *it != "groupby");
        for source in formats.clone() {
            cases.extend(jobs.clone().map(|job| [job, table, source, source]));
            cases.extend(formats.clone().map(|target| ["convert", table, source, target]));
        }
    }
    cases.into_iter()
}
