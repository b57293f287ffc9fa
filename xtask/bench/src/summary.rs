//! The tables of headline ratios: the README's, and the one that `bench all` checks.

use anyhow::{Context as _, Result, bail, ensure};
use clap::ValueEnum as _;

use crate::Bench;

/// The file of the committed ratios.
pub(super) const PATH: &str = "bench/results/README.md";

const HEADER: &str = "| Benchmark | Measurement | Peer | Ratio |";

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
}

impl Headline {
    fn parse(line: &str) -> Result<Self> {
        let &[bench, what, peer, ratio] = cells(line).as_slice() else {
            bail!("it does not have four cells");
        };
        let ratio: f64 = ratio.parse().context("the ratio is not a number")?;
        ensure!(ratio > 0.0 && ratio.is_finite(), "the ratio must be positive");
        Ok(Self {
            bench: Bench::from_str(bench.trim_matches('`'), false).map_err(anyhow::Error::msg)?,
            what: what.to_owned(),
            peer: peer.to_owned(),
            ratio,
            line: line.to_owned(),
        })
    }

    /// The document with another ratio in this row.
    pub(super) fn update(&self, document: &str, ratio: f64) -> String {
        let ratio = format!("{ratio:.2}");
        let mut cells = cells(&self.line);
        cells[3] = &ratio;
        document.replacen(&self.line, &format!("| {} |", cells.join(" | ")), 1)
    }
}

/// The cells of a row of a Markdown table.
pub(super) fn cells(line: &str) -> Vec<&str> {
    line.trim().trim_matches('|').split('|').map(str::trim).collect()
}

/// Reads the summary of a document.
pub(super) fn parse(document: &str) -> Result<Vec<Headline>> {
    let table = document.lines().skip_while(|line| *line != HEADER);
    let rows = table.skip(2).take_while(|line| line.starts_with('|'));
    let rows = rows.map(|line| Headline::parse(line).with_context(|| format!("the row {line}")));
    let headlines = rows.collect::<Result<Vec<_>>>()?;
    ensure!(!headlines.is_empty(), "no table with the header {HEADER}");
    Ok(headlines)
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
        let updated = parse(&before).unwrap()[0].update(&before, 12.345_6);
        assert_eq!(updated, document("| `geo-store` | puts, 3 nodes | etcd | 12.35 |"));
    }

    #[test]
    fn a_malformed_row_is_named() {
        for row in [
            "| `kv` | a | b | fast |",
            "| `kv` | a | 1 |",
            "| `nothing` | a | b | 1 |",
            "| `kv` | a | b | 0 |",
        ] {
            assert!(parse(&document(row)).unwrap_err().to_string().contains(row));
        }
        assert!(parse("no table").is_err());
    }
}
