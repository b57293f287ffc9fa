//! The architecture as rules about which crate may depend on which. ARCHITECTURE.md has the reasons.

use std::collections::BTreeMap;

use crate::tidy::{CORES, Report, Tree};

/// The folders of `crates/`, from the lowest layer to the highest. A crate may use its own folder
/// and the lower layers.
const LAYERS: [&[&str]; 4] = [&["base"], &["db"], &["compute", "geo", "net"], &["apps"]];

/// Dependencies on a higher layer.
const UPWARD: [(&str, &str); 2] = [
    // Every service's command line can connect to a cluster.
    ("cli-base", "kv-client"),
    // `geo serve` can host the game.
    ("geo-cli", "mud"),
];

/// What a core may use besides other cores. None of these does I/O or reads a clock.
const PURE: &str = "argon2 base64 bytes chacha20 chacha20poly1305 crc crc32c csv foldhash futures-util \
    hashbrown hex html-escape jiff libm lz4_flex memchr miner-kernels rpds serde serde_json sha2 smallvec snow \
    strsim thiserror toml unicode-normalization unicode-security xxhash-rust";

/// This simulator runs the actors that a server runs, not only the cores.
const ACTOR_SIMULATOR: (&str, &str) = ("geo-sim", "actors geo parking_lot tokio");

const FRONTENDS: [&str; 4] = ["kv-grpc", "kv-http", "kv-line", "kv-resp"];

pub(crate) fn check(tree: &Tree, report: &mut Report) {
    let crates = tree.crates();
    let folders = crates.iter().filter_map(|(name, path)| Some((*name, path.split('/').nth(1)?)));
    let folders: BTreeMap<_, _> = folders.collect();
    for (name, directory) in crates {
        let path = format!("{directory}/Cargo.toml");
        if layer_of(folders[name]).is_none() {
            report.add(&path, 0, format!("is in no layer: move it to one of {LAYERS:?}"));
            continue;
        }
        let text = tree.text_of(&path).unwrap_or("");
        // `manifests::check` reports one that is invalid.
        let manifest = text.parse::<toml::Table>().unwrap_or_default();
        let sections = ["dependencies", "build-dependencies"].into_iter();
        let sections = sections.filter_map(|it| manifest.get(it)?.as_table());
        for used in sections.flat_map(toml::Table::keys) {
            if let Some(rule) = broken_rule(name, used, &folders) {
                let line = text.lines().position(|line| line.starts_with(used));
                let text = format!("{name} must not use `{used}`: {rule}");
                report.add(&path, line.map_or(0, |line| line + 1), text);
            }
        }
    }
}

fn layer_of(folder: &str) -> Option<usize> {
    LAYERS.iter().position(|it| it.contains(&folder))
}

/// The rule that forbids this dependency outside tests, if there is one.
fn broken_rule(name: &str, used: &str, folders: &BTreeMap<&str, &str>) -> Option<&'static str> {
    let is_in = |names: &str| names.split(' ').any(|it| it == used);
    let is_pure = CORES.contains(&used)
        || is_in(PURE)
        || name == ACTOR_SIMULATOR.0 && is_in(ACTOR_SIMULATOR.1);
    let is_upward = folders.get(used).is_some_and(|folder| {
        *folder != folders[name] && layer_of(folder) >= layer_of(folders[name])
    });
    let is_server = used == "kv-node" || used == "kv" || FRONTENDS.contains(&used);
    let rules = [
        (CORES.contains(&name) && !is_pure, "a core uses only cores and pure libraries"),
        (
            is_upward && !UPWARD.contains(&(name, used)),
            "a crate uses only its own folder and the lower layers",
        ),
        (FRONTENDS.contains(&name) && FRONTENDS.contains(&used), "no frontend uses another"),
        (name == "kv-client" && is_server, "the client links none of the server"),
        (used == "raft-planted" && name != "lab", "no server may link planted bugs"),
        (used == "testkit" || used == "fuzz-bodies", "it is for tests only"),
    ];
    rules.into_iter().find(|(is_broken, _)| *is_broken).map(|(_, rule)| rule)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn findings(directory: &str, section: &str, used: &str) -> Vec<String> {
        let path = format!("crates/{directory}/Cargo.toml");
        let manifest = format!("[{section}]\nbytes.workspace = true\n{used}.workspace = true\n");
        let others = ["base/stdx", "db/kv-line", "geo/geo", "net/lsp"];
        let others = others.map(|it| format!("crates/{it}/Cargo.toml"));
        let mut files: Vec<_> = others.iter().map(|it| (it.as_str(), "")).collect();
        files.push((&path, &manifest));
        let mut report = Report::default();
        check(&Tree::of(&files), &mut report);
        report.lines()
    }

    #[test]
    fn each_rule_is_enforced_outside_tests() {
        for (directory, used, rule) in [
            ("db/raft", "tokio", "a core uses only"),
            ("db/kontiki-db", "geo", "its own folder and the lower layers"),
            ("compute/kmeans", "lsp", "its own folder and the lower layers"),
            ("db/kv-resp", "kv-line", "no frontend uses another"),
            ("db/kv-client", "kv-node", "none of the server"),
            ("db/kv-node", "raft-planted", "planted bugs"),
            ("db/kv-node", "testkit", "for tests only"),
        ] {
            let lines = findings(directory, "dependencies", used);
            assert_eq!(lines.len(), 1, "{directory} {used}: {lines:?}");
            assert!(lines[0].contains("Cargo.toml:3: ") && lines[0].contains(rule), "{lines:?}");
            assert_eq!(findings(directory, "dev-dependencies", used), [""; 0]);
        }
    }

    #[test]
    fn a_crate_may_use_its_own_folder_and_lower_layers() {
        for (directory, used) in [("db/raft", "stdx"), ("net/miner", "lsp"), ("apps/mud", "geo")] {
            assert_eq!(findings(directory, "dependencies", used), [""; 0]);
        }
    }

    #[test]
    fn a_crate_in_no_layer_is_found() {
        assert_eq!(findings("new/new", "dependencies", "stdx").len(), 1);
    }
}
