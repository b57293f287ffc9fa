//! `MULTI` and `EXEC`: the queued commands become one command of the log, so all of them take effect
//! at the same moment or none does, and nobody sees half of them.
//!
//! Reads go into the log with the writes (`looks`); those that look at all keys can't. A transaction
//! of reads alone may have any of them: it is answered from one view. What `WATCH` noted is compared
//! at the same moment.

use bytes::BytesMut;
use kv_core::limits::{BATCH_BYTES_MAX, BATCH_COMMANDS_MAX};
use kv_core::{Batch, Reply};
use kv_node::accounts::scope_tokens;
use resp::{Decoder, Encoder, Request, encode_request};

use super::mixed::{answer_read, run};
use super::once::KeptTerms;
use super::watched::Watched;
use super::{Connection, Next, Rejected, admit, check, write_reply};
use crate::error::CommandError;
use crate::limits;
use crate::looks::{Sight, Way};
use crate::session::Session;
use crate::table::{Command, Control, Handler, Hits, Reading, Shape, Spec};

/// Commands between `MULTI` and `EXEC`.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Encoded requests, as a client would send them.
    requests: BytesMut,
    count: usize,
    /// A command was refused when it was queued: nothing will run.
    refused: bool,
}

/// What becomes of a queued command.
enum Part {
    /// It is the next command of the batch.
    Write(Command, Shape),
    /// It is a read whose looks are the next so many commands of the batch.
    Looks(Command, usize),
    /// Refused by its handler: the others run, as in Redis.
    Refused(CommandError),
    /// It runs when its turn to reply comes.
    Local(Command),
}

impl Connection {
    /// Runs the command that the input begins with while a transaction is open, unless it is one
    /// that acts at once.
    pub(super) fn queue(&mut self, command: Command) {
        let Self {
            decoder,
            input,
            done,
            transaction,
            ..
        } = &mut *self;
        let Ok(Some(request)) = decoder.decode(&input[*done..]) else {
            return;
        };
        *done += request.consumed();
        let Some(queue) = transaction else { return };
        let full = queue.count == BATCH_COMMANDS_MAX
            || queue.requests.len() + request.consumed() > BATCH_BYTES_MAX;
        let error = if full {
            CommandError::fixed("ERR the transaction exceeds 65,536 commands or 16 MiB")
        } else if command.spec.name == "hello" {
            CommandError::fixed("ERR Command not allowed inside a transaction")
        } else {
            let arguments: Vec<&[u8]> = request.iter().collect();
            encode_request(&mut queue.requests, &arguments);
            queue.count += 1;
            self.output.extend_from_slice(b"+QUEUED\r\n");
            return;
        };
        self.refuse(error);
    }

    /// Notes that a command could not be queued.
    pub(super) fn spoil_transaction(&mut self) {
        if let Some(queue) = &mut self.transaction {
            queue.refused = true;
        }
    }

