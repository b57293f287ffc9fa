//! Internal: `kontiki kmeans`: k-means clustering, with mappers and reducers as processes.

use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::thread;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use clap::{Args, Subcommand};
use cli_base::counted::counted;
use cli_base::error::Hint;
use cli_base::process::runtime;
use cli_base::{note, say};
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use kmeans::output::{Destination, Distances, Results, Score};
use kmeans::remote::{Context, Setup, WorkerConfig};
use kmeans::{Checkpoint, Dataset, Event, Init, InputError, Model, Options, Outcome};
use kv::service::ServiceArgs;
use launch::{Credentials, Fleet, LaunchArgs};
use listen::{Demand, Protocol, Tls, probe};

mod clusters;
mod in_process;
mod reading;
mod scheduled;
mod stop;

use reading::{ModelArgs, ReadingArgs};
use stop::interrupted;

/// Arguments of `kontiki kmeans`.
#[derive(Args, Clone, Debug)]
pub struct KmeansArgs {
    #[command(subcommand)]
    command: Command,
}

#[derive(Clone, Debug, Subcommand)]
enum Command {
    /// Cluster the points in files.
    ///
    /// Starts mappers and reducers as processes on this machine or on a scheduler, unless addresses
    /// of running ones are given. Mappers read their ranges of the input themselves. The result is
    /// bit-identical for any number of mappers, reducers and threads, and after any worker
    /// failure. If this command is killed, run it again to resume.
    Run(Box<RunArgs>),
    /// Assign points to saved centroids. Prints one cluster index per row.
    Predict(Box<PredictArgs>),
    /// Run a mapper or reducer for use with --mapper-at and --reducer-at.
    Worker(WorkerArgs),
    /// Cluster a .npy file without workers or result files, for the Python package.
    #[command(hide = true)]
    InProcess(in_process::InProcessArgs),
}

#[derive(Args, Clone, Debug)]
struct RunArgs {
    /// Points as CSV or JSON Lines (plain or compressed), .npy or Parquet: files, directories,
    /// patterns, URLs (`s3://`, `gs://`, `az://`), pipes, or - for standard input.
    #[arg(long, required = true, num_args = 1.., value_name = "PATH")]
    input: Vec<String>,
    #[command(flatten)]
    reading: ReadingArgs,
    #[command(flatten)]
    model: ModelArgs,
    /// Number of clusters. A range such as 2..12 runs every k in it, writes each result to
    /// DIR/k-N, and compares them by inertia and silhouette.
    #[arg(short, long, value_name = "N", value_parser = clusters::parse)]
    k: RangeInclusive<usize>,
    /// Number of input partitions, each with a mapper process [default: one per CPU].
    #[arg(long, value_name = "M")]
    mappers: Option<usize>,
    /// Reducer processes; centroid number c belongs to reducer c modulo R.
    #[arg(long, default_value_t = 1, value_name = "R")]
    reducers: usize,
    /// Maximum number of iterations.
    #[arg(long, default_value_t = 300, value_name = "N")]
    max_iterations: u32,
    /// Stop when the total squared movement of the centroids is at most this fraction of the mean
    /// variance of a coordinate. With 0, iterate until nothing changes.
    #[arg(long, default_value_t = 1e-4, value_name = "T")]
    tolerance: f64,
    /// Random seed.
    #[arg(long, default_value_t = 0, value_name = "S")]
    seed: u64,
    /// Initial centroids: `k-means||`, `k-means++`, `random`, `first`, or a file with k points.
    #[arg(long, default_value = "k-means||")]
    init: Init,
    /// Run this many times with different seeds and keep the lowest inertia.
    #[arg(long, default_value_t = 1, value_name = "N")]
    n_init: u32,
    /// Use a random sample of about this many points in each iteration.
    #[arg(long, value_name = "POINTS")]
    mini_batch: Option<u64>,
    /// Directory or object store URL for the results. Earlier results are replaced only if the job
    /// succeeds.
    #[arg(long, default_value = "kmeans-out", value_name = "DIR|URL")]
    output: PathBuf,
    /// Also write each row's distance from its centroid to centroid-distances.csv or .npy. This
    /// reads the input again.
    #[arg(long)]
    distances: bool,
    /// Also write `dump.txt` and Data/ with the files of every mapper and reducer here, and
    /// print each iteration's centroids and every failed call. Slow: for small data.
    #[arg(long, value_name = "DIR")]
    compat_dir: Option<PathBuf>,
    /// Use running mappers: `host:port`, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "ADDRESS")]
    mapper_at: Vec<String>,
    /// Use running reducers: `host:port`, separated by commas.
    #[arg(long, value_delimiter = ',', value_name = "ADDRESS")]
    reducer_at: Vec<String>,
    /// Use mTLS with those workers. The directory holds the trusted CA (ca.crt), the certificate
    /// (tls.crt) and its private key (tls.key).
    #[arg(long, env = "KONTIKI_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// Threads per mapper [default: CPUs divided by mappers; 1 with --on].
    #[arg(long, value_name = "N")]
    threads: Option<usize>,
    /// Replace a worker that does not respond for this long.
    #[arg(long, default_value = "10s", value_name = "DURATION", value_parser = stdx::duration::whole_seconds)]
    worker_timeout: u64,
    /// With --on: fail after this long without any worker.
    #[arg(long, default_value = "1h", value_name = "DURATION", value_parser = cli_base::span::seconds)]
    no_worker_timeout: u32,
    #[command(flatten)]
    hooks: Hooks,
    #[command(flatten)]
    launch: LaunchArgs,
}

