//! SVG charts, drawn by `bench/plots`.

use std::fs;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde::Serialize;
use xtask::sh;

/// The directory for pictures: the manual's, unless `dry`.
pub(super) fn images(dry: bool) -> Result<PathBuf> {
    match dry {
        true => super::directory(),
        false => Ok(sh::root().join("docs/images")),
    }
}

/// Writes an SVG of one of the kinds that `plots` knows.
pub(super) fn draw(kind: &str, panels: &[impl Serialize], path: &Path) -> Result<()> {
    let plots = super::build_peer("plots")?;
    let mut program = Command::new(&plots)
        .arg(kind)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .with_context(|| plots.display().to_string())?;
    let mut input = program.stdin.take().context("its input is piped")?;
    input.write_all(&serde_json::to_vec(panels)?)?;
    drop(input);
    let output = program.wait_with_output()?;
    ensure!(output.status.success(), "drawing: {}", output.status);
    fs::create_dir_all(path.parent().context("a picture is in a directory")?)?;
    fs::write(path, output.stdout).with_context(|| path.display().to_string())?;
    println!("written: {}", path.display());
    Ok(())
}
