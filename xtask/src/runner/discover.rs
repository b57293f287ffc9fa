//! Builds the test binaries and lists the tests in them.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, ensure};
use serde::Deserialize;
use xtask::sh;

/// One `#[test]` function.
#[derive(Debug, Default)]
pub(super) struct Test {
    /// The name of its crate's directory.
    pub(super) package: String,
    /// Its path within the binary.
    pub(super) name: String,
    /// True if it is under `tests/`, false for a unit test.
    pub(super) is_integration: bool,
    pub(super) binary: PathBuf,
    /// The crate's directory, in which cargo would run it.
    pub(super) directory: PathBuf,
}

impl fmt::Display for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.package, self.name)
    }
}

/// The part of cargo's JSON messages that describes a built executable.
#[derive(Deserialize)]
#[serde(tag = "reason", rename_all = "kebab-case")]
enum Message {
    CompilerArtifact {
        manifest_path: PathBuf,
        target: Target,
        profile: Profile,
        executable: Option<PathBuf>,
    },
    #[serde(other)]
    Other,
}

#[derive(Deserialize)]
struct Target {
    kind: Vec<String>,
}

#[derive(Deserialize)]
struct Profile {
    test: bool,
}

/// Returns the tests of these packages, or of the workspace if there are none.
pub(super) fn tests(packages: &[String]) -> Result<Vec<Test>> {
    // Without a target selection cargo also builds the examples, which some tests run.
    let mut build = sh::command(sh::cargo());
    build.args(["test", "--no-run", "--message-format=json-render-diagnostics"]);
    build.args(packages.iter().flat_map(|name| ["--package", name]));
    // With the package `features`, a selection reuses what a workspace build has compiled.
    build.arg(if packages.is_empty() { "--workspace" } else { "--package=features" });
    let mut tests = Vec::new();
    for line in output(build.current_dir(sh::root()))?.lines() {
        // Cargo's messages are the lines that start with a brace; a macro may print others.
        if line.starts_with('{')
            && let Message::CompilerArtifact {
                manifest_path,
                target,
                profile: Profile { test: true },
                executable: Some(binary),
            } = serde_json::from_str(line).context("cannot read a message of cargo")?
        {
            let directory = manifest_path.parent().context("a manifest's directory")?;
            let package = directory.file_name().context("a crate's name")?;
            // Ignored tests are child processes of other tests.
            let ignored = list(&binary, &["--ignored"])?;
            let names = list(&binary, &[])?.into_iter();
            tests.extend(names.filter(|name| !ignored.contains(name)).map(|name| Test {
                package: package.to_string_lossy().into_owned(),
                name,
                is_integration: target.kind == ["test"],
                binary: binary.clone(),
                directory: directory.to_owned(),
            }));
        }
    }
    Ok(tests)
}

fn list(binary: &Path, options: &[&str]) -> Result<Vec<String>> {
    let mut command = Command::new(binary);
    let listed = output(command.args(["--list", "--format=terse"]).args(options))?;
    let names = listed.lines().filter_map(|line| line.strip_suffix(": test"));
    Ok(names.map(str::to_owned).collect())
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("cannot run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", output.status);
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    /// The libraries that the tests of this selection need, each with its enabled features.
    fn libraries(selection: &str) -> BTreeSet<String> {
        let mut tree = sh::command(sh::cargo());
        tree.args(["tree", "--locked", "--prefix=none", "--format={lib} {p} {f}", selection]);
        let tree = output(tree.current_dir(sh::root())).unwrap();
        let libraries = tree.lines().filter(|it| it.starts_with(|it| it != ' '));
        let libraries = libraries.filter(|it| !it.starts_with("xtask "));
        libraries.map(|it| it.trim_end_matches(" (*)").to_owned()).collect()
    }

    #[test]
    fn the_package_features_enables_what_the_workspace_does() {
        let (all, enabled) = (libraries("--workspace"), libraries("--package=features"));
        assert!(all.iter().any(|it| it.starts_with("tokio ")));
        let different: Vec<_> = all.symmetric_difference(&enabled).collect();
        assert!(different.is_empty(), "edit xtask/features/Cargo.toml: {different:#?}");
    }
}
