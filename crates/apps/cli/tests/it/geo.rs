//! The geo store as processes: data directories of earlier releases, lost data, retries, monitoring
//! and TLS.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use serde::Deserialize;

use crate::cluster::{Process, free_ports, kontiki, run, wait_until};
use crate::tls::{Certificates, flag, said};

/// A running region with one actor and a monitoring port. Dropping it kills it.
struct Region {
    port: u16,
    log: PathBuf,
    _process: Process,
}

impl Region {
    /// Starts region `name` in the directory `data` below `root`, on three ports from `port`.
    fn start(root: &Path, data: &str, name: &str, port: u16, more: &[&str]) -> Self {
        let mut args = vec![
            "geo".to_owned(),
            "serve".to_owned(),
            format!("--region={name}"),
            format!("--port={port}"),
            format!("--http-listen=127.0.0.1:{}", port + 2),
            format!("--data-dir={}", root.join(data).display()),
        ];
        args.extend(more.iter().map(|word| (*word).to_owned()));
        let log = root.join(format!("{port}.log"));
        let mut process = Process::start(&args, &log);
        let ready = process.next_line();
        assert!(ready.is_some(), "{}", fs::read_to_string(&log).unwrap());
        Self { port, log, _process: process }
    }

    /// Runs `kontiki geo`: the exit code, and both outputs.
    fn ask(&self, words: &[&str]) -> (i32, String) {
        let at = format!("--at=localhost:{}", self.port + 1);
        let output = run(&[&["geo"], words, &[&at]].concat());
        (output.status.code().unwrap(), said(&output))
    }

    /// Repeats a command until it succeeds with this first line.
    fn await_answer(&self, words: &[&str], expected: &str) {
        wait_until(&format!("{words:?} prints {expected:?}"), || {
            let (code, text) = self.ask(words);
            code == 0 && text.lines().next().unwrap_or_default() == expected
        });
    }

    fn await_warning(&self, warning: &str) {
        wait_until(warning, || {
            let (code, text) = self.ask(&["status"]);
            code == 1 && text.contains(warning)
        });
    }

    fn http(&self, path: &str) -> String {
        testkit::http::get(self.port + 2, path, "")
    }
}

fn join(port: u16) -> String {
    format!("--join=localhost:{port}")
}

/// The contents of `released/09b40e6/geo.tar.zst`. Keys and values are in hex.
#[derive(Deserialize)]
struct Expected {
    values: BTreeMap<String, String>,
    counters: BTreeMap<String, i64>,
    sets: BTreeMap<String, Vec<String>>,
    accounts: BTreeMap<String, u64>,
}

impl Expected {
    /// The output of `geo list`. Keys that were deleted are not in it.
    fn listing(&self) -> String {
        let bytes = |hex: &str| -> Vec<u8> {
            let byte = |at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap();
            (0..hex.len()).step_by(2).map(byte).collect()
        };
        let values = self.values.iter().map(|(key, value)| (bytes(key), bytes(value)));
        let counters = self.counters.iter();
        let counters = counters.map(|(key, count)| (key.clone().into(), count.to_string().into()));
        let line = |(key, value): (Vec<u8>, Vec<u8>)| {
            format!("{}\t{}\n", key.escape_ascii(), value.escape_ascii())
        };
        BTreeMap::from_iter(counters.chain(values)).into_iter().map(line).collect()
    }

    fn check(&self, region: &Region) {
        let listing = self.listing();
        wait_until("all values", || region.ask(&["list"]) == (0, listing.clone()));
        for (name, count) in &self.counters {
            region.await_answer(&["incr", name, "0"], &count.to_string());
        }
        for (name, members) in &self.sets {
            let lines: String = members.iter().map(|it| format!("{it}\n")).collect();
            wait_until(name, || region.ask(&["set", "list", name]).1 == lines);
        }
        for (name, coins) in &self.accounts {
            region.await_answer(&["account", "show", name], &coins.to_string());
        }
        for (kind, names) in [
            ("counters", Vec::from_iter(self.counters.keys())),
            ("sets", Vec::from_iter(self.sets.keys())),
            ("accounts", Vec::from_iter(self.accounts.keys())),
        ] {
            let (_, text) = region.ask(&["names", kind]);
            let mut listed: Vec<&str> = text.lines().collect();
            listed.sort_unstable();
            assert_eq!(listed, names);
        }
    }
}

