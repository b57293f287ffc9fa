//! The directories, backups and archives of every release open with all their data.
//!
//! `tests/released/COMMIT` holds what the binary of that commit wrote, and JSON files that describe
//! the contents. All data is made up.

mod expected;
mod interrupted;

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{SystemTime, UNIX_EPOCH};

use backup::archive::Timestamp;
use serde_json::{Value as Json, json};
use tempfile::TempDir;
use testkit::{DEADLINE, Process, free_ports, peers};

use self::expected::{Reader, list};
use crate::cluster::{Environment, connect};

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released").join(name)
}

fn expected(name: &str) -> Json {
    serde_json::from_slice(&fs::read(fixture(name)).unwrap()).unwrap()
}

fn unpack(name: &str, dir: &Path) {
    let plain = zstd::Decoder::new(File::open(fixture(name)).unwrap()).unwrap();
    tar::Archive::new(plain).unpack(dir).unwrap();
}

fn unpacked(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    unpack(name, dir.path());
    dir
}

fn kontiki() -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_kontiki-db"));
    command.stdin(Stdio::null());
    command
}

/// The variables that set a process's clock back to a time, unless libfaketime is missing.
fn clock_at(unix_seconds: u64) -> Option<Environment> {
    let library =
        format!("/usr/lib/{}-linux-gnu/faketime/libfaketimeMT.so.1", std::env::consts::ARCH);
    if !Path::new(&library).exists() {
        peers::missing("libfaketime is not installed");
        return None;
    }
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    Some(vec![
        ("LD_PRELOAD", library),
        ("FAKETIME", format!("{:+}", i128::from(unix_seconds) - i128::from(now))),
        ("FAKETIME_DONT_FAKE_MONOTONIC", "1".to_owned()),
    ])
}

/// A running `kontiki up`.
struct Up {
    process: Process,
    /// The nodes listen for RESP from this port on, and then for gRPC, HTTP and lines.
    port: u16,
    size: u16,
    /// That of the nodes and their clients.
    environment: Environment,
}

impl Up {
    fn start(dir: &Path, size: u16, flags: &str) -> Self {
        Self::start_as(Vec::new(), dir, (free_ports(4 * size), size), flags)
    }

    fn start_as(
        environment: Environment,
        dir: &Path,
        (port, size): (u16, u16),
        flags: &str,
    ) -> Self {
        let mut command = kontiki();
        command.envs(environment.clone());
        command.arg("up").arg("--data-dir").arg(dir).arg(format!("--nodes={size}"));
        for (nth, listener) in (0..).zip(["resp", "grpc", "http", "line"]) {
            command.arg(format!("--{listener}-port={}", port + nth * size));
        }
        let command = command.args(flags.split_whitespace()).stdout(Stdio::piped());
        let mut process = Process(command.spawn().unwrap());
        let mut lines = BufReader::new(process.0.stdout.as_mut().unwrap()).lines();
        let ready = lines.find(|line| line.as_ref().unwrap().contains("ready"));
        assert!(ready.is_some(), "the cluster did not start");
        Self { process, port, size, environment }
    }

    /// A new cluster with another number of groups, into which a backup or an archive is restored.
    fn restored(dir: &Path, source: &Path, flags: &str) -> Self {
        Self::restored_as(Vec::new(), dir, source, flags)
    }

    fn restored_as(environment: Environment, dir: &Path, source: &Path, flags: &str) -> Self {
        let up =
            Self::start_as(environment, &dir.join("restored"), (free_ports(4), 1), "--groups 2");
        up.run(&format!("restore {} {flags}", source.display()));
        up
    }

    fn reader(&self, node: u16) -> Reader {
        let connection = connect(self.port + node, DEADLINE).unwrap();
        Reader { connection }
    }

    /// Runs a client that must succeed.
    fn run(&self, line: &str) -> String {
        let endpoint = format!("127.0.0.1:{}", self.port + self.size);
        let mut command = kontiki();
        let command = command.args(line.split_whitespace()).env("KONTIKI_ENDPOINT", endpoint);
        let ended =
            command.envs(self.environment.clone()).env("KONTIKI_TIMEOUT", "60").output().unwrap();
        assert!(ended.status.success(), "{line}: {ended:?}");
        String::from_utf8(ended.stdout).unwrap()
    }

