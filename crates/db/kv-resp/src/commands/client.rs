//! `CLIENT`: listing, naming and closing connections.

use core::fmt::Write as _;
use core::sync::atomic::{AtomicBool, Ordering};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use bytes::{Bytes, BytesMut};
use kv_commands::arguments::{from, integer, is, text};
use kv_node::api::visitors::{self, Entry};
use resp::{Decoder, Encoder, Request, encode_request, parse_i64};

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
    let age = Instant::now().saturating_duration_since(client.since);
    let idle =
        age.as_millis().saturating_sub(u128::from(client.last_request_ms.load(Ordering::Relaxed)));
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
        "id={} addr={} laddr={} fd=-1 name={} age={} idle={} flags={flags} db={database} \
         sub={sub} psub={psub} ssub={ssub} \
         multi=-1 qbuf=0 qbuf-free=0 argv-mem=0 multi-mem=0 rbs=0 rbp=0 obl=0 oll=0 omem=0 \
         tot-mem=0 events=r cmd={command} user={user} redir={redir} resp={} lib-name={} lib-ver={}",
        client.id,
        client.peer,
        client.local,
        text(&labels.name),
        age.as_secs(),
        idle / 1_000,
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
        entry.door.name(),
    )
}

/// A filter on clients.
#[derive(Default)]
struct Filter {
    ids: Option<Vec<u64>>,
    peer: Option<String>,
    local: Option<String>,
    user: Option<Vec<u8>>,
    /// The type is that of a replica or master: there are none.
    matches_none: bool,
    /// Whether the type is `pubsub` or `normal`.
    is_subscribed: Option<bool>,
    age_secs_min: Option<u64>,
    skip_me: bool,
}

impl Filter {
    /// Whether it names a single connection. Only such a `CLIENT KILL` reaches other nodes, so that
    /// an operator can still drain one node.
    const fn names_one(&self) -> bool {
        self.ids.is_some() || self.peer.is_some()
    }

    fn takes(&self, client: &Client) -> bool {
        !self.matches_none
            && self.is_subscribed.is_none_or(|it| it == client.pushes.lock().is_subscribed())
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&client.id))
            && self.peer.as_ref().is_none_or(|peer| *peer == client.peer.to_string())
            && self.local.as_ref().is_none_or(|local| *local == client.local.to_string())
            && self.user.as_ref().is_none_or(|user| {
                let caller = client.caller.lock();
                caller.who().is_some_and(|known| *known.name == **user)
            })
            && self.age_secs_min.is_none_or(|age| client.since.elapsed().as_secs() >= age)
    }

    /// Whether the filter matches a client of another frontend.
    fn takes_other(&self, id: u64) -> bool {
        !self.matches_none
            && self.is_subscribed != Some(true)
            && self.ids.as_ref().is_none_or(|ids| ids.contains(&id))
    }

    fn set_type(&mut self, name: &[u8]) -> Result<(), CommandError> {
        (self.matches_none, self.is_subscribed) = match name.to_ascii_lowercase().as_slice() {
            b"normal" => (false, Some(false)),
            b"pubsub" => (false, Some(true)),
            b"master" | b"replica" | b"slave" => (true, None),
            _ => {
                return Err(CommandError::new(format!("ERR Unknown client type '{}'", text(name))));
            }
        };
        Ok(())
    }
}

fn parse_id(argument: &[u8]) -> Result<u64, CommandError> {
    parse_i64(argument)
        .and_then(|id| u64::try_from(id).ok())
        .filter(|&id| id > 0)
        .ok_or(CommandError::fixed("ERR Invalid client ID"))
}

fn list(session: &mut Session<'_>, request: &Request<'_>, _out: &mut Encoder<'_>) -> Done {
    Ok(Job::ListClients(encoded(request)?, list_here(session.frontend, request)?).into())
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
    if is(request.get(1)?, "LIST") {
        let mut lines = list_here(frontend, &request).ok()?;
        while lines.len() > PEER_BYTES_MAX {
            lines.truncate(lines.trim_end().rfind('\n')? + 1);
        }
        return Some((0, lines));
    }
    let filter = parse_kill(frontend, &request).ok().filter(Filter::names_one)?;
    let client = frontend.clients.list().into_iter().find(|it| filter.takes(it))?;
    client.stop();
    Some((1, String::new()))
}

