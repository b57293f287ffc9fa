//! Connection commands: handshake, authentication, echo and quit.

use core::sync::atomic::Ordering;

use kv_commands::arguments::{is, text};
use kv_node::node::Feature;
use resp::{Encoder, Protocol, Request, parse_i64};

use super::info::version;
use crate::clients::Labels;
use crate::error::CommandError;
use crate::session::{Flow, Handlers, Session};

type Done = Result<Flow, CommandError>;

fn ping(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    match request.len() {
        1 | 2
            if out.protocol() == Protocol::Resp2
                && session.client.pushes.lock().is_subscribed() =>
        {
            out.array(2);
            out.bulk(b"pong");
            out.bulk(request.get(1).unwrap_or_default());
        }
        1 => out.raw(b"+PONG\r\n"),
        2 => out.bulk(&request[1]),
        _ => return Err(CommandError::wrong_arity("ping")),
    }
    Ok(Flow::Continue)
}

fn echo(_session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.bulk(&request[1]);
    Ok(Flow::Continue)
}

fn quit(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.ok();
    Ok(Flow::Close)
}

fn reset(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    *session.protocol = Protocol::Resp2;
    out.switch(Protocol::Resp2);
    session.client.resp3.store(false, Ordering::Relaxed);
    session.client.no_evict.store(false, Ordering::Relaxed);
    session.client.no_touch.store(false, Ordering::Relaxed);
    let read_only = session.frontend.read_only;
    session.client.read_only.store(read_only, Ordering::Relaxed);
    let mut labels = session.client.labels.lock();
    *labels = Labels { name: Vec::new(), ..core::mem::take(&mut *labels) };
    out.simple("RESET");
    Ok(Flow::Reset)
}

fn select(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let database = kv_commands::databases::number(&request[1])?;
    if database != 0 && !session.frontend.handle.database().supports(Feature::Collections) {
        return Err(crate::error::not_upgraded("select"));
    }
    session.client.select(database);
    out.ok();
    Ok(Flow::Continue)
}

/// The arguments of `HELLO`.
pub(crate) struct HelloArgs<'a> {
    protocol: Protocol,
    name: Option<&'a [u8]>,
    pub(crate) credentials: Option<(&'a [u8], &'a [u8])>,
}

/// Reads the arguments of `HELLO`.
pub(crate) fn hello_words(
    words: &[Vec<u8>],
    present: Protocol,
) -> Result<HelloArgs<'_>, CommandError> {
    let mut hello = HelloArgs { protocol: present, name: None, credentials: None };
    if let Some(number) = words.get(1) {
        hello.protocol = match parse_i64(number) {
            Some(2) => Protocol::Resp2,
            Some(3) => Protocol::Resp3,
            Some(_) => return Err(CommandError::fixed("NOPROTO unsupported protocol version")),
            None => {
                return Err(CommandError::fixed(
                    "ERR Protocol version is not an integer or out of range",
                ));
            }
        };
    }
    let mut words = words.iter().skip(2).map(Vec::as_slice);
    while let Some(word) = words.next() {
        if is(word, "AUTH") && words.len() >= 2 {
            hello.credentials = words.next().zip(words.next());
        } else if is(word, "SETNAME") && words.len() >= 1 {
            let word = words.next().unwrap_or_default();
            super::client::check_label(word, "Client names")?;
            hello.name = Some(word);
        } else {
            return Err(CommandError::new(format!(
                "ERR Syntax error in HELLO option '{}'",
                text(word)
            )));
        }
    }
    Ok(hello)
}

/// Answers `HELLO`, after authentication.
pub(crate) fn hello(session: &mut Session<'_>, words: &HelloArgs<'_>, out: &mut Encoder<'_>) {
    let protocol = words.protocol;
    if let Some(name) = words.name {
        session.client.labels.lock().name = name.to_vec();
    }
    *session.protocol = protocol;
    session.client.resp3.store(protocol == Protocol::Resp3, Ordering::Relaxed);
    out.switch(protocol);
    out.map(7);
    for (key, value) in [
        ("server", "redis"),
        ("version", version::REDIS),
        ("mode", "standalone"),
        ("role", "master"),
    ] {
        out.bulk(key.as_bytes());
        out.bulk(value.as_bytes());
        if key == "version" {
            out.bulk(b"proto");
            out.integer(if protocol == Protocol::Resp3 { 3 } else { 2 });
            out.bulk(b"id");
            out.integer(i64::try_from(session.client.id).unwrap_or(i64::MAX));
        }
    }
    out.bulk(b"modules");
    out.array(0);
}

pub(super) const HANDLERS: Handlers =
    &[("ping", ping), ("echo", echo), ("quit", quit), ("reset", reset), ("select", select)];
