//! A node's configuration: one plain struct, validated once.

mod memory;
mod threads;

use core::ops::Deref;
use core::sync::atomic::AtomicI64;
use core::time::Duration;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use listen::host_of;
use stdx::{ByteSize, NodeId};
use thiserror::Error;

use crate::error::StartError;
use crate::levels::{FULL_STOP, Feature};
use crate::node::{BoundedClock, KernelClock};
pub use listen::{Allowance, Demand, Reach, Tls, TlsError};
pub use raft::Zone;
pub use threads::Threads;

/// A node's configuration.
#[derive(Clone, Debug)]
pub struct Config {
    /// This node's id: unique in its cluster, never zero. Default 1.
    pub node_id: NodeId,
    /// The data directory; created if absent. Default `./kontiki-data`.
    pub data_dir: PathBuf,
    /// The address for gRPC clients and peers, `host:port`; port 0 picks a free one. Default
    /// `127.0.0.1:7379`.
    pub listen: String,
    /// The clients that may reach `listen`; a more exposed address is refused. Default: loopback
    /// only.
    pub reach: Reach,
    /// TLS for all frontends and between nodes. Default: none.
    pub tls: Option<Tls>,
    /// The quota of one client address across all frontends. Default: unlimited.
    pub client_allowance: Allowance,
    /// The address at which the other nodes reach `listen`. Default: see [`Config::advertised`].
    pub advertise: Option<String>,
    /// The cluster that the node belongs to. Default: a single-node cluster.
    pub cluster: Cluster,
    /// How long the empty nodes of a [`Cluster::Static`] wait for a peer that does not answer, and
    /// may have data, before a majority of them founds a new cluster. `None`: until it answers.
    /// Default `None`.
    pub bootstrap_timeout: Option<Duration>,
    /// This node's failure domain. The cluster records it, and keeps it if the node later starts
    /// without one. Default none.
    pub zone: Option<Zone>,
    /// A joining node stays a learner: a read replica, for a zone that no write should wait for.
    /// Default false: it requests promotion once it has caught up.
    pub learner: bool,
    /// The time for which a voter in a more preferred zone must be up and caught up before
    /// leadership moves to it. Default 10 s, so that a flapping zone does not move the leader.
    pub preference_patience: Duration,
    /// The newest [`Feature`] level that this node supports. Holding one member at the previous
    /// level keeps an upgrade reversible. Default [`Feature::LEVEL_MAX`].
    pub feature_level_max: u32,
    /// The log's format on disk. A directory keeps the format it was created with (see
    /// [`LogFormat::of`]); a different one is refused. Default: binary.
    pub log_format: LogFormat,
    /// A file for a plain-text trace of the node's actions, relative to `data_dir` unless absolute.
    /// Default: none.
    pub trace_file: Option<PathBuf>,
    /// The segment size of the binary log. Default 16 MiB, a trade-off: even an empty log has some
    /// segments, and each segment costs three syncs.
    pub log_segment: ByteSize,
    /// Log that is retained behind the last checkpoint, so that a lagging follower needs no
    /// snapshot. While none lags, it is no larger than the data. Default 64 MiB.
    pub log_keep: ByteSize,
    /// The storage engine's budget for caching values that are on disk. Dirty values are additional
    /// (`checkpoint_dirty`). Default 4 GiB, but at most half of the machine's or cgroup's memory.
    pub engine_memory: ByteSize,
    /// Whether new engines compress all tables, and snapshots for followers are compressed.
    pub engine_compression: bool,
    /// Memory for the latest changes, from which watches resume. Default 64 MiB.
    pub watch_history: ByteSize,
    /// Changed data after which the engine is checkpointed. Default 64 MiB.
    pub checkpoint_dirty: ByteSize,
    /// The most log that is written between checkpoints, each of which compacts the log; a small
    /// data set is checkpointed sooner. It bounds what a restart replays. Default 256 MiB.
    pub checkpoint_log: ByteSize,
    /// The sizes of the thread pools.
    pub threads: Threads,
    /// The configuration of the consensus core.
    pub raft: raft::Config,
    /// The target size of a batched log entry. A larger submission gets an entry of its own.
    /// Default 1 MiB.
    pub entry_target: ByteSize,
    /// The time for which commands may wait for the previous entry, so that load produces fewer and
    /// larger entries. If entries take up to four times as long, commands may wait for twice an
    /// entry's latency. Default 1 ms; zero disables the delay.
    pub entry_delay: Duration,
    /// Submitted commands that wait for the Raft thread, in bytes; more are refused as
    /// overloaded. Default 64 MiB.
    pub submissions_bytes_max: ByteSize,
    /// Submissions that wait for the Raft thread; more are refused as overloaded. Default 65,536.
    pub submissions_max: usize,
    /// Messages from other nodes that wait for the Raft thread, in bytes; more are dropped, and
    /// sent again by Raft. Default 256 MiB.
    pub received_bytes_max: ByteSize,
    /// Bytes that wait to be sent to one other node; the oldest Raft messages are dropped for
    /// newer ones. Default 64 MiB.
    pub peer_queue_max: ByteSize,
    /// The timeout after which a pending write gets an unknown outcome. A large write gets another
    /// second for each MiB. Default 5 s.
    pub execute_timeout: Duration,
    /// The time for which requests wait for a leader before they are refused. Default 2 s, which
    /// covers an ordinary election.
    pub leader_wait: Duration,
    /// The timeout for confirming a linearizable read. Default 5 s.
    pub read_timeout: Duration,
    /// The interval of load reports, when slots are balanced by load. Must be equal on all nodes: a
    /// report expires after three intervals. Default 10 s.
    pub load_period: Duration,
    /// The timeout for a shutdown, including leadership transfer and checkpoint. Default 10 s.
    pub shutdown_timeout: Duration,
    /// Free space on the disk below which writes are refused, so that there is room to run and to
    /// clean up. Default 128 MiB; zero turns the check off.
    pub disk_reserve: ByteSize,
    /// The node fails if one write or sync of the log takes longer. Before that, leadership moves
    /// away and the disk may recover. Default 60 s.
    pub disk_hang_timeout: Duration,
    /// The action on a fatal error, such as a failed disk or a bug. Default: abort the process.
    pub on_fatal: OnFatal,
    /// The clock with error bounds, used only by a lease policy that measures true time. Default:
    /// the system's.
    pub bounded_clock: Arc<dyn BoundedClock>,
    /// An offset in milliseconds that is added to this node's wall clock, for tests of clock skew.
    /// Default 0.
    pub clock_error_ms: Arc<AtomicI64>,
    /// A disk for the log in place of the data directory, for fault injection in tests. Default
    /// none.
    pub log_disk: Option<Arc<dyn wal::disk::Disk>>,
}