    fn check_users(&self, node: u16, users: &Json) {
        let named: Vec<_> = match users.as_object() {
            Some(users) => users.iter().map(|(name, user)| (json!(name), user)).collect(),
            None => list(users).iter().map(|user| (user["name"].clone(), user)).collect(),
        };
        for (name, user) in named {
            self.reader(node).check_user(&name, user);
        }
    }

    fn stop(mut self) {
        self.process.signal("-INT");
        assert_eq!(self.process.wait(), Some(0));
    }
}

/// Checks a directory through its first and last node, and again after a restart, which reads what
/// this release has written.
fn check_directory(dir: &Path, size: u16, check: impl Fn(&Up, u16)) {
    for node in [0, size - 1] {
        let up = Up::start(dir, size, "");
        check(&up, node);
        up.run("verify");
        up.stop();
    }
}

/// Restores a backup, and checks the cluster.
fn check_backup(name: &str, check: impl Fn(&Up, u16)) {
    let dir = tempfile::tempdir().unwrap();
    check(&Up::restored(dir.path(), &fixture(name), ""), 0);
}

fn check_fc7205b(mut reader: Reader) {
    let expected = expected("fc7205b/expected.json");
    reader.check_values(&expected["values"], None);
    for (key, seconds) in expected["expiretime"].as_object().unwrap() {
        reader.check_deadline(&json!(key), 1_000 * seconds.as_i64().unwrap());
    }
}

#[test]
fn the_cluster_of_fc7205b_opens_whole() {
    let dir = unpacked("fc7205b/cluster.tar.zst");
    check_directory(dir.path(), 3, |up, node| check_fc7205b(up.reader(node)));
}

#[test]
fn the_text_log_of_fc7205b_opens_whole() {
    let mut cluster = crate::cluster::Cluster::stopped(1, "--log-format text", Vec::new());
    unpack("fc7205b/node-text-log.tar.zst", &cluster.dir.path().join("data-1"));
    for _ in 0..2 {
        cluster.restart(0);
        cluster.leader();
        let connection = connect(cluster.port, DEADLINE).unwrap();
        check_fc7205b(Reader { connection });
    }
}

fn check_09b40e6(up: &Up, node: u16) {
    let (expected, mut reader) = (expected("09b40e6/expected.json"), up.reader(node));
    reader.check_values(&expected["values"], expected["dbsize"].as_i64());
    for pair in list(&expected["pexpiretime"]) {
        reader.check_deadline(&pair[0], pair[1].as_i64().unwrap());
    }
    up.check_users(node, &expected["users"]);
}

#[test]
fn the_cluster_of_09b40e6_opens_whole() {
    let dir = unpacked("09b40e6/sharded.tar.zst");
    let slots = |shards: &Json| {
        Vec::from_iter(list(&shards["groups"]).iter().map(|group| group["slots"].clone()))
    };
    check_directory(&dir.path().join("sharded"), 3, |up, node| {
        check_09b40e6(up, node);
        let shards = serde_json::from_str(&up.run("shard query --json")).unwrap();
        assert_eq!(slots(&shards), slots(&expected("09b40e6/expected.json")["shards"]));
    });
}

#[test]
fn the_backup_of_09b40e6_restores_whole() {
    check_backup("09b40e6/sharded.backup", check_09b40e6);
}

fn check_cbb5205(up: &Up, node: u16) {
    let expected = expected("cbb5205/expected.json");
    up.reader(node).check_all(&expected["checks"]);
    up.check_users(node, &expected["users"]);
}

#[test]
fn the_cluster_of_cbb5205_opens_whole() {
    let dir = unpacked("cbb5205/types.tar.zst");
    check_directory(&dir.path().join("types"), 3, |up, node| {
        check_cbb5205(up, node);
        up.reader(node).check_config(&json!({ "notify-keyspace-events": "xE" }));
    });
}

#[test]
fn the_backup_of_cbb5205_restores_whole() {
    check_backup("cbb5205/types.backup", check_cbb5205);
}

#[test]
fn the_node_of_76200ece_opens_whole() {
    let (dir, expected) = (unpacked("76200ece/paged.tar.zst"), expected("76200ece/expected.json"));
    check_directory(&dir.path().join("paged"), 1, |up, node| {
        up.reader(node).check_all(&expected["checks"]);
        up.reader(node).check_config(&expected["config"]);
    });
}

