//! Tables: to the terminal, to bench/results, and as JSON under target/bench.

use std::fmt::Write as _;
use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::sync::OnceLock;

use anyhow::{Context as _, Result};
use serde::Serialize;
use xtask::sh;

use crate::excerpt;
use crate::process::Stolen;

/// A comparison.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Row {
    pub(crate) what: String,
    pub(crate) kontiki: Option<f64>,
    pub(crate) peer: Option<f64>,
    pub(crate) peer_name: String,
    pub(crate) unit: String,
    /// Kontiki divided by the peer.
    pub(crate) ratio: Option<f64>,
    /// What the ratio, or the figure itself, should be.
    pub(crate) aim: String,
    pub(crate) met: Option<bool>,
    /// Further columns, as heading and cell. All rows of a table have the same headings.
    pub(crate) columns: Vec<(String, String)>,
}

impl Row {
    /// A row whose aim is a ratio of at least `aim`.
    pub(crate) fn at_least(
        what: &str,
        pair: (Option<f64>, Option<f64>),
        peer: &str,
        aim: f64,
    ) -> Self {
        let ratio = ratio(pair);
        Self {
            what: what.to_owned(),
            kontiki: pair.0,
            peer: pair.1,
            peer_name: peer.to_owned(),
            unit: "1/s".to_owned(),
            ratio,
            aim: format!(">= {aim:?} x"),
            met: ratio.map(|ratio| ratio >= aim),
            columns: Vec::new(),
        }
    }

    /// A row whose aim is to be no more than the peer; without a peer it is only reported.
    pub(crate) fn at_most(
        what: &str,
        pair: (Option<f64>, Option<f64>),
        peer: &str,
        unit: &str,
    ) -> Self {
        let ratio = ratio(pair);
        Self {
            unit: unit.to_owned(),
            aim: "<= 1.0 x".to_owned(),
            met: ratio.map(|ratio| ratio <= 1.0),
            ..Self::at_least(what, pair, peer, 1.0)
        }
    }

    /// Sets the aim to a ratio of at most `aim`.
    pub(crate) fn with_ratio_at_most(mut self, aim: f64) -> Self {
        self.aim = format!("<= {aim:?} x");
        self.met = self.ratio.map(|ratio| ratio <= aim);
        self
    }

    /// Sets the aim to a figure of at most `aim`.
    pub(crate) fn with_at_most(mut self, aim: f64) -> Self {
        self.aim = format!("<= {aim}");
        self.met = self.kontiki.map(|figure| figure <= aim);
        self
    }

    /// Sets the aim to a figure of at least `aim`.
    pub(crate) fn with_at_least(mut self, aim: f64) -> Self {
        self.aim = format!(">= {aim}");
        self.met = self.kontiki.map(|figure| figure >= aim);
        self
    }

    /// Adds a column with another figure of Kontiki and of the peer, to three digits or fewer.
    pub(crate) fn with_column(mut self, heading: &str, pair: (Option<f64>, Option<f64>)) -> Self {
        let short = |figure: Option<f64>| match figure {
            Some(figure) if (10.0..100.0).contains(&figure) => format!("{figure:.0}"),
            Some(figure) if (1.0..10.0).contains(&figure) => format!("{figure:.1}"),
            _ => number(figure),
        };
        let cell = format!("{} / {}", short(pair.0), short(pair.1));
        self.columns.push((heading.to_owned(), cell));
        self
    }

    /// Whether anything was measured for it.
    pub(crate) const fn has_figures(&self) -> bool {
        self.kontiki.is_some() || self.peer.is_some()
    }

    /// A row that is only reported.
    pub(crate) fn reported(mut self) -> Self {
        self.aim.clear();
        self.met = None;
        self
    }
}

/// The result of a benchmark.
#[derive(Clone, Debug, Default)]
pub(crate) struct Table {
    /// Also the name of the JSON file.
    pub(crate) name: &'static str,
    pub(crate) title: &'static str,
    /// How it was measured, in whole sentences.
    pub(crate) method: String,
    pub(crate) rows: Vec<Row>,
    pub(crate) command: String,
}

impl Table {
    /// The section of bench/results.
    pub(crate) fn markdown(&self) -> String {
        let mut text = format!("## {}\n\n{}\n\n", self.title, self.method);
        let columns = self.rows.first().map_or(&[][..], |row| &row.columns);
        text.push_str(
            "| measurement | Kontiki | peer | peer name | unit | ratio | target | result |",
        );
        text.extend(columns.iter().map(|(heading, _)| format!(" {heading} |")));
        text.push_str("\n| --- | ---: | ---: | --- | --- | ---: | --- | --- |");
        text.push_str(&" ---: |".repeat(columns.len()));
        text.push('\n');
        for row in &self.rows {
            let met = row.met.map_or("", |met| if met { "met" } else { "missed" });
            let ratio = row.ratio.map_or_else(|| "-".to_owned(), |ratio| format!("{ratio:.2}"));
            let (kontiki, peer) = (number(row.kontiki), number(row.peer));
            let Row { what, peer_name, unit, aim, .. } = row;
            write!(
                text,
                "| {what} | {kontiki} | {peer} | {peer_name} | {unit} | {ratio} | {aim} | {met} |"
            )
            .expect("writing to a string cannot fail");
            text.extend(row.columns.iter().map(|(_, cell)| format!(" {cell} |")));
            text.push('\n');
        }
        write!(text, "\nCommand: `{}`. {}\n", self.command, circumstances())
            .expect("writing to a string cannot fail");
        text
    }

