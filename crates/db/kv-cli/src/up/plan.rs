//! The cluster that `kontiki up` will start, checked against the ports and the directory first.

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use kv::client::{Credentials, Options};
use listen::{Demand, Reach, Tls};
use serde::{Deserialize, Serialize};

use crate::cert::{Authority, Holder, Validity};
use crate::cluster::Policy;
use crate::error::Hint;
use crate::up::UpArgs;
use crate::up::first_start::{self, FirstStart};
use crate::up::lock::{Claim, LOCK_FILES};

/// The file that marks a cluster's directory.
pub(crate) const SHAPE_FILE: &str = "cluster.toml";
const SHAPE_VERSION: u32 = 1;
/// The most nodes of a cluster. The default ports are far enough apart for them.
const NODES_MAX: u16 = 500;
/// The most nodes that `--peers` lists, all of which vote.
const PEERS_MAX: u16 = 16;
/// The nodes that found a larger cluster. The others join it.
const LARGE_FOUNDERS: u16 = 5;

/// The subdirectory with the cluster's CA and the certificate that all nodes share.
const TLS_DIR: &str = "tls";
pub(crate) const NODE_TLS_DIR: &str = "node";
/// Long enough for any local experiment.
const CERTIFICATE_VALIDITY: Validity = Validity::days(3_650);

/// The description of a directory's cluster; written once.
#[derive(Clone, Debug, Deserialize, Eq, PartialEq, Serialize)]
#[serde(deny_unknown_fields)]
struct Shape {
    /// The version of this file's format.
    version: u32,
    nodes: u16,
    /// Used to reject nodes of other clusters.
    cluster_name: String,
}

/// A cluster that can be started. Its directory stays locked until this is dropped.
#[derive(Debug)]
pub(crate) struct Plan {
    pub(crate) claim: Claim,
    shape: Shape,
    directory: PathBuf,
    resp_port: u16,
    grpc_port: u16,
    http_port: u16,
    line_port: Option<u16>,
    pub(crate) lease: Option<Policy>,
    pub(crate) groups: Option<u64>,
    zones: Vec<String>,
    tls: bool,
    pub(crate) serve_args: Vec<String>,
}

/// One node of the plan.
#[derive(Clone, Debug)]
pub(crate) struct NodePlan {
    /// Counted from 0.
    pub(crate) at: u16,
    pub(crate) data_dir: PathBuf,
    pub(crate) resp: SocketAddr,
    pub(crate) grpc: SocketAddr,
    pub(crate) http: SocketAddr,
    /// `None` disables the line frontend.
    pub(crate) line: Option<SocketAddr>,
}

impl Plan {
    /// Checks the directory and the ports, and creates the directory if it is new.
    pub(crate) fn new(args: &UpArgs) -> Result<Self> {
        let wanted = args.nodes.unwrap_or(3);
        ensure!(
            (1..=NODES_MAX).contains(&wanted),
            Hint::new(
                format!("--nodes {wanted}"),
                format!("choose 1 to {NODES_MAX}; an odd number is recommended")
            )
        );
        let old = read_shape(&args.data_dir)?;
        if let (Some(old), Some(nodes)) = (&old, args.nodes) {
            ensure!(
                old.nodes == nodes,
                Hint::new(
                    format!(
                        "{} holds a cluster of {} nodes, not {nodes}",
                        args.data_dir.display(),
                        old.nodes
                    ),
                    format!(
                        "omit --nodes, pass --nodes {}, or choose another --data-dir",
                        old.nodes
                    )
                )
            );
        }
        let (claim, shape) = if let Some(shape) = old {
            // First, because a process that runs this cluster probably holds the ports too.
            let claim = Claim::new(&args.data_dir)?;
            check_ports(args, shape.nodes)?;
            (claim, shape)
        } else {
            check_ports(args, wanted)?;
            make(args, wanted)?
        };
        let UpArgs { resp_port, grpc_port, http_port, line_port, .. } = *args;
        if args.tls {
            make_certificates(&args.data_dir.join(TLS_DIR))?;
        }
        let (directory, serve_args) = (args.data_dir.clone(), args.serve_args.clone());
        let FirstStart { groups, zones } = FirstStart::resume(args)?;
        Ok(Self {
            claim,
            shape,
            directory,
            resp_port,
            grpc_port,
            http_port,
            line_port,
            lease: args.lease,
            groups,
            zones,
            tls: args.tls,
            serve_args,
        })
    }