#[test]
fn the_backup_of_76200ece_restores_whole() {
    let expected = expected("76200ece/expected.json");
    let check = |up: &Up, node| up.reader(node).check_all(&expected["checks"]);
    check_backup("76200ece/paged.backup", check);
}

fn check_a777df59(up: &Up, node: u16, load: &str) {
    let (expected, mut reader) = (expected("a777df59/expected.json"), up.reader(node));
    reader.check_all(&expected["checks"]);
    reader.check_load(&expected[load]);
    reader.check_config(&expected["config"]);
    up.check_users(node, &expected["users"]);
}

#[test]
fn the_killed_cluster_of_a777df59_opens_whole() {
    let dir = unpacked("a777df59/killed.tar.zst");
    check_directory(&dir.path().join("killed"), 3, |up, node| check_a777df59(up, node, "load"));
}

/// Replies are kept for ten minutes, so the nodes' clocks are set back to the time of the kill.
#[test]
fn the_killed_cluster_of_a777df59_answers_retries_with_their_saved_replies() {
    let (dir, expected) = (unpacked("a777df59/killed.tar.zst"), expected("a777df59/expected.json"));
    let Some(clock) = clock_at(expected["killed_at"].as_u64().unwrap() + 5) else { return };
    let up = Up::start_as(clock, &dir.path().join("killed"), (free_ports(12), 3), "");
    up.reader(0).check_all(&expected["saved"]);
    up.reader(0).check_all(&expected["checks"]);
}

#[test]
fn the_backup_of_a777df59_restores_whole() {
    let dir = unpacked("a777df59/killed.tar.zst");
    let backup = dir.path().join("killed.backup");
    let up = Up::restored(dir.path(), &backup, "--keep-deadlines --add-users");
    check_a777df59(&up, 0, "load_in_backup");
}

#[test]
fn the_17_nodes_of_a777df59_open_whole() {
    let expected = expected("a777df59/large.expected.json");
    let (dir, port) = (unpacked("a777df59/large.tar.zst"), free_ports(4 * 17));
    // The standbys know the voters by their stored addresses, whose ports may be in use here.
    let first_stored = expected["port"].as_u64().unwrap() + 20;
    for node in 1..=17 {
        let file = dir.path().join(format!("large/node-{node}/PEERS"));
        let moved = |line: &str| match line.rsplit_once(':') {
            Some((start, stored)) => {
                let nth = stored.parse::<u64>().unwrap() - first_stored;
                format!("{start}:{}\n", u64::from(port) + 17 + nth)
            }
            None => format!("{line}\n"),
        };
        let text = fs::read_to_string(&file).unwrap();
        fs::write(file, text.lines().map(moved).collect::<String>()).unwrap();
    }
    let up = Up::start_as(Vec::new(), &dir.path().join("large"), (port, 17), "");
    for node in [0, 16] {
        up.reader(node).check_all(&expected["checks"]);
        up.check_users(node, &expected["users"]);
    }
}

fn check_archive(release: &str) {
    let dir = unpacked(&format!("{release}/archive.tar.zst"));
    let expected = expected(&format!("{release}/archive.expected.json"));
    let archive = dir.path().join("archive");
    let listed = kontiki().args(["backup", "list", "--json"]).arg(&archive).output().unwrap();
    let listed = String::from_utf8(listed.stdout).unwrap();
    for period in list(&expected["periods"]) {
        let is_listed = |field| listed.contains(period[field].as_str().unwrap());
        assert!(["kind", "from", "to"].into_iter().all(is_listed), "{listed}");
    }
    for time in list(&expected["times"]) {
        let (target, to) = (tempfile::tempdir().unwrap(), time["to"].as_str().unwrap());
        // Keys keep their deadlines, and the expected times to live are those of that moment.
        let Some(clock) = clock_at(Timestamp::parse(to).unwrap().0 / 1_000 + 1) else { return };
        let up = Up::restored_as(clock, target.path(), &archive, &format!("--to {to}"));
        up.reader(0).check_all(&time["checks"]);
        up.check_users(0, &time["users"]);
    }
    let up = Up::restored(dir.path(), &archive, "--to latest");
    up.reader(0).check_all(&json!([{ "db": 0, "command": ["DBSIZE"], "reply": 0 }]));
}

#[test]
fn the_archive_of_76200ece_restores_every_time() {
    check_archive("76200ece");
}

#[test]
fn the_archive_of_a777df59_restores_every_time() {
    check_archive("a777df59");
}
