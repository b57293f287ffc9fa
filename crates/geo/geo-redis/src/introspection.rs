//! Server introspection: `INFO`, `COMMAND` and `CONFIG GET`.

use geo_core::PeerStatus;
use kv_commands::arguments::is;
use kv_commands::hello::REDIS_VERSION;
use kv_commands::{Flags, write_list};
use resp::{Encoder, Request};
use stdx::glob::glob_match;

use crate::commands::{Command, Kind};
use crate::local::Introspection;

/// The facts that `INFO` reports about a region.
#[derive(Clone, Debug, Default)]
pub struct Info {
    /// The region's name.
    pub region: String,
    /// The port of the Redis listener.
    pub port: u16,
    /// Seconds since the listener started.
    pub uptime_s: u64,
    /// Open Redis connections.
    pub clients: u64,
    /// Requests received.
    pub commands: u64,
    /// Expired keys that this region has reclaimed.
    pub expired: u64,
    /// The number of keys, as `DBSIZE` reports it, and how many have an expiry.
    pub keys: Option<(usize, usize)>,
    /// The region has not loaded the store.
    pub is_loading: bool,
    /// Writes are logged before they are acknowledged.
    pub is_durable: bool,
    /// The other regions: how many are reachable, and how many there are.
    pub peers: (usize, usize),
}

/// The further facts that `INFO` reports.
#[derive(Clone, Debug, Default)]
pub struct Details {
    /// The bytes of memory in use, and their limit.
    pub memory: (u64, u64),
    /// The number of tombstones, and their approximate memory in bytes.
    pub tombstones: (u64, u64),
    /// The other regions.
    pub peers: Vec<PeerStatus>,
}

impl Info {
    /// Whether a request asks for a section.
    #[must_use]
    pub fn wants(request: &Request<'_>, section: &str) -> bool {
        let names = [section, "all", "default", "everything"];
        let mut words = request.iter().skip(1);
        request.len() == 1 || words.any(|word| names.iter().any(|name| is(word, name)))
    }

    /// Writes the sections that an `INFO` request asks for.
    pub fn write(&self, request: &Request<'_>, details: &Details, out: &mut Encoder<'_>) {
        let Details { memory: (used, max), tombstones: (tombstones, tombstone_bytes), .. } =
            *details;
        let memory = format!(
            "used_memory:{used}\r\nused_memory_human:{:.2}M\r\nused_memory_rss:{used}\r\n\
             maxmemory:{max}\r\nmaxmemory_policy:noeviction\r\ntombstones:{tombstones}\r\n\
             used_memory_tombstones:{tombstone_bytes}\r\n",
            used as f64 / f64::from(1 << 20)
        );
        let server = format!(
            "redis_version:{REDIS_VERSION}\r\nredis_mode:standalone\r\nserver_name:kontiki-geo\r\n\
             region:{}\r\ntcp_port:{}\r\nuptime_in_seconds:{}\r\n",
            self.region, self.port, self.uptime_s
        );
        let (loading, durable) = (u8::from(self.is_loading), u8::from(self.is_durable));
        let persistence = format!("loading:{loading}\r\naof_enabled:{durable}\r\n");
        let stats = format!(
            "total_commands_processed:{}\r\nexpired_keys:{}\r\n",
            self.commands, self.expired
        );
        let peers = details.peers.iter().enumerate().map(|(number, peer)| {
            let PeerStatus { region, lacks, has, .. } = peer;
            let state = if peer.is_heard { "online" } else { "offline" };
            format!(
                "region{number}:name={region},state={state},outbound_changes={},outbound_lag_ms={},\
                 inbound_changes={},inbound_lag_ms={}\r\n",
                lacks.0, lacks.1, has.0, has.1
            )
        });
        let replication = format!(
            "role:master\r\nconnected_slaves:0\r\nconnected_regions:{}\r\nother_regions:{}\r\n{}",
            self.peers.0,
            self.peers.1,
            peers.collect::<String>()
        );
        let keyspace = match self.keys {
            None | Some((0, _)) => String::new(),
            Some((keys, expires)) => format!("db0:keys={keys},expires={expires},avg_ttl=0\r\n"),
        };
        let sections = [
            ("Server", server),
            ("Clients", format!("connected_clients:{}\r\n", self.clients)),
            ("Memory", memory),
            ("Persistence", persistence),
            ("Stats", stats),
            ("Replication", replication),
            ("Cluster", "cluster_enabled:0\r\n".to_owned()),
            ("Keyspace", keyspace),
        ];
        let wanted = sections.iter().filter(|it| Self::wants(request, it.0));
        let texts = wanted.map(|(name, lines)| format!("# {name}\r\n{lines}"));
        out.verbatim(*b"txt", texts.collect::<Vec<_>>().join("\r\n").as_bytes());
    }
}

/// The settings that tools read. None can be changed.
pub(crate) fn config(request: &Request<'_>, memory_bytes_max: u64, out: &mut Encoder<'_>) {
    let memory = memory_bytes_max.to_string();
    let settings = [
        ("databases", "1"),
        ("maxmemory", &*memory),
        ("maxmemory-policy", "noeviction"),
        ("save", ""),
    ];
    let is_wanted = |(name, _): &&(&str, &str)| {
        let mut patterns = request.iter().skip(2);
        patterns.any(|pattern| glob_match(&pattern.to_ascii_lowercase(), name.as_bytes()))
    };
    out.map(settings.iter().filter(is_wanted).count());
    for (name, value) in settings.iter().filter(is_wanted) {
        out.bulk(name.as_bytes());
        out.bulk(value.as_bytes());
    }
}

/// `COMMAND` and its subcommands. Refused commands are not listed.
pub(crate) fn command(what: Introspection, request: &Request<'_>, out: &mut Encoder<'_>) {
    let is_listed = |command: &Command| {
        !matches!(command.kind(), Kind::Refused(_)) && !command.spec().name.contains('|')
    };
    let listed: Vec<Command> = Command::all().filter(is_listed).collect();
    match what {
        Introspection::Count => out.count(listed.len()),
        Introspection::List => write_list(listed.iter().map(|it| it.spec().name), out),
        // With an error, redis-cli falls back to its built-in help; with no entries it has none.
        Introspection::Docs => out.error("ERR the geo store has no command documentation"),
        Introspection::Info if request.len() > 2 => {
            out.array(request.len() - 2);
            for word in request.iter().skip(2) {
                match Command::named(word).filter(is_listed) {
                    Some(command) => describe(command, out),
                    None => out.null(),
                }
            }
        }
        Introspection::Info => {
            out.array(listed.len());
            listed.iter().for_each(|command| describe(*command, out));
        }
    }
}

fn describe(command: Command, out: &mut Encoder<'_>) {
    let flags = match command.kind() {
        Kind::Read(_) => Flags::READONLY,
        Kind::Write(_) => Flags::WRITE,
        _ => Flags::NONE,
    };
    command.spec().begin_entry(flags, out);
    out.array(0);
    out.array(0);
}
