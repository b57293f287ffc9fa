//! Time and peak memory of jobs at two input sizes.

use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::Result;

use crate::mapreduce::{Bench, data, python, sort, tables};
use crate::report::{Row, median};

pub(super) const METHOD: &str = "\
The jobs of [tables](#mapreduce-tables) and [sort](#mapreduce-sort), on their\n\
whole input and on a tenth of it, with a tenth of the customers. Memory is the\n\
peak resident size of the largest process.";

/// How many times larger the whole input is.
const FACTOR: u32 = 10;

/// Runs its arguments, and prints the peak memory of the largest process in MiB.
const PEAK_MEMORY: &str = r"
import resource, subprocess, sys
subprocess.run(sys.argv[1:], check=True)
unit = 1 << 20 if sys.platform == 'darwin' else 1 << 10
print(resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss / unit)
";

pub(super) fn rows(bench: &Bench<'_>) -> Result<Vec<Row>> {
    let Some(python) = bench.python_for("DuckDB", "duckdb")? else {
        eprintln!("skip: DuckDB generates the tables");
        return Ok(Vec::new());
    };
    let tenths: u64 = if bench.args.quick { 1 } else { 10 };
    let mut rows = Vec::new();
    for query in [&tables::GROUPBYS[1], &tables::JOIN] {
        let what = format!("{}, CSV", query.name);
        rows.extend(compare(bench, &python, &what, |factor| {
            let tables = tables::generate(bench, &python, 160_000 * tenths * factor)?;
            tables::command(bench, query, &tables.map(|it| it.with_extension("csv")))
        })?);
    }
    rows.extend(compare(bench, &python, "sort", |factor| {
        let input = data::records(&bench.dir, 100_000 * tenths * factor)?;
        sort::command(bench, &input)
    })?);
    Ok(rows)
}

/// The rows for time and memory. `command` is given the input's size as 1 or [`FACTOR`].
fn compare(
    bench: &Bench<'_>,
    python: &Path,
    what: &str,
    command: impl Fn(u64) -> Result<Command>,
) -> Result<[Row; 2]> {
    let (mut seconds, mut mib) = ([Vec::new(), Vec::new()], [Vec::new(), Vec::new()]);
    for _ in 0..bench.args.rounds {
        for (at, factor) in [FACTOR, 1].into_iter().enumerate() {
            let command = command(factor.into())?;
            let words = std::iter::once(command.get_program()).chain(command.get_args());
            let words: Vec<&Path> = words.map(Path::new).collect();
            let started = Instant::now();
            mib[at].push(python::number(python, PEAK_MEMORY, &words)?);
            seconds[at].push(started.elapsed().as_secs_f64());
        }
    }
    let row = |figure: &str, unit: &str, [whole, tenth]: [Vec<f64>; 2]| {
        let (what, pair) = (format!("{what}: {figure}"), (median(whole), median(tenth)));
        let row = Row::at_most(&what, pair, "a tenth of the input", unit);
        Row {
            aim: format!("<= {FACTOR}.0 x"),
            met: row.ratio.map(|ratio| ratio <= FACTOR.into()),
            ..row
        }
    };
    Ok([row("time", "s", seconds), row("memory", "MiB", mib)])
}