/// The cluster that a node belongs to.
#[derive(Clone, Debug, Default)]
pub enum Cluster {
    /// A cluster of this node alone, with an id drawn at random at the first start. It can grow.
    #[default]
    Single,
    /// As `Single`, but in-process only: no port is opened. The same directory can later be opened
    /// as `Single`.
    Embedded,
    /// A cluster whose first members all start with the same name and list.
    Static {
        /// The name. Nodes with different names reject each other's connections, even before their
        /// clusters have been founded and have unique ids.
        name: String,
        /// The founding members, including this node: id and gRPC address (`host:port`).
        peers: BTreeMap<NodeId, String>,
    },
    /// Join a running cluster.
    Join {
        /// The gRPC addresses of some members; one must answer.
        members: Vec<String>,
    },
}

impl Cluster {
    /// The founding members, if they are configured.
    pub(crate) fn peers(&self) -> BTreeMap<NodeId, String> {
        match self {
            Self::Static { peers, .. } => peers.clone(),
            _ => BTreeMap::new(),
        }
    }
}

/// The log's format on disk.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum LogFormat {
    /// Checksummed binary records in segments: fast.
    #[default]
    Binary,
    /// Human-readable lines: for learning and for small data.
    Text,
}

impl LogFormat {
    /// The format of the log in a data directory; `None` if it has no log yet.
    ///
    /// # Errors
    ///
    /// [`StartError::Log`], with which a node would not start either.
    pub fn of(data_dir: &Path) -> Result<Option<Self>, StartError> {
        let name = wal::format(&data_dir.join("wal"))?;
        Ok(name.map(|name| match &*name {
            "text" => Self::Text,
            // An unknown format is refused when the log is opened.
            _ => Self::Binary,
        }))
    }
}

