//! Runs other programs from the repository's root, and prints each command first.

use std::ffi::OsStr;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, ExitStatus, Stdio};
use std::time::Instant;
use std::{env, fmt};

use anyhow::{Context as _, Result, bail};

/// The repository's root directory.
pub fn root() -> PathBuf {
    let here = env::var_os("CARGO_MANIFEST_DIR")
        .map_or_else(|| PathBuf::from(env!("CARGO_MANIFEST_DIR")), PathBuf::from);
    let tools = here.ancestors().find(|it| it.ends_with("xtask"));
    tools.and_then(Path::parent).unwrap_or(&here).to_path_buf()
}

/// The cargo that started this tool, so that a toolchain override stays in force.
pub fn cargo() -> String {
    env::var("CARGO").unwrap_or_else(|_| "cargo".to_owned())
}

/// The program of this name that `.ci/install-tools` has installed, or else the one on `PATH`.
pub fn tool(name: &str) -> String {
    let installed = root().join("target/tools/bin").join(name);
    if installed.exists() { installed.display().to_string() } else { name.to_owned() }
}

/// A command without the variables that `cargo run` sets for this tool.
///
/// The build script of `ring` reruns when they change, so inheriting them would rebuild half the
/// workspace after every plain `cargo` command.
pub fn command(program: impl AsRef<OsStr>) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        let name = name.to_string_lossy();
        if name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_") {
            command.env_remove(&*name);
        }
    }
    command
}

/// Returns true if the program can be run with `args`, such as `--version`.
pub fn have(program: &str, args: &[&str]) -> bool {
    Command::new(program)
        .args(args)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .status()
        .is_ok_and(|status| status.success())
}

/// A cargo command.
#[derive(Clone, Copy, Debug)]
pub struct Cargo<'a> {
    /// The arguments after `cargo`.
    pub args: &'a [&'a str],
    /// Additional environment variables.
    pub env: &'a [(&'a str, &'a str)],
}

impl Cargo<'_> {
    /// Prints the command and runs it.
    pub fn run(self) -> Result<()> {
        run_cargo(self.args, self.env)
    }
}

impl fmt::Display for Cargo<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&shown("cargo", self.args, self.env))
    }
}

/// Runs cargo with these arguments and environment, after printing the command.
pub fn run_cargo<S: AsRef<OsStr>>(args: &[S], env: &[(&str, &str)]) -> Result<()> {
    run(&cargo(), args, env)
}

/// Runs a program to completion. A nonzero exit code is an error.
pub fn run<S: AsRef<OsStr>>(program: &str, args: &[S], env: &[(&str, &str)]) -> Result<()> {
    let status = status(program, args, env)?;
    if !status.success() {
        bail!("{}: {status}", shown(program, args, env));
    }
    Ok(())
}

/// Prints a command, runs it to completion, and returns its exit status.
pub fn status<S: AsRef<OsStr>>(
    program: &str,
    args: &[S],
    env: &[(&str, &str)],
) -> Result<ExitStatus> {
    eprintln!("$ {}", shown(program, args, env));
    let started = Instant::now();
    let status = command(program)
        .args(args)
        .envs(env.iter().copied())
        .current_dir(root())
        .status()
        .with_context(|| format!("cannot run {program}: is it installed and on PATH?"))?;
    if status.success() {
        eprintln!("  took {:.1} s", started.elapsed().as_secs_f64());
    }
    Ok(status)
}

fn shown<S: AsRef<OsStr>>(program: &str, args: &[S], env: &[(&str, &str)]) -> String {
    let name = Path::new(program).file_name().unwrap_or_else(|| OsStr::new(program));
    let mut words: Vec<String> = env.iter().map(|(key, value)| format!("{key}={value}")).collect();
    words.push(name.to_string_lossy().into_owned());
    words.extend(args.iter().map(|arg| arg.as_ref().to_string_lossy().into_owned()));
    words.join(" ")
}

/// A seed derived from the hash of the checked-out commit.
pub fn commit_seed() -> Option<u64> {
    let output = Command::new("git")
        .args(["rev-parse", "--short=12", "HEAD"])
        .current_dir(root())
        .output()
        .ok()
        .filter(|output| output.status.success())?;
    u64::from_str_radix(String::from_utf8(output.stdout).ok()?.trim(), 16).ok()
}

/// Builds the release `kontiki` binary and returns its path, unless `KONTIKI_BINARY` names one.
pub fn build_kontiki() -> Result<PathBuf> {
    if let Some(binary) = env::var_os("KONTIKI_BINARY") {
        return Ok(binary.into());
    }
    let target = root().join("target").display().to_string();
    run_cargo(
        &["build", "--quiet", "--release", "--package", "kontiki", "--target-dir", &target],
        &[],
    )?;
    Ok(root().join("target/release/kontiki"))
}

/// Prints a task's error, and returns the exit code for its result.
pub fn exit_code(result: Result<()>) -> ExitCode {
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}
