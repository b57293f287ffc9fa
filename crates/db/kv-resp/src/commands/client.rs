//! `CLIENT`: listing, naming and closing connections.

mod filter;

use core::fmt::Write as _;
use core::sync::atomic::{AtomicBool, Ordering};
use std::collections::BTreeMap;
use std::net::SocketAddr;

use bytes::{Bytes, BytesMut};
use kv_commands::arguments::{from, integer, is, text};
use kv_node::api::visitors::{self, Entry};
use resp::{Decoder, Encoder, Request, encode_request};

use self::filter::Filter;
use super::help::write_help;
use super::tracking::redirect_of;
use crate::clients::Client;
use crate::error::CommandError;
use crate::limits::{LABEL_BYTES_MAX, REQUEST};
use crate::pushes::{Job, Unblock};
use crate::session::{Flow, Frontend, Handlers, Replies, Session};

type Done = Result<Flow, CommandError>;

/// The most bytes of a request to the other nodes, and of the lines from each.
const PEER_BYTES_MAX: usize = 16 << 20;

/// Names appear in `CLIENT LIST`, where a space or a line break would be misread.
pub(super) fn check_label(label: &[u8], what: &str) -> Result<(), CommandError> {
    if label.len() > LABEL_BYTES_MAX {
        return Err(CommandError::new(format!("ERR {what} is longer than 1024 bytes")));
    }
    if label.iter().all(|byte| (b'!'..=b'~').contains(byte)) {
        return Ok(());
    }
    Err(CommandError::new(format!(
        "ERR {what} cannot contain spaces, newlines or special characters."
    )))
}

fn id(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.integer(id_of(session.client));
    Ok(Flow::Continue)
}

fn id_of(client: &Client) -> i64 {
    i64::try_from(client.id).unwrap_or(i64::MAX)
}

fn setname(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let name = &request[2];
    check_label(name, "Client names")?;
    session.client.labels.lock().name = name.to_vec();
    out.ok();
    Ok(Flow::Continue)
}

fn getname(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let labels = session.client.labels.lock();
    out.optional_bulk(Some(labels.name.as_slice()).filter(|name| !name.is_empty()));
    Ok(Flow::Continue)
}

fn setinfo(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let (option, value) = (&request[2], &request[3]);
    let mut labels = session.client.labels.lock();
    let (slot, what) = if is(option, "LIB-NAME") {
        (&mut labels.library, "lib-name")
    } else if is(option, "LIB-VER") {
        (&mut labels.library_version, "lib-ver")
    } else {
        return Err(CommandError::new(format!("ERR Unrecognized option '{}'", text(option))));
    };
    check_label(value, what)?;
    *slot = value.to_vec();
    session.client.accepts_heartbeats.store(labels.ignores_unknown_pushes(), Ordering::Relaxed);
    out.ok();
    Ok(Flow::Continue)
}

/// The line of a client in `CLIENT LIST`.
pub(crate) fn describe(frontend: &Frontend, client: &Client) -> String {
    let labels = client.labels.lock().clone();
    let command = frontend
        .commands
        .spec(client.last_command.load(Ordering::Relaxed))
        .map_or("NULL", |spec| spec.name);
    let caller = client.caller.lock();
    let user = caller.who().map_or_else(|| "(none)".to_owned(), |known| text(&known.name));
    drop(caller);
    let flags = flags_of(client);
    let pushes = client.pushes.lock();
    let [sub, psub, ssub] = pushes.subscriptions.each_ref().map(BTreeMap::len);
    let redir = redirect_of(pushes.tracking.as_ref());
    drop(pushes);
    let (mut line, database) = (String::new(), client.database());
    let written = write!(
        line,
        "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} capa={} db={database} \
         sub={sub} psub={psub} ssub={ssub} \
         multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 \
         tot-mem=0 events=r cmd={command} user={user} redir={redir} resp={} lib-name={} lib-ver={}",
        client.id,
        client.peer,
        client.local,
        text(&labels.name),
        client.since.elapsed().as_secs(),
        client.idle_time().as_secs(),
        capabilities_of(client),
        if client.resp3.load(Ordering::Relaxed) { 3 } else { 2 },
        text(&labels.library),
        text(&labels.library_version),
    );
    debug_assert!(written.is_ok(), "writing to a string can't fail");
    line.push('\n');
    line
}

