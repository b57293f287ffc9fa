//! `cargo xtask api`: checks that the public Rust items of the released commits still exist.
//!
//! An item must keep its path and its signature; a re-export or a type alias will do. The only
//! additions that count are new fields and variants of the exhaustive types that users see.
//! `cargo semver-checks` does not fit: it takes a re-export from another crate of the
//! workspace for a removal.

mod surface;

use std::collections::BTreeMap;
use std::process::Command;

use anyhow::{Context as _, Result, bail, ensure};
use xtask::sh;

use crate::modules::Workspace;
use crate::tidy::Tree;
use surface::Surface;

/// The commits whose interface every later release keeps: see `docs/compatibility.md`.
const RELEASES: [&str; 4] = ["fc7205b", "09b40e6", "cbb5205", "76200ece"];

/// The first releases promised every public item. Later ones promise only the documented items of
/// [`USER_CRATES`].
const WHOLE_RELEASES: usize = 3;

const USER_CRATES: &[&str] = &[
    "actors",
    "geo",
    "kmeans",
    "kv",
    "kv_client",
    "kv_proto",
    "lsp",
    "mapreduce",
    "market",
    "market_proto",
    "raft",
];

/// Signatures that changed without breaking their uses: a parameter that became `impl Into`, and
/// an array that grows with each fuzz target.
const GENERALIZED: &[&str] = &["kv::http::HttpServer::serve", "fuzz_bodies::TARGETS"];

pub(crate) fn run() -> Result<()> {
    let tree = Tree::read(&sh::root())?;
    let current = Surface::of(&Workspace::parse(&tree.rust_sources())?);
    let mut releases = Vec::new();
    for (nth, commit) in RELEASES.into_iter().enumerate() {
        let files = sources_at(commit)?;
        let files = files.iter().map(|(path, text)| (&**path, &**text));
        let surface = Surface::of(&Workspace::parse(&files.collect())?);
        releases.push(if nth < WHOLE_RELEASES {
            surface
        } else {
            surface.documented_in(USER_CRATES)
        });
    }
    let mut count = 0;
    for (nth, released) in releases.iter().enumerate() {
        // Where two releases disagree, the later one is kept.
        let next = releases[..WHOLE_RELEASES].get(nth + 1);
        let superseded = next.map(|next| released.broken_in(next));
        let superseded = superseded.unwrap_or_default();
        let mut problems = released.broken_in(&current);
        problems.retain(|(path, _)| {
            !GENERALIZED.contains(path) && superseded.iter().all(|(it, _)| it != path)
        });
        if nth >= WHOLE_RELEASES {
            problems.extend(released.extended_in(&current));
        }
        for (path, problem) in &problems {
            eprintln!("{}: {path} {problem}", RELEASES[nth]);
        }
        count += problems.len();
    }
    if count > 0 {
        bail!("{count} released items are gone or changed: keep each one in a `compat` module");
    }
    println!("api: the public items of {} are intact", RELEASES.join(", "));
    Ok(())
}

/// Whether this clone has the released commits. A shallow one does not.
pub(crate) fn has_history() -> bool {
    let has = |commit: &&str| git(&["cat-file", "-e", &format!("{commit}^{{commit}}")]).is_ok();
    RELEASES.iter().all(has)
}

/// The Rust sources of the crates at a commit.
fn sources_at(commit: &str) -> Result<BTreeMap<String, String>> {
    // Prints each line as `COMMIT:PATH\0TEXT`.
    let lines = git(&["grep", "--null", "", commit, "--", "crates/*/src/*.rs"])
        .with_context(|| format!("cannot read commit {commit}; is this a shallow clone?"))?;
    let mut files = BTreeMap::<String, String>::new();
    for (name, text) in lines.lines().filter_map(|line| line.split_once('\0')) {
        let (_, path) = name.split_once(':').context("unexpected output of git grep")?;
        let file = files.entry(path.to_owned()).or_default();
        file.push_str(text);
        file.push('\n');
    }
    Ok(files)
}

fn git(args: &[&str]) -> Result<String> {
    let mut git = Command::new("git");
    // A user's configuration could add line numbers or colour.
    git.args(["-c", "grep.lineNumber=false", "-c", "color.ui=never"]);
    let output = git.args(args).current_dir(sh::root()).output()?;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "git {}: {}", args[0], errors.trim());
    Ok(String::from_utf8(output.stdout)?)
}
