//! An empty package whose dev-dependencies enable every Cargo feature of a workspace build.
//!
//! Cargo unifies features only among the selected packages, so `cargo test -p kv` alone would compile
//! most dependencies a second time. `cargo xtask test -p kv` also selects this package. A test of
//! `xtask` fails if the manifest lacks a feature.

fn main() {}
