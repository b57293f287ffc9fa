//! `SLOWLOG`, `COMMANDLOG`, `LATENCY` and `MONITOR`.

use core::fmt::Write as _;

use kv_commands::arguments::{from, integer, is};
use resp::{Encoder, Request};

use super::help::write_help;
use crate::diagnostics::{CommandLog, Records};
use crate::error::CommandError;
use crate::session::{Flow, Handlers, Session};

type Done = Result<Flow, CommandError>;

/// Entries that `SLOWLOG GET` returns by default.
const SLOW_COMMANDS_SHOWN: usize = 10;

fn slowlog_get(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    write_entries(&session.frontend.timings.records.lock().slow, request.get(2), out)
}

fn write_entries(log: &CommandLog, count: Option<&[u8]>, out: &mut Encoder<'_>) -> Done {
    let count = match count.map(integer) {
        None => SLOW_COMMANDS_SHOWN,
        Some(Ok(count @ -1..)) => usize::try_from(count).unwrap_or(usize::MAX),
        Some(_) => {
            return Err(CommandError::fixed("ERR count should be greater than or equal to -1"));
        }
    };
    out.array(count.min(log.entries.len()));
    for entry in log.entries.iter().take(count) {
        out.array(6);
        write_numbers(out, [entry.id, entry.at_seconds, entry.amount]);
        out.array(entry.arguments.len());
        entry.arguments.iter().for_each(|it| out.bulk(it));
        out.bulk(entry.peer.to_string().as_bytes());
        out.bulk(&entry.name);
    }
    Ok(Flow::Continue)
}

/// The log that the last argument of `COMMANDLOG` names.
fn named_log<'a>(
    records: &'a mut Records,
    request: &Request<'_>,
) -> Result<&'a mut CommandLog, CommandError> {
    match &request[request.len() - 1] {
        name if is(name, "slow") => Ok(&mut records.slow),
        name if is(name, "large-request") => Ok(&mut records.large),
        name if is(name, "large-reply") => Ok(&mut records.replies),
        _ => Err(CommandError::fixed(
            "ERR type should be one of the following: slow, large-request, large-reply",
        )),
    }
}

fn commandlog_get(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let records = &mut *session.frontend.timings.records.lock();
    write_entries(named_log(records, request)?, request.get(2), out)
}

fn commandlog_len(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.count(named_log(&mut session.frontend.timings.records.lock(), request)?.entries.len());
    Ok(Flow::Continue)
}

fn commandlog_reset(
    session: &mut Session<'_>,
    request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Done {
    named_log(&mut session.frontend.timings.records.lock(), request)?.entries.clear();
    out.ok();
    Ok(Flow::Continue)
}

fn commandlog_help(
    _session: &mut Session<'_>,
    _request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Done {
    let lines = [
        "GET <count> <type>",
        "    Return this node's latest commands of a type, 'slow', 'large-request' or",
        "    'large-reply'; all for -1. Each has an id, a timestamp, microseconds or bytes, the",
        "    arguments, and the client's address and name.",
        "LEN <type>",
        "    Return the number of entries.",
        "RESET <type>",
        "    Remove all entries.",
    ];
    write_help(out, "COMMANDLOG", &lines);
    Ok(Flow::Continue)
}

fn write_numbers(out: &mut Encoder<'_>, numbers: impl IntoIterator<Item = u64>) {
    for number in numbers {
        out.integer(i64::try_from(number).unwrap_or(i64::MAX));
    }
}

fn slowlog_len(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.count(session.frontend.timings.records.lock().slow.entries.len());
    Ok(Flow::Continue)
}

fn slowlog_reset(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    session.frontend.timings.records.lock().slow.entries.clear();
    out.ok();
    Ok(Flow::Continue)
}

fn slowlog_help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "GET [<count>]",
        "    Return this node's latest slow commands: 10 by default, all for -1. Each has an id,",
        "    a timestamp, microseconds, the arguments, and the client's address and name.",
        "LEN",
        "    Return the number of entries.",
        "RESET",
        "    Remove all entries.",
    ];
    write_help(out, "SLOWLOG", &lines);
    Ok(Flow::Continue)
}

fn latest(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let records = session.frontend.timings.records.lock();
    out.array(records.latencies.len());
    for (event, latencies) in &records.latencies {
        let (at_seconds, millis) = latencies.samples.back().copied().unwrap_or_default();
        out.array(4);
        out.bulk(event.as_bytes());
        write_numbers(out, [at_seconds, millis, latencies.max_ms]);
    }
    Ok(Flow::Continue)
}

fn history(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let records = session.frontend.timings.records.lock();
    let found = records.latencies.iter().find(|it| is(&request[2], it.0));
    out.array(found.map_or(0, |it| it.1.samples.len()));
    for &(at_seconds, millis) in found.iter().flat_map(|it| &it.1.samples) {
        out.array(2);
        write_numbers(out, [at_seconds, millis]);
    }
    Ok(Flow::Continue)
}

fn latency_reset(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let latencies = &mut session.frontend.timings.records.lock().latencies;
    let before = latencies.len();
    latencies.retain(|event, _| request.len() > 2 && !from(request, 2).any(|it| is(it, event)));
    out.count(before - latencies.len());
    Ok(Flow::Continue)
}

fn doctor(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let records = session.frontend.timings.records.lock();
    let mut report = match records.latency_threshold_ms {
        0 => "Latency monitoring is off. Enable it with CONFIG SET latency-monitor-threshold \
              <milliseconds>.\n"
            .to_owned(),
        millis => format!("Events of {millis} ms or more: {}.\n", records.latencies.len()),
    };
    for (event, latencies) in &records.latencies {
        let count = latencies.samples.len() as u64;
        let mean = latencies.samples.iter().map(|it| it.1).sum::<u64>() / count.max(1);
        let max = latencies.max_ms;
        writeln!(report, "{event}: {count} spikes, mean {mean} ms, worst {max} ms.")
            .map_err(CommandError::generic)?;
    }
    out.verbatim(*b"txt", report.as_bytes());
    Ok(Flow::Continue)
}

fn latency_help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "DOCTOR",
        "    Summarize this node's latency spikes.",
        "HISTORY <event>",
        "    Return the timestamps and milliseconds of 'command' or 'fast-command'.",
        "LATEST",
        "    Return the latest and the highest latency of each event.",
        "RESET [<event> ...]",
        "    Remove the samples of these events, or of all.",
    ];
    write_help(out, "LATENCY", &lines);
    Ok(Flow::Continue)
}

fn monitor(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let client = session.client;
    client.pushes.lock().is_monitor = true;
    let mailbox = Some(client.open_mailbox());
    session.frontend.monitors.set(client.id, mailbox);
    out.ok();
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("slowlog|get", slowlog_get),
    ("slowlog|len", slowlog_len),
    ("slowlog|reset", slowlog_reset),
    ("slowlog|help", slowlog_help),
    ("commandlog|get", commandlog_get),
    ("commandlog|len", commandlog_len),
    ("commandlog|reset", commandlog_reset),
    ("commandlog|help", commandlog_help),
    ("latency|latest", latest),
    ("latency|history", history),
    ("latency|reset", latency_reset),
    ("latency|doctor", doctor),
    ("latency|help", latency_help),
    ("monitor", monitor),
];
