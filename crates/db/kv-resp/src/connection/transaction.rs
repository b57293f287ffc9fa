//! `MULTI` and the commands that go with it: the queue of a transaction. [`super::exec`] runs it.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kv_commands::{Command, CommandTable, Control, Handler, Role, Spec};
use kv_node::api::Staging;
use resp::{Decoder, Request, encode_request};

use super::notices::{revoke, track};
use super::watched::Watched;
use super::{Connection, Next, Rejected, admit};
use crate::databases::selected_by;
use crate::denials::Origin;
use crate::error::CommandError;
pub(super) use crate::error::NOT_IN_TRANSACTION;
use crate::flushes::{FlushRecorder, is_flush};
use crate::limits;

/// The way in which an `EXEC` has ended, unless it has failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Ending {
    /// Its commands have run, and the output has their replies.
    Answered,
    /// A watched key had changed, and nothing has run.
    Discarded,
}

/// Commands between `MULTI` and `EXEC`.
#[derive(Debug, Default)]
pub(super) struct Queue {
    /// Encoded requests, as a client would send them. One growing buffer would need up to three
    /// times their size.
    pub(super) segments: Vec<Bytes>,
    /// The requests after those, until `EXEC`.
    open: BytesMut,
    pub(super) bytes: usize,
    pub(super) count: usize,
    /// A command was refused when it was queued: nothing will run.
    pub(super) refused: bool,
    /// The database of the last queued `SELECT`. The client's own changes only when that runs.
    pub(super) selected: Option<u8>,
}