/// Fault injection for tests.
#[derive(Args, Clone, Debug)]
struct Hooks {
    /// The instruction set to use; all give the same result.
    #[arg(long, hide = true, default_value = "auto")]
    isa: String,
    /// Mappers and reducers report that they failed with this probability.
    #[arg(long, hide = true, default_value_t = 0.0, env = "KONTIKI_KMEANS_FAIL_PROBABILITY")]
    fail_probability: f64,
    /// Mappers and reducers delay every reply by this many milliseconds.
    #[arg(long, hide = true, default_value_t = 0, env = "KONTIKI_KMEANS_DELAY_MS")]
    delay_ms: u64,
    /// A mapper exits when its sums are fetched for the Nth time.
    #[arg(long, hide = true, value_name = "N")]
    die_at_fetch: Option<u32>,
}

#[derive(Args, Clone, Debug)]
struct PredictArgs {
    /// The centroids that `run` wrote. A .model.json file beside them supplies the scaling and the
    /// distance.
    #[arg(long, default_value = "kmeans-out/centroids.csv", value_name = "FILE")]
    centroids: String,
    /// Use centroids that have no .model.json file, because they need no scaling or distance.
    #[arg(long)]
    no_model: bool,
    /// Points, as for `run`. Columns are matched to those of the centroids by name.
    #[arg(long, required = true, num_args = 1.., value_name = "PATH")]
    input: Vec<String>,
    #[command(flatten)]
    reading: ReadingArgs,
    /// Write to a file instead of standard output.
    #[arg(long, value_name = "FILE")]
    output: Option<PathBuf>,
    /// Also write each row's id and cluster to this CSV file.
    #[arg(long, value_name = "FILE", requires = "id_column")]
    by_id: Option<PathBuf>,
    /// Also write each row's distance from its centroid to this file: one line each, or an array if
    /// its name ends with .npy.
    #[arg(long, value_name = "FILE")]
    distances: Option<PathBuf>,
}

#[derive(Args, Clone, Debug)]
struct WorkerArgs {
    /// Address to listen on; port 0 picks a free port and prints it.
    #[arg(long, default_value = "127.0.0.1:0", value_name = "ADDRESS")]
    listen: SocketAddr,
    #[command(flatten)]
    listener: ServiceArgs,
    /// Encrypt when fetching from other workers [default: --tls-dir].
    #[arg(long, hide = true, value_name = "DIR")]
    fetch_tls_dir: Option<PathBuf>,
    /// Fetch from other workers without TLS.
    #[arg(long, hide = true, conflicts_with = "fetch_tls_dir")]
    fetch_plaintext: bool,
    /// Threads per input partition.
    #[arg(long, default_value_t = 1, value_name = "N")]
    threads: usize,
    /// Stop when standard input closes.
    #[arg(long, hide = true)]
    exit_with_stdin: bool,
    /// Register with the master at this address, and exit when it is gone.
    #[arg(long, hide = true, requires = "tls_dir", value_name = "ADDRESS")]
    master: Option<String>,
    #[command(flatten)]
    hooks: Hooks,
}

