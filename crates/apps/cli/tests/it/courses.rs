//! The commands of `docs/guide/courses.md`, from top to bottom in one directory.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::cluster::{Process, free_ports, run};

/// The comment by which the page marks a command for the first terminal.
const SERVER_MARK: &str = "# keeps running";

/// Those commands, and the start of the line that says that they are ready.
const SERVERS: [(&str, Option<&str>); 5] = [
    ("kontiki up ", Some("ready")),
    ("kontiki market serve", Some("ready")),
    ("kontiki geo serve", Some("ready")),
    ("kontiki miner server", Some("Server listening")),
    ("kontiki miner worker", None),
];

/// The ports that the page names, each with its offset among a test's ports.
const PORTS: [(&str, u16); 5] = [("9000", 15), ("6060", 0), ("6000", 0), ("6001", 1), ("50061", 1)];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

fn page() -> String {
    fs::read_to_string(root().join("docs/guide/courses.md")).unwrap()
}

/// The shell block of each project.
fn blocks() -> Vec<String> {
    page().split("```sh\n").skip(1).map(|it| it.split_once("```").unwrap().0.to_owned()).collect()
}

/// The cells of each row in the table of tests.
fn rows() -> Vec<Vec<String>> {
    let page = page();
    let rows = page.lines().filter(|line| line.contains("`cargo test"));
    rows.map(|row| row.split(" | ").map(str::to_owned).collect()).collect()
}

fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// A script of the page, with the 20 ports from `port` on in place of its own and the defaults.
fn command(script: &str, directory: &Path, port: u16) -> Command {
    let with_port = |piece: &str| {
        let digits = piece.trim_end_matches(|it: char| !it.is_ascii_digit());
        let found = PORTS.iter().find(|(old, _)| *old == digits);
        found.map_or_else(
            || piece.to_owned(),
            |(old, new)| piece.replace(old, &(port + new).to_string()),
        )
    };
    let script: String =
        script.split_inclusive(|it: char| !it.is_ascii_digit()).map(with_port).collect();
    let programs = Path::new(env!("CARGO_BIN_EXE_kontiki")).parent().unwrap();
    let mut command = Command::new("bash");
    command.args(["-e", "-c", &script]).env_clear().env("XDG_STATE_HOME", directory);
    command.env("PATH", format!("{}:{}", programs.display(), std::env::var("PATH").unwrap()));
    command.env("TMPDIR", std::env::temp_dir());
    for (name, offset) in [("RESP", 0), ("GRPC", 5), ("HTTP", 10)] {
        command.env(format!("KONTIKI_{name}_PORT"), (port + offset).to_string());
    }
    for name in ["KONTIKI_ENDPOINT", "KONTIKI_MARKET_LISTEN", "KONTIKI_MARKET"] {
        command.env(name, format!("127.0.0.1:{}", port + 5));
    }
    command.current_dir(directory).stdin(Stdio::null());
    command
}

/// Starts a block's servers, runs its other lines in one shell, calls `check` with their output,
/// and stops the servers. The tour has its own tests, so its parts are left out.
fn run_block(block: &str, directory: &Path, port: u16, check: impl FnOnce(&str)) {
    let lines = block.lines().filter(|line| !line.starts_with("kontiki demo "));
    let (starts, script): (Vec<_>, Vec<_>) = lines.partition(|line| line.ends_with(SERVER_MARK));
    let mut servers = Vec::new();
    for line in starts {
        let (_, ready) = SERVERS.iter().find(|(start, _)| line.starts_with(start)).unwrap();
        let log = directory.join("log");
        let mut server =
            Process::spawn(command(&format!("exec {line}"), directory, port), &[], &log);
        let is_ready = ready.is_none_or(|ready| server.wait_for_line(ready).is_some());
        assert!(is_ready, "{line}: {}", fs::read_to_string(log).unwrap());
        servers.push(server);
    }
    let output = command(&script.join("\n"), directory, port).output().unwrap();
    assert!(output.status.success(), "{block}: {output:?}");
    check(&String::from_utf8(output.stdout).unwrap());
    for mut server in servers.into_iter().rev() {
        server.signal(Signal::INT);
        server.wait();
    }
}

