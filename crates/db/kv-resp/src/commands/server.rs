//! Server commands: time, `WAIT`, and those that operators' tools send.

use core::sync::atomic::Ordering;
use core::time::Duration;

use kv_commands::arguments::{integer, is};
use resp::{Encoder, Request};

use super::help::write_help;
use crate::error::CommandError;
use crate::limits::SLEEP_MAX;
use crate::session::{Flow, Handlers, Session};

type Done = Result<Flow, CommandError>;

/// The cluster's wall-clock time, so that dates derived from it mean the same on every node.
fn time(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let since = session.frontend.handle.database().time_of_day();
    out.array(2);
    out.bulk(since.as_secs().to_string().as_bytes());
    out.bulk(since.subsec_micros().to_string().as_bytes());
    Ok(Flow::Continue)
}

/// Replies with the number of other nodes that certainly have every acknowledged write: a majority
/// less one. It never waits, because a write is acknowledged only after that replication.
fn wait(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    integer(&request[1])?;
    out.count(followers_in_quorum(session, &request[2])?);
    Ok(Flow::Continue)
}

/// Checks the timeout of `WAIT` or `WAITAOF`, and returns the number of replicas in their replies.
pub(super) fn followers_in_quorum(
    session: &Session<'_>,
    timeout: &[u8],
) -> Result<usize, CommandError> {
    let timeout = integer(timeout)
        .map_err(|_| CommandError::fixed("ERR timeout is not an integer or out of range"))?;
    if timeout < 0 {
        return Err(CommandError::fixed("ERR timeout is negative"));
    }
    let status = session.frontend.handle.monitor().status();
    let voters = status.members.iter().filter(|member| member.voter).count();
    Ok(voters / 2)
}

/// Cluster clients send this to masters too, and still expect their own writes. So it only returns
/// to the node's read mode.
fn readonly(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    session.client.read_only.store(session.frontend.read_only, Ordering::Relaxed);
    out.ok();
    Ok(Flow::Continue)
}

/// Reads are linearizable again.
fn readwrite(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    session.client.read_only.store(false, Ordering::Relaxed);
    out.ok();
    Ok(Flow::Continue)
}

fn debug_sleep(_session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let seconds = core::str::from_utf8(&request[2])
        .ok()
        .and_then(|text| text.parse().ok())
        .ok_or(CommandError::NOT_A_FLOAT)?;
    let pause =
        Duration::try_from_secs_f64(seconds).map_err(|_| CommandError::NOT_A_FLOAT)?.min(SLEEP_MAX);
    out.ok();
    Ok(Flow::Sleep(pause))
}

fn debug_help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "SLEEP <seconds>",
        "    Stop this connection, and only this one, for <seconds>. Decimals allowed.",
    ];
    write_help(out, "DEBUG", &lines);
    Ok(Flow::Continue)
}

fn module_list(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.array(0);
    Ok(Flow::Continue)
}

fn module_help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    write_help(out, "MODULE", &["LIST", "    Return an empty list: there are no modules."]);
    Ok(Flow::Continue)
}

fn lolwut(_session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if request.get(1).is_some_and(|word| !is(word, "VERSION")) {
        return Err(CommandError::SYNTAX);
    }
    out.verbatim(*b"txt", format!("Kontiki {}\n", super::version::KONTIKI).as_bytes());
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("debug|sleep", debug_sleep),
    ("debug|help", debug_help),
    ("module|list", module_list),
    ("module|help", module_help),
    ("time", time),
    ("wait", wait),
    ("readonly", readonly),
    ("readwrite", readwrite),
    ("lolwut", lolwut),
];
