//! `kontiki backup check` and `dump`: inspect a backup's contents.

use std::io::{self, BufRead as _, BufReader, BufWriter, Read, Write};
use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context as _, Result, ensure};
use backup::Contents;
use clap::Subcommand;
use engine::SnapshotReader;
use indicatif::HumanBytes;
use kv_core::layout::{split_value, take_record};
use kv_core::{ClusterTime, Kind, Meta};
use kv_node::survivor::Survivor;
use serde::Serialize;

use super::place::Place;
use super::restore::{LACKS_SLOTS, lacks_slots, require_supported};
use super::unreadable;
use crate::counted::counted;
use crate::date::Date;
use crate::error::Hint;
use crate::watch::Text;

/// Keys and values are truncated to these lengths unless full output is requested.
const KEY_BYTES_SHOWN: usize = 64;
const VALUE_BYTES_SHOWN: usize = 32;

#[derive(Clone, Debug, Subcommand)]
pub(super) enum Inspect {
    /// Show the times that an archive or a folder of dated backups can restore, and any gaps
    List {
        /// The location of `kontiki serve --archive` or of `kontiki backup --keep`
        #[arg(value_name = "DIR|URL")]
        from: String,
        /// Print one JSON object per line
        #[arg(long)]
        json: bool,
        /// Also read every file, and fail if one is damaged
        #[arg(long)]
        verify: bool,
    },
    /// Verify a backup, and print a summary or the position of the damage.
    ///
    /// Exit code 0: it is intact; 2: it is not, or it cannot be read.
    Check {
        /// A file or an object
        #[arg(value_name = "FILE|URL")]
        from: String,
    },
    /// Print every record of a backup: key, version, expiry, value.
    ///
    /// It also reads the data directory of a stopped node, as of its last checkpoint; `kontiki wal
    /// dump` shows the later entries.
    Dump {
        /// A file, an object, or a node's data directory
        #[arg(value_name = "FILE|URL|DIR")]
        from: String,
        /// Show whole keys and values
        #[arg(long)]
        full: bool,
        /// Print one JSON object per line: the backup's metadata, then each record
        #[arg(long)]
        json: bool,
    },
}

pub(super) fn run(action: Inspect) -> Result<ExitCode> {
    match action {
        Inspect::List { from, json, verify } => super::list::run(&from, json, verify),
        Inspect::Check { from } => check(&from),
        Inspect::Dump { from, full, json } => dump(&from, full, json),
    }?;
    Ok(ExitCode::SUCCESS)
}

fn check(from: &str) -> Result<()> {
    let (source, bytes) = Place::new(from)?.open()?;
    let mut contents = Contents::open(BufReader::new(source)).map_err(unreadable)?;
    ensure!(!lacks_slots(contents.machine()), Hint::new(LACKS_SLOTS, "take a new backup"));
    let bar = super::bar(bytes.unwrap_or(0));
    while let Some(records) = contents.next().map_err(unreadable)? {
        require_supported(records)?;
        bar.set_position(contents.file_bytes());
    }
    bar.finish_and_clear();
    let file_bytes = contents.file_bytes();
    let about = contents.about();
    writeln!(
        io::stdout(),
        "valid: {} as of revision {}, {} in the backup\n\
         made on {} by release {} from node {} of cluster {}",
        counted(contents.count(), "record"),
        contents.revision(),
        HumanBytes(file_bytes),
        Date(about.made_ms),
        about.release,
        about.node,
        about.cluster
    )?;
    Ok(())
}

