use std::fs;

use rcgen::ExtendedKeyUsagePurpose::{self as Usage, ClientAuth, ServerAuth};
use rcgen::{BasicConstraints, CertificateParams, DnType, IsCa, Issuer, KeyPair};
use tempfile::TempDir;
use tokio::io::AsyncWriteExt as _;

use super::*;
use crate::{
    Arrivals, Identity, LOOPBACK_NAMES, ListenerPolicy, NODES_FILE, OWN_AUTHORITY_PREFIX, Reach,
    bind,
};

const BOTH: &[Usage] = &[ServerAuth, ClientAuth];

/// A CA that issues certificate directories.
struct Authority {
    issuer: Issuer<'static, KeyPair>,
    root: String,
    intermediate: String,
}

fn params(name: &str, hosts: &[&str]) -> CertificateParams {
    let hosts: Vec<_> = hosts.iter().map(|&host| host.to_owned()).collect();
    let mut params = CertificateParams::new(hosts).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params
}

fn authority_params(name: &str) -> (CertificateParams, KeyPair) {
    let mut params = params(name, &[]);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    (params, KeyPair::generate().unwrap())
}

impl Authority {
    fn root(name: &str) -> Self {
        let (params, key) = authority_params(name);
        Self {
            root: params.self_signed(&key).unwrap().pem(),
            issuer: Issuer::new(params, key),
            intermediate: String::new(),
        }
    }

    fn intermediate() -> Self {
        let (root, (params, key)) = (Self::root("Root"), authority_params("Issuing"));
        Self {
            intermediate: params.signed_by(&key, &root.issuer).unwrap().pem(),
            issuer: Issuer::new(params, key),
            ..root
        }
    }

    fn issue(&self, name: &str, hosts: &[&str], usages: &[Usage]) -> TempDir {
        let (mut params, key) = (params(name, hosts), KeyPair::generate().unwrap());
        params.extended_key_usages = usages.to_vec();
        let leaf = params.signed_by(&key, &self.issuer).unwrap().pem();
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join("ca.crt"), &self.root).unwrap();
        fs::write(dir.path().join("tls.crt"), leaf + &self.intermediate).unwrap();
        fs::write(dir.path().join("tls.key"), key.serialize_pem()).unwrap();
        dir
    }
}

fn open_server(dir: &TempDir) -> Result<Tls, TlsError> {
    Tls::open_server(dir.path(), Demand::Always)
}

#[test]
fn a_certificate_ends_with_its_intermediate_ca() {
    let (root, (mut params, key)) = (Authority::root("Root"), authority_params("Issuing"));
    params.not_after = rcgen::date_time_ymd(2200, 1, 1);
    let ends_at = params.not_after.unix_timestamp().cast_unsigned();
    let authority = Authority {
        intermediate: params.signed_by(&key, &root.issuer).unwrap().pem(),
        issuer: Issuer::new(params, key),
        ..root
    };
    let dir = authority.issue("db1", &["localhost"], &[]);
    assert_eq!(open_server(&dir).unwrap().ends_at(), Some(ends_at));
}

#[test]
fn a_host_name_has_no_port_list_or_brackets() {
    for host in ["db1", "db_1.example.org", "*.example.org", "10.0.0.1", "fd00::1"] {
        assert!(crate::is_host_name(host), "{host}");
    }
    for host in ["db1:7379", "db1,10.0.0.1", "[fd00::1]", ""] {
        assert!(!crate::is_host_name(host), "{host}");
    }
}

fn listen(tls: &Tls) -> Arrivals {
    let listener = bind("127.0.0.1:0", Reach::ThisMachine).unwrap().listener();
    let entrance = ListenerPolicy { tls: Some(tls.clone()), ..ListenerPolicy::default() };
    Arrivals::new(listener.unwrap(), entrance)
}

/// Connects to a server whose certificate is for `db1`; returns the identity that the server sees.
async fn identify(arrivals: &mut Arrivals, client: &TempDir) -> Option<Identity> {
    let client = Tls::open(client.path(), Demand::Always).unwrap();
    let socket = TcpStream::connect(arrivals.local_addr()).await.unwrap();
    let (dialled, (accepted, _)) = tokio::join!(client.encrypt(socket, "db1:1"), arrivals.next());
    assert_eq!(dialled.unwrap().identity(), Some(&Identity::Node));
    accepted.identity().cloned()
}

fn client(name: &str) -> Option<Identity> {
    Some(Identity::Client(name.as_bytes().into()))
}

