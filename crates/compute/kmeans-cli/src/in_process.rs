//! `kmeans in-process`: the engine behind the Python package's `KMeans.fit`.
//!
//! It is private to the package, which ships with this binary. Standard output is a line of JSON,
//! the centroids as little-endian `f64`, and the assignments as little-endian `u32`. With
//! `--sparse`, the input and the centroids are encoded as `kmeans::sparse` describes.

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use kmeans::local::fit_with_threads;
use kmeans::{Dataset, Distance, Init, Isa, Options, Preprocessing, Reading};

#[derive(Args, Clone, Debug)]
pub(super) struct InProcessArgs {
    /// The files of the points, in order.
    #[arg(required = true)]
    inputs: Vec<String>,
    /// Number of clusters.
    #[arg(long)]
    k: usize,
    /// Initial centroids.
    #[arg(long)]
    init: Init,
    /// Number of runs.
    #[arg(long)]
    n_init: u32,
    /// Maximum number of iterations.
    #[arg(long)]
    max_iterations: u32,
    /// Convergence threshold.
    #[arg(long)]
    tolerance: f64,
    /// Random seed.
    #[arg(long)]
    seed: u64,
    /// Number of threads.
    #[arg(long)]
    threads: usize,
    /// Use cosine distance.
    #[arg(long)]
    cosine: bool,
    /// The column of sample weights, from 1.
    #[arg(long)]
    weight_column: Option<String>,
    /// The input is one file with a sparse matrix, initial centroids and weights.
    #[arg(long)]
    sparse: bool,
}

pub(super) fn run(args: &InProcessArgs) -> Result<ExitCode> {
    // Only the interpreter can use the result, and a signal may end it without any cleanup.
    #[cfg(target_os = "linux")]
    rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    let distance = if args.cosine { Distance::Cosine } else { Distance::Euclidean };
    let options = Options {
        k: args.k,
        mappers: 1,
        max_iterations: args.max_iterations,
        tolerance: args.tolerance,
        seed: args.seed,
        init: args.init.clone(),
        restarts: args.n_init,
        ..Options::default()
    };
    let (centers, assigned, inertia, iterations, warning) = if args.sparse {
        let options = Options { mappers: args.threads, ..options };
        let fit = kmeans::sparse::fit(std::fs::read(&args.inputs[0])?, &options, distance)?;
        (fit.centers.encode(), fit.assigned, fit.inertia, fit.iterations, None)
    } else {
        let weight_column = args.weight_column.clone();
        let preprocessing = Preprocessing { distance, weight_column, ..Preprocessing::default() };
        let dataset = Dataset::inspect_with(&args.inputs, &Reading::default(), &preprocessing)?;
        let (fit, assigned) =
            fit_with_threads(&dataset, &options, args.threads, Isa::detect(), &mut |_| {})?;
        let centers = fit.centers.iter().flat_map(|value| value.to_le_bytes()).collect();
        (centers, assigned, fit.inertia, fit.iterations.len(), fit.precision_warning())
    };
    let mut is_empty = vec![true; args.k];
    for &center in &assigned {
        is_empty[center as usize] = false;
    }
    let summary = serde_json::json!({
        "inertia": inertia,
        "iterations": iterations,
        "empty": is_empty.iter().filter(|it| **it).count(),
        "warning": warning,
    });
    let mut bytes = format!("{summary}\n").into_bytes();
    bytes.extend(centers);
    bytes.extend(assigned.iter().flat_map(|center| center.to_le_bytes()));
    let mut stdout = io::stdout().lock();
    stdout.write_all(&bytes)?;
    stdout.flush()?;
    Ok(ExitCode::SUCCESS)
}
