//! A node's settings. [`cli_base::settings`] adds the file.

pub(crate) mod scripts;
mod threads;
pub(crate) mod variables;

use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use clap::builder::BoolishValueParser;
use clap::{Args, ValueEnum};
use kv_node::config::{Cluster, Config, LogFormat, Zone};
use listen::{Allowance, Demand, Reach, Tls};
use stdx::{ByteSize, NodeId};

use crate::error::Hint;
use crate::span::Span;

/// All settings. One that is absent has its default.
#[derive(Args, Clone, Debug, Default)]
pub(crate) struct Settings {
    /// This node's id: unique in its cluster, never zero [default: 1]
    #[arg(long, env = "KONTIKI_NODE_ID", value_name = "ID")]
    node_id: Option<u64>,
    /// Data directory; created if missing [default: ./kontiki-data]
    #[arg(long, env = "KONTIKI_DATA_DIR", value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// The founding members of a new cluster, including this node, and the same on all of them:
    /// each one's id and gRPC address, as `1=host:port,2=host:port`
    #[arg(long, env = "KONTIKI_PEERS", value_delimiter = ',', value_name = "ID=ADDR")]
    peers: Vec<Peer>,
    /// How long empty nodes wait for one of --peers that does not answer, and may have data, before
    /// a majority founds a new cluster. With `never`, all of them must answer [default: never]
    #[arg(long, env = "KONTIKI_BOOTSTRAP_TIMEOUT", value_name = "DURATION")]
    bootstrap_timeout: Option<Timeout>,
    /// Join a running cluster, with a new --node-id: gRPC addresses of some of its nodes. With
    /// --peers, it applies only if this node is not listed there, so that all nodes can share
    /// their settings
    #[arg(long, env = "KONTIKI_JOIN", value_delimiter = ',', value_name = "ADDR")]
    join: Vec<String>,
    /// With --join: stay a non-voting read replica, for a zone that writes should not wait for
    #[arg(long, env = "KONTIKI_LEARNER", num_args = 0..=1, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    learner: Option<bool>,
    /// The highest feature level (version of the log, peer protocol and storage formats) that this
    /// node lets the cluster enable. Hold one node at the cluster's current level to keep an
    /// upgrade reversible [default: the newest]
    #[arg(long, env = "KONTIKI_MAX_FEATURE_LEVEL", value_name = "LEVEL")]
    max_feature_level: Option<u32>,
    /// The cluster's name, the same on all founding members: nodes of clusters with different
    /// names refuse each other [default: kontiki]
    #[arg(long, env = "KONTIKI_CLUSTER_NAME", value_name = "NAME")]
    cluster_name: Option<String>,
    /// Listen address for Redis clients [default: 127.0.0.1:6379]
    #[arg(long, env = "KONTIKI_RESP_LISTEN", value_name = "ADDR")]
    resp_listen: Option<String>,
    /// Address at which Redis clients reach this node, as told to cluster and Sentinel clients.
    /// Set it behind a port mapping [default: the address of --resp-listen]
    #[arg(long, env = "KONTIKI_RESP_ADVERTISE", value_name = "ADDR")]
    resp_advertise: Option<String>,
    /// Listen address for Sentinel clients that check the sentinel's ROLE, such as redis-rs. Others
    /// can use --resp-listen [default: off]
    #[arg(long, env = "KONTIKI_SENTINEL_LISTEN", value_name = "ADDR")]
    sentinel_listen: Option<String>,
    /// Names of the master for Sentinel clients, besides `mymaster`
    #[arg(long, env = "KONTIKI_SENTINEL_NAME", value_delimiter = ',', value_name = "NAME")]
    sentinel_name: Vec<String>,
    /// Listen address for gRPC clients and the other nodes [default: 127.0.0.1:7379]
    #[arg(long, env = "KONTIKI_GRPC_LISTEN", value_name = "ADDR")]
    grpc_listen: Option<String>,
    /// Read consistency of Redis clients unless they send READWRITE
    /// [default: linearizable]
    #[arg(long, env = "KONTIKI_READ_MODE", value_name = "MODE")]
    read_mode: Option<ReadMode>,
    /// Topology shown to Redis cluster clients: a single shard, or the leader of each slot
    /// [default: one]
    #[arg(long, env = "KONTIKI_CLUSTER_VIEW", value_name = "VIEW")]
    cluster_view: Option<ClusterView>,
    /// Which pipelined Redis commands keep their order across shards [default: strict]
    #[arg(long, env = "KONTIKI_PIPELINE_ORDER", value_name = "ORDER")]
    pipeline_order: Option<PipelineOrder>,
    /// Maximum staleness of Redis clients' bounded reads, such as 500ms [default: 1s]
    #[arg(long, env = "KONTIKI_MAX_STALENESS", value_name = "DURATION")]
    max_staleness: Option<Span>,
    /// Close a Redis connection that sends no request for this long, unless it is blocked or
    /// subscribed [default: off]
    #[arg(long, env = "KONTIKI_IDLE_TIMEOUT", value_name = "DURATION")]
    idle_timeout: Option<Span>,
    /// Listen address of the line protocol, for clients such as `nc` [default: off]
    #[arg(long, env = "KONTIKI_LINE_LISTEN", value_name = "ADDR")]
    line_listen: Option<String>,
    /// Listen address for the console, metrics and health checks [default: 127.0.0.1:8379]
    #[arg(long, env = "KONTIKI_HTTP_LISTEN", value_name = "ADDR")]
    http_listen: Option<String>,
    /// Address at which the other nodes reach this one [default: its entry in --peers, or
    /// --grpc-listen]
    #[arg(long, env = "KONTIKI_ADVERTISE", value_name = "ADDR")]
    advertise: Option<String>,
    /// Enable TLS on every port and mTLS between nodes, with ca.crt, tls.crt and tls.key from this
    /// directory (see `kontiki cert node`). Allows listening on any address; remote clients must
    /// authenticate
    #[arg(long, env = "KONTIKI_TLS_DIR", value_name = "DIR")]
    tls_dir: Option<PathBuf>,
    /// With --tls-dir: also accept plaintext connections. Use during a rolling migration to TLS
    #[arg(long, env = "KONTIKI_TLS_OPTIONAL", num_args = 0..=1, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    tls_optional: Option<bool>,
    /// Maximum concurrent connections per client address, over all protocols [default: no limit]
    #[arg(long, env = "KONTIKI_CLIENT_CONNECTIONS", value_name = "N")]
    client_connections: Option<u32>,
    /// Maximum input per second per client address, such as 10MiB [default: no limit]
    #[arg(long, env = "KONTIKI_CLIENT_RATE", value_name = "SIZE")]
    client_rate: Option<ByteSize>,
    /// Maximum memory per client address for incomplete requests and unread replies, such as 256MiB
    /// [default: no limit]
    #[arg(long, env = "KONTIKI_CLIENT_MEMORY", value_name = "SIZE")]
    client_memory: Option<ByteSize>,
    /// Allow listening on non-loopback addresses without TLS, and treat remote clients as local:
    /// they need no password while the user `default` has none
    #[arg(long, env = "KONTIKI_INSECURE_LISTEN", num_args = 0..=1, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    insecure_listen: Option<bool>,
    /// With --insecure-listen: the console also shows keys and activity to remote clients that need
    /// no password. Use in a container whose ports are published only on loopback
    #[arg(long, env = "KONTIKI_INSECURE_CONSOLE", num_args = 0..=1, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    insecure_console: Option<bool>,
    /// This node's failure domain, such as a region or a data centre. The cluster records it
    #[arg(long, env = "KONTIKI_ZONE", value_name = "NAME")]
    zone: Option<String>,
    /// An election starts after one to two times this long without a leader. Use several round
    /// trips between the most distant nodes, and the same value on every node [default: 1s]
    #[arg(long, env = "KONTIKI_ELECTION_TIMEOUT", value_name = "DURATION")]
    election_timeout: Option<Span>,
    /// The log's format on disk; a directory keeps the one it was created with [default: binary]
    #[arg(long, env = "KONTIKI_LOG_FORMAT", value_name = "FORMAT")]
    log_format: Option<Format>,
    /// Write a human-readable trace of what this node does to this file in its data directory, such
    /// as `dump.txt`
    #[arg(long, env = "KONTIKI_TRACE_FILE", value_name = "FILE")]
    trace_file: Option<PathBuf>,
    /// Exit when a disk operation takes longer than this; leadership moves much earlier
    /// [default: 60s]
    #[arg(long, env = "KONTIKI_DISK_HANG_TIMEOUT", value_name = "DURATION")]
    disk_hang_timeout: Option<Span>,
    /// Interval of the load reports for automatic rebalancing; the same on every node
    /// [default: 10s]
    #[arg(long, env = "KONTIKI_LOAD_PERIOD", value_name = "DURATION")]
    load_period: Option<Span>,
    /// Memory for cached records, such as 16GiB; other records are read from the disk. The default
    /// never exceeds 4 GiB, so set this on a large machine. Peers on loopback divide the machine's
    /// memory among them [default: up to half of the machine's or container's memory, at most 4 GiB]
    #[arg(long, env = "KONTIKI_ENGINE_MEMORY", value_name = "SIZE")]
    engine_memory: Option<ByteSize>,
    /// Compress snapshots for followers, and all tables of a new replica. For data beyond memory
    #[arg(long, env = "KONTIKI_ENGINE_COMPRESSION", num_args = 0..=1, default_missing_value = "true", value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    engine_compression: Option<bool>,
    /// Size of the recent changes from which watches can resume [default: 64 MiB]
    #[arg(long, env = "KONTIKI_WATCH_HISTORY", value_name = "SIZE")]
    watch_history: Option<ByteSize>,
    /// Checkpoint the storage engine and compact the log after this much log; bounds what a restart
    /// replays [default: 256 MiB]
    #[arg(long, env = "KONTIKI_CHECKPOINT_LOG", value_name = "SIZE")]
    checkpoint_log: Option<ByteSize>,
    /// Checkpoint the storage engine after this much data has changed [default: 64 MiB]
    #[arg(long, env = "KONTIKI_CHECKPOINT_DIRTY", value_name = "SIZE")]
    checkpoint_dirty: Option<ByteSize>,
    /// Log retained per group, so that lagging nodes need no snapshot [default: 64 MiB]
    #[arg(long, env = "KONTIKI_LOG_KEEP", value_name = "SIZE")]
    log_keep: Option<ByteSize>,
    #[command(flatten)]
    threads: threads::ThreadCounts,
}

