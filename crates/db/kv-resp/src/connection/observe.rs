//! Feeds `MONITOR`, `COMMANDLOG`, `LATENCY`, the hot keys, eviction and [`super::written`].
//!
//! Requests stay in the input buffer until the next read, so they are decoded again from there, and
//! only if one of these needs them.

use core::time::Duration;

use bytes::{Bytes, BytesMut};
use kv_commands::arguments::is;
use kv_commands::{CommandTable, Flags, Lookup, Role, Spec};
use kv_core::limits::VALUE_BYTES_MAX;
use resp::{Decoder, Request};

use super::large_put::shortened;
use super::{Auth, Connection, admit};
use crate::clients::Client;
use crate::diagnostics::Source;
use crate::limits;
use crate::session::Frontend;

/// Offsets in the input, neither of them past the consumed requests.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Marks {
    /// The first request that monitors have not been shown.
    shown: usize,
    /// The first of the requests that run together.
    segment: usize,
    /// Not an offset: the bytes so far of the reply to an `EXEC` that is being streamed.
    exec_bytes: usize,
}

impl Connection {
    /// Shows the consumed requests to monitors, and marks the start of the next one.
    #[inline]
    pub(super) fn mark(&mut self) {
        if self.frontend.monitors.is_active() {
            Consumed::since(self, self.marks.shown).show(self.database());
        }
        if self.mode.is_tracking && self.transaction.is_none() {
            Consumed::since(self, self.marks.shown).end_caching();
        }
        if self.output.is_skipping() && self.marks.shown < self.done {
            self.output.count_request();
        }
        if self.frontend.eviction().is_recording()
            || self.frontend.handle.database().broker().has_caches()
        {
            note_accesses(self);
        }
        if let bytes @ 1.. = self.done.saturating_sub(self.marks.shown) {
            if let Some(period) = self.frontend.recorder().draw() {
                Consumed::since(self, self.marks.shown).sample(period);
            }
            if self.frontend.timings.is_large(bytes) {
                Consumed::since(self, self.marks.shown).record_large();
            }
        }
        self.marks.shown = self.done;
        if self.pending.is_empty() {
            self.marks.segment = self.done;
        }
    }

    /// Reports the time that the current segment took. Its commands share it equally.
    #[inline]
    pub(super) fn took(&self, spent: Duration) {
        if self.frontend.timings.is_notable(spent) {
            Consumed::since(self, self.marks.segment).record(spent);
        }
    }
}

/// Reports the bytes of the reply to the request that `input` begins with.
#[inline]
pub(super) fn replied(parties: (&Frontend, &Client, &Auth), input: &[u8], bytes: usize) {
    let (frontend, client, auth) = parties;
    if frontend.timings.is_large_reply(bytes) {
        Consumed { frontend, client, auth, input }.record_replies(&[(0, bytes)]);
    }
}

/// Reports the bytes of the reply to the only request of the current segment.
#[inline]
pub(super) fn replied_to_segment(connection: &Connection, bytes: usize) {
    if connection.frontend.timings.is_large_reply(bytes) {
        Consumed::since(connection, connection.marks.segment).record_replies(&[(0, bytes)]);
    }
}

/// Counts a part of the reply to `EXEC`, and reports them all once none is left to stream.
pub(super) fn replied_to_exec(connection: &mut Connection, bytes: usize) {
    connection.marks.exec_bytes += bytes;
    if !connection.output.has_streams() {
        let bytes = core::mem::take(&mut connection.marks.exec_bytes);
        replied_to_segment(connection, bytes);
    }
}

/// A copy of each request of the current segment that gets a reply, and the offset of its end.
pub(super) fn requests_of_segment(connection: &Connection) -> Vec<(Bytes, usize)> {
    let segment = segment(connection);
    let (mut rest, mut decoder) = (Bytes::copy_from_slice(segment), Decoder::new(limits::REQUEST));
    let mut requests = Vec::with_capacity(connection.pending.len());
    while let Ok(Some(request)) = decoder.decode(&rest) {
        let (bytes, is_empty) = (request.consumed(), request.is_empty());
        let encoded = rest.split_to(bytes);
        let has_reply = !is_empty || decoder.refused().is_some();
        requests.extend(has_reply.then(|| (encoded, connection.done - rest.len())));
    }
    requests
}

/// The requests that are consumed, but not answered.
#[inline]
pub(super) fn segment(connection: &Connection) -> &[u8] {
    &connection.input[connection.marks.segment..connection.done]
}

