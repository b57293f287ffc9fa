//! Sends large replies piece by piece, from pins.
//!
//! A command that has run in the log has its pin already. A read that did not fit a buffer runs
//! again on a new one, or in the executor if it cannot be pinned.

use core::time::Duration;
use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kv_commands::{Context, Handler, Method, Read, Spec, StreamedReply, Walk};
use kv_core::pinned::Handle;
use kv_core::streamed::Piece;
use kv_core::{Batch, Command, Compare, Reply, SlotSet};
use kv_node::api::{Database, Freshness, PinnedReplies, ReplyStream};
use resp::{Decoder, Encoder, Request};
use tokio::time::timeout;

use super::output::{Pinned, States, Streamed};
use super::{Connection, check, observe};
use crate::error::CommandError;
use crate::executor::{RequestReply, Step};
use crate::session::Frontend;
use crate::{limits, random};

/// The time in which a client must take one buffer of its reply, which holds a thread and a pin.
const STALL_MAX: Duration = Duration::from_secs(120);

/// How often a read runs, if it loses its pin or its replica before any of its reply is sent.
const ATTEMPTS_MAX: usize = 4;

enum Failure {
    Read(CommandError),
    /// A read outside the log has broken off. Another attempt may succeed.
    Interrupted(CommandError),
    Client(io::Error),
}

impl From<String> for Failure {
    fn from(why: String) -> Self {
        Self::Read(try_again(&why))
    }
}

fn try_again(why: &str) -> CommandError {
    CommandError::new(format!("TRYAGAIN cannot send a large reply: {why}"))
}

