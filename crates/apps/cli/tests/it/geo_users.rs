//! A geo store in production: TLS and users on every port, backups, and a full disk.

use std::fs;
use std::path::Path;
use std::process::Command;

use testkit::{SmallDisk, peers};

use crate::cluster::{Process, free_ports, kontiki, wait_until};
use crate::tls::{Certificates, flag, said};

/// Starts a region on four ports: replication, its actor, HTTP and Redis.
fn serve(dir: &Path, log: &Path, port: u16, more: &str) -> Process {
    let words = format!(
        "geo serve --region=eu --port={port} --http-listen=127.0.0.1:{} \
         --resp-listen=127.0.0.1:{} --data-dir={} {more}",
        port + 2,
        port + 3,
        dir.display()
    );
    let words: Vec<String> = words.split_whitespace().map(str::to_owned).collect();
    let mut process = Process::start(&words, log);
    assert!(process.next_line().is_some(), "{}", fs::read_to_string(log).unwrap());
    process
}

/// Runs `kontiki` against the region at `port`, where every password is `secret`.
fn run(port: u16, words: &str) -> (bool, String) {
    let actor = format!("localhost:{}", port + 1);
    let mut command = kontiki();
    command.envs([("KONTIKI_GEO", &actor), ("KONTIKI_ENDPOINT", &actor)]);
    command.envs([("KONTIKI_PASSWORD", "secret"), ("KONTIKI_NEW_PASSWORD", "secret")]);
    let output = command.args(words.split_whitespace()).output().unwrap();
    (output.status.success(), said(&output))
}

fn exchange(port: u16, request: &str) -> String {
    testkit::http::exchange(("127.0.0.1", port), request).unwrap()
}

#[test]
fn the_database_s_commands_manage_users_for_passwords_and_certificates() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(4));
    let certificates = Certificates::new(root.path(), "ours");
    let (node, bob_dir) = (flag(&certificates.node("node")), certificates.client("bob"));
    let (bob, ca) = (flag(&bob_dir), flag(&certificates.authority()));
    let (dir, log) = (root.path().join("eu"), root.path().join("log"));
    let _region = serve(&dir, &log, port, &format!("{node} --tls-optional"));
    let check = |words: &str, succeeds: bool, expected: &str| {
        let (has_succeeded, text) = run(port, words);
        assert!(has_succeeded == succeeds && text.contains(expected), "{words}: {text}");
    };
    check(&format!("geo put other v {bob}"), true, "");
    check("user add ann --admin", true, "default  off");
    check("user add bob ~bob:* +@read +@write --user ann", true, "bob  on");
    check("geo get other", false, "--user");
    check("user list", false, "--user");
    check(&format!("geo get other --user ann {ca}"), true, "v");
    check(&format!("geo put bob:1 mine {bob}"), true, "");
    check(&format!("geo get other {bob}"), false, "No permissions");
    check("user allow bob +@all --user bob", false, "no permissions");
    check("user passwd bob --user bob", true, "new password");
    check("user remove ann --user ann", false, "another administrator");
    check(&format!("user passwd ann {node}"), true, "new password");
    check("mud classic --help", true, "--user");

    let metrics =
        |header: &str| exchange(port + 2, &format!("GET /metrics HTTP/1.0\r\n{header}\r\n"));
    assert!(metrics("").contains(" 401 "));
    assert!(metrics("Authorization: Basic Ym9iOnNlY3JldA==\r\n").contains(" 403 "));
    let page = metrics("Authorization: Basic YW5uOnNlY3JldA==\r\n");
    assert!(page.contains("\nkontiki_geo_users 3\n"), "{page}");
    assert!(exchange(port + 2, "GET /readyz HTTP/1.0\r\n\r\n").contains(" 200 "));

    let Some(redis_cli) = peers::program("redis-cli") else {
        return;
    };
    let get = || {
        let mut command = Command::new(&redis_cli);
        command.current_dir(&bob_dir).args(["-p", &(port + 3).to_string()]);
        let words = "--tls --cacert ca.crt --cert tls.crt --key tls.key GET bob:1";
        said(&command.args(words.split(' ')).output().unwrap())
    };
    assert_eq!(get().trim(), "mine");
    check("user remove bob --user ann", true, "removed 1");
    assert!(get().contains("NOAUTH"));
    check(&format!("geo get bob:1 {bob}"), false, "authentication is required");
}