/// A member: its id and its gRPC address.
#[derive(Clone, Debug, Eq, PartialEq)]
struct Peer {
    id: NodeId,
    address: String,
}

impl FromStr for Peer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (id, address) =
            text.split_once('=').ok_or_else(|| format!("{text:?}: write ID=HOST:PORT"))?;
        let id =
            id.trim().parse().map_err(|_| format!("{id:?} is not a node id: write 1 or more"))?;
        Ok(Self { id: NodeId::new(id), address: address.trim().to_owned() })
    }
}

/// A duration, or `never`.
#[derive(Clone, Copy, Debug)]
struct Timeout(Option<Duration>);

impl FromStr for Timeout {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        if text == "never" {
            return Ok(Self(None));
        }
        let Span(span) = text.parse().map_err(|error| format!("{error}; or write `never`"))?;
        Ok(Self(Some(span)))
    }
}

/// The log's format on disk.
#[derive(Clone, Copy, Debug, ValueEnum)]
enum Format {
    /// Checksummed binary records: fast
    Binary,
    /// Human-readable lines, for learning and for small data
    Text,
}

fn redis_options(
    reads: Option<ReadMode>,
    view: Option<ClusterView>,
    max_staleness: Option<Span>,
) -> kv_resp::Options {
    let usual = kv_resp::Options::default();
    let shows_leaders = matches!(view, Some(ClusterView::Leaders | ClusterView::Redirects));
    kv_resp::Options {
        read_only: reads == Some(ReadMode::Bounded),
        shows_leaders,
        redirects: view == Some(ClusterView::Redirects),
        max_staleness: max_staleness.map_or(usual.max_staleness, |Span(span)| span),
        ..usual
    }
}

