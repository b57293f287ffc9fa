//! The commands of `docs/guide/courses.md`, as its table has them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rustix::process::Signal;

use crate::cluster::{Process, free_ports, kontiki};

/// The commands that keep running, and the start of the line that says that they are ready.
const SERVERS: [(&str, Option<&str>); 5] = [
    ("up ", Some("ready")),
    ("market serve", Some("ready")),
    ("geo serve", Some("ready")),
    ("miner server", None),
    ("miner worker", None),
];

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../..")
}

/// The cells of each project's row.
fn rows() -> Vec<Vec<String>> {
    let page = fs::read_to_string(root().join("docs/guide/courses.md")).unwrap();
    let rows = page.lines().filter(|line| line.contains("`cargo test"));
    rows.map(|row| row.split(" | ").map(str::to_owned).collect()).collect()
}

fn quoted(cell: &str) -> impl Iterator<Item = &str> {
    cell.split('`').skip(1).step_by(2)
}

/// A command of the page, with the 20 ports from `port` on in place of its own and the defaults.
fn command(text: &str, directory: &Path, port: u16) -> Command {
    let mut command = kontiki();
    for word in text.split(' ').skip(1) {
        let ports = [("9000", 15), ("6060", 0), ("6000", 0), ("6001", 1), ("50061", 1)];
        let found = ports.iter().find_map(|(old, new)| Some((word.strip_suffix(old)?, port + new)));
        command.arg(found.map_or_else(|| word.to_owned(), |(host, port)| format!("{host}{port}")));
    }
    for (name, offset) in [("RESP", 0), ("GRPC", 5), ("HTTP", 10)] {
        command.env(format!("KONTIKI_{name}_PORT"), (port + offset).to_string());
    }
    for name in ["KONTIKI_ENDPOINT", "KONTIKI_MARKET_LISTEN", "KONTIKI_MARKET"] {
        command.env(name, format!("127.0.0.1:{}", port + 5));
    }
    command.current_dir(directory).stdin(Stdio::null());
    command
}

/// Runs a row's commands, calls `check` while its servers run, and stops them.
fn run_row(cell: &str, check: impl FnOnce(&Path, u16)) {
    let (directory, port) = (tempfile::tempdir().unwrap(), free_ports(20));
    let (directory, mut servers) = (directory.path(), Vec::new());
    fs::write(directory.join("points.txt"), "0,7\n1,8\n0,9\n9,1\n8,0\n9,2\n").unwrap();
    fs::create_dir(directory.join("texts")).unwrap();
    fs::write(directory.join("texts/a.txt"), "to be or not to be\n").unwrap();
    for text in quoted(cell) {
        let mut command = command(text, directory, port);
        let words = text.strip_prefix("kontiki ").unwrap();
        if let Some((_, ready)) = SERVERS.iter().find(|(start, _)| words.starts_with(start)) {
            let log = directory.join("log");
            let mut server = Process::spawn(command, &[], &log);
            let is_ready = ready.is_none_or(|line| server.wait_for_line(line).is_some());
            assert!(is_ready, "{text}: {}", fs::read_to_string(log).unwrap());
            servers.push(server);
        } else {
            let output = command.output().unwrap();
            assert!(output.status.success(), "{text}: {output:?}");
        }
    }
    check(directory, port);
    for mut server in servers.into_iter().rev() {
        server.signal(Signal::INT);
        server.wait();
    }
}

#[test]
fn each_project_runs_with_the_commands_of_its_row() {
    let rows = rows();
    assert_eq!(rows.len(), 13);
    for row in rows {
        run_row(&row[1], |_, _| {});
    }
}

#[test]
fn the_readable_files_show_each_command_as_it_was_sent() {
    let row = rows().into_iter().find(|row| row[1].contains("dump.txt")).unwrap();
    run_row(&row[1], |directory, port| {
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
                let text = fs::read_to_string(directory.join("kontiki-data/node-1").join(file));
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
        find(quoted(&row[2]).next().unwrap());
        let test = quoted(&row[3]).next().unwrap().strip_prefix("cargo test -p ").unwrap();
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
