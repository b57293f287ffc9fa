//! The filters of `CLIENT LIST` and `CLIENT KILL`, as Valkey has them.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Instant;

use kv_commands::arguments::{from, is, text};
use kv_node::api::visitors::Entry;
use resp::{Request, parse_i64};

use super::{capabilities_of, flags_of};
use crate::clients::Client;
use crate::error::CommandError;
use crate::session::Frontend;

/// The flags that Valkey shows for its clients.
const FLAGS: &[u8] = b"AbBcdeEiIMNOPrRStTuUx";

/// The conditions that a client must meet.
pub(super) struct Filter<'a> {
    /// Each by its option in upper case, which replaces an earlier one of that name.
    conditions: BTreeMap<Vec<u8>, Condition<'a>>,
    /// The ids of all options `ID`, if there is one, and of all options `NOT-ID`.
    ids: Option<BTreeSet<u64>>,
    excluded_ids: BTreeSet<u64>,
}

struct Condition<'a> {
    property: Property<'a>,
    is_negated: bool,
}

enum Property<'a> {
    Type(Type),
    Peer(&'a [u8]),
    Local(&'a [u8]),
    Ip(&'a [u8]),
    User(&'a [u8]),
    Name(&'a [u8]),
    Library(&'a [u8]),
    LibraryVersion(&'a [u8]),
    Database(u8),
    /// The client has all of these.
    Flags(&'a [u8]),
    Capabilities(&'a [u8]),
    AgeSecondsMin(u64),
    IdleSecondsMin(u64),
}

#[derive(Clone, Copy, Eq, PartialEq)]
enum Type {
    Normal,
    Subscriber,
    /// A master or a replica, which no client is.
    Replication,
}

impl<'a> Filter<'a> {
    /// `caller` is the id of the client that asks, if it is at this node.
    pub(super) fn parse(
        frontend: &Frontend,
        request: &Request<'a>,
        caller: Option<u64>,
    ) -> Result<Self, CommandError> {
        let mut filter =
            Self { conditions: BTreeMap::new(), ids: None, excluded_ids: BTreeSet::new() };
        let (is_kill, mut words) = (is(&request[1], "KILL"), from(request, 2).peekable());
        // The old form takes an address, and may kill the caller's own connection.
        if let Some(address) = words.next_if(|_| is_kill && request.len() == 3) {
            let condition = Condition { property: Property::Peer(address), is_negated: false };
            filter.conditions.insert(b"ADDR".to_vec(), condition);
            return Ok(filter);
        }
        let mut skips_caller = is_kill;
        while let Some(option) = words.next() {
            let option = option.to_ascii_uppercase();
            let value = *words.peek().ok_or(CommandError::SYNTAX)?;
            if matches!(&option[..], b"ID" | b"NOT-ID") {
                if parse_i64(value).is_none() {
                    // These are the errors of Redis.
                    return Err(CommandError::fixed(match is_kill {
                        true => "ERR client-id should be greater than 0",
                        false => "ERR Invalid client ID",
                    }));
                }
                let ids = match &option[..] {
                    b"ID" => filter.ids.get_or_insert_default(),
                    _ => &mut filter.excluded_ids,
                };
                while let Some(id) = words.peek().and_then(|word| parse_i64(word)) {
                    ids.insert(positive(id, "client-id")?);
                    words.next();
                }
                continue;
            }
            words.next();
            if option == b"SKIPME" && (is(value, "yes") || is(value, "no")) {
                skips_caller = is(value, "yes");
            } else {
                let condition = Condition::parse(frontend, &option, value)?;
                filter.conditions.insert(option, condition);
            }
        }
        filter.excluded_ids.extend(caller.filter(|_| skips_caller));
        Ok(filter)
    }

    /// The number of connections that it names by id or address, if it does. Only such a
    /// `CLIENT KILL` reaches other nodes, so that an operator can still drain one node.
    pub(super) fn named_count(&self) -> Option<u64> {
        let by_address = self.conditions.contains_key(&b"ADDR"[..]).then_some(1);
        by_address.or_else(|| Some(self.ids.as_ref()?.len() as u64))
    }

    pub(super) fn matches(&self, client: &Client) -> bool {
        self.accepts(client.id, |property| property.holds_for(client))
    }

    /// Whether it matches a client of another frontend.
    pub(super) fn matches_other(&self, entry: &Entry) -> bool {
        self.accepts(entry.id, |property| {
            property.holds_for_socket(entry.peer, entry.local, entry.since)
        })
    }

    fn accepts(&self, id: u64, holds: impl Fn(&Property<'_>) -> bool) -> bool {
        self.ids.as_ref().is_none_or(|ids| ids.contains(&id))
            && !self.excluded_ids.contains(&id)
            && self.conditions.values().all(|it| holds(&it.property) != it.is_negated)
    }
}

impl<'a> Condition<'a> {
    fn parse(frontend: &Frontend, option: &[u8], value: &'a [u8]) -> Result<Self, CommandError> {
        let negated = option.strip_prefix(b"NOT-");
        let (is_negated, shown) = (negated.is_some(), text(option));
        let letters = |known: &[u8], what: &str| {
            if value.iter().all(|letter| known.contains(letter)) {
                return Ok(value);
            }
            let (filter, value) = (if is_negated { &shown } else { "provided" }, text(value));
            Err(CommandError::generic(format!(
                "Unknown {what} found in the {filter} filter: {value}"
            )))
        };
        let property = match negated.unwrap_or(option) {
            b"TYPE" => Property::Type(Type::parse(value)?),
            b"ADDR" => Property::Peer(value),
            b"LADDR" => Property::Local(value),
            b"IP" => Property::Ip(value),
            b"USER" if frontend.handle.admission().permissions().users().get(value).is_none() => {
                return Err(CommandError::generic(format!("No such user '{}'", text(value))));
            }
            b"USER" => Property::User(value),
            b"NAME" => Property::Name(value),
            b"LIB-NAME" => Property::Library(value),
            b"LIB-VER" => Property::LibraryVersion(value),
            b"DB" => {
                number(value, &shown)?;
                Property::Database(kv_commands::databases::number(value).map_err(|_| {
                    CommandError::generic(format!("{shown} number should be between 0 and 15"))
                })?)
            }
            b"FLAGS" => Property::Flags(letters(FLAGS, "flags")?),
            b"CAPA" => Property::Capabilities(letters(b"r", "capa")?),
            b"MAXAGE" if !is_negated => {
                Property::AgeSecondsMin(positive(number(value, "maxage")?, "maxage")?)
            }
            b"IDLE" if !is_negated => {
                Property::IdleSecondsMin(positive(number(value, "idle")?, "idle")?)
            }
            _ => return Err(CommandError::SYNTAX),
        };
        Ok(Self { property, is_negated })
    }
}

impl Property<'_> {
    fn holds_for(&self, client: &Client) -> bool {
        let has_all =
            |letters: &[u8], own: &str| letters.iter().all(|it| own.as_bytes().contains(it));
        // An empty label is one that was never set.
        let is_label = |wanted: &[u8], label: &[u8]| !label.is_empty() && label == wanted;
        match *self {
            Self::Type(wanted) if client.pushes.lock().is_subscribed() => {
                wanted == Type::Subscriber
            }
            Self::User(name) => client.user_name().is_some_and(|own| own == name),
            Self::Name(name) => is_label(name, &client.labels.lock().name),
            Self::Library(name) => is_label(name, &client.labels.lock().library),
            Self::LibraryVersion(name) => is_label(name, &client.labels.lock().library_version),
            Self::Database(number) => client.database() == number,
            Self::Flags(letters) => has_all(letters, &flags_of(client)),
            Self::Capabilities(letters) => has_all(letters, capabilities_of(client)),
            Self::IdleSecondsMin(seconds) => client.idle_time().as_secs() >= seconds,
            _ => self.holds_for_socket(Some(client.peer), Some(client.local), client.since),
        }
    }

    /// Whether it holds for a normal client of which only the socket is known.
    fn holds_for_socket(
        &self,
        peer: Option<SocketAddr>,
        local: Option<SocketAddr>,
        since: Instant,
    ) -> bool {
        match *self {
            Self::Type(wanted) => wanted == Type::Normal,
            Self::Peer(address) => peer.is_some_and(|it| it.to_string().as_bytes() == address),
            Self::Local(address) => local.is_some_and(|it| it.to_string().as_bytes() == address),
            Self::Ip(ip) => {
                peer.is_some_and(|it| it.ip().to_canonical().to_string().as_bytes() == ip)
            }
            Self::Flags(letters) => letters.iter().all(|letter| *letter == b'N'),
            Self::AgeSecondsMin(seconds) => since.elapsed().as_secs() >= seconds,
            _ => false,
        }
    }
}

impl Type {
    fn parse(name: &[u8]) -> Result<Self, CommandError> {
        match name.to_ascii_lowercase().as_slice() {
            b"normal" => Ok(Self::Normal),
            b"pubsub" => Ok(Self::Subscriber),
            b"master" | b"primary" | b"replica" | b"slave" => Ok(Self::Replication),
            _ => Err(CommandError::generic(format!("Unknown client type '{}'", text(name)))),
        }
    }
}

fn number(value: &[u8], what: &str) -> Result<i64, CommandError> {
    parse_i64(value)
        .ok_or_else(|| CommandError::generic(format!("{what} is not an integer or out of range")))
}

fn positive(number: i64, what: &str) -> Result<u64, CommandError> {
    let positive = u64::try_from(number).ok().filter(|it| *it > 0);
    positive.ok_or_else(|| CommandError::generic(format!("{what} should be greater than 0")))
}