/// The topology shown to Redis cluster clients.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum ClusterView {
    /// One node appears to have all slots, and the others to be its replicas
    One,
    /// The leader of each slot; keyspace commands cover only the groups that this node leads
    Leaders,
    /// As `leaders`, and a command for another node's slot gets MOVED, as in Redis Cluster
    Redirects,
}

/// Which commands of a pipeline take effect in order.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum PipelineOrder {
    /// Commands that share a key; others may overlap, as in Redis Cluster
    PerKey,
    /// All commands, as on a single Redis
    Strict,
}

impl From<PipelineOrder> for kv_node::api::shards::Order {
    fn from(order: PipelineOrder) -> Self {
        match order {
            PipelineOrder::PerKey => Self::PerKey,
            PipelineOrder::Strict => Self::Strict,
        }
    }
}

/// The default consistency of Redis clients' reads.
#[derive(Clone, Copy, Debug, Eq, PartialEq, ValueEnum)]
enum ReadMode {
    /// A read sees every write acknowledged before it
    Linearizable,
    /// Any node answers locally, at most --max-staleness behind
    Bounded,
}

/// A node's complete settings, validated as far as possible without starting it.
#[derive(Clone, Debug)]
pub(crate) struct Node {
    pub(crate) config: Config,
    pub(crate) resp: kv_resp::Options,
    pub(crate) resp_advertise: Option<String>,
    pub(crate) sentinel_listen: Option<String>,
    pub(crate) sentinel_names: Vec<String>,
    /// `None` disables the line frontend.
    pub(crate) line: Option<kv_line::Options>,
    pub(crate) http: Http,
}

