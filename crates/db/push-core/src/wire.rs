//! The requests that nodes send each other outside the log. Each gets one [`Response`], in order.
//!
//! ```text
//! publish    1 | (kind u8 | channel | payload) ..
//! names      2 | kind u8 | pattern
//! count      3 | kind u8 | name ..
//! join       4 | ticket | wanted u8 | group, if wanted is 2 | key ..
//! leave      5 | ticket
//! wake       6 | ticket
//! ping       7
//! sync       8
//! sizes      9 | step u64
//! usage     10 | hash u64 ..
//! pressure  11 | version u64 | pressure u64 | used bytes u64 | evicted keys u64
//! clients   12 | encoded request
//! inspect   13 | hash u64
//! expiring  14 | group u64 | deadline u64 | key
//! flushed   15 | JSON
//! diagnose  16
//! update    17 | view u64 | version u64 | is first u8 | is last u8 | (kind u8 | name | is subscribed u8) ..
//! lookup    18 | view u64 | (kind u8 | channel) ..
//! reload    19
//! rivals    20 | limit u64 | the fields of a join
//! measure   21
//! report    22
//! invite    23 | round u64 | key | stamp u64 ..
//! popped    24 | round u64 | (stamp u64 | encoded reply) ..
//! response   number of counts u32 | count u64 .. | name ..
//! ticket     stamp u64 | node u64
//! ```
//!
//! The counts in the response to
//!
//! ```text
//! update     1 if it was accepted | the version that the directory has
//! lookup     none, or: 1 while it loads | unknown nodes | subscribed nodes of each channel ..
//! rivals     the latest stamp | for each key: number of tickets | ticket ..
//! invite     the stamp of each client that accepts, whose encoded pop is the name at that position
//! nodes      their number | node ..
//! ```
//!
//! Integers are little-endian, and a string follows its length, a `u32`.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use stdx::{GroupId, NodeId};

use crate::subscriptions::{Kind, Message, Name};
use crate::waiters::{Ticket, Waiter, Wanted};

/// A request to a peer.
#[derive(Clone, Debug, Eq, PartialEq)]
pub enum Request {
    /// Delivers messages. Response: the number of receivers of each.
    Publish(Vec<Message>),
    /// Response: the subscribed names that match a pattern.
    Names(Kind, Bytes),
    /// Response: the number of subscribers of each name.
    Count(Kind, Vec<Bytes>),
    /// A client of the sender has blocked.
    Join(Waiter),
    /// A client of the sender is no longer blocked.
    Leave(Ticket),
    /// A client of the receiver may find an element.
    Wake(Ticket),
    /// Checks that the receiver is alive.
    Ping,
    /// The replicated settings have changed. The receiver responds once it has applied them.
    Sync,
    /// Response: the sizes of the groups that the receiver leads, with random cursors for scans of
    /// this many keys.
    Sizes(u64),
    /// Response: the idle time and the access count of each hashed key.
    Usage(Vec<u64>),
    /// The evicting node's decision on writes.
    Pressure([u64; 4]),
    /// A `CLIENT LIST` or `CLIENT KILL`. Response: the number of matches, and their lines.
    Clients(Bytes),
    /// Response: a lower bound on the idle time of a hashed key, and its access count.
    Inspect(u64),
    /// Response, from the group's leader only: a page of its expiry index from a deadline and a
    /// key on. If there is a count, it and the last name are the start of the next page.
    Expiring(GroupId, (u64, Bytes)),
    /// A client of the sender has flushed or swapped databases.
    Flushed(Bytes),
    /// Response: one name, which is the receiver's report of hot keys, errors and events.
    Diagnose,
    /// Changes the sender's subscriptions in the receiver's directory.
    Update(Update),
    /// Response: the nodes that may have subscribers of these channels, in the view with this id.
    Lookup(u64, Vec<Name>),
    /// The sender's directory lacks the receiver's subscriptions.
    Reload,
    /// Response: up to this many waiters of other nodes that are ahead of one, at each of its keys.
    Rivals(u64, Waiter),
    /// The sender's data has changed, so the evicting node must measure again.
    Measure,
    /// Response: one name, which is the receiver's report for the console.
    Report,
    /// Invites the receiver's waiters with these stamps to a round of pops, because a key has
    /// elements for them. Response: the pops of those that accept. Needs feature level 13.
    Invite {
        /// Identifies the round.
        round: u64,
        /// The key.
        key: Bytes,
        /// The stamps of the waiters' tickets.
        stamps: Vec<u64>,
    },
    /// The encoded replies to pops of a round, each with its waiter's stamp. Needs feature level 13.
    Popped(u64, Vec<(u64, Bytes)>),
    /// Response: the deliveries that a message on this channel would have. Needs feature level 13.
    Receivers(Kind, Bytes),
}

