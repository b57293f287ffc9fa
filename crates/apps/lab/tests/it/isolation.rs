//! No server can lose a safeguard: the code that would skip it is not compiled into its crates.

use std::fs;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The manifests of all crates and of the workspace, with their directories' names.
fn manifests() -> Vec<(String, String)> {
    let children = |path: PathBuf| fs::read_dir(path).unwrap().map(|it| it.unwrap().path());
    let crates = children(root().join("crates")).filter(|it| it.is_dir()).flat_map(children);
    let directories = crates.chain([root().canonicalize().unwrap()]);
    let read = |directory: PathBuf| {
        let name = directory.file_name()?.to_str()?.to_owned();
        Some((name, fs::read_to_string(directory.join("Cargo.toml")).ok()?))
    };
    directories.filter_map(read).collect()
}

/// The lines of a manifest that apply to a product build, without comments.
fn product_lines(manifest: &str) -> impl Iterator<Item = &str> {
    let mut is_for_tests = false;
    let lines = manifest.lines().filter_map(|line| line.split('#').next());
    lines.filter(move |line| {
        if line.starts_with('[') {
            is_for_tests = line.contains("dev-dependencies");
        }
        !is_for_tests
    })
}

/// Cargo unifies features, so one manifest would switch the bugs on for the whole binary.
#[test]
fn only_tests_and_the_second_compilation_of_raft_enable_planted_bugs() {
    let enables = |line: &str| line.contains("\"planted\"") || line.contains("/planted\"");
    let mut enabling = manifests();
    assert!(enabling.len() > 40);
    enabling.retain(|(_, manifest)| product_lines(manifest).any(enables));
    let names: Vec<_> = enabling.iter().map(|(name, _)| name).collect();
    assert_eq!(names, ["raft-planted"]);
}

#[test]
fn only_the_laboratory_links_the_planted_core_and_the_simulators() {
    let users = |dependency: &str| {
        let uses = |line: &str| line.starts_with(dependency) && line.contains("workspace");
        let mut users = manifests();
        users.retain(|(_, manifest)| product_lines(manifest).any(uses));
        let mut names: Vec<_> = users.into_iter().map(|(name, _)| name).collect();
        names.sort();
        names
    };
    for dependency in ["raft-planted", "raft-sim", "shard-sim", "geo-sim", "mapreduce-sim"] {
        assert_eq!(users(dependency), ["lab"], "{dependency}");
    }
    assert_eq!(users("lab"), ["cli", "fuzz-bodies"]);
}