#[derive(Clone, Debug)]
pub(crate) struct Http {
    pub(crate) listen: String,
    pub(crate) is_console_insecure: bool,
}

impl Settings {
    /// Fills in the defaults.
    pub(crate) fn into_node(self) -> Result<Node> {
        let threads = self.threads;
        Ok(threads.apply_to(self.with_default_threads()?))
    }

    fn client_allowance(&self) -> Result<Allowance> {
        let allowance = Allowance {
            connections: self.client_connections,
            bytes_per_second: self.client_rate.map(ByteSize::get),
            memory: self.client_memory.map(ByteSize::get),
        };
        Ok(allowance.checked()?)
    }

    fn with_default_threads(self) -> Result<Node> {
        let default = Config::default();
        let client_allowance = self.client_allowance()?;
        let resp_listen = listener(self.resp_listen, 6379);
        let http_listen = listener(self.http_listen, 8379);
        let listen = listener(self.grpc_listen, 7379);
        let tls = encryption(self.tls_dir.as_deref(), self.tls_optional.unwrap_or(false))?;
        let reach = Reach::of_flags(self.insecure_listen.unwrap_or(false), tls.is_some());
        // Checked before anything is created.
        let addresses = [&resp_listen, &listen, &http_listen];
        check_listeners(addresses.into_iter().chain(&self.line_listen), reach)?;
        self.sentinel_listen.as_deref().map(|it| listen::allowed(it, reach)).transpose()?;
        let node_id = self.node_id.map_or(default.node_id, NodeId::new);
        let cluster = cluster(node_id, self.peers, self.join, self.cluster_name)?;
        let engine_memory = self.engine_memory.unwrap_or_else(|| cluster.default_engine_memory());
        let zone = self.zone.as_deref().map(zone).transpose()?;
        let raft = match self.election_timeout {
            Some(timeout) => default.raft.with_election_timeout(timeout.0),
            None => default.raft,
        };
        let data_dir = self.data_dir.unwrap_or_else(|| default.data_dir.clone());
        let log_format = log_format(self.log_format, &data_dir)?;
        let config = Config {
            node_id,
            data_dir,
            listen,
            reach,
            tls,
            client_allowance,
            advertise: self.advertise,
            cluster,
            bootstrap_timeout: self.bootstrap_timeout.and_then(|it| it.0),
            zone,
            learner: self.learner.unwrap_or(false),
            feature_level_max: self.max_feature_level.unwrap_or(default.feature_level_max),
            // An ordinary election must not fail a client's write.
            leader_wait: default.leader_wait.max(raft.election_timeout_max),
            raft,
            log_format,
            trace_file: self.trace_file,
            disk_hang_timeout: self
                .disk_hang_timeout
                .map_or(default.disk_hang_timeout, |Span(span)| span),
            load_period: self.load_period.map_or(default.load_period, |Span(span)| span),
            engine_memory,
            engine_compression: self.engine_compression.unwrap_or(false),
            watch_history: self.watch_history.unwrap_or(default.watch_history),
            checkpoint_log: self.checkpoint_log.unwrap_or(default.checkpoint_log),
            checkpoint_dirty: self.checkpoint_dirty.unwrap_or(default.checkpoint_dirty),
            log_keep: self.log_keep.unwrap_or(default.log_keep),
            ..default
        };
        let usual = redis_options(self.read_mode, self.cluster_view, self.max_staleness);
        let resp = kv_resp::Options {
            listen: resp_listen,
            reach,
            pipeline_order: self.pipeline_order.map_or(usual.pipeline_order, Into::into),
            idle_timeout: self.idle_timeout.map_or(usual.idle_timeout, |Span(span)| span),
            ..usual
        };
        let line = self.line_listen.map(|listen| line_options(listen, reach));
        let resp_advertise = self.resp_advertise.map(advertised).transpose()?;
        let is_console_insecure = self.insecure_console.unwrap_or(false);
        let http = Http { listen: http_listen, is_console_insecure };
        Ok(Node {
            config,
            resp,
            resp_advertise,
            sentinel_listen: self.sentinel_listen,
            sentinel_names: self.sentinel_name,
            line,
            http,
        })
    }
}