/// Changes of one node's subscriptions.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Update {
    /// The id of the sender's view.
    pub view: u64,
    /// One more than that of the sender's previous update.
    pub version: u64,
    /// It replaces the node's subscriptions, so its version need only be higher.
    pub is_first: bool,
    /// With it, the directory has all subscriptions of the node.
    pub is_last: bool,
    /// Names, and whether the node has a subscriber of each.
    pub changes: Vec<(Name, bool)>,
}

/// A peer's response.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Response {
    /// For [`Request::Publish`] and [`Request::Count`].
    pub counts: Vec<u64>,
    /// For [`Request::Names`].
    pub names: Vec<Bytes>,
}

impl Update {
    /// Whether a directory's response says that it has applied the update.
    #[must_use]
    pub fn is_accepted(response: &Response) -> bool {
        matches!(response.counts[..], [1, _])
    }
}

impl Request {
    /// Whether the response may wait for a group or a client, or the request must stay in
    /// order with such ones. They have a connection of their own.
    #[must_use]
    pub const fn is_control(&self) -> bool {
        use Request::{Expiring, Invite, Pressure, Sizes, Sync, Usage};
        matches!(self, Sync | Sizes(_) | Usage(_) | Pressure(_) | Expiring(..) | Invite { .. })
    }

    /// Appends the encoded request.
    pub fn encode(&self, out: &mut BytesMut) {
        match self {
            Self::Publish(messages) => {
                out.put_u8(1);
                for message in messages {
                    out.put_u8(message.kind as u8);
                    put_strings(out, [&message.channel, &message.payload]);
                }
            }
            Self::Names(kind, pattern) => {
                out.put_slice(&[2, *kind as u8]);
                put_strings(out, [pattern]);
            }
            Self::Count(kind, names) => {
                out.put_slice(&[3, *kind as u8]);
                put_strings(out, names);
            }
            Self::Join(waiter) => {
                out.put_u8(4);
                put_waiter(out, waiter);
            }
            Self::Leave(ticket) => put_ticket(out, 5, *ticket),
            Self::Wake(ticket) => put_ticket(out, 6, *ticket),
            Self::Ping => out.put_u8(7),
            Self::Sync => out.put_u8(8),
            Self::Clients(request) => {
                out.put_u8(12);
                put_strings(out, [request]);
            }
            Self::Flushed(flush) => {
                out.put_u8(15);
                put_strings(out, [flush]);
            }
            Self::Diagnose => out.put_u8(16),
            Self::Inspect(hash) => put_numbers(out, 13, &[*hash]),
            Self::Expiring(group, (deadline_ms, key)) => {
                put_numbers(out, 14, &[group.get(), *deadline_ms]);
                put_strings(out, [key]);
            }
            Self::Sizes(step) => put_numbers(out, 9, &[*step]),
            Self::Usage(hashes) => put_numbers(out, 10, hashes),
            Self::Pressure(numbers) => put_numbers(out, 11, numbers),
            Self::Update(update) => put_update(out, update),
            Self::Lookup(view, channels) => {
                put_numbers(out, 18, &[*view]);
                channels.iter().for_each(|it| put_name(out, it));
            }
            Self::Reload => out.put_u8(19),
            Self::Rivals(limit, waiter) => {
                put_numbers(out, 20, &[*limit]);
                put_waiter(out, waiter);
            }
            Self::Measure => out.put_u8(21),
            Self::Report => out.put_u8(22),
            Self::Invite { round, key, stamps } => put_invitation(out, *round, key, stamps),
            Self::Popped(round, replies) => put_replies(out, *round, replies),
            Self::Receivers(kind, channel) => {
                out.put_slice(&[25, *kind as u8]);
                put_strings(out, [channel]);
            }
        }
    }

