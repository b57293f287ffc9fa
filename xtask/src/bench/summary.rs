//! The summary table of docs/benchmarks.md: the committed headline ratios.

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::ValueEnum as _;

use crate::bench::Bench;
use crate::bench::report::Row;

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
        let cells = line.trim().trim_matches('|').split('|').map(str::trim);
        let cells: Result<[&str; 4], _> = cells.collect::<Vec<_>>().try_into();
        let [bench, what, peer, ratio] = cells.map_err(|_| anyhow!("it needs four cells"))?;
        let ratio: f64 = ratio.parse().context("the ratio is not a number")?;
        ensure!(
            ratio > 0.0 && ratio.is_finite(),
            "the ratio must be positive"
        );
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
        let row = self.line.trim_end().trim_end_matches('|');
        let names = row.rsplit_once('|').map_or(row, |(names, _)| names);
        document.replacen(&self.line, &format!("{names}| {ratio:.2} |"), 1)
    }
}

/// Reads the summary of a document.
pub(super) fn parse(document: &str) -> Result<Vec<Headline>> {
    let table = document.lines().skip_while(|line| line.trim() != HEADER);
    let rows = table.skip(2).take_while(|line| line.starts_with('|'));
    let rows = rows.map(|line| Headline::parse(line).with_context(|| format!("the row {line}")));
    let headlines = rows.collect::<Result<Vec<_>>>()?;
    ensure!(!headlines.is_empty(), "no table with the header {HEADER}");
    Ok(headlines)
}

/// The document with `rows` in place of the summary's rows of one benchmark.
pub(super) fn replace(document: &str, bench: Bench, rows: &[Row]) -> Result<String> {
    let old = parse(document)?.into_iter().filter(|it| it.bench == bench);
    let old: Vec<String> = old.map(|it| it.line).collect();
    let name = old.first().and_then(|line| line.split('|').nth(1));
    let name = name.with_context(|| format!("the summary has no ratio of {bench:?}"))?;
    let line = |row: &Row| {
        let (what, peer) = (&row.what, &row.peer_name);
        let ratio = row.ratio.with_context(|| format!("no ratio: {what}"))?;
        Ok(format!("|{name}| {what} | {peer} | {ratio:.2} |"))
    };
    let new = rows.iter().map(line).collect::<Result<Vec<_>>>()?;
    let old = old.join("\n");
    ensure!(
        document.contains(&old),
        "the rows of {bench:?} are not adjacent"
    );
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
        let updated = parse(&before).unwrap()[0].update(&before, 12.345_6);
        assert_eq!(
            updated,
            document("| `geo-store` | puts, 3 nodes | etcd | 12.35 |")
        );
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
            assert!(parse(&document(row)).unwrap_err().to_string().contains(row));
        }
        assert!(parse("no table").is_err());
    }
}
