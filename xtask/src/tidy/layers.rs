//! The architecture as a table: which crate may use which, directly.
//!
//! Arrows point down only, and every foreign dependency of every crate is decided here, so
//! that a new one is a line in a review and never an accident. ARCHITECTURE.md gives the
//! reasons.

use crate::tidy::{Report, Tree};

/// What one crate may depend on directly, from the bottom of the house to its top.
#[derive(Debug)]
struct Layer {
    name: &'static str,
    /// In `[dependencies]` and `[build-dependencies]`.
    uses: &'static [&'static str],
    /// Besides those, in `[dev-dependencies]`.
    tests_use: &'static [&'static str],
}

/// The test fixtures, which the tests of any crate may use.
const TESTKIT: &str = "testkit";

const LAYERS: &[Layer] = &[
    // Foundations: pure.
    Layer {
        name: "stdx",
        uses: &["bytes"],
        tests_use: &[],
    },
    Layer {
        name: "sim",
        uses: &["bytes", "stdx"],
        tests_use: &["expect-test"],
    },
    // For tests only; see `TESTKIT`.
    Layer {
        name: TESTKIT,
        uses: &["tempfile", "tokio"],
        tests_use: &[],
    },
    // Cores: pure. No clock, no socket, no file, no thread, no runtime.
    Layer {
        name: "raft",
        uses: &["bytes", "crc32c", "stdx", "thiserror"],
        tests_use: &["expect-test", "sim"],
    },
    Layer {
        name: "kv-core",
        uses: &["bytes", "smallvec", "stdx", "thiserror", "xxhash-rust"],
        // Itself, with the feature that plants bugs.
        tests_use: &["expect-test", "kv-core", "sim"],
    },
    Layer {
        name: "group-core",
        uses: &["bytes", "kv-core", "raft", "stdx", "thiserror"],
        tests_use: &[],
    },
    Layer {
        name: "accounts",
        // Hashing a password is arithmetic; `kv-core` has the patterns of keys.
        uses: &[
            "argon2",
            "base64",
            "kv-core",
            "thiserror",
            "unicode-normalization",
        ],
        tests_use: &[],
    },
    Layer {
        name: "shard-core",
        uses: &["bytes", "futures-util", "kv-core", "stdx", "thiserror"],
        tests_use: &[],
    },
    Layer {
        name: "shard-sim",
        uses: &[
            "bytes",
            "futures-util",
            "kv-core",
            "shard-core",
            "sim",
            "stdx",
        ],
        tests_use: &[],
    },
    Layer {
        name: "resp",
        uses: &["bytes", "thiserror"],
        tests_use: &["expect-test", "stdx"],
    },
    Layer {
        name: "raft-sim",
        uses: &[
            "bytes",
            "crc32c",
            "group-core",
            "kv-core",
            "raft",
            "sim",
            "stdx",
        ],
        // The cores again, with the feature that plants bugs.
        tests_use: &["expect-test", "kv-core", "raft"],
    },
    Layer {
        name: "lsp-core",
        // The wire format is JSON with base64, byte for byte what the other ends send. Version 2
        // is encrypted: Noise's handshake, the cipher of the data phase, and the key stream
        // that randomness is drawn from.
        uses: &[
            "base64",
            "bytes",
            "chacha20",
            "chacha20poly1305",
            "serde",
            "serde_json",
            "snow",
            "stdx",
            "thiserror",
        ],
        tests_use: &["expect-test", "sim"],
    },
    Layer {
        name: "mapreduce-core",
        // The journal's records are values with names, to be read by people too.
        uses: &["serde", "stdx", "thiserror"],
        tests_use: &["expect-test", "serde_json"],
    },
    Layer {
        name: "mapreduce-sim",
        uses: &["mapreduce-core", "sim", "stdx"],
        tests_use: &["expect-test", "mapreduce-core"],
    },
    Layer {
        name: "geo-core",
        // Keys are found by hash: without a random seed, and never listed in its order.
        uses: &[
            "bytes",
            "crc32c",
            "foldhash",
            "hashbrown",
            "stdx",
            "thiserror",
        ],
        tests_use: &[],
    },
    Layer {
        name: "mud-core",
        // Worlds are TOML, and what is kept is JSON: people read both.
        uses: &[
            "serde",
            "serde_json",
            "stdx",
            "thiserror",
            "toml",
            "unicode-normalization",
            "unicode-security",
        ],
        tests_use: &["expect-test"],
    },
    // Pure as well, with SIMD intrinsics.
    Layer {
        name: "kmeans-kernels",
        uses: &[],
        tests_use: &["stdx"],
    },
    Layer {
        // Pure, but for measuring the kernels' speed with a clock.
        name: "miner-kernels",
        uses: &["thiserror"],
        tests_use: &["sha2", "stdx"],
    },
    Layer {
        name: "miner-core",
        uses: &["miner-kernels", "serde", "serde_json", "stdx", "thiserror"],
        // Itself, with the feature that plants bugs.
        tests_use: &["expect-test", "miner-core", "sim"],
    },
    Layer {
        name: "market-core",
        // Records are JSON, to be read by people too. Hashes make an order's number of its request.
        // Accents make no difference to a search.
        uses: &[
            "html-escape",
            "serde",
            "serde_json",
            "sha2",
            "thiserror",
            "unicode-normalization",
        ],
        tests_use: &["expect-test", "sim", "stdx"],
    },
    // Shells: files, sockets, threads.
    Layer {
        name: "listen",
        uses: &[
            "futures-core",
            "hyper-util",
            "parking_lot",
            "rustls",
            // Whose certificate it is, which rustls doesn't tell.
            "rustls-webpki",
            "socket2",
            "thiserror",
            "tokio",
            "tokio-rustls",
            "tonic",
            "tracing",
        ],
        tests_use: &["rcgen", "rustix", "tempfile"],
    },
    Layer {
        name: "files",
        uses: &["tracing"],
        tests_use: &["tempfile"],
    },
    Layer {
        name: "wal",
        uses: &["bytes", "crc32c", "files", "rustix", "stdx", "thiserror"],
        tests_use: &["expect-test", "tempfile"],
    },
    Layer {
        name: "engine",
        uses: &[
            "bytes",
            "crc32c",
            "files",
            "fjall",
            "foldhash",
            "hashbrown",
            "kv-core",
            "parking_lot",
            "rustix",
            "stdx",
            "thiserror",
            "tracing",
        ],
        tests_use: &["expect-test", "mimalloc", "redb", "tempfile"],
    },
    Layer {
        name: "backup",
        uses: &[
            "bytes",
            "crc32c",
            "engine",
            "kv-core",
            "lz4_flex",
            "thiserror",
        ],
        tests_use: &["stdx"],
    },
    Layer {
        name: "kv-proto",
        uses: &[
            "bytes",
            "prost",
            "protox",
            "tonic",
            "tonic-prost",
            "tonic-prost-build",
        ],
        tests_use: &[],
    },
    Layer {
        name: "kv",
        uses: &[
            "accounts",
            "axum",
            "base64",
            "bytes",
            // The flags that every service listens with.
            "clap",
            "crc32c",
            "engine",
            "files",
            "foldhash",
            "futures-core",
            "group-core",
            "hashbrown",
            "http-body",
            "kv-core",
            "kv-proto",
            "listen",
            // The kernel's state of clock synchronisation, which no safe crate reads.
            "libc",
            // Newlines in lines of up to a MiB.
            "memchr",
            "metrics",
            "metrics-exporter-prometheus",
            "parking_lot",
            "prost",
            "protox",
            "raft",
            "resp",
            // Digests and random bytes, for whoever signs in.
            "ring",
            "rustix",
            "serde",
            "serde_json",
            "shard-core",
            "socket2",
            "stdx",
            "thiserror",
            "tokio",
            "tokio-stream",
            "tonic",
            "tonic-health",
            "tonic-prost",
            "tonic-prost-build",
            "tonic-reflection",
            "tower-layer",
            "tracing",
            "unicode-normalization",
            "wal",
        ],
        tests_use: &[
            "expect-test",
            "redis",
            "sim",
            "tempfile",
            "tracing-subscriber",
        ],
    },
    Layer {
        name: "actors",
        // Their messages between nodes are generated here: nobody else uses them.
        uses: &[
            "bytes",
            "parking_lot",
            "prost",
            "protox",
            "stdx",
            "thiserror",
            "tokio",
            "tokio-stream",
            "tonic",
            "tonic-prost",
            "tonic-prost-build",
            "tracing",
        ],
        tests_use: &["listen"],
    },
    Layer {
        name: "geo",
        uses: &[
            "actors",
            "axum",
            "bytes",
            "files",
            "geo-core",
            "listen",
            "parking_lot",
            "prost",
            "protox",
            "rustix",
            "stdx",
            "thiserror",
            "tokio",
            "tokio-stream",
            "tonic",
            "tonic-prost",
            "tonic-prost-build",
            "tracing",
            "wal",
        ],
        tests_use: &["tempfile"],
    },
    Layer {
        name: "mud",
        uses: &[
            "accounts",
            "axum",
            "bytes",
            "files",
            "flate2",
            "futures-util",
            "geo",
            "kv",
            "listen",
            "mud-core",
            "parking_lot",
            "prost",
            "protox",
            "rustix",
            "serde",
            "serde_json",
            "sha2",
            "socket2",
            "stdx",
            "thiserror",
            "tokio",
            "tokio-stream",
            "tonic",
            "tonic-prost",
            "tonic-prost-build",
            "tracing",
            "unicode-segmentation",
            "unicode-width",
        ],
        tests_use: &["tempfile"],
    },
    Layer {
        name: "geo-sim",
        // The actors that a server runs, not only the cores.
        uses: &[
            "actors",
            "bytes",
            "geo",
            "geo-core",
            "parking_lot",
            "sim",
            "stdx",
            "tokio",
        ],
        tests_use: &["expect-test", "geo-core"],
    },
    Layer {
        name: "mapreduce-data",
        // Text as people save it: in code pages (encoding_rs, chardetng) and packed (bzip2, ..).
        uses: &[
            "bytes",
            "bzip2",
            "chardetng",
            "crc32c",
            "encoding_rs",
            "flate2",
            "foldhash",
            "glob",
            "hashbrown",
            "lz4_flex",
            "memchr",
            "object_store",
            "parquet",
            "regex",
            "regex-syntax",
            "reqwest",
            "rustix",
            "rustls",
            "serde",
            "serde_json",
            "thiserror",
            "tokio",
            "tokio-stream",
            "unicode-normalization",
            "url",
            "xxhash-rust",
            "zstd",
        ],
        tests_use: &["expect-test", "stdx", "tempfile"],
    },
    Layer {
        name: "lsp",
        uses: &[
            "bytes",
            "lsp-core",
            "parking_lot",
            "quinn-udp",
            "rustix",
            "socket2",
            "stdx",
            "thiserror",
            "tokio",
            "tracing",
        ],
        // The tests' own peer writes LSP's JSON by hand.
        tests_use: &["base64", "serde_json"],
    },
    Layer {
        name: "kmeans",
        // Its gRPC messages are generated here: they are few, and nobody else uses them.
        uses: &[
            "bytes",
            "kmeans-kernels",
            "kv",
            "listen",
            "mapreduce-data",
            "parquet",
            "prost",
            "protox",
            "serde",
            "serde_json",
            "stdx",
            "tempfile",
            "thiserror",
            "tokio",
            "tokio-stream",
            "tonic",
            "tonic-prost",
            "tonic-prost-build",
            "tracing",
        ],
        tests_use: &["flate2", "lz4_flex"],
    },
    Layer {
        name: "mapreduce",
        // The command line is in here, because a user's binary with jobs in Rust has it too.
        uses: &[
            "bytes",
            "clap",
            "files",
            "indicatif",
            "kv",
            "listen",
            "mapreduce-core",
            "mapreduce-data",
            "prost",
            "protox",
            "rustix",
            "serde",
            "serde_json",
            "stdx",
            "thiserror",
            "tokio",
            "tokio-stream",
            "tonic",
            "tonic-prost",
            "tonic-prost-build",
            "tracing",
            "tracing-subscriber",
        ],
        tests_use: &["tempfile"],
    },
    Layer {
        name: "market-proto",
        uses: &[
            "prost",
            "protox",
            "tonic",
            "tonic-prost",
            "tonic-prost-build",
        ],
        tests_use: &[],
    },
    Layer {
        name: "market",
        // Pages are written in `maud`, which escapes what users typed.
        uses: &[
            "axum",
            "bytes",
            "hmac",
            "hyper-util",
            "kv",
            "kv-proto",
            "listen",
            "market-core",
            "market-proto",
            "maud",
            "parking_lot",
            "serde",
            "serde_json",
            "sha2",
            "thiserror",
            "tokio",
            "tokio-stream",
            "tonic",
            "tonic-health",
            "tonic-reflection",
            "tracing",
            "url",
        ],
        tests_use: &["tar", "tempfile", "zstd"],
    },
    // Beside them: every decoder of bytes from outside, for the fuzzer.
    Layer {
        name: "fuzz-bodies",
        uses: &[
            "backup",
            "bytes",
            "kmeans",
            "kv",
            "kv-core",
            "kv-proto",
            "lsp-core",
            "mapreduce",
            "mapreduce-data",
            "miner-core",
            "prost",
            "raft",
            "resp",
            "stdx",
            "wal",
        ],
        tests_use: &[],
    },
    // The binary, and the tools beside it.
    Layer {
        name: "miner",
        uses: &[
            "bytes",
            "kv",
            "lsp",
            "miner-core",
            "miner-kernels",
            "serde",
            "serde_json",
            "stdx",
            "thiserror",
            "tokio",
            "tracing",
        ],
        tests_use: &["tempfile"],
    },
    Layer {
        name: "allocator",
        uses: &["mimalloc"],
        tests_use: &[],
    },
    Layer {
        name: "cli",
        uses: &[
            "allocator",
            "anyhow",
            "backup",
            "base64",
            "bytes",
            "clap",
            "clap_complete",
            "engine",
            "files",
            "futures-util",
            "geo",
            "hdrhistogram",
            "indicatif",
            "kmeans",
            "kv",
            "kv-core",
            "kv-proto",
            "listen",
            "lsp",
            "lsp-core",
            "market",
            "market-core",
            "market-proto",
            "mapreduce",
            "mapreduce-data",
            "miner",
            "miner-core",
            "miner-kernels",
            "mud",
            "mud-core",
            "ratatui",
            "rcgen",
            "rustix",
            "serde",
            "serde_json",
            "stdx",
            "tokio",
            "tokio-stream",
            "tokio-tungstenite",
            "toml",
            "tonic",
            "tracing",
            "tracing-subscriber",
            "wal",
        ],
        // `sim`: plans of faults, and the checker of histories. `tar` and `zstd`: directories of
        // released versions are kept as archives.
        tests_use: &["redis", "sim", "tar", "tempfile", "zstd"],
    },
    Layer {
        name: "xtask",
        uses: &["anyhow", "clap", "rustix", "serde", "serde_json", "toml"],
        tests_use: &["tempfile"],
    },
];

