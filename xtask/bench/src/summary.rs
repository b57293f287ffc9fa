//! The summary table of bench/results/README.md: the committed headline ratios.
//!
//! Ratios depend on the CPU, so further columns may follow `Ratio`, each headed by a CPU model. On
//! such a CPU its column applies, and `Ratio` only where that has no figure.

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum as _;

use crate::Bench;
use crate::report::Row;

/// The file of the committed ratios.
pub(super) const PATH: &str = "bench/results/README.md";

const HEADER: &str = "| Benchmark | Measurement | Peer | Ratio |";
const RATIO_COLUMN: usize = 3;
const NO_FIGURE: &str = "-";

/// A row of the summary. Its names are those of a row that the benchmark measures.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Headline {
    pub(super) bench: Bench,
    pub(super) what: String,
    pub(super) peer: String,
    /// Kontiki's rate divided by the peer's.
    pub(super) ratio: f64,
    /// The row as it stands in the document.
    line: String,
    /// The column that applies to this CPU.
    column: usize,
}

impl Headline {
    fn parse(line: &str, column: usize) -> Result<Self> {
        let cells = cells(line);
        let (&[bench, what, peer, general, ..], Some(&own)) = (&cells[..], cells.get(column))
        else {
            bail!("it has too few cells");
        };
        let ratio = if own == NO_FIGURE { general } else { own };
        let ratio: f64 = ratio.parse().context("the ratio is not a number")?;
        ensure!(ratio > 0.0 && ratio.is_finite(), "the ratio must be positive");
        Ok(Self {
            bench: Bench::from_str(bench.trim_matches('`'), false).map_err(anyhow::Error::msg)?,
            what: what.to_owned(),
            peer: peer.to_owned(),
            ratio,
            line: line.to_owned(),
            column,
        })
    }

    /// The document with another ratio in this row.
    pub(super) fn update(&self, document: &str, ratio: f64) -> String {
        let ratio = format!("{ratio:.2}");
        let mut cells = cells(&self.line);
        cells[self.column] = &ratio;
        document.replacen(&self.line, &format!("| {} |", cells.join(" | ")), 1)
    }
}

/// The cells of a row of a Markdown table.
pub(super) fn cells(line: &str) -> Vec<&str> {
    line.trim().trim_matches('|').split('|').map(str::trim).collect()
}

/// Reads the summary of a document, with the ratios that apply to a CPU model.
pub(super) fn parse(document: &str, cpu: &str) -> Result<Vec<Headline>> {
    let mut table = document.lines().skip_while(|line| !line.starts_with(HEADER));
    let header = cells(table.next().unwrap_or(HEADER));
    let column = header.iter().position(|it| *it == cpu).unwrap_or(RATIO_COLUMN);
    let rows = table.skip(1).take_while(|line| line.starts_with('|'));
    let rows =
        rows.map(|line| Headline::parse(line, column).with_context(|| format!("the row {line}")));
    let headlines = rows.collect::<Result<Vec<_>>>()?;
    ensure!(!headlines.is_empty(), "no table with the header {HEADER}");
    Ok(headlines)
}

/// The document with `rows` in place of the summary's rows of one benchmark. A row that was there
/// keeps its figures for single CPU models.
pub(super) fn replace(document: &str, bench: Bench, rows: &[Row]) -> Result<String> {
    let mut old = parse(document, "")?;
    old.retain(|it| it.bench == bench);
    let first = old.first().map(|it| cells(&it.line));
    let first = first.with_context(|| format!("the summary has no ratio of {bench:?}"))?;
    let line = |row: &Row| {
        let (name, what, peer) = (first[0], &row.what, &row.peer_name);
        let ratio = row.ratio.with_context(|| format!("no ratio: {what}"))?;
        if let Some(same) = old.iter().find(|it| it.what == *what && it.peer == *peer) {
            return Ok(same.update(&same.line, ratio));
        }
        let models = format!(" {NO_FIGURE} |").repeat(first.len() - RATIO_COLUMN - 1);
        Ok(format!("| {name} | {what} | {peer} | {ratio:.2} |{models}"))
    };
    let new = rows.iter().map(line).collect::<Result<Vec<_>>>()?;
    let old: Vec<_> = old.iter().map(|it| it.line.as_str()).collect();
    let old = old.join("\n");
    ensure!(document.contains(&old), "the rows of {bench:?} are not adjacent");
    Ok(document.replacen(&old, &new.join("\n"), 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(row: &str) -> String {
        format!("text\n\n{HEADER}\n| --- | --- | --- | ---: |\n{row}\n\n| other |\n")
    }

    #[test]
    fn an_update_changes_only_the_ratio() {
        let before = document("| `geo-store` | puts, 3 nodes | etcd | 1.5 |");
        let updated = parse(&before, "Xeon").unwrap()[0].update(&before, 12.345_6);
        assert_eq!(updated, document("| `geo-store` | puts, 3 nodes | etcd | 12.35 |"));
    }

    #[test]
    fn only_the_rows_of_one_benchmark_are_replaced() {
        let before =
            document("| `kv` | a | Redis | 1 |\n| `kv` | b | etcd | 2 |\n| `raft` | c | d | 3 |");
        let row = |peer| Row::at_least("SET", (Some(3.0), peer), "Valkey", 1.0);
        assert_eq!(
            replace(&before, Bench::Kv, &[row(Some(2.0))]).unwrap(),
            document("| `kv` | SET | Valkey | 1.50 |\n| `raft` | c | d | 3 |")
        );
        assert!(replace(&before, Bench::Kv, &[row(None)]).is_err());
    }

    #[test]
    fn a_malformed_row_is_named() {
        for row in [
            "| `kv` | a | b | fast |",
            "| `kv` | a | 1 |",
            "| `nothing` | a | b | 1 |",
            "| `kv` | a | b | 0 |",
        ] {
            assert!(parse(&document(row), "Xeon").unwrap_err().to_string().contains(row));
        }
        assert!(parse("no table", "Xeon").is_err());
    }

    fn with_xeon(rows: &str) -> String {
        document(rows).replace(HEADER, &format!("{HEADER} Xeon |"))
    }

    #[test]
    fn a_cpu_with_its_own_column_reads_and_updates_only_that() {
        let before = with_xeon("| `kv` | a | b | 1 | 2 |\n| `kv` | c | d | 3 | - |");
        let [xeon, other] = ["Xeon", "EPYC"].map(|cpu| parse(&before, cpu).unwrap());
        assert_eq!((xeon[0].ratio, xeon[1].ratio), (2.0, 3.0));
        assert_eq!((other[0].ratio, other[1].ratio), (1.0, 3.0));
        assert_eq!(xeon[1].update(&before, 4.0), before.replace("| - |", "| 4.00 |"));
        assert_eq!(other[0].update(&before, 4.0), before.replace("| 1 |", "| 4.00 |"));
        assert!(parse(&with_xeon("| `kv` | a | b | 1 |"), "Xeon").is_err());
    }

    #[test]
    fn replaced_rows_keep_the_figures_of_single_cpus() {
        let rows = ["a", "c"].map(|what| Row::at_least(what, (Some(3.0), Some(1.0)), "b", 1.0));
        assert_eq!(
            replace(&with_xeon("| `kv` | a | b | 1 | 2 |"), Bench::Kv, &rows).unwrap(),
            with_xeon("| `kv` | a | b | 3.00 | 2 |\n| `kv` | c | b | 3.00 | - |")
        );
    }
}
