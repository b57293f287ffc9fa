//! Compiles the protobuf files with `protox`, so that no `protoc` is needed.

use std::error::Error;
use std::path::PathBuf;
use std::{env, fs};

use prost::Message as _;

/// Every file that has messages of its own, relative to `proto/`.
const FILES: [&str; 6] = [
    "kontiki/accounts/v1/accounts.proto",
    "kontiki/admin/v1/admin.proto",
    "kontiki/classic/v1/classic.proto",
    "kontiki/kv/v1/kv.proto",
    "kontiki/lock/v1/lock.proto",
    "kontiki/shard/v1/shard.proto",
];

fn main() -> Result<(), Box<dyn Error>> {
    let root = PathBuf::from(env::var("CARGO_MANIFEST_DIR")?).join("../../../proto");
    for file in FILES {
        println!("cargo::rerun-if-changed={}", root.join(file).display());
    }
    let descriptors = protox::compile(FILES, [&root])?;
    // Saved with the generated code, for the reflection service.
    let path = PathBuf::from(env::var("OUT_DIR")?).join("descriptors.bin");
    fs::write(path, descriptors.encode_to_vec())?;
    tonic_prost_build::configure().bytes(".").compile_fds(descriptors)?;
    Ok(())
}
