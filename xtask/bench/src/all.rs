//! `cargo xtask bench all`: measures the headline ratios, and compares them with the committed ones.
//!
//! Ratios are compared rather than rates, because a peer in the same run cancels out most of the
//! machine. Inputs keep their full size, since ratios depend on it; `--quick` saves rounds.

use std::fs;
use std::time::Instant;

use anyhow::{Context as _, Result, ensure};
use xtask::sh;

use crate::report::{Row, STEAL_AT_START, number};
use crate::summary::{self, Headline};
use crate::{
    Bench, BenchArgs, actors, applications, cores, geo_store, kmeans, kv, lsp, mapreduce, market,
    miner,
};

/// The share by which a ratio may fall below the committed one.
const DROP_MAX: f64 = 0.15;

const QUICK_ROUNDS: usize = 2;

type Measure = fn(&BenchArgs) -> Result<Vec<Row>>;

#[derive(Clone, Copy, Debug)]
struct Rounds {
    first: usize,
    /// For ratios that dropped. One disturbed round moves the median of two, so this takes more.
    confirmation: Option<usize>,
}

/// A committed ratio and what became of it.
#[derive(Debug)]
struct Check<'h> {
    headline: &'h Headline,
    /// The measured row, which has a ratio; or why there is none.
    outcome: Result<Row, String>,
}

pub(super) fn run(args: &BenchArgs) -> Result<()> {
    let path = sh::root().join(summary::PATH);
    let shown = || path.display().to_string();
    let read = || fs::read_to_string(&path).with_context(shown);
    let headlines = summary::parse(&read()?).with_context(shown)?;
    let benches = select(&headlines, &args.benches)?;
    let rounds = Rounds {
        first: if args.quick { QUICK_ROUNDS.min(args.rounds) } else { args.rounds },
        confirmation: (!args.update).then_some(args.rounds),
    };
    let mut checks = Vec::new();
    for (bench, measure) in benches {
        let headlines = headlines.iter().filter(|it| it.bench == bench);
        checks.extend(check_all(headlines, rounds, |headlines, rounds| {
            eprintln!("benchmark {bench:?}, {rounds} rounds");
            let started = Instant::now();
            let rows = measure(&BenchArgs { rounds, quick: false, headlines, ..args.clone() });
            eprintln!("benchmark {bench:?} took {} s", started.elapsed().as_secs());
            rows
        }));
    }
    println!("| Measurement | Kontiki | Peer | | Ratio | Committed | Change | |");
    println!("| --- | ---: | ---: | --- | ---: | ---: | ---: | --- |");
    checks.iter().for_each(|it| println!("{}", it.markdown()));
    if let Some(steal) = STEAL_AT_START.get().and_then(|it| it.percent_since().ok()) {
        println!("CPU steal: {steal:.1} %");
    }
    if args.update {
        let measured = checks.iter().filter_map(|it| Some((it.headline, it.ratio()?)));
        let updated = measured.fold(read()?, |text, (row, ratio)| row.update(&text, ratio));
        fs::write(&path, updated).with_context(shown)?;
        println!("written: {}", shown());
        checks.retain(|it| it.outcome.is_err());
    }
    let failures: Vec<_> = checks.iter().filter_map(Check::failure).collect();
    ensure!(failures.is_empty(), "headline ratios:\n{}", failures.join("\n"));
    Ok(())
}

/// The benchmarks of the summary that were asked for, in its order.
fn select(headlines: &[Headline], wanted: &[Bench]) -> Result<Vec<(Bench, Measure)>> {
    for bench in wanted {
        let is_known = headlines.iter().any(|it| it.bench == *bench);
        ensure!(is_known, "the summary has no ratio of {bench:?}");
    }
    let mut selected = Vec::new();
    for &Headline { bench, .. } in headlines {
        let is_new = selected.iter().all(|(other, _)| *other != bench);
        if is_new && (wanted.is_empty() || wanted.contains(&bench)) {
            let unknown = || format!("{bench:?} is in the summary, but measures no headline");
            selected.push((bench, measure_of(bench).with_context(unknown)?));
        }
    }
    Ok(selected)
}

