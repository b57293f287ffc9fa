//! `INFO`: the text that clients and monitoring read.

use core::fmt::{self, Display, Write as _};
use std::process;
use std::time::Instant;

use kv_commands::arguments::from;
use kv_core::database::DATABASES;
use kv_node::api::process::{CpuTime, Memory};
use kv_node::api::push::{Cluster, Kind};
use kv_node::api::{NodeStatus, visitors};
use resp::{Encoder, Request};

use crate::error::CommandError;
use crate::session::{Flow, Frontend, Handlers, Session};

/// The versions reported to clients.
pub(crate) mod version {
    /// The release of Redis whose commands the database has.
    pub(crate) const REDIS: &str = "7.4.0";

    /// Kontiki's own version.
    pub(crate) const KONTIKI: &str = env!("CARGO_PKG_VERSION");
}

/// Sections that are shown unless others are named.
const DEFAULT: [&str; 10] = [
    "server",
    "clients",
    "memory",
    "persistence",
    "stats",
    "replication",
    "cpu",
    "errorstats",
    "cluster",
    "keyspace",
];
/// Sections that must be named, or asked for with `all` or `everything`.
const EXTRA: [&str; 2] = ["kontiki", "commandstats"];

/// Lines of `name:value`.
struct Text(String);

impl Text {
    fn section(&mut self, title: &str) {
        if !self.0.is_empty() {
            self.0.push_str("\r\n");
        }
        self.push(format_args!("# {title}\r\n"));
    }

    fn line(&mut self, name: &str, value: impl Display) {
        self.push(format_args!("{name}:{value}\r\n"));
    }

    fn push(&mut self, text: fmt::Arguments<'_>) {
        let written = self.0.write_fmt(text);
        debug_assert!(written.is_ok(), "writing to a string can't fail");
    }
}