#[tokio::test]
async fn certificates_of_a_shared_ca_are_nodes_by_name_only() {
    let ca = Authority::intermediate();
    let own = ca.issue("db1", &["db1"], BOTH);
    let list = "\u{feff}# workers\r\n*.Jobs.example\r\n\r\n db4 # new\r\n10.0.0.5";
    fs::write(own.path().join(NODES_FILE), list).unwrap();
    let tls = open_server(&own).unwrap();
    tls.authorize_members(["db2:7379", "[fd00::3]:7379"]);
    let mut arrivals = listen(&tls);
    let node = Some(Identity::Node);
    for (name, hosts, usages, expected) in [
        ("member", &["db2"][..], BOTH, node.clone()),
        ("member", &["db2"], &[], node.clone()),
        ("member", &["fd00::3"], BOTH, node.clone()),
        ("listed", &["db4"], BOTH, node.clone()),
        ("listed", &["10.0.0.5"], BOTH, node.clone()),
        ("listed", &["w1.jobs.example"], BOTH, node.clone()),
        ("db1", &["db1"], BOTH, node.clone()),
        ("ann", &[], BOTH, client("ann")),
        ("db2", &["web"], BOTH, client("db2")),
        ("web", &["a.b.jobs.example"], BOTH, client("web")),
        ("web", &LOOPBACK_NAMES, BOTH, client("web")),
        ("app", &["db2"], &[ClientAuth], client("app")),
    ] {
        let found = identify(&mut arrivals, &ca.issue(name, hosts, usages)).await;
        assert_eq!(found, expected, "{name} {hosts:?} {usages:?}");
    }
}

#[tokio::test]
async fn only_node_certificates_of_the_clusters_own_ca_need_no_listing() {
    let ca = Authority::root(&format!("{OWN_AUTHORITY_PREFIX}1"));
    let own = ca.issue("db1", &["db1"], BOTH);
    let mut arrivals = listen(&open_server(&own).unwrap());
    let node = ca.issue("db9", &[&["db9"], &LOOPBACK_NAMES[..]].concat(), BOTH);
    assert_eq!(identify(&mut arrivals, &node).await, Some(Identity::Node));
    let user = ca.issue("ann", &["laptop"], BOTH);
    assert_eq!(identify(&mut arrivals, &user).await, client("ann"));
}

#[tokio::test]
async fn stalled_connections_do_not_hold_up_a_handshake() {
    let own = Authority::root("Root").issue("db1", &["db1"], BOTH);
    let mut arrivals = listen(&open_server(&own).unwrap());
    let mut stalled = Vec::new();
    for _ in 0..300 {
        let mut socket = TcpStream::connect(arrivals.local_addr()).await.unwrap();
        socket.write_all(&[0x16]).await.unwrap();
        stalled.push(socket);
    }
    assert_eq!(identify(&mut arrivals, &own).await, Some(Identity::Node));
    // It did not wait for the oldest of them to time out.
    let error = stalled[0].try_read(&mut [0]).unwrap_err();
    assert_eq!(error.kind(), io::ErrorKind::WouldBlock);
}

#[test]
fn unusable_certificates_are_refused_at_startup_and_at_reload() {
    let ca = Authority::intermediate();
    let own = ca.issue("db1", &["db1"], BOTH);
    let running = open_server(&own).unwrap();
    running.require_node("db1:7379").unwrap();
    let in_use = running.certificates().mark;
    let install = |dir: &TempDir| {
        for name in ["tls.crt", "tls.key"] {
            fs::copy(dir.path().join(name), own.path().join(name)).unwrap();
        }
        running.0.reload(&mut Warnings::default());
        running.certificates().mark
    };
    for (hosts, usages, cause) in [
        (&["db1"][..], &[ClientAuth][..], "serverAuth"),
        (&[], BOTH, "subjectAltName"),
        (&["db1"], &[ServerAuth], "clientAuth"),
        (&["db2"], BOTH, "is not valid for db1"),
    ] {
        let dir = ca.issue("db1", hosts, usages);
        let opened = open_server(&dir).and_then(|tls| tls.require_node("db1:7379"));
        let error = opened.unwrap_err().to_string();
        assert!(error.contains(cause), "{error}");
        assert_eq!(install(&dir), in_use, "{cause}");
    }
    assert_ne!(install(&ca.issue("db1", &["db1"], BOTH)), in_use);
    open_server(&ca.issue("shop", &["shop"], &[ServerAuth])).unwrap();
}

#[test]
fn a_malformed_allow_list_is_refused_with_its_line() {
    let own = Authority::root("Root").issue("db1", &["db1"], BOTH);
    for entry in ["db2:7379", "db2, db3", "*", "*.10.0.0.1"] {
        fs::write(own.path().join(NODES_FILE), format!("db1\n{entry}\n")).unwrap();
        let error = open_server(&own).unwrap_err().to_string();
        assert!(error.contains("nodes.allow line 2"), "{error}");
    }
}

#[test]
fn clients_are_told_a_host_that_the_certificate_has() {
    let own = Authority::root("Root").issue("db1", &["localhost", "*.a.b", "db1", "::1"], BOTH);
    let tls = open_server(&own).unwrap();
    for (preferred, expected) in
        [(&["::1", "db1"][..], "::1"), (&["10.0.0.1", "x.a.b"], "x.a.b"), (&["10.0.0.1"], "db1")]
    {
        assert_eq!(tls.certified_host(preferred).unwrap(), expected);
    }
}