/// The chosen format, or else that of the existing log.
fn log_format(chosen: Option<Format>, data_dir: &Path) -> Result<LogFormat> {
    Ok(match chosen {
        Some(Format::Text) => LogFormat::Text,
        Some(Format::Binary) => LogFormat::Binary,
        None => LogFormat::of(data_dir)?.unwrap_or_default(),
    })
}

fn advertised(address: String) -> Result<String> {
    if !kv_node::config::is_address(&address) {
        let problem = format!("--resp-advertise {address:?} is not an address");
        bail!(Hint::new(problem, "write HOST:PORT"));
    }
    Ok(address)
}

/// The configured listen address, or the default port on loopback.
fn listener(configured: Option<String>, port: u16) -> String {
    configured.unwrap_or_else(|| format!("127.0.0.1:{port}"))
}

/// Refuses a listener that is not allowed, and two that would share a port. The addresses are
/// those of RESP, gRPC, HTTP and the line protocol, in this order.
fn check_listeners<'a>(addresses: impl Iterator<Item = &'a String>, reach: Reach) -> Result<()> {
    let names = ["resp", "grpc", "http", "line"];
    let listeners: Vec<_> = names.into_iter().zip(addresses).collect();
    for (at, (name, address)) in listeners.iter().enumerate() {
        listen::allowed(address, reach)?;
        let mut earlier = listeners[..at].iter();
        if let Some((other, _)) = earlier.find(|(_, it)| it == address && !it.ends_with(":0")) {
            bail!(Hint::new(
                format!("--{other}-listen and --{name}-listen are both {address}"),
                "give each listener a port of its own"
            ));
        }
    }
    Ok(())
}

/// The certificates in a directory, if one is named.
fn encryption(dir: Option<&Path>, is_optional: bool) -> Result<Option<Tls>> {
    let demand = if is_optional { Demand::WherePossible } else { Demand::Always };
    let tls = dir.map(|dir| Tls::open_server(dir, demand));
    Ok(tls.transpose()?)
}

