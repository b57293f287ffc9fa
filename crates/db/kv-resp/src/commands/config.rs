//! `CONFIG`: the parameters that clients and tools read and set.

use core::ops::RangeInclusive;
use core::sync::atomic::Ordering;
use core::time::Duration;
use std::collections::BTreeMap;

use kv_commands::arguments::{from, is, text};
use kv_core::database::DatabaseSet;
use kv_core::eviction::Policy;
use kv_core::limits::STRING_BYTES_MAX;
use kv_core::system::{KEYSPACE_EVENTS, MAXMEMORY, STANDALONE};
use kv_core::{EventFilter, glob_match};
use kv_node::api::Feature;
use kv_node::api::visitors;
use listen::KEEPALIVE;
use resp::{Encoder, Request, parse_i64};

use super::help::write_help;
use crate::error::CommandError;
use crate::limits::SLOW_COMMANDS_MAX;
use crate::pushes::Job;
use crate::session::{Flow, Frontend, Handlers, Session};

type Done = Result<Flow, CommandError>;

/// Fixed parameters, in Redis's terms. Writes are durable on a majority before they are
/// acknowledged: Redis calls that an append-only file with a sync for every write.
const FIXED: &[(&str, &str)] = &[
    ("appendfsync", "always"),
    ("appendonly", "yes"),
    ("client-output-buffer-limit", "normal 0 0 0 slave 0 0 0 pubsub 33554432 0 0"),
    ("cluster-enabled", "no"),
    ("cluster-require-full-coverage", "yes"),
    ("databases", "16"),
    ("enable-debug-command", "no"),
    ("requirepass", ""),
    ("save", ""),
];

/// Parameters that tune Redis's encodings and housekeeping, with its defaults. They change no reply
/// but that of `OBJECT ENCODING`, so any value of the right kind is stored, and has no effect.
const HINTS: &[(&str, &str)] = &[
    ("activerehashing", "yes"),
    ("busy-reply-threshold", "5000"),
    ("dynamic-hz", "yes"),
    ("hash-max-listpack-entries", "128"),
    ("hash-max-listpack-value", "64"),
    ("hash-max-ziplist-entries", "128"),
    ("hash-max-ziplist-value", "64"),
    ("hll-sparse-max-bytes", "3000"),
    ("hz", "10"),
    ("lazyfree-lazy-eviction", "no"),
    ("lazyfree-lazy-expire", "no"),
    ("lazyfree-lazy-server-del", "no"),
    ("lazyfree-lazy-user-del", "no"),
    ("lazyfree-lazy-user-flush", "no"),
    ("lfu-decay-time", "1"),
    ("lfu-log-factor", "10"),
    ("list-compress-depth", "0"),
    ("list-max-listpack-size", "-2"),
    ("list-max-ziplist-size", "-2"),
    ("lua-time-limit", "5000"),
    ("maxmemory-samples", "5"),
    ("rdbcompression", "yes"),
    ("set-max-intset-entries", "512"),
    ("set-max-listpack-entries", "128"),
    ("set-max-listpack-value", "64"),
    ("stop-writes-on-bgsave-error", "yes"),
    ("stream-node-max-bytes", "4096"),
    ("stream-node-max-entries", "100"),
    ("zset-max-listpack-entries", "128"),
    ("zset-max-listpack-value", "64"),
    ("zset-max-ziplist-entries", "128"),
    ("zset-max-ziplist-value", "64"),
];