    /// Records that the cluster has its groups and zones.
    pub(crate) fn complete_first_start(&self) -> Result<()> {
        FirstStart::complete(&self.directory)
    }

    pub(crate) fn count(&self) -> u16 {
        self.shape.nodes
    }

    pub(crate) fn cluster_name(&self) -> &str {
        &self.shape.cluster_name
    }

    pub(crate) fn nodes(&self) -> Vec<NodePlan> {
        // `check_ports` has verified that no port number overflows.
        let local =
            |port: u16, at: u16| SocketAddr::from((Ipv4Addr::LOCALHOST, port.saturating_add(at)));
        let node = |at| NodePlan {
            at,
            data_dir: self.directory.join(format!("node-{}", at + 1)),
            resp: local(self.resp_port, at),
            grpc: local(self.grpc_port, at),
            http: local(self.http_port, at),
            line: self.line_port.map(|port| local(port, at)),
        };
        (0..self.count()).map(node).collect()
    }

    /// The client options for the cluster.
    pub(crate) fn client(&self) -> Result<Options> {
        let nodes = self.nodes().into_iter();
        let tls = self.tls_dir().map(|dir| Tls::open(&dir, Demand::Always));
        Ok(Options {
            credentials: Credentials::from_environment()?,
            tls: tls.transpose()?,
            ..Options::new(nodes.map(|node| node.grpc.to_string()))
        })
    }

    /// The directory with the CA certificate for clients, if TLS is enabled.
    pub(crate) fn tls_dir(&self) -> Option<PathBuf> {
        self.tls.then(|| self.directory.join(TLS_DIR))
    }

    pub(crate) const fn has_zones(&self) -> bool {
        !self.zones.is_empty()
    }

    /// The zone of a node, if zones are configured.
    pub(crate) fn zone(&self, node: &NodePlan) -> Option<&str> {
        let at = usize::from(node.at).checked_rem(self.zones.len())?;
        self.zones.get(at).map(String::as_str)
    }

    /// Whether the cluster has nodes that do not vote, and no keys in group 1 once it is sharded.
    pub(crate) fn is_large(&self) -> bool {
        self.count() > PEERS_MAX
    }

    fn founder_count(&self) -> u16 {
        if self.is_large() { LARGE_FOUNDERS } else { self.count() }
    }

    fn founders(&self) -> impl Iterator<Item = NodePlan> {
        self.nodes().into_iter().take(self.founder_count().into())
    }

    /// The founders as `--peers` takes them.
    pub(crate) fn peers(&self) -> String {
        let peers = self.founders().map(|node| format!("{}={}", node.at + 1, node.grpc));
        Vec::from_iter(peers).join(",")
    }

    /// The founders as `--join` takes them, for a node that is none of them.
    pub(crate) fn join(&self, node: &NodePlan) -> Option<String> {
        let addresses = || Vec::from_iter(self.founders().map(|it| it.grpc.to_string()));
        (node.at >= self.founder_count()).then(|| addresses().join(","))
    }

    /// Whether a node has yet to join, for which the cluster must have a leader.
    pub(crate) fn is_newcomer(&self, node: &NodePlan) -> bool {
        node.at >= self.founder_count() && !node.data_dir.join("IDENTITY").exists()
    }
}

