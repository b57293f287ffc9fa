//! Connection commands: handshake, authentication, echo and quit.

use core::sync::atomic::Ordering;

use kv_commands::hello::{Hello, write_greeting};
use resp::{Encoder, Protocol, Request};

use super::client::check_label;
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
    session.client.select(database);
    out.ok();
    Ok(Flow::Continue)
}

/// Reads the arguments of `HELLO`.
pub(crate) fn hello_words(
    words: &[Vec<u8>],
    present: Protocol,
) -> Result<Hello<'_, Vec<u8>>, CommandError> {
    let name = |word: &[u8]| check_label(word, "Client names").map(|()| word.to_vec());
    Hello::parse(words.iter().skip(1).map(Vec::as_slice), present, name)
}

/// Answers `HELLO`, after authentication.
pub(crate) fn hello(session: &mut Session<'_>, words: Hello<'_, Vec<u8>>, out: &mut Encoder<'_>) {
    let protocol = words.protocol;
    if let Some(name) = words.name {
        session.client.labels.lock().name = name;
    }
    *session.protocol = protocol;
    session.client.resp3.store(protocol == Protocol::Resp3, Ordering::Relaxed);
    write_greeting(protocol, super::info::version::REDIS, session.client.id, out);
}

pub(super) const HANDLERS: Handlers =
    &[("ping", ping), ("echo", echo), ("quit", quit), ("reset", reset), ("select", select)];