/// Runs `kontiki kmeans` on a runtime of its own.
///
/// # Errors
///
/// If the command fails. The error is meant for [`cli_base::error::print`].
pub fn run(args: KmeansArgs) -> Result<ExitCode> {
    let runtime = runtime()?;
    let code = runtime.block_on(dispatch(args));
    // Results of tasks that still run would not be reported.
    runtime.shutdown_background();
    code
}

async fn dispatch(args: KmeansArgs) -> Result<ExitCode> {
    match args.command {
        Command::Run(args) => job(*args).await,
        Command::Predict(args) => predict(&args),
        Command::Worker(args) => worker(args).await,
        // `in_process::run` has its own event loop.
        Command::InProcess(args) => {
            tokio::task::spawn_blocking(move || in_process::run(&args)).await?
        }
    }
}

fn cpus() -> usize {
    thread::available_parallelism().map_or(1, std::num::NonZero::get)
}

fn certificates(dir: Option<&PathBuf>) -> Result<Option<Tls>> {
    let tls = dir.map(|dir| Tls::open(dir, Demand::Always));
    Ok(tls.transpose()?)
}

fn isa_of(hooks: &Hooks) -> Result<kmeans::Isa> {
    let isa = hooks.isa.parse();
    isa.map_err(|what| anyhow!("--isa {} {what}", hooks.isa))
}

/// Adds advice to an error about the input, or prints what was detected.
fn inspected(dataset: Result<Dataset, InputError>) -> Result<Dataset> {
    let dataset = dataset.context(Hint::new(
        "cannot use the input",
        "points are lines of numbers such as `0.4, 7.2`, all of one length, JSON Lines, a .npy matrix, or Parquet; \
         --columns and --drop choose among columns",
    ))?;
    for note in dataset.notes() {
        note!("{note}");
    }
    Ok(dataset)
}

/// TLS for the workers that were started by hand: `--tls-dir`, or else this system user's
/// certificate, unless they have opted out of it.
async fn tls_of_others(args: &RunArgs) -> Result<Option<Tls>> {
    for address in args.mapper_at.iter().chain(&args.reducer_at) {
        if args.tls_dir.is_some() {
            return certificates(args.tls_dir.as_ref());
        }
        if probe(address).await == Some(Protocol::Encrypted) {
            return Ok(Some(launch::user_certificate()?));
        }
    }
    Ok(None)
}

/// The options and processes that the arguments ask for.
async fn plan(args: &RunArgs, credentials: &Credentials) -> Result<(Options, Setup)> {
    let by_hand = args.mapper_at.len();
    let mappers = args.mappers.unwrap_or_else(|| if by_hand > 0 { by_hand } else { cpus() });
    let options = Options {
        k: *args.k.end(),
        mappers,
        reducers: args.reducers,
        max_iterations: args.max_iterations,
        tolerance: args.tolerance,
        seed: args.seed,
        init: args.init.clone(),
        restarts: args.n_init,
        mini_batch: args.mini_batch,
    };
    for k in [*args.k.start(), *args.k.end()] {
        let options = Options { k, ..options.clone() };
        options.validate().map_err(|what| anyhow!("--{what}"))?;
    }
    let tls = tls_of_others(args).await?;
    // The user's own reducers could not fetch from mappers that require the job's certificate.
    let own_tls =
        tls.clone().filter(launch::is_automatic).unwrap_or_else(|| credentials.tls().clone());
    let setup = Setup {
        program: std::env::current_exe().context("cannot find this binary to start workers")?,
        mapper_addresses: args.mapper_at.clone(),
        reducer_addresses: args.reducer_at.clone(),
        tls,
        own_tls,
        threads: args.threads.unwrap_or_else(|| (cpus() / mappers).max(1)),
        lease: Duration::from_secs(args.worker_timeout.max(1)),
        isa: isa_of(&args.hooks)?,
        fail_probability: args.hooks.fail_probability,
        delay: Duration::from_millis(args.hooks.delay_ms),
        die_at_fetch: args.hooks.die_at_fetch,
        compat_directory: args.compat_dir.clone(),
    };
    Ok((options, setup))
}