fn check_ports(args: &UpArgs, count: u16) -> Result<()> {
    let mut seen = std::collections::BTreeSet::new();
    let ports = [
        ("--resp-port", Some(args.resp_port)),
        ("--grpc-port", Some(args.grpc_port)),
        ("--http-port", Some(args.http_port)),
        ("--line-port", args.line_port),
    ];
    let chosen = ports.into_iter().filter_map(|(flag, port)| Some((flag, port?)));
    for (flag, port) in chosen {
        ensure!(
            port > 0 && port.checked_add(count - 1).is_some(),
            Hint::new(
                format!("{flag} {port}: {count} consecutive ports from here are out of range"),
                "choose a lower one, above 0"
            )
        );
        for port in port..port + count {
            ensure!(
                seen.insert(port),
                Hint::new(
                    format!("port {port} would be used twice"),
                    "each of the --..-port flags needs a free port for every node"
                )
            );
            let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
            match listen::bind(&address.to_string(), Reach::ThisMachine) {
                Ok(_free) => {}
                Err(listen::Error::InUse { .. }) => bail!(Hint::new(
                    format!("port {port} is in use by another program"),
                    format!("is a cluster already running? Otherwise choose another {flag}")
                )),
                Err(error) => return Err(error.into()),
            }
        }
    }
    Ok(())
}

/// Issues a new certificate for the nodes at each start, and creates the CA if there is none.
fn make_certificates(dir: &Path) -> Result<()> {
    let authority = if dir.exists() {
        Authority::open(dir)
    } else {
        Authority::make(dir, CERTIFICATE_VALIDITY)
    };
    let hosts = ["localhost".to_owned()];
    let node = dir.join(NODE_TLS_DIR);
    authority?.issue(&node, &Holder::Node(&hosts), CERTIFICATE_VALIDITY)
}

/// Initializes a directory for a cluster.
fn make(args: &UpArgs, nodes: u16) -> Result<(Claim, Shape)> {
    let directory = &args.data_dir;
    let failed = || {
        Hint::new(
            format!("cannot make {}", directory.display()),
            "choose a --data-dir that you may write to",
        )
    };
    files::make_private_dir(directory).with_context(failed)?;
    let claim = Claim::new(directory)?;
    let path = directory.join(SHAPE_FILE);
    ensure!(
        !path.exists(),
        Hint::new(
            format!("another `kontiki up` has just made {}", directory.display()),
            "run the same command again to start that cluster"
        )
    );
    FirstStart::begin(args).with_context(failed)?;
    let shape = Shape {
        version: SHAPE_VERSION,
        nodes,
        cluster_name: format!("local-{:016x}", stdx::random_id()),
    };
    let text = format!(
        "# Written by `kontiki up`. The nodes of this cluster have their data beside this file.\n{}",
        toml::to_string(&shape)?
    );
    files::replace(&path, text.as_bytes()).with_context(failed)?;
    Ok((claim, shape))
}

