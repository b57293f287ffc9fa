//! `cargo xtask mutants CORE`: mutation testing of a core.
//!
//! cargo-mutants mutates a copy of the repository, builds it, and runs the core's own tests. The
//! few survivors are tried again with the core's simulator, if it has one, which takes longer.
//!
//! An equivalent mutant cannot be caught. `mutants.toml` beside the core's `Cargo.toml` lists those
//! that were examined, with the reason.

use std::collections::BTreeSet;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail};
use clap::Args;
use serde::Deserialize;
use xtask::sh;

use crate::tidy::Tree;

/// The minimum percentage of mutants that must be caught.
const CAUGHT_PERCENT_MIN: f64 = 95.0;
/// The output directory of cargo-mutants, within the repository; ignored by git.
const OUTPUT: &str = "target/mutants";
/// The simulator's timeout for one mutant, in seconds.
const SIMULATOR_SECONDS_MAX: &str = "900";
/// Files that are not mutated: fuzz targets and planted bugs.
const NOT_THE_CORE: [&str; 3] = ["**/fuzz.rs", "**/fuzz/**", "**/planted.rs"];

/// Arguments of `cargo xtask mutants`.
#[derive(Args, Debug)]
pub(crate) struct MutantsArgs {
    /// The crate to mutate, e.g. `kv-core`.
    core: String,
    /// Mutate only files that match, e.g. `glob.rs` or `crates/db/raft/src/log/*`; may be repeated.
    #[arg(long, value_name = "GLOB")]
    file: Vec<String>,
    /// Test only every Nth mutant, beginning with number K, counted from 0: a sample of all files.
    #[arg(long, value_name = "K/N")]
    shard: Option<String>,
}

/// The equivalent mutants that a core's `mutants.toml` lists.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Harmless {
    #[serde(default)]
    harmless: Vec<Reason>,
}

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Reason {
    why: String,
    /// The mutants, in the form that this command prints.
    changes: Vec<String>,
}

/// The results of a run. Missed mutants are named as cargo-mutants prints them.
#[derive(Debug, Default)]
struct Outcome {
    caught: usize,
    /// Mutants whose tests timed out. These count as caught.
    hung: usize,
    not_built: usize,
    missed: Vec<String>,
}

/// Tests the mutants, prints the missed ones, and fails if there are too many.
pub(crate) fn run(args: &MutantsArgs) -> Result<()> {
    if !sh::have(&sh::cargo(), &["mutants", "--version"]) {
        bail!("cargo-mutants is not installed: cargo install --locked cargo-mutants");
    }
    let root = sh::root();
    let tree = Tree::read(&root)?;
    let Some(core) = tree.crates().get(&*args.core).map(|it| root.join(it)) else {
        bail!("there is no crate {}: see crates/", args.core);
    };
    let mut chosen: Vec<&str> = args.file.iter().flat_map(|glob| ["--file", glob]).collect();
    if let Some(shard) = &args.shard {
        chosen.extend(["--shard", shard, "--sharding", "round-robin"]);
    }
    let mut outcome = try_changes(&args.core, &chosen)?;
    if let Some(simulator) = simulator(&tree, &args.core)
        && !outcome.missed.is_empty()
    {
        eprintln!("{} to try with {simulator}", outcome.missed.len());
        let names: Vec<String> = outcome.missed.iter().map(|it| exactly(it)).collect();
        let mut words = vec!["--test-package", &simulator];
        words.extend(["--timeout", SIMULATOR_SECONDS_MAX]);
        words.extend(names.iter().flat_map(|name| ["--re", name]));
        let missed_again = try_changes(&args.core, &words)?.missed;
        outcome.missed.retain(|change| missed_again.contains(change));
        outcome.caught += names.len() - outcome.missed.len();
    }
    let missed: Vec<String> =
        outcome.missed.iter().map(|line| describe(&core, line)).collect::<Result<_>>()?;
    let harmless = read_harmless(&core.join("mutants.toml"))?;
    let whole = args.file.is_empty() && args.shard.is_none();
    report(&args.core, &outcome, &missed, &harmless, whole)
}

/// The crate that simulates a core, if there is one: `raft-sim`, `mapreduce-sim`.
fn simulator(tree: &Tree, core: &str) -> Option<String> {
    let name = format!("{}-sim", core.trim_end_matches("-core"));
    tree.crates().contains_key(&*name).then_some(name)
}

/// A regular expression that matches exactly this text.
fn exactly(text: &str) -> String {
    let mut pattern = String::from("^");
    for letter in text.chars() {
        pattern.extend(r"\.+*?()|[]{}^$".contains(letter).then_some('\\'));
        pattern.push(letter);
    }
    pattern + "$"
}

/// Runs cargo-mutants once.
fn try_changes(core: &str, more: &[&str]) -> Result<Outcome> {
    let mut words = vec!["mutants", "--package", core, "--output", OUTPUT];
    // Their arguments say how much memory to reserve.
    words.extend(["--skip-calls", "with_capacity,reserve,shrink_to"]);
    words.extend(NOT_THE_CORE.iter().flat_map(|glob| ["--exclude", glob]));
    if sh::have(&sh::cargo(), &["nextest", "--version"]) {
        // nextest stops at the first failure, which is enough to catch the mutant.
        words.extend(["--test-tool", "nextest"]);
        words.extend(["--cargo-test-arg", "--max-fail=1:immediate"]);
    }
    words.extend(more);
    let status = sh::status(&sh::cargo(), &words, &[("CARGO_PROFILE_DEV_DEBUG", "0")])?;
    match status.code() {
        // The exit codes for all caught, some missed, and some timed out.
        Some(0 | 2 | 3) => read_outcome(&sh::root()),
        Some(4) => bail!("the tests fail without a mutation: see {OUTPUT}/mutants.out/log"),
        _ => bail!("cargo mutants: {status}"),
    }
}