fn info(
    session: &mut Session<'_>,
    request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Result<Flow, CommandError> {
    let mut wanted: Vec<String> = Vec::new();
    for word in from(request, 1) {
        match word.to_ascii_lowercase().as_slice() {
            b"default" => wanted.extend(DEFAULT.map(str::to_owned)),
            b"all" | b"everything" => {
                wanted.extend(DEFAULT.iter().chain(&EXTRA).map(|&name| name.to_owned()));
            }
            name => wanted.push(String::from_utf8_lossy(name).into_owned()),
        }
    }
    if request.len() == 1 {
        wanted.extend(DEFAULT.map(str::to_owned));
        wanted.push("kontiki".to_owned());
    }
    let status = session.frontend.handle.monitor().status();
    let mut text = Text(String::new());
    for name in DEFAULT.iter().chain(&EXTRA) {
        if wanted.iter().any(|wanted| wanted == name) {
            write_section(name, session, &status, &mut text);
        }
    }
    out.verbatim(*b"txt", text.0.as_bytes());
    Ok(Flow::Continue)
}

fn write_section(name: &str, session: &Session<'_>, status: &NodeStatus, text: &mut Text) {
    let frontend = session.frontend;
    match name {
        "server" => server(frontend, session.client.local.port(), text),
        "clients" => clients(frontend, text),
        "memory" => memory(frontend, status, text),
        "persistence" => {
            text.section("Persistence");
            text.line("loading", 0);
            text.line("async_loading", 0);
            text.line("rdb_bgsave_in_progress", 0);
            if let Some(saved) = &status.disk.saved {
                text.line("rdb_last_save_time", saved.at_seconds);
                text.line("rdb_last_bgsave_time_sec", saved.took_seconds);
            }
            text.line("rdb_saves", status.disk.saves);
            text.line("rdb_last_bgsave_status", if status.disk.full { "err" } else { "ok" });
            text.line("aof_enabled", 1);
            text.line("aof_rewrite_in_progress", 0);
            text.line("aof_last_write_status", if status.disk.full { "err" } else { "ok" });
            text.line("aof_current_size", status.disk.wal_bytes);
        }
        "stats" => stats(frontend, status, text),
        "cpu" => cpu(text),
        "errorstats" => errorstats(frontend, text),
        "replication" => {
            text.section("Replication");
            // Every node accepts writes, so to a client each one is a master.
            text.line("role", "master");
            text.line("connected_slaves", 0);
            text.line("master_failover_state", "no-failover");
            text.line("master_replid", &frontend.run_id);
            text.line("master_repl_offset", status.applied.get());
            text.line("second_repl_offset", -1);
            text.line("repl_backlog_active", 0);
        }
        "cluster" => {
            text.section("Cluster");
            text.line("cluster_enabled", 0);
        }
        "keyspace" => keyspace(frontend, text),
        "kontiki" => kontiki(status, text),
        _ => commandstats(frontend, text),
    }
}

fn server(frontend: &Frontend, port: u16, text: &mut Text) {
    let uptime = frontend.started.elapsed().as_secs();
    text.section("Server");
    text.line("redis_version", version::REDIS);
    text.line("redis_git_sha1", "00000000");
    text.line("redis_git_dirty", 0);
    text.line("redis_mode", if frontend.sentinel.is_dedicated { "sentinel" } else { "standalone" });
    text.line("kontiki_version", version::KONTIKI);
    text.line("os", std::env::consts::OS);
    text.line("arch_bits", usize::BITS);
    text.line("multiplexing_api", "tokio");
    text.line("process_id", process::id());
    text.line("run_id", &frontend.run_id);
    text.line("tcp_port", port);
    text.line("uptime_in_seconds", uptime);
    text.line("uptime_in_days", uptime / 86_400);
    text.line("executable", "kontiki");
    text.line("config_file", "");
}

fn clients(frontend: &Frontend, text: &mut Text) {
    let all = frontend.clients.list();
    let blocked = all.iter().filter(|it| it.pushes.lock().unblock.is_some());
    let (tracking, _) = frontend.handle.database().broker().tracking_counts();
    text.section("Clients");
    text.line("connected_clients", all.len());
    text.line("cluster_connections", 0);
    text.line("maxclients", frontend.clients.limit());
    text.line("blocked_clients", blocked.count());
    text.line("tracking_clients", tracking);
    text.line("pubsub_clients", all.iter().filter(|it| it.pushes.lock().is_subscribed()).count());
}

fn keyspace(frontend: &Frontend, text: &mut Text) {
    text.section("Keyspace");
    let [keys, expiring] = match frontend.handle.monitor().database_sizes() {
        Ok(sizes) => sizes,
        // The other sections matter most when the storage has failed.
        Err(error) => return tracing::error!("keys cannot be counted: {error}"),
    };
    for (database, (keys, expiring)) in (0..DATABASES).zip(keys.into_iter().zip(expiring)) {
        if keys > 0 {
            let sizes = format_args!("keys={keys},expires={expiring}");
            text.line(&format!("db{database}"), sizes);
        }
    }
}

fn memory(frontend: &Frontend, status: &NodeStatus, text: &mut Text) {
    text.section("Memory");
    // Allocator statistics are unavailable, so report the process's RSS.
    if let Some(Memory { now, peak }) = Memory::read() {
        // Dashboards compare it with `maxmemory`.
        let limited = frontend.eviction().used_bytes();
        let used = limited.unwrap_or(now);
        let counted = limited.unwrap_or_else(|| Cluster(frontend.handle.database()).local_bytes());
        text.line("used_memory", used);
        text.line("used_memory_human", human(used));
        text.line("used_memory_rss", now);
        text.line("used_memory_rss_human", human(now));
        text.line("used_memory_peak", peak);
        text.line("used_memory_peak_human", human(peak));
        text.line("mem_not_counted_for_evict", used.saturating_sub(counted));
    }
    text.line("lazyfree_pending_objects", Cluster(frontend.handle.database()).pending_flushes());
    text.line("used_memory_dataset", status.data.memory_bytes);
    let limit = frontend.eviction().limit();
    text.line("maxmemory", limit.bytes);
    text.line("maxmemory_human", human(limit.bytes));
    text.line("maxmemory_policy", limit.policy.name());
}

/// A human-readable size, in Redis's format.
fn human(bytes: u64) -> String {
    let bytes = bytes as f64;
    match bytes {
        ..1024.0 => format!("{bytes}B"),
        ..1048576.0 => format!("{:.2}K", bytes / 1024.0),
        ..1073741824.0 => format!("{:.2}M", bytes / 1048576.0),
        _ => format!("{:.2}G", bytes / 1073741824.0),
    }
}

fn cpu(text: &mut Text) {
    text.section("CPU");
    if let Some(CpuTime { user, system }) = CpuTime::read() {
        text.line("used_cpu_sys", format_args!("{:.6}", system.as_secs_f64()));
        text.line("used_cpu_user", format_args!("{:.6}", user.as_secs_f64()));
    }
}

fn stats(frontend: &Frontend, status: &NodeStatus, text: &mut Text) {
    let totals = frontend.stats.totals();
    let now = Instant::now();
    let (since, before) = core::mem::replace(&mut *frontend.sampled.lock(), (now, totals.commands));
    let millis = now.duration_since(since).as_millis().max(1);
    let rate = u128::from(totals.commands.saturating_sub(before)) * 1_000 / millis;
    text.section("Stats");
    text.line("total_connections_received", totals.connections);
    text.line("total_commands_processed", totals.commands);
    // Since the last `INFO`.
    text.line("instantaneous_ops_per_sec", rate);
    text.line("total_net_input_bytes", totals.bytes_in);
    text.line("total_net_output_bytes", totals.bytes_out);
    text.line("rejected_connections", frontend.clients.refused());
    text.line("expired_keys", status.data.expired_keys);
    text.line("evicted_keys", frontend.eviction().evicted_keys());
    text.line("keyspace_hits", totals.key_hits);
    text.line("keyspace_misses", totals.key_misses);
    let broker = frontend.handle.database().broker();
    text.line("pubsub_channels", broker.name_count(Kind::Channel));
    text.line("pubsub_patterns", broker.name_count(Kind::Pattern));
    text.line("pubsubshard_channels", broker.name_count(Kind::Shard));
    text.line("tracking_total_keys", broker.tracking_counts().1);
    let [_, items, prefixes] = broker.tracking_sizes();
    text.line("tracking_total_items", items);
    text.line("tracking_total_prefixes", prefixes);
    text.line("total_error_replies", totals.errors);
}

/// The section with fields that Redis does not have.
fn kontiki(status: &NodeStatus, text: &mut Text) {
    text.section("Kontiki");
    text.line("node_id", status.node_id.get());
    text.line("cluster_id", &status.cluster_id);
    text.line("raft_role", status.role.name());
    text.line("raft_term", status.term.get());
    text.line("raft_leader", status.leader.map_or(0, stdx::NodeId::get));
    text.line("raft_last_index", status.last_index.get());
    text.line("raft_committed", status.committed.get());
    text.line("raft_applied", status.applied.get());
    text.line("raft_has_lease", u8::from(status.has_lease));
    text.line("raft_members", status.members.len());
    text.line("wal_bytes", status.disk.wal_bytes);
    text.line("engine_bytes", status.disk.engine_bytes);
}

fn errorstats(frontend: &Frontend, text: &mut Text) {
    text.section("Errorstats");
    let mut errors = frontend.recorder().errors();
    errors.retain(|it| it.protocol == visitors::Frontend::Redis.name());
    errors.sort_by(|one, other| one.kind.cmp(&other.kind));
    for error in errors {
        text.push(format_args!("errorstat_{}:count={}\r\n", error.kind, error.count));
    }
}

fn commandstats(frontend: &Frontend, text: &mut Text) {
    text.section("Commandstats");
    let totals = frontend.stats.totals();
    let counted = totals.calls.into_iter().zip(totals.spent);
    for (spec, (calls, nanos)) in frontend.commands.all().iter().zip(counted) {
        if calls > 0 {
            let each = nanos as f64 / 1e3 / calls as f64;
            text.push(format_args!(
                "cmdstat_{}:calls={calls},usec={},usec_per_call={each:.2}\r\n",
                spec.name,
                nanos / 1_000,
            ));
        }
    }
}

pub(super) const HANDLERS: Handlers = &[("info", info)];
