//! The architecture as a table: which crate may use which, directly.
//!
//! A crate may depend only on lower layers. Every external dependency is listed too, so that a new
//! one shows up in review. ARCHITECTURE.md gives the reasons.

mod table;

use std::collections::BTreeSet;

use self::table::LAYERS;
use crate::tidy::{Report, Tree};

/// What one crate may depend on directly, from the lowest layer to the highest.
#[derive(Debug)]
struct Layer {
    name: &'static str,
    /// In `[dependencies]` and `[build-dependencies]`, separated by spaces.
    uses: &'static str,
    /// Besides those, in `[dev-dependencies]`.
    tests_use: &'static str,
}

/// The test fixtures, which the tests of any crate may use.
const TESTKIT: &str = "testkit";

/// The binary with only the database. It exists for its short build.
const DATABASE_BINARY: &str = "kontiki-db";

/// The folders of `crates/` whose crates that binary may use.
const DATABASE_FOLDERS: [&str; 2] = ["crates/base/", "crates/db/"];

pub(crate) fn check(tree: &Tree, report: &mut Report) {
    let members = tree
        .crates()
        .into_iter()
        .map(|(name, directory)| (name, format!("{directory}/Cargo.toml")));
    for (name, path) in members.chain([("xtask", "xtask/Cargo.toml".to_owned())]) {
        let Some(file) = tree.get(&path) else {
            continue;
        };
        let Some(layer) = LAYERS.iter().find(|layer| layer.name == name) else {
            report.add(&path, 0, "is in no layer: add it to xtask/src/tidy/layers/table.rs");
            continue;
        };
        check_manifest(layer, &path, file.text(), report);
    }
}

/// The database's binary uses no other service, not even indirectly.
pub(crate) fn check_database(tree: &Tree, report: &mut Report) {
    let used = used_by(DATABASE_BINARY);
    for (name, directory) in tree.crates() {
        let is_allowed = DATABASE_FOLDERS.iter().any(|it| directory.starts_with(it));
        if used.contains(name) && !is_allowed {
            let text = format!("{DATABASE_BINARY} depends on it, and may use only base/ and db/");
            report.add(&format!("{directory}/Cargo.toml"), 0, text);
        }
    }
}

/// A crate and all that the table lets it use, directly or not.
fn used_by(name: &'static str) -> BTreeSet<&'static str> {
    let mut used = BTreeSet::from([name]);
    // Arrows point down, so one pass from the top is enough.
    for layer in LAYERS.iter().rev() {
        if used.contains(layer.name) {
            used.extend(layer.uses.split_whitespace());
        }
    }
    used
}

fn check_manifest(layer: &Layer, path: &str, text: &str, report: &mut Report) {
    // A manifest that does not parse is reported by the check of manifests.
    let Ok(manifest) = text.parse::<toml::Table>() else {
        return;
    };
    for (section, may_test) in
        [("dependencies", false), ("build-dependencies", false), ("dev-dependencies", true)]
    {
        let Some(found) = manifest.get(section).and_then(toml::Value::as_table) else {
            continue;
        };
        for name in found.keys() {
            let name = name.as_str();
            let has = |names: &str| names.split(' ').any(|it| it == name);
            let in_tests = may_test && (name == TESTKIT || has(layer.tests_use));
            if !has(layer.uses) && !in_tests {
                let line = text.lines().position(|line| line.starts_with(name));
                let text = format!(
                    "`{name}` is not allowed in [{section}] of {}: say why in xtask/src/tidy/layers/table.rs",
                    layer.name
                );
                report.add(path, line.map_or(0, |line| line + 1), text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(tree: &Tree) -> Vec<String> {
        let mut report = Report::default();
        check(tree, &mut report);
        report.lines()
    }

    #[test]
    fn a_core_that_reaches_for_a_runtime_is_found() {
        let manifest = "[dependencies]\nbytes.workspace = true\ntokio.workspace = true\n";
        let lines = run(&Tree::of(&[("crates/raft/Cargo.toml", manifest)]));
        assert_eq!(
            lines,
            [
                "crates/raft/Cargo.toml:3: `tokio` is not allowed in [dependencies] of raft: say why in \
              xtask/src/tidy/layers/table.rs"
            ]
        );
    }

    #[test]
    fn test_dependencies_are_for_tests_only() {
        let allowed = "[dev-dependencies]\nsim.workspace = true\n";
        assert_eq!(run(&Tree::of(&[("crates/raft/Cargo.toml", allowed)])), [""; 0]);
        let refused = "[dependencies]\nsim.workspace = true\n";
        assert_eq!(run(&Tree::of(&[("crates/raft/Cargo.toml", refused)])).len(), 1);
    }

    #[test]
    fn a_crate_in_no_layer_is_found() {
        let lines = run(&Tree::of(&[("crates/new/Cargo.toml", "")]));
        assert_eq!(lines.len(), 1, "{lines:?}");
    }

    #[test]
    fn a_service_that_the_database_binary_uses_indirectly_is_found() {
        let tree = Tree::of(&[
            ("crates/db/kv-node/Cargo.toml", ""),
            ("crates/geo/raft/Cargo.toml", ""),
            ("crates/geo/geo/Cargo.toml", ""),
        ]);
        let mut report = Report::default();
        check_database(&tree, &mut report);
        let lines = report.lines();
        assert_eq!(lines.len(), 1, "{lines:?}");
        assert!(lines[0].starts_with("crates/geo/raft/"), "{lines:?}");
    }

    #[test]
    fn arrows_between_our_crates_point_down() {
        for (at, layer) in LAYERS.iter().enumerate() {
            for other in layer.uses.split(' ') {
                let below = LAYERS[..at].iter().any(|lower| lower.name == other);
                let ours = LAYERS.iter().any(|any| any.name == other);
                assert!(below || !ours, "{} uses {other}, which is above it", layer.name);
            }
        }
    }
}