impl Queue {
    /// Calls back for every queued request.
    pub(super) fn for_each(&self, mut visit: impl FnMut(&Request<'_>)) {
        self.segments.iter().for_each(|segment| for_each_in(segment, &mut visit));
    }

    fn push(&mut self, request: &Request<'_>, segment_bytes: usize) {
        if !self.open.is_empty() && self.open.len() + request.consumed() > segment_bytes {
            // A small request between two large ones must not keep a whole segment's memory.
            let is_sparse = self.open.len() < self.open.capacity() / 2;
            let next = BytesMut::with_capacity(segment_bytes.max(request.consumed()));
            let full = core::mem::replace(&mut self.open, next);
            self.segments.push(if is_sparse {
                Bytes::copy_from_slice(&full)
            } else {
                full.freeze()
            });
        }
        let (arguments, before) = (request.iter().collect::<Vec<_>>(), self.open.len());
        self.open.reserve(request.consumed());
        encode_request(&mut self.open, &arguments);
        self.bytes += self.open.len() - before;
        self.count += 1;
    }

    /// Makes the last requests a segment.
    fn close(mut self) -> Self {
        self.segments.push(core::mem::take(&mut self.open).freeze());
        self
    }
}

/// Calls back for every request of a segment.
pub(super) fn for_each_in(mut segment: &[u8], mut visit: impl FnMut(&Request<'_>)) {
    let mut decoder = Decoder::new(limits::REQUEST);
    // Decoding fails only at the end of the buffer.
    while let Ok(Some(request)) = decoder.decode(segment) {
        segment = &segment[request.consumed()..];
        visit(&request);
    }
}

/// Returns true for `EXEC`, with or without tokens.
pub(super) fn is_exec(table: &CommandTable, request: &Request<'_>) -> bool {
    table.innermost(request).is_some_and(|it| matches!(it.handler, Handler::Control(Control::Exec)))
}

impl Connection {
    /// Drops the queued commands, and ends all watches.
    pub(super) fn discard_transaction(&mut self) {
        self.transaction = None;
        self.watched = Watched::default();
    }

    /// Refuses an `EXEC`. As in Redis, that ends the transaction: clients send no `DISCARD`.
    pub(super) fn refuse_exec(&mut self, error: CommandError) {
        if self.transaction.is_none() {
            return self.refuse(error);
        }
        self.discard_transaction();
        let text = error.text();
        let reason = text.strip_prefix("ERR ").unwrap_or(text);
        self.refuse(CommandError::new(format!(
            "EXECABORT Transaction discarded because of: {reason}"
        )));
    }

    /// Queues the command that the input begins with.
    pub(super) fn queue(&mut self, command: Command) {
        let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) else {
            return;
        };
        self.done += request.consumed();
        let Some(queue) = &mut self.transaction else {
            return;
        };
        if queue.count == limits::QUEUED_COMMANDS_MAX
            || queue.bytes + request.consumed() > limits::QUEUED_BYTES_MAX
        {
            let error = "ERR the transaction exceeds 1,048,576 commands or 576 MiB";
            return self.refuse(CommandError::fixed(error));
        }
        let staging = Staging(self.frontend.handle.database()).limits();
        queue.push(&request, staging.chunk_bytes.min(staging.bytes_max));
        queue.selected = selected_by(command.spec, &request).or(queue.selected);
        self.output.encoder(self.protocol).raw(b"+QUEUED\r\n");
    }

    /// Runs a command about transactions that the input begins with.
    pub(super) fn control(&mut self, command: Command, control: Control) -> Option<Next> {
        match control {
            Control::Script => return Some(Next::Scripts(command)),
            Control::Auth | Control::Hello | Control::SetUser | Control::DeleteUser => {
                return Some(Next::Users(command, control));
            }
            Control::MigrateSlots | Control::CancelMigrations | Control::Migration => {
                return Some(Next::Slots(control));
            }
            _ => {}
        }
        let open = self.transaction.is_some();
        self.count(command);
        if matches!(control, Control::Watch | Control::Lock) && !open {
            // Leave the request in the input: these handlers still need its arguments.
            return Some(if control == Control::Watch { Next::Watch } else { Next::Lock });
        }
        if let Ok(Some(request)) = self.decoder.decode(&self.input[self.done..]) {
            self.done += request.consumed();
        }
        let error = match (control, open) {
            (Control::Multi, false) => {
                self.transaction = Some(Queue::default());
                self.output.encoder(self.protocol).ok();
                return None;
            }
            (Control::Discard, true) => {
                self.discard_transaction();
                self.output.encoder(self.protocol).ok();
                return None;
            }
            (Control::Unwatch, _) => {
                self.watched = Watched::default();
                self.output.encoder(self.protocol).ok();
                return None;
            }
            (Control::Exec, true) => return Some(Next::Transaction),
            (Control::Exec, false) => "ERR EXEC without MULTI",
            (Control::Discard, false) => "ERR DISCARD without MULTI",
            (Control::Multi, true) => "ERR MULTI calls can not be nested",
            (Control::Watch, _) => "ERR WATCH inside MULTI is not allowed",
            (Control::Lock, _) => {
                // The other commands must not run without the lock.
                let text = "ERR KONTIKI.LOCK inside MULTI is not allowed: it may wait";
                self.refuse(CommandError::fixed(text));
                return None;
            }
            // The other control commands are handled elsewhere.
            _ => return None,
        };
        // These errors do not abort an open transaction.
        self.frontend.count_error(self.thread, error.as_bytes());
        self.output.encoder(self.protocol).error(error);
        None
    }

    /// Runs the queued commands.
    pub(super) async fn execute_transaction(&mut self) {
        let queue = Arc::new(self.transaction.take().unwrap_or_default().close());
        let watched = core::mem::take(&mut self.watched);
        let terms = core::mem::take(&mut self.terms);
        let (mut is_denied, mut changes_tracking, mut has_flush) = (false, false, false);
        let mut commands = Vec::with_capacity(queue.count);
        for (nth, segment) in queue.segments.iter().enumerate() {
            if nth > 0 {
                tokio::task::yield_now().await;
            }
            for_each_in(segment, |request| {
                let admitted = admit(&self.frontend, &self.auth, request);
                if self.mode.is_tracking
                    && let Ok(command) = &admitted
                {
                    track(&self.frontend, &self.client, command.spec, request);
                }
                commands.extend(admitted.as_ref().map(|it| it.index));
                has_flush |= admitted.as_ref().is_ok_and(|it| is_flush(it.spec));
                changes_tracking |=
                    admitted.as_ref().is_ok_and(|it| it.spec.role == Role::Tracking);
                if let Err(Rejected::Denied(denial)) = admitted {
                    is_denied = true;
                    self.auth.log_denial(
                        &self.frontend,
                        &self.client,
                        *denial,
                        Origin::Transaction,
                    );
                }
            });
        }
        let recorder = has_flush.then(|| FlushRecorder::new(&self.frontend, &self.client));
        let result = if is_denied {
            Err(CommandError::fixed(
                "EXECABORT Transaction discarded because permissions were revoked since it was queued.",
            ))
        } else if queue.refused {
            Err(CommandError::fixed("EXECABORT Transaction discarded because of previous errors."))
        } else {
            self.execute_queue(&queue, &watched, &terms).await
        };
        let may_have_run = result == Ok(Ending::Answered) || result == Err(CommandError::UNKNOWN);
        if let Some(mut recorder) = recorder.filter(|_| may_have_run) {
            self.for_each_admitted(&queue, |spec, it| recorder.visit(&self.frontend, spec, it));
        }
        match result {
            Ok(Ending::Answered) => {
                let calls = &self.frontend.stats.thread(self.thread).calls;
                commands.iter().for_each(|index| calls[usize::from(*index)].add(1));
            }
            Ok(Ending::Discarded) => self.output.encoder(self.protocol).null_array(),
            Err(error) => return self.refuse(error),
        }
        if changes_tracking {
            // Those commands ran after the reads.
            self.for_each_admitted(&queue, |spec, it| {
                revoke(&self.frontend, &self.client, spec, it);
            });
        }
    }

    fn for_each_admitted(&self, queue: &Queue, mut visit: impl FnMut(&Spec, &Request<'_>)) {
        queue.for_each(|request| {
            if let Ok(command) = admit(&self.frontend, &self.auth, request) {
                visit(command.spec, request);
            }
        });
    }
}
