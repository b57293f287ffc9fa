//! `cargo xtask dist`: packages of the `kontiki` program, in `target/dist`.

use std::env;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use clap::{Args, ValueEnum};

use crate::sh;

#[derive(Args, Debug)]
pub(crate) struct DistArgs {
    /// The packages to build [default: all].
    #[arg(value_enum)]
    formats: Vec<Format>,
    /// Package this program instead of a new release build.
    #[arg(long, value_name = "PATH")]
    binary: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// A Python wheel with the program and the package in python/. Needs Python 3.11.
    Wheel,
}

pub(crate) fn run(args: &DistArgs) -> Result<()> {
    let target =
        sh::root().join(env::var_os("CARGO_TARGET_DIR").unwrap_or_else(|| "target".into()));
    let binary = if let Some(binary) = &args.binary {
        binary
            .canonicalize()
            .with_context(|| format!("cannot find {}", binary.display()))?
    } else {
        sh::run_cargo(
            &["build", "--release", "--locked", "--package", "kontiki"],
            &[],
        )?;
        target.join("release/kontiki")
    };
    let directory = target.join("dist");
    let formats = if args.formats.is_empty() {
        Format::value_variants()
    } else {
        &args.formats
    };
    for format in formats {
        match format {
            Format::Wheel => {
                let script = Path::new("python/build_wheel.py");
                sh::run("python3", &[script, &binary, &directory], &[])?;
            }
        }
    }
    Ok(())
}