pub(crate) fn check(tree: &Tree, report: &mut Report) {
    let members = tree
        .crates()
        .into_iter()
        .map(|name| (name, format!("crates/{name}/Cargo.toml")));
    for (name, path) in members.chain([("xtask", "xtask/Cargo.toml".to_owned())]) {
        let Some(file) = tree.get(&path) else {
            continue;
        };
        let Some(layer) = LAYERS.iter().find(|layer| layer.name == name) else {
            report.add(
                &path,
                0,
                "is in no layer: add it to xtask/src/tidy/layers.rs",
            );
            continue;
        };
        check_manifest(layer, &path, file.text(), report);
    }
}

fn check_manifest(layer: &Layer, path: &str, text: &str, report: &mut Report) {
    // A manifest that does not parse is reported by the check of manifests.
    let Ok(manifest) = text.parse::<toml::Table>() else {
        return;
    };
    for (section, may_test) in [
        ("dependencies", false),
        ("build-dependencies", false),
        ("dev-dependencies", true),
    ] {
        let Some(found) = manifest.get(section).and_then(toml::Value::as_table) else {
            continue;
        };
        for name in found.keys() {
            let name = name.as_str();
            let in_tests = may_test && (name == TESTKIT || layer.tests_use.contains(&name));
            if !layer.uses.contains(&name) && !in_tests {
                let line = text.lines().position(|line| line.starts_with(name));
                let text = format!(
                    "`{name}` is not allowed in [{section}] of {}: say why in xtask/src/tidy/layers.rs",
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
              xtask/src/tidy/layers.rs"
            ]
        );
    }

    #[test]
    fn test_dependencies_are_for_tests_only() {
        let allowed = "[dev-dependencies]\nsim.workspace = true\n";
        assert_eq!(
            run(&Tree::of(&[("crates/raft/Cargo.toml", allowed)])),
            [""; 0]
        );
        let refused = "[dependencies]\nsim.workspace = true\n";
        assert_eq!(
            run(&Tree::of(&[("crates/raft/Cargo.toml", refused)])).len(),
            1
        );
    }

    #[test]
    fn a_crate_in_no_layer_is_found() {
        let lines = run(&Tree::of(&[("crates/new/Cargo.toml", "")]));
        assert_eq!(lines.len(), 1, "{lines:?}");
    }

    #[test]
    fn arrows_between_our_crates_point_down() {
        for (at, layer) in LAYERS.iter().enumerate() {
            for other in layer.uses {
                let below = LAYERS[..at].iter().any(|lower| lower.name == *other);
                let ours = LAYERS.iter().any(|any| any.name == *other);
                assert!(
                    below || !ours,
                    "{} uses {other}, which is above it",
                    layer.name
                );
            }
        }
    }
}