/// Reports the time and the large replies of the segment's requests up to an offset. The others
/// remain the segment.
pub(super) fn end_segment_at(
    connection: &mut Connection,
    end: usize,
    spent: Duration,
    large: &LargeReplies,
) {
    let Connection { frontend, client, auth, input, marks, .. } = &*connection;
    let answered = Consumed { frontend, client, auth, input: &input[marks.segment..end] };
    if frontend.timings.is_notable(spent) {
        answered.record(spent);
    }
    if !large.0.is_empty() {
        answered.record_replies(&large.0);
    }
    connection.marks.segment = end;
}

/// The large replies of the current segment: the position of each request, and the bytes.
#[derive(Debug, Default)]
pub(super) struct LargeReplies(Vec<(usize, usize)>);

impl LargeReplies {
    /// Adds a reply if it is large. Positions must ascend.
    #[inline]
    pub(super) fn add(&mut self, frontend: &Frontend, position: usize, bytes: usize) {
        if frontend.timings.is_large_reply(bytes) {
            self.0.push((position, bytes));
        }
    }

    #[inline]
    pub(super) fn record(self, connection: &Connection) {
        if !self.0.is_empty() {
            Consumed::since(connection, connection.marks.segment).record_replies(&self.0);
        }
    }
}

/// Requests that have been consumed, and their sender.
struct Consumed<'a> {
    frontend: &'a Frontend,
    client: &'a Client,
    auth: &'a Auth,
    input: &'a [u8],
}

impl<'a> Consumed<'a> {
    #[cold]
    fn since(connection: &'a Connection, offset: usize) -> Self {
        let Connection { frontend, client, auth, input, done, .. } = connection;
        Self { frontend, client, auth, input: input.get(offset..*done).unwrap_or_default() }
    }

    #[cold]
    fn show(&self, database: u8) {
        let now = self.frontend.handle.database().time_of_day();
        self.for_each(|spec, request| {
            if !spec.flags.has(Flags::ADMIN) {
                let source = (database, self.client.peer);
                self.frontend.monitors.show(now, source, spec, request);
            }
        });
    }

    /// Ends the effect of `CLIENT CACHING` once the next command or transaction has been consumed.
    #[cold]
    fn end_caching(&self) {
        if let Some(tracking) = &mut self.client.pushes.lock().tracking
            && tracking.is_inverted
            && !self.input.trim_ascii().is_empty()
        {
            // A refused command ends it too, although it is not visited.
            tracking.is_inverted = false;
            self.for_each(|spec, _| {
                tracking.is_inverted = spec.flags.has(Flags::KEEPS_CACHING);
            });
        }
    }

    #[cold]
    fn sample(&self, period: u32) {
        self.for_each(|spec, request| {
            let (spec, request) = without_tokens(&self.frontend.commands, spec, request);
            self.frontend.recorder().add(period, spec.keys_of(&request));
        });
    }

    #[cold]
    fn record_large(&self) {
        let name = self.client.labels.lock().name.clone();
        let source = self.source(&name);
        self.for_each(|spec, request| self.frontend.timings.record_size(spec, request, source));
    }

    /// Logs the requests at these positions, which count every request that gets a reply.
    #[cold]
    fn record_replies(&self, mut replies: &[(usize, usize)]) {
        let name = self.client.labels.lock().name.clone();
        let source = self.source(&name);
        let (mut decoder, mut rest, mut position) = (Decoder::new(limits::REQUEST), self.input, 0);
        while let [(wanted, bytes), later @ ..] = replies
            && let Ok(Some(request)) = decoder.decode(rest)
        {
            rest = &rest[request.consumed()..];
            if request.is_empty() {
                position += usize::from(decoder.refused().is_some());
                continue;
            }
            if position >= *wanted {
                replies = later;
                if let Some(spec) = self.visible(&request) {
                    self.frontend.timings.record_reply(spec, &request, *bytes, source);
                }
            }
            position += 1;
        }
    }

    #[cold]
    fn record(&self, spent: Duration) {
        let mut count = 0;
        self.for_each(|_, _| count += 1);
        let spent = spent / count.max(1);
        if !self.frontend.timings.is_notable(spent) {
            return;
        }
        let name = self.client.labels.lock().name.clone();
        let source = self.source(&name);
        self.for_each(|spec, request| self.frontend.timings.record(spec, request, spent, source));
    }

