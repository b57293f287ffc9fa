//! The `status`, `list`, `logs`, `verify` and `kill` commands.

use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use indicatif::{HumanBytes, HumanCount};
use mapreduce_core::{Outcome, Stage, check_receipt};
use mapreduce_data::storage;

use crate::cli::To;
use crate::coordinator::{history, publish};
use crate::error::Error;
use crate::spec::{State, Status};
use crate::{checkpoint, verify};

/// Arguments of `status`.
#[derive(Args, Clone, Debug)]
pub(crate) struct StatusArgs {
    /// The job; see `list`
    job: String,
    #[command(flatten)]
    to: To,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Arguments of `list`.
#[derive(Args, Clone, Debug)]
pub(crate) struct ListArgs {
    #[command(flatten)]
    to: To,
    /// Print one JSON object per line
    #[arg(long)]
    json: bool,
}

/// Arguments of `kill`.
#[derive(Args, Clone, Debug)]
pub(crate) struct KillArgs {
    /// The job; see `list`
    job: String,
    #[command(flatten)]
    to: To,
    /// Reason to record in the job's history
    #[arg(long, default_value = "requested by a client")]
    reason: String,
}

/// Arguments of `logs`.
#[derive(Args, Clone, Debug)]
pub(crate) struct LogsArgs {
    /// The job; see `list`
    job: String,
    #[command(flatten)]
    to: To,
}

/// Arguments of `verify`.
#[derive(Args, Clone, Debug)]
pub(crate) struct VerifyArgs {
    /// The output of a job
    #[arg(value_name = "DIR|URL")]
    output: String,
    /// Do not re-read the inputs
    #[arg(long)]
    output_only: bool,
}

pub(crate) async fn status(args: StatusArgs) -> Result<ExitCode, Error> {
    let status = args.to.client()?.status(&args.job).await?;
    if args.json {
        print_json(&status);
        return Ok(ExitCode::SUCCESS);
    }
    say!("{} {} {}", status.summary.id, status.summary.name, state_words(&status.summary.state));
    if let Some(error) = &status.summary.error {
        say!("  because: {error}");
    }
    say!("  output {}", status.summary.output);
    if let Some(view) = &status.view {
        say!(
            "  map {}/{}, reduce {}/{}, {} failures, {} records skipped, epoch {}",
            view.maps.done,
            view.maps.total,
            view.reduces.done,
            view.reduces.total,
            view.failures,
            view.skipped,
            view.epoch.0
        );
        for worker in &view.workers {
            let slots = format!("{}/{} slots", worker.running, worker.slots);
            say!("  {:<20} {:<10} {slots}", worker.worker, worker.state);
        }
        for attempt in &view.attempts {
            say!(
                "  {:<6} {:<8} {:>3.0}% {:>8.1} s on {} ({:?}) {}",
                attempt.task,
                attempt.attempt,
                attempt.progress.part * 100.0,
                attempt.age.as_secs_f64(),
                attempt.worker,
                attempt.purpose,
                attempt.progress.status
            );
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn list(args: ListArgs) -> Result<ExitCode, Error> {
    for job in args.to.client()?.list().await? {
        if args.json {
            print_json(&job);
        } else {
            let state = state_words(&job.state);
            say!("{:<21} {:<10} {:<20} {}", job.id, state, job.name, job.output);
        }
    }
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn kill(args: KillArgs) -> Result<ExitCode, Error> {
    args.to.client()?.kill(&args.job, &args.reason).await?;
    Ok(ExitCode::SUCCESS)
}

pub(crate) async fn logs(args: LogsArgs) -> Result<ExitCode, Error> {
    let mut client = args.to.client()?;
    client.logs(&args.job, |line| say!("{line}")).await?;
    Ok(ExitCode::SUCCESS)
}

fn counted(count: u64, noun: &str) -> String {
    let plural = if count == 1 { "" } else { "s" };
    format!("{count} {noun}{plural}")
}

pub(crate) fn verify(args: &VerifyArgs) -> Result<ExitCode, Error> {
    let found = verify::verify(&args.output)?;
    say!("{} matches the receipt of job {}:", args.output, found.job);
    say!(
        "  {} records in; {} records in {} shuffle transfers, all checksums match; {} records out \
         in {}",
        HumanCount(found.verdict.input.records),
        HumanCount(found.verdict.shuffled.records),
        HumanCount(found.verdict.edges),
        HumanCount(found.verdict.output.records),
        counted(found.files as u64, "file")
    );
    say!("  {} tasks were rerun with identical output", found.verdict.audits);
    if args.output_only {
        return Ok(ExitCode::SUCCESS);
    }
    let inputs = found.read_inputs();
    say!("  {} input files are unchanged", inputs.same);
    list_inputs("the input has changed since", &inputs.changed);
    list_inputs("input that can't be compared", &inputs.unread);
    let is_same = inputs.changed.is_empty() && inputs.unread.is_empty();
    Ok(if is_same { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

/// Lists the first few inputs, as there may be thousands.
fn list_inputs(what: &str, lines: &[String]) {
    const SHOWN_MAX: usize = 10;
    if lines.is_empty() {
        return;
    }
    say!("{what}:");
    for line in lines.iter().take(SHOWN_MAX) {
        say!("  {line}");
    }
    if lines.len() > SHOWN_MAX {
        say!("  and {} more", lines.len() - SHOWN_MAX);
    }
}

/// The number of a job's output files, unless its manifest cannot be read.
fn count_files(output: &str) -> Option<u64> {
    let manifest = publish::read_json(&*storage::open(output).ok()?, publish::MANIFEST).ok()??;
    let publish::Manifest { files, .. } = manifest;
    Some(files.len() as u64)
}

/// The summary of a successful job.
pub(crate) fn conclusion(status: &Status, output: &str, took: Duration) {
    say!(
        "job {} ({}) succeeded in {:.2} s",
        status.summary.id,
        status.summary.name,
        took.as_secs_f64()
    );
    // The output may be unreachable from this machine: then print nothing more.
    let Ok(receipt) = verify::read_receipt(output) else {
        return;
    };
    if let Ok(verdict) = check_receipt(&receipt) {
        let line = |what: &str, tally: &mapreduce_core::Tally, more: String| {
            let records = HumanCount(tally.records);
            say!("  {what:<9} {records} records, {}{more}", HumanBytes(tally.bytes));
        };
        line("input", &verdict.input, format!(", {}", counted(receipt.plan.maps.into(), "map")));
        line("shuffled", &verdict.shuffled, String::new());
        let files = count_files(output);
        let files = files.map_or_else(|| "files".to_owned(), |count| counted(count, "file"));
        let reduces = format!(", {files} in {output}");
        line("output", &verdict.output, reduces);
        say!(
            "  {} failed, {} skipped, {} audited",
            counted(receipt.failures, "attempt"),
            counted(receipt.skipped, "record"),
            counted(verdict.audits, "task")
        );
    }
    for (name, value) in &receipt.counters {
        say!("  {name}: {value}");
    }
    say!("  receipt {output}/{}", publish::RECEIPT);
    say!("  timeline {output}/{}", publish::TIMELINE);
    let reused = |stage| {
        let (group, name) = checkpoint::reused(stage);
        receipt.counters.get(&format!("{group}:{name}"))
    };
    if let Some(maps) = reused(Stage::Map) {
        let plan = receipt.plan;
        let reduces =
            reused(Stage::Reduce).map(|it| format!(" and {it} of {} reduce tasks", plan.reduces));
        let reduces = reduces.unwrap_or_default();
        note!("note: resumed an unfinished job: reused {maps} of {} map tasks{reduces}", plan.maps);
    }
    if receipt.skipped + receipt.skipped_files > 0 {
        note!(
            "note: skipping {} and {}: {output}/{} lists them with their errors",
            counted(receipt.skipped, "bad record"),
            counted(receipt.skipped_files, "bad file"),
            crate::skipped::FILE
        );
    }
    // The job may have read its table otherwise than the user meant.
    for (name, value) in &receipt.counters {
        if let Some(what) = name.strip_prefix("table:") {
            note!("note: {what}: {value}");
        }
    }
    if let Err(error) = diagnostics(&status.summary.id, output) {
        note!("warning: {}", error.line());
    }
}

/// Prints the diagnostics that the receipt lacks.
fn diagnostics(job: &str, output: &str) -> Result<(), Error> {
    let storage = storage::open(output)?;
    let logs = publish::logs(job);
    if !storage.entries(&logs, |_| true)?.is_empty() {
        say!("  stderr {output}/{logs}");
    }
    let lost = history::lost_outputs(&*storage)?;
    if lost > 0 {
        note!(
            "warning: {lost} map outputs were lost; if no worker failed, check that the workers \
             can reach each other (--listen, --advertise)"
        );
    }
    Ok(())
}

fn state_words(state: &State) -> &'static str {
    match state {
        State::Queued => "queued",
        State::Running => "running",
        State::Ended(Outcome::Succeeded) => "succeeded",
        State::Ended(Outcome::Failed(_)) => "failed",
    }
}

fn print_json<T: serde::Serialize>(value: &T) {
    match serde_json::to_string(value) {
        Ok(text) => say!("{text}"),
        Err(error) => note!("cannot write JSON: {error}"),
    }
}