/// The action on a fatal error.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum OnFatal {
    /// Log one line and abort the process, so that a broken node never looks alive. If the node's
    /// data is unreadable and peers can repair it, the program restarts itself with the same
    /// arguments instead.
    #[default]
    Abort,
    /// Log one line, stop all of the node's threads and report through
    /// [`crate::node::Node::failed`]. For several nodes in one process, as in tests.
    Stop,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            node_id: NodeId::new(1),
            data_dir: PathBuf::from("kontiki-data"),
            listen: "127.0.0.1:7379".to_owned(),
            reach: Reach::ThisMachine,
            tls: None,
            client_allowance: Allowance::default(),
            advertise: None,
            cluster: Cluster::default(),
            bootstrap_timeout: None,
            zone: None,
            learner: false,
            preference_patience: Duration::from_secs(10),
            feature_level_max: Feature::LEVEL_MAX,
            log_format: LogFormat::default(),
            trace_file: None,
            log_segment: ByteSize::mib(16),
            log_keep: ByteSize::mib(64),
            engine_memory: Cluster::default().default_engine_memory(),
            engine_compression: false,
            watch_history: ByteSize::mib(64),
            checkpoint_dirty: ByteSize::mib(64),
            checkpoint_log: ByteSize::mib(256),
            threads: Threads::default(),
            raft: raft::Config {
                // Under load the next entries carry the commit index, which saves every node a few
                // wake-ups per entry.
                commit_notice_delay: Duration::from_millis(2),
                ..raft::Config::default()
            },
            entry_target: ByteSize::mib(1),
            entry_delay: Duration::from_millis(1),
            submissions_bytes_max: ByteSize::mib(64),
            submissions_max: 65_536,
            received_bytes_max: ByteSize::mib(256),
            peer_queue_max: ByteSize::mib(64),
            execute_timeout: Duration::from_secs(5),
            leader_wait: Duration::from_secs(2),
            read_timeout: Duration::from_secs(5),
            load_period: Duration::from_secs(10),
            shutdown_timeout: Duration::from_secs(10),
            disk_reserve: ByteSize::mib(128),
            disk_hang_timeout: Duration::from_secs(60),
            on_fatal: OnFatal::default(),
            bounded_clock: Arc::new(KernelClock),
            clock_error_ms: Arc::default(),
            log_disk: None,
        }
    }
}

impl Config {
    /// Validates the fields, individually and in combination.
    ///
    /// # Errors
    ///
    /// The invalid field and its allowed values.
    pub fn validate(self) -> Result<Valid<Self>, ConfigError> {
        if self.node_id == NodeId::ZERO {
            return Err(ConfigError::NodeId);
        }
        check_address("listen", &self.listen)?;
        if let Some(address) = &self.advertise {
            check_address("advertise", address)?;
        }
        self.check_cluster()?;
        if self.feature_level_max < Feature::LEVEL_MIN {
            return Err(ConfigError::FeatureLevelTooLow);
        }
        if self.feature_level_max > Feature::LEVEL_MAX {
            return Err(ConfigError::FeatureLevel);
        }
        let sizes = [
            ("log_segment", self.log_segment),
            ("checkpoint_dirty", self.checkpoint_dirty),
            ("checkpoint_log", self.checkpoint_log),
            ("entry_target", self.entry_target),
            ("submissions_bytes_max", self.submissions_bytes_max),
            ("received_bytes_max", self.received_bytes_max),
            ("peer_queue_max", self.peer_queue_max),
        ];
        let spans =
            [("disk_hang_timeout", self.disk_hang_timeout), ("load_period", self.load_period)];
        for (field, span) in spans {
            if span.is_zero() {
                return Err(ConfigError::Zero { field });
            }
        }
        for (field, size) in sizes {
            if size.get() == 0 {
                return Err(ConfigError::Zero { field });
            }
        }
        if self.submissions_max == 0 {
            return Err(ConfigError::Zero { field: "submissions_max" });
        }
        self.raft.clone().validate()?;
        Ok(Valid(self))
    }