async fn job(mut args: RunArgs) -> Result<ExitCode> {
    if args.launch.is_scheduled() {
        scheduled::adapt(&mut args)?;
    }
    let credentials = Credentials::create("kontiki kmeans run")?;
    let (options, setup) = plan(&args, &credentials).await?;
    kmeans::output::check_run_output(&args.input, &args.output, args.k.clone())?;
    let (reading, preprocessing) =
        (args.reading.reading()?, args.model.preprocessing(&args.reading));
    let dataset = inspected(Dataset::inspect_with(&args.input, &reading, &preprocessing))?;
    if let Some(hint) = dataset.scale_hint() {
        note!("hint: {hint}");
    }
    let distances = args.distances.then(|| Distances::of(&dataset)).transpose()?;
    let input = (&dataset, distances.as_ref());
    let work = async |setup: &Setup, context: &Context| {
        if args.k.start() != args.k.end() {
            return sweep(input, args.k.clone(), &options, (setup, context), &args.output).await;
        }
        let (outcome, files) = fit(input, &options, (setup, context), &args.output).await?;
        report(&outcome, &options, &args.output, &files)
    };
    if let Some(fleet) = Fleet::prepare(&args.launch).await? {
        return scheduled::run(fleet, &args, options.mappers, setup, work).await;
    }
    let context = Context::default();
    tokio::select! {
        biased;
        // Returning, unlike dying of the signal, removes the certificate and copies of piped input.
        code = interrupted() => code,
        done = work(&setup, &context) => done.map(|()| ExitCode::SUCCESS),
    }
}

/// Runs one job and writes its results.
async fn fit(
    (dataset, distances): (&Dataset, Option<&Distances>),
    options: &Options,
    (setup, context): (&Setup, &Context),
    output: &Path,
) -> Result<(Outcome, Vec<PathBuf>)> {
    let mut context = context.clone();
    let location = output.to_string_lossy();
    let destination = Destination::open(&location)?;
    // The coursework's dump.txt lists every iteration, so such a job always starts from the first.
    if setup.compat_directory.is_none() {
        context.checkpoint = Some(Checkpoint::of(&location)?);
    }
    let mut results = Results::create(destination.directory(), options.k, dataset.is_binary())?
        .with_dataset(dataset);
    if let Some(distances) = distances {
        results = results.with_distances(distances.clone());
    }
    let progress = Progress::new(options, setup.compat_directory.is_some());
    let mut observer = |event: Event<'_>| progress.on(&event);
    let mut sink = |centers: &[u32]| results.assign(centers);
    let outcome =
        kmeans::remote::run_in(&context, dataset, options, setup, &mut observer, &mut sink).await;
    progress.bar.finish_and_clear();
    let outcome = outcome?;
    if let Some((run, iteration)) = outcome.resumed {
        note!("resumed from a checkpoint after iteration {iteration} of run {run}");
    }
    report_skipped(results.skipped());
    if let Some(warning) = outcome.precision_warning() {
        note!("warning: {warning}");
    }
    let files = results.finish(&outcome, options)?;
    destination.publish(&files)?;
    context.checkpoint.iter().try_for_each(Checkpoint::remove)?;
    Ok((outcome, files))
}

/// Runs a job for every k of a range and compares them.
async fn sweep(
    input: (&Dataset, Option<&Distances>),
    range: RangeInclusive<usize>,
    options: &Options,
    workers: (&Setup, &Context),
    output: &Path,
) -> Result<()> {
    let mut scores = Vec::new();
    // Largest k first: if there are too few points for it, no output has been replaced yet.
    for k in range.rev() {
        let options = Options { k, ..options.clone() };
        let (outcome, _) = fit(input, &options, workers, &output.join(format!("k-{k}"))).await?;
        scores.insert(0, Score::of(&outcome));
    }
    let destination = Destination::open(&output.to_string_lossy())?;
    let files = kmeans::output::write_sweep(destination.directory(), &scores)?;
    destination.publish(&files)?;
    let mut text = format!("{:>7} {:>14} {:>10}\n", "k", "inertia", "silhouette");
    for score in &scores {
        let silhouette = score.silhouette.map(|value| format!("{value:.3}"));
        let (k, inertia, silhouette) = (score.k, score.inertia, silhouette.unwrap_or_default());
        text.push_str(&format!("{k:>7} {inertia:>14.6e} {silhouette:>10}\n"));
    }
    let scored = scores.iter().filter_map(|score| Some((score.silhouette?, score.k)));
    if let Some((_, k)) = scored.max_by(|a, b| a.0.total_cmp(&b.0)) {
        let directory = output.join(format!("k-{k}"));
        text.push_str(&format!(
            "the silhouette is highest at k = {k}: see {}\n",
            directory.display()
        ));
    }
    text.push_str(&listing(output, &files));
    Ok(io::stdout().write_all(text.as_bytes())?)
}

