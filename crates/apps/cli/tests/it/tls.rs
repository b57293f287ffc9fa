//! TLS on every frontend, with certificates from `kontiki cert`.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Instant;

use kv::client::{Client, Expiry, Options, Outcome};
use listen::{Demand, Tls};

use crate::cluster::{Cluster, DEADLINE, Process, free_ports, log_of, run, wait_until};
use crate::up::command;

/// A CA and the certificates that it issued.
pub(crate) struct Certificates(PathBuf);

impl Certificates {
    pub(crate) fn new(directory: &Path, name: &str) -> Self {
        let certificates = Self(directory.join(name));
        certificates.make("init", &[]);
        certificates
    }

    fn make(&self, what: &str, words: &[&str]) {
        let ca = format!("--ca={}", self.0.join("ca").display());
        let output = run(&[&["cert", what, &ca], words].concat());
        assert_eq!(output.status.code(), Some(0), "{output:?}");
    }

    /// A node's certificate directory, valid for this machine.
    pub(crate) fn node(&self, name: &str) -> PathBuf {
        let out = self.0.join(name);
        self.make("node", &["localhost", &format!("--out={}", out.display())]);
        out
    }

    pub(crate) fn client(&self, name: &str) -> PathBuf {
        let out = self.0.join(name);
        self.make("client", &[name, &format!("--out={}", out.display())]);
        out
    }

    /// The directory with the CA certificate that clients trust.
    pub(crate) fn authority(&self) -> PathBuf {
        self.0.join("ca")
    }
}

pub(crate) fn flag(dir: &Path) -> String {
    format!("--tls-dir={}", dir.display())
}

/// Runs a program that may not be installed.
fn try_run(program: &str, words: &[&str]) -> Option<Output> {
    let mut command = Command::new(testkit::peers::program(program)?);
    Some(command.args(words).stdin(Stdio::null()).output().unwrap())
}

pub(crate) fn said(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

#[test]
fn every_listener_trusts_only_its_own_ca() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let others = Certificates::new(directory.path(), "others");
    let mut cluster = Cluster::start_with(directory.path(), 3, &[&flag(&ours.node("node"))]);
    let all = format!("--endpoint={}", cluster.endpoints());
    let authority = ours.authority();
    let believed = |dir: &Path| dir.join("ca.crt").display().to_string();
    let (ca, foreign) = (believed(&authority), believed(&others.authority()));
    let put = |endpoint: &str, tls: &[&str]| run(&[&["put", "k", "v", endpoint], tls].concat());
    let output = put(&all, &[&flag(&authority)]);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    // Every frontend would give the same error, so the client does not wait for its timeout.
    let (began, timeout) = (Instant::now(), format!("--timeout={}", DEADLINE.as_secs()));
    for (tls, trouble) in [
        (vec![], "speaks TLS only"),
        (vec![flag(&others.authority())], "not in ca.crt"),
        // A certificate that the node does not trust fails the connection.
        (vec![flag(&others.client("ann"))], "not in ca.crt"),
    ] {
        let tls: Vec<_> = tls.iter().map(String::as_str).collect();
        let output = put(&all, &[&tls[..], &[&timeout]].concat());
        assert_eq!(output.status.code(), Some(2), "{}", said(&output));
        assert!(said(&output).contains(trouble), "{trouble}: {}", said(&output));
    }
    assert!(began.elapsed() < DEADLINE);
    let resp = cluster.port(0, 0).to_string();
    let cli = |words: &[&str]| try_run("redis-cli", &[&["-p", &resp], words].concat());
    if let Some(output) = cli(&["--tls", "--cacert", &ca, "get", "k"]) {
        assert_eq!(said(&output), "v\n");
        let output = cli(&["--tls", "--cacert", &foreign, "get", "k"]).unwrap();
        assert!(said(&output).contains("certificate verify failed"), "{}", said(&output));
        let output = cli(&["get", "k"]).unwrap();
        assert!(said(&output).contains("this port speaks TLS only"), "{}", said(&output));
    }
    let url = format!("https://localhost:{}/metrics", cluster.port(0, 2));
    if let Some(output) = try_run("curl", &["-sS", "--cacert", &ca, &url]) {
        assert!(said(&output).contains("kontiki_is_leader"), "{}", said(&output));
        let output = try_run("curl", &["-sS", "--cacert", &foreign, &url]).unwrap();
        assert_eq!(output.status.code(), Some(60), "{}", said(&output));
        let plain = url.replace("https", "http");
        let output = try_run("curl", &["-sS", &plain]).unwrap();
        assert!(said(&output).contains("this port speaks TLS only"), "{}", said(&output));
    }
    // A node with another authority's certificate stays alone.
    cluster.kill_node(2);
    let args = [flag(&others.node("node"))];
    cluster.start_node_with(2, &args);
    wait_until("the untrusted node is refused", || {
        log_of(directory.path(), 2).contains("is unreachable")
    });
    let log = log_of(directory.path(), 2);
    assert!(log.contains("not in ca.crt"), "{log}");
    assert_eq!(put(&all, &[&flag(&authority)]).status.code(), Some(0));
}

