//! The test runner, run on a miniature workspace whose tests pass, skip, flake, hang and leak.
#![expect(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::path::Path;
use std::process::Command;

const TESTS: &str = r#"
use std::{env, fs, process::Command};

fn fail_the_first_time(marker: &str) {
    assert!(fs::File::create_new(marker).is_err(), "the first attempt");
}

#[test]
fn runs_the_example() {
    let example = env::current_exe().unwrap().with_file_name("../examples/demo");
    assert!(Command::new(example).status().unwrap().success());
}

#[test]
fn skips() {
    println!("skip: no peer");
}

// The retry policy lists this module.
mod up {
    #[test]
    fn flakes() {
        super::fail_the_first_time("flakes");
    }

    #[test]
    fn no_write_is_lost() {
        super::fail_the_first_time("lost");
    }
}

#[test]
fn unlisted() {
    fail_the_first_time("unlisted");
}

#[test]
#[ignore]
fn helper() {}

#[test]
fn hangs() {
    let mut child = Command::new("sleep").arg("600").spawn().unwrap();
    fs::write("left", format!("{} {}", child.id(), env::temp_dir().display())).unwrap();
    child.wait().unwrap();
}
"#;

/// Runs `cargo xtask test` in the workspace; returns true if it succeeded, and its output.
fn run(root: &Path, ci: &str, args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_xtask"))
        .arg("test")
        .args(args)
        .env("CARGO_MANIFEST_DIR", root.join("xtask"))
        .env("CARGO_TARGET_DIR", root.join("target"))
        .env("CI", ci)
        .output()
        .unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat());
    (output.status.success(), text.unwrap())
}

#[test]
fn the_runner_reports_retries_and_cleans_up() {
    // The system's temporary directory may not allow executables.
    let root = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
    let root = root.path();
    for (path, text) in [
        ("Cargo.toml", "[workspace]\nmembers = ['cli']\nresolver = '3'"),
        ("cli/Cargo.toml", "[package]\nname = 'cli'\nedition = '2024'"),
        ("cli/examples/demo.rs", "fn main() {}"),
        ("cli/tests/it.rs", TESTS),
    ] {
        let path = root.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    let (ok, text) = run(root, "true", &["example", "skips", "flakes", "helper"]);
    assert!(ok && text.contains("\n2 passed, 0 failed, 1 skipped\n"), "{text}");
    assert!(text.contains("SKIPPED cli skips: no peer"), "{text}");
    assert!(text.contains("FLAKY   cli up::flakes"), "{text}");

    // No second attempt for a safety check, for a test of an unlisted module, or outside CI.
    fs::remove_file(root.join("cli/flakes")).unwrap();
    for (ci, name) in [("true", "up::no_write_is_lost"), ("true", "unlisted"), ("", "up::flakes")] {
        let (ok, text) = run(root, ci, &[name]);
        assert!(!ok && text.contains(&format!("FAILED  cli {name}")), "{text}");
        assert!(text.contains("the first attempt"), "{text}");
    }
    assert!(!run(root, "", &["no_such_test"]).0);

    let (ok, text) = run(root, "", &["hangs", "--timeout", "5"]);
    assert!(!ok && text.contains("killed after 5s"), "{text}");
    let left = fs::read_to_string(root.join("cli/left")).unwrap();
    let (pid, directory) = left.split_once(' ').unwrap();
    assert!(!Path::new(directory).parent().unwrap().exists());
    testkit::eventually("its child is dead", || {
        // A zombie has an empty command line.
        fs::read(format!("/proc/{pid}/cmdline")).map_or(true, |line| line.is_empty())
    });
}