fn list(root: &Path, name: &str) -> PathBuf {
    root.join(OUTPUT).join("mutants.out").join(name)
}

fn read_outcome(root: &Path) -> Result<Outcome> {
    let lines = |name| -> Result<Vec<String>> {
        let path = list(root, name);
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        Ok(text.lines().map(str::to_owned).collect())
    };
    Ok(Outcome {
        caught: lines("caught.txt")?.len(),
        hung: lines("timeout.txt")?.len(),
        not_built: lines("unviable.txt")?.len(),
        missed: lines("missed.txt")?,
    })
}

/// A mutant's name in `mutants.toml`: its file, the mutation, and the code from there on. Line
/// numbers would be wrong after the next edit above them.
fn describe(core: &Path, line: &str) -> Result<String> {
    let parts = || {
        let (place, change) = line.split_once(": ")?;
        let mut place = place.rsplitn(3, ':');
        let column: usize = place.next()?.parse().ok()?;
        let number: usize = place.next()?.parse().ok()?;
        let (_, file) = place.next()?.split_once("/src/")?;
        Some((file, number, column, change))
    };
    let (file, number, column, change) =
        parts().with_context(|| format!("cannot parse this output of cargo-mutants: {line}"))?;
    let path = core.join("src").join(file);
    let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
    let code: String = text
        .lines()
        .nth(number.saturating_sub(1))
        .unwrap_or_default()
        .chars()
        .skip(column.saturating_sub(1))
        .collect();
    Ok(format!("{file}: {change}: {code}"))
}

fn read_harmless(path: &Path) -> Result<Harmless> {
    match fs::read_to_string(path) {
        Ok(text) => toml::from_str(&text).with_context(|| path.display().to_string()),
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Harmless::default()),
        Err(error) => Err(error).with_context(|| path.display().to_string()),
    }
}

/// Prints the outcome. If `whole`, every mutant was tested, so listed mutants that were not missed
/// are reported as obsolete.
fn report(
    core: &str,
    outcome: &Outcome,
    missed: &[String],
    harmless: &Harmless,
    whole: bool,
) -> Result<()> {
    let known: BTreeSet<&String> = harmless.harmless.iter().flat_map(|r| &r.changes).collect();
    for reason in &harmless.harmless {
        let found: Vec<_> =
            missed.iter().filter(|change| reason.changes.contains(change)).collect();
        if !found.is_empty() {
            println!("harmless: {}", reason.why);
            found.iter().for_each(|change| println!("  {change}"));
        }
    }
    let (listed, unknown): (Vec<_>, Vec<_>) =
        missed.iter().partition(|change| known.contains(change));
    if !unknown.is_empty() {
        println!("missed: write a test, or a reason in {core}'s mutants.toml");
        unknown.iter().for_each(|change| println!("  {change}"));
    }
    if whole {
        for change in known.iter().filter(|change| !missed.contains(change)) {
            println!("caught, or gone: take it out of {core}'s mutants.toml\n  {change}");
        }
    }
    let caught = outcome.caught + outcome.hung;
    let percent = percent(caught, unknown.len());
    println!(
        "{core}: {caught} mutants caught ({} by timeout), {} missed, {} equivalent, \
         {} unviable: {percent:.1} %",
        outcome.hung,
        unknown.len(),
        listed.len(),
        outcome.not_built,
    );
    if percent < CAUGHT_PERCENT_MIN {
        bail!("less than {CAUGHT_PERCENT_MIN} % of the non-equivalent mutants were caught");
    }
    Ok(())
}

/// The percentage of non-equivalent mutants that were caught.
fn percent(caught: usize, missed: usize) -> f64 {
    let all = caught + missed;
    if all == 0 {
        return 100.0;
    }
    100.0 * caught as f64 / all as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_named_by_its_code_and_not_by_its_line() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("src")).unwrap();
        let code = "fn sum() -> u8 {\n    1 + 2 + 3\n}\n";
        fs::write(directory.path().join("src/sum.rs"), code).unwrap();
        let line = "crates/any/src/sum.rs:2:11: replace + with * in sum";
        let name = describe(directory.path(), line).unwrap();
        assert_eq!(name, "sum.rs: replace + with * in sum: + 3");
        assert!(describe(directory.path(), "something else").is_err());
    }

    #[test]
    fn a_missed_change_is_asked_for_by_its_very_name() {
        let pattern = exactly("a.rs:1:2: replace || with * in <T>::f()");
        assert_eq!(pattern, r"^a\.rs:1:2: replace \|\| with \* in <T>::f\(\)$");
    }

    #[test]
    fn what_is_listed_does_not_count_and_what_is_missed_does() {
        let outcome = Outcome { caught: 18, hung: 1, ..Outcome::default() };
        let list = "[[harmless]]\nwhy = 'It is so.'\nchanges = ['a', 'b']";
        let harmless: Harmless = toml::from_str(list).unwrap();
        let missed = ["a", "b", "c"].map(str::to_owned);
        assert!(report("any", &outcome, &missed, &harmless, true).is_ok());
        assert!(report("any", &outcome, &missed, &Harmless::default(), true).is_err());
    }

    #[test]
    fn every_list_of_harmless_changes_can_be_read() {
        let root = sh::root();
        for directory in Tree::read(&root).unwrap().crates().values() {
            let list = read_harmless(&root.join(directory).join("mutants.toml")).unwrap();
            assert!(list.harmless.iter().all(|reason| !reason.why.is_empty()));
        }
    }
}
