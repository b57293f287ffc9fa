//! TPC-H as batch jobs, and built-in jobs on the same Parquet files. `queries.py` runs each system.

use std::path::Path;

use anyhow::Result;
use xtask::sh;

use crate::mapreduce::kontiki::Runner;
use crate::mapreduce::{Bench, Pace, System, median_of, python, rounds};
use crate::report::Row;

pub(super) const TPCH_METHOD: &str = "\
*TPC-H*: the batch jobs of the guide on Parquet from `tpchgen-cli`. Kontiki and Spark\n\
have first run a job of ten rows; a *first job* also waits for Kontiki's fork server to import\n\
its libraries. Decimals equal DuckDB's in every run.";

pub(super) const PARQUET_METHOD: &str = "\
*top*: the ten largest orders. *join, then groupby*: orders by their customer's\n\
segment. *groupby*: a count and a sum of decimals, on 5 million rows per unit of scale.";

pub(super) const RUN_FILE: &str =
    "import runpy, sys; sys.argv.pop(0); runpy.run_path(sys.argv[0], run_name='__main__')";

/// Its name in the script and in the table, and the aim as a multiple of DuckDB's speed.
type Query = (&'static str, &'static str, f64);

const TPCH: [Query; 3] =
    [("q1", "TPC-H Q1", 0.4), ("q3", "TPC-H Q3", 0.4), ("q6", "TPC-H Q6", 0.4)];

const BUILT_IN: [Query; 5] = [
    ("top", "top", 0.3),
    ("join", "join, then groupby", 0.3),
    ("g100", "groupby, 100 groups", 0.7),
    ("g50000", "groupby, 50,000 groups", 0.7),
    ("g1000000", "groupby, a million groups", 0.7),
];

pub(super) fn tpch_rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    let mut systems = vec!["Kontiki", "DuckDB", "first", "killed"];
    systems.extend(bench.python_for("Spark", "pyspark")?.map(|_| "Spark"));
    let mut all = rows(bench, &TPCH, "1", &systems)?;
    if !bench.args.quick {
        all.extend(rows(bench, &TPCH, "10", &systems)?);
    }
    Ok(all)
}

pub(super) fn parquet_rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    rows(bench, &BUILT_IN, if bench.args.quick { "1" } else { "10" }, &["Kontiki", "DuckDB"])
}

fn rows(
    bench: &Bench<'_>,
    queries: &[Query],
    scale: &str,
    systems: &[&'static str],
) -> Result<Vec<Row>> {
    let mut packages = ["cloudpickle", "duckdb", "numpy", "pyarrow"].map(|it| (it, it)).to_vec();
    // The generator is a program without a module.
    packages.push(("tpchgen-cli>=4", "importlib.metadata as it; it.version('tpchgen-cli')"));
    let (Some(python), Runner::Processes(program)) = (python::with(&packages)?, &bench.kontiki)
    else {
        eprintln!("skip: these queries need `kontiki mr` and Python");
        return Ok(Vec::new());
    };
    let script = sh::root().join("xtask/bench/src/mapreduce/queries.py");
    let directory = bench.dir.join(format!("tpch-{scale}"));
    let run = &|system: &str, query: &str| {
        let [system, query, scale] = [system, query, scale].map(Path::new);
        python::number(&python, RUN_FILE, &[&script, system, query, &directory, scale, program])
    };
    run("generate", "")?;
    let mut rows = Vec::new();
    for &(query, name, aim) in queries {
        let what = format!("{name}, scale {scale}");
        let systems = systems.iter().map(|&name| System {
            name,
            pace: if matches!(name, "first" | "killed") { Pace::Once } else { Pace::of(name) },
            run: Box::new(move || run(name, query)),
        });
        let medians = rounds(&what, bench.args.rounds, systems.collect())?;
        for (ours, note, peer, aim) in [
            ("Kontiki", "", "DuckDB", aim),
            ("Kontiki", "", "Spark", 3.0),
            ("first", ", first job", "DuckDB", aim),
            ("killed", ", a worker killed", "DuckDB", aim),
        ] {
            let rate = |name| median_of(&medians, name).map(|seconds| 60.0 / seconds);
            if let rates @ (Some(_), Some(_)) = (rate(ours), rate(peer)) {
                let what = format!("{what}{note}");
                rows.push(Row {
                    unit: "queries/min".to_owned(),
                    ..Row::at_least(&what, rates, peer, aim)
                });
            }
        }
    }
    Ok(rows)
}
