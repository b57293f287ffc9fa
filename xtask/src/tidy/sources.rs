//! Checks Rust sources: file length, banned words and module documentation.

use crate::tidy::manifests::CORES;
use crate::tidy::{Report, Source, Tree};

/// A longer file should be split.
const CODE_LINES_MAX: usize = 700;
const TEST_LINES_MAX: usize = 1000;
/// Files that may be longer, each with its reason.
const LONG: &[(&str, &str)] = &[];
/// Shells in which every file needs module documentation, as in the cores.
const DOCUMENTED: &[&str] = &[
    "cli",
    "cli-base",
    "engine",
    "geo-cli",
    "io-formats",
    "kmeans-cli",
    "kontiki-db",
    "kv",
    "kv-cli",
    "kv-client",
    "kv-grpc",
    "kv-http",
    "kv-import",
    "kv-line",
    "kv-node",
    "kv-resp",
    "lab",
    "listen",
    "lsp-cli",
    "market-cli",
    "miner-cli",
    "mud-cli",
    "wal",
];

/// Banned words, each with advice. They are split, so that this file passes the check.
fn banned() -> [(String, &'static str); 6] {
    [
        (["FIX", "ME"].concat(), "mend it, or write an issue"),
        (["XX", "X"].concat(), "mend it, or write an issue"),
        (["HA", "CK"].concat(), "say why it is needed and when it can go"),
        (["dbg", "!("].concat(), "use tracing, or a test"),
        (["util", "ize"].concat(), "use"),
        (["black", "list"].concat(), "deny-list"),
    ]
}

fn is_test(path: &str) -> bool {
    path.contains("/tests/") || path.ends_with("/tests.rs") || path.contains("/benches/")
}

/// The part before an inline test module.
pub(super) fn code_lines(text: &str) -> usize {
    let mut count = 0;
    let mut lines = text.lines().peekable();
    while let Some(line) = lines.next() {
        let next = lines.peek().copied().unwrap_or("");
        if line == "#[cfg(test)]" && next.starts_with("mod ") && next.ends_with('{') {
            break;
        }
        count += 1;
    }
    count
}

pub(super) fn rust(tree: &Tree) -> impl Iterator<Item = &Source> {
    tree.files.iter().filter(|file| file.is("rs"))
}

pub(crate) fn check_lengths(tree: &Tree, report: &mut Report) {
    for file in rust(tree).filter(|file| !LONG.iter().any(|(path, _)| *path == file.path)) {
        let (count, max) = if is_test(&file.path) {
            (file.text().lines().count(), TEST_LINES_MAX)
        } else {
            (code_lines(file.text()), CODE_LINES_MAX)
        };
        if count > max {
            let text = format!("{count} lines; the limit is {max}: split it by concern");
            report.add(&file.path, 0, text);
        }
    }
}

pub(crate) fn check_words(tree: &Tree, report: &mut Report) {
    let banned = banned();
    let todo = ["TO", "DO"].concat();
    for file in rust(tree).chain(tree.files.iter().filter(|file| file.is("md"))) {
        for (number, line) in file.text().lines().enumerate() {
            for (word, instead) in &banned {
                // Inside a longer name in capitals, it is not a marker.
                let mut tails = line.split(word.as_str()).skip(1);
                if tails.any(|tail| !tail.starts_with(char::is_uppercase)) {
                    report.add(&file.path, number + 1, format!("`{word}`: {instead}"));
                }
            }
            if line.contains(&todo) && !line.contains("when ") {
                let text = format!("`{todo}` without a condition: say when it becomes due");
                report.add(&file.path, number + 1, text);
            }
        }
    }
}

/// Every source file of a listed crate starts with module documentation.
pub(crate) fn check_module_docs(tree: &Tree, report: &mut Report) {
    for file in rust(tree).filter(|file| !is_test(&file.path)) {
        let is_listed = |name| CORES.contains(&name) || DOCUMENTED.contains(&name);
        let listed = file.source_of().is_some_and(is_listed);
        let first = file.text().lines().find(|line| !line.starts_with("// ") && !line.is_empty());
        if (listed || file.path.starts_with("xtask/"))
            && !first.is_some_and(|line| line.starts_with("//!"))
        {
            report.add(&file.path, 1, "must start with `//!`: what is this file for?");
        }
    }
}

/// Only `listen` binds ports, so that its loopback guard covers them all. Tests are exempt, and
/// so are the tour's reservations of loopback ports, which never listen.
pub(crate) fn check_listeners(tree: &Tree, report: &mut Report) {
    let product = rust(tree).filter(|file| {
        file.path.starts_with("crates/")
            && !matches!(file.source_of(), Some("listen" | "testkit"))
            && file.path != "crates/apps/tour/src/ports.rs"
            && !file.path.contains("/examples/")
            && !is_test(&file.path)
    });
    for file in product {
        let code = file.text().lines().take(code_lines(file.text()));
        for (number, line) in code.enumerate() {
            if line.contains("TcpListener::") || line.contains("TcpSocket::") {
                let text = "binds a port by itself: `listen::bind` guards it and explains errors";
                report.add(&file.path, number + 1, text);
            }
        }
    }
}

/// The database's frontends use the node only through its module `api`.
pub(crate) fn check_frontends(tree: &Tree, report: &mut Report) {
    let frontends = rust(tree).filter(|file| {
        matches!(file.source_of(), Some("kv-resp" | "kv-grpc" | "kv-line" | "kv-http"))
    });
    for file in frontends {
        for (number, line) in file.text().lines().enumerate() {
            if line.split("kv_node").skip(1).any(|rest| !rest.starts_with("::api")) {
                let text = "bypasses the node's API: export the item from `kv_node::api`";
                report.add(&file.path, number + 1, text);
            }
        }
    }
}

pub(crate) fn check_ascii(tree: &Tree, report: &mut Report) {
    let sources =
        rust(tree).chain(tree.files.iter().filter(|file| file.is("proto") || file.is("toml")));
    for file in sources.filter(|file| !file.path.contains("/testdata/")) {
        for (number, line) in file.text().lines().enumerate() {
            if let Some(found) = line.chars().find(|c| !c.is_ascii()) {
                let text = format!("`{}` is not ASCII: escape it", found.escape_unicode());
                report.add(&file.path, number + 1, text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(check: fn(&Tree, &mut Report), path: &str, text: &str) -> Vec<String> {
        let mut report = Report::default();
        check(&Tree::of(&[(path, text)]), &mut report);
        report.lines()
    }

    #[test]
    fn long_files_are_found_and_inline_tests_do_not_count() {
        let code = "fn f() {}\n".repeat(CODE_LINES_MAX);
        let tests = format!("{code}#[cfg(test)]\nmod tests {{\n{code}}}\n");
        assert_eq!(run(check_lengths, "crates/a/src/b.rs", &tests), [""; 0]);
        let lines = run(check_lengths, "crates/a/src/b.rs", &format!("{code}\n"));
        assert_eq!(
            lines,
            ["crates/a/src/b.rs:0: 701 lines; the limit is 700: split it by concern"]
        );
        assert_eq!(run(check_lengths, "crates/a/tests/it/b.rs", &format!("{code}\n")), [""; 0]);
    }

    #[test]
    fn banned_words_are_found_with_their_line() {
        for (word, _) in banned() {
            let lines = run(check_words, "a.rs", &format!("fine\n// {word}\n"));
            assert_eq!(lines.len(), 1, "{lines:?}");
            assert!(lines[0].starts_with("a.rs:2: "), "{lines:?}");
        }
        let todo = ["TO", "DO"].concat();
        assert_eq!(run(check_words, "a.rs", &format!("// {todo} when shards merge")), [""; 0]);
        assert_eq!(run(check_words, "a.rs", &format!("// {todo} later")).len(), 1);
    }

    #[test]
    fn a_file_without_a_first_comment_is_found() {
        assert_eq!(run(check_module_docs, "crates/raft/src/log.rs", "//! The log.\n"), [""; 0]);
        assert_eq!(run(check_module_docs, "crates/raft/src/log.rs", "use a::b;\n").len(), 1);
        assert_eq!(run(check_module_docs, "crates/raft/tests/it/log.rs", "use a::b;\n"), [""; 0]);
    }

    #[test]
    fn only_one_crate_binds_ports() {
        let code = "fn f() {\n    TcpListener::bind(a);\n}\n";
        let tests = format!("#[cfg(test)]\nmod tests {{\n{code}}}\n");
        for (path, text, found) in [
            ("crates/kv/src/http.rs", code, 1),
            ("crates/kv/src/http.rs", tests.as_str(), 0),
            ("crates/kv/tests/it/http.rs", code, 0),
            ("crates/listen/src/listener.rs", code, 0),
            ("xtask/src/ci.rs", code, 0),
        ] {
            let lines = run(check_listeners, path, text);
            assert_eq!(lines.len(), found, "{path}: {lines:?}");
        }
    }

    #[test]
    fn a_frontend_imports_only_the_api_of_the_node() {
        for (name, text, found) in [
            ("kv-resp", "use kv_node::api::push::Kind;", 0),
            ("kv-resp", "use kv_node::node::Handle;", 1),
            ("kv-line", "use kv_node::{api, node};", 1),
            ("kv-http", "use kv_node as node;", 1),
            ("kv-grpc", "f(kv_node::api::A, kv_node::config::B);", 1),
            ("kv", "pub use kv_node::node;", 0),
        ] {
            let lines = run(check_frontends, &format!("crates/db/{name}/src/lib.rs"), text);
            assert_eq!(lines.len(), found, "{text}: {lines:?}");
        }
    }

    #[test]
    fn sources_are_ascii() {
        assert_eq!(run(check_ascii, "a.rs", "let a = 'b';"), [""; 0]);
        assert_eq!(
            run(check_ascii, "a.rs", "// 5 \u{b5}s"),
            ["a.rs:1: `\\u{b5}` is not ASCII: escape it"]
        );
    }
}