fn zone(name: &str) -> Result<Zone> {
    let zone = name.parse::<Zone>();
    zone.with_context(|| Hint::new(format!("--zone {name:?}"), "choose a short, plain name"))
}

fn line_options(listen: String, reach: Reach) -> kv_line::Options {
    kv_line::Options { listen, reach, ..kv_line::Options::default() }
}

fn cluster(
    node: NodeId,
    peers: Vec<Peer>,
    join: Vec<String>,
    name: Option<String>,
) -> Result<Cluster> {
    if !join.is_empty() && peers.iter().all(|peer| peer.id != node) {
        return Ok(Cluster::Join { members: join });
    }
    if peers.is_empty() {
        return Ok(Cluster::Single);
    }
    let name = name.unwrap_or_else(|| "kontiki".to_owned());
    let mut members = std::collections::BTreeMap::new();
    for Peer { id, address } in peers {
        if members.values().any(|other| *other == address) {
            bail!(Hint::new(
                format!("{address} appears twice in the list of peers"),
                "give each node an address of its own"
            ));
        }
        if members.insert(id, address).is_some() {
            bail!(Hint::new(
                format!("node {id} appears twice in the list of peers"),
                "list each id once"
            ));
        }
    }
    Ok(Cluster::Static { name, peers: members })
}

#[cfg(test)]
mod tests {
    use clap::{FromArgMatches as _, Parser as _};
    use kv_node::api::shards::Order;

    use super::*;
    use crate::absent::Absent;
    use crate::program::command;

    #[derive(Debug, clap::Parser)]
    struct Typed {
        #[command(flatten)]
        settings: Settings,
    }

    fn typed(words: &str) -> Settings {
        Typed::parse_from(["serve"].into_iter().chain(words.split_whitespace())).settings
    }

