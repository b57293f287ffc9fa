//! `MULTI` and the commands that go with it: the queue of a transaction. [`super::exec`] runs it.

use std::sync::Arc;

use kv_commands::{Command, CommandTable, Control, Handler, Role, Spec};
use kv_node::api::Staging;
use resp::Request;

use super::notices::{revoke, track};
use super::pending::Pending;
use super::queue::{Queue, for_each_in};
use super::watched::Watched;
use super::{Connection, Next, Rejected, admit};
use crate::databases::selected_by;
use crate::denials::Origin;
use crate::error::CommandError;
pub(super) use crate::error::NOT_IN_TRANSACTION;
use crate::flushes::{FlushRecorder, is_flush};
use crate::limits;

const QUEUED: &[u8] = b"+QUEUED\r\n";

/// The way in which an `EXEC` has ended, unless it has failed.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Ending {
    /// Its commands have run, and the output has their replies.
    Answered,
    /// A watched key had changed, and nothing has run.
    Discarded,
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
    pub(super) fn queue(&mut self, command: Command) -> Option<Next> {
        let (is_waiting, room) = (!self.pending.is_empty(), self.window_room());
        let request = self.decoder.decode(&self.input[self.done..]).ok()??;
        let queue = self.transaction.as_mut()?;
        if is_waiting && (request.consumed() > room || queue.if_small().is_none()) {
            return Some(Next::Execute);
        }
        self.done += request.consumed();
        if queue.count == limits::QUEUED_COMMANDS_MAX
            || queue.bytes + request.consumed() > limits::QUEUED_BYTES_MAX
        {
            let error = "ERR the transaction exceeds 1,048,576 commands or 576 MiB";
            self.refuse(CommandError::fixed(error));
            return None;
        }
        let staging = Staging(self.frontend.handle.database()).limits();
        queue.push(&request, staging.chunk_bytes.min(staging.bytes_max));
        queue.selected = selected_by(command.spec, &request).or(queue.selected);
        match is_waiting {
            true => self.pending.push(Pending::Status(QUEUED)),
            false => self.output.encoder(self.protocol).raw(QUEUED),
        }
        None
    }

    /// Runs a command about transactions that the input begins with.
    pub(super) fn control(&mut self, command: Command, control: Control) -> Option<Next> {
        match control {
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
        self.frontend.count_error(self.thread, &self.client, error.as_bytes());
        self.output.encoder(self.protocol).error(error);
        None
    }

    /// Runs the queued commands.
    pub(super) async fn execute_transaction(&mut self) {
        let queue = Arc::new(self.transaction.take().unwrap_or_default().close());
        let watched = core::mem::take(&mut self.watched);
        let terms = core::mem::take(&mut self.terms);
        let (mut is_denied, mut changes_tracking, mut has_flush) = (false, false, false);
        let (mut commands, mut database) =
            (Vec::with_capacity(queue.count), self.client.database());
        for (nth, segment) in queue.segments.iter().enumerate() {
            if nth > 0 {
                tokio::task::yield_now().await;
            }
            for_each_in(segment, |request| {
                let admitted = self.admit_queued(&mut database, request);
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
            Ok(Ending::Answered) => self.count_calls(&commands),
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

    /// Checks a queued request again, because the permissions may have changed. `database` follows
    /// the transaction's `SELECT`s.
    pub(super) fn admit_queued(
        &self,
        database: &mut u8,
        request: &Request<'_>,
    ) -> Result<Command, Rejected> {
        let command = admit(&self.frontend, &self.auth, Some(*database), request)?;
        if command.spec.role == Role::Select {
            *database = kv_commands::databases::number(&request[1]).unwrap_or(*database);
        }
        Ok(command)
    }

    pub(super) fn for_each_admitted(
        &self,
        queue: &Queue,
        mut visit: impl FnMut(&Spec, &Request<'_>),
    ) {
        queue.for_each(|request| {
            if let Ok(command) = admit(&self.frontend, &self.auth, None, request) {
                visit(command.spec, request);
            }
        });
    }
}