#[test]
fn regions_of_09b40e6_open_whole_and_go_on() {
    let released = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/09b40e6");
    let root = tempfile::tempdir().unwrap();
    let archive = File::open(released.join("geo.tar.zst")).unwrap();
    let mut archive = tar::Archive::new(zstd::Decoder::new(archive).unwrap());
    archive.unpack(root.path()).unwrap();
    let expected = fs::read(released.join("geo.expected.json")).unwrap();
    let expected: Expected = serde_json::from_slice(&expected).unwrap();

    let port = free_ports(6);
    let eu = Region::start(root.path(), "geo/eu", "eu", port, &[]);
    expected.check(&eu);
    let us = Region::start(root.path(), "geo/us", "us", port + 3, &[&join(port)]);
    expected.check(&us);
    for (name, coins) in &expected.accounts {
        let key = format!("--idempotency-key={name}");
        us.await_answer(&["account", "spend", name, &coins.to_string(), &key], "0");
        eu.await_answer(&["account", "show", name], "0");
        assert_eq!(eu.ask(&["account", "spend", name, "1"]).0, 1);
    }
    eu.await_answer(&["incr", "s-below"], "-346");
    us.await_answer(&["incr", "s-below", "0"], "-346");
}

#[test]
fn the_first_region_recovers_from_a_lost_directory() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(6));
    let eu = Region::start(root.path(), "eu", "eu", port, &[]);
    let us = Region::start(root.path(), "us", "us", port + 3, &[&join(port)]);
    eu.await_answer(&["account", "deposit", "ann", "1000"], "1000");
    us.await_answer(&["account", "show", "ann"], "1000");
    drop(eu);
    let eu = Region::start(root.path(), "empty", "eu", port, &[]);
    assert_eq!(eu.ask(&["account", "deposit", "ann", "5"]).0, 0);
    for region in [&eu, &us] {
        region.await_answer(&["account", "show", "ann"], "1005");
    }
    eu.await_answer(&["account", "spend", "ann", "1005"], "0");
}

#[test]
fn another_store_and_a_second_region_of_one_name_are_refused() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let eu = Region::start(root.path(), "eu", "eu", port, &[]);
    let test = Region::start(root.path(), "test", "test", port + 3, &[]);
    test.await_answer(&["put", "fake", "v"], "");
    drop(test);
    let test = Region::start(root.path(), "test", "test", port + 3, &[&join(port)]);
    test.await_warning("region eu belongs to a different store");
    assert_eq!(eu.ask(&["list"]), (0, String::new()));

    let twin = Region::start(root.path(), "twin", "eu", port + 6, &[&join(port)]);
    twin.await_warning("another running region has this name");
    wait_until("writes are refused", || twin.ask(&["put", "k", "v"]).0 > 1);
    assert!(twin.http("/readyz").contains(" 503 "));
    assert!(eu.http("/readyz").contains(" 200 "));
}

