//! `kontiki wal`: dumps and checks a node's write-ahead log.

use std::io::{self, BufWriter, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context as _, Result};
use clap::{Args, Subcommand};
use kv_node::log_lines::LogLines;
use kv_node::log_text::{Extent, LogText};

use crate::error::Hint;

#[derive(Args, Clone, Debug)]
pub(crate) struct WalArgs {
    #[command(subcommand)]
    action: Inspect,
}

#[derive(Clone, Debug, Subcommand)]
enum Inspect {
    /// Print every record: votes, entries, and the commands in them.
    ///
    /// Nothing is locked or changed, so it works beside a running node, whose newest writes may
    /// then look unfinished. Corruption of a binary log is reported in place.
    Dump {
        /// A node's data directory, or the log's directory in it.
        dir: PathBuf,
        /// Show all commands of an entry, and whole keys and values.
        #[arg(long)]
        full: bool,
    },
    /// Verify the log as at startup, and print a summary or the position of the damage.
    ///
    /// Nothing is locked or changed. It needs memory equal to the log's size. Exit code 0: the log
    /// is intact; 2: it is not.
    Check {
        /// A node's data directory, or the log's directory in it.
        dir: PathBuf,
    },
}

pub(crate) fn run(args: WalArgs) -> Result<ExitCode> {
    match args.action {
        Inspect::Dump { dir, full } => {
            let extent = if full { Extent::Full } else { Extent::Brief };
            let dir = log_dir(&dir)?;
            let mut out = BufWriter::new(io::stdout().lock());
            wal::dump(&dir, &LogText { extent }, &mut out)?;
            out.flush().context("could not print")?;
        }
        Inspect::Check { dir } => check(&log_dir(&dir)?)?,
    }
    Ok(ExitCode::SUCCESS)
}

fn check(dir: &Path) -> Result<()> {
    let wal::Checked { identity, format, bytes, torn_bytes, groups } =
        wal::check(dir, Arc::new(LogLines))?;
    let mut out = BufWriter::new(io::stdout().lock());
    writeln!(out, "log of {identity}, {format} format, {bytes} bytes: valid")?;
    if torn_bytes > 0 {
        writeln!(
            out,
            "the last {torn_bytes} bytes are a torn write that was never acknowledged; the \
             next start drops them"
        )?;
    }
    for group in groups {
        let wal::CheckedGroup { group, vote, base, last } = group;
        write!(out, "{group}: term {}", vote.term)?;
        if let Some(node) = vote.vote {
            write!(out, ", voted for {node}")?;
        }
        writeln!(out, ", entries after {base} through {last}")?;
    }
    out.flush().context("could not print")
}

/// The log directory, given either itself or the node's data directory.
fn log_dir(dir: &Path) -> Result<PathBuf> {
    let inner = dir.join("wal");
    if inner.is_dir() {
        return Ok(inner);
    }
    if dir.is_dir() {
        return Ok(dir.to_path_buf());
    }
    Err(Hint::new(
        format!("there is no directory {}", dir.display()),
        "give a node's data directory; `kontiki up` keeps one for each node in its own",
    )
    .into())
}
