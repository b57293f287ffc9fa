//! Checks Markdown files: one title, no broken links, every crate in ARCHITECTURE.md.

use std::collections::HashSet;
use std::path::{Component, Path, PathBuf};

use crate::tidy::{Report, Tree};

pub(crate) fn check(tree: &Tree, report: &mut Report) {
    for file in tree.files.iter().filter(|file| file.is("md")) {
        let prose = prose_lines(file.text());
        let titles: Vec<usize> =
            prose.iter().filter(|(_, line)| line.starts_with("# ")).map(|(at, _)| *at).collect();
        if titles.first() != Some(&1) {
            report.add(&file.path, 1, "must start with its title: `# Title`");
        }
        for &line in titles.iter().skip(1) {
            report.add(&file.path, line, "a second title: use `##`");
        }
        for (number, target) in links_of(file.text()) {
            check_link(tree, &file.path, number, target, report);
        }
    }
}

/// The lines outside fenced code, numbered from 1.
fn prose_lines(text: &str) -> Vec<(usize, &str)> {
    let mut fenced = false;
    let mut lines = Vec::new();
    for (at, line) in text.lines().enumerate() {
        if line.trim_start().starts_with("```") {
            fenced = !fenced;
        } else if !fenced {
            lines.push((at + 1, line));
        }
    }
    lines
}

/// The target of each `[text](target)`, with the number of its line.
pub(crate) fn links_of(text: &str) -> impl Iterator<Item = (usize, &str)> {
    prose_lines(text).into_iter().flat_map(|(number, line)| {
        line.split("](").skip(1).filter_map(move |rest| Some((number, rest.split_once(')')?.0)))
    })
}

/// The file and the anchor that a link on the page `path` leads to, unless it is a URL.
pub(crate) fn resolve<'l>(path: &str, link: &'l str) -> Option<(String, &'l str)> {
    if link.contains("://") || link.starts_with("mailto:") {
        return None;
    }
    let (file, anchor) = link.split_once('#').unwrap_or((link, ""));
    let file = match file {
        "" => PathBuf::from(path),
        file => normal(&Path::new(path).with_file_name(file)),
    };
    Some((file.to_string_lossy().into_owned(), anchor))
}

fn check_link(tree: &Tree, path: &str, line: usize, target: &str, report: &mut Report) {
    if target.contains("utm_") {
        report.add(path, line, "a link with tracking parameters: cut them");
    }
    let Some((resolved, anchor)) = resolve(path, target) else {
        return;
    };
    let mut files = tree.files.iter();
    let found = files.find(|f| Path::new(&f.path).starts_with(&resolved));
    if !found.is_some_and(|f| anchor.is_empty() || !f.is("md") || has_anchor(f.text(), anchor)) {
        report.add(path, line, format!("the link to `{target}` leads nowhere"));
    }
}

/// Whether a heading has this anchor: its text in lowercase, without punctuation, and with hyphens
/// for spaces.
fn has_anchor(text: &str, anchor: &str) -> bool {
    prose_lines(text).into_iter().any(|(_, line)| {
        let heading = line.trim_start_matches('#').trim().to_lowercase();
        let kept = heading.matches(|it: char| it.is_alphanumeric() || " -_".contains(it));
        line.starts_with('#') && kept.collect::<String>().replace(' ', "-") == anchor
    })
}

/// The path without `.` and `..`.
fn normal(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();
    for component in path.components() {
        match component {
            Component::ParentDir => {
                normal.pop();
            }
            Component::Normal(part) => normal.push(part),
            _ => {}
        }
    }
    normal
}

/// ARCHITECTURE.md has a paragraph for every crate.
pub(crate) fn check_architecture(tree: &Tree, report: &mut Report) {
    const MAP: &str = "ARCHITECTURE.md";
    let Some(map) = tree.get(MAP) else {
        return report.add(MAP, 0, "is missing");
    };
    for name in tree.crates().into_keys() {
        if !map.text().contains(&format!("`{name}`")) {
            report.add(MAP, 0, format!("does not mention the crate `{name}`: add a paragraph"));
        }
    }
}

/// Every test that a scenario table names as `module::test` must exist.
pub(crate) fn check_scenarios(tree: &Tree, report: &mut Report) {
    let tests: HashSet<&str> = tree
        .files
        .iter()
        .filter(|file| file.is("rs") && file.path.contains("/tests/"))
        .flat_map(|file| file.text().split("fn ").skip(1))
        .filter_map(|rest| rest.split_once('(').map(|(name, _)| name))
        .collect();
    for file in &tree.files {
        if !file.path.ends_with("/SCENARIOS.md") {
            continue;
        }
        for (number, line) in prose_lines(file.text()) {
            for quoted in line.split('`').skip(1).step_by(2) {
                if let Some(name) = test_name(quoted)
                    && !tests.contains(name)
                {
                    report.add(&file.path, number, format!("there is no test `{quoted}`"));
                }
            }
        }
    }
}

/// The last part of a path in snake case.
fn test_name(path: &str) -> Option<&str> {
    let is_snake = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '_';
    let (_, name) = path.rsplit_once("::")?;
    (!name.is_empty() && name.chars().all(is_snake)).then_some(name)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(check: fn(&Tree, &mut Report), files: &[(&str, &str)]) -> Vec<String> {
        let mut report = Report::default();
        check(&Tree::of(files), &mut report);
        report.lines()
    }

    #[test]
    fn a_document_has_one_title_on_its_first_line() {
        assert_eq!(run(check, &[("a.md", "# A\n\n```sh\n# a comment\n```\n")]), [""; 0]);
        assert_eq!(
            run(check, &[("a.md", "A\n# B\n")]),
            ["a.md:1: must start with its title: `# Title`"]
        );
        assert_eq!(run(check, &[("a.md", "# A\n# B\n")]), ["a.md:2: a second title: use `##`"]);
    }

    #[test]
    fn relative_links_lead_somewhere() {
        let text =
            "# A\n[b](../b.md#part) [c](c/) [web](https://example.org) [here](#a) [no](no.md)";
        let other =
            "# B\n## Part\n## A leader's `--flag`\n[x](#a-leaders---flag) [y](docs/a.md#part)";
        let files = [("docs/a.md", text), ("b.md", other), ("docs/c/d.txt", "")];
        assert_eq!(
            run(check, &files),
            [
                "docs/a.md:2: the link to `no.md` leads nowhere",
                "b.md:4: the link to `docs/a.md#part` leads nowhere"
            ]
        );
    }

    #[test]
    fn tests_in_tables_of_scenarios_exist() {
        let files = [
            ("crates/a/tests/it/b.rs", "#[test]\nfn here() {}"),
            (
                "crates/a/tests/SCENARIOS.md",
                "# A\n| `b::here` | `b::gone` | `b::..` | `b::Type` | `gone` |",
            ),
        ];
        assert_eq!(
            run(check_scenarios, &files),
            ["crates/a/tests/SCENARIOS.md:2: there is no test `b::gone`"]
        );
    }

    #[test]
    fn every_crate_is_on_the_map() {
        let files = [
            ("ARCHITECTURE.md", "# Architecture\n`a` is here\n"),
            ("crates/a/Cargo.toml", ""),
            ("crates/b/Cargo.toml", ""),
        ];
        assert_eq!(
            run(check_architecture, &files),
            ["ARCHITECTURE.md:0: does not mention the crate `b`: add a paragraph"]
        );
    }
}
