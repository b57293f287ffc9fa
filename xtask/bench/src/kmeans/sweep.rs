//! The sweep: CPU time over a range of k and dimensions, and of the estimator's methods. Its script
//! has the shapes and does the measuring.

use std::fs;
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use xtask::sh;

use super::{Bench, PACKAGES, number};
use crate::BenchArgs;
use crate::mapreduce::python;
use crate::report::{Row, Table};
use crate::rows::Rows;

const SCRIPT: &str = include_str!("../kmeans_sweep.py");
/// The targets for `kmeans run`, relative to the faster peer: of the geometric mean, and of a row.
const MEAN_RATIO_MAX: f64 = 0.5;
const RATIO_MAX: f64 = 1.2;
/// How much faster than a Python program with scikit-learn the whole command should be.
const COMMAND_SPEEDUP_MIN: f64 = 3.0;

const METHOD: &str = "\
    The figures are the CPU time of all processes. The peers have one thread, so that none\n\
    spins, and every system is limited to AVX2.\n\
    *Run* compares the whole `kmeans run` (two mappers, up to 20 iterations, all result\n\
    files) with the faster of scikit-learn and faiss, which load the same file, run as\n\
    many iterations and label the points in a warm process. *Estimator* compares calls\n\
    on `f32` arrays. *Command* also counts the peer's interpreter and imports.";

impl Bench {
    pub(super) fn sweep(&self, args: &BenchArgs) -> Result<Table> {
        Ok(Table {
            name: "kmeans-shapes",
            title: "k-means: every shape, with AVX2",
            method: format!("{METHOD}\n\nPeers: {}.", self.versions()),
            rows: self.measure_sweep(args)?,
            command: args.command(&[Rows::Shapes]),
        })
    }

    /// Measures the rows that `--shapes` selects.
    fn measure_sweep(&self, args: &BenchArgs) -> Result<Vec<Row>> {
        let [numpy, sklearn, faiss] = PACKAGES;
        let packages = [numpy, sklearn, faiss, ("cloudpickle", "cloudpickle")];
        let Some(python) = python::with(&packages)? else {
            return Ok(Vec::new());
        };
        let script = self.place.join("sweep.py");
        fs::write(&script, SCRIPT)?;
        let output = Command::new(python)
            .args([&script, &self.kontiki, &sh::root().join("python")])
            .arg(args.rounds.to_string())
            .arg(if args.quick { "5" } else { "1" })
            .args(&args.shapes)
            .stderr(Stdio::inherit())
            .output()?;
        ensure!(output.status.success(), "the sweep ended with {}", output.status);
        rows(&String::from_utf8(output.stdout)?)
    }
}

/// The rows for the script's lines, then the geometric mean of those of `kmeans run`.
fn rows(lines: &str) -> Result<Vec<Row>> {
    let (mut rows, mut logarithms) = (Vec::new(), Vec::new());
    for line in lines.lines() {
        let line: Value = serde_json::from_str(line)?;
        let text = |key: &str| line[key].as_str().with_context(|| format!("no {key} in {line}"));
        let (what, peer) = (text("what")?, text("peer_name")?);
        let (ours, theirs) = (number(&line, "kontiki")?, number(&line, "peer")?);
        let row = Row::at_most(what, (Some(1e3 * ours), Some(1e3 * theirs)), peer, "ms");
        rows.push(match text("group")? {
            "run" => {
                logarithms.push((ours / theirs).ln());
                row.with_ratio_at_most(RATIO_MAX)
            }
            "command" => {
                let rates = (Some(ours.recip()), Some(theirs.recip()));
                let row = Row::at_least(what, rates, peer, COMMAND_SPEEDUP_MIN);
                Row { unit: "runs/CPU s".to_owned(), ..row }
            }
            _ => row,
        });
    }
    if !logarithms.is_empty() {
        let mean = (logarithms.iter().sum::<f64>() / logarithms.len() as f64).exp();
        let pair = (Some(mean), Some(1.0));
        let row = Row::at_most("run: geometric mean", pair, "the faster peer", "x peer");
        rows.push(row.with_ratio_at_most(MEAN_RATIO_MAX));
    }
    Ok(rows)
}
