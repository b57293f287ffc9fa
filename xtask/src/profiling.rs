//! What `cargo xtask pgo` needs, and where it builds.

use std::env;
use std::path::PathBuf;

use anyhow::{Context as _, Result, ensure};

use crate::sh;

/// Cargo's target directory for the profile-guided build.
pub fn target_directory() -> PathBuf {
    sh::root().join("target/pgo")
}

/// Checks the tools of that build. Returns an `llvm-profdata` that reads the counts of this
/// compiler's LLVM.
pub fn find_tools() -> Result<String> {
    let has_client = sh::have("redis-benchmark", &["--version"]);
    ensure!(has_client, "redis-benchmark is missing: install redis-tools");
    let merger = env::var("LLVM_PROFDATA").unwrap_or_else(|_| {
        let libraries = output("rustc", &["--print", "target-libdir"]).unwrap_or_default();
        format!("{}/../bin/llvm-profdata", libraries.trim())
    });
    let wanted = llvm_version("rustc", "-vV").context("rustc names no version of LLVM")?;
    ensure!(
        llvm_version(&merger, "--version") == Some(wanted),
        "llvm-profdata {wanted} is missing: run `rustup component add llvm-tools`, or name it in \
         LLVM_PROFDATA"
    );
    Ok(merger)
}

/// The major version of LLVM that a program prints.
fn llvm_version(program: &str, flag: &str) -> Option<u32> {
    let text = output(program, &[flag])?;
    let version = text.split_once("LLVM version")?.1;
    version.trim_start_matches([':', ' ']).split('.').next()?.parse().ok()
}

fn output(program: &str, args: &[&str]) -> Option<String> {
    String::from_utf8(sh::command(program).args(args).output().ok()?.stdout).ok()
}