/// The shape of a directory that `kontiki up` has used; `None` if it is new or empty.
fn read_shape(directory: &Path) -> Result<Option<Shape>> {
    let path = directory.join(SHAPE_FILE);
    if path.exists() {
        let text = fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let shape: Shape = toml::from_str(&text).with_context(|| {
            Hint::new(
                format!("{} is damaged", path.display()),
                "restore it: version, nodes, cluster_name",
            )
        })?;
        ensure!(
            shape.version == SHAPE_VERSION && (1..=NODES_MAX).contains(&shape.nodes),
            Hint::new(
                format!("{} has an unsupported format version", path.display()),
                "use the version of kontiki that wrote it"
            )
        );
        return Ok(Some(shape));
    }
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(error).with_context(|| {
                Hint::new(
                    format!("cannot read {}", directory.display()),
                    "choose another --data-dir",
                )
            });
        }
    };
    // A start that was interrupted may have left its locks and flags.
    let is_left_over = |entry: &fs::DirEntry| {
        LOCK_FILES.iter().chain([&first_start::FILE]).any(|name| entry.file_name() == *name)
    };
    ensure!(
        entries.flatten().all(|entry| is_left_over(&entry)),
        Hint::new(
            format!("{} is not empty, and is not a cluster of `kontiki up`", directory.display()),
            "choose another --data-dir; a single node's directory is for `kontiki serve`"
        )
    );
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    fn args(directory: &Path) -> UpArgs {
        // A fully free range below the ephemeral ports, of which other tests may have left
        // thousands in use.
        let is_free = |port: u16| TcpListener::bind(("127.0.0.1", port)).is_ok();
        let offset = u16::try_from(std::process::id() % 1_000).unwrap() * 9;
        let mut ports = (0..1_000).map(|nth| 12_000 + (offset + nth * 9) % 18_000);
        let port = ports.find(|&port| (port..port + 9).all(is_free)).unwrap();
        UpArgs {
            nodes: None,
            data_dir: directory.to_path_buf(),
            resp_port: port,
            grpc_port: port + 3,
            http_port: port + 6,
            line_port: None,
            lease: None,
            groups: None,
            zones: Vec::new(),
            tls: false,
            serve_args: Vec::new(),
        }
    }

    #[test]
    fn a_directory_keeps_its_shape_and_its_name() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let first = Plan::new(&UpArgs { nodes: Some(1), ..args(&data) }).unwrap();
        let (count, name) = (first.count(), first.cluster_name().to_owned());
        let error = Plan::new(&args(&data)).unwrap_err().to_string();
        assert!(error.starts_with("another `kontiki up` is"), "{error}");
        drop(first);
        let second = Plan::new(&args(&data)).unwrap();
        assert_eq!((count, second.count()), (1, 1));
        assert_eq!(name, second.cluster_name());
        let error = Plan::new(&UpArgs { nodes: Some(3), ..args(&data) }).unwrap_err();
        assert!(error.to_string().ends_with("holds a cluster of 1 nodes, not 3"), "{error}");
    }

    #[test]
    fn a_start_that_was_interrupted_can_be_repeated() {
        let directory = tempfile::tempdir().unwrap();
        drop(Claim::new(directory.path()).unwrap());
        Plan::new(&args(directory.path())).unwrap();
    }

    #[test]
    fn groups_and_zones_are_remembered_until_the_first_start_is_complete() {
        let directory = tempfile::tempdir().unwrap();
        let (plain, zones) = (args(directory.path()), vec!["a".to_owned(), "b".to_owned()]);
        drop(Plan::new(&UpArgs { groups: Some(4), zones: zones.clone(), ..plain }).unwrap());
        let repeated = Plan::new(&args(directory.path())).unwrap();
        assert_eq!((repeated.groups, &repeated.zones), (Some(4), &zones));
        repeated.complete_first_start().unwrap();
        drop(repeated);
        let later = Plan::new(&args(directory.path())).unwrap();
        assert_eq!((later.groups, later.zones.len()), (None, 0));
    }

    #[test]
    fn a_directory_with_something_else_is_refused() {
        let directory = tempfile::tempdir().unwrap();
        fs::write(directory.path().join("letter.txt"), "hello").unwrap();
        let error = Plan::new(&args(directory.path())).unwrap_err();
        assert!(error.to_string().contains("is not empty"), "{error}");
    }

    #[test]
    fn a_port_in_use_is_named_and_nothing_is_made() {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("data");
        let args = args(&data);
        let _other = TcpListener::bind(("127.0.0.1", args.grpc_port + 1)).unwrap();
        let error = Plan::new(&args).unwrap_err();
        assert_eq!(
            error.to_string(),
            format!("port {} is in use by another program", args.grpc_port + 1)
        );
        assert!(!data.exists());
    }

    #[test]
    fn overlapping_ports_are_refused() {
        let directory = tempfile::tempdir().unwrap();
        let mut args = args(directory.path());
        args.http_port = args.resp_port + 1;
        let error = Plan::new(&args).unwrap_err();
        assert!(error.to_string().contains("used twice"), "{error}");
        args.http_port = args.grpc_port + 3;
        args.line_port = Some(args.resp_port);
        let error = Plan::new(&args).unwrap_err();
        assert!(error.to_string().contains("used twice"), "{error}");
        args.line_port = None;
        args.http_port = 65_534;
        let error = Plan::new(&args).unwrap_err();
        assert!(error.to_string().contains("3 consecutive ports"), "{error}");
    }

    #[test]
    fn the_peers_are_the_grpc_listeners() {
        let directory = tempfile::tempdir().unwrap();
        let args = args(directory.path());
        let (plan, port) = (Plan::new(&args).unwrap(), args.grpc_port);
        let expected =
            format!("1=127.0.0.1:{port},2=127.0.0.1:{},3=127.0.0.1:{}", port + 1, port + 2);
        assert_eq!(plan.peers(), expected);
        assert!(plan.nodes().iter().all(|it| plan.join(it).is_none() && !plan.is_newcomer(it)));
    }
}
