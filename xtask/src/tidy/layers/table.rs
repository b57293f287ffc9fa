//! The allowed direct dependencies of every crate, from the lowest layer to the highest.

use super::{Layer, TESTKIT};

pub(super) const LAYERS: &[Layer] = &[
    // Foundations: pure.
    Layer { name: "stdx", uses: "bytes", tests_use: "" },
    Layer { name: "sim", uses: "bytes stdx", tests_use: "expect-test" },
    // For tests only; see `TESTKIT`.
    Layer { name: TESTKIT, uses: "tempfile tokio", tests_use: "" },
    // Cores: pure. No clock, no socket, no file, no thread, no runtime.
    Layer { name: "raft", uses: "bytes crc32c stdx thiserror", tests_use: "expect-test sim" },
    Layer {
        // For `lab` alone: no server may link planted bugs.
        name: "raft-planted",
        uses: "bytes crc32c stdx thiserror",
        tests_use: "",
    },
    Layer { name: "resp", uses: "bytes thiserror", tests_use: "expect-test stdx" },
    Layer { name: "rdb", uses: "crc thiserror", tests_use: "" },
    Layer {
        name: "kv-core",
        uses: "bytes libm lz4_flex rdb resp smallvec stdx thiserror xxhash-rust",
        // Itself, with the feature that plants bugs.
        tests_use: "expect-test kv-core sim",
    },
    Layer { name: "group-core", uses: "bytes kv-core raft stdx thiserror", tests_use: "" },
    Layer {
        name: "accounts",
        // Password hashing is pure computation; `kv-core` has the key patterns.
        uses: "argon2 base64 hex kv-core thiserror unicode-normalization",
        tests_use: "stdx",
    },
    Layer { name: "shard-core", uses: "bytes futures-util kv-core stdx thiserror", tests_use: "" },
    Layer { name: "push-core", uses: "bytes kv-core stdx", tests_use: "" },
    Layer {
        name: "shard-sim",
        uses: "bytes futures-util group-core kv-core push-core shard-core sim stdx",
        tests_use: "",
    },
    Layer {
        name: "kv-commands",
        uses: "accounts bytes kv-core resp",
        tests_use: "rdb stdx testkit",
    },
    Layer {
        name: "raft-sim",
        uses: "bytes crc32c group-core kv-core raft sim stdx",
        // The cores again, with the feature that plants bugs.
        tests_use: "expect-test kv-core raft",
    },
    Layer {
        name: "lsp-core",
        // The wire format is JSON with base64, byte for byte what other implementations send.
        // Version 2 is encrypted: the Noise handshake, the data cipher, and the key stream that
        // supplies randomness.
        uses: "base64 bytes chacha20 chacha20poly1305 serde serde_json snow stdx thiserror",
        tests_use: "expect-test lsp-sim sim",
    },
    Layer { name: "lsp-sim", uses: "base64 bytes lsp-core serde_json sim stdx", tests_use: "" },
    Layer {
        name: "mapreduce-core",
        // Journal records have named fields, so that they are human-readable.
        uses: "serde stdx thiserror",
        tests_use: "expect-test serde_json",
    },
    Layer {
        name: "mapreduce-sim",
        uses: "mapreduce-core sim stdx",
        tests_use: "expect-test mapreduce-core",
    },
    Layer {
        name: "geo-core",
        // Keys are in a hash map with a fixed seed, and are never listed in hash order.
        uses: "bytes crc32c foldhash stdx thiserror",
        tests_use: "",
    },
    Layer { name: "geo-redis", uses: "accounts bytes geo-core kv-core resp", tests_use: "stdx" },
    Layer {
        name: "mud-core",
        // Worlds are TOML and stored state is JSON: both are human-readable.
        uses: "serde serde_json stdx thiserror toml unicode-normalization unicode-security",
        tests_use: "expect-test",
    },
    // Pure as well, with SIMD intrinsics.
    Layer { name: "kmeans-kernels", uses: "", tests_use: "stdx" },
    Layer {
        // Pure, but for measuring the kernels' speed with a clock.
        name: "miner-kernels",
        uses: "thiserror",
        tests_use: "sha2 stdx",
    },
    Layer {
        name: "miner-core",
        uses: "hex miner-kernels serde serde_json stdx thiserror",
        // Itself, with the feature that plants bugs.
        tests_use: "expect-test miner-core sim",
    },
    Layer {
        name: "market-core",
        // Records are human-readable JSON. An order's id is a hash of its request. Search ignores
        // accents.
        uses: "hex html-escape serde serde_json sha2 stdx thiserror unicode-normalization",
        tests_use: "expect-test sim",
    },
    // Shells: files, sockets, threads.
    Layer {
        name: "listen",
        // `rustls-webpki` reads a certificate's identity, which rustls does not expose.
        uses: "axum futures-core hyper-util parking_lot rustix rustls rustls-webpki socket2 stdx \
            thiserror tokio tokio-rustls tokio-stream tonic tower tracing",
        tests_use: "rcgen tempfile",
    },
    Layer { name: "grpc-macros", uses: "quote syn", tests_use: "" },
    Layer { name: "exposition", uses: "", tests_use: "" },
    Layer {
        name: "monitor",
        uses: "axum exposition form_urlencoded listen parking_lot serde_json tokio tonic tracing",
        tests_use: "",
    },
    Layer {
        name: "passwords",
        uses: "accounts listen metrics parking_lot ring rustix thiserror tokio tracing",
        tests_use: "tokio",
    },
    Layer { name: "files", uses: "tracing", tests_use: "tempfile" },
    Layer {
        name: "io-formats",
        // Input may be in legacy code pages (encoding_rs, chardetng) or compressed.
        uses: "bytes bzip2 chardetng encoding_rs flate2 lz4_flex memchr object_store reqwest \
            rustls serde stdx thiserror tokio tokio-stream url zstd",
        tests_use: "tempfile",
    },
    Layer {
        name: "wal",
        uses: "bytes crc32c files rustix stdx thiserror",
        tests_use: "expect-test tempfile",
    },
    Layer {
        name: "engine",
        uses: "bytes crc32c files fjall foldhash hashbrown kv-core parking_lot rustix stdx \
            tempfile thiserror tracing xxhash-rust",
        tests_use: "expect-test mimalloc redb",
    },
    Layer {
        name: "backup",
        uses: "bytes crc32c engine kv-core lz4_flex thiserror",
        tests_use: "stdx",
    },
    Layer {
        name: "kv-script",
        // `ring` has SHA-1, which names scripts.
        uses: "bytes hex mlua resp ring stdx tracing",
        tests_use: "",
    },
    Layer {
        name: "kv-proto",
        uses: "bytes prost protox tonic tonic-prost tonic-prost-build",
        tests_use: "",
    },
    // The database. No frontend may use another one, and the client uses none of the server.
    Layer {
        name: "kv-client",
        uses: "accounts base64 bytes clap http-body kv-core kv-proto listen parking_lot \
            prost ring stdx thiserror tokio tonic tower-layer",
        tests_use: "",
    },
    Layer {
        name: "kv-node",
        uses: "accounts base64 bytes crc32c engine exposition files group-core hex kv-commands \
            kv-core \
            libc listen metrics parking_lot passwords push-core raft ring rustix shard-core \
            socket2 stdx thiserror tokio tonic tracing wal",
        tests_use: "tempfile",
    },
    Layer {
        name: "kv-resp",
        uses: "accounts bytes engine futures-util kv-commands kv-core kv-node kv-script listen \
            parking_lot push-core rdb resp stdx thiserror tokio tracing",
        tests_use: "",
    },
    Layer {
        name: "kv-grpc",
        uses: "accounts bytes engine grpc-macros http-body kv-core kv-node kv-proto listen prost \
            raft rustix shard-core stdx thiserror tokio tokio-stream tonic tonic-health \
            tonic-reflection tower-layer tracing",
        tests_use: "",
    },
    Layer {
        name: "kv-http",
        uses: "accounts kv-core kv-node listen \
            metrics-exporter-prometheus monitor resp serde_json stdx thiserror tokio",
        tests_use: "",
    },
    Layer {
        name: "kv-line",
        uses: "accounts bytes engine kv-core kv-node listen memchr socket2 thiserror tokio \
            tracing",
        tests_use: "",
    },
    Layer {
        name: "kv",
        uses: "accounts bytes engine kv-client kv-core kv-grpc kv-http kv-line kv-node \
            kv-proto kv-resp listen parking_lot stdx thiserror tokio tonic \
            unicode-normalization",
        tests_use: "raft rcgen rdb redis resp rustix shard-core sim tempfile tokio-stream \
            tonic-health tonic-reflection tracing-subscriber wal",
    },
    Layer {
        name: "actors",
        // Their messages between nodes are generated here: no other crate uses them.
        uses: "bytes listen parking_lot prost protox stdx thiserror tokio tokio-stream tonic \
            tonic-prost tonic-prost-build tracing",
        tests_use: "",
    },
    Layer {
        name: "geo",
        uses: "accounts actors base64 bytes files geo-core geo-redis grpc-macros kv-proto listen \
            monitor parking_lot passwords prost protox resp rustix serde_json stdx thiserror tokio \
            tokio-stream tonic tonic-prost tonic-prost-build tower-layer tracing wal",
        tests_use: "tempfile",
    },
    Layer {
        name: "mud",
        uses: "accounts axum bytes files flate2 futures-util geo grpc-macros hex kv listen monitor \
            mud-core parking_lot prost protox rustix serde serde_json sha2 socket2 stdx thiserror \
            tokio tokio-stream tonic tonic-prost tonic-prost-build tracing unicode-segmentation \
            unicode-width",
        tests_use: "tempfile",
    },
    Layer {
        name: "geo-sim",
        // The actors that a server runs, not only the cores.
        uses: "actors bytes geo geo-core parking_lot sim stdx tokio",
        tests_use: "expect-test geo-core",
    },
    Layer {
        name: "lab",
        uses: "bytes clap crc32c geo-sim lsp-sim mapreduce-sim raft raft-planted raft-sim \
            serde_json shard-sim sim stdx thiserror",
        tests_use: "tempfile",
    },
    Layer {
        name: "mapreduce-data",
        uses: "bytes crc32c flate2 foldhash glob half hashbrown \
            hex io-formats lz4_flex memchr object_store parquet regex regex-syntax rustix \
            serde serde_json stdx thiserror tokio tokio-stream unicode-normalization \
            xxhash-rust zstd",
        tests_use: "bzip2 expect-test tempfile",
    },
    Layer {
        name: "lsp",
        uses: "bytes lsp-core parking_lot quinn-udp rustix socket2 stdx thiserror tokio \
            tracing",
        // The tests' own peer writes LSP's JSON by hand.
        tests_use: "base64 serde_json",
    },
    Layer {
        name: "launch",
        uses: "clap listen rcgen rustix serde_json stdx tempfile thiserror tokio tonic \
            tracing",
        tests_use: "",
    },
    Layer {
        name: "kmeans",
        // Its gRPC messages are generated here: they are few, and no other crate uses them.
        uses: "bytes kmeans-kernels kv-client launch listen mapreduce-data prost protox \
            serde serde_json stdx tempfile thiserror tokio tokio-stream tonic \
            tonic-prost tonic-prost-build tracing",
        tests_use: "flate2 lz4_flex parquet",
    },
    Layer {
        name: "mapreduce",
        // The command line is in here, because a user's binary with jobs in Rust has it too.
        uses: "bytes clap files grpc-macros indicatif kv launch listen mapreduce-core \
            mapreduce-data monitor prost protox rustix serde serde_json stdx thiserror tokio \
            tokio-stream tonic tonic-prost tonic-prost-build tracing tracing-subscriber",
        tests_use: "tempfile",
    },
    Layer {
        name: "market-proto",
        uses: "prost protox tonic tonic-prost tonic-prost-build",
        tests_use: "",
    },
    Layer {
        name: "market",
        // Pages are written in `maud`, which escapes what users typed.
        uses: "axum bytes engine grpc-macros hex hmac hyper-util image kv kv-proto lettre listen \
            market-core market-proto maud monitor multer parking_lot reqwest ring rustls serde \
            serde_json sha2 stdx thiserror tokio tokio-stream tonic tonic-health tonic-reflection \
            tracing url",
        tests_use: "rcgen tar tempfile zstd",
    },
    // The fuzz targets: every decoder of untrusted input.
    Layer {
        name: "fuzz-bodies",
        uses: "backup bytes geo geo-core geo-redis kmeans kv kv-core kv-proto lab lsp-core \
            mapreduce mapreduce-data miner-core prost raft rdb resp stdx wal",
        tests_use: "",
    },
    // The binary, and the tools beside it.
    Layer {
        name: "miner",
        uses: "bytes hex kv listen lsp miner-core miner-kernels monitor serde serde_json stdx \
            thiserror \
            tokio tracing",
        tests_use: "tempfile",
    },
    Layer { name: "allocator", uses: "mimalloc", tests_use: "" },
    // The command lines.
    Layer {
        name: "cli-base",
        uses: "anyhow clap indicatif kv-client listen monitor rustix serde_json stdx tokio toml \
            tracing tracing-subscriber",
        tests_use: "",
    },
    Layer {
        name: "kv-import",
        // A RESP client of the source and the target. `rustls-platform-verifier` trusts a hosted
        // Redis.
        uses: "bytes clap cli-base futures-util indicatif kv-core listen memchr parking_lot \
            percent-encoding rdb resp ring rustix rustls rustls-platform-verifier stdx tempfile \
            thiserror tokio tokio-rustls url",
        tests_use: "",
    },
    Layer {
        name: "kv-cli",
        uses: "allocator anyhow backup base64 bytes clap clap_complete cli-base engine files \
            indicatif io-formats kv kv-core kv-import kv-proto listen ratatui rcgen rustix serde \
            serde_json stdx tokio toml tonic tracing wal",
        tests_use: "tempfile",
    },
    Layer {
        name: "geo-cli",
        uses: "allocator anyhow bytes clap cli-base geo listen mud serde serde_json stdx tokio \
            tonic",
        tests_use: "",
    },
    Layer {
        name: "kmeans-cli",
        uses: "anyhow clap cli-base indicatif kmeans kv launch listen mapreduce-data rustix \
            serde_json stdx tokio",
        tests_use: "",
    },
    Layer {
        name: "lsp-cli",
        uses: "anyhow bytes clap cli-base hdrhistogram hex indicatif listen lsp lsp-core rustix \
            serde serde_json stdx tokio",
        tests_use: "",
    },
    Layer {
        name: "miner-cli",
        uses: "anyhow clap cli-base files indicatif kv listen lsp miner miner-core \
            miner-kernels monitor rustix stdx tokio tracing",
        tests_use: "",
    },
    Layer {
        name: "market-cli",
        uses: "anyhow backup clap cli-base files indicatif io-formats kv kv-cli kv-core listen \
            market market-core market-proto serde serde_json stdx tokio toml tonic",
        tests_use: "",
    },
    Layer {
        name: "mud-cli",
        uses: "anyhow clap cli-base futures-util geo geo-cli kv listen mud mud-core ratatui \
            rustix serde serde_json stdx tokio tokio-stream tokio-tungstenite tonic tracing",
        tests_use: "",
    },
    Layer { name: "kontiki-db", uses: "allocator kv-cli", tests_use: "" },
    Layer {
        name: "cli",
        uses: "allocator anyhow clap cli-base geo-cli kmeans-cli kv-cli lab listen lsp lsp-cli \
            mapreduce mapreduce-data market-cli miner-cli mud-cli stdx",
        // `sim`: fault plans and the linearizability checker. `tar` and `zstd`: directories of
        // released versions are kept as archives. `backup` and `engine`: backups that no current
        // node would write. `geo`: fills the log of a game's store.
        tests_use: "backup bytes engine geo kv kv-core kv-proto lsp-core market market-proto miner \
            miner-kernels redis rustix serde serde_json sim tar tempfile tokio tonic zstd",
    },
    Layer {
        name: "xtask",
        uses: "anyhow clap proc-macro2 quote rustix serde serde_json syn toml",
        tests_use: "tempfile",
    },
];
