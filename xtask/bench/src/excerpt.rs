//! The manual's excerpts of the results: chosen rows, without targets or verdicts.
//!
//! A page of docs/benchmarks chooses its rows and has its own prose. A run updates only the
//! figures of those rows, and the line that names the command and the commit.

use std::fs;

use anyhow::{Context as _, Result};
use xtask::sh;

use crate::report::{self, Row, Table, number};
use crate::summary;

const PAGES: &str = "docs/benchmarks";
const HEADLINES: &str = "README.md";
const HEADER: &str = "| Measurement | Kontiki | Peer | Ratio |";

/// Updates the table's excerpt in the manual, and its headline ratios.
pub(super) fn save(table: &Table) -> Result<()> {
    let origin = format!("{} ({})", report::commit(), report::cpu_model());
    for (path, old) in report::pages(PAGES)? {
        let new = update(&old, table, &origin);
        if new != old {
            fs::write(&path, new).with_context(|| path.display().to_string())?;
            println!("written: {}", path.display());
        }
    }
    for page in [HEADLINES, summary::PATH] {
        let path = sh::root().join(page);
        let old = fs::read_to_string(&path).context(page)?;
        fs::write(&path, update_headlines(old, &table.rows).context(page)?).context(page)?;
    }
    Ok(())
}

/// The page with new figures in the table's section. A row that was not measured is removed,
/// because its old figure would appear to be from the new commit.
fn update(page: &str, table: &Table, origin: &str) -> String {
    let rows: Vec<_> = table.rows.iter().map(markdown).collect();
    let command = format!("Command: `{}`, at commit {origin}.", table.command);
    let mut is_inside = false;
    let mut lines = Vec::new();
    for line in page.lines() {
        if let Some(title) = line.strip_prefix("## ") {
            is_inside = title == table.title;
        }
        if is_inside && line.starts_with("Command: ") {
            lines.push(command.as_str());
        } else if is_inside && line != HEADER && names(line).is_some() {
            match rows.iter().find(|row| names(row) == names(line)) {
                Some(row) => lines.push(row.as_str()),
                None => eprintln!("warning: not measured, so removed from {PAGES}: {line}"),
            }
        } else {
            lines.push(line);
        }
    }
    lines.join("\n") + "\n"
}

fn update_headlines(mut document: String, rows: &[Row]) -> Result<String> {
    for headline in summary::parse(&document)? {
        let row = rows.iter().find(|it| it.what == headline.what && it.peer_name == headline.peer);
        if let Some(ratio) = row.and_then(|it| it.ratio) {
            document = headline.update(&document, ratio);
        }
    }
    Ok(document)
}

fn markdown(row: &Row) -> String {
    let figure = number(row.kontiki);
    let kontiki = match row.unit.as_str() {
        "" => figure,
        "1/s" => format!("{figure}/s"),
        unit => format!("{figure} {unit}"),
    };
    let peer = row.peer.map(|peer| format!("{}: {}", row.peer_name, number(Some(peer))));
    let (peer, ratio) = (peer.as_deref().unwrap_or("-"), number(row.ratio));
    format!("| {} | {kontiki} | {peer} | {ratio} |", row.what)
}

/// The measurement and the peer, if the line is a row of an excerpt.
fn names(line: &str) -> Option<(&str, &str)> {
    let cells = summary::cells(line.strip_prefix('|')?);
    let &[what, _, peer, _] = cells.as_slice() else {
        return None;
    };
    let peer = peer.rsplit_once(": ").map_or("", |(name, _)| name);
    (!what.starts_with("---")).then_some((what, peer))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows() -> [Row; 2] {
        [("etcd", 1.0), ("Valkey", 2.0)]
            .map(|(peer, rate)| Row::at_least("SET", (Some(3.0), Some(rate)), peer, 2.0))
    }

    #[test]
    fn only_the_chosen_rows_of_one_section_are_updated() {
        let section = |title: &str, rows: &str, command: &str| {
            format!("## {title}\n\nHow.\n\n{HEADER}\n|---|-|-|-|\n{rows}\n\nCommand: {command}\n")
        };
        let stale = "| SET | 1/s | Valkey: 1 | 1 |\n| GET | 1/s | - | - |";
        let fresh = "| SET | 3.00/s | Valkey: 2.00 | 1.50 |";
        let before = [section("A", stale, "old"), section("B", stale, "old")];
        let after = [section("A", fresh, "`run`, at commit abc."), section("B", stale, "old")];
        let table =
            Table { title: "A", rows: rows().into(), command: "run".into(), ..Table::default() };
        assert_eq!(update(&before.concat(), &table, "abc"), after.concat());
    }

    #[test]
    fn a_headline_follows_its_row() {
        let before = "| Benchmark | Measurement | Peer | Ratio |\n|-|\n\
                      | `kv` | SET | Valkey | 7 |\n| `kv` | GET | Valkey | 8 |";
        let after = update_headlines(before.to_owned(), &rows()).unwrap();
        assert_eq!(after, before.replace('7', "1.50"));
    }

    #[test]
    fn every_headline_is_the_ratio_of_a_row_in_the_manual() {
        let pages = report::pages(PAGES).unwrap();
        let readme = fs::read_to_string(sh::root().join(HEADLINES)).unwrap();
        for headline in summary::parse(&readme).unwrap() {
            let mut lines = pages.iter().flat_map(|(_, text)| text.lines());
            let row = lines.find(|it| names(it) == Some((&headline.what, &headline.peer)));
            let ratio = format!("{:.2}", headline.ratio);
            assert_eq!(row.map(|it| summary::cells(it)[3]), Some(&*ratio), "{}", headline.what);
        }
    }

    #[test]
    fn every_excerpt_has_the_title_of_a_full_result() {
        let results = report::pages(report::RESULTS).unwrap();
        let lines: Vec<_> = results.iter().flat_map(|(_, text)| text.lines()).collect();
        for (_, page) in report::pages(PAGES).unwrap() {
            for heading in page.lines().filter(|line| line.starts_with("## ")) {
                assert!(lines.contains(&heading), "{heading}");
            }
        }
    }
}