#[test]
fn certificates_that_are_no_good_are_refused_at_the_start() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let data = format!("--data-dir={}", directory.path().join("data").display());
    let refusal = |dir: &Path| {
        let output = run(&["serve", &data, &flag(dir)]);
        assert_eq!(output.status.code(), Some(2), "{output:?}");
        assert!(said(&output).contains("hint: "), "{}", said(&output));
        said(&output)
    };
    let node = ours.node("node");
    fs::copy(ours.node("other").join("tls.key"), node.join("tls.key")).unwrap();
    assert!(refusal(&node).contains("is not the private key of"));
    let old = ours.0.join("old");
    ours.make("node", &["a", "--days=0", &format!("--out={}", old.display())]);
    wait_until("it has ended", || Tls::open(&old, Demand::Always).is_err());
    assert!(refusal(&old).contains("has expired"));
    let others = Certificates::new(directory.path(), "others");
    fs::copy(others.authority().join("ca.crt"), node.join("ca.crt")).unwrap();
    assert!(refusal(&node).contains("not in ca.crt"));
    // A client certificate gets the same error, although it is not for server use.
    let ann = others.client("ann");
    fs::copy(ours.authority().join("ca.crt"), ann.join("ca.crt")).unwrap();
    let output = run(&["get", "k", &flag(&ann)]);
    assert!(said(&output).contains("not in ca.crt"), "{}", said(&output));
    assert!(refusal(&ours.authority()).contains("tls.crt"));
    assert!(refusal(directory.path()).contains("ca.crt"));
    let output = run(&["cert", "init", &format!("--ca={}", ours.authority().display())]);
    assert!(said(&output).contains("already has a CA"), "{}", said(&output));
}

#[test]
fn a_certificate_is_put_neither_beside_the_authoritys_key_nor_over_that_of_another_name() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let ann = ours.client("ann");
    let (key, ca) = (fs::read(ann.join("tls.key")).unwrap(), ours.authority());
    for (out, reason) in [(&ann, "another name"), (&ca, "a CA's key")] {
        let (ca, out) = (format!("--ca={}", ca.display()), format!("--out={}", out.display()));
        let output = run(&["cert", "node", "db1", &ca, &out]);
        assert!(!output.status.success() && said(&output).contains(reason), "{output:?}");
    }
    assert_eq!(fs::read(ann.join("tls.key")).unwrap(), key);
}

#[test]
fn a_renewed_certificate_is_taken_without_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let node = ours.node("node");
    let cluster = Cluster::start_with(directory.path(), 1, &[&flag(&node)]);
    let log = || log_of(directory.path(), 0);
    let get = || {
        let endpoint = format!("--endpoint={}", cluster.endpoints());
        let output = run(&["list", &endpoint, &flag(&ours.authority())]);
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    };
    get();
    ours.node("node");
    wait_until("the new one is used", || log().contains("reloaded the certificates in"));
    get();
    // Another node's private key.
    fs::copy(ours.node("other").join("tls.key"), node.join("tls.key")).unwrap();
    wait_until("the wrong one is refused", || {
        log().contains("were rejected; keeping the old ones")
    });
    get();
}