fn report_skipped(rows: u64) {
    if rows > 0 {
        note!("rows skipped for missing values: {rows} (their assignment is -1)");
    }
}

fn listing(directory: &Path, files: &[PathBuf]) -> String {
    let names = files.iter().filter_map(|path| path.file_name());
    let names: Vec<_> = names.map(|name| name.to_string_lossy()).collect();
    format!("in {}: {}\n", directory.display(), names.join(", "))
}

/// Prints the summary of a job.
fn report(outcome: &Outcome, options: &Options, output: &Path, files: &[PathBuf]) -> Result<()> {
    let mut text = format!(
        "{} points of {} coordinates, {} clusters\n",
        outcome.rows, outcome.dimension, options.k
    );
    let ended = if outcome.converged { "converged after" } else { "stopped after" };
    text.push_str(&format!(
        "{ended} {}, inertia {}\n{:.1} ms in all iterations\n",
        counted(outcome.iterations.len() as u64, "iteration"),
        outcome.inertia,
        outcome.iterating.as_secs_f64() * 1e3
    ));
    if options.restarts > 1 {
        let (best, of) = (outcome.best_run, options.restarts);
        text.push_str(&format!("run {best} of {of} was the best\n"));
    }
    for iteration in outcome.iterations.iter().filter(|it| !it.reseeded.is_empty()) {
        text.push_str(&format!(
            "iteration {}: empty clusters {:?} were reseeded with the points farthest from their \
             centroids\n",
            iteration.iteration, iteration.reseeded
        ));
    }
    if let Some(last) = outcome.iterations.last().filter(|last| !last.empty.is_empty()) {
        text.push_str(&format!(
            "clusters {:?} are empty: there are fewer distinct points than clusters\n",
            last.empty
        ));
    }
    let counts = outcome.counts.iter().enumerate();
    let empty: Vec<_> = counts.filter(|it| *it.1 == 0).map(|it| it.0).collect();
    if options.mini_batch.is_some() && !empty.is_empty() {
        text.push_str(&format!(
            "clusters {empty:?} are empty, and --mini-batch does not reseed them\n"
        ));
    }
    text.push_str(&listing(output, files));
    io::stdout().write_all(text.as_bytes())?;
    Ok(())
}

/// A progress bar over the iterations; hidden unless standard error is a terminal.
struct Progress {
    bar: ProgressBar,
    max_iterations: u64,
}

impl Progress {
    fn new(options: &Options, others_print: bool) -> Self {
        let bar = ProgressBar::new(u64::from(options.max_iterations));
        if others_print || !io::stderr().is_terminal() {
            bar.set_draw_target(ProgressDrawTarget::hidden());
        }
        let style = ProgressStyle::with_template("{bar:30} {pos}/{len} {elapsed} {msg}");
        bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
        bar.set_message("reading");
        Self { bar, max_iterations: u64::from(options.max_iterations) }
    }

    fn on(&self, event: &Event<'_>) {
        match event {
            Event::Loaded { rows, dimension } => {
                self.bar.set_message(format!("{rows} points of {dimension} coordinates, seeding"));
            }
            Event::Seeded { run, .. } => {
                self.bar.set_length(self.max_iterations);
                self.bar.set_position(0);
                self.bar.set_message(format!("run {run}"));
            }
            Event::Iterated { run, report, .. } => {
                self.bar.set_position(u64::from(report.iteration));
                let inertia = report.inertia.map(|inertia| format!(", inertia {inertia:.6e}"));
                let (inertia, shift) = (inertia.unwrap_or_default(), report.shift);
                self.bar.set_message(format!("run {run}{inertia}, moved by {shift:.2e}"));
            }
        }
    }
}

