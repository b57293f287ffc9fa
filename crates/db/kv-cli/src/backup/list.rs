//! `kontiki backup list`: the times that a location can restore, and those of flushes.

use std::io::{self, Write as _};

use anyhow::Result;
use backup::archive::{Catalog, Timestamp};
use io_formats::progress::Cancel;
use kv_node::api::diagnosis::Flush;
use serde::Serialize;

use super::flushes;
use super::folder::Folder;
use super::place::Place;
use super::restore::check;
use super::rewind::{history_name, read_files};
use super::segments::incomplete_files;

/// One line of the output.
#[derive(Debug, Serialize)]
struct Line {
    kind: &'static str,
    from: String,
    to: String,
    location: String,
    /// The value of `kontiki restore --history`, if the archive has rival histories.
    #[serde(skip_serializing_if = "Option::is_none")]
    history: Option<String>,
    #[serde(flatten)]
    flush: Option<Sender>,
}

/// A flush or swap, and who sent it.
#[derive(Debug, Serialize)]
struct Sender {
    command: String,
    user: String,
    client: String,
}

impl Line {
    fn new(kind: &'static str, from_ms: u64, to_ms: u64, location: &str) -> Self {
        let (from, to) = (Timestamp(from_ms).to_string(), Timestamp(to_ms).to_string());
        Self { kind, from, to, location: location.to_owned(), history: None, flush: None }
    }
}

pub(super) fn run(from: &str, json: bool, verify: bool) -> Result<()> {
    let root = Folder::new(from)?;
    let listing = root.list()?;
    let mut archives = Vec::new();
    for (folder, catalog) in &listing.archives {
        let incomplete = incomplete_files(folder, catalog)?;
        for segment in incomplete.values() {
            cli_base::note!("warning: {} is missing", folder.path(&segment.to_string()));
        }
        archives.extend(lines(folder, &catalog.without(&Vec::from_iter(incomplete.into_keys()))));
    }
    let dated =
        listing.dated.iter().map(|it| Line::new("backup", it.0, it.0, &root.dated_path(*it)));
    let mut flushed = Vec::new();
    for (folder, _) in &listing.archives {
        for Flush { at_ms, command, user, client } in flushes::read(folder)? {
            let flush = Some(Sender { command, user, client });
            flushed.push(Line { flush, ..Line::new("flush", at_ms, at_ms, folder.location()) });
        }
    }
    let mut out = io::stdout().lock();
    if !json {
        writeln!(out, "{:10}  {:24}  {:24}  LOCATION", "KIND", "FROM", "TO")?;
    }
    // Scripts read the latest period from the last line.
    for line in flushed.into_iter().chain(archives).chain(dated) {
        if json {
            writeln!(out, "{}", serde_json::to_string(&line)?)?;
        } else {
            let Line { kind, from, to, location, history, flush } = line;
            let flush =
                flush.map(|it| format!("  {} by {} from {}", it.command, it.user, it.client));
            let history = history.map(|it| format!(" --history {it}")).unwrap_or_default();
            writeln!(
                out,
                "{kind:10}  {from}  {to}  {location}{history}{}",
                flush.unwrap_or_default()
            )?;
        }
    }
    if verify {
        for (folder, catalog) in &listing.archives {
            read_files(folder, &catalog.files(), &Cancel::new(), &mut |file| Ok(file.verify()?))?;
            flushes::verify(folder)?;
        }
        for path in listing.dated.iter().map(|it| root.dated_path(*it)) {
            check(&Place::new(&path)?).map_err(|it| it.context(format!("cannot use {path}")))?;
        }
        cli_base::note!("all files are intact");
    }
    Ok(())
}

/// The periods of an archive, or of each of its rival histories.
fn lines(folder: &Folder, catalog: &Catalog) -> Vec<Line> {
    let Some(rivals) = catalog.rivals() else { return periods(folder, catalog) };
    let (location, since) = (folder.location(), Timestamp(rivals.since_ms));
    cli_base::note!("warning: since {since}, several clusters have written to {location}");
    let earlier = catalog.ranges().into_iter().filter(|it| *it.start() < rivals.since_ms);
    let earlier = earlier
        .map(|it| Line::new("restorable", *it.start(), rivals.since_ms.min(*it.end()), location));
    let histories = rivals.histories.iter().flat_map(|(first, catalog)| {
        let lines = periods(folder, catalog).into_iter();
        lines.map(|line| Line { history: Some(history_name(*first)), ..line })
    });
    earlier.chain(histories).collect()
}

/// The restorable periods and the gaps after them.
fn periods(folder: &Folder, catalog: &Catalog) -> Vec<Line> {
    let (mut lines, mut end, location) = (Vec::new(), None, folder.location());
    for range in catalog.ranges() {
        lines.extend(end.map(|end| Line::new("gap", end, *range.start(), location)));
        lines.push(Line::new("restorable", *range.start(), *range.end(), location));
        end = Some(*range.end());
    }
    if let Some(span) = catalog.span().filter(|it| Some(*it.end()) > end) {
        lines.push(Line::new("gap", end.unwrap_or_else(|| *span.start()), *span.end(), location));
    }
    lines
}
