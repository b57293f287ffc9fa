//! `kontiki geo status`: replication lag, clocks and warnings.

use std::io::{self, Write as _};
use std::process::ExitCode;

use anyhow::Result;
use clap::Args;
use cli_base::counted::counted;
use geo::proto as pb;
use serde::Serialize;

use super::At;

/// A larger clock offset is reported.
const CLOCK_OFF_MS: u64 = 500;

#[derive(Args, Debug)]
pub(crate) struct StatusArgs {
    /// Print JSON
    #[arg(long)]
    json: bool,
    #[command(flatten)]
    at: At,
}

/// The status of a region and its peers.
#[derive(Debug, Serialize)]
struct Status {
    region: String,
    address: String,
    keys: u64,
    /// Tombstones that have not reached every region yet.
    deleted: u64,
    /// Their approximate memory.
    deleted_bytes: Option<u64>,
    clock_correction_ms: i64,
    conflicts: u64,
    set_aside: u64,
    sent_bytes: u64,
    name_taken: bool,
    /// Addresses of --join at which no region has answered yet.
    silent: Vec<String>,
    loading: bool,
    warnings: Vec<String>,
    regions: Vec<Region>,
}

#[derive(Debug, Serialize)]
struct Region {
    name: String,
    address: String,
    connected: bool,
    /// The peer's replication lag behind this region, in changes and milliseconds.
    lacks_changes: u64,
    lacks_ms: u64,
    /// This region's replication lag behind the peer, in changes and milliseconds.
    has_changes: u64,
    has_ms: u64,
    clock_ahead_ms: i64,
    refused: bool,
}

/// Exits with 1 if there is a warning.
pub(super) async fn run(args: StatusArgs) -> Result<ExitCode> {
    let response = args.at.stub()?.status(pb::StatusRequest {}).await;
    let response = args.at.answer(response)?;
    let bytes = response.metadata().get("tombstone-bytes");
    let deleted_bytes = bytes.and_then(|it| it.to_str().ok()?.parse().ok());
    let status = of_response(response.into_inner(), deleted_bytes);
    let mut out = cli_base::output::Report;
    if args.json {
        serde_json::to_writer_pretty(&mut out, &status)?;
        writeln!(out)?;
    } else {
        write_table(&mut out, &status)?;
    }
    let is_well = status.warnings.is_empty();
    Ok(if is_well { ExitCode::SUCCESS } else { ExitCode::from(1) })
}

fn of_response(response: pb::StatusResponse, deleted_bytes: Option<u64>) -> Status {
    let region = |region: pb::Region| Region {
        name: region.name,
        address: region.address,
        connected: region.connected,
        lacks_changes: region.lacks_changes,
        lacks_ms: region.lacks_ms,
        has_changes: region.has_changes,
        has_ms: region.has_ms,
        clock_ahead_ms: region.clock_ahead_ms,
        refused: region.refused,
    };
    Status {
        region: response.region,
        address: response.address,
        keys: response.keys,
        deleted: response.deleted,
        deleted_bytes,
        clock_correction_ms: response.clock_correction_ms,
        conflicts: response.conflicts,
        set_aside: response.set_aside,
        sent_bytes: response.sent_bytes,
        name_taken: response.name_taken,
        silent: response.silent,
        loading: response.loading,
        warnings: response.warnings,
        regions: response.regions.into_iter().map(region).collect(),
    }
}

fn write_table(out: &mut impl io::Write, status: &Status) -> io::Result<()> {
    let Status { region, address, keys, deleted, conflicts, .. } = status;
    writeln!(
        out,
        "region {region} at {address}: {}, {} pending, {}",
        counted(*keys, "key"),
        counted(*deleted, "deletion"),
        counted(*conflicts, "conflict")
    )?;
    write_notices(out, status)?;
    if status.regions.is_empty() {
        return Ok(());
    }
    let head = ["REGION", "ADDRESS", "OUTBOUND LAG", "INBOUND LAG", "CLOCK"];
    let mut rows = vec![head.map(ToOwned::to_owned)];
    for region in &status.regions {
        let lag = |changes, ms| match changes {
            0 => "-".to_owned(),
            _ => format!("{}, {ms} ms", counted(changes, "change")),
        };
        let clock = match region.clock_ahead_ms {
            off if off.unsigned_abs() < CLOCK_OFF_MS => "in sync".to_owned(),
            off => format!("off by {off} ms"),
        };
        let mut name = region.name.clone();
        if !region.connected {
            name.push_str(" (unreachable)");
        }
        rows.push([
            name,
            region.address.clone(),
            lag(region.lacks_changes, region.lacks_ms),
            lag(region.has_changes, region.has_ms),
            clock,
        ]);
    }
    let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
    let widths: [usize; 5] = std::array::from_fn(width);
    for row in &rows {
        let cells = row.iter().zip(widths).map(|(cell, width)| format!("{cell:<width$}"));
        writeln!(out, "{}", cells.collect::<Vec<_>>().join("  ").trim_end())?;
    }
    Ok(())
}

/// Prints the conditions that need an operator's attention.
fn write_notices(out: &mut impl io::Write, status: &Status) -> io::Result<()> {
    for warning in &status.warnings {
        writeln!(out, "warning: {warning}")?;
    }
    if status.clock_correction_ms != 0 {
        let off = status.clock_correction_ms;
        writeln!(out, "its clock is {off} ms behind the time from which it counts deadlines")?;
    }
    if let Some(bytes @ 1..) = status.deleted_bytes {
        writeln!(out, "tombstones take about {} KiB", bytes.div_ceil(1_024))?;
    }
    if status.set_aside > 0 {
        writeln!(out, "{} malformed packets were quarantined", status.set_aside)?;
    }
    Ok(())
}