/// A valid change of one parameter.
enum Setting {
    Clients(usize),
    IdleTimeout(u64),
    SlowerThan(i64),
    SlowCount(usize),
    LargerThan(i64),
    LargeCount(usize),
    ReplyLargerThan(i64),
    ReplyCount(usize),
    TrackedKeys(usize),
    ScriptTime(u64),
    LatencyThreshold(u64),
    Events(EventFilter),
    /// A system record, and its value.
    Record(&'static [u8], String),
    Hint(&'static str, String),
    Unchanged,
}

impl Setting {
    /// The error is the reason in Redis's reply.
    fn parse(name: &'static str, value: &[u8], now: &str) -> Result<Self, String> {
        let number = |range: RangeInclusive<i64>| match parse_i64(value) {
            Some(number) if range.contains(&number) => Ok(number),
            Some(_) => Err(format!(
                "argument must be between {} and {} inclusive",
                range.start(),
                range.end()
            )),
            None => Err("argument couldn't be parsed into an integer".to_owned()),
        };
        let size = |number: i64| usize::try_from(number).unwrap_or(usize::MAX);
        let databases = || {
            let invalid = "argument must be 'all', 'none', or numbers from 0 to 15 such as '1,2'";
            DatabaseSet::parse(value).map(|it| it.to_string()).ok_or(invalid)
        };
        let is_hint = HINTS.iter().any(|hint| hint.0 == name);
        Ok(match name {
            "maxclients" => {
                let limit = number(1..=i64::MAX).map_err(|_| "argument must be 1 or more")?;
                Self::Clients(size(limit))
            }
            "timeout" => Self::IdleTimeout(number(0..=i32::MAX.into())?.cast_unsigned()),
            "slowlog-log-slower-than" | "commandlog-execution-slower-than" => {
                Self::SlowerThan(number(-1..=i64::MAX)?)
            }
            "commandlog-request-larger-than" => Self::LargerThan(number(-1..=i64::MAX)?),
            "commandlog-large-request-max-len" => {
                Self::LargeCount(size(number(0..=SLOW_COMMANDS_MAX)?))
            }
            "commandlog-reply-larger-than" => Self::ReplyLargerThan(number(-1..=i64::MAX)?),
            "commandlog-large-reply-max-len" => {
                Self::ReplyCount(size(number(0..=SLOW_COMMANDS_MAX)?))
            }
            "script-time-limit" => Self::ScriptTime(number(1..=i64::MAX)?.cast_unsigned()),
            "tracking-table-max-keys" => Self::TrackedKeys(size(number(0..=i64::MAX)?)),
            "slowlog-max-len" | "commandlog-slow-execution-max-len" => {
                Self::SlowCount(size(number(0..=SLOW_COMMANDS_MAX)?))
            }
            "latency-monitor-threshold" => {
                Self::LatencyThreshold(number(0..=i64::MAX)?.cast_unsigned())
            }
            "maxmemory" => {
                let bytes = parse_memory(value).ok_or("argument must be a memory value")?;
                Self::Record(MAXMEMORY[0], bytes.to_string())
            }
            "maxmemory-policy" => {
                let names = Policy::ALL.map(Policy::name).join(", ");
                let unknown = format!("argument(s) must be one of the following: {names}");
                Self::Record(MAXMEMORY[1], Policy::parse(value).ok_or(unknown)?.name().to_owned())
            }
            "maxmemory-databases" => Self::Record(MAXMEMORY[2], databases()?),
            "standalone-databases" => Self::Record(STANDALONE, databases()?),
            "notify-keyspace-events" => Self::Events(
                EventFilter::parse(value)
                    .ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")?,
            ),
            _ if is_hint && parse_i64(now.as_bytes()).is_some() => {
                Self::Hint(name, number(i64::MIN..=i64::MAX)?.to_string())
            }
            _ if is_hint && (is(value, "yes") || is(value, "no")) => {
                Self::Hint(name, text(value).to_lowercase())
            }
            _ if is_hint => return Err("argument must be 'yes' or 'no'".to_owned()),
            _ if is(value, now) => Self::Unchanged,
            // A client that requests unsupported behaviour must get an error.
            _ => return Err("can't set immutable config".to_owned()),
        })
    }
}

/// A size in Redis's units: `1k` is 1,000 bytes, and `1kb` is 1,024.
fn parse_memory(value: &[u8]) -> Option<u64> {
    let value = str::from_utf8(value).ok()?.to_ascii_lowercase();
    let unit = value.trim_start_matches(|it: char| it.is_ascii_digit());
    let factor = match unit {
        "" | "b" => 1,
        "k" => 1_000,
        "m" => 1_000_000,
        "g" => 1_000_000_000,
        "kb" => 1 << 10,
        "mb" => 1 << 20,
        "gb" => 1 << 30,
        _ => return None,
    };
    value.strip_suffix(unit)?.parse::<u64>().ok()?.checked_mul(factor)
}

fn parameters(frontend: &Frontend, local_port: u16) -> Vec<(&'static str, String)> {
    let mut parameters: Vec<(&str, String)> = FIXED
        .iter()
        .chain(HINTS)
        .map(|&(name, value)| {
            let given = frontend.hints.lock().get(name).cloned();
            (name, given.unwrap_or_else(|| value.to_owned()))
        })
        .collect();
    let events = frontend.handle.database().event_filter();
    let limit = frontend.eviction().limit();
    let [tracked_keys_max, ..] = frontend.handle.database().broker().tracking_sizes();
    let records = frontend.timings.records.lock();
    parameters.extend([
        ("commandlog-execution-slower-than", records.slow.threshold.to_string()),
        ("commandlog-slow-execution-max-len", records.slow.count_max.to_string()),
        ("commandlog-request-larger-than", records.large.threshold.to_string()),
        ("commandlog-large-request-max-len", records.large.count_max.to_string()),
        ("commandlog-reply-larger-than", records.replies.threshold.to_string()),
        ("commandlog-large-reply-max-len", records.replies.count_max.to_string()),
        ("latency-monitor-threshold", records.latency_threshold_ms.to_string()),
        ("maxclients", frontend.clients.limit().to_string()),
        ("maxmemory", limit.bytes.to_string()),
        ("maxmemory-databases", limit.databases.to_string()),
        ("maxmemory-policy", limit.policy.name().to_owned()),
        ("notify-keyspace-events", events.to_string()),
        ("script-time-limit", frontend.executor.time_limit().as_millis().to_string()),
        ("slowlog-log-slower-than", records.slow.threshold.to_string()),
        ("slowlog-max-len", records.slow.count_max.to_string()),
        ("standalone-databases", frontend.handle.database().standalone_databases().to_string()),
        ("timeout", frontend.idle_timeout_seconds.load(Ordering::Relaxed).to_string()),
        ("tracking-table-max-keys", tracked_keys_max.to_string()),
    ]);
    parameters.push(("port", local_port.to_string()));
    parameters.push(("proto-max-bulk-len", STRING_BYTES_MAX.to_string()));
    parameters.push(("tcp-keepalive", KEEPALIVE.as_secs().to_string()));
    parameters.sort_unstable();
    parameters
}

fn get(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let patterns: Vec<Vec<u8>> = from(request, 2).map(<[u8]>::to_ascii_lowercase).collect();
    let found: Vec<_> = parameters(session.frontend, session.client.local.port())
        .into_iter()
        .filter(|(name, _)| patterns.iter().any(|pattern| glob_match(pattern, name.as_bytes())))
        .collect();
    out.map(found.len());
    for (name, value) in found {
        out.bulk(name.as_bytes());
        out.bulk(value.as_bytes());
    }
    Ok(Flow::Continue)
}

fn set(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if !request.len().is_multiple_of(2) {
        return Err(CommandError::wrong_arity("config|set"));
    }
    let frontend = session.frontend;
    let known = parameters(frontend, session.client.local.port());
    let mut settings = Vec::new();
    let mut words = from(request, 2);
    while let (Some(name), Some(value)) = (words.next(), words.next()) {
        let Some((name, now)) = known.iter().find(|(known, _)| is(name, known)) else {
            return Err(CommandError::new(format!(
                "ERR Unknown option or number of arguments for CONFIG SET - '{}'",
                text(name)
            )));
        };
        let setting = Setting::parse(name, value, now).map_err(|why| refused(name, &why))?;
        if name.ends_with("-databases") && !frontend.handle.database().supports(Feature::Level13) {
            return Err(refused(
                name,
                "it needs feature level 13: finish the upgrade of all nodes",
            ));
        }
        settings.push(setting);
    }
    let (timings, mut records) = (&frontend.timings, BTreeMap::new());
    for setting in settings {
        match setting {
            Setting::Clients(limit) => frontend.clients.set_limit(limit),
            Setting::IdleTimeout(seconds) => {
                frontend.idle_timeout_seconds.store(seconds, Ordering::Relaxed);
            }
            Setting::SlowerThan(micros) => timings.configure(|it| it.slow.threshold = micros),
            Setting::LargerThan(bytes) => timings.configure(|it| it.large.threshold = bytes),
            Setting::LargeCount(count) => timings.configure(|it| it.large.count_max = count),
            Setting::ReplyLargerThan(bytes) => timings.configure(|it| it.replies.threshold = bytes),
            Setting::ReplyCount(count) => timings.configure(|it| it.replies.count_max = count),
            Setting::ScriptTime(ms) => frontend.executor.set_time_limit(Duration::from_millis(ms)),
            Setting::SlowCount(count) => timings.configure(|it| it.slow.count_max = count),
            Setting::LatencyThreshold(ms) => timings.configure(|it| it.latency_threshold_ms = ms),
            Setting::Events(filter) => drop(records.insert(KEYSPACE_EVENTS, filter.to_string())),
            Setting::Record(name, value) => drop(records.insert(name, value)),
            Setting::Hint(name, value) => drop(frontend.hints.lock().insert(name, value)),
            Setting::TrackedKeys(count) => {
                frontend.handle.database().broker().limit_tracked_keys(count);
            }
            Setting::Unchanged => {}
        }
    }
    if !records.is_empty() {
        return Ok(Job::Configure(records.into_iter().collect()).into());
    }
    out.ok();
    Ok(Flow::Continue)
}

fn refused(name: &str, why: &str) -> CommandError {
    CommandError::new(format!(
        "ERR CONFIG SET failed (possibly related to argument '{name}') - {why}"
    ))
}

fn resetstat(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    session.frontend.stats.reset();
    session.frontend.recorder().reset_errors(visitors::Frontend::Redis);
    out.ok();
    Ok(Flow::Continue)
}

fn rewrite(_session: &mut Session<'_>, _request: &Request<'_>, _out: &mut Encoder<'_>) -> Done {
    Err(CommandError::fixed("ERR The server is running without a config file"))
}

fn help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "GET <pattern> [<pattern> ...]",
        "    Return parameters matching the glob-like patterns and their values.",
        "SET <directive> <value> [<directive> <value> ...]",
        "    Set parameters. Those that are fixed here accept only the value they have.",
        "RESETSTAT",
        "    Reset statistics reported by the INFO command.",
        "REWRITE",
        "    Fails: there is no configuration file.",
    ];
    write_help(out, "CONFIG", &lines);
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("config|get", get),
    ("config|set", set),
    ("config|resetstat", resetstat),
    ("config|rewrite", rewrite),
    ("config|help", help),
];