    /// Decodes exactly one request; `None` if the bytes are anything else.
    #[must_use]
    pub fn decode(mut input: &[u8]) -> Option<Self> {
        let input = &mut input;
        let request = match input.try_get_u8().ok()? {
            1 => Self::Publish(take_all(input, take_message)?),
            2 => Self::Names(take_kind(input)?, take_string(input)?),
            3 => Self::Count(take_kind(input)?, take_all(input, take_string)?),
            4 => Self::Join(take_waiter(input)?),
            5 => Self::Leave(take_ticket(input)?),
            6 => Self::Wake(take_ticket(input)?),
            7 => Self::Ping,
            8 => Self::Sync,
            9 => Self::Sizes(take_number(input)?),
            10 => Self::Usage(take_all(input, take_number)?),
            11 => Self::Pressure(take_all(input, take_number)?.try_into().ok()?),
            12 => Self::Clients(take_string(input)?),
            13 => Self::Inspect(take_number(input)?),
            14 => Self::Expiring(
                GroupId::new(take_number(input)?),
                (take_number(input)?, take_string(input)?),
            ),
            15 => Self::Flushed(take_string(input)?),
            16 => Self::Diagnose,
            17 => Self::Update(Update {
                view: take_number(input)?,
                version: take_number(input)?,
                is_first: take_flag(input)?,
                is_last: take_flag(input)?,
                changes: take_all(input, |it| Some((take_name(it)?, take_flag(it)?)))?,
            }),
            18 => Self::Lookup(take_number(input)?, take_all(input, take_name)?),
            19 => Self::Reload,
            20 => Self::Rivals(take_number(input)?, take_waiter(input)?),
            21 => Self::Measure,
            22 => Self::Report,
            23 => Self::Invite {
                round: take_number(input)?,
                key: take_string(input)?,
                stamps: take_all(input, take_number)?,
            },
            24 => Self::Popped(
                take_number(input)?,
                take_all(input, |it| Some((take_number(it)?, take_string(it)?)))?,
            ),
            25 => Self::Receivers(take_kind(input)?, take_string(input)?),
            _ => return None,
        };
        input.is_empty().then_some(request)
    }
}

impl Response {
    /// Appends the encoded response.
    pub fn encode(&self, out: &mut BytesMut) {
        put_length(out, self.counts.len());
        self.counts.iter().for_each(|count| out.put_u64_le(*count));
        put_strings(out, &self.names);
    }

    /// Decodes exactly one response; `None` if the bytes are anything else.
    #[must_use]
    pub fn decode(mut input: &[u8]) -> Option<Self> {
        let counts = (0..input.try_get_u32_le().ok()?).map(|_| input.try_get_u64_le().ok());
        Some(Self {
            counts: counts.collect::<Option<_>>()?,
            names: take_all(&mut input, take_string)?,
        })
    }
}

fn put_length(out: &mut BytesMut, length: usize) {
    out.put_u32_le(u32::try_from(length).expect("a client's request is far below 4 GiB"));
}

fn put_strings<'a>(out: &mut BytesMut, strings: impl IntoIterator<Item = &'a Bytes>) {
    for string in strings {
        put_length(out, string.len());
        out.put_slice(string);
    }
}

fn put_name(out: &mut BytesMut, (kind, name): &Name) {
    out.put_u8(*kind as u8);
    put_strings(out, [name]);
}