#[test]
fn a_retry_with_an_idempotency_key_is_executed_once_across_a_kill() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(3));
    for _ in 0..2 {
        let eu = Region::start(root.path(), "eu", "eu", port, &[]);
        for (number, (words, expected)) in [
            (&["incr", "visits", "3"][..], "3"),
            (&["account", "deposit", "ann", "10"], "10"),
            (&["account", "spend", "ann", "1"], "9"),
            (&["account", "transfer", "ann", "bob", "2"], "7"),
        ]
        .into_iter()
        .enumerate()
        {
            let key = format!("--idempotency-key=key {number}");
            for _ in 0..2 {
                let answer = eu.ask(&[words, &[&key]].concat());
                assert_eq!(answer, (0, format!("{expected}\n")));
            }
        }
        let (code, text) = eu.ask(&["incr", "visits", "4", "--idempotency-key=key 0"]);
        assert!(code > 1 && text.contains("different request"), "{text}");
        assert_eq!(eu.ask(&["incr", "visits", "0"]).1, "3\n");
        assert_eq!(eu.ask(&["account", "show", "bob"]).1, "2\n");
    }
}

#[test]
fn monitoring_shows_loading_and_a_lost_region_until_it_is_forgotten() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(6));
    let us = Region::start(root.path(), "us", "us", port + 3, &[&join(port)]);
    assert!(us.http("/healthz").contains(" 200 "));
    assert!(us.http("/readyz").contains("still loading"));
    let eu = Region::start(root.path(), "eu", "eu", port, &[]);
    eu.await_answer(&["account", "deposit", "ann", "10"], "10");
    us.await_answer(&["account", "show", "ann"], "10");
    assert!(us.http("/readyz").contains(" 200 "));

    drop(eu);
    us.await_warning("region eu is unreachable");
    let rebound = "GET /console/state HTTP/1.0\r\nHost: site.example\r\n\r\n";
    let rebound = testkit::http::exchange(("127.0.0.1", us.port + 2), rebound).unwrap();
    assert!(rebound.contains(" 403 "), "{rebound}");
    let metrics = us.http("/metrics");
    assert!(metrics.contains("\nkontiki_geo_peer_up{peer=\"eu\"} 0\n"), "{metrics}");
    wait_until("a warning in the log", || {
        let log = fs::read_to_string(&us.log).unwrap();
        log.contains("region eu is unreachable")
    });
    us.await_answer(&["forget", "eu"], "");
    us.await_answer(&["account", "spend", "ann", "10"], "0");
}

#[test]
fn a_command_for_the_wrong_port_or_region_names_the_mistake() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(3));
    let eu = Region::start(root.path(), "eu", "eu", port, &[]);
    let text = said(&run(&["geo", "get", "k", &format!("--at=localhost:{port}")]));
    assert!(text.contains("does not serve the request"), "{text}");
    for (region, why) in [("eu", "cannot forget itself"), ("us", "there is no region")] {
        let (code, text) = eu.ask(&["forget", region]);
        assert!(code == 1 && text.contains(why), "{code}: {text}");
    }
}

#[test]
fn a_store_migrates_to_mtls_one_region_at_a_time() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let certificates = Certificates::new(root.path(), "ours");
    let node = flag(&certificates.node("node"));
    let client = flag(&certificates.client("ann"));
    let start = |name: &str, port: u16, other: u16, more: &[&str]| {
        let words = [format!("--advertise=localhost:{port}"), join(other)];
        let words = [&[&*words[0], &words[1]], more].concat();
        Region::start(root.path(), name, name, port, &words)
    };
    let us = start("us", port + 3, port, &[]);
    let eu = start("eu", port, port + 3, &[&node, "--tls-optional"]);
    eu.await_answer(&["put", "k", "mixed", &client], "");
    us.await_answer(&["get", "k"], "mixed");
    drop((eu, us));

    let us = start("us", port + 3, port, &[&node, "--tls-optional"]);
    let eu = start("eu", port, port + 3, &[&node]);
    us.await_answer(&["put", "k", "encrypted"], "");
    eu.await_answer(&["get", "k", &client], "encrypted");
    assert!(eu.ask(&["get", "k"]).0 > 1, "plaintext is refused");

    // The replication port rejects client certificates and peers without a certificate.
    let at = format!("--at=localhost:{port}");
    for certificate in [client, flag(&certificates.authority())] {
        let text = said(&run(&["geo", "status", &at, &certificate]));
        assert!(text.contains("requires a node certificate"), "{text}");
    }
}