fn list_here(frontend: &Frontend, request: &Request<'_>) -> Result<String, CommandError> {
    let mut filter = Filter::default();
    match request.get(2) {
        None => {}
        Some(word) if is(word, "TYPE") && request.len() == 4 => filter.set_type(&request[3])?,
        Some(word) if is(word, "ID") && request.len() > 3 => {
            filter.ids = Some(from(request, 3).map(parse_id).collect::<Result<_, _>>()?);
        }
        Some(_) => return Err(CommandError::SYNTAX),
    }
    let clients = frontend.clients.list();
    let mut lines: String = clients
        .iter()
        .filter(|client| filter.takes(client))
        .map(|client| describe(frontend, client))
        .collect();
    let others = frontend.handle.admission().connections().list();
    lines.extend(
        others
            .iter()
            .filter(|entry| entry.door != visitors::Frontend::Redis && filter.takes_other(entry.id))
            .map(describe_other),
    );
    Ok(lines)
}

fn parse_kill(frontend: &Frontend, request: &Request<'_>) -> Result<Filter, CommandError> {
    // The old form takes an address, and may kill the caller's own connection.
    if request.len() == 3 {
        return Ok(Filter { peer: Some(text(&request[2])), ..Filter::default() });
    }
    let mut filter = Filter { skip_me: true, ..Filter::default() };
    let mut words = from(request, 2);
    while let Some(word) = words.next() {
        let value = words.next().ok_or(CommandError::SYNTAX)?;
        if is(word, "ID") {
            filter.ids = Some(vec![
                parse_id(value)
                    .map_err(|_| CommandError::fixed("ERR client-id should be greater than 0"))?,
            ]);
        } else if is(word, "TYPE") {
            filter.set_type(value)?;
        } else if is(word, "ADDR") {
            filter.peer = Some(text(value));
        } else if is(word, "LADDR") {
            filter.local = Some(text(value));
        } else if is(word, "USER") {
            if frontend.handle.admission().permissions().users().get(value).is_none() {
                return Err(CommandError::new(format!("ERR No such user '{}'", text(value))));
            }
            filter.user = Some(value.to_vec());
        } else if is(word, "MAXAGE") {
            filter.age_secs_min = Some(u64::try_from(integer(value)?).unwrap_or(0));
        } else if is(word, "SKIPME") && is(value, "yes") {
            filter.skip_me = true;
        } else if is(word, "SKIPME") && is(value, "no") {
            filter.skip_me = false;
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    Ok(filter)
}

fn kill(session: &mut Session<'_>, request: &Request<'_>, out: &mut Encoder<'_>) -> Done {
    let (filter, is_old_form) = (parse_kill(session.frontend, request)?, request.len() == 3);
    let (mut count, mut own) = (0, false);
    for client in session.frontend.clients.list() {
        let is_own = client.id == session.client.id;
        if !filter.takes(&client) || (is_own && filter.skip_me) {
            continue;
        }
        count += 1;
        if is_own {
            own = true;
        } else {
            client.stop();
        }
    }
    if count == 0 && filter.names_one() {
        return Ok(Job::KillClient { request: encoded(request)?, is_old_form }.into());
    }
    write_killed(count, is_old_form, out)?;
    Ok(if own { Flow::Close } else { Flow::Continue })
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
        "KILL <option> <value> [<option> <value> [...]]",
        "    Kill connections: ADDR, LADDR, TYPE, USER, SKIPME, ID, MAXAGE.",
        "LIST [TYPE <type> | ID <id> [...]]",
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
    ("client|info", info),
    ("client|list", list),
    ("client|kill", kill),
    ("client|no-evict", no_evict),
    ("client|no-touch", no_touch),
    ("client|reply", reply),
    ("client|unblock", unblock),
    ("client|help", help),
];