fn put_update(out: &mut BytesMut, update: &Update) {
    put_numbers(out, 17, &[update.view, update.version]);
    out.put_slice(&[update.is_first.into(), update.is_last.into()]);
    for (name, is_subscribed) in &update.changes {
        put_name(out, name);
        out.put_u8((*is_subscribed).into());
    }
}

fn put_invitation(out: &mut BytesMut, round: u64, key: &Bytes, stamps: &[u64]) {
    put_numbers(out, 23, &[round]);
    put_strings(out, [key]);
    stamps.iter().for_each(|stamp| out.put_u64_le(*stamp));
}

fn put_replies(out: &mut BytesMut, round: u64, replies: &[(u64, Bytes)]) {
    put_numbers(out, 24, &[round]);
    for (stamp, reply) in replies {
        out.put_u64_le(*stamp);
        put_strings(out, [reply]);
    }
}

fn put_waiter(out: &mut BytesMut, waiter: &Waiter) {
    out.put_u64_le(waiter.ticket.stamp);
    out.put_u64_le(waiter.ticket.node.get());
    let (tag, group) = match &waiter.wanted {
        Wanted::List => (0, None),
        Wanted::SortedSet => (1, None),
        Wanted::Group(name) => (2, Some(name)),
        Wanted::Entries => (3, None),
    };
    out.put_u8(tag);
    put_strings(out, group.into_iter().chain(&waiter.keys));
}

fn put_ticket(out: &mut BytesMut, tag: u8, ticket: Ticket) {
    put_numbers(out, tag, &[ticket.stamp, ticket.node.get()]);
}

fn put_numbers(out: &mut BytesMut, tag: u8, numbers: &[u64]) {
    out.put_u8(tag);
    numbers.iter().for_each(|number| out.put_u64_le(*number));
}

fn take_number(input: &mut &[u8]) -> Option<u64> {
    input.try_get_u64_le().ok()
}

fn take_all<T>(input: &mut &[u8], take: fn(&mut &[u8]) -> Option<T>) -> Option<Vec<T>> {
    let mut all = Vec::new();
    while !input.is_empty() {
        all.push(take(input)?);
    }
    Some(all)
}

/// Copies, so that a queued message does not keep the connection's read buffer alive.
fn take_string(input: &mut &[u8]) -> Option<Bytes> {
    let length = usize::try_from(input.try_get_u32_le().ok()?).ok()?;
    input.split_off(..length).map(Bytes::copy_from_slice)
}

fn take_kind(input: &mut &[u8]) -> Option<Kind> {
    let number = input.try_get_u8().ok()?;
    Kind::ALL.get(usize::from(number)).copied()
}

fn take_flag(input: &mut &[u8]) -> Option<bool> {
    input.try_get_u8().ok().filter(|it| *it <= 1).map(|it| it == 1)
}

fn take_name(input: &mut &[u8]) -> Option<Name> {
    Some((take_kind(input)?, take_string(input)?))
}

fn take_waiter(input: &mut &[u8]) -> Option<Waiter> {
    Some(Waiter {
        ticket: take_ticket(input)?,
        wanted: match input.try_get_u8().ok()? {
            0 => Wanted::List,
            1 => Wanted::SortedSet,
            2 => Wanted::Group(take_string(input)?),
            3 => Wanted::Entries,
            _ => return None,
        },
        keys: take_all(input, take_string)?,
    })
}

fn take_message(input: &mut &[u8]) -> Option<Message> {
    Some(Message {
        kind: take_kind(input).filter(|kind| *kind != Kind::Pattern)?,
        channel: take_string(input)?,
        payload: take_string(input)?,
    })
}

fn take_ticket(input: &mut &[u8]) -> Option<Ticket> {
    Some(Ticket {
        stamp: input.try_get_u64_le().ok()?,
        node: NodeId::new(input.try_get_u64_le().ok()?),
    })
}
