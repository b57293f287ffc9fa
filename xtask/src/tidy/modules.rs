//! The layers inside `kv`: a module uses those beside it and below it.

use crate::tidy::sources::{code_lines, rust};
use crate::tidy::{Report, Tree};

const ROOT: &str = "crates/kv/src/";

/// From the bottom: the node, its doors, and their clients.
const LAYERS: [&[&str]; 3] = [
    &[
        "accounts",
        "config",
        "log_lines",
        "log_text",
        "node",
        "shards",
        "snapshot",
        "trace",
        "transport",
        "visitors",
    ],
    &[
        "grpc",
        "http",
        "line_server",
        "readiness",
        "resp_server",
        "survivor",
    ],
    &["client", "lib", "lock", "service", "store"],
];

/// Files that may look up, and where.
const EXCEPTIONS: &[(&str, &str)] = &[
    // Rights are about the commands that this door has.
    ("node/start.rs", "resp_server"),
    // The accounts of a service are in its store.
    ("accounts/people.rs", "store"),
];

fn layer_of(module: &str) -> Option<usize> {
    LAYERS.iter().position(|layer| layer.contains(&module))
}

fn first_word(text: &str) -> &str {
    let mut words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    words.next().unwrap_or_default()
}

pub(crate) fn check(tree: &Tree, report: &mut Report) {
    for file in rust(tree) {
        let Some(path) = file.path.strip_prefix(ROOT) else {
            continue;
        };
        let Some(own) = layer_of(first_word(path)) else {
            report.add(
                &file.path,
                1,
                "is in no layer: see xtask/src/tidy/modules.rs",
            );
            continue;
        };
        let code = file
            .text()
            .lines()
            .take(code_lines(file.text()))
            .enumerate();
        for (number, line) in code.filter(|(_, line)| !line.trim_start().starts_with("//")) {
            for used in line.split("crate::").skip(1).map(first_word) {
                if layer_of(used) > Some(own) && !EXCEPTIONS.contains(&(path, used)) {
                    report.add(
                        &file.path,
                        number + 1,
                        format!("uses `{used}`, which stands above it"),
                    );
                }
            }
        }
    }
}
