//! Subscribing, publishing and `PUBSUB`.

use bytes::Bytes;
use kv_commands::arguments::{from, text};
use kv_core::limits::{BATCH_BYTES_MAX, KEY_BYTES_MAX};
use kv_node::api::push::{Kind, Message};
use resp::{Encoder, Request};

use super::help::write_help;
use super::sentinel::SWITCH_MASTER;
use crate::error::CommandError;
use crate::limits::{SUBSCRIPTION_BYTES_MAX, SUBSCRIPTION_OVERHEAD_BYTES};
use crate::pushes::Job;
use crate::session::{Flow, Handlers, Session};

type Done = Result<Flow, CommandError>;

/// The names of the confirmations, by [`Kind`].
const SUBSCRIBED: [&str; 3] = ["subscribe", "psubscribe", "ssubscribe"];
const UNSUBSCRIBED: [&str; 3] = ["unsubscribe", "punsubscribe", "sunsubscribe"];

/// Bounds the time of matching a pattern, which is proportional to both lengths.
pub(crate) const fn check_name(name: &[u8]) -> Result<(), CommandError> {
    if name.len() > KEY_BYTES_MAX {
        return Err(CommandError::fixed("ERR channel or pattern is longer than 65472 bytes"));
    }
    Ok(())
}

fn confirm(out: &mut Encoder<'_>, what: &str, name: Option<&[u8]>, count: usize) {
    out.push(3);
    out.bulk(what.as_bytes());
    out.optional_bulk(name);
    out.count(count);
}

const fn cost(name: &[u8]) -> usize {
    name.len() + SUBSCRIPTION_OVERHEAD_BYTES
}

fn subscribe(
    kind: Kind,
    session: &Session<'_>,
    request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Done {
    from(request, 1).try_for_each(check_name)?;
    let (database, client) = (session.frontend.handle.database(), session.client);
    let mut pushes = client.pushes.lock();
    let is_new = |name: &&[u8]| !pushes.subscriptions[kind as usize].contains_key(*name);
    let bytes: usize = from(request, 1).filter(is_new).map(cost).sum();
    if pushes.subscription_bytes + bytes > SUBSCRIPTION_BYTES_MAX {
        return Err(CommandError::fixed(
            "ERR the subscriptions of this connection would exceed 64 MiB",
        ));
    }
    let mut hear_events = Vec::new();
    for name in from(request, 1) {
        if name == SWITCH_MASTER {
            session.frontend.sentinel.add_name(None);
        }
        let names = &mut pushes.subscriptions[kind as usize];
        if !names.contains_key(name) {
            let name = Bytes::copy_from_slice(name);
            names.insert(name.clone(), None);
            pushes.subscription_bytes += cost(&name);
            hear_events.extend(kind.may_hear_events(&name).then(|| name.clone()));
            let broker = database.broker();
            broker.subscribe(kind, name, client.id, client.open_mailbox());
        }
        let count = pushes.subscription_count(kind);
        confirm(out, SUBSCRIBED[kind as usize], Some(name), count);
    }
    if !hear_events.is_empty() && !database.event_filter().is_on() {
        hear_events.clear();
    }
    if !hear_events.is_empty() || database.broker().is_registering() {
        return Ok(Job::Subscribe(kind, hear_events).into());
    }
    Ok(Flow::Continue)
}

fn unsubscribe(
    kind: Kind,
    session: &Session<'_>,
    request: &Request<'_>,
    out: &mut Encoder<'_>,
) -> Done {
    let broker = session.frontend.handle.database().broker();
    let mut pushes = session.client.pushes.lock();
    let mut names: Vec<_> = from(request, 1).map(Bytes::copy_from_slice).collect();
    if names.is_empty() {
        names.extend(pushes.subscriptions[kind as usize].keys().cloned());
    }
    let what = UNSUBSCRIBED[kind as usize];
    if names.is_empty() {
        confirm(out, what, None, pushes.subscription_count(kind));
    }
    for name in names {
        if pushes.subscriptions[kind as usize].remove(&name).is_some() {
            pushes.subscription_bytes -= cost(&name);
            broker.unsubscribe(kind, &name, session.client.id);
        }
        confirm(out, what, Some(&name), pushes.subscription_count(kind));
    }
    Ok(Flow::Continue)
}

fn publish(kind: Kind, _session: &Session<'_>, request: &Request<'_>, _out: &Encoder<'_>) -> Done {
    check_name(&request[1])?;
    Ok(Job::Publish(Message::new(kind, &request[1], &request[2])).into())
}

/// The job that answers a subcommand of `PUBSUB`.
pub(crate) fn query_job(request: &Request<'_>) -> Result<Job, CommandError> {
    let name = request[1].to_ascii_lowercase();
    let (kind, name) =
        name.strip_prefix(b"shard").map_or((Kind::Channel, &*name), |it| (Kind::Shard, it));
    match name {
        b"channels" if request.len() > 3 => Err(CommandError::new(format!(
            "ERR unknown subcommand or wrong number of arguments for '{}'. Try PUBSUB HELP.",
            text(&request[1])
        ))),
        b"channels" => {
            let pattern = request.get(2).unwrap_or(b"*");
            check_name(pattern)?;
            Ok(Job::Names(kind, Bytes::copy_from_slice(pattern)))
        }
        b"numsub" if request.consumed() > BATCH_BYTES_MAX => Err(CommandError::COMMAND_TOO_LARGE),
        b"numsub" => {
            Ok(Job::SubscriberCounts(kind, from(request, 2).map(Bytes::copy_from_slice).collect()))
        }
        _ => Ok(Job::PatternCount),
    }
}

fn query(_session: &mut Session<'_>, request: &Request<'_>, _out: &mut Encoder<'_>) -> Done {
    Ok(query_job(request)?.into())
}

fn help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "CHANNELS [<pattern>]",
        "    List the channels that have a subscriber on any node.",
        "NUMPAT",
        "    Count the distinct subscribed patterns.",
        "NUMSUB [<channel> ...]",
        "    Count the subscribers of each channel, without those of patterns.",
        "SHARDCHANNELS [<pattern>]",
        "SHARDNUMSUB [<shardchannel> ...]",
        "    The same for shard channels.",
    ];
    write_help(out, "PUBSUB", &lines);
    Ok(Flow::Continue)
}

/// The handler of a function that serves several kinds.
macro_rules! of_kind {
    ($function:ident, $kind:ident) => {
        |session, request, out| $function(Kind::$kind, session, request, out)
    };
}

pub(super) const HANDLERS: Handlers = &[
    ("subscribe", of_kind!(subscribe, Channel)),
    ("psubscribe", of_kind!(subscribe, Pattern)),
    ("ssubscribe", of_kind!(subscribe, Shard)),
    ("unsubscribe", of_kind!(unsubscribe, Channel)),
    ("punsubscribe", of_kind!(unsubscribe, Pattern)),
    ("sunsubscribe", of_kind!(unsubscribe, Shard)),
    ("publish", of_kind!(publish, Channel)),
    ("spublish", of_kind!(publish, Shard)),
    ("pubsub|channels", query),
    ("pubsub|shardchannels", query),
    ("pubsub|numsub", query),
    ("pubsub|shardnumsub", query),
    ("pubsub|numpat", query),
    ("pubsub|help", help),
];
