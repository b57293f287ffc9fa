//! The keys of the workload, and the commands that add and remove their jobs.

use kv_core::collections::{Call, Op, Token, tokens};
use kv_core::{Batch, Command, Reply};

/// The keys that workers wait for. They are often empty.
pub(super) const QUEUES: [&str; 4] = ["list:ready", "list:urgent", "zset:ready", STREAM];

/// The keys that only scripts and non-blocking pops take from. They start with several pages.
pub(super) const BACKLOGS: [&str; 5] = ["list:backlog", "set:a", "set:b", "zset:backlog", "hash:a"];

pub(super) const STREAM: &str = "stream:ready";

/// A hash with a deadline, one lasting field, and fields that expire.
pub(super) const LEASES: &str = "leases";

/// Parses a command whose words are separated by spaces.
pub(crate) fn command(line: &str, seed: u64) -> Command<'_> {
    let words: Vec<_> = line.split(' ').map(str::as_bytes).collect();
    match words[..] {
        [b"del", key] => Command::Delete { keys: vec![key] },
        [b"rename", source, target] => Command::Rename { source, target, only_if_absent: false },
        _ => Command::Call(Call::new(op(line), words[1..].iter().copied(), seed)),
    }
}

pub(super) fn op(line: &str) -> &'static Op {
    Op::named(line.split(' ').next().unwrap_or_default())
}

pub(crate) fn batch_of(command: &Command<'_>) -> Batch {
    let mut batch = Batch::new();
    batch.push(command);
    batch
}

fn type_of(key: &str) -> &str {
    key.split(':').next().unwrap_or_default()
}

/// The command that adds jobs to a key.
pub(crate) fn add(key: &str, jobs: &[String]) -> String {
    match type_of(key) {
        "list" => format!("rpush {key} {}", jobs.join(" ")),
        "set" => format!("sadd {key} {}", jobs.join(" ")),
        "zset" => format!("zadd {key} 1 {}", jobs.join(" 2 ")),
        "hash" => format!("hset {key} {} v", jobs.join(" v ")),
        _ => format!("xadd {key} * {} v", jobs.join(" v ")),
    }
}

/// The command that returns up to `count` jobs. It removes them, too, unless the key is a hash.
pub(super) fn take(key: &str, count: usize) -> String {
    match type_of(key) {
        "list" => format!("lpop {key} {count}"),
        "set" => format!("spop {key} {count}"),
        "zset" => format!("zpopmin {key} {count}"),
        "hash" => format!("hrandfield {key} {count}"),
        _ => format!("xreadgroup GROUP g c COUNT {count} STREAMS {key} >"),
    }
}

/// The command that returns all jobs of a backlog.
pub(crate) fn read(key: &str) -> String {
    match type_of(key) {
        "list" => format!("lrange {key} 0 -1"),
        "set" => format!("smembers {key}"),
        "zset" => format!("zrange {key} 0 -1"),
        _ => format!("hkeys {key}"),
    }
}

/// The jobs or leases in a reply.
pub(crate) fn elements(reply: &Reply) -> Vec<String> {
    let Reply::Output(output) = reply else {
        return Vec::new();
    };
    let elements = tokens(output).filter_map(|token| match token {
        Token::Bulk(text @ [.., b'.']) => Some(String::from_utf8_lossy(text).into_owned()),
        _ => None,
    });
    elements.collect()
}

/// An element's name, padded so that ten fill a page.
pub(crate) fn element(kind: &str, number: usize) -> String {
    format!("{:.<100}", format!("{kind}-{number}"))
}

pub(super) fn short(element: &str) -> &str {
    element.trim_end_matches('.')
}

/// No command of the workload may fail, as it would on a collection that lacks a page.
pub(crate) fn require_success(line: &str, reply: &Reply) -> Result<(), String> {
    let has_failed = match reply {
        Reply::Output(output) => matches!(tokens(output).next(), Some(Token::Error(_))),
        other => matches!(other, Reply::Error(_)),
    };
    if has_failed {
        return Err(format!("{line:.60} failed: {reply:?}"));
    }
    Ok(())
}