    fn with_file(flags: &str, text: &str) -> Result<Settings> {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, text)?;
        let line = format!("kontiki serve --config {} {flags}", file.path().display());
        let words = line.split_whitespace().map(Into::into).collect();
        let expanded = cli_base::settings::expand(command::<Absent>, words)?;
        let matches = command::<Absent>().try_get_matches_from(expanded.words)?;
        let serve = matches.subcommand_matches("serve").unwrap();
        Ok(Settings::from_arg_matches(serve)?)
    }

    #[test]
    fn nothing_said_is_a_single_node_on_loopback() {
        let node = typed("").into_node().unwrap();
        assert_eq!(node.config.node_id, NodeId::new(1));
        assert_eq!(node.resp.listen, "127.0.0.1:6379");
        assert_eq!(node.config.listen, "127.0.0.1:7379");
        assert!(node.line.is_none());
        assert!(matches!(node.config.cluster, Cluster::Single));
        node.config.validate().unwrap();
    }

    #[test]
    fn flags_win_over_the_file() {
        let file = "node-id = 2\npeers = [\"1=a:1\", \"2=b:2\"]\nengine-memory = \"1 GiB\"";
        let node = with_file("--node-id 1", file).unwrap().into_node().unwrap();
        assert_eq!(node.config.node_id, NodeId::new(1));
        assert_eq!(node.config.engine_memory, ByteSize::mib(1024));
        let Cluster::Static { name, peers } = node.config.cluster else {
            panic!("a list of peers")
        };
        assert_eq!(name, "kontiki");
        assert_eq!(peers[&NodeId::new(2)], "b:2");
    }

    #[test]
    fn joining_on_the_command_line_wins_over_peers_in_the_file() {
        let settings = with_file("--join c:3", "peers = [\"1=a:1\"]").unwrap();
        let node = settings.into_node().unwrap();
        assert!(matches!(node.config.cluster, Cluster::Join { .. }));
    }

    #[test]
    fn with_peers_and_join_only_unlisted_nodes_join() {
        for (id, joins) in [(2, false), (3, true)] {
            let flags = format!("--node-id {id} --peers 1=a:1,2=b:2 --join a:1");
            let cluster = typed(&flags).into_node().unwrap().config.cluster;
            assert_eq!(matches!(cluster, Cluster::Join { .. }), joins, "{cluster:?}");
        }
    }

    #[test]
    fn a_file_with_an_unknown_key_is_refused_with_the_key() {
        let error = with_file("", "node_id = 2").unwrap_err();
        assert!(format!("{error:#}").contains("node_id"), "{error:#}");
        let error = with_file("", "engine-memory = \"many\"").unwrap_err();
        assert!(format!("{error:#}").contains("not a size"), "{error:#}");
    }

    #[test]
    fn any_sensible_election_timeout_is_a_whole_configuration() {
        for timeout in ["50ms", "500ms", "1s", "30s"] {
            let node = typed(&format!("--election-timeout {timeout}")).into_node();
            node.unwrap().config.validate().unwrap();
        }
        let node = typed("--election-timeout 0s").into_node().unwrap();
        assert!(node.config.validate().is_err());
        let default = typed("--election-timeout 1s").into_node().unwrap();
        assert_eq!(default.config.raft, Config::default().raft);
    }

    #[test]
    fn the_bootstrap_timeout_is_a_duration_or_never() {
        let timeout = |flag| typed(flag).into_node().unwrap().config.bootstrap_timeout;
        assert_eq!(timeout(""), None);
        assert_eq!(timeout("--bootstrap-timeout 0s"), Some(Duration::ZERO));
        assert_eq!(timeout("--bootstrap-timeout never"), None);
        assert!(Typed::try_parse_from(["serve", "--bootstrap-timeout", "soon"]).is_err());
    }

    #[test]
    fn only_the_pools_can_do_without_threads() {
        let settings = with_file("--apply-threads 0 --resp-threads 3", "io-threads = 7");
        let Node { config, resp, .. } = settings.unwrap().into_node().unwrap();
        assert_eq!((config.threads.apply, config.threads.io, resp.threads.get()), (0, 7, 3));
        assert!(with_file("--resp-threads 0", "").is_err());
    }

    #[test]
    fn pipelines_keep_their_order_in_every_view_unless_a_flag_says_otherwise() {
        let order = |flags: &str| typed(flags).into_node().unwrap().resp.pipeline_order;
        for view in ["one", "leaders", "redirects"] {
            assert_eq!(order(&format!("--cluster-view {view}")), Order::Strict);
            let flags = format!("--cluster-view {view} --pipeline-order per-key");
            assert_eq!(order(&flags), Order::PerKey);
        }
    }

    #[test]
    fn a_zone_has_a_plain_name() {
        let node = typed("--zone eu-west-1").into_node().unwrap();
        assert_eq!(node.config.zone.unwrap().name(), "eu-west-1");
        assert!(typed("--zone eu/west").into_node().is_err());
    }

    #[test]
    fn open_listeners_need_to_be_asked_for() {
        assert!(typed("--resp-listen 0.0.0.0:6379").into_node().is_err());
        assert!(typed("--line-listen 0.0.0.0:5555").into_node().is_err());
        typed("--resp-listen 0.0.0.0:6379 --insecure-listen").into_node().unwrap();
    }

    #[test]
    fn listeners_cannot_share_a_port() {
        let error = typed("--resp-listen 127.0.0.1:7379").into_node().unwrap_err();
        assert!(error.to_string().starts_with("--resp-listen and --grpc-listen"));
        let any_ports = typed("--resp-listen 127.0.0.1:0 --grpc-listen 127.0.0.1:0 --learner 0");
        any_ports.into_node().unwrap();
    }

    #[test]
    fn a_node_stands_once_in_the_list() {
        assert!(typed("--peers 1=a:1,1=b:2").into_node().is_err());
        assert!(typed("--peers 1=a:1,2=a:1").into_node().is_err());
        assert!(Typed::try_parse_from(["serve", "--peers", "a:1"]).is_err());
    }
}
