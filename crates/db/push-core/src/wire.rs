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
//! response   number of counts u32 | count u64 .. | name ..
//! ticket     stamp u64 | node u64
//! ```
//!
//! Integers are little-endian, and a string follows its length, a `u32`.

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use stdx::{GroupId, NodeId};

use crate::subscriptions::{Kind, Message};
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
    #[doc(hidden)]
    Sizes(u64),
    /// Response: the idle time and the access count of each hashed key.
    #[doc(hidden)]
    Usage(Vec<u64>),
    /// The evicting node's decision on writes.
    #[doc(hidden)]
    Pressure([u64; 4]),
    /// A `CLIENT LIST` or `CLIENT KILL`. Response: the number of matches, and their lines.
    #[doc(hidden)]
    Clients(Bytes),
    /// Response: a lower bound on the idle time of a hashed key, and its access count.
    #[doc(hidden)]
    Inspect(u64),
    /// Response, from the group's leader only: a page of its expiry index from a deadline and a
    /// key on. If there is a count, it and the last name are the start of the next page.
    #[doc(hidden)]
    Expiring(GroupId, (u64, Bytes)),
    /// A client of the sender has flushed or swapped databases.
    #[doc(hidden)]
    Flushed(Bytes),
    /// Response: one name, which is the receiver's report of hot keys, errors and events.
    #[doc(hidden)]
    Diagnose,
}

/// A peer's response.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Response {
    /// For [`Request::Publish`] and [`Request::Count`].
    pub counts: Vec<u64>,
    /// For [`Request::Names`].
    pub names: Vec<Bytes>,
}

impl Request {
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
                put_ticket(out, 4, waiter.ticket);
                let (tag, group) = match &waiter.wanted {
                    Wanted::List => (0, None),
                    Wanted::SortedSet => (1, None),
                    Wanted::Group(name) => (2, Some(name)),
                    Wanted::Entries => (3, None),
                };
                out.put_u8(tag);
                put_strings(out, group.into_iter().chain(&waiter.keys));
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
            4 => Self::Join(Waiter {
                ticket: take_ticket(input)?,
                wanted: match input.try_get_u8().ok()? {
                    0 => Wanted::List,
                    1 => Wanted::SortedSet,
                    2 => Wanted::Group(take_string(input)?),
                    3 => Wanted::Entries,
                    _ => return None,
                },
                keys: take_all(input, take_string)?,
            }),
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