    /// The address that this node advertises to its peers, given the one that `listen` was bound
    /// to.
    ///
    /// That is `advertise`, if set; else the node's own entry in the peer list, unless `listen`
    /// shows that the node has moved; else `listen`, by IP address unless the node's certificate
    /// has only the host name.
    #[must_use]
    pub fn advertised(&self, bound: SocketAddr) -> String {
        let is_name = |address: &str| host_of(address).parse::<IpAddr>().is_err();
        let listed = match &self.cluster {
            Cluster::Static { peers, .. } => peers.get(&self.node_id),
            _ => None,
        };
        let port = format!(":{}", bound.port());
        let listed =
            listed.filter(|it| bound.ip().is_unspecified() || is_name(it) && it.ends_with(&port));
        if let Some(address) = self.advertise.as_ref().or(listed) {
            return address.clone();
        }
        let (ip, name) = (bound.ip().to_string(), host_of(&self.listen));
        let tls = self.tls.as_ref();
        match tls.and_then(|tls| tls.certified_host(&[&ip, name])) {
            Some(host) if host == name && is_name(&self.listen) => host + &port,
            _ => bound.to_string(),
        }
    }

    fn check_cluster(&self) -> Result<(), ConfigError> {
        match &self.cluster {
            Cluster::Single | Cluster::Embedded => {}
            Cluster::Static { name, peers } => {
                if name.is_empty() {
                    return Err(ConfigError::NoName);
                }
                if !peers.contains_key(&self.node_id) {
                    return Err(ConfigError::NotInPeers { node: self.node_id });
                }
                if peers.contains_key(&NodeId::ZERO) {
                    return Err(ConfigError::NodeId);
                }
                for address in peers.values() {
                    check_address("peers", address)?;
                }
            }
            Cluster::Join { members } => {
                if members.is_empty() {
                    return Err(ConfigError::NobodyToJoin);
                }
                for address in members {
                    check_address("join", address)?;
                }
            }
        }
        Ok(())
    }
}

/// Whether a text looks like `host:port`; names are resolved when they are used.
#[must_use]
pub fn is_address(text: &str) -> bool {
    let is_host = |host: &str| {
        !host.is_empty() && !host.contains(|it: char| it.is_whitespace() || it.is_control())
    };
    let parts = text.rsplit_once(':');
    parts.is_some_and(|(host, port)| is_host(host) && port.parse::<u16>().is_ok())
}

fn check_address(field: &'static str, address: &str) -> Result<(), ConfigError> {
    if is_address(address) {
        Ok(())
    } else {
        Err(ConfigError::Address { field, address: address.into() })
    }
}

/// A validated configuration.
#[derive(Clone, Debug)]
pub struct Valid<T>(T);

impl<T> Valid<T> {
    /// Unwraps the configuration, which must be validated again after a change.
    #[must_use]
    pub fn into_inner(self) -> T {
        self.0
    }
}