fn flags_of(client: &Client) -> String {
    let pushes = client.pushes.lock();
    let flags = [
        ('O', pushes.is_monitor),
        ('P', pushes.is_subscribed()),
        ('b', pushes.unblock.is_some()),
        ('t', pushes.tracking.is_some()),
        ('e', client.no_evict.load(Ordering::Relaxed)),
        ('T', client.no_touch.load(Ordering::Relaxed)),
    ];
    let set: String = flags.iter().filter(|it| it.1).map(|it| it.0).collect();
    if set.is_empty() { "N".to_owned() } else { set }
}

fn capabilities_of(client: &Client) -> &'static str {
    if client.follows_redirects.load(Ordering::Relaxed) { "r" } else { "" }
}

/// Unknown capabilities are ignored, so that a client can declare those of later servers.
fn capa(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    if from(request, 2).any(|word| is(word, "REDIRECT")) {
        session.client.follows_redirects.store(true, Ordering::Relaxed);
    }
    out.ok();
    Ok(Flow::Continue)
}

fn info(session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    out.verbatim(*b"txt", describe(session.frontend, session.client).as_bytes());
    Ok(Flow::Continue)
}

/// The line of a client of another frontend.
fn describe_other(entry: &Entry) -> String {
    let address =
        |address: Option<SocketAddr>| address.map_or_else(String::new, |it| it.to_string());
    format!(
        "id={} addr={} laddr={} name= age={} flags=N cmd=NULL door={}\n",
        entry.id,
        address(entry.peer),
        address(entry.local),
        entry.since.elapsed().as_secs(),
        entry.frontend.name(),
    )
}

fn list(session: &mut Session<'_>, request: &Request<'_>, _out: &mut Encoder<'_>) -> Done {
    let filter = Filter::parse(session.frontend, request, Some(session.client.id))?;
    Ok(Job::ListClients(encoded(request)?, list_here(session.frontend, &filter)).into())
}

fn encoded(request: &Request<'_>) -> Result<Bytes, CommandError> {
    if request.consumed() > PEER_BYTES_MAX {
        return Err(CommandError::COMMAND_TOO_LARGE);
    }
    let mut bytes = BytesMut::new();
    encode_request(&mut bytes, &request.iter().collect::<Vec<_>>());
    Ok(bytes.freeze())
}

/// Runs the `CLIENT LIST` or `CLIENT KILL` that another node has admitted.
pub(crate) fn select_for_peer(frontend: &Frontend, request: &[u8]) -> Option<(u64, String)> {
    let mut decoder = Decoder::new(REQUEST);
    let request = decoder.decode(request).ok()??;
    let is_list = is(request.get(1)?, "LIST");
    let filter = Filter::parse(frontend, &request, None).ok()?;
    if !is_list {
        return filter.named_count().map(|_| (kill_here(frontend, &filter), String::new()));
    }
    let mut lines = list_here(frontend, &filter);
    while lines.len() > PEER_BYTES_MAX {
        lines.truncate(lines.trim_end().rfind('\n')? + 1);
    }
    Some((0, lines))
}

fn list_here(frontend: &Frontend, filter: &Filter<'_>) -> String {
    let clients = frontend.clients.list();
    let clients = clients.iter().filter(|client| filter.matches(client));
    let others = frontend.handle.admission().connections().list();
    let others = others.iter().filter(|entry| entry.frontend != visitors::Frontend::Redis);
    let others = others.filter(|entry| filter.matches_other(entry)).map(describe_other);
    clients.map(|client| describe(frontend, client)).chain(others).collect()
}

/// Closes this node's matching connections, and returns their number.
fn kill_here(frontend: &Frontend, filter: &Filter<'_>) -> u64 {
    let mut clients = frontend.clients.list();
    clients.retain(|client| filter.matches(client));
    clients.iter().for_each(|client| client.stop());
    clients.len() as u64
}

fn kill(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let filter = Filter::parse(session.frontend, request, Some(session.client.id))?;
    let (is_old_form, is_own) = (request.len() == 3, filter.matches(session.client));
    let for_peers = filter.named_count().map(|_| encoded(request)).transpose()?;
    let killed = kill_here(session.frontend, &filter);
    if let Some(request) = for_peers.filter(|_| filter.named_count() > Some(killed)) {
        return Ok(Job::KillClients { request, killed, is_old_form }.into());
    }
    write_killed(killed, is_old_form, out)?;
    Ok(if is_own { Flow::Close } else { Flow::Continue })
}