    fn source<'n>(&'n self, name: &'n [u8]) -> Source<'n> {
        let now = self.frontend.handle.database().time_of_day();
        let user = self.auth.who().map_or(&[][..], |it| &it.name);
        Source { now, peer: self.client.peer, name, user }
    }

    /// Visits the requests, except those that were not admitted or may contain a password.
    fn for_each(&self, mut visit: impl FnMut(&Spec, &Request<'_>)) {
        let mut decoder = Decoder::new(limits::REQUEST);
        let mut rest = self.input;
        while let Ok(Some(request)) = decoder.decode(rest) {
            rest = &rest[request.consumed()..];
            if !request.is_empty()
                && let Some(spec) = self.visible(&request)
            {
                visit(spec, &request);
            }
        }
    }

    fn visible(&self, request: &Request<'_>) -> Option<&'static Spec> {
        let spec = admit(self.frontend, self.auth, None, request).ok()?.spec;
        (!is_secret(&self.frontend.commands, spec, request)).then_some(spec)
    }
}

/// Visits the commands that have just run together, without their tokens.
pub(super) fn for_each_of_segment(
    connection: &Connection,
    mut visit: impl FnMut(&Spec, &Request<'_>),
) {
    Consumed::since(connection, connection.marks.segment).for_each(|spec, request| {
        let (spec, request) = without_tokens(&connection.frontend.commands, spec, request);
        visit(spec, &request);
    });
}

#[cold]
fn note_accesses(connection: &mut Connection) {
    let mut written = core::mem::take(&mut connection.written);
    let Connection { frontend, client, marks, .. } = &*connection;
    let database = frontend.handle.database();
    Consumed::since(connection, marks.shown).for_each(|spec, request| {
        let (spec, request) = without_tokens(&frontend.commands, spec, request);
        frontend.touch(client, spec, &request);
        if database.broker().has_caches() {
            written.add(database, spec, &request);
        }
    });
    connection.written = written;
}

/// Frees the large strings of the only pending request. Only the slow log still needs that.
pub(super) fn shorten_segment(connection: &mut Connection) {
    let Connection { input, done, marks, .. } = &*connection;
    let mut decoder = Decoder::new(limits::REQUEST);
    let Ok(Some(request)) = decoder.decode(&input[marks.segment..*done]) else { return };
    if marks.shown == *done && request.iter().any(|it| it.len() > VALUE_BYTES_MAX) {
        let short = shortened(&request);
        replace_segment(connection, short);
    }
}

/// Puts `short` in the place of the only pending request, and returns the former input.
pub(super) fn replace_segment(connection: &mut Connection, mut short: BytesMut) -> BytesMut {
    let Connection { input, done, marks, qualified, prefetched, .. } = connection;
    let end = short.len();
    short.extend_from_slice(&input[*done..]);
    *qualified = end + qualified.saturating_sub(*done);
    (*done, *prefetched, *marks) = (end, 0, Marks { shown: end, ..Marks::default() });
    core::mem::replace(input, short)
}

/// The command inside `KONTIKI.ONCE` and `KONTIKI.FENCE`, if it is valid.
fn without_tokens<'s, 'r>(
    table: &CommandTable,
    mut spec: &'s Spec,
    request: &Request<'r>,
) -> (&'s Spec, Request<'r>) {
    let mut request = *request;
    while let Some(len) = spec.prefix_len().filter(|len| *len < request.len())
        && let Lookup::Known(inner) = table.lookup(&request.skip(len))
        && inner.spec.accepts(request.len() - len)
    {
        (spec, request) = (inner.spec, request.skip(len));
    }
    (spec, request)
}

/// The parameters of `CONFIG SET` that Redis or Valkey treat as sensitive.
const SECRETS: [&str; 7] = [
    "requirepass",
    "masterauth",
    "masteruser",
    "primaryauth",
    "primaryuser",
    "tls-key-file-pass",
    "tls-client-key-file-pass",
];

fn is_secret(table: &CommandTable, spec: &Spec, request: &Request<'_>) -> bool {
    // A secret command is refused under a token, but only after it has been admitted.
    let inner = spec.prefix_len().and_then(|_| table.innermost(request));
    inner.unwrap_or(spec).flags.has(Flags::SECRET)
        || spec.role == Role::Configure
            && request.iter().any(|word| SECRETS.iter().any(|it| is(word, it)))
}