fn measure_of(bench: Bench) -> Option<Measure> {
    Some(match bench {
        Bench::Kv => kv::headlines,
        Bench::Applications => |args| Ok(applications::run(args)?.rows),
        Bench::Raft => |args| Ok(cores::run(args)?.rows),
        Bench::Mapreduce => mapreduce::headlines,
        Bench::Kmeans => kmeans::headlines,
        Bench::Lsp => lsp::headlines,
        Bench::Miner => miner::headlines,
        Bench::GeoStore => geo_store::headlines,
        Bench::Actors => |args| Ok(actors::run(args)?.rows),
        Bench::Market => market::headlines,
        Bench::All | Bench::Geo | Bench::Mud | Bench::Shard | Bench::Wide => return None,
    })
}

/// Checks the ratios of one benchmark. The result of a confirmation replaces the first one.
fn check_all<'h>(
    headlines: impl Iterator<Item = &'h Headline> + Clone,
    rounds: Rounds,
    mut measure: impl FnMut(Vec<Headline>, usize) -> Result<Vec<Row>>,
) -> Vec<Check<'h>> {
    let rows = measure(headlines.clone().cloned().collect(), rounds.first);
    let mut checks: Vec<_> = headlines.map(|it| Check::new(it, &rows)).collect();
    if let Some(rounds) = rounds.confirmation
        && checks.iter().any(Check::has_dropped)
    {
        let dropped = checks.iter().filter(|it| it.has_dropped());
        for failure in dropped.clone().filter_map(Check::failure) {
            eprintln!("{failure}; measuring again");
        }
        let rows = measure(dropped.map(|it| it.headline.clone()).collect(), rounds);
        let rows = rows.inspect_err(|error| eprintln!("warning: {error:#}"));
        for check in checks.iter_mut().filter(|it| it.has_dropped()) {
            let again = Check::new(check.headline, &rows);
            if again.ratio().is_some() {
                *check = again;
            }
        }
    }
    checks
}

impl<'h> Check<'h> {
    fn new(headline: &'h Headline, rows: &Result<Vec<Row>>) -> Self {
        let Headline { what, peer, .. } = headline;
        let is_same = |row: &&Row| row.what == *what && row.peer_name == *peer;
        let outcome = match rows.as_ref().map(|rows| rows.iter().find(is_same)) {
            Err(error) => Err(format!("the benchmark failed: {error:#}")),
            Ok(None) => Err("the benchmark has no such row".to_owned()),
            Ok(Some(row)) if row.ratio.is_some() => Ok(row.clone()),
            Ok(Some(row)) if row.kontiki.is_none() => Err("Kontiki has no figure".to_owned()),
            Ok(Some(_)) => Err(format!("the peer is missing: {peer}")),
        };
        Self { headline, outcome }
    }

    fn ratio(&self) -> Option<f64> {
        self.outcome.as_ref().ok()?.ratio
    }

    /// The relative change of the ratio.
    fn change(&self) -> Option<f64> {
        Some(self.ratio()? / self.headline.ratio - 1.0)
    }

    fn has_dropped(&self) -> bool {
        self.change().is_some_and(|change| change < -DROP_MAX)
    }

    fn failure(&self) -> Option<String> {
        let Headline { what, peer, ratio, .. } = self.headline;
        match &self.outcome {
            Err(why) => Some(format!("not measured: {what}, against {peer}: {why}")),
            Ok(row) => self.has_dropped().then(|| {
                let measured = number(row.ratio);
                format!("dropped: {what}, against {peer}: {measured} x, was {ratio:.2} x")
            }),
        }
    }