pub(crate) fn write_killed(
    count: u64,
    is_old_form: bool,
    out: &mut Encoder<'_>,
) -> Result<(), CommandError> {
    match (is_old_form, count) {
        (true, 0) => return Err(CommandError::fixed("ERR No such client")),
        (true, _) => out.ok(),
        (false, _) => out.integer(count.cast_signed()),
    }
    Ok(())
}

fn set_flag(flag: &AtomicBool, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let on = is(&request[2], "ON");
    if !on && !is(&request[2], "OFF") {
        return Err(CommandError::SYNTAX);
    }
    flag.store(on, Ordering::Relaxed);
    out.ok();
    Ok(Flow::Continue)
}

fn no_evict(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    set_flag(&session.client.no_evict, request, out)
}

fn no_touch(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    set_flag(&session.client.no_touch, request, out)
}

fn reply(_session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    Ok(Flow::Reply(match &request[2] {
        word if is(word, "ON") => {
            out.ok();
            Replies::On
        }
        word if is(word, "OFF") => Replies::Off,
        word if is(word, "SKIP") => Replies::Skip,
        _ => return Err(CommandError::SYNTAX),
    }))
}

fn unblock(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    match request.get(3) {
        _ if request.len() > 4 => return Err(CommandError::SYNTAX),
        Some(word) if !is(word, "TIMEOUT") && !is(word, "ERROR") => {
            return Err(CommandError::fixed(
                "ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR",
            ));
        }
        _ => {}
    }
    let how = match request.get(3) {
        Some(word) if is(word, "ERROR") => Unblock::Error,
        _ => Unblock::Timeout,
    };
    let id = u64::try_from(integer(&request[2])?).ok();
    let client = id.and_then(|id| session.frontend.clients.get(id));
    let blocked = client.and_then(|client| client.pushes.lock().unblock.take());
    out.integer(blocked.is_some_and(|it| it.send(how).is_ok()).into());
    Ok(Flow::Continue)
}

fn help(_session: &mut Session<'_>, _request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let lines = [
        "CACHING (YES|NO)",
        "    Track the next read in mode OPTIN, or do not in mode OPTOUT.",
        "CAPA <capability> [<capability> ...]",
        "    Declare REDIRECT. It has no effect, because every node accepts writes.",
        "GETNAME",
        "    Return the name of the current connection.",
        "GETREDIR",
        "    Return the ID of the client that receives the invalidations.",
        "ID",
        "    Return the ID of the current connection.",
        "INFO",
        "    Return information about the current client connection.",
        "KILL <ip:port>",
        "    Kill connection made from <ip:port>.",
        "KILL <filter> <value> [<filter> <value> [...]]",
        "    Kill the connections that match all filters: SKIPME, MAXAGE, IDLE, and, also with the",
        "    prefix NOT-, ID, TYPE, ADDR, LADDR, IP, USER, NAME, LIB-NAME, LIB-VER, DB, FLAGS, CAPA.",
        "LIST [<filter> <value> [...]]",
        "    Return information about the connections of all nodes and frontends.",
        "NO-EVICT (ON|OFF)",
        "    Accepted without effect: clients are never evicted.",
        "NO-TOUCH (ON|OFF)",
        "    Hide this connection's accesses from eviction.",
        "REPLY (ON|OFF|SKIP)",
        "    Send all replies, none, or all but the next. Errors are dropped too.",
        "SETINFO <option> <value>",
        "    Set LIB-NAME or LIB-VER.",
        "SETNAME <name>",
        "    Assign the name <name> to the current connection.",
        "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> ...] [OPTIN|OPTOUT] [NOLOOP]",
        "    Control client-side caching.",
        "TRACKINGINFO",
        "    Report the options of client-side caching.",
        "UNBLOCK <clientid> [TIMEOUT|ERROR]",
        "    End the blocking command of a client of this node.",
    ];
    write_help(out, "CLIENT", &lines);
    Ok(Flow::Continue)
}

pub(super) const HANDLERS: Handlers = &[
    ("client|id", id),
    ("client|setname", setname),
    ("client|getname", getname),
    ("client|setinfo", setinfo),
    ("client|capa", capa),
    ("client|info", info),
    ("client|list", list),
    ("client|kill", kill),
    ("client|no-evict", no_evict),
    ("client|no-touch", no_touch),
    ("client|reply", reply),
    ("client|unblock", unblock),
    ("client|help", help),
];
