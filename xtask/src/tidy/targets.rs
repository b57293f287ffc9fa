//! Checks that no manifest disables tests that exist: cargo would skip them without a message.

use crate::tidy::{Report, Tree};

pub(crate) fn check(tree: &Tree, report: &mut Report) {
    for (name, directory) in tree.crates() {
        let manifest = tree.get(&format!("{directory}/Cargo.toml"));
        // `manifests::check` reports one that is invalid.
        let Some(manifest) = manifest.and_then(|it| it.text().parse::<toml::Table>().ok()) else {
            continue;
        };
        let library = manifest.get("lib");
        let program = manifest.get("bin").and_then(|it| it.get(0));
        let sources = tree.files.iter().filter(|it| it.is("rs"));
        for file in sources.filter(|it| it.source_of() == Some(name)) {
            let target = match file.path.ends_with("/main.rs") {
                true => program,
                false => library.or(program),
            };
            for (line, key) in tests_in(file.text()) {
                if target.and_then(|it| it.get(key)?.as_bool()) == Some(false) {
                    let text = format!("never runs: remove `{key} = false` from Cargo.toml");
                    report.add(&file.path, line, text);
                }
            }
        }
    }
}

/// The line of each test, and the manifest key that enables it.
fn tests_in(text: &str) -> Vec<(usize, &'static str)> {
    let (mut found, mut is_in_block) = (Vec::new(), false);
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line == "#[test]" || line.starts_with("#[tokio::test") {
            found.push((number, "test"));
        } else if let Some(("/// " | "//! ", kind)) = line.split_once("```") {
            is_in_block = !is_in_block;
            let rust = ["", "rust", "no_run", "should_panic", "compile_fail"];
            if is_in_block && kind.split(',').all(|it| rust.contains(&it)) {
                found.push((number, "doctest"));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(manifest: &str, file: &str) -> Vec<String> {
        let source = "//! ```text\n//! ```\n/// ```no_run\n/// ```\n    #[test]\n";
        let path = format!("crates/a/src/{file}");
        let mut report = Report::default();
        let tree = Tree::of(&[("crates/a/Cargo.toml", manifest), (&path, source)]);
        check(&tree, &mut report);
        report.lines()
    }

    #[test]
    fn a_test_in_a_disabled_target_is_found() {
        assert_eq!(
            findings("[lib]\ntest = false\ndoctest = false", "lib.rs"),
            [
                "crates/a/src/lib.rs:3: never runs: remove `doctest = false` from Cargo.toml",
                "crates/a/src/lib.rs:5: never runs: remove `test = false` from Cargo.toml",
            ]
        );
        let program = "[lib]\n[[bin]]\ntest = false";
        assert_eq!(findings(program, "main.rs").len(), 1);
        assert_eq!(findings(program, "lib.rs"), [""; 0]);
        assert_eq!(findings("[lib]\ntest = false", "main.rs"), [""; 0]);
    }
}
