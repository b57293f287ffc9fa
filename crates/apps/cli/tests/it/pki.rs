//! Certificates made with OpenSSL, as an organization's own PKI would issue them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::cluster::{Cluster, Process, free_ports, kontiki, log_of, run};
use crate::tls::{Certificates, flag, said};

const NEW_KEY: &str = "-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
const BOTH_USAGES: &str = "extendedKeyUsage=serverAuth,clientAuth";

/// A root CA in `root/` and an intermediate CA in `issuing/`.
struct Pki(TempDir);

impl Pki {
    fn new() -> Option<Self> {
        testkit::peers::program("openssl")?;
        let pki = Self(tempfile::tempdir().unwrap());
        pki.sh(&format!(
            "mkdir root issuing
             openssl req -x509 {NEW_KEY} -keyout root/ca.key -out root/ca.crt \
                 -subj '/C=DE/O=Example Corp/CN=Root/emailAddress=pki@example.org'
             printf 'basicConstraints=critical,CA:TRUE\nkeyUsage=keyCertSign' > extensions
             openssl req {NEW_KEY} -keyout issuing/ca.key -subj /CN=Issuing | openssl x509 -req \
                 -CA root/ca.crt -CAkey root/ca.key -set_serial 2 -extfile extensions \
                 -out issuing/ca.crt"
        ));
        Some(pki)
    }

    fn path(&self) -> &Path {
        self.0.path()
    }

    fn sh(&self, script: &str) {
        let mut shell = Command::new("sh");
        let output = shell.args(["-ec", script]).current_dir(self.path());
        let output = output.output().unwrap();
        assert!(output.status.success(), "{script}: {}", said(&output));
    }

    fn kontiki(&self, words: &str) -> Output {
        let mut command = kontiki();
        command.args(words.split(' ')).current_dir(self.path());
        command.output().unwrap()
    }

    /// Issues a certificate from the intermediate CA into a directory of that name.
    fn issue(&self, name: &str, extensions: &[&str]) -> PathBuf {
        fs::write(self.path().join("extensions"), extensions.join("\n")).unwrap();
        self.sh(&format!(
            "mkdir {name} && cp root/ca.crt {name}
             openssl req {NEW_KEY} -keyout {name}/tls.key -subj /CN={name} | openssl x509 -req \
                 -CA issuing/ca.crt -CAkey issuing/ca.key -set_serial 3 -extfile extensions \
                 | cat - issuing/ca.crt > {name}/tls.crt"
        ));
        self.path().join(name)
    }

    /// Issues a node's certificate for one IP address.
    fn node(&self, name: &str, ip: &str) -> PathBuf {
        self.issue(name, &[BOTH_USAGES, &format!("subjectAltName=IP:{ip}")])
    }
}

fn succeeds(words: &[&str]) -> String {
    let output = run(words);
    assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    said(&output)
}

#[test]
fn a_node_from_a_shared_ca_joins_only_once_it_is_authorized() {
    let Some(pki) = Pki::new() else { return };
    let first = flag(&pki.node("first", "127.0.0.1"));
    // Without `--advertise`, it keeps the name that it listens on, because it has no other.
    let second = flag(&pki.issue("second", &[BOTH_USAGES, "subjectAltName=DNS:localhost"]));
    let cluster = Cluster::start_with(pki.path(), 1, &[&first]);
    let own = format!("localhost:{}", free_ports(1));
    let words = format!(
        "serve --node-id=2 --join={} --grpc-listen={own} --resp-listen=127.0.0.1:0 \
         --http-listen=127.0.0.1:0",
        cluster.grpc(0)
    );
    let data = format!("--data-dir={}", pki.path().join("data").display());
    let words = words.split(' ').map(str::to_owned).chain([data, second]);
    let (words, log): (Vec<_>, _) = (words.collect(), pki.path().join("second.log"));
    assert_eq!(Process::start(&words, &log).wait(), Some(2));
    let refusal = fs::read_to_string(&log).unwrap();
    let expected = "\"second\" is not authorized as a node: run `kontiki member add";
    assert!(refusal.contains(expected), "{refusal}");

    let endpoint = format!("--endpoint={}", cluster.grpc(0));
    succeeds(&["put", "k", "v", &endpoint, &first]);
    succeeds(&["member", "add", "2", &own, &endpoint, &first]);
    let mut joined = Process::start(&words, &log);
    let ready = joined.wait_for_line("ready");
    assert!(ready.is_some(), "{:?}", fs::read_to_string(&log));
    let endpoint = format!("--endpoint={own}");
    assert_eq!(succeeds(&["get", "k", &endpoint, &first]), "v\n");
}