#[test]
fn a_region_without_flags_keeps_its_data_and_only_on_request_does_not() {
    for (flags, is_kept) in [("", true), ("--in-memory", false)] {
        let (root, port) = (tempfile::tempdir().unwrap(), free_ports(3));
        let start = || {
            let mut command = kontiki();
            command.current_dir(root.path()).args(["geo", "serve", &format!("--port={port}")]);
            command.args(flags.split_whitespace());
            let log = root.path().join("log");
            let mut process = Process::spawn(command, &[], &log);
            process.wait_for_line("ready").unwrap();
            Region { port, log, _process: process }
        };
        start().await_answer(&["put", "k", "v"], "");
        assert_eq!(start().ask(&["get", "k"]).0 == 0, is_kept);
        assert_eq!(root.path().join("kontiki-geo-home").exists(), is_kept);
    }
}

#[test]
fn a_region_and_its_backup_leave_other_files_alone() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(9));
    let [notes, file] = ["notes", "backup"].map(|it| root.path().join(it).display().to_string());
    fs::write(&notes, "precious").unwrap();
    let dir = format!("--data-dir={}", root.path().display());
    let text = said(&run(&["geo", "serve", &format!("--port={}", port + 6), &dir]));
    assert!(text.contains("choose a new or empty directory"), "{text}");
    assert!(!root.path().join("GEO").exists());

    let eu = Region::start(root.path(), "eu", "eu", port, &[]);
    let other = Region::start(root.path(), "other", "eu", port + 3, &[]);
    for region in [&eu, &other] {
        region.await_answer(&["put", "k", "v"], "");
    }
    for _ in 0..2 {
        assert_eq!(eu.ask(&["backup", &file]).0, 0);
    }
    let saved = fs::read(&file).unwrap();
    eu.await_answer(&["del", "k"], "");
    for (region, path, why) in [
        (&other, &notes, "not a whole backup"),
        (&other, &file, "another store"),
        (&eu, &file, "the store is empty"),
    ] {
        let (code, text) = region.ask(&["backup", path]);
        assert!(code != 0 && text.contains(why), "{text}");
    }
    assert_eq!((fs::read(&notes).unwrap(), fs::read(&file).unwrap()), ("precious".into(), saved));
}

#[test]
fn a_region_that_is_restored_without_join_spends_only_after_a_confirmation() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(3));
    let [file, dir] = ["backup", "restored"].map(|it| root.path().join(it).display().to_string());
    let eu = Region::start(root.path(), "eu", "eu", port, &[]);
    eu.await_answer(&["account", "deposit", "ann", "10"], "10");
    assert_eq!(eu.ask(&["backup", &file]).0, 0);
    drop(eu);
    assert!(run(&["geo", "restore", &file, "--data-dir", &dir]).status.success());
    let eu = Region::start(root.path(), "restored", "eu", port, &[]);
    let (code, text) = eu.ask(&["account", "spend", "ann", "10"]);
    assert!(code > 1 && text.contains("geo status"), "{text}");
    eu.await_warning("kontiki geo confirm-alone");
    assert_eq!(eu.ask(&["confirm-alone"]).0, 0);
    eu.await_answer(&["account", "spend", "ann", "10", "--idempotency-key=once"], "0");
}

#[test]
fn the_status_warns_of_a_wrong_advertised_address_and_of_the_memory_limit() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(7));
    let eu = Region::start(root.path(), "eu", "eu", port, &["--max-memory=1KiB"]);
    eu.await_warning("memory limit");
    let advertise = format!("--advertise=localhost:{}", port + 6);
    let _us = Region::start(root.path(), "us", "us", port + 3, &[&join(port), &advertise]);
    eu.await_warning("region us does not receive this region's packets");
}