    /// Returns the table if it may replace its section. Otherwise prints the rows it has.
    pub(crate) fn if_complete(self, is_complete: bool) -> Option<Self> {
        if !is_complete && !self.rows.is_empty() {
            print!("{}", self.markdown());
            eprintln!("not written: only some of this section's rows were measured");
        }
        is_complete.then_some(self)
    }

    /// Writes the JSON, and unless `dry` the section in bench/results and its excerpt.
    pub(crate) fn save(&self, dry: bool) -> Result<()> {
        let path = crate::directory()?.join(format!("{}.json", self.name));
        fs::write(&path, serde_json::to_string_pretty(&self.rows)? + "\n")?;
        println!("written: {}", path.display());
        if dry {
            return Ok(());
        }
        save_section(self.title, &self.markdown(), self.title)?;
        excerpt::save(self)
    }
}

/// The path and text of every page in a directory.
pub(super) fn pages(directory: &str) -> Result<Vec<(PathBuf, String)>> {
    let mut pages = Vec::new();
    for entry in fs::read_dir(sh::root().join(directory)).with_context(|| directory.to_owned())? {
        let path = entry?.path();
        if path.extension().is_some_and(|it| it == "md") {
            let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
            pages.push((path, text));
        }
    }
    Ok(pages)
}

/// The first page that has a section with this title.
fn page_with(title: &str) -> Result<(PathBuf, String)> {
    let heading = format!("\n## {title}\n");
    let page = pages(RESULTS)?.into_iter().find(|(_, text)| text.contains(&heading));
    page.with_context(|| format!("add the heading `## {title}` to a page in {RESULTS}"))
}

/// Puts a section, its heading included, on the page that has the section titled `beside`.
pub(crate) fn save_section(title: &str, section: &str, beside: &str) -> Result<()> {
    let (path, old) = page_with(beside)?;
    // A section's links are relative to docs/benchmarks.
    let new = replace_section(&old, title, &section.replace("](../", "](../../docs/"));
    fs::write(&path, new).with_context(|| path.display().to_string())?;
    println!("written: {}", path.display());
    Ok(())
}

/// Set when a benchmark starts, on systems that report CPU steal.
pub(super) static STEAL_AT_START: OnceLock<Stolen> = OnceLock::new();

/// The directory of the result pages.
pub(super) const RESULTS: &str = "bench/results";

/// Puts a section in the place of the one with the same title, or at the end.
fn replace_section(document: &str, title: &str, section: &str) -> String {
    let heading = format!("## {title}\n");
    let Some(start) = document.find(&heading) else {
        return format!("{}\n\n{section}", document.trim_end());
    };
    let rest = &document[start + heading.len()..];
    let end = rest.find("\n## ").map_or(document.len(), |at| start + heading.len() + at + 1);
    let mut text = document[..start].to_owned();
    text.push_str(section);
    if end < document.len() {
        text.push('\n');
        text.push_str(&document[end..]);
    }
    text
}

/// Kontiki divided by the peer; nothing where the peer needed none at all.
fn ratio((kontiki, peer): (Option<f64>, Option<f64>)) -> Option<f64> {
    let peer = peer.filter(|peer| *peer > 0.0)?;
    Some(kontiki? / peer)
}