#[test]
fn the_page_works_from_top_to_bottom_in_one_directory() {
    let (directory, port, blocks) = (tempfile::tempdir().unwrap(), free_ports(20), blocks());
    assert_eq!((blocks.len(), rows().len()), (13, 13));
    for block in blocks {
        run_block(&block, directory.path(), port, |output| {
            let mut lines = output.lines();
            for (_, shown) in block.lines().filter_map(|line| line.split_once("# prints ")) {
                assert!(lines.any(|line| line == shown), "{block}: no {shown:?} in {output}");
            }
        });
    }
}

#[test]
fn the_page_names_every_part_of_the_tour_and_no_other() {
    let help = String::from_utf8(run(&["demo", "--help"]).stdout).unwrap();
    let parts = help.lines().filter_map(|line| line.trim().strip_prefix("- ")?.split_once(':'));
    let parts = BTreeSet::from_iter(parts.map(|(name, _)| name));
    let blocks = blocks().concat();
    let named = blocks.lines().filter_map(|line| line.strip_prefix("kontiki demo "));
    assert_eq!(BTreeSet::from_iter(named.filter_map(|it| it.split(' ').next())), parts);
    assert!(!parts.is_empty(), "{help}");
}

#[test]
fn the_readable_files_show_each_command_as_it_was_sent() {
    let block = blocks().into_iter().find(|block| block.contains("dump.txt")).unwrap();
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(20));
    let directory = directory.path();
    run_block(&block, directory, port, |_| {
        for (text, code) in
            [("kontiki append name1 B", 0), ("kontiki cas name1 X --expect-version 1", 1)]
        {
            assert_eq!(command(text, directory, port).output().unwrap().status.code(), Some(code));
        }
        let mut client = redis::Client::open(format!("redis://127.0.0.1:{port}")).unwrap();
        redis::cmd("HSET").arg(&["h", "f", "v"]).exec(&mut client).unwrap();
        let sent = [
            "SET name1 Ada (request ",
            "APPEND name1 B (request ",
            "SET name1 X IFVERSION 1 (request ",
            "HSET h f v ",
        ];
        for (file, before) in [("logs.txt", "\n"), ("dump.txt", "committed the entry ")] {
            testkit::eventually(file, || {
                let text = fs::read_to_string(directory.join("leases/node-1").join(file));
                text.is_ok_and(|text| sent.iter().all(|it| text.contains(&format!("{before}{it}"))))
            });
        }
    });
}

/// A test cannot run cargo, so this checks that each filter selects tests of the named crate.
#[test]
fn each_row_names_a_crate_and_tests_that_exist() {
    let layers = fs::read_dir(root().join("crates")).unwrap();
    let crates = layers.flat_map(|layer| fs::read_dir(layer.unwrap().path()).into_iter().flatten());
    let crates: Vec<PathBuf> = crates.map(|it| it.unwrap().path()).collect();
    let find = |name: &str| {
        let has_name = |path: &&PathBuf| {
            let manifest = fs::read_to_string(path.join("Cargo.toml")).unwrap_or_default();
            manifest.starts_with(&format!("[package]\nname = \"{name}\"\n"))
        };
        crates.iter().find(has_name).unwrap_or_else(|| panic!("there is no crate {name}"))
    };
    for row in rows() {
        find(quoted(&row[1]).next().unwrap());
        let test = quoted(&row[2]).next().unwrap().strip_prefix("cargo test -p ").unwrap();
        let (name, filters) = test.split_once(" --test it -- ").unwrap();
        let tests = find(name).join("tests/it");
        for filter in filters.split(' ') {
            let is_found = if let Some((module, test)) = filter.rsplit_once("::") {
                let file = tests.join(module.replace("::", "/")).with_extension("rs");
                fs::read_to_string(file).is_ok_and(|it| it.contains(&format!("fn {test}")))
            } else {
                fs::read_to_string(tests.join("main.rs"))
                    .unwrap()
                    .contains(&format!("mod {filter}"))
            };
            assert!(is_found, "{name} has no test {filter}");
        }
    }
}