#[test]
fn a_user_certificate_with_server_usage_is_only_a_user() {
    let Some(pki) = Pki::new() else { return };
    let node = flag(&pki.node("node", "127.0.0.1"));
    let ann = flag(&pki.issue("ann", &[BOTH_USAGES, "subjectAltName=DNS:laptop"]));
    let cluster = Cluster::start_with(pki.path(), 1, &[&node]);
    let endpoint = format!("--endpoint={}", cluster.endpoints());
    fs::write(pki.path().join("password"), "a password\n").unwrap();
    let file = format!("--new-password-file={}/password", pki.path().display());
    succeeds(&["user", "add", "ann", "+get", &file, &endpoint, &node]);
    let store = format!("--store={}/state", pki.path().display());
    let users = format!("--users={}", cluster.endpoints());
    let words = ["mr", "coordinator", "--listen=127.0.0.1:0", &store, &node, &users];
    let log = pki.path().join("coordinator.log");
    let mut coordinator = Process::start(&words.map(str::to_owned), &log);
    let line = coordinator.next_line().unwrap();
    let at = format!("--coordinator={}", line.rsplit(' ').next().unwrap());
    let refusal = said(&run(&["mr", "list", &at, &ann]));
    assert!(refusal.contains("kontiki.jobs"), "{refusal}");
    succeeds(&["mr", "list", &at, &node]);
}

#[test]
fn cert_issues_from_a_foreign_ca_or_writes_nothing() {
    let Some(pki) = Pki::new() else { return };
    for words in ["cert node db1 --ca=root", "cert client ann --ca=root"] {
        let output = pki.kontiki(words);
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    }
    pki.sh(&format!(
        "openssl verify -CAfile root/ca.crt -purpose sslserver -verify_hostname db1 db1/tls.crt
         openssl verify -CAfile root/ca.crt -purpose sslclient ann/tls.crt
         mkdir mixed locked leaf twice
         cp root/ca.crt issuing/ca.key mixed
         cp root/ca.crt locked
         openssl pkey -in root/ca.key -aes128 -passout pass:secret -out locked/ca.key
         cp db1/tls.crt leaf/ca.crt && cp db1/tls.key leaf/ca.key
         openssl req -x509 {NEW_KEY} -keyout twice/ca.key -out twice/ca.crt -subj /DC=a/DC=b/CN=c"
    ));
    for (ca, cause) in [
        ("mixed", "ca.key must be the key"),
        ("locked", "unencrypted PKCS #8"),
        ("leaf", "CA:TRUE"),
        ("twice", "repeats an attribute"),
    ] {
        let output = pki.kontiki(&format!("cert node db2 --ca={ca}"));
        assert_eq!(output.status.code(), Some(2), "{ca}");
        assert!(said(&output).contains(cause), "{}", said(&output));
        assert!(!pki.path().join("db2").exists());
    }
}