#[test]
fn a_running_region_is_backed_up_and_restored() {
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(4));
    let (file, log) = (root.path().join("backup"), root.path().join("log"));
    let (dir, restored) = (root.path().join("eu"), root.path().join("restored"));
    let region = serve(&dir, &log, port, "");
    assert!(run(port, "geo put k v").0);
    let backup = format!("geo backup {}", file.display());
    assert!(run(port, &backup).0);
    drop(region);
    assert!(!run(port, &backup).0, "the failure leaves the file intact");
    let restore = |file: &Path| {
        run(port, &format!("geo restore {} --data-dir {}", file.display(), restored.display()))
    };
    assert!(restore(&dir.join("GEO")).1.contains("not a backup of a geo store"));
    assert!(restore(&file).1.contains("--region eu"));
    let _region = serve(&restored, &log, port, "");
    assert_eq!(exchange(port + 3, "GET k\r\nQUIT\r\n"), "$1\r\nv\r\n+OK\r\n");
}

#[test]
fn a_full_disk_is_reported_and_writes_resume_when_there_is_room() {
    // The log takes 64 MiB at the start, and then 128 MiB more.
    let Some(disk) = SmallDisk::mount("size=224m") else {
        return;
    };
    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(4));
    let log = root.path().join("log");
    let _region = serve(&disk.path().join("eu"), &log, port, "");
    disk.fill();
    let value = "v".repeat(1 << 20);
    let write = format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$1048576\r\n{value}\r\nINCR n\r\nQUIT\r\n");
    let mut acknowledged = 0;
    wait_until("a write fails", || {
        let replies = exchange(port + 3, &write);
        acknowledged += replies.matches("\n:").count();
        replies.contains("-MISCONF cannot write to the disk")
    });
    assert!(fs::read_to_string(&log).unwrap().contains("cannot write the log"));
    let metrics = exchange(port + 2, "GET /metrics HTTP/1.0\r\n\r\n");
    assert!(!metrics.contains("disk_failures_total 0"), "{metrics}");
    wait_until("the region is not ready and warns", || {
        let replies = exchange(port + 3, &write);
        acknowledged += replies.matches("\n:").count();
        exchange(port + 2, "GET /readyz HTTP/1.0\r\n\r\n").contains(" 503 ")
            && run(port, "geo status").1.contains("writes to the disk fail")
    });
    disk.free();
    let replies = exchange(port + 3, &write);
    assert_eq!(replies, format!("+OK\r\n:{}\r\n+OK\r\n", acknowledged + 1));
}

#[cfg(target_os = "linux")]
#[test]
fn a_region_whose_log_has_failed_exits_and_restarts_with_what_it_acknowledged() {
    use rustix::process::{Resource, Rlimit, prlimit};

    let (root, port) = (tempfile::tempdir().unwrap(), free_ports(4));
    let (dir, log) = (root.path().join("eu"), root.path().join("log"));
    let mut region = serve(&dir, &log, port, "");
    let client = redis::Client::open(("127.0.0.1", port + 3)).unwrap();
    let mut connection = client.get_connection().unwrap();
    // The next segment cannot be opened.
    let few = Rlimit { current: Some(3), maximum: Some(3) };
    prlimit(Some(region.pid()), Resource::Nofile, few).unwrap();
    let value = vec![b'v'; 1 << 20];
    let mut set = |at: &u32| redis::cmd("SET").arg(at).arg(&value).exec(&mut connection);
    let refused = (0..300).find(|at| set(at).is_err()).unwrap();
    assert_eq!(region.wait(), Some(2));
    let said = fs::read_to_string(&log).unwrap();
    assert!(said.contains("the region cannot continue"), "{said}");
    let _region = serve(&dir, &log, port, "");
    let request = format!("STRLEN {}\r\nQUIT\r\n", refused - 1);
    assert_eq!(exchange(port + 3, &request), ":1048576\r\n+OK\r\n");
}