fn predict(args: &PredictArgs) -> Result<ExitCode> {
    let targets: Vec<PathBuf> =
        [&args.output, &args.by_id, &args.distances].into_iter().flatten().cloned().collect();
    kmeans::output::check_prediction_output(&args.input, &args.centroids, &targets)?;
    let read = if args.no_model { Model::read_plain } else { Model::read };
    let model = read(&args.centroids).context(Hint::new(
        "cannot use the centroids",
        "pass the centroids.csv that `kontiki kmeans run` wrote with --centroids",
    ))?;
    let (reading, preprocessing) = (args.reading.reading()?, args.reading.preprocessing());
    let dataset = inspected(Dataset::inspect_for(&args.input, &reading, &preprocessing, &model))?;
    let isa = kmeans::Isa::detect();
    let distances = args.distances.as_ref().map(|_| Distances::of(&dataset)).transpose()?;
    let found = kmeans::predict(&dataset, model.centroids(), cpus(), isa)?;
    if let Some((distances, path)) = distances.zip(args.distances.as_ref()) {
        distances.write(model.centroids().1, &found.assigned, path)?;
    }
    if let Some(path) = &args.by_id {
        kmeans::output::write_by_id(&dataset, &found.assigned, path)?;
    }
    let mut text = String::with_capacity(found.assigned.len() * 4);
    for center in &found.assigned {
        text.push_str(&format!("{}\n", center.cast_signed()));
    }
    match &args.output {
        Some(path) => kmeans::output::write_text(path, &text)?,
        None => io::stdout().write_all(text.as_bytes())?,
    }
    let skipped = found.assigned.iter().filter(|&&center| center == kmeans::SKIPPED).count();
    report_skipped(skipped as u64);
    note!("{} points, inertia {}", found.assigned.len() - skipped, found.inertia);
    Ok(ExitCode::SUCCESS)
}

async fn worker(args: WorkerArgs) -> Result<ExitCode> {
    let mut listener = args.listener.open().await?;
    launch::restrict_to_owner(&mut listener, None)?;
    let fetch_tls = certificates(args.fetch_tls_dir.as_ref())?.or_else(|| listener.tls.clone());
    let config = WorkerConfig {
        listen: args.listen,
        tls: fetch_tls.filter(|_| !args.fetch_plaintext),
        listener,
        threads: args.threads.max(1),
        isa: isa_of(&args.hooks)?,
        fail_probability: args.hooks.fail_probability,
        delay: Duration::from_millis(args.hooks.delay_ms),
        die_at_fetch: args.hooks.die_at_fetch,
    };
    let parent_gone = async {
        if args.exit_with_stdin {
            closed_input().await;
        } else {
            std::future::pending::<()>().await;
        }
    };
    let (bound, port) = tokio::sync::oneshot::channel();
    let ready = |address: SocketAddr| {
        say!("listening on {address}");
        // Only a scheduler-launched worker waits for the port.
        bound.send(address.port()).unwrap_or(());
    };
    let tls = config.tls.clone();
    let registered = async {
        match (&args.master, &tls, port.await) {
            (Some(master), Some(tls), Ok(port)) => scheduled::register(master, tls, port).await,
            _ => std::future::pending().await,
        }
    };
    tokio::select! {
        served = kmeans::remote::serve(config, ready, std::future::pending()) => {
            served.with_context(|| format!("cannot serve at {}", args.listen))?;
        }
        () = parent_gone => {}
        code = registered => return code,
    }
    Ok(ExitCode::SUCCESS)
}

/// Waits for the end of the standard input, on a thread of its own: reading can't be cancelled.
async fn closed_input() {
    let (closed, end) = tokio::sync::oneshot::channel();
    thread::spawn(move || {
        let mut byte = [0];
        while matches!(io::stdin().read(&mut byte), Ok(1)) {}
        // The receiver is gone if the server has ended by itself.
        closed.send(()).unwrap_or(());
    });
    end.await.unwrap_or(());
}