/// An X.509 version 1 certificate. Newer releases of OpenSSL do not make them by default.
const VERSION_1: &str = "\
-----BEGIN CERTIFICATE-----
MIIBFTCBvQIUXxKs+p5cyiUtykq2XEtXl+mGT0UwCgYIKoZIzj0EAwIwDjEMMAoG
A1UEAwwDb2xkMB4XDTI2MTIyNjA3NTAyNFoXDTI3MDEyNTA3NTAyNFowDjEMMAoG
A1UEAwwDb2xkMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEiQj1dcFx1DPwWKMT
leNoVk4bmjD0V+8j/QF9DQjuXho4r35lNmsvVfMm1urtMzHX3e5x+qCwL1XX1t+X
6UA4wjAKBggqhkjOPQQDAgNHADBEAiBzcpF8Ri7n0s50WK3wFxf76f0LBveuhnuH
NuajcyprSQIgJvRTDAe5n/begWIOEAIkqXpUGktanGgNMegyWf7DYCc=
-----END CERTIFICATE-----
";

#[test]
fn a_node_says_what_to_do_about_an_unusable_certificate() {
    let Some(pki) = Pki::new() else { return };
    for name in ["old", "own", "locked", "other"] {
        pki.node(name, "127.0.0.9");
    }
    pki.issue("nameless", &[BOTH_USAGES]);
    pki.issue("client", &["extendedKeyUsage=clientAuth"]);
    fs::write(pki.path().join("old/tls.crt"), VERSION_1).unwrap();
    pki.sh("openssl req -x509 -key own/tls.key -subj /CN=own -out own/tls.crt
            cp own/tls.crt own/ca.crt
            openssl pkey -in own/tls.key -aes128 -passout pass:secret -out locked/tls.key");
    for (dir, advice) in [
        ("old", "version 1 certificate: issue it again"),
        ("own", "is self-signed: create a CA"),
        ("locked", "decrypt it with `openssl pkey"),
        ("nameless", "needs a subjectAltName"),
        ("client", "must include serverAuth"),
        ("other", "is not valid for 127.0.0.1"),
    ] {
        let output = pki.kontiki(&format!("serve --join=127.0.0.1:1 --tls-dir={dir}"));
        assert_eq!(output.status.code(), Some(2), "{dir}");
        assert!(said(&output).contains(advice), "{}", said(&output));
    }
}

/// The procedure of `docs/operations/users.md`, on a cluster that does not use TLS.
#[test]
fn a_lost_administrator_password_is_reset_with_a_certificate() {
    let directory = tempfile::tempdir().unwrap();
    let mut cluster = Cluster::start(directory.path(), 3);
    let endpoint = format!("--endpoint={}", cluster.grpc(0));
    let user = |words: &[&str], variables: &[(&str, &str)]| {
        let mut command = kontiki();
        command.arg("user").args(words).arg(&endpoint);
        let output = command.envs(variables.iter().copied()).output().unwrap();
        assert_eq!(output.status.code(), Some(0), "{}", said(&output));
    };
    let alice = |password| [("KONTIKI_USER", "alice"), ("KONTIKI_PASSWORD", password)];
    let new = |password| [("KONTIKI_NEW_PASSWORD", password)];
    // Another user with all permissions must not keep `default` open.
    user(&["add", "app"], &new("other"));
    user(&["allow", "app", "+@all"], &[]);
    user(&["add", "alice", "--admin"], &new("lost"));
    assert!(!run(&["user", "list", &endpoint]).status.success());

    let rescue = Certificates::new(directory.path(), "rescue");
    cluster.interrupt_node(0);
    cluster.start_node_with(0, &[flag(&rescue.node("node")), "--tls-optional".into()]);
    cluster.wait_ready(0);
    user(&["passwd", "alice", &flag(&rescue.client("alice"))], &new("known"));
    user(&["list"], &alice("known"));
}

#[test]
fn insecure_listen_left_over_from_a_migration_is_reported() {
    let directory = tempfile::tempdir().unwrap();
    let node = flag(&Certificates::new(directory.path(), "ours").node("node"));
    let _cluster = Cluster::start_with(directory.path(), 1, &[&node, "--insecure-listen"]);
    let log = log_of(directory.path(), 0);
    assert!(log.contains("Remove --insecure-listen"), "{log}");
}
