//! The licence notices of the third-party code in the program, which every package must carry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use serde::Deserialize;
use xtask::sh;

use super::stage::output;

pub(super) const FILE_NAME: &str = "LICENSE-THIRD-PARTY";

const INTRODUCTION: &str = "\
Kontiki is built with Rust's standard library (MIT OR Apache-2.0) and the following crates.
Their licence texts follow the list.

";

/// The names of licence files begin with one of these, in any case.
const PREFIXES: [&str; 5] = ["licen", "unlicen", "copying", "copyright", "notice"];

/// Vendored C libraries have their notices up to this many directories deep.
const DEPTH_MAX: usize = 3;

/// The parts of `cargo metadata` that are used.
#[derive(Deserialize)]
struct Metadata {
    packages: Vec<Package>,
}

#[derive(Deserialize)]
struct Package {
    name: String,
    version: String,
    license: Option<String>,
    repository: Option<String>,
    /// `None` for this workspace's own crates.
    source: Option<String>,
    manifest_path: PathBuf,
}

/// Lists the crates, and each distinct text once. Build dependencies count, because some of them
/// hold C sources.
pub(super) fn text() -> Result<String> {
    let cargo = |words: &str| output(sh::cargo(), &words.split(' ').collect::<Vec<_>>());
    let used = cargo("tree --locked --package kontiki --edges no-dev --prefix none")?;
    let used = used.lines().filter_map(|line| {
        let mut words = line.split(' ');
        Some((words.next()?, words.next()?.strip_prefix('v')?))
    });
    let used: BTreeSet<_> = used.collect();
    let metadata = cargo("metadata --locked --format-version 1 --filter-platform host-tuple")?;
    let Metadata { packages } = serde_json::from_str(&metadata)?;

    let mut notices = INTRODUCTION.to_owned();
    let mut texts = BTreeMap::<String, BTreeSet<&str>>::new();
    for package in &packages {
        let Package { name, version, .. } = package;
        if package.source.is_none() || !used.contains(&(name, version)) {
            continue;
        }
        let licence = package.license.as_deref().unwrap_or("see its text");
        let repository = package.repository.as_deref().unwrap_or_default();
        writeln!(notices, "{name} {version} ({licence}) {repository}")?;
        let directory = package.manifest_path.with_file_name("");
        for path in licence_files(&directory, DEPTH_MAX)? {
            let text = fs::read(&path).with_context(|| path.display().to_string())?;
            let text = String::from_utf8_lossy(&text).trim().to_owned();
            texts.entry(text).or_default().insert(name);
        }
    }
    for (text, names) in texts {
        let (rule, names) = ("=".repeat(80), Vec::from_iter(names).join(", "));
        write!(notices, "\n{rule}\n{names}\n{rule}\n\n{text}\n")?;
    }
    Ok(notices)
}

fn licence_files(directory: &Path, depth: usize) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(directory).with_context(|| directory.display().to_string())? {
        let entry = entry?;
        let name = entry.file_name().to_string_lossy().to_lowercase();
        if !entry.file_type()?.is_dir() {
            let is_licence = PREFIXES.iter().any(|prefix| name.starts_with(prefix));
            files.extend(is_licence.then(|| entry.path()));
        } else if depth > 0 {
            files.extend(licence_files(&entry.path(), depth - 1)?);
        }
    }
    Ok(files)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn vendored_libraries_are_credited_and_test_dependencies_are_not() {
        let text = text().unwrap();
        for part in ["\ntokio 1.", "PUC-Rio", "Zstandard", "Daan Leijen"] {
            assert!(text.contains(part), "{part}");
        }
        assert!(!text.contains("\nexpect-test ") && !text.contains("\nkv-core "));
    }
}