    /// Runs a command about transactions that the input begins with.
    pub(super) fn control(&mut self, command: Command, control: Control) -> Option<Next> {
        match control {
            Control::SignIn => return Some(Next::SignIn(command)),
            Control::Users => return Some(Next::Users(command)),
            Control::Slots => return Some(Next::Slots(command)),
            _ => {}
        }
        let open = self.transaction.is_some();
        self.count(command);
        if matches!(control, Control::Watch | Control::Lock) && !open {
            // They still need their arguments.
            return Some(if control == Control::Watch {
                Next::Watch
            } else {
                Next::Lock
            });
        }
        if let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) {
            self.done += request.consumed();
        }
        let error = match (control, open) {
            (Control::Multi, false) => {
                self.transaction = Some(Queue::default());
                self.output.extend_from_slice(b"+OK\r\n");
                return None;
            }
            (Control::Discard, true) => {
                self.transaction = None;
                self.watched = Watched::default();
                self.output.extend_from_slice(b"+OK\r\n");
                return None;
            }
            (Control::Unwatch, _) => {
                self.watched = Watched::default();
                self.output.extend_from_slice(b"+OK\r\n");
                return None;
            }
            (Control::Exec, true) => return Some(Next::Transaction),
            (Control::Exec, false) => "ERR EXEC without MULTI",
            (Control::Discard, false) => "ERR DISCARD without MULTI",
            (Control::Multi, true) => "ERR MULTI calls can not be nested",
            (Control::Watch, _) => "ERR WATCH inside MULTI is not allowed",
            (Control::Lock, _) => "ERR KONTIKI.LOCK inside MULTI is not allowed: it may wait",
            // They have a way of their own.
            _ => return None,
        };
        // A transaction that is open stays whole.
        Encoder::new(&mut self.output, self.protocol).error(error);
        None
    }

    /// Runs what was queued.
    pub(super) async fn execute_transaction(&mut self) {
        let queue = self.transaction.take().unwrap_or_default();
        let watched = core::mem::take(&mut self.watched);
        let terms = core::mem::take(&mut self.terms);
        let before = self.output.len();
        let mut is_denied = false;
        for_each_request(&queue, |request| {
            let admitted = admit(&self.door, &self.pass, request);
            is_denied |= matches!(admitted, Err(Rejected::Denied(_)));
        });
        let result = if is_denied {
            Err(CommandError::fixed(
                "EXECABORT Transaction discarded because rights were taken away since it was queued.",
            ))
        } else if queue.refused {
            Err(CommandError::fixed(
                "EXECABORT Transaction discarded because of previous errors.",
            ))
        } else {
            self.execute_queue(&queue, &watched, &terms).await
        };
        if let Err(error) = result {
            self.output.truncate(before);
            self.refuse(error);
        }
    }

    async fn execute_queue(
        &mut self,
        queue: &Queue,
        watched: &Watched,
        terms: &KeptTerms,
    ) -> Result<(), CommandError> {
        let mut commands = Batch::new();
        let mut parts = Vec::with_capacity(queue.count);
        let (mut writes, mut everything) = (terms.has_fence(), None);
        for_each_request(queue, |request| {
            let Ok(command) = check(&self.door, request) else {
                return;
            };
            let way = Way::of(command.spec);
            parts.push(match (command.spec.handler, way) {
                (Handler::Write(write), _) => {
                    writes = true;
                    match write(request, &mut commands) {
                        Ok(shape) => Part::Write(command, shape),
                        Err(error) => Part::Refused(error),
                    }
                }
                (_, Some(way)) => {
                    Part::Looks(command, way.push(command.spec, request, &mut commands))
                }
                (Handler::Read(_), None) => {
                    everything = Some(command.spec.name);
                    Part::Local(command)
                }
                _ => Part::Local(command),
            });
        });
        let handle = &self.door.handle;
        if !writes
            && !handle.database().is_sharded()
            && self.answer_from_a_view(queue, watched).await?
        {
            return Ok(());
        }
        if let Some(name) = everything {
            let context = if writes {
                "in a transaction that writes"
            } else {
                "in a transaction on a sharded cluster"
            };
            return Err(CommandError::new(format!(
                "EXECABORT Transaction discarded: '{name}' reads the whole keyspace and is not \
                 supported {context}"
            )));
        }
        // A read becomes one command per key, and no replica could decode more than this.
        if commands.len() > BATCH_COMMANDS_MAX {
            return Err(CommandError::TOO_MANY_KEYS);
        }
        let mut batch = Batch::new();
        let mut transaction = Batch::new();
        transaction.push_transaction(&watched.compares(), &commands, &Batch::new());
        terms.push(&transaction, &mut batch);
        let handle = &self.door.handle;
        let batch = scope_tokens(handle, self.pass.user(), batch);
        let replies = handle.database().execute(batch).await;
        match replies.map_err(CommandError::of_execute)?.pop() {
            Some(Reply::Transaction(done)) if done.succeeded => {
                self.answer_from_the_log(queue, &parts, &done.replies);
            }
            Some(Reply::Transaction(_)) => {
                Encoder::new(&mut self.output, self.protocol).null_array();
            }
            Some(Reply::Error(error)) => return Err(CommandError::of_reply(error, "exec")),
            _ => return Err(CommandError::fixed("ERR internal error: no reply")),
        }
        Ok(())
    }

    /// Answers a transaction that writes.
    fn answer_from_the_log(&mut self, queue: &Queue, parts: &[Part], replies: &[Reply]) {
        let Self {
            output,
            protocol,
            door,
            client,
            ..
        } = self;
        let mut out = Encoder::new(output, *protocol);
        out.array(queue.count);
        let (mut replies, mut parts) = (replies.iter(), parts.iter());
        let mut hits = Hits::default();
        for_each_request(queue, |request| match parts.next() {
            Some(Part::Write(command, shape)) => {
                if let Some(reply) = replies.next() {
                    write_reply(reply, command.spec, *shape, &mut out);
                }
            }
            Some(Part::Looks(command, count)) => {
                let found = replies.by_ref().take(*count);
                answer_read(
                    command.spec,
                    request,
                    found,
                    (&door.handle, &mut hits),
                    &mut out,
                );
            }
            Some(Part::Local(command)) => {
                let mut session = Session {
                    door,
                    client,
                    protocol,
                };
                run_local(*command, request, &mut session, &mut out);
            }
            Some(Part::Refused(error)) => out.error(error.text()),
            None => {}
        });
    }

    /// Answers a read-only transaction from one view. False if slots have just left this group.
    async fn answer_from_a_view(
        &mut self,
        queue: &Queue,
        watched: &Watched,
    ) -> Result<bool, CommandError> {
        let door = std::sync::Arc::clone(&self.door);
        let before = self.output.len();
        if let Some(guard) = door.handle.database().try_read() {
            let is_answered = self.run_queue(queue, watched, &guard.view())?;
            if guard.confirm() {
                return Ok(is_answered);
            }
            self.output.truncate(before);
        }
        door.handle
            .database()
            .read_barrier()
            .await
            .map_err(CommandError::of_read)?;
        self.run_queue(queue, watched, &door.handle.database().view())
    }

    fn run_queue(
        &mut self,
        queue: &Queue,
        watched: &Watched,
        view: &engine::ReadView<'_>,
    ) -> Result<bool, CommandError> {
        if !view.has_all_slots() {
            return Ok(false);
        }
        if !watched.holds(view)? {
            Encoder::new(&mut self.output, self.protocol).null_array();
            return Ok(true);
        }
        let Self {
            output,
            protocol,
            door,
            client,
            ..
        } = self;
        let mut out = Encoder::new(output, *protocol);
        out.array(queue.count);
        for_each_request(queue, |request| {
            let Ok(command) = check(door, request) else {
                return;
            };
            if let Handler::Read(_) = command.spec.handler {
                let reading = Reading {
                    view: Sight::Whole(view),
                    handle: &door.handle,
                    user: self.pass.user(),
                    hits: Hits::default(),
                };
                run(command.spec, request, reading, &mut out);
            } else {
                let mut session = Session {
                    door,
                    client,
                    protocol,
                };
                run_local(command, request, &mut session, &mut out);
            }
        });
        Ok(true)
    }
}

/// Whether a command isn't queued in a transaction.
pub(super) fn acts_at_once(spec: &Spec) -> bool {
    matches!(spec.handler, Handler::Control(_)) || matches!(spec.name, "quit" | "reset")
}

/// A command about the connection or the node; what it wants to happen after it doesn't.
fn run_local(
    command: Command,
    request: &Request<'_>,
    session: &mut Session<'_>,
    out: &mut Encoder<'_>,
) {
    let Handler::Local(local) = command.spec.handler else {
        out.error("ERR Command not allowed inside a transaction");
        return;
    };
    let before = out.len();
    if let Err(error) = local(session, request, out) {
        out.truncate(before);
        out.error(error.text());
    }
}

/// Calls back for every queued request.
fn for_each_request(queue: &Queue, mut visit: impl FnMut(&Request<'_>)) {
    let mut decoder = Decoder::new(limits::REQUEST);
    let mut done = 0;
    // What was encoded here can be decoded here; the end of the buffer ends it.
    while let Ok(Some(request)) = decoder.decode(&queue.requests[done..]) {
        done += request.consumed();
        visit(&request);
    }
}