fn dump(from: &str, full: bool, json: bool) -> Result<()> {
    let mut out = Printer {
        out: BufWriter::new(io::stdout().lock()),
        full,
        json,
        time: ClusterTime::default(),
    };
    if Path::new(from).join("IDENTITY").is_file() {
        let node = Survivor::open(Path::new(from))?;
        dump_snapshot(node.checkpoint()?, &mut out)?;
        for group in node.groups() {
            dump_snapshot(node.checkpoint_of(group)?, &mut out)?;
        }
        return out.out.flush().context("cannot print");
    }
    let (source, _) = Place::new(from)?.open()?;
    let mut source = BufReader::with_capacity(1 << 20, source);
    // A snapshot's magic number follows the 8-byte frame header and a 1-byte tag.
    let is_snapshot = source.fill_buf()?.get(9..13) == Some(b"KTSN");
    if is_snapshot {
        dump_snapshot(source, &mut out)?;
    } else {
        let mut contents = Contents::open(source).map_err(unreadable)?;
        let about = contents.about();
        let (made, cluster) = (Date(about.made_ms).to_string(), about.cluster.clone());
        out.time = contents.machine().time();
        out.head(contents.revision(), Some((made, cluster)))?;
        while let Some(records) = contents.next().map_err(unreadable)? {
            out.records(records)?;
        }
    }
    out.out.flush().context("cannot print")
}

fn dump_snapshot(source: impl Read, out: &mut Printer<impl Write>) -> Result<()> {
    let mut snapshot = SnapshotReader::open(source)?;
    out.time = snapshot.machine().time();
    out.head(snapshot.index().get(), None)?;
    while snapshot.advance()? {
        out.records(snapshot.records())?;
    }
    Ok(())
}

/// The first line of `--json`.
#[derive(Debug, Serialize)]
struct Head {
    revision: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    made: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<String>,
}

/// Each further line of `--json`.
#[derive(Debug, Serialize)]
struct Line<'a> {
    key: Text<'a>,
    kind: u8,
    version: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    expires_at_ms: Option<u64>,
    value_bytes: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    value: Option<Text<'a>>,
}

struct Printer<W> {
    out: W,
    full: bool,
    json: bool,
    time: ClusterTime,
}

impl<W: Write> Printer<W> {
    fn head(&mut self, revision: u64, made: Option<(String, String)>) -> Result<()> {
        let (made, cluster) = made.unzip();
        if self.json {
            let head = Head { revision, made, cluster };
            return self.line(&head);
        }
        write!(self.out, "revision {revision}")?;
        if let (Some(made), Some(cluster)) = (made, cluster) {
            write!(self.out, " of cluster {cluster}, made on {made}")?;
        }
        writeln!(self.out)?;
        Ok(())
    }

    fn records(&mut self, mut records: &[u8]) -> Result<()> {
        while let Some((key, stored)) = take_record(&mut records) {
            let kind = stored.get(1).copied().unwrap_or_default();
            match split_value(stored) {
                Some((meta, value)) => self.record(key, kind, meta, value)?,
                None => writeln!(
                    self.out,
                    "\"{}\": a record of kind {kind} that this release doesn't know",
                    key.escape_ascii()
                )?,
            }
        }
        Ok(())
    }

    fn record(&mut self, key: &[u8], kind: u8, meta: Meta, value: &[u8]) -> Result<()> {
        let expires_ms = Some(self.time.expiry_date_ms(meta)).filter(|at_ms| *at_ms > 0);
        if self.json {
            return self.line(&Line {
                key: Text::new(key),
                kind,
                version: meta.version,
                expires_at_ms: expires_ms,
                value_bytes: value.len(),
                value: self.full.then(|| Text::new(value)),
            });
        }
        write!(self.out, "\"{}\" ", self.cut(key, KEY_BYTES_SHOWN))?;
        if meta.kind != Kind::String {
            write!(self.out, "({:?}) ", meta.kind.data_type())?;
        }
        write!(self.out, "version {}", meta.version)?;
        if let Some(at_ms) = expires_ms {
            write!(self.out, ", until {}", Date(at_ms))?;
        }
        let shown = self.cut(value, VALUE_BYTES_SHOWN);
        writeln!(self.out, ", {} bytes: \"{shown}\"", value.len())?;
        Ok(())
    }

    fn cut(&self, bytes: &[u8], shown: usize) -> String {
        match bytes.get(..shown) {
            Some(part) if !self.full && part.len() < bytes.len() => {
                format!("{}..", part.escape_ascii())
            }
            _ => bytes.escape_ascii().to_string(),
        }
    }

    fn line(&mut self, line: &impl Serialize) -> Result<()> {
        serde_json::to_writer(&mut self.out, line)?;
        writeln!(self.out)?;
        Ok(())
    }
}