    fn markdown(&self) -> String {
        let Headline { what, peer, ratio, .. } = self.headline;
        let row = self.outcome.clone().unwrap_or_default();
        let [ours, theirs, measured] = [row.kontiki, row.peer, row.ratio].map(number);
        let change = self.change().map(|it| format!("{:+.0} %", it * 100.0));
        let verdict = match &change {
            None => "NOT MEASURED",
            Some(_) if self.has_dropped() => "DROPPED",
            Some(_) => "ok",
        };
        let change = change.unwrap_or_default();
        format!(
            "| {what} | {ours} | {theirs} | {peer} | {measured} | {ratio:.2} | {change} | {verdict} |"
        )
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    const DOCUMENT: &str =
        "| Benchmark | Measurement | Peer | Ratio |\n|-|\n| `kv` | SET | Redis | 2 |";

    const ROUNDS: Rounds = Rounds { first: 2, confirmation: Some(5) };

    fn failures(runs: &[(f64, Option<f64>)]) -> Vec<String> {
        let (headlines, mut runs) = (summary::parse(DOCUMENT).unwrap(), runs.iter());
        let checks = check_all(headlines.iter(), ROUNDS, |_, _| {
            let (ours, theirs) = runs.next().ok_or_else(|| anyhow!("no etcdctl"))?;
            Ok(vec![Row::at_least("SET", (Some(*ours), *theirs), "Redis", 1.0)])
        });
        assert_eq!(runs.len(), 0);
        checks.iter().filter_map(Check::failure).collect()
    }

    #[test]
    fn a_drop_of_more_than_15_percent_fails_if_it_is_seen_twice() {
        let peer = Some(100.0);
        assert!(failures(&[(171.0, peer)]).is_empty());
        assert!(failures(&[(100.0, peer), (200.0, peer)]).is_empty());
        let dropped = ["dropped: SET, against Redis: 1.69 x, was 2.00 x"];
        assert_eq!(failures(&[(169.9, peer), (169.0, peer)]), dropped);
        assert_eq!(failures(&[(169.0, peer)]), dropped);
    }

    #[test]
    fn only_a_dropped_ratio_is_measured_again_and_in_more_rounds() {
        let document = format!("{DOCUMENT}\n| `kv` | GET | Redis | 1 |");
        let (headlines, mut runs) = (summary::parse(&document).unwrap(), Vec::new());
        check_all(headlines.iter(), ROUNDS, |needed, rounds| {
            runs.push((needed, rounds));
            let row = |what| Row::at_least(what, (Some(1.0), Some(1.0)), "Redis", 1.0);
            Ok(vec![row("SET"), row("GET")])
        });
        assert_eq!(runs, [(headlines.clone(), 2), (headlines[..1].to_vec(), 5)]);
    }

    #[test]
    fn a_missing_peer_and_a_failed_benchmark_are_named() {
        assert!(failures(&[(200.0, None)])[0].ends_with("the peer is missing: Redis"));
        assert!(failures(&[])[0].ends_with("the benchmark failed: no etcdctl"));
    }

    #[test]
    fn every_committed_ratio_has_a_benchmark_and_a_row_in_its_section() {
        let document = fs::read_to_string(sh::root().join(summary::PATH)).unwrap();
        let headlines = summary::parse(&document).unwrap();
        assert!(select(&headlines, &[]).unwrap().len() > 1);
        assert_eq!(select(&headlines, &[Bench::Kmeans]).unwrap().len(), 1);
        assert!(select(&headlines, &[Bench::Mud]).is_err());
        let pages = crate::report::pages(crate::report::RESULTS).unwrap();
        for Headline { what, peer, .. } in headlines {
            let (start, peer) = (format!("| {what} |"), format!("| {peer} |"));
            let is_row = |line: &str| line.starts_with(&start) && line.contains(&peer);
            let mut lines = pages.iter().flat_map(|(_, text)| text.lines());
            assert!(lines.any(is_row), "{what}");
        }
    }
}
