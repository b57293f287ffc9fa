//! Redis's commands about persistence and memory, which scripts and health checks call.
//!
//! A write is on the disks of a majority before it is acknowledged, so none but `SYNC` has anything
//! to do or to wait for.

use core::sync::atomic::Ordering;

use accounts::rules::Asked;
use kv_commands::arguments::{integer, is, text};
use kv_node::api::process::Memory;
use resp::{Encoder, Request};

use super::server::followers_in_quorum;
use crate::error::CommandError;
use crate::session::{Flow, Handlers, Session};

type Done = Result<Flow, CommandError>;

/// The leader counts as the local server.
fn waitaof(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if !matches!(integer(&request[1])?, 0 | 1) {
        return Err(CommandError::fixed("ERR value is out of range, value must between 0 and 1"));
    }
    if !matches!(integer(&request[2]), Ok(0..)) {
        return Err(CommandError::fixed("ERR value is out of range, must be positive"));
    }
    let followers = followers_in_quorum(session, &request[3])?;
    out.array(2);
    out.count(1);
    out.count(followers);
    Ok(Flow::Continue)
}

/// The sender may be a backup job, which would go on to copy a file that does not exist.
fn save(_session: &mut Session<'_>, _request: &Request<'_>, _out: &mut Encoder<'_>) -> Done {
    Err(CommandError::fixed(
        "ERR Kontiki writes no dump file, because every acknowledged write is already on disk; for \
         a backup use `kontiki backup`, or `redis-cli --rdb`",
    ))
}

/// The current time, since no acknowledged write is unsaved.
fn lastsave(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.integer(session.frontend.handle.database().time_of_day().as_secs().cast_signed());
    Ok(Flow::Continue)
}

/// The fields of Redis's reply that have a meaning here, with the numbers of `INFO`.
fn memory_stats(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let data = session.frontend.handle.monitor().status().data;
    let (now, peak) = Memory::read().map_or((0, 0), |it| (it.now, it.peak));
    let fields = [
        ("peak.allocated", peak),
        ("total.allocated", now),
        ("overhead.total", now.saturating_sub(data.memory_bytes)),
        ("keys.count", data.keys),
        ("keys.bytes-per-key", data.memory_bytes.checked_div(data.keys).unwrap_or(0)),
        ("dataset.bytes", data.memory_bytes),
    ];
    out.map(fields.len());
    for (name, value) in fields {
        out.bulk(name.as_bytes());
        out.integer(value.cast_signed());
    }
    Ok(Flow::Continue)
}

/// Takes the options of `redis-cli --rdb`.
fn replconf(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let [takes_delimiter, is_dump_only] = &session.client.dump_options;
    for at in (1..request.len()).step_by(2) {
        let (option, value) = (&request[at], request.get(at + 1).ok_or(CommandError::SYNTAX)?);
        if is(option, "CAPA") {
            takes_delimiter.fetch_or(is(value, "EOF"), Ordering::Relaxed);
        } else if is(option, "RDB-ONLY") {
            is_dump_only.store(integer(value)? == 1, Ordering::Relaxed);
        } else {
            let option = text(option);
            return Err(CommandError::new(format!("ERR Unrecognized REPLCONF option: {option}")));
        }
    }
    out.ok();
    Ok(Flow::Continue)
}

/// A replica is refused: it would load the dump, and then wait for changes that never come.
fn sync(session: &mut Session<'_>, _request: &Request<'_>, _out: &mut Encoder<'_>) -> Done {
    if !session.client.dump_options.iter().all(|it| it.load(Ordering::Relaxed)) {
        return Err(CommandError::fixed(
            "ERR replicas are not supported; for a dump, use redis-cli --rdb (6.2 or later)",
        ));
    }
    let command = session.frontend.commands.find(b"sync").ok_or(CommandError::NO_REPLY)?;
    let asked = Asked::command(command.index.into());
    if !session.client.caller.lock().who().is_some_and(|it| it.user.may_read_any_key(&asked)) {
        return Err(CommandError::fixed("NOPERM a dump needs permission to read all keys"));
    }
    Ok(Flow::Dump)
}

pub(super) const HANDLERS: Handlers = &[
    ("replconf", replconf),
    ("sync", sync),
    ("waitaof", waitaof),
    ("save", save),
    ("bgsave", save),
    ("bgrewriteaof", save),
    ("lastsave", lastsave),
    ("memory|stats", memory_stats),
];