/// Digits that mean something: 412,345 but 3.21.
pub(crate) fn number(value: Option<f64>) -> String {
    let Some(value) = value else {
        return "-".to_owned();
    };
    if value < 1000.0 {
        return if value < 100.0 { format!("{value:.2}") } else { format!("{value:.0}") };
    }
    let digits = format!("{value:.0}");
    let mut text = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at) % 3 == 0 {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// What a program prints when it runs in the repository.
fn output(program: &str, args: &[&str]) -> Option<String> {
    let output = Command::new(program).args(args).current_dir(sh::root()).output().ok()?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

/// The commit that is measured.
pub(super) fn commit() -> String {
    let mut commit = output("git", &["describe", "--always"]).unwrap_or_default();
    // Earlier benchmarks have written their results, which does not affect this one.
    let changed = output("git", &["diff", "--name-only", "HEAD", "--", ":!*.md", ":!docs"]);
    if changed.is_some_and(|files| !files.is_empty()) {
        commit.push_str("-dirty");
    }
    commit
}

/// When and where, as far as it matters to the figures.
pub(crate) fn circumstances() -> String {
    let date = output("date", &["+%Y-%m-%d %H:%M"]).unwrap_or_default();
    let commit = commit();
    let load = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load: Vec<&str> = load.split_whitespace().take(3).collect();
    let cores = std::thread::available_parallelism().map_or(0, std::num::NonZero::get);
    let memory = fs::read_to_string("/proc/meminfo").unwrap_or_default();
    let kib = memory.split_whitespace().nth(1).and_then(|word| word.parse::<u64>().ok());
    let cpu = cpu_model();
    let gigabytes = kib.unwrap_or(0) >> 20;
    let steal = STEAL_AT_START.get().and_then(|it| it.percent_since().ok());
    let steal = steal.map_or_else(String::new, |it| format!("CPU steal {it:.1} %; "));
    format!(
        "Machine: {cores} cores of {cpu}, {gigabytes} GiB, shared with other work; \
         commit {commit}, {date}; {steal}load average at the end {}.",
        load.join(" ")
    )
}

/// The CPU's model name, without trademarks.
pub(crate) fn cpu_model() -> String {
    let info = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let mut fields = info.lines().filter_map(|line| line.split_once(':'));
    let model = fields.find(|(name, _)| name.trim() == "model name");
    let model = model.map_or(std::env::consts::ARCH, |(_, model)| model.trim());
    let noise = ["(R)", "(TM)", " Processor"];
    noise.iter().fold(model.to_owned(), |model, it| model.replace(it, ""))
}

/// The middle value.
pub(crate) fn median(mut values: Vec<f64>) -> Option<f64> {
    values.sort_by(f64::total_cmp);
    let middle = values.len() / 2;
    match values.len() {
        0 => None,
        count if count % 2 == 1 => Some(values[middle]),
        _ => Some(f64::midpoint(values[middle - 1], values[middle])),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_section_is_replaced_in_its_place() {
        let document = "# T\n\n## A\n\nold\n\n## B\n\nkept\n";
        let text = replace_section(document, "A", "## A\n\nnew\n");
        assert_eq!(text, "# T\n\n## A\n\nnew\n\n## B\n\nkept\n");
        let text = replace_section(&text, "B", "## B\n\nnewer\n");
        assert_eq!(text, "# T\n\n## A\n\nnew\n\n## B\n\nnewer\n");
        let text = replace_section(&text, "C", "## C\n");
        assert_eq!(text, "# T\n\n## A\n\nnew\n\n## B\n\nnewer\n\n## C\n");
    }

    #[test]
    fn numbers_are_readable() {
        assert_eq!(number(Some(1_234_567.8)), "1,234,568");
        assert_eq!(number(Some(999.6)), "1000");
        assert_eq!(number(Some(3.214)), "3.21");
        assert_eq!(number(None), "-");
    }

    #[test]
    fn aims_are_judged() {
        let row = Row::at_least("sets", (Some(50.0), Some(100.0)), "Redis", 0.5);
        assert_eq!((row.ratio, row.met), (Some(0.5), Some(true)));
        let row = Row::at_most("memory", (Some(101.0), Some(100.0)), "etcd", "MB");
        assert_eq!(row.met, Some(false));
        assert_eq!(Row::at_least("x", (Some(1.0), None), "etcd", 10.0).met, None);
    }

    #[test]
    fn further_columns_follow_the_verdict_and_aims_keep_their_digits() {
        let row = Row::at_least("SET", (Some(8.0), Some(10.0)), "Valkey", 0.75);
        let table =
            Table { rows: vec![row.with_column("p99", (Some(31.26), None))], ..Table::default() };
        let expected = "| target | result | p99 |\n\
            | --- | ---: | ---: | --- | --- | ---: | --- | --- | ---: |\n\
            | SET | 8.00 | 10.00 | Valkey | 1/s | 0.80 | >= 0.75 x | met | 31 / - |\n";
        assert!(table.markdown().contains(expected), "{}", table.markdown());
    }

    #[test]
    fn the_median_is_in_the_middle() {
        assert_eq!(median(vec![3.0, 1.0, 2.0]), Some(2.0));
        assert_eq!(median(vec![4.0, 1.0, 2.0, 3.0]), Some(2.5));
        assert_eq!(median(Vec::new()), None);
    }

    #[test]
    fn every_section_is_saved_to_its_own_page() {
        for (path, text) in pages(RESULTS).unwrap() {
            for title in text.lines().filter_map(|line| line.strip_prefix("## ")) {
                assert_eq!(page_with(title).unwrap().0, path, "{title}");
            }
        }
        assert!(page_with("MapReduce").unwrap().0.ends_with("compute.md"));
        let error = page_with("Map").unwrap_err().to_string();
        assert!(error.contains("add the heading `## Map`"), "{error}");
    }
}