#[test]
fn a_certificate_says_who_its_client_is() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let cluster = Cluster::start_with(directory.path(), 1, &[&flag(&ours.node("node"))]);
    let endpoint = format!("--endpoint={}", cluster.endpoints());
    let call = |dir: &Path, words: &[&str]| run(&[words, &[&endpoint, &flag(dir)]].concat());
    let (root, ann, anonymous) = (ours.client("root"), ours.client("ann"), ours.authority());
    let password = directory.path().join("password");
    fs::write(&password, "a password\n").unwrap();
    let file = format!("--new-password-file={}", password.display());
    for (dir, words) in [
        (&anonymous, vec!["user", "add", "root", "--admin", &file]),
        (&root, vec!["user", "add", "ann", "~a*", "+@read", &file]),
    ] {
        let output = call(dir, &words);
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    }
    for (dir, words, trouble) in [
        (&anonymous, vec!["list"], "authentication required"),
        (&ann, vec!["put", "a", "b"], "no permission to run 'set'"),
        (&ann, vec!["user", "remove", "root"], "no permission"),
    ] {
        let output = call(dir, &words);
        assert!(said(&output).contains(trouble), "{}", said(&output));
    }
    assert_eq!(call(&root, &["put", "a", "b"]).status.code(), Some(0));
    assert_eq!(call(&ann, &["get", "a"]).stdout, b"b\n");
    // Once the user is deleted, its certificate grants nothing.
    assert_eq!(call(&root, &["user", "remove", "ann"]).status.code(), Some(0));
    assert!(said(&call(&ann, &["get", "a"])).contains("authentication required"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_moves_to_tls_node_by_node_without_a_failed_write() {
    let directory = tempfile::tempdir().unwrap();
    let ours = Certificates::new(directory.path(), "ours");
    let node = flag(&ours.node("node"));
    let mut cluster = Cluster::start(directory.path(), 3);
    let addresses: Vec<_> = (0..3).map(|at| cluster.grpc(at)).collect();
    let client = |tls| {
        Client::new(&Options { timeout: DEADLINE, tls, ..Options::new(addresses.clone()) }).unwrap()
    };
    let plain = client(None);
    let encrypted = client(Some(Tls::open(&ours.authority(), Demand::Always).unwrap()));
    let both = [plain.clone(), encrypted];
    // Two rolling restarts: first to optional TLS, then to required TLS.
    let stage = Arc::new(AtomicUsize::new(0));
    let writes = Arc::new(AtomicU64::new(0));
    let (seen, written) = (Arc::clone(&stage), Arc::clone(&writes));
    let writing = tokio::spawn(async move {
        while let Some(client) = both.get(seen.load(Ordering::Relaxed)) {
            let number = written.load(Ordering::Relaxed).to_string();
            match client.put("k", number, Expiry::Never).await {
                // A node that stops may not know the outcome of a write in flight.
                Outcome::Committed(()) | Outcome::Unknown(_) => {}
                Outcome::Rejected(failed) => panic!("{failed}"),
            }
            written.fetch_add(1, Ordering::Relaxed);
        }
    });
    for args in [vec![node.clone(), "--tls-optional".to_owned()], vec![node]] {
        for at in 0..3 {
            cluster.interrupt_node(at);
            cluster.start_node_with(at, &args);
            cluster.wait_ready(at);
            let before = writes.load(Ordering::Relaxed);
            wait_until("writes go on", || {
                writing.is_finished() || writes.load(Ordering::Relaxed) > before + 20
            });
        }
        stage.fetch_add(1, Ordering::Relaxed);
    }
    writing.await.unwrap();
    let refused = plain.get("k", kv::client::Consistency::Stale).await;
    assert!(refused.is_err(), "{refused:?}");
}

#[test]
fn up_prints_commands_that_work_with_tls() {
    let directory = tempfile::tempdir().unwrap();
    let port = free_ports(9);
    let args = command(directory.path(), port, &["--tls", "--nodes=1"]);
    let mut process = Process::start(&args, &directory.path().join("log"));
    let mut printed = Vec::new();
    while let Some(line) = process.next_line() {
        let is_ready = line.starts_with("ready");
        printed.push(line);
        if is_ready {
            break;
        }
    }
    let printed = printed.join("\n");
    assert!(printed.contains("node 1 leads"), "{printed}");
    let (_, commands) = printed.split_once("terminal:\n").unwrap();
    let (commands, _) = commands.split_once("\n\n").unwrap();
    let binary = Path::new(env!("CARGO_BIN_EXE_kontiki")).parent().unwrap();
    let path = format!("{}:{}", binary.display(), std::env::var("PATH").unwrap());
    let script = commands.replace(&format!("-p {port}"), &format!("-p {port} ping"));
    let output = Command::new("sh")
        .args(["-ec", &script])
        .env("PATH", path)
        .stdin(Stdio::null())
        .output()
        .unwrap();
    if try_run("redis-cli", &["--version"]).is_some() && try_run("curl", &["--version"]).is_some() {
        assert!(output.status.success(), "{script}: {}", said(&output));
        assert!(said(&output).contains("PONG"), "{}", said(&output));
        assert!(said(&output).contains("kontiki_is_leader"), "{}", said(&output));
    }
}