impl<T> Deref for Valid<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// An invalid configuration.
#[derive(Clone, Debug, Eq, Error, PartialEq)]
pub enum ConfigError {
    /// The node id is zero.
    #[error("a node id must be 1 or more")]
    NodeId,
    /// An address is invalid.
    #[error("{field}: {address:?} is not an address; write host:port")]
    Address {
        /// The field.
        field: &'static str,
        /// The configured address.
        address: Box<str>,
    },
    /// The cluster has no name.
    #[error("a cluster of several nodes needs a name, the same on every node")]
    NoName,
    /// The list of peers lacks this node.
    #[error("the list of peers must contain this node, {node}")]
    NotInPeers {
        /// This node.
        node: NodeId,
    },
    /// No address to join.
    #[error("joining a cluster needs the address of at least one member")]
    NobodyToJoin,
    /// A limit is zero, which would prevent all progress.
    #[error("{field} must be above zero")]
    Zero {
        /// The field.
        field: &'static str,
    },
    /// This release has no such feature level.
    #[error("the feature level must be from {} to {}", Feature::LEVEL_MIN, Feature::LEVEL_MAX)]
    FeatureLevel,
    /// This release cannot be held at so low a level.
    #[error(
        "this release runs at feature level {} or higher; to upgrade a cluster that is below it, \
         {FULL_STOP}",
        Feature::LEVEL_MIN
    )]
    FeatureLevelTooLow,
    /// The Raft configuration is invalid.
    #[error("raft: {0}")]
    Raft(#[from] raft::ConfigError),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_is_legal() {
        Config::default().validate().unwrap();
    }

    #[test]
    fn a_node_keeps_its_name_unless_it_has_moved() {
        for (listed, listen, bound, expected) in [
            (Some("db1:1"), "0.0.0.0:1", "0.0.0.0:1", "db1:1"),
            (Some("db1:1"), "10.0.0.1:1", "10.0.0.1:1", "db1:1"),
            (Some("db1:1"), "db1:1", "10.0.0.1:1", "db1:1"),
            (Some("10.0.0.1:2"), "[::]:1", "[::]:1", "10.0.0.1:2"),
            (Some("10.0.0.1:1"), "10.0.0.9:1", "10.0.0.9:1", "10.0.0.9:1"),
            (Some("db1:1"), "10.0.0.1:11", "10.0.0.1:11", "10.0.0.1:11"),
            (None, "db4:0", "10.0.0.4:5", "10.0.0.4:5"),
            (None, "[::1]:0", "[::1]:5", "[::1]:5"),
        ] {
            let cluster = listed.map(|address: &str| Cluster::Static {
                name: "a".to_owned(),
                peers: BTreeMap::from([(NodeId::new(1), address.to_owned())]),
            });
            let mut config = Config {
                listen: listen.to_owned(),
                cluster: cluster.unwrap_or_default(),
                ..Config::default()
            };
            assert_eq!(config.advertised(bound.parse().unwrap()), expected);
            config.advertise = Some("nat:9".to_owned());
            assert_eq!(config.advertised(bound.parse().unwrap()), "nat:9");
        }
    }

    #[test]
    fn each_mistake_has_its_own_message() {
        let default = Config::default;
        let cases = [
            (Config { node_id: NodeId::ZERO, ..default() }, "a node id must be 1 or more"),
            (
                Config { listen: "nonsense".to_owned(), ..default() },
                "listen: \"nonsense\" is not an address; write host:port",
            ),
            (
                Config {
                    cluster: Cluster::Static {
                        name: "a".to_owned(),
                        peers: BTreeMap::from([(NodeId::new(2), "h:1".to_owned())]),
                    },
                    ..default()
                },
                "the list of peers must contain this node, n1",
            ),
            (
                Config { cluster: Cluster::Join { members: Vec::new() }, ..default() },
                "joining a cluster needs the address of at least one member",
            ),
            (
                Config { entry_target: ByteSize::bytes(0), ..default() },
                "entry_target must be above zero",
            ),
        ];
        for (config, message) in cases {
            assert_eq!(config.validate().unwrap_err().to_string(), message);
        }
    }
}
