//! Third-party programs that tests run against.
//!
//! A lookup returns `None` when the peer is missing, and the test then returns
//! early. With `CI=true` it fails the test instead; elsewhere it prints a `skip:` line, which
//! `cargo xtask test` repeats in its summary. `.ci/install-peers` installs every peer.

use std::env;
use std::path::PathBuf;
use std::process::Command;

/// Debian keeps servers and administrative tools here, outside an ordinary user's `PATH`.
const SYSTEM_DIRECTORIES: [&str; 2] = ["/usr/sbin", "/sbin"];

/// Finds a program.
#[must_use]
pub fn program(name: &str) -> Option<PathBuf> {
    any_program(&[name])
}

/// Finds a program that is installed under one of several names.
#[must_use]
pub fn any_program(names: &[&str]) -> Option<PathBuf> {
    let path = env::var_os("PATH").unwrap_or_default();
    let found = env::split_paths(&path)
        .chain(SYSTEM_DIRECTORIES.map(PathBuf::from))
        .flat_map(|directory| names.iter().map(move |name| directory.join(name)))
        .find(|candidate| candidate.is_file());
    if found.is_none() {
        missing(&format!("{} is not installed", names.join(" or ")));
    }
    found
}

/// Finds Valkey 9.1 or later, which `KONTIKI_VALKEY` names. Not every system has a package of it,
/// so CI does not require it.
#[must_use]
pub fn valkey() -> Option<PathBuf> {
    let found = env::var_os("KONTIKI_VALKEY").map(PathBuf::from);
    if found.is_none() {
        skip("KONTIKI_VALKEY names no valkey-server");
    }
    found
}

/// Finds a Python interpreter that has all of these top-level modules: the one that
/// `KONTIKI_PYTHON` names, or else `python3`.
#[must_use]
pub fn python(modules: &[&str]) -> Option<PathBuf> {
    // Importing them would take seconds, and would mistake a broken module for a missing one.
    const CHECK: &str = "import importlib.util, sys\n\
                         sys.exit(not all(map(importlib.util.find_spec, sys.argv[1:])))";
    let python = PathBuf::from(env::var_os("KONTIKI_PYTHON").unwrap_or_else(|| "python3".into()));
    let checked = Command::new(&python).args(["-c", CHECK]).args(modules).output();
    if checked.is_ok_and(|output| output.status.success()) {
        return Some(python);
    }
    let (python, modules) = (python.display(), modules.join(", "));
    missing(&format!("{python} with {modules} is not installed"));
    None
}

/// Reports a peer that the test has found missing by its own means.
pub fn missing(reason: &str) {
    assert!(
        !env::var("CI").is_ok_and(|value| value == "true"),
        "{reason}, and CI=true requires every peer: add it to .ci/install-peers"
    );
    skip(reason);
}

/// Reports a check that cannot run for a reason that no installation removes, such as a lack of
/// privileges. This does not fail in CI.
#[expect(clippy::print_stdout, reason = "the test runner reads this line")]
pub fn skip(reason: &str) {
    println!("skip: {reason}");
}