/// Some requests as commands of the state machine.
#[derive(Default)]
struct Plan {
    /// One for each request.
    parts: Vec<(&'static Spec, Part)>,
    reads: Batch,
    listings: Batch,
}

enum Part {
    /// The next N reads.
    Read(Read, usize),
    /// The next listing.
    Listing(Box<Walk>),
}

impl Plan {
    fn of(frontend: &Frontend, database: u8, mut encoded: &[u8]) -> Result<Self, CommandError> {
        let (mut plan, mut decoder) = (Self::default(), Decoder::new(limits::REQUEST));
        while let Some(request) = take_request(&mut decoder, &mut encoded) {
            let spec = check(frontend, &request).map_err(|_| CommandError::NO_REPLY)?.spec;
            let part = match spec.handler {
                Handler::Read(read) => {
                    let reads = read.commands(spec, &request)?;
                    reads.iter().for_each(|it| plan.reads.push(it));
                    Part::Read(read, reads.len())
                }
                Handler::Listing(parse) => {
                    let listing = parse(&request)?.in_database(database);
                    let walk = listing.walk(SlotSet::all(), Method::OneRead, random::number());
                    plan.listings.push(&walk.next_read().ok_or(CommandError::NO_REPLY)?);
                    Part::Listing(Box::new(walk))
                }
                _ => return Err(CommandError::NO_REPLY),
            };
            plan.parts.push((spec, part));
        }
        Ok(plan)
    }
}

/// The part of a streamed reply that is not in the output yet.
#[derive(Default)]
struct Unsent {
    bytes: BytesMut,
    /// The bytes of the earlier parts. Once there are any, an error cannot replace the reply.
    sent_bytes: usize,
}

impl Connection {
    /// Sends the streamed replies. The connection must close if one breaks off.
    pub(super) async fn send_streams(&mut self) -> io::Result<()> {
        let frontend = Arc::clone(&self.frontend);
        let database = frontend.handle.database();
        drop(PinnedReplies::claim(database, self.output.take_unused_handles()).await);
        let mut pins = PinnedReplies::claim(database, self.output.handles()).await;
        while self.output.has_streams() {
            match pins.is_empty() {
                true => self.flush().await?,
                false => timeout(STALL_MAX, self.flush()).await??,
            }
            let streamed = self.output.next_stream().expect("all earlier output is sent");
            let mut unsent = Unsent::default();
            let outcome = match &streamed {
                Streamed::Read(request) => send(self, request, None, &mut unsent).await,
                Streamed::Transaction(requests, watched) => {
                    send(self, requests, Some(watched), &mut unsent).await
                }
                Streamed::Pinned(pinned) => send_pinned(self, pinned, &mut pins, &mut unsent).await,
            };
            match outcome {
                Ok(()) => {}
                Err(Failure::Client(error)) => return Err(error),
                Err(Failure::Read(error) | Failure::Interrupted(error))
                    if unsent.sent_bytes > 0 =>
                {
                    tracing::warn!("closing Redis client {}: {}", self.client.peer, error.text());
                    return Err(io::Error::other(String::from(error)));
                }
                Err(Failure::Read(error) | Failure::Interrupted(error)) => {
                    self.frontend.count_error(self.thread, &self.client, error.text().as_bytes());
                    unsent.bytes.clear();
                    Encoder::new(&mut unsent.bytes, self.protocol).error(error.text());
                }
            }
            let bytes = unsent.sent_bytes + unsent.bytes.len();
            self.output.end_stream(unsent.bytes);
            let parties = (&*self.frontend, &*self.client, &self.auth);
            match &streamed {
                Streamed::Read(request) => {
                    observe::replied(parties, request, bytes);
                }
                Streamed::Pinned(it) if !it.is_in_transaction => {
                    observe::replied(parties, &it.request, bytes);
                }
                Streamed::Pinned(_) | Streamed::Transaction(..) => {
                    observe::replied_to_exec(self, bytes);
                }
            }
        }
        Ok(())
    }
}

async fn send_pinned(
    connection: &mut Connection,
    pinned: &Pinned,
    pins: &mut PinnedReplies,
    unsent: &mut Unsent,
) -> Result<(), Failure> {
    let (spec, protocol) = (pinned.command.spec, connection.protocol);
    let (mut encoded, mut decoder) = (&pinned.request[..], Decoder::new(limits::REQUEST));
    let (mut reply, may_repeat) = match spec.handler {
        Handler::Read(read) => {
            let request = take_request(&mut decoder, &mut encoded);
            let request = request.ok_or(Failure::Read(CommandError::NO_REPLY))?;
            let out = &mut Encoder::new(&mut unsent.bytes, protocol);
            (StreamedReply::begin((spec, read), request, out), !pinned.is_in_transaction)
        }
        _ => (StreamedReply::of_write(spec), false),
    };
    let lost = |why: String| {
        if may_repeat {
            return Failure::from(why);
        }
        tracing::warn!("cannot send the large reply of a command that has run: {why}");
        Failure::Read(CommandError::UNKNOWN)
    };
    for part in &pinned.replies {
        let Some(handle) = Handle::of(part) else {
            send_piece(connection, &mut reply, Piece::Last(part.clone()), unsent).await?;
            continue;
        };
        let mut is_last = false;
        while !is_last {
            let piece = pins.next_piece(handle).await.map_err(lost)?;
            is_last = send_piece(connection, &mut reply, piece, unsent).await?;
        }
    }
    let now_ms = || connection.frontend.handle.database().now_ms();
    reply.end(&mut Context::new(&now_ms), &mut Encoder::new(&mut unsent.bytes, protocol));
    Ok(())
}

/// Encodes a piece, and sends the buffer if it is full. Returns true after a command's last piece.
async fn send_piece(
    connection: &mut Connection,
    reply: &mut StreamedReply<'_>,
    piece: Piece,
    unsent: &mut Unsent,
) -> Result<bool, Failure> {
    let is_last = reply.push(piece, &mut Encoder::new(&mut unsent.bytes, connection.protocol));
    let is_last = is_last.map_err(Failure::Read)?;
    if unsent.bytes.len() >= limits::OUTPUT_BYTES_MAX {
        unsent.sent_bytes += unsent.bytes.len();
        connection.output.continue_stream(unsent.bytes.split());
        let flushed = timeout(STALL_MAX, connection.flush()).await;
        flushed.map_err(|_| "the client does not read it".to_owned())?.map_err(Failure::Client)?;
        connection.yield_thread().await;
    }
    Ok(is_last)
}

/// Runs reads on new pins, and sends their replies.
async fn send(
    connection: &mut Connection,
    encoded: &[u8],
    watched: Option<&States>,
    unsent: &mut Unsent,
) -> Result<(), Failure> {
    let mut attempts = 0;
    loop {
        attempts += 1;
        match send_once(connection, encoded, watched, unsent).await {
            Err(Failure::Interrupted(_)) if unsent.sent_bytes == 0 && attempts < ATTEMPTS_MAX => {
                unsent.bytes.clear();
            }
            outcome => return outcome,
        }
    }
}

async fn send_once(
    connection: &mut Connection,
    encoded: &[u8],
    watched: Option<&States>,
    unsent: &mut Unsent,
) -> Result<(), Failure> {
    let frontend = Arc::clone(&connection.frontend);
    let (database, protocol) = (frontend.handle.database(), connection.protocol);
    let Plan { parts, reads, listings } =
        Plan::of(&frontend, connection.client.database(), encoded).map_err(Failure::Read)?;
    let reads: Vec<_> = reads.each().map(|(read, _)| read).collect();
    let listings: Vec<_> = listings.each().map(|(read, _)| read).collect();
    if !reads.iter().all(|read| can_be_pinned(database, read)) {
        return execute(connection, Bytes::copy_from_slice(encoded), watched, unsent).await;
    }
    let freshness = watched.map_or_else(|| connection.freshness(), |_| Freshness::Linearizable);
    let mut stream = ReplyStream::with_listings(database, &reads, &listings, freshness).await?;
    if let Some(watched) = watched {
        // Keys that are unchanged now were so at the instant of the read.
        let compares: Vec<_> = watched.iter().map(|it| Compare::unchanged(&it.0, it.1)).collect();
        if !ReplyStream::all_hold(database, compares).await? {
            Encoder::new(&mut unsent.bytes, protocol).null_array();
            return Ok(());
        }
        Encoder::new(&mut unsent.bytes, protocol).array(parts.len());
    }
    let (mut rest, mut decoder) = (encoded, Decoder::new(limits::REQUEST));
    for (spec, part) in parts {
        let Some(request) = take_request(&mut decoder, &mut rest) else { break };
        let (read, mut left) = match part {
            Part::Read(read, count) => (read, count),
            Part::Listing(mut walk) => {
                let listed = stream.next_listing().ok_or(Failure::Read(CommandError::NO_REPLY))?;
                write_listing(connection, spec, &mut walk, &listed, unsent);
                continue;
            }
        };
        let mut reply = StreamedReply::begin(
            (spec, read),
            request,
            &mut Encoder::new(&mut unsent.bytes, protocol),
        );
        while left > 0 {
            let piece = stream.next_piece().await;
            let piece = piece.map_err(|why| Failure::Interrupted(try_again(&why)))?;
            left -= usize::from(send_piece(connection, &mut reply, piece, unsent).await?);
        }
        let out = &mut Encoder::new(&mut unsent.bytes, protocol);
        reply.end(&mut Context::new(&|| database.now_ms()), out);
    }
    Ok(())
}

fn write_listing(
    connection: &Connection,
    spec: &Spec,
    walk: &mut Walk,
    listed: &Reply,
    unsent: &mut Unsent,
) {
    let permissions = connection.frontend.handle.admission().permissions();
    let is_visible = permissions.listable(connection.auth.user(), spec.name);
    let out = &mut Encoder::new(&mut unsent.bytes, connection.protocol);
    match walk.feed(listed, &is_visible) {
        Ok(()) => walk.write(out),
        Err(error) => out.error(error.text()),
    }
}

/// Runs one request, or with `watched` those of a transaction.
#[expect(clippy::needless_pass_by_ref_mut, reason = "a shared connection is not `Send`")]
async fn execute(
    connection: &mut Connection,
    requests: Bytes,
    watched: Option<&States>,
    unsent: &mut Unsent,
) -> Result<(), Failure> {
    let states = watched.cloned().unwrap_or_default();
    let transaction = Step::Transaction(vec![requests], states);
    let running = connection.frontend.run_transaction(connection.caller(), transaction);
    let Some(replies) = running.await.map_err(Failure::Read)? else {
        Encoder::new(&mut unsent.bytes, connection.protocol).null_array();
        return Ok(());
    };
    if watched.is_some() {
        Encoder::new(&mut unsent.bytes, connection.protocol).array(replies.len());
    }
    for reply in replies {
        let RequestReply::Encoded(reply) = reply else {
            return Err(Failure::Read(CommandError::NO_REPLY));
        };
        unsent.bytes.unsplit(reply);
    }
    Ok(())
}

fn take_request<'a, 'i: 'a>(decoder: &'a mut Decoder, input: &mut &'i [u8]) -> Option<Request<'a>> {
    let whole: &'i [u8] = input;
    let request = decoder.decode(whole).ok()??;
    *input = &whole[request.consumed()..];
    Some(request)
}

/// Returns true if a read names all of its keys, and one group has them.
fn can_be_pinned(database: &Database, read: &Command<'_>) -> bool {
    let (first, mut is_together) = (read.first_key().and_then(|it| database.group_of(it)), true);
    read.for_each_key(&mut |key| is_together &= database.group_of(key) == first);
    is_together && !read.reads_unnamed_keys()
}
